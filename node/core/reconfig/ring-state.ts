import { type CoreError, refuse } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import { claim } from "../ring/claim.ts";
import { checkRing, RingInvalid } from "../ring/document.ts";
import {
  compareRings,
  departedOf,
  departing,
  describe,
  FORMED,
  isAdmitted,
  type NumberedRing,
  type Ring,
  ringAt,
  type RingMember,
  votersOf,
} from "../ring/ring.ts";
import { type Ballots, serveDecided } from "./paxos.ts";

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

interface Kept {
  /** The ID of the ring store, generated when it was created (`RingMember` in ring/ring.ts). */
  readonly store: string;
}

export interface NoRing extends Kept {
  readonly state: "none";
}

interface ProposedRing extends Kept, NumberedRing {
  readonly state: "proposed";
}

/** `store`, `ring` and `digest` mirror those of `acceptor`. A node that the ring does not list has left. */
export interface ServingRing extends Kept, NumberedRing {
  readonly state: "serving";
  readonly ballots: Ballots;
}

export function serving(ballots: Ballots): ServingRing {
  const { served, store } = ballots;
  return { state: "serving", store, ...served, ballots };
}

export type RefusalCode = "invalid_request" | "ring_exists" | "proposal_conflict" | "storage_failed" | "busy";

export interface RingRefusal extends CoreError<RefusalCode> {
  /** The node that caused the error, if it is not the one reporting it. */
  readonly because?: NodeId;
}

type ProposalDecision =
  | { readonly kind: "keep" }
  | { readonly kind: "save"; readonly next: ProposedRing | ServingRing }
  | RingRefusal;

/**
 * Decides whether node `self`, in failure domain `zone`, accepts a first or force-recovered ring. All members
 * must accept such a ring before it is activated. Accepting the same proposal again is a no-op.
 *
 * A first ring may list a ring store other than this node's, if the node lost its disk after the proposer
 * queried it or after it accepted the ring. A later epoch then admits the new store.
 */
export function decideProposal(
  kept: RingState,
  proposal: NumberedRing,
  { self, zone }: { self: NodeId; zone: string },
): ProposalDecision {
  const { ring, digest } = proposal;
  const listed = memberOf(ring, self);
  if (listed === undefined)
    return refuse(
      "invalid_request",
      `${nodeName(self)} is not among the members: add it, or ask one of them`,
    );
  if (kept.state === "serving" && ring.generation > 0) return decideRecovery(kept, proposal, listed);
  if (listed.zone !== zone) {
    const zones = `${JSON.stringify(zone)}, not ${JSON.stringify(listed.zone)}`;
    return refuse("invalid_request", `${nodeName(self)} is in zone ${zones}`);
  }
  if (compareRings(ring, FORMED) !== 0 || ring.change !== null) {
    return refuse("invalid_request", `a first ring has epoch 1 and generation 0, not ${describe(ring)}`);
  }
  if (kept.state !== "none" && kept.digest === digest) return { kind: "keep" };
  if (kept.state === "serving") {
    return refuse("ring_exists", `${nodeName(self)} already serves ${describe(kept.ring)}`);
  }
  if (kept.state === "proposed") return refuse("proposal_conflict", conflictMessage(self, kept.ring));
  return { kind: "save", next: { state: "proposed", store: kept.store, ring, digest } };
}

/**
 * An accepted recovery can be superseded by one with a higher generation, because its proposer may be gone.
 * If the earlier ring was activated somewhere after all, it is fenced like any older generation.
 */
function decideRecovery(kept: ServingRing, proposal: NumberedRing, listed: RingMember): ProposalDecision {
  const { ring, digest } = proposal;
  const { store, recovery } = kept.ballots;
  const self = listed.id;
  if (kept.digest === digest || recovery?.digest === digest) return { kind: "keep" };
  if (kept.ring.clusterId !== ring.clusterId || !sameParameters(ring, kept.ring) || ring.change !== null)
    return refuse("invalid_request", `${describe(ring)} does not continue the ring of ${nodeName(self)}`);
  if (ring.generation <= kept.ring.generation || ring.epoch <= kept.ring.epoch) {
    return refuse(
      "ring_exists",
      `${nodeName(self)} already serves ${describe(kept.ring)}. Send the recovery to this node.`,
    );
  }
  if (listed.ringStore !== store)
    return refuse(
      "invalid_request",
      `${nodeName(self)} has another ring store than the one listed. Retry in a few seconds.`,
    );
  if (recovery !== undefined && recovery.ring.generation >= ring.generation)
    return refuse("proposal_conflict", `${nodeName(self)} has already accepted ${describe(recovery.ring)}`);
  if (ring.epoch === kept.ring.epoch + 1) {
    const possible = recoveredRing(kept.ring, ring.members);
    if (possible.kind === "failed") return refuse("invalid_request", possible.message);
  }
  return { kind: "save", next: serving({ ...kept.ballots, recovery: { ring, digest } }) };
}

/** Describes both ways out, because only an administrator knows whether the other proposal was a mistake. */
export function conflictMessage(node: NodeId, accepted: Ring): string {
  const members = accepted.members.map(({ id }) => nodeName(id)).join(", ");
  return (
    `${nodeName(node)} has accepted another first ring, for cluster ${accepted.clusterId} with ${members}. ` +
    `Repeat that request to complete it. If it was a mistake and no node serves that ring, stop these nodes, ` +
    `remove their ring.json and start them again.`
  );
}

export type ServingDecision =
  | { readonly kind: "install"; readonly next: ServingRing }
  | { readonly kind: "same" | "older" | "not_member" }
  | { readonly kind: "other_cluster" | "conflict"; readonly ours: NumberedRing };

/**
 * Decides what a node does with a ring that is ready for activation: one that Paxos has decided, that is
 * active on a peer, or that a peer reports as accepted by all its members.
 */
export function decideServing(kept: RingState, theirs: NumberedRing, self: NodeId): ServingDecision {
  const { ring, digest } = theirs;
  if (kept.state !== "none") {
    if (kept.ring.clusterId !== ring.clusterId) return { kind: "other_cluster", ours: kept };
    const order = compareRings(ring, kept.ring);
    const isFork = kept.digest !== digest && (order === 0 || !sameParameters(ring, kept.ring));
    if (isFork) return { kind: "conflict", ours: kept };
    if (order < 0) return { kind: "older" };
  }
  if (kept.state === "serving") {
    const next = serveDecided(kept.ballots, theirs);
    return next === undefined ? { kind: "same" } : { kind: "install", next: serving(next) };
  }
  // A departed node that has lost its ring store also takes the ring. Otherwise it would never hand off its
  // data and hints.
  if (memberOf(ring, self) === undefined && !departedOf(ring).includes(self)) return { kind: "not_member" };
  const served = { ring, digest };
  const next = serving({ served, store: kept.store, promised: undefined, accepted: undefined });
  return { kind: "install", next };
}

/** Returns the error for a ring that was not activated, or undefined if it was merely not new. */
export function refusalToServe(
  decision: Exclude<ServingDecision, { kind: "install" }>,
  theirs: Ring,
  { self, from }: { self: NodeId; from: NodeId },
): RingRefusal | undefined {
  switch (decision.kind) {
    case "same":
    case "older":
      return undefined;
    case "not_member":
      return refuse("invalid_request", `${nodeName(self)} is not a member of ${describe(theirs)}`);
    case "other_cluster": {
      const ours = describe(decision.ours.ring);
      return refuse("ring_exists", `${nodeName(self)} belongs to ${ours}, not to ${describe(theirs)}`);
    }
    case "conflict": {
      const ours = describe(decision.ours.ring);
      return refuse(
        "ring_exists",
        `${nodeName(self)} and ${nodeName(from)} have different rings, both called ${ours}`,
      );
    }
  }
}

/**
 * Whether the next ring reveals that this node has lost its ring store, and possibly more, by listing the
 * node with a different store. A node that was already a member knows this already.
 */
export function showsLoss(kept: RingState, { ring }: NumberedRing, self: NodeId): boolean {
  if (kept.state === "serving" && memberOf(kept.ring, self) !== undefined) return false;
  return memberOf(ring, self) !== undefined && !isAdmitted(ring, self, kept.store);
}

function memberOf({ members }: Ring, id: NodeId): RingMember | undefined {
  return members.find((member) => member.id === id);
}

export function sameParameters(a: Pick<Ring, "parameters">, b: Pick<Ring, "parameters">): boolean {
  const [mine, theirs] = [a.parameters, b.parameters];
  return mine.partitions === theirs.partitions && mine.replicas === theirs.replicas;
}

/**
 * The ring with which a cluster continues after permanently losing a majority of its voters. No epoch can be
 * decided in that state, so an administrator names the survivors and they continue with a higher generation,
 * which fences every epoch of the old one on every node. Any change in progress is dropped, and the data that
 * it had moved becomes misplaced.
 *
 * This is safe only if the administrator is right. A supposedly lost node that is still running keeps serving
 * the old generation until it contacts the new one.
 *
 * Recovery is therefore rejected while the survivors can still decide an epoch. Only survivors with their
 * listed ring store count toward that majority: if most voters have lost their stores, no epoch can admit the
 * new ones, and the remaining nodes must recover this way too.
 */
type RecoveryResult =
  | { readonly kind: "recovered"; readonly ring: Ring }
  | CoreError<"majority_survives" | "unknown_node" | "invalid_document">;

export interface Survivor {
  readonly id: NodeId;
  /** The ring store ID that the survivor reports (`RingMember` in ring/ring.ts). */
  readonly ringStore: string;
}

export function recoveredRing(ring: Ring, survivors: readonly Survivor[]): RecoveryResult {
  const stores = new Map(survivors.map(({ id, ringStore }) => [id, ringStore]));
  const unknown = survivors.find(({ id }) => !ring.members.some((listed) => listed.id === id));
  if (unknown !== undefined) {
    return refuse("unknown_node", `${nodeName(unknown.id)} is not a member of this ring`);
  }
  const voters = votersOf(ring);
  const surviving = voters.filter(({ id }) => {
    const store = stores.get(id);
    return store !== undefined && isAdmitted(ring, id, store);
  }).length;
  if (surviving > voters.length / 2) {
    const message = `${surviving} of ${voters.length} voters survive, and these can still decide. Use leave or replace.`;
    return refuse("majority_survives", message);
  }
  const epoch = ring.epoch + 1;
  const members = ring.members
    .filter(({ id }) => stores.has(id))
    .map((member) => ({ ...member, state: "active", ringStore: stores.get(member.id)! }) as const);
  try {
    const generation = ring.generation + 1;
    const owners = members.length === 0 ? [] : survivorsOwn(ring, members);
    const recovered = { ...ring, generation, epoch, members, owners, change: null, minAcceptedEpoch: epoch };
    const lost = ring.members.map(({ id }) => id);
    return { kind: "recovered", ring: checkRing(departing(recovered, lost)) };
  } catch (error) {
    if (!(error instanceof RingInvalid)) throw error;
    return refuse("invalid_document", error.message);
  }
}

/** Starts the claim from the owners that were serving reads, because they have the most data. */
function survivorsOwn(ring: Ring, members: Ring["members"]): number[] {
  const { members: readMembers, owners } = ringAt(
    ring,
    ring.change?.phase === "flipped" ? "after" : "before",
  );
  const { partitions, replicas } = ring.parameters;
  const previousOwners = owners.map((owner) => readMembers[owner]!.id);
  return claim({ partitions, replicas, members, previousOwners });
}
