import type { Trust } from "../manifest.ts";
import { CorruptFileError } from "../read.ts";
import type { BackupStorage } from "../storage.ts";
import { type Catalog, fileOf, type SegmentName } from "./catalog.ts";
import { readSegment } from "./segment.ts";

/** Deletes old series, but only those that a later one has made redundant. */

/**
 * The other series that had ended before the last point at `cutoffMs`, which no restore to a later time needs. Each has
 * its newest segment first, so that an interrupted deletion leaves a shorter series and not a broken one.
 */
export function selectExpiredSeries(catalog: Catalog, cutoffMs: number): SegmentName[][] {
  const point = catalog.lastPoint(cutoffMs);
  if (point === undefined) return [];
  const others = catalog.segments.filter(({ series }) => series !== point.series).reverse();
  return [...Map.groupBy(others, ({ series }) => series).values()].filter(([last]) => last!.id < point.id);
}

/**
 * Deletes the expired series. It first reads all segments of the point that replaces them, and rejects with
 * CorruptFileError if one is not in order. It deletes nothing if that point lacks unreadable keys, because an earlier
 * series may have their last copy.
 *
 * Returns why each series that cannot be authenticated was left. It may be all that remains of an earlier cluster.
 */
export async function pruneArchive(
  storage: BackupStorage,
  catalog: Catalog,
  { cutoffMs, signers }: { cutoffMs: number; signers: Trust["signers"] },
): Promise<string[]> {
  const trusted: SegmentName[][] = [];
  const untrusted: string[] = [];
  for (const series of selectExpiredSeries(catalog, cutoffMs)) {
    try {
      await readSegment(storage, series[0]!, signers);
      trusted.push(series);
    } catch (error) {
      if (!(error instanceof CorruptFileError)) throw error;
      untrusted.push(error.message);
    }
  }
  if (trusted.length === 0) return untrusted;
  for (const segment of catalog.chainOf(catalog.lastPoint(cutoffMs)!))
    if ((await readSegment(storage, segment, signers)).header.unreadable > 0) return untrusted;
  for (const segment of trusted.flat()) await storage.remove(fileOf(segment));
  return untrusted;
}
