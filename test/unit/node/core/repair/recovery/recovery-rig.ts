import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { VolumePart } from "../../../../../../node/core/ports/database.ts";
import type { CoreEvent } from "../../../../../../node/core/ports/events.ts";
import { Recovery } from "../../../../../../node/core/repair/recovery/recovery.ts";
import { routesOf } from "../../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { StoreClient } from "../../../../../../node/core/storage/client.ts";
import { noRows, type RowCounts } from "../../../../../../node/core/storage/rows.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { type Carrier, DirectRpc, idleWorld } from "../../rpc/rpc-fixtures.ts";
import { MemoryDatabase } from "../../storage/memory-database.ts";
import { PipePair } from "../../storage/pipe-pair.ts";
import { countingRandom, writeOf } from "../../storage/sample-writes.ts";
import { VirtualTime } from "../../virtual-time.ts";

const PARTITIONS = 8;
const ALL = Array.from({ length: PARTITIONS }, (_, partition) => partition);
const formed = ringOf({ members: membersOf(3), partitions: PARTITIONS });
const random = countingRandom();

/**
 * The disk of one node and the processes that run on it, with the real writer engine, store client and
 * recovery. The test plays the links and the clock.
 */
export class RecoveryNode {
  readonly id: NodeId;
  readonly data = new MemoryDatabase();
  readonly hints = new MemoryDatabase();
  acknowledgements: Uint8Array | undefined;
  readonly events: CoreEvent[] = [];
  readonly compareSoon: NodeId[] = [];
  /** Databases that the node wanted to set aside, in order. */
  readonly aside: VolumePart[][] = [];
  hasRing = true;
  ring: Ring = formed;
  readonly #cluster: RecoveryCluster;
  #life: Life | undefined;

  constructor(cluster: RecoveryCluster, id: NodeId) {
    this.#cluster = cluster;
    this.id = id;
  }

  get recovery(): Recovery {
    return this.life.recovery;
  }

  get life(): Life {
    if (this.#life === undefined) throw new Error(`${this.id} is down`);
    return this.#life;
  }

  get isUp(): boolean {
    return this.#life !== undefined;
  }

  get kinds(): string[] {
    return this.events.map((event) => (event.kind === "recovery_started" ? event.reason : event.kind));
  }

  start(): void {
    const writer = new PipePair();
    const clock = { monotonicMs: () => this.#cluster.nowMs, wallMs: () => 0 };
    const timers = this.#cluster.timersOf(() => this.#life === life);
    const event = (each: CoreEvent): void => void (each.kind === "batch_committed" || this.events.push(each));
    const observer = { event };
    const limits = { siblingsMax: 100, recordBytesMax: 1 << 20, hintBytesMax: 1 << 30 };
    const { data, hints } = this;
    const engine = new GroupCommit({ data, hints, pipe: writer.far, hash, random, clock, limits });
    const readers = [new PipePair().near];
    const { opened } = engine;
    const store = new StoreClient({
      writer: writer.near,
      readers,
      clock,
      timers,
      observer,
      opened,
      rows: this.#rows(),
    });
    const current = () => (this.hasRing ? this.ring : undefined);
    const routes = (partition: number) => routesOf(this.ring)[partition]!;
    const rpc = new DirectRpc((to, deliver) => this.#cluster.carry(this.id, to, deliver), { observer });
    const recovery = new Recovery({
      ...idleWorld,
      self: this.id,
      store,
      ring: {
        current,
        hash: () => `epoch ${this.ring.epoch}`,
        preferenceList: (partition) => routes(partition).read,
        routes,
      },
      timers,
      random,
      observer,
      compareSoon: (peer) => void this.compareSoon.push(peer),
      acknowledgements: {
        load: () => this.acknowledgements,
        save: async (bytes) => void (this.acknowledgements = bytes),
      },
      rpc,
      isConnected: (peer) => this.#cluster.isConnected(this.id, peer),
      writeQuorum: 2,
      setCopiesAside: (databases) => void this.aside.push([...databases]),
    });
    const life: Life = { writer, engine, store, recovery, rpc };
    this.#life = life;
    recovery.start();
  }

  crash(): void {
    this.#life = undefined;
    this.data.crash();
    this.hints.crash();
  }

  #rows(): RowCounts {
    return { ...noRows, data: this.data.count(), hints: this.hints.count() };
  }

  comparedWith(peer: NodeId, partitions: readonly number[] = ALL): void {
    this.recovery.compared(peer, partitions);
  }
}

interface Life {
  readonly writer: PipePair;
  readonly engine: GroupCommit;
  readonly store: StoreClient;
  readonly recovery: Recovery;
  readonly rpc: DirectRpc;
}

/** Three nodes that each own everything. */
export class RecoveryCluster extends VirtualTime {
  readonly nodes: readonly RecoveryNode[];
  /** True: control calls are lost. */
  isSilent = false;
  readonly #split = new Set<string>();
  #soon: (() => void)[] = [];
  #writes = 0;

  constructor() {
    super();
    this.nodes = [0, 1, 2].map((n) => new RecoveryNode(this, nodeId(n)));
  }

  /** Starts all nodes for the first time, and gives them their first ring. */
  async form(): Promise<void> {
    for (const node of this.nodes) node.hasRing = false;
    await this.startAll();
    for (const node of this.nodes) void node.recovery.beforeFirstRing(false);
    await this.settle();
    for (const node of this.nodes) {
      node.hasRing = true;
      node.recovery.ringChanged();
    }
  }

  async startAll(): Promise<void> {
    for (const node of this.nodes) await this.start(node);
  }

  async start(node: RecoveryNode): Promise<void> {
    node.start();
    for (const other of this.nodes) if (other !== node && other.isUp) this.connect(node, other);
    await this.settle();
  }

  connect(a: RecoveryNode, b: RecoveryNode): void {
    if (!this.isConnected(a.id, b.id)) return;
    a.recovery.peerConnected(b.id);
    b.recovery.peerConnected(a.id);
  }

  split(a: RecoveryNode, b: RecoveryNode): void {
    this.#split.add(pairOf(a.id, b.id));
  }

  async heal(a: RecoveryNode, b: RecoveryNode): Promise<void> {
    this.#split.delete(pairOf(a.id, b.id));
    this.connect(a, b);
    await this.settle();
  }

  isConnected(a: NodeId, b: NodeId): boolean {
    const isUp = (id: NodeId): boolean => this.nodes.some((node) => node.id === id && node.isUp);
    return isUp(a) && isUp(b) && !this.#split.has(pairOf(a, b));
  }

  /** `to` stores a record for `from` and acknowledges it. */
  async replicate(from: RecoveryNode, to: RecoveryNode): Promise<void> {
    const { durable } = to.life.store.coordinate(writeOf(`key ${++this.#writes}`, "v"));
    await this.settle();
    const stored = await durable;
    if (stored.ok && stored.at !== undefined) from.recovery.acknowledged(to.id, stored.at);
  }

  carry(from: NodeId, to: NodeId, deliver: Parameters<Carrier>[1]): ReturnType<Carrier> {
    return this.isSilent || !this.isConnected(from, to) ? undefined : deliver(this.#node(to).life.rpc, from);
  }

  timersOf(isAlive: () => boolean) {
    const ifAlive = (run: () => void) => () => void (isAlive() && run());
    return {
      after: (delayMs: number, run: () => void) => this.after(delayMs, ifAlive(run)),
      soon: (run: () => void) => void this.#soon.push(ifAlive(run)),
    };
  }

  async settle(): Promise<void> {
    for (let idle = 0; idle < 3; idle++) {
      for (const run of this.#soon.splice(0)) run();
      for (const node of this.nodes) {
        if (!node.isUp) continue;
        const { writer, engine } = node.life;
        if (writer.far.deliver() > 0) idle = -1;
        while (engine.apply()) engine.commit();
        if (writer.near.deliver() > 0) idle = -1;
      }
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }

  #node(id: NodeId): RecoveryNode {
    return this.nodes.find((node) => node.id === id)!;
  }
}

function pairOf(a: NodeId, b: NodeId): string {
  return [a, b].sort().join(" ");
}
