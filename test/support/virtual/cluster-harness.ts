/**
 * An in-memory cluster for unit tests: complete `DynamoNode`s on the simulator's clock, network and disks,
 * with no faults except those that the test injects. Runs are deterministic.
 *
 * Time passes only inside `advance`, `until`, `run` and `settle`, so a promise from a node must be awaited
 * through `run`.
 */
import type { NodeId } from "../../../node/core/node-id.ts";
import { DynamoNode, type NodePorts } from "../../../node/core/node.ts";
import type { DatabaseName, StoredRow } from "../../../node/core/ports/database.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { CoordinatedWrite } from "../../../node/core/ports/replica-store.ts";
import type { MessagePipe } from "../../../node/core/ports/runtime.ts";
import type { Priority, Transport } from "../../../node/core/ports/transport.ts";
import { serving } from "../../../node/core/reconfig/ring-state.ts";
import { encodeRingState, newRingStore } from "../../../node/core/reconfig/ring-store.ts";
import { withDigest } from "../../../node/core/ring/document.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import type { Endpoint, EndpointName } from "../../../node/core/rpc/endpoint.ts";
import { decodeEnvelope, encodeResponse } from "../../../node/core/rpc/messages.ts";
import type { CallResult, Rpc } from "../../../node/core/rpc/rpc.ts";
import { defaultSettings, type NodeSettings } from "../../../node/core/settings.ts";
import type { StoreClient } from "../../../node/core/storage/client.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import { EventLoop } from "./world/event-loop.ts";
import { SeededRandom } from "../seeded-random.ts";
import { toRowKey, type SimulatedDisk } from "./world/simulated-disk.ts";
import { SimulatedHost } from "./world/simulated-host.ts";
import { type NetworkConditions, SimulatedNetwork } from "./world/simulated-network.ts";
import { nodeId, ringStoreId } from "./ring-fixtures.ts";
import { createRpc, endpointOf, idleRuntime, requestOf } from "./rpc-fixtures.ts";
import { keyNamed, writeOf } from "./sample-writes.ts";

export interface ClusterOptions {
  /** Node `n` has the ID `nodeId(n)` and the ring store that `member(n)` lists. */
  readonly nodes: number;
  /** Installed on its members by `start`. */
  readonly ring?: Ring;
  readonly settings?: Partial<NodeSettings>;
  /** Puts node `n` in site `n % 3`. See `Distances`. */
  readonly roundTripsMs?: readonly number[];
  readonly interpreter?: NodePorts["interpreter"];
  /** The tasks that run on every node. The others are off, so that they do not repair what a test has set up. */
  readonly tasks?: readonly Task[];
}

/** Background tasks that can be turned off, each with a component and the methods that start its work. */
const TASKS = {
  /** The failure detector and gossip rounds. Without it, a peer is healthy while it is connected. */
  membership: ["membership", "start"],
  /** Scheduled exchanges and the scrub. */
  antiEntropy: ["antiEntropy", "start", "compareSoon"],
  reconfiguration: ["ringChanges", "start"],
  /** Transfers, the change driver and the cleanup of misplaced rows. */
  rebalance: ["transfers", "ringChanged"],
  tombstoneGc: ["tombstoneGc", "start"],
  /** The passes that close open rounds of Paxos. They need `antiEntropy`. */
  openRounds: ["openRounds", "start"],
} as const satisfies Record<string, readonly [keyof DynamoNode, ...string[]]>;
type Task = keyof typeof TASKS;

/** A message that is about to reach its receiver. */
export interface Message {
  readonly from: TestNode;
  readonly to: TestNode;
  /** For a response, the endpoint that was called. */
  readonly endpoint: EndpointName;
  readonly isResponse: boolean;
  readonly priority: Priority;
  readonly bytes: Uint8Array;
  /** Delivers a dropped message after all. */
  readonly deliver: () => void;
}

export interface InterceptedCall<Request, Response> extends Pick<Message, "from" | "to" | "priority"> {
  readonly request: Request;
  readonly respond: (response: Response) => void;
}

const NETWORK: NetworkConditions = {
  kind: "connections",
  minLatencyMs: 0.05,
  maxLatencyMs: 0.05,
  jitter: 0,
  lossRate: 0,
  duplicateRate: 0,
  windowBytes: Infinity,
};
/** A commit takes up to 5 ms, saving a file up to 20 ms, and noticing a reset connection up to 30 ms. */
const SETTLE_MS = 50;
const MAX_WAIT_MS = 3_600_000;
/** A node allocates a quarter of its cache when it starts, 8 MiB by default, and the tests start thousands. */
const READ_CACHE_BYTES = 1024 * 1024;
const { hash } = idleRuntime;
const ignore = (): void => undefined;

export async function startCluster(options: ClusterOptions): Promise<ClusterHarness> {
  const cluster = new ClusterHarness(options);
  await cluster.start();
  return cluster;
}

export class ClusterHarness {
  readonly options: ClusterOptions;
  readonly nodes: readonly TestNode[];
  readonly random = SeededRandom.fromSeed(1);
  readonly loop = new EventLoop(this.random);
  readonly network = new SimulatedNetwork(this.loop, this.random, NETWORK, {
    sent: ignore,
    disrupted: ignore,
    connected: ignore,
    received: ignore,
  });
  readonly #filters = new Set<(message: Message) => boolean>();

  /** All nodes are down until `start`. */
  constructor(options: ClusterOptions) {
    this.options = options;
    this.nodes = Array.from({ length: options.nodes }, (_, n) => new TestNode(this, nodeId(n)));
    const { roundTripsMs } = options;
    const sites = Object.fromEntries(this.nodes.map(({ id }, n) => [id, n % 3]));
    this.network.setDistances(roundTripsMs && { sites, roundTripsMs });
  }

  get nowMs(): number {
    return this.loop.nowMs;
  }

  node(id: NodeId): TestNode {
    return this.nodes.find((node) => node.id === id)!;
  }

  /** Starts these nodes for the first time, and waits until they are connected. */
  async start(nodes = this.nodes): Promise<void> {
    const { ring } = this.options;
    for (const node of nodes) node.start();
    const members = nodes.filter(({ id }) => ring?.members.some((member) => member.id === id));
    if (ring !== undefined) await this.install(ring, members);
    await this.connected();
  }

  /** Installs a ring as if the members had agreed on it. It must be newer than the nodes' current ring. */
  async install(ring: Ring, nodes = this.nodes): Promise<void> {
    const ringWithDigest = withDigest(ring, hash);
    await this.run(Promise.all(nodes.map(({ core, id }) => core.ring.activate(ringWithDigest, id))));
    for (const { core, id } of nodes)
      if (core.ring.hash() !== ringWithDigest.digest) throw new Error(`${id} rejected epoch ${ring.epoch}`);
  }

  advance(ms: number): Promise<void> {
    return this.loop.runUntil(this.nowMs + ms);
  }

  /** Lets messages and disk writes that are in flight finish. */
  settle(): Promise<void> {
    return this.advance(SETTLE_MS);
  }

  /** Advances time until the condition holds, but by at most `withinMs`. Returns whether it holds. */
  async until(condition: () => boolean, withinMs: number): Promise<boolean> {
    // The condition is checked after each event. Without this no-op event, time would jump to the next timer
    // first.
    this.loop.after(0, ignore);
    await this.loop.runUntil(this.nowMs + withinMs, condition);
    return condition();
  }

  /** Advances time until the promise settles. Throws if that takes more than an hour of virtual time. */
  async run<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false;
    const onSettled = (): void => void (isSettled = true);
    promise.then(onSettled, onSettled);
    if (!(await this.until(() => isSettled, MAX_WAIT_MS))) throw new Error("the promise never settled");
    return promise;
  }

  /** Waits until all running nodes that can reach each other are connected and have exchanged their state. */
  async connected(): Promise<void> {
    const isCurrent = (a: TestNode, b: TestNode): boolean =>
      a === b ||
      !a.isUp ||
      !b.isUp ||
      a.ports.transport.isConnected(b.id) !== this.network.isBlocked(a.id, b.id);
    if (
      !(await this.until(
        () => this.nodes.every((a) => this.nodes.every((b) => isCurrent(a, b))),
        MAX_WAIT_MS,
      ))
    )
      throw new Error("the nodes never connected");
    await this.settle();
  }

  /** Disconnects a node from some others, by default from all, until `heal`. */
  async partition(node: TestNode, others = this.nodes): Promise<void> {
    for (const other of others) if (other !== node) this.network.disconnect(node.id, other.id);
    await this.settle();
  }

  /** Heals the network partitions of one node, by default of all nodes. */
  async heal(node?: TestNode): Promise<void> {
    for (const a of node === undefined ? this.nodes : [node])
      for (const b of this.nodes) this.network.unblock(a.id, b.id);
    await this.connected();
  }

  /** Drops each message for which `filter` is true, until the returned function is called. */
  drop(filter: (message: Message) => boolean): () => void {
    this.#filters.add(filter);
    return () => void this.#filters.delete(filter);
  }

  /** Passes each message to `observer` before it is delivered. */
  observe(observer: (message: Message) => void): void {
    this.drop((message) => (observer(message), false));
  }

  /** Passes requests to `handler` instead of the receiver, until the returned function is called. */
  intercept<Request, Response>(
    endpoint: Endpoint<Request, Response>,
    handler: (call: InterceptedCall<Request, Response>) => void,
    receivers = this.nodes,
  ): () => void {
    return this.drop(({ from, to, priority, bytes, ...message }) => {
      if (message.isResponse || message.endpoint !== endpoint.name || !receivers.includes(to)) return false;
      const respond = (response: Response): void => {
        const encoded = encodeResponse(endpoint.response, decodeEnvelope(bytes).call, response);
        to.ports.transport.send(from.id, encoded, priority);
      };
      handler({ from, to, priority, request: requestOf(endpoint, bytes), respond });
      return true;
    });
  }

  isDropped(message: Message): boolean {
    return [...this.#filters].some((filter) => filter(message));
  }
}

/** One machine. Its disk and its recorded events survive restarts. */
export class TestNode {
  readonly id: NodeId;
  readonly disk: SimulatedDisk;
  readonly hardwareClock = { rate: 1, wallOffsetMs: 0 };
  readonly events: CoreEvent[] = [];
  /**
   * The files that the node requested to quarantine, one entry per request. The harness does not move them.
   */
  readonly quarantined: string[][] = [];
  /** Port overrides, which take effect at the next start. */
  overrides: Partial<NodePorts> = {};
  /** Called with each new process before it starts, to install spies and stubs. */
  beforeStart: (core: DynamoNode) => void = ignore;
  readonly #cluster: ClusterHarness;
  readonly #host: SimulatedHost;
  readonly #tasks: Set<Task>;
  #process: { readonly core: DynamoNode; readonly ports: NodePorts; readonly client: Rpc } | undefined;
  /** Commands queued for a stalled writer thread. */
  #stalled: (() => void)[] | undefined;
  #heldReads: (() => void)[] | undefined;

  constructor(cluster: ClusterHarness, id: NodeId) {
    const { loop, network, random, options } = cluster;
    this.id = id;
    this.#cluster = cluster;
    this.#tasks = new Set(options.tasks);
    this.#host = new SimulatedHost({
      id,
      zone: "",
      loop,
      network,
      random: random.fork("host", id),
      settings: { ...defaultSettings, readCacheBytes: READ_CACHE_BYTES, ...options.settings },
      changesPerFold: undefined,
      hardwareClock: this.hardwareClock,
      maxPipeDelayMs: 0.01,
      observer: { event: (event) => void this.events.push(event) },
      hooks: { onWrite: ignore, onCommitStart: ignore, onCommitFailed: ignore },
      hash,
      wrapWriter: (pipe) => this.#wrapWriter(pipe),
      wrapReader: (pipe) => ({
        post: (request) => pipe.post(request),
        onMessage: (handler) =>
          pipe.onMessage((response) => {
            if (this.#heldReads === undefined) handler(response);
            else this.#heldReads.push(() => handler(response));
          }),
      }),
      createNode: (ports) =>
        this.#createNode({ ...ports, interpreter: options.interpreter ?? ports.interpreter }),
    });
    this.disk = this.#host.disk;
    this.writeRing(undefined);
  }

  get isUp(): boolean {
    return this.#host.node !== undefined;
  }

  get core(): DynamoNode {
    return this.#running().core;
  }

  get ports(): NodePorts {
    return this.#running().ports;
  }

  get store(): StoreClient {
    return this.ports.store;
  }

  /** Starts a process on the disk as it is. No time passes, so it is not connected yet. */
  start(): void {
    this.#host.start();
  }

  crash(): void {
    this.#host.crash("kill");
    this.#process = undefined;
    this.#stalled = undefined;
  }

  /** Crashes the node if it is up, calls `whileDown`, starts the node and waits until it is connected. */
  async restart(whileDown: () => void = ignore): Promise<void> {
    this.crash();
    whileDown();
    await this.#cluster.settle();
    this.start();
    await this.#cluster.connected();
  }

  /** Takes effect at the next start. */
  configure(settings: Partial<NodeSettings>): void {
    this.#host.settings = { ...this.#host.settings, ...settings };
  }

  /** Suspends the process, as SIGSTOP does. */
  pause(durationMs: number): void {
    this.#host.pause(durationMs);
  }

  /** Suspends the machine, whose monotonic clock stops meanwhile. */
  suspend(durationMs: number): void {
    this.#host.suspend(durationMs);
  }

  /** Turns on a background task that is off. */
  enable(task: Task): void {
    const [name, ...methods] = TASKS[task];
    const component = this.core[name];
    this.#tasks.add(task);
    for (const method of methods) Reflect.deleteProperty(component, method);
    Reflect.apply(Reflect.get(component, methods[0]) as () => void, component, []);
  }

  /** Withholds all commands from the writer thread until the returned function is called. */
  stallWriter(): () => void {
    const commands: (() => void)[] = [];
    this.#stalled = commands;
    return () => {
      this.#stalled = undefined;
      for (const post of commands.splice(0)) post();
    };
  }

  /** Withholds the responses of the reader threads until the returned function is called. */
  holdReads(): () => void {
    const responses: (() => void)[] = [];
    this.#heldReads = responses;
    return () => {
      this.#heldReads = undefined;
      for (const deliver of responses) deliver();
    };
  }

  /** Sends a request, which need not be valid, from this node. Its components do not see the response. */
  call<Request, Response>(
    to: TestNode,
    endpoint: Endpoint<Request, Response>,
    request: NoInfer<Request>,
  ): Promise<CallResult<Response>> {
    return this.#cluster.run(this.#running().client.call(to.id, endpoint, request, { timeoutMs: 1_000 }));
  }

  eventsOf<Kind extends CoreEvent["kind"]>(kind: Kind): (CoreEvent & { kind: Kind })[] {
    return this.events.filter((event): event is CoreEvent & { kind: Kind } => event.kind === kind);
  }

  /** Writes keys to this node's store only, without replication. */
  async put(
    names: string | readonly string[],
    text: string,
    overrides?: Partial<CoordinatedWrite>,
  ): Promise<void> {
    const writes = [names]
      .flat()
      .map((name) => this.store.coordinate(writeOf(name, text, overrides)).durable);
    await this.#cluster.run(Promise.all(writes));
  }

  /** Stores this node's records of these keys on other nodes, as replication does. */
  async copyTo(nodes: TestNode | readonly TestNode[], names: string | readonly string[]): Promise<void> {
    const rows = [names].flat().map((name) => this.row(name)!);
    const writes = [nodes]
      .flat()
      .flatMap(({ store }) =>
        rows.map(({ position, record }) => store.store({ position, record, hintFor: [] })),
      );
    await this.#cluster.run(Promise.all(writes));
  }

  row(name: string, database: DatabaseName = "data"): StoredRow | undefined {
    return this.disk[database].rows.get(toRowKey(keyNamed(name).position));
  }

  record(name: string): Uint8Array | undefined {
    return this.row(name)?.record;
  }

  /** The values of all siblings on disk, sorted. */
  values(name: string): string[] {
    const record = this.record(name);
    return record === undefined ? [] : valuesOf(record);
  }

  /** Flips a bit of a record on disk, so that it no longer matches its digest. */
  corruptRow(name: string, database: DatabaseName = "data"): void {
    const row = this.row(name, database)!;
    this.disk[database].putRow({ ...row, record: row.record.map((byte, i) => (i === 9 ? byte ^ 1 : byte)) });
  }

  /** Removes a row from the disk, but not from the Merkle tree or the counters. */
  loseRow(name: string, database: DatabaseName = "data"): void {
    this.disk[database].loseRow(toRowKey(keyNamed(name).position));
  }

  /** Replaces the ring file, which the next process reads. */
  writeRing(ring: Ring | undefined, store = ringStoreId(this.id)): void {
    const activeRing = ring && withDigest(ring, hash);
    this.disk.ring =
      activeRing === undefined
        ? newRingStore(store)
        : encodeRingState(serving({ active: activeRing, store, promised: undefined, accepted: undefined }));
  }

  #running() {
    if (this.#process === undefined) throw new Error(`${this.id} is down`);
    return this.#process;
  }

  #createNode(simulated: NodePorts): DynamoNode {
    const transport = this.#wrapTransport(simulated.transport);
    const quarantine: NodePorts["quarantineData"] = (files) => void this.quarantined.push([...files]);
    const ports = { ...simulated, transport, quarantineData: quarantine, ...this.overrides };
    const core = new DynamoNode(ports);
    this.#process = {
      core,
      ports,
      client: createRpc({ transport, clock: ports.clock, timers: ports.timers }),
    };
    for (const task of Object.keys(TASKS) as Task[]) {
      const [name, ...methods] = TASKS[task];
      if (!this.#tasks.has(task)) for (const method of methods) Reflect.set(core[name], method, ignore);
    }
    this.beforeStart(core);
    return core;
  }

  #wrapTransport(transport: Transport): Transport {
    // Indexed by call number, because a response does not name its endpoint.
    const endpointByCall = new Map<number, EndpointName>();
    return {
      flush: () => transport.flush(),
      isConnected: (peer) => transport.isConnected(peer),
      hasEndpoint: (peer, endpointId) => transport.hasEndpoint(peer, endpointId),
      onPeer: (handler) => transport.onPeer(handler),
      send: (to, bytes, priority) => {
        const endpoint = endpointOf(bytes);
        if (endpoint !== undefined) endpointByCall.set(decodeEnvelope(bytes).call, endpoint);
        return transport.send(to, bytes, priority);
      },
      onMessage: (handler) =>
        transport.onMessage((sender, bytes, priority) => {
          const requestEndpoint = endpointOf(bytes);
          const isResponse = requestEndpoint === undefined;
          const endpoint = requestEndpoint ?? endpointByCall.get(decodeEnvelope(bytes).call)!;
          const deliver = (): void => {
            if (isResponse) this.#process?.client.receive(sender, bytes, priority);
            handler(sender, bytes, priority);
          };
          const from = this.#cluster.node(sender);
          if (!this.#cluster.isDropped({ from, to: this, endpoint, isResponse, priority, bytes, deliver }))
            deliver();
        }),
    };
  }

  #wrapWriter(pipe: MessagePipe): MessagePipe {
    return {
      onMessage: (handler) => pipe.onMessage(handler),
      post: (command) => {
        if (this.#stalled === undefined) pipe.post(command);
        else this.#stalled.push(() => pipe.post(command));
      },
    };
  }
}

/** The values of all siblings of an encoded record, sorted. */
export function valuesOf(record: Uint8Array): string[] {
  return decodeRecord(record)
    .siblings.map(({ value }) => Buffer.from(value).toString())
    .sort();
}
