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
 * The logs by which documents and conditional writes recognize retries. They are bounded, so every request has a *stamp*: the cluster time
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

/** When a request was first sent, as far as the node that received this attempt knows. */
export interface Stamp {
  /** Whether another node may have executed the request, for an earlier attempt or before a failover. */
  readonly isRetry: boolean;
  /** The stamp that the client sent. */
  readonly firstSentMs: number | undefined;
  /** The cluster time at which a node received this attempt. It is the stamp if the client sent none. */
  readonly receivedMs: number;
  /** No attempt was sent before this cluster time. */
  readonly sinceMs: number;
}

/** `attempt` starts at 1. */
export function toStamp(
  { attempt, firstSentMs }: { readonly attempt: number; readonly firstSentMs?: number | undefined },
  receivedMs: number,
): Stamp {
  const isRetry = attempt > 1;
  const sinceMs = firstSentMs ?? Math.max(0, receivedMs - (isRetry ? UNSTAMPED_RETRY_MS : 0));
  return { isRetry, firstSentMs, receivedMs, sinceMs };
}

/** The latest stamps that a log has dropped: of any request, and of a retry. */
export type TrimTimes = Pick<RequestLog, "trimmedMs" | "trimmedRetryMs">;

/** A stamp that is far ahead would keep the log from vouching for any retry until that time. */
export function isPlausibleStamp(stampMs: number, nowMs: number): boolean {
  return stampMs >= nowMs - MAX_STAMP_AGE_MS && stampMs <= nowMs + MAX_CLOCK_SKEW_MS;
}

/**
 * Whether the log may have dropped another execution of a request that was first sent at or after `sinceMs`. For
 * a first attempt, that can only be a retry which overtook it.
 */
export function mayHaveDropped(
  { trimmedMs, trimmedRetryMs }: TrimTimes,
  { sinceMs, isRetry }: { readonly sinceMs: number; readonly isRetry: boolean },
): boolean {
  if (isRetry) return trimmedMs > 0 && sinceMs <= trimmedMs;
  return trimmedRetryMs > 0 && sinceMs <= trimmedRetryMs;
}

/**
 * Keeps the first `maxLoggedRequests` first attempts and as many retries, as far as they pass `fits`. They are counted
 * apart, so that a busy key still remembers a retry when the node that executed its first attempt returns.
 */
export function trimLog<Request extends Pick<LoggedRequest, "stampMs" | "isRetry">>(
  { trimmedMs, trimmedRetryMs }: TrimTimes,
  newestFirst: readonly Request[],
  { maxLoggedRequests }: Pick<NodeSettings, "maxLoggedRequests">,
  fits: (request: Request) => boolean,
): TrimTimes & { readonly requests: Request[] } {
  const counts = { first: 0, retry: 0 };
  const requests: Request[] = [];
  for (const each of newestFirst) {
    if (++counts[each.isRetry ? "retry" : "first"] <= maxLoggedRequests && fits(each)) requests.push(each);
    else {
      trimmedMs = Math.max(trimmedMs, each.stampMs);
      if (each.isRetry) trimmedRetryMs = Math.max(trimmedRetryMs, each.stampMs);
    }
  }
  return { requests, trimmedMs, trimmedRetryMs };
}

/** Adds a request to the log of a document, and drops the oldest. */
export function appendToLog(
  log: RequestLog,
  request: LoggedRequest,
  nowMs: number,
  settings: Pick<NodeSettings, "maxLoggedRequests" | "documentIdleMs">,
): Omit<RequestLog, "requestClock"> {
  const earlier = log.requests.toSorted((a, b) => b.executedMs - a.executedMs || b.dot.n - a.dot.n);
  const groups = [
    { parts: 0, pathLength: 0 },
    { parts: 0, pathLength: 0 },
  ];
  const { requests, ...times } = trimLog(log, [request, ...earlier], settings, (each) => {
    const group = groups[Number(each.isRetry)]!;
    group.parts += each.increments.length + each.absorbed.length;
    for (const { path } of each.increments) group.pathLength += path.length;
    const fits =
      group.parts <= MAX_LOGGED_PARTS &&
      group.pathLength <= MAX_LOGGED_PATH_LENGTH &&
      // A request must not outlast the compaction of its cell, or its duplicate would count as removed.
      each.executedMs >= nowMs - settings.documentIdleMs;
    return each === request || fits;
  });
  const dropped = earlier.flatMap((each) =>
    each.absorbed.length > 0 && !requests.includes(each) ? each.absorbed : [],
  );
  const trimmedMs = Math.max(times.trimmedMs, ...dropped.map(({ modifiedMs }) => modifiedMs));
  return { ...times, trimmedMs, requests: requests.sort((a, b) => compareDots(a.dot, b.dot)) };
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
