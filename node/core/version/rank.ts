import type { Codec } from "../codec/codec.ts";
import { MAX_CLOCK_SKEW_MS } from "./lifetime.ts";

/**
 * Ranks order the writes without a context in a bucket of values. coordinator/prepare-write.ts describes the whole
 * rule, and docs/contributing/decisions/0037-plain-writes.md gives the reasons.
 *
 * A write ranks above its *floor*, so that clocks order only writes that have missed each other. The floor is the
 * highest of the ranks that the write has read, and of the records that the nodes which it read from have removed
 * (`StoreClient.rankFloor`). Without the second part: a key is deleted, A and B purge the tombstone, and the clocks
 * are set back. A put reads A and B, finds nothing, and is acknowledged. Then C's copy of the tombstone outranks it.
 */

/** Compared field by field. */
export interface Rank {
  /**
   * Rises when cluster time has gone back. Otherwise one clock in the year 2100 would end the order by time for good.
   */
  readonly era: number;
  /** Cluster time, in Unix milliseconds. */
  readonly ms: number;
  /** 32 bits that order the requests of one millisecond. */
  readonly tieBreak: number;
  /** How many conditional writes have followed. 0 for a plain write. */
  readonly step: number;
}

/** Lower than the rank of any write. */
export const NO_RANK: Rank = { era: 0, ms: 0, tieBreak: 0, step: 0 };

/** A floor that is further ahead of a stamp than this is not due to a late retry or clock skew, so a new era begins. */
const MAX_LEAD_MS = 120_000;

/** The rank of a plain write that was first sent at `sentMs`. All its attempts rank alike, unless a floor is later. */
export function plainRank(floor: Rank, sentMs: number, tieBreak: number): Rank {
  if (floor.ms > sentMs + MAX_LEAD_MS) return { era: floor.era + 1, ms: sentMs, tieBreak, step: 0 };
  return { era: floor.era, ms: Math.max(sentMs, floor.ms + 1), tieBreak, step: 0 };
}

/** The next era, if cluster time has fallen behind a node's floor. All keys then move to it, and stay there. */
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
