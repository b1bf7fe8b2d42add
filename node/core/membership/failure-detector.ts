import type { NodeId } from "../node-id.ts";
import { CALL_LATE_MS, type CallWatch } from "../rpc/rpc.ts";

/**
 * Decides which peers are believed down. Each node judges alone, from its own traffic (Dynamo §4.8.3).
 *
 * - If a peer was asked and nothing at all is heard from it, it is suspected. It gets a probe that overtakes
 *   all data. If that brings no sign of life either, the peer is down. Anything that is heard from it ends
 *   this belief at once.
 * - If a peer is heard, but its disk keeps reads or writes waiting, it is slow. That is not down.
 * - If a peer is heard but answers nothing, it does not hear this node. Then it is down too.
 * - If a silent peer is heard again without having been asked, it must answer a probe soon. Otherwise each of
 *   its own probes would bring it back for a moment.
 *
 * Invariant: silence is counted in ticks of this node's own event loop, never read off a clock. Each tick
 * stands for one turn in which sockets were read. A tick that comes late does not count. So a node that was
 * itself stopped or starved blames no peer for messages that it did not read (the idea of Lifeguard,
 * arXiv 1707.00788).
 *
 * Overload does not make the belief flap, because probes wait for no disk and no data. A busy peer is
 * believed down only if its event loop is blocked for more than half a second. One answer to any request ends
 * that.
 */
export const DETECTOR = {
  tickMs: 200,
  /** If a tick is later than this, this node has stalled. */
  stallMs: 500,
  /** Silent for this many ticks: a probe at each tick. With 200 ms: from 200 to 400 ms on. */
  suspectTicks: 2,
  /** Silent for this many ticks: down. With 200 ms: after 600 to 800 ms. */
  silentTicks: 4,
  /** Heard, but without an answer for this many ticks: a probe each second, then down. */
  unansweredProbeTicks: 5,
  deafTicks: 15,
  /** Nothing heard for this many ticks, and no reason to call: a probe. 2 s, to find a frozen peer in 3 s. */
  idleTicks: 10,
  /**
   * Such probes a tick, on average. This bounds them in a large cluster: with more than 100 peers, each gets
   * its probe later. If a node has a reason to call a peer, it still finds out as early.
   */
  idleProbesPerTick: 10,
  /** Probes of a peer that is down but connected: after 1, 2, 4, 8 and then every 10 s. */
  downProbeTicks: [5, 10, 20, 40, 50],
  /** This many late reads, or late writes, without a prompt one in between: the peer is slow. */
  lateInARow: 3,
  /** This many ticks without another late answer: the peer is no longer slow. */
  slowTicks: 50,
} as const;

/** What this node believes about a peer. A slow peer is a member like any other, but is asked last. */
export type Belief = "up" | "slow" | "down";

/**
 * Why this node believes it:
 *
 * - `silent`: the peer was asked, and nothing at all is heard.
 * - `deaf`: the peer is heard but answers nothing. So this node's messages do not reach it.
 * - `late`: the peer answers, but not the calls that need its disk.
 * - `heard`: the peer is up.
 */
type BeliefReason = "never_connected" | "disconnected" | "silent" | "deaf" | "late" | "heard";

export interface PeerHealth {
  readonly belief: Belief;
  readonly reason: BeliefReason;
  /** When the belief began, on this node's monotonic clock. */
  readonly sinceMs: number;
}

export interface BeliefChange extends PeerHealth {
  readonly peer: NodeId;
  readonly before: PeerHealth;
}

/** Foreground calls to a replica. It can be slow in one kind and not in the other. */
type MeasuredCall = "replicate" | "read";

interface Peer {
  connected: boolean;
  health: PeerHealth;
  /** Tick of the first call since the peer was last heard, or last answered; NONE without such a call. */
  silentSince: number;
  unansweredSince: number;
  heardTick: number;
  /** True if the peer was silent, is heard again, and has not answered anything yet. */
  onTrial: boolean;
  probeTick: number;
  /** Probes since the belief began. */
  probes: number;
  readonly late: Record<MeasuredCall, number>;
  lateTick: number;
}

const NONE = -1;

interface DetectorDeps {
  /** Monotonic. */
  readonly nowMs: () => number;
  /** Called by the event that changed the belief, before that event returns. */
  readonly onChange: (change: BeliefChange) => void;
}

export class FailureDetector implements CallWatch {
  readonly #parts: DetectorDeps;
  readonly #peers = new Map<NodeId, Peer>();
  /** How many peers are connected. */
  #connected = 0;
  /** Ticks in which this node was running. */
  #tick = 0;
  /** Time of the last tick. Before the first tick: time of the start, or undefined. */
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

  /** A call that expects an answer was sent. */
  sent(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    if (peer.silentSince === NONE) peer.silentSince = this.#tick;
    if (peer.unansweredSince === NONE) peer.unansweredSince = this.#tick;
  }

  /** A message arrived, whatever it says. */
  heard(id: NodeId): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    peer.silentSince = NONE;
    peer.heardTick = this.#tick;
    if (peer.health.reason !== "silent") return;
    // Calls that were sent before its silence may be lost for good. That does not make the peer deaf.
    peer.unansweredSince = NONE;
    peer.onTrial = true;
    this.#believe(id, peer, "up", "heard");
  }

  /** A call was answered. `measured` is set for foreground calls to a replica. */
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

  /** A foreground call to a replica has no answer after `CALL_LATE_MS`. Reported once for each call. */
  late(id: NodeId, sentAtMs: number, measured: MeasuredCall): void {
    const peer = this.#peers.get(id);
    // If this node has stalled since the call was sent, the answer may have arrived unread.
    if (peer === undefined || sentAtMs < this.#stallEndMs) return;
    peer.late[measured] += 1;
    peer.lateTick = this.#tick;
    if (peer.health.belief === "up" && isSlow(peer)) this.#believe(id, peer, "slow", "late");
  }

  /** The first tick is due `tickMs` from now. A stall before it counts too. */
  start(): void {
    this.#startedMs = this.#parts.nowMs();
    this.#tickedMs = this.#startedMs;
  }

  /**
   * Must be called every `tickMs`. Returns the peers to probe now, and for how long this node itself was
   * stopped, or 0.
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

  /** How long this node has run without a stall, even one that no tick has seen yet. 0 before the start. */
  steadyMs(): number {
    const nowMs = this.#parts.nowMs();
    if (this.#startedMs === undefined || this.#tickedMs === undefined) return 0;
    if (nowMs - this.#tickedMs - DETECTOR.tickMs > DETECTOR.stallMs) return 0;
    return nowMs - Math.max(this.#startedMs, this.#stallEndMs);
  }

  /** "never_connected" for a peer that this process has not met. */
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

  /** Connected peers, in the order in which this process met them. */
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
      // The peer can be heard, so perhaps it hears this node again.
      if (peer.health.reason === "deaf" && peer.heardTick > peer.probeTick) return sinceProbe >= pauses[0];
      return sinceProbe >= pauses[Math.min(peer.probes, pauses.length - 1)]!;
    }
    if (peer.onTrial || this.#ticksSince(peer.silentSince) >= DETECTOR.suspectTicks) return true;
    if (this.#ticksSince(peer.unansweredSince) >= DETECTOR.unansweredProbeTicks)
      return sinceProbe >= DETECTOR.unansweredProbeTicks;
    return this.#tick - peer.heardTick >= idleTicks && sinceProbe >= idleTicks;
  }

  /** 0 if nothing is waited for. */
  #ticksSince(tick: number): number {
    return tick === NONE ? 0 : this.#tick - tick;
  }

  #believe(id: NodeId, peer: Peer, belief: PeerHealth["belief"], reason: BeliefReason): void {
    const before = peer.health;
    if (before.belief === belief && before.reason === reason) return;
    peer.health = { belief, reason, sinceMs: this.#parts.nowMs() };
    peer.probes = 0;
    if (belief === "down") peer.probeTick = this.#tick;
    // What was late before says nothing about a peer that is back.
    if (belief === "up") peer.late.replicate = peer.late.read = 0;
    this.#parts.onChange({ peer: id, before, ...peer.health });
  }
}

const STRANGER: PeerHealth = { belief: "down", reason: "never_connected", sinceMs: 0 };

function isSlow({ late }: Peer): boolean {
  return late.replicate >= DETECTOR.lateInARow || late.read >= DETECTOR.lateInARow;
}
