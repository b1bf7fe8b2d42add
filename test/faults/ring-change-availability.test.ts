import { expect } from "chai";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { type ChangeSpec, ChangingCluster } from "../support/load/changing-cluster.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between, type Cut } from "../support/real/packet-filter.ts";
import { fetchRing } from "../support/load/ring-change-load.ts";
import { eventually } from "../support/until.ts";

const KEYS = 100;
const CONCURRENCY = 4;
/** Only catches hangs, because a request without a quorum fails immediately. */
const TIMEOUT_MS = 30_000;

function links(left: readonly FaultNode[], right: readonly FaultNode[]): Cut[] {
  const hosts = (nodes: readonly FaultNode[]): string[] => nodes.map(({ host }) => host);
  return between(hosts(left), hosts(right));
}

describe("cluster: any W members accept writes during a ring change: N=3 W=2 R=2", function () {
  this.timeout(300_000);
  const changing = new ChangingCluster(32);
  const { cluster, nodes } = changing;
  const [first, second, third, fourth, fifth] = nodes as [
    FaultNode,
    FaultNode,
    FaultNode,
    FaultNode,
    FaultNode,
  ];
  const three = [first, second, third];
  const sides = [
    [first, second],
    [third, fourth, fifth],
  ] as const;
  /** The keys of all acknowledged puts. Each key is its own value. */
  const acknowledged: string[] = [];

  before(() => changing.bootstrap());
  after(() => changing.remove());

  /**
   * Sends one request per key, round-robin across the nodes. Resolves to the keys whose request succeeded.
   */
  async function sendAll(
    method: "PUT" | "GET",
    keys: readonly string[],
    receivers: readonly FaultNode[],
    query = "",
  ): Promise<string[]> {
    const succeeded: string[] = [];
    const queue = keys.entries();
    const work = async (): Promise<void> => {
      for (const [i, key] of queue) {
        const { client } = receivers[i % receivers.length]!;
        const url = `http://${client}/v1/kv/b/${key}?timeout_ms=${TIMEOUT_MS}${query}`;
        const response = await fetch(url, method === "PUT" ? { method, body: key } : {});
        const body = await response.text();
        if (method === "PUT" ? response.status === 204 : body === key) succeeded.push(key);
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, work));
    return succeeded;
  }

  /**
   * Returns the success rates of puts and of gets of the same keys, in percent, once this side has marked the
   * rest down.
   */
  async function measure(name: string, side: readonly FaultNode[]): Promise<{ puts: number; gets: number }> {
    await eventually("exactly the other nodes are marked down", async () => {
      const ids = changing.idsOf(side);
      const views = await Promise.all(side.map((node) => cluster.admin<AdminCluster>(node, "cluster")));
      return views.every((view) =>
        view.nodes.every(({ id, status }) => ids.includes(id) !== (status === "down")),
      );
    });
    const keys = Array.from({ length: KEYS }, (_, i) => `${name}-${side[0]!.index}-${i}`);
    const written = await sendAll("PUT", keys, side);
    acknowledged.push(...written);
    const read = await sendAll("GET", keys, side);
    return { puts: (100 * written.length) / KEYS, gets: (100 * read.length) / KEYS };
  }

  /**
   * Starts the change while nodes 2 and 3 have the only link between the sides. That is enough for every
   * member to learn about it, but not for the transfer to finish before the test injects its fault.
   */
  async function begin(change: ChangeSpec): Promise<void> {
    await cluster.network.cut([...links([first], sides[1]), ...links([second], [fourth, fifth])], "drop");
    await changing.submit(third, change);
    const members = await changing.members();
    await eventually("all members know of the change", async () => {
      const rings = await Promise.all(members.map(fetchRing));
      return rings.every((ring) => ring?.change?.phase === "transfer");
    });
  }

  async function cancel(): Promise<void> {
    await eventually("the change is canceled", async () => {
      const { change } = await changing.ring();
      if (change !== null) await changing.admin(first).cancelRingChange({ changeId: change.changeId });
      return change === null;
    });
  }

  /** Checks that every acknowledged put is on its owners and that non-members hold nothing. */
  async function expectNoLoss(members: readonly FaultNode[]): Promise<void> {
    await changing.untilRingStable(members);
    for (const node of nodes) if (!members.includes(node)) await changing.untilEmpty(node);
    await waitForConvergence(cluster, 120_000);
    const keys = acknowledged.splice(0);
    expect(await sendAll("GET", keys, members, "&pr=2")).to.have.length(keys.length);
  }

  async function measurePartitioned(name: string, change: ChangeSpec | undefined) {
    if (change !== undefined) await begin(change);
    await cluster.network.cut(links(...sides), "drop");
    const members = await changing.members();
    const results = [];
    for (const side of sides)
      results.push(
        await measure(
          name,
          side.filter((node) => members.includes(node)),
        ),
      );
    const isChanging = (await changing.ring()).change !== null;
    expect(isChanging, "a change was in progress throughout").to.equal(change !== undefined);
    return results;
  }

  const ALL = { puts: 100, gets: 100 };

  it("two joining nodes are killed", async () => {
    await begin({ type: "join", joining: [fourth, fifth] });
    await Promise.all([fourth.terminate("SIGKILL"), fifth.terminate("SIGKILL")]);
    await cluster.network.heal();
    const result = await measure("killed", three);
    const { health } = await cluster.admin<AdminCluster>(first, "cluster");
    await cancel();
    await cluster.startAll();
    await expectNoLoss(three);
    expect(result).to.deep.equal(ALL);
    expect(health.summary).to.match(/^HTTP gets and puts succeed, but Redis writes .* fail in \d+ of 32/);
  });

  it("nodes 4 and 5 join, the network is partitioned, and the join is canceled", async () => {
    const results = await measurePartitioned("join-4-5", { type: "join", joining: [fourth, fifth] });
    // Nodes 1 and 2 are a majority. The joining nodes learn only afterwards that they hold hints as non-members.
    await cancel();
    await cluster.network.heal();
    await expectNoLoss(three);
    expect(results).to.deep.equal([ALL, ALL]);
  });

  const rows: {
    name: string;
    change: ChangeSpec | undefined;
    from: readonly FaultNode[];
    to: readonly FaultNode[];
  }[] = [
    { name: "node 5 joins", change: { type: "join", joining: [fifth] }, from: [...three, fourth], to: nodes },
    { name: "no change", change: undefined, from: nodes, to: nodes },
    {
      name: "node 5 leaves",
      change: { type: "leave", leaving: [fifth] },
      from: nodes,
      to: [...three, fourth],
    },
    {
      name: "nodes 4 and 5 leave",
      change: { type: "leave", leaving: [fourth, fifth] },
      from: nodes,
      to: three,
    },
  ];
  for (const { name, change, from, to } of rows) {
    it(`${name}, and the network is partitioned`, async () => {
      const members = await changing.members();
      const joining = from.filter((node) => !members.includes(node));
      if (joining.length > 0) await changing.submit(first, { type: "join", joining });
      await changing.untilRingStable(from);
      const results = await measurePartitioned(name.replaceAll(" ", "-"), change);
      await cluster.network.heal();
      await expectNoLoss(to);
      expect(results).to.deep.equal([ALL, ALL]);
    });
  }
});
