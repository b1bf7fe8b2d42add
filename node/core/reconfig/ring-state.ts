import { type CoreError, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import {
  compareRings,
  departedOf,
  describeRing,
  FIRST_RING_VERSION,
  hasVotingMajority,
  isAdmitted,
  type RingWithDigest,
  type Ring,
  type RingMember,
  survivorsOf,
} from "../ring/ring.ts";
import { type AcceptorState, applyDecided } from "./paxos.ts";

/**
 * A node's persisted ring state and its legal transitions. A node starts with no ring. It accepts one
 * proposal for a first ring and never another, and it activates that ring once it knows that every member has
 * accepted it.
 *
 * These functions are pure. ring-manager.ts persists a new state before any other node can observe it.
 *
 * Invariant: from "proposed", a node moves only to that ring or a later one of the same cluster, and from
 * "serving" only to later ones. Two first rings with a common member therefore cannot both be accepted by all
 * their members.
 */

export type RingState = NoRing | ProposedRing | ServingRing;

interface RingStateBase {
  /** The ID of the ring store, generated when it was created (`RingMember` in ring/ring.ts). */
  readonly store: string;
}

export interface NoRing extends RingStateBase {
  readonly state: "none";
}

interface ProposedRing extends RingStateBase, RingWithDigest {
  readonly state: "proposed";
}

/** `store`, `ring` and `digest` mirror those of `acceptor`. A node that the ring does not list has left. */
export interface ServingRing extends RingStateBase, RingWithDigest {
  readonly state: "serving";
  readonly acceptor: AcceptorState;
}

export function serving(acceptor: AcceptorState): ServingRing {
  const { active, store } = acceptor;
  return { state: "serving", store, ...active, acceptor };
}

export type RingErrorCode =
  "invalid_request" | "ring_exists" | "proposal_conflict" | "storage_failed" | "busy";

export interface RingError extends CoreError<RingErrorCode> {
  /** The node that caused the error, if it is not the one reporting it. */
  readonly causedBy?: NodeId;
}

type ProposalDecision =
  | { readonly kind: "keep" }
  | { readonly kind: "save"; readonly next: ProposedRing | ServingRing }
  | RingError;

/**
 * Decides whether node `self`, in failure domain `zone`, accepts a first ring or a new generation (forget.ts). All
 * surviving members must accept such a ring before it is activated. Accepting the same proposal again is a no-op.
 *
 * A first ring may list a ring store other than this node's, if the node lost its disk after the proposer
 * queried it or after it accepted the ring. A later epoch then admits the new store.
 */
export function decideProposal(
  ringState: RingState,
  proposal: RingWithDigest,
  { self, zone }: { self: NodeId; zone: string },
): ProposalDecision {
  const { ring, digest } = proposal;
  const listed = findMember(ring, self);
  if (listed === undefined)
    return coreError(
      "invalid_request",
      `${nodeName(self)} is not among the listed members; add it, or send the request to one of them`,
    );
  if (ringState.state === "serving" && ring.generation > 0)
    return decideRecovery(ringState, proposal, listed);
  if (listed.zone !== zone) {
    const zones = `${JSON.stringify(zone)}, not ${JSON.stringify(listed.zone)}`;
    return coreError("invalid_request", `${nodeName(self)} is in zone ${zones}`);
  }
  if (compareRings(ring, FIRST_RING_VERSION) !== 0 || ring.change !== null) {
    return coreError(
      "invalid_request",
      `a first ring must have epoch 1 and generation 0, but got ${describeRing(ring)}`,
    );
  }
  if (ringState.state !== "none" && ringState.digest === digest) return { kind: "keep" };
  if (ringState.state === "serving") {
    return coreError("ring_exists", `${nodeName(self)} already has ${describeRing(ringState.ring)}`);
  }
  if (ringState.state === "proposed")
    return coreError("proposal_conflict", conflictMessage(self, ringState.ring));
  return { kind: "save", next: { state: "proposed", store: ringState.store, ring, digest } };
}

/**
 * An accepted generation can be superseded by a higher one, because its proposer may be gone.
 * If the earlier ring was activated somewhere after all, it is fenced like any older generation.
 */
function decideRecovery(
  ringState: ServingRing,
  proposal: RingWithDigest,
  listed: RingMember,
): ProposalDecision {
  const { ring, digest } = proposal;
  const { store, recovery } = ringState.acceptor;
  const self = listed.id;
  if (ringState.digest === digest || recovery?.digest === digest) return { kind: "keep" };
  if (ringState.ring.clusterId !== ring.clusterId || !sameParameters(ring, ringState.ring))
    return coreError(
      "invalid_request",
      `${describeRing(ring)} is not a valid successor of the ring on ${nodeName(self)}`,
    );
  if (ring.generation <= ringState.ring.generation || ring.epoch <= ringState.ring.epoch) {
    return coreError(
      "ring_exists",
      `${nodeName(self)} already has ${describeRing(ringState.ring)}. Send the request to that node.`,
    );
  }
  if (listed.ringStore !== store)
    return coreError(
      "invalid_request",
      `the ring store of ${nodeName(self)} differs from the one listed. Retry in a few seconds.`,
    );
  if (recovery !== undefined && recovery.ring.generation >= ring.generation)
    return coreError(
      "proposal_conflict",
      `${nodeName(self)} has already accepted ${describeRing(recovery.ring)}`,
    );
  // A majority could decide another successor at the same time, which the new generation would undo.
  if (ring.epoch === ringState.ring.epoch + 1 && hasVotingMajority(ringState.ring, survivorsOf(ring)))
    return coreError("invalid_request", "a majority of the voters survives, so no new generation is needed");
  return { kind: "save", next: serving({ ...ringState.acceptor, recovery: { ring, digest } }) };
}

/** Describes both remedies, because only an administrator knows whether the other proposal was a mistake. */
export function conflictMessage(node: NodeId, accepted: Ring): string {
  const members = accepted.members.map(({ id }) => nodeName(id)).join(", ");
  return (
    `${nodeName(node)} has accepted a different first ring, for cluster ${accepted.clusterId} with ` +
    `members ${members}. Repeat that request to complete it. If it was a mistake and no node has ` +
    "activated that ring, stop those nodes, remove their ring.json and start them again."
  );
}

export type ActivationDecision =
  | { readonly kind: "install"; readonly next: ServingRing }
  | { readonly kind: "same" | "older" | "not_member" }
  | { readonly kind: "other_cluster" | "conflict"; readonly ours: RingWithDigest };

/**
 * Decides what a node does with a ring that is ready for activation: one that Paxos has decided, that is
 * active on a peer, or that a peer reports as accepted by all its members.
 */
export function decideActivation(
  ringState: RingState,
  candidate: RingWithDigest,
  self: NodeId,
): ActivationDecision {
  const { ring, digest } = candidate;
  if (ringState.state !== "none") {
    if (ringState.ring.clusterId !== ring.clusterId) return { kind: "other_cluster", ours: ringState };
    const order = compareRings(ring, ringState.ring);
    const isFork = ringState.digest !== digest && (order === 0 || !sameParameters(ring, ringState.ring));
    if (isFork) return { kind: "conflict", ours: ringState };
    if (order < 0) return { kind: "older" };
  }
  if (ringState.state === "serving") {
    const next = applyDecided(ringState.acceptor, candidate);
    return next === undefined ? { kind: "same" } : { kind: "install", next: serving(next) };
  }
  // A departed node that has lost its ring store also takes the ring. Otherwise it would never hand off its
  // data and hints.
  if (findMember(ring, self) === undefined && !departedOf(ring).includes(self)) return { kind: "not_member" };
  const active = { ring, digest };
  const next = serving({ active, store: ringState.store, promised: undefined, accepted: undefined });
  return { kind: "install", next };
}

/** Returns the error for a ring that was not activated, or undefined if it was merely not new. */
export function toActivationError(
  decision: Exclude<ActivationDecision, { kind: "install" }>,
  candidate: Ring,
  { self, from }: { self: NodeId; from: NodeId },
): RingError | undefined {
  switch (decision.kind) {
    case "same":
    case "older":
      return undefined;
    case "not_member":
      return coreError("invalid_request", `${nodeName(self)} is not a member of ${describeRing(candidate)}`);
    case "other_cluster": {
      const ours = describeRing(decision.ours.ring);
      return coreError(
        "ring_exists",
        `${nodeName(self)} belongs to ${ours}, not to ${describeRing(candidate)}`,
      );
    }
    case "conflict": {
      const ours = describeRing(decision.ours.ring);
      return coreError(
        "ring_exists",
        `ring conflict: ${nodeName(self)} and ${nodeName(from)} have different versions of ${ours}`,
      );
    }
  }
}

/**
 * Whether the next ring reveals that this node has lost its ring store, and possibly more, by listing the node with a
 * different store. False for a node that was a member before, because it already knows.
 */
export function showsLoss(ringState: RingState, { ring }: RingWithDigest, self: NodeId): boolean {
  if (ringState.state === "serving" && findMember(ringState.ring, self) !== undefined) return false;
  return findMember(ring, self) !== undefined && !isAdmitted(ring, self, ringState.store);
}

function findMember({ members }: Ring, id: NodeId): RingMember | undefined {
  return members.find((member) => member.id === id);
}

export function sameParameters(a: Pick<Ring, "parameters">, b: Pick<Ring, "parameters">): boolean {
  const [mine, theirs] = [a.parameters, b.parameters];
  return mine.partitions === theirs.partitions && mine.replicas === theirs.replicas;
}
