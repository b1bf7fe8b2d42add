import { randomInt } from "node:crypto";
import { expect } from "chai";
import { AdminClient } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { RingChangeResult, RingChangeType } from "../../common/api/ring.ts";
import { convergedAfter } from "./harness/convergence.ts";
import { FaultCluster } from "./harness/fault-cluster.ts";
import type { FaultNode } from "./harness/fault-node.ts";
import { ringOf } from "./harness/ring-change-load.ts";
import { readBack, Workload } from "./harness/workload.ts";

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
const STEP = 40;
const MAX_ADMIN_MS = 30_000;
const MAX_WAIT_MS = 120_000;
/** Each poll costs CPU time on every node, which other tests need. */
const POLL_MS = 200;
/** Shorter, because a stage of a change can be brief. */
const MOMENT_POLL_MS = 20;
/** Less than the duration of a transfer. */
const MAX_MOVING_MS = 500;
/**
 * Transient rejections. `not_joinable`: the joining node has not yet reported its ring store. `stale_epoch`:
 * the ring has just advanced its epoch to drop a departed node.
 */
const EARLY = ["not_joinable", "stale_epoch"];

/**
 * The stages of a ring change:
 * - moving: the transfer is in progress and some replicas are incomplete.
 * - moved: all replicas are complete and the cutover is next.
 * - cutover: the new owners take over.
 */
export type Moment = "moving" | "moved" | "flipped";

export interface Asked {
  readonly type: RingChangeType;
  readonly joining?: readonly FaultNode[];
  readonly leaving?: readonly FaultNode[];
}

export class ChangingCluster {
  readonly cluster: FaultCluster;
  readonly load: Workload;
  readonly #admins = new Map<FaultNode, AdminClient>();
  #changes = 0;

  constructor(partitions = PARTITIONS) {
    this.cluster = new FaultCluster({ members: 3, spares: 2, partitions });
    this.load = new Workload({
      name: "changing",
      endpoints: this.cluster.nodes.map(({ client }) => `http://${client}`),
      clients: CLIENTS,
      maxThinkMs: MAX_THINK_MS,
      loaded: KEYS,
    });
  }

  /** Starts the nodes and bootstraps the ring without starting the clients. */
  async form(): Promise<void> {
    await this.cluster.form();
    const { token } = this.cluster;
    for (const node of this.nodes)
      this.#admins.set(
        node,
        new AdminClient({ endpoint: `http://${node.admin}`, token, timeoutMs: MAX_ADMIN_MS }),
      );
  }

  async start(): Promise<void> {
    await this.form();
    await this.load.load();
    this.load.start();
    await this.load.history.moreAcknowledged(STEP);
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
    const rings = (await Promise.all(this.nodes.map(ringOf))).filter((ring) => ring !== undefined);
    const [latest] = rings.toSorted((a, b) => b.generation - a.generation || b.epoch - a.epoch);
    if (latest === undefined) throw new Error("no node answers with its ring");
    return latest;
  }

  /**
   * Submits a change of the latest ring to `node`, retrying transient rejections. Any other rejection is
   * thrown as a DynamoError.
   */
  async ask(node: FaultNode, asked: Asked): Promise<RingChangeResult> {
    const endMs = performance.now() + MAX_WAIT_MS;
    for (;;) {
      try {
        const { epoch } = await this.ring();
        return await this.askOn(node, asked, epoch);
      } catch (error) {
        const isEarly = error instanceof DynamoError && EARLY.includes(error.code);
        if (!isEarly || performance.now() > endMs) throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  askOn(node: FaultNode, { type, joining, leaving }: Asked, epoch: number): Promise<RingChangeResult> {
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
  async untilMoment(moment: Moment, node: FaultNode): Promise<void> {
    let begun = false;
    const look = async (): Promise<boolean | "over"> => {
      const progress = await this.admin(node).ringChangeProgress();
      if (progress === undefined) return begun ? "over" : false;
      begun = true;
      const { phase, moved, total } = progress;
      if (moment === "moving") return phase === "transfer" && moved < total;
      return phase === "flipped" || (moment === "moved" && moved === total);
    };
    const isOver = await this.until(`the change is ${moment}`, look, MOMENT_POLL_MS);
    if (isOver === "over") throw new Error(`the change was over before it was seen to be ${moment}`);
    if (moment === "moving") await new Promise((resolve) => setTimeout(resolve, randomInt(MAX_MOVING_MS)));
  }

  /**
   * Resolves when every running node in `members` has a ring with exactly these members and no change in
   * progress.
   */
  async untilSettled(members: readonly FaultNode[]): Promise<void> {
    const ids = this.idsOf(members).toSorted();
    await this.until(`the ring is settled on ${ids.join(", ")}`, async () => {
      const rings = await Promise.all(members.filter((node) => node.isRunning).map(ringOf));
      return rings.every(
        (ring) =>
          ring?.change === null && String(ring.members.map(({ id }) => id).toSorted()) === String(ids),
      );
    });
    this.cluster.settled(ids);
  }

  /** Checks that writes are still being acknowledged and that clients have seen no errors or violations. */
  async expectUnnoticed(): Promise<void> {
    await this.load.history.moreAcknowledged(STEP);
    expect(this.load.history.errors).to.deep.equal([]);
    expect(this.load.violations).to.deep.equal([]);
  }

  /** Resolves when a departed node holds no keys or hints, after which it can rejoin. */
  async untilEmpty(node: FaultNode): Promise<void> {
    await this.until(`node ${node.index} keeps nothing`, async () => {
      const { storage, hints } = await this.cluster.status(node);
      return storage.keys === 0 && Object.keys(hints.pending).length === 0;
    });
  }

  /**
   * Stops the load and checks the final state: no acknowledged write is lost, no deleted or superseded value
   * is resurrected, all replicas are in sync, and only owners hold them.
   */
  async expectWhole(): Promise<void> {
    await this.load.stop();
    await convergedAfter(this.cluster, MAX_WAIT_MS);
    const endpoints = this.cluster.members.map(({ client }) => `http://${client}`);
    expect(await readBack(this.load.history, endpoints)).to.deep.equal([]);
  }

  /** Polls until the result is not false and returns it. An error counts as false. */
  async until<T>(what: string, ask: () => Promise<T | false>, pollMs = POLL_MS): Promise<T> {
    const endMs = performance.now() + MAX_WAIT_MS;
    for (;;) {
      const answer = await ask().catch((): false => false);
      if (answer !== false) return answer;
      if (performance.now() > endMs) throw new Error(`not within ${MAX_WAIT_MS} ms: ${what}`);
      await new Promise((resolve) => setTimeout(resolve, pollMs));
    }
  }
}
