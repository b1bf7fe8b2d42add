import { type Shape, struct } from "../bytes/message-shape.ts";
import type { KeyRecord, Sibling } from "./record.ts";
import { isEmptyCoverage } from "./vector-clock.ts";

/**
 * How long a sibling matters, in cluster time (milliseconds since 1970). Infinity means for ever.
 *
 * Nodes forget records by the clock alone. So each write says until when another copy may show what it has
 * replaced.
 *
 * Invariant: take any dot that a record covers. It is the dot of a sibling. Or a sibling has replaced it, in
 * steps, and has a `replacedUntilMs` that is not before the end of its value. So at `forgetAt`, all older
 * copies have only what has ended by itself. This is also true of a replica that was away, a hint, a message
 * and a backup.
 */
export interface Lifetime {
  /** From then on the value is not shown; 0 for a tombstone. Only a renewal raises it. */
  readonly expiresAtMs: number;
  /** No renewal goes beyond it. The put decides it, at `expiresAtMs` or later. For a tombstone, 0 or see `outliving`. */
  readonly renewableUntilMs: number;
  /** Until then another copy may show what this write has replaced. Never before `expiresAtMs`. */
  readonly replacedUntilMs: number;
}

/** A record is swept no sooner than this after `forgetAt`. The clocks of members differ by less. */
export const SWEEP_DELAY_MS = 60_000;

/** What a put says of the life of its value. */
export type Expiry = Pick<Lifetime, "expiresAtMs" | "renewableUntilMs">;

/** Of each value without an expiry. What it has replaced does not matter, because it stays itself. */
export const ETERNAL: Lifetime = {
  expiresAtMs: Infinity,
  renewableUntilMs: Infinity,
  replacedUntilMs: Infinity,
};

/** @param replacedUntilMs the bound of everything that the write replaces; 0 if that is nothing */
export function lifetimeOf(
  { tombstone, modifiedMs, expiry }: { tombstone: boolean; modifiedMs: number; expiry?: Expiry | undefined },
  replacedUntilMs: number,
): Lifetime {
  if (tombstone)
    return { expiresAtMs: 0, renewableUntilMs: 0, replacedUntilMs: Math.max(replacedUntilMs, modifiedMs, 1) };
  if (expiry === undefined) return ETERNAL;
  const { expiresAtMs, renewableUntilMs } = expiry;
  return { expiresAtMs, renewableUntilMs, replacedUntilMs: Math.max(replacedUntilMs, expiresAtMs) };
}

/**
 * The lifetime of a last-write-wins tombstone that is written to `record`. If only tombstone GC can remove it,
 * GC must wait until the deleted values would have reached their maximum age, because a client may still save
 * one of them until then.
 */
export function outliving(tombstone: Lifetime, { siblings }: Pick<KeyRecord, "siblings">): Lifetime {
  if (tombstone.replacedUntilMs < Infinity) return tombstone;
  const endsMs = siblings.map(({ lifetime }) => lifetime.renewableUntilMs).filter(Number.isFinite);
  return { ...tombstone, renewableUntilMs: Math.max(0, ...endsMs) };
}

/** The lifetime of a dot of which two copies have these. Commutative, associative, idempotent. */
export function laterLifetime(left: Lifetime, right: Lifetime): Lifetime {
  if (isWithin(right, left)) return left;
  if (isWithin(left, right)) return right;
  return {
    expiresAtMs: Math.max(left.expiresAtMs, right.expiresAtMs),
    renewableUntilMs: Math.max(left.renewableUntilMs, right.renewableUntilMs),
    replacedUntilMs: Math.max(left.replacedUntilMs, right.replacedUntilMs),
  };
}

/** True if `outer` says at least as much as `inner` in each respect. */
export function isWithin(inner: Lifetime, outer: Lifetime): boolean {
  return (
    inner.expiresAtMs <= outer.expiresAtMs &&
    inner.renewableUntilMs <= outer.renewableUntilMs &&
    inner.replacedUntilMs <= outer.replacedUntilMs
  );
}

/** Until then a copy may show this value, or one that it has replaced. */
export function boundOfSibling({ lifetime }: Pick<Sibling, "lifetime">): number {
  return Math.max(lifetime.renewableUntilMs, lifetime.replacedUntilMs);
}

/** From then on nothing that the record covers is shown anywhere. */
export function boundOf({ siblings, coverage }: Pick<KeyRecord, "siblings" | "coverage">): number {
  // Without siblings nothing says what was replaced.
  if (siblings.length === 0) return isEmptyCoverage(coverage) ? 0 : Infinity;
  return siblings.reduce((latest, sibling) => Math.max(latest, boundOfSibling(sibling)), 0);
}

/** From then on no node needs the record. A later renewal may be elsewhere, and rightly comes back. */
export function forgetAt({ siblings }: Pick<KeyRecord, "siblings">): number {
  if (siblings.length === 0) return Infinity;
  return siblings.reduce((latest, { lifetime }) => Math.max(latest, lifetime.replacedUntilMs), 0);
}

/** From then on none of the record's own values is shown anywhere, however often it was renewed. */
export function endsAt({ siblings }: Pick<KeyRecord, "siblings">): number {
  return siblings.reduce((latest, { lifetime }) => Math.max(latest, lifetime.renewableUntilMs), 0);
}

/**
 * True if the clock removes the record within a day after its last value has ended. Then no seal round is
 * needed. If someone restores a backup, only what a seal round has forgotten can come back.
 */
export function goesByItself(record: Pick<KeyRecord, "siblings">): boolean {
  const endedMs = record.siblings.reduce(
    (latest, { tombstone, modifiedMs }) => (tombstone ? Math.max(latest, modifiedMs) : latest),
    endsAt(record),
  );
  return forgetAt(record) <= endedMs + DAY_MS;
}

const DAY_MS = 86_400_000;

/**
 * The record with a longer life for each value that is shown now: until `untilMs`, or as far as its put
 * allows. A renewal is not a write: it makes no dot. So a delete that has seen the value also beats every
 * renewal of it.
 */
export function renewed(record: KeyRecord, nowMs: number, untilMs: number): KeyRecord {
  const siblings = record.siblings.map((sibling) => {
    const { expiresAtMs, renewableUntilMs, replacedUntilMs } = sibling.lifetime;
    const laterMs = Math.min(untilMs, renewableUntilMs);
    if (sibling.tombstone || expiresAtMs <= nowMs || laterMs <= expiresAtMs) return sibling;
    const lifetime = {
      expiresAtMs: laterMs,
      renewableUntilMs,
      replacedUntilMs: Math.max(replacedUntilMs, laterMs),
    };
    return { ...sibling, lifetime };
  });
  return { ...record, siblings };
}

/** For ever is 0, any other time t is t + 1. */
export const timeShape: Shape<number> = {
  write: (writer, timeMs) => writer.varint(timeMs === Infinity ? 0 : timeMs + 1),
  read: (reader) => {
    const code = reader.varint();
    return code === 0 ? Infinity : code - 1;
  },
  bytesMax: () => 8,
};

export const lifetimeShape: Shape<Lifetime> = struct({
  expiresAtMs: timeShape,
  renewableUntilMs: timeShape,
  replacedUntilMs: timeShape,
});
