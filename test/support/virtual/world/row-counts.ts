import { compareBytes } from "../../../../node/core/codec/bytes.ts";
import type { ItemRange, StoredRow } from "../../../../node/core/ports/database.ts";
import { addTo, isHintMarker, isTombstoneRecord, itemIndexKey } from "../../../../node/core/storage/rows.ts";

/** Row counts and the item index of the in-memory databases. */

/** Implements `Database.countHints` for in-memory rows. */
export function countHintsIn(rows: Iterable<StoredRow>): {
  hintMarkers: number;
  hintsByOwner: Map<string, number>;
} {
  const hintsByOwner = new Map<string, number>();
  let hintMarkers = 0;
  for (const row of rows) {
    if (row.hintFor.length > 0 && isHintMarker(row)) hintMarkers += 1;
    for (const owner of row.hintFor) addTo(hintsByOwner, owner, 1);
  }
  return { hintMarkers, hintsByOwner };
}

/** Implements `Database.countTombstones` for in-memory rows. */
export function countTombstonesIn(rows: Iterable<StoredRow>): number {
  return [...rows].filter(({ record }) => isTombstoneRecord(record)).length;
}

/** Implements `Database.itemKeys` for in-memory rows. */
export function itemKeysIn(
  rows: Iterable<StoredRow>,
  { from, to, isReverse }: ItemRange,
  limit: number,
): Uint8Array[] {
  const keys = [...rows]
    .flatMap((row) => itemIndexKey(row) ?? [])
    .filter((key) => compareBytes(from, key) <= 0 && compareBytes(key, to) < 0)
    .sort(compareBytes);
  return (isReverse ? keys.reverse() : keys).slice(0, limit);
}
