import type { Disks, FaultCluster } from "./fault-cluster.ts";
import type { FaultLoad, Side } from "./fault-load.ts";

/**
 * A way in which the environment of a running cluster fails, and how it is repaired. A fault is data and two
 * functions. The load, the checks and the wait for convergence are the same for all faults (fault-run.ts).
 */
export interface Fault {
  /** A short name for the results, for example "netsplit 2|3, drop". */
  readonly name: string;
  /** One sentence for `--help`. */
  readonly about: string;
  /** The disks that the nodes need from their first start on. */
  readonly disks: Disks;
  /** The values of W that cover this loss. A disk that loses rows needs W > 1. */
  readonly writeQuorums: readonly number[];
  /** The shortest and the longest duration, if a few seconds are not enough to show an effect. */
  readonly durationMs?: readonly [number, number];
  /** Which nodes the clients use during the fault. None of these nodes is dead. */
  sides(cluster: FaultCluster): readonly Side[];
  /** Starts the fault. The returned function repairs it, and resolves when every node serves again. */
  harm(scene: Scene): Promise<Mend>;
}

export type Mend = () => Promise<void>;

export interface Scene {
  readonly cluster: FaultCluster;
  readonly load: FaultLoad;
  /** How long the fault must last. A fault with several steps spreads them over this time. */
  readonly durationMs: number;
}
