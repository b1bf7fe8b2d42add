import { expect } from "chai";
import {
  errorCode,
  sendRequest,
  type RawResponse,
  RawConnection,
  type RawTarget,
  request,
} from "./raw-http.ts";

/**
 * A catalog of invalid input, sent over raw sockets. Each test sends what a broken or hostile client might
 * send and checks the response, after which the node must still be serving. The tests are black-box, so they
 * run against both an in-process server and a real node. Slow clients are tested by the callers, because they
 * need different limits.
 */

const KEY_PREFIX = "/v1/kv/bad-input/";
const MAX_VALUE_BYTES = 1024 * 1024;

/** A real node refuses a client that half-closes just after a stall, which a busy machine can cause at any time. */
export function describeBadInput(target: () => RawTarget, { detectsStalls = false } = {}): void {
  const send = (data: string | Uint8Array): Promise<RawResponse> => sendRequest(target(), data);

  async function expectRejected(data: string | Uint8Array, status: number, code?: string): Promise<void> {
    const response = await send(data);
    expect(response.status, response.body.toString("latin1")).to.equal(status);
    expect(response.headers.get("content-type")).to.equal("application/json");
    expect(response.headers.get("cache-control")).to.equal("no-store");
    const parsed = JSON.parse(response.body.toString("utf8")) as { error: Record<string, unknown> };
    expect(parsed.error).to.include.keys("code", "message", "requestId");
    expect(response.headers.get("x-dynamo-request-id")).to.equal(parsed.error["requestId"]);
    if (code !== undefined) expect(parsed.error["code"]).to.equal(code);
  }

  afterEach("the node is still serving", async () => {
    expect((await send(request("PUT", `${KEY_PREFIX}alive`, [], "x"))).status).to.equal(204);
    expect((await send(request("GET", `${KEY_PREFIX}alive`))).status).to.equal(200);
  });

  describeTargets(send, expectRejected);
  describeBodies(target, send, expectRejected);
  describeFraming(target, expectRejected);
  describeCodings(target, expectRejected);
  describeConnections(target, send, detectsStalls);
  describeHeaderLimits(send, expectRejected);
  describeHeaders(send, expectRejected);
  describeContexts(send, expectRejected);
  describeUpdates(expectRejected);
}

type Send = (data: string | Uint8Array) => Promise<RawResponse>;
type ExpectRejected = (data: string | Uint8Array, status: number, code?: string) => Promise<void>;

function describeUpdates(expectRejected: ExpectRejected): void {
  const post = (body: string, headers: string[] = []): string =>
    request("POST", "/v1/kv/bad-input.doc/k", headers, body);

  it("rejects an update whose operations are malformed or overlap", async () => {
    const increment = { op: "increment", path: ["a"] };
    const lists = [
      [],
      Array.from({ length: 101 }, (_, i) => ({ op: "increment", path: [String(i)] })),
      [null],
      [{ op: "constructor", path: [] }],
      [{ op: "remove" }],
      [{ op: "remove", path: ["a"], member: ["x"] }],
      [{ op: "remove", path: ["a"] }],
      [{ op: "unset", path: ["a"], members: ["x"] }],
      [{ op: "unset", path: null }],
      [{ op: "add", path: [], members: [1] }],
      [{ op: "add", path: [], members: ["\ud800"] }],
      [{ op: "set", path: ["a"] }],
      [{ op: "set", path: "abcdefghi".split(""), value: 1 }],
      [
        {
          op: "set",
          path: "abcdefgh".split(""),
          value: JSON.parse("[".repeat(60) + "]".repeat(60)) as unknown,
        },
      ],
      ...[1.5, "1", null, 2 ** 53].map((by) => [{ ...increment, by }]),
      [increment, increment],
      [increment, { op: "unset", path: [] }],
      [{ op: "add", path: [], members: ["a"] }, increment],
      ["add", "remove"].map((op) => ({ op, path: [], members: [op, "a"] })),
    ];
    const bodies = ["", "{", '["a"]', ...lists.map((operations) => JSON.stringify({ operations }))];
    for (const body of bodies) await expectRejected(post(body), 400, "invalid_operation");
  });

  it("rejects an update that a page of another site could have sent", async () => {
    const headers = ["Origin: https://evil.example", "Content-Type: text/plain"];
    await expectRejected(post('{"operations":[{"op":"unset","path":[]}]}', headers), 403, "forbidden");
  });
}

function describeTargets(send: Send, expectRejected: ExpectRejected): void {
  const expectRoundTrip = async (key: string, value: string): Promise<void> => {
    const found = await send(request("GET", KEY_PREFIX + key));
    const context = found.headers.get("x-dynamo-context");
    const contextHeaders = context === undefined ? [] : [`X-Dynamo-Context: ${context}`];
    expect((await send(request("PUT", KEY_PREFIX + key, contextHeaders, value))).status).to.equal(204);
    expect((await send(request("GET", KEY_PREFIX + key))).body.toString("latin1")).to.equal(value);
  };

  it("returns 400 invalid_key for a malformed escape", async () => {
    for (const key of ["%zz", "%", "a%2", "%%41"])
      await expectRejected(request("GET", KEY_PREFIX + key), 400, "invalid_key");
    await expectRejected(request("GET", "/v1/kv/%zz/k"), 400, "invalid_bucket");
  });

  it("accepts escapes that are not UTF-8 as distinct keys", async () => {
    const keys = ["%ff", "%c0%af", "%ed%a0%80", "%C3%28"];
    for (const key of keys) await expectRoundTrip(key, `value of ${key}`);
    for (const key of keys)
      expect((await send(request("GET", KEY_PREFIX + key))).body.toString()).to.equal(`value of ${key}`);
  });

  it("returns 400 for raw non-ASCII bytes in the target", async () => {
    await expectRejected(request("GET", `${KEY_PREFIX}caf\u00c3\u00a9`), 400);
  });

  it("accepts NUL as a significant byte of a key", async () => {
    await expectRoundTrip("nul%00", "with");
    await expectRoundTrip("nul", "without");
    expect((await send(request("GET", `${KEY_PREFIX}nul%00`))).body.toString()).to.equal("with");
  });

  it("treats dots and escaped slashes as opaque", async () => {
    for (const key of ["%2e%2e%2fx", "..", ".", "a%2Fb", "..%2f..%2fetc%2fpasswd"])
      await expectRoundTrip(key, key);
    expect((await send(request("GET", `${KEY_PREFIX}x`))).status).to.equal(404);
  });

  it("rejects empty names, extra slashes and variant spellings of the path", async () => {
    await expectRejected(request("GET", "/v1/kv//x"), 400, "invalid_bucket");
    await expectRejected(request("GET", "/v1/kv/x/"), 400, "invalid_key");
    for (const path of [
      "/v1/kv/x/y/",
      "/v1/kv/x/y/z",
      "/V1/kv/x/y",
      "/v1/KV/x/y",
      "/kv/x/y",
      "//v1/kv/x/y",
    ]) {
      await expectRejected(request("GET", path), 404, "not_found");
    }
  });

  it("returns 400 for a key over 1 KiB or a bucket over 255 bytes, and 431 for headers over 24 KiB", async () => {
    await expectRoundTrip("k".repeat(1024), "longest");
    await expectRoundTrip("%01".repeat(1024), "longest, escaped");
    await expectRejected(request("GET", KEY_PREFIX + "k".repeat(1025)), 400, "invalid_key");
    await expectRejected(request("GET", KEY_PREFIX + "%6b".repeat(1025)), 400, "invalid_key");
    await expectRejected(request("GET", `/v1/kv/${"b".repeat(256)}/k`), 400, "invalid_bucket");
    await expectRejected(request("GET", KEY_PREFIX + "k".repeat(107_000)), 431);
  });

  it("returns 400 for an absolute-form target on another host, and for *", async () => {
    await expectRejected(request("GET", `http://elsewhere${KEY_PREFIX}k`), 400, "invalid_target");
    await expectRejected(request("OPTIONS", "*"), 400, "invalid_target");
  });

  it("returns 405 with Allow for other methods, and 400 for other protocols", async () => {
    for (const method of ["OPTIONS", "TRACE", "PROPFIND"]) {
      await expectRejected(request(method, `${KEY_PREFIX}k`), 405, "method_not_allowed");
    }
    const response = await send(request("OPTIONS", `${KEY_PREFIX}k`));
    expect(response.headers.get("allow")).to.equal("GET, HEAD, PUT, POST, PATCH, DELETE");
    await expectRejected(request("CONNECT", "elsewhere:443"), 405);
    await expectRejected(request("FOO", `${KEY_PREFIX}k`), 400);
    await expectRejected(
      request("GET", `${KEY_PREFIX}k`, ["Connection: Upgrade", "Upgrade: websocket"]),
      400,
      "invalid_request",
    );
  });

  it("returns 404 for admin paths", async () => {
    for (const path of ["/admin/v1/status", "/admin/v1/ring", "/metrics", "/livez", "/readyz", "/"]) {
      await expectRejected(request("GET", path), 404, "not_found");
    }
    await expectRejected(
      request("POST", "/admin/v1/ring/bootstrap", ["Content-Type: application/json"], "{}"),
      404,
      "not_found",
    );
  });

  it("returns 400 for invalid quorums, TTLs and timeouts", async () => {
    for (const value of [
      "0",
      "-1",
      "1.5",
      "1e9",
      "NaN",
      "",
      "2x",
      "+2",
      "%2532",
      "8",
      "99999999999999999999",
    ]) {
      for (const name of ["r", "w", "pr", "pw"]) {
        if (name === "pr" && value === "0") continue;
        await expectRejected(request("GET", `${KEY_PREFIX}k?${name}=${value}`), 400, "invalid_quorum");
      }
    }
    for (const query of ["ttl_s=-1", "ttl_s=1.5", "ttl_s=315360001", "ttl_s=5&ttl_s=5", "max_age_s="])
      await expectRejected(request("PUT", `${KEY_PREFIX}k?${query}`, [], "v"), 400, "invalid_ttl");
    for (const query of ["max_age_s=60", "ttl_s=0&max_age_s=60", "ttl_s=60&max_age_s=59"])
      await expectRejected(request("PUT", `${KEY_PREFIX}k?${query}`, [], "v"), 400, "invalid_ttl");
    for (const query of [
      "expires_ms=0",
      "expires_ms=1000000000000",
      "expires_ms=999999999999999",
      "expires_ms=5&ttl_s=5",
      "expires_ms=5&max_age_s=0",
      "renewable_until_ms=5",
      "ttl_s=5&max_age_s=0&renewable_until_ms=5",
    ])
      await expectRejected(request("PUT", `${KEY_PREFIX}k?${query}`, [], "v"), 400, "invalid_ttl");
    for (const query of ["", "?ttl_s=0", "?ttl_s=5&max_age_s=9", "?ttl_s=5&expires_ms=9"])
      await expectRejected(request("PATCH", `${KEY_PREFIX}k${query}`), 400, "invalid_ttl");
    await expectRejected(request("GET", `${KEY_PREFIX}k?r=2&r=2`), 400, "invalid_quorum");
    await expectRejected(request("GET", `${KEY_PREFIX}k?r=7`), 400, "invalid_quorum");
    await expectRejected(request("PUT", `${KEY_PREFIX}k?w=7`, [], "v"), 400, "invalid_quorum");
    for (const value of ["0", "-1", "1.5", "1e12", "", "forever"]) {
      await expectRejected(request("GET", `${KEY_PREFIX}k?timeout_ms=${value}`), 400, "invalid_timeout");
    }
    for (const query of ["R=1", "rr=1", "x", "=", "r=1;w=1".replace("r=1;", "z;")]) {
      await expectRejected(request("GET", `${KEY_PREFIX}k?${query}`), 400, "invalid_query");
    }
    for (const value of ["0", "-1", "60001", "1.5", "", "1&wait_ms=1"]) {
      const watch = request("GET", `${KEY_PREFIX}k?wait_ms=${value}`, ['If-None-Match: W/"none"']);
      await expectRejected(watch, 400, "invalid_query");
    }
    for (const headers of [[], ["If-None-Match: "], ["If-None-Match: none"]])
      await expectRejected(request("GET", `${KEY_PREFIX}k?wait_ms=1`, headers), 400, "invalid_query");
    await expectRejected(request("DELETE", `${KEY_PREFIX}k?wait_ms=1`), 400, "invalid_query");
    await expectRejected(request("GET", "/v1/scan?wait_ms=1"), 400, "invalid_query");
    expect((await send(request("GET", `${KEY_PREFIX}k?r=1&timeout_ms=1000000000000`))).status).to.be.oneOf([
      200, 300, 404,
    ]);
  });
}

function describeHeaders(send: Send, expectRejected: ExpectRejected): void {
  it("stores a Content-Type verbatim within limits, and serves values with nosniff", async () => {
    const odd = 'not a type; at all="<b>"';
    const name = `${KEY_PREFIX}typed-${Date.now()}`;
    expect((await send(request("PUT", name, [`Content-Type: ${odd}`], "<script>"))).status).to.equal(204);
    const response = await send(request("GET", name));
    expect(response.headers.get("content-type")).to.equal(odd);
    expect(response.headers.get("x-content-type-options")).to.equal("nosniff");
    expect(response.headers.get("content-security-policy")).to.equal("sandbox");
    expect(response.headers.get("cross-origin-resource-policy")).to.equal("same-origin");
    const untyped = `${KEY_PREFIX}untyped-${Date.now()}`;
    expect((await send(request("PUT", untyped, [], "v"))).status).to.equal(204);
    expect((await send(request("GET", untyped))).headers.get("content-type")).to.equal(
      "application/octet-stream",
    );
    const put = (type: string): string => request("PUT", `${KEY_PREFIX}k`, [`Content-Type: ${type}`], "v");
    await expectRejected(put("t".repeat(256)), 400, "invalid_content_type");
    await expectRejected(put("text/pl\u00e4in"), 400, "invalid_content_type");
  });

  it("rejects the conditions that it cannot check instead of ignoring them", async () => {
    const [key, range] = [`${KEY_PREFIX}conditional`, "/v1/items/bad-input/conditional"];
    const [match, absent, context] = ['If-Match: W/"none"', "If-None-Match: *", "X-Dynamo-Context: none"];
    const requests: (readonly [method: string, target: string, ...headers: string[]])[] = [
      ["PUT", key, match, absent],
      ["PUT", key, 'If-None-Match: "x"'],
      ["PUT", key, "If-Match:"],
      ["PUT", key, "If-Match: none"],
      ["PUT", key, match, "If-Match: *"],
      ["PUT", key, `If-Match: ${Array(17).fill('"none"').join()}`],
      ["PUT", key, "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:00 GMT"],
      ["PUT", key, absent, context],
      ["POST", key, absent, context],
      ["DELETE", key, match, context],
      ["DELETE", key, absent],
      ["PUT", `${key}?modified_ms=1`, absent],
      ...["r", "w", "pr", "pw", "wait_ms"].flatMap((name) => [
        ["PUT", `${key}?${name}=1`, absent] as const,
        ["GET", `${key}?${name}=1&consistent=true`] as const,
      ]),
      ...[match, absent].flatMap((header) => [
        ["GET", key, header] as const,
        ["PATCH", `${key}?ttl_s=60`, header] as const,
        ["GET", range, header] as const,
        ["DELETE", `${range}?all=true`, header] as const,
        ["GET", "/v1/scan", header] as const,
        ["POST", "/v1/batch", header] as const,
      ]),
      ["GET", key, 'If-None-Match: "x"', absent],
      ...["PUT", "POST", "PATCH", "DELETE"].map((method) => [method, `${key}?consistent=true`] as const),
      ...[range, "/v1/scan", "/v1/kv/bad-input"].map((path) => ["GET", `${path}?consistent=true`] as const),
      ["POST", "/v1/batch?consistent=true"],
    ];
    for (const [method, path, ...headers] of requests) {
      const body = method === "PUT" || method === "POST" ? "v" : undefined;
      const response = await send(request(method, path, headers, body));
      const name = [method, path, ...headers].join(" ");
      expect([response.status, errorCode(response)], name).to.deep.equal([400, "precondition_unsupported"]);
    }
    const operations = [{ op: "put", bucket: "bad-input", key: "conditional", value: "", ifAbsent: true }];
    const batch = await send(request("POST", "/v1/batch", [], JSON.stringify({ operations })));
    expect(batch.body.toString()).to.include("precondition_unsupported");
    await expectRejected(
      request("POST", "/v1/batch", [], JSON.stringify({ operations, atomic: true })),
      400,
      "invalid_batch",
    );
    expect((await send(request("GET", key))).status).to.equal(404);
  });

  it("rejects Content-Encoding and Content-Range, which would not be stored", async () => {
    await expectRejected(
      request("PUT", `${KEY_PREFIX}k`, ["Content-Encoding: gzip"], "v"),
      415,
      "encoding_unsupported",
    );
    await expectRejected(
      request("PUT", `${KEY_PREFIX}k`, ["Content-Range: bytes 0-0/2"], "v"),
      400,
      "invalid_request",
    );
  });

  it("echoes a request ID of 1 to 64 printable characters, and generates one if there is none", async () => {
    const id = "!~id".padEnd(64, "x");
    const response = await send(request("GET", `${KEY_PREFIX}k`, [`X-Dynamo-Request-Id: ${id}`]));
    expect(response.headers.get("x-dynamo-request-id")).to.equal(id);
    expect((await send(request("GET", `${KEY_PREFIX}k`))).headers.get("x-dynamo-request-id")).to.match(
      /^[0-9a-f-]{36}$/,
    );
    for (const bad of ["", "x".repeat(65), "a b", "caf\u00e9", "a\tb"]) {
      await expectRejected(
        request("GET", `${KEY_PREFIX}k`, [`X-Dynamo-Request-Id: ${bad}`]),
        400,
        "invalid_request_id",
      );
      await expectRejected(
        request("GET", "/v1/ring", [`X-Dynamo-Request-Id: ${bad}`]),
        400,
        "invalid_request_id",
      );
    }
    const twice = ["X-Dynamo-Request-Id: a", "X-Dynamo-Request-Id: b"];
    await expectRejected(request("GET", `${KEY_PREFIX}k`, twice), 400, "invalid_request_id");
  });

  it("rejects a header of its own that it would ignore", async () => {
    for (const header of ["X-Dynamo-Contxt: none", "X-DynamoKV-Context: none", "X-Dynamo-Expires: 60"])
      await expectRejected(request("PUT", `${KEY_PREFIX}k`, [header], "v"), 400, "invalid_request");
    const batch = JSON.stringify({ operations: [{ op: "delete", bucket: "b", key: "k" }] });
    const headers = ["X-Dynamo-Context: none", "Content-Type: application/json"];
    await expectRejected(request("POST", "/v1/batch", headers, batch), 400, "invalid_context");
  });

  it("rejects a malformed stamp, and the flags of an update anywhere else", async () => {
    for (const bad of ["", "0", "-1", "1.5", "1, 2"])
      await expectRejected(
        request("PUT", `${KEY_PREFIX}k`, [`X-Dynamo-First-Sent-Ms: ${bad}`], "v"),
        400,
        "invalid_attempt",
      );
    for (const query of ["if_exists", "if_exists=yes", "if_exists=true&if_exists=true", "if_new=true"])
      await expectRejected(request("POST", `${KEY_PREFIX}k?${query}`, [], "{}"), 400, "invalid_query");
    await expectRejected(request("PUT", `${KEY_PREFIX}k?if_exists=true`, [], "v"), 400, "invalid_query");
  });

  it("accepts attempts from 1 to 999, and requires a request ID after the first", async () => {
    const id = "X-Dynamo-Request-Id: once";
    for (const bad of ["", "0", "-1", "+2", "1000", "1e2", "0x2", "2, 3"])
      await expectRejected(
        request("PUT", `${KEY_PREFIX}k`, [id, `X-Dynamo-Attempt: ${bad}`], "v"),
        400,
        "invalid_attempt",
      );
    await expectRejected(
      request("PUT", `${KEY_PREFIX}k`, ["X-Dynamo-Attempt: 2"], "v"),
      400,
      "invalid_attempt",
    );
    await expectRejected(
      request("DELETE", `${KEY_PREFIX}k`, ["X-Dynamo-Attempt: 2"]),
      400,
      "invalid_attempt",
    );
    expect(
      (await send(request("PUT", `${KEY_PREFIX}k`, [id, "X-Dynamo-Attempt: 999"], "v"))).status,
    ).to.equal(204);
  });

  it("ignores an offer to upgrade to HTTP/2 and serves the request", async () => {
    const offer = ["Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQAAP__"];
    expect((await send(request("GET", `${KEY_PREFIX}h2c`, offer))).status).to.equal(404);
    expect((await send(request("PUT", `${KEY_PREFIX}h2c-put`, offer, "v"))).status).to.equal(204);
  });
}

function describeContexts(send: Send, expectRejected: ExpectRejected): void {
  const put = (key: string, context?: string, value = "v"): string =>
    request("PUT", KEY_PREFIX + key, context === undefined ? [] : [`X-Dynamo-Context: ${context}`], value);

  const putForContext = async (key: string): Promise<string> => {
    const response = await send(put(key));
    expect(response.status).to.equal(204);
    return response.headers.get("x-dynamo-context")!;
  };

  it("returns 400 invalid_context for a context that is not base64url, is truncated or has another version", async () => {
    const context = await putForContext("context-28");
    const bytes = Buffer.from(context, "base64url");
    const version = Buffer.from(bytes);
    version[0] = 9;
    const texts = [
      "",
      "*",
      "a",
      "a=b",
      `${context}=`,
      `${context}!`,
      context.slice(0, 8),
      version.toString("base64url"),
    ];
    for (const text of texts) await expectRejected(put("context-28", text), 400, "invalid_context");
  });

  it("rejects a context with a flipped bit, so that no counter can be forged", async () => {
    const context = await putForContext("context-30");
    const bytes = Buffer.from(context, "base64url");
    for (let bit = 0; bit < bytes.length * 8; bit += 5) {
      const flipped = Buffer.from(bytes);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      await expectRejected(put("context-30", flipped.toString("base64url")), 400);
    }
  });

  it("returns 400 context_mismatch for another key's context", async () => {
    await expectRejected(put("context-29b", await putForContext("context-29a")), 400, "context_mismatch");
    expect((await send(request("GET", `${KEY_PREFIX}context-29b`))).status).to.equal(404);
  });

  it("accepts a valid stale context and creates a sibling", async () => {
    const old = await putForContext("context-31");
    expect((await send(put("context-31", old, "one"))).status).to.equal(204);
    expect((await send(put("context-31", old, "two"))).status).to.equal(204);
    expect((await send(request("GET", `${KEY_PREFIX}context-31?r=3`))).status).to.equal(300);
  });

  it("returns 400 for a context over 16 KiB", async () => {
    await expectRejected(put("context-32", "A".repeat(16 * 1024 + 4)), 400, "invalid_context");
    await expectRejected(put("context-32", "A".repeat(16 * 1024)), 400, "invalid_context");
  });

  it("returns 409 beyond 100 siblings, which can then be resolved", async () => {
    const statuses: number[] = [];
    for (let i = 0; i < 101; i++) statuses.push((await send(put("crowded", "none", `v${i}`))).status);
    expect(statuses.slice(0, 100).every((status) => status === 204)).to.equal(true);
    expect(statuses[100]).to.equal(409);
    const crowd = await send(request("GET", `${KEY_PREFIX}crowded?r=3`));
    expect(crowd.status).to.equal(300);
    const resolved = await send(put("crowded", crowd.headers.get("x-dynamo-context"), "one"));
    expect(resolved.status).to.equal(204);
    expect((await send(request("GET", `${KEY_PREFIX}crowded?r=3`))).body.toString()).to.equal("one");
  });

  it("preserves newer siblings on a delete with a stale context", async () => {
    const stale = await putForContext("deleted");
    expect((await send(put("deleted", stale, "newer"))).status).to.equal(204);
    const remove = request("DELETE", `${KEY_PREFIX}deleted`, [`X-Dynamo-Context: ${stale}`]);
    expect((await send(remove)).status).to.equal(204);
    expect((await send(request("GET", `${KEY_PREFIX}deleted?r=3`))).body.toString()).to.equal("newer");
  });
}

function describeBodies(target: () => RawTarget, send: Send, expectRejected: ExpectRejected): void {
  it("returns 413 and closes the connection as soon as an oversized body is declared", async () => {
    const connection = new RawConnection(target());
    connection.write(request("PUT", `${KEY_PREFIX}big`, [`Content-Length: ${MAX_VALUE_BYTES + 1}`]));
    const response = await connection.readResponse();
    expect([response.status, errorCode(response)]).to.deep.equal([413, "value_too_large"]);
    expect(response.headers.get("connection")).to.equal("close");
    await connection.closed();
    await expectRejected(request("PUT", `${KEY_PREFIX}big`, ["Content-Length: 99999999999999999999"]), 400);
    await expectRejected(
      request("PUT", `${KEY_PREFIX}big`, ["Content-Length: 9007199254740993"]),
      413,
      "value_too_large",
    );
  });

  it("lets a client that is still sending read its 413", async () => {
    const connection = new RawConnection(target());
    connection.write(request("PUT", `${KEY_PREFIX}big`, [`Content-Length: ${MAX_VALUE_BYTES * 2}`]));
    connection.write(Buffer.alloc(MAX_VALUE_BYTES / 2));
    expect((await connection.readResponse()).status).to.equal(413);
    connection.destroy();
  });

  it("returns 413 and writes nothing when chunks exceed the value limit", async () => {
    const chunk = `10000\r\n${"c".repeat(65_536)}\r\n`;
    const head = request("PUT", `${KEY_PREFIX}chunked-big`, ["Transfer-Encoding: chunked"]);
    await expectRejected(head + chunk.repeat(17), 413, "value_too_large");
    expect((await send(request("GET", `${KEY_PREFIX}chunked-big`))).status).to.equal(404);
  });

  it("requires a length on PUT, and stores an empty value for a length of 0", async () => {
    await expectRejected(request("PUT", `${KEY_PREFIX}no-length`), 411, "length_required");
    expect((await send(request("GET", `${KEY_PREFIX}no-length`))).status).to.equal(404);
    expect((await send(request("PUT", `${KEY_PREFIX}empty`, ["Content-Length: 0"]))).status).to.equal(204);
    const response = await send(request("GET", `${KEY_PREFIX}empty`));
    expect(response.status).to.be.oneOf([200, 300]);
    if (response.status === 200) expect(response.headers.get("content-length")).to.equal("0");
    expect(
      (await send(request("PUT", `${KEY_PREFIX}chunked`, ["Transfer-Encoding: chunked"]) + "0\r\n\r\n"))
        .status,
    ).to.equal(204);
  });

  it("writes nothing for a truncated body", async () => {
    for (const ending of ["end", "destroy"] as const) {
      const connection = new RawConnection(target());
      connection.write(
        request("PUT", `${KEY_PREFIX}cut-${ending}`, ["Content-Length: 100"]) + "only some of it",
      );
      await new Promise((resolve) => connection.socket.once("drain", resolve).once("connect", resolve));
      connection.socket[ending]();
      await connection.closed();
      expect((await send(request("GET", `${KEY_PREFIX}cut-${ending}`))).status).to.equal(404);
      connection.destroy();
    }
    const chunked = new RawConnection(target());
    chunked.write(
      request("PUT", `${KEY_PREFIX}cut-chunked`, ["Transfer-Encoding: chunked"]) + "5\r\nhello\r\n",
    );
    chunked.socket.end();
    await chunked.closed();
    expect((await send(request("GET", `${KEY_PREFIX}cut-chunked`))).status).to.equal(404);
  });

  it("returns 400 for a body on GET, HEAD or DELETE", async () => {
    for (const method of ["GET", "HEAD", "DELETE"]) {
      const response = await send(request(method, `${KEY_PREFIX}k`, [], "body"));
      expect(response.status).to.equal(400);
    }
    expect(
      (await send(request("DELETE", `${KEY_PREFIX}nothing-here`, ["Content-Length: 0"]))).status,
    ).to.equal(204);
  });

  it("sends 100 Continue only if the body will be read", async () => {
    const connection = new RawConnection(target());
    connection.write(request("PUT", `${KEY_PREFIX}continue`, ["Content-Length: 2", "Expect: 100-continue"]));
    expect((await connection.readResponse()).status).to.equal(100);
    connection.write("ok");
    expect((await connection.readResponse()).status).to.equal(204);
    connection.destroy();
    const big = [`Content-Length: ${MAX_VALUE_BYTES + 1}`, "Expect: 100-continue"];
    await expectRejected(request("PUT", `${KEY_PREFIX}continue`, big), 413, "value_too_large");
    await expectRejected(
      request("PUT", `${KEY_PREFIX}continue`, ["Content-Length: 1", "Expect: miracles"]),
      417,
      "expectation_failed",
    );
  });
}

function describeFraming(target: () => RawTarget, expectRejected: ExpectRejected): void {
  const expectClosed = async (data: string, code = "invalid_request"): Promise<void> => {
    const connection = new RawConnection(target());
    connection.write(data);
    const response = await connection.readResponse();
    expect(response.status, JSON.stringify(data.slice(0, 200))).to.equal(400);
    expect(errorCode(response)).to.equal(code);
    await connection.closed();
    expect(connection.unread, "no second response to bytes with unknown framing").to.equal("");
  };

  it("returns 400 and closes the connection for ambiguous framing", async () => {
    const put = (...headers: string[]): string => `${request("PUT", `${KEY_PREFIX}smuggled`, headers)}hello`;
    await expectClosed(put("Content-Length: 5", "Transfer-Encoding: chunked"), "encoding_unsupported");
    await expectClosed(put("Content-Length: 5", "Content-Length: 6"));
    await expectClosed(put("Content-Length: 5", "Content-Length: 5"));
    for (const length of ["-5", "+5", "5x", "0x5", "5 5", ""])
      await expectClosed(put(`Content-Length: ${length}`));
    await expectClosed(put("Transfer-Encoding : chunked"));
    await expectClosed(put("Content-Length: 5", "X-Folded: a\r\n b"));
    await expectClosed(put("Content-Length: 5", "X-Nul: a\0b"));
    await expectClosed("GET /v1/kv/b/k HTTP/1.1\nHost: localhost\n\n");
    await expectClosed("GET /v1/kv/b/k HTTP/1.1\r\nHost: localhost\r\nX: \x01\r\n\r\n");
    await expectClosed("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
    await expectClosed("GET /v1/kv/b/k HTTP/3.7\r\nHost: localhost\r\n\r\n");
    await expectClosed(
      `${request("PUT", `${KEY_PREFIX}smuggled`, ["Transfer-Encoding: chunked"])}zz\r\nhello\r\n0\r\n\r\n`,
    );
  });

  it("returns 400 for HTTP/1.1 without Host, and for codings other than chunked", async () => {
    await expectRejected(`GET ${KEY_PREFIX}k HTTP/1.1\r\n\r\n`, 400, "invalid_request");
    const coded = request("PUT", `${KEY_PREFIX}coded`, ["Transfer-Encoding: gzip, chunked"]);
    await expectRejected(`${coded}0\r\n\r\n`, 400, "encoding_unsupported");
  });

  it("stores nothing from the smuggling attempts", async () => {
    const response = await sendRequest(target(), request("GET", `${KEY_PREFIX}smuggled`));
    expect(response.status).to.equal(404);
  });

  it("returns 413 for a flood of chunk extensions", async () => {
    const head = request("PUT", `${KEY_PREFIX}extensions`, ["Transfer-Encoding: chunked"]);
    await expectRejected(`${head}1;${"x".repeat(20_000)}\r\na\r\n0\r\n\r\n`, 413);
  });

  it("responds to all pipelined requests in order, shedding those beyond the limit", async () => {
    const connection = new RawConnection(target());
    const count = 2_000;
    let data = "";
    for (let i = 0; i < count; i++)
      data += request("GET", `${KEY_PREFIX}pipelined-${i}`, [`X-Dynamo-Request-Id: n${i}`]);
    connection.write(data);
    const statuses = new Map<number, number>();
    for (let i = 0; i < count; i++) {
      const response = await connection.readResponse();
      expect(response.headers.get("x-dynamo-request-id")).to.equal(`n${i}`);
      statuses.set(response.status, (statuses.get(response.status) ?? 0) + 1);
    }
    expect([...statuses.keys()]).to.satisfy((found: number[]) => found.every((s) => s === 404 || s === 503));
    expect(statuses.get(404)).to.be.at.least(1);
    connection.destroy();
  });

  it("never sends the error for a pipelined request in place of an earlier response", async () => {
    const connection = new RawConnection(target());
    connection.write(`${request("PUT", `${KEY_PREFIX}older`, [], "v")}NONSENSE\r\n\r\n`);
    await connection.closed();
    // Either the earlier request got its response, or nothing was sent. A 400 would imply that the write was
    // rejected.
    if (connection.unread !== "") expect((await connection.readResponse()).status).to.not.equal(400);
    connection.destroy();
  });
}

function describeConnections(target: () => RawTarget, send: Send, detectsStalls: boolean): void {
  const statusesFor = async (data: string, count: number, { end = false } = {}): Promise<number[]> => {
    const connection = new RawConnection(target());
    connection.write(data);
    if (end) connection.socket.end();
    const statuses: number[] = [];
    for (let i = 0; i < count; i++) statuses.push((await connection.readResponse()).status);
    if (end) await connection.closed();
    connection.destroy();
    return statuses;
  };

  it("lets a pipelined request see the effects of earlier writes on its connection", async () => {
    for (let i = 0; i < 50; i++) {
      const name = `${KEY_PREFIX}in-order-${i}`;
      const connection = new RawConnection(target());
      connection.write(
        [
          request("PUT", name, [], `v${i}`),
          request("GET", name),
          request("DELETE", name),
          request("GET", name),
        ].join(""),
      );
      expect((await connection.readResponse()).status).to.equal(204);
      const read = await connection.readResponse();
      expect([read.status, read.body.toString()]).to.deep.equal([200, `v${i}`]);
      expect((await connection.readResponse()).status).to.equal(204);
      expect((await connection.readResponse()).status, "after the delete").to.equal(404);
      connection.destroy();
    }
  });

  if (!detectsStalls)
    it("sends all responses to a client that has half-closed, and then closes", async () => {
      const name = `${KEY_PREFIX}half-closed`;
      expect(await statusesFor(request("PUT", name, [], "v"), 1, { end: true })).to.deep.equal([204]);
      const three = [request("GET", name), request("PUT", `${name}-2`, [], "v"), request("GET", `${name}-2`)];
      expect(await statusesFor(three.join(""), 3, { end: true })).to.deep.equal([200, 204, 200]);
      expect(await statusesFor(request("GET", "/v1/ring"), 1, { end: true })).to.have.length(1);
    });

  it("responds to the requests that precede malformed bytes", async () => {
    const put = request("PUT", `${KEY_PREFIX}before-nonsense`, [], "v");
    expect(await statusesFor(`${put}NONSENSE\r\n\r\n`, 2)).to.deep.equal([204, 400]);
    expect(
      await statusesFor(`${put}CONNECT elsewhere:443 HTTP/1.1\r\nHost: elsewhere:443\r\n\r\n`, 2),
    ).to.deep.equal([204, 405]);
    const chunked = request("PUT", `${KEY_PREFIX}nonsense`, ["Transfer-Encoding: chunked"]);
    expect(await statusesFor(`${put}${chunked}zz\r\n`, 2)).to.deep.equal([204, 400]);
    expect((await send(request("GET", `${KEY_PREFIX}nonsense`))).status).to.equal(404);
  });

  it("responds to a request with Connection: close, and serves nothing after it", async () => {
    const name = `${KEY_PREFIX}closing`;
    const connection = new RawConnection(target());
    connection.write(request("PUT", name, ["Connection: close"], "v") + request("DELETE", name));
    expect((await connection.readResponse()).status).to.equal(204);
    await connection.closed();
    expect(connection.unread).to.equal("");
    expect((await send(request("GET", name))).status).to.be.oneOf([200, 300]);
  });
}

function describeCodings(target: () => RawTarget, expectRejected: ExpectRejected): void {
  it("returns 400 encoding_unsupported for every Transfer-Encoding other than chunked", async () => {
    const codings = ["gzip", "identity", "foo", "gzip, chunked", "", "chunked, gzip", "chunked, chunked"];
    for (const method of ["PUT", "GET", "DELETE"]) {
      for (const coding of codings) {
        await expectRejected(
          request(method, `${KEY_PREFIX}coded`, [`Transfer-Encoding: ${coding}`]),
          400,
          "encoding_unsupported",
        );
      }
    }
  });

  it("rejects chunked encoding in HTTP/1.0", async () => {
    const put = request("PUT", `${KEY_PREFIX}coded`, [
      "Transfer-Encoding: chunked",
      "Connection: keep-alive",
    ]);
    await expectRejected(`${put.replace("HTTP/1.1", "HTTP/1.0")}0\r\n\r\n`, 400, "invalid_request");
  });

  it("lets a client that keeps sending read the error response", async () => {
    const connection = new RawConnection(target());
    const head = request("PUT", `${KEY_PREFIX}coded`, ["Transfer-Encoding: gzip"]);
    for (const data of [head, "x".repeat(100_000), "x".repeat(100_000)]) {
      connection.write(data);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    const response = await connection.readResponse();
    expect([response.status, errorCode(response)]).to.deep.equal([400, "encoding_unsupported"]);
    connection.destroy();
  });
}

function describeHeaderLimits(send: Send, expectRejected: ExpectRejected): void {
  const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `X-Other-${i}: ${i}`);
  const contextAfter = (headers: readonly string[], context: string): string[] => [
    ...headers,
    `X-Dynamo-Context: ${context}`,
  ];

  it("either honors a context that follows many other headers, or rejects the request", async () => {
    const name = `${KEY_PREFIX}after-many`;
    const stale = (await send(request("PUT", name, [], "seen"))).headers.get("x-dynamo-context")!;
    const contextHeaders = [`X-Dynamo-Context: ${stale}`];
    expect((await send(request("PUT", name, contextHeaders, "newer"))).status).to.equal(204);
    for (const count of [255, 256, 1_000, 2_000, 5_000]) {
      await expectRejected(
        request("DELETE", name, contextAfter(many(count), stale)),
        431,
        "headers_too_large",
      );
    }
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
    // With Host these are 256 headers, which is the maximum. The delete removes only the versions in its
    // context.
    const accepted = request("DELETE", name, contextAfter(many(254), stale));
    expect((await send(accepted)).status).to.equal(204);
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
  });

  it("rejects duplicates of single-valued headers", async () => {
    const cases: readonly (readonly [header: string, code: string])[] = [
      ["Host: localhost", "invalid_request"],
      ["Content-Type: text/plain", "invalid_content_type"],
      ["X-Dynamo-Context: AAAA", "invalid_context"],
      ["X-Dynamo-Request-Id: a", "invalid_request_id"],
      ["Content-Length: 1", "invalid_request"],
      ["Transfer-Encoding: chunked", "encoding_unsupported"],
    ];
    for (const [header, code] of cases) {
      await expectRejected(request("PUT", `${KEY_PREFIX}twice`, [header, header], "v"), 400, code);
      await expectRejected(
        request("PUT", `${KEY_PREFIX}twice`, [header, ...many(100), header], "v"),
        400,
        code,
      );
    }
    const listed = ['Content-Type: multipart/mixed; boundary="a, b"'];
    expect((await send(request("PUT", `${KEY_PREFIX}comma`, listed, "v"))).status).to.equal(204);
  });

  it("blocks DNS rebinding against a node on a loopback address", async () => {
    const withHost = (host: string, method = "GET", path = `${KEY_PREFIX}rebound`): string =>
      request(method, path).replace("Host: localhost", `Host: ${host}`);
    for (const host of [
      "evil.example",
      "evil.example:8081",
      "localhost.evil.example",
      "127.0.0.1.evil.example",
      "",
    ])
      for (const path of [`${KEY_PREFIX}rebound`, "/v1/ring"])
        await expectRejected(withHost(host, "GET", path), 421, "misdirected_request");
    for (const host of ["a b", "a/b", "a@b", "localhost, localhost", "localhost:x", "[::1"])
      await expectRejected(withHost(host), 400, "invalid_request");
    for (const host of [
      "localhost",
      "LOCALHOST:8081",
      "node.localhost:1",
      "127.0.0.1:8081",
      "10.1.2.3",
      "[::1]:8081",
    ])
      expect((await send(withHost(host))).status, host).to.equal(404);
    expect(
      (await send(`GET ${KEY_PREFIX}rebound HTTP/1.0\r\n\r\n`)).status,
      "no browser sends this",
    ).to.equal(404);
  });

  it("serves an absolute-form target that matches the Host header", async () => {
    const name = `${KEY_PREFIX}absolute`;
    expect((await send(request("PUT", `http://localhost${name}?w=3`, [], "v"))).status).to.equal(204);
    expect((await send(request("GET", `HTTP://LOCALHOST${name}?r=1`))).status).to.equal(200);
    expect((await send(request("GET", "http://localhost"))).status).to.equal(404);
    for (const target of ["http://a@localhost/", "ftp://localhost/", "*", "http://localhost?a"])
      await expectRejected(request("GET", target), 400, "invalid_target");
  });

  it("responds with 417 instead of reading a withheld body from the next request", async () => {
    const headers = ["Content-Length: 5", "Expect: miracles"];
    await expectRejected(
      request("PUT", `${KEY_PREFIX}held`, headers) + request("GET", `${KEY_PREFIX}held`),
      417,
      "expectation_failed",
    );
  });
}
