import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import type { FailureCode } from "../../../../node/core/coordinator/types.ts";
import { describeBadInput } from "./bad-input-catalogue.ts";
import { HttpHarness } from "./http-harness.ts";
import { failed } from "./memory-key-value-service.ts";
import { errorCode, exchange, type RawAnswer, RawConnection, request } from "./raw-http.ts";

describe("client port", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());
  afterEach(() => (harness.service.failure = undefined));

  const send = (data: string): Promise<RawAnswer> => exchange(harness, data);

  it("stores a value with its content type and gives it back with context, owners and time", async () => {
    const written = await send(
      request("PUT", "/v1/kv/carts/alice", ["Content-Type: text/plain"], "\x00\xff value"),
    );
    expect(written.status).to.equal(204);
    expect(written.headers.has("content-length")).to.equal(false);
    expect(written.headers.get("x-dynamo-context")).to.match(/^[A-Za-z0-9_-]+$/);
    const read = await send(request("GET", "/v1/kv/carts/alice?r=3"));
    expect(read.status).to.equal(200);
    expect(read.body.toString("latin1")).to.equal("\x00\xff value");
    expect(Object.fromEntries(read.headers)).to.include({
      "content-type": "text/plain",
      "content-length": "8",
      "cache-control": "no-store",
      "x-dynamo-owners": "3/3",
      "x-dynamo-modified": "2023-11-14T22:13:20.123Z",
    });
  });

  it("lists the keys of a bucket, written as in a path", async () => {
    const lister = new HttpHarness();
    await lister.start();
    const ask = (method: string, path: string, body?: string): Promise<RawAnswer> =>
      exchange(lister, request(method, path, [], body));
    await ask("PUT", "/v1/kv/carts/alice%2Fcart", "v");
    await ask("PUT", "/v1/kv/carts/%ff%20%C3%A9", "v");
    await ask("PUT", "/v1/kv/carts/gone", "v");
    await ask("DELETE", "/v1/kv/carts/gone");
    const first = await ask("GET", "/v1/kv/carts?limit=1&prefix=a%2B&r=3&timeout_ms=500");
    expect(first.headers.get("content-type")).to.equal("application/json");
    const next = "40".repeat(16);
    expect(JSON.parse(first.body.toString())).to.deep.equal({ keys: ["alice%2Fcart"], scanned: 0.251, next });
    const all = await ask("GET", `/v1/kv/carts?after=${next}`);
    expect(JSON.parse(all.body.toString())).to.deep.equal({
      keys: ["alice%2Fcart", "%FF%20%C3%A9"],
      scanned: 1,
    });
    const [asked, again] = lister.service.pages;
    expect(Buffer.from(asked!.prefix).toString()).to.equal("a+");
    expect(asked).to.deep.include({ limit: 1, shows: "keys", after: undefined });
    expect(asked!.options).to.include({ r: 3 });
    expect(again).to.deep.include({ limit: 1_000, after: Buffer.from(next, "hex") });
    await lister.stop();
  });

  it("scans records, with or without their values", async () => {
    await send(request("PUT", "/v1/kv/scanned/k?ttl_s=60", ["Content-Type: text/a"], "value"));
    const context = (await send(request("GET", "/v1/kv/scanned/k"))).headers.get("x-dynamo-context");
    const scan = async (query: string) => {
      const answer = await fetch(`http://${harness.host}:${harness.port}/v1/scan${query}`);
      const { records } = (await answer.json()) as { records: { bucket: string }[] };
      return records.filter(({ bucket }) => bucket === "scanned");
    };
    const sibling = {
      contentType: "text/a",
      modified: "2023-11-14T22:13:20.123Z",
      expires: "2023-11-14T22:14:20.123Z",
    };
    const record = { bucket: "scanned", key: "k", context };
    const value = Buffer.from("value").toString("base64");
    expect(await scan("")).to.deep.equal([{ ...record, siblings: [{ value, ...sibling }] }]);
    expect(await scan("?values=false&limit=10000")).to.deep.equal([{ ...record, siblings: [sibling] }]);
    await scan("?bucket=carts&segment=15&segments=16&after=".concat("ff".repeat(16)));
    const asked = harness.service.pages.at(-1)!;
    expect(asked).to.deep.include({ segment: { index: 15, of: 16 }, shows: "records" });
    expect(Buffer.from(asked.bucket!).toString()).to.equal("carts");
  });

  it("goes on from the very beginning of a segment, also if segments do not divide the ring evenly", async () => {
    const statusOf = async (segment: number): Promise<number> =>
      (await send(request("GET", `/v1/scan?segment=${segment}&segments=3&after=5555${"00".repeat(14)}`)))
        .status;
    expect([await statusOf(0), await statusOf(1)]).to.deep.equal([400, 200]);
  });

  it("refuses a page that nobody can have meant", async () => {
    const refused = async (path: string, method = "GET"): Promise<unknown> =>
      errorCode(await send(request(method, path)));
    const token = "40".repeat(16);
    for (const query of [
      "limt=5",
      "limit=0",
      "limit=1001",
      "limit=5&limit=6",
      "values=no",
      "segment=1",
      "segments=2",
      "segment=2&segments=2",
      "segment=0&segments=1025",
      "after=abc",
      `after=${token}&segment=1&segments=2`,
      "bucket=a+b",
      "w=2",
      "prefix=a",
    ])
      expect(await refused(`/v1/scan?${query}`), query).to.equal("invalid_query");
    expect(await refused("/v1/scan?bucket=")).to.equal("invalid_bucket");
    expect(await refused("/v1/scan?r=8")).to.equal("invalid_quorum");
    expect(await refused("/v1/kv/%zz?limit=5")).to.equal("invalid_bucket");
    expect(await refused("/v1/kv/carts?timeout_ms=0")).to.equal("invalid_timeout");
    expect(await refused("/v1/kv/carts?limit=10001")).to.equal("invalid_query");
    expect(await refused("/v1/kv/carts/"), "an empty key is no list").to.equal("invalid_key");
    expect(await refused("/v1/kv/carts", "DELETE"), "and deletes no bucket").to.equal("not_found");
    expect(await refused("/v1/scan", "PUT")).to.equal("method_not_allowed");
  });

  it("shows two blind puts as siblings with one context, which a third put resolves", async () => {
    await send(request("PUT", "/v1/kv/b/siblings", ["Content-Type: text/a"], "one"));
    await send(request("PUT", "/v1/kv/b/siblings", ["Content-Type: text/b"], "two"));
    const both = await send(request("GET", "/v1/kv/b/siblings"));
    expect([both.status, both.headers.get("content-type")]).to.deep.equal([300, SIBLINGS_TYPE]);
    const modified = "2023-11-14T22:13:20.123Z";
    const seen = both.headers.get("x-dynamo-context");
    expect(JSON.parse(both.body.toString())).to.deep.equal({
      dynamokv: "siblings",
      siblings: [
        { value: Buffer.from("one").toString("base64"), contentType: "text/a", modified },
        { value: Buffer.from("two").toString("base64"), contentType: "text/b", modified },
      ],
      context: seen,
      owners: { answered: 2, total: 3 },
    });
    const context = `X-Dynamo-Context: ${seen}`;
    expect((await send(request("PUT", "/v1/kv/b/siblings", [context], "three"))).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/siblings"))).body.toString()).to.equal("three");
  });

  it("deletes: 204 with a context, then 404 with one; 204 without one where nothing was", async () => {
    await send(request("PUT", "/v1/kv/b/gone", [], "v"));
    const deleted = await send(request("DELETE", "/v1/kv/b/gone"));
    expect(deleted.status).to.equal(204);
    expect(deleted.headers.has("x-dynamo-context")).to.equal(true);
    const missing = await send(request("GET", "/v1/kv/b/gone"));
    expect([missing.status, errorCode(missing)]).to.deep.equal([404, "key_not_found"]);
    expect(missing.headers.has("x-dynamo-context")).to.equal(true);
    expect(missing.headers.get("x-dynamo-owners")).to.equal("2/3");
    const nothing = await send(request("DELETE", "/v1/kv/b/never-was"));
    expect([nothing.status, nothing.headers.has("x-dynamo-context")]).to.deep.equal([204, false]);
    expect((await send(request("GET", "/v1/kv/b/never-was"))).headers.has("x-dynamo-context")).to.equal(
      false,
    );
  });

  it("takes the time at which a value was first written, but no time to come", async () => {
    const context = (await send(request("PUT", "/v1/kv/b/old", [], "v"))).headers.get("x-dynamo-context");
    const put = (time: string, headers = [`X-Dynamo-Context: ${context}`]) =>
      send(request("PUT", `/v1/kv/b/old?modified_ms=${time}`, headers, "v"));
    expect((await put("1000", [])).status, "it would replace whatever is there").to.equal(400);
    for (const time of ["1000", "999999999999999"]) await put(time);
    expect(harness.service.puts.slice(-2).map(({ stampMs }) => stampMs)).to.deep.equal([1_000, harness.nowMs]);
    for (const time of ["", "0", "-1", "1&modified_ms=1"]) expect((await put(time)).status).to.equal(400);
  });

  it("says when a value expires, of several the earliest, and renews it", async () => {
    const written = await send(request("PUT", "/v1/kv/b/session?ttl_s=60&max_age_s=3600", [], "v"));
    expect(written.headers.get("x-dynamo-expires")).to.equal("2023-11-14T22:14:20.123Z");
    const read = await send(request("GET", "/v1/kv/b/session"));
    expect(read.headers.get("x-dynamo-expires")).to.equal("2023-11-14T22:14:20.123Z");
    const renewal = await send(request("PATCH", "/v1/kv/b/session?ttl_s=7200"));
    expect([renewal.status, renewal.headers.get("x-dynamo-expires")]).to.deep.equal([
      204,
      "2023-11-14T23:13:20.123Z",
    ]);
    await send(request("PUT", "/v1/kv/b/session?ttl_s=0", [], "for ever"));
    const both = await send(request("GET", "/v1/kv/b/session"));
    expect([both.status, both.headers.get("x-dynamo-expires")]).to.deep.equal([
      300,
      "2023-11-14T23:13:20.123Z",
    ]);
    const { siblings } = JSON.parse(both.body.toString()) as { siblings: { expires?: string }[] };
    expect(siblings.map(({ expires }) => expires)).to.deep.equal(["2023-11-14T23:13:20.123Z", undefined]);
    const missing = await send(request("PATCH", "/v1/kv/b/no-session?ttl_s=60"));
    expect([missing.status, errorCode(missing)]).to.deep.equal([404, "key_not_found"]);
  });

  it("answers HEAD with the head of GET and nothing after it", async () => {
    await send(request("PUT", "/v1/kv/b/head", [], "twelve bytes"));
    const connection = new RawConnection(harness);
    connection.write(request("HEAD", "/v1/kv/b/head"));
    const head = await connection.answer({ bodyless: true });
    expect([head.status, head.headers.get("content-length")]).to.deep.equal([200, "12"]);
    connection.write(request("HEAD", "/v1/kv/b/no-head"));
    expect((await connection.answer({ bodyless: true })).status).to.equal(404);
    connection.write(request("GET", "/v1/kv/b/head"));
    expect((await connection.answer()).body.toString()).to.equal("twelve bytes");
    connection.destroy();
  });

  it("hands the coordinator exactly what the request says", async () => {
    const line = "/v1/kv/%ff%00/a%2Fb?r=1&w=2&pr=1&pw=3&timeout_ms=90000";
    await send(request("PUT", line, ["X-Dynamo-Request-Id: mine"], "v"));
    const { bucket, key, options, requestId, contentType, context } = harness.service.puts.at(-1)!;
    expect([...bucket, ...key]).to.deep.equal([0xff, 0, 0x61, 0x2f, 0x62]);
    expect(options).to.deep.equal({ r: 1, w: 2, pr: 1, pw: 3, timeoutMs: 60_000 });
    expect([requestId, contentType, context.length]).to.deep.equal(["mine", "application/octet-stream", 0]);
    await send(request("DELETE", "/v1/kv/b/k"));
    expect(harness.service.deletes.at(-1)!.context).to.equal(undefined);
  });

  it("puts chunked bodies together, and bodies up to the limit", async () => {
    const head = request("PUT", "/v1/kv/b/chunked", ["Transfer-Encoding: chunked"]);
    expect((await send(`${head}3\r\nabc\r\n4\r\ndefg\r\n0\r\n\r\n`)).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/chunked"))).body.toString()).to.equal("abcdefg");
    const longest = "m".repeat(1024 * 1024);
    expect((await send(request("PUT", "/v1/kv/b/longest", [], longest))).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/longest"))).body.length).to.equal(longest.length);
  });

  it("maps each failure to its status, and says of each 503 whether it may have been applied", async () => {
    const statuses: Record<FailureCode, number> = {
      invalid_context: 400,
      context_mismatch: 400,
      invalid_quorum: 400,
      invalid_ttl: 400,
      too_many_siblings: 409,
      key_collision: 409,
      duplicate_request: 409,
      key_not_found: 404,
      record_too_large: 413,
      no_ring: 503,
      overloaded: 503,
      read_only: 503,
      quorum_unreachable: 503,
      coordinator_lost: 503,
      storage_failed: 503,
    };
    for (const [code, status] of Object.entries(statuses) as [FailureCode, number][]) {
      harness.service.failure = { ...failed(code, "why", true), context: new Uint8Array([1, 2, 3]) };
      const put = await send(request("PUT", "/v1/kv/b/k", [], "v"));
      expect([put.status, errorCode(put)]).to.deep.equal([status, code]);
      expect(put.headers.get("x-dynamo-context")).to.equal("AQID");
      const { error } = JSON.parse(put.body.toString()) as { error: { maybeApplied?: boolean } };
      expect(error.maybeApplied).to.equal(status === 503 ? true : undefined);
      expect(put.headers.has("retry-after")).to.equal(status === 503);
      const get = await send(request("GET", "/v1/kv/b/k"));
      const read = JSON.parse(get.body.toString()) as { error: { maybeApplied?: boolean } };
      expect(read.error.maybeApplied, "a read applies nothing").to.equal(status === 503 ? false : undefined);
    }
  });

  it("answers 500 with maybeApplied, and lives on, when the coordinator breaks its promise", async () => {
    harness.service.gate = Promise.reject(new Error("planted"));
    harness.service.gate.catch(() => {});
    const put = await send(request("PUT", "/v1/kv/b/k", [], "v"));
    harness.service.gate = undefined;
    expect([put.status, errorCode(put)]).to.deep.equal([500, "internal_error"]);
    expect(put.body.toString()).to.include('"maybeApplied":true').and.not.include("planted");
    expect(harness.observed).to.include("failed Error: planted");
    expect((await send(request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    expect(harness.admission.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("serves the routing table, 503 without a ring, 405 for other methods", async () => {
    expect((await send(request("GET", "/v1/ring"))).status).to.equal(503);
    const table = {
      clusterId: "c",
      epoch: 1,
      hash: "00",
      partitions: 8,
      replicas: 1,
      members: [],
      owners: [],
    };
    harness.routingTable = table;
    const answer = await send(request("GET", "/v1/ring"));
    expect(answer.status).to.equal(200);
    expect(JSON.parse(answer.body.toString())).to.deep.equal(table);
    expect(answer.headers.get("cache-control")).to.equal("no-store");
    expect(answer.headers.has("x-powered-by")).to.equal(false);
    const post = await send(request("POST", "/v1/ring"));
    expect([post.status, post.headers.get("allow")]).to.deep.equal([405, "GET, HEAD"]);
    expect((await send(request("GET", "/v1/ring/"))).status).to.equal(404);
  });

  const requestsByKind = {
    get: request("GET", "/v1/kv/b/k"),
    put: request("PUT", "/v1/kv/b/left", [], "value"),
    batch: request(
      "POST",
      "/v1/batch",
      [],
      JSON.stringify({ operations: [{ op: "get", bucket: "b", key: "k" }] }),
    ),
    scan: request("GET", "/v1/kv/b"),
  };
  for (const [kind, text] of Object.entries(requestsByKind))
    it(`closes the connection after a ${kind} once the node has left the ring`, async () => {
      const connection = new RawConnection(harness);
      connection.write(text);
      expect((await connection.answer()).headers.get("connection")).not.to.equal("close");
      harness.hasLeft = true;
      connection.write(text);
      const response = await connection.answer();
      harness.hasLeft = false;
      expect(response.headers.get("connection")).to.equal("close");
      await connection.closed();
    });

  describe("bad input", () => describeBadInput(() => harness));
});
