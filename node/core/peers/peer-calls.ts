import type { NodeId } from "../node-id.ts";
import { PendingMap } from "../pending-map.ts";
import type { Observer } from "../ports/events.ts";
import type { Lane, Transport } from "../ports/transport.ts";
import type { Clock, Random, Timers } from "../ports/world.ts";
import { encodeRequest, type PeerRequest } from "../wire/messages.ts";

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
