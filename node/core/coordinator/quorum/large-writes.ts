import { every } from "../../scheduling.ts";
import type { RequestError } from "../types.ts";
import {
  type CoordinatorDeps,
  remainingMs,
  requestError,
  type RequestPlan,
  traceRecordBytes,
} from "./plan.ts";

/**
 * Limits the total size of the large records that a coordinator writes at once, so that small writes never wait for
 * many of them. Writer threads work in order of arrival, and admission control sees only the size of a request. But a
 * renewal, or a put of one byte, makes every replica write 5 MB if the key has 5 MB of siblings.
 *
 * Admission control bounds the number of writes that wait here.
 */
export class LargeWrites {
  readonly #deps: CoordinatorDeps;
  /** In order of arrival. */
  readonly #waiting = new Set<{ readonly bytes: number; readonly start: () => void }>();
  #runningBytes = 0;
  /** Records up to this size are written at once, and are not counted. */
  readonly maxSmallBytes: number;

  constructor(deps: CoordinatorDeps) {
    this.#deps = deps;
    this.maxSmallBytes = deps.settings.maxLargeWriteBytes >> 5;
  }

  /**
   * Calls `write` as soon as a record of `bytes` fits within the limit, or no other large write is running. If the
   * wait takes half of the request's remaining time, it returns `overloaded` instead.
   */
  run<Result>(
    bytes: number,
    plan: RequestPlan,
    write: () => Promise<Result>,
  ): Promise<Result | RequestError> {
    if (bytes <= this.maxSmallBytes) return write();
    traceRecordBytes(plan, bytes);
    const deadlineMs = Math.min(plan.deadlineMs, plan.startDeadlineMs ?? Infinity);
    return new Promise((resolve) => {
      const cancel = this.#deps.timers.after(Math.max(0, remainingMs({ deadlineMs }, this.#deps) / 2), () => {
        this.#waiting.delete(waiter);
        resolve(tooManyLargeWrites);
        this.#dispatch();
      });
      const start = (): void => {
        cancel();
        resolve(this.#count(bytes, write));
      };
      const waiter = { bytes, start };
      this.#waiting.add(waiter);
      this.#dispatch();
    });
  }

  /**
   * A write counts until it ends, or until this node's disk has caught up with it. After that it only waits for a
   * distant or stalled peer, or for a script, which must not hold up the others.
   */
  #count<Result>(bytes: number, write: () => Promise<Result>): Promise<Result> {
    const { clock, timers, store } = this.#deps;
    const startMs = clock.monotonicMs();
    let isCounted = true;
    const release = (): void => {
      if (!isCounted) return;
      isCounted = false;
      cancelChecks();
      this.#runningBytes -= bytes;
      this.#dispatch();
    };
    const cancelChecks = every(CHECK_INTERVAL_MS, timers, () => {
      if (store.oldestWriteAgeMs() < (clock.monotonicMs() - startMs) / 4) release();
    });
    this.#runningBytes += bytes;
    return write().finally(release);
  }

  #dispatch(): void {
    for (const waiter of this.#waiting) {
      const fits = this.#runningBytes + waiter.bytes <= this.#deps.settings.maxLargeWriteBytes;
      if (!fits && this.#runningBytes > 0) return;
      this.#waiting.delete(waiter);
      waiter.start();
    }
  }
}

const CHECK_INTERVAL_MS = 100;

const tooManyLargeWrites = requestError(
  "overloaded",
  "node overloaded: too many writes of large values or siblings are waiting for the disk; retry, or send fewer at once",
);
