import { byteString, list, md5, type Shape, struct, text, varint } from "../codec/codec.ts";
import type { SealClock } from "../ports/database.ts";
import { coverageShape, dotShape } from "./codec.ts";
import { endsAt, goesByItself, type KeyRecord, timeShape } from "./record.ts";
import { type VectorClock, type Dot, includes, sameDot } from "./vector-clock.ts";

/**
 * One key's record, as a seal round asks about it. Part of it can be forgotten once no node has an older
 * copy. If all of its values have ended, the whole record can go. If it is live, entries of actors
 * whose writes are all superseded can go.
 */
export interface SealedRecord {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly coverage: VectorClock;
  /** Of the siblings. */
  readonly dots: readonly Dot[];
  /** When the last value ended; 0 if all were deleted. Infinity if the record is live. */
  readonly endedMs: number;
}

/** A sealed record with its position. */
export interface SealedRow extends SealedRecord {
  readonly position: Uint8Array;
}

/**
 * Pruning removes at least this number of entries at once: fewer are not worth a round. Riak begins at 50.
 */
export const MIN_PRUNED_ENTRIES = 32;

/**
 * True if a seal round can forget something that the clock alone never removes, or not soon.
 * @param overMs values that ended by then are over; cluster time, as of the last sweep
 */
export function isSealable(record: KeyRecord, overMs: number): boolean {
  const { vector, loose } = record.coverage;
  if (endsAt(record) <= overMs && !goesByItself(record)) return true;
  return vector.size + loose.size >= MIN_PRUNED_ENTRIES && idleActors(record) >= MIN_PRUNED_ENTRIES;
}

/** The record as a seal round asks about it. Undefined if it is not sealable. */
export function sealedRecord(record: KeyRecord, overMs: number): SealedRecord | undefined {
  if (!isSealable(record, overMs)) return undefined;
  const { bucket, key, coverage, siblings } = record;
  const endedMs = endsAt(record);
  const dots = siblings.map(({ dot }) => dot);
  return { bucket, key, coverage, dots, endedMs: endedMs <= overMs ? endedMs : Infinity };
}

/**
 * True if this copy is part of the sealed record. Then it brings nothing back if it arrives later. It has no
 * value that the record has superseded, and no write that the record has not seen. A missing copy is also
 * covered: it has nothing.
 *
 * Each member judges by its own `overMs` whether the values have ended. So one wrong clock forgets nothing.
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
 * What a member keeps of the key after the seal. A record without a live value is dropped. A live one keeps
 * its siblings and the entries of their actors.
 *
 * The member decides by the copy that it has now. If a write came after its answer, the copy stays as it is
 * ("keep"). A row that is pruned also forgets its own actor (vector-clock.ts `mine`).
 */
export function afterSeal(
  held: KeyRecord,
  sealed: SealedRecord,
  overMs: number,
): KeyRecord | "drop" | "keep" {
  if (!isCovered(held, sealed, overMs)) return "keep";
  if (isOver(sealed)) return "drop";
  // A copy that is behind must first get the record from its co-owners.
  return includes(held.coverage, sealed.coverage) ? pruned(held) : "keep";
}

/** True if all values have ended: then the seal is about the whole record. */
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

/** Between threads and between nodes. */
export const sealedRowShape: Shape<SealedRow> = struct({
  position: md5,
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  coverage: coverageShape,
  dots: list(dotShape, Infinity),
  endedMs: timeShape,
});

/** A point in the life of a storage writer. It notices every later write to a watched row. */
export interface WatchMark {
  /** Which writer. Another one has watched nothing. */
  readonly life: string;
  readonly at: number;
}

export const markShape: Shape<WatchMark> = struct({ life: text(64), at: varint });

export const sealClockShape: Shape<SealClock> = struct({ reached: varint, passed: varint });
