import { setImmediate as turn } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { expect } from "chai";
import { ParserTurns } from "../../../../../node/http/server/parser-turns.ts";
import { HttpRig } from "../http-rig.ts";
import { RawConnection, request } from "../raw-http.ts";

/** More than any client should send without waiting for answers, on each connection. */
const SENT_AHEAD = 1_000;
const FLOODING = 60;

/**
 * Connects `FLOODING` times. At the first message it sends `text` on each connection, and counts in `written`
 * how many are through. It is a thread, so that all of it arrives while the server does something else.
 */
const FLOOD = `
  const { parentPort, workerData: { port, text, written } } = require("node:worker_threads");
  const sockets = Array.from({ length: ${FLOODING} }, () => require("node:net").connect(port, "127.0.0.1").resume());
  const count = () => { Atomics.add(written, 0, 1); Atomics.notify(written, 0); };
  parentPort.once("message", () => sockets.forEach((socket) => socket.write(text, count)));`;

describe("clients that send much more than the node can read", () => {
  let rig: HttpRig;
  beforeEach(() => (rig = new HttpRig()).start());
  afterEach(() => rig.stop());

  it("keep no turn of the event loop busy for long", async () => {
    const connected: unknown[] = [];
    rig.server.listener.server.on("connection", (socket) => connected.push(socket));
    const written = new Int32Array(new SharedArrayBuffer(4));
    const text = request("GET", "/v1/kv/b/flood").repeat(SENT_AHEAD);
    const client = new Worker(FLOOD, { eval: true, workerData: { port: rig.port, text, written } });
    while (connected.length < FLOODING) await turn();
    client.postMessage("now");
    for (let seen = 0; seen < FLOODING; seen = Atomics.load(written, 0))
      Atomics.wait(written, 0, seen, 10_000);
    let inOneTurn = 0;
    for (let answered = 0; answered < (FLOODING * SENT_AHEAD) / 8;) {
      await turn();
      inOneTurn = Math.max(inOneTurn, rig.observed.length - answered);
      answered = rig.observed.length;
    }
    await client.terminate();
    expect(inOneTurn).to.be.below((FLOODING * SENT_AHEAD) / 10);
  });

  it("get an answer to each request, in order", async () => {
    const connection = new RawConnection(rig);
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
