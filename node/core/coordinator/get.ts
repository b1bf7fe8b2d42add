import { type RecordView, viewRecord } from "../version/context.ts";
import { kindOf } from "../version/kind.ts";
import { emptyRecord } from "../version/record.ts";
import type { RequestPlan } from "./quorum/plan.ts";
import { isUnconfirmedMiss, noOwnerResponded, type ReadDeps, readMerged } from "./quorum/read.ts";
import type { GetRequest, ReadResult } from "./types.ts";

/**
 * Coordinates a get on this node (Dynamo §4.5). It queries R of the first N healthy nodes, one for the record
 * and the others for a digest, merges any versions that differ, and returns the surviving siblings with one
 * context. Stale replicas are repaired afterwards. Expired values are filtered out here rather than on the
 * replicas, so that digests agree regardless of clock skew.
 */
export async function coordinateGet(
  request: GetRequest,
  plan: RequestPlan,
  deps: ReadDeps,
): Promise<ReadResult> {
  const read = await readMerged(request, plan, deps);
  if (read.kind === "failed") return read;
  const { found } = read;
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
 * Only for buckets of values. In the other kinds, the suggested put would replace the value that the get has missed.
 */
const noOwnerOfValue = {
  ...noOwnerResponded,
  message: `${noOwnerResponded.message}. To write meanwhile, get it with pr=0 and put with that context, which adds a sibling.`,
};
