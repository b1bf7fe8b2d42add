import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import { UNREADABLE_RECORD } from "../../../../../node/core/ports/database.ts";
import type { Request } from "../../../../../node/core/requests/operations.ts";
import { partitionOf, positionOf } from "../../../../../node/core/ring/ring.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import { emptyFile, toRowKey } from "../../../../support/virtual/world/simulated-disk.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { noOptions } from "../../../../support/virtual/coordinator-harness.ts";
import { makeMembers, makeRing } from "../../../../support/virtual/ring-fixtures.ts";

const PARTITIONS = 8;
const GET = { op: "get" };
const DELETE = { op: "delete" };
const put = (text: string) => ({ op: "put", value: encodeUtf8(text), contentType: "application/json" });
const EXPIRING = { ...put("2"), timeToLive: { ttlMs: 5_000 } };
const redis = (operation: object) => ({ op: "conditional", operations: [operation] });
const SET = { kind: "put", value: encodeUtf8("2"), condition: "always", keepsExpiry: false };
const INCR = redis({ kind: "increment", type: "string", amount: "1" });

describe("a key without an intact copy", () => {
  let cluster: ClusterHarness;
  let name: ReturnType<typeof toStoredName>;
  let owners: TestNode[];
  let position: Uint8Array;
  let requests = 0;
  const ring = () => owners[0]!.core.ring.current()!;
  const holders = () => cluster.nodes.filter(({ disk }) => disk.data.rows.has(toRowKey(position)));

  async function start(bucket: string, { nodes = 3, sort = "" } = {}): Promise<void> {
    const first = makeRing({ members: makeMembers(nodes), partitions: PARTITIONS });
    const tasks = ["membership", "rebalance", "antiEntropy", "tombstoneGc"] as const;
    cluster = await startCluster({ nodes, ring: first, tasks });
    await cluster.advance(10_000);
    name = toStoredName({
      bucket: encodeUtf8(bucket),
      key: encodeUtf8("k"),
      ...(sort && { sort: encodeUtf8(sort) }),
    });
    const { core, ports } = cluster.nodes[0]!;
    position = positionOf(name, ports.hash);
    owners = core.ring.preferenceList(partitionOf(position, PARTITIONS)).owners.map((id) => cluster.node(id));
    expect(await send(put("1"))).to.deep.equal(["written"]);
    await cluster.settle();
  }

  /** Sends the requests at once. Returns the values, the error code or the kind of each result. */
  async function send(...all: object[]): Promise<string[]> {
    const pending = all.map((fields) => {
      const request = { ...name, requestId: `r${++requests}`, attempt: 1, options: noOptions, ...fields };
      return execute(owners[0]!.core, request as Request<"get" | "put">);
    });
    return (await cluster.run(Promise.all(pending))).map((result) => {
      if (result.kind === "read") return result.siblings.map(({ value }) => decodeUtf8(value)).join();
      return result.kind === "failed" ? result.code : result.kind;
    });
  }

  async function damage(nodes: TestNode[], change = (record: Uint8Array) => record.with(3, 0)) {
    for (const node of nodes) {
      const row = node.disk.data.rows.get(toRowKey(position))!;
      await node.restart(() => node.disk.data.putRow({ ...row, record: change(row.record) }));
    }
    await cluster.advance(2_000);
  }

  /** A get makes the nodes notice the damage. */
  async function corrupt(nodes = owners): Promise<void> {
    await damage(nodes);
    await send(GET);
    await cluster.advance(10_000);
  }

  const leave = ({ id }: TestNode) =>
    cluster.run(
      owners[0]!.core.ringChanges.submit({
        changeId: "c",
        type: "leave",
        epoch: ring().epoch,
        leaving: [id],
        joining: [],
      }),
    );

  const CREATE = { ...put("3"), precondition: { kind: "absent" } };
  const UPDATE = { op: "update", operations: [{ op: "set", path: ["a"], value: "3" }] };
  for (const { title, bucket, sort, refused, writes = [put("2"), DELETE] } of [
    { title: "a value", bucket: "carts", refused: [CREATE, { ...GET, isConsistent: true }] },
    { title: "an item", bucket: "carts", sort: "1", refused: [CREATE] },
    { title: "a last-write-wins value", bucket: "carts.lww", refused: [CREATE] },
    { title: "a document", bucket: "carts.doc", refused: [UPDATE, { ...put("3"), ifNew: true }] },
    {
      title: "a Redis key",
      bucket: "carts.lww",
      refused: [INCR, redis({ ...SET, condition: "ifAbsent" })],
      writes: [redis(SET), redis({ kind: "delete" })],
    },
  ])
    for (const [i, write] of writes.entries())
      it(`${title} is not taken for absent, and a plain ${["put", "delete"][i]} replaces it`, async () => {
        await start(bucket, { sort });
        await corrupt();
        expect(ring().loss?.damagedPartitions).to.deep.equal([partitionOf(position, PARTITIONS)]);
        for (const request of [...refused, GET]) expect(await send(request)).to.deep.equal(["key_lost"]);
        expect((await send(write))[0]).to.be.oneOf(["written", "applied"]);
        expect(await send(GET)).to.deep.equal([["2", ""][i]]);
      });

  for (const [bucket, guard] of Object.entries({
    "carts.lww": { context: new Uint8Array(0), timestampMs: 1_000 },
    "carts.doc": { ifMissing: true },
  }))
    it(`is replaced by the put of a restore in ${bucket}, which does not replace a client's`, async () => {
      await start(bucket);
      await corrupt();
      const restore = { ...put("1"), ...guard };
      await send(restore);
      expect(await send(GET)).to.deep.equal(["1"]);
      await send(put("2"));
      await send(restore);
      expect(await send(GET)).to.deep.equal(["2"]);
    });

  for (const [title, bucket, request] of [
    ["a value", "carts", DELETE],
    ["a last-write-wins value", "carts.lww", DELETE],
    ["a document", "carts.doc", DELETE],
    ["a Redis key", "carts.lww", redis({ kind: "delete" })],
    ["a value with a TTL", "carts", EXPIRING],
    ["a last-write-wins value with a TTL", "carts.lww", EXPIRING],
    ["a document with a TTL", "carts.doc", EXPIRING],
    ["a restored document with a TTL", "carts.doc", { ...EXPIRING, ifMissing: true }],
    ["a Redis key with a TTL", "carts.lww", redis({ ...SET, timeToLive: EXPIRING.timeToLive })],
  ] as const)
    it(`${title} stays gone when an owner that has missed its deletion or its put returns`, async () => {
      await start(bucket);
      await corrupt();
      owners[2]!.crash();
      await cluster.advance(10_000);
      expect((await send(request))[0]).to.be.oneOf(["written", "applied"]);
      await cluster.advance(900_000);
      await owners[2]!.restart();
      await cluster.advance(120_000);
      expect(await send(GET)).to.deep.equal([""]);
    });

  it("is not silently left out of a range after a salvage, while it is not marked yet", async () => {
    await start("carts", { sort: "1" });
    owners[2]!.crash();
    await damage(owners.slice(0, 2), () => UNREADABLE_RECORD);
    const range = async (): Promise<string | number> => {
      const request = { bucket: encodeUtf8("carts"), key: encodeUtf8("k"), limit: 10, options: noOptions };
      const page = await cluster.run(
        execute(owners[0]!.core, { op: "range", ...request, isReverse: false, projection: "records" }),
      );
      return page.kind === "failed" ? page.code : page.items.length;
    };
    expect(await range()).to.equal("quorum_unreachable");
    await owners[2]!.restart();
    await cluster.advance(10_000);
    expect(await range()).to.equal(1);
  });

  it("is repaired from its last copy although all disks are full", async () => {
    await start("carts");
    await damage(owners.slice(0, 2));
    for (const { store } of owners)
      store.rejectWrites({ kind: "failed", code: "read_only", message: "full" });
    await send(GET);
    await cluster.advance(30_000);
    expect(await send(GET)).to.deep.equal(["1"]);
  });

  it("refuses only the requests that precede the overwrite in a batch", async () => {
    await start("carts.lww");
    await corrupt();
    expect(await send(INCR, redis(SET), INCR)).to.deep.equal(["key_lost", "applied", "applied"]);
    expect(await send(GET)).to.deep.equal(["3"]);
  });

  it("moves to a new owner, and becomes absent on the acknowledgment, also on a node that was down", async () => {
    await start("carts", { nodes: 4 });
    await corrupt();
    await leave(owners[2]!);
    await cluster.until(() => ring().members.length === 3 && ring().departed === undefined, 600_000);
    expect(holders().map(({ id }) => id)).to.have.members(ring().members.map(({ id }) => id));
    expect(await send(GET)).to.deep.equal(["key_lost"]);

    owners[1]!.crash();
    await cluster.run(owners[0]!.core.ringChanges.acknowledgeLoss(ring().epoch));
    await owners[1]!.restart();
    await cluster.advance(10_000);
    expect([holders().length, ring().loss, await send(GET)]).to.deep.equal([0, undefined, [""]]);
  });

  it("reports the partition if W owners are repaired from one that may have missed a write", async () => {
    await start("carts");
    await corrupt(owners.slice(0, 2));
    expect(owners.flatMap((node) => node.eventsOf("corrupt_row_lost"))[0]).to.include({
      outcome: "incomplete",
    });
    expect(ring().loss).to.deep.include({
      incompletePartitions: [partitionOf(position, PARTITIONS)],
      damagedPartitions: [],
    });
  });

  it("reports nothing if one owner is repaired", async () => {
    await start("carts");
    await corrupt(owners.slice(0, 1));
    expect([ring().loss, await send(GET)]).to.deep.equal([undefined, ["1"]]);
  });

  it("is not reported again if it is restored just before the acknowledgment", async () => {
    await start("carts");
    await corrupt();
    await send(put("2"));
    await cluster.run(owners[0]!.core.ringChanges.acknowledgeLoss(ring().epoch));
    await cluster.advance(30_000);
    expect([ring().loss, await send(GET)]).to.deep.equal([undefined, ["2"]]);
  });

  it("is not declared lost while an owner is down, even if that is leaving", async () => {
    await start("carts", { nodes: 4 });
    owners[2]!.crash();
    await corrupt(owners.slice(0, 2));
    await leave(owners[2]!);
    await cluster.advance(30_000);
    await owners[2]!.restart();
    await cluster.until(() => ring().members.length === 3, 600_000);
    expect([ring().loss?.damagedPartitions ?? [], await send(GET)]).to.deep.equal([[], ["1"]]);
  });

  it("is reported if all owners lose data.db at once", async () => {
    await start("carts");
    for (const node of owners) node.crash();
    for (const node of owners) await node.restart(() => node.disk.data.restore(emptyFile));
    expect(
      await cluster.until(() => !owners.some(({ core }) => core.recovery.isRecovering), 600_000),
    ).to.equal(true);
    expect(ring().loss?.lostPartitions.length).to.equal(PARTITIONS);
  });
});
