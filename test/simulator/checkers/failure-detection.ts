import type { NodeId } from "../../../node/core/node-id.ts";
import type { ViolationKind } from "../violation.ts";
import type { Incarnation } from "../../support/virtual/world/incarnation.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";

/**
 * Checks failure detection against the messages that each process actually received. Time is measured on a
 * clock that stops while the process is paused.
 *
 * A node may mark an unresponsive peer down only if its own process was running during the timeout. It must
 * mark the peer down soon after a request gets no response, and may take slightly longer if it sends no
 * requests.
 *
 * I30: a node whose wall clock has kept running reports a suspension as a stall, as soon as it runs again.
 */
export class FailureDetectionChecker {
  readonly #reportViolation: (kind: ViolationKind, detail: string) => void;
  readonly #links = new Map<NodeId, Map<NodeId, Link>>();
  /** The suspensions that have not been reported yet. `atMs` is running time. */
  readonly #suspensions = new Map<Incarnation | undefined, { atMs: number; durationMs: number }>();

  constructor(reportViolation: (kind: ViolationKind, detail: string) => void) {
    this.#reportViolation = reportViolation;
  }

  /** Records that the host's process received a message from `peer` or connected to it. */
  onReceive(host: SimulatedHost, peer: NodeId): void {
    const link = this.#link(host, peer);
    link.lastSeenMs = host.runningMs;
    link.pausesAtLastSeen = host.pauses;
    link.firstRequestMs = undefined;
  }

  /** Call this just before the host is suspended. */
  onSuspend(host: SimulatedHost, durationMs: number): void {
    this.#suspensions.set(host.incarnation, { atMs: host.runningMs, durationMs });
  }

  onStalled({ incarnation }: SimulatedHost, durationMs: number): void {
    if (durationMs + TICK_MS >= (this.#suspensions.get(incarnation)?.durationMs ?? 0))
      this.#suspensions.delete(incarnation);
  }

  onMarkedDown(host: SimulatedHost, peer: NodeId): void {
    const sinceLastSeenMs = this.#sinceLastSeenMs(host, peer);
    const pauses = host.pauses - this.#link(host, peer).pausesAtLastSeen;
    if (sinceLastSeenMs >= MIN_DETECTION_MS - TICK_MS * Math.max(0, pauses - 1)) return;
    const detail =
      `${host.id.slice(-2)} marked ${peer.slice(-2)} down after only ${sinceLastSeenMs.toFixed(0)} ms of ` +
      "running time without a message";
    this.#reportViolation("marked_down_too_early", detail);
  }

  /**
   * Called when the host sends the peer a request or a ping, which is a convenient time to check the peer's
   * status.
   */
  onRequest(host: SimulatedHost, peer: NodeId): void {
    if (host.runningMs - (this.#suspensions.get(host.incarnation)?.atMs ?? Infinity) > 2 * TICK_MS)
      this.#reportViolation("suspension_unnoticed", `${host.id.slice(-2)} has reported no stall`);
    const firstRequestMs = (this.#link(host, peer).firstRequestMs ??= host.runningMs);
    const sinceLastSeenMs = this.#sinceLastSeenMs(host, peer);
    const pendingMs = host.runningMs - firstRequestMs;
    if (sinceLastSeenMs <= MAX_DETECTION_MS && pendingMs <= MAX_PENDING_REQUEST_MS) return;
    if (host.node?.membership.isHealthy(peer) !== true) return;
    const detail =
      `${host.id.slice(-2)} still considers ${peer.slice(-2)} up after ${sinceLastSeenMs.toFixed(0)} ms ` +
      `without a message, ${pendingMs.toFixed(0)} ms of them with a request pending`;
    this.#reportViolation("unresponsive_peer_not_detected", detail);
  }

  #sinceLastSeenMs(host: SimulatedHost, peer: NodeId): number {
    return host.runningMs - (this.#link(host, peer).lastSeenMs ?? host.runningMs);
  }

  #link({ id }: SimulatedHost, peer: NodeId): Link {
    if (!this.#links.has(id)) this.#links.set(id, new Map());
    const links = this.#links.get(id)!;
    if (!links.has(peer))
      links.set(peer, { lastSeenMs: undefined, pausesAtLastSeen: 0, firstRequestMs: undefined });
    return links.get(peer)!;
  }
}

/** A host's traffic with one peer. Times are in the running time of the host's process. */
interface Link {
  /** When the host last received a message from the peer. */
  lastSeenMs: number | undefined;
  /** The host's pause count at that time. */
  pausesAtLastSeen: number;
  /** When the host sent the peer its first request after that. */
  firstRequestMs: number | undefined;
}

/**
 * The documented timeout is 600 ms, or four ticks. A tick that was delayed by a short pause still counts as
 * one of the four.
 */
const MIN_DETECTION_MS = 350;
/** Each additional pause reduces the minimum by this much. */
const TICK_MS = 200;
/** 2 s without traffic plus at most 0.8 s of suspicion, each rounded up to a tick. */
const MAX_DETECTION_MS = 3_500;
/** The 0.8 s of suspicion, doubled to allow for stalls, during which ticks do not count. */
const MAX_PENDING_REQUEST_MS = 1_600;
