import { SWEEP_DELAY_MS } from "./expiry.ts";
import type { KeyRecord, Sibling } from "./record.ts";
import { compareDots } from "./vector-clock.ts";

/**
 * Conflict resolution in last-write-wins buckets (`conflicts: "latest"`), where a read returns one value or
 * none. Only coordinators apply these rules; merges and storage treat such a record like any other
 * (docs/explanation/decisions/0023-latest.md).
 *
 * Every write has a timestamp, `modifiedMs`, which is later than that of every write it has seen. A value also
 * has an origin: the time at which its history began. A put without a context begins a new history, so its
 * origin is its timestamp. A put with a context inherits the origin of the value that its client had read.
 *
 * - Of concurrent values, the one with the latest timestamp wins.
 * - A tombstone deletes every history that began at or before its timestamp, including writes that continue
 *   such a history later. So a session saved after a logout stays deleted, and a new login does not.
 * - A put that replaces a tombstone keeps its timestamp as `deletedMs`, so those histories stay deleted.
 * - A tombstone does not affect values written after it could have been swept. Otherwise a node that returns
 *   with a copy of it would hide a value that the other nodes have been serving.
 */
type Version = Pick<Sibling, "dot" | "modifiedMs" | "originMs" | "deletedMs" | "tombstone">;

/** The largest difference between two nodes' cluster time for which these rules hold, in milliseconds. */
export const MAX_CLOCK_SKEW_MS = 1_000;

export function originOf({ originMs, modifiedMs }: Pick<Version, "modifiedMs" | "originMs">): number {
  return originMs ?? modifiedMs;
}

/** The latest timestamp in the record, or 0 without siblings. A write that replaces them gets a later one. */
export function newestStamp({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((newest, { modifiedMs }) => Math.max(newest, modifiedMs), 0);
}

/** The latest origin in the record, or 0 without siblings. The origin of a tombstone is its timestamp. */
export function newestOrigin({ siblings }: { readonly siblings: readonly Version[] }): number {
  return siblings.reduce((newest, sibling) => Math.max(newest, originOf(sibling)), 0);
}

/** The `deletedMs` of a new write: that of the record's siblings, or the timestamp of a tombstone it replaces. */
export function inheritedDeletedMs(siblings: readonly Sibling[], unseen: readonly Sibling[]): number {
  const replaced = siblings.filter((each) => each.tombstone && !unseen.includes(each));
  return Math.max(newestDeletedMs(siblings), newestStamp({ siblings: replaced }));
}

/**
 * The concurrent siblings that a new write keeps: those that still decide what `latestValue` returns, here or
 * after any later merge. With the write itself, a record then has at most four siblings.
 */
export function besideWrite(unseen: readonly Sibling[], write: Version): Sibling[] {
  const { values, tombstones } = split([write, ...unseen]);
  const deciding = [newestOf(values), newestOf(tombstones), newestOf(values, originOf)];
  return unseen.filter((each) => deciding.includes(each));
}

/**
 * What a get returns at cluster time `nowMs`: the newest value that is not deleted, unless it has
 * expired. An older value never takes the place of an expired one.
 */
export function latestValue({ siblings }: Pick<KeyRecord, "siblings">, nowMs: number): Sibling[] {
  const { values, tombstones } = split(siblings);
  const isDeleted = (value: Sibling): boolean =>
    tombstones.some(
      ({ modifiedMs, lifetime }) =>
        modifiedMs >= originOf(value) && value.modifiedMs < lifetime.replacedUntilMs + SWEEP_DELAY_MS,
    );
  const newest = newestOf(values.filter((value) => !isDeleted(value)));
  return newest === undefined || newest.lifetime.expiresAtMs <= nowMs ? [] : [newest];
}

/** Leaves out the values whose history was ended by a tombstone that has since been replaced. */
function split<V extends Version>(versions: readonly V[]): { values: V[]; tombstones: V[] } {
  const deletedMs = newestDeletedMs(versions);
  return {
    values: versions.filter((each) => !each.tombstone && originOf(each) >= deletedMs),
    tombstones: versions.filter(({ tombstone }) => tombstone),
  };
}

function newestDeletedMs(versions: readonly Version[]): number {
  return versions.reduce((newest, { deletedMs = 0 }) => Math.max(newest, deletedMs), 0);
}

/** Ties go to the later timestamp and then to the greater dot, so that every node picks the same version. */
function newestOf<V extends Version>(
  versions: readonly V[],
  timeOf = (version: Version): number => version.modifiedMs,
): V | undefined {
  const isNewer = (left: V, right: V): boolean =>
    (timeOf(left) - timeOf(right) || left.modifiedMs - right.modifiedMs || compareDots(left.dot, right.dot)) >
    0;
  return versions.reduce<V | undefined>(
    (newest, each) => (newest === undefined || isNewer(each, newest) ? each : newest),
    undefined,
  );
}
