import { encodeRecord } from "../version/codec.ts";
import { latestValue, renewed, visibleSiblings } from "../version/record.ts";
import { isKept, readMerged } from "./get.ts";
import { failure, ownersOf, type RequestPlan } from "./plan.ts";
import { storeAndReplicate, type WriteDeps } from "./put.ts";
import type { RenewResult, RenewRequest, ShownSibling } from "./types.ts";

/** A renewal whose time to live is decided. */
export type Renewal = RenewRequest & { readonly ttlMs: number };

/**
 * Coordinates a renewal on this node: everything that is shown gets at least `ttlMs` more, as far as its put
 * allows. It reads with R, raises the expiry in the merged record, and replicates that as a put does.
 *
 * A renewal is not a write. It makes no dot, so it never brings back what a delete or a put has replaced. It
 * can be repeated, and several nodes may carry it out. What has reached its greatest age keeps its expiry.
 *
 * If enough time is left on W owners, nothing is written. What is written lasts a sixteenth longer. So a
 * session in constant use is written sixteen times in its life, and not at each request.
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
  // Values that are hidden would get longer lives too, but that is no reason to write.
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

/** Share of the time to live that a renewal adds, so that the next ones need not write. */
const RESERVE = 1 / 16;

function earliestOf(siblings: readonly Pick<ShownSibling, "lifetime">[]): number {
  return siblings.reduce((earliest, { lifetime }) => Math.min(earliest, lifetime.expiresAtMs), Infinity);
}

function renewedUntil(siblings: readonly ShownSibling[]): RenewResult {
  const expiresAtMs = earliestOf(siblings);
  return { kind: "renewed", expiresAtMs: expiresAtMs === Infinity ? undefined : expiresAtMs };
}

const notFound = failure("key_not_found", "no value is stored under this key");
