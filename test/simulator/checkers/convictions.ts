import type { NodeId } from "../../../node/core/node-id.ts";
import type { ViolationKind } from "../violation.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";

/**
 * Checks failure detection against the messages that each process actually received. Time is measured on a
 * clock that stops while the process is paused.
 *
 * A node may mark an unresponsive peer down only if its own process was running during the timeout. It must
 * mark the peer down soon after a request gets no response, and may take slightly longer if it sends no
 * requests.
 */
export class ConvictionChecker {
  readonly #violated: (kind: ViolationKind, detail: string) => void;
  readonly #links = new Map<NodeId, Map<NodeId, Link>>();

  constructor(violated: (kind: ViolationKind, detail: string) => void) {
    this.#violated = violated;
  }

  /** Records that the host's process received a message from `peer` or connected to it. */
  heard(host: SimulatedHost, peer: NodeId): void {
    const link = this.#link(host, peer);
    link.heardMs = host.runningMs;
    link.pausesWhenHeard = host.pauses;
    link.askedMs = undefined;
  }

  convicted(host: SimulatedHost, peer: NodeId): void {
    const silentMs = this.#silentMs(host, peer);
    const pauses = host.pauses - this.#link(host, peer).pausesWhenHeard;
    if (silentMs >= MIN_SILENCE_MS - TICK_MS * Math.max(0, pauses - 1)) return;
    const detail = `${host.id.slice(-2)} convicts ${peer.slice(-2)} after running ${silentMs.toFixed(0)} ms in its silence`;
    this.#violated("convicted_too_early", detail);
  }

  /**
   * Called when the host sends the peer a request or a ping, which is a convenient time to check the peer's
   * status.
   */
  asks(host: SimulatedHost, peer: NodeId): void {
    const askedMs = (this.#link(host, peer).askedMs ??= host.runningMs);
    const silentMs = this.#silentMs(host, peer);
    const unansweredMs = host.runningMs - askedMs;
    if (silentMs <= MAX_SILENCE_MS && unansweredMs <= MAX_UNANSWERED_MS) return;
    if (host.node?.membership.isHealthy(peer) !== true) return;
    const detail =
      `${host.id.slice(-2)} believes ${peer.slice(-2)} up, of which it heard nothing for ` +
      `${silentMs.toFixed(0)} ms, ${unansweredMs.toFixed(0)} ms of them after asking`;
    this.#violated("silent_peer_believed_up", detail);
  }

  #silentMs(host: SimulatedHost, peer: NodeId): number {
    return host.runningMs - (this.#link(host, peer).heardMs ?? host.runningMs);
  }

  #link({ id }: SimulatedHost, peer: NodeId): Link {
    if (!this.#links.has(id)) this.#links.set(id, new Map());
    const links = this.#links.get(id)!;
    if (!links.has(peer)) links.set(peer, { heardMs: undefined, pausesWhenHeard: 0, askedMs: undefined });
    return links.get(peer)!;
  }
}

/** A host's traffic with one peer. Times are in the running time of the host's process. */
interface Link {
  /** When the host last received a message from the peer. */
  heardMs: number | undefined;
  /** The host's pause count at that time. */
  pausesWhenHeard: number;
  /** When the host sent the peer its first request after that. */
  askedMs: number | undefined;
}

/**
 * The documented timeout is 600 ms, or four ticks. A tick that was delayed by a short pause still counts as
 * one of the four.
 */
const MIN_SILENCE_MS = 350;
/** Each additional pause reduces the minimum by this much. */
const TICK_MS = 200;
/** 2 s without traffic plus at most 0.8 s of suspicion, each rounded up to a tick. */
const MAX_SILENCE_MS = 3_500;
/** The 0.8 s of suspicion, doubled to allow for stalls, during which ticks do not count. */
const MAX_UNANSWERED_MS = 1_600;
