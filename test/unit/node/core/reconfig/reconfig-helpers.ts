import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { Membership } from "../../../../../node/core/membership/membership.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { BootstrapResult } from "../../../../../node/core/reconfig/bootstrap.ts";
import type { RingChanges } from "../../../../../node/core/reconfig/reconfig.ts";
import { RingManager } from "../../../../../node/core/reconfig/ring-manager.ts";
import type { RingState } from "../../../../../node/core/reconfig/ring-state.ts";
import { decodeRingState } from "../../../../../node/core/reconfig/ring-store.ts";
import type { BootstrapRequest } from "../../../../../node/core/ring/document.ts";
import { decodeEnvelope } from "../../../../../node/core/rpc/messages.ts";
import { ClusterHarness, type Message, type TestNode } from "../../../../support/virtual/cluster-harness.ts";

export type Fault = "drop_request" | "drop_response" | "crash_before" | "crash_after";

/** A request to a `ring.*` endpoint, or a save of the ring file. */
interface Step {
  /** The index among the steps of all nodes, starting at 0. */
  readonly number: number;
  readonly kind: "message" | "save";
  /** The sender, or the node that saves. */
  readonly node: NodeId;
  /** The receiver of a message. */
  readonly to?: NodeId;
}

/** The longest delay from one step to the next: normally, and if a lost message must time out. */
const NEXT_STEP_MS = 100;
const RETRY_MS = 2_100;

/**
 * A cluster harness with numbered steps, each of which a test can make fail. Nodes sync their rings only when
 * the test calls `syncRing`, not when they connect, and each node sees the others' gossip entries
 * immediately.
 */
export class ReconfigHarness extends ClusterHarness {
  readonly ids = this.nodes.map(({ id }) => id);
  steps = 0;
  faults: (step: Step) => Fault | undefined = () => undefined;
  /** The error with which each node's saves fail. */
  readonly saveErrors = new Map<number, string>();
  /** The nodes that detected the loss of their ring store when they received a ring. */
  readonly losses: NodeId[] = [];
  /** The nodes that report having data while they are not members. */
  readonly nonMembersWithData = new Set<NodeId>();
  /** The downtime that is reported for every node that is down. */
  downMs = 0;
  readonly #lostResponses = new Set<string>();
  #busyUntilMs = 0;

  /** Starts the nodes without a ring. */
  constructor(nodes: number, zones: readonly string[] = []) {
    super({ nodes });
    this.drop((message) => this.#isLost(message));
    for (const [n, node] of this.nodes.entries()) {
      node.overrides = { zone: zones[n] ?? "" };
      node.beforeStart = () => {
        this.#replaceGossip(node);
        this.#observeSaves(node, n);
      };
      node.start();
    }
  }

  ringManager(n: number): RingManager {
    return this.nodes[n]!.core.ring;
  }

  ringChanges(n: number): RingChanges {
    return this.nodes[n]!.core.ringChanges;
  }

  request(members: readonly number[], clusterId = "test"): BootstrapRequest {
    return {
      clusterId,
      members: members.map((n) => ({ id: this.ids[n]!, zone: this.nodes[n]!.overrides.zone! })),
      parameters: { partitions: 16, replicas: 3, hash: "md5", leafFormat: 1 },
    };
  }

  /** Returns undefined if the node crashes first. */
  async bootstrap(n: number, request: BootstrapRequest): Promise<BootstrapResult | undefined> {
    await this.connected();
    return this.unlessCrashed(n, this.ringManager(n).bootstrap(request, 1_000));
  }

  /**
   * Waits for an operation on node `n` and for all resulting steps. Returns undefined if the node crashes
   * first.
   */
  async unlessCrashed<T>(n: number, operation: Promise<T>): Promise<T | undefined> {
    let result: T | undefined;
    void operation.then((value) => (result = value));
    await this.until(() => result !== undefined || !this.nodes[n]!.isUp, 60_000);
    await this.drain();
    return result;
  }

  /** Advances time until no further step follows. */
  async drain(): Promise<void> {
    do await this.advance(NEXT_STEP_MS);
    while (this.nowMs < this.#busyUntilMs);
  }

  crash(id: NodeId): void {
    this.node(id).crash();
  }

  /** Restarts the node without its ring file. */
  loseDisk(n: number): Promise<void> {
    const node = this.nodes[n]!;
    return node.restart(() => (node.disk.ring = undefined));
  }

  /** Restarts all nodes that are down. */
  async restartAll(): Promise<void> {
    for (const node of this.nodes) node.start();
    await this.connected();
  }

  /** Starts a ring sync from node `n` to a peer. */
  syncRing(n: number, peer: NodeId): void {
    RingManager.prototype.peerConnected.call(this.ringManager(n), peer);
  }

  async syncAllRings(): Promise<void> {
    await this.connected();
    for (const [n, node] of this.nodes.entries())
      for (const peer of this.ids) if (node.isUp && peer !== node.id) this.syncRing(n, peer);
    await this.drain();
  }

  /** Runs automatic reconfiguration once on every node that is up. */
  async runAutoReconfig(): Promise<void> {
    for (const node of this.nodes) if (node.isUp) await this.run(node.core.ringChanges.runAutoReconfig());
    await this.settle();
  }

  /** The digests of all rings that were ever installed. */
  get installed(): Set<string> {
    return new Set(this.nodes.flatMap((node) => node.eventsOf("ring_installed").map(({ hash }) => hash)));
  }

  get conflicts() {
    return this.nodes.flatMap((node) => node.eventsOf("ring_conflict"));
  }

  /** The digest of each node's ring, or an empty string if the node has none or is down. */
  hashes(): string[] {
    return this.nodes.map((node) => (node.isUp ? node.core.ring.hash() : ""));
  }

  ringStores(): Map<NodeId, string> {
    return new Map(this.nodes.map(({ id, core }) => [id, core.ring.ringState().store]));
  }

  states(): (RingState["state"] | "down")[] {
    return this.nodes.map((node) => (node.isUp ? node.core.ring.ringState().state : "down"));
  }

  storedState(n: number): RingState["state"] {
    return decodeRingState(this.nodes[n]!.disk.ring!, md5Digester).state;
  }

  #replaceGossip({ core: { ring, membership } }: TestNode): void {
    ring.peerConnected = () => undefined;
    membership.isHealthy = (id) => this.node(id).isUp;
    membership.downMs = (id) => (this.node(id).isUp ? 0 : this.downMs);
    membership.entry = (id) => {
      const node = this.node(id);
      if (!node.isUp) return undefined;
      const entry = Membership.prototype.entry.call(node.core.membership, id)!;
      return entry.holdsData === undefined ? entry : { ...entry, holdsData: this.nonMembersWithData.has(id) };
    };
  }

  #observeSaves(node: TestNode, n: number): void {
    const { recovery } = node.core;
    const beforeFirstRing = recovery.beforeFirstRing.bind(recovery);
    recovery.beforeFirstRing = (isLoss) => {
      if (isLoss) this.losses.push(node.id);
      return beforeFirstRing(isLoss);
    };
    const { ringStore } = node.ports;
    const save = ringStore.save.bind(ringStore);
    ringStore.save = async (bytes) => {
      if (this.saveErrors.has(n)) throw new Error(this.saveErrors.get(n));
      const fault = this.#step({ kind: "save", node: node.id });
      if (fault !== "crash_before" && node.isUp) await save(bytes);
      if (fault === "crash_before" || fault === "crash_after") node.crash();
      // A process that has crashed must not continue.
      if (!node.isUp) await new Promise(() => undefined);
    };
  }

  #step(step: Omit<Step, "number">): Fault | undefined {
    const fault = this.faults({ ...step, number: this.steps++ });
    this.#busyUntilMs = Math.max(
      this.#busyUntilMs,
      this.nowMs + (fault === undefined ? NEXT_STEP_MS : RETRY_MS),
    );
    return fault;
  }

  #isLost({ from, to, endpoint, isResponse, bytes }: Message): boolean {
    if (!endpoint.startsWith("ring.")) return false;
    const { call } = decodeEnvelope(bytes);
    if (isResponse) return this.#lostResponses.delete(`${to.id} ${call}`);
    const fault = this.#step({ kind: "message", node: from.id, to: to.id });
    if (fault === "drop_response") this.#lostResponses.add(`${from.id} ${call}`);
    return fault === "drop_request" || !to.isUp;
  }
}
