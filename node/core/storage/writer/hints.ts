import { compareBytes } from "../../codec/bytes.ts";
import { coreError } from "../../errors.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import { type DeliveredHint, type HintRef, NO_OWNER } from "../../ports/node-store.ts";
import type { StoreResult, StoreError } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import type { WriteCommand } from "../messages.ts";
import { isHintMarker, isUndecodable, resolveHint, withOwners } from "../rows.ts";
import { undecodableRow } from "../undecodable.ts";
import { type Batch, STORED } from "./batch.ts";

/** The writer's operations on hints.db other than storing records, and the size limit of that file. */

/**
 * The minimum interval between index rebuilds triggered by missing rows, since each reads all of hints.db.
 */
const MIN_REBUILD_INTERVAL_MS = 60_000;

/** Adds and removes the owners of hints, and repairs corrupt hints. */
export class HintChanges {
  readonly #deps: { readonly hash: Digester; readonly clock: Clock };
  readonly #budget: HintBudget;
  #rebuildNotBeforeMs = 0;

  constructor(deps: { readonly hash: Digester; readonly clock: Clock }, budget: HintBudget) {
    this.#deps = deps;
    this.#budget = budget;
  }

  changeOwners(
    batch: Batch,
    command: Extract<WriteCommand, { kind: "delete_hint" | "add_hint_marker" }>,
  ): StoreResult {
    const { position } = command.kind === "add_hint_marker" ? command.marker : command.hint;
    const before = batch.hints.readVerified(position, this.#deps.hash);
    const after =
      command.kind === "add_hint_marker"
        ? withOwners(before, command.marker, this.#deps.hash)
        : removeDeliveredOwner(before, batch.data.read(position), command.hint, this.#deps.hash);
    if (after === before) return STORED;
    const error =
      command.kind === "add_hint_marker" ? this.#budget.reserve(before, after!, "hint_marker") : undefined;
    if (error === undefined) batch.hints.replace(before, after);
    else batch.hintsRejected += 1;
    return error ?? STORED;
  }

  repair(batch: Batch, hint: HintRef): StoreResult {
    const { hash } = this.#deps;
    let before = batch.hints.readVerified(hint.position, hash);
    if (before === undefined && this.#mayRebuild()) {
      batch.hints.rebuildIndexes();
      before = batch.hints.readVerified(hint.position, hash);
    }
    if (before === undefined) return STORED;
    const own = batch.data.read(hint.position);
    if (isUndecodable(isHintMarker(before) ? own : before, hash)) return undecodableRow;
    const { after, isLost } = repairHintRow(before, own, hint, hash);
    batch.hints.replace(before, after, true);
    if (!isLost) return STORED;
    const message = "the hint was corrupt and has been dropped for this owner";
    return coreError("hint_lost", message);
  }

  /**
   * Rate-limits the index rebuilds that readers trigger by reporting an indexed position without a row. The
   * page on disk may differ from the one in the writer's cache. A corrupt page yields many such reports and
   * one rebuild fixes them all; anything still wrong afterwards is reported again.
   */
  #mayRebuild(): boolean {
    const monotonicMs = this.#deps.clock.monotonicMs();
    if (monotonicMs < this.#rebuildNotBeforeMs) return false;
    this.#rebuildNotBeforeMs = monotonicMs + MIN_REBUILD_INTERVAL_MS;
    return true;
  }
}

/**
 * Returns a hint's row after one of its owners has acknowledged the record, or undefined if no owner remains.
 * If the key has been written since the delivery, the owner has yet to receive that write, so the same row
 * object is returned. `own` is the data.db row at this position.
 */
export function removeDeliveredOwner(
  row: StoredRow | undefined,
  own: StoredRow | undefined,
  { digest, owner }: DeliveredHint,
  hash: Digester,
): StoredRow | undefined {
  if (row === undefined || !row.hintFor.includes(owner)) return row;
  const pending = own === undefined ? row.digest : pendingDigest(row, own, hash);
  if (pending === undefined || compareBytes(pending, digest) !== 0) return row;
  const hintFor = row.hintFor.filter((other) => other !== owner);
  return hintFor.length === 0 ? undefined : { ...row, hintFor };
}

function pendingDigest(row: StoredRow, own: StoredRow, hash: Digester): Uint8Array | undefined {
  const pending = resolveHint(row, own, hash);
  return pending.state === "corrupt" ? undefined : pending.digest;
}

/**
 * The result of repairing a hint that a reader found corrupt. If the writer still has a valid page in its
 * cache, the row is rewritten and nothing is lost. Otherwise there is nothing to deliver, and the owner is
 * removed so that the row neither blocks handoff nor stays counted forever. Hinted handoff then triggers
 * anti-entropy among the owners (repair/hint-loss.ts).
 */
interface HintRepair {
  /** Undefined if no owner remains. */
  readonly after: StoredRow | undefined;
  readonly isLost: boolean;
}

/** @param own the data.db row at this position */
export function repairHintRow(
  row: StoredRow,
  own: StoredRow | undefined,
  { owner }: HintRef,
  hash: Digester,
): HintRepair {
  const isCorrupt = row.hintFor.length === 0 || resolveHint(row, own, hash).state === "corrupt";
  if (!isCorrupt) return { after: row, isLost: false };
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
  #error: StoreError | undefined;

  constructor(hints: Database, maxBytes: number) {
    this.#hints = hints;
    this.#maxBytes = maxBytes;
  }

  startBatch(): void {
    this.#usedBytes = undefined;
    this.#error = undefined;
  }

  /** Charges the growth from `before` to `after` to the budget, or returns an error if it does not fit. */
  reserve(
    before: StoredRow | undefined,
    after: StoredRow,
    kind: "copy" | "hint_marker",
  ): StoreError | undefined {
    const growth = estimateRowBytes(after) - (before === undefined ? 0 : estimateRowBytes(before));
    if (growth <= 0) return undefined;
    this.#usedBytes ??= this.#hints.usedBytes();
    if (this.#usedBytes + growth > (kind === "hint_marker" ? HINT_MARKER_LIMIT_FACTOR : 1) * this.#maxBytes)
      return this.#fullError();
    this.#usedBytes += growth;
    return undefined;
  }

  /** The error is shared within a batch, so that consecutive rejections are encoded as one run. */
  #fullError(): StoreError {
    const message =
      `hint storage is full: ${this.#usedBytes ?? 0} of ${this.#maxBytes} bytes are used for ` +
      "unreachable owners. Bring those nodes back up, or raise max-hint-bytes.";
    this.#error ??= coreError("hints_full", message);
    return this.#error;
  }
}

const HINT_MARKER_LIMIT_FACTOR = 1.1;
/** The overhead of a row: its position, digest, index entries and SQLite's bookkeeping. */
const ROW_BYTES = 160;
/** A UUID and a separator, in both the row and its index. */
const OWNER_BYTES = 74;

function estimateRowBytes({ record, localActor, hintFor }: StoredRow): number {
  return ROW_BYTES + record.length + localActor.length + OWNER_BYTES * hintFor.length;
}
