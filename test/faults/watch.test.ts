import { expect } from "chai";
import { DynamoClient, type Entry } from "../../client/client.ts";
import { until } from "../support/until.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";

const BUCKET = "config";
const IDLE_WATCHERS = 1_000;

describe("cluster: watches: N=3 W=2 R=2, four nodes", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 4, unjoined: 0 });
  const clients: DynamoClient[] = [];

  before(() => cluster.bootstrap());
  afterEach(() => clients.splice(0).forEach((client) => client.close()));
  after(() => cluster.remove());

  function connect(nodes: readonly FaultNode[], options: { retries?: number } = {}): DynamoClient {
    const endpoints = nodes.map((node) => `http://${node.client}`);
    clients.push(new DynamoClient({ endpoints, timeoutMs: 20_000, ...options }));
    return clients.at(-1)!;
  }

  /** Returns the values that the watch has yielded so far. It runs until its client is closed. */
  function follow(watch: AsyncIterable<Entry>): (string | undefined)[] {
    const values: (string | undefined)[] = [];
    void (async () => {
      for await (const entry of watch) values.push(entry.text());
    })();
    return values;
  }

  async function readGauge(node: FaultNode, name: string): Promise<number> {
    const metrics = await (await fetch(`http://${node.admin}/metrics`)).text();
    return Number(new RegExp(`^dynamokv_${name} (\\d+)$`, "m").exec(metrics)![1]);
  }

  /** Waits until the gauge has this value on one of the nodes, and returns that node. */
  async function untilGauge(nodes: readonly FaultNode[], name: string, value: number): Promise<FaultNode> {
    for (;;) {
      for (const node of nodes) if ((await readGauge(node, name)) === value) return node;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }

  it(`serves ordinary requests beside ${IDLE_WATCHERS} idle watchers, and then wakes them all`, async () => {
    const node = cluster.nodes[0]!;
    const watcher = connect([node]);
    const keys = Array.from({ length: IDLE_WATCHERS / 2 }, (_, i) => `idle-${i}`);
    const watches = [...keys, ...keys.map(() => "shared")].map((key) => follow(watcher.watch(BUCKET, key)));
    await untilGauge([node], "watch_waiting", IDLE_WATCHERS);

    const client = connect([node], { retries: 0 });
    for (let i = 0; i < 200; i++) {
      await client.putBlind("carts", `cart-${i}`, "apples");
      expect((await client.get("carts", `cart-${i}`)).text()).to.equal("apples");
    }
    expect(watches.filter(({ length }) => length !== 1)).to.deep.equal([]);

    await Promise.all([...keys, "shared"].map((key) => client.putBlind(BUCKET, key, "on")));
    await until(() => watches.every((values) => values.at(-1) === "on"));
    watcher.close();
    await untilGauge([node], "watch_waiting", 0);
  });

  it("delivers the final state after the watcher's node is killed", async () => {
    const values = follow(connect(cluster.nodes).watch(BUCKET, "killed"));
    const victim = await untilGauge(cluster.nodes, "watch_waiting", 1);
    const writer = connect(cluster.nodes.filter((node) => node !== victim));
    let entry = await writer.putBlind(BUCKET, "killed", "before");
    await until(() => values.at(-1) === "before");
    await victim.terminate("SIGKILL");
    for (const value of ["first", "second", "final"]) entry = await writer.put(entry, value);
    await until(() => values.at(-1) === "final");
    await cluster.startAll();
  });

  for (const role of ["an owner", "not an owner"])
    it(`delivers the final state after a partition heals, if the watcher's only node is ${role}`, async () => {
      const key = role.replaceAll(" ", "-");
      const owners = await cluster.ownersOf(BUCKET, key);
      const isolated = cluster.nodes.find((node) => owners.includes(node) === (role === "an owner"))!;
      const others = cluster.nodes.filter((node) => node !== isolated);
      const writer = connect(others);
      let entry = await writer.putBlind(BUCKET, key, "before");
      const values = follow(connect([isolated]).watch(BUCKET, key));
      await untilGauge([isolated], "watch_waiting", 1);

      await cluster.network.cut(
        between(
          [isolated.host],
          others.map(({ host }) => host),
        ),
        "drop",
      );
      for (const value of ["first", "second", "final"]) entry = await writer.put(entry, value);
      // The peer connections must time out, so that the notifications in them are lost and not just late.
      await untilGauge([isolated], "peer_connected", 0);
      expect(values).to.deep.equal(["before"]);
      await cluster.network.heal();
      await until(() => values.at(-1) === "final");
    });
});
