import path from "node:path";
import type { AdminRing } from "../../../../common/api/admin.ts";
import type { AdminCluster } from "../../../../common/api/cluster.ts";
import { isDown } from "../../../../common/api/availability.ts";
import { eventually } from "../../../support/until.ts";
import { FaultCluster } from "../../../support/real/fault-cluster.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";
import { slowDown } from "../../../support/real/node-disks.ts";
import { fetchRing } from "../../../support/load/ring-change-load.ts";
import { isLater } from "../../../support/load/ring-change-tracker.ts";

/** A cluster with N = 3, and the means to bring a disaster upon it. Nodes are numbered from 1. */

export const PARTITIONS = 32;
/** Tombstones are collected within seconds. Departed nodes are waited for as long as ever. */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1500",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
};
/** With syncs this slow, a change stays in its transfer for seconds. */
const SLOW_SYNC_MS = 300;

export interface Layout {
  readonly members: number;
  /** The number of further nodes that run without having joined. */
  readonly spares?: number;
  /** The zone of each node, one letter each, including the nodes that are started later. */
  readonly zones?: string;
  readonly r?: number;
  readonly w?: number;
}

export class Scene {
  readonly cluster: FaultCluster;
  /** Where the backups are. */
  readonly backups: string;
  /** The nodes that are gone for good, as far as the person on call knows. Their files still exist. */
  readonly lost: FaultNode[] = [];
  readonly #layout: Layout;

  constructor(layout: Layout) {
    this.#layout = layout;
    const { members, spares = 0 } = layout;
    this.cluster = new FaultCluster({ members, unjoined: spares, partitions: PARTITIONS });
    this.backups = path.join(this.cluster.directory, "backups");
  }

  async start(): Promise<void> {
    for (const node of this.cluster.nodes) node.env = this.#envOf(node.index);
    await this.cluster.bootstrap();
  }

  get running(): FaultNode[] {
    return this.cluster.nodes.filter((node) => node.isRunning);
  }

  /** The latest ring of any running node. */
  async ring(): Promise<AdminRing> {
    const rings = (await Promise.all(this.running.map(fetchRing))).filter((ring) => ring !== undefined);
    if (rings.length === 0) throw new Error("no node has a ring");
    return rings.reduce((latest, ring) => (isLater(ring, latest) ? ring : latest));
  }

  async runningMembers(): Promise<FaultNode[]> {
    const members = (await this.ring()).members.map(({ id }) => this.cluster.byId(id));
    return members.filter((node) => node.isRunning);
  }

  /** Kills these nodes at once, and for good. */
  async lose(...indexes: number[]): Promise<void> {
    const nodes = indexes.map((index) => this.#node(index));
    this.lost.push(...nodes);
    await Promise.all(nodes.map((node) => node.terminate("SIGKILL")));
  }

  /** Starts a ring change, such as "join node-4", and loses these nodes while it transfers data. */
  async loseDuring(change: string, ...indexes: number[]): Promise<void> {
    const { nodes } = this.cluster;
    for (const node of nodes) slowDown(node, SLOW_SYNC_MS);
    await this.cluster.command(["ring", ...change.split(" "), "--yes", "--no-wait"]);
    for (const node of nodes)
      await eventually(`${node.name} knows of the change`, async () =>
        Boolean((await fetchRing(node))?.change),
      );
    await this.lose(...indexes);
    const phase = (await this.ring()).change?.phase;
    if (phase !== "transfer")
      throw new Error(`the ${change} was not in its transfer when the nodes were lost`);
    for (const node of nodes) slowDown(node, 0);
  }

  /** Kills these nodes at once, applies `damage` to the files of each, and starts them again. */
  async restart(indexes: readonly number[], damage?: (node: FaultNode) => void): Promise<void> {
    const nodes = indexes.map((index) => this.#node(index));
    await Promise.all(nodes.map((node) => node.terminate("SIGKILL")));
    for (const node of nodes) {
      damage?.(node);
      node.spawn();
    }
    for (const node of nodes) await eventually(`${node.name} responds`, () => this.cluster.identify(node));
  }

  async startNode(): Promise<FaultNode> {
    const node = await this.cluster.addNode(this.#envOf(this.cluster.nodes.length + 1));
    await this.untilNoticed();
    return node;
  }

  /** Resolves when the running nodes see each other, and that the others are down. People are slower than that. */
  async untilNoticed(): Promise<void> {
    const { cluster, running } = this;
    await eventually("the nodes have noticed which of them run", async () => {
      const views = await Promise.all(running.map((node) => cluster.admin<AdminCluster>(node, "cluster")));
      return views.every(({ nodes }) => {
        const up = nodes.filter((node) => !isDown(node));
        return up.length === running.length && up.every(({ responded }) => responded);
      });
    });
  }

  #node(index: number): FaultNode {
    return this.cluster.nodes[index - 1]!;
  }

  #envOf(index: number): FaultNode["env"] {
    const { r = 2, w = 2, zones } = this.#layout;
    return {
      ...ENV,
      DYNAMOKV_READ_QUORUM: String(r),
      DYNAMOKV_WRITE_QUORUM: String(w),
      ...(zones !== undefined && { DYNAMOKV_ZONE: zones[index - 1]! }),
    };
  }
}
