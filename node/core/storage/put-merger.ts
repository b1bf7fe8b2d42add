import { fromLatin1 } from "../codec/bytes.ts";
import type { CoordinatedWrite, KnownRow } from "../ports/replica-store.ts";
import { type Clock, type Digester, generateId, type Random } from "../ports/runtime.ts";
import { removableAt } from "../version/record.ts";
import { ActorAllocator, MAIN_THREAD_EPOCHS } from "../version/vector-clock.ts";
import type { CheckedRow } from "./rows.ts";
import {
  applyCoordinated,
  type CoordinateResult,
  type CoordinationDeps,
  deadlineExceeded,
  type WriteLimits,
} from "./writer/apply.ts";

export interface PutMergerDeps {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly hash: Digester;
  readonly random: Random;
  readonly writeLimits: WriteLimits;
}

/** Hashing and copying a larger value would hold up the main thread for longer than the writer takes to respond. */
const MAX_VALUE_BYTES = 64 * 1024;

/**
 * Applies a put or delete on the main thread if the row is already there, so that the replicas get the record without a
 * round trip to the writer. It runs the writer's own `applyCoordinated`, with the writer's actor prefix.
 *
 * Invariant: the two threads never allocate the same dot (docs/contributing/decisions/0038-swaps.md).
 *
 * - They begin actors with different epochs.
 * - This thread continues an actor only while no write of the key is in flight (cache.ts), and the writer gets its dot
 *   before any later write of that key.
 * - If the writer does not store that dot, it rotates its prefix. It reports that together with the failure.
 */
export class PutMerger {
  readonly #deps: PutMergerDeps;
  readonly #expiry = { expiredBeforeMs: 0 };
  /** Undefined until the writer has reported its prefix. */
  #coordinationDeps: CoordinationDeps | undefined;

  constructor(deps: PutMergerDeps) {
    this.#deps = deps;
  }

  /** Call this with each new actor prefix of the writer. */
  adoptPrefix(prefix: string): void {
    const { hash, random, writeLimits: limits } = this.#deps;
    this.#coordinationDeps?.actors.rotate(prefix);
    this.#coordinationDeps ??= {
      actors: new ActorAllocator(() => generateId(random), MAIN_THREAD_EPOCHS, prefix),
      hash,
      limits,
      expiry: this.#expiry,
      findSuperseded: () => undefined,
    };
  }

  /** Call this with the cutoff of each sweep that the writer gets (`ExpiryIndex` in writer/gc.ts). */
  setExpiredBefore(expiredBeforeMs: number): void {
    this.#expiry.expiredBeforeMs = expiredBeforeMs;
  }

  /**
   * Returns undefined if the write is left to the writer. Only that can search its log for the first attempt of a retry,
   * which is the only write with `firstSentMs`.
   */
  apply(write: CoordinatedWrite, row: KnownRow): CoordinateResult | undefined {
    const deps = this.#coordinationDeps;
    if (deps === undefined || write.hintFor.length > 0 || write.firstSentMs !== undefined) return undefined;
    const rowBytes = row === "absent" ? 0 : row.record.bytes.length;
    if (write.value.length > MAX_VALUE_BYTES || rowBytes > (write.maxRowBytes ?? Infinity)) return undefined;
    const isLate = this.#deps.clock.monotonicMs() > (write.startDeadlineMs ?? Infinity);
    if (isLate) return deadlineExceeded;
    const applied = applyCoordinated(toCheckedRow(row, write.position), write, deps);
    // The writer does not store a finished record that is due for the sweep, but a hint marker needs its row.
    return applied.kind === "ok" && removableAt(applied.after) <= this.#expiry.expiredBeforeMs
      ? undefined
      : applied;
  }
}

function toCheckedRow(row: KnownRow, position: Uint8Array): CheckedRow {
  if (row === "absent") return { state: "absent" };
  const { record, digest, localActor } = row;
  return {
    state: "valid",
    row: { position, record: record.bytes, digest, localActor: fromLatin1(localActor), hintFor: [] },
    record: record.decode(),
  };
}
