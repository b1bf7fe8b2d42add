import { expect } from "chai";
import { errorCode, exchange, type RawAnswer, RawConnection, type RawTarget, request } from "./raw-http.ts";

/**
 * A catalog of invalid input, sent over raw sockets. Each test sends what a broken or hostile client might
 * send and checks the response, after which the node must still be serving. The tests are black-box, so they
 * run against both an in-process server and a real node. Slow clients are tested by the callers, because they
 * need different limits.
 */


const NAME = "/v1/kv/bad-input/";
const MAX_VALUE_BYTES = 1024 * 1024;

export function describeBadInput(target: () => RawTarget): void {
  const send = (data: string | Uint8Array): Promise<RawAnswer> => exchange(target(), data);

  async function refuses(data: string | Uint8Array, status: number, code?: string): Promise<void> {
    const answer = await send(data);
    expect(answer.status, answer.body.toString("latin1")).to.equal(status);
    expect(answer.headers.get("content-type")).to.equal("application/json");
    expect(answer.headers.get("cache-control")).to.equal("no-store");
    const parsed = JSON.parse(answer.body.toString("utf8")) as { error: Record<string, unknown> };
    expect(parsed.error).to.include.keys("code", "message", "requestId");
    expect(answer.headers.get("x-dynamo-request-id")).to.equal(parsed.error["requestId"]);
    if (code !== undefined) expect(parsed.error["code"]).to.equal(code);
  }

  afterEach("the node still serves", async () => {
    expect((await send(request("PUT", `${NAME}alive`, [], "x"))).status).to.be.oneOf([204, 409]);
    expect((await send(request("GET", `${NAME}alive`))).status).to.be.oneOf([200, 300]);
  });

  describeTargets(send, refuses);
  describeBodies(target, send, refuses);
  describeFraming(target, refuses);
  describeCodings(target, refuses);
  describeConnections(target, send);
  describeHeads(send, refuses);
  describeHeaders(send, refuses);
  describeContexts(send, refuses);
}

type Send = (data: string | Uint8Array) => Promise<RawAnswer>;
type Refuses = (data: string | Uint8Array, status: number, code?: string) => Promise<void>;

function describeTargets(send: Send, refuses: Refuses): void {
  const roundTrips = async (key: string, value: string): Promise<void> => {
    const found = await send(request("GET", NAME + key));
    const context = found.headers.get("x-dynamo-context");
    const seen = context === undefined ? [] : [`X-Dynamo-Context: ${context}`];
    expect((await send(request("PUT", NAME + key, seen, value))).status).to.equal(204);
    expect((await send(request("GET", NAME + key))).body.toString("latin1")).to.equal(value);
  };

  it("row 1: a key with a broken escape is 400 invalid_key", async () => {
    for (const key of ["%zz", "%", "a%2", "%%41"])
      await refuses(request("GET", NAME + key), 400, "invalid_key");
    await refuses(request("GET", "/v1/kv/%zz/k"), 400, "invalid_bucket");
  });

  it("row 2: escapes that are no UTF-8 are legal bytes of a key and kept apart", async () => {
    const keys = ["%ff", "%c0%af", "%ed%a0%80", "%C3%28"];
    for (const key of keys) await roundTrips(key, `value of ${key}`);
    for (const key of keys)
      expect((await send(request("GET", NAME + key))).body.toString()).to.equal(`value of ${key}`);
  });

  it("row 3: raw bytes beyond ASCII in the target are 400", async () => {
    await refuses(request("GET", `${NAME}caf\u00c3\u00a9`), 400);
  });

  it("row 4: a NUL is a legal byte of a key and distinct from none", async () => {
    await roundTrips("nul%00", "with");
    await roundTrips("nul", "without");
    expect((await send(request("GET", `${NAME}nul%00`))).body.toString()).to.equal("with");
  });

  it("row 5: dots and escaped slashes are opaque", async () => {
    for (const key of ["%2e%2e%2fx", "..", ".", "a%2Fb", "..%2f..%2fetc%2fpasswd"])
      await roundTrips(key, key);
    expect((await send(request("GET", `${NAME}x`))).status).to.equal(404);
  });

  it("row 6: empty names, extra slashes and other spellings of the path are refused", async () => {
    await refuses(request("GET", "/v1/kv//x"), 400, "invalid_bucket");
    await refuses(request("GET", "/v1/kv/x/"), 400, "invalid_key");
    for (const path of [
      "/v1/kv/x/y/",
      "/v1/kv/x/y/z",
      "/V1/kv/x/y",
      "/v1/KV/x/y",
      "/kv/x/y",
      "//v1/kv/x/y",
    ]) {
      await refuses(request("GET", path), 404, "not_found");
    }
  });

  it("row 7: a key over 1 KiB is 400, a bucket over 255 bytes too, a head over 24 KiB is 431", async () => {
    await roundTrips("k".repeat(1024), "longest");
    await roundTrips("%01".repeat(1024), "longest, escaped");
    await refuses(request("GET", NAME + "k".repeat(1025)), 400, "invalid_key");
    await refuses(request("GET", NAME + "%6b".repeat(1025)), 400, "invalid_key");
    await refuses(request("GET", `/v1/kv/${"b".repeat(256)}/k`), 400, "invalid_bucket");
    await refuses(request("GET", NAME + "k".repeat(107_000)), 431);
  });

  it("row 17: a target in absolute form is 400", async () => {
    await refuses(request("GET", `http://elsewhere${NAME}k`), 400, "invalid_target");
    await refuses(request("OPTIONS", "*"), 400, "invalid_target");
  });

  it("row 22: other methods are 405 with Allow, other protocols 400", async () => {
    for (const method of ["POST", "OPTIONS", "TRACE", "PROPFIND"]) {
      await refuses(request(method, `${NAME}k`), 405, "method_not_allowed");
    }
    const answer = await send(request("POST", `${NAME}k`));
    expect(answer.headers.get("allow")).to.equal("GET, HEAD, PUT, PATCH, DELETE");
    await refuses(request("CONNECT", "elsewhere:443"), 405);
    await refuses(request("FOO", `${NAME}k`), 400);
    await refuses(
      request("GET", `${NAME}k`, ["Connection: Upgrade", "Upgrade: websocket"]),
      400,
      "invalid_request",
    );
  });

  it("row 38: admin paths are 404 here", async () => {
    for (const path of ["/admin/v1/status", "/admin/v1/ring", "/metrics", "/livez", "/readyz", "/"]) {
      await refuses(request("GET", path), 404, "not_found");
    }
    await refuses(
      request("POST", "/admin/v1/ring/bootstrap", ["Content-Type: application/json"], "{}"),
      404,
      "not_found",
    );
  });

  it("rows 24, 26, 27: quorums and timeouts that make no sense are 400", async () => {
    for (const value of [
      "0",
      "-1",
      "1.5",
      "1e9",
      "NaN",
      "",
      "2x",
      "+2",
      "%32",
      "8",
      "99999999999999999999",
    ]) {
      for (const name of ["r", "w", "pr", "pw"]) {
        await refuses(request("GET", `${NAME}k?${name}=${value}`), 400, "invalid_quorum");
      }
    }
    for (const query of ["ttl_s=-1", "ttl_s=1.5", "ttl_s=315360001", "ttl_s=5&ttl_s=5", "max_age_s="])
      await refuses(request("PUT", `${NAME}k?${query}`, [], "v"), 400, "invalid_ttl");
    for (const query of ["max_age_s=60", "ttl_s=0&max_age_s=60", "ttl_s=60&max_age_s=59"])
      await refuses(request("PUT", `${NAME}k?${query}`, [], "v"), 400, "invalid_ttl");
    for (const query of ["", "?ttl_s=0", "?max_age_s=9"])
      await refuses(request("PATCH", `${NAME}k${query}`), 400, "invalid_ttl");
    await refuses(request("GET", `${NAME}k?r=2&r=2`), 400, "invalid_quorum");
    await refuses(request("GET", `${NAME}k?r=7`), 400, "invalid_quorum");
    await refuses(request("PUT", `${NAME}k?w=7`, [], "v"), 400, "invalid_quorum");
    for (const value of ["0", "-1", "1.5", "1e12", "", "forever"]) {
      await refuses(request("GET", `${NAME}k?timeout_ms=${value}`), 400, "invalid_timeout");
    }
    for (const query of ["R=1", "rr=1", "x", "&", "r=1&", "r=1;w=1".replace("r=1;", "z;")]) {
      await refuses(request("GET", `${NAME}k?${query}`), 400, "invalid_query");
    }
    expect((await send(request("GET", `${NAME}k?r=1&timeout_ms=1000000000000`))).status).to.be.oneOf([
      200, 300, 404,
    ]);
  });
}

function describeHeaders(send: Send, refuses: Refuses): void {
  it("row 23: a Content-Type is stored as it is, within limits, and values are served nosniff", async () => {
    const odd = 'not a type; at all="<b>"';
    const name = `${NAME}typed-${Date.now()}`;
    expect((await send(request("PUT", name, [`Content-Type: ${odd}`], "<script>"))).status).to.equal(204);
    const answer = await send(request("GET", name));
    expect(answer.headers.get("content-type")).to.equal(odd);
    expect(answer.headers.get("x-content-type-options")).to.equal("nosniff");
    expect(answer.headers.get("content-security-policy")).to.equal("sandbox");
    const untyped = `${NAME}untyped-${Date.now()}`;
    expect((await send(request("PUT", untyped, [], "v"))).status).to.equal(204);
    expect((await send(request("GET", untyped))).headers.get("content-type")).to.equal(
      "application/octet-stream",
    );
    const put = (type: string): string => request("PUT", `${NAME}k`, [`Content-Type: ${type}`], "v");
    await refuses(put("t".repeat(256)), 400, "invalid_content_type");
    await refuses(put("text/pl\u00e4in"), 400, "invalid_content_type");
  });

  it("row 34: conditional requests are refused, not ignored", async () => {
    for (const header of [
      "If-None-Match: *",
      'If-Match: "x"',
      "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:00 GMT",
    ]) {
      await refuses(request("PUT", `${NAME}conditional`, [header], "v"), 400, "precondition_unsupported");
      await refuses(request("GET", `${NAME}conditional`, [header]), 400, "precondition_unsupported");
    }
    expect((await send(request("GET", `${NAME}conditional`))).status).to.equal(404);
  });

  it("a Content-Encoding or a Content-Range would be lost, so it is refused", async () => {
    await refuses(request("PUT", `${NAME}k`, ["Content-Encoding: gzip"], "v"), 415, "encoding_unsupported");
    await refuses(request("PUT", `${NAME}k`, ["Content-Range: bytes 0-0/2"], "v"), 400, "invalid_request");
  });

  it("a request id is 1 to 64 printable characters and comes back; without one the node makes one", async () => {
    const id = "!~id".padEnd(64, "x");
    const answer = await send(request("GET", `${NAME}k`, [`X-Dynamo-Request-Id: ${id}`]));
    expect(answer.headers.get("x-dynamo-request-id")).to.equal(id);
    expect((await send(request("GET", `${NAME}k`))).headers.get("x-dynamo-request-id")).to.match(
      /^[0-9a-f-]{36}$/,
    );
    for (const bad of ["", "x".repeat(65), "a b", "caf\u00e9", "a\tb"]) {
      await refuses(request("GET", `${NAME}k`, [`X-Dynamo-Request-Id: ${bad}`]), 400, "invalid_request_id");
      await refuses(request("GET", "/v1/ring", [`X-Dynamo-Request-Id: ${bad}`]), 400, "invalid_request_id");
    }
    const twice = ["X-Dynamo-Request-Id: a", "X-Dynamo-Request-Id: b"];
    await refuses(request("GET", `${NAME}k`, twice), 400, "invalid_request_id");
  });

  it("an attempt is 1 to 999, and beyond the first it needs the request id of the first", async () => {
    const id = "X-Dynamo-Request-Id: once";
    for (const bad of ["", "0", "-1", "+2", "1000", "1e2", "0x2", "2, 3"])
      await refuses(
        request("PUT", `${NAME}k`, [id, `X-Dynamo-Attempt: ${bad}`], "v"),
        400,
        "invalid_attempt",
      );
    await refuses(request("PUT", `${NAME}k`, ["X-Dynamo-Attempt: 2"], "v"), 400, "invalid_attempt");
    await refuses(request("DELETE", `${NAME}k`, ["X-Dynamo-Attempt: 2"]), 400, "invalid_attempt");
    expect((await send(request("PUT", `${NAME}k`, [id, "X-Dynamo-Attempt: 999"], "v"))).status).to.equal(204);
    const failed = "X-Dynamo-Failed-Context: AAAA";
    await refuses(request("PUT", `${NAME}k`, [id, failed], "v"), 400, "invalid_attempt");
    const again = [id, "X-Dynamo-Attempt: 2", `${failed}=`];
    await refuses(request("PUT", `${NAME}k`, again, "v"), 400, "invalid_context");
  });

  it("an offer of HTTP/2 is left unanswered and the next request on the connection still served", async () => {
    const offer = ["Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABkAAQAAP__"];
    expect((await send(request("GET", `${NAME}h2c`, offer))).status).to.equal(404);
    expect((await send(request("PUT", `${NAME}h2c-put`, offer, "v"))).status).to.equal(204);
  });
}

function describeContexts(send: Send, refuses: Refuses): void {
  const put = (key: string, context?: string, value = "v"): string =>
    request("PUT", NAME + key, context === undefined ? [] : [`X-Dynamo-Context: ${context}`], value);

  const contextOf = async (key: string): Promise<string> => {
    const answer = await send(put(key));
    expect(answer.status).to.equal(204);
    return answer.headers.get("x-dynamo-context")!;
  };

  it("row 28: a context that is no base64url, or cut short, or of another version is 400 invalid_context", async () => {
    const context = await contextOf("context-28");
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
    for (const text of texts) await refuses(put("context-28", text), 400, "invalid_context");
  });

  it("rows 28, 30: no bit of a context can be changed, so no counter can be forged", async () => {
    const context = await contextOf("context-30");
    const bytes = Buffer.from(context, "base64url");
    for (let bit = 0; bit < bytes.length * 8; bit += 5) {
      const flipped = Buffer.from(bytes);
      flipped[bit >> 3]! ^= 1 << (bit & 7);
      await refuses(put("context-30", flipped.toString("base64url")), 400);
    }
  });

  it("row 29: another key's context is 400 context_mismatch", async () => {
    await refuses(put("context-29b", await contextOf("context-29a")), 400, "context_mismatch");
    expect((await send(request("GET", `${NAME}context-29b`))).status).to.equal(404);
  });

  it("row 31: a valid old context is accepted and makes a sibling", async () => {
    const old = await contextOf("context-31");
    expect((await send(put("context-31", old, "one"))).status).to.equal(204);
    expect((await send(put("context-31", old, "two"))).status).to.equal(204);
    expect((await send(request("GET", `${NAME}context-31?r=3`))).status).to.equal(300);
  });

  it("row 32: a context over 16 KiB is 400", async () => {
    await refuses(put("context-32", "A".repeat(16 * 1024 + 4)), 400, "invalid_context");
    await refuses(put("context-32", "A".repeat(16 * 1024)), 400, "invalid_context");
  });

  it("row 33: siblings end at 100 with 409, and can then be resolved", async () => {
    const statuses: number[] = [];
    for (let i = 0; i < 101; i++) statuses.push((await send(put("crowded", undefined, `v${i}`))).status);
    expect(statuses.slice(0, 100).every((status) => status === 204)).to.equal(true);
    expect(statuses[100]).to.equal(409);
    const crowd = await send(request("GET", `${NAME}crowded?r=3`));
    expect(crowd.status).to.equal(300);
    const resolved = await send(put("crowded", crowd.headers.get("x-dynamo-context"), "one"));
    expect(resolved.status).to.equal(204);
    expect((await send(request("GET", `${NAME}crowded?r=3`))).body.toString()).to.equal("one");
  });

  it("row 35: a delete with a stale context leaves newer siblings", async () => {
    const stale = await contextOf("deleted");
    expect((await send(put("deleted", stale, "newer"))).status).to.equal(204);
    const remove = request("DELETE", `${NAME}deleted`, [`X-Dynamo-Context: ${stale}`]);
    expect((await send(remove)).status).to.equal(204);
    expect((await send(request("GET", `${NAME}deleted?r=3`))).body.toString()).to.equal("newer");
  });
}

function describeBodies(target: () => RawTarget, send: Send, refuses: Refuses): void {
  it("row 8: a body declared too long is 413 at once, before it is sent, and the connection is closed", async () => {
    const connection = new RawConnection(target());
    connection.write(request("PUT", `${NAME}big`, [`Content-Length: ${MAX_VALUE_BYTES + 1}`]));
    const answer = await connection.answer();
    expect([answer.status, errorCode(answer)]).to.deep.equal([413, "value_too_large"]);
    expect(answer.headers.get("connection")).to.equal("close");
    await connection.closed();
    await refuses(request("PUT", `${NAME}big`, ["Content-Length: 99999999999999999999"]), 400);
    await refuses(request("PUT", `${NAME}big`, ["Content-Length: 9007199254740993"]), 413, "value_too_large");
  });

  it("row 8: a client that is still sending can read its 413", async () => {
    const connection = new RawConnection(target());
    connection.write(request("PUT", `${NAME}big`, [`Content-Length: ${MAX_VALUE_BYTES * 2}`]));
    connection.write(Buffer.alloc(MAX_VALUE_BYTES / 2));
    expect((await connection.answer()).status).to.equal(413);
    connection.destroy();
  });

  it("row 10: chunks that add up to too much are 413, and nothing is written", async () => {
    const chunk = `10000\r\n${"c".repeat(65_536)}\r\n`;
    const head = request("PUT", `${NAME}chunked-big`, ["Transfer-Encoding: chunked"]);
    await refuses(head + chunk.repeat(17), 413, "value_too_large");
    expect((await send(request("GET", `${NAME}chunked-big`))).status).to.equal(404);
  });

  it("row 12: a PUT needs a length; a length of 0 is an empty value", async () => {
    await refuses(request("PUT", `${NAME}no-length`), 411, "length_required");
    expect((await send(request("GET", `${NAME}no-length`))).status).to.equal(404);
    expect((await send(request("PUT", `${NAME}empty`, ["Content-Length: 0"]))).status).to.equal(204);
    const answer = await send(request("GET", `${NAME}empty`));
    expect(answer.status).to.be.oneOf([200, 300]);
    if (answer.status === 200) expect(answer.headers.get("content-length")).to.equal("0");
    expect(
      (await send(request("PUT", `${NAME}chunked`, ["Transfer-Encoding: chunked"]) + "0\r\n\r\n")).status,
    ).to.equal(204);
  });

  it("row 13: of a body that is cut short nothing is written", async () => {
    for (const ending of ["end", "destroy"] as const) {
      const connection = new RawConnection(target());
      connection.write(request("PUT", `${NAME}cut-${ending}`, ["Content-Length: 100"]) + "only some of it");
      await new Promise((resolve) => connection.socket.once("drain", resolve).once("connect", resolve));
      connection.socket[ending]();
      await connection.closed();
      expect((await send(request("GET", `${NAME}cut-${ending}`))).status).to.equal(404);
      connection.destroy();
    }
    const chunked = new RawConnection(target());
    chunked.write(request("PUT", `${NAME}cut-chunked`, ["Transfer-Encoding: chunked"]) + "5\r\nhello\r\n");
    chunked.socket.end();
    await chunked.closed();
    expect((await send(request("GET", `${NAME}cut-chunked`))).status).to.equal(404);
  });

  it("a body where none belongs is 400", async () => {
    for (const method of ["GET", "HEAD", "DELETE"]) {
      const answer = await send(request(method, `${NAME}k`, [], "body"));
      expect(answer.status).to.equal(400);
    }
    expect((await send(request("DELETE", `${NAME}nothing-here`, ["Content-Length: 0"]))).status).to.equal(
      204,
    );
  });

  it("Expect: 100-continue is answered by 100 only where the body is wanted", async () => {
    const wanted = new RawConnection(target());
    wanted.write(request("PUT", `${NAME}continue`, ["Content-Length: 2", "Expect: 100-continue"]));
    expect((await wanted.answer()).status).to.equal(100);
    wanted.write("ok");
    expect((await wanted.answer()).status).to.equal(204);
    wanted.destroy();
    const big = [`Content-Length: ${MAX_VALUE_BYTES + 1}`, "Expect: 100-continue"];
    await refuses(request("PUT", `${NAME}continue`, big), 413, "value_too_large");
    await refuses(
      request("PUT", `${NAME}continue`, ["Content-Length: 1", "Expect: miracles"]),
      417,
      "expectation_failed",
    );
  });
}

function describeFraming(target: () => RawTarget, refuses: Refuses): void {
  const closes = async (data: string, code = "invalid_request"): Promise<void> => {
    const connection = new RawConnection(target());
    connection.write(data);
    const answer = await connection.answer();
    expect(answer.status, JSON.stringify(data.slice(0, 200))).to.equal(400);
    expect(errorCode(answer)).to.equal(code);
    await connection.closed();
    expect(connection.unread, "no second answer to bytes that nobody can frame").to.equal("");
  };

  it("row 14: ambiguous framing is 400 and the connection is closed", async () => {
    const put = (...headers: string[]): string => `${request("PUT", `${NAME}smuggled`, headers)}hello`;
    await closes(put("Content-Length: 5", "Transfer-Encoding: chunked"), "encoding_unsupported");
    await closes(put("Content-Length: 5", "Content-Length: 6"));
    await closes(put("Content-Length: 5", "Content-Length: 5"));
    for (const length of ["-5", "+5", "5x", "0x5", "5 5", ""]) await closes(put(`Content-Length: ${length}`));
    await closes(put("Transfer-Encoding : chunked"));
    await closes(put("Content-Length: 5", "X-Folded: a\r\n b"));
    await closes(put("Content-Length: 5", "X-Nul: a\0b"));
    await closes("GET /v1/kv/b/k HTTP/1.1\nHost: localhost\n\n");
    await closes("GET /v1/kv/b/k HTTP/1.1\r\nHost: localhost\r\nX: \x01\r\n\r\n");
    await closes("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
    await closes("GET /v1/kv/b/k HTTP/3.7\r\nHost: localhost\r\n\r\n");
    await closes(
      `${request("PUT", `${NAME}smuggled`, ["Transfer-Encoding: chunked"])}zz\r\nhello\r\n0\r\n\r\n`,
    );
  });

  it("row 14: HTTP/1.1 without a Host, and codings other than chunked, are 400", async () => {
    await refuses(`GET ${NAME}k HTTP/1.1\r\n\r\n`, 400, "invalid_request");
    const coded = request("PUT", `${NAME}coded`, ["Transfer-Encoding: gzip, chunked"]);
    await refuses(`${coded}0\r\n\r\n`, 400, "encoding_unsupported");
  });

  it("row 14: nothing that was smuggled is there", async () => {
    const answer = await exchange(target(), request("GET", `${NAME}smuggled`));
    expect(answer.status).to.equal(404);
  });

  it("row 15: a flood of chunk extensions is 413", async () => {
    const head = request("PUT", `${NAME}extensions`, ["Transfer-Encoding: chunked"]);
    await refuses(`${head}1;${"x".repeat(20_000)}\r\na\r\n0\r\n\r\n`, 413);
  });

  it("row 21: pipelined requests are all answered, in their order, and more than a bound are shed", async () => {
    const connection = new RawConnection(target());
    const count = 2_000;
    let data = "";
    for (let i = 0; i < count; i++)
      data += request("GET", `${NAME}pipelined-${i}`, [`X-Dynamo-Request-Id: n${i}`]);
    connection.write(data);
    const statuses = new Map<number, number>();
    for (let i = 0; i < count; i++) {
      const answer = await connection.answer();
      expect(answer.headers.get("x-dynamo-request-id")).to.equal(`n${i}`);
      statuses.set(answer.status, (statuses.get(answer.status) ?? 0) + 1);
    }
    expect([...statuses.keys()]).to.satisfy((found: number[]) => found.every((s) => s === 404 || s === 503));
    expect(statuses.get(404)).to.be.at.least(1);
    connection.destroy();
  });

  it("an error in a pipelined request never takes the place of an older answer", async () => {
    const connection = new RawConnection(target());
    connection.write(`${request("PUT", `${NAME}older`, [], "v")}NONSENSE\r\n\r\n`);
    await connection.closed();
    // Either the earlier request got its response, or nothing was sent. A 400 would imply that the write was
    // rejected.
    if (connection.unread !== "") expect((await connection.answer()).status).to.not.equal(400);
    connection.destroy();
  });
}

function describeConnections(target: () => RawTarget, send: Send): void {
  const answers = async (data: string, count: number, { end = false } = {}): Promise<number[]> => {
    const connection = new RawConnection(target());
    connection.write(data);
    if (end) connection.socket.end();
    const statuses: number[] = [];
    for (let i = 0; i < count; i++) statuses.push((await connection.answer()).status);
    if (end) await connection.closed();
    connection.destroy();
    return statuses;
  };

  it("a request sees what the unsafe ones before it on its connection did", async () => {
    for (let i = 0; i < 50; i++) {
      const name = `${NAME}in-order-${i}`;
      const connection = new RawConnection(target());
      connection.write(
        [
          request("PUT", name, [], `v${i}`),
          request("GET", name),
          request("DELETE", name),
          request("GET", name),
        ].join(""),
      );
      expect((await connection.answer()).status).to.equal(204);
      const read = await connection.answer();
      expect([read.status, read.body.toString()]).to.deep.equal([200, `v${i}`]);
      expect((await connection.answer()).status).to.equal(204);
      expect((await connection.answer()).status, "after the delete").to.equal(404);
      connection.destroy();
    }
  });

  it("a client that closes its sending half gets all its answers, then the end", async () => {
    const name = `${NAME}half-closed`;
    expect(await answers(request("PUT", name, [], "v"), 1, { end: true })).to.deep.equal([204]);
    const three = [request("GET", name), request("PUT", `${name}-2`, [], "v"), request("GET", `${name}-2`)];
    expect(await answers(three.join(""), 3, { end: true })).to.deep.equal([200, 204, 200]);
    expect(await answers(request("GET", "/v1/ring"), 1, { end: true })).to.have.length(1);
  });

  it("broken bytes take no answer away from the requests before them", async () => {
    const put = request("PUT", `${NAME}before-nonsense`, [], "v");
    expect(await answers(`${put}NONSENSE\r\n\r\n`, 2)).to.deep.equal([204, 400]);
    expect(
      await answers(`${put}CONNECT elsewhere:443 HTTP/1.1\r\nHost: elsewhere:443\r\n\r\n`, 2),
    ).to.deep.equal([204, 405]);
    const chunked = request("PUT", `${NAME}nonsense`, ["Transfer-Encoding: chunked"]);
    expect(await answers(`${put}${chunked}zz\r\n`, 2)).to.deep.equal([204, 400]);
    expect((await send(request("GET", `${NAME}nonsense`))).status).to.equal(404);
  });

  it("after Connection: close nothing more is served, and nothing is lost", async () => {
    const name = `${NAME}closing`;
    const connection = new RawConnection(target());
    connection.write(request("PUT", name, ["Connection: close"], "v") + request("DELETE", name));
    expect((await connection.answer()).status).to.equal(204);
    await connection.closed();
    expect(connection.unread).to.equal("");
    expect((await send(request("GET", name))).status).to.be.oneOf([200, 300]);
  });
}

function describeCodings(target: () => RawTarget, refuses: Refuses): void {
  it("each Transfer-Encoding but chunked is 400 encoding_unsupported", async () => {
    const codings = ["gzip", "identity", "foo", "gzip, chunked", "", "chunked, gzip", "chunked, chunked"];
    for (const method of ["PUT", "GET", "DELETE"]) {
      for (const coding of codings) {
        await refuses(
          request(method, `${NAME}coded`, [`Transfer-Encoding: ${coding}`]),
          400,
          "encoding_unsupported",
        );
      }
    }
  });

  it("HTTP/1.0 has no chunks", async () => {
    const put = request("PUT", `${NAME}coded`, ["Transfer-Encoding: chunked", "Connection: keep-alive"]);
    await refuses(`${put.replace("HTTP/1.1", "HTTP/1.0")}0\r\n\r\n`, 400, "invalid_request");
  });

  it("a client that goes on sending can read why it was refused", async () => {
    const connection = new RawConnection(target());
    const head = request("PUT", `${NAME}coded`, ["Transfer-Encoding: gzip"]);
    for (const data of [head, "x".repeat(100_000), "x".repeat(100_000)]) {
      connection.write(data);
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    const answer = await connection.answer();
    expect([answer.status, errorCode(answer)]).to.deep.equal([400, "encoding_unsupported"]);
    connection.destroy();
  });
}

function describeHeads(send: Send, refuses: Refuses): void {
  const many = (count: number): string[] => Array.from({ length: count }, (_, i) => `X-Other-${i}: ${i}`);
  const contextAfter = (headers: readonly string[], context: string): string[] => [
    ...headers,
    `X-Dynamo-Context: ${context}`,
  ];

  it("a context after many other headers counts, or the request is refused", async () => {
    const name = `${NAME}after-many`;
    const stale = (await send(request("PUT", name, [], "seen"))).headers.get("x-dynamo-context")!;
    const seen = [`X-Dynamo-Context: ${stale}`];
    expect((await send(request("PUT", name, seen, "newer"))).status).to.equal(204);
    for (const count of [255, 256, 1_000, 2_000, 5_000]) {
      await refuses(request("DELETE", name, contextAfter(many(count), stale)), 431, "headers_too_large");
    }
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
    // With Host these are 256 headers, which is the maximum. The delete removes only the versions in its
    // context.
    const served = request("DELETE", name, contextAfter(many(254), stale));
    expect((await send(served)).status).to.equal(204);
    expect((await send(request("GET", `${name}?r=3`))).body.toString()).to.equal("newer");
  });

  it("what may be there once is refused where it is there twice", async () => {
    const rows: readonly (readonly [header: string, code: string])[] = [
      ["Host: localhost", "invalid_request"],
      ["Content-Type: text/plain", "invalid_content_type"],
      ["X-Dynamo-Context: AAAA", "invalid_context"],
      ["X-Dynamo-Request-Id: a", "invalid_request_id"],
      ["Content-Length: 1", "invalid_request"],
      ["Transfer-Encoding: chunked", "encoding_unsupported"],
    ];
    for (const [header, code] of rows) {
      await refuses(request("PUT", `${NAME}twice`, [header, header], "v"), 400, code);
      await refuses(request("PUT", `${NAME}twice`, [header, ...many(100), header], "v"), 400, code);
    }
    const listed = ['Content-Type: multipart/mixed; boundary="a, b"'];
    expect((await send(request("PUT", `${NAME}comma`, listed, "v"))).status).to.equal(204);
  });

  it("a web page cannot reach a node on the loopback by a name of its own", async () => {
    const asked = (host: string, method = "GET", path = `${NAME}rebound`): string =>
      request(method, path).replace("Host: localhost", `Host: ${host}`);
    for (const host of [
      "evil.example",
      "evil.example:8081",
      "localhost.evil.example",
      "127.0.0.1.evil.example",
      "",
    ])
      for (const path of [`${NAME}rebound`, "/v1/ring"])
        await refuses(asked(host, "GET", path), 421, "misdirected_request");
    for (const host of ["a b", "a/b", "a@b", "localhost, localhost", "localhost:x", "[::1"])
      await refuses(asked(host), 400, "invalid_request");
    for (const host of [
      "localhost",
      "LOCALHOST:8081",
      "node.localhost:1",
      "127.0.0.1:8081",
      "10.1.2.3",
      "[::1]:8081",
    ])
      expect((await send(asked(host))).status, host).to.equal(404);
    expect((await send(`GET ${NAME}rebound HTTP/1.0\r\n\r\n`)).status, "no browser sends this").to.equal(404);
  });

  it("a target in absolute form is served where it names the server that Host names", async () => {
    const name = `${NAME}absolute`;
    expect((await send(request("PUT", `http://localhost${name}`, [], "v"))).status).to.equal(204);
    expect((await send(request("GET", `HTTP://LOCALHOST${name}?r=1`))).status).to.be.oneOf([200, 300]);
    expect((await send(request("GET", "http://localhost"))).status).to.equal(404);
    for (const target of ["http://a@localhost/", "ftp://localhost/", "*", "http://localhost?a"])
      await refuses(request("GET", target), 400, "invalid_target");
  });

  it("a body that the client holds back is never taken for the next request", async () => {
    const held = ["Content-Length: 5", "Expect: miracles"];
    await refuses(
      request("PUT", `${NAME}held`, held) + request("GET", `${NAME}held`),
      417,
      "expectation_failed",
    );
  });
}
