import type { Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { until } from "../../../support/until.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

const put = request("PUT", "/v1/kv/b/k", [], "value");
const get = request("GET", "/v1/kv/b/k");

describe("plain connections", () => {
  let harness: HttpHarness;
  let connection: RawConnection;
  /** The server's end of the most recent connection. */
  let serverSocket: Socket;

  async function start(limits: ConstructorParameters<typeof HttpHarness>[0] = {}): Promise<void> {
    harness = new HttpHarness(limits);
    await harness.start();
    harness.server.listener.server.on("connection", (socket) => (serverSocket = socket));
    connection = new RawConnection(harness);
  }

  afterEach(async () => {
    connection.destroy();
    await harness.stop();
  });

  async function send(text: string): Promise<number> {
    connection.write(text);
    return (await connection.readResponse()).status;
  }

  function blockStore(): () => void {
    let open = (): void => {};
    harness.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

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
    expect(await send(get)).to.equal(404);
    await connection.closed();
    expect(connection.unread).to.equal("");
  });

  it("disconnect a client that does not read its response", async () => {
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
    expect(connection.unread).to.equal("");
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
    expect(await send(get)).to.equal(200);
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
    expect(await send(get)).to.equal(404);
  });
});

/** Far more than the kernel buffers for a client, which is about 4 MiB and varies between runs. */
const VALUE_BYTES = 12 * 1024 * 1024;

describe("a plain response", () => {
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

  function fillSendBuffer(): void {
    serverSocket._write = serverSocket._writev = () => undefined;
  }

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

  it("discards later requests once it has Connection: close", async () => {
    await start();
    await storeLongValues();
    const open = blockStore();
    connection.write(get);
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
    fillSendBuffer();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => harness.observed.includes("rejected response_unread"));
  });

  it("is evicted for a new client if nobody reads it", async () => {
    await start({ maxConnections: 1 });
    fillSendBuffer();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => harness.observed.includes("GET 400"));
    expect((await sendRequest(harness, get)).status).to.equal(404);
  });
});
