import { expect } from "chai";
import { varint } from "../../../../../node/core/codec/codec.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import { endpoint } from "../../../../../node/core/rpc/endpoint.ts";
import {
  decodeEnvelope,
  encodeError,
  encodeRequest,
  encodeResponse,
  KIND,
} from "../../../../../node/core/rpc/messages.ts";
import type { RpcDeps } from "../../../../../node/core/rpc/rpc.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { EventLoop } from "../../../../support/virtual/world/event-loop.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";
import { createRpc, directTransport, idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

const peer = nodeId(1);
const DATA = endpoint("read", varint, varint, "foreground");
const CONTROL = endpoint("gossip.ping", varint, varint, "control");
const options = { timeoutMs: 100 };

/** One Rpc with a virtual clock. The test acts as its peer. */
class Node {
  readonly loop = new EventLoop(SeededRandom.fromSeed(1));
  readonly sent: Uint8Array[] = [];
  readonly events: CoreEvent[] = [];
  readonly budget = new MemoryBudget(1_000);
  readonly rpc;
  isWindowFull = false;
  isConnected = true;
  isGateOpen = true;

  constructor(deps: Partial<RpcDeps> = {}) {
    this.rpc = createRpc({
      clock: { monotonicMs: () => this.loop.nowMs, wallMs: () => 5_000 + this.loop.nowMs },
      timers: { after: (delayMs, run) => this.loop.after(delayMs, run), soon: (run) => run() },
      observer: { event: (event) => void this.events.push(event) },
      transport: {
        ...directTransport,
        send: (_to, message) => this.isConnected && !this.isWindowFull && this.sent.push(message) > 0,
        isConnected: () => this.isConnected,
      },
      budget: this.budget,
      mayExchangeData: () => this.isGateOpen,
      ...deps,
    });
  }

  advance(ms: number): Promise<void> {
    return this.loop.runUntil(this.loop.nowMs + ms);
  }

  callNumber(index: number): number {
    return decodeEnvelope(this.sent[index]!).call;
  }

  respond(index: number, value: number, from = peer): void {
    this.rpc.receive(from, encodeResponse(varint, this.callNumber(index), value), "foreground");
  }

  async receive(message: Uint8Array): Promise<void> {
    this.rpc.receive(peer, message, "foreground");
    await this.advance(0);
  }
}

describe("RPC calls", () => {
  it("match responses by call number in any order, and pass them to listeners", async () => {
    const node = new Node();
    const observed: number[] = [];
    node.rpc.onResponse(DATA, (response) => observed.push(response));
    const calls = [node.rpc.call(peer, DATA, 0, options), node.rpc.call(peer, DATA, 0, options)];
    node.respond(1, 2);
    node.respond(0, 1);
    expect((await Promise.all(calls)).map(({ response }) => response)).to.deep.equal([1, 2]);
    expect(observed).to.deep.equal([2, 1]);
  });

  it("ignore a response from another peer or to the previous process, and time out", async () => {
    const previous = new Node({ random: { ...idleRuntime.random, below: () => 7_919 } });
    void previous.rpc.call(peer, DATA, 0, options);
    const node = new Node();
    const call = node.rpc.call(peer, DATA, 0, options);
    node.respond(0, 9, nodeId(2));
    await node.receive(encodeResponse(varint, previous.callNumber(0), 9));
    await node.advance(120);
    expect(await call).to.include({ status: "lost" });
    expect(node.events).to.deep.equal([{ kind: "peer_call_timed_out", peerId: peer }]);
  });

  it("wrap call numbers around at 2^32", () => {
    const node = new Node({ random: { ...idleRuntime.random, below: (limit) => limit - 2 } });
    for (let i = 0; i < 2; i++) void node.rpc.call(peer, DATA, 0, options);
    expect([node.callNumber(0), node.callNumber(1)]).to.deep.equal([2 ** 32 - 1, 0]);
  });

  it("fail when the connection closes", async () => {
    const { rpc } = new Node();
    const call = rpc.call(peer, DATA, 0, options);
    rpc.disconnected(peer);
    expect(await call).to.include({ status: "lost" });
  });

  it("are retried as often as requested", async () => {
    const node = new Node();
    const call = node.rpc.call(peer, DATA, 0, { ...options, retries: 2 });
    await node.advance(1_000);
    expect([(await call).status, node.sent.length]).to.deep.equal(["lost", 3]);
  });

  it("are invalid if the peer rejects the request or sends a malformed response", async () => {
    const node = new Node();
    const [rejected, malformed] = [0, 1].map(() => node.rpc.call(peer, DATA, 0, { ...options, retries: 1 }));
    await node.receive(encodeError(node.callNumber(0), "unknown endpoint"));
    await node.receive(encodeResponse(varint, node.callNumber(1), 1).subarray(0, -1));
    expect(await rejected).to.include({ status: "invalid", reason: "unknown endpoint" });
    expect(await malformed).to.include({ status: "invalid" });
    expect(node.events.map(({ kind }) => kind)).to.deep.equal(["peer_message_rejected"]);
  });

  it("are not sent if the window is full, no time remains, or the stale-data gate is closed", async () => {
    const node = new Node();
    const status = async (timeoutMs: number) => (await node.rpc.call(peer, DATA, 0, { timeoutMs })).status;
    expect(await status(0)).to.equal("not_sent");
    node.isWindowFull = true;
    expect(await status(100)).to.equal("not_sent");
    node.isWindowFull = false;
    node.isGateOpen = false;
    expect(await status(100)).to.equal("not_sent");
    void node.rpc.call(peer, CONTROL, 0, options);
    expect(node.sent.map(([kind]) => kind)).to.deep.equal([KIND["gossip.ping"]]);
  });

  it("are bounded for each endpoint of a peer", () => {
    const { rpc, sent } = new Node({ maxCallsPerPeer: 2 });
    for (let i = 0; i < 3; i++) void rpc.call(peer, DATA, 0, options);
    expect(sent).to.have.lengthOf(2);
    for (let i = 0; i < 70; i++) void rpc.call(peer, CONTROL, 0, options);
    expect(sent).to.have.lengthOf(2 + 2);
  });

  function observedNode(deps: Partial<RpcDeps> = {}): { node: Node; log: unknown[] } {
    const log: unknown[] = [];
    const node = new Node({
      ...deps,
      callObserver: {
        sent: () => void log.push("sent"),
        responded: (_, kind, { elapsedMs, stalledMs }) =>
          void log.push(["responded", kind, elapsedMs, stalledMs]),
        waiting: (_, kind, { elapsedMs }) => void log.push(["waiting", kind, elapsedMs]),
        timedOut: () => {},
      },
    });
    return { node, log };
  }

  it("report every response to the failure detector, but do not measure bulk calls", async () => {
    const { node, log } = observedNode();
    for (const priority of ["bulk", "foreground"] as const)
      void node.rpc.call(peer, DATA, 0, { timeoutMs: 5_000, priority });
    await node.advance(20);
    for (const call of [0, 1]) node.respond(call, 1);
    expect(log).to.deep.equal([
      "sent",
      "sent",
      ["waiting", "read", 20],
      ["responded", undefined, 20, 0],
      ["responded", "read", 20, 0],
    ]);
  });

  it("do not blame the peer for the time in which this node was stalled", () => {
    let monotonicMs = 0;
    const { node, log } = observedNode({ clock: { monotonicMs: () => monotonicMs, wallMs: () => 0 } });
    void node.rpc.call(peer, DATA, 0, { timeoutMs: 5_000 });
    monotonicMs += 400;
    node.respond(0, 1);
    expect(log.at(-1)).to.deep.equal(["responded", "read", 400, 380]);
  });
});

describe("RPC handlers", () => {
  const request = encodeRequest(DATA, { call: 7, remainingMs: 100 }, 20);
  const response = encodeResponse(varint, 7, 21);
  let node: Node;
  let handled: number;
  let whileHandling: () => void;

  beforeEach(() => {
    node = new Node();
    handled = 0;
    whileHandling = () => undefined;
    node.rpc.handle(DATA, (value, _from, reservation) => {
      handled++;
      reservation.grow(300);
      whileHandling();
      return value + 1;
    });
  });

  it("keep a response and its memory reservation until the window has capacity", async () => {
    node.isWindowFull = true;
    await node.receive(request);
    await node.advance(20);
    expect([node.sent, node.budget.inflightBytes]).to.deep.equal([[], 300]);
    node.isWindowFull = false;
    await node.advance(20);
    expect([node.sent, node.budget.inflightBytes]).to.deep.equal([[response], 0]);
  });

  it("drop a response at the caller's deadline, or when the connection closes", async () => {
    node.isWindowFull = true;
    await node.receive(request);
    await node.advance(110);
    expect(node.budget.inflightBytes).to.equal(0);
    await node.receive(request);
    node.isConnected = false;
    await node.advance(10);
    expect([node.sent, node.budget.inflightBytes]).to.deep.equal([[], 0]);
  });

  it("neither run nor respond once the stale-data gate has closed", async () => {
    whileHandling = () => (node.isGateOpen = false);
    await node.receive(request);
    await node.receive(request);
    expect([handled, node.sent, node.budget.inflightBytes]).to.deep.equal([1, [], 0]);
  });

  it("serve control requests through a closed gate, and report the sender's clocks", async () => {
    const reported: unknown[] = [];
    node = new Node({ onPeerClocks: (from, clocks) => reported.push([from, clocks]) });
    node.isGateOpen = false;
    node.rpc.handle(CONTROL, (value) => value + 1);
    const clocks = { monotonicMs: 3, wallMs: 1_700_000_000_000 };
    await node.receive(encodeRequest(CONTROL, { call: 7, remainingMs: 100, clocks }, 20));
    expect([node.sent, reported]).to.deep.equal([[response], [[peer, clocks]]]);
  });

  it("report malformed and unknown requests, and respond with an error", async () => {
    for (const message of [request.subarray(0, -1), Uint8Array.of(...request, 0), request.with(0, 200)])
      await node.receive(message);
    await node.receive(Uint8Array.of(1));
    expect(handled).to.equal(0);
    expect(node.sent.map(([kind]) => kind)).to.deep.equal([KIND.error, KIND.error, KIND.error]);
    expect(node.events.map(({ kind }) => kind)).to.deep.equal(new Array(4).fill("peer_message_rejected"));
  });
});
