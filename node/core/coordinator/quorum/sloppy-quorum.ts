import { invariant, isError } from "../../errors.ts";
import type { NodeId } from "../../node-id.ts";
import type { PartitionRoutes } from "../../ring/preference-list.ts";
import type { PreferenceList } from "../../ring/ring.ts";
import {
  majorityOf,
  type Quorum,
  type QuorumDefaults,
  type QuorumOverrides,
  resolveQuorumFor,
  WriteQuorumTracker,
} from "./quorum.ts";

/**
 * Sloppy quorum selection: "the first N healthy nodes from the preference list, which may not always be the
 * first N nodes encountered" (Dynamo §4.6). Each fallback node replaces one owner and stores the record as a
 * hint.
 */

export interface QuorumMember {
  readonly node: NodeId;
  /** The owner for which this fallback node stores a hint. Undefined if the node is an owner itself. */
  readonly fallbackFor: NodeId | undefined;
}

interface SloppyQuorumInput {
  readonly list: PreferenceList;
  readonly isHealthy: (node: NodeId) => boolean;
  /** Returns a member's failure domain, or an empty string. By default, all nodes are in one zone. */
  readonly zoneOf?: (node: NodeId) => string;
}

/**
 * Returns the healthy owners, followed by a fallback node for each of the others as far as available.
 *
 * A fallback node is preferably taken from its owner's zone or from a zone that has no replica yet, so that
 * losing a zone costs no more replicas than when all owners are up.
 *
 * Invariant: the nodes are distinct and healthy, every healthy owner is included, and each missing owner has
 * at most one fallback node. Without zones, the result is exactly the first N healthy nodes in list order.
 */
export function selectSloppyQuorum({
  list,
  isHealthy,
  zoneOf = () => "",
}: SloppyQuorumInput): QuorumMember[] {
  const quorum: QuorumMember[] = [];
  const missing: NodeId[] = [];
  for (const owner of list.owners) {
    if (isHealthy(owner)) quorum.push({ node: owner, fallbackFor: undefined });
    else missing.push(owner);
  }
  if (missing.length === 0) return quorum;
  const takenZones = new Set(quorum.map(({ node }) => zoneOf(node)));
  const available = list.fallbacks.filter(isHealthy);
  for (const owner of missing) {
    const preferredIndex = available.findIndex(
      (node) => zoneOf(node) === zoneOf(owner) || !takenZones.has(zoneOf(node)),
    );
    const [node] = available.splice(Math.max(preferredIndex, 0), 1);
    if (node === undefined) break;
    takenZones.add(zoneOf(node));
    quorum.push({ node, fallbackFor: owner });
  }
  return quorum;
}

/**
 * The copies that a write starts with: a sloppy quorum for each replica set. A node is listed more than once
 * if it has a different role in each set, for example owner in one and fallback node in the other.
 */
export function writeTargets(
  sets: readonly PreferenceList[],
  health: Omit<SloppyQuorumInput, "list">,
): QuorumMember[] {
  const targets = selectSloppyQuorum({ list: sets[0]!, ...health });
  if (sets.length === 1) return targets;
  const isNew = ({ node, fallbackFor }: QuorumMember): boolean =>
    !targets.some((target) => target.node === node && target.fallbackFor === fallbackFor);
  return [...targets, ...selectSloppyQuorum({ list: sets[1]!, ...health }).filter(isNew)];
}

/** Counts the acknowledgments that a write gets if all of its targets store it. */
export function countTargets(
  targets: readonly QuorumMember[],
  quorum: Quorum,
  { writeSets }: PartitionRoutes,
): WriteQuorumTracker {
  const tracker = new WriteQuorumTracker(quorum, writeSets);
  for (const { node, fallbackFor } of targets) tracker.recordAck(node, fallbackFor);
  return tracker;
}

interface WriteAvailability {
  /** The default W, limited to the size of the largest replica set. */
  readonly w: number;
  /** Partitions in which a put with the default quorum fails. */
  readonly failingPartitions: number;
  /** Partitions in which a conditional write fails, because a replica set lacks a majority of its owners. */
  readonly failingConditionalPartitions: number;
}

const NO_OVERRIDES: QuorumOverrides = { r: undefined, w: undefined, pr: undefined, pw: undefined };

/**
 * Predicts which writes succeed, for health reports. It is a dry run of the routing and counting code that
 * coordinators use, so that the report cannot disagree with them.
 */
export function predictWrites(
  partitions: readonly PartitionRoutes[],
  defaults: QuorumDefaults,
  isWritable: (node: NodeId) => boolean,
): WriteAvailability {
  const result = { w: 0, failingPartitions: 0, failingConditionalPartitions: 0 };
  for (const routes of partitions) {
    const targets = writeTargets(routes.writeSets, { isHealthy: isWritable });
    const quorum = resolveQuorumFor(routes, NO_OVERRIDES, defaults);
    invariant(!isError(quorum), "a default quorum is out of range");
    result.w = Math.max(result.w, quorum.w);
    if (!countTargets(targets, quorum, routes).reached) result.failingPartitions += 1;
    const hasMajority = ({ owners }: PreferenceList): boolean =>
      owners.filter(isWritable).length >= majorityOf(owners, quorum);
    if (!routes.writeSets.every(hasMajority)) result.failingConditionalPartitions += 1;
  }
  return result;
}
