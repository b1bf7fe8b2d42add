import { expect } from "chai";
import fc from "fast-check";
import { createServer } from "node:http";
import { connect, type Socket } from "node:net";
import { setImmediate as turn, setTimeout as pause } from "node:timers/promises";
import { SIBLINGS_TYPE } from "../../../../../node/contract/http-headers.ts";
import { until } from "../../../until.ts";
import { HttpRig } from "../http-rig.ts";
import { errorCode, RawConnection, request } from "../raw-http.ts";
import { scaled } from "../../../../property-defaults.ts";

const put = request("PUT", "/v1/kv/b/k", [], "value");
const get = request("GET", "/v1/kv/b/k");
/** Its body is missing. */
const openPut = request("PUT", "/v1/kv/b/k", [`Content-Length: ${get.length}`]);

describe("plain connection", () => {
  let rig: HttpRig;
  let connection: RawConnection;
  /** Requests that Node's parser has found. */
  let parsed: number;
  /** The server's end of the last connection. */
  let served: Socket;

  async function start(limits: ConstructorParameters<typeof HttpRig>[0] = {}): Promise<void> {
    rig = new HttpRig(limits);
    await rig.start();
    parsed = 0;
    rig.server.listener.server.on("connection", (socket) => (served = socket));
    rig.server.listener.server.on("request", ({ url }) => (parsed += Number(url?.startsWith("/v1/kv/"))));
    connection = new RawConnection(rig);
  }

  afterEach(async () => {
    connection.destroy();
    await rig.stop();
  });

  /** Sends a request and returns its status, and who has read it. */
  async function send(text: string): Promise<[status: number, reader: "parser" | "plain"]> {
    const before = parsed;
    connection.write(text);
    const { status } = await connection.answer();
    return [status, parsed === before ? "plain" : "parser"];
  }

  /** Resolves when the server has read the text. So what is written next is another piece. */
  async function sendPiece(text: string): Promise<void> {
    const bytes = served.bytesRead + text.length;
    connection.write(text);
    await until("the piece is read", () => served.bytesRead >= bytes);
  }

  function holdStore(): () => void {
    let open = (): void => {};
    rig.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  it("serves plain requests itself, from the first one of a connection on", async () => {
    await start();
    expect(await send(put)).to.deep.equal([204, "plain"]);
    expect(await send(get)).to.deep.equal([200, "plain"]);
    expect(await send(request("DELETE", "/v1/kv/b/k"))).to.deep.equal([204, "parser"]);
    expect(await send(get), "the parser may be in the middle of something").to.deep.equal([404, "parser"]);
    expect(await send(get)).to.deep.equal([404, "plain"]);
    expect(rig.observed).to.deep.equal(["PUT 204", "GET 200", "DELETE 204", "GET 404", "GET 404"]);
    expect(rig.server.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("refuses what the parser's path refuses", async () => {
    await start({ valueBytesMax: 10 });
    expect(await send(request("PUT", "/v1/kv/b/k", [], "v".repeat(11)))).to.deep.equal([413, "plain"]);
    expect(await send(request("GET", "/v1/kv/b/k?r=x"))).to.deep.equal([400, "plain"]);
    expect(await send(request("GET", "/v1/kv/b/k", ["If-Match: *"]))).to.deep.equal([400, "plain"]);
    expect(await send(get.replace("localhost", "evil.example"))).to.deep.equal([421, "plain"]);
    expect(await send(get)).to.deep.equal([404, "plain"]);
  });

  it("sheds requests while as many as the limit are under way", async () => {
    await start({ requestsMax: 1 });
    const open = holdStore();
    const other = new RawConnection(rig);
    other.write(get);
    await until(() => rig.server.load().requests >= 1);
    connection.write(get);
    const shed = await connection.answer();
    expect([shed.status, errorCode(shed), parsed]).to.deep.equal([503, "overloaded", 0]);
    expect(Number(shed.headers.get("retry-after"))).to.be.within(1, 3);
    open();
    expect((await other.answer()).status).to.equal(404);
    expect(await send(get)).to.deep.equal([404, "plain"]);
    other.destroy();
  });

  it("takes no body for a request, whatever it spells", async () => {
    await start();
    await send(put);
    await sendPiece(openPut);
    connection.write(get);
    expect((await connection.answer()).status).to.equal(204);
    expect(Buffer.from(rig.service.puts.at(-1)!.value).toString()).to.equal(get);
  });

  it("takes no header's value for a request, wherever the network cuts the bytes", async () => {
    await start();
    await send(put);
    await sendPiece("GET /v1/kv/b/k HTTP/1.1\r\nX-Dynamo-Request-Id: first\r\nX-A: ");
    connection.write("GET /v1/kv/b/other HTTP/1.1\r\nHost: localhost\r\n\r\n");
    expect((await connection.answer()).headers.get("x-dynamo-request-id")).to.equal("first");
    expect(await send(get)).to.deep.equal([200, "parser"]);
  });

  it("takes no header's value for a request after a body that spells one", async () => {
    await start();
    await send(put);
    const inner = request("PUT", "/v1/kv/b/k", [], "");
    const next = "GET /v1/kv/b/k HTTP/1.1\r\nX-Dynamo-Request-Id: next\r\nX-A: ";
    // Alone, this piece is one whole plain request. But its head is the last part of the body before it.
    const piece = request("PUT", "/v1/kv/b/k", [], inner + next);
    await sendPiece(request("PUT", "/v1/kv/b/k", [`Content-Length: ${piece.indexOf(inner)}`]));
    connection.write(piece);
    expect([(await connection.answer()).status, (await connection.answer()).status]).to.deep.equal([
      204, 204,
    ]);
    connection.write(get);
    expect((await connection.answer()).headers.get("x-dynamo-request-id")).to.equal("next");
  });

  it("holds what comes before the answer, and keeps the order", async () => {
    await start();
    await send(put);
    const open = holdStore();
    const ids = ["1", "2", "3", "4"];
    for (const id of ids) await sendPiece(request("GET", "/v1/kv/b/k", [`X-Dynamo-Request-Id: ${id}`]));
    expect(rig.service.gets.length).to.equal(1);
    open();
    const seen: (string | undefined)[] = [];
    for (const _ of ids) seen.push((await connection.answer()).headers.get("x-dynamo-request-id"));
    expect(seen).to.deep.equal(ids);
  });

  it("counts what comes too early for the request that was not waited for", async () => {
    await start();
    await send(put);
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length > 0);
    expect(rig.server.load().heldBytes).to.equal(0);
    connection.write("x".repeat(1_000_000));
    await until(() => rig.server.load().heldBytes >= 64 * 1024);
    await pause(20);
    expect(served.readableLength).to.be.at.most(rig.server.load().heldBytes);
    open();
    expect((await connection.answer()).status).to.equal(200);
    await until(() => rig.server.load().heldBytes === 0);
  });

  it("answers a client that has ended its side, and closes then", async () => {
    await start();
    await send(put);
    const open = holdStore();
    connection.socket.end(get);
    await until(() => rig.service.gets.length > 0);
    await pause(20);
    open();
    expect((await connection.answer()).body.toString()).to.equal("value");
    await connection.closed();
  });

  it("closes a connection that sends nothing", async () => {
    await start({ headersTimeoutMs: 100 });
    await connection.closed();
    expect(connection.unread).to.equal("");
  });

  it("closes a connection that is idle after its response", async () => {
    await start({ keepAliveTimeoutMs: 100 });
    expect(await send(get)).to.deep.equal([404, "plain"]);
    await connection.closed();
    expect(connection.unread).to.equal("");
  });

  it("cuts a client that does not take its answer, whoever has read the request", async () => {
    const valueBytes = 8 * 1024 * 1024;
    await start({ valueBytesMax: valueBytes, answerTimeoutMs: 200 });
    await send(request("PUT", "/v1/kv/b/k", [], "v".repeat(valueBytes)));
    for (const text of [get, get + get, get + request("CONNECT", "elsewhere:443")]) {
      rig.observed.length = 0;
      const deaf = new RawConnection(rig);
      deaf.write(request("GET", "/v1/kv/b/none"));
      expect((await deaf.answer()).status).to.equal(404);
      deaf.socket.pause();
      deaf.write(text);
      await until(() => rig.observed.includes("refused answer_unread"));
      await until(() => rig.server.load().heldBytes === 0);
      deaf.destroy();
    }
  });

  it("closes idle connections at once when the node stops", async () => {
    await start();
    await send(put);
    const open = holdStore();
    const busy = new RawConnection(rig);
    busy.write(get);
    await until(() => rig.service.gets.length > 0);
    const stopped = rig.server.stop(600_000);
    await connection.closed();
    open();
    expect((await busy.answer()).status).to.equal(200);
    await stopped;
  });

  it("cuts the other connections after the grace time", async () => {
    await start();
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length > 0);
    await rig.server.stop(100);
    await connection.closed();
    expect([connection.unread, parsed]).to.deep.equal(["", 0]);
    open();
  });

  it("outlives a client that resets its connection before it has sent a request", async () => {
    await start();
    await send(get);
    connection.socket.resetAndDestroy();
    await until(() => served.destroyed);
    expect(rig.observed).to.deep.equal(["GET 404", "refused ECONNRESET"]);
  });

  it("outlives a client that leaves before its answer", async () => {
    await start();
    await send(put);
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length > 0);
    connection.destroy();
    await pause(20);
    open();
    await until(() => rig.server.load().requests === 0 && rig.server.load().heldBytes === 0);
    connection = new RawConnection(rig);
    expect((await send(get))[0]).to.equal(200);
  });

  it("ends the connection with the answer while the node drains, and cuts no answer off", async () => {
    await start();
    await send(put);
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length > 0);
    const stopped = rig.server.stop(600_000);
    await pause(50);
    open();
    const answer = await connection.answer();
    expect([answer.status, answer.headers.get("connection")]).to.deep.equal([200, "close"]);
    await connection.closed();
    await stopped;
  });

  it("leaves no parser that a later connection gets to bytes after a CONNECT", async () => {
    await start();
    connection.socket.allowHalfOpen = true;
    await send(put);
    connection.write(request("CONNECT", "elsewhere:443"));
    expect((await connection.answer()).status).to.equal(405);
    const later = new RawConnection(rig);
    later.write(get);
    expect((await later.answer()).status).to.equal(200);
    connection.write(get);
    await pause(50);
    expect(later.unread).to.equal("");
    connection.socket.end();
    await pause(20);
    later.write(get);
    expect((await later.answer()).status).to.equal(200);
    later.destroy();
  });

  it("survives a client that resets its connection before a CONNECT has its answer", async () => {
    await start();
    const open = holdStore();
    connection.write(get + request("CONNECT", "elsewhere:443"));
    await until(() => rig.observed.includes("refused CONNECT"));
    connection.socket.resetAndDestroy();
    await until(() => served.destroyed);
    open();
    connection = new RawConnection(rig);
    expect(await send(get)).to.deep.equal([404, "plain"]);
  });

  it("gives every answer that Node's parser alone gives, wherever the network cuts the bytes", async function () {
    await start();
    const reference = new HttpRig();
    await reference.start();
    // With Node's own listener for connections instead of ours, the parser gets everything.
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
      // What follows belongs to these, even if it is one whole plain request.
      openPut,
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
    // Mostly beyond the end: then nothing is cut.
    const cut = fc.nat(1_000);
    /** Whether the next message begins in the same piece. */
    const joins = fc.constantFrom(true, false, false, false);
    try {
      await fc.assert(
        fc.asyncProperty(
          fc.array(fc.tuple(message, cut, joins), { maxLength: 8 }),
          last,
          async (messages, end) => {
            const pieces = [""];
            for (const [text, at, isJoined] of messages) {
              pieces.push(pieces.pop()! + text.slice(0, at));
              if (at < text.length) pieces.push(text.slice(at));
              if (!isJoined) pieces.push("");
            }
            // Ends a body that is still awaited. Otherwise the server would wait for it.
            if (messages.some(([text]) => text === openPut)) pieces.push("x".repeat(get.length));
            const [expected, given] = [
              await answersOf(reference, [...pieces, end]),
              await answersOf(rig, [...pieces, end]),
            ];
            expect(given).to.equal(expected);
          },
        ),
        { numRuns: scaled(100), examples: [[[[get, get.length, false]], ""]] },
      );
    } finally {
      await reference.stop();
    }
    const answered = rig.observed.filter((each) => /^[A-Z]+ \d/.test(each)).length;
    expect(answered - parsed, "plain requests").to.be.above(30);
  });
});

/** All bytes that come back until the server closes, without what differs from time to time. */
async function answersOf({ host, port }: HttpRig, pieces: readonly string[]): Promise<string> {
  const socket = connect({ host, port, allowHalfOpen: true, noDelay: true });
  let received = "";
  const closed = new Promise<void>((resolve) => {
    socket.on("data", (chunk: Buffer) => (received += chunk.toString("latin1")));
    socket.on("error", () => resolve());
    socket.on("end", () => resolve());
  });
  for (const piece of pieces) {
    if (piece === "") continue;
    socket.write(piece, "latin1");
    // Long enough for an answer, as a rule. Both sides run in this process.
    for (let i = 0; i < 8; i++) await turn();
  }
  socket.end();
  await closed;
  socket.destroy();
  return received.replaceAll(VARYING, "");
}

const VARYING =
  /^(?:Date|Retry-After|X-Dynamo-Modified|X-Dynamo-Request-Id): .*\r\n|"(?:modified|requestId)":"[^"]*"/gim;
