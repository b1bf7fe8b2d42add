import { MalformedBytes } from "../codec/bytes.ts";
import { parseBoundedJson } from "../codec/json.ts";
import type { NodeId } from "../node-id.ts";
import { PendingMap } from "../pending-map.ts";
import type { Observer } from "../ports/events.ts";
import type { Clock, Random, Timers } from "../ports/runtime.ts";
import type {
  AnswerQuestion,
  ControlCalls,
  ControlMessage,
  Lane,
  PassedQuestions,
  Transport,
} from "../ports/transport.ts";
import { encodeReply, encodeRequest, type PeerRequest } from "./messages.ts";

/**
 * Sends requests to peers and matches the replies by call number. A call ends at its deadline, or when the
 * connection is lost. It never rejects: silence is an answer like any other.
 */
export class PeerCalls {
  readonly #transport: Transport;
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #observer: Observer;
  readonly #callsPerPeerMax: number;
  readonly #watch: CallWatch | undefined;
  readonly #mayAsk: (peer: NodeId, request: PeerRequest) => boolean;
  readonly #pending = new PendingMap<number, PendingCall>();
  readonly #pendingPerPeer = new PendingMap<NodeId, number>();
  readonly #latencies = {
    replicate: new LatencyWindow(),
    read: new LatencyWindow(),
    forward: new LatencyWindow(),
  };
  readonly #heardMs = new Map<NodeId, number>();
  /** A random start: a late reply to the previous process must not answer a call of this one. */
  #lastCall: number;
  #sweeping = false;

  constructor(options: {
    transport: Transport;
    clock: Clock;
    timers: Timers;
    observer: Observer;
    random: Random;
    callsPerPeerMax: number;
    watch?: CallWatch;
    /** A request that this refuses is not sent. */
    mayAsk?: (peer: NodeId, request: PeerRequest) => boolean;
  }) {
    this.#transport = options.transport;
    this.#clock = options.clock;
    this.#timers = options.timers;
    this.#observer = options.observer;
    this.#callsPerPeerMax = options.callsPerPeerMax;
    this.#watch = options.watch;
    this.#mayAsk = options.mayAsk ?? (() => true);
    this.#lastCall = options.random.below(CALL_NUMBERS);
  }

  call(
    to: NodeId,
    request: PeerRequest,
    { timeoutMs, lane }: { timeoutMs: number; lane: Lane },
  ): Promise<PeerAnswer> {
    const outstanding = this.#pendingPerPeer.get(to) ?? 0;
    // A peer that leaves all calls unanswered must still be pinged.
    const outstandingMax = this.#callsPerPeerMax + (lane === "control" ? CONTROL_CALLS_MAX : 0);
    if (outstanding >= outstandingMax || timeoutMs <= 0 || !this.#mayAsk(to, request))
      return Promise.resolve(notSent);
    const call = this.#nextCall();
    if (!this.#transport.send(to, encodeRequest(call, timeoutMs, request), lane))
      return Promise.resolve(notSent);
    this.#watch?.sent(to);
    const sentAtMs = this.#clock.monotonicMs();
    this.#pendingPerPeer.set(to, outstanding + 1);
    this.#sweepLater();
    return new Promise((resolve) => {
      this.#pending.set(call, {
        to,
        measured: lane === "foreground" ? measuredKind(request.kind) : undefined,
        sentAtMs,
        deadlineMs: sentAtMs + timeoutMs,
        isLate: false,
        resolve,
      });
    });
  }

  /** A reply arrived. A reply with an unknown call number is late or a duplicate, and is dropped. */
  replied(from: NodeId, call: number, body: Uint8Array): void {
    const nowMs = this.#clock.monotonicMs();
    this.#heardMs.set(from, nowMs);
    const pending = this.#pending.get(call);
    if (pending === undefined || pending.to !== from) return;
    if (pending.measured !== undefined) this.#latencies[pending.measured].observe(nowMs - pending.sentAtMs);
    this.#watch?.answered(from, nowMs - pending.sentAtMs, askedReplica(pending));
    this.#settle(call, pending, { status: "answered", body });
  }

  /** The connection is lost. The peer may or may not have carried out the calls that were under way. */
  disconnected(peer: NodeId): void {
    this.#heardMs.delete(peer);
    for (const [call, pending] of this.#pending.entries())
      if (pending.to === peer) this.#settle(call, pending, lost);
  }

  /** The q-quantile of recent answer times of such calls in milliseconds; undefined before the first. */
  latencyMs(kind: MeasuredKind, q: number): number | undefined {
    return this.#latencies[kind].quantile(q);
  }

  /** True if the peer has answered any call since: then it is busy. A silent peer is gone or stopped. */
  hasAnsweredSince(peer: NodeId, sinceMs: number): boolean {
    return (this.#heardMs.get(peer) ?? -Infinity) > sinceMs;
  }

  /** 32 bits that wrap around: by then a number is free again, unless its call is still pending. */
  #nextCall(): number {
    do this.#lastCall = (this.#lastCall + 1) >>> 0;
    while (this.#pending.has(this.#lastCall));
    return this.#lastCall;
  }

  #settle(call: number, pending: PendingCall, answer: PeerAnswer): void {
    this.#pending.delete(call);
    const outstanding = (this.#pendingPerPeer.get(pending.to) ?? 1) - 1;
    if (outstanding === 0) this.#pendingPerPeer.delete(pending.to);
    else this.#pendingPerPeer.set(pending.to, outstanding);
    pending.resolve(answer);
  }

  #noteLate(pending: PendingCall, nowMs: number): void {
    if (pending.isLate || nowMs - pending.sentAtMs <= CALL_LATE_MS) return;
    pending.isLate = true;
    const measured = askedReplica(pending);
    if (measured !== undefined) this.#watch?.late(pending.to, pending.sentAtMs, measured);
  }

  /** One timer serves all calls: a timer for each would cost more than the call. */
  #sweepLater(): void {
    if (this.#sweeping) return;
    this.#sweeping = true;
    this.#timers.after(SWEEP_INTERVAL_MS, () => {
      this.#sweeping = false;
      const nowMs = this.#clock.monotonicMs();
      for (const [call, pending] of this.#pending.entries()) {
        this.#noteLate(pending, nowMs);
        if (pending.deadlineMs > nowMs) continue;
        this.#observer.event({ kind: "peer_call_timed_out", peerId: pending.to });
        this.#settle(call, pending, lost);
      }
      if (this.#pending.size > 0) this.#sweepLater();
    });
  }
}

function askedReplica({ measured }: PendingCall): "replicate" | "read" | undefined {
  return measured === "forward" ? undefined : measured;
}

/** Calls that a client's request waits for. */
export type MeasuredKind = "replicate" | "read" | "forward";

function measuredKind(kind: PeerRequest["kind"]): MeasuredKind | undefined {
  return kind === "replicate" || kind === "read" || kind === "forward" ? kind : undefined;
}

const SWEEP_INTERVAL_MS = 20;
const CONTROL_CALLS_MAX = 64;
/** A call number has 32 bits on the wire. */
const CALL_NUMBERS = 2 ** 32;

export type PeerAnswer =
  | { readonly status: "answered"; readonly body: Uint8Array }
  /** Nothing was sent: for example, the peer is not connected or the window is full. */
  | { readonly status: "not_sent" }
  /** Sent, but no answer came in time or before the connection was lost. */
  | { readonly status: "lost" };

const notSent: PeerAnswer = { status: "not_sent" };
const lost: PeerAnswer = { status: "lost" };

interface PendingCall {
  readonly to: NodeId;
  /** Undefined if no client's request waits for it: times of bulk calls say nothing about requests. */
  readonly measured: MeasuredKind | undefined;
  readonly sentAtMs: number;
  readonly deadlineMs: number;
  /** True once the watch was told that the call is late. */
  isLate: boolean;
  readonly resolve: (answer: PeerAnswer) => void;
}

/** Milliseconds after which an unanswered foreground call to a replica is late. */
export const CALL_LATE_MS = 500;

/**
 * Is told how calls go (membership/failure-detector.ts). It is called for every call, so it must be cheap and
 * must not throw.
 */
export interface CallWatch {
  /** A call that expects an answer was sent. */
  sent(to: NodeId): void;
  /** `measured` is set if a replica was asked in the foreground. */
  answered(from: NodeId, waitedMs: number, measured: "replicate" | "read" | undefined): void;
  /** A foreground call to a replica waits longer than `CALL_LATE_MS`. Called once for each such call. */
  late(to: NodeId, sentAtMs: number, measured: "replicate" | "read"): void;
}

/**
 * Quantiles over the most recent observations: they define what "slow" means for a peer call right now. The
 * memory is bounded, and no clock is needed.
 */
export class LatencyWindow {
  readonly #samples: Float64Array;
  #count = 0;
  #next = 0;
  #sorted = new Float64Array(0);
  #sinceSorted = 0;

  constructor(size = 512) {
    this.#samples = new Float64Array(size);
  }

  observe(durationMs: number): void {
    this.#samples[this.#next] = durationMs;
    this.#next = (this.#next + 1) % this.#samples.length;
    if (this.#count < this.#samples.length) this.#count += 1;
    this.#sinceSorted += 1;
  }

  /** The value below which the fraction `q` of the window lies; undefined before the first observation. */
  quantile(q: number): number | undefined {
    if (this.#count === 0) return undefined;
    // Sorting costs more than a request: the result may be an eighth of a window old.
    if (this.#sorted.length === 0 || this.#sinceSorted > this.#samples.length / 8) {
      this.#sorted = this.#samples.slice(0, this.#count).sort();
      this.#sinceSorted = 0;
    }
    return this.#sorted[Math.min(this.#sorted.length - 1, Math.floor(q * this.#sorted.length))];
  }
}

export interface PeerReply {
  readonly call: number;
  readonly body: Uint8Array;
  readonly lane: Lane;
  /** On this node's monotonic clock: when the caller gives up. */
  readonly untilMs: number;
  /** Called once, when the transport has the reply or the caller no longer waits. */
  readonly gone: () => void;
}

/**
 * Sends replies. The work is done, so a full window must not lose the reply: its caller would wait until the
 * deadline for something that this node knows. The reply is offered again until it fits, the caller has given
 * up, or the connection is lost.
 *
 * The number of waiting replies is bounded by the calls that peers may have under way (PeerCalls). Their
 * bytes are bounded by what a node may hold: long replies count until they are `gone`.
 */
export class PeerReplies {
  readonly #transport: Transport;
  readonly #clock: Clock;
  readonly #timers: Timers;

  constructor({ transport, clock, timers }: { transport: Transport; clock: Clock; timers: Timers }) {
    this.#transport = transport;
    this.#clock = clock;
    this.#timers = timers;
  }

  send(to: NodeId, reply: PeerReply): void {
    this.#offer(to, encodeReply(reply.call, reply.body), reply);
  }

  #offer(to: NodeId, message: Uint8Array, reply: PeerReply): void {
    const isLate = this.#clock.monotonicMs() > reply.untilMs;
    if (isLate || this.#transport.send(to, message, reply.lane) || !this.#transport.isConnected(to))
      reply.gone();
    else this.#timers.after(FULL_WINDOW_PAUSE_MS, () => this.#offer(to, message, reply));
  }
}

const FULL_WINDOW_PAUSE_MS = 5;

/**
 * Ring and membership messages: JSON documents with a `type`. They are rare and small, and their lane never
 * waits behind data. Unknown fields are ignored, so that a newer peer can say more. Each request says when it
 * was sent, by both clocks of its sender. So the receiver can tell how late the messages of others are
 * (coordinator/forward.ts), and what time it is for them (cluster-clock.ts).
 */
export class ControlChannel implements ControlCalls {
  readonly #calls: PeerCalls;
  readonly #clock: Clock;

  constructor(calls: PeerCalls, clock: Clock) {
    this.#calls = calls;
    this.#clock = clock;
  }

  async call(to: NodeId, message: ControlMessage, timeoutMs: number): Promise<ControlMessage | undefined> {
    const stamp: SentAt = { sentAtMs: this.#clock.monotonicMs(), wallMs: this.#clock.wallMs() };
    const stamped = { ...message, ...stamp };
    const request = { kind: "control", body: encodeControl(stamped) } as const;
    const answer = await this.#calls.call(to, request, { timeoutMs, lane: "control" });
    if (answer.status !== "answered") return undefined;
    try {
      return decodeControl(answer.body);
    } catch (error) {
      if (error instanceof MalformedBytes) return undefined;
      throw error;
    }
  }
}

/** When a request was sent. */
export interface SentAt {
  /** On the sender's monotonic clock. */
  readonly sentAtMs: number;
  /** On the sender's wall clock. */
  readonly wallMs: number;
}

/** Undefined if the message does not say. */
export function sentAtOf({ sentAtMs, wallMs }: ControlMessage): SentAt | undefined {
  return isTime(sentAtMs) && isTime(wallMs) ? { sentAtMs, wallMs } : undefined;
}

function isTime(value: unknown): value is number {
  return typeof value === "number" && Number.isFinite(value);
}

export function encodeControl(message: ControlMessage): Uint8Array {
  return utf8.encode(JSON.stringify(message));
}

/** Throws MalformedBytes unless the bytes are a JSON object with a textual `type`. */
export function decodeControl(bytes: Uint8Array): ControlMessage {
  const parsed = parseBoundedJson(bytes);
  if (
    typeof parsed !== "object" ||
    parsed === null ||
    !("type" in parsed) ||
    typeof parsed.type !== "string"
  ) {
    throw new MalformedBytes("control message has no type");
  }
  return parsed as ControlMessage;
}

const utf8 = new TextEncoder();

/**
 * Questions about one node that another node was asked. So people need to reach only one admin port. The core
 * carries them and does not know what they mean: node/http/admin/cluster.ts answers them.
 */
export class AdminQuestions implements PassedQuestions {
  readonly #calls: ControlCalls;
  readonly #answer: AnswerQuestion;

  constructor({ calls, answerQuestion }: { calls: ControlCalls; answerQuestion: AnswerQuestion }) {
    this.#calls = calls;
    this.#answer = answerQuestion;
  }

  async ask(peer: NodeId, question: string, timeoutMs: number): Promise<object | undefined> {
    const message = await this.#calls.call(peer, { type: ADMIN_QUESTION, question }, timeoutMs);
    const told = message?.["answer"];
    return typeof told === "object" && told !== null ? told : undefined;
  }

  async handleControl({ question }: ControlMessage): Promise<ControlMessage> {
    const answer = typeof question === "string" ? await this.#answer(question) : undefined;
    return { type: ADMIN_QUESTION, answer: answer ?? null };
  }
}

export const ADMIN_QUESTION = "admin.question";
