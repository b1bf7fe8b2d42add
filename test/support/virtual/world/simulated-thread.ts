import type { CancelTimer, Timers } from "../../../../node/core/ports/runtime.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";

/**
 * The gap between two simultaneous effects of one job. It is far below a microsecond and only preserves their
 * order.
 */
const EFFECT_GAP_MS = 1e-6;

/**
 * One thread of a node. It runs one job at a time. A job's code executes synchronously, but the thread has a
 * *local* time that `spend` advances, for example by the duration of a commit's fsync.
 *
 * A job's effects on other components (`effect`) happen at the local time of the call. A message posted
 * before a commit therefore arrives before the commit is durable, one posted after it arrives later, and a
 * crash can occur between the two.
 */
export class SimulatedThread implements Timers {
  readonly #loop: EventLoop;
  readonly #owner: Incarnation;
  readonly #jobs: (() => void)[] = [];
  /** Jobs that run only when no other job is queued. */
  readonly #idleJobs: (() => void)[] = [];
  #localMs = 0;
  #inJob = false;
  #wakeAtMs: number | undefined;

  constructor(loop: EventLoop, owner: Incarnation) {
    this.#loop = loop;
    this.#owner = owner;
  }

  get localMs(): number {
    return this.#inJob ? this.#localMs : Math.max(this.#loop.nowMs, this.#localMs);
  }

  /** Adds to the duration of the running job. */
  spend(durationMs: number): void {
    this.#localMs = this.localMs + durationMs;
  }

  /**
   * Runs `run` at this thread's local time, in call order. A `detached` effect belongs to the kernel, so
   * pausing the process does not delay it.
   */
  effect(run: () => void, { detached }: { detached: boolean } = { detached: false }): void {
    this.#localMs = this.localMs + EFFECT_GAP_MS;
    const ifAlive = (): void => {
      if (this.#owner.alive) run();
    };
    this.#loop.at(this.#localMs, ifAlive, detached ? undefined : this.#owner);
  }

  /** Queues a message or timer job, which runs in FIFO order when the thread is free. */
  run(job: () => void): void {
    this.#jobs.push(job);
    const isIdle = !this.#inJob && this.#wakeAtMs === undefined && this.#localMs <= this.#loop.nowMs;
    if (isIdle) this.#runNextJob();
    else this.#wake();
  }

  after(delayMs: number, run: () => void): CancelTimer {
    let canceled = false;
    this.#loop.at(
      this.localMs + Math.max(0, delayMs),
      () =>
        this.run(() => {
          if (!canceled) run();
        }),
      this.#owner,
    );
    return () => {
      canceled = true;
    };
  }

  soon(run: () => void): void {
    this.#idleJobs.push(run);
    this.#wake();
  }

  #wake(): void {
    if (this.#inJob || this.#wakeAtMs !== undefined) return;
    this.#wakeAtMs = this.localMs;
    this.#loop.at(this.#wakeAtMs, () => this.#runNextJob(), this.#owner);
  }

  #runNextJob(): void {
    this.#wakeAtMs = undefined;
    this.#localMs = Math.max(this.#loop.nowMs, this.#localMs);
    const job = this.#jobs.shift() ?? this.#idleJobs.shift();
    if (job === undefined) return;
    this.#inJob = true;
    try {
      job();
    } finally {
      this.#inJob = false;
      this.#localMs += EFFECT_GAP_MS;
    }
    if (this.#jobs.length > 0 || this.#idleJobs.length > 0) this.#wake();
  }
}
