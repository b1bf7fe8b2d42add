import { encodeRecord } from "../version/codec.ts";
import { visibleVersions } from "../version/document.ts";
import { keepSiblings, renewRecord } from "../version/record.ts";
import { isOnWriteQuorum, readMerged } from "./get.ts";
import { requestError, formatOwnerCount, type RequestPlan } from "./plan.ts";
import { explainFailures } from "./quorum-failure.ts";
import { storeAndReplicate, type WriteDeps } from "./put.ts";
import type { RenewResult, RequestError, RenewRequest, VisibleSibling } from "./types.ts";

/** A renewal request whose TTL has been resolved. */
export type Renewal = RenewRequest & { readonly ttlMs: number };

/**
 * Coordinates a renewal on this node, so that every visible value lives for at least `ttlMs` from now, up to
 * its maximum age. It reads with R, extends the expiry in the merged record, and replicates that record like
 * a put.
 *
 * A renewal is not a write and gets no dot, so it never resurrects a value that a delete or put has
 * superseded. A concurrent update inherits it when the two merge (version/record.ts). It can be repeated, and several nodes may execute it.
 *
 * It fails with "not_renewable", and extends nothing, if a value needs more time and can get none. The limit must
 * be fixed by the put, because a delete keeps its tombstone only until then (version/record.ts).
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
  const record = found?.decode();
  const nowMs = deps.clusterTimeMs();
  const { policy = keepSiblings } = request;
  const siblings = record === undefined ? [] : visibleVersions(record, nowMs, policy);
  if (record === undefined || siblings.length === 0) return notFound;
  const isLongEnough = earliestExpiry(siblings) >= nowMs + request.ttlMs;
  if (isLongEnough && isOnWriteQuorum(holders, plan)) return toRenewResult(siblings);
  const renewedRecord = renewRecord(record, nowMs, nowMs + Math.ceil(request.ttlMs * (1 + TTL_SLACK)));
  const renewedSiblings = visibleVersions(renewedRecord, nowMs, policy);
  // Hidden values may have been extended too, but that alone does not justify a write.
  const isExtended = renewedSiblings.some((sibling, i) => sibling !== siblings[i]);
  const isAtLimit = !isLongEnough && earliestExpiry(renewedSiblings) === earliestExpiry(siblings);
  const result = isAtLimit ? notRenewable(earliestExpiry(siblings) - nowMs) : toRenewResult(renewedSiblings);
  if ((isAtLimit || !isExtended) && isOnWriteQuorum(holders, plan)) return result;
  const tracker = await storeAndReplicate(encodeRecord(isAtLimit ? record : renewedRecord), plan, deps);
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

function earliestExpiry(siblings: readonly Pick<VisibleSibling, "lifetime">[]): number {
  return siblings.reduce((earliest, { lifetime }) => Math.min(earliest, lifetime.expiresAtMs), Infinity);
}

function toRenewResult(siblings: readonly VisibleSibling[]): RenewResult {
  const expiresAtMs = earliestExpiry(siblings);
  return { kind: "renewed", expiresAtMs: expiresAtMs === Infinity ? undefined : expiresAtMs };
}

function notRenewable(remainingMs: number): RequestError {
  return requestError(
    "not_renewable",
    `the value expires in ${Math.ceil(remainingMs / 1_000)} s and cannot be renewed, because it has no ` +
      "maximum age or has reached it: put it again with a maximum age above its TTL",
  );
}

const notFound = requestError("key_not_found", "no value is stored under this key");
