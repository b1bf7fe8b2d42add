import { isError } from "../errors.ts";
import type { BucketSettings } from "../ring/ring.ts";
import { entityTag } from "../version/context.ts";
import { kindOf } from "../version/kind.ts";
import { finalExpiryMs, MAX_TIME_MS, NO_EXPIRY } from "../version/lifetime.ts";
import { includes } from "../version/vector-clock.ts";
import {
  type CoordinatorDeps,
  type RequestPlan,
  resolveTimeToLive,
  toExpiry,
  verifyRequestContext,
} from "./quorum/plan.ts";
import type { GetRequest, ReadResult, RequestError, WriteRequest } from "./types.ts";

/**
 * The puts that may outlive their bucket's maximum age (`checkMaxAge` in quorum/plan.ts). A read-modify-write may keep
 * the limit that its key has, which can be from before the setting. An import has nothing to compare with, and so is
 * taken at its word.
 */

/**
 * Decides about a put that asks for more than the maximum age. Returns undefined if it may run, and otherwise `refusal`
 * or the error of a read.
 *
 * @param get reads the key, which only a put that claims to keep its limit has to wait for
 */
export async function checkKeptLimit(
  request: WriteRequest,
  { refusal, bucket, plan }: { refusal: RequestError; bucket: BucketSettings | undefined; plan: RequestPlan },
  get: (request: GetRequest) => Promise<ReadResult>,
  deps: CoordinatorDeps,
): Promise<RequestError | undefined> {
  if (!claimsLimit(request)) return refusal;
  if (request.isImport === true) return undefined;
  const { context, precondition } = request;
  const given = context && verifyRequestContext(context, plan, deps);
  if (isError(given)) return given;
  const limitMs = requestedLimitMs(request, bucket, deps);
  // The signed context shows what its client has read, so the put stays available when the key has changed or is out of
  // reach. It cannot replace the read, because it also counts the limits of versions that were overwritten.
  const hasReadLimit = given !== undefined && limitMs <= given.untilMs;
  const read = await get({ ...request, isConsistent: precondition !== undefined });
  if (isError(read)) return hasReadLimit ? undefined : read;
  if (read.siblings.some(({ lifetime }) => limitMs <= finalExpiryMs(lifetime))) return undefined;
  // A put whose ETag is outdated stores nothing, and its client needs "precondition_failed" to start over.
  if (precondition?.kind === "matches")
    return precondition.etags.includes(entityTag(read.siblings, deps.hash)) ? refusal : undefined;
  if (!hasReadLimit) return refusal;
  const current = verifyRequestContext(read.context!, plan, deps);
  if (isError(current)) return current;
  const isCurrent =
    includes(given.vectorClock, current.vectorClock) && includes(current.vectorClock, given.vectorClock);
  return isCurrent ? refusal : undefined;
}

/**
 * Whether the put has the form of a copy: it states the limit for renewals, and has the context or ETag of a read. A
 * document has neither, so its copy states both times.
 */
function claimsLimit(request: WriteRequest): boolean {
  const { timeToLive, context, precondition } = request;
  if (timeToLive?.renewableUntilMs === undefined) return false;
  // A new TTL without a limit keeps neither time.
  if (timeToLive.renewableUntilMs === MAX_TIME_MS && timeToLive.expiresAtMs === undefined) return false;
  return kindOf(request) === "documents"
    ? timeToLive.expiresAtMs !== undefined
    : context !== undefined || precondition?.kind === "matches";
}

/** The cluster time at which the value would expire after all possible renewals, or Infinity. */
function requestedLimitMs(
  request: WriteRequest,
  bucket: BucketSettings | undefined,
  { clusterTimeMs }: CoordinatorDeps,
): number {
  const isDocument = kindOf(request) === "documents";
  const resolved = resolveTimeToLive(request.timeToLive, bucket, 0, clusterTimeMs, isDocument);
  return isError(resolved) ? Infinity : finalExpiryMs(toExpiry(resolved, clusterTimeMs()) ?? NO_EXPIRY);
}
