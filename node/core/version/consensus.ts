import { type Codec, struct, varint } from "../codec/codec.ts";

/**
 * The Paxos state of a key that has had a conditional write (coordinator/conditional/proposer.ts). It is a field of the record,
 * so replication, repair and transfers carry it like a version, and it is removed with the record.
 *
 * A replica may thus get a proposal by a merge, without having voted for it. That is safe: every proposal builds
 * on all that was chosen under a lower ballot (Lamport, "Paxos Made Simple", P2b).
 */
export interface Consensus {
  readonly ballot: Ballot;
  /** The cluster time of the round. */
  readonly proposedMs: number;
  /** The entire next record, encoded. Undefined once it is committed, and so part of the record itself. */
  readonly proposal: Uint8Array | undefined;
  /** The requests that have been decided (decision-log.ts). */
  readonly log: Uint8Array;
  /**
   * Until when some node may hold a losing proposal with a live value, which would win if this field were gone.
   * At least `proposedMs`, and Infinity if that is unknown.
   */
  readonly retainUntilMs: number;
}

/** Compared field by field. Every ballot of a newer ring is higher, so promises need not move with the data. */
export interface Ballot {
  readonly generation: number;
  readonly epoch: number;
  /** A Lamport clock. */
  readonly counter: number;
  /** The proposer's index in the members of that ring. */
  readonly member: number;
}

/** Lower than the ballot of any round. */
export const NO_BALLOT: Ballot = { generation: 0, epoch: 0, counter: 0, member: 0 };

export const ballotCodec: Codec<Ballot> = struct({
  generation: varint,
  epoch: varint,
  counter: varint,
  member: varint,
});

/** Negative if `a` is lower. */
export function compareBallots(a: Ballot, b: Ballot): number {
  return a.generation - b.generation || a.epoch - b.epoch || a.counter - b.counter || a.member - b.member;
}

export function maxBallot(a: Ballot, b: Ballot): Ballot {
  return compareBallots(a, b) >= 0 ? a : b;
}

/** The field without its payloads, which is enough to compare two copies. */
export interface ConsensusSummary extends Pick<Consensus, "ballot" | "retainUntilMs"> {
  readonly isCommitted: boolean;
}

export function summarize(consensus: Consensus | undefined): ConsensusSummary | undefined {
  if (consensus === undefined) return undefined;
  const { ballot, proposal, retainUntilMs } = consensus;
  return { ballot, isCommitted: proposal === undefined, retainUntilMs };
}

/** Negative if `a` is older. A commit is newer than its own proposal, and any state is newer than none. */
export function compareConsensus(a: ConsensusSummary | undefined, b: ConsensusSummary | undefined): number {
  if (a === undefined || b === undefined) return Number(a !== undefined) - Number(b !== undefined);
  return compareBallots(a.ballot, b.ballot) || Number(a.isCommitted) - Number(b.isCommitted);
}

/** Keeps the newer field and the longer retention. Commutative, associative and idempotent. */
export function mergeConsensus(a: Consensus | undefined, b: Consensus | undefined): Consensus | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  // A ballot is used twice only after a loss that went undetected, but replicas must converge even then.
  // Of two copies of one decision, the one whose log has been emptied is the later.
  const order =
    compareConsensus(summarize(a), summarize(b)) ||
    a.proposedMs - b.proposedMs ||
    b.log.length - a.log.length;
  return { ...(order >= 0 ? a : b), retainUntilMs: Math.max(a.retainUntilMs, b.retainUntilMs) };
}
