import { type Codec, struct } from "../codec/codec.ts";

/** When a version expires, and how long it is retained. record.ts applies these times to entire records. */

/**
 * The expiry and retention times of a sibling, as cluster time in Unix milliseconds. Infinity means forever.
 *
 * Nodes remove expired records without coordination, so every write records until when another replica could
 * still return a value that it superseded.
 *
 * Invariant: every dot that a record covers either belongs to a sibling, or was transitively superseded by a
 * sibling whose `retainUntilMs` is no earlier than the final expiry of that dot's value. At `removableAt`,
 * every older copy therefore contains only expired values, whether it is on a replica that was down, in a
 * hint, in a message or in a backup.
 */
export interface Lifetime {
  /** When the value stops being visible, or 0 for a tombstone. Only a renewal extends it. */
  readonly expiresAtMs: number;
  /**
   * The end of the maximum age, fixed by the put and at least `expiresAtMs`. 0 for a value that has only a TTL, and so
   * cannot be renewed. For a tombstone, 0 unless the conflict policy delays its collection.
   */
  readonly renewableUntilMs: number;
  /**
   * Until when another replica may still return a value that this write superseded. At least `expiresAtMs`.
   */
  readonly retainUntilMs: number;
}

/** A record is swept no earlier than this after `removableAt`. It exceeds the clock skew between members. */
export const SWEEP_DELAY_MS = 60_000;

/** The largest difference between two nodes' cluster time for which timestamps can be compared, in milliseconds. */
export const MAX_CLOCK_SKEW_MS = 1_000;

/** The end of the year 9999, the latest time that ISO 8601 can express. */
export const MAX_TIME_MS = 253_402_300_799_999;

/** The expiry times that a put specifies. */
export type Expiry = Pick<Lifetime, "expiresAtMs" | "renewableUntilMs">;

/** When a value expires after all possible renewals. */
export function finalExpiryMs({ expiresAtMs, renewableUntilMs }: Expiry): number {
  return Math.max(expiresAtMs, renewableUntilMs);
}

/**
 * The default TTL of a Redis database takes the place of eviction, so commands must distinguish it from a TTL that
 * the application has set. It is marked by a maximum age that exceeds the TTL by this much, which no command or TTL
 * in seconds produces. Unlike a flag, the mark survives whatever copies the two times: a backup, an export, or an
 * update over HTTP.
 */
export const EVICTION_MARK_MS = 1;

export function isEviction({ expiresAtMs, renewableUntilMs }: Expiry): boolean {
  return renewableUntilMs - expiresAtMs === EVICTION_MARK_MS;
}

/** The expiry time that Redis commands see: Infinity unless the application has set one. */
export function ownExpiryMs(expiry: Expiry): number {
  return isEviction(expiry) ? Infinity : expiry.expiresAtMs;
}

/** The lifetime of a value without a TTL. It is never removed, so what it superseded is irrelevant. */
export const NO_EXPIRY: Lifetime = {
  expiresAtMs: Infinity,
  renewableUntilMs: Infinity,
  retainUntilMs: Infinity,
};

/**
 * @param retainUntilMs until when anything that the write supersedes may be visible, or 0 if it supersedes
 * nothing
 */
export function computeLifetime(
  { tombstone, modifiedMs, expiry }: { tombstone: boolean; modifiedMs: number; expiry?: Expiry | undefined },
  retainUntilMs: number,
): Lifetime {
  if (tombstone)
    return { expiresAtMs: 0, renewableUntilMs: 0, retainUntilMs: Math.max(retainUntilMs, modifiedMs, 1) };
  if (expiry === undefined) return NO_EXPIRY;
  const { expiresAtMs, renewableUntilMs } = expiry;
  return { expiresAtMs, renewableUntilMs, retainUntilMs: Math.max(retainUntilMs, expiresAtMs) };
}

/** Merges the lifetimes of two copies of one version. Commutative, associative and idempotent. */
export function mergeLifetimes(left: Lifetime, right: Lifetime): Lifetime {
  if (isWithin(right, left)) return left;
  if (isWithin(left, right)) return right;
  return {
    expiresAtMs: Math.max(left.expiresAtMs, right.expiresAtMs),
    renewableUntilMs: Math.max(left.renewableUntilMs, right.renewableUntilMs),
    retainUntilMs: Math.max(left.retainUntilMs, right.retainUntilMs),
  };
}

/** Whether no time in `inner` is later than the corresponding time in `outer`. */
export function isWithin(inner: Lifetime, outer: Lifetime): boolean {
  return (
    inner.expiresAtMs <= outer.expiresAtMs &&
    inner.renewableUntilMs <= outer.renewableUntilMs &&
    inner.retainUntilMs <= outer.retainUntilMs
  );
}

/** Encodes Infinity as 0, and any other time t as t + 1. */
export const timeCodec: Codec<number> = {
  write: (writer, timeMs) => writer.varint(timeMs === Infinity ? 0 : timeMs + 1),
  read: (reader) => {
    const code = reader.varint();
    return code === 0 ? Infinity : code - 1;
  },
  maxBytes: () => 8,
};

export const expiryCodec: Codec<Expiry> = struct({ expiresAtMs: timeCodec, renewableUntilMs: timeCodec });

export const lifetimeCodec: Codec<Lifetime> = struct({
  expiresAtMs: timeCodec,
  renewableUntilMs: timeCodec,
  retainUntilMs: timeCodec,
});
