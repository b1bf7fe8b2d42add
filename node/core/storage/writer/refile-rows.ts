import { boundOf, leafOf } from "../../merkle/leaf.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import type { Digester } from "../../ports/world.ts";
import { compareBytes } from "../../version/record.ts";
import { positionOf } from "../../ring/position.ts";
import { applyIncoming } from "./apply-write.ts";
import { checkRow, hasSoundDigest, isMarker, isMisplaced, keyOfRecord, union } from "../rows.ts";

/**
 * Moves rows whose position the disk has damaged back to their own. No lookup finds such a row, so its owner
 * answers that the key does not exist. Once the key is written again, the old row makes a leaf that no
 * co-owner will ever have. Usually the index is damaged, and is rebuilt. If the position in a sound row is
 * damaged, the row is written again at its own position.
 *
 * Call this within a transaction. Returns the leaves that have changed besides the given ones.
 */
export function refileRows(database: Database, leaves: readonly number[], hash: Digester): number[] {
  const found = misplacedIn(database, leaves, hash);
  if (found === "disordered") {
    database.rebuildIndexes();
    return [];
  }
  if (found.length === 0) return [];
  const touched = found.map((row) => leafOf(placeOf(row, hash)));
  database.rebuildIndexes();
  const still = misplacedIn(database, leaves, hash);
  if (still !== "disordered") for (const row of still) refileRow(database, row, hash);
  return touched;
}

/**
 * True if a row lies at the position of another key. If the row failed its check, two things must say so: the
 * key in its record, and the position column. Otherwise one flipped bit in a key would move the row to the
 * position of another key.
 */
export function isAstray(row: StoredRow, database: Database, hash: Digester): boolean {
  if (!isMisplaced(row, hash)) return false;
  if (hasSoundDigest(row, hash)) return true;
  const inRow = database.positionInRow(row.position);
  return inRow !== undefined && compareBytes(inRow, placeOf(row, hash)) === 0;
}

/** Removes a row where it was read. A sound row is merged into what is at its own position. */
export function refileRow(database: Database, row: StoredRow, hash: Digester): void {
  const position = placeOf(row, hash);
  database.remove(row.position);
  const refiled = withDisplaced(database.read(position), { ...row, position }, hash);
  if (refiled !== undefined) database.write(refiled);
}

/**
 * Merges a displaced row into the row that took its position, because each of them may have been
 * acknowledged. Undefined if that row already contains all of it, or if the displaced row failed its check.
 */
export function withDisplaced(
  before: StoredRow | undefined,
  displaced: StoredRow,
  hash: Digester,
): StoredRow | undefined {
  const { position, record, keptFor } = displaced;
  if (!hasSoundDigest(displaced, hash)) return undefined;
  if (isMarker(displaced)) {
    return before === undefined ? displaced : { ...before, keptFor: union(before.keptFor, keptFor) };
  }
  // Nothing is over here: the next sweep decides what can go.
  const tools = { hash, due: { overMs: 0 }, wasReplaced: () => false };
  const merged = applyIncoming(checkRow(before, hash), { position, record, keptFor }, tools);
  return merged.outcome === "accepted" ? merged.row : undefined;
}

const ROWS_PER_READ = 1_024;

/** "disordered": the index lists a row that a lookup does not find there, or a row of another leaf. */
function misplacedIn(
  database: Database,
  leaves: readonly number[],
  hash: Digester,
): StoredRow[] | "disordered" {
  const misplaced: StoredRow[] = [];
  for (const leaf of leaves) {
    for (let after: Uint8Array | undefined = boundOf(leaf); after !== undefined;) {
      const rows = database.digests(after, boundOf(leaf + 1), ROWS_PER_READ);
      for (const { position } of rows) {
        const row = database.read(position);
        if (row === undefined || leafOf(position) !== leaf) return "disordered";
        if (isAstray(row, database, hash)) misplaced.push(row);
      }
      after = rows.length < ROWS_PER_READ ? undefined : rows.at(-1)!.position;
    }
  }
  return misplaced;
}

/** The position of the key that the record names. Throws MalformedBytes. */
export function placeOf({ record }: StoredRow, hash: Digester): Uint8Array {
  return positionOf(keyOfRecord(record), hash);
}
