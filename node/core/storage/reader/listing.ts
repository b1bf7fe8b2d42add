import type { Database, FileRow } from "../../ports/database.ts";
import type { FileCursor, FileQuery, RowDigest } from "../../ports/replica-store.ts";
import type { Clock, Digester } from "../../ports/runtime.ts";
import { ROWS_PER_CHUNK, stepTimer } from "../../scheduling.ts";

/**
 * The two orders in which background work lists the rows of data.db, for one step. Rows are stored in the order
 * of their arrival. Position order therefore costs a random read per row once the file has outgrown the page
 * cache, and suits only a few leaves. File order reads each page once, but has to pass over all partitions.
 */

export interface ListingDeps {
  readonly data: Database;
  readonly hash: Digester;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * `next` is the last position if more rows may follow.
 * @param ranges ascending, with exclusive bounds as in `Database.digests`
 */
export function listByPosition(
  ranges: readonly { readonly after: Uint8Array; readonly before: Uint8Array }[],
  maxRows: number,
  { data, clock }: ListingDeps,
): { rows: RowDigest[]; next: Uint8Array | undefined } {
  const isOver = stepTimer(clock);
  const rows: RowDigest[] = [];
  for (const range of ranges) {
    for (let { after } = range; ; after = rows.at(-1)!.position) {
      if (rows.length > 0 && isOver()) return { rows, next: rows.at(-1)!.position };
      // One extra row shows whether more follow.
      const limit = Math.min(ROWS_PER_CHUNK, maxRows + 1 - rows.length);
      const chunk = data.digests(after, range.before, limit);
      rows.push(...chunk);
      if (rows.length > maxRows) return { rows: rows.slice(0, maxRows), next: rows[maxRows - 1]!.position };
      if (chunk.length < limit) break;
    }
  }
  return { rows, next: undefined };
}

export function listInFileOrder(
  { afterId, maxRows }: FileQuery,
  isWanted: (row: RowDigest) => boolean,
  { data, clock }: ListingDeps,
): FileCursor & { rows: FileRow[] } {
  const isOver = stepTimer(clock);
  const lastId = data.lastRowId();
  const rows: FileRow[] = [];
  let nextId = afterId;
  do {
    const chunk = data.inFileOrder(nextId, Math.min(ROWS_PER_CHUNK, maxRows - rows.length));
    rows.push(...chunk.filter(isWanted));
    nextId = chunk.at(-1)?.id ?? Math.max(nextId, lastId);
  } while (nextId < lastId && rows.length < maxRows && !isOver());
  return { rows, nextId, lastId };
}
