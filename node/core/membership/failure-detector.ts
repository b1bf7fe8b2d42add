import type { NodeId } from "../node-id.ts";
import { CALL_LATE_MS, type CallWatch } from "../rpc/rpc.ts";

/**
 * The failure detector. Each node decides locally, from its own traffic, which peers are down (Dynamo
 * §4.8.3).
 *
 * - A peer that sends nothing at all after a request is suspected, and gets a probe that bypasses queued
 *   data. If it still sends nothing, it is marked down. Any message from it marks it up again immediately.
 * - A peer that responds, but whose disk keeps reads or writes waiting, is marked slow rather than down.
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
 * Overload does not cause flapping, because probes wait for neither the disk nor queued data. A busy peer is
 * marked down only if its event loop is blocked for more than half a second, and one response to any request
 * marks it up again.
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
  unansweredProbeTicks: 5,
  deafTicks: 15,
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
  /** A peer is marked slow after this many consecutive late reads, or consecutive late writes. */
  lateInARow: 3,
  /** A peer is no longer slow after this many ticks without a late call. */
  slowTicks: 50,
} as const;

/** The local status of a peer. A slow peer is a member like any other, but is tried last. */
export type Belief = "up" | "slow" | "down";

/**
 * The reason for a peer's status:
 *
 * - `timeout`: no message of any kind has arrived since a request was sent.
 * - `one_way_link`: messages arrive but responses do not, so this node's messages are not reaching the peer.
 * - `high_latency`: the peer responds, but is late on calls that need its disk.
 * - `responsive`: the peer is up.
 */
type BeliefReason = "never_connected" | "disconnected" | "silent" | "deaf" | "late" | "heard";

export interface PeerHealth {
  readonly belief: Belief;
  readonly reason: BeliefReason;
  /** When the status was set, on the local monotonic clock. */
  readonly sinceMs: number;
}

export interface BeliefChange extends PeerHealth {
  readonly peer: NodeId;
  readonly before: PeerHealth;
}

/** Foreground calls to a replica. A peer can be slow for one kind and not for the other. */
type MeasuredCall = "replicate" | "read";

interface Peer {
  connected: boolean;
  health: PeerHealth;
  /**
   * The tick of the first call since the peer's last message (or response, below); NONE if there was none.
   */
  silentSince: number;
  unansweredSince: number;
  heardTick: number;
  /** Set when a timed-out peer sends a message again, until it responds to a call. */
  onTrial: boolean;
  probeTick: number;
  /** The number of probes since the status was set. */
  probes: number;
  readonly late: Record<MeasuredCall, number>;
  lateTick: number;
}

const NONE = -1;

interface DetectorDeps {
  /** Monotonic. */
  readonly nowMs: () => number;
  /** Called synchronously by the event that changed the status. */
  readonly onChange: (change: BeliefChange) => void;
}

export class FailureDetector implements CallWatch {
  readonly #parts: DetectorDeps;
  readonly #peers = new Map<NodeId, Peer>();
  /** The number of connected peers. */
  #connected = 0;
  /** Counts the ticks during which this node was not stalled. */
  #tick = 0;
  /** The time of the last tick, or of `start` before the first tick. */
  #tickedMs: number | undefined;
  #startedMs: number | undefined;
  #stallEndMs = Number.NEGATIVE_INFINITY;

  constructor(parts: DetectorDeps) {
    this.#parts = parts;
  }

  connected(id: NodeId): void {
    const peer = this.#peers.get(id) ?? this.#newPeer(id);
    if (!peer.connected) this.#connected += 1;
    peer.connected = true;
    this.#clear(peer);
    this.#believe(id, peer, "up", "heard");
  }

  disconnected(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    if (peer.connected) this.#connected -= 1;
    peer.connected = false;
    this.#clear(peer);
    this.#believe(id, peer, "down", "disconnected");
  }

  /** Records that a request was sent. */
  sent(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    if (peer.silentSince === NONE) peer.silentSince = this.#tick;
    if (peer.unansweredSince === NONE) peer.unansweredSince = this.#tick;
  }

  /** Records that a message of any kind arrived. */
  heard(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.silentSince = NONE;
    peer.heardTick = this.#tick;
    if (peer.health.reason !== "silent") return;
    // Calls sent before the timeout may be lost for good, which does not indicate a one-way link.
    peer.unansweredSince = NONE;
    peer.onTrial = true;
    this.#believe(id, peer, "up", "heard");
  }

  /** Records a response. `measured` is set for foreground calls to a replica. */
  answered(id: NodeId, waitedMs: number, measured: MeasuredCall | undefined): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.unansweredSince = NONE;
    peer.onTrial = false;
    if (peer.health.reason === "deaf") this.#believe(id, peer, "up", "heard");
    if (measured === undefined || waitedMs > CALL_LATE_MS) return;
    peer.late[measured] = 0;
    if (peer.health.belief === "slow" && !isSlow(peer)) this.#believe(id, peer, "up", "heard");
  }

  /** Records a foreground call to a replica that is still pending after `CALL_LATE_MS`, once per call. */
  late(id: NodeId, sentAtMs: number, measured: MeasuredCall): void {
    const peer = this.#peers.get(id);
    // If this node has stalled since the call was sent, the response may have arrived without being read.
    if (peer === undefined || sentAtMs < this.#stallEndMs) return;
    peer.late[measured] += 1;
    peer.lateTick = this.#tick;
    if (peer.health.belief === "up" && isSlow(peer)) this.#believe(id, peer, "slow", "late");
  }

  /** The first tick is expected `tickMs` from now, so a stall before it is detected too. */
  start(): void {
    this.#startedMs = this.#parts.nowMs();
    this.#tickedMs = this.#startedMs;
  }

  /**
   * Must be called every `tickMs`. Returns the peers to probe now, and how long the local node was stalled
   * (normally 0).
   */
  tick(): { probe: NodeId[]; stalledMs: number } {
    const nowMs = this.#parts.nowMs();
    const lateMs = nowMs - (this.#tickedMs ?? nowMs) - DETECTOR.tickMs;
    this.#tickedMs = nowMs;
    if (lateMs > DETECTOR.stallMs) {
      this.#stallEndMs = nowMs;
      return { probe: [], stalledMs: lateMs };
    }
    this.#tick += 1;
    const probe: NodeId[] = [];
    const idleTicks = Math.max(DETECTOR.idleTicks, Math.ceil(this.#connected / DETECTOR.idleProbesPerTick));
    for (const [id, peer] of this.#peers) {
      if (!peer.connected) continue;
      this.#judge(id, peer);
      if (!this.#isProbeDue(peer, idleTicks)) continue;
      peer.probeTick = this.#tick;
      peer.probes += 1;
      probe.push(id);
    }
    return { probe, stalledMs: 0 };
  }

  /** How long this node has run without a stall, counting one that no tick has seen yet. 0 before `start`. */
  steadyMs(): number {
    const nowMs = this.#parts.nowMs();
    if (this.#startedMs === undefined || this.#tickedMs === undefined) return 0;
    if (nowMs - this.#tickedMs - DETECTOR.tickMs > DETECTOR.stallMs) return 0;
    return nowMs - Math.max(this.#startedMs, this.#stallEndMs);
  }

  /** The reason is "never_connected" for a peer that this process has never been connected to. */
  health(id: NodeId): PeerHealth {
    return this.#peers.get(id)?.health ?? STRANGER;
  }

  isHealthy(id: NodeId): boolean {
    const peer = this.#peers.get(id);
    return peer !== undefined && peer.health.belief !== "down";
  }

  isSlow(id: NodeId): boolean {
    return this.#peers.get(id)?.health.belief === "slow";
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
      health: STRANGER,
      silentSince: NONE,
      unansweredSince: NONE,
      heardTick: this.#tick,
      onTrial: false,
      probeTick: this.#tick,
      probes: 0,
      late: { replicate: 0, read: 0 },
      lateTick: NONE,
    };
    this.#peers.set(id, peer);
    return peer;
  }

  #clear(peer: Peer): void {
    peer.silentSince = NONE;
    peer.unansweredSince = NONE;
    peer.heardTick = this.#tick;
    peer.onTrial = false;
    peer.late.replicate = 0;
    peer.late.read = 0;
  }

  #judge(id: NodeId, peer: Peer): void {
    if (peer.health.belief === "down") return;
    if (this.#ticksSince(peer.silentSince) >= DETECTOR.silentTicks) {
      this.#believe(id, peer, "down", "silent");
    } else if (
      this.#ticksSince(peer.unansweredSince) >= (peer.onTrial ? DETECTOR.silentTicks : DETECTOR.deafTicks)
    ) {
      this.#believe(id, peer, "down", "deaf");
    } else if (peer.health.belief === "slow" && this.#ticksSince(peer.lateTick) >= DETECTOR.slowTicks) {
      peer.late.replicate = 0;
      peer.late.read = 0;
      this.#believe(id, peer, "up", "heard");
    }
  }

  #isProbeDue(peer: Peer, idleTicks: number): boolean {
    const sinceProbe = this.#tick - peer.probeTick;
    if (peer.health.belief === "down") {
      const pauses = DETECTOR.downProbeTicks;
      // The peer's messages are arriving, so the other direction may have recovered too.
      if (peer.health.reason === "deaf" && peer.heardTick > peer.probeTick) return sinceProbe >= pauses[0];
      return sinceProbe >= pauses[Math.min(peer.probes, pauses.length - 1)]!;
    }
    if (peer.onTrial || this.#ticksSince(peer.silentSince) >= DETECTOR.suspectTicks) return true;
    if (this.#ticksSince(peer.unansweredSince) >= DETECTOR.unansweredProbeTicks)
      return sinceProbe >= DETECTOR.unansweredProbeTicks;
    return this.#tick - peer.heardTick >= idleTicks && sinceProbe >= idleTicks;
  }

  /** Returns 0 for NONE. */
  #ticksSince(tick: number): number {
    return tick === NONE ? 0 : this.#tick - tick;
  }

  #believe(id: NodeId, peer: Peer, belief: PeerHealth["belief"], reason: BeliefReason): void {
    const before = peer.health;
    if (before.belief === belief && before.reason === reason) return;
    peer.health = { belief, reason, sinceMs: this.#parts.nowMs() };
    peer.probes = 0;
    if (belief === "down") peer.probeTick = this.#tick;
    // Earlier late calls are irrelevant once the peer has recovered.
    if (belief === "up") peer.late.replicate = peer.late.read = 0;
    this.#parts.onChange({ peer: id, before, ...peer.health });
  }
}

const STRANGER: PeerHealth = { belief: "down", reason: "never_connected", sinceMs: 0 };

function isSlow({ late }: Peer): boolean {
  return late.replicate >= DETECTOR.lateInARow || late.read >= DETECTOR.lateInARow;
}
