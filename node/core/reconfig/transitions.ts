import { type CoreError, invariant, refuse } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import { checkRing, ringBytes, RingInvalid } from "../ring/document.ts";
import { preferenceLists } from "../ring/preference-list.ts";
import {
  allowedSettings,
  type BucketSettings,
  departedOf,
  departing,
  type Ring,
  ringAt,
  type RingChange,
  type RingMember,
} from "../ring/ring.ts";
import { refusalOf } from "./plan.ts";

/**
 * Makes the next epoch from the one before. Each step makes the whole next document, and the members then
 * decide on it (paxos.ts). A member accepts a document only if a step leads to it. So no proposer can
 * bring in anything else.
 *
 *     settled ──begin──▶ transfer ──flip──▶ flipped ──end──▶ settled
 *                           └─────cancel─────▶ settled
 *
 * After an end or a cancel, nodes that are no longer members are departed until they are released
 * (ring/ring.ts).
 *
 * transitions.ts says whether a step is due, for example whether all data has moved. The documents do not
 * show that.
 */
export type Step =
  | ({ readonly kind: "begin" } & Beginning)
  | { readonly kind: "flip" | "end" | "cancel"; readonly changeId: string }
  /** Lists a member's new ring store, so that it votes again from the next epoch on. */
  | { readonly kind: "admit"; readonly node: NodeId; readonly ringStore: string }
  /** Removes a departed node from the ring: it keeps nothing, or was away for too long (ring/ring.ts). */
  | { readonly kind: "release"; readonly node: NodeId }
  /** Sets the whole list of bucket settings. Waits for the end of a change, so nobody has to undo both. */
  | { readonly kind: "configure"; readonly buckets: readonly BucketSettings[] };

export interface Beginning {
  readonly changeId: string;
  readonly type: RingChange["type"];
  readonly joining: readonly Pick<RingMember, "id" | "zone" | "ringStore">[];
  /** In a replace, in the order of `joining`. */
  readonly leaving: readonly NodeId[];
  /**
   * As planned (plan.ts). Given, not planned again: another release may plan differently, but must
   * agree on this.
   */
  readonly nextOwners: readonly NodeId[];
}

type StepResult = { readonly kind: "stepped"; readonly ring: Ring } | CoreError<StepRefusalCode>;

export type StepRefusalCode =
  | NonNullable<ReturnType<typeof refusalOf>>["code"]
  | "no_change"
  | "change_id_mismatch"
  | "invalid_phase"
  | "nothing_to_admit"
  | "nothing_to_release"
  | "nothing_to_configure"
  | "invalid_document";

export function takeStep(ring: Ring, step: Step): StepResult {
  switch (step.kind) {
    case "begin":
      return begin(ring, step);
    case "admit":
      return admit(ring, step);
    case "release":
      return release(ring, step.node);
    case "configure":
      return configure(ring, step.buckets);
    case "flip":
    case "end":
    case "cancel":
      return proceed(ring, step);
  }
}

/** The step that leads from one document to the other. Undefined if none does. Compares whole documents. */
export function stepBetween(ring: Ring, next: Ring): Step | undefined {
  const step = likelyStep(ring, next);
  const outcome = step === undefined ? undefined : takeStep(ring, step);
  return outcome?.kind === "stepped" && sameBytes(ringBytes(outcome.ring), ringBytes(next))
    ? step
    : undefined;
}

function begin(ring: Ring, { changeId, type, joining, leaving, nextOwners }: Beginning): StepResult {
  const refusal = refusalOf(ring, { type, joining, leaving });
  if (refusal !== undefined) return refusal;
  const gone = new Set(leaving);
  const members = [
    ...ring.members.map(
      (member) => ({ ...member, state: gone.has(member.id) ? "leaving" : "active" }) as const,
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
    // A node that is not a member gets −1. The check refuses that, and names the field.
    change: { changeId, type, phase: "transfer", nextOwners: nextOwners.map((id) => indexOf.get(id) ?? -1) },
    minAcceptedEpoch: epoch,
  };
  return checked(departing(next, []));
}

function proceed(
  ring: Ring,
  { kind, changeId }: { readonly kind: "flip" | "end" | "cancel"; readonly changeId: string },
): StepResult {
  const { change } = ring;
  const epoch = ring.epoch + 1;
  if (change === null)
    return refuse("no_change", `cannot ${kind} change ${changeId}: no change is under way`);
  if (change.changeId !== changeId)
    return refuse(
      "change_id_mismatch",
      `cannot ${kind} change ${changeId}: change ${change.changeId} is under way`,
    );
  switch (kind) {
    case "flip":
      if (change.phase !== "transfer") return refuse("invalid_phase", `change ${changeId} has already flipped`);
      return checked({ ...ring, epoch, change: { ...change, phase: "flipped" }, minAcceptedEpoch: epoch });
    case "end":
      if (change.phase !== "flipped")
        return refuse("invalid_phase", `change ${changeId} cannot end before it has flipped`);
      return checked(departing({ ...ringAt(ring, "after"), epoch }, idsOf(ring, "leaving")));
    case "cancel":
      if (change.phase !== "transfer") {
        return refuse(
          "invalid_phase",
          `change ${changeId} has flipped and can only go forward. Wait for its end, then ask for the reverse change.`,
        );
      }
      // A joining node may have copies already. Their keys may be deleted and forgotten before it is asked to
      // join again. So it is departed, like a node that has left.
      return checked(departing({ ...ringAt(ring, "before"), epoch }, idsOf(ring, "joining")));
  }
}

function admit(ring: Ring, { node, ringStore }: { node: NodeId; ringStore: string }): StepResult {
  const member = ring.members.find(({ id }) => id === node);
  if (member === undefined) return refuse("unknown_node", `${nodeName(node)} is not a member of this ring`);
  if (member.ringStore === ringStore)
    return refuse("nothing_to_admit", `ring store ${ringStore} of ${nodeName(node)} is already listed`);
  return checked({
    ...ring,
    epoch: ring.epoch + 1,
    members: ring.members.map((listed) => (listed === member ? { ...member, ringStore } : listed)),
  });
}

/**
 * Late messages of the released node are refused: it planned them by an earlier epoch than this ring accepts.
 */
function release(ring: Ring, node: NodeId): StepResult {
  const { departed = [], ...rest } = ring;
  if (ring.change !== null)
    return refuse(
      "change_in_progress",
      `change ${ring.change.changeId} is under way: ${nodeName(node)} is released after it`,
    );
  if (!departed.includes(node))
    return refuse("nothing_to_release", `${nodeName(node)} is not listed as departed`);
  const epoch = ring.epoch + 1;
  const left = departed.filter((id) => id !== node);
  return checked(departing({ ...rest, epoch, minAcceptedEpoch: epoch }, left));
}

/** Requests by earlier epochs go on: what they write has the settings of the moment when they began. */
function configure(ring: Ring, asked: readonly BucketSettings[]): StepResult {
  const buckets = asked.map(allowedSettings);
  const { buckets: _, ...rest } = ring;
  if (ring.change !== null)
    return refuse(
      "change_in_progress",
      `change ${ring.change.changeId} is under way: set buckets after its end, or cancel it`,
    );
  const next = buckets.length === 0 ? rest : { ...rest, buckets };
  if (sameBytes(ringBytes(next), ringBytes(ring)))
    return refuse("nothing_to_configure", "the ring has these bucket settings already");
  return checked({ ...next, epoch: ring.epoch + 1 });
}

function idsOf({ members }: Ring, state: RingMember["state"]): NodeId[] {
  return members.filter((member) => member.state === state).map(({ id }) => id);
}

/** An inconsistent document is a refusal, not a broken invariant: the request for it came from outside. */
function checked(ring: Ring): StepResult {
  try {
    return { kind: "stepped", ring: checkRing(ring) };
  } catch (error) {
    if (!(error instanceof RingInvalid)) throw error;
    return refuse("invalid_document", error.message);
  }
}

function likelyStep(ring: Ring, next: Ring): Step | undefined {
  const { change } = ring;
  if (change === null && next.change !== null) return beginningOf(next, next.change);
  if (change !== null && next.change === null)
    return { kind: change.phase === "flipped" ? "end" : "cancel", changeId: change.changeId };
  if (change !== null && next.change?.phase !== change.phase)
    return { kind: "flip", changeId: change.changeId };
  const released = departedOf(ring).find((id) => !departedOf(next).includes(id));
  if (released !== undefined) return { kind: "release", node: released };
  const listed = new Map(ring.members.map(({ id, ringStore }) => [id, ringStore]));
  const admitted = next.members.find(({ id, ringStore }) => listed.get(id) !== ringStore);
  if (admitted !== undefined) return { kind: "admit", node: admitted.id, ringStore: admitted.ringStore };
  return { kind: "configure", buckets: next.buckets ?? [] };
}

function beginningOf({ members }: Ring, change: RingChange): Step {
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
 * Decides when the next step of a change is due, from the reports of its nodes.
 *
 * Take a partition with N previous owners. Once N−W+1 of them refuse writes of the epoch before, no such
 * write can still get W acknowledgements. Each write that did get them has a copy on at least one of these
 * owners. So a new owner has everything once it has compared with all of them, after they began to refuse.
 *
 * A request may have a smaller `w` or `r` than the defaults given here. Its copies are kept, but a read may
 * miss them.
 */
export interface PartitionMove {
  readonly partition: number;
  readonly before: readonly NodeId[];
  readonly after: readonly NodeId[];
  /** The nodes that are only in `after`. */
  readonly gaining: readonly NodeId[];
}

/** Partitions whose owners the current change replaces, in order. Empty without a change. */
export function movesOf(ring: Ring): PartitionMove[] {
  if (ring.change === null) return [];
  const after = preferenceLists(ringAt(ring, "after"));
  return preferenceLists(ringAt(ring, "before")).flatMap(({ partition, owners: before }) => {
    const next = after[partition]!.owners;
    const gaining = next.filter((id) => !before.includes(id));
    const isMoved = gaining.length > 0 || next.length < before.length;
    return isMoved ? [{ partition, before, after: next, gaining }] : [];
  });
}

/** One thing for which the next step of a change waits. */
export interface Blocker {
  readonly partition: number;
  /**
   * The new owner that must compare more. Undefined if it is the previous owners that must store the epoch.
   */
  readonly node: NodeId | undefined;
  readonly has: number;
  readonly needs: number;
}

/** How many owners are needed so that every quorum contains at least one of them. */
export function barrierOf({ owners, quorum }: { owners: number; quorum: number }): number {
  invariant(owners > 0 && quorum > 0, `no barrier of ${owners} owners and a quorum of ${quorum}`);
  return Math.max(1, owners - quorum + 1);
}

/**
 * The previous owners with which a new owner may compare now. They have stored the begin of the change, or a
 * later epoch. Undefined while they are too few: a comparison would prove nothing yet.
 */
export function transferSources(
  { before }: Pick<PartitionMove, "before">,
  { w, isFencing }: { w: number; isFencing: (node: NodeId) => boolean },
): readonly NodeId[] | undefined {
  const fencing = before.filter(isFencing);
  return fencing.length >= barrierOf({ owners: before.length, quorum: w }) ? fencing : undefined;
}

/**
 * What the flip waits for. If that is nothing, it is due.
 *
 * `comparedWith` returns the previous owners to which a new owner has become equal. A comparison counts only
 * if `transferSources` had named that owner before. It also counts only for the store that the new owner has
 * now: a node that lost its data starts again.
 */
export function flipBlockers(
  moves: readonly PartitionMove[],
  { w, comparedWith }: { w: number; comparedWith: (move: PartitionMove, node: NodeId) => readonly NodeId[] },
): Blocker[] {
  return moves.flatMap((move) => {
    const needs = barrierOf({ owners: move.before.length, quorum: w });
    return move.gaining.flatMap((node) => {
      const has = new Set(comparedWith(move, node).filter((id) => move.before.includes(id))).size;
      return has >= needs ? [] : [{ partition: move.partition, node, has, needs }];
    });
  });
}

/**
 * What the end waits for. If that is nothing, it is due.
 *
 * Writes still go to the previous owners, until enough of them have stored the flip. Then no read by the
 * epoch before can get R answers from them.
 */
export function endBlockers(
  moves: readonly PartitionMove[],
  { r, isFencing }: { r: number; isFencing: (node: NodeId) => boolean },
): Blocker[] {
  return moves.flatMap(({ partition, before }) => {
    const needs = barrierOf({ owners: before.length, quorum: r });
    const has = before.filter(isFencing).length;
    return has >= needs ? [] : [{ partition, node: undefined, has, needs }];
  });
}

/** Progress of a change in copies: one for each partition of each new owner. */
interface CopiesMoved {
  readonly moved: number;
  readonly total: number;
  /** The same for each node that gets copies, ascending by id. */
  readonly nodes: readonly { readonly id: NodeId; readonly moved: number; readonly total: number }[];
}

/**
 * @param blockers what the next step waits for. After the flip every copy is complete, and the end waits for
 *   something else
 */
export function copiesMoved(ring: Ring, blockers: readonly Blocker[]): CopiesMoved {
  const totals = new Map<NodeId, number>();
  for (const { gaining } of movesOf(ring))
    for (const id of gaining) totals.set(id, (totals.get(id) ?? 0) + 1);
  const isFlipped = ring.change?.phase === "flipped";
  const lacking = (id: NodeId): number => (isFlipped ? 0 : blockers.filter(({ node }) => node === id).length);
  const nodes = [...totals]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([id, total]) => ({ id, moved: total - lacking(id), total }));
  const sum = (of: (node: (typeof nodes)[number]) => number): number =>
    nodes.reduce((all, node) => all + of(node), 0);
  return { moved: sum(({ moved }) => moved), total: sum(({ total }) => total), nodes };
}
