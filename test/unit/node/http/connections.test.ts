import { setImmediate as turn } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { expect } from "chai";
import { ParserTurns } from "../../../../node/http/connections.ts";
import type { HttpLimits } from "../../../../node/http/limits.ts";
import { until } from "../../until.ts";
import { HttpHarness } from "./http-harness.ts";
import { exchange, RawConnection, request } from "./raw-http.ts";

const GET = request("GET", "/v1/kv/b/k");

describe("connections of a port", () => {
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
  async function deafClient(of: HttpHarness): Promise<RawConnection> {
    const answeredBefore = of.observed.length;
    const client = new RawConnection(of);
    client.socket.pause();
    client.write(GET.repeat(32));
    await until(() => of.observed.length > answeredBefore);
    return client;
  }

  async function storeLongValue(on: HttpHarness): Promise<void> {
    const put = request("PUT", "/v1/kv/b/k", [], "v".repeat(1024 * 1024));
    expect((await exchange(on, put)).status).to.equal(204);
  }

  it("row 20: at their limit the one that is idle longest gives way to a new one, and is counted", async () => {
    const served = await start({ maxConnections: 3 });
    const served404 = async (connection: RawConnection): Promise<void> => {
      connection.write(GET);
      expect((await connection.answer()).status).to.equal(404);
    };
    const first = new RawConnection(served);
    await served404(first);
    const unfinishedHead = new RawConnection(served);
    unfinishedHead.write("GET /v1/kv/b/k HTTP/1.1\r\nHost: no");
    const third = new RawConnection(served);
    await served404(third);
    await served404(first);
    const newcomers = [new RawConnection(served), new RawConnection(served)];
    for (const newcomer of newcomers) await served404(newcomer);
    await unfinishedHead.closed();
    await third.closed();
    await served404(first);
    expect(served.observed.filter((line) => line.startsWith("refused"))).to.deep.equal([
      "refused max_connections",
      "refused max_connections",
    ]);
    for (const connection of [first, ...newcomers]) connection.destroy();
  });

  it("are never closed for another while the node works on their request", async () => {
    const served = await start({ maxConnections: 2 });
    let open = (): void => {};
    served.service.gate = new Promise((resolve) => (open = resolve));
    const waiting = [new RawConnection(served), new RawConnection(served)];
    for (const connection of waiting) connection.write(GET);
    await until(() => served.service.gets.length === 2);
    await new RawConnection(served).closed();
    open();
    for (const connection of waiting) {
      expect((await connection.answer()).status).to.equal(404);
      connection.destroy();
    }
  });

  it("are not closed for another while one request is worked on and the body of the next arrives", async () => {
    const served = await start({ maxConnections: 1 });
    let open = (): void => {};
    served.service.gate = new Promise((resolve) => (open = resolve));
    const client = new RawConnection(served);
    client.write(request("PUT", "/v1/kv/b/k", [], "v"));
    client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.service.puts.length === 1 && served.admission.load().heldBytes === 2);
    await new RawConnection(served).closed();
    open();
    expect((await client.answer()).status).to.equal(204);
    client.destroy();
  });

  it("end when nothing moves, also where the body of a later request is missing", async () => {
    const served = await start({ answerTimeoutMs: 200 });
    await storeLongValue(served);
    const deaf = await deafClient(served);
    // Shortened only now, so that the requests above cannot time out.
    Object.assign(served.server.listener.server, { requestTimeout: 300, headersTimeout: 300 });
    deaf.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.observed.includes("refused response_unread"));
    await until(() => served.admission.load().heldBytes === 0);
    deaf.destroy();
  });

  it("give way where their client does not read its answer and nobody is idle", async () => {
    const served = await start({ maxConnections: 2 });
    await storeLongValue(served);
    const deaf = [await deafClient(served), await deafClient(served)];
    expect((await exchange(served, request("HEAD", "/v1/kv/b/k"))).status).to.equal(200);
    for (const client of deaf) client.destroy();
  });

  it("give way where the client does not send the rest of its body and nobody is idle", async () => {
    const served = await start({ maxConnections: 2 });
    const unfinished = [1, 2].map(() => new RawConnection(served));
    for (const client of unfinished) client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.admission.load().heldBytes === 2);
    expect((await exchange(served, GET)).status).to.equal(404);
    for (const client of unfinished) client.destroy();
  });

  it("end where their client reads nothing of its answer for too long", async () => {
    const served = await start({ answerTimeoutMs: 300 });
    await storeLongValue(served);
    const deaf = await deafClient(served);
    await until(() => served.observed.includes("refused response_unread"));
    deaf.destroy();
  });

  it("stay while the node works on their request for longer than that", async () => {
    const served = await start({ answerTimeoutMs: 50 });
    served.service.gate = new Promise((resolve) => setTimeout(resolve, 300));
    expect((await exchange(served, GET)).status).to.equal(404);
  });
});

/** The number of requests pipelined on each connection, far more than any client should send. */
const SENT_AHEAD = 1_000;
const FLOODING = 60;

/**
 * A worker that opens `FLOOD_CONNECTIONS` connections. On its first message it sends `text` on each one and
 * counts the completed writes in `written`. It is a separate thread, so that everything arrives while the
 * server is blocked.
 */
const FLOOD = `
  const { parentPort, workerData: { port, text, written } } = require("node:worker_threads");
  const sockets = Array.from({ length: ${FLOODING} }, () => require("node:net").connect(port, "127.0.0.1").resume());
  const count = () => { Atomics.add(written, 0, 1); Atomics.notify(written, 0); };
  parentPort.once("message", () => sockets.forEach((socket) => socket.write(text, count)));`;

describe("clients that send much more than the node can read", () => {
  let harness: HttpHarness;
  beforeEach(() => (harness = new HttpHarness()).start());
  afterEach(() => harness.stop());

  it("keep no turn of the event loop busy for long", async () => {
    const connected: unknown[] = [];
    harness.server.listener.server.on("connection", (socket) => connected.push(socket));
    const written = new Int32Array(new SharedArrayBuffer(4));
    const text = request("GET", "/v1/kv/b/flood").repeat(SENT_AHEAD);
    const client = new Worker(FLOOD, { eval: true, workerData: { port: harness.port, text, written } });
    while (connected.length < FLOODING) await turn();
    client.postMessage("now");
    for (let seen = 0; seen < FLOODING; seen = Atomics.load(written, 0))
      Atomics.wait(written, 0, seen, 10_000);
    let inOneTurn = 0;
    for (let answered = 0; answered < (FLOODING * SENT_AHEAD) / 8;) {
      await turn();
      inOneTurn = Math.max(inOneTurn, harness.observed.length - answered);
      answered = harness.observed.length;
    }
    await client.terminate();
    expect(inOneTurn).to.be.below((FLOODING * SENT_AHEAD) / 10);
  });

  it("get an answer to each request, in order", async () => {
    const connection = new RawConnection(harness);
    const ids = Array.from({ length: SENT_AHEAD }, (_, i) => `n${i}`);
    connection.write(
      ids.map((id) => request("GET", "/v1/kv/b/none", [`X-Dynamo-Request-Id: ${id}`])).join(""),
    );
    for (const id of ids) expect((await connection.answer()).headers.get("x-dynamo-request-id")).to.equal(id);
    connection.destroy();
  });
});

describe("parser turns", () => {
  it("close who holds a lot while more than a thousand wait, and nobody who holds little", async () => {
    const refused: string[] = [];
    const turns = new ParserTurns({ connectionRefused: (code) => refused.push(code) });
    const states: string[] = [];
    const socket = (name: string): Parameters<ParserTurns["wait"]>[0] =>
      ({
        pause: () => undefined,
        resume: () => states.push(`${name} goes on`),
        destroy: () => states.push(`${name} is closed`),
      }) as never;
    for (let i = 0; i < 1_024; i++) turns.wait(socket("another"), true);
    turns.wait(socket("large"), true);
    turns.wait(socket("small"), false);
    expect([states, refused]).to.deep.equal([["large is closed"], ["flood"]]);
    while (states.length < 1_026) await turn();
    expect(states.at(-1)).to.equal("small goes on");
  });
});
