import type { HintCounts } from "../ports/database.ts";

/**
 * The number of rows, or the change of that number. The rows are counted once, when the databases are opened.
 * After that each batch reports its changes, because counting millions of rows again takes seconds.
 */
export interface RowCounts extends HintCounts {
  readonly data: number;
}

/**
 * New totals after a batch that met damaged rows: its changes are not reliable. Undefined for a database that
 * was not counted.
 */
export interface RowRecount {
  readonly data: number | undefined;
  readonly hints: HintCounts | undefined;
}

export const noRows: RowCounts = { data: 0, hints: 0, markers: 0, hintsByOwner: new Map() };

export function addCounts(counts: RowCounts, change: RowCounts): RowCounts {
  const { data, hints, markers } = change;
  const sums = { data: counts.data + data, hints: counts.hints + hints, markers: counts.markers + markers };
  if (change.hintsByOwner.size === 0) return { hintsByOwner: counts.hintsByOwner, ...sums };
  const hintsByOwner = new Map(counts.hintsByOwner);
  for (const [owner, count] of change.hintsByOwner) addTo(hintsByOwner, owner, count);
  return { hintsByOwner, ...sums };
}

export function recounted(counts: RowCounts, { data, hints }: RowRecount): RowCounts {
  return { ...counts, ...hints, data: data ?? counts.data };
}

/** Removes an entry that reaches 0. */
export function addTo(counts: Map<string, number>, owner: string, change: number): void {
  const count = (counts.get(owner) ?? 0) + change;
  if (count === 0) counts.delete(owner);
  else counts.set(owner, count);
}
