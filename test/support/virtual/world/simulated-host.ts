import type { NodeId } from "../../../../node/core/node-id.ts";
import { DynamoNode, type NodePorts } from "../../../../node/core/node.ts";
import type { Database, OpenedStore, VolumePart } from "../../../../node/core/ports/database.ts";
import type { Observer } from "../../../../node/core/ports/events.ts";
import type { Hash, MessagePipe } from "../../../../node/core/ports/runtime.ts";
import type { NodeSettings } from "../../../../node/core/settings.ts";
import { StoreClient } from "../../../../node/core/storage/client.ts";
import { ReplicaReader } from "../../../../node/core/storage/reader/reader.ts";
import type { RowCounts } from "../../../../node/core/storage/rows.ts";
import { GroupCommit } from "../../../../node/core/storage/writer/group-commit.ts";
import type { VectorClock } from "../../../../node/core/version/vector-clock.ts";
import type { EventLoop } from "./event-loop.ts";
import { UNMONITORED } from "./execute.ts";
import { Incarnation } from "./incarnation.ts";
import { countHintsIn } from "./row-counts.ts";
import type { SeededRandom } from "../../seeded-random.ts";
import { type DatabaseHooks, SimulatedDatabase, SimulatedReaderDatabase } from "./simulated-database.ts";
import { emptyFile, SimulatedDisk } from "./simulated-disk.ts";
import { simulatedHash } from "./simulated-hash.ts";
import { simulatedInterpreter } from "./simulated-interpreter.ts";
import type { SimulatedNetwork } from "./simulated-network.ts";
import { simulatedPipe } from "./simulated-pipe.ts";
import {
  SimulatedAccessStore,
  SimulatedAcknowledgmentStore,
  SimulatedRingStore,
} from "./simulated-stores.ts";
import { type HardwareClock, SkewedClock, SkewedTimers } from "./skewed-clock.ts";
import { SimulatedThread } from "./simulated-thread.ts";

const READER_THREADS = 2;

export interface HostDeps {
  readonly id: NodeId;
  readonly zone: string;
  readonly loop: EventLoop;
  readonly network: SimulatedNetwork;
  readonly random: SeededRandom;
  readonly settings: NodeSettings;
  readonly changesPerFold: number | undefined;
  readonly hardwareClock: HardwareClock;
  /** The maximum latency of a message between threads. */
  readonly maxPipeDelayMs: number;
  readonly observer: Observer;
  readonly hooks: DatabaseHooks;
  /** Called once `node` is set. The observer gets the events of a start before that, when it cannot inspect the node. */
  readonly onStarted?: () => void;
  /** These three let unit tests (test/support/virtual/cluster-harness.ts) adapt the wiring. */
  readonly hash?: Hash;
  readonly wrapWriter?: (pipe: MessagePipe) => MessagePipe;
  /** Likewise for each reader thread. */
  readonly wrapReader?: (pipe: MessagePipe) => MessagePipe;
  readonly createNode?: (ports: NodePorts) => DynamoNode;
}

/**
 * A simulated machine with a disk and a clock that runs successive incarnations of a node. It wires up the
 * production classes as `node/start.ts` does: a main thread, one writer and two readers, connected by
 * pipes.
 */
export class SimulatedHost {
  /** How many times the node has quarantined its files as stale. */
  quarantines = 0;
  readonly disk = new SimulatedDisk();
  /**
   * The vector clocks that the cluster has purged, by row key. No disk needs to store these writes anymore.
   */
  readonly purgedClocks = new Map<string, VectorClock>();
  readonly hardwareClock: HardwareClock;
  readonly id: NodeId;
  /** Changes take effect at the next start. */
  settings: NodeSettings;
  readonly #deps: Required<HostDeps>;
  #incarnation: Incarnation | undefined;
  #node: DynamoNode | undefined;
  #store: StoreClient | undefined;
  #incarnationCount = 0;
  #pausedMs = 0;
  #pauses = 0;
  readonly #deathListeners = new Set<() => void>();

  constructor(deps: HostDeps) {
    this.#deps = {
      onStarted: () => undefined,
      hash: simulatedHash,
      wrapWriter: (pipe) => pipe,
      wrapReader: (pipe) => pipe,
      createNode: (ports) => new DynamoNode(ports),
      ...deps,
    };
    this.id = deps.id;
    this.hardwareClock = deps.hardwareClock;
    this.settings = deps.settings;
  }

  /** Undefined while the machine is down. */
  get node(): DynamoNode | undefined {
    return this.#node;
  }

  get incarnation(): Incarnation | undefined {
    return this.#incarnation;
  }

  /** Calls `listener` when the current incarnation dies. Returns a function that removes the listener. */
  onDeath(listener: () => void): () => void {
    this.#deathListeners.add(listener);
    return () => this.#deathListeners.delete(listener);
  }

  start(): void {
    if (this.#incarnation !== undefined) return;
    const { id, zone, loop, network, observer } = this.#deps;
    const incarnation = new Incarnation(id, ++this.#incarnationCount);
    const random = this.#deps.random.fork("life", incarnation.number);
    const clock = new SkewedClock(loop, this.hardwareClock, incarnation);
    const timers = new SkewedTimers(loop, this.hardwareClock, incarnation);
    const { pipe: writer, opened } = this.#startWriter(incarnation, random, clock);
    const readers = Array.from({ length: READER_THREADS }, (_, i) =>
      this.#startReader(incarnation, random, i),
    );
    const about = { name: `node-${id.slice(-2)}`, address: `${id}:7080`, clientAddress: `${id}:8080` };
    const endpoint = network.attach(incarnation, { ...about, zone, version: "0.1.0" });
    const rows = this.#rows();
    const merging = { hash: this.#deps.hash, random: random.fork("merger"), writeLimits: this.settings };
    const store = new StoreClient({ writer, readers, clock, timers, observer, opened, rows, ...merging });
    const node = this.#deps.createNode({
      ...UNMONITORED,
      self: id,
      zone,
      description: { ...about, software: "0.1.0" },
      condition: () => "serving",
      settings: this.settings,
      clock,
      timers,
      random: random.fork("core"),
      hash: this.#deps.hash,
      observer,
      transport: endpoint,
      directory: endpoint,
      store,
      ackLogStore: new SimulatedAcknowledgmentStore(
        this.disk,
        loop,
        incarnation,
        random.fork("acknowledgements"),
      ),
      ringStore: new SimulatedRingStore(this.disk, loop, incarnation, random.fork("ring store")),
      aclStore: new SimulatedAccessStore(this.disk, loop, incarnation),
      anonymous: "write",
      quarantineData: (databases) => this.#quarantine(incarnation, databases),
      interpreter: simulatedInterpreter,
      handleAdminQuery: () => Promise.resolve(undefined),
    });
    node.start();
    this.#incarnation = incarnation;
    this.#node = node;
    this.#store = store;
    this.#deps.onStarted();
  }

  /** Simulates the read-only mode of a node whose disk is nearly full. A restart resets it. */
  setReadOnly(isReadOnly: boolean): void {
    const error = { kind: "failed", code: "read_only", message: "the disk is nearly full" } as const;
    this.#store?.rejectWrites(isReadOnly ? error : undefined);
  }

  /** Restarts the process with the given parts of the volume emptied. */
  #quarantine(incarnation: Incarnation, parts: readonly VolumePart[]): void {
    this.#deps.loop.after(0, () => {
      if (this.#incarnation !== incarnation) return;
      if (this.#node!.recovery.staleData.isStale) this.quarantines += 1;
      this.crash("kill");
      for (const part of parts)
        if (part === "ring") this.disk.ring = undefined;
        else this.disk[part].restore(emptyFile);
      this.start();
    });
  }

  /**
   * Kills the process or cuts the power. Only a kill (SIGKILL) preserves the page cache. Returns whether each
   * commit in progress survived.
   */
  crash(kind: "kill" | "power"): boolean[] {
    const incarnation = this.#incarnation;
    if (incarnation === undefined) return [];
    incarnation.alive = false;
    this.#incarnation = undefined;
    this.#node = undefined;
    this.#deps.network.detach(incarnation, { silently: kind === "power" });
    const random = this.#deps.random.fork("crash", incarnation.number);
    const commitResults = this.disk.crash(random, { survivalRate: kind === "kill" ? 0.5 : 0.2 });
    for (const listener of this.#deathListeners) listener();
    this.#deathListeners.clear();
    return commitResults;
  }

  pause(durationMs: number): void {
    this.#pauses += 1;
    const incarnation = this.#incarnation;
    if (incarnation === undefined) return;
    const { nowMs } = this.#deps.loop;
    // Overlapping pauses end at the later time, so that events deferred by the longer pause are not
    // overtaken.
    const untilMs = Math.max(incarnation.pausedUntilMs, nowMs + durationMs);
    this.#pausedMs += untilMs - Math.max(incarnation.pausedUntilMs, nowMs);
    incarnation.pausedUntilMs = untilMs;
  }

  /** A pause during which the monotonic clock and the timers stop too, as on a laptop whose lid is closed. */
  suspend(durationMs: number, isKnown = true): void {
    this.pause(durationMs);
    this.#incarnation?.suspend(this.#deps.loop.nowMs, durationMs, isKnown);
  }

  /** The number of pauses so far. */
  get pauses(): number {
    return this.#pauses;
  }

  /** Virtual time excluding pauses. Valid only while the process is not paused. */
  get runningMs(): number {
    return this.#deps.loop.nowMs - this.#pausedMs;
  }

  #startWriter(
    incarnation: Incarnation,
    random: SeededRandom,
    clock: SkewedClock,
  ): { pipe: MessagePipe; opened: OpenedStore } {
    const { hooks, changesPerFold } = this.#deps;
    const thread = new SimulatedThread(this.#deps.loop, incarnation);
    const pipe = this.#pipe(incarnation, random.fork("writer pipe"), thread);
    const disk = this.disk;
    const open = (name: "data" | "hints"): Database =>
      new SimulatedDatabase({ file: disk[name], disk, thread, random: random.fork(name), hooks });
    let isScheduled = false;
    const commitBatches = (): void => {
      isScheduled = false;
      if (!engine.apply()) return;
      engine.commit();
      wake();
    };
    const wake = (): void => {
      if (isScheduled) return;
      isScheduled = true;
      thread.soon(commitBatches);
    };
    const engine = new GroupCommit({
      data: open("data"),
      hints: open("hints"),
      pipe: {
        post: (message) => pipe.worker.post(message),
        onMessage: (handler) =>
          pipe.worker.onMessage((message) => {
            handler(message);
            wake();
          }),
      },
      hash: this.#deps.hash,
      random: random.fork("actor"),
      clock,
      limits: this.settings,
      ...(changesPerFold === undefined ? {} : { changesPerFold }),
    });
    return { pipe: this.#deps.wrapWriter(pipe.main), opened: engine.opened };
  }

  /** Counts the rows at startup, as the storage threads do. */
  #rows(): RowCounts {
    const { data, hints } = this.disk;
    return { data: data.rows.size, hints: hints.rows.size, ...countHintsIn(hints.rows.values()) };
  }

  #startReader(incarnation: Incarnation, random: SeededRandom, index: number): MessagePipe {
    const thread = new SimulatedThread(this.#deps.loop, incarnation);
    const pipe = this.#pipe(incarnation, random.fork("reader pipe", index), thread);
    const reader = new ReplicaReader({
      data: new SimulatedReaderDatabase(this.disk.data, thread),
      hints: new SimulatedReaderDatabase(this.disk.hints, thread),
      pipe: pipe.worker,
      hash: this.#deps.hash,
      clock: { monotonicMs: () => thread.localMs },
    });
    void reader;
    return this.#deps.wrapReader(pipe.main);
  }

  #pipe(
    owner: Incarnation,
    random: SeededRandom,
    worker: SimulatedThread,
  ): { main: MessagePipe; worker: MessagePipe } {
    const { loop, maxPipeDelayMs: maxDelayMs } = this.#deps;
    const main = {
      get localMs() {
        return loop.nowMs;
      },
      run: (job: () => void) => job(),
    };
    return simulatedPipe({ loop, owner, random, main, worker, maxDelayMs });
  }
}
