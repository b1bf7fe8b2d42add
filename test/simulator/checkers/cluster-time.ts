import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { type Ring, survivorsOf } from "../../../node/core/ring/ring.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { WALL_ORIGIN_MS } from "../../support/virtual/world/skewed-clock.ts";
import { MAX_TIME_ERROR_MS } from "./expiry.ts";

interface ClusterTimeDeps {
  readonly loop: { readonly nowMs: number };
  readonly scenario: { readonly clockDrift: number };
  host(id: NodeId): SimulatedHost;
  reportViolation(kind: "cluster_time_wrong", detail: string): void;
}

/** A node measures the median anew after a second, and may use that of its former ring until then. */
const MEASURE_INTERVAL_MS = 1_100;
/** A sample is never early, except for the error in the estimate of its age. */
const MAX_LEAD_MS = 1_000;
/** A reading that is this close to one that was just checked is not checked again. */
const RESOLUTION_MS = 100;

/**
 * I28: a node's cluster time is the median of its own clock and those of the members that it has heard from. The excuse
 * "clock skew" goes by the times that nodes have read, so this is what ties it to the faults that were injected.
 */
export class ClusterTimeChecker {
  readonly #cluster: ClusterTimeDeps;
  /** By node, the offsets that its wall clock had before each jump. A peer may still have a sample of any of them. */
  readonly #formerOffsetsMs = new Map<NodeId, number[]>();
  /** By node, its latest suspension. `endMs` is virtual time. */
  readonly #suspensions = new Map<NodeId, { readonly endMs: number; readonly durationMs: number }>();

  constructor(cluster: ClusterTimeDeps) {
    this.#cluster = cluster;
  }

  get hasAnyClockJumped(): boolean {
    return this.#formerOffsetsMs.size > 0;
  }

  /** Every jump of a wall clock must be made through this method. */
  jump({ id, hardwareClock }: SimulatedHost, byMs: number): void {
    this.#formerOffsetsMs.set(id, [...(this.#formerOffsetsMs.get(id) ?? []), hardwareClock.wallOffsetMs]);
    hardwareClock.wallOffsetMs += byMs;
  }

  /** Only for a suspension that stops all of the machine's clocks, so that its node cannot know how old a sample is. */
  onSuspend({ id }: SimulatedHost, durationMs: number): void {
    this.#suspensions.set(id, { endMs: this.#cluster.loop.nowMs + durationMs, durationMs });
  }

  /** Must be called for each new process. Returns the check of a reading, and of the margin that it adds to a TTL. */
  observe(self: NodeId, node: DynamoNode): (readingMs: number, marginMs: number) => void {
    const { loop, scenario } = this.#cluster;
    const heardMs = new Map<NodeId, number>();
    const recordSample = node.clusterClock.recordSample.bind(node.clusterClock);
    node.clusterClock.recordSample = (peer, wallMs) => {
      heardMs.set(peer, loop.nowMs);
      recordSample(peer, wallMs);
    };
    let known: { ring: Ring | undefined; sinceMs: number } = { ring: undefined, sinceMs: -Infinity };
    let checked = { atMs: -Infinity, offsetMs: 0 };
    return (readingMs, marginMs) => {
      const [{ nowMs }, ring] = [loop, node.ring.current()];
      if (ring !== known.ring) known = { ring, sinceMs: nowMs };
      const offsetMs = readingMs + marginMs - WALL_ORIGIN_MS - nowMs;
      const isChecked = Math.abs(offsetMs - checked.offsetMs) < RESOLUTION_MS;
      if (nowMs - (isChecked ? Math.max(checked.atMs, known.sinceMs) : known.sinceMs) < MEASURE_INTERVAL_MS)
        return;
      checked = { atMs: nowMs, offsetMs };

      const peers = survivorsOf(ring).flatMap(({ id }) => (id !== self && heardMs.has(id) ? id : []));
      const clocks = [self, ...peers].map((id) => {
        const offsetsMs = [
          ...(this.#formerOffsetsMs.get(id) ?? []),
          this.#cluster.host(id).hardwareClock.wallOffsetMs,
        ];
        const driftMs = id === self ? 0 : (nowMs - heardMs.get(id)!) * scenario.clockDrift;
        const { endMs = -Infinity, durationMs = 0 } = this.#suspensions.get(self) ?? {};
        const sampledMs = id === self ? nowMs - MEASURE_INTERVAL_MS : heardMs.get(id)!;
        const lagMs = driftMs + (sampledMs < endMs ? durationMs : 0);
        return { minMs: Math.min(...offsetsMs) - lagMs, maxMs: Math.max(...offsetsMs) + driftMs };
      });
      // Of an even number of clocks the earlier median counts, and a margin reaches the later one.
      const middle = (clocks.length - (marginMs > 0 ? 0 : 1)) >> 1;
      const median = (bound: "minMs" | "maxMs"): number =>
        clocks.map((each) => each[bound]).sort((a, b) => a - b)[middle]!;
      if (offsetMs < median("minMs") - MAX_TIME_ERROR_MS || offsetMs > median("maxMs") + MAX_LEAD_MS)
        this.#cluster.reportViolation(
          "cluster_time_wrong",
          `${self.slice(-2)} is off by ${offsetMs.toFixed(0)} ms, which is not the median of its ${clocks.length} clocks`,
        );
    };
  }
}
