import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingView } from "../ring/preference-list.ts";
import { survivorsOf } from "../ring/ring.ts";
import { sleep } from "../scheduling.ts";

/**
 * Cluster time: the median of the members' wall clocks. Expiry uses it so that a single wrong clock has no
 * effect. With an even number of clocks the earlier median is used, so values expire late rather than early.
 *
 * For each member, this node tracks the difference between that member's wall clock and its own monotonic
 * clock. Every control request carries a sample, and the first ones arrive when a peer connects.
 */

interface ClusterClockDeps extends Runtime {
  readonly ring: Pick<RingView, "current">;
  /** Called with cluster time whenever the median has been computed anew, before anyone else can read it. */
  readonly onMeasured: (nowMs: number) => void;
}

interface ClockSample {
  /** The member's wall clock minus this node's monotonic clock. */
  readonly differenceMs: number;
  readonly receivedAtMs: number;
}

/** The maximum age of the cached median. A new sample invalidates it immediately. */
const MEASURE_INTERVAL_MS = 1_000;
/** A local clock that is off by more than this is logged as skewed. */
const MAX_SKEW_MS = 1_000;
const MAX_SAMPLE_AGE_MS = 300_000;
const SETTLE_MS = 1_000;
const POLL_INTERVAL_MS = 20;
const MAX_REQUIRED_CLOCKS = 50;
const MAX_JUMP_MS = 30_000;
const MINUTE_MS = 60_000;
const HOUR_MS = 3_600_000;

export class ClusterClock {
  readonly #deps: ClusterClockDeps;
  readonly #samples = new Map<NodeId, ClockSample>();
  /** By member, its wall clock minus its monotonic clock in the latest message that has arrived promptly. */
  readonly #clockGapsMs = new Map<NodeId, number>();
  #differenceMs = 0;
  #measuredMs = Number.NEGATIVE_INFINITY;
  /** One measurement per minute of the last hour, taken only while enough clocks had recent samples. */
  #history: readonly { readonly atMs: number; readonly differenceMs: number }[] = [];
  #isSkewed = false;
  #ttlMarginMs = 0;

  constructor(deps: ClusterClockDeps) {
    this.#deps = deps;
  }

  /**
   * How long a member's message was really in transit, if its monotonic clock suggests `ageMs`. That clock stops during a
   * suspension, which makes the next messages seem older by as much as the wall clock has gained on it.
   */
  transitMs(
    node: NodeId,
    sent: { readonly monotonicMs: number; readonly wallMs: number },
    ageMs: number,
  ): number {
    const gapMs = sent.wallMs - sent.monotonicMs;
    if (ageMs < MAX_SKEW_MS) this.#clockGapsMs.set(node, gapMs);
    const suspendedMs = gapMs - (this.#clockGapsMs.get(node) ?? gapMs);
    return suspendedMs > MAX_SKEW_MS / 2 ? Math.max(0, ageMs - suspendedMs) : ageMs;
  }

  /** Records a sample of another node's current wall clock. */
  recordSample(node: NodeId, wallMs: number): void {
    const receivedAtMs = this.#monotonicMs();
    const differenceMs = wallMs - receivedAtMs;
    this.#samples.set(node, { differenceMs, receivedAtMs });
    this.#measuredMs = Number.NEGATIVE_INFINITY;
    // Measure at once if cluster time may have gone back. A node that coordinates no requests rarely reads the time,
    // but `onMeasured` must still run promptly.
    if (differenceMs < this.#differenceMs - MAX_JUMP_MS) this.#measure(receivedAtMs);
  }

  /**
   * Resolves once there is a sample from every member, or after `timeoutScale` seconds. Await it before serving
   * clients: until then only the local clock counts, and if that is wrong, values would expire at the wrong time.
   */
  async settled(timers: Pick<Runtime["timers"], "after">): Promise<void> {
    for (let polls = (SETTLE_MS * this.#deps.timeoutScale) / POLL_INTERVAL_MS; polls > 0; polls--) {
      if (this.hasAllSamples()) return;
      await sleep(POLL_INTERVAL_MS, timers);
    }
  }

  /** Whether this process has received a sample from every member. */
  hasAllSamples(): boolean {
    return this.#others().every((id) => this.#samples.has(id));
  }

  /** Whether the clocks of a majority of the members are known to be before this time. */
  isMajorityBefore(timeMs: number): boolean {
    const { clock } = this.#deps;
    const others = this.#others();
    const times = others.map((id) => this.#monotonicMs() + (this.#samples.get(id)?.differenceMs ?? Infinity));
    return 2 * [clock.wallMs(), ...times].filter((each) => each < timeMs).length > others.length + 1;
  }

  /** Integer milliseconds since the Unix epoch. */
  nowMs(): number {
    const monotonicMs = this.#monotonicMs();
    if (monotonicMs - this.#measuredMs >= MEASURE_INTERVAL_MS) this.#measure(monotonicMs);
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
    return this.#deps.clock.wallMs() - this.nowMs();
  }

  /**
   * Whether cluster time is reliable enough to delete expired data: enough clocks must contribute to it now,
   * and it must not have jumped within the last hour. Until then, a wrong time can produce wrong responses
   * but cannot destroy data.
   */
  isReliable(): boolean {
    const monotonicMs = this.#monotonicMs();
    this.#measure(monotonicMs);
    const hasJumped = this.#history.some(
      ({ differenceMs }) => Math.abs(differenceMs - this.#differenceMs) > MAX_JUMP_MS,
    );
    return this.#hasEnoughSamples(monotonicMs) && !hasJumped;
  }

  #measure(monotonicMs: number): void {
    const own = this.#deps.clock.wallMs() - monotonicMs;
    const others = this.#others().flatMap((id) => this.#samples.get(id)?.differenceMs ?? []);
    const differences = [own, ...others].sort((a, b) => a - b);
    this.#differenceMs = differences[(differences.length - 1) >> 1]!;
    this.#measuredMs = monotonicMs;
    const offsetMs = own - this.#differenceMs;
    const isTie = own === differences[differences.length >> 1];
    this.#ttlMarginMs = isTie && offsetMs > MAX_JUMP_MS ? Math.ceil(offsetMs) : 0;
    const isSkewed = Math.abs(offsetMs) > MAX_SKEW_MS;
    if (isSkewed && !this.#isSkewed) this.#deps.observer.event({ kind: "clock_skew_detected", offsetMs });
    this.#isSkewed = isSkewed;
    this.#deps.onMeasured(monotonicMs + this.#differenceMs);
    const lastMs = this.#history.at(-1)?.atMs ?? Number.NEGATIVE_INFINITY;
    if (monotonicMs - lastMs < MINUTE_MS || !this.#hasEnoughSamples(monotonicMs)) return;
    const recent = this.#history.filter(({ atMs }) => monotonicMs - atMs <= HOUR_MS);
    this.#history = [...recent, { atMs: monotonicMs, differenceMs: this.#differenceMs }];
  }

  /**
   * Whether recent samples show that a majority of the members' clocks are at most `MAX_JUMP_MS` behind cluster time.
   * This is checked because, while samples are missing, the median can come from a minority of wrong clocks. In a large
   * cluster, 50 clocks are enough.
   */
  #hasEnoughSamples(monotonicMs: number): boolean {
    const others = this.#others();
    const recent = others.flatMap((id) => {
      const sample = this.#samples.get(id);
      return sample !== undefined && monotonicMs - sample.receivedAtMs <= MAX_SAMPLE_AGE_MS
        ? sample.differenceMs
        : [];
    });
    const own = this.#deps.clock.wallMs() - monotonicMs;
    const reached = [own, ...recent].filter(
      (differenceMs) => differenceMs >= this.#differenceMs - MAX_JUMP_MS,
    );
    const majority = Math.floor((others.length + 1) / 2) + 1;
    return reached.length >= Math.min(majority, MAX_REQUIRED_CLOCKS);
  }

  /**
   * Counts suspensions too. Otherwise every sample would be behind by the length of one, and a value that is put before
   * new samples arrive would expire that much too early.
   */
  #monotonicMs(): number {
    const { clock } = this.#deps;
    return clock.monotonicMs() + (clock.suspendedMs?.() ?? 0);
  }

  #others(): NodeId[] {
    return survivorsOf(this.#deps.ring.current()).flatMap(({ id }) => (id === this.#deps.self ? [] : [id]));
  }
}
