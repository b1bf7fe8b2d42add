import { invariant } from "../../../../node/core/errors.ts";
import type { MessagePipe } from "../../../../node/core/ports/runtime.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";
import type { SeededRandom } from "../../seeded-random.ts";

/** More messages in flight than this indicate missing backpressure in the code under test. */
const MAX_IN_FLIGHT = 100_000;

/**
 * What a pipe needs from the thread at each end (simulated-thread.ts). Jobs on the main thread take no time.
 */
export interface PipeThread {
  readonly localMs: number;
  run(job: () => void): void;
}

/**
 * One in this many messages has its sender's buffer overwritten. A higher rate would cost more than it is
 * worth.
 */
const POISON_EVERY = 8;

/**
 * Creates a pipe between two threads of a node. It is ordered and bounded, adds latency, and closes with its
 * incarnation. The sender transfers ownership of a message's buffer: the receiver sees any later write to it,
 * and some buffers are overwritten to expose a sender that still reads them.
 */
export function simulatedPipe(options: {
  loop: EventLoop;
  owner: Incarnation;
  random: SeededRandom;
  main: PipeThread;
  worker: PipeThread;
  maxDelayMs: number;
}): { main: MessagePipe; worker: MessagePipe } {
  const main = new PipeEnd(options, options.main);
  const worker = new PipeEnd(options, options.worker);
  main.connect(worker);
  worker.connect(main);
  return { main, worker };
}

class PipeEnd implements MessagePipe {
  readonly #loop: EventLoop;
  readonly #owner: Incarnation;
  readonly #random: SeededRandom;
  readonly #maxDelayMs: number;
  readonly #thread: PipeThread;
  #peer: PipeEnd | undefined;
  #handler: ((message: Uint8Array) => void) | undefined;
  #lastArrivalMs = 0;
  #inFlight = 0;
  #posted = 0;

  constructor(
    options: { loop: EventLoop; owner: Incarnation; random: SeededRandom; maxDelayMs: number },
    thread: PipeThread,
  ) {
    this.#loop = options.loop;
    this.#owner = options.owner;
    this.#random = options.random;
    this.#maxDelayMs = options.maxDelayMs;
    this.#thread = thread;
  }

  connect(peer: PipeEnd): void {
    this.#peer = peer;
  }

  post(message: Uint8Array): void {
    const peer = this.#peer!;
    const bytes = ++this.#posted % POISON_EVERY === 0 ? copyAndPoison(message) : message;
    invariant(++this.#inFlight <= MAX_IN_FLIGHT, `more than ${MAX_IN_FLIGHT} messages in flight in one pipe`);
    const arrival = this.#thread.localMs + this.#random.skewed(0.001, this.#maxDelayMs);
    this.#lastArrivalMs = Math.max(arrival, this.#lastArrivalMs + 1e-6);
    this.#loop.at(
      this.#lastArrivalMs,
      () => {
        this.#inFlight -= 1;
        peer.#thread.run(() => peer.#receive(bytes));
      },
      this.#owner,
    );
  }

  onMessage(handler: (message: Uint8Array) => void): void {
    invariant(this.#handler === undefined, "a pipe's handler must be set only once");
    this.#handler = handler;
  }

  #receive(message: Uint8Array): void {
    invariant(this.#handler !== undefined, "a message arrived before the pipe had a handler");
    this.#handler(message);
  }
}

function copyAndPoison(message: Uint8Array): Uint8Array {
  const bytes = message.slice();
  message.fill(0xdd);
  return bytes;
}
