import type { Database, StoredRow } from "../../ports/database.ts";
import { type DeliveredHint, type HintPlace, NO_OWNER } from "../../ports/node-store.ts";
import type { Stored, StoreError } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import { compareBytes } from "../../version/record.ts";
import type { WriteCommand } from "../messages.ts";
import { owedRecord, withOwners } from "../rows.ts";
import { type Batch, stored } from "./batch.ts";

/** The writer's operations on hints.db other than storing records, and the size limit of that file. */


/**
 * The minimum interval between index rebuilds triggered by missing rows, since each reads all of hints.db.
 */
const REBUILD_PAUSE_MS = 60_000;

/** Adds and removes the owners of hints, and repairs corrupt hints. */
export class HintChanges {
  readonly #parts: { readonly hash: Digester; readonly clock: Clock };
  readonly #budget: HintBudget;
  #rebuildNotBeforeMs = 0;

  constructor(parts: { readonly hash: Digester; readonly clock: Clock }, budget: HintBudget) {
    this.#parts = parts;
    this.#budget = budget;
  }

  changeOwners(batch: Batch, command: Extract<WriteCommand, { kind: "forget" | "mark" }>): Stored {
    const { position } = command.kind === "mark" ? command.missed : command.hint;
    const before = batch.hints.readOwn(position, this.#parts.hash);
    const after =
      command.kind === "mark"
        ? withOwners(before, command.missed, this.#parts.hash)
        : forgetOwner(before, batch.data.read(position), command.hint, this.#parts.hash);
    if (after === before) return stored;
    const refusal = command.kind === "mark" ? this.#budget.refusalOf(before, after!, "marker") : undefined;
    if (refusal === undefined) batch.hints.replace(before, after);
    else batch.hintsRefused += 1;
    return refusal ?? stored;
  }

  mend(batch: Batch, place: HintPlace): Stored {
    const { hash } = this.#parts;
    let before = batch.hints.readOwn(place.position, hash);
    if (before === undefined && this.#mayRebuild()) {
      batch.hints.rebuildIndexes();
      before = batch.hints.readOwn(place.position, hash);
    }
    if (before === undefined) return stored;
    const { after, isLost } = mendedHint(before, batch.data.read(place.position), place, hash);
    batch.hints.replace(before, after, true);
    if (!isLost) return stored;
    const message = "the hint was corrupt, and its owner was removed from it";
    return { ok: false, code: "hint_lost", message };
  }

  /**
   * Rate-limits the index rebuilds that readers trigger by reporting an indexed position without a row. The
   * page on disk may differ from the one in the writer's cache. A corrupt page yields many such reports and
   * one rebuild fixes them all; anything still wrong afterwards is reported again.
   */
  #mayRebuild(): boolean {
    const nowMs = this.#parts.clock.monotonicMs();
    if (nowMs < this.#rebuildNotBeforeMs) return false;
    this.#rebuildNotBeforeMs = nowMs + REBUILD_PAUSE_MS;
    return true;
  }
}

/**
 * Returns a hint's row after one of its owners has acknowledged the record, or undefined if no owner remains.
 * If the key has been written since the delivery, the owner has yet to receive that write, so the same row
 * object is returned. `own` is the data.db row at this position.
 */
export function forgetOwner(
  row: StoredRow | undefined,
  own: StoredRow | undefined,
  { digest, owner }: DeliveredHint,
  hash: Digester,
): StoredRow | undefined {
  if (row === undefined || !row.hintFor.includes(owner)) return row;
  const owed = own === undefined ? row.digest : owedDigest(row, own, hash);
  if (owed === undefined || compareBytes(owed, digest) !== 0) return row;
  const hintFor = row.hintFor.filter((other) => other !== owner);
  return hintFor.length === 0 ? undefined : { ...row, hintFor };
}

function owedDigest(row: StoredRow, own: StoredRow, hash: Digester): Uint8Array | undefined {
  const owed = owedRecord(row, own, hash);
  return owed.state === "corrupt" ? undefined : owed.digest;
}

/**
 * The result of repairing a hint that a reader found corrupt. If the writer still has a valid page in its
 * cache, the row is rewritten and nothing is lost. Otherwise there is nothing to deliver, and the owner is
 * removed so that the row neither blocks handoff nor stays counted forever. Hinted handoff then triggers
 * anti-entropy among the owners (repair/hint-loss.ts).
 */
interface MendedHint {
  /** Undefined if no owner remains. */
  readonly after: StoredRow | undefined;
  readonly isLost: boolean;
}

/** @param own the data.db row at this position */
export function mendedHint(
  row: StoredRow,
  own: StoredRow | undefined,
  { owner }: HintPlace,
  hash: Digester,
): MendedHint {
  const isRotten = row.hintFor.length === 0 || owedRecord(row, own, hash).state === "corrupt";
  if (!isRotten) return { after: row, isLost: false };
  const hintFor = owner === NO_OWNER ? [] : row.hintFor.filter((other) => other !== owner);
  return { after: hintFor.length === 0 ? undefined : { ...row, hintFor }, isLost: true };
}

/**
 * Limits the size of hints.db, so that a long outage of a busy owner cannot fill the disks of its fallback
 * nodes. Beyond the limit, new hints are rejected and reported, and the coordinator tries the next fallback
 * node. Existing hints are kept and delivered as usual. Hint markers may use 10% more, because they are tiny
 * and no other node can store them.
 *
 * The file is measured once per batch, at its first change, and the batch's growth is estimated.
 */
export class HintBudget {
  readonly #hints: Database;
  readonly #maxBytes: number;
  #usedBytes: number | undefined;
  #refusal: StoreError | undefined;

  constructor(hints: Database, maxBytes: number) {
    this.#hints = hints;
    this.#maxBytes = maxBytes;
  }

  startBatch(): void {
    this.#usedBytes = undefined;
    this.#refusal = undefined;
  }

  /** Charges the growth from `before` to `after` to the budget, or returns an error if it does not fit. */
  refusalOf(
    before: StoredRow | undefined,
    after: StoredRow,
    kind: "copy" | "marker",
  ): StoreError | undefined {
    const growth = bytesOf(after) - (before === undefined ? 0 : bytesOf(before));
    if (growth <= 0) return undefined;
    this.#usedBytes ??= this.#hints.usedBytes();
    if (this.#usedBytes + growth > (kind === "marker" ? MARKER_SHARE : 1) * this.#maxBytes)
      return this.#full();
    this.#usedBytes += growth;
    return undefined;
  }

  /** The error is shared within a batch, so that consecutive rejections are encoded as one run. */
  #full(): StoreError {
    const message =
      `this node keeps ${this.#usedBytes ?? 0} of at most ${this.#maxBytes} bytes for absent owners. ` +
      "Start those nodes again, or raise max-hint-bytes.";
    this.#refusal ??= { ok: false, code: "hints_full", message };
    return this.#refusal;
  }
}

const MARKER_SHARE = 1.1;
/** The overhead of a row: its position, digest, index entries and SQLite's bookkeeping. */
const ROW_BYTES = 160;
/** A UUID and a separator, in both the row and its index. */
const OWNER_BYTES = 74;

function bytesOf({ record, mine, hintFor }: StoredRow): number {
  return ROW_BYTES + record.length + mine.length + OWNER_BYTES * hintFor.length;
}
