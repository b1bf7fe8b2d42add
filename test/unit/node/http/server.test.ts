import { expect } from "chai";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import type { RequestErrorCode } from "../../../../node/core/coordinator/types.ts";
import { until } from "../../../support/until.ts";
import { describeBadInput } from "../../../support/api/bad-input-catalog.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import {
  errorCode,
  sendRequest,
  type RawResponse,
  RawConnection,
  request,
} from "../../../support/api/raw-http.ts";

describe("client port", () => {
  const harness = new HttpHarness();
  before(() => harness.start());
  after(() => harness.stop());
  afterEach(() => (harness.service.failure = undefined));

  const send = (data: string): Promise<RawResponse> => sendRequest(harness, data);

  it("stores a value with its content type, and returns it with context, owners and timestamp", async () => {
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

  it("keeps the numbers of an update as they were written, and increments only by an integer", async () => {
    const post = (operation: string) =>
      send(request("POST", "/v1/kv/numbers.doc/k", [], `{"operations":[${operation}]}`));
    const increment = (by: string) => post(`{"op":"increment","path":["n"],"by":${by}}`);
    await post('{"op":"set","path":["price"],"value":[1.0,-0]}');
    for (const by of ["1.5", "1.00000000000000000001", '"1"', "9007199254740992"])
      expect(errorCode(await increment(by)), by).to.equal("invalid_operation");
    await increment("-0");
    expect((await increment("2.0")).body.toString()).to.equal('{"n":2,"price":[1.0,-0]}');
  });

  it("accepts the copy of a document that starts like a response with siblings", async () => {
    const type = "Content-Type: application/vnd.dynamokv.document+json";
    const written = await send(request("PUT", "/v1/kv/copies/k", [type], '{"dynamokv":"siblings"}'));
    expect(written.status).to.equal(204);
  });

  it("lists a bucket's keys, percent-encoded as in a path", async () => {
    const lister = new HttpHarness();
    await lister.start();
    const call = (method: string, path: string, body?: string): Promise<RawResponse> =>
      sendRequest(lister, request(method, path, [], body));
    await call("PUT", "/v1/kv/carts/alice%2Fcart", "v");
    await call("PUT", "/v1/kv/carts/%ff%20%C3%A9", "v");
    await call("PUT", "/v1/kv/carts/gone", "v");
    await call("DELETE", "/v1/kv/carts/gone");
    const list = async (query: string) => {
      const response = await call("GET", `/v1/kv/carts?${query}`);
      expect(response.headers.get("content-type")).to.equal("application/json");
      return JSON.parse(response.body.toString()) as { keys: string[]; progress: number; next: string };
    };
    const first = await list("limit=1&r=3");
    expect(first.keys).to.have.length(1);
    expect(first.progress).to.be.closeTo(Number.parseInt(first.next.slice(0, 8), 16) / 2 ** 32, 0.001);
    const { keys, ...rest } = await list(`after=${first.next}`);
    expect([...first.keys, ...keys]).to.have.members(["alice%2Fcart", "%FF%20%C3%A9"]);
    expect(rest).to.deep.equal({ progress: 1 });
    expect((await list("prefix=alice%2F")).keys).to.deep.equal(["alice%2Fcart"]);
    const [pageRequest, secondRequest] = lister.service.pages;
    expect(pageRequest).to.deep.include({ limit: 1, projection: "keys" });
    expect(pageRequest!.options).to.include({ r: 3 });
    expect(secondRequest).to.include({ limit: 1_000 });
    await lister.stop();
  });

  it("scans records, with or without their values", async () => {
    await send(request("PUT", "/v1/kv/scanned/k?ttl_s=60", ["Content-Type: text/a"], "value"));
    const { headers } = await send(request("GET", "/v1/kv/scanned/k"));
    const scan = async (query: string) => {
      const response = await fetch(`http://${harness.host}:${harness.port}/v1/scan${query}`);
      const { records } = (await response.json()) as { records: { bucket: string }[] };
      return records.filter(({ bucket }) => bucket === "scanned");
    };
    const sibling = {
      contentType: "text/a",
      modified: "2023-11-14T22:13:20.123Z",
      expires: "2023-11-14T22:14:20.123Z",
    };
    const record = {
      bucket: "scanned",
      key: "k",
      context: headers.get("x-dynamo-context"),
      etag: headers.get("etag"),
    };
    const value = Buffer.from("value").toString("base64");
    expect(await scan("")).to.deep.equal([{ ...record, siblings: [{ value, ...sibling }] }]);
    expect(await scan("?values=false&limit=10000")).to.deep.equal([{ ...record, siblings: [sibling] }]);
    await scan("?bucket=carts&segment=15&segments=16&after=".concat("ff".repeat(16)));
    const pageRequest = harness.service.pages.at(-1)!;
    expect(pageRequest).to.deep.include({ segment: { index: 15, of: 16 }, projection: "records" });
    expect(Buffer.from(pageRequest.bucket!).toString()).to.equal("carts");
  });

  it("accepts a cursor at the very start of a segment when segments do not divide the ring evenly", async () => {
    const statusOf = async (segment: number): Promise<number> =>
      (await send(request("GET", `/v1/scan?segment=${segment}&segments=3&after=5555${"00".repeat(14)}`)))
        .status;
    expect([await statusOf(0), await statusOf(1)]).to.deep.equal([400, 200]);
  });

  it("rejects invalid scan and list parameters", async () => {
    const errorFor = async (path: string, method = "GET"): Promise<unknown> =>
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
      "w=2",
    ])
      expect(await errorFor(`/v1/scan?${query}`), query).to.equal("invalid_query");
    expect(await errorFor(`/v1/buckets?after=${token}`), "the cursor of a scan").to.equal("invalid_query");
    expect(await errorFor("/v1/scan?bucket=")).to.equal("invalid_bucket");
    expect(await errorFor("/v1/scan?r=8")).to.equal("invalid_quorum");
    expect(await errorFor("/v1/kv/%zz?limit=5")).to.equal("invalid_bucket");
    expect(await errorFor("/v1/kv/carts?timeout_ms=0")).to.equal("invalid_timeout");
    expect(await errorFor("/v1/kv/carts?limit=10001")).to.equal("invalid_query");
    expect(await errorFor("/v1/kv/carts/"), "an empty key is not a listing").to.equal("invalid_key");
    expect(await errorFor("/v1/kv/carts", "DELETE"), "a bucket cannot be deleted").to.equal("not_found");
    expect(await errorFor("/v1/scan", "PUT")).to.equal("method_not_allowed");
  });

  it("returns two puts with the context none as siblings with one context, which a third put resolves", async () => {
    await send(
      request("PUT", "/v1/kv/b/siblings", ["Content-Type: text/a", "X-Dynamo-Context: none"], "one"),
    );
    await send(
      request("PUT", "/v1/kv/b/siblings", ["Content-Type: text/b", "X-Dynamo-Context: none"], "two"),
    );
    const both = await send(request("GET", "/v1/kv/b/siblings"));
    expect([both.status, both.headers.get("content-type")]).to.deep.equal([300, SIBLINGS_TYPE]);
    const modified = "2023-11-14T22:13:20.123Z";
    const sharedContext = both.headers.get("x-dynamo-context");
    const { message, ...body } = JSON.parse(both.body.toString()) as { message: string };
    expect(message).to.match(/siblings.*PUT.*X-Dynamo-Context/);
    expect(body).to.deep.equal({
      dynamokv: "siblings",
      siblings: [
        { value: Buffer.from("one").toString("base64"), text: "one", contentType: "text/a", modified },
        { value: Buffer.from("two").toString("base64"), text: "two", contentType: "text/b", modified },
      ],
      context: sharedContext,
      etag: both.headers.get("etag"),
      owners: { responded: 2, total: 3 },
    });
    const context = `X-Dynamo-Context: ${sharedContext}`;
    expect((await send(request("PUT", "/v1/kv/b/siblings", [context], "three"))).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/siblings"))).body.toString()).to.equal("three");
  });

  it("returns a context with the 204 and the later 404 of a delete, and none if the key never existed", async () => {
    await send(request("PUT", "/v1/kv/b/gone", [], "v"));
    const deleted = await send(request("DELETE", "/v1/kv/b/gone"));
    expect(deleted.status).to.equal(204);
    expect(deleted.headers.has("x-dynamo-context")).to.equal(true);
    const missing = await send(request("GET", "/v1/kv/b/gone"));
    expect([missing.status, errorCode(missing)]).to.deep.equal([404, "key_not_found"]);
    expect(missing.headers.has("x-dynamo-context")).to.equal(true);
    expect(missing.headers.get("x-dynamo-owners")).to.equal("2/3");
    expect((await send(request("GET", "/v1/kv/b/never-was"))).headers.get("x-dynamo-context")).to.equal(
      "none",
    );
  });

  it("accepts an original write time in modified_ms, and clamps a time in the future", async () => {
    const context = (await send(request("PUT", "/v1/kv/b.lww/old", [], "v"))).headers.get("x-dynamo-context");
    const put = (time: string, headers = [`X-Dynamo-Context: ${context}`]) =>
      send(request("PUT", `/v1/kv/b.lww/old?modified_ms=${time}`, headers, "v"));
    expect((await put("1000", [])).status, "without a context it would replace any value").to.equal(400);
    for (const time of ["1000", "999999999999999"]) await put(time);
    expect(harness.service.puts.slice(-2).map(({ timestampMs }) => timestampMs)).to.deep.equal([
      1_000,
      harness.nowMs,
    ]);
    await put("1000&ttl_from_now=true");
    expect(harness.service.puts.at(-1)).to.include({ timestampMs: 1_000, ttlFromNow: true });
    for (const time of ["", "0", "-1", "1&modified_ms=1"]) expect((await put(time)).status).to.equal(400);
  });

  it("returns the expiry time, which is the earliest among siblings, and renews a value", async () => {
    const written = await send(request("PUT", "/v1/kv/b/session?ttl_s=60&max_age_s=3600", [], "v"));
    expect(written.headers.get("x-dynamo-expires")).to.equal("2023-11-14T22:14:20.123Z");
    const read = await send(request("GET", "/v1/kv/b/session"));
    expect(read.headers.get("x-dynamo-expires")).to.equal("2023-11-14T22:14:20.123Z");
    const renewal = await send(request("PATCH", "/v1/kv/b/session?ttl_s=7200"));
    expect([renewal.status, renewal.headers.get("x-dynamo-expires")]).to.deep.equal([
      204,
      "2023-11-14T23:13:20.123Z",
    ]);
    await send(request("PUT", "/v1/kv/b/session?ttl_s=0", ["X-Dynamo-Context: none"], "forever"));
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

  it("responds to HEAD with the headers of GET and no body", async () => {
    await send(request("PUT", "/v1/kv/b/head", [], "twelve bytes"));
    const connection = new RawConnection(harness);
    connection.write(request("HEAD", "/v1/kv/b/head"));
    const head = await connection.readResponse({ bodyless: true });
    expect([head.status, head.headers.get("content-length")]).to.deep.equal([200, "12"]);
    connection.write(request("HEAD", "/v1/kv/b/no-head"));
    expect((await connection.readResponse({ bodyless: true })).status).to.equal(404);
    connection.write(request("GET", "/v1/kv/b/head"));
    expect((await connection.readResponse()).body.toString()).to.equal("twelve bytes");
    connection.destroy();
  });

  it("passes the request's parameters to the coordinator", async () => {
    const line = "/v1/kv/%ff%00/a%2Fb?r=1&w=2&pr=1&pw=3&timeout_ms=90000";
    await send(request("PUT", line, ["X-Dynamo-Request-Id: mine"], "v"));
    const { bucket, key, options, requestId, contentType, context } = harness.service.puts.at(-1)!;
    expect([...bucket, ...key]).to.deep.equal([0xff, 0, 0x61, 0x2f, 0x62]);
    expect(options).to.deep.equal({ r: 1, w: 2, pr: 1, pw: 3, timeoutMs: 60_000 });
    expect([requestId, contentType, context]).to.deep.equal(["mine", "application/octet-stream", undefined]);
    await send(request("DELETE", "/v1/kv/b/k"));
    expect(harness.service.deletes.at(-1)!.context).to.equal(undefined);
  });

  it("reassembles chunked bodies, and accepts bodies up to the limit", async () => {
    const head = request("PUT", "/v1/kv/b/chunked", ["Transfer-Encoding: chunked"]);
    expect((await send(`${head}3\r\nabc\r\n4\r\ndefg\r\n0\r\n\r\n`)).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/chunked"))).body.toString()).to.equal("abcdefg");
    const longest = "m".repeat(1024 * 1024);
    expect((await send(request("PUT", "/v1/kv/b/longest", [], longest))).status).to.equal(204);
    expect((await send(request("GET", "/v1/kv/b/longest"))).body.length).to.equal(longest.length);
  });

  it("maps each error to its status, and includes maybeApplied in every 503 and whenever it is true", async () => {
    const statuses: Record<RequestErrorCode, number> = {
      invalid_context: 400,
      context_mismatch: 400,
      invalid_quorum: 400,
      invalid_ttl: 400,
      precondition_failed: 412,
      too_many_siblings: 409,
      key_collision: 409,
      key_lost: 409,
      wrong_bucket_kind: 400,
      not_renewable: 409,
      outcome_unknown: 409,
      stamp_refused: 409,
      wrong_type: 409,
      out_of_range: 409,
      quota_exceeded: 403,
      forbidden: 403,
      key_not_found: 404,
      record_too_large: 413,
      invalid_query: 400,
      changes_not_enabled: 409,
      cursor_expired: 410,
      no_ring: 503,
      overloaded: 503,
      read_only: 503,
      quorum_unreachable: 503,
      coordinator_lost: 503,
      storage_failed: 503,
    };
    for (const [code, status] of Object.entries(statuses) as [RequestErrorCode, number][]) {
      harness.service.failure = { ...failed(code, "why", true), context: new Uint8Array([1, 2, 3]) };
      const put = await send(request("PUT", "/v1/kv/b/k", [], "v"));
      expect([put.status, errorCode(put)]).to.deep.equal([status, code]);
      expect(put.headers.get("x-dynamo-context")).to.equal("AQID");
      const { error } = JSON.parse(put.body.toString()) as { error: { maybeApplied?: boolean } };
      expect(error.maybeApplied).to.equal(true);
      expect(put.headers.has("retry-after")).to.equal(status === 503);
      const get = await send(request("GET", "/v1/kv/b/k"));
      const read = JSON.parse(get.body.toString()) as { error: { maybeApplied?: boolean } };
      const isStated = status === 503 || code === "outcome_unknown" || code === "stamp_refused";
      expect(read.error.maybeApplied, "a read applies nothing").to.equal(isStated ? false : undefined);
    }
  });

  it("returns 500 with maybeApplied and keeps serving if the coordinator throws", async () => {
    harness.service.gate = Promise.reject(new Error("injected"));
    harness.service.gate.catch(() => {});
    const put = await send(request("PUT", "/v1/kv/b/k", [], "v"));
    harness.service.gate = undefined;
    expect([put.status, errorCode(put)]).to.deep.equal([500, "internal_error"]);
    expect(put.body.toString()).to.include('"maybeApplied":true').and.not.include("injected");
    expect(harness.observed).to.include("failed Error: injected");
    expect((await send(request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    await until(
      () => harness.admission.load().requests === 0 && harness.admission.load().inflightBytes === 0,
    );
  });

  it("serves the routing table, with 503 if there is no ring and 405 for other methods", async () => {
    expect((await send(request("GET", "/v1/ring"))).status).to.equal(503);
    const table = {
      clusterId: "c",
      epoch: 1,
      hash: "00",
      partitions: 8,
      replicas: 1,
      zone: "",
      members: [],
      owners: [],
    };
    harness.routingTable = table;
    const response = await send(request("GET", "/v1/ring"));
    expect(response.status).to.equal(200);
    expect(JSON.parse(response.body.toString())).to.deep.equal(table);
    expect(response.headers.get("cache-control")).to.equal("no-store");
    expect(response.headers.has("x-powered-by")).to.equal(false);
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
      expect((await connection.readResponse()).headers.get("connection")).not.to.equal("close");
      harness.isWithdrawn = true;
      connection.write(text);
      const response = await connection.readResponse();
      harness.isWithdrawn = false;
      expect(response.headers.get("connection")).to.equal("close");
      await connection.closed();
    });

  it("sheds an idle connection while others are busy, and lets those finish", async () => {
    const [idle, watching, uploading] = [
      new RawConnection(harness),
      new RawConnection(harness),
      new RawConnection(harness),
    ];
    for (const connection of [idle, watching]) {
      connection.write(request("GET", "/v1/kv/b/shed"));
      await connection.readResponse();
    }
    const put = request("PUT", "/v1/kv/b/shed", [], "value");
    await send(put);
    const etag = (await send(request("GET", "/v1/kv/b/shed"))).headers.get("etag")!;
    watching.write(request("GET", "/v1/kv/b/shed?wait_ms=60000", [`If-None-Match: ${etag}`]));
    uploading.write(put.slice(0, -1));
    await send(request("GET", "/v1/kv/b/shed"));
    harness.server.shedConnections();
    idle.write(request("GET", "/v1/time", ["Connection: close"]));
    await idle.closed();
    expect(idle.unread).to.equal("");
    expect((await watching.readResponse({ bodyless: true })).status).to.equal(304);
    uploading.write(put.slice(-1));
    expect((await uploading.readResponse()).status).to.equal(204);
  });

  describe("invalid input", () => describeBadInput(() => harness));
});
