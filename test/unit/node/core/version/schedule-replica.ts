import type { KeyRecord } from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  ActorAllocator,
  type VectorClock,
  type Dot,
  maxCounter,
  parseActorId,
} from "../../../../../node/core/version/vector-clock.ts";

/** Allocates dots. `restart` is called after a process restart or a failed commit. */
export interface DotSource {
  nextDot(row: { localActor: string; vectorClock: VectorClock; seen: VectorClock }): Dot;
  restart(): void;
}

/** One key's row on one replica's disk. */
export interface Row {
  readonly record: KeyRecord;
  /** The actor with which this replica last coordinated the key, or empty if it never has. */
  readonly localActor: string;
}

/** A replica of one key: its row, its process's dot allocator, and a snapshot of its disk. */
export class Replica {
  snapshot: Row | undefined;
  readonly #empty: Row;
  readonly #dotSource: DotSource;
  #disk: Row;

  constructor(emptyRecord: KeyRecord, dotSource: DotSource) {
    this.#empty = { record: emptyRecord, localActor: "" };
    this.#disk = this.#empty;
    this.#dotSource = dotSource;
  }

  get record(): KeyRecord {
    return this.#disk.record;
  }

  get disk(): Row {
    return this.#disk;
  }

  allocateDot(seen: VectorClock): Dot {
    return this.#dotSource.nextDot({
      localActor: this.#disk.localActor,
      vectorClock: this.#disk.record.vectorClock,
      seen,
    });
  }

  storeCoordinated(record: KeyRecord, dot: Dot): void {
    this.#disk = { record, localActor: dot.actor };
  }

  storeReceived(record: KeyRecord): void {
    this.#disk = { record, localActor: this.#disk.localActor };
  }

  loseRow(): void {
    this.#disk = this.#empty;
  }

  takeSnapshot(): void {
    this.snapshot = this.#disk;
  }

  restartOn(disk: Row): void {
    this.#disk = disk;
    this.#dotSource.restart();
  }
}

/** The production allocator. Real actor prefixes are random, but these are numbered so that none repeats. */
export function productionAllocator(replica: number): DotSource {
  let starts = 0;
  const actorPrefix = () => `${hex(replica + 1)}${hex(++starts)}`;
  const actors = new ActorAllocator(actorPrefix);
  return {
    nextDot: (row) => actors.nextDot(row),
    restart: () => actors.rotate(),
  };
}

/** The textbook rule: a node is always the same actor, and continues from the counter in its row. */
export function fixedIdentity(replica: number): DotSource {
  const actor = parseActorId(`${hex(replica + 1)}${hex(0)}#0`);
  return { nextDot: (row) => nextDotFor(row, actor), restart: () => undefined };
}

/** A new actor at each process start, without epochs. */
export function identityPerStart(replica: number): DotSource {
  let starts = 0;
  return {
    nextDot: (row) => nextDotFor(row, parseActorId(`${hex(replica + 1)}${hex(starts)}#0`)),
    restart: () => void starts++,
  };
}

function nextDotFor({ vectorClock }: { vectorClock: VectorClock }, actor: ActorId): Dot {
  return { actor, n: maxCounter(vectorClock, actor) + 1 };
}

function hex(number: number): string {
  return number.toString(16).padStart(8, "0");
}
