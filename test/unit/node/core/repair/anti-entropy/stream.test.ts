import { expect } from "chai";
import { type RecordRow, readError } from "../../../../../../node/core/ports/replica-store.ts";
import { MAX_BATCH_ROWS } from "../../../../../../node/core/repair/anti-entropy/stream.ts";
import { REPLICATE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { sleep } from "../../../../../../node/core/scheduling.ts";
import { toPartialDigest } from "../../../../../../node/core/storage/rows.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { names } from "../rebalance/rebalance-helpers.ts";
import { roots } from "./exchange-helpers.ts";

const KEYS = names(MAX_BATCH_ROWS.idle + 50);
const settings = {
  minFileOrderKeys: 2,
  tombstoneGcIntervalMs: 1_000,
  tombstoneGcGraceMs: 4_000,
  maxRequestTimeoutMs: 2_000,
};

/** prefill.test.ts covers what a stream shares with the other kind of prefill. */
describe("the stream of records to an empty node", () => {
  let cluster: ClusterHarness;
  let a: TestNode, b: TestNode, c: TestNode;

  beforeEach(async () => {
    const ring = makeRing({ members: makeMembers(3), partitions: 8 });
    cluster = await startCluster({ nodes: 3, ring, settings });
    [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode];
  });

  const exchange = (source = b, partitions = [0, 1, 2, 3, 4, 5, 6, 7]) =>
    a.core.antiEntropy.exchange(source.id, partitions, {
      deadlineMs: a.ports.clock.monotonicMs() + 60_000,
      isWanted: () => true,
      recheckMs: undefined,
    });
  const pagesServed = (): number =>
    b.eventsOf("anti_entropy_request_served").filter(({ request }) => request === "file_records").length;
  const rowsStreamed = (): number => a.eventsOf("rows_prefilled").reduce((sum, { rows }) => sum + rows, 0);

  it("lets a client's write wait for only one batch, even with two sources", async () => {
    await b.put(KEYS, "value");
    await b.copyTo(c, KEYS);
    // This tells the node that it has clients.
    await b.put("replicated", "value");
    await b.call(a, REPLICATE, {
      ringVersion: b.core.ring.current()!,
      body: { ...b.row("replicated")!, hintFor: [] },
    });
    const resume = a.stallWriter();
    const exchanges = Promise.all([exchange(b, [0, 1, 2, 3]), exchange(c, [4, 5, 6, 7])]);
    // A batch yields to earlier writes for a second. After that, only the queue of batches holds back the second stream.
    await cluster.advance(1_500);
    resume();
    await a.put("client", "value");
    expect(KEYS.filter((name) => a.row(name) !== undefined).length).to.equal(MAX_BATCH_ROWS.withClients);
    await cluster.run(exchanges);
    expect(KEYS.filter((name) => a.row(name) === undefined)).to.deep.equal([]);
  });

  it("holds a batch back until earlier writes are committed, but not forever", async () => {
    await b.put(KEYS, "value");
    const resume = a.stallWriter();
    a.store.coordinate(writeOf("client", "value"));
    const report = exchange();
    await cluster.advance(500);
    expect([pagesServed(), a.store.pending]).to.deep.equal([1, 1]);
    await cluster.advance(1_000);
    expect(a.store.pending).to.be.above(MAX_BATCH_ROWS.idle);
    resume();
    expect(await cluster.run(report)).to.include({ recordsPulled: KEYS.length });
  });

  for (const [title, valueBytes, pages] of [
    ["fetches one page ahead", 400_000, 2],
    ["does not fetch ahead of a record that is larger than a page", 1024 * 1024, 1],
  ] as const)
    it(title, async () => {
      await b.put(KEYS.slice(0, 6), "x".repeat(valueBytes));
      const resume = a.stallWriter();
      const report = exchange();
      await cluster.advance(1_000);
      expect(pagesServed()).to.equal(pages);
      expect(a.store.pending).to.equal(1);
      resume();
      expect(await cluster.run(report)).to.include({ status: "repaired", recordsPulled: 6 });
      expect(rowsStreamed()).to.equal(6);
    });

  it("skips corrupt and partial rows, whose partitions the leaves then report as unreadable", async () => {
    await b.put(KEYS, "value");
    const [corrupt, partial] = [KEYS[3]!, b.row(KEYS[4]!)!];
    b.corruptRow(corrupt);
    b.disk.data.putRow({ ...partial, digest: toPartialDigest(partial.digest) });
    const report = await cluster.run(exchange());
    expect(rowsStreamed()).to.equal(KEYS.length - 2);
    expect(a.row(corrupt)).to.equal(undefined);
    expect(report.partitionsUnreadable).not.to.be.empty;
  });

  for (const [title, isListable] of [
    ["continues with digests if the source cannot read a record", true],
    ["gives way to the comparison of leaves if the source cannot list its rows either", false],
  ] as const)
    it(title, async () => {
      await b.put(KEYS, "value");
      const fileRecords = b.store.fileRecords.bind(b.store);
      b.store.fileRecords = (query) =>
        query.afterId > 0 ? Promise.resolve(readError("bad page")) : fileRecords({ ...query, maxRows: 50 });
      if (!isListable) b.store.fileRows = () => Promise.resolve(readError("bad page"));
      expect(await cluster.run(exchange())).to.include({ status: "repaired", recordsPulled: KEYS.length });
      expect(a.eventsOf("prefill_failed").map(({ reason }) => reason)).to.deep.equal(["bad page"]);
      expect(rowsStreamed()).to.equal(isListable ? KEYS.length : 50);
      expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    });

  for (const [reason, damage] of [
    ["does not match its digest", { digest: new Uint8Array(16) }],
    ["outside the requested partitions", { position: new Uint8Array(16).fill(255) }],
  ] satisfies [string, Partial<RecordRow>][])
    it(`refuses a record with the reason "${reason}"`, async () => {
      await b.put(KEYS, "value");
      const fileRecords = b.store.fileRecords.bind(b.store);
      b.store.fileRecords = async (query) => {
        const read = await fileRecords(query);
        return read.kind === "read" ? { ...read, rows: [{ ...read.rows[0]!, ...damage }] } : read;
      };
      const report = await cluster.run(exchange(b, [0]));
      expect(report).to.deep.include({ status: "failed", recordsPulled: 0, partitionsSynced: [] });
      expect(report.reason).to.include(reason);
    });

  it("does not bring back a key that was deleted and purged while its page waited", async () => {
    await b.put(KEYS, "value");
    const store = a.store.store.bind(a.store);
    a.store.store = async (incoming) =>
      (await Promise.all([store(incoming), sleep(25_000, a.ports.timers)]))[0];
    const report = exchange();
    await cluster.advance(1_000);
    a.store.store = store;
    const key = KEYS.find((name) => a.row(name) === undefined)!;
    await b.put(key, "", { seen: decodeRecord(b.record(key)!).vectorClock, tombstone: true });
    await b.copyTo([a, c], key);
    for (const node of cluster.nodes) node.enable("tombstoneGc");
    const isPurged = (): boolean => cluster.nodes.every((node) => node.row(key) === undefined);
    expect(await cluster.until(isPurged, 20_000)).to.equal(true);
    expect(await cluster.run(report)).to.include({ status: "repaired" });
    expect(a.values(key)).to.deep.equal([]);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });
});
