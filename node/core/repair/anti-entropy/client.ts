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

/** The result of an exchange with one peer. Counts are of this exchange; bytes exclude framing. */
export interface ExchangeReport extends ExchangeCounts {
  readonly peer: NodeId;
  /**
   * - "equal": nothing differs.
   * - "repaired": all that differed was moved, or a wrong root of this node's tree was written again.
   * - "failed": some of it was not repaired; `reason` says why.
   * - "postponed": it did not begin, because the peer is busy or has another ring.
   */
  readonly outcome: "equal" | "repaired" | "failed" | "postponed";
  /** For people; empty if nothing went wrong. */
  readonly reason: string;
  /** The partitions in which this node now holds all that the peer held when the exchange began. */
  readonly partitionsCovered: readonly number[];
  /** Covered partitions in which the peer has rows that it cannot read. This node holds all other rows. */
  readonly partitionsUnreadable: readonly number[];
  readonly durationMs: number;
}

export interface ExchangeCounts {
  readonly partitionsCompared: number;
  readonly partitionsDiffering: number;
  /** Leaves that still differed at the second look. */
  readonly leavesDiffering: number;
  readonly rowsCompared: number;
  readonly rowsDiffering: number;
  readonly recordsPulled: number;
  readonly recordsPushed: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
}

/** The same counts, while the exchange runs. */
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

/** How long a task that asks a peer can take. */
export interface TimeAllowed {
  /** On the monotonic clock. */
  readonly deadlineMs: number;
  /** False when no caller waits for the result. */
  readonly isWanted: () => boolean;
}

/** Ends an exchange at once. The code that began the exchange catches it. */
export class ExchangeStopped extends Error {
  readonly outcome: "failed" | "postponed";

  constructor(outcome: "failed" | "postponed", message: string) {
    super(message);
    this.name = "ExchangeStopped";
    this.outcome = outcome;
  }
}

/** Returns what this node's own store answered. Throws ExchangeStopped if it could not be read. */
export function readOrStop<T extends { readonly status: "read" }>(
  read: T | { readonly status: "failed"; readonly message: string },
): T {
  if (read.status === "failed")
    throw new ExchangeStopped("failed", `this node's own store could not be read: ${read.message}`);
  return read;
}

/**
 * Asks one peer the questions of one exchange, and counts the bytes. Each question ends when it is answered,
 * when the peer declines, or when time is up. Questions change nothing. So if one was lost on the way, it is
 * asked again, with a longer timeout each time. It is also asked again if the peer was too busy in the middle
 * of an exchange.
 */
export interface PeerQuestionsDeps extends Runtime {
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
}

/** A question without the ring, which every question names. */
export type Asked<K extends AnswerKind = AnswerKind> = K extends AnswerKind
  ? Omit<Extract<Question, { kind: K }>, "ring">
  : never;

/** Timeout of the first attempt. It doubles with each further attempt, up to the bound. */
const ANSWER_TIMEOUT_MS = 2_000;
const MAX_ANSWER_TIMEOUT_MS = 8_000;
const MAX_ATTEMPTS = 4;
/** Longer each time, and with a random part, so that two nodes do not ask in step. */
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
   * How long the n-th attempt (from 1) at a call can wait. Throws ExchangeStopped if there is no time left,
   * or if no caller waits for the result.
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

  /** Throws ExchangeStopped if there is no answer. */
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

/** The indexes in a response point into the request. Returns the problem if one may point beyond it. */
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

/** If the peer is busy at the first question, the exchange has not begun. It is postponed and ends here. */
function stopUnlessWorthwhile({ status, message }: Declined | Silence, asked: AnswerKind): void {
  if (status === "ring_mismatch" || (status === "busy" && asked === "roots"))
    throw new ExchangeStopped("postponed", message);
  if (status === "refused" || status === "failed") throw new ExchangeStopped("failed", message);
}
