import { type NodeId, nodeName } from "../node-id.ts";
import { compareRings, isAdmitted, type NumberedRing, type RingNumber, votersOf } from "../ring/ring.ts";
import { stepBetween } from "./transitions.ts";

/**
 * One attempt to have an epoch decided: a proposal number of Lamport's "Paxos made simple". Ballots are
 * totally ordered. No two nodes use the same one. A node uses each only once, because it saves a ballot
 * before it sends it.
 */
export interface Ballot {
  /** From 1. */
  readonly round: number;
  readonly node: NodeId;
}

/** Negative if `a` is lower. */
export function compareBallots(a: Ballot, b: Ballot): number {
  return a.round - b.round || (a.node < b.node ? -1 : a.node > b.node ? 1 : 0);
}

/** The lowest ballot of this node that is higher than all it has seen. */
function ballotAbove(seen: Ballot | undefined, node: NodeId): Ballot {
  return { round: (seen?.round ?? 0) + 1, node };
}

function higherBallot(a: Ballot | undefined, b: Ballot | undefined): Ballot | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return compareBallots(a, b) < 0 ? b : a;
}

/**
 * The messages with which members decide the epoch after a ring. `base` is that ring, by number and digest.
 * So a vote is about the epoch after exactly this document.
 */
type Base = RingNumber & { readonly digest: string };

export type PaxosMessage = PaxosQuestion | PaxosAnswer;

export type PaxosQuestion =
  | { readonly kind: "prepare"; readonly base: Base; readonly ballot: Ballot }
  | { readonly kind: "accept"; readonly base: Base; readonly ballot: Ballot; readonly value: NumberedRing };

export type PaxosAnswer =
  /** I will not vote for a lower ballot. `accepted` is my vote with the highest ballot so far. */
  | {
      readonly kind: "promised";
      readonly base: Base;
      readonly ballot: Ballot;
      readonly accepted: Acceptance | undefined;
    }
  | { readonly kind: "accepted"; readonly base: Base; readonly ballot: Ballot }
  /** I have promised a higher ballot. */
  | { readonly kind: "overtaken"; readonly base: Base; readonly ballot: Ballot; readonly promised: Ballot }
  /** I do not vote on this. `reason` is for the proposer's log. */
  | { readonly kind: "abstained"; readonly base: Base; readonly ballot: Ballot; readonly reason: string }
  /** This later ring is decided already. */
  | { readonly kind: "decided"; readonly ring: NumberedRing };

/** A vote. Of all values with votes, the one with the highest ballot may be decided already. */
export interface Acceptance {
  readonly ballot: Ballot;
  readonly value: NumberedRing;
}

export function baseOf({ ring, digest }: NumberedRing): Base {
  return { generation: ring.generation, epoch: ring.epoch, digest };
}

function sameBase(a: Base, b: Base): boolean {
  return a.generation === b.generation && a.epoch === b.epoch && a.digest === b.digest;
}

/**
 * A member's votes on the epoch after the ring that it serves (single-decree Paxos, Lamport 2001). They are
 * one value in the ring store. A changed value is on stable storage before the node sends anything that
 * follows from it: the answers made here, and the messages of paxos.ts. Once the node serves a later ring,
 * it drops the votes.
 *
 * Invariants:
 *
 * - A promise is never taken back.
 * - A vote is never for a ballot below the promise.
 * - A member whose ring store was lost may have forgotten promises. It abstains until a decided epoch lists
 *   its new store.
 */
export interface Ballots {
  /** The ring of epoch e that this node serves. */
  readonly served: NumberedRing;
  /** The id of this node's ring store (ring.ts `RingMember`). */
  readonly store: string;
  /** For epoch e + 1: no ballot below this gets a vote. This node's own ballots are never above it. */
  readonly promised: Ballot | undefined;
  readonly accepted: Acceptance | undefined;
  /**
   * A ring of a higher generation that this node accepted as a survivor (force-recover.ts). Not served yet.
   */
  readonly recovery?: NumberedRing | undefined;
}

interface Reaction {
  /** To be saved before the answer is sent. If it is the same object as before, nothing has changed. */
  readonly next: Ballots;
  readonly answer: PaxosAnswer;
}

/** Answers a `prepare` or an `accept`. A repeated question gets the same answer, or a higher promise. */
export function answerBallot(ballots: Ballots, message: PaxosQuestion, self: NodeId): Reaction {
  const { served } = ballots;
  const { base, ballot } = message;
  const answered = (answer: PaxosAnswer): Reaction => ({ next: ballots, answer });
  if (compareRings(base, served.ring) < 0) return answered({ kind: "decided", ring: served });
  const reason = reasonToAbstain(ballots, message, self);
  if (reason !== undefined) return answered({ kind: "abstained", base, ballot, reason });
  const { promised, accepted } = ballots;
  if (promised !== undefined && compareBallots(ballot, promised) < 0)
    return answered({ kind: "overtaken", base, ballot, promised });
  if (message.kind === "prepare") {
    return { next: withPromise(ballots, ballot), answer: { kind: "promised", base, ballot, accepted } };
  }
  const next = { ...ballots, promised: ballot, accepted: { ballot, value: message.value } };
  return { next, answer: { kind: "accepted", base, ballot } };
}

function reasonToAbstain(
  { served, store }: Ballots,
  message: PaxosQuestion,
  self: NodeId,
): string | undefined {
  if (compareRings(message.base, served.ring) > 0)
    return `${nodeName(self)} is behind, at epoch ${served.ring.epoch} of generation ${served.ring.generation}`;
  if (!sameBase(message.base, baseOf(served)))
    return `${nodeName(self)} serves another ring of epoch ${served.ring.epoch}: ${served.digest}`;
  if (!votersOf(served.ring).some(({ id }) => id === self))
    return `${nodeName(self)} is not a voter at epoch ${served.ring.epoch}`;
  if (!isAdmitted(served.ring, self, store))
    return `${nodeName(self)} has a new ring store, ${store}, and cannot vote before it is admitted`;
  if (message.kind === "accept" && stepBetween(served.ring, message.value.ring) === undefined)
    return `the proposed ring does not follow epoch ${served.ring.epoch}`;
  return undefined;
}

/** Returns the same object if the promise is there already. So a message that comes twice saves nothing. */
function withPromise(ballots: Ballots, ballot: Ballot): Ballots {
  const { promised } = ballots;
  return promised !== undefined && compareBallots(promised, ballot) === 0
    ? ballots
    : { ...ballots, promised: ballot };
}

/**
 * Takes a ballot for a proposal of this node. The node promises it to itself. Once that is saved, it cannot
 * use the ballot again.
 */
export function takeBallot(
  ballots: Ballots,
  seen: Ballot | undefined,
  self: NodeId,
): { next: Ballots; ballot: Ballot } {
  const { promised } = ballots;
  const highest =
    promised === undefined || (seen !== undefined && compareBallots(seen, promised) > 0) ? seen : promised;
  const ballot = ballotAbove(highest, self);
  return { next: withPromise(ballots, ballot), ballot };
}

/**
 * Returns the votes with a decided ring as the served one. Every ring that a peer serves is decided.
 *
 * Undefined if the ring is not later than the one served. If it has the same number and another digest, it is
 * a fork, which ring-manager.ts reports.
 */
export function serveDecided(ballots: Ballots, ring: NumberedRing): Ballots | undefined {
  if (compareRings(ring.ring, ballots.served.ring) <= 0) return undefined;
  const { store, recovery } = ballots;
  const isOpen = recovery !== undefined && compareRings(recovery.ring, ring.ring) > 0;
  const votes = { promised: undefined, accepted: undefined };
  return { served: ring, store, ...votes, ...(isOpen && { recovery }) };
}

/**
 * One node's attempt to have the next epoch decided:
 *
 * 1. It prepares a ballot with all voters.
 * 2. Once a majority has promised, it asks them to accept a value. This is the value with the highest ballot
 *    for which any of them has voted. If none has voted, it is the ring that this node wants.
 * 3. Once a majority has accepted, that value is decided.
 *
 * Any two majorities have a common voter. So if a value was decided before, step 2 finds it. The proposer
 * then finishes that value, and its client gets it instead of the wanted one.
 *
 * If a proposer fails, it can finish later, and so can any other member. Two proposers may overtake each
 * other in turns. So proposer.ts waits for a random time before each further attempt.
 */
export class Proposal {
  /** The ring whose next epoch is to be decided. */
  readonly served: NumberedRing;
  readonly #self: NodeId;
  readonly #base: Base;
  readonly #wanted: NumberedRing;
  readonly #voters: readonly NodeId[];
  #ballot: Ballot | undefined;
  #seen: Ballot | undefined;
  /** Undefined while preparing. */
  #value: NumberedRing | undefined;
  readonly #promises = new Map<NodeId, Acceptance | undefined>();
  readonly #acceptedBy = new Set<NodeId>();
  readonly #abstained = new Map<NodeId, string>();
  #decided: NumberedRing | undefined;
  #attempts = 0;
  #wasOffered = false;

  /** `wanted`: a possible next epoch of the served ring (transitions.ts). */
  constructor({ self, served, wanted }: { self: NodeId; served: NumberedRing; wanted: NumberedRing }) {
    this.#self = self;
    this.served = served;
    this.#base = baseOf(served);
    this.#wanted = wanted;
    this.#voters = votersOf(served.ring).map(({ id }) => id);
  }

  /**
   * Begins a ballot above all that this node has seen. Call it again after silence, or after the ballot was
   * overtaken. Save `next` before `message` is sent to `voters`.
   *
   * Undefined in these cases:
   *
   * - The epoch is decided, or the ring has gone on.
   * - There were MAX_ATTEMPTS ballots.
   * - This node is not a member, or has lost its ring store. It may have used this ballot before, for another
   *   value. Then another member has to propose.
   */
  attempt(ballots: Ballots): { readonly next: Ballots; readonly message: PaxosMessage } | undefined {
    if (this.#decided !== undefined || this.#attempts >= MAX_ATTEMPTS) return undefined;
    if (!sameBase(baseOf(ballots.served), this.#base)) return undefined;
    if (!isAdmitted(ballots.served.ring, this.#self, ballots.store)) return undefined;
    this.#attempts++;
    const { next, ballot } = takeBallot(ballots, this.#seen, this.#self);
    this.#ballot = ballot;
    this.#value = undefined;
    this.#promises.clear();
    this.#acceptedBy.clear();
    this.#abstained.clear();
    return { next, message: { kind: "prepare", base: this.#base, ballot } };
  }

  /** Records the answer of one voter. Returns the next message to all `voters`, if it is due now. */
  answered(from: NodeId, answer: PaxosAnswer): PaxosMessage | undefined {
    if (this.#decided !== undefined) return undefined;
    if (answer.kind === "decided") {
      if (isAfter(answer.ring, this.#base)) this.#decided = answer.ring;
      return undefined;
    }
    if (answer.kind === "overtaken") this.#seen = higherBallot(this.#seen, answer.promised);
    const ballot = this.#ballot;
    if (ballot === undefined || !this.#voters.includes(from) || !sameBase(answer.base, this.#base))
      return undefined;
    if (compareBallots(answer.ballot, ballot) !== 0) return undefined;
    switch (answer.kind) {
      case "promised":
        this.#promises.set(from, answer.accepted);
        if (this.#value !== undefined || this.#promises.size < this.majority) return undefined;
        this.#value = this.#valueFound() ?? this.#wanted;
        this.#wasOffered ||= this.#value.digest === this.#wanted.digest;
        return { kind: "accept", base: this.#base, ballot, value: this.#value };
      case "accepted":
        this.#acceptedBy.add(from);
        if (this.#acceptedBy.size >= this.majority) this.#decided = this.#value;
        return undefined;
      case "abstained":
        this.#abstained.set(from, answer.reason);
        return undefined;
      case "overtaken":
        return undefined;
    }
  }

  /** All nodes that are asked. This node is one of them if it votes. */
  get voters(): readonly NodeId[] {
    return this.#voters;
  }

  get majority(): number {
    return Math.floor(this.#voters.length / 2) + 1;
  }

  /**
   * The decided next epoch, or a later ring that a voter serves. Save and serve it, then tell all members.
   */
  get decided(): NumberedRing | undefined {
    return this.#decided;
  }

  /** True if the decided ring is the one that this node wanted. If not, the client gets 409 with the ring. */
  get won(): boolean {
    return this.#decided?.digest === this.#wanted.digest;
  }

  /**
   * True if voters were asked to accept the ring that this node wanted. If not, no other node can find it
   * there. Then this proposal can never lead to its decision.
   */
  get wasOffered(): boolean {
    return this.#wasOffered;
  }

  /** Why voters abstained from the current ballot, for the message to the client. */
  get abstained(): ReadonlyMap<NodeId, string> {
    return this.#abstained;
  }

  /** The value with the highest ballot among the votes that came with the promises. */
  #valueFound(): NumberedRing | undefined {
    let highest: Acceptance | undefined;
    for (const accepted of this.#promises.values()) {
      if (accepted === undefined) continue;
      if (highest === undefined || compareBallots(accepted.ballot, highest.ballot) > 0) highest = accepted;
    }
    return highest?.value;
  }
}

/**
 * Most ballots of one proposal. If it needs more, others overtake it again and again, or no majority answers.
 */
export const MAX_ATTEMPTS = 16;

function isAfter({ ring }: NumberedRing, base: Base): boolean {
  return (
    ring.generation > base.generation || (ring.generation === base.generation && ring.epoch > base.epoch)
  );
}
