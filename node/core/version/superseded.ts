import {
  siblingVisibleUntil,
  retryDot,
  type KeyRecord,
  newestTimestamp,
  type SupersededAttempt,
  type Sibling,
} from "./record.ts";
import { type ActorId, isRetryDot, sameDot } from "./vector-clock.ts";

/**
 * Prevents a delayed retry from resurrecting a value whose first attempt has been superseded.
 *
 * A client retries a write when it gets no response. The retry can get its own dot and then stay hidden for a
 * while, for example behind a network partition. Meanwhile a reader sees only the first attempt and
 * overwrites it. Because the reader's context does not cover the retry, a merge would treat the retry as a
 * concurrent write when it finally arrives (docs/contributing/decisions/0002).
 *
 * Owners therefore log superseded attempts (storage/writer/superseded-log.ts), and fallback nodes carry them
 * to the owners in hints. It is enough for one owner to know, because the others merge its vector clock.
 */

/** A hint carries only the most recent superseded attempts, at 16 bytes each. */
const MAX_HINT_ATTEMPTS = 128;

/**
 * Returns the superseded attempts that `copy` reveals: those it carries, and its siblings that are missing
 * from `after`. Tombstones are excluded, because they are never visible and a retried delete can supersede
 * its own first attempt.
 *
 * @param expiredBeforeMs values that expired by this time were dropped rather than superseded
 */
export function findSuperseded(
  copy: KeyRecord,
  after: KeyRecord,
  expiredBeforeMs: number,
): SupersededAttempt[] {
  const attempts = [...(copy.superseded ?? [])];
  for (const sibling of copy.siblings) {
    if (mayBeRetried(sibling) && siblingVisibleUntil(sibling) > expiredBeforeMs && !hasDot(after, sibling))
      attempts.push({
        retry: retryDot(sibling).actor,
        supersededMs: newestTimestamp(after),
        dot: sibling.dot,
      });
  }
  return attempts;
}

/**
 * Removes retries whose first attempt was superseded after the retry was written. The vector clock still
 * covers them.
 *
 * @param wasSuperseded consults this node's log about a retry that is not in `attempts`
 */
export function dropDelayedRetries(
  record: KeyRecord,
  attempts: readonly SupersededAttempt[],
  wasSuperseded: (retry: Sibling) => boolean,
): KeyRecord {
  const { siblings } = record;
  if (siblings.length < 2) return record;
  const isListed = ({ dot, modifiedMs }: Sibling): boolean =>
    attempts.some(({ retry, supersededMs }) => retry === dot.actor && supersededMs > modifiedMs);
  const survivors = siblings.filter(
    (each) => !(isRetryDot(each.dot) && (isListed(each) || wasSuperseded(each))),
  );
  // If no sibling remains, this replica has lost the superseding write, and an empty record would read as
  // deleted.
  return survivors.length === siblings.length || survivors.length === 0
    ? record
    : { ...record, siblings: survivors };
}

/** Attaches the attempts to a record that is stored as a hint, deduplicated and with the latest last. */
export function attachSuperseded(record: KeyRecord, attempts: readonly SupersededAttempt[]): KeyRecord {
  if (attempts.length === 0) return record;
  const latest = new Map<ActorId, SupersededAttempt>();
  for (const { retry, supersededMs } of attempts) {
    const existing = latest.get(retry);
    if (existing === undefined || existing.supersededMs < supersededMs)
      latest.set(retry, { retry, supersededMs });
  }
  const superseded = [...latest.values()]
    .sort((a, b) => a.supersededMs - b.supersededMs || (a.retry < b.retry ? -1 : 1))
    .slice(-MAX_HINT_ATTEMPTS);
  return { ...record, superseded };
}

/** Strips the superseded attempts, which owners do not store in their records. */
export function stripSuperseded(record: KeyRecord): KeyRecord {
  if (record.superseded === undefined) return record;
  const { superseded: _, ...rest } = record;
  return rest;
}

export function hasDot({ siblings }: KeyRecord, { dot }: Sibling): boolean {
  return siblings.some((each) => sameDot(each.dot, dot));
}

/** Whether a first attempt of this retry is among the siblings. */
export function hasFirstAttempt({ siblings }: KeyRecord, retry: Sibling): boolean {
  return siblings.some((each) => mayBeRetried(each) && sameDot(retryDot(each), retry.dot));
}

function mayBeRetried({ tombstone, requestId, dot }: Sibling): boolean {
  return !tombstone && requestId !== "" && !isRetryDot(dot);
}
