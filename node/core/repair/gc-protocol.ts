import { bool, list, literal, oneOf, sentence, struct, text, type TypeOf, varint } from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { SealResult } from "../ports/events.ts";
import type { Ring } from "../ring/ring.ts";
import { endpoint } from "../rpc/endpoint.ts";
import type { NodeSettings } from "../settings.ts";
import { markShape, sealClockShape, sealedRowShape } from "../version/gc.ts";

/**
 * Decides which records of a partition can be forgotten (version/gc.ts). Every member of the ring is
 * asked, not only the owners. A stand-in that was away may have a hint with the value that a tombstone
 * deletes.
 *
 * There are two passes, with a pause between them:
 *
 * - In the first pass, no member holds an older copy. But one may be on its way, or in the memory of a
 *   request.
 * - By the second pass, that copy has arrived or is gone. If it has arrived, the second pass finds it.
 * - In between, a copy could arrive and go on from there. So each member watches the rows from its first
 *   answer to its second. A row that was written in that time is not covered.
 *
 * Then no row has held anything older for a whole pause, and nothing that is on its way was read from such a
 * row.
 *
 * There is no round while the ring changes. Nor is there one if a member is down, serves another ring, has
 * lost data, or stood still since the first pass.
 *
 * Source: Garage's tombstone collection. That one has a hole: a partition that is moving. Here the ring's
 * digest closes it.
 */
export interface SealAnswer {
  /** Hex digest of the ring that the member serves. */
  readonly ring: string;
  /** The member has lost data and is not whole again (decision 12): it may hold something older. */
  readonly isRecovering: boolean;
  /** How long the member's process has run without a stall. After a stall, it may have read old messages. */
  readonly steadyMs: number;
  /** How long data from its rows can be on its way. The pause must not be shorter (tombstoneGcGraceMs). */
  readonly pauseMs: number;
  /** For each record, in order: true if no copy, hint or write under way holds anything else of it. */
  readonly covered: readonly boolean[];
}

export interface PassQuestion {
  /** Nodes that have left and may still have copies are asked like members. */
  readonly ring: { readonly members: readonly { readonly id: NodeId }[]; readonly change: Ring["change"] };
  readonly digest: string;
  /** Records asked about, at most MAX_SEALED_AT_ONCE. */
  readonly records: number;
}

export type Pass =
  /** `covered`: the indices of records of which no member holds anything else; ascending. */
  | { readonly kind: "passed"; readonly covered: readonly number[] }
  | { readonly kind: "no_round"; readonly node: NodeId | undefined; readonly reason: NoRoundReason };

export type NoRoundReason = Exclude<SealResult, "sealed">;

/** Keeps a message and its answers small. A partition with more rows takes more rounds. */
export const MAX_SEALED_AT_ONCE = 1_024;

/**
 * The pause that a member with these settings needs, from the last answer of the first pass to the first
 * question of the second. It is longer than the life of a request, plus the time of its last message on a
 * link that is not yet believed dead.
 */
export function tombstoneGcGraceMs(settings: Pick<NodeSettings, "maxRequestTimeoutMs" | "tombstoneGcGraceMs">): number {
  return Math.max(settings.tombstoneGcGraceMs, 2 * settings.maxRequestTimeoutMs);
}

/** The pause that a round with these answers needs. */
export function pauseOf(answers: Iterable<SealAnswer>): number {
  let longestMs = 0;
  for (const { pauseMs } of answers) longestMs = Math.max(longestMs, pauseMs);
  return longestMs;
}

/** `answers`: from all members that answered in time, this node included. */
export function firstPass(question: PassQuestion, answers: ReadonlyMap<NodeId, SealAnswer>): Pass {
  const { ring, digest, records } = question;
  if (ring.change !== null) return noRound("changing", undefined);
  let covered = Array.from({ length: records }, (_, index) => index);
  for (const { id } of ring.members) {
    const answer = answers.get(id);
    if (answer === undefined) return noRound("silent", id);
    if (answer.ring !== digest) return noRound("ring_mismatch", id);
    if (answer.isRecovering) return noRound("recovering", id);
    if (answer.covered.length !== records) return noRound("malformed", id);
    covered = covered.filter((index) => answer.covered[index]);
  }
  return { kind: "passed", covered };
}

/**
 * The second pass, for the records that passed the first. What is covered now can be sealed. Members are told
 * so, and each decides by what it holds at that time (`afterSeal`).
 */
export function secondPass(
  question: PassQuestion,
  answers: ReadonlyMap<NodeId, SealAnswer>,
  { firstDigest, pausedMs, sinceFirstMs }: SinceFirst,
): Pass {
  if (question.digest !== firstDigest) return noRound("changing", undefined);
  if (pausedMs < pauseOf(answers.values())) return noRound("unsteady", undefined);
  const pass = firstPass(question, answers);
  if (pass.kind === "no_round") return pass;
  const unsteady = question.ring.members.find(({ id }) => answers.get(id)!.steadyMs < sinceFirstMs);
  return unsteady === undefined ? pass : noRound("unsteady", unsteady.id);
}

export interface SinceFirst {
  readonly firstDigest: string;
  /** From the last answer of the first pass to the first question of the second. */
  readonly pausedMs: number;
  /** From the first question of the first pass to the last answer of the second. */
  readonly sinceFirstMs: number;
}

function noRound(reason: NoRoundReason, node: NodeId | undefined): Pass {
  return { kind: "no_round", node, reason };
}

/**
 * What members tell each other in a seal round: the requests and responses of the `SEAL` endpoint. A
 * release that does not know a request rejects it. Then there is no round.
 */
const rows = list(sealedRowShape, MAX_SEALED_AT_ONCE);

export const sealRequestShape = oneOf(
  {
    first: struct({ kind: literal("ask"), since: literal(undefined), rows }),
    // `since` is the mark of the member's first answer.
    second: struct({ kind: literal("ask"), since: markShape, rows }),
    seal: struct({ kind: literal("seal"), rows }),
    // Sent between the passes, see tombstone-gc.ts.
    stamp: struct({ kind: literal("stamp"), clock: sealClockShape }),
  },
  (request) => {
    if (request.kind !== "ask") return request.kind;
    return request.since === undefined ? "first" : "second";
  },
);
export type SealRequest = TypeOf<typeof sealRequestShape>;

export const sealReplyShape = oneOf(
  {
    // A `SealAnswer` with the mark from which the member watches the rows.
    answered: struct({
      status: literal("answered"),
      ring: text(64),
      isRecovering: bool,
      steadyMs: varint,
      pauseMs: varint,
      mark: markShape,
      covered: list(bool, MAX_SEALED_AT_ONCE),
    }),
    sealed: struct({ status: literal("sealed"), dropped: varint, pruned: varint }),
    // The member is busy, or its store cannot answer.
    declined: struct({ status: literal("declined"), message: sentence }),
    stamped: struct({ status: literal("stamped"), reachedBefore: varint }),
  },
  ({ status }) => status,
);
export type SealReply = TypeOf<typeof sealReplyShape>;

export const SEAL = endpoint("seal", sealRequestShape, sealReplyShape, "bulk");
