import { encodeRecord } from "../version/codec.ts";
import { latestValue, renewed, visibleSiblings } from "../version/record.ts";
import { isKept, readMerged } from "./get.ts";
import { failure, ownersOf, type RequestPlan } from "./plan.ts";
import { storeAndReplicate, type WriteDeps } from "./put.ts";
import type { RenewResult, RenewRequest, ShownSibling } from "./types.ts";

/** A renewal request whose TTL has been resolved. */
export type Renewal = RenewRequest & { readonly ttlMs: number };

/**
 * Coordinates a renewal on this node, so that every visible value lives for at least `ttlMs` from now, up to
 * its maximum age. It reads with R, extends the expiry in the merged record, and replicates that record like
 * a put.
 *
 * A renewal is not a write and gets no dot, so it never resurrects a value that a delete or put has
 * superseded. It can be repeated, and several nodes may execute it.
 *
 * Nothing is written if W owners already have enough time left. Otherwise the TTL is extended by an extra
 * sixteenth, so that a session in constant use is written sixteen times per TTL rather than on every request.
 */
export async function coordinateRenewal(
  request: Renewal,
  first: RequestPlan,
  parts: WriteDeps,
): Promise<RenewResult> {
  const read = await readMerged(request, first, parts);
  if (read.kind === "failed") return read;
  const { found, holders, plan } = read;
  const record = found?.decode();
  const nowMs = parts.clusterTimeMs();
  const visible = request.isLww === true ? latestValue : visibleSiblings;
  const shown = record === undefined ? [] : visible(record, nowMs);
  if (record === undefined || shown.length === 0) return notFound;
  const isLongEnough = earliestOf(shown) >= nowMs + request.ttlMs;
  if (isLongEnough && isKept(holders, plan)) return renewedUntil(shown);
  const after = renewed(record, nowMs, nowMs + Math.ceil(request.ttlMs * (1 + RESERVE)));
  const shownAfter = visible(after, nowMs);
  // Hidden values may have been extended too, but that alone does not justify a write.
  const isRaised = shownAfter.some((sibling, i) => sibling !== shown[i]);
  if (!isRaised && isKept(holders, plan)) return renewedUntil(shown);
  const tally = await storeAndReplicate(encodeRecord(after), plan, parts);
  if (tally.reached) return renewedUntil(shownAfter);
  const { w, pw } = plan.quorum;
  return {
    ...failure(
      "quorum_unreachable",
      `only ${tally.ackedCount} of w=${w} copies${ownersOf("pw", tally.ackedOwnerCount, pw)} were renewed in time: retry`,
    ),
    maybeApplied: true,
  };
}

/** The extra share of the TTL that a renewal adds, so that the next renewals need not write. */
const RESERVE = 1 / 16;

function earliestOf(siblings: readonly Pick<ShownSibling, "lifetime">[]): number {
  return siblings.reduce((earliest, { lifetime }) => Math.min(earliest, lifetime.expiresAtMs), Infinity);
}

function renewedUntil(siblings: readonly ShownSibling[]): RenewResult {
  const expiresAtMs = earliestOf(siblings);
  return { kind: "renewed", expiresAtMs: expiresAtMs === Infinity ? undefined : expiresAtMs };
}

const notFound = failure("key_not_found", "no value is stored under this key");
