import {
  bool,
  list,
  literal,
  oneOf,
  messageText,
  struct,
  text,
  type TypeOf,
  varint,
} from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { GcRoundResult } from "../ports/events.ts";
import type { Ring } from "../ring/ring.ts";
import { endpoint } from "../rpc/endpoint.ts";
import type { NodeSettings } from "../settings.ts";
import { watchMarkCodec, gcEpochCodec, gcCandidateRowCodec } from "../version/gc.ts";

/**
 * The tombstone GC protocol, which decides which records of a partition can be purged (version/gc.ts). Every
 * member of the ring is queried, not only the owners, because a fallback node that was down may hold a hint
 * with the value that a tombstone deletes.
 *
 * A round has two passes, separated by a grace period:
 *
 * - The first pass confirms that no member holds an older version. One may still be in flight, or in the
 *   memory of a request.
 * - By the second pass, such a version has either arrived or been dropped. If it has arrived, the second pass
 *   finds it.
 * - In between, a version could arrive at a member and be sent onward. Each member therefore watches the rows
 *   from its first response to its second, and a row that was written in that time is not covered.
 *
 * After both passes, no row has held anything older for an entire grace period, so no message in flight was
 * read from such a row.
 *
 * A round is aborted if the ring is changing, or if any member is down, has a different ring, has lost data,
 * or has stalled or restarted since the first pass.
 *
 * This is based on Garage's tombstone collection, which has a gap for partitions that are moving. Checking
 * the ring digest closes it.
 */

/** One member's response in a pass. */
export interface PassResponse {
  /** The hex digest of the member's active ring. */
  readonly ring: string;
  /** The member has lost data and has not fully recovered (decision 12), so it may hold something older. */
  readonly isRecovering: boolean;
  /** How long the member's process has run without a stall. After a stall, it may have read old messages. */
  readonly stallFreeMs: number;
  /** The minimum grace period: how long data read from its rows can be in flight (`tombstoneGcGraceMs`). */
  readonly pauseMs: number;
  /** Per record, in order: true if no row, hint or write in flight has anything else for that key. */
  readonly covered: readonly boolean[];
}

export interface PassRequest {
  /** `members` includes departed nodes, which may still have data. */
  readonly ring: { readonly members: readonly { readonly id: NodeId }[]; readonly change: Ring["change"] };
  readonly digest: string;
  /** The number of candidate records, at most MAX_GC_BATCH_ROWS. */
  readonly records: number;
}

export type PassResult =
  /** `covered` has the sorted indexes of the records for which no member holds anything else. */
  | { readonly kind: "passed"; readonly covered: readonly number[] }
  | { readonly kind: "aborted"; readonly node: NodeId | undefined; readonly reason: AbortReason };

export type AbortReason = Exclude<GcRoundResult, "completed">;

/** Keeps requests and responses small. A round sends many of them. */
export const MAX_GC_BATCH_ROWS = 1_024;

/**
 * The grace period that a member with these settings requires between the last response of the first pass and
 * the first request of the second. It exceeds the lifetime of a client request plus the time that its last
 * message can spend on a link that has not yet been declared dead.
 */
export function tombstoneGcGraceMs(
  settings: Pick<NodeSettings, "maxRequestTimeoutMs" | "tombstoneGcGraceMs">,
): number {
  return Math.max(settings.tombstoneGcGraceMs, 2 * settings.maxRequestTimeoutMs);
}

/** The longest grace period that any of the members requires. */
export function requiredGraceMs(responses: Iterable<PassResponse>): number {
  let longestMs = 0;
  for (const { pauseMs } of responses) longestMs = Math.max(longestMs, pauseMs);
  return longestMs;
}

/** `responses` has those of all members that responded in time, including this node. */
export function firstPass(request: PassRequest, responses: ReadonlyMap<NodeId, PassResponse>): PassResult {
  const { ring, digest, records } = request;
  if (ring.change !== null) return abortRound("ring_changing", undefined);
  let covered = Array.from({ length: records }, (_, index) => index);
  for (const { id } of ring.members) {
    const response = responses.get(id);
    if (response === undefined) return abortRound("timeout", id);
    if (response.ring !== digest) return abortRound("ring_mismatch", id);
    if (response.isRecovering) return abortRound("recovering", id);
    if (response.covered.length !== records) return abortRound("invalid_response", id);
    covered = covered.filter((index) => response.covered[index]);
  }
  return { kind: "passed", covered };
}

/**
 * Evaluates the second pass, for the records that passed the first. Records that are still covered can be
 * purged. The members are then notified, and each decides based on what it holds at that moment
 * (`applyGc`).
 */
export function secondPass(
  request: PassRequest,
  responses: ReadonlyMap<NodeId, PassResponse>,
  { firstDigest, pausedMs, sinceFirstMs }: FirstPassInfo,
): PassResult {
  if (request.digest !== firstDigest) return abortRound("ring_changing", undefined);
  if (pausedMs < requiredGraceMs(responses.values())) return abortRound("interrupted", undefined);
  const pass = firstPass(request, responses);
  if (pass.kind === "aborted") return pass;
  const interrupted = request.ring.members.find(({ id }) => responses.get(id)!.stallFreeMs < sinceFirstMs);
  return interrupted === undefined ? pass : abortRound("interrupted", interrupted.id);
}

export interface FirstPassInfo {
  readonly firstDigest: string;
  /** From the last response of the first pass to the first request of the second. */
  readonly pausedMs: number;
  /** From the first request of the first pass to the last response of the second. */
  readonly sinceFirstMs: number;
}

function abortRound(reason: AbortReason, node: NodeId | undefined): PassResult {
  return { kind: "aborted", node, reason };
}

// The requests and responses of the `TOMBSTONE_GC` endpoint. A release that does not know a request rejects
// it, which aborts the round.
export const gcRowsCodec = list(gcCandidateRowCodec, MAX_GC_BATCH_ROWS);

export const gcRequestCodec = oneOf(
  {
    first: struct({ kind: literal("check"), since: literal(undefined), rows: gcRowsCodec }),
    // `since` is the mark from the member's first response.
    second: struct({ kind: literal("check"), since: watchMarkCodec, rows: gcRowsCodec }),
    purge: struct({ kind: literal("purge"), rows: gcRowsCodec }),
    // Sent between the passes to advance the GC epoch; see tombstone-gc.ts.
    advance: struct({ kind: literal("advance"), clock: gcEpochCodec }),
  },
  (request) => {
    if (request.kind !== "check") return request.kind;
    return request.since === undefined ? "first" : "second";
  },
);
export type GcRequest = TypeOf<typeof gcRequestCodec>;

export const gcResponseCodec = oneOf(
  {
    // A `PassResponse`, plus the mark from which the member watches the rows.
    checked: struct({
      status: literal("checked"),
      ring: text(64),
      isRecovering: bool,
      stallFreeMs: varint,
      pauseMs: varint,
      addHintMarker: watchMarkCodec,
      covered: list(bool, MAX_GC_BATCH_ROWS),
    }),
    completed: struct({ status: literal("completed"), dropped: varint, pruned: varint }),
    // The member is busy, or its store failed.
    rejected: struct({ status: literal("rejected"), message: messageText }),
    advanced: struct({ status: literal("advanced"), reachedBefore: varint }),
  },
  ({ status }) => status,
);
export type GcResponse = TypeOf<typeof gcResponseCodec>;

export const TOMBSTONE_GC = endpoint("tombstone_gc", gcRequestCodec, gcResponseCodec, "bulk");
