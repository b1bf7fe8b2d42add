import type { NodeId } from "../node-id.ts";
import { MEASURED_KINDS, type MeasuredKind, type Wait } from "../rpc/rpc.ts";

/**
 * Measures how long peers take to respond, and decides which are slow. Slow means slower than the others, so no node is
 * slow if all disks are slow or all nodes are overloaded.
 *
 * - A peer's *round trip* is its fastest recent response. It says nothing about health.
 * - Its *distance* is the round trip without the noise, so that the peers of one site compare as equal.
 * - Its *delay* is what a call takes beyond the round trip: a moving average of the worst call in each tick of the
 *   failure detector. Pings, reads and writes each have their own, because peers get different mixes of them.
 * - The *typical* delay is the median over the peers, so a slow minority does not raise it.
 * - A call is *late* beyond 40 ms plus four times the typical delay.
 *
 * Forwarded requests are not measured, because their time depends on third nodes.
 * See docs/contributing/decisions/0033-slow-nodes.md.
 */

/** `timeoutScale` multiplies the times in milliseconds, except for `maxRoundTripMs`. */
export const LATENCY = {
  lateMs: 40,
  lateFactor: 4,
  /**
   * A call that is still pending this long after it became late makes its peer slow at once. A peer that sends nothing
   * at all has been marked down by then.
   */
  stuckMs: 1_000,
  /** The moving average spans about this many ticks with calls, and needs `minSamples` to make a peer slow. */
  samples: 8,
  minSamples: 3,
  /** Each `Delay` and `Verdict` expires after this many ticks (10 s) without new evidence. */
  memoryTicks: 50,
  /** A verdict is gossiped only after this many ticks with evidence, which a single pause does not reach. */
  lastingTicks: 10,
  /** The round trip is the minimum over one to two such windows (5 minutes). */
  roundTripTicks: 1_500,
  /** About the longest round trip on Earth. It limits the error while a new connection has had only slow responses. */
  maxRoundTripMs: 300,
  /** Round trips that differ by no more than this are the same distance. */
  distanceGapMs: 10,
  /** Typical delays beyond these mean that most peers are short of CPU or disk bandwidth. */
  overloadMs: { ping: 100, read: 250, replicate: 500 },
} as const;

interface Delay {
  averageMs: number;
  samples: number;
  sampleTick: number;
  /** The slowest response in the current tick, or -1 if there was none. */
  worstMs: number;
  /** Like `worstMs`, but without this node's own stalls, for which the peer must not be blamed. */
  worstOfPeerMs: number;
}

interface Peer {
  /** The fastest response in the current and in the previous window. */
  fastestMs: number;
  previousFastestMs: number;
  readonly delays: Record<MeasuredKind, Delay>;
  readonly slow: Verdict;
}

export class PeerLatencies {
  readonly #timeoutScale: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** Each keeps its value while there are no calls of its kind. */
  readonly #typicalMs: Record<MeasuredKind, number> = { ping: 0, read: 0, replicate: 0 };
  readonly #slowDisk = new Verdict();
  readonly #overload = new Verdict();
  /** Undefined after a round trip has changed, which is rare. */
  #distancesMs: Map<NodeId, number> | undefined;
  #tick = 0;

  constructor(timeoutScale: number) {
    this.#timeoutScale = timeoutScale;
  }

  connected(id: NodeId): void {
    const newDelay = (): Delay => ({
      averageMs: 0,
      samples: 0,
      sampleTick: 0,
      worstMs: -1,
      worstOfPeerMs: -1,
    });
    const delays = { ping: newDelay(), read: newDelay(), replicate: newDelay() };
    this.#peers.set(id, { fastestMs: Infinity, previousFastestMs: Infinity, delays, slow: new Verdict() });
  }

  disconnected(id: NodeId): void {
    this.#peers.delete(id);
    this.#distancesMs = undefined;
  }

  recordResponse(id: NodeId, kind: MeasuredKind | undefined, wait: Wait): void {
    const peer = this.#peers.get(id);
    if (peer !== undefined && wait.elapsedMs < peer.fastestMs) {
      peer.fastestMs = wait.elapsedMs;
      this.#distancesMs = undefined;
    }
    if (kind !== undefined) this.recordDelay(id, kind, wait);
  }

  /** Also takes calls that time out. Otherwise a peer that misses every timeout would never be measured. */
  recordDelay(id: NodeId, kind: MeasuredKind, { elapsedMs, stalledMs }: Wait): void {
    const peer = this.#peers.get(id);
    if (peer === undefined) return;
    const delayMs = elapsedMs - roundTripOf(peer);
    const delay = peer.delays[kind];
    delay.worstMs = Math.max(delay.worstMs, delayMs);
    delay.worstOfPeerMs = Math.max(delay.worstOfPeerMs, delayMs - stalledMs);
  }

  /**
   * A pending call can make its peer slow, but does not enter the averages. Otherwise a network partition would raise
   * the typical delay, and so postpone the hedges to reachable nodes.
   */
  recordPending(id: NodeId, kind: MeasuredKind, { elapsedMs, stalledMs }: Wait): void {
    if (elapsedMs - stalledMs > this.lateMs(kind) + LATENCY.stuckMs * this.#timeoutScale)
      this.#peers.get(id)?.slow.confirm(this.#tick);
  }

  /** Ends a tick. `oldestWriteAgeMs` is the age of the oldest write that waits for this node's own disk. */
  tick(oldestWriteAgeMs: number): void {
    this.#tick += 1;
    for (const kind of MEASURED_KINDS) this.#compare(kind);
    if (oldestWriteAgeMs > this.lateMs("replicate")) this.#slowDisk.confirm(this.#tick);
    // This node's own disk counts as evidence of overload too. A node with a slow disk coordinates no writes, so it
    // cannot measure whether the other disks are just as slow.
    if (oldestWriteAgeMs > LATENCY.overloadMs.replicate * this.#timeoutScale)
      this.#overload.confirm(this.#tick);
    if (this.#tick % LATENCY.roundTripTicks !== 0) return;
    for (const peer of this.#peers.values())
      [peer.previousFastestMs, peer.fastestMs] = [peer.fastestMs, Infinity];
  }

  /** 0 for this node, and for a peer that has not responded yet. */
  roundTripMs(id: NodeId): number {
    const peer = this.#peers.get(id);
    return peer === undefined ? 0 : roundTripOf(peer);
  }

  /** The shortest round trip among the peers that are about as far away as this one. 0 within this node's site. */
  distanceMs(id: NodeId): number {
    return (this.#distancesMs ??= this.#groupByDistance()).get(id) ?? 0;
  }

  /**
   * Starts a new group wherever the sorted round trips have a gap. Fixed boundaries could separate a peer at 29.9 ms
   * from one at 30.1 ms, and the first would get all reads.
   */
  #groupByDistance(): Map<NodeId, number> {
    const distancesMs = new Map<NodeId, number>();
    let [distanceMs, previousMs] = [0, 0];
    for (const [id, peer] of [...this.#peers].sort(([, a], [, b]) => roundTripOf(a) - roundTripOf(b))) {
      const roundTripMs = roundTripOf(peer);
      if (roundTripMs - previousMs > LATENCY.distanceGapMs * this.#timeoutScale) distanceMs = roundTripMs;
      distancesMs.set(id, distanceMs);
      previousMs = roundTripMs;
    }
    return distancesMs;
  }

  /** Excludes the round trip, like `lateMs`. 0 before the first response. */
  typicalMs(kind: MeasuredKind): number {
    return this.#typicalMs[kind];
  }

  lateMs(kind: MeasuredKind): number {
    return LATENCY.lateMs * this.#timeoutScale + LATENCY.lateFactor * this.#typicalMs[kind];
  }

  isSlow(id: NodeId): boolean {
    return this.#peers.get(id)?.slow.holds(this.#tick) === true;
  }

  /** The verdicts that have lasted long enough to tell other nodes. */
  report(): { slowPeers: NodeId[]; hasSlowDisk: boolean; seesOverload: boolean } {
    return {
      slowPeers: [...this.#peers].flatMap(([id, { slow }]) => (slow.isLasting(this.#tick) ? id : [])),
      hasSlowDisk: this.#slowDisk.isLasting(this.#tick),
      seesOverload: this.#overload.isLasting(this.#tick),
    };
  }

  #compare(kind: MeasuredKind): void {
    const averages: number[] = [];
    for (const { delays } of this.#peers.values()) {
      const delay = delays[kind];
      if (this.#tick - delay.sampleTick > LATENCY.memoryTicks) delay.samples = 0;
      if (delay.worstMs >= 0) {
        delay.samples = Math.min(LATENCY.samples, delay.samples + 1);
        delay.averageMs += (delay.worstMs - delay.averageMs) / delay.samples;
        delay.sampleTick = this.#tick;
      }
      if (delay.samples > 0) averages.push(delay.averageMs);
    }
    if (averages.length === 0) return;
    // The lower median, so that one of two peers can be slow.
    const typicalMs = averages.sort((a, b) => a - b)[(averages.length - 1) >> 1]!;
    this.#typicalMs[kind] = typicalMs;
    const [lateMs, overloadMs] = [this.lateMs(kind), LATENCY.overloadMs[kind] * this.#timeoutScale];
    for (const { delays, slow } of this.#peers.values()) {
      const delay = delays[kind];
      // The average falls slowly after a peer has recovered, so it counts only if a call in this tick was late too.
      if (delay.samples >= LATENCY.minSamples && Math.min(delay.averageMs, delay.worstOfPeerMs) > lateMs)
        slow.confirm(this.#tick);
      if (Math.min(typicalMs, delay.worstMs) > overloadMs) this.#overload.confirm(this.#tick);
      delay.worstMs = delay.worstOfPeerMs = -1;
    }
  }
}

function roundTripOf({ fastestMs, previousFastestMs }: Peer): number {
  const roundTripMs = Math.min(fastestMs, previousFastestMs);
  return roundTripMs === Infinity ? 0 : Math.min(roundTripMs, LATENCY.maxRoundTripMs);
}

/** A finding that holds until `memoryTicks` have passed without evidence for it. */
class Verdict {
  #lastTick = -Infinity;
  /** The number of ticks with evidence since it began to hold. */
  #ticks = 0;

  confirm(tick: number): void {
    if (tick === this.#lastTick) return;
    this.#ticks = this.holds(tick) ? this.#ticks + 1 : 1;
    this.#lastTick = tick;
  }

  holds(tick: number): boolean {
    return tick - this.#lastTick < LATENCY.memoryTicks;
  }

  isLasting(tick: number): boolean {
    return this.holds(tick) && this.#ticks >= LATENCY.lastingTicks;
  }
}
