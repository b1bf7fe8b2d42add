import { once } from "node:events";
import type { Socket } from "node:net";
import { expect } from "chai";
import { Access } from "../../../../node/core/auth/acl.ts";
import { defaultConnectionLimits } from "../../../../node/server/connections.ts";
import { certificate } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";
import { PASSWORD, rulesFor } from "../core/auth/acl-fixtures.ts";
import { RawConnection, request } from "../../../support/api/raw-http.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { encodeCommand, RedisHarness, type RedisSocket } from "../../../support/api/redis-harness.ts";

const MIB = 1024 * 1024;

describe("the connection layer on the client port", () => {
  const harness = new HttpHarness({ maxConnections: 8 });
  before(() => harness.start());
  after(() => harness.stop());

  async function get(connection: RawConnection, headers: string[] = []): Promise<number> {
    connection.write(request("GET", "/v1/kv/b/k", headers));
    return (await connection.readResponse()).status;
  }

  it("does not let unauthenticated connections evict a user's idle connection", async () => {
    harness.access = new Access({ ...rulesFor([{ name: "b", permissions: ["read"] }]), anonymous: "none" });
    const credentials = [`Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`];
    const user = new RawConnection(harness);
    expect(await get(user, credentials)).to.equal(404);
    for (let i = 0; i < 20; i++) expect(await get(new RawConnection(harness))).to.equal(401);
    expect(harness.observed.filter((each) => each === "rejected max_connections")).to.have.length(13);
    expect(await get(user, credentials)).to.equal(404);
  });

  it("does not let them evict the connections of a user who has most of them", async () => {
    harness.access = new Access({ ...rulesFor([{ name: "b", permissions: ["read"] }]), anonymous: "none" });
    const credentials = [`Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`];
    const pool = Array.from({ length: 6 }, () => new RawConnection(harness));
    for (const each of pool) expect(await get(each, credentials)).to.equal(404);
    for (let i = 0; i < 20; i++) expect(await get(new RawConnection(harness))).to.equal(401);
    for (const each of pool) expect(await get(each, credentials)).to.equal(404);
  });

  it("admits another client while one user has a request running on every connection", async () => {
    harness.access = new Access({ ...rulesFor([{ name: "b", permissions: ["read"] }]), anonymous: "read" });
    harness.service.gate = new Promise(() => undefined);
    const credentials = [`Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`];
    const hog = async (): Promise<void> => {
      const gets = harness.service.gets.length;
      new RawConnection(harness).write(request("GET", `/v1/kv/b/${gets}`, credentials));
      await until(() => harness.service.gets.length > gets);
    };
    for (let i = 0; i < harness.limits.maxConnections; i++) await hog();
    const other = new RawConnection(harness);
    for (let i = 0; i < 3; i++) await hog();
    harness.service.gate = undefined;
    other.write(request("GET", "/v1/kv/b/k"));
    expect((await other.readResponse()).status).to.equal(404);
  });
});

describe("the connection layer on the Redis port", () => {
  let harness: RedisHarness;

  async function start(options: ConstructorParameters<typeof RedisHarness>[0] = {}): Promise<void> {
    harness = new RedisHarness({ maxInflightBytes: 8 * MIB, ...options });
    await harness.start(certificate("first"));
  }

  afterEach(() => harness.stop());

  /** Returns a client and the server's end of its connection. */
  async function connect(): Promise<[RedisSocket, Socket]> {
    const accepted = once(harness.server.listener.server, "connection") as Promise<[Socket]>;
    return [await harness.connect(), (await accepted)[0]];
  }

  /** Leaves a reply unflushed, as a full kernel send buffer does. */
  async function connectWithUnreadReply(): Promise<Socket> {
    const [client, serverSocket] = await connect();
    serverSocket.cork();
    client.send(["PING"]);
    await until("the reply is written", () => serverSocket.writableLength > 0);
    return serverSocket;
  }

  it("rejects a new connection rather than evict one whose command is running", async () => {
    await start({ maxConnections: 1 });
    let open = (): void => undefined;
    harness.http.service.gate = new Promise((resolve) => (open = resolve));
    const busy = await harness.connect();
    busy.socket.write(`${encodeCommand(["SET", "a", "v"]).toString()}*1\r\n`);
    await until("the put has started", () => harness.conditionalWrites.length > 0);
    const late = await harness.connect();
    await until("one is closed", () => late.isClosed || busy.isClosed);
    open();
    await until("the reply", () => busy.text !== "" || busy.isClosed);
    expect(busy.text).to.equal("+OK\r\n");
  });

  it("stops reading the pipelines of many connections when they have used up the memory budget", async () => {
    await start({ maxInflightBytes: 4 * MIB });
    let open = (): void => undefined;
    harness.http.service.gate = new Promise((resolve) => (open = resolve));
    const clients = await Promise.all(Array.from({ length: 10 }, () => harness.connect()));
    for (const [i, client] of clients.entries())
      client.send(...Array.from({ length: 64 }, () => ["SET", `k${i}`, "v".repeat(8_000), "EX", "60"]));
    await until("each has started", () => harness.conditionalWrites.length >= clients.length);
    expect(harness.inflightBytes).to.be.below(4 * MIB);
    open();
    await until("all have their replies", () => clients.every(({ text }) => text.split("\n").length > 64));
    for (const { text } of clients) expect(text).to.equal("+OK\r\n".repeat(64));
  });

  it("evicts a client that does not read its replies if no connection is idle", async () => {
    await start({ maxConnections: 2 });
    harness.http.service.gate = new Promise(() => undefined);
    (await harness.connect()).send(["GET", "a"]);
    await until("the get has started", () => harness.http.service.gets.length > 0);
    const stalled = await connectWithUnreadReply();
    await connect();
    expect(stalled.destroyed).to.equal(true);
  });

  it("times a client only while it may be stalled, and more strictly under memory pressure", async () => {
    await start();
    const stalled = await connectWithUnreadReply();
    const timeoutAfterCheck = (): number | undefined => {
      harness.server.checkConnections(performance.now());
      return stalled.timeout;
    };
    expect(timeoutAfterCheck()).to.equal(defaultConnectionLimits.responseIdleTimeoutMs);
    const others = harness.http.admission.openReservation("");
    others.grow(7 * MIB);
    expect(timeoutAfterCheck()).to.equal(defaultConnectionLimits.pressureIdleTimeoutMs);
    others.release();
    stalled.uncork();
    await until("the timeout is removed", () => timeoutAfterCheck() === 0);

    stalled.destroy();
    const another = await connectWithUnreadReply();
    harness.http.admission.openReservation("").grow(7 * MIB);
    await until("it is closed", () => another.destroyed);
    expect(harness.observed).to.include("rejected too_slow");
  });

  it("does not count it as a stall when the node has stopped reading for lack of memory", async () => {
    await start();
    const others = harness.http.admission.openReservation("");
    others.grow(8 * MIB);
    const [client, serverSocket] = await connect();
    client.send(["SET", "a", Buffer.alloc(MIB / 2)]);
    await until("the node stops reading", () => serverSocket.isPaused());
    harness.server.checkConnections(performance.now());
    expect(serverSocket.timeout ?? 0).to.equal(0);
    others.release();
    await until("the reply", () => client.text === "+OK\r\n");
  });

  it("closes an unfinished handshake and a rejected connection, even if no credentials are needed", async () => {
    await start();
    const sockets: Socket[] = [];
    for (const firstByte of [0x16, 0]) {
      const [client, serverSocket] = await connect();
      client.socket.write(Buffer.of(firstByte));
      await until("the byte is read", () => serverSocket.bytesRead > 0);
      sockets.push(serverSocket);
    }
    harness.server.checkConnections(performance.now() + 11_000);
    expect(sockets.map(({ destroyed }) => destroyed)).to.deep.equal([true, true]);
  });
});
