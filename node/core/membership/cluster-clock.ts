import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingState } from "../ring/preference-list.ts";
import { sleep } from "../scheduling.ts";

/**
 * Cluster time: the median of the members' wall clocks. Expiry uses it so that a single wrong clock has no
 * effect. With an even number of clocks the earlier median is used, so values expire late rather than early.
 *
 * For each member, this node tracks the difference between that member's wall clock and its own monotonic
 * clock. Every control request carries a sample, and the first ones arrive when a peer connects.
 */


interface ClusterClockDeps extends Runtime {
  readonly ring: Pick<RingState, "current">;
}

interface HeardClock {
  /** The member's wall clock minus this node's monotonic clock. */
  readonly differenceMs: number;
  readonly heardMs: number;
}

/** The maximum age of the cached median. A new sample invalidates it immediately. */
const MEASURED_EVERY_MS = 1_000;
/** A local clock that is off by more than this is logged as skewed. */
const OFF_MS = 1_000;
const LATELY_MS = 300_000;
const SETTLE_MS = 1_000;
const LOOK_MS = 20;
const ENOUGH_CLOCKS = 50;
const MAX_MOVED_MS = 30_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;

export class ClusterClock {
  readonly #parts: ClusterClockDeps;
  readonly #heard = new Map<NodeId, HeardClock>();
  #differenceMs = 0;
  #measuredMs = Number.NEGATIVE_INFINITY;
  /** One measurement per minute of the last hour, taken only while enough clocks had recent samples. */
  #hour: readonly { readonly atMs: number; readonly differenceMs: number }[] = [];
  #isOff = false;
  #ttlMarginMs = 0;

  constructor(parts: ClusterClockDeps) {
    this.#parts = parts;
  }

  /** Records a sample of another node's current wall clock. */
  heard(node: NodeId, wallMs: number): void {
    const heardMs = this.#parts.clock.monotonicMs();
    this.#heard.set(node, { differenceMs: wallMs - heardMs, heardMs });
    this.#measuredMs = Number.NEGATIVE_INFINITY;
  }

  /**
   * Resolves once there is a sample from every member, or after one second. Await it before serving clients:
   * until then only the local clock counts, and if that is wrong, values would expire at the wrong time.
   */
  async settled(timers: Pick<Runtime["timers"], "after">): Promise<void> {
    for (let looks = SETTLE_MS / LOOK_MS; looks > 0; looks--) {
      if (this.hasHeardAll()) return;
      await sleep(LOOK_MS, timers);
    }
  }

  /** Whether this process has received a sample from every member. */
  hasHeardAll(): boolean {
    return this.#others().every((id) => this.#heard.has(id));
  }

  /** Integer milliseconds since the Unix epoch. */
  nowMs(): number {
    const monotonicMs = this.#parts.clock.monotonicMs();
    if (monotonicMs - this.#measuredMs >= MEASURED_EVERY_MS) this.#measure(monotonicMs);
    return Math.max(0, Math.floor(monotonicMs + this.#differenceMs));
  }

  /**
   * The margin to add to the TTL of a write, normally 0. If the clocks are split evenly and the local one is
   * later, cluster time depends on a peer's clock that may be far behind. Without the margin, a value would
   * expire as soon as that clock was corrected or outvoted.
   */
  ttlMarginMs(): number {
    this.nowMs();
    return this.#ttlMarginMs;
  }

  /** How far the local wall clock is ahead of cluster time; negative if it is behind. */
  offsetMs(): number {
    return this.#parts.clock.wallMs() - this.nowMs();
  }

  /**
   * Whether cluster time is reliable enough to delete expired data: enough clocks must contribute to it now,
   * and it must not have jumped within the last hour. Until then, a wrong time can produce wrong responses
   * but cannot destroy data.
   */
  isSure(): boolean {
    const nowMs = this.#parts.clock.monotonicMs();
    this.#measure(nowMs);
    const moved = this.#hour.some(
      ({ differenceMs }) => Math.abs(differenceMs - this.#differenceMs) > MAX_MOVED_MS,
    );
    return this.#isBacked(nowMs) && !moved;
  }

  #measure(monotonicMs: number): void {
    const own = this.#parts.clock.wallMs() - monotonicMs;
    const others = this.#others().flatMap((id) => this.#heard.get(id)?.differenceMs ?? []);
    const differences = [own, ...others].sort((a, b) => a - b);
    this.#differenceMs = differences[(differences.length - 1) >> 1]!;
    this.#measuredMs = monotonicMs;
    const offsetMs = own - this.#differenceMs;
    const isTie = own === differences[differences.length >> 1];
    this.#ttlMarginMs = isTie && offsetMs > MAX_MOVED_MS ? Math.ceil(offsetMs) : 0;
    const isOff = Math.abs(offsetMs) > OFF_MS;
    if (isOff && !this.#isOff) this.#parts.observer.event({ kind: "clock_skew_detected", offsetMs });
    this.#isOff = isOff;
    const lastMs = this.#hour.at(-1)?.atMs ?? Number.NEGATIVE_INFINITY;
    if (monotonicMs - lastMs < MINUTE_MS || !this.#isBacked(monotonicMs)) return;
    const kept = this.#hour.filter(({ atMs }) => monotonicMs - atMs <= HOUR_MS);
    this.#hour = [...kept, { atMs: monotonicMs, differenceMs: this.#differenceMs }];
  }

  /** Whether a majority of the members have recent samples. In a large cluster, 50 are enough. */
  #isBacked(nowMs: number): boolean {
    const others = this.#others();
    const lately = others.filter((id) => nowMs - (this.#heard.get(id)?.heardMs ?? -Infinity) <= LATELY_MS);
    const majority = Math.floor((others.length + 1) / 2) + 1;
    return 1 + lately.length >= Math.min(majority, ENOUGH_CLOCKS);
  }

  #others(): NodeId[] {
    const members = this.#parts.ring.current()?.members ?? [];
    return members.flatMap(({ id }) => (id === this.#parts.self ? [] : [id]));
  }
}
