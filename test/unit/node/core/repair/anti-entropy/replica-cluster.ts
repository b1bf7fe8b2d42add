import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../../../../node/core/ports/events.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import type { ExchangeReport } from "../../../../../../node/core/repair/anti-entropy/client.ts";
import { AntiEntropy, type ComparedNow } from "../../../../../../node/core/repair/anti-entropy/scheduler.ts";
import { Replica } from "../../../../../../node/core/replica.ts";
import {
  type KeepersRing,
  type PartitionRoutes,
  routesOf,
} from "../../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { KIND } from "../../../../../../node/core/rpc/messages.ts";
import type { Rpc } from "../../../../../../node/core/rpc/rpc.ts";
import { Throttle } from "../../../../../../node/core/scheduling.ts";
import { defaultSettings } from "../../../../../../node/core/settings.ts";
import { StoreClient } from "../../../../../../node/core/storage/client.ts";
import { ReplicaReader } from "../../../../../../node/core/storage/reader/reader.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { membersOf, nodeId, ringOf } from "../../reconfig/made-ring.ts";
import { createRpc, idleWorld } from "../../rpc/rpc-fixtures.ts";
import { emptyImage, MemoryDatabase } from "../../storage/memory-database.ts";
import { PipePair } from "../../storage/pipe-pair.ts";
import { countingRandom, keyNamed, writeOf } from "../../storage/sample-writes.ts";
import { VirtualTime } from "../../virtual-time.ts";

export const INTERVAL_MS = 60_000;
export const SCRUB_INTERVAL_MS = 3_600_000;

export interface ClusterOptions {
  readonly nodes: number;
  readonly replicas?: number;
  readonly partitions?: number;
  /** Replaces the ring that is made of these numbers. There can be more nodes than members. */
  readonly ring?: Ring;
}

/** Nodes with real stores, peer calls and anti-entropy, connected in memory. The test plays the clock. */
export class ReplicaCluster extends VirtualTime {
  readonly nodes: readonly ReplicaNode[];
  readonly #wires: { from: ReplicaNode; to: NodeId; message: Uint8Array }[] = [];
  readonly #cut = new Set<string>();
  /** Called with every message between nodes. If it returns false, the message is lost. */
  passes: (from: ReplicaNode, message: Uint8Array) => boolean = () => true;

  constructor({ nodes, replicas = 3, partitions = 256, ring: given }: ClusterOptions) {
    super();
    const ring = given ?? ringOf({ members: membersOf(nodes), replicas, partitions });
    this.nodes = Array.from({ length: nodes }, (_, n) => new ReplicaNode(n, ring, this));
  }

  /** Starts the background work of all nodes. Each of them soon compares itself with every other one. */
  start(): void {
    for (const node of this.nodes) {
      node.antiEntropy.start();
      for (const other of this.nodes) if (other !== node) node.antiEntropy.compareSoon(other.id);
    }
  }

  cut(one: ReplicaNode, other: ReplicaNode): void {
    this.#cut.add(`${one.id} ${other.id}`).add(`${other.id} ${one.id}`);
    one.rpc.disconnected(other.id);
    other.rpc.disconnected(one.id);
    one.onDisconnected(other.id);
    other.onDisconnected(one.id);
  }

  mend(): void {
    this.#cut.clear();
  }

  isConnected(from: NodeId, to: NodeId): boolean {
    return !this.#cut.has(`${from} ${to}`);
  }

  send(from: ReplicaNode, to: NodeId, message: Uint8Array): boolean {
    if (!this.isConnected(from.id, to)) return false;
    if (this.passes(from, message)) this.#wires.push({ from, to, message: message.slice() });
    return true;
  }

  /** Compares a node with its co-owners. Returns what it reports of each exchange. */
  async compareNow(node: ReplicaNode, timeoutMs = 30_000): Promise<readonly ExchangeReport[]> {
    const compared = await this.finished(node.antiEntropy.compareNow(timeoutMs));
    if (compared.status !== "compared") throw new Error(compared.status);
    return compared.exchanges;
  }

  compare(node: ReplicaNode): Promise<ComparedNow> {
    return this.finished(node.antiEntropy.compareNow(30_000));
  }

  /** Lets time pass until the promise settles: at most ten minutes. */
  async finished<T>(promise: Promise<T>): Promise<T> {
    const state = { settled: false };
    void promise.then(() => (state.settled = true));
    const endMs = this.nowMs + 600_000;
    while (!state.settled && this.nowMs < endMs) {
      await this.settle();
      if (!state.settled) await this.advance(20);
    }
    if (!state.settled) throw new Error("nothing came of it in ten minutes");
    return promise;
  }

  /** Lets threads, pipes, wires and promises run until nothing moves. */
  async settle(): Promise<void> {
    for (let idle = 0; idle < 2; idle++) {
      let moved = 0;
      for (const node of this.nodes) moved += node.step();
      for (const { from, to, message } of this.#wires.splice(0)) {
        const node = this.nodes.find(({ id }) => id === to)!;
        if (node.intercept === undefined || message[0] === KIND.reply)
          node.rpc.receive(from.id, message, "bulk");
        else this.send(node, from.id, node.intercept(message));
        moved += 1;
      }
      if (moved > 0) idle = -1;
      await new Promise((resolve) => void setImmediate(resolve));
    }
  }
}

/** One node: the store engines with databases in memory, and the parts that anti-entropy needs. */
export class ReplicaNode {
  readonly id: NodeId;
  readonly data = new MemoryDatabase();
  readonly store: StoreClient;
  readonly rpc: Rpc;
  readonly antiEntropy: AntiEntropy;
  readonly events: CoreEvent[] = [];
  /** True: messages to the writer wait. */
  writerHangs = false;
  /** True: the node knows that its disk lost data. */
  lacksOwnCopies = false;
  /** The ring that it serves. */
  ring: Ring;
  readonly ringState: KeepersRing = {
    current: () => this.ring,
    hash: () => (this.ring.epoch === 1 ? "ring" : `ring-${this.ring.epoch}`),
    preferenceList: (partition) => this.#routes()[partition]!.read,
    routes: (partition) => this.#routes()[partition]!,
  };
  /** If set, it returns the response to each request in place of the handlers. */
  intercept: ((request: Uint8Array) => Uint8Array) | undefined;
  /** Called when a connection is cut. */
  onDisconnected: (peer: NodeId) => void = () => undefined;
  #routed: { readonly ring: Ring; readonly routes: readonly PartitionRoutes[] } | undefined;
  readonly #cluster: ReplicaCluster;
  readonly #newEngine: () => GroupCommit;
  #engine: GroupCommit;
  #draws = 0;
  readonly #pipes: readonly PipePair[];
  #soon: (() => void)[] = [];

  constructor(n: number, ring: Ring, cluster: ReplicaCluster) {
    this.id = nodeId(n);
    this.ring = ring;
    this.#cluster = cluster;
    const writer = new PipePair();
    const reader = new PipePair();
    this.#pipes = [writer, reader];
    const clock = { monotonicMs: () => cluster.nowMs, wallMs: () => 0 };
    const timers = {
      after: (delayMs: number, run: () => void) => cluster.after(delayMs, run),
      soon: (run: () => void) => void this.#soon.push(run),
    };
    const observer = { event: (event: CoreEvent) => void this.events.push(event) };
    const random = { ...countingRandom(1_000 * n), below: (limit: number) => this.#draws++ % limit };
    const hints = new MemoryDatabase();
    const limits = { siblingsMax: 100, recordBytesMax: 1 << 24, hintBytesMax: 1 << 30 };
    const { data } = this;
    this.#newEngine = () => new GroupCommit({ data, hints, pipe: writer.far, hash, random, clock, limits });
    this.#engine = this.#newEngine();
    new ReplicaReader({ data, hints, pipe: reader.far, hash, clock });
    const { opened } = this.#engine;
    const readers = [reader.near];
    this.store = new StoreClient({ writer: writer.near, readers, clock, timers, observer, opened });
    const transport = {
      send: (to: NodeId, message: Uint8Array) => cluster.send(this, to, message),
      isConnected: (peer: NodeId) => cluster.isConnected(this.id, peer),
    };
    this.rpc = createRpc({ transport, clock, timers, observer, random });
    this.antiEntropy = new AntiEntropy({
      throttle: new Throttle({ clock, timers }),
      self: this.id,
      ring: this.ringState,
      merkle: this.store,
      store: this.store,
      rpc: this.rpc,
      clock,
      timers,
      random,
      hash: idleWorld.hash,
      observer,
      settings: {
        ...defaultSettings,
        antiEntropyIntervalMs: INTERVAL_MS,
        antiEntropyRecheckMs: 1_000,
        scrubIntervalMs: SCRUB_INTERVAL_MS,
      },
      isReachable: transport.isConnected,
      lacksOwnCopies: () => this.lacksOwnCopies,
    });
    new Replica({
      ...idleWorld,
      rpc: this.rpc,
      ring: {
        ...this.ringState,
        isMember: () => true,
        mayAcknowledge: () => true,
        catchUp: () => Promise.resolve(),
      },
      store: this.store,
      pages: this.store,
      observer,
      isVoter: () => true,
      onCorrupt: (position) => this.antiEntropy.corruptRowFound(position),
    });
  }

  /** The node loses data.db, and its storage engine starts again. */
  loseDisk(): void {
    this.data.restore(emptyImage);
    this.#engine = this.#newEngine();
  }

  /** This node coordinates the put and sends it to no other node. */
  async put(name: string, text: string, more: Partial<CoordinatedWrite> = {}): Promise<void> {
    const { durable } = this.store.coordinate(writeOf(name, text, more));
    await this.#cluster.settle();
    await durable;
  }

  /** Puts all keys at once. */
  async putAll(names: readonly string[], text: string): Promise<void> {
    const done = names.map((name) => this.store.coordinate(writeOf(name, text)).durable);
    await this.#cluster.settle();
    await Promise.all(done);
  }

  /** The encoded record at a key, as it is on the disk. */
  record(name: string): Uint8Array | undefined {
    return this.data.read(keyNamed(name).position)?.record;
  }

  async roots(): Promise<string[]> {
    const read = this.store.partitionRoots(256);
    await this.#cluster.settle();
    const roots = await read;
    if (roots.status === "failed") throw new Error(roots.message);
    return roots.partitions.map(({ root }) => Buffer.from(root).toString("hex"));
  }

  #routes(): readonly PartitionRoutes[] {
    if (this.#routed?.ring !== this.ring) this.#routed = { ring: this.ring, routes: routesOf(this.ring) };
    return this.#routed.routes;
  }

  /** Delivers messages between the threads of this node, and returns their number. */
  step(): number {
    for (const run of this.#soon.splice(0)) run();
    let moved = 0;
    const [writer, reader] = this.#pipes;
    if (!this.writerHangs) moved += writer!.far.deliver();
    moved += reader!.far.deliver();
    while (this.#engine.apply()) this.#engine.commit();
    for (const { near } of this.#pipes) moved += near.deliver();
    return moved;
  }
}
