import type { NodeId } from "../node-id.ts";
import { contextOfMiss, type KnownRecord, nothingSeen, signContext } from "../version/context.ts";
import { compareBytes } from "../version/record.ts";
import { type CoordinatorDeps, failure, noRoom, ownersOf, type RequestPlan } from "./plan.ts";
import { readReplicas, type ReadRoundResult } from "./quorum-read.ts";
import { WriteQuorumTracker } from "./quorum.ts";
import type { ReadRepair } from "./read-repair.ts";
import type { Failure, GetRequest, KeyOfBucket, ReadResult } from "./types.ts";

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
  parts: ReadDeps,
): Promise<ReadResult> {
  const read = await readMerged(request, plan, parts);
  if (read.kind === "failed") return read;
  const { isLww = false } = request;
  const nowMs = parts.clusterTimeMs();
  const shown = read.found?.show(plan, parts.hash, nowMs, isLww);
  // This context keeps a cache from refilling a key that was deleted after the read.
  const ofNothing = (): Uint8Array =>
    isLww ? signContext(contextOfMiss(nothingSeen, nowMs), plan, parts.hash) : new Uint8Array(0);
  return {
    kind: "read",
    siblings: shown?.siblings ?? [],
    context: shown?.context ?? ofNothing(),
    ownersAnswered: read.ownersAnswered,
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
      readonly found: KnownRecord | undefined;
      /** The nodes that returned exactly this record. The others lack part of it. */
      readonly holders: readonly Holder[];
      readonly ownersAnswered: number;
      /**
       * The plan of the final round, which differs from the initial plan if the ring changed during the read.
       */
      readonly plan: RequestPlan;
    }
  | Failure;

/** Performs a quorum read with read repair. Used by gets, renewals and writes that must read first. */
export async function readMerged(
  request: KeyOfBucket,
  first: RequestPlan,
  parts: ReadDeps,
): Promise<MergedRead> {
  let plan = first;
  let round = await readReplicas(request, plan, parts);
  while (round.replanned !== undefined) {
    plan = round.replanned;
    round = await readReplicas(request, plan, parts);
  }
  if (round.isTooMuch) return noRoom;
  if (!round.reached) {
    const { r, pr } = plan.quorum;
    return failure(
      "quorum_unreachable",
      `only ${round.answered} of r=${r} nodes${ownersOf("pr", round.ownersAnswered, pr)} answered in time: retry, or read with a smaller r and perhaps get an older value`,
    );
  }
  parts.readRepair.repairStale(round, plan);
  const { merged, ownersAnswered } = round;
  return { kind: "merged", found: merged?.known, holders: holdersOf(round), ownersAnswered, plan };
}

/**
 * Whether W owners hold exactly the record that was read. Hints do not count, because their owner may have
 * received a newer value since.
 */
export function isKept(holders: readonly Holder[], { quorum, routes }: RequestPlan): boolean {
  const tally = new WriteQuorumTracker(quorum, routes.writeSets);
  for (const { node, hintFor } of holders) if (hintFor.length === 0) tally.acked(node);
  return tally.reached;
}

function holdersOf({ votes, merged }: ReadRoundResult): Holder[] {
  const holders: Holder[] = [];
  for (const [node, vote] of votes) {
    if (vote.kind === "found" && merged !== undefined && compareBytes(vote.digest, merged.digest) === 0)
      holders.push({ node, hintFor: vote.hintFor });
  }
  return holders;
}
