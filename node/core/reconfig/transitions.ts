import { type CoreError, invariant, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import { checkRing, encodeRing, RingInvalid } from "../ring/document.ts";
import { preferenceLists } from "../ring/preference-list.ts";
import {
  type BucketSettings,
  type DataLoss,
  departedOf,
  isEvicted,
  isForgotten,
  mergeLosses,
  type Ring,
  ringAt,
  type RingChange,
  type RingMember,
  survivorsOf,
  withDeparted,
} from "../ring/ring.ts";
import { validateChange } from "./plan.ts";

/**
 * The ring's state machine. Each step derives the complete next document from the current one, and the
 * members then decide on it (paxos.ts). A member accepts a document only if a valid step leads to it, so a
 * proposer cannot introduce anything else.
 *
 *     stable ──begin──▶ transfer ──cutover──▶ cutover ──end──▶ stable
 *                          └──────cancel──────▶ stable
 *
 * After an end or a cancel, nodes that are no longer members stay listed as departed until they are released
 * (ring/ring.ts). Forgotten members do not, because they have nothing to hand off.
 *
 * The documents do not show whether a step is due, for example whether all data has moved. `cutoverBlockers`
 * and `endBlockers` determine that from the nodes' reports.
 */

export type Step =
  | ({ readonly kind: "begin" } & BeginStep)
  | { readonly kind: "cutover" | "end" | "cancel"; readonly changeId: string }
  /** Lists a member's new ring store, so that it can vote again from the next epoch on. */
  | { readonly kind: "admit"; readonly node: NodeId; readonly ringStore: string }
  /** Removes a departed node that has no data left or has been down for too long (ring/ring.ts). */
  | { readonly kind: "release"; readonly node: NodeId }
  /** Forgets members and departed nodes (forget.ts). `loss` replaces the ring's `loss`. */
  | { readonly kind: "forget"; readonly nodes: readonly NodeId[]; readonly loss: DataLoss | undefined }
  /** Adds to the ring's `loss`. */
  | { readonly kind: "report"; readonly loss: DataLoss | undefined }
  /** Removes the ring's `loss`. */
  | { readonly kind: "acknowledge" }
  /** Replaces all bucket settings. Not allowed during a change, so that a cancel never has to undo both. */
  | { readonly kind: "configure"; readonly buckets: readonly BucketSettings[] };

export interface BeginStep {
  readonly changeId: string;
  readonly type: RingChange["type"];
  readonly joining: readonly Pick<RingMember, "id" | "zone" | "ringStore">[];
  /** In a replace, in the same order as `joining`. */
  readonly leaving: readonly NodeId[];
  /**
   * The planned owners (plan.ts). They are passed in rather than recomputed, because a different release may
   * plan differently but must still agree on the document.
   */
  readonly nextOwners: readonly NodeId[];
}

type StepResult = { readonly kind: "stepped"; readonly ring: Ring } | CoreError<StepErrorCode>;

export type StepErrorCode =
  | NonNullable<ReturnType<typeof validateChange>>["code"]
  | "forgotten_members"
  | "no_change"
  | "change_id_mismatch"
  | "invalid_phase"
  | "nothing_to_admit"
  | "nothing_to_release"
  | "nothing_to_configure"
  | "nothing_to_acknowledge"
  | "invalid_document";

export function applyStep(ring: Ring, step: Step): StepResult {
  switch (step.kind) {
    case "begin":
      return begin(ring, step);
    case "admit":
      return admit(ring, step);
    case "release":
      return release(ring, step.node);
    case "forget":
      return forget(ring, step);
    case "report":
      return reportLoss(ring, step.loss);
    case "acknowledge":
      return acknowledge(ring);
    case "configure":
      return configure(ring, step.buckets);
    case "cutover":
    case "end":
    case "cancel":
      return advanceChange(ring, step);
  }
}

/** Returns the step that leads from one document to the other, if any, by comparing entire documents. */
export function stepBetween(ring: Ring, next: Ring): Step | undefined {
  const listed = [...ring.members.map(({ id }) => id), ...departedOf(ring)];
  const nodes = listed.filter((id) => !isForgotten(ring, id) && isEvicted(next, id));
  const candidates: Step[] = [
    inferStep(ring, next),
    { kind: "forget", nodes, loss: next.loss },
    { kind: "report", loss: next.loss },
    { kind: "acknowledge" },
  ];
  return candidates.find((step) => {
    const result = applyStep(ring, step);
    return result.kind === "stepped" && sameBytes(encodeRing(result.ring), encodeRing(next));
  });
}

function begin(ring: Ring, { changeId, type, joining, leaving, nextOwners }: BeginStep): StepResult {
  const error = validateChange(ring, { type, joining, leaving });
  if (error !== undefined) return error;
  const leavingIds = new Set(leaving);
  const members = [
    ...ring.members.map(
      (member) => ({ ...member, state: leavingIds.has(member.id) ? "leaving" : "active" }) as const,
    ),
    ...joining.map(({ id, zone, ringStore }) => ({ id, zone, state: "joining", ringStore }) as const),
  ].sort((a, b) => (a.id < b.id ? -1 : 1));
  const indexOf = new Map(members.map(({ id }, index) => [id, index]));
  const epoch = ring.epoch + 1;
  const next: Ring = {
    ...ring,
    epoch,
    members,
    owners: ring.owners.map((owner) => indexOf.get(ring.members[owner]!.id)!),
    // A non-member gets −1, which validation rejects with an error that names the field.
    change: { changeId, type, phase: "transfer", nextOwners: nextOwners.map((id) => indexOf.get(id) ?? -1) },
    minAcceptedEpoch: epoch,
  };
  const result = validateStep(withDeparted(next, []));
  return result.kind === "failed" ? result : (checkForgottenGainNothing(result.ring) ?? result);
}

/**
 * Rejects a change that moves a replica to a forgotten member. That replica would be lost, because the previous owner's
 * copy would no longer be read.
 */
function checkForgottenGainNothing(ring: Ring): CoreError<"forgotten_members"> | undefined {
  if (!movesToForgotten(ring)) return undefined;
  const forgotten = ring.members.filter((member) => member.forgotten).map(({ id }) => id);
  return coreError(
    "forgotten_members",
    "this change would move replicas to forgotten members. Remove all of them first, with " +
      `\`dynamokv ring leave ${forgotten.join(" ")}\`.`,
  );
}

function movesToForgotten(ring: Ring): boolean {
  return (
    ring.members.some(({ forgotten }) => forgotten) &&
    computeMoves(ring).some(({ before, after }) =>
      after.some((id) => isForgotten(ring, id) && !before.includes(id)),
    )
  );
}

function advanceChange(
  ring: Ring,
  { kind, changeId }: { readonly kind: "cutover" | "end" | "cancel"; readonly changeId: string },
): StepResult {
  const { change } = ring;
  const epoch = ring.epoch + 1;
  if (change === null)
    return coreError("no_change", `cannot ${kind} change ${changeId}: no change is in progress`);
  if (change.changeId !== changeId)
    return coreError(
      "change_id_mismatch",
      `cannot ${kind} change ${changeId}: change ${change.changeId} is in progress`,
    );
  switch (kind) {
    case "cutover":
      if (change.phase !== "transfer")
        return coreError("invalid_phase", `change ${changeId} has already cut over`);
      return validateStep({
        ...ring,
        epoch,
        change: { ...change, phase: "cutover" },
        minAcceptedEpoch: epoch,
      });
    case "end":
      if (change.phase !== "cutover")
        return coreError("invalid_phase", `change ${changeId} cannot end before its cutover`);
      return validateStep(withDeparted({ ...ringAt(ring, "after"), epoch }, idsInState(ring, "leaving")));
    case "cancel":
      if (change.phase !== "transfer") {
        return coreError(
          "invalid_phase",
          `change ${changeId} has already cut over and cannot be canceled. Wait for it to finish, then ` +
            "submit the reverse change.",
        );
      }
      return validateStep(withoutChange({ ...ring, epoch }));
  }
}

/**
 * Reverts to the previous owners. Joining nodes are listed as departed, so that they take part in tombstone GC.
 * Otherwise a key that such a node has copied could be deleted and purged without it, and would be resurrected if the
 * node joined again.
 */
function withoutChange(ring: Ring): Ring {
  return withDeparted(ringAt(ring, "before"), idsInState(ring, "joining"));
}

/** Raises `minAcceptedEpoch`, so that delayed messages from the forgotten nodes are rejected. */
function forget(ring: Ring, { nodes, loss }: Extract<Step, { kind: "forget" }>): StepResult {
  if (nodes.length === 0) return coreError("nothing_to_change", "the request lists no nodes");
  const unknown = nodes.find((id) => isEvicted(ring, id));
  if (unknown !== undefined)
    return coreError("unknown_node", `${nodeName(unknown)} is neither a member nor a departed node`);
  const { departed = [], loss: _, ...rest } = ring;
  const epoch = ring.epoch + 1;
  const members = ring.members.map((member): RingMember =>
    nodes.includes(member.id) ? { ...member, forgotten: true } : member,
  );
  const next = withDeparted(
    { ...rest, epoch, minAcceptedEpoch: epoch, members, ...(loss && { loss }) },
    departed.filter((id) => !nodes.includes(id)),
  );
  return validateStep(mustCancel(next) ? withoutChange(next) : next);
}

/**
 * A change is canceled if it has not cut over and would move replicas to forgotten members, or if all survivors are
 * leaving. The latter is safe even after the cutover, because every write still goes to the previous owners too. If all
 * survivors are joining, the change must continue.
 */
function mustCancel(ring: Ring): boolean {
  const states = survivorsOf(ring).map(({ state }) => state);
  if (ring.change === null || states.every((state) => state === "joining")) return false;
  if (states.every((state) => state === "leaving")) return true;
  return ring.change.phase === "transfer" && movesToForgotten(ring);
}

function reportLoss(ring: Ring, found: DataLoss | undefined): StepResult {
  const loss = found && mergeLosses(ring.loss, found, found.declaredMs);
  if (loss === undefined || sameBytes(encodeRing({ ...ring, loss }), encodeRing(ring)))
    return coreError("nothing_to_change", "the ring already records this loss of data");
  return validateStep({ ...ring, loss, epoch: ring.epoch + 1 });
}

function acknowledge({ loss, ...ring }: Ring): StepResult {
  if (loss === undefined) return coreError("nothing_to_acknowledge", "the ring records no loss of data");
  // A restore of the lost keys needs both the report and owners for them.
  if (ring.members.some(({ forgotten }) => forgotten))
    return coreError(
      "forgotten_members",
      "replace or remove the forgotten members first, as `dynamokv doctor` says",
    );
  return validateStep({ ...ring, epoch: ring.epoch + 1 });
}

function admit(ring: Ring, { node, ringStore }: { node: NodeId; ringStore: string }): StepResult {
  const member = ring.members.find(({ id }) => id === node);
  if (member === undefined)
    return coreError("unknown_node", `${nodeName(node)} is not a member of this ring`);
  if (member.ringStore === ringStore)
    return coreError("nothing_to_admit", `ring store ${ringStore} of ${nodeName(node)} is already listed`);
  return validateStep({
    ...ring,
    epoch: ring.epoch + 1,
    members: ring.members.map((listed) => (listed === member ? { ...member, ringStore } : listed)),
  });
}

/** Raises `minAcceptedEpoch`, so that delayed messages from the released node are rejected. */
function release(ring: Ring, node: NodeId): StepResult {
  const { departed = [], ...rest } = ring;
  if (ring.change !== null)
    return coreError(
      "change_in_progress",
      `cannot release ${nodeName(node)} while change ${ring.change.changeId} is in progress`,
    );
  if (!departed.includes(node))
    return coreError("nothing_to_release", `${nodeName(node)} is not listed as departed`);
  const epoch = ring.epoch + 1;
  const remaining = departed.filter((id) => id !== node);
  return validateStep(withDeparted({ ...rest, epoch, minAcceptedEpoch: epoch }, remaining));
}

/** Requests from earlier epochs remain valid, and write with the settings in force when they started. */
function configure(ring: Ring, buckets: readonly BucketSettings[]): StepResult {
  const { buckets: _, ...rest } = ring;
  if (ring.change !== null)
    return coreError(
      "change_in_progress",
      `cannot update bucket settings while change ${ring.change.changeId} is in progress; wait for it ` +
        "to finish or cancel it",
    );
  const next = buckets.length === 0 ? rest : { ...rest, buckets };
  if (sameBytes(encodeRing(next), encodeRing(ring)))
    return coreError("nothing_to_configure", "the ring already has these bucket settings");
  return validateStep({ ...next, epoch: ring.epoch + 1 });
}

/** Omits forgotten members. */
function idsInState(ring: Ring, state: RingMember["state"]): NodeId[] {
  return survivorsOf(ring)
    .filter((member) => member.state === state)
    .map(({ id }) => id);
}

/**
 * An inconsistent document is an error rather than a broken invariant, because the request is external input.
 */
function validateStep(ring: Ring): StepResult {
  try {
    return { kind: "stepped", ring: checkRing(ring) };
  } catch (error) {
    if (!(error instanceof RingInvalid)) throw error;
    return coreError("invalid_document", error.message);
  }
}

function inferStep(ring: Ring, next: Ring): Step {
  const { change } = ring;
  if (change === null && next.change !== null) return inferBeginStep(next, next.change);
  if (change !== null && next.change === null)
    return { kind: change.phase === "cutover" ? "end" : "cancel", changeId: change.changeId };
  if (change !== null && next.change?.phase !== change.phase)
    return { kind: "cutover", changeId: change.changeId };
  const released = departedOf(ring).find((id) => !departedOf(next).includes(id));
  if (released !== undefined) return { kind: "release", node: released };
  const listed = new Map(ring.members.map(({ id, ringStore }) => [id, ringStore]));
  const admitted = next.members.find(({ id, ringStore }) => listed.get(id) !== ringStore);
  if (admitted !== undefined) return { kind: "admit", node: admitted.id, ringStore: admitted.ringStore };
  return { kind: "configure", buckets: next.buckets ?? [] };
}

function inferBeginStep({ members }: Ring, change: RingChange): Step {
  const { changeId, type } = change;
  return {
    kind: "begin",
    changeId,
    type,
    joining: members.filter(({ state }) => state === "joining"),
    leaving: members.filter(({ state }) => state === "leaving").map(({ id }) => id),
    nextOwners: change.nextOwners.map((owner) => members[owner]!.id),
  };
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

/**
 * A partition whose replica set changes.
 *
 * Why the cutover is safe: once N−W+1 of the partition's N previous owners reject writes from the earlier
 * epoch (they are *fencing*), no such write can collect W acks anymore, and every write that did is on at
 * least one of those owners. A new owner therefore has every acknowledged write once it has synced with all
 * of them after they started fencing.
 *
 * The argument uses the default R and W. A request with a smaller `w` or `r` loses no replicas, but a read
 * may miss its write.
 *
 * Forgotten owners never count toward those N−W+1. If fewer owners survive, the new owner syncs with all of them, and
 * so has every write that was not lost.
 */
export interface PartitionMove {
  readonly partition: number;
  readonly before: readonly NodeId[];
  readonly after: readonly NodeId[];
  /** The nodes in `before` that are not forgotten. */
  readonly sources: readonly NodeId[];
  /** The nodes that are only in `after`, and not forgotten. */
  readonly gaining: readonly NodeId[];
}

/** Returns the partitions whose owners the current change alters, in order. Empty if there is no change. */
export function computeMoves(ring: Ring): PartitionMove[] {
  if (ring.change === null) return [];
  const after = preferenceLists(ringAt(ring, "after"));
  return preferenceLists(ringAt(ring, "before")).flatMap(({ partition, owners: before }) => {
    const next = after[partition]!.owners;
    const added = next.filter((id) => !before.includes(id));
    if (added.length === 0 && next.length === before.length) return [];
    const survives = (id: NodeId): boolean => !isForgotten(ring, id);
    return [
      { partition, before, after: next, sources: before.filter(survives), gaining: added.filter(survives) },
    ];
  });
}

/** One unmet condition for the next step of a change. */
export interface Blocker {
  readonly partition: number;
  /**
   * The new owner that must sync with more sources, or undefined if previous owners must persist the epoch.
   */
  readonly node: NodeId | undefined;
  readonly actual: number;
  readonly required: number;
}

/** The number of owners needed to intersect every quorum. */
export function barrierSize({ owners, quorum }: { owners: number; quorum: number }): number {
  invariant(
    owners > 0 && quorum > 0,
    `cannot compute a barrier for ${owners} owners and a quorum of ${quorum}`,
  );
  return Math.max(1, owners - quorum + 1);
}

/** The number of sources that a move waits for: enough to intersect every quorum, or else all that survive. */
export function barrierOf(
  { before, sources }: Pick<PartitionMove, "before" | "sources">,
  quorum: number,
): number {
  return Math.min(sources.length, barrierSize({ owners: before.length, quorum }));
}

/**
 * Returns the previous owners that a new owner may sync with now: those that have persisted the epoch that
 * began the change, or a later one. Undefined while there are too few for a sync to prove anything.
 */
export function transferSources(
  move: Pick<PartitionMove, "before" | "sources">,
  { w, isFencing }: { w: number; isFencing: (node: NodeId) => boolean },
): readonly NodeId[] | undefined {
  const fencing = move.sources.filter(isFencing);
  return fencing.length >= barrierOf(move, w) ? fencing : undefined;
}

/**
 * Returns what the cutover is waiting for. It is due when the result is empty.
 *
 * `syncedWith` returns the previous owners that a new owner has synced with. A sync counts only if
 * `transferSources` had returned that owner beforehand, and only for the new owner's current store: a node
 * that loses its data starts over.
 */
export function cutoverBlockers(
  moves: readonly PartitionMove[],
  { w, syncedWith }: { w: number; syncedWith: (move: PartitionMove, node: NodeId) => readonly NodeId[] },
): Blocker[] {
  return moves.flatMap((move) => {
    const required = barrierOf(move, w);
    return move.gaining.flatMap((node) => {
      const actual = new Set(syncedWith(move, node).filter((id) => move.sources.includes(id))).size;
      return actual >= required ? [] : [{ partition: move.partition, node, actual, required }];
    });
  });
}

/**
 * Returns what the end of the change is waiting for. It is due when the result is empty.
 *
 * Writes keep going to the previous owners until enough of them have persisted the cutover epoch that no read
 * from an earlier epoch can collect R responses.
 */
export function endBlockers(
  moves: readonly PartitionMove[],
  { r, isFencing }: { r: number; isFencing: (node: NodeId) => boolean },
): Blocker[] {
  return moves.flatMap((move) => {
    const { partition, sources } = move;
    const required = barrierOf(move, r);
    const actual = sources.filter(isFencing).length;
    return actual >= required ? [] : [{ partition, node: undefined, actual, required }];
  });
}

/** The progress of a change in replicas, counting one per partition and new owner. */
interface ReplicasMoved {
  readonly moved: number;
  readonly total: number;
  /** The same per receiving node, sorted by ID. */
  readonly nodes: readonly { readonly id: NodeId; readonly moved: number; readonly total: number }[];
}

/**
 * @param blockers what the next step is waiting for. They are ignored after the cutover, when every replica
 * is complete.
 */
export function countReplicasMoved(ring: Ring, blockers: readonly Blocker[]): ReplicasMoved {
  const totals = new Map<NodeId, number>();
  for (const { gaining } of computeMoves(ring))
    for (const id of gaining) totals.set(id, (totals.get(id) ?? 0) + 1);
  const isCutover = ring.change?.phase === "cutover";
  const countMissing = (id: NodeId): number =>
    isCutover ? 0 : blockers.filter(({ node }) => node === id).length;
  const nodes = [...totals]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([id, total]) => ({ id, moved: total - countMissing(id), total }));
  const sum = (of: (node: (typeof nodes)[number]) => number): number =>
    nodes.reduce((all, node) => all + of(node), 0);
  return { moved: sum(({ moved }) => moved), total: sum(({ total }) => total), nodes };
}
