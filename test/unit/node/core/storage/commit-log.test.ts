import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { LOG_BLOCK_BYTES } from "../../../../../node/core/storage/writer/commit-log.ts";
import { NO_BALLOT } from "../../../../../node/core/version/consensus.ts";
import { type ClusterHarness, type TestNode, valuesOf } from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { KeyClient, startNodes, type Write } from "../../../../support/virtual/key-client.ts";
import { writeOf } from "../../../../support/virtual/sample-writes.ts";
import { emptyFile, toRowKey, withoutLog } from "../../../../support/virtual/world/simulated-disk.ts";

describe("the commit log", () => {
  let cluster: ClusterHarness;
  let client: KeyClient;
  /** The coordinator, and the replica that the tests break. */
  let coordinator: TestNode;
  let node: TestNode;

  const positionOfKey = ({ name } = client) => positionOf(name, coordinator.ports.hash);
  /** Ends when all replicas have the write, and before they have applied their logs. */
  async function put(text: string, write: Write = {}, key = client, via = coordinator) {
    expect((await cluster.run(key.send({ text, ...write }, via))).kind).to.not.equal("failed");
    await cluster.advance(6);
  }
  /** What the node's own store returns, without its cache. */
  async function read(key = client) {
    const found = await cluster.run(
      node.store.read({ ...key.name, position: positionOfKey(key), want: "record" }),
    );
    return found.kind === "found" ? valuesOf(found.record!) : found.kind;
  }
  function inDatabase(key = client) {
    const row = node.disk.data.storedRow(toRowKey(positionOfKey(key)));
    return row && valuesOf(row.record);
  }
  const isInLogFile = (text: string) => Buffer.from(node.disk.data.log).includes(text);
  const recoveries = () => node.eventsOf("recovery_started").map(({ reason }) => reason);

  beforeEach(async () => {
    cluster = await startNodes();
    client = new KeyClient(cluster, "carts");
    [coordinator, node] = client.owners;
    await put("first");
    await cluster.advance(100);
  });

  it("takes overwrites and new keys, which reads see at once and data.db soon after", async () => {
    const other = new KeyClient(cluster, "carts", "other");
    await put("second");
    await put("new", {}, other);
    expect([inDatabase(), inDatabase(other)]).to.deep.equal([["first"], undefined]);
    expect([await read(), await read(other)]).to.deep.equal([["second"], ["new"]]);
    await cluster.advance(100);
    expect([inDatabase(), inDatabase(other)]).to.deep.equal([["second"], ["new"]]);
  });

  it("is applied before a repair reads the rows", async () => {
    await put("second");
    const found = await cluster.run(node.store.recordsAt({ positions: [positionOfKey()], maxBytes: 1_000 }));
    expect(found.kind === "read" && valuesOf(found.rows[0]!.record)).to.deep.equal(["second"]);
  });

  it("does not hold up listings, even if no node can apply it", async () => {
    const other = new KeyClient(cluster, "new");
    for (const { store } of cluster.nodes) while ((await cluster.run(store.buildBucketIndex())) !== true);
    await put("second");
    await put("new", {}, other);
    for (const each of cluster.nodes) each.stallWriter();
    const list = async (bucket: Uint8Array | undefined, projection: "records" | "buckets") => {
      const query = { bucket, projection, prefix: new Uint8Array(0), after: undefined, limit: 10 };
      const page = await cluster.run(execute(node.core, { op: "scan", options: noOptions, ...query }));
      if (page.kind === "failed") return page.code;
      return page.records.map((each) =>
        [each.bucket, ...each.siblings.map(({ value }) => value)].map(decodeUtf8).join(),
      );
    };
    expect(await list(client.name.bucket, "records")).to.deep.equal(["carts,second"]);
    expect(await list(other.name.bucket, "records")).to.deep.equal(["new,new"]);
    expect(await list(undefined, "buckets")).to.have.members(["carts", "new"]);
  });

  it("takes no items, which range reads would miss", async () => {
    await put("item", {}, new KeyClient(cluster, "carts", "k", encodeUtf8("1")));
    expect(node.disk.data.loggedKeys).to.deep.equal([]);
  });

  it("takes nothing of a bucket with a change feed, which would miss it", async () => {
    const { clock } = node.ports;
    const times = { nowMs: Math.floor(clock.wallMs()), monotonicMs: Math.floor(clock.monotonicMs()) };
    await cluster.run(
      node.store.maintainChangeLogs({ logs: [{ name: "carts", trimBeforeMs: 0 }], maxBytes: 1e6, ...times }),
    );
    await put("second");
    expect(inDatabase()).to.deep.equal(["second"]);
  });

  it("hides no later row that data.db has before the main thread hears of it", async () => {
    await put("second");
    node.store.coordinate(writeOf("k", "sibling"));
    await cluster.until(() => inDatabase()!.length === 2, 100);
    expect(await read()).to.deep.equal(["second", "sibling"]);
  });

  it("bounds the reads that wait for a hung writer, in number and in time", async () => {
    await put("second");
    node.stallWriter();
    for (const round of [1, 2]) {
      const messages: string[] = [];
      for (let i = 0; i < 5_000; i++)
        void node.store
          .digestsAt([])
          .then((result) => result.kind === "failed" && messages.push(result.message));
      await cluster.advance(1);
      expect(messages.length, `round ${round}`).to.equal(5_000 - 4_096);
      await cluster.advance(30_000);
      expect(messages.length).to.equal(5_000);
    }
  });

  it("is still seen by the reads that follow the death of the writer", async () => {
    await put("second");
    node.store.fail("the writer has crashed");
    expect(await read()).to.deep.equal(["second"]);
  });

  it("becomes hints if a damaged page keeps it from being applied, and its node goes on", async () => {
    const other = new KeyClient(cluster, "carts", "other");
    await put("second");
    await put("new", {}, other);
    node.disk.data.damagedRows.add(toRowKey(positionOfKey()));
    await cluster.advance(5_000);
    expect([await read(), await read(other)]).to.deep.equal([["second"], ["new"]]);
    expect(await other.write({ text: "later", options: { ...noOptions, w: 3, pw: 3 } })).to.equal("ok");
    await node.restart(() => node.disk.data.damagedRows.clear());
    await cluster.advance(30_000);
    expect([inDatabase(), inDatabase(other), node.disk.hints.rows.size]).to.deep.equal([
      ["second"],
      ["later"],
      0,
    ]);
    expect(recoveries()).to.deep.equal([]);
  });

  it("does not cost a raised ballot bound by failing before it", async () => {
    const bound = { ...NO_BALLOT, counter: 777 };
    await put("second");
    node.disk.data.failingReads = 1;
    expect(await cluster.run(node.store.raiseBallotBound(bound))).to.include({ kind: "failed" });
    await cluster.advance(2_000);
    await node.restart();
    expect(node.store.opened().ballotBound).to.deep.equal(bound);
  });

  for (const isApplied of [false, true])
    it(`lets a retry find its first attempt, which a write in ${isApplied ? "data.db" : "the log"} has replaced`, async () => {
      const request = { requestId: "retried", firstSentMs: coordinator.ports.clock.wallMs() };
      await put("retried", request);
      await put("later");
      if (isApplied) await cluster.settle();
      await put("latest");
      await put("retried", { ...request, attempt: 2 });
      expect(await client.values()).to.deep.equal(["latest"]);
    });

  it("lets each coordinator keep its actor", async () => {
    for (let i = 0; i < 12; i++) await put(`v${i}`, {}, client, client.owners[i % 3]);
    expect(client.clockEntries()).to.equal(3);
  });

  it("is read and then replayed after a crash, which is no loss", async () => {
    await put("second");
    await put("third");
    node.crash();
    node.disk.fullUntilMs = cluster.nowMs + 500;
    node.start();
    expect([await read(), inDatabase()]).to.deep.equal([["third"], ["first"]]);
    await cluster.advance(2_000);
    expect([inDatabase(), recoveries()]).to.deep.equal([["third"], []]);
  });

  it("is replayed if data.db has lost its commit number", async () => {
    await put("second");
    await node.restart(() => node.disk.data.replaceIdentity(undefined));
    expect(inDatabase()).to.deep.equal(["second"]);
  });

  it("is not replayed into another data.db", async () => {
    await put("second");
    await node.restart(() => node.disk.data.restore(emptyFile));
    expect(inDatabase()).to.equal(undefined);
  });

  it("does not hide that data.db is older than it", async () => {
    const old = withoutLog(node.disk.data.snapshot());
    await client.write({ text: undefined });
    await put("second", {}, new KeyClient(cluster, "carts", "other"));
    await put("third", {}, new KeyClient(cluster, "carts", "third"));
    await node.restart(() => node.disk.data.restore(old));
    expect(recoveries()).to.deep.equal(["rolled_back"]);
  });

  for (const [fault, damage] of Object.entries({
    lost: () => node.disk.data.loseLog(),
    damaged: () => {
      const { data } = node.disk;
      data.restore(withoutLog(data.snapshot()));
      data.log = data.log.with(LOG_BLOCK_BYTES + 100, data.log[LOG_BLOCK_BYTES + 100]! ^ 1);
    },
  }))
    it(`makes its node recover if it is ${fault}`, async () => {
      await put("second");
      await put("third");
      await node.restart(damage);
      expect([inDatabase(), recoveries()]).to.deep.equal([
        [fault === "lost" ? "first" : "second"],
        ["rolled_back"],
      ]);
    });

  it("keeps its writes while the disk is full, and its node serves them but accepts no others", async () => {
    await put("second");
    node.disk.fullUntilMs = cluster.nowMs + 3_000;
    await cluster.advance(100);
    await put("third");
    expect([await read(), inDatabase()]).to.deep.equal([["second"], ["first"]]);
    expect(await cluster.run(node.store.partitionRoots(8))).to.include({ kind: "failed" });
    await cluster.advance(5_000);
    expect(inDatabase()).to.deep.equal(["second"]);
  });

  it("takes no write after a failed commit, which the next process might still find", async () => {
    const other = new KeyClient(cluster, "carts", "other");
    node.disk.failingCommits = 1;
    await client.write({ text: undefined });
    await put("new", {}, other);
    expect(inDatabase(other)).to.deep.equal(["new"]);
  });

  it("acknowledges nothing that it could not write", async () => {
    node.disk.failingCommits = 1;
    await put("second");
    expect([await read(), node.eventsOf("commit_failed").length]).to.deep.equal([["first"], 1]);
  });

  it("drops what the node has in memory if a write turns out to be merged", async () => {
    const row = node.disk.data.rows.get(toRowKey(positionOfKey()))!;
    await put("second");
    const garbage = encodeUtf8("garbage");
    node.disk.data.putRow({ ...row, record: garbage, digest: node.ports.hash.md5(garbage) });
    expect(node.core.cache.cachedDigest(positionOfKey())).to.not.equal(undefined);
    await cluster.advance(100);
    expect(node.core.cache.cachedDigest(positionOfKey())).to.equal(undefined);
    expect((await client.get({}, node)).values).to.deep.equal(["second"]);
  });

  it("forgets a deleted value by the next sweep", async () => {
    await put("a secret");
    await client.write({ text: undefined });
    expect(isInLogFile("a secret")).to.equal(true);
    await cluster.advance(61_000);
    expect(isInLogFile("a secret")).to.equal(false);
  });

  for (const bytes of [2_000, 6_000])
    it(`forgets a deleted value of ${bytes} bytes by the next sweep, also under steady small puts`, async () => {
      const other = new KeyClient(cluster, "carts", "other");
      const untilMs = cluster.nowMs + 61_000;
      await put("a secret".repeat(bytes / 8));
      await client.write({ text: undefined });
      while (cluster.nowMs < untilMs) await put("small", {}, other);
      expect(isInLogFile("a secret")).to.equal(false);
    });
});
