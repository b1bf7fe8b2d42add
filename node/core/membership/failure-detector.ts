import type { NodeId } from "../node-id.ts";
import type { CallObserver, MeasuredKind, Wait } from "../rpc/rpc.ts";
import { PeerLatencies } from "./latency.ts";

/**
 * The failure detector. Each node decides locally, from its own traffic, which peers are down (Dynamo
 * §4.8.3).
 *
 * - A peer that sends nothing at all after a request is suspected, and gets a probe that bypasses queued
 *   data. If it still sends nothing, it is marked down. Any message from it marks it up again immediately.
 * - A peer that responds, but much later than the others, is marked slow rather than down (latency.ts).
 * - A peer that sends messages but never responds is not receiving this node's messages (a one-way link), and
 *   is also marked down.
 * - A timed-out peer that reappears with an unsolicited message is on probation and must respond to a probe
 *   soon. Otherwise each of its own probes would briefly mark it up.
 *
 * Invariant: timeouts are counted in ticks of the local event loop and never read from a clock. Each tick
 * represents one iteration in which sockets were read, and a late tick does not count. A node that was itself
 * paused or starved therefore does not mark peers down for messages that it failed to read (the idea of
 * Lifeguard, arXiv 1707.00788).
 *
 * A suspension of the machine is a stall too. The monotonic clock stops meanwhile, so only the wall clock shows it. A
 * wall clock that is set forward looks the same, which merely delays the work that waits for a time without stalls.
 *
 * Overload does not cause flapping, because probes wait for neither the disk nor queued data. A busy peer is
 * marked down only if its event loop is blocked for more than half a second, and one response to any request
 * marks it up again.
 */

/**
 * `timeoutScale` multiplies `stallMs`, `silentTicks` and `oneWayTicks`. Probes are sent just as often at any scale,
 * so a peer that recovers is marked up just as soon.
 */
export const DETECTOR = {
  tickMs: 200,
  /** A tick that is later than this means that the local node has stalled. */
  stallMs: 500,
  /** After this many ticks without a message (200–400 ms), the peer is probed on every tick. */
  suspectTicks: 2,
  /** After this many ticks without a message (600–800 ms), the peer is marked down. */
  silentTicks: 4,
  /** A peer that sends messages but no responses is first probed every second, and then marked down. */
  noResponseProbeTicks: 5,
  oneWayTicks: 15,
  /** An idle peer is probed after this many ticks (2 s), so that a frozen one is detected within 3 s. */
  idleTicks: 10,
  /**
   * The average number of idle probes per tick, which bounds their cost in a large cluster: with more than
   * 100 peers, each is probed less often. Failures of peers that receive requests are detected just as
   * quickly.
   */
  idleProbesPerTick: 10,
  /** A peer that is connected but marked down is probed after 1, 2, 4 and 8 s, and then every 10 s. */
  downProbeTicks: [5, 10, 20, 40, 50],
  /** A slow peer gets few requests, so it is probed every second to see whether it still is. */
  slowProbeTicks: 5,
} as const;

/** The local status of a peer. A slow peer is a member like any other, but is tried last. */
export type PeerStatus = "up" | "slow" | "down";

/**
 * The reason for a peer's status:
 *
 * - `timeout`: no message of any kind has arrived since a request was sent.
 * - `one_way_link`: messages arrive but responses do not, so this node's messages are not reaching the peer.
 * - `high_latency`: the peer responds, but much later than the others.
 * - `responsive`: the peer is up.
 */
type PeerStatusReason =
  "never_connected" | "disconnected" | "timeout" | "one_way_link" | "high_latency" | "responsive";

export interface PeerHealth {
  readonly status: PeerStatus;
  readonly reason: PeerStatusReason;
  /** When the status was set, on the local monotonic clock. */
  readonly sinceMs: number;
}

export interface PeerStatusChange extends PeerHealth {
  readonly peer: NodeId;
  readonly before: PeerHealth;
}

interface Peer {
  connected: boolean;
  health: PeerHealth;
  healthySinceMs: number;
  /** The total of its outages that have ended, and the start of the latest. See `downMs`. */
  downMs: number;
  downSinceMs: number;
  /** The ticks of the first call since the peer's last message, and since its last response. NONE if there was none. */
  awaitingMessageSince: number;
  awaitingResponseSince: number;
  lastMessageTick: number;
  /** Set when a timed-out peer sends a message again, until it responds to a call. */
  onProbation: boolean;
  probeTick: number;
  /** The number of probes since the status was set. */
  probes: number;
}

const NONE = -1;

interface DetectorDeps {
  readonly monotonicMs: () => number;
  readonly wallMs: () => number;
  readonly timeoutScale: number;
  /** The age of the oldest write that waits for this node's own disk. */
  readonly oldestWriteAgeMs: () => number;
  /** Called synchronously by the event that changed the status. */
  readonly onChange: (change: PeerStatusChange) => void;
}

export class FailureDetector implements CallObserver {
  readonly latency: PeerLatencies;
  readonly #deps: DetectorDeps;
  readonly #peers = new Map<NodeId, Peer>();
  /** The number of connected peers. */
  #connected = 0;
  /** Counts the ticks during which this node was not stalled. */
  #tick = 0;
  /** The time of the last tick, or of `start` before the first tick. */
  #lastTickMs: number | undefined;
  /** The wall clock at that time. */
  #lastTickWallMs = 0;
  #startedMs: number | undefined;
  #stallEndMs = Number.NEGATIVE_INFINITY;
  #stalledMs = 0;

  constructor(deps: DetectorDeps) {
    this.#deps = deps;
    this.latency = new PeerLatencies(deps.timeoutScale);
  }

  connected(id: NodeId): void {
    const peer = this.#peers.get(id) ?? this.#newPeer(id);
    if (!peer.connected) this.#connected += 1;
    peer.connected = true;
    this.latency.connected(id);
    this.#clear(peer);
    this.#setResponsive(id, peer);
  }

  disconnected(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    if (peer.connected) this.#connected -= 1;
    peer.connected = false;
    this.latency.disconnected(id);
    this.#clear(peer);
    this.#setStatus(id, peer, "down", "disconnected");
  }

  /** Records that a request was sent. */
  sent(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    if (peer.awaitingMessageSince === NONE) peer.awaitingMessageSince = this.#tick;
    if (peer.awaitingResponseSince === NONE) peer.awaitingResponseSince = this.#tick;
  }

  /** Records that a message of any kind arrived. */
  received(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.awaitingMessageSince = NONE;
    peer.lastMessageTick = this.#tick;
    if (peer.health.reason !== "timeout") return;
    // Calls sent before the timeout may be lost for good, which does not indicate a one-way link.
    peer.awaitingResponseSince = NONE;
    peer.onProbation = true;
    this.#setResponsive(id, peer);
  }

  responded(id: NodeId, kind: MeasuredKind | undefined, wait: Wait): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.awaitingResponseSince = NONE;
    peer.onProbation = false;
    if (peer.health.reason === "one_way_link") this.#setResponsive(id, peer);
    // A call that has lasted through an outage says nothing about how fast the peer is now.
    if (wait.elapsedMs <= this.healthyMs(id)) this.latency.recordResponse(id, kind, wait);
  }

  waiting(id: NodeId, kind: MeasuredKind, wait: Wait): void {
    if (wait.elapsedMs <= this.healthyMs(id)) this.latency.recordPending(id, kind, wait);
  }

  timedOut(id: NodeId, kind: MeasuredKind, wait: Wait): void {
    if (wait.elapsedMs <= this.healthyMs(id)) this.latency.recordDelay(id, kind, wait);
  }

  /** The first tick is expected `tickMs` from now, so a stall before it is detected too. */
  start(): void {
    this.#startedMs = this.#deps.monotonicMs();
    this.#lastTickMs = this.#startedMs;
    this.#lastTickWallMs = this.#deps.wallMs();
  }

  /**
   * Must be called every `tickMs`. Returns the peers to probe now, and how long the local node was stalled
   * (normally 0).
   */
  tick(): { probe: NodeId[]; stalledMs: number } {
    const monotonicMs = this.#deps.monotonicMs();
    const lateMs = monotonicMs - (this.#lastTickMs ?? monotonicMs) - DETECTOR.tickMs;
    const stallMs = this.#unseenStallMs();
    this.#lastTickMs = monotonicMs;
    this.#lastTickWallMs = this.#deps.wallMs();
    this.#stalledMs += stallMs;
    if (stallMs > 0) this.#stallEndMs = monotonicMs;
    const stalledMs = Math.max(0, stallMs - DETECTOR.tickMs);
    // The wall clock has no say in which ticks count, so that a wrong one cannot delay the detection of failures.
    if (lateMs > DETECTOR.stallMs * this.#deps.timeoutScale) return { probe: [], stalledMs };
    this.#tick += 1;
    this.latency.tick(this.#deps.oldestWriteAgeMs());
    const probe: NodeId[] = [];
    const idleTicks = Math.max(DETECTOR.idleTicks, Math.ceil(this.#connected / DETECTOR.idleProbesPerTick));
    for (const [id, peer] of this.#peers) {
      if (!peer.connected) continue;
      this.#updateStatus(id, peer);
      if (!this.#isProbeDue(peer, idleTicks)) continue;
      peer.probeTick = this.#tick;
      peer.probes += 1;
      probe.push(id);
    }
    return { probe, stalledMs };
  }

  /** The total of this node's stalls, counting one that no tick has seen yet. */
  stalledMs(): number {
    return this.#stalledMs + this.#unseenStallMs();
  }

  /** How long this node has run without a stall, counting one that no tick has seen yet. 0 before `start`. */
  stallFreeMs(): number {
    if (this.#startedMs === undefined || this.#unseenStallMs() > 0) return 0;
    return this.#deps.monotonicMs() - Math.max(this.#startedMs, this.#stallEndMs);
  }

  /**
   * The length of a stall since the last tick, or 0 if there was none. It may have begun right after that tick, so the
   * entire time since then is included.
   */
  #unseenStallMs(): number {
    const { monotonicMs, wallMs, timeoutScale } = this.#deps;
    if (this.#lastTickMs === undefined) return 0;
    const sinceTickMs = Math.max(monotonicMs() - this.#lastTickMs, wallMs() - this.#lastTickWallMs);
    return sinceTickMs - DETECTOR.tickMs > DETECTOR.stallMs * timeoutScale ? sinceTickMs : 0;
  }

  /** The total time for which the peer has been down since it first connected, each time from its last message on. */
  downMs(id: NodeId): number {
    const peer = this.#peers.get(id);
    if (peer === undefined) return 0;
    return peer.downMs + (peer.health.status === "down" ? this.#deps.monotonicMs() - peer.downSinceMs : 0);
  }

  /** The reason is "never_connected" for a peer that this process has never been connected to. */
  health(id: NodeId): PeerHealth {
    return this.#peers.get(id)?.health ?? NEVER_CONNECTED;
  }

  isHealthy(id: NodeId): boolean {
    const peer = this.#peers.get(id);
    return peer !== undefined && peer.health.status !== "down";
  }

  /** How long the peer has been healthy without interruption, or 0 if it is down. */
  healthyMs(id: NodeId): number {
    return this.isHealthy(id) ? this.#deps.monotonicMs() - this.#peers.get(id)!.healthySinceMs : 0;
  }

  isSlow(id: NodeId): boolean {
    return this.#peers.get(id)?.health.status === "slow";
  }

  /** The connected peers, in the order in which they first connected. */
  connectedPeers(): NodeId[] {
    const ids: NodeId[] = [];
    for (const [id, peer] of this.#peers) if (peer.connected) ids.push(id);
    return ids;
  }

  #newPeer(id: NodeId): Peer {
    const peer: Peer = {
      connected: false,
      health: NEVER_CONNECTED,
      awaitingMessageSince: NONE,
      awaitingResponseSince: NONE,
      lastMessageTick: this.#tick,
      healthySinceMs: 0,
      downMs: 0,
      downSinceMs: this.#deps.monotonicMs(),
      onProbation: false,
      probeTick: this.#tick,
      probes: 0,
    };
    this.#peers.set(id, peer);
    return peer;
  }

  #clear(peer: Peer): void {
    peer.awaitingMessageSince = NONE;
    peer.awaitingResponseSince = NONE;
    peer.lastMessageTick = this.#tick;
    peer.onProbation = false;
  }

  #updateStatus(id: NodeId, peer: Peer): void {
    if (peer.health.status === "down") return;
    if (this.#ticksSince(peer.awaitingMessageSince) >= DETECTOR.silentTicks * this.#deps.timeoutScale) {
      this.#setStatus(id, peer, "down", "timeout");
    } else if (
      this.#ticksSince(peer.awaitingResponseSince) >=
      (peer.onProbation ? DETECTOR.silentTicks : DETECTOR.oneWayTicks) * this.#deps.timeoutScale
    ) {
      this.#setStatus(id, peer, "down", "one_way_link");
    } else this.#setResponsive(id, peer);
  }

  #setResponsive(id: NodeId, peer: Peer): void {
    if (this.latency.isSlow(id)) this.#setStatus(id, peer, "slow", "high_latency");
    else this.#setStatus(id, peer, "up", "responsive");
  }

  #isProbeDue(peer: Peer, idleTicks: number): boolean {
    const sinceProbe = this.#tick - peer.probeTick;
    if (peer.health.status === "down") {
      const intervals = DETECTOR.downProbeTicks;
      // The peer's messages are arriving, so the other direction may have recovered too.
      if (peer.health.reason === "one_way_link" && peer.lastMessageTick > peer.probeTick)
        return sinceProbe >= intervals[0];
      return sinceProbe >= intervals[Math.min(peer.probes, intervals.length - 1)]!;
    }
    if (peer.onProbation || this.#ticksSince(peer.awaitingMessageSince) >= DETECTOR.suspectTicks) return true;
    if (this.#ticksSince(peer.awaitingResponseSince) >= DETECTOR.noResponseProbeTicks)
      return sinceProbe >= DETECTOR.noResponseProbeTicks;
    if (peer.health.status === "slow") return sinceProbe >= DETECTOR.slowProbeTicks;
    return this.#tick - peer.lastMessageTick >= idleTicks && sinceProbe >= idleTicks;
  }

  /** Returns 0 for NONE. */
  #ticksSince(tick: number): number {
    return tick === NONE ? 0 : this.#tick - tick;
  }

  #setStatus(id: NodeId, peer: Peer, status: PeerHealth["status"], reason: PeerStatusReason): void {
    const before = peer.health;
    if (before.status === status && before.reason === reason) return;
    peer.downMs = this.downMs(id);
    peer.health = { status, reason, sinceMs: this.#deps.monotonicMs() };
    const silentMs = before.status === "down" ? 0 : this.#ticksSince(peer.lastMessageTick) * DETECTOR.tickMs;
    peer.downSinceMs = peer.health.sinceMs - silentMs;
    if (before.status === "down") peer.healthySinceMs = peer.health.sinceMs;
    peer.probes = 0;
    if (status === "down") peer.probeTick = this.#tick;
    this.#deps.onChange({ peer: id, before, ...peer.health });
  }
}

const NEVER_CONNECTED: PeerHealth = { status: "down", reason: "never_connected", sinceMs: 0 };
