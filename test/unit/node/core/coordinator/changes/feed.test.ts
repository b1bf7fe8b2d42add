import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import {
  decodeCursor,
  encodeCursor,
  shortId,
} from "../../../../../../node/core/coordinator/changes/cursor.ts";
import type { ChangesRequest, ChangesResult } from "../../../../../../node/core/coordinator/types.ts";
import { partitionOf, type Ring } from "../../../../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  type ClusterOptions,
  type Message,
  startCluster,
  type TestNode,
} from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { keyNamed } from "../../../../../support/virtual/sample-writes.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import { KeyClient } from "../../../../../support/virtual/key-client.ts";

/**
 * The sequences behind each rule of the change feed, which random faults seldom produce because three logs list most
 * writes. The mutants in test/simulator/mutants/feed-mutants.ts break one rule each.
 */
describe("the change feed", () => {
  const bucket = encodeUtf8("carts");
  let cluster: ClusterHarness;
  /** The owners of the key "k", and then the other nodes. */
  let a: TestNode, b: TestNode, c: TestNode, d: TestNode, e: TestNode;
  let cursor: Uint8Array | undefined;
  let copy: Record<string, string>;
  let reported: string[];

  const ringOf = (nodes: number, epoch = 1): Ring => ({
    ...makeRing({ members: makeMembers(nodes), partitions: 8 }),
    buckets: [{ name: "carts", changesSeconds: 60 }],
    epoch,
  });

  async function start(nodes = 3, options: Partial<ClusterOptions> = {}): Promise<void> {
    cluster = await startCluster({ nodes, ring: ringOf(nodes), ...options });
    await cluster.advance(2_000);
    const { owners, fallbacks } = cluster.nodes[0]!.core.ring.preferenceList(
      partitionOf(keyNamed("k").position, 8),
    );
    [a, b, c, d, e] = [...owners, ...fallbacks].map((id) => cluster.node(id)) as [
      TestNode,
      TestNode,
      TestNode,
      TestNode,
      TestNode,
    ];
    [cursor, copy, reported] = [undefined, {}, []];
  }

  function send(via: TestNode, fields: Partial<ChangesRequest> = {}): Promise<ChangesResult> {
    const request = { bucket, after: cursor, startsNow: false, limit: 100, options: noOptions, ...fields };
    return execute(via.core, { op: "changes", projection: "records", ...request });
  }

  /** Returns "more", "partial", "caught up" or the error code. */
  function apply(page: ChangesResult): string {
    if (page.kind === "failed") return page.code;
    cursor = page.next;
    for (const { key, siblings } of page.records) {
      reported.push(decodeUtf8(key));
      copy[decodeUtf8(key)] = siblings.map(({ value }) => decodeUtf8(value)).join();
    }
    return page.more ? "more" : page.caughtUp ? "caught up" : "partial";
  }

  async function readAll(via: TestNode, fields: Partial<ChangesRequest> = {}): Promise<string> {
    for (;;) {
      const status = apply(await cluster.run(send(via, fields)));
      if (status !== "more") return status;
    }
  }

  /** Replaces the first node's value of "k", and stores the result on these nodes only. */
  async function write(text: string, [first, ...others]: readonly TestNode[]): Promise<void> {
    const before = first!.record("k");
    await first!.put("k", text, before && { seen: decodeRecord(before).vectorClock });
    await first!.copyTo(others, "k");
  }

  async function crash(...nodes: TestNode[]): Promise<void> {
    for (const node of nodes) node.crash();
    await cluster.settle();
  }

  async function restart(node: TestNode, whileDown?: () => void): Promise<void> {
    await node.restart(whileDown);
    await cluster.advance(3_000);
  }

  const loseDisk = (node: TestNode): Promise<void> => restart(node, () => node.disk.data.restore(emptyFile));

  describe("reports", () => {
    it("a write that one owner had before the scan, once the owner that completed its majority is back", async () => {
      await start();
      await write("v1", [a]);
      const stop = cluster.drop(({ to, endpoint }) => to === a && endpoint === "page");
      expect(await readAll(c)).to.equal("caught up");
      stop();
      await a.copyTo(b, "k");
      await crash(b);
      expect([await readAll(c), copy]).to.deep.equal(["partial", {}]);
      await restart(b);
      expect([await readAll(c), copy]).to.deep.equal(["caught up", { k: "v1" }]);
    });

    it("a write that only the log of a new disk lists, without claiming to have caught up during its refill", async () => {
      await start();
      await write("v1", [a]);
      await readAll(c, { startsNow: true });
      await loseDisk(b);
      await a.copyTo(b, "k");
      expect([await readAll(c), copy]).to.deep.equal(["partial", { k: "v1" }]);
    });

    it("a write that only a former owner has", async () => {
      await start(4);
      await readAll(a);
      await write("v1", [d]);
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "v1" }]);
    });

    it("a key that has changed on other nodes, from the removal of its rows here", async () => {
      await start();
      await write("v1", [a, b, c]);
      await readAll(a);
      for (const node of [a, b, c]) await cluster.run(node.store.dropRows([node.row("k")!]));
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "" }]);
    });

    it("an expired key as deleted once it has been swept", async () => {
      await start(3, { tasks: ["membership"] });
      const expiresAtMs = a.core.clusterClock.nowMs() + 10_000;
      await a.put("k", "v1", { expiry: { expiresAtMs, renewableUntilMs: expiresAtMs } });
      await a.copyTo([b, c], "k");
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "v1" }]);
      await cluster.advance(200_000);
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "" }]);
    });

    for (const name of ["carts", "carts.lww", "carts.doc"])
      it(`an expired key of ${name} within minutes, although its row stays for the version that it replaced`, async () => {
        await start(3, {
          tasks: ["membership"],
          ring: { ...ringOf(3), buckets: [{ name, changesSeconds: 3_600 }] },
        });
        const client = new KeyClient(cluster, name);
        for (const text of ["1", "2"])
          await client.write({ text, timeToLive: { ttlMs: 5_000, maxAgeMs: 43_200_000 } });
        const fields = { bucket: encodeUtf8(name) };
        expect([await readAll(a, fields), copy]).to.deep.equal(["caught up", { k: "2" }]);
        await cluster.advance(130_000);
        expect([await readAll(a, fields), copy]).to.deep.equal(["caught up", { k: "" }]);
        expect(client.stored()).to.have.length(3);
      });

    it("each key once if all owners have logged it, and new writes ahead of one log's backlog", async () => {
      await start();
      const names = Array.from({ length: 50 }, (_, i) => `old-${i}`);
      await readAll(a);
      for (const name of names) {
        await a.put(name, "v1");
        await a.copyTo([b, c], name);
      }
      await readAll(a, { limit: 7 });
      expect(reported).to.deep.equal(names);

      await loseDisk(b);
      await a.copyTo(b, names);
      await write("v1", [a, b, c]);
      expect([apply(await cluster.run(send(a, { limit: 7 }))), copy["k"]]).to.deep.equal(["more", "v1"]);
    });

    it("the keys of the others while a member serves its log but not its rows, and then its own", async () => {
      await start();
      await readAll(a);
      const stop = cluster.drop(({ to, endpoint }) => to === b && endpoint === "changes.rows");
      await b.put("only-b", "v1");
      for (const name of ["k", "l", "m"]) {
        await b.put(name, "v1");
        await b.copyTo([a, c], name);
        expect(await readAll(a)).to.equal("partial");
      }
      expect(reported).to.deep.equal(["k", "l", "m"]);
      stop();
      expect([await readAll(a), copy["only-b"]]).to.deep.equal(["caught up", "v1"]);
    });

    it("a write that only one owner has, once the others have room for it", async () => {
      await start();
      await readAll(a);
      for (const { disk } of [b, c]) disk.fullUntilMs = Infinity;
      await write("v1", [a]);
      expect(await cluster.run(send(a)))
        .to.have.property("message")
        .that.includes("disks may be full");
      for (const { disk } of [b, c]) disk.fullUntilMs = 0;
      await cluster.advance(30_000);
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "v1" }]);
    });

    it("records that are larger than a page", async () => {
      await start(5);
      const names = ["k", "l", "m", "n"];
      const put = (name: string) => {
        const fields = {
          requestId: name,
          attempt: 1,
          contentType: "",
          context: undefined,
          options: noOptions,
        };
        return cluster.run(
          execute(a.core, { op: "put", ...keyNamed(name), ...fields, value: new Uint8Array(2 ** 20) }),
        );
      };
      for (const name of names.slice(0, 2)) await put(name);
      apply(await cluster.run(send(a)));
      for (const name of names.slice(2)) await put(name);
      expect(await readAll(a)).to.equal("caught up");
      expect(copy).to.have.all.keys(names);
    });

    it("a write to a consumer that waits, without polling", async () => {
      await start(4);
      await readAll(d);
      const { result } = d.core.changes.wait({
        bucket,
        after: cursor,
        waitMs: 60_000,
        read: (after) => send(d, { after }),
      });
      await cluster.advance(500);
      await write("v1", [a, b]);
      await cluster.advance(500);
      expect([apply(await Promise.race([result, send(d, { after: bucket })])), copy]).to.deep.equal([
        "caught up",
        { k: "v1" },
      ]);
    });
  });

  describe("never goes back", () => {
    it("because it stores on a majority what it reports", async () => {
      await start();
      await write("v1", [a, b]);
      await readAll(c);
      await write("v2", [a]);
      await readAll(c);
      await crash(a);
      await b.copyTo(c, "k");
      expect([await readAll(c), copy]).to.deep.equal(["partial", { k: "v2" }]);
    });

    /** C logs v1 after the consumer has v2 from A and B. */
    async function storeLate(): Promise<void> {
      await write("v1", [a, b]);
      const { position, record } = a.row("k")!;
      await write("v2", [a, b]);
      await readAll(a);
      await cluster.run(c.store.store({ position, record, hintFor: [] }));
    }

    it("if an owner logs an old write late, and the others cannot be read", async () => {
      await start();
      await storeLate();
      const stop = cluster.drop(({ endpoint }) => endpoint === "changes.rows");
      expect(await readAll(c)).to.equal("quorum_unreachable");
      stop();
      expect([await readAll(c), copy]).to.deep.equal(["caught up", { k: "v2" }]);
    });

    it("if one holder has lost its disk and the other is down", async () => {
      await start();
      await storeLate();
      await loseDisk(a);
      await crash(b);
      expect([await readAll(c), copy]).to.deep.equal(["quorum_unreachable", { k: "v2" }]);
    });

    it("if one holder's row is corrupt and the other is down", async () => {
      await start();
      await storeLate();
      a.corruptRow("k");
      await crash(b);
      expect([await readAll(c), copy]).to.deep.equal(["quorum_unreachable", { k: "v2" }]);
    });

    it("if the only holder loses its disk while the page stores a second copy", async () => {
      await start(4);
      await readAll(d);
      await write("v1", [a]);
      const held: Message[] = [];
      cluster.drop(
        (message) => message.endpoint === "replicate" && !message.isResponse && held.push(message) > 0,
      );
      const page = send(d, { options: { ...noOptions, timeoutMs: 60_000 } });
      await cluster.settle();
      await loseDisk(a);
      held.find(({ to }) => to === b)!.deliver();
      expect(apply(await cluster.run(page))).to.equal("quorum_unreachable");
    });
  });

  it("counts a logged key whose copies are all corrupt, and neither reports it nor waits for it", async () => {
    await start();
    await readAll(a);
    await write("v1", [a, b, c]);
    for (const node of [a, b, c]) node.corruptRow("k");
    expect(await cluster.run(send(a))).to.deep.include({ records: [], unreadable: 1, more: false });
  });

  describe("keeps a cursor", () => {
    it("through one lost disk after another if it catches up in between, but not otherwise", async () => {
      await start(3, { tasks: ["antiEntropy"] });
      await write("v1", [a, b, c]);
      await readAll(a);
      for (const node of [a, b]) {
        await loseDisk(node);
        expect(await readAll(c)).to.equal("caught up");
      }
      await loseDisk(c);
      await crash(a);
      expect(await readAll(c)).to.equal("partial");
      await loseDisk(a);
      expect(await readAll(c)).to.equal("cursor_expired");
    });

    it("that starts while a member is down, which counts as a lost log", async () => {
      await start(5, { tasks: ["antiEntropy"] });
      await crash(d, e);
      expect(await readAll(a)).to.equal("quorum_unreachable");
      await restart(e);
      expect(await readAll(a)).to.equal("partial");
      const started = cursor;
      await restart(d);
      expect(await readAll(a)).to.equal("caught up");
      await loseDisk(b);
      expect([await readAll(a), await readAll(a, { after: started })]).to.deep.equal([
        "caught up",
        "cursor_expired",
      ]);
    });

    it("if a member is cut off for longer than the retention", async () => {
      await start(3, { tasks: ["membership"] });
      await cluster.advance(700_000);
      await readAll(a);
      await write("v1", [a, b, c]);
      await cluster.partition(c);
      expect(await readAll(a)).to.equal("partial");
      await cluster.advance(100_000);
      await cluster.heal();
      await cluster.advance(15_000);
      expect(await readAll(a)).to.equal("caught up");
    });

    it("when one member leaves, but not two, and not below three", async () => {
      await start(6);
      const [first] = cluster.nodes as [TestNode];
      await readAll(first);
      const results: string[] = [];
      for (const [i, size] of [5, 3, 2].entries()) {
        await cluster.install(ringOf(size, 2 + i));
        results.push(await readAll(first));
        cursor = undefined;
        await readAll(first);
      }
      expect(results).to.deep.equal(["caught up", "cursor_expired", "cursor_expired"]);
    });

    it("on a node that lacks its ring, unless no member has that", async () => {
      await start();
      await cluster.install(ringOf(3, 2), [a, b]);
      await cluster.partition(c);
      expect([await readAll(a), await readAll(c)]).to.deep.equal(["partial", "no_ring"]);
      await cluster.heal();
      await cluster.advance(3_000);
      expect(await readAll(c)).to.equal("caught up");
      const after = cursor;
      await start();
      expect(await readAll(a, { after })).to.equal("cursor_expired");
    });
  });

  describe("while one of three zones is down", () => {
    const ring = { ...ringOf(6), ...makeRing({ members: makeMembers(6, 3), partitions: 8 }) };
    const zoneOf = (node: TestNode): string => ring.members.find(({ id }) => id === node.id)!.zone;
    let zone: TestNode[];

    beforeEach(async () => {
      await start(6, { ring });
      zone = cluster.nodes.filter((node) => zoneOf(node) === zoneOf(c));
      await write("v1", [a, b, c]);
      await crash(...zone);
    });

    it("starts a cursor, which misses no write when the zone returns", async () => {
      expect([await readAll(a), copy]).to.deep.equal(["partial", { k: "v1" }]);
      for (const node of zone) await restart(node);
      await write("v2", [c, b]);
      expect([await readAll(a), copy]).to.deep.equal(["caught up", { k: "v2" }]);
      await cluster.install({ ...ring, epoch: 2 });
      expect(await readAll(a)).to.equal("caught up");
    });

    it("expires that cursor if another log is lost before it has caught up", async () => {
      await readAll(a);
      await loseDisk(b);
      expect(await readAll(a)).to.equal("cursor_expired");
    });

    it("expires it if the ring changes, and starts none until the change has ended", async () => {
      await readAll(a);
      const change = {
        changeId: "c",
        type: "join",
        phase: "transfer",
        nextOwners: ring.owners.toReversed(),
      } as const;
      await cluster.install(
        { ...ring, epoch: 2, change },
        cluster.nodes.filter(({ isUp }) => isUp),
      );
      expect(await readAll(a)).to.equal("cursor_expired");
      cursor = undefined;
      expect(await readAll(a)).to.equal("quorum_unreachable");
    });
  });

  describe("expires a cursor", () => {
    it("that is behind the retention, but not in a node's first ten minutes, and not an idle one", async () => {
      await start(3, { tasks: ["membership"] });
      await readAll(a);
      const early = cursor;
      await write("v1", [a, b, c]);
      await cluster.advance(500_000);
      expect(await readAll(a)).to.equal("caught up");
      expect(a.core.changes.member.sizes()[0]!.bytes).to.be.above(0);
      await cluster.advance(200_000);
      expect([await readAll(a), await readAll(a, { after: early })]).to.deep.equal([
        "caught up",
        "cursor_expired",
      ]);
      expect(a.core.changes.member.sizes()).to.deep.equal([{ bucket: "carts", bytes: 0, ageMs: 0 }]);
    });

    it("that is from another cluster, as after a restore", async () => {
      await start();
      await readAll(a);
      const { hash } = a.ports;
      const foreign = { ...decodeCursor(cursor!, bucket, hash)!, cluster: shortId("other", hash) };
      expect(await readAll(a, { after: encodeCursor(foreign, bucket, hash) })).to.equal("cursor_expired");
    });

    it("that is forged for a bucket without a feed, and does not count it", async () => {
      await start();
      await readAll(a);
      const ring = { generation: 99, epoch: 1 };
      const name = encodeUtf8("other");
      const after = encodeCursor(
        { ...decodeCursor(cursor!, bucket, a.ports.hash)!, ring },
        name,
        a.ports.hash,
      );
      expect(await readAll(a, { bucket: name, after })).to.equal("cursor_expired");
      expect(a.events.filter(({ kind }) => kind === "cursor_expired")).to.deep.equal([]);
    });

    it("if a disk is rolled back, even to a time after the cursor", async () => {
      await start(3, { tasks: ["antiEntropy"] });
      await write("v1", [a, b, c]);
      await readAll(a);
      const snapshot = b.disk.data.snapshot();
      await write("v2", [a, b]);
      await cluster.advance(6_000);
      await restart(b, () => b.disk.data.restore(snapshot));
      expect(await readAll(a)).to.equal("cursor_expired");
    });

    it("if a log was rolled back unnoticed, and has grown past the cursor again", async () => {
      await start(1);
      const [snapshot, { acknowledgments }] = [a.disk.data.snapshot(), a.disk];
      await write("v1", [a]);
      await readAll(a);
      await restart(a, () => {
        a.disk.data.restore(snapshot);
        a.disk.acknowledgments = acknowledgments;
      });
      for (const name of ["l", "m"]) await a.put(name, "v1");
      expect(await readAll(a)).to.equal("cursor_expired");
    });

    it("if the feed was off on one node, whose next log does not list its rows", async () => {
      await start();
      await write("v1", [a, b, c]);
      await readAll(a);
      await cluster.partition(c);
      await cluster.install({ ...ringOf(3, 2), buckets: [{ name: "carts" }] }, [c]);
      await cluster.settle();
      await cluster.install(ringOf(3, 3));
      await cluster.heal();
      expect(await readAll(a)).to.equal("cursor_expired");
    });
  });
});
