import { built, type KeyRecord, removableAt, type Sibling, type Versions } from "./record.ts";
import { sameDot } from "./vector-clock.ts";

/**
 * Erases the bytes of expired values from records that must be retained, since retention needs only the metadata.
 * Example: a session with a TTL of 30 minutes and a maximum age of 12 hours is saved twice. Its record stays for the
 * 12 hours, because another replica may still be renewing the first version (lifetime.ts).
 *
 * An erased sibling supersedes, outranks and is retained exactly as before, but no read returns it, whatever the
 * time. It is not a tombstone, which would also delete concurrent writes and renewals.
 *
 * Invariant: a node loses a value only by its own sweep, as when it removes a whole record. A merge keeps the bytes
 * if either copy has them, so a renewal that this node has missed restores the value, and a wrong clock here erases
 * nothing elsewhere.
 */

/** When the record next has a value to erase, as cluster time. Infinity if never. */
export function erasableAt({ siblings }: KeyRecord): number {
  return siblings.reduce((first, each) => Math.min(first, siblingErasableAt(each)), Infinity);
}

/** When a sweep first erases a value of the record, or removes it. */
export function sweepableAt(record: KeyRecord): number {
  return Math.min(erasableAt(record), removableAt(record));
}

/** A document cannot be erased, because a merge takes a missing cell for a removed one (cells.ts). */
function siblingErasableAt({ tombstone, erased, head, lifetime }: Sibling): number {
  return tombstone || erased || head ? Infinity : Math.max(1, lifetime.expiresAtMs);
}

/** Erases the values that have expired by this finite cluster time. Returns `record` itself if there are none. */
export function eraseExpired(record: KeyRecord, expiredBeforeMs: number): KeyRecord {
  return erase(record, (each) => siblingErasableAt(each) <= expiredBeforeMs);
}

/**
 * Erases again the values that were erased in `before` and that a merge has restored, unless they were renewed. Nodes
 * sweep at different moments, and would otherwise keep sending a value back to each other.
 */
export function keepErased(before: KeyRecord, merged: KeyRecord, expiredBeforeMs: number): KeyRecord {
  return erase(
    merged,
    (each) =>
      siblingErasableAt(each) <= expiredBeforeMs &&
      before.siblings.some(({ erased, dot }) => erased && sameDot(dot, each.dot)),
  );
}

function erase(record: KeyRecord, isDue: (sibling: Sibling) => boolean): KeyRecord {
  if (!record.siblings.some(isDue)) return record;
  const siblings = record.siblings.map((each): Sibling =>
    isDue(each) ? { ...each, value: EMPTY, erased: true } : each,
  );
  return built({ ...record, siblings });
}

/** The versions with empty values in place of erased ones, for asking what was visible before it expired. */
export function beforeErasure(record: Versions): Versions {
  if (!record.siblings.some(({ erased }) => erased)) return record;
  const siblings = record.siblings.map((each) => {
    const { erased: _, ...sibling } = each;
    return sibling;
  });
  return { ...record, siblings };
}

const EMPTY = new Uint8Array(0);
