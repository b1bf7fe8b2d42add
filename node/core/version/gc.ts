import { byteString, list, md5, type Shape, struct, text, varint } from "../codec/codec.ts";
import type { SealClock } from "../ports/database.ts";
import { coverageShape, dotShape } from "./codec.ts";
import { endsAt, goesByItself, type KeyRecord, timeShape } from "./record.ts";
import { type VectorClock, type Dot, includes, sameDot } from "./vector-clock.ts";

/**
 * The per-record rules of tombstone GC: which records are collectable, and when a replica may purge or prune
 * one. The protocol around them is in repair/gc-protocol.ts.
 */


/**
 * A summary of a record that a GC round proposes to collect, once no node holds an older version. If all its
 * values are deleted or expired, the entire record is purged. Otherwise the vector clock entries of actors
 * whose writes have all been superseded are pruned.
 */
export interface SealedRecord {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly coverage: VectorClock;
  /** The dots of the siblings. */
  readonly dots: readonly Dot[];
  /** When the last value expired, 0 if all were deleted, or Infinity if the record is live. */
  readonly endedMs: number;
}

export interface SealedRow extends SealedRecord {
  readonly position: Uint8Array;
}

/** A vector clock with fewer idle entries than this is not worth a GC round. Riak starts pruning at 50. */
export const MIN_PRUNED_ENTRIES = 32;

/**
 * Whether a GC round could remove something that an expiry sweep would remove much later or never.
 * @param expiredBeforeMs the cluster time of the last sweep, up to which values count as expired
 */
export function isSealable(record: KeyRecord, overMs: number): boolean {
  const { vector, loose } = record.coverage;
  if (endsAt(record) <= overMs && !goesByItself(record)) return true;
  return vector.size + loose.size >= MIN_PRUNED_ENTRIES && idleActors(record) >= MIN_PRUNED_ENTRIES;
}

/** Returns undefined if the record is not collectable. */
export function sealedRecord(record: KeyRecord, overMs: number): SealedRecord | undefined {
  if (!isSealable(record, overMs)) return undefined;
  const { bucket, key, coverage, siblings } = record;
  const endedMs = endsAt(record);
  const dots = siblings.map(({ dot }) => dot);
  return { bucket, key, coverage, dots, endedMs: endedMs <= overMs ? endedMs : Infinity };
}

/**
 * Whether the candidate subsumes the local record, so that this record could not resurrect anything if it
 * reached another node later. That is the case if it has no value that the candidate has superseded and no
 * write that the candidate has not seen. A missing record is always subsumed.
 *
 * Each member uses its own `expiredBeforeMs` to decide whether values have expired, so a single wrong clock
 * cannot cause a purge.
 */
export function isCovered(
  held: Pick<KeyRecord, "coverage" | "siblings"> | undefined,
  sealed: SealedRecord,
  overMs: number,
): boolean {
  if (isOver(sealed) && sealed.endedMs > overMs) return false;
  if (held === undefined) return true;
  if (!includes(sealed.coverage, held.coverage) || (isOver(sealed) && endsAt(held) > overMs)) return false;
  return held.siblings.every(({ dot }) => sealed.dots.some((each) => sameDot(each, dot)));
}

/**
 * Returns what a member retains of the key after a successful round. A record without a live value is
 * dropped, and a live one keeps its siblings and the vector clock entries of their actors.
 *
 * The decision is based on the member's current record, which stays unchanged ("keep") if it was written
 * after the member's last check. A pruned row also loses its `localActor` (vector-clock.ts).
 */
export function afterSeal(
  held: KeyRecord,
  sealed: SealedRecord,
  overMs: number,
): KeyRecord | "drop" | "keep" {
  if (!isCovered(held, sealed, overMs)) return "keep";
  if (isOver(sealed)) return "drop";
  // A replica that is behind must first get the record from its peer replicas.
  return includes(held.coverage, sealed.coverage) ? pruned(held) : "keep";
}

/** Whether all values are deleted or expired, so that the entire record is to be purged. */
export function isOver({ endedMs }: Pick<SealedRecord, "endedMs">): boolean {
  return endedMs < Infinity;
}

function pruned(record: KeyRecord): KeyRecord {
  const { vector, loose } = record.coverage;
  const live = new Set(record.siblings.map(({ dot }) => dot.actor));
  return {
    ...record,
    coverage: {
      vector: new Map([...vector].filter(([actor]) => live.has(actor))),
      loose: new Map([...loose].filter(([actor]) => live.has(actor))),
    },
  };
}

function idleActors({
  coverage: { vector, loose },
  siblings,
}: Pick<KeyRecord, "coverage" | "siblings">): number {
  const actors = new Set([...vector.keys(), ...loose.keys()]);
  for (const { dot } of siblings) actors.delete(dot.actor);
  return actors.size;
}

const MAX_NAME_BYTES = 64 * 1024;

/** Used both between threads and between nodes. */
export const sealedRowShape: Shape<SealedRow> = struct({
  position: md5,
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  coverage: coverageShape,
  dots: list(dotShape, Infinity),
  endedMs: timeShape,
});

/** A logical time on a storage writer, from which on it detects every write to a watched row. */
export interface WatchMark {
  /** Identifies the writer's incarnation. A mark is meaningless to any other. */
  readonly life: string;
  readonly at: number;
}

export const markShape: Shape<WatchMark> = struct({ life: text(64), at: varint });

export const sealClockShape: Shape<SealClock> = struct({ reached: varint, passed: varint });
