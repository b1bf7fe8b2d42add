import type { NodeId } from "../../../../node/core/node-id.ts";
import type { EventOwner } from "./event-loop.ts";

/**
 * One run of a node's process, from start to crash. It owns everything that the process started, so its
 * timers, messages and promises never fire after it dies. The next incarnation is a new object on the same
 * disk.
 */
export class Incarnation implements EventOwner {
  readonly nodeId: NodeId;
  /** Numbers the incarnations of a node from 1. */
  readonly number: number;
  alive = true;
  pausedUntilMs = 0;
  /** The part of the suspensions that the operating system knows of. That of a virtual machine is hidden from it. */
  knownSuspendedMs = 0;
  #suspendedMs = 0;
  #suspendedUntilMs = 0;

  constructor(nodeId: NodeId, number: number) {
    this.nodeId = nodeId;
    this.number = number;
  }

  /** Stops `awakeMs` for `durationMs` from the virtual time `nowMs`. Suspensions must not overlap. */
  suspend(nowMs: number, durationMs: number, isKnown: boolean): void {
    if (isKnown) this.knownSuspendedMs += durationMs;
    this.#suspendedMs += durationMs;
    this.#suspendedUntilMs = nowMs + durationMs;
  }

  /** The virtual time `nowMs` without the suspensions so far. It drives the monotonic clock and the timers. */
  awakeMs(nowMs: number): number {
    return Math.max(nowMs, this.#suspendedUntilMs) - this.#suspendedMs;
  }
}
