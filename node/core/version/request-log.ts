import type { NodeSettings } from "../settings.ts";
import type { AbsorbedWrite, LoggedRequest, RequestLog } from "./cells.ts";
import { type KeyRecord, MAX_CLOCK_SKEW_MS, retryDot, type Sibling } from "./record.ts";
import {
  compareDots,
  covers,
  type Dot,
  includes,
  isRetryDot,
  sameDot,
  type VectorClock,
  withDot,
} from "./vector-clock.ts";

/**
 * The log by which a document recognizes retries. It is bounded, so every request has a *stamp*: the cluster time
 * at which its first attempt was sent. A retry that is not in the log is executed only if its stamp is later than
 * that of every request that the log has dropped. A wrong clock can thus get a retry refused, but never repeated.
 */

/**
 * A record is swept, with its log, no earlier than a minute after its last write (`SWEEP_DELAY_MS`). The log cannot
 * vouch for older stamps.
 */
export const MAX_STAMP_AGE_MS = 50_000;
/** A retry without a stamp is taken to come at most this long after its first attempt. */
export const UNSTAMPED_RETRY_MS = 60_000;

/** A stamp that is far ahead would keep the log from vouching for any retry until that time. */
export function isPlausibleStamp(stampMs: number, nowMs: number): boolean {
  return stampMs >= nowMs - MAX_STAMP_AGE_MS && stampMs <= nowMs + MAX_CLOCK_SKEW_MS;
}

/**
 * Whether the log may have dropped another execution of an update that was first sent at or after `sinceMs`. For
 * a first attempt, that can only be a retry which overtook it.
 */
export function mayHaveDropped(
  { trimmedMs, trimmedRetryMs }: RequestLog,
  { sinceMs, isRetry }: { readonly sinceMs: number; readonly isRetry: boolean },
  nowMs: number,
): boolean {
  if (isRetry) return trimmedMs > 0 && sinceMs <= trimmedMs;
  // A node with a wrong clock must not make the key unwritable.
  return trimmedRetryMs > 0 && sinceMs <= trimmedRetryMs && trimmedRetryMs <= nowMs + 2 * MAX_CLOCK_SKEW_MS;
}

/**
 * Adds a request, if any, and drops the oldest. Retries are kept apart from first attempts, so that a busy key
 * still remembers a retry when the node that executed its first attempt returns.
 */
export function appendToLog(
  log: RequestLog,
  request: LoggedRequest | undefined,
  nowMs: number,
  settings: Pick<NodeSettings, "maxDocumentRequests" | "documentIdleMs">,
): Omit<RequestLog, "requestClock"> {
  const earlier = log.requests.toSorted((a, b) => b.executedMs - a.executedMs || b.dot.n - a.dot.n);
  const groups = [
    { requests: 0, parts: 0, pathLength: 0 },
    { requests: 0, parts: 0, pathLength: 0 },
  ];
  const requests: LoggedRequest[] = [];
  let { trimmedMs, trimmedRetryMs } = log;
  for (const each of request === undefined ? earlier : [request, ...earlier]) {
    const group = groups[Number(each.isRetry)]!;
    group.requests += 1;
    group.parts += each.increments.length + each.absorbed.length;
    for (const { path } of each.increments) group.pathLength += path.length;
    const fits =
      group.requests <= settings.maxDocumentRequests &&
      group.parts <= MAX_LOGGED_PARTS &&
      group.pathLength <= MAX_LOGGED_PATH_LENGTH &&
      // A request must not outlast the compaction of its cell, or its duplicate would count as removed.
      each.executedMs >= nowMs - settings.documentIdleMs;
    if (each === request || fits) requests.push(each);
    else {
      trimmedMs = Math.max(trimmedMs, each.stampMs, ...each.absorbed.map(({ modifiedMs }) => modifiedMs));
      if (each.isRetry) trimmedRetryMs = Math.max(trimmedRetryMs, each.stampMs);
    }
  }
  return { requests: requests.sort((a, b) => compareDots(a.dot, b.dot)), trimmedMs, trimmedRetryMs };
}

/** These bound the size of each group of the log. A part is an increment, or an absorbed put or delete. */
const MAX_LOGGED_PARTS = 512;
const MAX_LOGGED_PATH_LENGTH = 128 * 1024;

/** The log entries for the puts and deletes among these siblings. */
export function toAbsorbed(siblings: readonly Sibling[]): AbsorbedWrite[] {
  return siblings
    .filter(({ requestId }) => requestId !== "")
    .map((sibling) => ({ dot: sibling.dot, retry: retryDot(sibling), modifiedMs: sibling.modifiedMs }));
}

/** The attempts of the put or delete with this retry dot that updates have built on. */
export function findAbsorbed({ requests }: RequestLog, retry: Dot): AbsorbedWrite[] {
  return requests.flatMap(({ absorbed }) => absorbed).filter((each) => sameDot(each.retry, retry));
}

/** Whether the log has dropped an update that `seen` does not cover. */
export function hasDroppedUnseen({ requests, requestClock }: RequestLog, seen: VectorClock): boolean {
  const known = requests.reduce((clock, { dot }) => withDot(clock, dot), seen);
  return [...requestClock.vector].some(([actor, n]) => (known.vector.get(actor) ?? 0) < n);
}

/** Omits the retries of puts that are already part of the document. Their coordinators could not see that. */
export function withoutAbsorbedRetries({ siblings, document }: KeyRecord): readonly Sibling[] {
  return siblings.filter(
    ({ dot }) => !(document && isRetryDot(dot) && findAbsorbed(document, dot).length > 0),
  );
}

/**
 * Whether a put or delete that was first sent at or after `sinceMs`, with the context `seen`, may have been applied
 * without leaving a trace. That takes a write which the record knows only by its dot, and a reason for that: since
 * then, the log has dropped an entry, or another put or delete may have superseded it.
 */
export function mayHaveForgottenWrite(
  { vectorClock, siblings }: KeyRecord,
  log: RequestLog,
  { sinceMs, seen }: { readonly sinceMs: number; readonly seen: VectorClock },
): boolean {
  const writes = [
    ...siblings.filter(({ head }) => !head),
    ...log.requests.flatMap(({ absorbed }) => absorbed),
  ];
  const known = [...writes, ...log.requests].reduce((clock, { dot }) => withDot(clock, dot), seen);
  if (includes(known, vectorClock)) return false;
  // These are compared with the nodes' timestamps, not with other stamps.
  const earliestMs = sinceMs - MAX_CLOCK_SKEW_MS;
  return (
    log.trimmedMs >= earliestMs ||
    writes.some(({ dot, modifiedMs }) => modifiedMs >= earliestMs && !covers(seen, dot))
  );
}

/** Whether an update since `sinceMs` may have found the key without a record, or with only tombstones. */
export function mayBeCreatedSince({ requests }: RequestLog, sinceMs: number): boolean {
  const recent = requests.filter(({ executedMs }) => executedMs >= sinceMs - MAX_CLOCK_SKEW_MS);
  return (
    recent.length > 0 &&
    (recent.length === requests.length || recent.some(({ absorbed }) => absorbed.length > 0))
  );
}
