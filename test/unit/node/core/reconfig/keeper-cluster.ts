import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import { drawId, type RingStore } from "../../../../../node/core/ports/runtime.ts";
import type { FormOutcome } from "../../../../../node/core/reconfig/bootstrap.ts";
import { isStoreLost } from "../../../../../node/core/reconfig/changes.ts";
import { RingChanges } from "../../../../../node/core/reconfig/reconfig.ts";
import { RingKeeper } from "../../../../../node/core/reconfig/ring-manager.ts";
import type { KeptRing } from "../../../../../node/core/reconfig/ring-state.ts";
import { decodeKept, newRingStore } from "../../../../../node/core/reconfig/ring-store.ts";
import type { Formation } from "../../../../../node/core/ring/document.ts";
import { seededRandom } from "../ring/seeded.ts";
import { type Carrier, DirectRpc, idleWorld } from "../rpc/rpc-fixtures.ts";
import { nodeId } from "./made-ring.ts";

/**
 * Ring keepers that are connected in memory and exchange messages as JSON. Every message and every save is a
 * step. A test can make any step fail: the question or the answer is lost, or a node crashes before or after
 * its save is durable.
 */
export type Fault = "lose_question" | "lose_answer" | "crash_before" | "crash_after";
export type FaultPlan = (step: Step) => Fault | undefined;

export interface Step {
  /** Counts the steps of all nodes, from 0. */
  readonly number: number;
  readonly kind: "message" | "save";
  /** The sender, or the node that saves. */
  readonly node: NodeId;
  /** The receiver of a message. */
  readonly to?: NodeId;
}

export const DEPARTED_AWAY_MS_MAX = 86_400_000;

interface Disk {
  /** Undefined: the next process creates a ring store. */
  bytes: Uint8Array | undefined;
  failure: string | undefined;
}

export class KeeperCluster {
  readonly ids: readonly NodeId[];
  readonly zones: readonly string[];
  readonly events: { node: NodeId; event: CoreEvent }[] = [];
  /** The digests of all rings that were served. */
  readonly served = new Set<string>();
  steps = 0;
  /** All messages that were sent since a test last emptied this list. */
  readonly messages: Pick<Step, "node" | "to">[] = [];
  faults: FaultPlan = () => undefined;
  readonly #disks = new Map<NodeId, Disk>();
  /** True if all that a node knows of its lost data is in data.db. */
  lossKept = Promise.resolve(true);
  /** Nodes whose next ring showed that they had lost their ring store. */
  readonly losses: NodeId[] = [];
  readonly #alive = new Map<NodeId, RingKeeper>();
  readonly #rpcs = new Map<NodeId, DirectRpc>();
  readonly random = seededRandom(1);
  /** Nodes that say that they keep copies, while they are not members. */
  readonly keepCopies = new Set<NodeId>();
  /** How long every node that is down has been down. */
  awayMs = 0;
  #nowMs = 0;
  readonly #ringChanges = new Map<NodeId, RingChanges>();

  constructor(count: number, zones: readonly string[] = new Array<string>(count).fill("")) {
    this.ids = Array.from({ length: count }, (_, n) => nodeId(n));
    this.zones = zones;
    for (const id of this.ids) {
      this.#disks.set(id, { bytes: undefined, failure: undefined });
      this.start(id);
    }
  }

  keeper(n: number): RingKeeper {
    return this.#alive.get(this.ids[n]!)!;
  }

  rpc(n: number): DirectRpc {
    return this.#rpcs.get(this.ids[n]!)!;
  }

  ringChanges(n: number): RingChanges {
    return this.#ringChanges.get(this.ids[n]!)!;
  }

  disk(n: number): Disk {
    return this.#disks.get(this.ids[n]!)!;
  }

  isAlive(n: number): boolean {
    return this.#alive.has(this.ids[n]!);
  }

  request(members: readonly number[], clusterId = "test"): Formation {
    return {
      clusterId,
      members: members.map((n) => ({ id: this.ids[n]!, zone: this.zones[n]! })),
      parameters: { partitions: 16, replicas: 3, hash: "md5", leafFormat: 1 },
    };
  }

  /** Undefined if the node crashed before it had an outcome. */
  async form(n: number, request: Formation): Promise<FormOutcome | undefined> {
    let outcome: FormOutcome | undefined;
    void this.keeper(n)
      .form(request, 1_000)
      .then((settled) => (outcome = settled));
    await drain();
    return outcome;
  }

  /** Starts the node on what its disk holds. */
  start(id: NodeId): void {
    const isThisLife = (): boolean => this.#alive.get(id) === keeper;
    const disk = this.#disks.get(id)!;
    disk.bytes ??= newRingStore(drawId(this.random));
    const observer = { event: (event: CoreEvent) => this.#observe(id, event) };
    const rpc = new DirectRpc((to, deliver) => this.#carry(id, to, deliver, isThisLife), { observer });
    this.#rpcs.set(id, rpc);
    const keeper = new RingKeeper({
      ...idleWorld,
      self: id,
      zone: this.zones[this.ids.indexOf(id)]!,
      store: this.#storeOf(id, isThisLife),
      rpc,
      directory: { peers: () => this.#peersOf(id) },
      observer,
      beforeFirstRing: (isLoss) => {
        if (isLoss) this.losses.push(id);
        return this.lossKept;
      },
      isStoreLost: (member, ring) => isStoreLost(ring, member, this.#entry(member)),
    });
    this.#alive.set(id, keeper);
    this.#ringChanges.set(id, this.#ringChangesOf(id, keeper, rpc));
    keeper.load();
    disk.failure = undefined;
  }

  /** Every node knows at once what all others say about themselves. */
  #ringChangesOf(self: NodeId, ring: RingKeeper, rpc: DirectRpc): RingChanges {
    return new RingChanges({
      self,
      ring,
      membership: {
        entry: (id) => this.#entry(id),
        isHealthy: (id) => this.#alive.has(id),
        awayMs: (id) => (this.#alive.has(id) ? 0 : this.awayMs),
      },
      departedAwayMsMax: DEPARTED_AWAY_MS_MAX,
      observer: { event: (event) => this.#observe(self, event) },
      rpc,
      clock: { monotonicMs: () => this.#nowMs, wallMs: () => this.#nowMs },
      timers: { after: (delayMs, run) => this.#after(delayMs, run), soon: (run) => run() },
      random: this.random,
      hash: idleWorld.hash,
    });
  }

  #entry(id: NodeId) {
    const keeper = this.#alive.get(id);
    return {
      zone: this.zones[this.ids.indexOf(id)]!,
      ringStore: keeper?.ringStore(),
      ring: keeper?.current(),
      keepsCopies: keeper?.isMember() === true ? undefined : this.keepCopies.has(id),
    };
  }

  /** Time passes in ticks of TICK_MS. */
  #after(delayMs: number, run: () => void): () => void {
    let isCancelled = false;
    void drain(Math.ceil(delayMs / TICK_MS)).then(() => {
      this.#nowMs += delayMs;
      if (!isCancelled) run();
    });
    return () => (isCancelled = true);
  }

  crash(id: NodeId): void {
    this.#alive.delete(id);
  }

  /** The node crashes and starts again on an empty disk. */
  loseDisk(n: number): void {
    this.crash(this.ids[n]!);
    this.disk(n).bytes = undefined;
    this.start(this.ids[n]!);
  }

  /** Restarts all nodes that are down. */
  restartAll(): void {
    for (const id of this.ids) if (!this.#alive.has(id)) this.start(id);
  }

  /** Connects every pair of nodes. */
  async connectAll(): Promise<void> {
    for (const a of this.ids) for (const b of this.ids) if (a !== b) this.#alive.get(a)?.peerConnected(b);
    await drain();
  }

  /** The digest of the ring that each node serves; empty if it serves none or is down. */
  hashes(): string[] {
    return this.ids.map((id) => this.#alive.get(id)?.hash() ?? "");
  }

  /** Every node does the upkeep that is due and that no request asks for. */
  async keepUp(): Promise<void> {
    for (const id of this.ids) if (this.#alive.has(id)) await this.#ringChanges.get(id)!.keepUp();
    await drain();
  }

  /** The ring store of each node that is up. */
  ringStores(): Map<NodeId, string> {
    return new Map([...this.#alive].map(([id, keeper]) => [id, keeper.kept().store]));
  }

  /** What each node keeps: "none", "proposed", "serving", or "down". */
  states(): string[] {
    return this.ids.map((id) => this.#alive.get(id)?.kept().state ?? "down");
  }

  /** The same, as the node's disk says. */
  storedState(n: number): KeptRing["state"] {
    return decodeKept(this.disk(n).bytes!, md5Digester).state;
  }

  #observe(node: NodeId, event: CoreEvent): void {
    this.events.push({ node, event });
    if (event.kind === "ring_installed") this.served.add(event.hash);
  }

  #peersOf(self: NodeId) {
    return this.ids
      .filter((id) => id !== self)
      .map((id) => ({
        id,
        name: `node-${id.slice(-2)}`,
        address: "",
        clientAddress: "",
        zone: this.zones[this.ids.indexOf(id)]!,
        version: "0",
        connected: this.#alive.has(id),
      }));
  }

  #storeOf(id: NodeId, isThisLife: () => boolean): RingStore {
    const disk = this.#disks.get(id)!;
    return {
      load: () => disk.bytes!,
      save: async (bytes) => {
        if (disk.failure !== undefined) throw new Error(disk.failure);
        const fault = this.#nextFault({ kind: "save", node: id });
        await tick();
        if (fault === "crash_before") this.crash(id);
        if (!isThisLife()) return forever();
        disk.bytes = bytes;
        if (fault === "crash_after") this.crash(id);
        return isThisLife() ? undefined : forever();
      },
    };
  }

  async #carry(from: NodeId, to: NodeId, deliver: Parameters<Carrier>[1], isThisLife: () => boolean) {
    if (!isThisLife()) return forever();
    this.messages.push({ node: from, to });
    const fault = this.#nextFault({ kind: "message", node: from, to });
    await tick();
    const receiver = this.#alive.get(to);
    if (fault === "lose_question" || receiver === undefined) return isThisLife() ? undefined : forever();
    const answer = await Promise.race([deliver(this.#rpcs.get(to)!, from), this.#death(to, receiver)]);
    await tick();
    if (!isThisLife()) return forever();
    return fault === "lose_answer" ? undefined : answer;
  }

  /** Resolves when this process of the node ends, or after TICKS. The caller takes that for a timeout. */
  async #death(id: NodeId, keeper: RingKeeper): Promise<undefined> {
    for (let i = 0; i < TICKS && this.#alive.get(id) === keeper; i++) await tick();
    return undefined;
  }

  #nextFault(step: Omit<Step, "number">): Fault | undefined {
    return this.faults({ ...step, number: this.steps++ });
  }
}

const TICKS = 20;
const TICK_MS = 100;

function tick(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** Long enough for every chain of messages and saves that one event can start. */
export async function drain(ticks = 150): Promise<void> {
  for (let i = 0; i < ticks; i++) await tick();
}

/** Never resolves. A crashed process waits for this. */
function forever(): Promise<never> {
  return new Promise(() => undefined);
}
