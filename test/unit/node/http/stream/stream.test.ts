import { randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import * as fc from "fast-check";
import { BINARY_SIBLINGS_TYPE, SIBLINGS_TYPE } from "../../../../../common/api/http.ts";
import { encodeMessages, FrameType, MAX_MESSAGE_BYTES } from "../../../../../common/api/stream.ts";
import { Access } from "../../../../../node/core/auth/acl.ts";
import { failed } from "../../../../support/api/cluster-service.ts";
import { type HarnessLimits, HttpHarness } from "../../../../support/api/http-harness.ts";
import { errorCode, request, sendRequest } from "../../../../support/api/raw-http.ts";
import { cancelFrame, RawStream, requestFrame } from "../../../../support/api/raw-stream.ts";
import { certificate } from "../../../../support/certificates.ts";
import { until } from "../../../../support/until.ts";
import { PASSWORD, rulesFor } from "../../core/auth/acl-fixtures.ts";

const SHOP = { headers: { Authorization: `Basic ${btoa(`shop:${PASSWORD}`)}` } };
const MIB = 1024 * 1024;
const gets = (count: number, first = 1) =>
  Array.from({ length: count }, (_, i) =>
    requestFrame(first + i, `GET /v1/kv/b/k${first + i}?timeout_ms=60000`),
  );

describe("a stream", () => {
  let node: HttpHarness;
  const streams: RawStream[] = [];

  async function start(limits: HarnessLimits = {}, maxInflightBytes?: number): Promise<RawStream> {
    node = new HttpHarness(limits, { maxInflightBytes });
    await node.start();
    return open();
  }

  async function open(options?: Parameters<typeof RawStream.open>[1]): Promise<RawStream> {
    streams.push(await RawStream.open(node, options));
    return streams.at(-1)!;
  }

  const refusal = (options?: Parameters<typeof open>[0]) => open(options).catch(({ message }) => message);

  function blockStore(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    node.service.gate = promise;
    return resolve;
  }

  async function putLong(bytes: number): Promise<string> {
    const value = randomBytes(bytes / 2).toString("hex");
    expect((await sendRequest(node, request("PUT", "/v1/kv/b/long", [], value))).status).to.equal(204);
    return value;
  }

  afterEach(async () => {
    for (const stream of streams.splice(0)) stream.webSocket.terminate();
    await node.stop();
    await until("everything is released", () => node.admission.isIdle);
    expect(node.observed.filter((each) => each.startsWith("failed"))).to.deep.equal([]);
  });

  it("reaches the handlers of plain requests, and counts each call but those for the time", async () => {
    const stream = await start();
    const put = await stream.call("PUT /v1/kv/b/k\ncontent-type:text/plain\nx-dynamo-request-id:one", "grüß");
    expect([put.status, put.headers.get("x-dynamo-request-id")]).to.deep.equal([204, "one"]);
    const plain = await sendRequest(node, request("GET", "/v1/kv/b/k"));
    const got = await stream.call("GET /v1/kv/b/k");
    expect([String(got.body), got.headers.get("etag")]).to.deep.equal(["grüß", plain.headers.get("etag")]);
    expect((await stream.call("HEAD /v1/kv/b/k")).body).to.have.length(0);
    expect(JSON.parse(String((await stream.call("GET /v1/scan")).body)).records).to.have.length(1);
    const time = await stream.call("GET /v1/time?timeout_ms=5");
    expect(time.headers.get("x-dynamo-time-ms")).to.equal(String(node.nowMs));
    expect((await stream.call("GET /v1/ring")).code).to.equal("not_found");
    expect(node.observed).to.deep.equal(["PUT 204", "GET 200", "GET 200", "HEAD 200", "GET 200", "GET 404"]);
  });

  it("works over TLS", async () => {
    node = new HttpHarness();
    node.certificate = certificate("first");
    await node.start();
    const stream = await open({ ca: node.certificate.ca });
    expect((await stream.call("PUT /v1/kv/b/k", "v".repeat(60_000))).status).to.equal(204);
    expect((await stream.call("GET /v1/kv/b/k")).body).to.have.length(60_000);
  });

  for (const bytes of [0, 10, 60_000])
    it(`has the same siblings of ${bytes} bytes in the binary form as in JSON`, async () => {
      const stream = await start();
      for (const query of ["w=3", "w=3&ttl_s=60"])
        await stream.call(`PUT /v1/kv/b/k?${query}\nx-dynamo-context:none`, randomBytes(bytes));
      const json = JSON.parse(
        String((await stream.call(`GET /v1/kv/b/k?r=3\naccept:${SIBLINGS_TYPE}`)).body),
      );
      const accept = `${BINARY_SIBLINGS_TYPE}, ${SIBLINGS_TYPE}`;
      const { body } = await stream.call(`GET /v1/kv/b/k?r=3\naccept:${accept}`);
      const plain = await sendRequest(node, request("GET", "/v1/kv/b/k?r=3", [`Accept: ${accept}`]));
      expect(plain.body.equals(body)).to.equal(true);
      let at = 0;
      const take = (length: number) => body.subarray(at, (at += length));
      const text = () => String(take(take(2).readUInt16BE()));
      const time = () => {
        const ms = take(8).readDoubleBE();
        return ms === 0 ? undefined : new Date(ms).toISOString();
      };
      expect({ responded: take(1)[0], total: take(1)[0] }).to.deep.equal(json.owners);
      expect([text(), text(), take(4).readUInt32BE()]).to.deep.equal([json.etag, json.context, 2]);
      for (const { contentType, modified, expires, renewableUntil, value } of json.siblings) {
        expect([text(), time(), time(), time()]).to.deep.equal([
          contentType,
          modified,
          expires,
          renewableUntil,
        ]);
        expect(take(take(4).readUInt32BE()).toString("base64")).to.equal(value);
      }
      expect(at).to.equal(body.length);
    });

  describe("is refused", () => {
    it("for a web page, a foreign host name and an unknown subprotocol", async () => {
      await start();
      expect(await refusal({ origin: "http://localhost" })).to.equal("403 forbidden");
      expect(await refusal({ origin: "null", protocolVersion: 8 })).to.equal("403 forbidden");
      expect(await refusal({ headers: { Host: "evil.example" } })).to.equal("421 misdirected_request");
      expect(await refusal({ protocol: "dynamokv.v2" })).to.equal("400 invalid_request");
    });

    it("without an upgrade, or with an incomplete one", async () => {
      await start();
      const incomplete = ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Protocol: dynamokv.v1"];
      for (const headers of [[], incomplete])
        expect(errorCode(await sendRequest(node, request("GET", "/v1/stream", headers)))).to.equal(
          "invalid_request",
        );
    });

    it("while the node is leaving", async () => {
      await start();
      node.isWithdrawn = true;
      expect(await refusal()).to.equal("503 overloaded");
    });
  });

  it("checks the password and the permissions for each call", async () => {
    const anonymous = await start();
    node.access = new Access(rulesFor([{ name: "b", permissions: ["read"] }]));
    expect(await refusal()).to.equal("401 unauthenticated");
    expect((await anonymous.call("GET /v1/kv/b/k")).code).to.equal("unauthenticated");
    const stream = await open(SHOP);
    expect((await stream.call("GET /v1/kv/b/k")).code).to.equal("key_not_found");
    expect((await stream.call("PUT /v1/kv/b/k", "v")).code).to.equal("forbidden");
    expect((await stream.call("GET /v1/kv/b/k\nx-dynamo-cluster:other")).code).to.equal(
      "misdirected_request",
    );
    node.access = new Access({ anonymous: "write", users: {} });
    expect((await stream.call("GET /v1/kv/b/k")).code).to.equal("unauthenticated");
  });

  it("fails only the call whose head or body is invalid", async () => {
    const stream = await start({ maxValueBytes: 3 });
    for (const [head, code] of [
      ["", "invalid_request"],
      ["GET http://localhost/v1/kv/b/k", "invalid_request"],
      ["GET /v1/kv/b/k\nAccept:*/*", "invalid_request"],
      ["GET /v1/kv/b/k\naccept:a\naccept:b", "invalid_request"],
      ["GET /v1/kv/b/k\nauthorization:Basic eDp5", "invalid_request"],
      ["GET /v1/kv/b/k\n__proto__:x", "invalid_request"],
      ['GET /v1/kv/b/k?wait_ms=9\nif-none-match:"x"', "invalid_query"],
      [`GET /v1/kv/b/k\na:${"x".repeat(30_000)}`, "headers_too_large"],
      ["PUT /v1/kv/b/k\nx-dynamo-contxt:none", "invalid_request"],
      ["PUT /v1/kv/b/k", "value_too_large"],
    ] as const)
      expect((await stream.call(head, head.startsWith("PUT") ? "long" : "")).code, head).to.equal(code);
    expect((await stream.call("PUT /v1/kv/b/k", "v")).status).to.equal(204);
  });

  it("is closed with a reason after a malformed message, and runs none of its calls", async () => {
    const other = await start();
    const put = requestFrame(1, "PUT /v1/kv/b/k", "v");
    for (const [message, status, reason] of [
      ["text", 1003, "a message must be binary"],
      [encodeMessages([put, put])[0]!.subarray(0, -1), 1002, "the message ends within a frame"],
      [encodeMessages([put, put])[0]!, 1002, "call 1 is still open"],
      [encodeMessages([put, { ...put, type: 9 }])[0]!, 1002, "a client cannot send a frame of type 9"],
      [Buffer.alloc(MAX_MESSAGE_BYTES + 1), 1009, ""],
    ] as const) {
      const stream = await open();
      stream.webSocket.send(message);
      expect(await stream.closed).to.deep.equal({ status, reason });
    }
    expect((await other.call("GET /v1/kv/b/k")).code).to.equal("key_not_found");
  });

  it("survives any frames, changed in any way, and answers each call at most once", async () => {
    const other = await start();
    const head = fc.tuple(
      fc.constantFrom("GET", "PUT", "POST", "DELETE", "PATCH", "HEAD", "TRACE"),
      fc.constantFrom(
        " /v1/kv/b/k",
        " /v1/kv/b.doc/k",
        " /v1/items/b/k",
        " /v1/kv/b",
        " /v1/batch",
        " /v1/time",
        " /v1/scan",
      ),
      fc.constantFrom("", "?ttl_s=5", "?timeout_ms=1", "?%", "/%ff"),
      fc.constantFrom(
        "",
        `\naccept:${BINARY_SIBLINGS_TYPE},`,
        "\nif-match:*",
        "\nx-dynamo-context:AA",
        "\n",
        "\né:é",
      ),
    );
    const frames = fc.array(fc.tuple(head, fc.oneof(fc.constant(""), fc.json(), fc.string()), fc.boolean()), {
      minLength: 1,
    });
    const changes = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 });
    await fc.assert(
      fc.asyncProperty(frames, changes, fc.integer({ min: 0, max: 9 }), async (calls, changed, mode) => {
        const stream = await open();
        const sent = calls.flatMap(([parts, body, isCanceled], i) => [
          requestFrame(i + 1, parts.join(""), body),
          ...(isCanceled ? [cancelFrame(i + 1)] : []),
        ]);
        const message = encodeMessages(sent)[0]!;
        for (const [at, byte] of changed) message[at % message.length] = byte;
        // These bytes go past the library, so they are taken for WebSocket frames.
        if (mode === 0) stream.socket.end(message);
        else stream.webSocket.send(message);
        stream.send(cancelFrame(0x7777_7777));
        const { webSocket } = stream;
        await until(
          () => stream.has(FrameType.cancel, 0x7777_7777) || webSocket.readyState !== webSocket.OPEN,
        );
        await until(() => node.admission.isIdle);
        const answered = stream.frames
          .filter(({ type }) => type === FrameType.response)
          .map(({ call }) => call);
        if (changed.length === 0) expect(new Set(answered).size).to.equal(answered.length);
        webSocket.terminate();
      }),
    );
    expect((await other.call("PUT /v1/kv/other/k", "v")).status).to.equal(204);
  });

  describe("never starts a waiting write", () => {
    const ways: Record<string, (stream: RawStream) => Promise<unknown>> = {
      "whose cancellation it has confirmed": (stream) => {
        stream.send(cancelFrame(2));
        return until(() => stream.has(FrameType.cancel, 2));
      },
      "after a reset": (stream) => (stream.socket.resetAndDestroy(), pause(50)),
      "after a proxy's ordinary close": (stream) => (stream.socket.end(), stream.closed),
    };
    for (const [way, giveUp] of Object.entries(ways))
      it(way, async () => {
        const stream = await start({ maxRequests: 1 });
        const unblock = blockStore();
        stream.send(
          ...[1, 2].map((call) => requestFrame(call, "PUT /v1/kv/b/k?timeout_ms=60000", `v${call}`)),
        );
        await until(() => node.admission.load().queued === 1);
        await giveUp(stream);
        unblock();
        await until(() => node.admission.isIdle);
        expect(node.service.puts.map(({ value }) => String(Buffer.from(value)))).to.deep.equal(["v1"]);
        expect(node.observed).to.include("PUT 0");
        expect(stream.has(FrameType.response, 2)).to.equal(false);
      });
  });

  it("lets a short response overtake long ones, whose memory counts until they are read", async () => {
    const stream = await start({ maxValueBytes: 12 * MIB });
    const value = await putLong(12 * MIB);
    stream.webSocket.pause();
    stream.send(requestFrame(1, "GET /v1/kv/b/long"), requestFrame(2, "GET /v1/kv/b/long"));
    await until(() => node.observed.filter((each) => each === "GET 200").length === 2);
    stream.send(requestFrame(3, "GET /v1/kv/b/short"), cancelFrame(2));
    await until(() => node.observed.includes("GET 404"));
    expect(node.admission.load().inflightBytes).to.be.within(12 * MIB, 18 * MIB);
    stream.webSocket.resume();
    expect(String((await stream.response(1)).body) === value).to.equal(true);
    const ends = stream.frames.filter(({ type }) => type === FrameType.response || type === FrameType.cancel);
    expect(ends.map(({ call }) => call)).to.deep.equal([2, 3, 1]);
    expect(stream.frames.findLast(({ call, type }) => call === 2 && type !== FrameType.window)).to.equal(
      ends[0],
    );
  });

  it("is closed if its client reads nothing", async () => {
    const stream = await start({ maxValueBytes: 12 * MIB, responseIdleTimeoutMs: 200 });
    await putLong(12 * MIB);
    stream.webSocket.pause();
    stream.send(requestFrame(1, "GET /v1/kv/b/long"));
    await until(() => node.observed.includes("rejected response_unread") && node.admission.isIdle);
  });

  it("is charged for an incomplete message, and closed if memory is short", async () => {
    const stream = await start({ pressureTimeoutMs: 100 }, 200_000);
    stream.webSocket.send(Buffer.alloc(180_000), { fin: false });
    const pings = setInterval(() => stream.webSocket.ping(), 5);
    void stream.closed.then(() => clearInterval(pings));
    await stream.closed;
    expect(node.observed).to.deep.equal(["rejected too_slow"]);
  });

  it("is charged for the input that waits while its client reads nothing", async () => {
    const stream = await start();
    stream.webSocket.pause();
    const [message] = encodeMessages(Array.from({ length: 20_000 }, (_, call) => cancelFrame(call)));
    for (let i = 0; i < 100; i++) stream.webSocket.send(message!);
    const isStuck = async (): Promise<boolean> => {
      const unsent = stream.webSocket.bufferedAmount;
      await pause(300);
      return (
        unsent === stream.webSocket.bufferedAmount && node.admission.load().inflightBytes >= message!.length
      );
    };
    await until(isStuck);
    expect(node.admission.load().inflightBytes).to.be.below(3 * message!.length);
  });

  it("refuses calls beyond the memory budget, and beyond 1,024", async () => {
    const stream = await start({}, 8 * MIB);
    const unblock = blockStore();
    stream.send(...gets(1_025));
    expect((await stream.response(1_025)).code).to.equal("overloaded");
    const other = await open();
    other.send(
      ...gets(200).map(({ call }) => requestFrame(call, `PUT /v1/kv/b/k${call}`, "v".repeat(60_000))),
    );
    expect((await other.response(200)).code).to.equal("overloaded");
    expect(node.observed).to.include.members(["shed pipeline", "shed inflight_bytes"]);
    unblock();
  });

  it("gets an equal share of its user's share as its window, and more if others leave room", async () => {
    const alone = await start({ maxRequests: 24 });
    node.access = new Access({ ...rulesFor([{ name: "b", permissions: ["read"] }]), anonymous: "write" });
    const shops = [await open(SHOP), await open(SHOP), await open(SHOP)];
    expect(alone.window).to.equal(24);
    const windows = async (): Promise<number[]> => {
      for (const stream of [alone, ...shops]) await stream.call("GET /v1/time");
      return [alone, ...shops].map(({ window }) => window);
    };
    const unblock = blockStore();
    for (const stream of shops) stream.send(...gets(1));
    alone.send(...gets(17));
    await until(() => node.admission.load().requests === 20);
    expect(await windows()).to.deep.equal([18, 4, 4, 4]);
    for (const stream of shops) stream.send(...gets(10, 2));
    await until(() => node.admission.load().requests === 50);
    expect(await windows()).to.deep.equal([12, 4, 4, 4]);
    unblock();
    await until(async () => (await windows()).every((window) => window === 24));
  });

  describe("is told to go away", () => {
    const reasons: Record<string, [HarnessLimits, () => unknown]> = {
      "at its maximum age": [{ maxConnectionAgeMs: 0 }, () => undefined],
      "by a node that drains": [{}, () => node.server.drain()],
      "after an error of the node": [{}, () => (node.service.failure = failed("storage_failed", "no disk"))],
    };
    for (const [reason, [limits, cause]] of Object.entries(reasons))
      it(`${reason}, before the response, and is still served`, async () => {
        const stream = await start(limits);
        cause();
        await stream.call("GET /v1/kv/b/k");
        const types = stream.frames.map(({ type }) => type).filter((type) => type !== FrameType.window);
        expect(types).to.deep.equal([FrameType.goAway, FrameType.response]);
        node.service.failure = undefined;
        expect((await stream.call("PUT /v1/kv/b/k", "v")).status).to.equal(204);
      });

    it("at a shutdown, which waits for its calls but not for an idle client", async () => {
      const [busy, idle] = [await start(), await open()];
      const unblock = blockStore();
      busy.send(...gets(1));
      await until(() => node.service.gets.length === 1);
      const stopped = node.server.stop(600_000);
      expect((await idle.closed).status).to.equal(1001);
      unblock();
      expect((await busy.response(1)).code).to.equal("key_not_found");
      await stopped;
      expect([busy.has(FrameType.goAway), idle.has(FrameType.goAway)]).to.deep.equal([true, true]);
    });
  });

  it("is closed when it has been idle, but not while it waits for the node", async () => {
    const stream = await start({ keepAliveTimeoutMs: 200 });
    const unblock = blockStore();
    stream.send(...gets(1));
    await pause(400);
    unblock();
    expect((await stream.response(1)).code).to.equal("key_not_found");
    await stream.closed;
  });
});
