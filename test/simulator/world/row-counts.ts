import type { StoredRow } from "../../../node/core/ports/database.ts";
import { addTo, isMarker, isTombstoneRecord } from "../../../node/core/storage/rows.ts";

/** Row counts for the in-memory databases. */

/** Implements `Database.countHints` for in-memory rows. */
export function countHintsIn(rows: Iterable<StoredRow>): {
  markers: number;
  hintsByOwner: Map<string, number>;
} {
  const hintsByOwner = new Map<string, number>();
  let markers = 0;
  for (const row of rows) {
    if (row.hintFor.length > 0 && isMarker(row)) markers += 1;
    for (const owner of row.hintFor) addTo(hintsByOwner, owner, 1);
  }
  return { markers, hintsByOwner };
}

/** Implements `Database.countTombstones` for in-memory rows. */
export function countTombstonesIn(rows: Iterable<StoredRow>): number {
  return [...rows].filter(({ record }) => isTombstoneRecord(record)).length;
}
