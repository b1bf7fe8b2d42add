import type { NodeId } from "../node-id.ts";
import { type EncodedRecord, type RecordView, viewRecord } from "../version/context.ts";
import { kindOf } from "../version/kind.ts";
import { compareBytes, emptyRecord } from "../version/record.ts";
import {
  type CoordinatorDeps,
  requestError,
  memoryBudgetExceeded,
  type RequestPlan,
  traceRecordBytes,
} from "./plan.ts";
import { explainFailures } from "./quorum-failure.ts";
import { type KeyQuery, readReplicas, type ReadRoundResult } from "./quorum-read.ts";
import { WriteQuorumTracker } from "./quorum.ts";
import type { ReadRepair } from "./read-repair.ts";
import type { RequestError, GetRequest, ReadResult } from "./types.ts";

export type ReadDeps = CoordinatorDeps & { readonly readRepair: ReadRepair };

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
  return {
    kind: "read",
    siblings,
    context,
    ownersResponded: read.ownersResponded,
    ownersTotal: read.plan.routes.read.owners.length,
  };
}

interface Holder {
  readonly node: NodeId;
  /** The owners for which the node holds the record as a hint. Empty if it is the node's own replica. */
  readonly hintFor: readonly NodeId[];
}

export type MergedRead =
  | {
      readonly kind: "merged";
      /** Undefined if none of the replicas that were counted has the key. */
      readonly found: EncodedRecord | undefined;
      /** The nodes that returned exactly this record. The others lack part of it. */
      readonly holders: readonly Holder[];
      readonly ownersResponded: number;
      /**
       * The plan of the final round, which differs from the initial plan if the ring changed during the read.
       */
      readonly plan: RequestPlan;
    }
  | RequestError;

/** Performs a quorum read with read repair. Used by gets, renewals and writes that must read first. */
export async function readMerged(
  request: KeyQuery,
  initialPlan: RequestPlan,
  deps: ReadDeps,
): Promise<MergedRead> {
  let plan = initialPlan;
  let round = await readReplicas(request, plan, deps);
  while (round.replanned !== undefined) {
    plan = round.replanned;
    round = await readReplicas(request, plan, deps);
  }
  if (round.isOverBudget) {
    traceRecordBytes(plan, plan.reservation!.bytes);
    return memoryBudgetExceeded;
  }
  if (!round.reached) {
    const { r, pr } = plan.quorum;
    return requestError(
      "quorum_unreachable",
      `read quorum not reached (r=${r}${pr === 0 ? "" : `, pr=${pr}`}). ${explainFailures(round.ownerFailures)}`,
    );
  }
  deps.readRepair.repairStale(round, plan);
  const { merged, ownersResponded } = round;
  return { kind: "merged", found: merged?.record, holders: findHolders(round), ownersResponded, plan };
}

/**
 * Whether W owners hold exactly the record that was read. Hints do not count, because their owner may have
 * received a newer value since.
 */
export function isOnWriteQuorum(holders: readonly Holder[], { quorum, routes }: RequestPlan): boolean {
  const tracker = new WriteQuorumTracker(quorum, routes.writeSets);
  for (const { node, hintFor } of holders) if (hintFor.length === 0) tracker.recordAck(node);
  return tracker.reached;
}

function findHolders({ responses, merged }: ReadRoundResult): Holder[] {
  const holders: Holder[] = [];
  for (const [node, response] of responses) {
    if (
      response.kind === "found" &&
      merged !== undefined &&
      compareBytes(response.digest, merged.digest) === 0
    )
      holders.push({ node, hintFor: response.hintFor });
  }
  return holders;
}
