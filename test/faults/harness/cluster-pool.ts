import type { Scenario } from "./catalog/all-faults.ts";
import { type ClusterSize, type Disks, FaultCluster } from "../../support/real/fault-cluster.ts";

/**
 * Shares one cluster between runs, because a production cluster also sees many faults in sequence and because
 * starting five nodes takes as long as a short run. After a failed run, the cluster's files are retained and
 * the next run gets a new cluster.
 */
const FIXED: ClusterSize = { members: 5, unjoined: 0 };
const CHANGING: ClusterSize = { members: 5, unjoined: 2 };
const MAX_RUNS = 12;

export class ClusterPool {
  #current: { cluster: FaultCluster; disks: Disks; size: ClusterSize; runs: number } | undefined;
  /** The directories of the clusters on which a run failed. */
  readonly retainedDirectories: string[] = [];

  /** Returns a cluster with the scenario's kind of disks, and with unjoined nodes if it has ring changes. */
  async acquire({ fault: { disks }, changes }: Scenario): Promise<FaultCluster> {
    const size = changes ? CHANGING : FIXED;
    const current = this.#current;
    const isUnsuitable = current !== undefined && (current.disks !== disks || current.size !== size);
    if (isUnsuitable || (current !== undefined && current.runs >= MAX_RUNS)) await this.#remove(false);
    if (this.#current === undefined) {
      this.#current = { cluster: new FaultCluster(size, disks), disks, size, runs: 0 };
      try {
        await this.#current.cluster.bootstrap();
      } catch (error) {
        await this.discard();
        throw error;
      }
    }
    this.#current.runs += 1;
    return this.#current.cluster;
  }

  /** Stops the cluster after a failed run and returns the directory in which its files are retained. */
  async discard(): Promise<string> {
    const directory = this.#current?.cluster.directory ?? "";
    await this.#remove(true);
    return directory;
  }

  async close(): Promise<void> {
    await this.#remove(false);
  }

  async #remove(keepFiles: boolean): Promise<void> {
    const cluster = this.#current?.cluster;
    this.#current = undefined;
    if (cluster === undefined) return;
    if (keepFiles) this.retainedDirectories.push(cluster.directory);
    await cluster.remove({ keepFiles });
  }
}
