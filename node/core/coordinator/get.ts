import { isError } from "../errors.ts";
import { type RecordView, viewRecord } from "../version/context.ts";
import { kindOf } from "../version/kind.ts";
import { emptyRecord } from "../version/record.ts";
import { requestError, type RequestPlan } from "./quorum/plan.ts";
import { explainFailures, isReportedError } from "./quorum/quorum-failure.ts";
import {
  isInRedisDatabase,
  isUnconfirmedMiss,
  type MergedRead,
  noOwnerResponded,
  readMerged,
} from "./quorum/read.ts";
import { writeBack, type WriteDeps } from "./quorum/write.ts";
import type { GetRequest, ReadResult, RequestError } from "./types.ts";

/**
 * Coordinates a get on this node (Dynamo §4.5). It queries R of the first N healthy nodes, one for the record
 * and the others for a digest, merges any versions that differ, and returns the surviving siblings with one
 * context. Stale replicas are repaired afterwards. Expired values are filtered out here rather than on the
 * replicas, so that digests agree regardless of clock skew.
 */
export async function coordinateGet(
  request: GetRequest,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<ReadResult> {
  const read = await readMerged(request, plan, deps);
  if (read.kind === "failed") return read;
  const { found } = read;
  const unsettled = needsWriteBack(request, read) ? await settle(found!.bytes, read.plan, deps) : undefined;
  if (unsettled !== undefined) return unsettled;
  const view = (): RecordView => {
    const nowMs = deps.clusterTimeMs();
    return found?.view(plan, deps.hash, nowMs) ?? viewRecord(emptyRecord(request), plan, deps.hash, nowMs);
  };
  // Only a document takes time in proportion to its size.
  const { siblings, context } =
    kindOf(request) === "documents" ? await deps.steps.run(found?.bytes.length ?? 0, view) : view();
  if (siblings.length === 0 && isUnconfirmedMiss(read))
    return kindOf(request) === "values" ? noOwnerOfValue : noOwnerResponded;
  return {
    kind: "read",
    siblings,
    context,
    ownersResponded: read.ownersResponded,
    ownersTotal: read.plan.routes.read.owners.length,
  };
}

/**
 * Whether a later read could miss what this one has found. Only a majority's read of a Redis database rules that out,
 * by the write-back of Attiya, Bar-Noy and Dolev (1995).
 * Example: a SET has so far been committed on A alone. A GET of A and B returns it, and the next, of B and C, would not.
 */
function needsWriteBack(
  name: GetRequest,
  { found, holders, plan }: Exclude<MergedRead, RequestError>,
): boolean {
  const { owners } = plan.routes.read;
  if (found === undefined || 2 * plan.quorum.pr <= owners.length) return false;
  const holding = holders.filter(({ node, hintFor }) => hintFor.length === 0 && owners.includes(node));
  return holding.length < overlapWithReads(plan) && isInRedisDatabase(name);
}

/** The number of owners that every read with the same PR overlaps. */
function overlapWithReads({ routes, quorum }: RequestPlan): number {
  return routes.read.owners.length - quorum.pr + 1;
}

/** Writes the record back. Owners whose disks refuse it cause no error, because full disks must still serve reads. */
async function settle(
  record: Uint8Array,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<RequestError | undefined> {
  const w = overlapWithReads(plan);
  const [quorum, options] = [
    { ...plan.quorum, w, pw: w },
    { ...plan.options, w, pw: w },
  ];
  const tracker = await writeBack(record, { ...plan, quorum, options }, deps);
  if (isError(tracker)) return tracker;
  if (tracker.reached || tracker.ownerFailures.some(isReportedError)) return undefined;
  return requestError(
    "quorum_unreachable",
    "the key's owners differ, and too few of them stored its latest version in time. " +
      explainFailures(tracker.ownerFailures),
  );
}

/**
 * Only for buckets of values. In the other kinds, the suggested put would replace the value that the get has missed.
 */
const noOwnerOfValue = {
  ...noOwnerResponded,
  message: `${noOwnerResponded.message}. To write meanwhile, get it with pr=0 and put with that context, which adds a sibling.`,
};
