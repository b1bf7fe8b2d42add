import { randomInt } from "node:crypto";
import { expect } from "chai";
import { AdminClient } from "../../../client/admin.ts";
import { DynamoError } from "../../../client/errors.ts";
import type { AdminRing } from "../../../common/api/admin.ts";
import type { RingChangeResult, RingChangeType } from "../../../common/api/ring.ts";
import { waitForConvergence } from "../real/convergence.ts";
import { FaultCluster } from "../real/fault-cluster.ts";
import type { FaultNode } from "../real/fault-node.ts";
import { fetchRing } from "./ring-change-load.ts";
import { StrictLoad } from "./strict-load.ts";
import { eventually } from "../until.ts";

/**
 * A fixture for ring change tests: three members and two unjoined nodes, each on its own address. Clients
 * continuously read, write and delete through the client library, with all five nodes as endpoints. Ring
 * changes must be invisible to them, which `expectNoClientImpact` and `expectConverged` check.
 */
const KEYS = 200;
const CLIENTS = 4;
const MAX_THINK_MS = 40;
/** With this many partitions a change takes several seconds, so a test can inject a fault midway. */
const PARTITIONS = 128;
/** The number of acknowledged writes to wait for after each change. */
const ACKS_PER_STEP = 40;
const MAX_ADMIN_MS = 30_000;
const MAX_WAIT_MS = 120_000;
/** Shorter, because a stage of a change can be brief. */
const STAGE_POLL_MS = 20;
/** Less than the duration of a transfer. */
const MAX_MOVING_MS = 500;
/**
 * Transient rejections. `not_joinable`: the joining node has not yet reported its ring store. `stale_epoch` and
 * `concurrent_change`: the ring has just advanced its epoch to drop a departed node.
 */
const TRANSIENT_ERRORS = ["not_joinable", "stale_epoch", "concurrent_change"];

/**
 * The stages of a ring change:
 * - moving: the transfer is in progress and some replicas are incomplete.
 * - moved: all replicas are complete and the cutover is next.
 * - cutover: the new owners take over.
 */
export type Stage = "moving" | "moved" | "cutover";

export interface ChangeSpec {
  readonly type: RingChangeType;
  readonly joining?: readonly FaultNode[];
  readonly leaving?: readonly FaultNode[];
}

export class ChangingCluster {
  readonly cluster: FaultCluster;
  readonly load: StrictLoad;
  readonly #admins = new Map<FaultNode, AdminClient>();
  #changes = 0;

  constructor(partitions = PARTITIONS) {
    this.cluster = new FaultCluster({ members: 3, unjoined: 2, partitions });
    this.load = new StrictLoad({
      name: "changing",
      nodes: this.cluster.nodes,
      sessions: CLIENTS,
      maxThinkMs: MAX_THINK_MS,
      retries: true,
    });
  }

  /** Starts the nodes and bootstraps the ring without starting the clients. */
  async bootstrap(env: FaultNode["env"] = {}): Promise<void> {
    await this.cluster.bootstrap(env);
    const { token } = this.cluster;
    for (const node of this.nodes)
      this.#admins.set(
        node,
        new AdminClient({ endpoint: `http://${node.admin}`, token, timeoutMs: MAX_ADMIN_MS }),
      );
  }

  async start(): Promise<void> {
    await this.bootstrap();
    await this.load.preload(KEYS);
    this.load.start();
    await this.load.history.waitForAcks(ACKS_PER_STEP);
  }

  async remove(): Promise<void> {
    await this.load.stop();
    for (const admin of this.#admins.values()) admin.close();
    await this.cluster.remove();
  }

  get nodes(): readonly FaultNode[] {
    return this.cluster.nodes;
  }

  admin(node: FaultNode): AdminClient {
    return this.#admins.get(node)!;
  }

  idsOf(nodes: readonly FaultNode[]): string[] {
    return nodes.map((node) => this.cluster.idOf(node));
  }

  /** Returns the members of the latest ring, starting with the preferred leader of ring changes. */
  async members(): Promise<FaultNode[]> {
    const { members } = await this.ring();
    return members
      .map(({ id }) => id)
      .toSorted()
      .map((id) => this.cluster.byId(id));
  }

  /** Returns the latest ring that any running node has. */
  async ring(): Promise<AdminRing> {
    const rings = (await Promise.all(this.nodes.map(fetchRing))).filter((ring) => ring !== undefined);
    const [latest] = rings.toSorted((a, b) => b.generation - a.generation || b.epoch - a.epoch);
    if (latest === undefined) throw new Error("no node returned a ring");
    return latest;
  }

  /**
   * Submits a change of the latest ring to `node`, retrying transient rejections. Any other rejection is
   * thrown as a DynamoError.
   */
  async submit(node: FaultNode, change: ChangeSpec): Promise<RingChangeResult> {
    return eventually(
      "the change is accepted",
      async () => this.submitAtEpoch(node, change, (await this.ring()).epoch),
      { isFatal: (error) => !(error instanceof DynamoError && TRANSIENT_ERRORS.includes(error.code)) },
    );
  }

  submitAtEpoch(
    node: FaultNode,
    { type, joining, leaving }: ChangeSpec,
    epoch: number,
  ): Promise<RingChangeResult> {
    this.#changes += 1;
    return this.admin(node).beginRingChange({
      changeId: `${type}-${this.#changes}`,
      type,
      epoch,
      ...(joining === undefined ? {} : { joining: this.idsOf(joining) }),
      ...(leaving === undefined ? {} : { leaving: this.idsOf(leaving) }),
    });
  }

  /**
   * Resolves when `node` reports that the change has reached this stage, and rejects if the change finishes
   * first. Polling a node for progress also makes it drive the change.
   */
  async untilStage(stage: Stage, node: FaultNode): Promise<void> {
    let hasStarted = false;
    const poll = async (): Promise<boolean | "finished"> => {
      const progress = await this.admin(node).ringChangeProgress();
      if (progress === undefined) return hasStarted ? "finished" : false;
      hasStarted = true;
      const { phase, moved, total } = progress;
      if (stage === "moving") return phase === "transfer" && moved < total;
      return phase === "cutover" || (stage === "moved" && moved === total);
    };
    const result = await eventually(`the change reaches the stage ${stage}`, poll, { pollMs: STAGE_POLL_MS });
    if (result === "finished") throw new Error(`the change finished before the stage ${stage} was observed`);
    if (stage === "moving") await new Promise((resolve) => setTimeout(resolve, randomInt(MAX_MOVING_MS)));
  }

  /**
   * Resolves when every running node in `members` has a ring with exactly these members and no change in
   * progress.
   */
  async untilRingStable(members: readonly FaultNode[]): Promise<void> {
    const ids = this.idsOf(members).toSorted();
    await eventually(`the ring has settled on ${ids.join(", ")}`, async () => {
      const rings = await Promise.all(members.filter((node) => node.isRunning).map(fetchRing));
      return rings.every(
        (ring) =>
          ring?.change === null && String(ring.members.map(({ id }) => id).toSorted()) === String(ids),
      );
    });
    this.cluster.setMembers(ids);
  }

  /** Checks that writes are still being acknowledged and that clients have seen no errors or violations. */
  async expectNoClientImpact(): Promise<void> {
    await this.load.history.waitForAcks(ACKS_PER_STEP);
    expect(this.load.history.errors).to.deep.equal([]);
    expect(this.load.violations).to.deep.equal([]);
  }

  /** Resolves when a departed node holds no keys or hints, after which it can rejoin. */
  async untilEmpty(node: FaultNode): Promise<void> {
    await eventually(`node ${node.index} holds no data`, async () => {
      const { storage, hints } = await this.cluster.status(node);
      return storage.keys === 0 && Object.keys(hints.pending).length === 0;
    });
  }

  /**
   * Stops the load and checks the final state: no acknowledged write is lost, no deleted or superseded value
   * is resurrected, all replicas are in sync, and only owners hold them.
   */
  async expectConverged(): Promise<void> {
    await this.load.stop();
    await waitForConvergence(this.cluster, MAX_WAIT_MS);
    expect(await this.load.verify(this.cluster.members)).to.deep.equal([]);
  }
}
