import type { KeyRecord, Sibling } from "./record.ts";
import { compareDots } from "./vector-clock.ts";

/**
 * The rules of a bucket with `conflicts: "latest"`: its readers see one value or none, and a hundred clients
 * can write one key at once. Only coordinators know these rules. Merges and storage treat such a record like
 * any other one (docs/explanation/decisions/0023-latest.md).
 *
 * The stamp of a write there is its `modifiedMs`. The node that the client asked draws it, later than every
 * stamp that the write has seen. So one write after the other does not depend on clocks.
 */
type Stamped = Pick<Sibling, "dot" | "modifiedMs" | "tombstone">;

/** The greatest stamp that the record covers: what replaces a write has a later one. 0 without siblings. */
export function newestStamp({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0);
}

/**
 * What stays beside a new write, of the siblings that it has not seen: the newest value and the newest
 * tombstone, unless the write is newer. So a coordinated write leaves three siblings at most.
 *
 * A tombstone stays even if the write is newer: a request that was under way must not undo a logout.
 */
export function besideWrite(unseen: readonly Sibling[], write: Stamped): Sibling[] {
  const all = [...unseen, write];
  const value = newestOf(all.filter(({ tombstone }) => !tombstone));
  const tombstone = newestOf(all.filter((each) => each.tombstone));
  return unseen.filter((each) => each === value || each === tombstone);
}

/**
 * What a get shows. Nothing beside a tombstone, else the newest value. If that has expired, an older one must
 * not appear in its place.
 */
export function latestValue({ siblings }: Pick<KeyRecord, "siblings">, nowMs: number): Sibling[] {
  const newest = siblings.some(({ tombstone }) => tombstone) ? undefined : newestOf(siblings);
  return newest === undefined || newest.lifetime.expiresAtMs <= nowMs ? [] : [newest];
}

function newestOf<S extends Stamped>(siblings: readonly S[]): S | undefined {
  return siblings.reduce<S | undefined>(
    (newest, each) => (newest === undefined || isNewer(each, newest) ? each : newest),
    undefined,
  );
}

function isNewer(left: Stamped, right: Stamped): boolean {
  return (left.modifiedMs - right.modifiedMs || compareDots(left.dot, right.dot)) > 0;
}
