import type { NodeId } from "../../../node/core/node-id.ts";
import { DynamoNode, type NodePorts } from "../../../node/core/node.ts";
import type { Database, OpenedStore, VolumePart } from "../../../node/core/ports/database.ts";
import type { Observer } from "../../../node/core/ports/events.ts";
import type { Hash, MessagePipe } from "../../../node/core/ports/runtime.ts";
import type { NodeSettings } from "../../../node/core/settings.ts";
import { StoreClient } from "../../../node/core/storage/client.ts";
import { ReplicaReader } from "../../../node/core/storage/reader/reader.ts";
import type { RowCounts } from "../../../node/core/storage/rows.ts";
import { GroupCommit } from "../../../node/core/storage/writer/group-commit.ts";
import type { VectorClock } from "../../../node/core/version/vector-clock.ts";
import type { EventLoop } from "./event-loop.ts";
import { Incarnation } from "./incarnation.ts";
import { countKeptIn } from "./kept-counts.ts";
import type { SeededRandom } from "./seeded-random.ts";
import { type DatabaseHooks, SimulatedDatabase, SimulatedReaderDatabase } from "./simulated-database.ts";
import { emptyFile, SimulatedDisk } from "./simulated-disk.ts";
import { simulatedHash } from "./simulated-hash.ts";
import type { SimulatedNetwork } from "./simulated-network.ts";
import { simulatedPipe } from "./simulated-pipe.ts";
import {
  SimulatedAccessStore,
  SimulatedAcknowledgementStore,
  SimulatedRingStore,
} from "./simulated-stores.ts";
import { type Quartz, SkewedClock, SkewedTimers } from "./skewed-clock.ts";
import { VirtualThread } from "./virtual-thread.ts";

const READER_THREADS = 2;

export interface HostDeps {
  readonly id: NodeId;
  readonly zone: string;
  readonly loop: EventLoop;
  readonly network: SimulatedNetwork;
  readonly random: SeededRandom;
  readonly settings: NodeSettings;
  readonly changesPerFold: number | undefined;
  readonly quartz: Quartz;
  /** The maximum latency of a message between threads. */
  readonly maxPipeDelayMs: number;
  readonly observer: Observer;
  readonly hooks: DatabaseHooks;
  /** These three let unit tests (test/unit/node/core/cluster-harness.ts) adapt the wiring. */
  readonly hash?: Hash;
  readonly wrapWriter?: (pipe: MessagePipe) => MessagePipe;
  readonly createNode?: (ports: NodePorts) => DynamoNode;
}

/**
 * A simulated machine with a disk and a clock that runs successive incarnations of a node. It wires up the
 * production classes as `node/start.ts` does: a network thread, one writer and two readers, connected by
 * pipes.
 */
export class SimulatedHost {
  /** How many times the node has quarantined its files as stale. */
  quarantines = 0;
  readonly disk = new SimulatedDisk();
  /**
   * The vector clocks that the cluster has purged, by row key. No disk needs to store these writes anymore.
   */
  readonly forgotten = new Map<string, VectorClock>();
  readonly quartz: Quartz;
  readonly id: NodeId;
  /** Changes take effect at the next start. */
  settings: NodeSettings;
  readonly #parts: Required<HostDeps>;
  #incarnation: Incarnation | undefined;
  #node: DynamoNode | undefined;
  #store: StoreClient | undefined;
  #lives = 0;
  #pausedMs = 0;
  #pauses = 0;
  readonly #mourners = new Set<() => void>();

  constructor(parts: HostDeps) {
    this.#parts = {
      hash: simulatedHash,
      wrapWriter: (pipe) => pipe,
      createNode: (ports) => new DynamoNode(ports),
      ...parts,
    };
    this.id = parts.id;
    this.quartz = parts.quartz;
    this.settings = parts.settings;
  }

  /** Undefined while the machine is down. */
  get node(): DynamoNode | undefined {
    return this.#node;
  }

  get incarnation(): Incarnation | undefined {
    return this.#incarnation;
  }

  /** Calls `listener` when the current incarnation dies. Returns a function that removes the listener. */
  onDeath(mourn: () => void): () => void {
    this.#mourners.add(mourn);
    return () => this.#mourners.delete(mourn);
  }

  start(): void {
    if (this.#incarnation !== undefined) return;
    const { id, zone, loop, network, observer } = this.#parts;
    const incarnation = new Incarnation(id, ++this.#lives);
    const random = this.#parts.random.fork("life", incarnation.number);
    const clock = new SkewedClock(loop, this.quartz);
    const timers = new SkewedTimers(loop, this.quartz, incarnation);
    const { pipe: writer, opened } = this.#startWriter(incarnation, random, clock);
    const readers = Array.from({ length: READER_THREADS }, (_, i) =>
      this.#startReader(incarnation, random, i),
    );
    const about = { name: `node-${id.slice(-2)}`, address: `${id}:7080`, clientAddress: `${id}:8080` };
    const endpoint = network.attach(incarnation, { ...about, zone, version: "0.1.0" });
    const rows = this.#rows();
    const store = new StoreClient({ writer, readers, clock, timers, observer, opened, rows });
    const node = this.#parts.createNode({
      self: id,
      zone,
      about: { ...about, software: "0.1.0" },
      condition: () => "serving",
      settings: this.settings,
      clock,
      timers,
      random: random.fork("core"),
      hash: this.#parts.hash,
      observer,
      transport: endpoint,
      directory: endpoint,
      store,
      acknowledgements: new SimulatedAcknowledgementStore(
        this.disk,
        loop,
        incarnation,
        random.fork("acknowledgements"),
      ),
      ringStore: new SimulatedRingStore(this.disk, loop, incarnation, random.fork("ring store")),
      accessStore: new SimulatedAccessStore(this.disk, loop, incarnation),
      anonymous: "write",
      setCopiesAside: (databases) => this.#putAside(incarnation, databases),
      answerQuestion: () => Promise.resolve(undefined),
    });
    node.start();
    this.#incarnation = incarnation;
    this.#node = node;
    this.#store = store;
  }

  /** Simulates the read-only mode of a node whose disk is nearly full. A restart resets it. */
  setReadOnly(isReadOnly: boolean): void {
    const refusal = { ok: false, code: "read_only", message: "the disk is nearly full" } as const;
    this.#store?.refuseWrites(isReadOnly ? refusal : undefined);
  }

  /** Restarts the process with the given parts of the volume emptied. */
  #putAside(incarnation: Incarnation, parts: readonly VolumePart[]): void {
    this.#parts.loop.after(0, () => {
      if (this.#incarnation !== incarnation) return;
      if (this.#node!.recovery.copies.isObsolete) this.quarantines += 1;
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
    this.#parts.network.detach(incarnation, { silently: kind === "power" });
    const luck = this.#parts.random.fork("crash", incarnation.number);
    const outcomes = this.disk.crash(luck, { kept: kind === "kill" ? 0.5 : 0.2 });
    for (const mourn of this.#mourners) mourn();
    this.#mourners.clear();
    return outcomes;
  }

  pause(durationMs: number): void {
    this.#pauses += 1;
    const incarnation = this.#incarnation;
    if (incarnation === undefined) return;
    const { nowMs } = this.#parts.loop;
    // Overlapping pauses end at the later time, so that events deferred by the longer pause are not
    // overtaken.
    const untilMs = Math.max(incarnation.pausedUntilMs, nowMs + durationMs);
    this.#pausedMs += untilMs - Math.max(incarnation.pausedUntilMs, nowMs);
    incarnation.pausedUntilMs = untilMs;
  }

  /** The number of pauses so far. */
  get pauses(): number {
    return this.#pauses;
  }

  /** Virtual time excluding pauses. Valid only while the process is not paused. */
  get runningMs(): number {
    return this.#parts.loop.nowMs - this.#pausedMs;
  }

  #startWriter(
    incarnation: Incarnation,
    random: SeededRandom,
    clock: SkewedClock,
  ): { pipe: MessagePipe; opened: OpenedStore } {
    const { hooks, changesPerFold } = this.#parts;
    const thread = new VirtualThread(this.#parts.loop, incarnation);
    const pipe = this.#pipe(incarnation, random.fork("writer pipe"), thread);
    const disk = this.disk;
    const open = (name: "data" | "hints"): Database =>
      new SimulatedDatabase({ file: disk[name], disk, thread, random: random.fork(name), hooks });
    let woken = false;
    const commitBatches = (): void => {
      woken = false;
      if (!engine.apply()) return;
      engine.commit();
      wake();
    };
    const wake = (): void => {
      if (woken) return;
      woken = true;
      thread.soon(commitBatches);
    };
    const engine = new GroupCommit({
      data: open("data"),
      hints: open("hints"),
      pipe: {
        post: (message) => pipe.far.post(message),
        onMessage: (handler) =>
          pipe.far.onMessage((message) => {
            handler(message);
            wake();
          }),
      },
      hash: this.#parts.hash,
      random: random.fork("actor"),
      clock,
      limits: this.settings,
      ...(changesPerFold === undefined ? {} : { changesPerFold }),
    });
    return { pipe: this.#parts.wrapWriter(pipe.near), opened: engine.opened };
  }

  /** Counts the rows at startup, as the storage threads do. */
  #rows(): RowCounts {
    const { data, hints } = this.disk;
    return { data: data.rows.size, hints: hints.rows.size, ...countKeptIn(hints.rows.values()) };
  }

  #startReader(incarnation: Incarnation, random: SeededRandom, index: number): MessagePipe {
    const thread = new VirtualThread(this.#parts.loop, incarnation);
    const pipe = this.#pipe(incarnation, random.fork("reader pipe", index), thread);
    const reader = new ReplicaReader({
      data: new SimulatedReaderDatabase(this.disk.data, thread),
      hints: new SimulatedReaderDatabase(this.disk.hints, thread),
      pipe: pipe.far,
      hash: this.#parts.hash,
      clock: { monotonicMs: () => thread.localMs },
    });
    void reader;
    return pipe.near;
  }

  #pipe(
    owner: Incarnation,
    random: SeededRandom,
    far: VirtualThread,
  ): { near: MessagePipe; far: MessagePipe } {
    const { loop, maxPipeDelayMs: maxDelayMs } = this.#parts;
    const near = {
      get localMs() {
        return loop.nowMs;
      },
      run: (job: () => void) => job(),
    };
    return simulatedPipe({ loop, owner, random, near, far, maxDelayMs });
  }
}
