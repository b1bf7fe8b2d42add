import { createServer, type IncomingMessage } from "node:http";
import { type AddressInfo, connect, Socket } from "node:net";
import { setImmediate as turn, setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import * as fc from "fast-check";
import { SIBLINGS_TYPE } from "../../../../common/api/http.ts";
import { parseFastRequest } from "../../../../node/http/fast-path.ts";
import { scaled } from "../../../support/property-defaults.ts";
import { until } from "../../../support/until.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { errorCode, sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

const unusedSocket = new Socket();
const parse = (text: string) => parseFastRequest(Buffer.from(text, "latin1"), unusedSocket);
const GET = "GET /v1/kv/b/k?r=1 HTTP/1.1\r\nHost: node\r\n";
const PUT = "PUT /v1/kv/b/k HTTP/1.1\r\nHost: node\r\n";

describe("parseFastRequest", () => {
  it("parses a complete GET without a body, and a complete PUT with one", () => {
    expect(parse(`${GET}X-Dynamo-Request-Id: \t r 1 \r\nAccept:\r\n\r\n`)).to.deep.include({
      method: "GET",
      url: "/v1/kv/b/k?r=1",
      headers: { host: "node", "x-dynamo-request-id": "r 1", accept: "" },
    });
    const put = parse(`${PUT}content-length: 3\r\n\r\nabc`);
    expect([put?.method, Buffer.from(put?.body ?? []).toString()]).to.deep.equal(["PUT", "abc"]);
    expect(parse(`${PUT}Content-Length:0\r\n\r\n`)?.body).to.have.length(0);
    expect(parse(`${GET}Connection: Keep-Alive\r\n\r\n`)?.method).to.equal("GET");
  });

  it("declines anything truncated, oversized or unusual", () => {
    const unusual = [
      "",
      "\r\n\r\n",
      GET,
      `${GET}\r\nG`,
      `${PUT}Content-Length: 3\r\n\r\nab`,
      `${PUT}Content-Length: 3\r\n\r\nabcd`,
      `${PUT}\r\n`,
      `${GET}Content-Length: 0\r\n\r\n`,
      `${PUT}Content-Length: 3\r\nContent-Length: 3\r\n\r\nabc`,
      `${PUT}Content-Length: +3\r\n\r\nabc`,
      `${PUT}Content-Length: 3, 3\r\n\r\nabc`,
      `${PUT}Content-Length : 3\r\n\r\nabc`,
      `${PUT}Transfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\nabc`,
      `${PUT}Content-Length: 3\r\nExpect: 100-continue\r\n\r\nabc`,
      `${GET}Connection: close\r\n\r\n`,
      `${GET}Connection: keep-alive, close\r\n\r\n`,
      `${GET}Proxy-Connection: close\r\n\r\n`,
      `${GET}Upgrade: h2c\r\n\r\n`,
      `${GET}X-A: b\r\n folded\r\n\r\n`,
      `${GET}X-A: b\nX-B: c\r\n\r\n`,
      `${GET}X-A: \0\r\n\r\n`,
      `${GET}X-A: \xe4\r\n\r\n`,
      `${GET}X-Dynamo-Request-Id: a\r\nx-dynamo-request-id: b\r\n\r\n`,
      `${GET}Constructor: a\r\n\r\n`,
      "GET /v1/kv/b/k HTTP/1.1\r\nX-Host: node\r\n\r\n",
      "GET /v1/kv/b/k HTTP/1.0\r\nHost: node\r\n\r\n",
      "GET /v1/ring HTTP/1.1\r\nHost: node\r\n\r\n",
      "GET http://node/v1/kv/b/k HTTP/1.1\r\nHost: node\r\n\r\n",
      "DELETE /v1/kv/b/k HTTP/1.1\r\nHost: node\r\n\r\n",
      `${GET}${Array.from({ length: 256 }, (_, i) => `X-${i}: a\r\n`).join("")}\r\n`,
      `${PUT}Content-Length: 70000\r\n\r\n${"x".repeat(70_000)}`,
    ];
    for (const text of unusual) expect(parse(text), JSON.stringify(text.slice(0, 120))).to.equal(undefined);
  });

  it("runs in linear time", function () {
    this.timeout(60_000);
    const spaces = `${GET}X-A: ${" ".repeat(3_900)}\xe4\r\n\r\n`;
    // A pattern that backtracks over the spaces would take minutes and exceed the test's timeout.
    for (let i = 0; i < 10_000; i++) expect(parse(spaces)).to.equal(undefined);
  });

  it("accepts only input that Node's parser reads as the same single request", async function () {
    const received: IncomingMessage[] = [];
    const server = createServer((incoming, response) => {
      received.push(incoming);
      incoming.resume();
      incoming.on("end", () => response.end());
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as AddressInfo;
    const chunk = fc.constantFrom(
      "GET ",
      "PUT ",
      "/v1/kv/b/k",
      " HTTP/1.1\r\n",
      "Host: n\r\n",
      "Content-Length: ",
      "0\r\n",
      "3\r\n",
      "\r\n",
      "abc",
      "x-a:\r\n",
      "\n",
      ": ",
      "\t",
    );
    const head = fc.constantFrom(GET, PUT, `${PUT}Content-Length: 3\r\n`, "");
    const tail = fc.constantFrom("", "\r\n", "\r\nabc");
    const text = fc
      .tuple(head, fc.array(chunk, { maxLength: 3 }), tail)
      .map(([start, rest, end]) => start + rest.join("") + end);
    let fastRequests = 0;
    try {
      await fc.assert(
        fc.property(text, async (sent) => {
          const parsed = parse(sent);
          if (parsed === undefined) return;
          fastRequests += 1;
          received.length = 0;
          const connection = new RawConnection({ host: "127.0.0.1", port });
          connection.write(sent);
          expect((await connection.readResponse()).status).to.equal(200);
          connection.destroy();
          expect(received.length).to.equal(1);
          const { method, url, complete, headers, rawHeaders } = received[0]!;
          expect([method, url, complete]).to.deep.equal([parsed.method, parsed.url, true]);
          expect(headers).to.deep.equal(parsed.headers);
          expect(rawHeaders.length).to.equal(2 * Object.keys(parsed.headers).length);
        }),
        { numRuns: scaled(5_000), examples: [[`${GET}\r\n`]] },
      );
    } finally {
      server.closeAllConnections();
      server.close();
    }
    expect(fastRequests).to.be.above(50);
  });
});

const put = request("PUT", "/v1/kv/b/k", [], "value");
const get = request("GET", "/v1/kv/b/k");
/** A PUT whose body has not been sent. */
const incompletePut = request("PUT", "/v1/kv/b/k", [`Content-Length: ${get.length}`]);

describe("fast path connections", () => {
  let harness: HttpHarness;
  let connection: RawConnection;
  /** The number of requests that Node's parser has read. */
  let parsed: number;
  /** The server's end of the most recent connection. */
  let serverSocket: Socket;

  async function start(limits: ConstructorParameters<typeof HttpHarness>[0] = {}): Promise<void> {
    harness = new HttpHarness(limits);
    await harness.start();
    parsed = 0;
    harness.server.listener.server.on("connection", (socket) => (serverSocket = socket));
    harness.server.listener.server.on("request", ({ url }) => (parsed += Number(url?.startsWith("/v1/kv/"))));
    connection = new RawConnection(harness);
  }

  afterEach(async () => {
    connection.destroy();
    await harness.stop();
  });

  /** Sends a request, and returns its status and the path that served it. */
  async function send(text: string): Promise<[status: number, reader: "parser" | "fast"]> {
    const before = parsed;
    connection.write(text);
    const { status } = await connection.readResponse();
    return [status, parsed === before ? "fast" : "parser"];
  }

  /** Resolves when the server has read the text, so that the next write arrives as a separate chunk. */
  async function sendChunk(text: string): Promise<void> {
    const bytes = serverSocket.bytesRead + text.length;
    connection.write(text);
    await until("the chunk is read", () => serverSocket.bytesRead >= bytes);
  }

  function blockStore(): () => void {
    let open = (): void => {};
    harness.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  it("serve simple requests directly, starting with the first on a connection", async () => {
    await start();
    expect(await send(put)).to.deep.equal([204, "fast"]);
    expect(await send(get)).to.deep.equal([200, "fast"]);
    expect(await send(request("DELETE", "/v1/kv/b/k"))).to.deep.equal([204, "parser"]);
    expect(await send(get), "the request boundary is not proven yet").to.deep.equal([404, "parser"]);
    expect(await send(get)).to.deep.equal([404, "fast"]);
    expect(harness.observed).to.deep.equal(["PUT 204", "GET 200", "DELETE 204", "GET 404", "GET 404"]);
    expect(harness.admission.load()).to.include({ requests: 0, inflightBytes: 0 });
  });

  it("reject the same requests as the parser's path", async () => {
    await start({ maxValueBytes: 10 });
    expect(await send(request("PUT", "/v1/kv/b/k", [], "v".repeat(11)))).to.deep.equal([413, "fast"]);
    expect(await send(request("GET", "/v1/kv/b/k?r=x"))).to.deep.equal([400, "fast"]);
    expect(await send(request("GET", "/v1/kv/b/k", ["If-Match: *"]))).to.deep.equal([400, "fast"]);
    expect(await send(get.replace("localhost", "evil.example"))).to.deep.equal([421, "fast"]);
    expect(await send(get)).to.deep.equal([404, "fast"]);
  });

  it("shed requests at the concurrency limit", async () => {
    await start({ maxRequests: 1 });
    const open = blockStore();
    const other = new RawConnection(harness);
    other.write(get);
    await until(() => harness.admission.load().requests >= 1);
    connection.write(request("GET", "/v1/kv/b/k?timeout_ms=20"));
    const shed = await connection.readResponse();
    expect([shed.status, errorCode(shed), parsed]).to.deep.equal([503, "overloaded", 0]);
    expect(Number(shed.headers.get("retry-after"))).to.be.within(1, 3);
    open();
    expect((await other.readResponse()).status).to.equal(404);
    expect(await send(get)).to.deep.equal([404, "fast"]);
    other.destroy();
  });

  it("never treat a body as a request, even if it looks like one", async () => {
    await start();
    await send(put);
    await sendChunk(incompletePut);
    connection.write(get);
    expect((await connection.readResponse()).status).to.equal(204);
    expect(Buffer.from(harness.service.puts.at(-1)!.value).toString()).to.equal(get);
  });

  it("never treat a header value as a request, wherever the chunks are split", async () => {
    await start();
    await send(put);
    await sendChunk("GET /v1/kv/b/k HTTP/1.1\r\nX-Dynamo-Request-Id: first\r\nX-A: ");
    connection.write("GET /v1/kv/b/other HTTP/1.1\r\nHost: localhost\r\n\r\n");
    expect((await connection.readResponse()).headers.get("x-dynamo-request-id")).to.equal("first");
    expect(await send(get)).to.deep.equal([200, "parser"]);
  });

  it("never treat a header value as a request after a body that looks like one", async () => {
    await start();
    await send(put);
    const inner = request("PUT", "/v1/kv/b/k", [], "");
    const next = "GET /v1/kv/b/k HTTP/1.1\r\nX-Dynamo-Request-Id: next\r\nX-A: ";
    // On its own this chunk is one complete simple request, but its headers are the end of the previous body.
    const chunk = request("PUT", "/v1/kv/b/k", [], inner + next);
    await sendChunk(request("PUT", "/v1/kv/b/k", [`Content-Length: ${chunk.indexOf(inner)}`]));
    connection.write(chunk);
    expect([
      (await connection.readResponse()).status,
      (await connection.readResponse()).status,
    ]).to.deep.equal([204, 204]);
    connection.write(get);
    expect((await connection.readResponse()).headers.get("x-dynamo-request-id")).to.equal("next");
  });

  it("defer pipelined requests until the response is sent, and preserve their order", async () => {
    await start();
    await send(put);
    const open = blockStore();
    const ids = ["1", "2", "3", "4"];
    for (const id of ids) await sendChunk(request("GET", "/v1/kv/b/k", [`X-Dynamo-Request-Id: ${id}`]));
    expect(harness.service.gets.length).to.equal(1);
    open();
    const receivedIds: (string | undefined)[] = [];
    for (const _ of ids)
      receivedIds.push((await connection.readResponse()).headers.get("x-dynamo-request-id"));
    expect(receivedIds).to.deep.equal(ids);
  });

  it("charge pipelined bytes to the request in flight", async () => {
    await start();
    await send(put);
    const open = blockStore();
    connection.write(get);
    await until(() => harness.service.gets.length > 0);
    expect(harness.admission.load().inflightBytes).to.equal(0);
    connection.write("x".repeat(1_000_000));
    await until(() => harness.admission.load().inflightBytes >= 64 * 1024);
    await pause(20);
    expect(serverSocket.readableLength).to.be.at.most(harness.admission.load().inflightBytes);
    open();
    expect((await connection.readResponse()).status).to.equal(200);
    await until(() => harness.admission.load().inflightBytes === 0);
  });

  it("respond to a client that has half-closed, and then close", async () => {
    await start();
    await send(put);
    const open = blockStore();
    connection.socket.end(get);
    await until(() => harness.service.gets.length > 0);
    await pause(20);
    open();
    expect((await connection.readResponse()).body.toString()).to.equal("value");
    await connection.closed();
  });

  it("close if the client sends nothing", async () => {
    await start({ headersTimeoutMs: 100 });
    await connection.closed();
    expect(connection.unread).to.equal("");
  });

  it("close when idle after a response", async () => {
    await start({ keepAliveTimeoutMs: 100 });
    expect(await send(get)).to.deep.equal([404, "fast"]);
    await connection.closed();
    expect(connection.unread).to.equal("");
  });

  it("disconnect a client that does not read its response, on either path", async () => {
    const valueBytes = 8 * 1024 * 1024;
    await start({ maxValueBytes: valueBytes, responseIdleTimeoutMs: 200 });
    await send(request("PUT", "/v1/kv/b/k", [], "v".repeat(valueBytes)));
    for (const text of [get, get + get, get + request("CONNECT", "elsewhere:443")]) {
      harness.observed.length = 0;
      const stalled = new RawConnection(harness);
      stalled.write(request("GET", "/v1/kv/b/none"));
      expect((await stalled.readResponse()).status).to.equal(404);
      stalled.socket.pause();
      stalled.write(text);
      await until(() => harness.observed.includes("rejected response_unread"));
      await until(() => harness.admission.load().inflightBytes === 0);
      stalled.destroy();
    }
  });

  it("close immediately on shutdown if they are idle", async () => {
    await start();
    await send(put);
    const open = blockStore();
    const busy = new RawConnection(harness);
    busy.write(get);
    await until(() => harness.service.gets.length > 0);
    const stopped = harness.server.stop(600_000);
    await connection.closed();
    open();
    expect((await busy.readResponse()).status).to.equal(200);
    await stopped;
  });

  it("are destroyed after the grace period if they are busy", async () => {
    await start();
    const open = blockStore();
    connection.write(get);
    await until(() => harness.service.gets.length > 0);
    await harness.server.stop(100);
    await connection.closed();
    expect([connection.unread, parsed]).to.deep.equal(["", 0]);
    open();
  });

  it("survive a reset between requests", async () => {
    await start();
    await send(get);
    connection.socket.resetAndDestroy();
    await until(() => serverSocket.destroyed);
    expect(harness.observed).to.deep.equal(["GET 404", "rejected ECONNRESET"]);
  });

  it("survive a client that disconnects before its response", async () => {
    await start();
    await send(put);
    const open = blockStore();
    connection.write(get);
    await until(() => harness.service.gets.length > 0);
    connection.destroy();
    await pause(20);
    open();
    await until(
      () => harness.admission.load().requests === 0 && harness.admission.load().inflightBytes === 0,
    );
    connection = new RawConnection(harness);
    expect((await send(get))[0]).to.equal(200);
  });

  it("close after a complete response while the node is draining", async () => {
    await start();
    await send(put);
    const open = blockStore();
    connection.write(get);
    await until(() => harness.service.gets.length > 0);
    const stopped = harness.server.stop(600_000);
    await pause(50);
    open();
    const response = await connection.readResponse();
    expect([response.status, response.headers.get("connection")]).to.deep.equal([200, "close"]);
    await connection.closed();
    await stopped;
  });

  it("never feed bytes after a CONNECT to a parser that another connection has reused", async () => {
    await start();
    connection.socket.allowHalfOpen = true;
    await send(put);
    connection.write(request("CONNECT", "elsewhere:443"));
    expect((await connection.readResponse()).status).to.equal(405);
    const later = new RawConnection(harness);
    later.write(get);
    expect((await later.readResponse()).status).to.equal(200);
    connection.write(get);
    await pause(50);
    expect(later.unread).to.equal("");
    connection.socket.end();
    await pause(20);
    later.write(get);
    expect((await later.readResponse()).status).to.equal(200);
    later.destroy();
  });

  it("survive a reset before the response to a CONNECT", async () => {
    await start();
    const open = blockStore();
    connection.write(get + request("CONNECT", "elsewhere:443"));
    await until(() => harness.observed.includes("rejected CONNECT"));
    connection.socket.resetAndDestroy();
    await until(() => serverSocket.destroyed);
    open();
    connection = new RawConnection(harness);
    expect(await send(get)).to.deep.equal([404, "fast"]);
  });

  it("produce the same responses as Node's parser alone, wherever the chunks are split", async function () {
    await start();
    const reference = new HttpHarness();
    await reference.start();
    // Restore Node's own connection listener, so that the parser handles everything.
    const { server } = reference.server.listener;
    server.removeListener("connection", server.listeners("connection")[0] as () => void);
    server.prependListener("connection", createServer().listeners("connection")[0] as () => void);
    const message = fc.constantFrom(
      ...Array.from({ length: 4 }, () => [get, put]).flat(),
      request("PUT", "/v1/kv/b/k", ["Connection: keep-alive"], get),
      request("PUT", "/v1/kv/b/k", ["Transfer-Encoding: chunked"]) +
        `${get.length.toString(16)}\r\n${get}\r\n0\r\n\r\n`,
      request("GET", "/v1/kv/b/k", ["Content-Length: 0"]),
      request("GET", "/v1/kv/b/k", [`Content-Length: ${get.length}`]) + get,
      request("GET", "/v1/kv/b/k", ["X-A: 1", "X-A: 2"]),
      request("GET", "/v1/kv/b/none"),
      request("GET", "/v1/kv/b/k", [`Accept: ${SIBLINGS_TYPE}`]),
      request("GET", "/v1/kv/b/none", ['If-None-Match: W/"none"']),
      request("GET", "/v1/kv/b/k?r=9"),
      request("HEAD", "/v1/kv/b/none"),
      request("DELETE", "/v1/kv/b/k"),
      request("GET", "/v1/ring"),
      "\r\n",
      // The next bytes belong to these incomplete requests, even if they look like a complete one.
      incompletePut,
      "GET /v1/kv/b/k HTTP/1.1\r\nHost: localhost\r\nX-A: ",
    );
    const last = fc.constantFrom(
      "",
      get,
      "GET /v1/kv/b/k HTTP/1.1\r\n",
      "G",
      "\0",
      request("GET", "/", ["Connection: close"]),
    );
    // Usually past the end of the message, in which case it is not split.
    const splitOffset = fc.nat(1_000);
    /** Whether the next message starts in the same chunk. */
    const joins = fc.constantFrom(true, false, false, false);
    try {
      await fc.assert(
        fc.property(
          fc.array(fc.tuple(message, splitOffset, joins), { maxLength: 8 }),
          last,
          async (messages, end) => {
            const chunks = [""];
            for (const [text, offset, isJoined] of messages) {
              chunks.push(chunks.pop()! + text.slice(0, offset));
              if (offset < text.length) chunks.push(text.slice(offset));
              if (!isJoined) chunks.push("");
            }
            // Complete any pending body, or the server would wait for it.
            if (messages.some(([text]) => text === incompletePut)) chunks.push("x".repeat(get.length));
            const [expected, actual] = [
              await collectResponses(reference, [...chunks, end]),
              await collectResponses(harness, [...chunks, end]),
            ];
            expect(actual).to.equal(expected);
          },
        ),
        { numRuns: scaled(100), examples: [[[[get, get.length, false]], ""]] },
      );
    } finally {
      await reference.stop();
    }
    const responses = harness.observed.filter((each) => /^[A-Z]+ \d/.test(each)).length;
    expect(responses - parsed, "requests served by the fast path").to.be.above(30);
  });
});

/** Returns all bytes received until the server closes, minus the fields that vary between runs. */
async function collectResponses({ host, port }: HttpHarness, chunks: readonly string[]): Promise<string> {
  const socket = connect({ host, port, allowHalfOpen: true, noDelay: true });
  let received = "";
  const closed = new Promise<void>((resolve) => {
    socket.on("data", (chunk: Buffer) => (received += chunk.toString("latin1")));
    socket.on("error", () => resolve());
    socket.on("end", () => resolve());
  });
  for (const chunk of chunks) {
    if (chunk === "") continue;
    socket.write(chunk, "latin1");
    // Usually enough for a response, since both sides run in this process.
    for (let i = 0; i < 8; i++) await turn();
  }
  socket.end();
  await closed;
  socket.destroy();
  return received.replaceAll(VARYING, "");
}

const VARYING =
  /^(?:Date|Retry-After|X-Dynamo-Context|X-Dynamo-Modified|X-Dynamo-Request-Id|X-Dynamo-Time-Ms): .*\r\n|"(?:context|modified|requestId)":"[^"]*"/gim;

/** Far more than the kernel buffers for a client, which is about 4 MiB and varies between runs. */
const VALUE_BYTES = 12 * 1024 * 1024;

describe("FastResponse", () => {
  let harness: HttpHarness;
  let connection: RawConnection;
  /** The server's end of the connection. */
  let serverSocket: Socket;

  /** Starts the server and sends one request, so that the connection is established. */
  async function start(limits: ConstructorParameters<typeof HttpHarness>[0] = {}): Promise<void> {
    harness = new HttpHarness({ maxValueBytes: VALUE_BYTES, ...limits });
    await harness.start();
    harness.server.listener.server.once("connection", (socket) => (serverSocket = socket));
    connection = new RawConnection(harness);
    connection.write(request("GET", "/v1/kv/b/none"));
    await connection.readResponse();
  }

  afterEach(async () => {
    connection.destroy();
    await harness.stop();
  });

  async function storeLongValues(number = 1): Promise<void> {
    const longPut = request("PUT", "/v1/kv/b/k?w=3", ["X-Dynamo-Context: none"], "v".repeat(VALUE_BYTES));
    for (let i = 0; i < number; i++) expect((await sendRequest(harness, longPut)).status).to.equal(204);
  }

  function blockStore(): () => void {
    let open = (): void => {};
    harness.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  it("is delivered in full to a client that has half-closed, however large it is", async () => {
    await start();
    await storeLongValues();
    const open = blockStore();
    connection.socket.end(get);
    await until(() => harness.service.gets.length === 2);
    await pause(20);
    open();
    expect((await connection.readResponse()).body.length).to.equal(VALUE_BYTES);
    await connection.closed();
  });

  it("is delivered in full while the node is draining, however large it is", async () => {
    await start();
    await storeLongValues();
    const open = blockStore();
    connection.write(get);
    await until(() => harness.service.gets.length === 2);
    const stopped = harness.server.stop(600_000);
    open();
    const response = await connection.readResponse();
    expect([response.headers.get("connection"), response.body.length]).to.deep.equal(["close", VALUE_BYTES]);
    await connection.closed();
    await stopped;
  });

  for (const [parser, headers] of Object.entries({ "the fast path": [], "Node's parser": ["TE: trailers"] }))
    it(`discards later requests once it has Connection: close, on ${parser}`, async () => {
      await start();
      await storeLongValues();
      const open = blockStore();
      connection.write(request("GET", "/v1/kv/b/k", headers));
      await until(() => harness.service.gets.length === 2);
      connection.write(request("PUT", "/v1/kv/b/early", [], "v"));
      await pause(20);
      connection.socket.pause();
      const stopped = harness.server.stop(600_000);
      open();
      await pause(50);
      connection.write(request("PUT", "/v1/kv/b/late", [], "v"));
      await pause(50);
      connection.socket.resume();
      expect((await connection.readResponse()).body.length).to.equal(VALUE_BYTES);
      await connection.closed();
      await stopped;
      expect(harness.service.puts.length).to.equal(1);
    });

  it("holds its memory reservation until flushed, even when streamed", async () => {
    await start();
    await storeLongValues(3);
    connection.socket.pause();
    connection.write(get);
    await until(() => harness.service.gets.length === 2);
    await until(() => harness.admission.load().requests === 0);
    expect(harness.admission.load().inflightBytes).to.be.within(3 * VALUE_BYTES, 3 * VALUE_BYTES + 1_000);
    // Read the first sibling and part of the second.
    let receivedBytes = 0;
    connection.socket.on("data", (chunk: Buffer) => {
      receivedBytes += chunk.length;
      if (receivedBytes > 1.5 * VALUE_BYTES) connection.socket.pause();
    });
    connection.socket.resume();
    await until(() => connection.socket.isPaused());
    await pause(50);
    expect(harness.admission.load().inflightBytes).to.be.within(3 * VALUE_BYTES, 3 * VALUE_BYTES + 1_000);
    connection.destroy();
    await until(() => harness.admission.load().inflightBytes === 0);
  });

  it("closes its connection if the client reads nothing for too long", async () => {
    await start({ responseIdleTimeoutMs: 300 });
    await storeLongValues();
    connection.socket.pause();
    connection.write(get);
    await until(() => harness.observed.includes("rejected response_unread"));
  });

  it("does not touch a parser that another connection has reused", async () => {
    await start();
    const open = blockStore();
    connection.socket.end(get);
    await until(() => harness.service.gets.length === 2);
    await pause(20);
    serverSocket.destroy();
    await connection.closed();
    let accepted: Socket | undefined;
    harness.server.listener.server.once("connection", (socket) => (accepted = socket));
    const later = new RawConnection(harness);
    later.write("GET /v1/kv/b/none HTTP/1.1\r\nHost: lo");
    await until(() => Number(accepted?.bytesRead) > 0);
    open();
    await pause(20);
    later.write("calhost\r\n\r\n");
    expect((await later.readResponse()).status).to.equal(404);
    expect(harness.observed.filter((each) => each.startsWith("rejected"))).to.deep.equal([]);
    later.destroy();
  });

  it("closes its connection if the client does not read an error response", async () => {
    await start({ responseIdleTimeoutMs: 200 });
    // Simulate a full kernel send buffer.
    serverSocket.cork();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => harness.observed.includes("rejected response_unread"));
  });

  it("is evicted for a new client if nobody reads it", async () => {
    await start({ maxConnections: 1 });
    serverSocket.cork();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => harness.observed.includes("GET 400"));
    expect((await sendRequest(harness, get)).status).to.equal(404);
  });
});
