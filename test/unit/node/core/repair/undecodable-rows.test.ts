import { expect } from "chai";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { ACCEPT, PREPARE } from "../../../../../node/core/coordinator/conditional/acceptor.ts";
import { READ_ROWS } from "../../../../../node/core/coordinator/changes/member.ts";
import type { DatabaseName, StoredRow } from "../../../../../node/core/ports/database.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { PAGE, READ, REPLICATE } from "../../../../../node/core/rpc/replica-endpoints.ts";
import type { NodeSettings } from "../../../../../node/core/settings.ts";
import { leafOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import type { RawRow } from "../../../../../node/core/storage/undecodable.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { NO_BALLOT } from "../../../../../node/core/version/consensus.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { KeyClient, NONE } from "../../../../support/virtual/key-client.ts";
import { makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { emptyFile, toRowKey } from "../../../../support/virtual/world/simulated-disk.ts";
import { treeOnDisk } from "../../../../support/virtual/world/simulated-tree.ts";

type Damage = (record: Uint8Array) => Uint8Array;

const { hash } = idleRuntime;
const GARBAGE = Uint8Array.of(255, 255, 255);
const DECISION = { ballot: NO_BALLOT, proposedMs: 1, retainUntilMs: 1, log: NONE, proposal: undefined };
const cutShort: Damage = (record) => record.slice(0, -1);
const withBadProposal: Damage = (record) =>
  encodeRecord({ ...decodeRecord(record), consensus: { ...DECISION, proposal: GARBAGE } });
const DAMAGE: Record<string, Damage> = {
  "is cut short": cutShort,
  "has an unknown format": (record) => record.with(0, 200),
  "has a malformed log": (record) =>
    encodeRecord({ ...decodeRecord(record), consensus: { ...DECISION, log: GARBAGE } }),
  "has a malformed proposal": withBadProposal,
};
/** The events that send an administrator to the disk. */
const DISK_EVENTS = [
  "row_corrupt",
  "hint_lost",
  "corrupt_row_lost",
  "indexes_rebuilt",
  "hint_marker_dropped",
];

describe("a record that matches its checksum, but cannot be decoded", () => {
  let cluster: ClusterHarness;
  let client: KeyClient;
  let position: Uint8Array;
  let planted: { node: TestNode; database: DatabaseName; record: Uint8Array }[];

  const ring = () => client.owners[1].core.ring.current()!;
  const rowOf = ({ disk }: TestNode, database: DatabaseName = "data"): StoredRow | undefined =>
    disk[database].rows.get(toRowKey(position));

  async function start({
    bucket = "carts",
    nodes = 3,
    members = nodes,
    sort,
    settings,
  }: {
    bucket?: string;
    nodes?: number;
    members?: number;
    sort?: string;
    settings?: Partial<NodeSettings>;
  } = {}): Promise<void> {
    const first = makeRing({ members: makeMembers(members), partitions: 8 });
    cluster = await startCluster({
      nodes,
      ring: { ...first, buckets: [{ name: bucket, changesSeconds: 3_600, quotaKeys: 100 }] },
      tasks: ["membership", "antiEntropy", "rebalance", "tombstoneGc"],
      settings: { scrubIntervalMs: 5_000, ...settings },
    });
    await cluster.advance(3_000);
    client = new KeyClient(cluster, bucket, "k", sort === undefined ? undefined : encodeUtf8(sort));
    position = positionOf(client.name, hash);
    planted = [];
    expect(await client.write({ text: "1" })).to.equal("ok");
  }

  /** Leaves the nodes as another version would have: with the changed record, its digest, and a tree that has it. */
  async function plant(nodes: readonly TestNode[], damage = cutShort, database: DatabaseName = "data") {
    for (const node of nodes) {
      const row = rowOf(node, database)!;
      const record = damage(row.record);
      node.crash();
      node.disk[database].putRow({ ...row, record, digest: hash.md5(record) });
      planted.push({ node, database, record });
    }
    await cluster.settle();
    for (const node of nodes) node.start();
    await cluster.run(Promise.all(nodes.map(({ store }) => store.rebuildLeaves([leafOf(position)]))));
    await cluster.advance(3_000);
  }

  /** Gives every background task time, and checks that the rows are still there and are reported as what they are. */
  async function expectKept(waitMs = 70_000): Promise<void> {
    await cluster.advance(waitMs);
    for (const { node, database, record } of planted) {
      expect(rowOf(node, database)?.record).to.deep.equal(record);
      expect(node.eventsOf("row_undecodable")).to.have.length(1);
      expect(node.store.undecodableRows()).to.equal(1);
    }
    const events = cluster.nodes.flatMap((node) => node.events);
    expect(events.filter(({ kind }) => DISK_EVENTS.includes(kind))).to.deep.equal([]);
    expect(events.filter((event) => event.kind === "scrub_batch_finished" && event.corrupt > 0)).to.be.empty;
    expect(ring().loss).to.equal(undefined);
  }

  async function quarantine(node: TestNode): Promise<Uint8Array[]> {
    const saved: Uint8Array[] = [];
    const save = async ({ record }: RawRow): Promise<void> => void saved.push(record.slice());
    expect(await cluster.run(node.store.quarantineUndecodable(save))).to.deep.equal({ kind: "ok" });
    return saved;
  }

  /** The values, or the error's message. */
  function get(via = client.owners[0], fields = {}): Promise<string> {
    const read = execute(via.core, { op: "get", ...client.request(), ...fields });
    return cluster.run(
      read.then((result) =>
        result.kind === "failed"
          ? result.message
          : result.siblings.map(({ value }) => Buffer.from(value)).join(),
      ),
    );
  }

  /** Reads all buckets, as a backup does. */
  async function scan(via = client.owners[0], r?: number): Promise<{ keys: number; unreadable: number }> {
    const request = { bucket: undefined, prefix: NONE, limit: 10, projection: "records" } as const;
    const found = { keys: 0, unreadable: 0 };
    let after: Uint8Array | undefined;
    do {
      const page = await cluster.run(
        execute(via.core, { op: "scan", ...request, options: { ...noOptions, r }, after }),
      );
      if (page.kind === "failed") throw new Error(page.message);
      found.keys += page.records.length;
      found.unreadable += page.unreadable ?? 0;
      after = page.next;
    } while (after !== undefined);
    return found;
  }

  /** Follows a new cursor of the change feed to its end. */
  async function follow(): Promise<{ keys: number; unreadable: number }> {
    const request = {
      bucket: encodeUtf8("carts"),
      limit: 10,
      options: noOptions,
      startsNow: false,
      projection: "records",
    } as const;
    const found = { keys: 0, unreadable: 0 };
    for (let after: Uint8Array | undefined, more = true; more;) {
      const page = await cluster.run(execute(client.owners[0].core, { op: "changes", ...request, after }));
      if (page.kind === "failed") throw new Error(page.message);
      found.keys += page.records.length;
      found.unreadable += page.unreadable ?? 0;
      ({ next: after, more } = page);
    }
    return found;
  }

  async function changeRing(type: "join" | "leave", { id }: TestNode): Promise<void> {
    const [joining, leaving] = type === "join" ? [[id], []] : [[], [id]];
    const change = { changeId: `${type}-${id}`, type, joining, leaving, epoch: ring().epoch };
    expect(await cluster.run(client.owners[1].core.ringChanges.submit(change))).to.not.have.property("code");
  }

  const hasChangeEnded = (): Promise<boolean> => cluster.until(() => ring().change === null, 120_000);

  for (const [name, damage] of Object.entries(DAMAGE))
    describe(`because it ${name},`, () => {
      it("stays on one owner while the others serve the key, until it is quarantined", async () => {
        await start();
        const [holder] = client.owners;
        await plant([holder], damage);
        for (const via of client.owners) {
          expect(await client.write({ text: via.id }, via)).to.equal("ok");
          expect(await get(via)).to.equal(via.id);
          expect(await get(via, { isConsistent: true })).to.equal(via.id);
          expect(await scan(via)).to.deep.equal({ keys: 1, unreadable: 0 });
        }
        expect(await follow()).to.deep.equal({ keys: 1, unreadable: 0 });
        // A backup takes this for the sign to ask fewer owners, and so gets the key.
        expect(await scan(holder, 3).catch(String)).to.include("read quorum not reached");
        expect(await client.write({ text: "2", options: { ...noOptions, w: 3 } })).to.equal(
          "quorum_unreachable",
        );
        expect(await get(holder, { options: { ...noOptions, r: 3 } })).to.include("cannot decode it");
        await expectKept();

        expect(await quarantine(holder)).to.deep.equal([planted[0]!.record]);
        await cluster.advance(15_000);
        expect(await client.values()).to.deep.equal(["2"]);
        expect(holder.eventsOf("row_corrupt")).to.deep.equal([]);
        expect(rowOf(holder)!.digest).to.deep.equal(rowOf(client.owners[1])!.digest);
        expect(cluster.nodes.map(({ store }) => store.rows().hints + store.undecodableRows())).to.deep.equal([
          0, 0, 0,
        ]);
      });

      it("is refused as a replica, a swap, a hint and a proposal, and the next record is stored", async () => {
        await start();
        // A bucket with a quota is never swapped.
        await cluster.install({ ...ring(), epoch: ring().epoch + 1, buckets: [] });
        await cluster.advance(3_000);
        const [sender, receiver, other] = client.owners;
        const before = rowOf(receiver)!;
        const record = damage(before.record);
        const swap = { baseDigest: before.digest, baseBytes: 1, digest: hash.md5(record), replaced: [] };
        for (const fields of [{}, { swap }, { isHandoff: true }, { hintFor: [other.id] }] as const) {
          const body = { position, record, hintFor: [], ...fields };
          const { response } = await sender.call(receiver, REPLICATE, { ringVersion: ring(), body });
          expect(response).to.include({ kind: "failed", code: "invalid_record" });
        }
        const ballot = { generation: ring().generation, epoch: ring().epoch, counter: 1e9, member: 0 };
        const accept = await sender.call(receiver, ACCEPT.single, { ballot, position, record });
        expect(accept.response).to.deep.equal({ status: "abstained" });
        expect([rowOf(receiver), rowOf(receiver, "hints")]).to.deep.equal([before, undefined]);
        expect(receiver.eventsOf("peer_message_rejected")).to.have.length(4);
        expect(await client.write({ text: "2", options: { ...noOptions, w: 3 } })).to.equal("ok");
      });
    });

  it("is served to no client", async () => {
    await start();
    await plant([client.owners[0]]);
    for (const via of client.owners) expect(await get(via).catch(String)).to.equal("1");
  });

  for (const [bucket, change] of [
    ["carts", { text: '{"a":2}', precondition: { kind: "present" } }],
    ["carts.doc", { operations: [{ op: "set", path: ["a"], value: "2" }] }],
  ] as const)
    it(`does not stop a change that reads the key in ${bucket}, whichever owner has it`, async () => {
      for (const index of [0, 1, 2]) {
        await start({ bucket });
        expect(await client.write({ text: "{}" })).to.equal("ok");
        await plant([client.owners[index]!], withBadProposal);
        for (const via of client.owners) {
          expect(await cluster.run(client.change(change, via))).to.not.have.property("code");
          expect(await get(via)).to.equal('{"a":2}');
        }
        await expectKept(10_000);
      }
    });

  it("keeps the other owners' tombstone from being collected, and no other", async () => {
    await start({ settings: { scrubIntervalMs: 60_000 } });
    await plant([client.owners[0]]);
    const other = new KeyClient(cluster, "carts", "other");
    for (const each of [client, other]) expect(await each.write({})).to.equal("ok");
    await expectKept(1_800_000);
    expect(other.stored()).to.deep.equal([]);
    expect(client.owners.map((node) => rowOf(node) !== undefined)).to.deep.equal([true, true, true]);
    expect(await get()).to.equal("");
    const exchanges = client.owners[0].eventsOf("anti_entropy_exchange_finished");
    expect(exchanges.length, "about one a minute with each peer").to.be.below(100);
  }).timeout(60_000);

  it("is not swept with the other owners' expired value", async () => {
    await start();
    expect(await client.write({})).to.equal("ok");
    client = new KeyClient(cluster, "carts", "brief");
    position = positionOf(client.name, hash);
    expect(await client.write({ text: "2", timeToLive: { ttlMs: 5_000 } })).to.equal("ok");
    await plant([client.owners[0]]);
    await expectKept(300_000);
    expect(client.owners.map((node) => rowOf(node) !== undefined)).to.deep.equal([true, false, false]);
  });

  for (const count of [2, 3])
    it(`on ${count} owners makes the key neither absent nor lost, and scans and ranges report it`, async () => {
      await start({ sort: "1" });
      const other = new KeyClient(cluster, "carts", "k", encodeUtf8("2"));
      expect(await other.write({ text: "2" })).to.equal("ok");
      await plant(client.owners.slice(0, count));
      for (const via of client.owners) {
        expect(await get(via)).to.include("cannot be decoded");
        expect(await client.write({ text: "3", precondition: { kind: "absent" } }, via)).to.equal(
          "quorum_unreachable",
        );
        expect(await client.write({}, via)).to.equal("quorum_unreachable");
        expect(await scan(via)).to.deep.equal({ keys: 1, unreadable: 1 });
        const name = { bucket: encodeUtf8("carts"), key: encodeUtf8("k"), prefix: NONE, from: NONE };
        const page = { to: undefined, after: undefined, isReverse: false, limit: 10, options: noOptions };
        const range = await cluster.run(
          execute(via.core, { op: "range", ...name, ...page, projection: "records" }),
        );
        expect(range).to.include({ unreadable: 1 }).and.have.property("items").with.length(1);
      }
      expect(await follow()).to.deep.equal({ keys: 1, unreadable: 1 });
      await expectKept();

      for (const node of client.owners) await quarantine(node);
      await cluster.advance(15_000);
      expect(await get()).to.match(count === 2 ? /^1$/ : /is lost/);
      expect(ring().loss?.[count === 2 ? "incompletePartitions" : "damagedPartitions"]).to.have.length(1);
    });

  it("stays in a hint without holding up the other hints", async () => {
    await start({ nodes: 4 });
    const [[, , owner], [fallback]] = [client.owners, client.fallbacks];
    owner.crash();
    await cluster.advance(5_000);
    const others = "abcdefgh".split("").map((key) => new KeyClient(cluster, "carts", key));
    for (const each of [client, ...others]) expect(await each.write({ text: "2" }, fallback)).to.equal("ok");
    expect(fallback!.store.hintCount(owner.id)).to.be.above(1);
    await plant([fallback!], cutShort, "hints");
    owner.start();
    await expectKept();
    expect(fallback!.store.hintCount(owner.id)).to.equal(1);
    expect(fallback!.core.handoff.handoffAgesMs()).to.not.have.property(owner.id);
    expect(await quarantine(fallback!)).to.deep.equal([planted[0]!.record]);
    expect(fallback!.store.hintCount(owner.id)).to.equal(0);
    expect(await client.values()).to.deep.equal(["2"]);
  });

  it("keeps the hint marker that refers to it", async () => {
    await start();
    const [holder, , owner] = client.owners;
    owner.crash();
    await cluster.advance(5_000);
    expect(await client.write({ text: "2" })).to.equal("ok");
    await plant([holder]);
    owner.start();
    await expectKept();
    expect(holder.store.hintCount(owner.id)).to.equal(1);
  });

  it("does not hold up the refill of another owner, or of its own node", async () => {
    await start();
    const [holder, emptied] = client.owners;
    await plant([holder]);
    await emptied.restart(() => emptied.disk.data.restore(emptyFile));
    await cluster.advance(60_000);
    await holder.restart(() => {
      holder.disk.data.replaceIdentity({ ...treeOnDisk(holder.disk.data).identity()!, recovering: true });
      holder.events.length = 0;
    });
    await expectKept();
    for (const node of [emptied, holder]) expect(node.eventsOf("recovery_finished")).to.not.be.empty;
    expect(await get()).to.equal("1");
  });

  it("does not hold up a join or a leave, and keeps its node from being released", async () => {
    await start({ nodes: 4, members: 3 });
    const [holder] = client.owners;
    await plant([holder]);
    await changeRing("join", cluster.nodes[3]!);
    expect(await hasChangeEnded()).to.equal(true);
    await changeRing("leave", holder);
    expect(await hasChangeEnded()).to.equal(true);
    await expectKept();
    expect(await get(cluster.nodes[3], { options: { ...noOptions, r: 3 } })).to.equal("1");
    expect(holder.core.transfers.misplaced().keys).to.equal(1);
    expect(holder.eventsOf("misplaced_handoff_completed").filter(({ rowsDropped }) => rowsDropped > 0)).to.be
      .empty;
    await quarantine(holder);
    expect(await cluster.until(() => holder.core.transfers.misplaced().keys === 0, 30_000)).to.equal(true);
  });

  it("on all owners holds up a ring change only until it is quarantined", async () => {
    await start({ nodes: 4, members: 3 });
    await plant(client.owners);
    const [leaving, joining] = [[client.owners[0].id], [cluster.nodes[3]!.id]];
    const change = { changeId: "c", type: "replace", joining, leaving, epoch: ring().epoch } as const;
    await cluster.run(client.owners[1].core.ringChanges.submit(change));
    await expectKept();
    expect(ring().change?.phase).to.equal("transfer");
    for (const node of client.owners) await quarantine(node);
    expect(await hasChangeEnded()).to.equal(true);
    expect(await get(cluster.nodes[3])).to.include("is lost");
  });

  it("stays if it cannot be saved, and is removed once by two quarantines at a time", async () => {
    await start();
    const [holder] = client.owners;
    await plant([holder]);
    await expectKept(10_000);
    const failed = holder.store.quarantineUndecodable(() => Promise.reject(new Error("no space")));
    expect(await cluster.run(failed.catch(String))).to.equal("Error: no space");
    await expectKept(10_000);
    const late = holder.store.quarantineUndecodable(() => client.sleep(10_000));
    await quarantine(holder);
    await cluster.advance(5_000);
    const repaired = rowOf(holder);
    await cluster.run(late);
    expect(rowOf(holder)).to.equal(repaired);
    expect(await client.values()).to.deep.equal(["1"]);
  });

  it("is no longer reported after its quarantine, even if a read had found it just before", async () => {
    await start();
    const [holder] = client.owners;
    await plant([holder]);
    await expectKept(10_000);
    let release = (): void => undefined;
    const readWhileSaving = (): Promise<void> => {
      release = holder.holdReads();
      void holder.store.read({ ...client.name, position, want: "record" });
      return client.sleep(10);
    };
    await cluster.run(holder.store.quarantineUndecodable(readWhileSaving));
    release();
    await cluster.settle();
    expect(holder.store.undecodableRows()).to.equal(0);
  });

  describe("in the responses of a peer", () => {
    let record: Uint8Array;
    let digest: Uint8Array;

    beforeEach(async () => {
      await start();
      record = cutShort(rowOf(client.owners[0])!.record);
      digest = hash.md5(record);
    });

    for (const index of [1, 2])
      it(`fails no get, conditional write, scan or feed if owner ${index} sends it`, async () => {
        const peer = client.owners[index]!;
        const at = peer.store.commitPoint();
        const row = { ...client.name, position, digest, record };
        cluster.intercept(
          READ,
          ({ request, respond }) =>
            respond(
              request.map(({ body }, i) => ({
                index: i,
                response: {
                  kind: "found",
                  digest,
                  hintFor: [],
                  record: body.want === "record" ? record : undefined,
                },
              })),
            ),
          [peer],
        );
        cluster.intercept(
          PREPARE,
          ({ respond }) =>
            respond([{ index: 0, response: { status: "granted", at, record, digest, source: "replica" } }]),
          [peer],
        );
        cluster.intercept(
          READ_ROWS,
          ({ request: { ringVersion }, respond }) =>
            respond({ ringVersion, body: [{ record, isComplete: true, isCorrupt: false, isLost: false }] }),
          [peer],
        );
        expect(await get()).to.equal("1");
        expect(await get(client.owners[0], { options: { ...noOptions, r: 3 } })).to.include(
          "cannot decode it",
        );
        expect(await client.write({ text: "2", precondition: { kind: "present" } })).to.equal("ok");
        expect(await follow()).to.deep.equal({ keys: 1, unreadable: 0 });
        cluster.intercept(
          PAGE,
          ({ respond }) => respond({ kind: "read", rows: [row], through: undefined, corrupt: [], lost: [] }),
          [peer],
        );
        expect(await scan()).to.deep.equal({ keys: 1, unreadable: 0 });
      });
  });

  it("is corrupt after all if it is empty, and is repaired", async () => {
    await start();
    await plant([client.owners[0]], () => NONE);
    await cluster.advance(70_000);
    expect(rowOf(client.owners[0])?.record).to.deep.equal(rowOf(client.owners[1])!.record);
  });
});
