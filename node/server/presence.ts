import type { Duplex } from "node:stream";
import { setImmediate as turn } from "node:timers/promises";

/**
 * Detects that a client has given up on its responses, so that the node can skip its requests.
 *
 * A client that gives up closes its connection. But so does a client that has only finished sending or wants no
 * responses, and it closes directly after its last request. So a close counts as giving up only if it comes later than
 * that, or if this process has stalled and cannot tell when it came.
 *
 * A deadline would not work: our clients abandon a frozen node long before their timeout, and Redis clients send none.
 */

const TICK_MS = 100;
/**
 * A longer gap is a stall. This is above the gaps that CPU throttling causes, and below the 450 ms after which our
 * clients abandon a frozen node. They do not know the timeout scale, so this is not scaled.
 */
const MAX_GAP_MS = 350;
/** How long after a stall old requests may still come out of the accept queue, or be retransmitted. */
const BACKLOG_MS = 10_000;
/** How long the requests of a client that wants no responses may still start once its connection is destroyed. */
const CLOSE_GRACE_MS = 1_000;

/** Detects stalls of the event loop. */
class StallDetector {
  maxGapMs = Infinity;
  #tickedMs = 0;
  #stalledMs = -Infinity;

  /** Returns a function that stops it. */
  start(): () => void {
    this.maxGapMs = MAX_GAP_MS;
    this.#tickedMs = performance.now();
    const timer = setInterval(() => this.hasRecentlyStalled(), TICK_MS).unref();
    return () => {
      clearInterval(timer);
      [this.maxGapMs, this.#stalledMs] = [Infinity, -Infinity];
    };
  }

  /** After a stall, a request can run before the timer does, so every call is a tick. */
  hasRecentlyStalled(): boolean {
    const monotonicMs = performance.now();
    if (monotonicMs - this.#tickedMs > this.maxGapMs) this.#stalledMs = monotonicMs;
    this.#tickedMs = monotonicMs;
    return monotonicMs - this.#stalledMs < BACKLOG_MS;
  }
}

/** The process has one event loop, which all ports share. */
export const stalls = new StallDetector();

/** Returns `Caller.isGone` for a new connection. After a stall, it waits for another poll of the socket to answer. */
export function watchPresence(socket: Duplex): () => boolean | Promise<boolean> {
  /** When the last bytes arrived. Infinity while the read buffer is full, because the node then sees a close late. */
  let receivedMs = performance.now();
  let isClosed = false;
  let goneAtMs = Infinity;
  const onClosed = (): void => {
    if (stalls.hasRecentlyStalled() || (!isClosed && performance.now() - receivedMs > stalls.maxGapMs))
      goneAtMs = -Infinity;
    isClosed = true;
  };
  // Intercept `push(null)`, by which a stream learns of its end. The "end" event is too late, because it waits until
  // all pipelined requests have been consumed.
  const push = socket.push.bind(socket);
  socket.push = (chunk: unknown, encoding): boolean => {
    if (chunk === null) onClosed();
    const hasRoom = push(chunk, encoding);
    receivedMs = hasRoom ? performance.now() : Infinity;
    return hasRoom;
  };
  socket.once("close", () => {
    onClosed();
    goneAtMs = Math.min(goneAtMs, performance.now() + CLOSE_GRACE_MS);
  });
  const poll = async (): Promise<boolean> => {
    // The first turn only completes the iteration that has read the request.
    await turn();
    await turn();
    if (isClosed || socket.destroyed) goneAtMs = -Infinity;
    return goneAtMs === -Infinity;
  };
  return () => (isClosed && performance.now() > goneAtMs) || (stalls.hasRecentlyStalled() && poll());
}
