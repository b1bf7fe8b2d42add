import { expect } from "chai";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { errorCode, type RawResponse, request, sendRequest } from "../../../support/api/raw-http.ts";

const JSON_TYPE = "Content-Type: application/json";
const NONE = "X-Dynamo-Context: none";
const INCREMENT = JSON.stringify({ operations: [{ op: "increment", path: ["a"] }] });

describe("client port: the kinds of bucket", () => {
  let node: HttpHarness;
  before(async () => {
    node = new HttpHarness();
    await node.start();
  });
  after(() => node.stop());

  const send = (
    method: string,
    path: string,
    headers: readonly string[] = [],
    body?: string,
  ): Promise<RawResponse> => sendRequest(node, request(method, `/v1/${path}`, [...headers], body));
  const contextOf = ({ headers }: RawResponse): string =>
    `X-Dynamo-Context: ${headers.get("x-dynamo-context")}`;

  const refusals: [remedy: string, method: string, path: string, headers: string[], body?: string][] = [
    [".doc", "POST", "kv/b/k", [], INCREMENT],
    [".doc", "POST", "kv/b.lww/k", [], INCREMENT],
    [".doc", "POST", "kv/redis.0/k", [], INCREMENT],
    [".doc", "POST", "items/b/k/s", [], INCREMENT],
    ["If-None-Match", "PUT", "kv/b/k?if_new=true", [], "1"],
    ["If-None-Match", "PUT", "kv/b.lww/k?if_new=true", [], "1"],
    ["no timestamp", "PUT", "kv/b.doc/k?modified_ms=1", [JSON_TYPE, "X-Dynamo-Context: AAAA"], "1"],
    ["omit it", "PUT", "kv/b.doc/k", [JSON_TYPE, NONE], "1"],
    ["omit it", "PUT", "items/b.doc/k/s", [JSON_TYPE, NONE], "1"],
    ["omit it", "DELETE", "kv/b.doc/k", [NONE]],
    ["omit it", "POST", "kv/b.doc/k", [NONE], INCREMENT],
    ["if_exists", "POST", "kv/b.doc/k", ["If-Match: *"], INCREMENT],
    ["send an update", "PUT", "kv/b.doc/k", [JSON_TYPE, "If-None-Match: *"], "1"],
    ["send an update", "DELETE", "kv/b.doc/k", ["If-Match: *"]],
    ["another name", "GET", "kv/b.doc/k?consistent=true", []],
    ["application/json", "PUT", "kv/b.doc/k", ["Content-Type: text/plain"], "1"],
    ["Send JSON", "PUT", "kv/b.doc/k", [JSON_TYPE], "{"],
  ];
  for (const [remedy, method, path, headers, body] of refusals)
    it(`refuses ${[method, path, ...headers].join(" ")}, and names the remedy`, async () => {
      const response = await send(method, path, headers, body);
      expect([response.status, errorCode(response)]).to.deep.equal([400, "wrong_bucket_kind"]);
      expect(response.body.toString()).to.include(remedy);
      expect((await send("GET", path.split("?")[0]!)).status).to.equal(404);
    });

  for (const bucket of ["b", "b.lww", "b.doc"])
    it(`overwrites with a plain put in ${bucket}`, async () => {
      for (const value of ["1", "2"]) await send("PUT", `kv/${bucket}/plain`, [JSON_TYPE], value);
      const { status, body } = await send("GET", `kv/${bucket}/plain`);
      expect([status, body.toString()]).to.deep.equal([200, "2"]);
    });

  for (const state of ["new", "deleted"])
    it(`keeps both first writers of a ${state} key, who send the context of their 404`, async () => {
      const path = `kv/b/${state}`;
      if (state === "deleted") await send("DELETE", path);
      const missing = await send("GET", path);
      expect(missing.status).to.equal(404);
      for (const value of ["1", "2"]) await send("PUT", path, [contextOf(missing)], value);
      expect((await send("GET", path)).status).to.equal(300);
    });

  it("lets a delete since a 404 beat the put with its context if the last write wins, but not a put with none", async () => {
    const path = "kv/b.lww/session";
    const missing = await send("GET", path);
    await send("DELETE", path);
    expect((await send("PUT", path, [contextOf(missing)], "1")).status).to.equal(204);
    expect((await send("GET", path)).status).to.equal(404);
    await send("PUT", path, [NONE], "2");
    expect((await send("GET", path)).body.toString()).to.equal("2");
  });

  it("refuses an empty context instead of overwriting", async () => {
    for (const method of ["PUT", "DELETE"])
      expect(errorCode(await send(method, "kv/b/k", ["X-Dynamo-Context:"]))).to.equal("invalid_context");
  });

  it("returns no context for a document", async () => {
    const path = "items/b.doc/cart/s";
    const responses = [
      await send("GET", path),
      await send("PUT", path, ["Content-Type: application/cart+json"], '{"a":3}'),
      await send("POST", path, [], JSON.stringify({ operations: [{ op: "take", path: ["a"] }] })),
      await send("GET", path, ["Accept: application/vnd.dynamokv.siblings+json"]),
      await send("GET", "items/b.doc/cart"),
      await send("DELETE", path),
    ];
    expect(responses.map(({ status }) => status)).to.deep.equal([404, 204, 200, 200, 200, 204]);
    expect(responses[2]!.body.toString()).to.equal('{"a":2}');
    for (const { headers, body } of responses) {
      expect(headers.has("x-dynamo-context")).to.equal(false);
      expect(body.toString()).to.not.include('"context"');
    }
  });
});
