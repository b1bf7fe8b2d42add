import { type CoreError, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import { claim } from "../ring/claim.ts";
import { preferenceLists } from "../ring/preference-list.ts";
import { isForgotten, type PreferenceList, type Ring, type RingMember } from "../ring/ring.ts";

/**
 * Validates and plans a membership change: who owns each partition afterward (Dynamo §6.2, strategy 3).
 *
 * - Join and leave: the claim starts from the current owners, so that as few partitions as possible move
 *   (ring/claim.ts).
 * - Replace: the joining node takes over the leaving node's partitions. Nothing else moves unless it is in a
 *   different zone, in which case the claim moves more to keep replicas in different zones.
 *
 * Planning is deterministic, but a later release may plan differently. Members therefore agree on the planned
 * owners, never on the request alone (transitions.ts).
 */

export interface ChangePlan {
  readonly kind: "planned";
  readonly request: ChangeRequest;
  /** The members after the change, sorted by ID. */
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
  /** The owner of each partition after the change. */
  readonly nextOwners: readonly NodeId[];
}

/**
 * Extra moves for repairing spacing violations, as a fraction of the moves that a change requires. Over 600
 * consecutive changes, a larger budget improved the replica balance by at most 3%, but raised the replicas
 * moved from 1.04 to 1.07 times the minimum, and from 1.35 to 1.94 times in the worst case (decision 15).
 */
const MAX_REPAIR_RATIO = 0.05;

export function planChange(
  ring: Pick<Ring, "members" | "owners" | "change" | "parameters">,
  request: ChangeRequest,
): ChangePlan | ChangeError {
  const error = validateChange(ring, request);
  if (error !== undefined) return error;
  const leaving = new Set(request.leaving);
  const members = [...ring.members.filter(({ id }) => !leaving.has(id)), ...request.joining]
    .map(({ id, zone }) => ({ id, zone }))
    .sort((a, b) => (a.id < b.id ? -1 : 1));
  return { kind: "planned", request, members, nextOwners: planOwners(ring, request, members) };
}

function planOwners(
  { members: before, owners, parameters }: Pick<Ring, "members" | "owners" | "parameters">,
  { type, joining, leaving }: ChangeRequest,
  members: ChangePlan["members"],
): readonly NodeId[] {
  const zoneOf = new Map(before.map(({ id, zone }) => [id, zone]));
  const successors = new Map(type === "replace" ? leaving.map((id, index) => [id, joining[index]!.id]) : []);
  const previousOwners = owners.map((owner) => {
    const { id } = before[owner]!;
    return successors.get(id) ?? id;
  });
  const keepsZones = leaving.every((id, index) => joining[index]?.zone === zoneOf.get(id));
  if (type === "replace" && keepsZones) return previousOwners;
  const { partitions, replicas } = parameters;
  const claimed = claim({ partitions, replicas, members, previousOwners, maxRepairRatio: MAX_REPAIR_RATIO });
  return claimed.map((index) => members[index]!.id);
}

/** A membership change requested by an administrator or the operator. */
export interface ChangeRequest {
  readonly type: "join" | "leave" | "replace";
  /** Nodes that are not members yet. Empty for a leave. */
  readonly joining: readonly Pick<RingMember, "id" | "zone">[];
  /**
   * Current members. Empty for a join. In a replace, each is replaced by the joining node at the same index.
   */
  readonly leaving: readonly NodeId[];
}

export type ChangeError = CoreError<
  | "change_in_progress"
  | "nothing_to_change"
  | "invalid_change_type"
  | "replacement_count_mismatch"
  | "duplicate_node"
  | "unknown_node"
  | "already_member"
  | "too_few_members"
  | "too_many_members"
>;

/**
 * The largest change that was tested: planning 500 joins takes about a second. Split larger
 * changes into several.
 */
export const MAX_CHANGED_NODES = 500;

/** Returns the first reason why the request cannot be planned on this ring, or undefined if it is valid. */
export function validateChange(
  ring: Pick<Ring, "members" | "change" | "parameters">,
  request: ChangeRequest,
): ChangeError | undefined {
  return checkRingIsStable(ring) ?? checkRequest(request) ?? checkMembers(ring, request);
}

function checkRingIsStable({ change }: Pick<Ring, "change">): ChangeError | undefined {
  if (change === null) return undefined;
  return coreError(
    "change_in_progress",
    `change ${change.changeId} (${change.type}) is in progress. Wait for it to finish or cancel it, ` +
      "then retry.",
  );
}

function checkRequest({ type, joining, leaving }: ChangeRequest): ChangeError | undefined {
  if (joining.length + leaving.length === 0)
    return coreError("nothing_to_change", `the ${type} request lists no nodes`);
  if (type === "join" && leaving.length > 0)
    return coreError(
      "invalid_change_type",
      `a join cannot remove nodes (${formatNames(leaving)}); use replace`,
    );
  if (type === "leave" && joining.length > 0) {
    const names = formatNames(joining.map(({ id }) => id));
    return coreError("invalid_change_type", `a leave cannot add nodes (${names}); use replace`);
  }
  if (type === "replace" && joining.length !== leaving.length) {
    const counts = `${leaving.length} leaving and ${joining.length} joining nodes`;
    return coreError(
      "replacement_count_mismatch",
      `a replace needs equal numbers of leaving and joining nodes, but got ${counts}. Use join or ` +
        "leave for the rest.",
    );
  }
  const duplicate = findDuplicate([...joining.map(({ id }) => id), ...leaving]);
  if (duplicate !== undefined) return coreError("duplicate_node", `${nodeName(duplicate)} is listed twice`);
  const changedCount = Math.max(joining.length, leaving.length);
  if (changedCount > MAX_CHANGED_NODES) {
    return coreError(
      "too_many_members",
      `a change can include at most ${MAX_CHANGED_NODES} nodes, but got ${changedCount}; split it into ` +
        "several changes",
    );
  }
  return undefined;
}

function checkMembers(
  { members, parameters: { replicas } }: Pick<Ring, "members" | "parameters">,
  { joining, leaving }: ChangeRequest,
): ChangeError | undefined {
  const ids = new Set(members.map(({ id }) => id));
  const known = joining.find(({ id }) => ids.has(id));
  if (known !== undefined) return coreError("already_member", `${nodeName(known.id)} is already a member`);
  const unknown = leaving.find((id) => !ids.has(id));
  if (unknown !== undefined)
    return coreError("unknown_node", `${nodeName(unknown)} is not a member of this ring`);
  const remaining = members.length - leaving.length;
  // Forgotten members may leave even if fewer than N members remain. They hold no replica, and their partitions may be
  // unable to reach a majority of owners until they have left.
  const removesReplicas = leaving.some((id) => !isForgotten({ members }, id));
  if (leaving.length > joining.length && remaining < replicas && removesReplicas) {
    return coreError(
      "too_few_members",
      `only ${remaining} members would remain for ${replicas} replicas of each key. Add nodes first, or use ` +
        "replace. Members that are gone for good can leave once `dynamokv ring forget` has given them up.",
    );
  }
  return undefined;
}

function formatNames(ids: readonly NodeId[]): string {
  return ids.map(nodeName).join(", ");
}

function findDuplicate(ids: readonly NodeId[]): NodeId | undefined {
  const seen = new Set<NodeId>();
  return ids.find((id) => seen.size === seen.add(id).size);
}

/**
 * A preview of what a planned change would move. It counts replicas as well as owners: a partition is stored
 * on the N nodes of its preference list, so changing the owner of one partition changes N lists.
 *
 * `minReplicasMoved` is a lower bound for any plan with the same number of replicas per node, because
 * whatever a node gains must come from other nodes.
 */
export interface ChangePreview {
  /** One entry per new replica, in partition order. */
  readonly transfers: readonly PlannedTransfer[];
  readonly minReplicasMoved: number;
  /** The partitions that change owner, and the lower bound for any plan with these loads. */
  readonly ownersMoved: number;
  readonly minOwnersMoved: number;
  /** Every member before or after the change, sorted by ID. */
  readonly nodes: readonly NodeShare[];
  /** Undefined if the partition sizes are unknown. */
  readonly bytesMoved: number | undefined;
}

export interface PlannedTransfer {
  readonly partition: number;
  /** The node whose replica is replaced, or undefined if the partition gains an additional replica. */
  readonly from: NodeId | undefined;
  readonly to: NodeId;
}

/** One node's share before and after the change; 0 while it is not a member. */
interface NodeShare {
  readonly id: NodeId;
  /** The partitions that the ring assigns to it. */
  readonly owned: { readonly before: number; readonly after: number };
  /** The partitions of which it stores a replica. */
  readonly replicas: { readonly before: number; readonly after: number };
}

/** `partitionBytes` has the size of one replica of each partition, where it was measured. */
export function previewChange(
  ring: Ring,
  { members, nextOwners }: Pick<ChangePlan, "members" | "nextOwners">,
  partitionBytes?: readonly number[],
): ChangePreview {
  const indexOf = new Map(members.map(({ id }, index) => [id, index]));
  const before = preferenceLists(ring);
  const after = preferenceLists({
    parameters: ring.parameters,
    members,
    owners: nextOwners.map((id) => indexOf.get(id)!),
  });
  const ownersBefore = ring.owners.map((owner) => ring.members[owner]!.id);
  const owned = { before: countById(ownersBefore), after: countById(nextOwners) };
  const replicas = { before: countById(listReplicas(before)), after: countById(listReplicas(after)) };
  const ids = [...new Set([...ring.members, ...members].map(({ id }) => id))].sort();
  const transfers = before.flatMap((list, partition) => findTransfers(list, after[partition]!));
  return {
    transfers,
    minReplicasMoved: totalGains(ids, replicas),
    ownersMoved: ownersBefore.filter((id, partition) => id !== nextOwners[partition]).length,
    minOwnersMoved: totalGains(ids, owned),
    nodes: ids.map((id) => ({ id, owned: shareOf(id, owned), replicas: shareOf(id, replicas) })),
    bytesMoved:
      partitionBytes === undefined
        ? undefined
        : transfers.reduce((sum, { partition }) => sum + (partitionBytes[partition] ?? 0), 0),
  };
}

function findTransfers(before: PreferenceList, after: PreferenceList): PlannedTransfer[] {
  const lost = before.owners.filter((id) => !after.owners.includes(id));
  const gained = after.owners.filter((id) => !before.owners.includes(id));
  return gained.map((to, index) => ({ partition: before.partition, from: lost[index], to }));
}

function listReplicas(lists: readonly PreferenceList[]): NodeId[] {
  return lists.flatMap(({ owners }) => owners);
}

interface Counts {
  readonly before: ReadonlyMap<NodeId, number>;
  readonly after: ReadonlyMap<NodeId, number>;
}

function countById(ids: readonly NodeId[]): Map<NodeId, number> {
  const counts = new Map<NodeId, number>();
  for (const id of ids) counts.set(id, (counts.get(id) ?? 0) + 1);
  return counts;
}

function shareOf(id: NodeId, { before, after }: Counts): NodeShare["owned"] {
  return { before: before.get(id) ?? 0, after: after.get(id) ?? 0 };
}

function totalGains(ids: readonly NodeId[], counts: Counts): number {
  return ids.reduce((sum, id) => {
    const { before, after } = shareOf(id, counts);
    return sum + Math.max(0, after - before);
  }, 0);
}
