import { expect } from "chai";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { readError } from "../../../../../../node/core/ports/replica-store.ts";
import type { ExchangeReport } from "../../../../../../node/core/repair/anti-entropy/client.ts";
import { ANTI_ENTROPY } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { REPLICATE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { WRITE_TIMEOUT_MS } from "../../../../../../node/core/storage/timeouts.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import type { TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { requestOf } from "../../../../../support/virtual/rpc-fixtures.ts";
import { keyNamed } from "../../../../../support/virtual/sample-writes.ts";
import { compareNow, roots, startReplicas } from "./exchange-helpers.ts";

const recordsMoved = ({ recordsPulled, recordsPushed }: ExchangeReport): number =>
  recordsPulled + recordsPushed;
const bytes = ({ bytesSent, bytesReceived }: ExchangeReport): number => bytesSent + bytesReceived;

describe("an anti-entropy exchange", () => {
  it("needs a single request if the replicas are in sync", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["x", "y", "z"], "same");
    await a.copyTo(b, ["x", "y", "z"]);
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "in_sync", partitionsCompared: 256, partitionsDiffering: 0 });
    expect(report!.partitionsSynced.length).to.equal(256);
    expect(b.eventsOf("anti_entropy_request_served").length).to.equal(1);
    expect(bytes(report!)).to.be.lessThan(5_000);
  });

  it("sends the ring version with each pushed record, so that a replica with a newer ring can reject it", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const ringVersions: unknown[] = [];
    cluster.observe(({ endpoint, isResponse, bytes: message }) => {
      if (endpoint === "replicate" && !isResponse)
        ringVersions.push(requestOf(REPLICATE, message).ringVersion);
    });
    await a.put("x", "only here");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", recordsPushed: 1 });
    expect(ringVersions).to.deep.equal([{ generation: 0, epoch: 1 }]);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("transfers 10 records when 10 of 10,010 keys differ", async function () {
    const { cluster, a, b } = await startReplicas(2);
    const same = Array.from({ length: 10_000 }, (_, i) => `same-${i}`);
    await a.put(same, "v".repeat(100));
    await a.copyTo(b, same);
    await a.put(["a1", "a2", "a3", "a4", "a5"], "only here");
    await b.put(["b1", "b2", "b3", "b4", "b5"], "only there");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", recordsPulled: 5, recordsPushed: 5, rowsDiffering: 10 });
    expect(report!.rowsCompared).to.be.lessThan(40);
    expect(bytes(report!)).to.be.lessThan(50_000);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("keeps concurrent values from both sides as siblings", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("cart", "of a");
    await b.put("cart", "of b");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", rowsDiffering: 1, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) expect(node.values("cart")).to.deep.equal(["of a", "of b"]);
  });

  it("transfers a record in one direction only if one side has a newer version", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["mine", "theirs"], "old");
    await a.copyTo(b, ["mine", "theirs"]);
    const readContext = (node: TestNode, name: string) => decodeRecord(node.record(name)!).vectorClock;
    await a.put("mine", "new", { seen: readContext(a, "mine") });
    await b.put("theirs", "new", { seen: readContext(b, "theirs") });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ rowsDiffering: 2, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) {
      expect(node.values("mine")).to.deep.equal(["new"]);
      expect(node.values("theirs")).to.deep.equal(["new"]);
    }
  });

  it("propagates a delete without resurrecting the value", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("gone", "value");
    await a.copyTo(b, ["gone"]);
    const seen = decodeRecord(a.record("gone")!).vectorClock;
    await a.put("gone", "", { seen, tombstone: true, contentType: "" });
    const [report] = await compareNow(cluster, b);
    expect(report).to.include({ recordsPulled: 1, recordsPushed: 0 });
    const { siblings } = decodeRecord(b.record("gone")!);
    expect(siblings.map(({ tombstone }) => tombstone)).to.deep.equal([true]);
  });

  it("restores all data to a node that lost its disk", async () => {
    const { cluster, a, b, c } = await startReplicas(3);
    const names = Array.from({ length: 600 }, (_, i) => `key-${i}`);
    await a.put(names, "value");
    await a.copyTo(b, names);
    await a.copyTo(c, names);
    await b.restart(() => b.disk.data.restore(emptyFile));
    const reports = await compareNow(cluster, b);
    expect(reports.map(({ status }) => status)).to.deep.equal(["repaired", "in_sync"]);
    expect(reports.map(recordsMoved)).to.deep.equal([600, 0]);
    expect(reports[0]!.partitionsSynced.length).to.equal(256);
    expect(await roots(cluster, b)).to.deep.equal(await roots(cluster, a));
  });

  it("does not treat a write in flight as a difference", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("late", "value");
    const pending = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    await a.copyTo(b, ["late"]);
    const result = await cluster.run(pending);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ status: "in_sync", partitionsDiffering: 1, leavesDiffering: 0 });
    expect(result.exchanges[0]!.partitionsSynced.length).to.equal(256);
  });

  it("reads no leaves of a large store for roots that differ only because of writes in flight", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const names = Array.from({ length: 2_100 }, (_, i) => `late-${i}`);
    await a.put([...names, "missed"], "value");
    const pending = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(100);
    await a.copyTo(b, names);
    const result = await cluster.run(pending);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ status: "repaired", recordsPushed: 1 });
    const leafRequests = b.events.filter(
      (event) => event.kind === "anti_entropy_request_served" && event.request === "leaves",
    );
    expect(leafRequests.length, "two reads, both for the partition of the missed write").to.equal(2);
    expect(await roots(cluster, b)).to.deep.equal(await roots(cluster, a));
  });

  it("splits a large transfer into responses of about 1 MiB", async function () {
    const { cluster, a, b } = await startReplicas(2, { partitions: 8 });
    const names = (kind: string) => Array.from({ length: 300 }, (_, i) => `${kind}-${i}`);
    await b.put([...names("theirs"), ...names("both")], "b".repeat(6_000));
    await a.put(names("both"), "a".repeat(6_000));
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "repaired", recordsPulled: 600, recordsPushed: 300 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const responses = b.events.flatMap((event) =>
      event.kind === "anti_entropy_request_served" ? [event] : [],
    );
    expect(Math.max(...responses.map((response) => response.bytes))).to.be.within(1_000_000, 1_060_000);
  });

  it("rebuilds a leaf that differs although its rows match", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["x", "y"], "value");
    await a.copyTo(b, ["x", "y"]);
    await cluster.settle();
    // The row disappears but is still included in its leaf hash. Once the row is written again, the leaf
    // includes it twice.
    b.loseRow("x");
    await b.put("z", "value");
    await b.copyTo(a, ["z"]);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    await compareNow(cluster, a);
    await a.copyTo(b, "x");
    expect(await roots(cluster, a)).not.to.deep.equal(await roots(cluster, b));
    const [report] = await compareNow(cluster, b);
    expect(report).to.include({ status: "in_sync", leavesDiffering: 1, rowsDiffering: 0 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("rebuilds a corrupt root on either side, and does not report the replicas in sync until then", async () => {
    for (const isInitiatorCorrupt of [true, false]) {
      const { cluster, a, b } = await startReplicas(2);
      await b.put(["x", "y"], "value");
      await compareNow(cluster, a);
      // Folds the pending changes into the block, so that the block has a root to corrupt.
      for (const node of [a, b])
        await cluster.run(node.store.rebuildLeaves([leafOf(keyNamed("x").position)]));
      const corrupted = isInitiatorCorrupt ? a : b;
      corrupted.disk.data.corruptRoot(cluster.random);
      expect(await roots(cluster, a)).not.to.deep.equal(await roots(cluster, b));
      const [report] = await compareNow(cluster, a);
      expect(report).to.include({
        partitionsDiffering: 1,
        leavesDiffering: 0,
        recordsPulled: 0,
        recordsPushed: 0,
      });
      if (isInitiatorCorrupt) expect(report!.status).to.equal("repaired");
      await cluster.settle();
      expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
      expect(corrupted.eventsOf("tree_roots_rebuilt")).to.deep.equal([
        { kind: "tree_roots_rebuilt", blocks: 1 },
      ]);
      expect((await compareNow(cluster, a))[0]).to.include({ status: "in_sync", partitionsDiffering: 0 });
    }
  });

  it("reports the partitions that were not synced if the peer disconnects midway", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put(["x", "y"], "value");
    const pending = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    await cluster.partition(a, [b]);
    const result = await cluster.run(pending);
    if (result.status !== "compared") throw new Error(result.status);
    const [report] = result.exchanges;
    expect(report).to.include({ status: "failed", recordsPulled: 0 });
    expect(report!.partitionsSynced.length).to.equal(254);
    await cluster.heal();
    expect((await compareNow(cluster, a))[0]).to.include({ status: "repaired", recordsPulled: 2 });
  });

  it("reports a row that the peer cannot read, which the peer then fetches from a third replica", async () => {
    const { cluster, a, b, c } = await startReplicas(3);
    await b.put("x", "value");
    await b.copyTo(c, ["x"]);
    b.corruptRow("x");
    const [withB, withC] = await compareNow(cluster, a);
    expect(withB).to.include({ status: "failed", recordsPulled: 0 });
    expect(withB!.reason).to.equal("the peer has 1 unreadable rows");
    expect(withC).to.include({ status: "repaired", recordsPulled: 1 });
    await cluster.advance(1_000);
    expect(b.values("x")).to.deep.equal(["value"]);
    expect((await compareNow(cluster, a)).map(({ status }) => status)).to.deep.equal(["in_sync", "in_sync"]);
  });

  it("does not count a partition as synced if the local store rejects one of its records", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const { store } = a.store;
    a.store.store = () => Promise.resolve({ kind: "failed", code: "invalid_record", message: "injected" });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "failed", recordsPulled: 0 });
    expect(report!.partitionsSynced.length).to.equal(255);
    a.store.store = store;
    expect((await compareNow(cluster, a))[0]).to.include({ status: "repaired", recordsPulled: 1 });
  });

  it("reaches the rows after one that the peer's disk cannot read, within a few exchanges", async function () {
    const { cluster, a, b } = await startReplicas(2);
    const names = Array.from({ length: 700 }, (_, i) => `key-${i}`);
    await b.put(names, "value");
    const [first] = names.map((name) => keyNamed(name).position).sort(compareBytes);
    const recordsAt = b.store.recordsAt.bind(b.store);
    b.store.recordsAt = (query) =>
      query.positions.some((position) => compareBytes(position, first!) === 0)
        ? Promise.resolve(readError("injected"))
        : recordsAt(query);
    for (let i = 0; i < 5; i++) await compareNow(cluster, a);
    expect(names.filter((name) => a.record(name) === undefined).length).to.be.within(1, 256);
  });

  it("fails cleanly if a response covers more positions than were requested", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const { record, digest } = b.row("x")!;
    const body = { positionsRead: 2, corrupt: [], found: [{ index: 1, digest, record }] };
    cluster.intercept(ANTI_ENTROPY.records, ({ respond }) => respond({ kind: "ok", body }));
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("invalid response from the peer");
  });

  it("stops if the local disk rejects writes, and does not count the skipped partitions as synced", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put(["x", "y"], "value");
    a.store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("the disk is full");
    expect(report!.partitionsSynced.length).to.equal(254);
  });

  it("terminates if the local writer hangs while storing records or rebuilding a leaf", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const resumeWriter = a.stallWriter();
    const [pulled] = await compareNow(cluster, a, 600_000);
    expect(pulled).to.include({ status: "failed", recordsPulled: 0 });
    expect(pulled!.reason).to.include("disk write timed out");
    resumeWriter();
    await compareNow(cluster, a);
    await cluster.settle();
    // The row disappears but is still included in its leaf hash. Once the row is written again, the leaf
    // includes it twice.
    b.loseRow("x");
    await a.copyTo(b, ["x"]);
    await cluster.settle();
    b.stallWriter();
    const [rebuilding] = await compareNow(cluster, b, 600_000);
    expect(rebuilding!.durationMs).to.be.greaterThan(WRITE_TIMEOUT_MS);
    expect(rebuilding!.status).to.equal("failed");
  });

  it("rejects a record that was corrupted in transit", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "a value of which one byte is changed");
    cluster.observe(({ endpoint, isResponse, bytes: message }) => {
      if (endpoint === "anti_entropy.records" && isResponse) message[message.length - 40]! ^= 1;
    });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ status: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("does not match its digest");
    expect(a.record("x")).to.equal(undefined);
  });

  it("completes with 30% message loss", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["a1", "a2", "a3"], "only here");
    await b.put(["b1", "b2", "b3"], "only there");
    let randomState = 1;
    cluster.drop(
      ({ priority }) =>
        priority !== "control" && (randomState = (randomState * 16_807) % 2_147_483_647) % 10 < 3,
    );
    const [report] = await compareNow(cluster, a, 120_000);
    expect(report).to.include({ status: "repaired", recordsPulled: 3, recordsPushed: 3 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });
});
