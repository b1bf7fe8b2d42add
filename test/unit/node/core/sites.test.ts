import { expect } from "chai";
import { emptyFile } from "../../../support/virtual/world/simulated-disk.ts";
import { execute } from "../../../support/virtual/world/execute.ts";
import {
  type ClusterOptions,
  startCluster,
  type TestNode,
} from "../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../support/virtual/coordinator-harness.ts";
import { makeMembers, makeRing } from "../../../support/virtual/ring-fixtures.ts";
import { compareNow, roots } from "./repair/anti-entropy/exchange-helpers.ts";
import { names } from "./repair/rebalance/rebalance-helpers.ts";

const utf8 = new TextEncoder();

/** Node `n` is in zone `n % 3`. The round trips are between zones 0 and 1, 0 and 2, and 1 and 2. */
async function startSites(roundTripsMs: number[], options: ClusterOptions) {
  const ring = makeRing({ members: makeMembers(options.nodes, 3), partitions: 32 });
  const cluster = await startCluster({ ring, tasks: ["membership"], ...options, roundTripsMs });
  await cluster.advance(3_000);
  return { cluster, a: cluster.nodes[0]!, zoneOf: (node: TestNode) => cluster.nodes.indexOf(node) % 3 };
}

function requestFor(key: string) {
  return { bucket: utf8.encode("b"), key: utf8.encode(key), requestId: key, options: noOptions };
}

function get({ core }: TestNode, key: string) {
  return execute(core, { op: "get", ...requestFor(key) });
}

function put({ core }: TestNode, key: string, requestId: string) {
  const write = { value: new Uint8Array(10_000), contentType: "", context: undefined, attempt: 1, requestId };
  return execute(core, { op: "put", ...requestFor(key), ...write });
}

describe("a ring over three sites", () => {
  /** The zones that receive reads when all nodes of zone 0 get keys. */
  async function zonesAsked(roundTripsMs: number[]): Promise<number[]> {
    const { cluster, zoneOf } = await startSites(roundTripsMs, { nodes: 6 });
    const zones: number[] = [];
    cluster.observe(({ to, endpoint, isResponse }) => {
      if (endpoint === "read.batch" && !isResponse) zones.push(zoneOf(to));
    });
    for (const [i, key] of names(12).entries()) await cluster.run(get(cluster.nodes[3 * (i % 2)]!, key));
    return zones;
  }

  it("reads from the nearest other site", async () => {
    expect([...new Set(await zonesAsked([80, 30, 60]))]).to.deep.equal([2]);
  });

  it("ignores small differences between round trips", async () => {
    expect(await zonesAsked([31, 29, 60])).to.deep.equal(await zonesAsked([29, 31, 60]));
  });

  it("sends a value to another zone only to store it there", async () => {
    const { cluster, a, zoneOf } = await startSites([1, 1, 1], { nodes: 12 });
    const keys = names(10);
    let crossed = 0;
    cluster.observe(({ from, to, bytes, priority }) => {
      if (priority === "foreground" && zoneOf(from) !== zoneOf(to)) crossed += bytes.length;
    });
    const bytesPer = async (send: (key: string) => Promise<{ kind: string }>): Promise<number> => {
      crossed = 0;
      for (const key of keys) expect((await cluster.run(send(key))).kind).not.to.equal("failed");
      await cluster.settle();
      return crossed / keys.length;
    };
    for (const round of ["new", "overwrite"])
      expect(await bytesPer((key) => put(a, key, round + key)), round).to.be.within(20_000, 22_000);
    expect(await bytesPer((key) => get(a, key))).to.be.within(1, 1_000);
  });

  it("answers a consistent read before the farthest owner has voted", async () => {
    const { cluster, zoneOf } = await startSites([30, 80, 60], {
      nodes: 3,
      tasks: ["membership", "antiEntropy", "openRounds", "rebalance"],
      ring: makeRing({ members: makeMembers(3, 3), partitions: 8 }),
    });
    await cluster.advance(30_000);
    const voters: number[] = [];
    let proposer = cluster.nodes[0]!;
    cluster.observe(({ from, to, endpoint, isResponse }) => {
      if (endpoint !== "conditional.prepare.batch" || !isResponse) return;
      proposer = to;
      voters.push(zoneOf(from));
    });
    const read = () =>
      cluster.run(execute(proposer.core, { op: "get", ...requestFor("k"), isConsistent: true }));
    await read();
    await cluster.advance(200);
    voters.length = 0;
    expect((await read()).kind).to.equal("read");
    expect(voters).to.deep.equal([zoneOf(proposer) === 1 ? 0 : 1]);
  });

  for (const [nearest, roundTripsMs] of [
    [1, [60, 80, 30]],
    [2, [80, 60, 30]],
  ] as const)
    it(`refills from the nearest site, which is ${nearest}`, async () => {
      const { cluster, a } = await startSites([...roundTripsMs], { nodes: 3 });
      await a.put(names(20), "value");
      await a.copyTo(cluster.nodes.slice(1), names(20));
      await a.restart(() => a.disk.data.restore(emptyFile));
      await cluster.advance(1_000);
      a.enable("antiEntropy");
      a.core.antiEntropy.compareWithAll();
      expect(await cluster.until(() => !a.core.recovery.lacksOwnedData, 60_000)).to.equal(true);
      const [first] = a.eventsOf("anti_entropy_exchange_finished");
      expect(first).to.include({ peerId: cluster.nodes[nearest]!.id, recordsPulled: 20 });
    });

  it("keeps fewer fetches in flight if records are large", async () => {
    const { cluster, a } = await startSites([60], { nodes: 2 });
    const b = cluster.nodes[1]!;
    const keys = names(800);
    await b.put(keys, "value");
    // Each of the four fetches begins with a record that fills its response.
    const byPosition = keys.toSorted((x, y) => Buffer.compare(b.row(x)!.position, b.row(y)!.position));
    for (const i of [0, 1, 256, 512, 768]) await b.put(byPosition[i]!, "x".repeat(4 * 2 ** 20));
    let [sent, received] = [0, 0];
    const sentBefore: number[] = [];
    cluster.observe(({ endpoint, isResponse }) => {
      if (endpoint !== "anti_entropy.records") return;
      if (isResponse) sentBefore.push(sent - received++);
      else sent += 1;
    });
    expect((await compareNow(cluster, a))[0]).to.include({ status: "repaired", recordsPulled: 800 });
    expect(sentBefore.slice(0, 2)).to.deep.equal([1, 2]);
  });

  it("repairs with eight fetches in flight, despite truncated responses and an interruption", async () => {
    const { cluster, a } = await startSites([60], { nodes: 2, settings: { minFileOrderKeys: 20 } });
    const b = cluster.nodes[1]!;
    const keys = names(2_600);
    await b.put(keys, "value");
    await b.copyTo(a, keys.slice(0, 600));
    await a.put(keys.slice(0, 200), "sibling");
    await b.put(keys.slice(200, 600), "sibling");
    const recordsAt = b.store.recordsAt.bind(b.store);
    b.store.recordsAt = (query) => recordsAt({ ...query, positions: query.positions.slice(0, 100) });
    const reconnect = cluster.drop(({ endpoint }) => endpoint === "anti_entropy.records");
    expect((await compareNow(cluster, a, 5_000))[0]).to.include({ status: "failed" });
    await cluster.settle();
    reconnect();
    let [inFlight, most] = [0, 0];
    cluster.observe(({ endpoint, isResponse }) => {
      if (endpoint === "anti_entropy.records") most = Math.max(most, (inFlight += isResponse ? -1 : 1));
    });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", recordsPulled: 2_400, recordsPushed: 200 });
    expect(most).to.equal(8);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });
});
