import { expect } from "chai";
import type { Socket } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { HttpRig } from "../http-rig.ts";
import { exchange, RawConnection, request } from "../raw-http.ts";
import { until } from "../../../until.ts";

const get = request("GET", "/v1/kv/b/k");
/** Far more than the kernel buffers for a client. That is about 4 MiB, and differs from run to run. */
const VALUE_BYTES = 12 * 1024 * 1024;

describe("plain answer", () => {
  let rig: HttpRig;
  let connection: RawConnection;
  /** The server's end of it. */
  let serverSide: Socket;

  /** The first request of a connection is the parser's, so this sends one. */
  async function start(limits: ConstructorParameters<typeof HttpRig>[0] = {}): Promise<void> {
    rig = new HttpRig({ valueBytesMax: VALUE_BYTES, ...limits });
    await rig.start();
    rig.server.listener.server.once("connection", (socket) => (serverSide = socket));
    connection = new RawConnection(rig);
    connection.write(request("GET", "/v1/kv/b/none"));
    await connection.answer();
  }

  afterEach(async () => {
    connection.destroy();
    await rig.stop();
  });

  async function storeLongValues(number = 1): Promise<void> {
    const put = request("PUT", "/v1/kv/b/k", [], "v".repeat(VALUE_BYTES));
    for (let i = 0; i < number; i++) expect((await exchange(rig, put)).status).to.equal(204);
  }

  function holdStore(): () => void {
    let open = (): void => {};
    rig.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  it("arrives whole, however long, when the client has ended its side", async () => {
    await start();
    await storeLongValues();
    const open = holdStore();
    connection.socket.end(get);
    await until(() => rig.service.gets.length === 2);
    await pause(20);
    open();
    expect((await connection.answer()).body.length).to.equal(VALUE_BYTES);
    await connection.closed();
  });

  it("arrives whole, however long, when the node drains", async () => {
    await start();
    await storeLongValues();
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length === 2);
    const stopped = rig.server.stop(600_000);
    open();
    const answer = await connection.answer();
    expect([answer.headers.get("connection"), answer.body.length]).to.deep.equal(["close", VALUE_BYTES]);
    await connection.closed();
    await stopped;
  });

  it("is the last one once it says so: what comes after it is dropped", async () => {
    await start();
    await storeLongValues();
    const open = holdStore();
    connection.write(get);
    await until(() => rig.service.gets.length === 2);
    connection.write(request("PUT", "/v1/kv/b/early", [], "v"));
    await pause(20);
    connection.socket.pause();
    const stopped = rig.server.stop(600_000);
    open();
    await pause(50);
    connection.write(request("PUT", "/v1/kv/b/late", [], "v"));
    await pause(50);
    connection.socket.resume();
    expect((await connection.answer()).body.length).to.equal(VALUE_BYTES);
    await connection.closed();
    await stopped;
    expect(rig.service.puts.length).to.equal(1);
  });

  it("counts until it has left, also when it is written piece by piece", async () => {
    await start();
    await storeLongValues(3);
    connection.socket.pause();
    connection.write(get);
    await until(() => rig.service.gets.length === 2);
    await until(() => rig.server.load().requests === 0);
    expect(rig.server.load().heldBytes).to.equal(3 * VALUE_BYTES);
    // Takes the first sibling and some of the second.
    let taken = 0;
    connection.socket.on("data", (chunk: Buffer) => {
      taken += chunk.length;
      if (taken > 1.5 * VALUE_BYTES) connection.socket.pause();
    });
    connection.socket.resume();
    await until(() => connection.socket.isPaused());
    await pause(50);
    expect(rig.server.load().heldBytes).to.equal(3 * VALUE_BYTES);
    connection.destroy();
    await until(() => rig.server.load().heldBytes === 0);
  });

  it("ends its connection if the client takes nothing of it for too long", async () => {
    await start({ answerTimeoutMs: 300 });
    await storeLongValues();
    connection.socket.pause();
    connection.write(get);
    await until(() => rig.observed.includes("refused answer_unread"));
  });

  it("touches no parser that a later connection has got since", async () => {
    await start();
    const open = holdStore();
    connection.socket.end(get);
    await until(() => rig.service.gets.length === 2);
    await pause(20);
    serverSide.destroy();
    await connection.closed();
    let accepted: Socket | undefined;
    rig.server.listener.server.once("connection", (socket) => (accepted = socket));
    const later = new RawConnection(rig);
    later.write("GET /v1/kv/b/none HTTP/1.1\r\nHost: lo");
    await until(() => Number(accepted?.bytesRead) > 0);
    open();
    await pause(20);
    later.write("calhost\r\n\r\n");
    expect((await later.answer()).status).to.equal(404);
    expect(rig.observed.filter((each) => each.startsWith("refused"))).to.deep.equal([]);
    later.destroy();
  });

  it("ends its connection if the client takes no errors either", async () => {
    await start({ answerTimeoutMs: 200 });
    // As if the kernel had no room left for this client.
    serverSide.cork();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => rig.observed.includes("refused answer_unread"));
  });

  it("makes room for a new client if nobody takes it", async () => {
    await start({ connectionsMax: 1 });
    serverSide.cork();
    connection.write(request("GET", "/v1/kv/b/k?r=x"));
    await until(() => rig.observed.includes("GET 400"));
    expect((await exchange(rig, get)).status).to.equal(404);
  });
});
