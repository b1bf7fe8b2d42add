import { expect } from "chai";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import {
  errorCode,
  sendRequest,
  RawConnection,
  type RawResponse,
  request,
} from "../../../support/api/raw-http.ts";

interface Result {
  readonly status: number;
  readonly context?: string;
  readonly siblings?: readonly { readonly value: string; readonly text?: string }[];
  readonly error?: { readonly code: string; readonly maybeApplied?: boolean };
}

describe("POST /v1/batch", () => {
  const clock = new FakeClock();
  let harness: HttpHarness;
  beforeEach(async () => {
    harness = new HttpHarness({ maxValueBytes: 6 * 1024 * 1024 });
    await harness.start();
  });
  afterEach(() => harness.stop());

  const post = (operations: unknown, headers: string[] = [], target = "/v1/batch"): Promise<RawResponse> =>
    sendRequest(harness, request("POST", target, headers, JSON.stringify({ operations })));

  async function runBatch(operations: readonly unknown[], headers?: string[]): Promise<readonly Result[]> {
    const response = await post(operations, headers);
    expect(response.status, response.body.toString()).to.equal(200);
    return (JSON.parse(response.body.toString()) as { results: readonly Result[] }).results;
  }

  const base64 = (text: string): string => Buffer.from(text).toString("base64");
  const at = (key: string) => ({ bucket: "b", key });

  it("does not count the upload of the body against the timeout", async () => {
    const text = request(
      "POST",
      "/v1/batch",
      [],
      JSON.stringify({ operations: [{ op: "get", ...at("k") }] }),
    );
    const connection = new RawConnection(harness);
    connection.write(text.slice(0, -1));
    await until(() => harness.admission.load().inflightBytes > 0);
    clock.skip(20_000);
    connection.write(text.slice(-1));
    const { results } = JSON.parse((await connection.readResponse()).body.toString()) as {
      results: Result[];
    };
    connection.destroy();
    expect(results.map(({ status }) => status)).to.deep.equal([200]);
  });

  it("rejects a body with far more JSON elements than its operations could have", async () => {
    const fields = Object.fromEntries(Array.from({ length: 5_000 }, (_, i) => [i, 0]));
    const nested: unknown = JSON.parse("[".repeat(3_300) + "]".repeat(3_300));
    for (const more of [fields, nested, Array.from({ length: 5_000 }, () => ({}))])
      expect(errorCode(await post([{ op: "get", ...at('"\\'), more }]))).to.equal("invalid_batch");
    const jsonLikeString = {
      op: "put",
      value: "",
      contentType: '"[{,'.repeat(60),
      ttlSeconds: 9,
      maxAgeSeconds: 9,
    };
    const full = await runBatch(
      Array.from({ length: 100 }, (_, i) => ({ ...jsonLikeString, ...at(`k${i}`) })),
    );
    expect(new Set(full.map(({ status }) => status))).to.deep.equal(new Set([204]));
  });

  it("returns each operation's result as for a single request, in order", async () => {
    const [milk, bread] = await runBatch([
      { op: "put", ...at("milk"), value: base64("1"), contentType: "text/plain" },
      { op: "put", ...at("br%65ad%2F"), value: base64("2"), ttlSeconds: 60 },
    ]);
    expect([milk!.status, bread!.status]).to.deep.equal([204, 204]);
    expect(harness.service.puts.map(({ timeToLive }) => timeToLive?.ttlMs)).to.deep.equal([
      undefined,
      60_000,
    ]);
    const results = await runBatch(
      [
        { op: "get", ...at("none") },
        { op: "get", ...at("bread%2F") },
        { op: "put", ...at("milk"), value: base64("3"), context: milk!.context },
        { op: "delete", ...at("gone") },
        { op: "renew", ...at("never"), ttlSeconds: 60 },
      ],
      ["Accept: application/vnd.dynamokv.siblings+json"],
    );
    expect(results.map(({ status }) => status)).to.deep.equal([200, 200, 204, 204, 404]);
    expect(results[0]).to.deep.include({ siblings: [], context: "none" });
    expect(results[1]!.siblings).to.have.length(1);
    expect(results[1]!.siblings![0]).to.include({ value: base64("2"), text: "2" });
    expect(results[4]!.error!.code).to.equal("key_not_found");
    const [read] = await runBatch([{ op: "get", ...at("milk") }]);
    expect(read!.siblings!.map(({ value }) => value)).to.deep.equal([base64("3")]);
  });

  it("returns no context for a document, and puts one with ifNew only once", async () => {
    const name = { bucket: "b.doc", key: "k" };
    const put = { op: "put", ...name, value: base64("1"), contentType: "application/json", ifNew: true };
    const results = [];
    for (const operation of [put, put, { op: "get", ...name }, { op: "delete", ...name, context: "none" }])
      results.push(...(await runBatch([operation])));
    expect(results.map(({ status, error }) => error?.code ?? status)).to.deep.equal([
      204,
      "precondition_failed",
      200,
      "wrong_bucket_kind",
    ]);
    for (const result of results) expect(result).to.not.have.property("context");
  });

  it("rejects a request that any web page could make a browser send", async () => {
    const put = [{ op: "put", ...at("k"), value: "" }];
    const origin = "Origin: https://evil.example";
    for (const type of [[], ["Content-Type: text/plain"], ["Content-Type: text/plain; application/json"]])
      expect(errorCode(await post(put, [origin, ...type]))).to.equal("forbidden");
    expect(harness.service.puts).to.have.length(0);
    await runBatch(put, [origin, "Content-Type: application/json; charset=utf-8"]);
  });

  it("rejects the entire batch if it is not UTF-8", async () => {
    // The harness sends one byte per character.
    const response = await post([{ op: "get", ...at("ä") }]);
    expect(errorCode(response)).to.equal("invalid_batch");
    expect(response.body.toString()).to.include("UTF-8");
  });

  it("rejects a copied value whose times or request ID are invalid", async () => {
    const put = { op: "put", ...at("k"), value: "" };
    const [early, late] = ["2030-01-01T00:00:00.000Z", "2031-01-01T00:00:00.000Z"];
    const results = await runBatch([
      { ...put, expires: "tomorrow" },
      { ...put, expires: "+010000-01-01T00:00:00.000Z" },
      { ...put, modified: early },
      { ...put, requestId: "a b" },
      { ...put, expires: early, ttlSeconds: 1 },
      { ...put, expires: late, renewableUntil: early },
      { ...put, renewableUntil: late },
    ]);
    const [operation, ttl] = ["invalid_operation", "invalid_ttl"];
    expect(results.map(({ error }) => error?.code)).to.deep.equal([
      operation,
      operation,
      operation,
      operation,
      ttl,
      ttl,
      ttl,
    ]);
  });

  it("fails only the operation that is invalid", async () => {
    const put = { op: "put", ...at("k"), value: "" };
    const results = await runBatch([
      { op: "get", ...at("good") },
      "get",
      { op: "list", ...at("a") },
      { ...put, key: "" },
      { ...put, key: "a/b" },
      { ...put, value: "a" },
      { ...put, value: "a*b=" },
      { ...put, value: base64(`{"dynamokv":"siblings"}`) },
      { ...put, context: "?" },
      { ...put, context: "" },
      { op: "delete", ...at("k"), context: "" },
      { ...put, ttlSecond: 1 },
      { ...put, ttlSeconds: 0.5 },
      { ...put, contentType: "text/\n" },
      { op: "renew", ...at("k") },
    ]);
    expect(results.map(({ status, error }) => error?.code ?? status)).to.deep.equal([
      200,
      "invalid_operation",
      "invalid_operation",
      "invalid_key",
      "invalid_operation",
      "invalid_operation",
      "invalid_operation",
      "unmerged_siblings",
      "invalid_context",
      "invalid_context",
      "invalid_context",
      "invalid_operation",
      "invalid_ttl",
      "invalid_content_type",
      "invalid_ttl",
    ]);
    expect(harness.service.puts).to.have.length(0);
  });

  it("runs nothing if two operations have the same key, or if there are too many", async () => {
    const put = { op: "put", ...at("a"), value: "" };
    expect(errorCode(await post([put, { op: "get", ...at("%61") }]))).to.equal("duplicate_key");
    const many = Array.from({ length: 101 }, (_, i) => ({ ...put, key: String(i) }));
    for (const operations of [many, [], "x"])
      expect(errorCode(await post(operations))).to.equal("invalid_batch");
    expect(errorCode(await post([put], [], "/v1/batch?ttl_s=5"))).to.equal("invalid_ttl");
    expect(errorCode(await post([put], [], "/v1/batch?wait_ms=5"))).to.equal("invalid_query");
    expect(errorCode(await post([put], [`X-Dynamo-Request-Id: ${"i".repeat(62)}`]))).to.equal(
      "invalid_request_id",
    );
    expect((await sendRequest(harness, request("GET", "/v1/batch"))).headers.get("allow")).to.equal("POST");
    const length = 8 * 1024 * 1024 + 1;
    const long = `POST /v1/batch HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${length}\r\n\r\n`;
    expect(errorCode(await sendRequest(harness, long))).to.equal("batch_too_large");
    expect(harness.service.puts).to.have.length(0);
  });

  it("gives each write a request ID that is stable when the batch is retried", async () => {
    const puts = ["x", "y"].map((key) => ({ op: "put", ...at(key), value: "" }));
    await runBatch(puts, ["X-Dynamo-Request-Id: once"]);
    await runBatch(puts, ["X-Dynamo-Request-Id: once", "X-Dynamo-Attempt: 2"]);
    expect(harness.service.puts.map(({ requestId, attempt }) => [requestId, attempt])).to.deep.equal([
      ["once.0", 1],
      ["once.1", 1],
      ["once.0", 2],
      ["once.1", 2],
    ]);
  });

  it("runs all operations concurrently, and reports each failure separately", async () => {
    let open!: () => void;
    harness.service.gate = new Promise((resolve) => (open = resolve));
    const pendingResults = runBatch(Array.from({ length: 20 }, (_, i) => ({ op: "get", ...at(String(i)) })));
    while (harness.service.gets.length < 20) await new Promise(setImmediate);
    expect(harness.admission.load().requests).to.equal(20);
    harness.service.failure = failed("key_lost", "no copy");
    open();
    const results = await pendingResults;
    expect(results.map(({ error }) => error)).to.deep.equal(
      results.map(() => ({ code: "key_lost", message: "no copy" })),
    );
    expect([harness.admission.load().requests, harness.admission.load().inflightBytes]).to.deep.equal([0, 0]);
  });

  it("fails as a whole only if the node could serve no operation, and has applied none", async () => {
    const puts = ["one", "two"].map((key) => ({ op: "put", ...at(key), value: "" }));
    const unreachable = failed("quorum_unreachable", "1 of 2");
    const statusIf = async (second: typeof unreachable | undefined): Promise<number> => {
      harness.service.failure = (_, { key }) =>
        Buffer.from(key!).toString() === "one" ? unreachable : second;
      return (await post(puts)).status;
    };
    expect(await statusIf(unreachable)).to.equal(503);
    for (const second of [undefined, { ...unreachable, maybeApplied: true }, failed("overloaded", "busy")])
      expect(await statusIf(second)).to.equal(200);
  });

  it("omits values beyond 8 MiB, which a later batch can read", async () => {
    const value = base64("v".repeat(5 * 1024 * 1024));
    // The timeout includes the upload, for which the default is too short on a busy machine.
    for (const key of ["one", "two"]) {
      const put = await post([{ op: "put", ...at(key), value }], [], "/v1/batch?timeout_ms=30000");
      expect(put.body.toString()).to.include('"status":204');
    }
    // A response of this size uses chunked encoding.
    const get = async (...keys: string[]): Promise<readonly Result[]> => {
      const body = JSON.stringify({ operations: keys.map((key) => ({ op: "get", ...at(key) })) });
      const response = await fetch(`http://${harness.host}:${harness.port}/v1/batch`, {
        method: "POST",
        body,
      });
      return ((await response.json()) as { results: readonly Result[] }).results;
    };
    // The gets run concurrently, so either may be omitted.
    const results = await get("one", "two");
    const omitted = results.findIndex(({ error }) => error?.code === "response_too_large");
    expect(omitted).to.be.oneOf([0, 1]);
    expect(results[1 - omitted]!.siblings![0]!.value === value).to.equal(true);
    expect((await get(omitted === 0 ? "one" : "two"))[0]!.siblings![0]!.value === value).to.equal(true);
  });
});
