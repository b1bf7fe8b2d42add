import type { NodeId } from "../../node-id.ts";
import type { Swap } from "../../ports/replica-store.ts";
import { kindOf } from "../../version/kind.ts";
import { eraAfterSetBack } from "../../version/rank.ts";
import type { BucketKey, RequestError } from "../types.ts";
import type { DotAllocator } from "./dot-allocator.ts";
import type { LargeWrites } from "./large-writes.ts";
import { requestError, formatOwnerCount, type RequestPlan } from "./plan.ts";
import { explainFailures, FAILURE_CAUSES } from "./quorum-failure.ts";
import { WriteQuorumTracker } from "./quorum.ts";
import type { ReadDeps } from "./read.ts";
import { replicate, type ReplicationDeps } from "./replication.ts";
import { countTargets, type QuorumMember, writeTargets } from "./sloppy-quorum.ts";

/** The quorum write that all operations share. replication.ts sends the record to the other nodes. */

export type WriteDeps = ReadDeps &
  ReplicationDeps & { readonly dots: DotAllocator; readonly largeWrites: LargeWrites };

/**
 * Stores an already merged record locally and replicates it. If the ring changes in the meantime, it starts
 * over with the new owners, and acknowledgments under the old ring do not count. A node that is an owner in
 * both rings already has the record and simply acknowledges it again.
 */
export async function storeAndReplicate(
  record: Uint8Array,
  initialPlan: RequestPlan,
  deps: ReplicationDeps,
  swap?: Swap,
): Promise<WriteQuorumTracker> {
  for (let plan = initialPlan; ;) {
    const targets = selectReplicas(plan, deps);
    const hintFor = findHintOwner(deps.self, targets, plan);
    const { position } = plan;
    const durable = deps.store.store({
      position,
      record,
      hintFor: hintFor === undefined ? [] : [hintFor],
      swap,
    });
    const result = await replicate({ record, swap, durable, targets, hintFor }, plan, deps);
    if (result instanceof WriteQuorumTracker) return result;
    plan = result;
  }
}

/** Replicates a record that a read has produced. An error means that nothing was sent. */
export function writeBack(
  record: Uint8Array,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<WriteQuorumTracker | RequestError> {
  return deps.largeWrites.run(
    record.length,
    plan,
    async () => checkReachable(plan, deps) ?? storeAndReplicate(record, plan, deps),
  );
}

export function writeQuorumError(
  tracker: WriteQuorumTracker,
  { quorum: { w, pw } }: RequestPlan,
  context: Uint8Array,
): RequestError {
  return {
    kind: "failed",
    code: "quorum_unreachable",
    message:
      `write quorum not reached: ${tracker.ackedCount} of w=${w} ` +
      `replicas${formatOwnerCount("pw", tracker.ackedOwnerCount, pw)} acknowledged, so the write ` +
      `may have been applied. ${explainFailures(tracker.ownerFailures)}`,
    maybeApplied: true,
    context,
  };
}

/** The nodes that receive the write: the healthy owners, and fallback nodes for the others. */
export function selectReplicas(
  { routes, zoneOf }: RequestPlan,
  { isHealthy }: ReplicationDeps,
): QuorumMember[] {
  return writeTargets(routes.writeSets, { zoneOf, isHealthy });
}

/**
 * Returns an error if the healthy nodes cannot make the write's quorum, so that nothing is stored. Otherwise: a node
 * on the minority side of a network partition stores a put, which fails. The other nodes acknowledge conditional
 * writes of that key for an hour. Then the network heals, and the put replaces them all.
 */
export function checkReachable(
  plan: RequestPlan,
  deps: ReplicationDeps,
  targets = selectReplicas(plan, deps),
): RequestError | undefined {
  const { quorum, routes } = plan;
  const possible = countTargets(targets, quorum, routes);
  if (possible.reached) return undefined;
  const causes = routes.writeOwners.map((owner) =>
    deps.isHealthy(owner) ? undefined : FAILURE_CAUSES.unreachable,
  );
  const shortfall =
    possible.ackedOwnerCount < quorum.pw
      ? `${possible.ackedOwnerCount} of pw=${quorum.pw} owners`
      : `${possible.ackedCount} of w=${quorum.w} replicas`;
  return requestError(
    "quorum_unreachable",
    `write quorum not reached: ${shortfall} are reachable, so this attempt changed nothing. ${explainFailures(causes)}`,
  );
}

/** The owner for which this node stores the write as a hint, or undefined if this node is an owner itself. */
export function findHintOwner(
  self: NodeId,
  targets: readonly QuorumMember[],
  { routes: { writeOwners: owners }, unresponsive }: RequestPlan,
): NodeId | undefined {
  if (owners.includes(self)) return undefined;
  const assignedOwner = targets.find(({ node }) => node === self)?.fallbackFor;
  return assignedOwner ?? owners.find((owner) => unresponsive.has(owner)) ?? owners[0]!;
}

/**
 * A write that would miss its start deadline in the queue is rejected immediately, so that its sender can
 * fail over.
 */
export function checkDiskQueue(
  { startDeadlineMs = Infinity }: RequestPlan,
  deps: ReplicationDeps,
): RequestError | undefined {
  const maxAgeMs = Math.min(deps.settings.maxStoreQueueAgeMs, startDeadlineMs - deps.clock.monotonicMs());
  return deps.store.oldestWriteAgeMs() > maxAgeMs ? diskOverloaded : undefined;
}

/**
 * Returns an error if this node should not store a merged record now. The check comes first because the record is
 * sent to all replicas at once, after which a full disk is no longer a definite failure. A full disk still accepts
 * removals.
 */
export function checkDisk(
  addsData: boolean,
  plan: RequestPlan,
  deps: ReplicationDeps,
): RequestError | undefined {
  const error = addsData ? deps.store.writeError() : undefined;
  return error?.code === "read_only" ? requestError(error.code, error.message) : checkDiskQueue(plan, deps);
}

/**
 * Refuses a write of a document or a last-write-wins value if cluster time has fallen behind this node's rank floor,
 * unless a majority of the members' clocks confirm that. Otherwise the write could get a timestamp before that of a
 * swept record, which would hide it on its return. A bucket of values needs no check, because its ranks are raised.
 * Example: a key is deleted, and A and B sweep the tombstone while C is down. B's clock jumps back, and A restarts and
 * takes that time, since it hears no other. If A acknowledged a put, C's tombstone would later hide it.
 */
export function checkClock(
  name: BucketKey,
  deps: Pick<ReplicationDeps, "clusterTimeMs" | "rankFloor" | "isMajorityBefore">,
): RequestError | undefined {
  if (kindOf(name) === "values") return undefined;
  const floor = deps.rankFloor();
  const isBehind = eraAfterSetBack(floor, deps.clusterTimeMs()) !== undefined;
  return isBehind && !deps.isMajorityBefore(floor.ms) ? clockIsBehind : undefined;
}

const clockIsBehind = requestError(
  "storage_failed",
  "this node cannot date the write, because its cluster time has gone back and it has heard too few clocks to " +
    "confirm that: correct the nodes' clocks, or start the nodes that are down",
);

const diskOverloaded = requestError("overloaded", "node overloaded: the disk write queue is too long; retry");
