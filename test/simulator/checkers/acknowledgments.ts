import type { PartitionRoutes } from "../../../node/core/ring/preference-list.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import { covers } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import { checkWriteContext } from "./contexts.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";

/**
 * Checks a write when its acknowledgment reaches the client. W nodes must have persisted the write or one
 * that superseded it, and the returned context must cover exactly the expected dots. `isRepeat` tells
 * that another attempt was acknowledged before.
 */
export function checkAcknowledgment(
  cluster: Cluster,
  operation: WriteOperation,
  { w, isRepeat }: { w: number; isRepeat: boolean },
): void {
  checkWriteContext(cluster, operation);
  const { ackContext, id, key } = operation;
  if (ackContext === undefined) return;
  if (operation.observedIds.length > 1) cluster.marks.hit("siblings reconciled");
  const dots = cluster.registry.dotsOf(id);
  if (isRepeat && dots.length === 1) cluster.marks.hit("retry found its first attempt");
  if (dots.length > 1) cluster.marks.hit("request executed twice");
  const ownDots = dots.filter(({ dot }) => covers(ackContext, dot));
  if (
    cluster.changesRing &&
    w >= cluster.scenario.writeQuorum &&
    isStoredOnOwnersOnly(cluster, operation, ownDots)
  )
    cluster.ringChanges.onAcknowledged(key, ownDots[0]!, cluster.preferenceList(key).owners);
  const replicaCount = countIfTooFew(cluster, key, ownDots, { w, sinceMs: operation.invokedMs });
  // With half of the clocks wrong, every node can have taken it for long expired, so that no disk shows it. That does
  // not apply to a write that replaces a value without a TTL.
  const mayBeSwept = (): boolean =>
    !cluster.expiry.areClocksValid &&
    cluster.registry.covered(key, ackContext).every(({ writeId }) => cluster.expiry.mayHaveExpired(writeId));
  if (replicaCount !== undefined && !mayBeSwept()) {
    cluster.reportViolation(
      "acknowledged_before_durable",
      `${id} of ${key}: only ${replicaCount} durable replicas for w=${w}`,
    );
  }
}

/**
 * Returns how many nodes have persisted one of these versions or a successor, or undefined if they are enough for W. A
 * node that has lost data since `sinceMs` counts too.
 */
export function countIfTooFew(
  cluster: Cluster,
  key: string,
  versions: readonly KnownDot[],
  { w, sinceMs }: { w: number; sinceMs: number },
): number | undefined {
  const containsWrite = ({ vectorClock }: KeyRecord): boolean =>
    versions.some(({ dot }) => covers(vectorClock, dot));
  let replicaCount = 0;
  for (const host of cluster.allHosts) {
    const { data, hint } = readDurableRecords(host, key);
    const matches = [data, hint].filter((record) => record !== undefined && containsWrite(record));
    // A coordinator whose clock is behind assigns expiry times in the past. Other nodes need not store such a
    // value.
    if (matches.some((record) => record !== undefined && cluster.expiry.isPurgeable(record)))
      return undefined;
    if (matches.length > 0 || (cluster.dataLossMs(host.id) ?? -Infinity) >= sinceMs) replicaCount += 1;
  }
  const required = Math.min(
    w,
    ...cluster.hostsByActiveRing().map((host) => fewestCopies(cluster.routesAt(host, key), w)),
  );
  return replicaCount < required ? replicaCount : undefined;
}

/**
 * The fewest nodes that can hold a write which has W copies in each replica set. After a disaster, a set may have
 * fewer than W owners, and then needs one copy for each. One node can count in both sets, as an owner in one and a
 * fallback node in the other.
 */
function fewestCopies({ writeSets }: PartitionRoutes, w: number): number {
  return Math.min(w, Math.max(...writeSets.map(({ owners }) => owners.length)));
}

/**
 * Whether no fallback node took part, which means that W owners acknowledged the write under a single request
 * plan.
 */
function isStoredOnOwnersOnly(
  cluster: Cluster,
  { key, invokedMs }: WriteOperation,
  ownDots: readonly KnownDot[],
): boolean {
  if (ownDots.length !== 1 || cluster.hints.removedSince(rowKeyFor(key), invokedMs)) return false;
  return cluster.allHosts.every((host) => {
    // A fallback node acknowledges its hint, and loses its disk before the client gets the response.
    if ((cluster.dataLossMs(host.id) ?? -1) >= invokedMs) return false;
    const { hint } = readDurableRecords(host, key);
    return hint === undefined || !covers(hint.vectorClock, ownDots[0]!.dot);
  });
}
