import type { Cell } from "./catalogue/all-faults.ts";
import { type ClusterSize, type Disks, FaultCluster } from "./fault-cluster.ts";

/**
 * Runs share a cluster, for two reasons: a real cluster also meets several faults, and starting five nodes
 * takes as long as a short run. After a failed run, the next one gets a new cluster, and the old one's files
 * are kept.
 */
const FIXED: ClusterSize = { members: 5, spares: 0 };
const CHANGING: ClusterSize = { members: 5, spares: 2 };
const MAX_RUNS = 12;

export class ClusterPool {
  #current: { cluster: FaultCluster; disks: Disks; size: ClusterSize; runs: number } | undefined;
  /** Directories of clusters whose run failed. */
  readonly kept: string[] = [];

  /** A cluster that suits the cell: with its kind of disks, and with spares if the ring is to change. */
  async take({ fault: { disks }, changes }: Cell): Promise<FaultCluster> {
    const size = changes ? CHANGING : FIXED;
    const current = this.#current;
    const isOther = current !== undefined && (current.disks !== disks || current.size !== size);
    if (isOther || (current !== undefined && current.runs >= MAX_RUNS)) await this.#remove(false);
    if (this.#current === undefined) {
      this.#current = { cluster: new FaultCluster(size, disks), disks, size, runs: 0 };
      try {
        await this.#current.cluster.form();
      } catch (error) {
        await this.discard();
        throw error;
      }
    }
    this.#current.runs += 1;
    return this.#current.cluster;
  }

  /** Ends the cluster after a failed run. Returns the directory of its files. */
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
    if (keepFiles) this.kept.push(cluster.directory);
    await cluster.remove({ keepFiles });
  }
}
