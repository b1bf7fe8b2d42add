import "./harness/default-timeouts.ts";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminRing, AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import type { RingChangeProgress } from "../../common/api/ring.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes, signalNodes } from "../support/real/node-signals.ts";
import { eventually } from "../support/until.ts";

/**
 * Kills and pauses nodes during partition transfers. No acknowledged write may be lost, and the replicas must
 * converge.
 */
const KEYS = 2_000;
/** For stages of a transfer that pass quickly. */
const OFTEN = { pollMs: 20 };

describe("cluster: node failures during transfers: N=3 R=2 W=2", function () {
  this.timeout(400_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  const [first, , third, fourth] = nodes as [LocalNode, LocalNode, LocalNode, LocalNode, LocalNode];
  const acknowledged = new Map<string, string>();
  let client: DynamoClient;
  let load = new AbortController();
  let written = 0;
  let writes: Promise<void>;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    client = new DynamoClient({ endpoints: nodes.slice(0, 3).map((node) => `http://${node.client}`) });
    const names = Array.from({ length: KEYS }, (_, i) => `old-${i}`);
    for (let at = 0; at < KEYS; at += 50)
      await Promise.all(names.slice(at, at + 50).map((name) => put(name, `${name} `.repeat(50))));
    writes = writeContinuously();
  });
  after(async () => {
    load.abort();
    await writes;
    client.close();
    await harness.remove();
  });

  async function put(key: string, value: string): Promise<void> {
    await client.putBlind("demo", key, value);
    acknowledged.set(key, value);
  }

  /** A put may fail while a node is killed, and nothing is guaranteed about such a put. */
  async function writeContinuously(): Promise<void> {
    while (!load.signal.aborted) {
      written += 1;
      await put(`new-${written}`, `value ${written}`).catch(() => undefined);
      await delay(2);
    }
  }

  /**
   * Nodes check the progress once a second, and the entire transfer may finish within that time. A test that
   * needs longer pauses a node.
   */
  async function untilTransfer(): Promise<void> {
    await eventually(
      "a transfer is in progress and incomplete",
      async () => {
        const { phase, moved, total } = await progress();
        return phase === "transfer" && moved < total;
      },
      OFTEN,
    );
  }

  const progress = (): Promise<RingChangeProgress> =>
    fetchAdmin<RingChangeProgress>(first, "ring/changes/current");

  const untilSettled = (node: LocalNode, members: number): Promise<unknown> =>
    eventually(`the ring has settled with ${members} members`, async () => {
      const ring = await fetchAdmin<AdminRing>(node, "ring");
      return ring.change === null && ring.members.length === members;
    });

  /** Reads back every acknowledged value and waits until each partition is identical on all of its owners. */
  async function expectConverged(owners: readonly LocalNode[]): Promise<void> {
    for (const [key, value] of acknowledged)
      expect((await client.get("demo", key)).text(), key).to.equal(value);
    await eventually("the replicas are in sync and none is misplaced", async () => {
      const roots = new Map<number, Set<string>>();
      for (const node of owners) {
        for (const { partition, role, root } of (await fetchAdmin<AdminPartitions>(node, "partitions"))
          .partitions) {
          if (role === "misplaced") return false;
          roots.set(partition, (roots.get(partition) ?? new Set()).add(root));
        }
      }
      return [...roots.values()].every(({ size }) => size === 1);
    });
  }

  async function stopWrites(): Promise<void> {
    load.abort();
    await writes;
  }

  function resumeWrites(): void {
    load = new AbortController();
    writes = writeContinuously();
  }

  it("a joining node that is killed during the transfer resumes it after a restart", async () => {
    const up = harness.up("--nodes", "4");
    await untilTransfer();
    await eventually(
      "it has received some keys",
      async () => {
        const { storage } = await fetchAdmin<AdminStatus>(fourth, "status");
        return storage.keys > 0;
      },
      OFTEN,
    );
    await terminateNodes([fourth], "SIGKILL");
    await delay(1_000);
    harness.startOne(fourth, nodes.slice(0, 4), {});
    await up;
    await untilSettled(first, 4);
    await stopWrites();
    await expectConverged(nodes.slice(0, 4));
    resumeWrites();
  });

  it("a leaving node keeps its data while an owner is unresponsive and deletes it afterward", async () => {
    const leave: Promise<CommandRun> = harness.command(3, ["ring", "leave", fourth.client, "--yes"]);
    await untilTransfer();
    await signalNodes([third], "SIGSTOP");
    await delay(3_000);
    await signalNodes([third], "SIGCONT");
    expectCode(await leave, 0);
    await signalNodes([third], "SIGSTOP");
    const status = () => fetchAdmin<AdminStatus>(fourth, "status");
    await eventually("it waits for the unresponsive owner", async () => {
      const { misplaced } = await status();
      return misplaced.waitingFor.length > 0;
    });
    const { storage } = await status();
    expect(storage.keys).to.be.above(0);
    await signalNodes([third], "SIGCONT");
    await eventually("it holds no keys", async () => (await status()).storage.keys === 0);
    await stopWrites();
    await expectConverged(nodes.slice(0, 3));
    resumeWrites();
  });

  it("a change that is canceled midway leaves no misplaced data", async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    expectCode(await harness.up("--nodes", "4"), 0);
    // A departed node had the same name and address. The name must resolve to the current member.
    const leave = harness.command(3, ["ring", "leave", fourth.name, "--yes"]);
    await untilTransfer();
    // This node receives data, so the change cannot reach its cutover while the node is paused.
    await signalNodes([third], "SIGSTOP");
    await eventually(
      "the transfer is partially complete",
      async () => {
        const { moved, total } = await progress();
        return moved > 0 && moved < total;
      },
      OFTEN,
    );
    await eventually("the health issue names the node that the change is waiting for", async () => {
      const { health } = await fetchAdmin<AdminCluster>(first, "cluster");
      const change = health.issues.find(({ code }) => code === "rebalancing");
      return change?.message.includes("Waiting: ") === true && change.message.includes(third.name);
    });
    expectCode(await harness.command(2, ["ring", "cancel"]), 0);
    await signalNodes([third], "SIGCONT");
    expectCode(await leave, 1);
    await untilSettled(first, 4);
    await stopWrites();
    await expectConverged(nodes.slice(0, 4));
  });
});
