import type { Database, StoredRow } from "../../ports/database.ts";
import { type DeliveredHint, type HintPlace, NO_OWNER } from "../../ports/node-store.ts";
import type { Stored, StoreError } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import { compareBytes } from "../../version/record.ts";
import type { WriteCommand } from "../messages.ts";
import { owedRecord, withOwners } from "../rows.ts";
import { type Batch, stored } from "./batch.ts";

/** Time between two rebuilds of the indexes for positions without a row: each reads all of hints.db. */
const REBUILD_PAUSE_MS = 60_000;

/** Changes of hints that bring no record: owners are added and removed, and damaged hints are repaired. */
export class HintChanges {
  readonly #parts: { readonly hash: Digester; readonly clock: Clock };
  readonly #budget: HintBudget;
  /** See #mayRebuild. */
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
   * True if the indexes may be rebuilt now. A reader says that an index names a position for an owner, and
   * that no row is there. Its page on the disk may differ from the one in the writer's memory. A damaged page
   * has many such positions, and one rebuild serves them all. What is still wrong after it is reported again.
   */
  #mayRebuild(): boolean {
    const nowMs = this.#parts.clock.monotonicMs();
    if (nowMs < this.#rebuildNotBeforeMs) return false;
    this.#rebuildNotBeforeMs = nowMs + REBUILD_PAUSE_MS;
    return true;
  }
}

/**
 * What is left of a hint's row after one of its owners has acknowledged the record; undefined if no owner is
 * left. The owner is removed only if what was delivered is still what this node owes. If a write came in
 * meanwhile, the owner has yet to get it, and the same row object is returned. `own` is the row of data.db at
 * this position.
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
 * What becomes of a hint that a reader found damaged. The writer may still have a sound page in its memory.
 * Then the row is written again, and nothing is lost. Otherwise there is nothing to deliver. The owner is
 * removed, so that the row does not block the handoff and is not counted for ever. The handoff then lets the
 * owners compare what they have (repair/hint-loss.ts).
 */
interface MendedHint {
  /** Undefined if no owner is left. */
  readonly after: StoredRow | undefined;
  readonly isLost: boolean;
}

/** @param own the row of data.db at this position */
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
 * Limits what this node keeps for other owners. Otherwise a long absence of a busy owner would fill the disks
 * of its stand-ins. Beyond the limit new copies are refused and reported, and the coordinator asks the next
 * stand-in. What is already kept stays, and is delivered as usual. Markers are tiny and have no other place,
 * so they may use a tenth more.
 *
 * The file is measured once in a batch, at its first change. What the batch adds is estimated.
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

  /** Undefined if `after` may replace `before`. From then on `after` counts as written. */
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

  /** One object for each batch, so that neighbours with it become one run. */
  #full(): StoreError {
    const message =
      `this node keeps ${this.#usedBytes ?? 0} of at most ${this.#maxBytes} bytes for absent owners. ` +
      "Start those nodes again, or raise max-hint-bytes.";
    this.#refusal ??= { ok: false, code: "hints_full", message };
    return this.#refusal;
  }
}

const MARKER_SHARE = 1.1;
/** Position, digest, index entries and what SQLite adds to a row. */
const ROW_BYTES = 160;
/** A UUID and a space, in the row and in its index. */
const OWNER_BYTES = 74;

function bytesOf({ record, mine, hintFor }: StoredRow): number {
  return ROW_BYTES + record.length + mine.length + OWNER_BYTES * hintFor.length;
}
