import type { NodeId } from "../../../node/core/node-id.ts";
import type { ViolationKind } from "../violation.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";

/**
 * Checks failure detection from outside. It knows what a process really heard, on a clock that stops while
 * the process is paused.
 *
 * A node may believe a silent peer down only if its own process was running during that silence. If the node
 * asks the peer something and gets no answer, it must soon believe the peer down. If it asks nothing, this
 * may take a little longer.
 */
export class ConvictionChecker {
  readonly #violated: (kind: ViolationKind, detail: string) => void;
  readonly #links = new Map<NodeId, Map<NodeId, Link>>();

  constructor(violated: (kind: ViolationKind, detail: string) => void) {
    this.#violated = violated;
  }

  /** A message of `peer`, or the connection to it, has reached the host's process. */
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

  /** The host asks the peer something, or only pings it: a good moment to check what the host believes. */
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

/** What a host has had from one peer. Times are running times of the host's process. */
interface Link {
  /** When it last read something from the peer. */
  heardMs: number | undefined;
  /** How often it had been paused at that time. */
  pausesWhenHeard: number;
  /** When it first asked the peer something after that. */
  askedMs: number | undefined;
}

/**
 * The promise is 600 ms, or four ticks. A tick that a short pause delayed still counts as one of the four.
 */
const MIN_SILENCE_MS = 350;
/** The time that each further pause takes from this minimum. */
const TICK_MS = 200;
/** 2 s without traffic, then at most 0.8 s of suspicion, each rounded up to a tick. */
const MAX_SILENCE_MS = 3_500;
/** These 0.8 s, and the same again for stalls, because ticks during a stall do not count. */
const MAX_UNANSWERED_MS = 1_600;
