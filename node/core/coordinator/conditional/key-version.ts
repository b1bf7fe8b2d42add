import { fromLatin1, toLatin1 } from "../../codec/bytes.ts";
import { versionTag } from "../../version/context.ts";
import type { VisibleSibling } from "../../version/kind.ts";
import type { KeyRecord } from "../../version/record.ts";

/**
 * Tells whether a key has been written or has expired between two conditional requests, as Redis's WATCH needs. The
 * client keeps the key's version, so the owners store nothing for it.
 *
 * Invariant: a key never returns to an earlier version. Every write has a new dot, even a delete, and a renewal changes
 * the expiry. Only the removal of a record forgets its dots, which `MAX_ABSENCE_MS` allows for.
 */

/** What a round has found. */
export interface KeySnapshot {
  readonly record: KeyRecord;
  /** Undefined if the key has no value. */
  readonly value: VisibleSibling | undefined;
  /** In cluster time. */
  readonly nowMs: number;
}

/**
 * For how long a key without a record counts as unchanged. After that, it could have been created, deleted and
 * removed again. It is below `SWEEP_DELAY_MS` and `SAFE_TOMBSTONE_GC_GRACE_MS`, by more than the clocks' skew.
 */
const MAX_ABSENCE_MS = 30_000;
const ABSENT = "absent:";

/** The result is opaque to the client. */
export function readVersion(key: KeySnapshot): Uint8Array {
  return fromLatin1(`${key.nowMs} ${toTag(key)}`);
}

/** Never true after a write. It can be false without one, for example after a delete of a key that had no value. */
export function hasVersion(key: KeySnapshot, version: Uint8Array): boolean {
  const [readMs, tag = ""] = toLatin1(version).split(" ");
  if (key.record.siblings.length > 0) return tag === toTag(key);
  return tag.startsWith(ABSENT) && key.nowMs - Number(readMs) <= MAX_ABSENCE_MS;
}

function toTag({ record, value }: KeySnapshot): string {
  return value === undefined
    ? ABSENT + record.siblings.map(versionTag).join()
    : `${versionTag(value)}:${value.lifetime.expiresAtMs}`;
}
