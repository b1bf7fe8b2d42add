import type { ReadResult } from "../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  join,
} from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { ReceivedContext } from "../workload/history.ts";
import { decodeValue } from "../workload/written-value.ts";
import { checkReadContext, decodeContextClock, isSignedFor } from "./contexts.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";
import { MAX_TIME_ERROR_MS } from "./expiry.ts";

/** Checks read responses against the operation history and the state of the disks. */

type Read = Extract<ReadResult, { kind: "read" }>;

/** What a read is guaranteed to observe, captured before the read is sent. */
export interface ReadGuarantee {
  readonly atMs: number;
  /** Dots that are durable on enough owners that any R owners include one that has them. */
  readonly dots: readonly KnownDot[];
  /** The owners that had this dot. */
  holdersOf(dot: Dot): NodeId[];
  /** Dots that would be in `dots` if an owner had not lost its data. */
  readonly dotsBeforeLoss: readonly KnownDot[];
  /** Owners that every running node is connected to and considers up and fully recovered. */
  readonly availableOwners: ReadonlySet<NodeId>;
  /** The hashes of the active rings. Empty if the ring never changes. */
  readonly rings: ReadonlySet<string>;
}

/**
 * Applies the R + W > N argument to the disks: if N-R+1 owners have a write now, any R owners include one of
 * them. After a disaster, a ring can have fewer than R owners, and one holder is then sufficient.
 */
export function captureReadGuarantee(cluster: Cluster, key: string, r: number): ReadGuarantee {
  const { owners } = cluster.preferenceList(key);
  const minHolders = requiredHolders(owners, r);
  const clocks = new Map(
    cluster.hosts.map((host) => [host.id, readDurableRecords(host, key).data?.vectorClock]),
  );
  const clockOf = (owner: NodeId): VectorClock => clocks.get(owner) ?? emptyVectorClock;
  const isDurable = (ownerSet: readonly NodeId[], dot: Dot): boolean =>
    ownerSet.filter((owner) => covers(clockOf(owner), dot)).length >= requiredHolders(ownerSet, r);
  const rings = cluster.changesRing ? cluster.hostsByActiveRing() : [];
  const ownerSets =
    rings.length === 0 ? [owners] : rings.map((host) => cluster.routesAt(host, key).read.owners);
  const latest = ownerSets[0]!;
  // A write that only owners acknowledged must be visible even to a coordinator with an older ring.
  const isAcknowledged = (dot: Dot): boolean =>
    r >= cluster.scenario.readQuorum &&
    cluster.ringChanges.isAcknowledged(key, dot) &&
    isDurable(latest, dot);
  const dots = cluster.registry
    .all(key)
    .filter(({ dot }) => ownerSets.every((ownerSet) => isDurable(ownerSet, dot)) || isAcknowledged(dot));
  const availableOwners = new Set(cluster.availableOwners(key));
  const dotsBeforeLoss = cluster.losses.guaranteedDots(key, minHolders);
  const holdersOf = (dot: Dot): NodeId[] => owners.filter((owner) => covers(clockOf(owner), dot));
  return {
    atMs: cluster.loop.nowMs,
    dots,
    holdersOf,
    dotsBeforeLoss,
    availableOwners,
    rings: cluster.activeRings(),
  };
}

function requiredHolders(owners: readonly NodeId[], r: number): number {
  return Math.max(1, owners.length - r + 1);
}

/** Runs all checks on the response to a get. Returns its context, unless that is missing. */
export function checkRead(
  cluster: Cluster,
  { key, r, result, guarantee }: { key: string; r: number; result: Read; guarantee: ReadGuarantee },
): ReceivedContext | undefined {
  const observedIds = checkReturnedValues(cluster, key, result);
  checkExpiries(cluster, { key, result, guarantee });
  const vectorClock = decodeContextClock(result.context);
  checkGuarantee(cluster, { key, r, result, guarantee });
  if (result.ownersResponded < r) checkWaitedForOwners(cluster, { key, result, guarantee });
  if (result.context === undefined) {
    cluster.reportViolation("context_covers_too_little", `${key}: a read of values has no context`);
    return undefined;
  }
  if (result.context.length === 0) {
    if (observedIds.length > 0)
      cluster.reportViolation("context_covers_too_little", `${key}: values returned with the context none`);
    return { key, bytes: result.context, vectorClock, observedIds: [], shown: { ids: [] } };
  }
  const clusterId =
    cluster.hosts.find(({ node }) => node !== undefined)?.node?.ring.current()?.clusterId ?? "";
  if (clusterId !== "" && !isSignedFor(key, result.context, clusterId)) {
    cluster.reportViolation(
      "wrongly_rejected",
      `${key}: a read returned a context with an invalid signature`,
    );
  }
  checkReadContext(cluster, { key, vectorClock, returnedIds: new Set(observedIds) });
  if (observedIds.length > 1) cluster.marks.hit("siblings returned");
  if (observedIds.length === 0) cluster.marks.hit("read found only tombstones");
  return {
    key,
    bytes: result.context,
    vectorClock,
    observedIds,
    shown: { ids: observedIds, readMs: cluster.loop.nowMs },
  };
}

/**
 * Checks for corrupt values (I12), duplicates and rejected writes. Returns the IDs of the returned writes.
 */
function checkReturnedValues(cluster: Cluster, key: string, { siblings }: Read): string[] {
  const ids: string[] = [];
  for (const { value } of siblings) {
    const written = decodeValue(value);
    const operation = written === undefined ? undefined : cluster.history.write(written.id);
    if (written === undefined || operation === undefined || written.key !== key || operation.kind !== "put") {
      cluster.reportViolation(
        "corrupt_value_served",
        `${key}: returned ${value.length} bytes that no client wrote to this key`,
      );
      continue;
    }
    if (ids.includes(written.id))
      cluster.reportViolation("duplicate_sibling", `${key}: ${written.id} was returned twice`);
    if (operation.status === "rejected")
      cluster.reportViolation("rejected_write_applied", `${key}: rejected write ${written.id} was returned`);
    ids.push(written.id);
  }
  return ids;
}

/** Checks that no returned value had expired, according to the median clock, when the request was sent. */
function checkExpiries(
  cluster: Cluster,
  { key, result, guarantee }: { key: string; result: Read; guarantee: ReadGuarantee },
): void {
  const { expiry, loop } = cluster;
  const requestTimeMs = expiry.timeMs - (loop.nowMs - guarantee.atMs);
  const expired = result.siblings.find(
    ({ lifetime }) => lifetime.expiresAtMs + MAX_TIME_ERROR_MS < requestTimeMs,
  );
  if (expired === undefined || !expiry.isClusterTimeReliable) return;
  const lateMs = (requestTimeMs - expired.lifetime.expiresAtMs).toFixed(0);
  cluster.reportViolation(
    "expired_value_returned",
    `${key}: a value was returned ${lateMs} ms after it expired`,
  );
}

/** Checks that a read returned everything that it was guaranteed to observe. */
export function checkGuarantee(
  cluster: Cluster,
  { key, r, result, guarantee }: { key: string; r: number; result: Read; guarantee: ReadGuarantee },
): void {
  if (result.ownersResponded < r) {
    cluster.marks.hit("read with fewer than R owners");
    return;
  }
  if (hasOwnerLostData(cluster, key, guarantee) || hasNewRing(cluster, guarantee)) return;
  if (cluster.registry.mayShortenContexts(key)) return;
  cluster.marks.hit("read checked against durable replicas");
  const vectorClock = join(decodeContextClock(result.context), cluster.purgedWrites(key).vectorClock);
  const prefix = `${key}: r=${r}, ${result.ownersResponded} owners responded`;
  const names = listMissingWrites(guarantee.dots, vectorClock);
  if (names !== "")
    return cluster.reportViolation("read_missed_durable_write", `${prefix}: missing ${names}`);
  if (guarantee.dotsBeforeLoss.length > 0) cluster.marks.hit("read checked after data loss");
  const lostNames = listMissingWrites(guarantee.dotsBeforeLoss, vectorClock);
  if (lostNames !== "")
    cluster.reportViolation("recovering_replica_counted", `${prefix}, one of which had lost ${lostNames}`);
}

export function hasOwnerLostData(cluster: Cluster, key: string, { atMs }: ReadGuarantee): boolean {
  return cluster.preferenceList(key).owners.some((owner) => (cluster.dataLossMs(owner) ?? -1) >= atMs);
}

/** The guarantee applies only to the owners in the rings that were active when it was captured. */
export function hasNewRing(cluster: Cluster, { rings }: ReadGuarantee): boolean {
  return [...cluster.activeRings()].some((hash) => !rings.has(hash));
}

function listMissingWrites(dots: readonly KnownDot[], vectorClock: VectorClock): string {
  return dots
    .filter(({ dot }) => !covers(vectorClock, dot))
    .map(({ writeId }) => writeId)
    .join(" ");
}

/**
 * Checks that "not found" responses from fallback nodes count only after every healthy owner has responded or
 * failed. An owner that was up and connected to all nodes throughout is healthy and has not failed, so the
 * coordinator must wait for it.
 */
function checkWaitedForOwners(
  cluster: Cluster,
  { key, result, guarantee }: { key: string; result: Read; guarantee: ReadGuarantee },
): void {
  const { loop, scenario, hosts } = cluster;
  // Which nodes are queried depends on the coordinator's ring.
  if (guarantee.rings.size > 1 || hasNewRing(cluster, guarantee)) return;
  if (loop.nowMs - guarantee.atMs > scenario.requestTimeoutMs * 0.8) return;
  const { owners } = cluster.preferenceList(key);
  const availableOwners = owners.filter(
    (owner) =>
      guarantee.availableOwners.has(owner) &&
      cluster.countsForQuorum(owner) &&
      cluster.isUndisruptedSince(owner, guarantee.atMs),
  );
  // A hint for an owner that is down counts immediately, and this check cannot see which nodes formed the quorum.
  const mayCountHint = availableOwners.length < owners.length && (result.context?.length ?? 0) > 0;
  const fallbackRecords = hosts
    .filter(({ id }) => !owners.includes(id))
    .map((host) => readDurableRecords(host, key));
  if (mayCountHint && fallbackRecords.some(({ hint }) => hint !== undefined)) return;
  if (mayCountHint && cluster.hints.removedSince(rowKeyFor(key), guarantee.atMs)) return;
  if (availableOwners.length <= result.ownersResponded) return;
  const detail = `${key}: the read waited for only ${result.ownersResponded} of ${availableOwners.length} available owners`;
  cluster.reportViolation("not_found_too_early", detail);
}
