import {
  boundOfSibling,
  dotOfRetry,
  isOfRetry,
  type KeyRecord,
  newestStamp,
  type ReplacedAttempt,
  type Sibling,
} from "./record.ts";
import { type ActorId, sameDot } from "./vector-clock.ts";

/**
 * Prevents a delayed retry from resurrecting a value whose first attempt has been superseded.
 *
 * A client retries a write when it gets no response. The retry can get its own dot and then stay hidden for a
 * while, for example behind a network partition. Meanwhile a reader sees only the first attempt and
 * overwrites it. Because the reader's context does not cover the retry, a merge would treat the retry as a
 * concurrent write when it finally arrives (docs/explanation/decisions/0002).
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
export function replacedOf(copy: KeyRecord, after: KeyRecord, overMs: number): ReplacedAttempt[] {
  const attempts = [...(copy.replaced ?? [])];
  for (const sibling of copy.siblings) {
    if (mayBeRetried(sibling) && boundOfSibling(sibling) > overMs && !hasDot(after, sibling))
      attempts.push({ retry: dotOfRetry(sibling).actor, replacedMs: newestStamp(after), dot: sibling.dot });
  }
  return attempts;
}

/**
 * Removes retries whose first attempt was superseded after the retry was written. The vector clock still
 * covers them.
 *
 * @param wasSuperseded consults this node's log about a retry that is not in `attempts`
 */
export function withoutHiddenRetries(
  record: KeyRecord,
  attempts: readonly ReplacedAttempt[],
  wasReplaced: (retry: Sibling) => boolean,
): KeyRecord {
  const { siblings } = record;
  if (siblings.length < 2) return record;
  const isNamed = ({ dot, modifiedMs }: Sibling): boolean =>
    attempts.some(({ retry, replacedMs }) => retry === dot.actor && replacedMs > modifiedMs);
  const kept = siblings.filter((each) => !(isOfRetry(each.dot) && (isNamed(each) || wasReplaced(each))));
  // If no sibling remains, this replica has lost the superseding write, and an empty record would read as
  // deleted.
  return kept.length === siblings.length || kept.length === 0 ? record : { ...record, siblings: kept };
}

/** Attaches the attempts to a record that is stored as a hint, deduplicated and with the latest last. */
export function carrying(record: KeyRecord, attempts: readonly ReplacedAttempt[]): KeyRecord {
  if (attempts.length === 0) return record;
  const latest = new Map<ActorId, ReplacedAttempt>();
  for (const { retry, replacedMs } of attempts) {
    const known = latest.get(retry);
    if (known === undefined || known.replacedMs < replacedMs) latest.set(retry, { retry, replacedMs });
  }
  const replaced = [...latest.values()]
    .sort((a, b) => a.replacedMs - b.replacedMs || (a.retry < b.retry ? -1 : 1))
    .slice(-MAX_HINT_ATTEMPTS);
  return { ...record, replaced };
}

/** Strips the superseded attempts, which owners do not store in their records. */
export function withoutCarried(record: KeyRecord): KeyRecord {
  if (record.replaced === undefined) return record;
  const { replaced: _, ...rest } = record;
  return rest;
}

export function hasDot({ siblings }: KeyRecord, { dot }: Sibling): boolean {
  return siblings.some((each) => sameDot(each.dot, dot));
}

/** Whether a first attempt of this retry is among the siblings. */
export function hasFirstAttempt({ siblings }: KeyRecord, retry: Sibling): boolean {
  return siblings.some((each) => mayBeRetried(each) && sameDot(dotOfRetry(each), retry.dot));
}

function mayBeRetried({ tombstone, requestId, dot }: Sibling): boolean {
  return !tombstone && requestId !== "" && !isOfRetry(dot);
}
