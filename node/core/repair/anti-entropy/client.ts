import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { backoffMs, sleep } from "../../scheduling.ts";
import {
  type Answer,
  type AnswerKind,
  type Answers,
  ANTI_ENTROPY,
  type Declined,
  type Question,
  type RingName,
} from "./messages.ts";

/** The initiating side of an anti-entropy exchange: the RPC client and the report of its result. */


/** The result of an exchange with one peer. Counts are for this exchange only, and bytes exclude framing. */
export interface ExchangeReport extends ExchangeCounts {
  readonly peer: NodeId;
  /**
   * - "in_sync": nothing differed.
   * - "repaired": all differences were transferred, or an incorrect root of the local tree was rebuilt.
   * - "failed": some differences remain; `reason` explains why.
   * - "deferred": the exchange did not start, because the peer is busy or has a different ring.
   */
  readonly outcome: "equal" | "repaired" | "failed" | "postponed";
  /** A human-readable explanation, or "" if nothing went wrong. */
  readonly reason: string;
  /** The partitions in which this node now has everything that the peer had when the exchange started. */
  readonly partitionsCovered: readonly number[];
  /** Synced partitions in which the peer has corrupt rows. This node has all of their other rows. */
  readonly partitionsUnreadable: readonly number[];
  readonly durationMs: number;
}

export interface ExchangeCounts {
  readonly partitionsCompared: number;
  readonly partitionsDiffering: number;
  /** The leaves that still differed on the recheck. */
  readonly leavesDiffering: number;
  readonly rowsCompared: number;
  readonly rowsDiffering: number;
  readonly recordsPulled: number;
  readonly recordsPushed: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
}

/** The mutable form of the counts, used while the exchange runs. */
export type ExchangeTally = { -readonly [Name in keyof ExchangeCounts]: number };

export function noExchange(): ExchangeTally {
  return {
    partitionsCompared: 0,
    partitionsDiffering: 0,
    leavesDiffering: 0,
    rowsCompared: 0,
    rowsDiffering: 0,
    recordsPulled: 0,
    recordsPushed: 0,
    bytesSent: 0,
    bytesReceived: 0,
  };
}

/** Limits how long a task that calls a peer may run. */
export interface TimeAllowed {
  /** On the monotonic clock. */
  readonly deadlineMs: number;
  /** Returns false once no caller is waiting for the result. */
  readonly isWanted: () => boolean;
}

/** Aborts an exchange. Caught by the code that started it. */
export class ExchangeStopped extends Error {
  readonly outcome: "failed" | "postponed";

  constructor(outcome: "failed" | "postponed", message: string) {
    super(message);
    this.name = "ExchangeStopped";
    this.outcome = outcome;
  }
}

/** Unwraps a read from the local store. Throws ExchangeAborted if it failed. */
export function readOrStop<T extends { readonly status: "read" }>(
  read: T | { readonly status: "failed"; readonly message: string },
): T {
  if (read.status === "failed")
    throw new ExchangeStopped("failed", `this node's own store could not be read: ${read.message}`);
  return read;
}

export interface PeerQuestionsDeps extends Runtime {
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
}

/** A request without its `ring` field, which the client adds. */
export type Asked<K extends AnswerKind = AnswerKind> = K extends AnswerKind
  ? Omit<Extract<Question, { kind: K }>, "ring">
  : never;

/** The timeout of the first attempt. It doubles with each retry, up to the maximum. */
const ANSWER_TIMEOUT_MS = 2_000;
const MAX_ANSWER_TIMEOUT_MS = 8_000;
const MAX_ATTEMPTS = 4;
/** The backoff grows with each attempt, and is jittered so that two nodes do not retry in lockstep. */
const BUSY_PAUSE_MS = 200;

export class PeerQuestions {
  readonly peer: NodeId;
  readonly ring: RingName;
  readonly tally: ExchangeTally;
  readonly #allowed: TimeAllowed;
  readonly #parts: PeerQuestionsDeps;

  constructor(
    { peer, ring, ...allowed }: { peer: NodeId; ring: RingName } & TimeAllowed,
    tally: ExchangeTally,
    parts: PeerQuestionsDeps,
  ) {
    this.peer = peer;
    this.ring = ring;
    this.tally = tally;
    this.#allowed = allowed;
    this.#parts = parts;
  }

  /**
   * Returns the timeout for the n-th attempt (from 1) at a call. Throws ExchangeAborted if the deadline has
   * passed or no caller is waiting for the result.
   */
  timeoutMs(attempt: number): number {
    if (!this.#allowed.isWanted())
      throw new ExchangeStopped(
        "failed",
        "the client that asked for this exchange has gone; the next exchange continues",
      );
    const leftMs = this.#allowed.deadlineMs - this.#parts.clock.monotonicMs();
    if (leftMs <= 0)
      throw new ExchangeStopped("failed", "the time for this exchange is up; the next exchange continues");
    return Math.min(backoffMs(attempt, ANSWER_TIMEOUT_MS, MAX_ANSWER_TIMEOUT_MS), leftMs);
  }

  /**
   * Sends a request and counts its bytes. Requests are read-only, so they are retried after a timeout, with a
   * longer timeout each time, and when the peer is busy in the middle of an exchange. Throws ExchangeAborted
   * if no attempt succeeds.
   */
  async ask<K extends AnswerKind>(asked: Asked<K> & { readonly kind: K }): Promise<Answers[K]> {
    const question = { ...asked, ring: this.ring } as unknown as Question;
    for (let attempt = 1; ; attempt++) {
      const answer = await this.#askOnce(question, asked.kind, attempt);
      if (answer.status === "ok") return answer.body;
      stopUnlessWorthwhile(answer, asked.kind);
      if (attempt === MAX_ATTEMPTS || !this.#parts.isReachable(this.peer))
        throw new ExchangeStopped("failed", answer.message);
      if (answer.status !== "lost")
        await sleep(BUSY_PAUSE_MS * attempt + this.#parts.random.below(BUSY_PAUSE_MS), this.#parts.timers);
    }
  }

  async #askOnce<K extends AnswerKind>(
    question: Question,
    kind: K,
    attempt: number,
  ): Promise<Answer<K> | Silence> {
    const { rpc, observer } = this.#parts;
    const result = await rpc.call<Question, Answer<K>>(this.peer, ANTI_ENTROPY[kind], question, {
      timeoutMs: this.timeoutMs(attempt),
    });
    if (result.status === "not_sent")
      return { status: "not_sent", message: "too many messages wait for the peer" };
    this.tally.bytesSent += result.requestBytes;
    if (result.status === "lost")
      return { status: "lost", message: `the peer did not answer in time when asked for ${kind}` };
    if (result.status === "invalid") throw unreadable(result.reason);
    this.tally.bytesReceived += result.responseBytes;
    const reason = findMismatch(question, result.response);
    if (reason === undefined) return result.response;
    observer.event({ kind: "peer_message_rejected", peerId: this.peer, reason });
    throw unreadable(reason);
  }
}

/** The indexes in a response refer to the request. Returns an error message if one could be out of range. */
function findMismatch(question: Question, answer: Answer<AnswerKind>): string | undefined {
  if (!("positions" in question) || answer.status !== "ok" || !("positionsRead" in answer.body))
    return undefined;
  const { positionsRead } = answer.body;
  const { length } = question.positions;
  return positionsRead > length ? `the response covers ${positionsRead} of ${length} positions` : undefined;
}

function unreadable(reason: string): ExchangeStopped {
  return new ExchangeStopped("failed", `the peer's answer cannot be read: ${reason}`);
}

interface Silence {
  readonly status: "lost" | "not_sent";
  readonly message: string;
}

/** Throws unless a retry could help. If the peer is busy on the first request, the exchange is deferred. */
function stopUnlessWorthwhile({ status, message }: Declined | Silence, asked: AnswerKind): void {
  if (status === "ring_mismatch" || (status === "busy" && asked === "roots"))
    throw new ExchangeStopped("postponed", message);
  if (status === "refused" || status === "failed") throw new ExchangeStopped("failed", message);
}
