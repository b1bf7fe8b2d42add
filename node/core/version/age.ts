import { isEviction } from "./lifetime.ts";
import { type KeyRecord, latest, newestTimestamp } from "./record.ts";

/** When a key was last written, as far as its record tells. All times are cluster times in Unix milliseconds. */

/**
 * The latest time at which the record can have been put, updated, imported or deleted. It is later than the newest
 * timestamp if the write has kept an old one: an import's own time is its origin, and a conditional write has that of
 * its round. A later round that changed no value counts too, because the record does not tell the two apart.
 */
export function lastChangeMs(record: KeyRecord): number {
  const originMs = latest(record.siblings, (sibling) => sibling.originMs);
  return Math.max(newestTimestamp(record), originMs, record.consensus?.proposedMs ?? 0);
}

/** Like `lastChangeMs`, but Infinity if a value may have been renewed, because a renewal leaves no time. */
export function lastWriteMs(record: KeyRecord): number {
  const isRenewable = record.siblings.some(
    ({ tombstone, lifetime }) =>
      !tombstone && lifetime.expiresAtMs < Infinity && lifetime.renewableUntilMs > 0 && !isEviction(lifetime),
  );
  return isRenewable ? Infinity : lastChangeMs(record);
}
