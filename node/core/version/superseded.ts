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
 * Keeps the retry of a write from bringing its value back after the first attempt was replaced.
 *
 * A client sends a write again if it gets no answer. The retry can have a dot of its own, and be hidden for a
 * while, say by a netsplit. Meanwhile a reader sees only the first attempt, and replaces it. The reader's
 * context does not name the retry. So a merge would take the retry for a concurrent write when it arrives
 * (docs/explanation/decisions/0002).
 *
 * An owner writes these facts into its log (storage/writer/superseded-log.ts). A stand-in keeps them in the
 * hint, which brings them to the owners. One owner that knows is enough: the others take over its coverage.
 */

/** A hint keeps the latest ones, 16 bytes each. */
const MAX_HINT_ATTEMPTS = 128;

/**
 * What `copy` tells of replaced attempts: those that it carries, and its siblings that `after` lacks.
 * Tombstones do not count. They show nothing, and a delete that is sent again can replace its own first
 * attempt.
 *
 * @param overMs a value that was over by then has ended by itself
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
 * Removes the retries whose first attempts were replaced after them. The record still covers them.
 *
 * @param wasReplaced asks what this node has known before, for a retry that `attempts` does not name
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
  // If none is left, this copy has lost what replaced them. A record without siblings would say "deleted".
  return kept.length === siblings.length || kept.length === 0 ? record : { ...record, siblings: kept };
}

/** The record as a hint keeps it: with each of these attempts once, the latest last. */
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

/** The record as owners have it. */
export function withoutCarried(record: KeyRecord): KeyRecord {
  if (record.replaced === undefined) return record;
  const { replaced: _, ...rest } = record;
  return rest;
}

export function hasDot({ siblings }: KeyRecord, { dot }: Sibling): boolean {
  return siblings.some((each) => sameDot(each.dot, dot));
}

/** True if a first attempt of this retry is among the siblings. */
export function hasFirstAttempt({ siblings }: KeyRecord, retry: Sibling): boolean {
  return siblings.some((each) => mayBeRetried(each) && sameDot(dotOfRetry(each), retry.dot));
}

function mayBeRetried({ tombstone, requestId, dot }: Sibling): boolean {
  return !tombstone && requestId !== "" && !isOfRetry(dot);
}
