import { expect } from "chai";
import { byteString, varint } from "../../../../../node/core/codec/codec.ts";
import { MemoryBudget, type Reservation } from "../../../../../node/core/memory-budget.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import {
  Batcher,
  batchOf,
  handleBatches,
  MAX_BATCH_REQUESTS,
  MAX_PART_BYTES,
} from "../../../../../node/core/rpc/batches.ts";
import { endpoint } from "../../../../../node/core/rpc/endpoint.ts";
import type { Rpc, TracedCall } from "../../../../../node/core/rpc/rpc.ts";
import { SeededRandom } from "../../../../support/seeded-random.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { createRpc, directTransport, endpointOf } from "../../../../support/virtual/rpc-fixtures.ts";
import { EventLoop } from "../../../../support/virtual/world/event-loop.ts";

const PEER = nodeId(1);
/** Responds with as many bytes as the request says. */
const BYTES = batchOf("read.batch", endpoint("read", varint, byteString(2 ** 20), "foreground"));

/** A caller and its peer. The test decides when the parts of responses arrive. */
class Pair {
  readonly loop = new EventLoop(SeededRandom.fromSeed(1));
  readonly budget = new MemoryBudget(2 ** 30);
  readonly requests: Uint8Array[] = [];
  readonly parts: Uint8Array[] = [];
  /** The length of each response, or the status of each failure, in the order in which the calls ended. */
  readonly results: (number | string)[] = [];
  /** The peer handles these requests only when the test resolves their promise. */
  readonly slow = new Map<number, PromiseWithResolvers<void>>();
  isPeerOlder = false;
  isWindowFull = false;
  readonly #rpc: Rpc;
  readonly #batcher: Batcher<number, Uint8Array>;

  constructor(maxCallsPerPeer = 1_000) {
    const clock = { monotonicMs: () => this.loop.nowMs, wallMs: () => 0 };
    const after = (delayMs: number, run: () => void) => this.loop.after(delayMs, run);
    const timers = { after, soon: (run: () => void) => void after(0, run) };
    const transport = { ...directTransport, isConnected: () => true };
    const { budget } = this;
    const respond = (_: NodeId, part: Uint8Array) => !this.isWindowFull && this.parts.push(part) > 0;
    const peer = createRpc({ clock, timers, budget, transport: { ...transport, send: respond } });
    const handler = async (length: number, _: NodeId, reservation: Reservation) => {
      await this.slow.get(length)?.promise;
      reservation.grow(length);
      return new Uint8Array(length);
    };
    handleBatches(BYTES, handler, { rpc: peer, timers, budget });
    const send = (_: NodeId, message: Uint8Array): boolean => {
      peer.receive(nodeId(0), message, "foreground");
      return this.requests.push(message) > 0;
    };
    const hasEndpoint = () => !this.isPeerOlder;
    this.#rpc = createRpc({ clock, timers, maxCallsPerPeer, transport: { ...transport, send, hasEndpoint } });
    this.#batcher = new Batcher(BYTES, { rpc: this.#rpc, clock, timers });
  }

  call(length: number, timeoutMs = 100, calls?: TracedCall[]): void {
    void this.#batcher
      .call(PEER, length, this.loop.nowMs + timeoutMs, calls)
      .then(({ status, response }) => this.results.push(response?.length ?? status));
  }

  async callAll(...lengths: number[]): Promise<void> {
    for (const length of lengths) this.call(length);
    await this.advance(0);
  }

  async deliver(parts = this.parts.splice(0)): Promise<void> {
    for (const part of parts) this.#rpc.receive(PEER, part, "foreground");
    await this.advance(0);
  }

  advance(ms: number): Promise<void> {
    return this.loop.runUntil(this.loop.nowMs + ms);
  }
}

describe("batches of calls", () => {
  it("send a lone request without any delay", async () => {
    const pair = new Pair();
    await pair.callAll(7);
    await pair.deliver();
    expect([pair.results, pair.loop.nowMs]).to.deep.equal([[7], 0]);
  });

  it("share one message each way among the requests of one iteration, up to a limit", async () => {
    const pair = new Pair();
    const lengths = Array.from({ length: MAX_BATCH_REQUESTS + 1 }, (_, i) => i);
    await pair.callAll(...lengths);
    expect([pair.requests.length, pair.parts.length]).to.deep.equal([2, 2]);
    await pair.deliver();
    expect(pair.results).to.have.members(lengths);
  });

  it("answer the other requests while one is slow, and trace only that one as unanswered", async () => {
    const pair = new Pair();
    pair.slow.set(1, Promise.withResolvers());
    const traces: TracedCall[][] = [[], [], []];
    traces.forEach((trace, length) => pair.call(length, 100, trace));
    await pair.advance(0);
    await pair.deliver();
    expect([pair.results, traces]).to.deep.equal([
      [0, 2],
      [0, undefined, 0].map((answeredMs) => [{ peer: PEER, sentMs: 0, answeredMs }]),
    ]);
    pair.slow.get(1)!.resolve();
    await pair.advance(50);
    await pair.deliver();
    expect([pair.results, traces[1]![0]!.answeredMs]).to.deep.equal([[0, 2, 1], 50]);
  });

  it("bound a part's size unless it has one response, and charge it until the transport has it", async () => {
    const pair = new Pair();
    const [third, large] = [MAX_PART_BYTES / 4 + 1, 10 * MAX_PART_BYTES];
    pair.isWindowFull = true;
    await pair.callAll(third, third, third, third, large, 1);
    expect(pair.budget.inflightBytes).to.be.within(4 * third + large, 4 * third + large + 200);
    pair.isWindowFull = false;
    await pair.advance(10);
    expect(pair.parts.map(({ length }) => Math.round(length / third))).to.have.members([3, 1, 40, 0]);
    expect(pair.budget.inflightBytes).to.equal(0);
  });

  it("match parts that are reordered, repeated or lost, and wait for the latest deadline", async () => {
    const pair = new Pair();
    const [a, b, c] = [MAX_PART_BYTES, MAX_PART_BYTES + 1, MAX_PART_BYTES + 2];
    pair.call(a, 10);
    pair.call(b, 200);
    pair.call(c, 10);
    await pair.advance(150);
    const [, second, third] = pair.parts;
    await pair.deliver([third!, third!, third!]);
    expect(pair.results).to.deep.equal([c]);
    await pair.deliver([second!]);
    await pair.advance(100);
    expect(pair.results).to.deep.equal([c, b, "lost"]);
  });

  it("count each unanswered request toward the limit on calls to the peer", async () => {
    const pair = new Pair(3);
    pair.slow.set(1, Promise.withResolvers());
    await pair.callAll(1, 2, 3);
    await pair.callAll(4);
    await pair.deliver();
    await pair.callAll(5);
    await pair.deliver();
    expect(pair.results).to.deep.equal(["not_sent", 2, 3, 5]);
  });

  it("send each request on its own to a peer whose protocol lacks them", async () => {
    const pair = new Pair();
    pair.isPeerOlder = true;
    await pair.callAll(1, 2);
    await pair.deliver();
    expect(pair.requests.map(endpointOf)).to.deep.equal(["read", "read"]);
    expect(pair.results).to.deep.equal([1, 2]);
  });
});
