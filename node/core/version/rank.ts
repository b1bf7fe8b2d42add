import type { Codec } from "../codec/codec.ts";
import { MAX_CLOCK_SKEW_MS } from "./lifetime.ts";

/**
 * Ranks order the writes without a context in a bucket of values. coordinator/prepare-write.ts describes the whole
 * rule, and docs/contributing/decisions/0037-plain-writes.md gives the reasons.
 *
 * A plain write ranks above two ranks, so that clocks order only writes that have missed each other. One is the highest
 * that the write has read. The other is the *rank floor* of the node that received it (`StoreClient.rankFloor`), which
 * covers the records that this node has removed, and those that its peers had removed when they last responded.
 * Otherwise a removed record could return and hide a later write.
 * Example: a key is deleted, A and B purge the tombstone, and the clocks are set back. A put reads A and B, finds
 * nothing, and is acknowledged. Without the rank floor, C's copy of the tombstone would outrank it.
 */

/** Compared field by field. */
export interface Rank {
  /**
   * The era rises when cluster time has gone back, and `ms` then starts again from the current time. Otherwise, after
   * cluster time had once been in the year 2100, all later ranks would be raised to that year, and time would no
   * longer order them.
   */
  readonly era: number;
  /** Cluster time, in Unix milliseconds. */
  readonly ms: number;
  /** 32 bits that order the requests of one millisecond. */
  readonly tieBreak: number;
  /** A plain write has step 0. A conditional write adds 1 to the step of the rank that it builds on (`nextStep`). */
  readonly step: number;
}

/** Lower than the rank of any write. */
export const NO_RANK: Rank = { era: 0, ms: 0, tieBreak: 0, step: 0 };

/** A rank that is further ahead of a stamp than this is not due to a late retry or clock skew, so a new era begins. */
const MAX_LEAD_MS = 120_000;

/**
 * The rank of a plain write that was first sent at `sentMs`, and must rank above `toBeat`. All its attempts rank alike,
 * unless one of them has a later rank to beat.
 */
export function plainRank(toBeat: Rank, sentMs: number, tieBreak: number): Rank {
  if (toBeat.ms > sentMs + MAX_LEAD_MS) return { era: toBeat.era + 1, ms: sentMs, tieBreak, step: 0 };
  return { era: toBeat.era, ms: Math.max(sentMs, toBeat.ms + 1), tieBreak, step: 0 };
}

/**
 * Returns the start of the next era if a node's rank floor is more than `MAX_CLOCK_SKEW_MS` ahead of cluster time. The
 * node makes that its rank floor, which never falls, so its later plain writes of all keys are at least in that era.
 */
export function eraAfterSetBack({ era, ms }: Rank, nowMs: number): Rank | undefined {
  return ms > nowMs + MAX_CLOCK_SKEW_MS ? { ...NO_RANK, era: era + 1 } : undefined;
}

/**
 * The rank of a conditional write that has read `rank`. Every plain write that outranks `rank` outranks the result
 * too, as if it had come after the conditional write.
 */
export function nextStep(rank: Rank): Rank {
  return { ...rank, step: rank.step + 1 };
}

/** Raises a rank to a cluster time, within its era. */
export function notBefore(rank: Rank, ms: number): Rank {
  return rank.ms >= ms ? rank : { ...NO_RANK, era: rank.era, ms };
}

/** Negative if `a` is lower. */
export function compareRanks(a: Rank, b: Rank): number {
  return a.era - b.era || a.ms - b.ms || a.tieBreak - b.tieBreak || a.step - b.step;
}

export function maxRank(a: Rank = NO_RANK, b: Rank = NO_RANK): Rank {
  return compareRanks(a, b) >= 0 ? a : b;
}

/** Handwritten, because most records and every response of a peer contain a rank. */
export const rankCodec: Codec<Rank> = {
  write: (writer, { era, ms, tieBreak, step }) => writer.varint(era).varint(ms).u32(tieBreak).varint(step),
  read: (reader) => ({
    era: reader.varint(),
    ms: reader.varint(),
    tieBreak: reader.u32(),
    step: reader.varint(),
  }),
  maxBytes: () => 28,
};
