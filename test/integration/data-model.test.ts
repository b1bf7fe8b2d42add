import { expect } from "chai";
import { eventually } from "../unit/until.ts";
import { attempt, type JsonResponse, type RequestParts, sendJson } from "./json-requests.ts";
import { useSharedCluster } from "./shared-cluster.ts";

/**
 * Sequences in which the ways of writing a key meet (docs/concepts/data-model.md). Those that need a fault are in
 * test/faults/crossed-retries.test.ts, and random ones in plain-map.long.test.ts.
 */
describe("cluster: the three kinds of bucket", () => {
  const nodes = useSharedCluster().nodes(4);
  const [VALUES, LATEST, DOCUMENTS] = ["kv/kinds", "kv/kinds.lww", "kv/kinds.doc"];
  const NONE = { "X-Dynamo-Context": "none" };
  let requests = 0;

  /** Each request goes to the next node, so some are forwarded. */
  function send(method: string, target: string, parts?: RequestParts): Promise<JsonResponse> {
    return sendJson(nodes[requests++ % nodes.length]!, method, target, parts);
  }

  async function succeed(method: string, target: string, parts?: RequestParts): Promise<JsonResponse> {
    const response = await send(method, target, parts);
    expect(response.status, JSON.stringify(response.json)).to.be.oneOf([200, 204]);
    return response;
  }

  const put = (target: string, body: unknown, headers = {}) => succeed("PUT", target, { body, headers });
  const read = async (target: string): Promise<unknown> => (await succeed("GET", target)).json;
  const operation = (op: string, name: string, fields = {}) => ({
    body: { operations: [{ op, path: [name], ...fields }] },
  });

  function expectRefusal({ status, json }: JsonResponse, remedy: RegExp): void {
    expect({ status, json }).to.nested.include({ status: 400, "json.error.code": "wrong_bucket_kind" });
    expect(json).to.have.nested.property("error.message").that.matches(remedy);
  }

  it("keeps a counter that is read and put back", async () => {
    const key = `${DOCUMENTS}/stock`;
    await succeed("POST", key, operation("increment", "stock", { by: 5 }));
    await put(key, await read(key));
    expect(await read(key)).to.deep.equal({ stock: 5 });
    expect((await succeed("POST", key, operation("increment", "stock"))).json).to.deep.equal({ stock: 6 });
  });

  it("refuses an update of a value", async () => {
    for (const key of [`${VALUES}/stock`, `${LATEST}/stock`, "kv/redis.11/stock"]) {
      await put(key, { stock: 5 });
      expectRefusal(await send("POST", key, operation("increment", "stock")), /name ends in \.doc/);
      expect(await read(key)).to.deep.equal({ stock: 5 });
    }
  });

  for (const bucket of [VALUES, LATEST, DOCUMENTS])
    it(`replaces a put with the next one in ${bucket}`, async () => {
      for (const name of ["a", "b", "c", "d", "e"]) {
        await put(`${bucket}/consecutive`, { [name]: 1 });
        expect(await read(`${bucket}/consecutive`)).to.deep.equal({ [name]: 1 });
      }
    });

  it("keeps the puts of two clients that have both found a key missing", async () => {
    const key = `${VALUES}/first`;
    const misses = [await send("GET", key), await send("GET", key)];
    for (const [i, { context }] of misses.entries()) await put(key, i, context);
    const both = await send("GET", key);
    expect(both).to.include({ status: 300 }).and.to.have.nested.property("json.siblings.length", 2);
    const empty = await send("PUT", key, { body: 2, headers: { "X-Dynamo-Context": "" } });
    expect(empty).to.nested.include({ status: 400, "json.error.code": "invalid_context" });
  });

  it("does not let the TTL of a put remove a value that the put has not seen", async () => {
    const key = `${VALUES}/draft`;
    await put(key, { name: "Ada" });
    const { context } = await put(key, { draft: 1 }, NONE);
    await put(`${key}?ttl_s=1`, { draft: 2 }, context);
    await eventually(async () => expect(await read(key)).to.deep.equal({ name: "Ada" }));
  });

  it("refuses a context for a document, with which a put or delete would affect only a part of it", async () => {
    const key = `${DOCUMENTS}/draft`;
    const created = await succeed("POST", key, operation("set", "name", { value: "Ada" }));
    for (const { context } of [created, await send("GET", key)]) expect(context).to.deep.equal({});
    const { context } = await put(`${VALUES}/elsewhere`, 1);
    for (const headers of [NONE, context]) {
      expectRefusal(await send("PUT", `${key}?ttl_s=1`, { body: { draft: 2 }, headers }), /omit it/);
      expectRefusal(await send("DELETE", key, { headers }), /omit it/);
    }
    expect(await send("GET", key)).to.deep.include({ json: { name: "Ada" }, limits: [Infinity, Infinity] });
  });

  it("does not bring an expired document back with a delete", async () => {
    const key = `${DOCUMENTS}/expired`;
    await succeed("POST", key, operation("set", "user", { value: "ada" }));
    await succeed("POST", key, operation("set", "admin", { value: true }));
    await put(`${key}?ttl_s=1`, { user: "ada" });
    await eventually(async () => expect(await send("GET", key)).to.include({ status: 404 }));
    await succeed("DELETE", key);
    for (const _ of nodes) expect(await send("GET", key)).to.include({ status: 404 });
    expect((await succeed("POST", key, operation("increment", "n"))).json).to.deep.equal({ n: 1 });
  });

  it("does not count deleted values toward the limit on siblings", async () => {
    const key = `${VALUES}/emptied`;
    for (let i = 0; i < 101; i++)
      await succeed("DELETE", key, { headers: (await put(key, i, NONE)).context });
    expect(await send("GET", key)).to.include({ status: 404 });
    await put(key, "last", NONE);
    expect(await read(key)).to.equal("last");
  });

  for (const bucket of [VALUES, LATEST, DOCUMENTS])
    it(`recognizes a retry in ${bucket} whose lifetime has a relative and an absolute limit`, async () => {
      const untilMs = Date.now() + 3_600_000;
      for (const query of [
        `ttl_s=600&renewable_until_ms=${untilMs}`,
        `expires_ms=${untilMs}&max_age_s=7200`,
      ]) {
        const key = `${bucket}/retried`;
        await put(`${key}?${query}`, "first", attempt(query.slice(0, 3), 1));
        await put(key, "second");
        await put(`${key}?${query}`, "first", attempt(query.slice(0, 3), 2));
        expect(await read(key)).to.equal("second");
      }
    });
});
