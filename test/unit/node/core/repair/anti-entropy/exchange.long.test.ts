import { expect } from "chai";
import type { ExchangeReport } from "../../../../../../node/core/repair/anti-entropy/client.ts";
import { ANTI_ENTROPY } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { REPLICATE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { WRITE_TIMEOUT_MS } from "../../../../../../node/core/storage/timeouts.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { compareBytes } from "../../../../../../node/core/version/record.ts";
import { emptyFile } from "../../../../../simulator/world/simulated-disk.ts";
import type { TestNode } from "../../cluster-harness.ts";
import { requestOf } from "../../rpc/rpc-fixtures.ts";
import { keyNamed, seenBytes } from "../../storage/sample-writes.ts";
import { compareNow, roots, startReplicas } from "./exchange-helpers.ts";

const moved = ({ recordsPulled, recordsPushed }: ExchangeReport): number => recordsPulled + recordsPushed;
const bytes = ({ bytesSent, bytesReceived }: ExchangeReport): number => bytesSent + bytesReceived;

describe("an exchange", () => {
  it("of equal copies is one question", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["x", "y", "z"], "same");
    await a.copyTo(b, ["x", "y", "z"]);
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "equal", partitionsCompared: 256, partitionsDiffering: 0 });
    expect(report!.partitionsCovered.length).to.equal(256);
    expect(b.eventsOf("anti_entropy_request_served").length).to.equal(1);
    expect(bytes(report!)).to.be.lessThan(5_000);
  });

  it("names the ring of the node that sends a record, which a replica with a later one would refuse", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const planned: unknown[] = [];
    cluster.observe(({ endpoint, isResponse, bytes: message }) => {
      if (endpoint === "replicate" && !isResponse) planned.push(requestOf(REPLICATE, message).planned);
    });
    await a.put("x", "only here");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "repaired", recordsPushed: 1 });
    expect(planned).to.deep.equal([{ generation: 0, epoch: 1 }]);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("moves 10 records where 10 of 10,010 keys differ", async function () {
    const { cluster, a, b } = await startReplicas(2);
    const same = Array.from({ length: 10_000 }, (_, i) => `same-${i}`);
    await a.put(same, "v".repeat(100));
    await a.copyTo(b, same);
    await a.put(["a1", "a2", "a3", "a4", "a5"], "only here");
    await b.put(["b1", "b2", "b3", "b4", "b5"], "only there");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 5, recordsPushed: 5, rowsDiffering: 10 });
    expect(report!.rowsCompared).to.be.lessThan(40);
    expect(bytes(report!)).to.be.lessThan(50_000);
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("keeps concurrent values of both sides as siblings", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("cart", "of a");
    await b.put("cart", "of b");
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "repaired", rowsDiffering: 1, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) expect(node.values("cart")).to.deep.equal(["of a", "of b"]);
  });

  it("moves a record that is newer on one side in that direction alone", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["mine", "theirs"], "old");
    await a.copyTo(b, ["mine", "theirs"]);
    const seen = (node: TestNode, name: string) => seenBytes(decodeRecord(node.record(name)!).coverage);
    await a.put("mine", "new", { seen: seen(a, "mine") });
    await b.put("theirs", "new", { seen: seen(b, "theirs") });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ rowsDiffering: 2, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) {
      expect(node.values("mine")).to.deep.equal(["new"]);
      expect(node.values("theirs")).to.deep.equal(["new"]);
    }
  });

  it("carries a deletion, and nothing comes back from the dead", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("gone", "value");
    await a.copyTo(b, ["gone"]);
    const seen = seenBytes(decodeRecord(a.record("gone")!).coverage);
    await a.put("gone", "", { seen, tombstone: true, contentType: "" });
    const [report] = await compareNow(cluster, b);
    expect(report).to.include({ recordsPulled: 1, recordsPushed: 0 });
    const { siblings } = decodeRecord(b.record("gone")!);
    expect(siblings.map(({ tombstone }) => tombstone)).to.deep.equal([true]);
  });

  it("brings all back to a node that lost its disk", async () => {
    const { cluster, a, b, c } = await startReplicas(3);
    const names = Array.from({ length: 600 }, (_, i) => `key-${i}`);
    await a.put(names, "value");
    await a.copyTo(b, names);
    await a.copyTo(c, names);
    await b.restart(() => b.disk.data.restore(emptyFile));
    const reports = await compareNow(cluster, b);
    expect(reports.map(({ outcome }) => outcome)).to.deep.equal(["repaired", "equal"]);
    expect(reports.map(moved)).to.deep.equal([600, 0]);
    expect(reports[0]!.partitionsCovered.length).to.equal(256);
    expect(await roots(cluster, b)).to.deep.equal(await roots(cluster, a));
  });

  it("takes what a write under way explains for no difference", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put("late", "value");
    const compared = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    await a.copyTo(b, ["late"]);
    const result = await cluster.run(compared);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ outcome: "equal", partitionsDiffering: 1, leavesDiffering: 0 });
    expect(result.exchanges[0]!.partitionsCovered.length).to.equal(256);
  });

  it("reads no leaves of a large store where only writes under way make the roots differ", async () => {
    const { cluster, a, b } = await startReplicas(2);
    const names = Array.from({ length: 2_100 }, (_, i) => `late-${i}`);
    await a.put([...names, "missed"], "value");
    const compared = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(100);
    await a.copyTo(b, names);
    const result = await cluster.run(compared);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ outcome: "repaired", recordsPushed: 1 });
    const asked = b.events.filter(
      (event) => event.kind === "anti_entropy_request_served" && event.question === "leaves",
    );
    expect(asked.length, "two looks at the partition of the missed write").to.equal(2);
    expect(await roots(cluster, b)).to.deep.equal(await roots(cluster, a));
  });

  it("moves what is too much for one answer in several, none much longer than 1 MiB", async function () {
    const { cluster, a, b } = await startReplicas(2, { partitions: 8 });
    const names = (kind: string) => Array.from({ length: 300 }, (_, i) => `${kind}-${i}`);
    await b.put([...names("theirs"), ...names("both")], "b".repeat(6_000));
    await a.put(names("both"), "a".repeat(6_000));
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 600, recordsPushed: 300 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
    const answers = b.events.flatMap((event) => (event.kind === "anti_entropy_request_served" ? [event] : []));
    expect(Math.max(...answers.map((answer) => answer.bytes))).to.be.within(1_000_000, 1_060_000);
  });

  it("computes a leaf anew that differs though its rows do not", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["x", "y"], "value");
    await a.copyTo(b, ["x", "y"]);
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
    expect(report).to.include({ outcome: "equal", leavesDiffering: 1, rowsDiffering: 0 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });

  it("writes a root anew that a disk changed, on either side, and does not call the copies equal before", async () => {
    for (const rotsAtAsker of [true, false]) {
      const { cluster, a, b } = await startReplicas(2);
      await b.put(["x", "y"], "value");
      await compareNow(cluster, a);
      // Folds the pending changes into the block, so that the block has a root to corrupt.
      for (const node of [a, b])
        await cluster.run(node.store.rebuildLeaves([leafOf(keyNamed("x").position)]));
      const rotten = rotsAtAsker ? a : b;
      rotten.disk.data.rotRoot(cluster.random);
      expect(await roots(cluster, a)).not.to.deep.equal(await roots(cluster, b));
      const [report] = await compareNow(cluster, a);
      expect(report).to.include({
        partitionsDiffering: 1,
        leavesDiffering: 0,
        recordsPulled: 0,
        recordsPushed: 0,
      });
      if (rotsAtAsker) expect(report!.outcome).to.equal("repaired");
      await cluster.settle();
      expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
      expect(rotten.eventsOf("tree_roots_rebuilt")).to.deep.equal([
        { kind: "tree_roots_rebuilt", blocks: 1 },
      ]);
      expect((await compareNow(cluster, a))[0]).to.include({ outcome: "equal", partitionsDiffering: 0 });
    }
  });

  it("says honestly what it could not do when the peer goes away in the middle", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put(["x", "y"], "value");
    const compared = a.core.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    await cluster.partition(a, [b]);
    const result = await cluster.run(compared);
    if (result.status !== "compared") throw new Error(result.status);
    const [report] = result.exchanges;
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.partitionsCovered.length).to.equal(254);
    await cluster.heal();
    expect((await compareNow(cluster, a))[0]).to.include({ outcome: "repaired", recordsPulled: 2 });
  });

  it("says that the peer has a row which it cannot read, and the peer fetches it from a third", async () => {
    const { cluster, a, b, c } = await startReplicas(3);
    await b.put("x", "value");
    await b.copyTo(c, ["x"]);
    b.corruptRow("x");
    const [ofB, ofC] = await compareNow(cluster, a);
    expect(ofB).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(ofB!.reason).to.equal("the peer has 1 rows that it cannot read");
    expect(ofC).to.include({ outcome: "repaired", recordsPulled: 1 });
    await cluster.advance(1_000);
    expect(b.values("x")).to.deep.equal(["value"]);
    expect((await compareNow(cluster, a)).map(({ outcome }) => outcome)).to.deep.equal(["equal", "equal"]);
  });

  it("does not count a partition as covered whose record its own store refuses", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const { store } = a.store;
    a.store.store = () => Promise.resolve({ ok: false, code: "invalid_record", message: "planted" });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.partitionsCovered.length).to.equal(255);
    a.store.store = store;
    expect((await compareNow(cluster, a))[0]).to.include({ outcome: "repaired", recordsPulled: 1 });
  });

  it("gets to what lies behind a row that the peer's disk cannot read, in a few exchanges", async function () {
    const { cluster, a, b } = await startReplicas(2);
    const names = Array.from({ length: 700 }, (_, i) => `key-${i}`);
    await b.put(names, "value");
    const [first] = names.map((name) => keyNamed(name).position).sort(compareBytes);
    const recordsAt = b.store.recordsAt.bind(b.store);
    b.store.recordsAt = (query) =>
      query.positions.some((position) => compareBytes(position, first!) === 0)
        ? Promise.resolve({ status: "failed", message: "planted" })
        : recordsAt(query);
    for (let i = 0; i < 5; i++) await compareNow(cluster, a);
    expect(names.filter((name) => a.record(name) === undefined).length).to.be.within(1, 256);
  });

  it("takes an answer to more than it asked for what it is, and lives", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const { record, digest } = b.row("x")!;
    const body = { positionsRead: 2, corrupt: [], found: [{ index: 1, digest, record }] };
    cluster.intercept(ANTI_ENTROPY.records, ({ respond }) => respond({ status: "ok", body }));
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("cannot be read");
  });

  it("stops where its own disk takes nothing, and covers no partition that it had to leave", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put(["x", "y"], "value");
    a.store.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("the disk is full");
    expect(report!.partitionsCovered.length).to.equal(254);
  });

  it("comes to its end though its own writer hangs: with records to store, and with a leaf to compute anew", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "value");
    const resumeWriter = a.stallWriter();
    const [pulled] = await compareNow(cluster, a, 600_000);
    expect(pulled).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(pulled!.reason).to.include("this node's disk has not finished a write");
    resumeWriter();
    await compareNow(cluster, a);
    // The row disappears but is still included in its leaf hash. Once the row is written again, the leaf
    // includes it twice.
    b.loseRow("x");
    await a.copyTo(b, ["x"]);
    b.stallWriter();
    const [rebuilding] = await compareNow(cluster, b, 600_000);
    expect(rebuilding!.durationMs).to.be.greaterThan(WRITE_TIMEOUT_MS);
    expect(rebuilding!.outcome).to.equal("failed");
  });

  it("takes no record that was damaged on the way", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await b.put("x", "a value of which one byte is changed");
    cluster.observe(({ endpoint, isResponse, bytes: message }) => {
      if (endpoint === "anti_entropy.records" && isResponse) message[message.length - 40]! ^= 1;
    });
    const [report] = await compareNow(cluster, a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("does not match its digest");
    expect(a.record("x")).to.equal(undefined);
  });

  it("comes to its end though three of ten messages are lost", async () => {
    const { cluster, a, b } = await startReplicas(2);
    await a.put(["a1", "a2", "a3"], "only here");
    await b.put(["b1", "b2", "b3"], "only there");
    let luck = 1;
    cluster.drop(({ lane }) => lane !== "control" && (luck = (luck * 16_807) % 2_147_483_647) % 10 < 3);
    const [report] = await compareNow(cluster, a, 120_000);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 3, recordsPushed: 3 });
    expect(await roots(cluster, a)).to.deep.equal(await roots(cluster, b));
  });
});
