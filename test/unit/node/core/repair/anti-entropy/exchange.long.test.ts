import { expect } from "chai";
import type { ExchangeReport } from "../../../../../../node/core/repair/anti-entropy/client.ts";
import { answerShapes } from "../../../../../../node/core/repair/anti-entropy/messages.ts";
import { decodeEnvelope, encodeResponse, KIND } from "../../../../../../node/core/rpc/messages.ts";
import { REPLICATE } from "../../../../../../node/core/rpc/replica-endpoints.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { WRITE_TIMEOUT_MS } from "../../../../../../node/core/storage/timeouts.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { compareBytes } from "../../../../../../node/core/version/record.ts";
import { membersOf, ringOf } from "../../reconfig/made-ring.ts";
import { requestOf } from "../../rpc/rpc-fixtures.ts";
import { keyNamed, seenBytes } from "../../storage/sample-writes.ts";
import { ReplicaCluster, type ReplicaNode } from "./replica-cluster.ts";

/** Stores records of one node unchanged on another node, as replication does. */
async function copy(cluster: ReplicaCluster, from: ReplicaNode, to: ReplicaNode, names: readonly string[]) {
  const stored = names.map((name) =>
    to.store.store({ position: keyNamed(name).position, record: from.record(name)!, keptFor: [] }),
  );
  await cluster.settle();
  await Promise.all(stored);
}

function valuesOf(node: ReplicaNode, name: string): string[] {
  const record = node.record(name);
  return record === undefined
    ? []
    : decodeRecord(record)
        .siblings.map(({ value }) => Buffer.from(value).toString())
        .sort();
}

const moved = ({ recordsPulled, recordsPushed }: ExchangeReport): number => recordsPulled + recordsPushed;
const bytes = ({ bytesSent, bytesReceived }: ExchangeReport): number => bytesSent + bytesReceived;

describe("an exchange", () => {
  it("of equal copies is one question", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.putAll(["x", "y", "z"], "same");
    await copy(cluster, a, b, ["x", "y", "z"]);
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "equal", partitionsCompared: 256, partitionsDiffering: 0 });
    expect(report!.partitionsCovered.length).to.equal(256);
    expect(b.events.filter(({ kind }) => kind === "antientropy_served").length).to.equal(1);
    expect(bytes(report!)).to.be.lessThan(5_000);
  });

  it("names the ring of the node that sends a record, which a replica with a later one would refuse", async () => {
    const ring = ringOf({ members: membersOf(2), replicas: 2 });
    const cluster = new ReplicaCluster({ nodes: 2, ring });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    const planned: unknown[] = [];
    cluster.passes = (_, message) => {
      if (message[0] === KIND.replicate) planned.push(requestOf(REPLICATE, message).planned);
      return true;
    };
    await a.put("x", "only here");
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "repaired", recordsPushed: 1 });
    expect(planned).to.deep.equal([{ generation: 0, epoch: ring.epoch }]);
    expect(await a.roots()).to.deep.equal(await b.roots());
  });

  it("moves 10 records where 10 of 10,010 keys differ", async function () {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    const same = Array.from({ length: 10_000 }, (_, i) => `same-${i}`);
    await a.putAll(same, "v".repeat(100));
    await copy(cluster, a, b, same);
    await a.putAll(["a1", "a2", "a3", "a4", "a5"], "only here");
    await b.putAll(["b1", "b2", "b3", "b4", "b5"], "only there");
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 5, recordsPushed: 5, rowsDiffering: 10 });
    expect(report!.rowsCompared).to.be.lessThan(40);
    expect(bytes(report!)).to.be.lessThan(50_000);
    expect(await a.roots()).to.deep.equal(await b.roots());
  });

  it("keeps concurrent values of both sides as siblings", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.put("cart", "of a");
    await b.put("cart", "of b");
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "repaired", rowsDiffering: 1, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) expect(valuesOf(node, "cart")).to.deep.equal(["of a", "of b"]);
  });

  it("moves a record that is newer on one side in that direction alone", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.putAll(["mine", "theirs"], "old");
    await copy(cluster, a, b, ["mine", "theirs"]);
    const seen = (node: ReplicaNode, name: string) => seenBytes(decodeRecord(node.record(name)!).coverage);
    await a.put("mine", "new", { seen: seen(a, "mine") });
    await b.put("theirs", "new", { seen: seen(b, "theirs") });
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ rowsDiffering: 2, recordsPulled: 1, recordsPushed: 1 });
    for (const node of [a, b]) {
      expect(valuesOf(node, "mine")).to.deep.equal(["new"]);
      expect(valuesOf(node, "theirs")).to.deep.equal(["new"]);
    }
  });

  it("carries a deletion, and nothing comes back from the dead", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.put("gone", "value");
    await copy(cluster, a, b, ["gone"]);
    const seen = seenBytes(decodeRecord(a.record("gone")!).coverage);
    await a.put("gone", "", { seen, tombstone: true, contentType: "" });
    const [report] = await cluster.compareNow(b);
    expect(report).to.include({ recordsPulled: 1, recordsPushed: 0 });
    const { siblings } = decodeRecord(b.record("gone")!);
    expect(siblings.map(({ tombstone }) => tombstone)).to.deep.equal([true]);
  });

  it("brings all back to a node that lost its disk", async () => {
    const cluster = new ReplicaCluster({ nodes: 3 });
    const [a, b, c] = cluster.nodes as [ReplicaNode, ReplicaNode, ReplicaNode];
    const names = Array.from({ length: 600 }, (_, i) => `key-${i}`);
    await a.putAll(names, "value");
    await copy(cluster, a, b, names);
    await copy(cluster, a, c, names);
    b.loseDisk();
    const reports = await cluster.compareNow(b);
    expect(reports.map(({ outcome }) => outcome)).to.deep.equal(["repaired", "equal"]);
    expect(reports.map(moved)).to.deep.equal([600, 0]);
    expect(reports[0]!.partitionsCovered.length).to.equal(256);
    expect(await b.roots()).to.deep.equal(await a.roots());
  });

  it("takes what a write under way explains for no difference", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.put("late", "value");
    const compared = a.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    await copy(cluster, a, b, ["late"]);
    const result = await cluster.finished(compared);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ outcome: "equal", partitionsDiffering: 1, leavesDiffering: 0 });
    expect(result.exchanges[0]!.partitionsCovered.length).to.equal(256);
  });

  it("reads no leaves of a large store where only writes under way make the roots differ", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    const names = Array.from({ length: 2_100 }, (_, i) => `late-${i}`);
    await a.putAll([...names, "missed"], "value");
    const compared = a.antiEntropy.compareNow(30_000);
    await cluster.advance(100);
    await copy(cluster, a, b, names);
    const result = await cluster.finished(compared);
    if (result.status !== "compared") throw new Error(result.status);
    expect(result.exchanges[0]).to.include({ outcome: "repaired", recordsPushed: 1 });
    const asked = b.events.filter(
      (event) => event.kind === "antientropy_served" && event.question === "leaves",
    );
    expect(asked.length, "two looks at the partition of the missed write").to.equal(2);
    expect(await b.roots()).to.deep.equal(await a.roots());
  });

  it("moves what is too much for one answer in several, none much longer than 1 MiB", async function () {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2, partitions: 8 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    const names = (kind: string) => Array.from({ length: 300 }, (_, i) => `${kind}-${i}`);
    await b.putAll([...names("theirs"), ...names("both")], "b".repeat(6_000));
    await a.putAll(names("both"), "a".repeat(6_000));
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 600, recordsPushed: 300 });
    expect(await a.roots()).to.deep.equal(await b.roots());
    const answers = b.events.flatMap((event) => (event.kind === "antientropy_served" ? [event] : []));
    expect(Math.max(...answers.map((answer) => answer.bytes))).to.be.within(1_000_000, 1_060_000);
  });

  it("computes a leaf anew that differs though its rows do not", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.putAll(["x", "y"], "value");
    await copy(cluster, a, b, ["x", "y"]);
    // The row disappears, but its leaf still contains it. The exchange brings the row back, and then the leaf
    // counts it twice.
    b.data.remove(keyNamed("x").position);
    await b.put("z", "value");
    await copy(cluster, b, a, ["z"]);
    expect(await a.roots()).to.deep.equal(await b.roots());
    await cluster.compareNow(a);
    const stored = b.store.store({ position: keyNamed("x").position, record: a.record("x")!, keptFor: [] });
    await cluster.settle();
    await stored;
    expect(await a.roots()).not.to.deep.equal(await b.roots());
    const [report] = await cluster.compareNow(b);
    expect(report).to.include({ outcome: "equal", leavesDiffering: 1, rowsDiffering: 0 });
    expect(await a.roots()).to.deep.equal(await b.roots());
  });

  it("writes a root anew that a disk changed, on either side, and does not call the copies equal before", async () => {
    for (const rotsAtAsker of [true, false]) {
      const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
      const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
      await b.putAll(["x", "y"], "value");
      await cluster.compareNow(a);
      // Folds the waiting changes into the block. Only then is there a root in the block to damage.
      for (const node of [a, b])
        await cluster.finished(node.store.rebuildLeaves([leafOf(keyNamed("x").position)]));
      const rotten = rotsAtAsker ? a : b;
      const [head] = rotten.data.tree.heads();
      const stored = rotten.data.tree.block(head!.block)!;
      rotten.data.begin();
      rotten.data.tree.writeBlock({ ...stored, root: stored.root.map((byte) => byte ^ 1) });
      rotten.data.commit();
      expect(await a.roots()).not.to.deep.equal(await b.roots());
      const [report] = await cluster.compareNow(a);
      expect(report).to.include({
        partitionsDiffering: 1,
        leavesDiffering: 0,
        recordsPulled: 0,
        recordsPushed: 0,
      });
      if (rotsAtAsker) expect(report!.outcome).to.equal("repaired");
      await cluster.settle();
      expect(await a.roots()).to.deep.equal(await b.roots());
      expect(rotten.events.filter(({ kind }) => kind === "tree_roots_rebuilt")).to.deep.equal([
        { kind: "tree_roots_rebuilt", blocks: 1 },
      ]);
      expect((await cluster.compareNow(a))[0]).to.include({ outcome: "equal", partitionsDiffering: 0 });
    }
  });

  it("says honestly what it could not do when the peer goes away in the middle", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.putAll(["x", "y"], "value");
    const compared = a.antiEntropy.compareNow(30_000);
    await cluster.advance(500);
    cluster.cut(a, b);
    const result = await cluster.finished(compared);
    if (result.status !== "compared") throw new Error(result.status);
    const [report] = result.exchanges;
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.partitionsCovered.length).to.equal(254);
    cluster.mend();
    expect((await cluster.compareNow(a))[0]).to.include({ outcome: "repaired", recordsPulled: 2 });
  });

  it("says that the peer has a row which it cannot read, and the peer fetches it from a third", async () => {
    const cluster = new ReplicaCluster({ nodes: 3 });
    const [a, b, c] = cluster.nodes as [ReplicaNode, ReplicaNode, ReplicaNode];
    await b.put("x", "value");
    await copy(cluster, b, c, ["x"]);
    const row = b.data.read(keyNamed("x").position)!;
    b.data.plant({ ...row, record: row.record.map((byte, i) => (i === 9 ? byte ^ 1 : byte)) });
    const [ofB, ofC] = await cluster.compareNow(a);
    expect(ofB).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(ofB!.reason).to.equal("the peer has 1 rows that it cannot read");
    expect(ofC).to.include({ outcome: "repaired", recordsPulled: 1 });
    await cluster.advance(1_000);
    expect(valuesOf(b, "x")).to.deep.equal(["value"]);
    expect((await cluster.compareNow(a)).map(({ outcome }) => outcome)).to.deep.equal(["equal", "equal"]);
  });

  it("does not count a partition as covered whose record its own store refuses", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.put("x", "value");
    const { store } = a.store;
    a.store.store = () => Promise.resolve({ ok: false, code: "invalid_record", message: "planted" });
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.partitionsCovered.length).to.equal(255);
    a.store.store = store;
    expect((await cluster.compareNow(a))[0]).to.include({ outcome: "repaired", recordsPulled: 1 });
  });

  it("gets to what lies behind a row that the peer's disk cannot read, in a few exchanges", async function () {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    const names = Array.from({ length: 700 }, (_, i) => `key-${i}`);
    await b.putAll(names, "value");
    const [first] = names.map((name) => keyNamed(name).position).sort(compareBytes);
    const recordsAt = b.store.recordsAt.bind(b.store);
    b.store.recordsAt = (query) =>
      query.positions.some((position) => compareBytes(position, first!) === 0)
        ? Promise.resolve({ status: "failed", message: "planted" })
        : recordsAt(query);
    for (let i = 0; i < 5; i++) await cluster.compareNow(a);
    expect(names.filter((name) => a.record(name) === undefined).length).to.be.within(1, 256);
  });

  it("takes an answer to more than it asked for what it is, and lives", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.put("x", "value");
    const { position } = keyNamed("x");
    cluster.passes = (_, message) => {
      if (message[0] !== KIND["anti_entropy.records"]) return true;
      const { record, digest } = b.data.read(position)!;
      const body = { positionsRead: 2, corrupt: [], found: [{ index: 1, digest, record }] };
      cluster.send(
        b,
        a.id,
        encodeResponse(answerShapes.records, decodeEnvelope(message).call, { status: "ok", body }),
      );
      return false;
    };
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("cannot be read");
  });

  it("stops where its own disk takes nothing, and covers no partition that it had to leave", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.putAll(["x", "y"], "value");
    a.store.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("the disk is full");
    expect(report!.partitionsCovered.length).to.equal(254);
  });

  it("comes to its end though its own writer hangs: with records to store, and with a leaf to compute anew", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.put("x", "value");
    a.writerHangs = true;
    const [pulled] = await cluster.compareNow(a, 600_000);
    expect(pulled).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(pulled!.reason).to.include("this node's disk has not finished a write");
    a.writerHangs = false;
    await cluster.compareNow(a);
    // The row disappears, but its leaf still contains it. When the row comes back, the leaf counts it twice.
    b.data.remove(keyNamed("x").position);
    await copy(cluster, a, b, ["x"]);
    b.writerHangs = true;
    const [rebuilding] = await cluster.compareNow(b, 600_000);
    expect(rebuilding!.durationMs).to.be.greaterThan(WRITE_TIMEOUT_MS);
    expect(rebuilding!.outcome).to.equal("failed");
  });

  it("takes no record that was damaged on the way", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await b.put("x", "a value of which one byte is changed");
    cluster.passes = (_, message) => {
      if (message[0] === KIND.reply && message.length > 65) message[message.length - 40]! ^= 1;
      return true;
    };
    const [report] = await cluster.compareNow(a);
    expect(report).to.include({ outcome: "failed", recordsPulled: 0 });
    expect(report!.reason).to.include("does not match its digest");
    expect(a.record("x")).to.equal(undefined);
  });

  it("comes to its end though three of ten messages are lost", async () => {
    const cluster = new ReplicaCluster({ nodes: 2, replicas: 2 });
    const [a, b] = cluster.nodes as [ReplicaNode, ReplicaNode];
    await a.putAll(["a1", "a2", "a3"], "only here");
    await b.putAll(["b1", "b2", "b3"], "only there");
    let luck = 1;
    cluster.passes = () => (luck = (luck * 16_807) % 2_147_483_647) % 10 >= 3;
    const [report] = await cluster.compareNow(a, 120_000);
    expect(report).to.include({ outcome: "repaired", recordsPulled: 3, recordsPushed: 3 });
    expect(await a.roots()).to.deep.equal(await b.roots());
  });
});
