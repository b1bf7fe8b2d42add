import { ROWS_PER_DROP_MAX } from "./ports/node-store.ts";
import type { Stored, StoreFailureCode } from "./ports/replica-store.ts";
import type { CancelTimer, Timers } from "./ports/runtime.ts";

/**
 * The pace of the handoff: the decisions of hinted-handoff.ts that need no state. If a batch takes long, the
 * disk, the network or the owner is busy. So pauses grow with the time that batches take. Foreground work
 * gets its share without being measured, and the handoff never stops for good.
 */
export const HANDOFF = {
  /** From a connection to its first batch. The bulk connection comes second, and not all begin at once. */
  settleMsMin: 200,
  settleMsMax: 700,
  /** Size of one batch. Only one is in flight for each owner: far below a peer's window. */
  batchBytes: 1024 * 1024,
  /** Owners that are delivered to at once. The memory in use is this number of batches. */
  ownersMax: 4,
  acknowledgeTimeoutMs: 10_000,
  /** How often a record is offered to a connection that is full, and the pause in between. */
  triesToSend: 10,
  roomMs: 100,
} as const;

/** Two thirds of the time that a delivery takes are pauses. */
const PAUSE_FACTOR = 2;
const PAUSE_MS_MAX = 5_000;
const BACKOFF_MS_MAX = 60_000;

export function pauseAfterMs(batchMs: number): number {
  return Math.min(PAUSE_MS_MAX, PAUSE_FACTOR * Math.max(0, batchMs));
}

/** How long an owner is left alone after `failures` (≥ 1) vain rounds in a row: 0, 1, 3, … intervals. */
export function backoffMs(failures: number, intervalMs: number): number {
  return Math.min(BACKOFF_MS_MAX, intervalMs * (2 ** Math.min(failures - 1, 16) - 1));
}

/**
 * What happened to one hint:
 *
 * - "refused": its owner will never take it. It must not hold up other hints.
 * - "failed": the owner did not answer, or could not store it now.
 * - "not_forgotten": the owner has it, but this node could not remove its hint. Its own disk failed or took
 *   too long.
 * - "record_lost": a marker whose record is gone was removed.
 * - "waiting": not all nodes that must have it are connected. Or its owner has it, but the node that gains
 *   the partition does not.
 */
export type HintFate = AnswerFate | "not_forgotten" | "record_lost" | "waiting";

/** What one node's answer says about the hint. */
export type AnswerFate = "delivered" | "refused" | "failed";

const NEVER: ReadonlySet<StoreFailureCode> = new Set(["invalid_record", "key_collision", "record_too_large"]);

export function fateOfAnswer(stored: Stored): AnswerFate {
  if (stored.ok) return "delivered";
  return NEVER.has(stored.code) ? "refused" : "failed";
}

/** The fate of a hint that all of them must have. If no node was asked, it was not delivered. */
export function fateOfAnswers(fates: readonly AnswerFate[]): AnswerFate {
  if (fates.length === 0 || fates.includes("failed")) return "failed";
  return fates.includes("refused") ? "refused" : "delivered";
}

/** True if the next batch can follow now. */
export function mayGoOn(fates: readonly HintFate[]): boolean {
  return !fates.includes("failed") && !fates.includes("not_forgotten");
}

/** Pause for each millisecond that the oldest unfinished write of a client has waited. */
const LATENESS_FACTOR = 4;

/**
 * The least number of rows that one command removes. The writer reads and checks each row before it removes
 * it, while clients' writes wait. A record can have some bytes or a megabyte. So after a slow command, the
 * next one is smaller.
 */
export const ROWS_PER_DROP_MIN = 16;
const SLOW_MS = 50;
const QUICK_MS = 20;

export function rowsOfNextDrop(rows: number, tookMs: number): number {
  if (tookMs > SLOW_MS) return Math.max(ROWS_PER_DROP_MIN, Math.floor(rows / 2));
  return tookMs < QUICK_MS ? Math.min(ROWS_PER_DROP_MAX, rows * 2) : rows;
}

/**
 * The pace of anti-entropy. As with hints, two thirds of the time are pauses, because a slow step shows a
 * busy disk, network or peer. If the store is late with its clients' writes, pauses are longer. They have a
 * bound: under any load, a few records a second still move.
 */
export function pauseBetweenMs(stepMs: number, oldestWriteAgeMs: number): number {
  return Math.min(PAUSE_MS_MAX, pauseAfterMs(stepMs) + LATENESS_FACTOR * Math.max(0, oldestWriteAgeMs));
}

/** What the time until the next exchange with a peer depends on, beside the result of the last one. */
export interface PaceOfExchanges {
  readonly intervalMs: number;
  /** Uniform in [0, 1). */
  readonly chance: number;
}

/** Share of the interval, either way. Nodes that started together must not stay in step. */
const JITTER = 0.1;
const RETRY_MS = 1_000;
/** After a repair, copies are compared again soon. Only then is it known that they are equal. */
const RECHECK_MS = 2_000;

export function untilNextMs(
  last: { readonly outcome: "equal" | "repaired" | "failed" | "postponed"; readonly inARow: number },
  { intervalMs, chance }: PaceOfExchanges,
): number {
  const doublings = 2 ** Math.min(last.inARow - 1, 16);
  switch (last.outcome) {
    case "equal":
      return intervalMs * (1 - JITTER + 2 * JITTER * chance);
    case "repaired":
      return Math.min(intervalMs, RECHECK_MS * doublings) * (0.5 + chance);
    case "failed":
      return Math.min(intervalMs, RETRY_MS * doublings) * (0.5 + chance);
    case "postponed":
      return Math.min(intervalMs, RETRY_MS) * (0.5 + chance);
  }
}

/**
 * Runs `task` repeatedly, with `intervalMs` before each run, until it is cancelled. The interval begins when the
 * previous run has finished, so runs never overlap. Pass a function for an interval that varies.
 */
export function every(
  intervalMs: number | (() => number),
  timers: Pick<Timers, "after">,
  task: () => void | Promise<void>,
): CancelTimer {
  let isCancelled = false;
  let cancelTimer: CancelTimer;
  const schedule = (): void => {
    if (isCancelled) return;
    cancelTimer = timers.after(typeof intervalMs === "number" ? intervalMs : intervalMs(), () => {
      const running = task();
      if (running === undefined) schedule();
      else void running.then(schedule);
    });
  };
  schedule();
  return () => {
    isCancelled = true;
    cancelTimer();
  };
}

export function pause(delayMs: number, timers: Pick<Timers, "after">): Promise<void> {
  return new Promise((resolve) => void timers.after(delayMs, resolve));
}

/**
 * How long background work (handoff, anti-entropy, scrub, recovery) waits for the writer. A disk that hangs
 * must not block it for ever.
 */
export const STORED_WAIT_MS_MAX = 30_000;

/**
 * The result of a write, or `storage_lost` after STORED_WAIT_MS_MAX. The write may still reach the disk.
 *
 * Puts do not need this: the coordinator stops waiting when its client does. A timer for each put would cost
 * more than the rest of the call.
 */
export function storedWithin(stored: Promise<Stored>, timers: Timers): Promise<Stored> {
  return answeredWithin(stored, timers, late);
}

/** The same for other questions to the writer. */
export function answeredWithin<T>(answer: Promise<T>, timers: Timers, otherwise: T): Promise<T> {
  return new Promise((resolve) => {
    const cancel = timers.after(STORED_WAIT_MS_MAX, () => resolve(otherwise));
    void answer.then((result) => {
      cancel();
      resolve(result);
    });
  });
}

export const NO_ANSWER = `this node's disk has not finished a write in ${STORED_WAIT_MS_MAX / 1_000} s: check whether it hangs`;

const late: Stored = { ok: false, code: "storage_lost", message: NO_ANSWER };

const READ_TIMEOUT_MS = 10_000;
const NO_ANSWER_TO_READ = `this node's disk did not answer in ${READ_TIMEOUT_MS / 1_000} s: check whether it hangs, then retry`;

/** The answer of this node's store, or `failed` after READ_TIMEOUT_MS: a disk that hangs blocks nothing. */
export function readInTime<T>(
  reading: Promise<T>,
  timers: Pick<Timers, "after">,
): Promise<T | { readonly status: "failed"; readonly message: string }> {
  return new Promise((resolve, reject) => {
    const cancel = timers.after(READ_TIMEOUT_MS, () =>
      resolve({ status: "failed", message: NO_ANSWER_TO_READ }),
    );
    void reading.then(resolve, reject).finally(cancel);
  });
}
