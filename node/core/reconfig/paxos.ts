import { type NodeId, nodeName } from "../node-id.ts";
import { compareRings, isAdmitted, type RingWithDigest, type RingVersion, votersOf } from "../ring/ring.ts";
import { stepBetween } from "./transitions.ts";

/**
 * Single-decree Paxos (Lamport, "Paxos Made Simple", 2001), with one instance per ring epoch. This module has
 * the acceptor and proposer state machines and does no I/O: ring-store.ts persists the acceptor state, and
 * epoch-proposer.ts sends the messages.
 */

/**
 * A Paxos proposal number. Ballots are totally ordered and unique to a node. A node never reuses one, because
 * it persists a ballot before sending it.
 */
export interface EpochBallot {
  /** Starts at 1. */
  readonly round: number;
  readonly node: NodeId;
}

/** Negative if `a` is lower. */
export function compareEpochBallots(a: EpochBallot, b: EpochBallot): number {
  return a.round - b.round || (a.node < b.node ? -1 : a.node > b.node ? 1 : 0);
}

/** Returns this node's ballot for the round after the highest one seen. */
function ballotAbove(highestSeen: EpochBallot | undefined, node: NodeId): EpochBallot {
  return { round: (highestSeen?.round ?? 0) + 1, node };
}

function higherBallot(a: EpochBallot | undefined, b: EpochBallot | undefined): EpochBallot | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return compareEpochBallots(a, b) < 0 ? b : a;
}

/**
 * The version and digest of the *base ring*, whose successor is being decided. It identifies the Paxos
 * instance, so a vote applies only to the epoch after exactly that document.
 */
type BaseRing = RingVersion & { readonly digest: string };

export type PaxosMessage = PaxosRequest | PaxosResponse;

export type PaxosRequest =
  | { readonly kind: "prepare"; readonly base: BaseRing; readonly ballot: EpochBallot }
  | {
      readonly kind: "accept";
      readonly base: BaseRing;
      readonly ballot: EpochBallot;
      readonly value: RingWithDigest;
    };

export type PaxosResponse =
  /** The acceptor will not vote for a lower ballot. `accepted` is its highest-ballot vote so far. */
  | {
      readonly kind: "promised";
      readonly base: BaseRing;
      readonly ballot: EpochBallot;
      readonly accepted: Acceptance | undefined;
    }
  | { readonly kind: "accepted"; readonly base: BaseRing; readonly ballot: EpochBallot }
  /** The acceptor has promised a higher ballot. */
  | {
      readonly kind: "preempted";
      readonly base: BaseRing;
      readonly ballot: EpochBallot;
      readonly promised: EpochBallot;
    }
  /** The acceptor does not vote in this instance. `reason` is for the proposer's log. */
  | {
      readonly kind: "abstained";
      readonly base: BaseRing;
      readonly ballot: EpochBallot;
      readonly reason: string;
    }
  /** A later ring has already been decided. */
  | { readonly kind: "decided"; readonly ring: RingWithDigest };

/** A vote. Of all accepted values, the one with the highest ballot may already have been decided. */
export interface Acceptance {
  readonly ballot: EpochBallot;
  readonly value: RingWithDigest;
}

export function baseRingOf({ ring, digest }: RingWithDigest): BaseRing {
  return { generation: ring.generation, epoch: ring.epoch, digest };
}

function sameBase(a: BaseRing, b: BaseRing): boolean {
  return a.generation === b.generation && a.epoch === b.epoch && a.digest === b.digest;
}

/**
 * A member's acceptor state for the epoch after its active ring, persisted as one value in the ring store.
 * Every update must be on stable storage before the node sends any message that depends on it, whether as
 * acceptor or as proposer. The state is reset when the node activates a later ring.
 *
 * Invariants:
 *
 * - A promise is never withdrawn.
 * - A vote is never cast for a ballot below the promise.
 * - A member that has lost its ring store may have forgotten promises, so it abstains until a decided epoch
 *   lists its new store.
 */
export interface AcceptorState {
  /** This node's active ring, at epoch e. */
  readonly active: RingWithDigest;
  /** The ID of this node's ring store (`RingMember` in ring/ring.ts). */
  readonly store: string;
  /** For epoch e + 1, no lower ballot gets a vote. This node's own ballots never exceed it. */
  readonly promised: EpochBallot | undefined;
  readonly accepted: Acceptance | undefined;
  /**
   * A higher-generation ring that this node has accepted as a survivor but not activated (forget.ts).
   */
  readonly recovery?: RingWithDigest | undefined;
}

interface AcceptorResult {
  /** Must be persisted before the response is sent, unless it is the same object as before. */
  readonly next: AcceptorState;
  readonly response: PaxosResponse;
}

/** Handles a `prepare` or an `accept`. A duplicate gets the same response, or reports a higher promise. */
export function handlePaxosRequest(
  acceptor: AcceptorState,
  message: PaxosRequest,
  self: NodeId,
): AcceptorResult {
  const { active } = acceptor;
  const { base, ballot } = message;
  const unchanged = (response: PaxosResponse): AcceptorResult => ({ next: acceptor, response });
  if (compareRings(base, active.ring) < 0) return unchanged({ kind: "decided", ring: active });
  const reason = reasonToAbstain(acceptor, message, self);
  if (reason !== undefined) return unchanged({ kind: "abstained", base, ballot, reason });
  const { promised, accepted } = acceptor;
  if (promised !== undefined && compareEpochBallots(ballot, promised) < 0)
    return unchanged({ kind: "preempted", base, ballot, promised });
  if (message.kind === "prepare") {
    return { next: withPromise(acceptor, ballot), response: { kind: "promised", base, ballot, accepted } };
  }
  const next = { ...acceptor, promised: ballot, accepted: { ballot, value: message.value } };
  return { next, response: { kind: "accepted", base, ballot } };
}

function reasonToAbstain(
  { active, store }: AcceptorState,
  message: PaxosRequest,
  self: NodeId,
): string | undefined {
  if (compareRings(message.base, active.ring) > 0)
    return `${nodeName(self)} is behind, at epoch ${active.ring.epoch} of generation ${active.ring.generation}`;
  if (!sameBase(message.base, baseRingOf(active)))
    return `${nodeName(self)} has a different ring at epoch ${active.ring.epoch} (digest ${active.digest})`;
  if (!votersOf(active.ring).some(({ id }) => id === self))
    return `${nodeName(self)} is not a voter at epoch ${active.ring.epoch}`;
  if (!isAdmitted(active.ring, self, store))
    return `${nodeName(self)} has a new ring store (${store}) and cannot vote until it is admitted`;
  if (message.kind === "accept" && stepBetween(active.ring, message.value.ring) === undefined)
    return `the proposed ring is not a valid successor of epoch ${active.ring.epoch}`;
  return undefined;
}

/**
 * Returns the same object if the promise already exists, so that a duplicate message causes no disk write.
 */
function withPromise(acceptor: AcceptorState, ballot: EpochBallot): AcceptorState {
  const { promised } = acceptor;
  return promised !== undefined && compareEpochBallots(promised, ballot) === 0
    ? acceptor
    : { ...acceptor, promised: ballot };
}

/**
 * Allocates a ballot for a local proposal by promising it to this node's own acceptor. Once that promise is
 * persisted, the ballot cannot be reused.
 */
export function allocateBallot(
  acceptor: AcceptorState,
  highestSeen: EpochBallot | undefined,
  self: NodeId,
): { next: AcceptorState; ballot: EpochBallot } {
  const { promised } = acceptor;
  const highest =
    promised === undefined || (highestSeen !== undefined && compareEpochBallots(highestSeen, promised) > 0)
      ? highestSeen
      : promised;
  const ballot = ballotAbove(highest, self);
  return { next: withPromise(acceptor, ballot), ballot };
}

/**
 * Returns the acceptor state with a decided ring as the active one. Any ring that is active on a peer has
 * been decided.
 *
 * Returns undefined unless the ring is later than the active one. A ring with the same version but a
 * different digest is a fork, which ring-manager.ts reports.
 */
export function applyDecided(acceptor: AcceptorState, ring: RingWithDigest): AcceptorState | undefined {
  if (compareRings(ring.ring, acceptor.active.ring) <= 0) return undefined;
  const { store, recovery } = acceptor;
  const isOpen = recovery !== undefined && compareRings(recovery.ring, ring.ring) > 0;
  const votes = { promised: undefined, accepted: undefined };
  return { active: ring, store, ...votes, ...(isOpen && { recovery }) };
}

/**
 * The proposer's state for one attempt to decide the next epoch:
 *
 * 1. It sends `prepare` with a new ballot to all voters.
 * 2. Once a majority has promised, it sends `accept` with the highest-ballot value that any of them has
 *    accepted, or with its own ring if there is none.
 * 3. Once a majority has accepted, that value is decided.
 *
 * Any two majorities intersect, so step 2 finds a value that was decided earlier. The proposer then completes
 * that value, and its client receives it instead of the requested one.
 *
 * If a proposer fails, it or any other member can complete the instance later. Dueling proposers can preempt
 * each other indefinitely, so epoch-proposer.ts waits for a random time before each retry.
 */
export class Proposal {
  /** The ring whose successor is being decided. */
  readonly active: RingWithDigest;
  readonly #self: NodeId;
  readonly #base: BaseRing;
  readonly #proposed: RingWithDigest;
  readonly #voters: readonly NodeId[];
  #ballot: EpochBallot | undefined;
  #highestSeen: EpochBallot | undefined;
  /** Undefined during the prepare phase. */
  #value: RingWithDigest | undefined;
  readonly #promises = new Map<NodeId, Acceptance | undefined>();
  readonly #acceptedBy = new Set<NodeId>();
  readonly #abstained = new Map<NodeId, string>();
  #decided: RingWithDigest | undefined;
  #attempts = 0;
  #wasOffered = false;

  /** `proposed` must be a valid successor of the active ring (transitions.ts). */
  constructor({
    self,
    active,
    proposed,
  }: {
    self: NodeId;
    active: RingWithDigest;
    proposed: RingWithDigest;
  }) {
    this.#self = self;
    this.active = active;
    this.#base = baseRingOf(active);
    this.#proposed = proposed;
    this.#voters = votersOf(active.ring).map(({ id }) => id);
  }

  /**
   * Starts a ballot higher than any that this node has seen. Call it again after a timeout or preemption.
   * Persist `next` before sending `message` to the `voters`.
   *
   * Returns undefined if:
   *
   * - the epoch has been decided or the ring has advanced;
   * - MAX_ATTEMPTS ballots have been tried; or
   * - this node is not a member or has lost its ring store. It may then have used the ballot before for a
   *   different value, so another member must propose.
   */
  attempt(
    acceptor: AcceptorState,
  ): { readonly next: AcceptorState; readonly message: PaxosMessage } | undefined {
    if (this.#decided !== undefined || this.#attempts >= MAX_ATTEMPTS) return undefined;
    if (!sameBase(baseRingOf(acceptor.active), this.#base)) return undefined;
    if (!isAdmitted(acceptor.active.ring, this.#self, acceptor.store)) return undefined;
    this.#attempts++;
    const { next, ballot } = allocateBallot(acceptor, this.#highestSeen, this.#self);
    this.#ballot = ballot;
    this.#value = undefined;
    this.#promises.clear();
    this.#acceptedBy.clear();
    this.#abstained.clear();
    return { next, message: { kind: "prepare", base: this.#base, ballot } };
  }

  /** Records one voter's response. Returns the next message to send to all `voters`, if one is due. */
  handleResponse(from: NodeId, response: PaxosResponse): PaxosMessage | undefined {
    if (this.#decided !== undefined) return undefined;
    if (response.kind === "decided") {
      if (isAfter(response.ring, this.#base)) this.#decided = response.ring;
      return undefined;
    }
    if (response.kind === "preempted") this.#highestSeen = higherBallot(this.#highestSeen, response.promised);
    const ballot = this.#ballot;
    if (ballot === undefined || !this.#voters.includes(from) || !sameBase(response.base, this.#base))
      return undefined;
    if (compareEpochBallots(response.ballot, ballot) !== 0) return undefined;
    switch (response.kind) {
      case "promised":
        this.#promises.set(from, response.accepted);
        if (this.#value !== undefined || this.#promises.size < this.majority) return undefined;
        this.#value = this.#highestAcceptedValue() ?? this.#proposed;
        this.#wasOffered ||= this.#value.digest === this.#proposed.digest;
        return { kind: "accept", base: this.#base, ballot, value: this.#value };
      case "accepted":
        this.#acceptedBy.add(from);
        if (this.#acceptedBy.size >= this.majority) this.#decided = this.#value;
        return undefined;
      case "abstained":
        this.#abstained.set(from, response.reason);
        return undefined;
      case "preempted":
        return undefined;
    }
  }

  /** The acceptors of this instance, which may include this node. */
  get voters(): readonly NodeId[] {
    return this.#voters;
  }

  get majority(): number {
    return Math.floor(this.#voters.length / 2) + 1;
  }

  /** The decided epoch, or a later ring that a voter reported. The caller must activate and announce it. */
  get decided(): RingWithDigest | undefined {
    return this.#decided;
  }

  /**
   * Whether the decided ring is the one that this node proposed. If not, the client gets a 409 with the ring.
   */
  get won(): boolean {
    return this.#decided?.digest === this.#proposed.digest;
  }

  /**
   * Whether an `accept` was sent for this node's own ring. If not, no other proposer can discover that ring,
   * so this proposal can never cause it to be decided.
   */
  get wasOffered(): boolean {
    return this.#wasOffered;
  }

  /** The voters' reasons for abstaining from the current ballot, for the error message. */
  get abstained(): ReadonlyMap<NodeId, string> {
    return this.#abstained;
  }

  /** Returns the highest-ballot value among the votes reported with the promises. */
  #highestAcceptedValue(): RingWithDigest | undefined {
    let highest: Acceptance | undefined;
    for (const accepted of this.#promises.values()) {
      if (accepted === undefined) continue;
      if (highest === undefined || compareEpochBallots(accepted.ballot, highest.ballot) > 0)
        highest = accepted;
    }
    return highest?.value;
  }
}

/** A proposal that needs more ballots than this is being preempted repeatedly or cannot reach a majority. */
export const MAX_ATTEMPTS = 16;

function isAfter({ ring }: RingWithDigest, base: BaseRing): boolean {
  return (
    ring.generation > base.generation || (ring.generation === base.generation && ring.epoch > base.epoch)
  );
}
