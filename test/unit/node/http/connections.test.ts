import { setImmediate as turn } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { expect } from "chai";
import { ParserScheduler } from "../../../../node/http/connections.ts";
import type { HttpLimits } from "../../../../node/http/limits.ts";
import { until } from "../../../support/until.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

const GET = request("GET", "/v1/kv/b/k");

describe("Connections", () => {
  let harness: HttpHarness | undefined;

  async function start(limits: Partial<HttpLimits>): Promise<HttpHarness> {
    harness = new HttpHarness(limits);
    await harness.start();
    return harness;
  }

  afterEach(async () => {
    await harness?.stop();
    harness = undefined;
  });

  /** A client that requests more than the kernel can buffer for it, and reads nothing. */
  async function stalledClient(node: HttpHarness): Promise<RawConnection> {
    const responsesBefore = node.observed.length;
    const client = new RawConnection(node);
    client.socket.pause();
    client.write(GET.repeat(32));
    await until(() => node.observed.length > responsesBefore);
    return client;
  }

  async function storeLongValue(node: HttpHarness): Promise<void> {
    const put = request("PUT", "/v1/kv/b/k", [], "v".repeat(1024 * 1024));
    expect((await sendRequest(node, put)).status).to.equal(204);
  }

  it("evicts and counts the longest-idle connection at the limit", async () => {
    const node = await start({ maxConnections: 3 });
    const expect404 = async (connection: RawConnection): Promise<void> => {
      connection.write(GET);
      expect((await connection.readResponse()).status).to.equal(404);
    };
    const first = new RawConnection(node);
    await expect404(first);
    const unfinishedHead = new RawConnection(node);
    unfinishedHead.write("GET /v1/kv/b/k HTTP/1.1\r\nHost: no");
    const third = new RawConnection(node);
    await expect404(third);
    await expect404(first);
    const newcomers = [new RawConnection(node), new RawConnection(node)];
    for (const newcomer of newcomers) await expect404(newcomer);
    await unfinishedHead.closed();
    await third.closed();
    await expect404(first);
    expect(node.observed.filter((line) => line.startsWith("rejected"))).to.deep.equal([
      "rejected max_connections",
      "rejected max_connections",
    ]);
    for (const connection of [first, ...newcomers]) connection.destroy();
  });

  it("never evicts a connection while its request is being processed", async () => {
    const node = await start({ maxConnections: 2 });
    let open = (): void => {};
    node.service.gate = new Promise((resolve) => (open = resolve));
    const waiting = [new RawConnection(node), new RawConnection(node)];
    for (const connection of waiting) connection.write(GET);
    await until(() => node.service.gets.length === 2);
    await new RawConnection(node).closed();
    open();
    for (const connection of waiting) {
      expect((await connection.readResponse()).status).to.equal(404);
      connection.destroy();
    }
  });

  it("does not evict a connection while one request is being processed and the next body is arriving", async () => {
    const node = await start({ maxConnections: 1 });
    let open = (): void => {};
    node.service.gate = new Promise((resolve) => (open = resolve));
    const client = new RawConnection(node);
    client.write(request("PUT", "/v1/kv/b/k", [], "v"));
    client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => node.service.puts.length === 1 && node.admission.load().inflightBytes === 2);
    await new RawConnection(node).closed();
    open();
    expect((await client.readResponse()).status).to.equal(204);
    client.destroy();
  });

  it("closes a stalled connection even if the body of a later request is incomplete", async () => {
    const node = await start({ responseIdleTimeoutMs: 200 });
    await storeLongValue(node);
    const stalled = await stalledClient(node);
    // Shortened only now, so that the requests above cannot time out.
    Object.assign(node.server.listener.server, { requestTimeout: 300, headersTimeout: 300 });
    stalled.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => node.observed.includes("rejected response_unread"));
    await until(() => node.admission.load().inflightBytes === 0);
    stalled.destroy();
  });

  it("evicts a client that is not reading its response if no connection is idle", async () => {
    const node = await start({ maxConnections: 2 });
    await storeLongValue(node);
    const stalled = [await stalledClient(node), await stalledClient(node)];
    expect((await sendRequest(node, request("HEAD", "/v1/kv/b/k"))).status).to.equal(200);
    for (const client of stalled) client.destroy();
  });

  it("evicts a client with an incomplete body if no connection is idle", async () => {
    const node = await start({ maxConnections: 2 });
    const unfinished = [1, 2].map(() => new RawConnection(node));
    for (const client of unfinished) client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => node.admission.load().inflightBytes === 2);
    expect((await sendRequest(node, GET)).status).to.equal(404);
    for (const client of unfinished) client.destroy();
  });

  it("closes a connection whose client reads nothing of its response for too long", async () => {
    const node = await start({ responseIdleTimeoutMs: 300 });
    await storeLongValue(node);
    const stalled = await stalledClient(node);
    await until(() => node.observed.includes("rejected response_unread"));
    stalled.destroy();
  });

  it("keeps a connection open while its request is processed for longer than that timeout", async () => {
    const node = await start({ responseIdleTimeoutMs: 50 });
    node.service.gate = new Promise((resolve) => setTimeout(resolve, 300));
    expect((await sendRequest(node, GET)).status).to.equal(404);
  });
});

/** The number of requests pipelined on each connection, far more than any client should send. */
const PIPELINE_DEPTH = 1_000;
const FLOOD_CONNECTIONS = 60;

/**
 * A worker that opens `FLOOD_CONNECTIONS` connections. On its first message it sends `text` on each one and
 * counts the completed writes in `written`. It is a separate thread, so that everything arrives while the
 * server is blocked.
 */
const FLOOD_SCRIPT = `
  const { parentPort, workerData: { port, text, written } } = require("node:worker_threads");
  const sockets = Array.from({ length: ${FLOOD_CONNECTIONS} }, () => require("node:net").connect(port, "127.0.0.1").resume());
  const count = () => { Atomics.add(written, 0, 1); Atomics.notify(written, 0); };
  parentPort.once("message", () => sockets.forEach((socket) => socket.write(text, count)));`;

describe("clients that pipeline more than the node can parse", () => {
  let harness: HttpHarness;
  beforeEach(() => (harness = new HttpHarness()).start());
  afterEach(() => harness.stop());

  it("do not block any event loop iteration for long", async () => {
    const connected: unknown[] = [];
    harness.server.listener.server.on("connection", (socket) => connected.push(socket));
    const written = new Int32Array(new SharedArrayBuffer(4));
    const text = request("GET", "/v1/kv/b/flood").repeat(PIPELINE_DEPTH);
    const client = new Worker(FLOOD_SCRIPT, {
      eval: true,
      workerData: { port: harness.port, text, written },
    });
    while (connected.length < FLOOD_CONNECTIONS) await turn();
    client.postMessage("now");
    for (let seen = 0; seen < FLOOD_CONNECTIONS; seen = Atomics.load(written, 0))
      Atomics.wait(written, 0, seen, 10_000);
    let maxPerIteration = 0;
    for (let responses = 0; responses < (FLOOD_CONNECTIONS * PIPELINE_DEPTH) / 8;) {
      await turn();
      maxPerIteration = Math.max(maxPerIteration, harness.observed.length - responses);
      responses = harness.observed.length;
    }
    await client.terminate();
    expect(maxPerIteration).to.be.below((FLOOD_CONNECTIONS * PIPELINE_DEPTH) / 10);
  });

  it("get a response to every request, in order", async () => {
    const connection = new RawConnection(harness);
    const ids = Array.from({ length: PIPELINE_DEPTH }, (_, i) => `n${i}`);
    connection.write(
      ids.map((id) => request("GET", "/v1/kv/b/none", [`X-Dynamo-Request-Id: ${id}`])).join(""),
    );
    for (const id of ids)
      expect((await connection.readResponse()).headers.get("x-dynamo-request-id")).to.equal(id);
    connection.destroy();
  });
});

describe("ParserScheduler", () => {
  it("closes connections with a large backlog once 1,024 are waiting, but not those with a small one", async () => {
    const rejected: string[] = [];
    const scheduler = new ParserScheduler({ connectionRejected: (code) => rejected.push(code) });
    const states: string[] = [];
    const socket = (name: string): Parameters<ParserScheduler["wait"]>[0] =>
      ({
        pause: () => undefined,
        resume: () => states.push(`${name} resumed`),
        destroy: () => states.push(`${name} is closed`),
      }) as never;
    for (let i = 0; i < 1_024; i++) scheduler.wait(socket("another"), true);
    scheduler.wait(socket("large"), true);
    scheduler.wait(socket("small"), false);
    expect([states, rejected]).to.deep.equal([["large is closed"], ["flood"]]);
    while (states.length < 1_026) await turn();
    expect(states.at(-1)).to.equal("small resumed");
  });
});
