import type { ReadResult } from "../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { type VectorClock, covers, type Dot, join } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import type { KnownDot } from "../workload/dot-registry.ts";
import type { GivenContext } from "../workload/history.ts";
import { decodeValue } from "../workload/written-value.ts";
import { checkShownContext, coverageOf, isSealedFor } from "./contexts.ts";
import { durableCopies, placeOfKey } from "./durable-copies.ts";
import { MAX_TIME_ERROR_MS } from "./ended-records.ts";

/** Checks read responses against the operation history and the state of the disks. */


type Read = Extract<ReadResult, { kind: "read" }>;

/** What a read is guaranteed to observe, captured before the read is sent. */
export interface Promised {
  readonly atMs: number;
  /** Dots that are durable on enough owners that any R owners include one that has them. */
  readonly dots: readonly KnownDot[];
  /** Dots that would be in `dots` if an owner had not lost its data. */
  readonly dotsBeforeLoss: readonly KnownDot[];
  /** Owners that every running node is connected to and considers up and fully recovered. */
  readonly present: ReadonlySet<NodeId>;
  /** The hashes of the active rings. Empty if the ring never changes. */
  readonly rings: ReadonlySet<string>;
}

/**
 * Applies the R + W > N argument to the disks: if N-R+1 owners have a write now, any R owners include one of
 * them. After a lost majority, a ring can have fewer than R owners, and one holder is then sufficient.
 */
export function promisedDots(cluster: Cluster, key: string, r: number): Promised {
  const { owners } = cluster.preferenceList(key);
  const enough = enoughOf(owners, r);
  const isKept = (by: readonly NodeId[], dot: Dot): boolean => {
    const copies = by.map((owner) => durableCopies(cluster.host(owner), key).data?.coverage);
    return copies.filter((copy) => copy !== undefined && covers(copy, dot)).length >= enoughOf(by, r);
  };
  const rings = cluster.changesRing ? cluster.servedRings() : [];
  const sets = rings.length === 0 ? [owners] : rings.map((host) => cluster.routesAt(host, key).read.owners);
  const latest = sets[0]!;
  // A write that only owners acknowledged must be visible even to a coordinator with an older ring.
  const isAcknowledged = (dot: Dot): boolean =>
    r >= cluster.scenario.readQuorum && cluster.moves.has(key, dot) && isKept(latest, dot);
  const dots = cluster.registry
    .all(key)
    .filter(({ dot }) => sets.every((by) => isKept(by, dot)) || isAcknowledged(dot));
  const present = new Set(
    owners.filter(
      (owner) => cluster.network.isReachable(owner) && cluster.isBelievedUp(owner) && cluster.isVoter(owner),
    ),
  );
  const dotsBeforeLoss = cluster.losses.promised(key, enough);
  const digests = new Set(rings.map(({ node }) => node!.ring.hash()));
  return { atMs: cluster.loop.nowMs, dots, dotsBeforeLoss, present, rings: digests };
}

function enoughOf(owners: readonly NodeId[], r: number): number {
  return Math.max(1, owners.length - r + 1);
}

/** Runs all checks on the response to a get. Returns its context, or undefined if the context is empty. */
export function checkRead(
  cluster: Cluster,
  { key, r, outcome, promised }: { key: string; r: number; outcome: Read; promised: Promised },
): GivenContext | undefined {
  const saw = checkShownValues(cluster, key, outcome);
  checkExpiries(cluster, { key, outcome, promised });
  const coverage = coverageOf(outcome.context);
  checkPromise(cluster, { key, r, outcome, promised });
  if (outcome.ownersAnswered < r) checkPatience(cluster, { key, outcome, promised });
  if (outcome.context.length === 0) {
    if (saw.length > 0) cluster.violated("context_covers_too_little", `${key}: values without a context`);
    return undefined;
  }
  const clusterId =
    cluster.hosts.find(({ node }) => node !== undefined)?.node?.ring.current()?.clusterId ?? "";
  if (clusterId !== "" && !isSealedFor(key, outcome.context, clusterId)) {
    cluster.violated("wrongly_refused", `${key}: a read gave a context that does not open`);
  }
  checkShownContext(cluster, { key, coverage, shown: new Set(saw) });
  if (saw.length > 1) cluster.marks.hit("siblings shown");
  if (saw.length === 0) cluster.marks.hit("tombstone shown");
  return { key, bytes: outcome.context, coverage, saw };
}

/**
 * Checks for corrupt values (I12), duplicates and rejected writes. Returns the IDs of the returned writes.
 */
function checkShownValues(cluster: Cluster, key: string, { siblings }: Read): string[] {
  const ids: string[] = [];
  for (const { value } of siblings) {
    const written = decodeValue(value);
    const operation = written === undefined ? undefined : cluster.history.write(written.id);
    if (written === undefined || operation === undefined || written.key !== key || operation.kind !== "put") {
      cluster.violated("corrupt_value_served", `${key}: ${value.length} bytes that nobody wrote there`);
      continue;
    }
    if (ids.includes(written.id))
      cluster.violated("duplicate_sibling", `${key}: ${written.id} is shown twice`);
    if (operation.outcome === "refused")
      cluster.violated("refused_write_applied", `${key}: ${written.id} is shown`);
    ids.push(written.id);
  }
  return ids;
}

/** Checks that no returned value had expired, according to the median clock, when the request was sent. */
function checkExpiries(
  cluster: Cluster,
  { key, outcome, promised }: { key: string; outcome: Read; promised: Promised },
): void {
  const { ends, loop } = cluster;
  const askedMs = ends.timeMs - (loop.nowMs - promised.atMs);
  const late = outcome.siblings.find(({ lifetime }) => lifetime.expiresAtMs + MAX_TIME_ERROR_MS < askedMs);
  if (late === undefined || !ends.isTimeKnown) return;
  const lateMs = (askedMs - late.lifetime.expiresAtMs).toFixed(0);
  cluster.violated("expired_value_shown", `${key}: a value is shown ${lateMs} ms after its expiry`);
}

function checkPromise(
  cluster: Cluster,
  { key, r, outcome, promised }: { key: string; r: number; outcome: Read; promised: Promised },
): void {
  if (outcome.ownersAnswered < r) {
    cluster.marks.hit("answer with fewer owners than R");
    return;
  }
  if (ownerLostCopies(cluster, key, promised) || hasNewRing(cluster, promised)) return;
  cluster.marks.hit("read checked against durable copies");
  const coverage = join(coverageOf(outcome.context), cluster.forgotten(key).coverage);
  const how = `${key}: r=${r}, ${outcome.ownersAnswered} owners answered`;
  const names = namesMissed(promised.dots, coverage);
  if (names !== "") return cluster.violated("read_missed_durable_write", `${how}: no ${names}`);
  if (promised.dotsBeforeLoss.length > 0) cluster.marks.hit("read after a loss checked");
  const lostNames = namesMissed(promised.dotsBeforeLoss, coverage);
  if (lostNames !== "") cluster.violated("amnesiac_voted", `${how}, one of which lost ${lostNames}`);
}

/**
 * Checks a delete without a context that was acknowledged without writing anything. Its client assumes that
 * no value exists, so the delete must have observed as much as a read from R owners, even if fallback nodes
 * responded.
 */
export function checkNothingToDelete(
  cluster: Cluster,
  { id, key, answered, promised }: { id: string; key: string; answered: VectorClock; promised: Promised },
): void {
  if (ownerLostCopies(cluster, key, promised) || hasNewRing(cluster, promised)) return;
  if (promised.dots.length > 0) cluster.marks.hit("delete that wrote nothing checked");
  const known = join(answered, cluster.forgotten(key).coverage);
  const names = namesMissed(promised.dots, known);
  if (names === "") return;
  cluster.violated("delete_missed_durable_write", `${id} of ${key} wrote nothing and did not see ${names}`);
}

export function ownerLostCopies(cluster: Cluster, key: string, { atMs }: Promised): boolean {
  return cluster.preferenceList(key).owners.some((owner) => (cluster.destroyedMs(owner) ?? -1) >= atMs);
}

/** The guarantee applies only to the owners in the rings that were active when it was captured. */
function hasNewRing(cluster: Cluster, { rings }: Promised): boolean {
  if (!cluster.changesRing) return false;
  return cluster.servedRings().some(({ node }) => !rings.has(node!.ring.hash()));
}

function namesMissed(dots: readonly KnownDot[], coverage: VectorClock): string {
  return dots
    .filter(({ dot }) => !covers(coverage, dot))
    .map(({ writeId }) => writeId)
    .join(" ");
}

/**
 * Checks that "not found" responses from fallback nodes count only after every healthy owner has responded or
 * failed. An owner that was up and connected to all nodes throughout is healthy and has not failed, so the
 * coordinator must wait for it.
 */
function checkPatience(
  cluster: Cluster,
  { key, outcome, promised }: { key: string; outcome: Read; promised: Promised },
): void {
  const { loop, scenario, hosts } = cluster;
  // Which nodes are queried depends on the coordinator's ring.
  if (promised.rings.size > 1 || hasNewRing(cluster, promised)) return;
  if (loop.nowMs - promised.atMs > scenario.requestTimeoutMs * 0.8) return;
  const { owners } = cluster.preferenceList(key);
  // A record from a fallback node counts immediately, and this check cannot see which nodes formed the
  // quorum.
  const standIns = hosts.filter(({ id }) => !owners.includes(id)).map((host) => durableCopies(host, key));
  if (outcome.context.length > 0 && standIns.some(({ hint }) => hint !== undefined)) return;
  if (outcome.context.length > 0 && cluster.hints.removedSince(placeOfKey(key), promised.atMs)) return;
  const present = owners.filter(
    (owner) =>
      promised.present.has(owner) &&
      cluster.isVoter(owner) &&
      cluster.isUndisturbedSince(owner, promised.atMs),
  );
  if (present.length <= outcome.ownersAnswered) return;
  const detail = `${key}: only ${outcome.ownersAnswered} of ${present.length} owners were heard that were there`;
  cluster.violated("not_found_too_early", detail);
}
