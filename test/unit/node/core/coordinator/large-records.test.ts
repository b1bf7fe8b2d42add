import { mock } from "node:test";
import { expect } from "chai";
import type { ClientKeyOperation } from "../../../../../node/core/coordinator/conditional/key-operations.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import { redisBucket } from "../../../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { DOCUMENT_CONTENT_TYPE } from "../../../../../node/core/version/document.ts";
import { execute, userNamed } from "../../../../support/virtual/world/execute.ts";
import { connect, type KeyClient, NONE, textsOf } from "../../../../support/virtual/key-client.ts";

/** The work and the memory for records at the limits. */

function objectOf(fields: number, value: unknown): string {
  return JSON.stringify(Object.fromEntries(Array.from({ length: fields }, (_, i) => [`f${i}`, value])));
}

function hset(name: string, value: string): ClientKeyOperation {
  return {
    kind: "putElements",
    type: "hash",
    elements: [{ name, value }],
    isIfAbsent: false,
    timeToLive: undefined,
  };
}

function apply(client: KeyClient, ...operations: ClientKeyOperation[]) {
  const request = { op: "conditional", ...client.request(), operations } as const;
  // Each has its own user, because one user's slots for a key do not fill a round.
  return execute(client.owners[0].core, request, { principal: userNamed(request.requestId) });
}

describe("a large record", () => {
  afterEach(() => mock.restoreAll());

  it("has the cells of only one put after many retried ones, and can be updated and deleted", async () => {
    const client = await connect("imported.doc");
    const text = objectOf(3_900, 0);
    for (let i = 0; i < 20; i++)
      expect(await client.write({ text, attempt: 2 }, client.owners[i % 3])).to.equal("ok");
    const cellCounts = (): number[] =>
      client.owners.flatMap(({ disk }) =>
        [...disk.data.rows.values()].map(({ record }) => decodeRecord(record).document!.cells.length),
      );
    expect(cellCounts()).to.deep.equal([3_900, 3_900, 3_900]);
    expect(await client.update({ op: "set", path: ["f0"], value: "1" })).to.equal("ok");
    expect(await client.write({})).to.equal("ok");
    expect(cellCounts()).to.deep.equal([0, 0, 0]);
  });

  it("is parsed and encoded once for all the writes of a Paxos round", async () => {
    const client = await connect(redisBucket(0));
    await client.write({ text: objectOf(2_000, "x".repeat(100)), contentType: DOCUMENT_CONTENT_TYPE });
    const decode = mock.method(TextDecoder.prototype, "decode");
    const encode = mock.method(TextEncoder.prototype, "encode");
    // The outcomes of ten operations do not fit in the request log.
    const writes = Array.from({ length: 100 }, (_, i) =>
      apply(client, ...Array.from({ length: i % 2 === 0 ? 1 : 10 }, () => hset(`f${i}`, "new"))),
    );
    const results = await client.cluster.run(Promise.all(writes));
    expect(results.filter(({ kind }) => kind !== "applied")).to.deep.equal([]);
    const countLarge = (texts: readonly ({ length: number } | undefined)[]): number =>
      texts.filter((text) => text !== undefined && text.length > 100_000).length;
    // A round takes up to 64 requests, and the first may start before the others have arrived.
    expect(countLarge(decode.mock.calls.map(({ result }) => result))).to.be.within(1, 3);
    expect(countLarge(encode.mock.calls.map(({ result }) => result))).to.be.within(1, 3);
    expect((await client.values())[0]!.split('"new"')).to.have.length(101);
  });

  it("shows each request of a round what the earlier ones have written", async () => {
    const client = await connect(redisBucket(0));
    const { core } = client.owners[0];
    const long = "x".repeat(200);
    const get = () => execute(core, { op: "get", ...client.request(), isConsistent: true });
    const readAll: ClientKeyOperation = { kind: "readElements", type: "hash", names: undefined };
    const [, first, read, , second, , , third] = await client.cluster.run(
      Promise.all([
        apply(client, hset("a", long)),
        get(),
        apply(client, readAll, hset("b", "2")),
        client.send({ text: "plain", precondition: { kind: "present" } }),
        get(),
        apply(client, { kind: "delete" }),
        apply(client, hset("c", "3")),
        get(),
      ]),
    );
    expect(read.kind === "applied" && [...read.outcomes[0]!.elements]).to.deep.equal([["a", long]]);
    expect(
      [first, second, third].flatMap((each) => (each.kind === "read" ? textsOf(each) : [])),
    ).to.deep.equal([`{"a":"${long}"}`, "plain", '{"c":"3"}']);
    expect(await client.values()).to.deep.equal(['{"c":"3"}']);
  });

  it("is copied for the results of a batch of updates only as far as the memory allows", async () => {
    const client = await connect("large.doc");
    await client.write({ text: objectOf(1, "x".repeat(100_000)) });
    const budget = new MemoryBudget(1_000_000);
    const updates = Array.from({ length: 64 }, () =>
      execute(
        client.owners[0].core,
        { op: "update", ...client.request(), operations: [{ op: "increment", path: ["n"], by: 1n }] },
        { reservation: budget.createReservation() },
      ),
    );
    const results = await client.cluster.run(Promise.all(updates));
    const applied = results.filter(({ kind }) => kind === "read").length;
    expect(applied).to.be.within(1, 10);
    expect(JSON.parse((await client.values())[0]!)).to.include({ n: applied });
  });

  it("is returned to the consistent gets of a round only as far as the memory allows", async () => {
    const client = await connect(redisBucket(0));
    await client.write({ text: "x".repeat(100_000) });
    const budget = new MemoryBudget(1_000_000);
    const gets = Array.from({ length: 64 }, () =>
      execute(
        client.owners[0].core,
        { op: "get", ...client.request(), isConsistent: true },
        { reservation: budget.createReservation() },
      ),
    );
    const results = await client.cluster.run(Promise.all(gets));
    expect(results.filter(({ kind }) => kind === "read").length).to.be.within(1, 10);
  });
});

describe("a node that forwards an overwrite of a large value", () => {
  const large = "x".repeat(10_000);

  it("does not fetch that value", async () => {
    const client = await connect("carts", 4);
    await client.write({ text: large, context: NONE });
    const sizes: number[] = [];
    client.cluster.observe(({ endpoint, bytes }) => endpoint === "read.batch" && sizes.push(bytes.length));
    expect(await client.write({ text: "new" }, client.fallbacks[0])).to.equal("ok");
    expect(Math.max(...sizes)).to.be.within(1, 500);
    expect((await client.get()).values).to.deep.equal(["new"]);
  });

  it("replicates all of it if it finds its own request there", async () => {
    const client = await connect("carts", 4);
    const heal = client.cluster.drop(
      ({ endpoint, to }) => endpoint === "replicate" && to === client.owners[2],
    );
    await client.write({ text: large, requestId: "twice" });
    heal();
    expect(await client.write({ text: large, requestId: "twice" }, client.fallbacks[0])).to.equal("ok");
    expect((await client.get({ r: 1 }, client.owners[2])).values).to.deep.equal([large]);
  });
});
