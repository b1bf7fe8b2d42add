import { expect } from "chai";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import type { ClientKeyOperation } from "../../../../../node/core/coordinator/conditional/key-operations.ts";
import { DOCUMENT_CONTENT_TYPE } from "../../../../../node/core/version/document.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { execute } from "../../../../support/virtual/world/execute.ts";
import type { TestNode } from "../../../../support/virtual/cluster-harness.ts";
import { remove, set } from "../version/document-writes.ts";
import { connect, type KeyClient, NONE } from "../../../../support/virtual/key-client.ts";

/** test/faults/full-cluster.test.ts fills real volumes. */

const LARGE = JSON.stringify({ a: "x".repeat(1_000) });
const GC_MS = 600_000;

function fill({ store }: TestNode): void {
  store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
}

async function apply(
  client: KeyClient,
  operation: ClientKeyOperation,
  via = client.owners[0],
): Promise<string> {
  const result = await client.cluster.run(
    execute(via.core, { op: "conditional", ...client.request(), operations: [operation] }),
  );
  return result.kind === "failed" ? result.code : "ok";
}

type Delete = (client: KeyClient, via: TestNode) => Promise<string>;

const plain: Delete = (client, via) => client.write({}, via);
const withContext: Delete = async (client, via) =>
  client.write({ context: (await client.get()).context }, via);

const DELETES: readonly (readonly [name: string, bucket: string, run: Delete])[] = [
  ["a plain delete", "values", plain],
  ["a delete with a context", "values", withContext],
  ["a plain delete", "values.lww", plain],
  [
    "a conditional delete",
    "values",
    (client, via) => client.write({ precondition: { kind: "present" } }, via),
  ],
  ["a delete", "carts.doc", plain],
  ["the removal of the last field", "carts.doc", (client, via) => client.update(remove(["a"]), {}, via)],
  ["DEL", "redis.0", (client, via) => apply(client, { kind: "delete" }, via)],
  ["FLUSHDB", "redis.0", withContext],
  [
    "HDEL",
    "redis.0",
    (client, via) => apply(client, { kind: "removeElements", type: "hash", names: ["a"] }, via),
  ],
  [
    "EXPIRE",
    "redis.0",
    (client, via) =>
      apply(client, { kind: "expire", type: undefined, timeToLive: { ttlMs: 1 }, conditions: [] }, via),
  ],
];

describe("a cluster whose disks are all full", () => {
  for (const [name, bucket, run] of DELETES)
    it(`is emptied by ${name} in "${bucket}", and collects what that leaves`, async () => {
      const client = await connect(bucket, 5, ["tombstoneGc"], { tombstoneGcIntervalMs: 60_000 });
      const contentType = bucket === "redis.0" ? DOCUMENT_CONTENT_TYPE : "application/json";
      await client.write({ text: LARGE, contentType });
      client.cluster.nodes.forEach(fill);
      expect(await client.write({ text: "{}" })).to.equal("read_only");
      expect(await run(client, client.fallbacks[0]!)).to.equal("ok");
      await client.cluster.advance(1_000);
      expect(await client.values()).to.deep.equal([]);
      await client.cluster.advance(GC_MS);
      expect(client.stored()).to.have.length(0);
    });

  it("accepts a delete that defeats, without having seen it, a value that only its coordinator has", async () => {
    const client = await connect("values.lww", 3);
    const { context } = await client.get();
    client.owners.slice(1).forEach(fill);
    await client.write({ text: LARGE });
    fill(client.owners[0]);
    await client.cluster.advance(100);
    expect(await client.write({ context })).to.equal("ok");
    expect(await client.values()).to.deep.equal([]);
  });

  it("removes a member of an array, but adds none", async () => {
    const client = await connect("carts.doc");
    await client.write({ text: '{"tags":["a","b","c","d"]}' });
    client.cluster.nodes.forEach(fill);
    expect(await client.update({ op: "remove", path: ["tags"], members: ["a"] })).to.equal("ok");
    expect(await client.update({ op: "add", path: ["tags"], members: ["e"] })).to.equal("read_only");
    expect(await client.values()).to.deep.equal(['{"tags":["b","c","d"]}']);
  });

  it("is emptied by a range delete", async () => {
    const client = await connect("values");
    const { cluster, owners, name } = client;
    for (const sort of ["a", "b"])
      await client.write({ ...toStoredName({ ...name, sort: encodeUtf8(sort) }), text: LARGE });
    owners.forEach(fill);
    const deleteAll = () =>
      cluster.run(execute(owners[0].core, { op: "deleteRange", ...client.request(), limit: 10 }));
    expect(await deleteAll()).to.include({ deleted: 2 });
    expect(await deleteAll()).to.include({ deleted: 0 });
  });

  it("removes one field of several, but adds none", async () => {
    const client = await connect("carts.doc");
    await client.write({ text: '{"a":1,"b":2}' });
    client.owners.forEach(fill);
    expect(await client.update(set(["c"], 3))).to.equal("read_only");
    expect(await client.update(remove(["a"]))).to.equal("ok");
    expect(await client.values()).to.deep.equal(['{"b":2}']);
  });

  for (const nodes of [3, 5])
    it(`hands a delete to an owner that was down, with ${nodes} nodes`, async () => {
      const client = await connect("values", nodes);
      const { cluster, owners } = client;
      await client.write({ text: LARGE });
      cluster.nodes.forEach(fill);
      await cluster.partition(owners[2]);
      expect(await client.write({})).to.equal("ok");
      await cluster.heal();
      await cluster.advance(30_000);
      expect(client.stored().map(({ siblings }) => siblings[0]!.tombstone)).to.deep.equal([true, true, true]);
    });

  it("accepts only the deletes that free space once tombstones have used up the reserve", async () => {
    const client = await connect("redis.0");
    const key = (text: string) => ({ key: encodeUtf8(text) });
    await client.write({ text: LARGE });
    await client.write({ ...key("large"), text: LARGE });
    await client.write({ ...key("tiny"), text: "1" });
    for (const node of client.owners) {
      fill(node);
      node.store.setReserve("exhausted");
    }
    expect(await client.write(key("missing"))).to.equal("read_only");
    expect(await client.write({ ...key("tiny"), precondition: { kind: "present" } })).to.equal("read_only");
    expect(await client.write(key("large"))).to.equal("ok");
    expect(await apply(client, { kind: "take", type: "string" })).to.equal("ok");
    expect(await client.values()).to.deep.equal([]);
    expect(client.owners.map(({ store }) => store.rows().data)).to.deep.equal([3, 3, 3]);
  });
});

describe("an owner whose disk is full", () => {
  it("stores no value that the others accept, even beside a tombstone", async () => {
    const client = await connect("values");
    const full = client.owners[2];
    await client.write({});
    fill(full);
    expect(await client.write({ text: "", context: NONE })).to.equal("ok");
    await client.cluster.advance(30_000);
    expect(
      client
        .stored()
        .map(({ siblings }) => siblings.length)
        .sort((a, b) => a - b),
    ).to.deep.equal([1, 2, 2]);
  });
});
