import type { Disks, FaultCluster } from "../../support/real/fault-cluster.ts";
import type { FaultLoad, Side } from "../../support/load/fault-load.ts";

/**
 * A fault that can be injected into a running cluster and then healed, like a Jepsen nemesis. The load, the
 * checks and the wait for convergence are the same for all faults (fault-run.ts).
 */
export interface Fault {
  /** A short name for the results, for example "network partition 2|3, drop". */
  readonly name: string;
  /** One sentence for `--help`. */
  readonly description: string;
  /** The kind of disks that the cluster must be created with. */
  readonly disks: Disks;
  /** The values of W that tolerate this fault. A disk that loses rows requires W > 1. */
  readonly writeQuorums: readonly number[];
  /** The minimum and maximum duration, for faults that need more than a few seconds to have an effect. */
  readonly durationMs?: readonly [number, number];
  /** Returns the groups of nodes that clients use during the fault, which exclude dead nodes. */
  sides(cluster: FaultCluster): readonly Side[];
  /** Injects the fault. The returned function heals it and resolves when every node is serving again. */
  inject(context: FaultContext): Promise<Heal>;
}

export type Heal = () => Promise<void>;

export interface FaultContext {
  readonly cluster: FaultCluster;
  readonly load: FaultLoad;
  /** How long the fault must last. A fault with several steps spreads them over this time. */
  readonly durationMs: number;
}
