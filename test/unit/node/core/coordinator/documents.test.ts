import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import type {
  PutRequest,
  ReadResult,
  UpdateRequest,
  WriteResult,
} from "../../../../../node/core/coordinator/types.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { type ClusterHarness, startCluster } from "../cluster-harness.ts";
import { makeMembers, makeRing } from "../reconfig/ring-fixtures.ts";
import { noOptions } from "./coordinator-harness.ts";

const LWW = "settings";
const EMPTY = new Uint8Array(0);

/** A client of one key or item. Puts and deletes go through the first node, and updates through the second. */
class Client {
  readonly cluster: ClusterHarness;
  readonly name;
  #requests = 0;

  constructor(cluster: ClusterHarness, bucket: string, sort?: string) {
    this.cluster = cluster;
    const name = { bucket: encodeUtf8(bucket), key: encodeUtf8("k") };
    this.name = sort === undefined ? name : toStoredName({ ...name, sort: encodeUtf8(sort) });
  }

  request() {
    return { ...this.name, requestId: `r${++this.#requests}`, attempt: 1, options: noOptions };
  }

  async run<T>(promise: Promise<T>): Promise<T> {
    const result = await this.cluster.run(promise);
    await this.cluster.settle();
    return result;
  }

  async get() {
    const result = await this.run(this.cluster.nodes[2]!.core.get(this.request()));
    if (result.kind === "failed") throw new Error(result.message);
    return { ...result, text: result.siblings.map(({ value }) => decodeUtf8(value)).join(" | ") };
  }

  async put(text: string, fields: Partial<PutRequest> = {}): Promise<string> {
    const content = { value: encodeUtf8(text), contentType: "application/json", context: EMPTY };
    const request = { ...this.request(), ...content, ...fields };
    return codeOf(await this.run(this.cluster.nodes[0]!.core.put(request)));
  }

  async delete(fields: Partial<PutRequest>): Promise<string> {
    const request = { ...this.request(), context: undefined, ...fields };
    return codeOf(await this.run(this.cluster.nodes[0]!.core.delete(request)));
  }

  async increment(field: string, times = 1, fields: Partial<UpdateRequest> = {}): Promise<string> {
    const operations = [{ op: "increment", path: [field], by: 1n } as const];
    const results = Array.from({ length: times }, () =>
      this.cluster.nodes[1]!.core.update({ ...this.request(), operations, ...fields }),
    );
    return codeOf((await this.run(Promise.all(results))).at(-1)!);
  }
}

function codeOf(result: WriteResult | ReadResult): string {
  return result.kind === "failed" ? result.code : "ok";
}

async function connect(bucket: string, sort?: string): Promise<Client> {
  const ring = {
    ...makeRing({ members: makeMembers(3), partitions: 8 }),
    buckets: [{ name: LWW, conflicts: "last-write-wins" } as const],
  };
  return new Client(await startCluster({ nodes: 3, ring }), bucket, sort);
}

describe("documents on a cluster", () => {
  it("extends no part of a document if its renewal fails", async () => {
    const client = await connect("carts");
    await client.increment("views", 1, { timeToLive: { ttlMs: 60_000 } });
    await client.put('{"user":7}', { timeToLive: { ttlMs: 60_000, maxAgeMs: 3_600_000 } });
    const lifetimes = async () => (await client.get()).siblings.map(({ lifetime }) => lifetime);
    const before = await lifetimes();
    const renewal = client.cluster.nodes[0]!.core.renew({ ...client.request(), ttlMs: 600_000 });
    expect(await client.run(renewal)).to.include({ code: "not_renewable" });
    expect(await lifetimes()).to.deep.equal(before);
  });

  for (const bucket of ["carts", LWW])
    for (const attempt of [2, 3])
      it(`keeps 200 updates after attempt ${attempt} of a delete with a context in ${bucket}`, async () => {
        const client = await connect(bucket, "item");
        await client.increment("milk", 20);
        const { context } = await client.get();
        await client.increment("milk", 5);
        expect(await client.delete({ context, requestId: "a" })).to.equal("ok");
        await client.increment("milk", 200);
        // If the last write wins, the retry would get a new timestamp.
        const expected = bucket === LWW ? "outcome_unknown" : "ok";
        expect(await client.delete({ context, requestId: "a", attempt })).to.equal(expected);
        expect((await client.get()).text).to.equal('{"milk":205}');
      });

  for (const bucket of ["carts", LWW])
    it(`refuses a put that would hide what was written after its read in ${bucket}`, async () => {
      const client = await connect(bucket);
      await client.increment("milk");
      const { context } = await client.get();
      await client.increment("milk");
      await client.increment("", 1, { operations: [{ op: "set", path: ["status"], value: '"paid"' }] });
      for (const text of ['{"status":"open"}', '{"status":{"a":1}}', '{"milk":null}'])
        expect(await client.put(text, { context })).to.equal("context_outdated");
      expect(await client.put('{"status":"open"}', { context, attempt: 2 })).to.equal("outcome_unknown");
      expect(await client.put('{"milk":5,"status":"paid","tea":1}', { context })).to.equal("ok");
      expect((await client.get()).text).to.equal('{"milk":6,"status":"paid","tea":1}');
    });

  describe("if the last write wins", () => {
    it("refuses a write that would hide the put which has replaced updates after its read", async () => {
      const client = await connect(LWW);
      await client.increment("milk");
      const { context } = await client.get();
      await client.increment("eggs");
      await client.put('{"eggs":1,"milk":1,"tea":1}', { context: (await client.get()).context });
      expect(await client.delete({ context })).to.equal("context_outdated");
      expect(await client.put('{"milk":1}', { context })).to.equal("context_outdated");
      expect((await client.get()).text).to.equal('{"eggs":1,"milk":1,"tea":1}');
    });

    it("lets the later of two puts win if neither has replaced an update", async () => {
      const client = await connect(LWW);
      await client.increment("milk");
      const { context } = await client.get();
      await client.increment("eggs");
      await client.put('{"tea":1}', { context });
      expect(await client.put('{"tea":2}', { context })).to.equal("ok");
      expect((await client.get()).text).to.equal('{"eggs":1,"tea":2}');
    });

    it("refuses a put that a delete defeats, if it would remove what that delete has spared", async () => {
      const client = await connect(LWW);
      await client.increment("milk");
      const checkout = await client.get();
      await client.increment("eggs");
      const { context } = await client.get();
      await client.delete({ context: checkout.context });
      expect(await client.put('{"eggs":1,"milk":1}', { context })).to.equal("context_outdated");
      expect((await client.get()).text).to.equal('{"eggs":1}');
    });

    it("refuses a value that cannot merge, if it would hide updates after its read", async () => {
      const client = await connect(LWW);
      await client.increment("milk");
      const { context } = await client.get();
      await client.increment("eggs");
      expect(await client.put("text", { context, contentType: "text/plain" })).to.equal("context_outdated");
      expect(await client.put("[1]", { context })).to.equal("context_outdated");
      expect(await client.put("[1]", { context: (await client.get()).context })).to.equal("ok");
    });

    for (const attempt of [2, 3]) {
      it(`does not undo a later put with attempt ${attempt} of a delete with a context`, async () => {
        const client = await connect(LWW);
        await client.increment("milk");
        const { context } = await client.get();
        await client.delete({ context, requestId: "a" });
        await client.put('{"tea":1}');
        expect(await client.delete({ context, requestId: "a", attempt })).to.equal("outcome_unknown");
        expect((await client.get()).text).to.equal('{"tea":1}');
      });

      it(`does not hide a later document with attempt ${attempt} of an opaque put`, async () => {
        const client = await connect(LWW);
        await client.put("old", { contentType: "text/plain" });
        const first = { context: (await client.get()).context, requestId: "a", contentType: "text/plain" };
        await client.put("text", first);
        await client.put('{"tea":1}', { context: (await client.get()).context });
        await client.increment("tea");
        expect(await client.put("text", { ...first, attempt })).to.equal("outcome_unknown");
        expect((await client.get()).text).to.equal('{"tea":2}');
      });
    }

    it("keeps a logout in force if the coordinator of the next login has missed it", async () => {
      const client = await connect(LWW);
      const { cluster } = client;
      const text = { contentType: "text/plain" };
      await client.put("first", text);
      const old = (await client.get()).context;
      cluster.drop(({ to, endpoint }) => to === cluster.nodes[0] && endpoint === "replicate");
      await client.run(cluster.nodes[1]!.core.delete({ ...client.request(), context: undefined }));
      await client.put("second", { ...text, context: (await client.get()).context });
      await client.put("save", { ...text, context: old });
      expect((await client.get()).text).to.equal("second");
    });

    it("keeps the retry of a put that was replaced on one side and updated on the other", async () => {
      const client = await connect(LWW);
      const { cluster } = client;
      await client.put('{"tea":1}', { requestId: "a" });
      await cluster.partition(cluster.nodes[1]!);
      await client.put('{"tea":2}');
      await client.put('{"tea":1}', { requestId: "a", attempt: 2 });
      await client.increment("milk", 1, { options: { ...noOptions, r: 1, w: 1 } });
      await cluster.heal();
      await cluster.advance(30_000);
      expect((await client.get()).text).to.equal('{"milk":1,"tea":1}');
    });

    it("does not undo a Redis increment with the retry of a put", async () => {
      const client = await connect(LWW);
      await client.put("5", { requestId: "a" });
      const operations = [{ kind: "increment", type: "string", amount: "1" } as const];
      const request = { ...client.request(), operations };
      await client.run(client.cluster.nodes[1]!.core.conditionalWrite(request));
      expect(await client.put("5", { requestId: "a", attempt: 2 })).to.equal("outcome_unknown");
      expect((await client.get()).text).to.equal("6");
    });

    for (const state of ["live", "expired"])
      it(`merges an update with a restored value that is older than the ${state} one`, async () => {
        const client = await connect(LWW);
        await client.put('{"user":8}', { timeToLive: { ttlMs: 10_000 } });
        if (state === "expired") await client.cluster.advance(20_000);
        const { context } = await client.get();
        await client.increment("views");
        expect(await client.put('{"user":7}', { context, timestampMs: 1, attempt: 3 })).to.equal("ok");
        expect((await client.get()).text).to.equal('{"user":7,"views":1}');
      });
  });
});
