import { bool, list, literal, oneOf, optional, struct, text, type TypeOf, varint } from "../codec/codec.ts";
import { MAX_PARTITIONS } from "../ring/ring.ts";
import { endpoint } from "../rpc/endpoint.ts";
import type { NodeSettings } from "../settings.ts";
import { gcCandidateRowCodec, gcEpochCodec, surveyedKeysCodec, trackingMarkCodec } from "../version/gc.ts";

/**
 * The tombstone GC protocol, which decides which records can be purged (version/gc.ts). A tombstone must stay
 * while an older version of its key exists: in a row, in a hint, or in flight, which means in a message or in
 * the memory of a request or a stream (anti-entropy/stream.ts). The first owner of a partition runs a round:
 *
 * 1. It has the owners of each candidate _check_ that they hold nothing older. They start to track its row.
 * 2. It _surveys_ all members. Each starts to collect the keys that it holds, or comes to hold, in those of the
 *    round's partitions that it does not own. These are hints and misplaced rows, and usually there are none.
 * 3. It waits for the grace period.
 * 4. It surveys all members again, and gives up the candidates whose keys they have collected. If members have
 *    stalled since step 2, it waits that much longer and repeats this step.
 * 5. It has the owners check that the rows are unchanged since step 1, and then purge them.
 *
 * Why no older version is left:
 *
 * - From the end of step 2 to the start of step 4, every member has tracked every remaining key, so no row anywhere has
 *   held an older version during that time, and none can have been sent from a row.
 * - A version that was already in flight arrives or is dropped within the grace period, provided that the nodes that
 *   handle it are running. If it had arrived, a tracker would have seen it.
 * - A stall delays a version by no more than the stall's length, so the sum of all members' stalls bounds the extra
 *   delay on any path. A suspension of the machine counts as a stall.
 *
 * Only the owners get the candidates, so a key costs the same in a cluster of any size. The other members are
 * needed because a fallback node may hold a hint with the value that a tombstone deletes, and they cost four
 * small requests per round.
 *
 * Trackers are kept in memory, so a round is aborted if a member restarts. It is also aborted if the ring is
 * changing, or if a member is down, has a different ring or has lost data.
 *
 * This is based on Garage's tombstone collection, which has a gap for partitions that are moving. Checking
 * the ring digest closes it.
 */

/** Keeps requests and responses small. A round sends many of them. */
export const MAX_GC_BATCH_ROWS = 512;

/**
 * The grace period that a member with these settings requires between the last response to the first survey and
 * the first request of the second. It exceeds the lifetime of a client request plus the time that its last
 * message can spend on a link that has not yet been declared dead.
 */
export function tombstoneGcGraceMs(
  settings: Pick<NodeSettings, "maxRequestTimeoutMs" | "tombstoneGcGraceMs">,
): number {
  return Math.max(settings.tombstoneGcGraceMs, 2 * settings.maxRequestTimeoutMs);
}

export const gcRowsCodec = list(gcCandidateRowCodec, MAX_GC_BATCH_ROWS);

/** The hex digest of the initiator's ring. */
const ringDigestCodec = text(64);

/** In a second check or survey, `since` is the mark from the member's response to the first. */
export const gcRequestCodec = oneOf(
  {
    check: struct({
      kind: literal("check"),
      ring: ringDigestCodec,
      since: optional(trackingMarkCodec),
      rows: gcRowsCodec,
    }),
    survey: struct({
      kind: literal("survey"),
      ring: ringDigestCodec,
      since: optional(trackingMarkCodec),
      partitions: list(varint, MAX_PARTITIONS),
    }),
    purge: struct({ kind: literal("purge"), rows: gcRowsCodec }),
    // Sent between the surveys to advance the GC epoch; see tombstone-gc.ts.
    advance: struct({ kind: literal("advance"), gcEpoch: gcEpochCodec }),
  },
  ({ kind }) => kind,
);
export type GcRequest = TypeOf<typeof gcRequestCodec>;

export const gcResponseCodec = oneOf(
  {
    check: struct({
      status: literal("check"),
      mark: trackingMarkCodec,
      // Per row, in order: true if no row, hint or queued write has anything else for that key.
      covered: list(bool, MAX_GC_BATCH_ROWS),
    }),
    survey: struct({
      status: literal("survey"),
      mark: trackingMarkCodec,
      // The grace period that the member requires, and the total of its stalls since it started.
      graceMs: varint,
      stalledMs: varint,
      keys: surveyedKeysCodec,
    }),
    purge: struct({ status: literal("purge") }),
    advance: struct({ status: literal("advance"), reachedBefore: varint }),
    // The member is busy, its store has failed, or the initiator is not in its ring.
    rejected: struct({ status: literal("rejected") }),
    ring_mismatch: struct({ status: literal("ring_mismatch") }),
    // The member has lost data and has not fully recovered (decision 12), so it may hold something older.
    recovering: struct({ status: literal("recovering") }),
  },
  ({ status }) => status,
);
export type GcResponse = TypeOf<typeof gcResponseCodec>;

export const TOMBSTONE_GC = endpoint("tombstone_gc", gcRequestCodec, gcResponseCodec, "bulk");
