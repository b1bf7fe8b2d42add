import { isError } from "../errors.ts";
import { encodeRecord } from "../version/codec.ts";
import { writeDocument } from "../version/document-update.ts";
import { readDocument } from "../version/document.ts";
import { kindOf, visibleLifetimes } from "../version/kind.ts";
import type { Expiry } from "../version/lifetime.ts";
import { type KeyRecord, newestTimestamp, renewRecord } from "../version/record.ts";
import { requestError, formatOwnerCount, type RequestPlan } from "./quorum/plan.ts";
import { explainFailures } from "./quorum/quorum-failure.ts";
import { isOnWriteQuorum, isUnconfirmedMiss, noOwnerResponded, readMerged } from "./quorum/read.ts";
import { writeBack, type WriteDeps } from "./quorum/write.ts";
import type { RenewResult, RequestError, RenewRequest } from "./types.ts";

/**
 * A renewal request whose TTL has been resolved. `marginMs` is `ClusterClock.ttlMarginMs`. It is separate from the
 * TTL because it can be days, and `TTL_SLACK` must not apply to it.
 */
export type Renewal = RenewRequest & { readonly ttlMs: number; readonly marginMs: number };

/**
 * Coordinates a renewal on this node, so that every visible value lives for at least `ttlMs` from now, up to
 * its maximum age. It reads with R, extends the expiry in the merged record, and replicates that record like
 * a put.
 *
 * The renewal of a value is not a write and gets no dot, so it never resurrects a value that a delete or put has
 * superseded. That of a document writes a head in the same history, which a delete or put ends. Either can be
 * repeated, and several nodes may execute it.
 *
 * It fails with "not_renewable", and extends nothing, if a value needs more time and can get none. The limit must
 * be fixed by the put, because a delete keeps its tombstone only until then (version/lifetime.ts).
 *
 * Nothing is written if W owners already have enough time left. Otherwise the TTL is extended by an extra
 * sixteenth, so that a session in constant use is written sixteen times per TTL rather than on every request.
 */
export async function coordinateRenewal(
  request: Renewal,
  initialPlan: RequestPlan,
  deps: WriteDeps,
): Promise<RenewResult> {
  const read = await readMerged(request, initialPlan, deps);
  if (read.kind === "failed") return read;
  const { found, holders, plan } = read;
  const bytes = kindOf(request) === "documents" ? (found?.bytes.length ?? 0) : 0;
  const nowMs = deps.clusterTimeMs();
  const { record, lifetimes } = await deps.steps.run(bytes, () => {
    const decoded = found?.decode();
    return { record: decoded, lifetimes: decoded === undefined ? [] : visibleLifetimes(decoded, nowMs) };
  });
  if (record === undefined || lifetimes.length === 0)
    return isUnconfirmedMiss(read) ? noOwnerResponded : notFound;
  const isLongEnough = earliestExpiry(lifetimes) >= nowMs + request.marginMs + request.ttlMs;
  if (isLongEnough && isOnWriteQuorum(holders, plan)) return toRenewResult(lifetimes);
  // An expiry that is late enough is replicated but not extended, so that the result does not depend on which owners
  // had it.
  const untilMs = isLongEnough ? 0 : nowMs + request.marginMs + Math.ceil(request.ttlMs * (1 + TTL_SLACK));
  const extended = lifetimes.map(({ expiresAtMs, renewableUntilMs }) => ({
    expiresAtMs: Math.max(expiresAtMs, Math.min(untilMs, renewableUntilMs)),
    renewableUntilMs,
  }));
  const isAtLimit = !isLongEnough && earliestExpiry(extended) === earliestExpiry(lifetimes);
  const isExtended = !isAtLimit && extended.some((each, i) => each.expiresAtMs > lifetimes[i]!.expiresAtMs);
  const result = isAtLimit ? notRenewable(earliestExpiry(lifetimes) - nowMs) : toRenewResult(extended);
  if (!isExtended && isOnWriteQuorum(holders, plan)) return result;
  const renewed = await deps.steps.run(bytes, () => {
    if (!isExtended) return found!.bytes;
    const isValue = record.document === undefined;
    return encodeRecord(
      isValue ? renewRecord(record, nowMs, untilMs) : renewDocument(record, nowMs, extended[0]!, deps),
    );
  });
  const tracker = await writeBack(renewed, plan, deps);
  if (isError(tracker)) return tracker;
  if (tracker.reached) return result;
  const { w, pw } = plan.quorum;
  return {
    ...requestError(
      "quorum_unreachable",
      `renewal quorum not reached: ${tracker.ackedCount} of w=${w} ` +
        `replicas${formatOwnerCount("pw", tracker.ackedOwnerCount, pw)} acknowledged. ` +
        explainFailures(tracker.ownerFailures),
    ),
    maybeApplied: true,
  };
}

/** The extra share of the TTL that a renewal adds, so that the next renewals need not write. */
const TTL_SLACK = 1 / 16;

/** The document must exist at `nowMs`. */
function renewDocument(
  record: KeyRecord,
  nowMs: number,
  expiry: Expiry,
  { dots, settings }: WriteDeps,
): KeyRecord {
  const view = readDocument(record, nowMs);
  // A renewal is no modification, so it keeps the timestamp.
  const execution = {
    dot: dots.next(record.vectorClock),
    nowMs,
    modifiedMs: newestTimestamp(record),
    settings,
  };
  return writeDocument(record, { ...view, history: { ...view.history!, ...expiry } }, execution);
}

function earliestExpiry(lifetimes: readonly Expiry[]): number {
  return lifetimes.reduce((earliest, { expiresAtMs }) => Math.min(earliest, expiresAtMs), Infinity);
}

function toRenewResult(lifetimes: readonly Expiry[]): RenewResult {
  const expiresAtMs = earliestExpiry(lifetimes);
  return { kind: "renewed", expiresAtMs: expiresAtMs === Infinity ? undefined : expiresAtMs };
}

function notRenewable(remainingMs: number): RequestError {
  return requestError(
    "not_renewable",
    `the value expires in ${Math.ceil(remainingMs / 1_000)} s and has reached its maximum age, or has ` +
      "none: to make it renewable, put it again with a maximum age above its TTL",
  );
}

const notFound = requestError("key_not_found", "no value is stored under this key");
