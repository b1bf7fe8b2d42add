import type { KeyRecord } from "../../../node/core/version/record.ts";
import { covers, includes, isEmptyVectorClock } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { WriteOperation } from "../workload/history.ts";
import { checkWrittenContext } from "./contexts.ts";
import { durableCopies, placeOfKey } from "./durable-copies.ts";
import { checkNothingToDelete, type Promised } from "./reads.ts";

/**
 * Checks a write when its acknowledgement reaches the client. W nodes must have persisted the write or one
 * that superseded it, and the returned context must cover exactly the expected dots. For a delete without a
 * context, `guarantee` is what the implicit read of the acknowledged attempt had to find.
 */
export function checkAcknowledgement(
  cluster: Cluster,
  operation: WriteOperation,
  { w, promised }: { w: number; promised: Promised | undefined },
): void {
  checkWrittenContext(cluster, operation);
  const { answered, id, key } = operation;
  if (answered === undefined) return;
  if (operation.saw.length > 1) cluster.marks.hit("siblings reconciled");
  if (operation.attempts > 1 && cluster.registry.dotsOf(id).length === 1)
    cluster.marks.hit("retry found its dot");
  const own = cluster.registry.dotsOf(id).filter(({ dot }) => covers(answered, dot));
  const wroteNothing = own.length === 0 && operation.kind === "delete";
  if (wroteNothing && promised !== undefined) checkNothingToDelete(cluster, { id, key, answered, promised });
  if (wroteNothing && isEmptyVectorClock(answered)) return;
  // If a delete found only tombstones, those tombstones must be durable.
  const isKeptIn = ({ coverage }: KeyRecord): boolean =>
    wroteNothing ? includes(coverage, answered) : own.some(({ dot }) => covers(coverage, dot));
  if (
    cluster.changesRing &&
    w >= cluster.scenario.writeQuorum &&
    isKeptByOwnersAlone(cluster, operation, own)
  )
    cluster.moves.acknowledged(key, own[0]!, cluster.preferenceList(key).owners);
  let copies = 0;
  for (const host of cluster.hosts) {
    const { data, hint } = durableCopies(host, key);
    const kept = [data, hint].filter((copy) => copy !== undefined && isKeptIn(copy));
    // A coordinator whose clock is behind assigns expiry times in the past. Other nodes need not store such a
    // value.
    if (kept.some((copy) => copy !== undefined && cluster.ends.isOver(copy))) return;
    const known = kept.length > 0;
    const destroyedMs = cluster.destroyedMs(host.id);
    if (known || (destroyedMs !== undefined && destroyedMs >= operation.invokedMs)) copies += 1;
  }
  // After a lost majority, the recovered ring may have fewer than W owners. All of them must then have the
  // write.
  const needed = Math.min(w, ...cluster.ownerSets(key).map(({ length }) => length));
  if (copies < needed) {
    cluster.violated("acknowledged_before_durable", `${id} of ${key}: ${copies} durable copies of w=${w}`);
  }
}

/**
 * Whether no fallback node took part, which means that W owners acknowledged the write under a single request
 * plan.
 */
function isKeptByOwnersAlone(
  cluster: Cluster,
  { key, invokedMs }: WriteOperation,
  own: readonly KnownDot[],
): boolean {
  if (own.length !== 1 || cluster.hints.removedSince(placeOfKey(key), invokedMs)) return false;
  return cluster.hosts.every((host) => {
    const { hint } = durableCopies(host, key);
    return hint === undefined || !covers(hint.coverage, own[0]!.dot);
  });
}
