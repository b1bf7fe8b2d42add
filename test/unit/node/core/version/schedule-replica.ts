import type { KeyRecord } from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  ActorMint,
  type VectorClock,
  type Dot,
  highestOf,
  parseActorId,
} from "../../../../../node/core/version/vector-clock.ts";

/** Allocates dots. `restart` is called after a process restart or a failed commit. */
export interface Minter {
  nextDot(row: { mine: string; coverage: VectorClock; seen: VectorClock }): Dot;
  restart(): void;
}

/** One key's row on one replica's disk. */
export interface Copy {
  readonly record: KeyRecord;
  /** The actor with which this replica last coordinated the key, or empty if it never has. */
  readonly mine: string;
}

/** A replica of one key: its row, its process's dot allocator, and a snapshot of its disk. */
export class Replica {
  copy: Copy | undefined;
  readonly #empty: Copy;
  readonly #minter: Minter;
  #disk: Copy;

  constructor(nowhere: KeyRecord, minter: Minter) {
    this.#empty = { record: nowhere, mine: "" };
    this.#disk = this.#empty;
    this.#minter = minter;
  }

  get record(): KeyRecord {
    return this.#disk.record;
  }

  get disk(): Copy {
    return this.#disk;
  }

  mint(seen: VectorClock): Dot {
    return this.#minter.nextDot({ mine: this.#disk.mine, coverage: this.#disk.record.coverage, seen });
  }

  coordinated(record: KeyRecord, dot: Dot): void {
    this.#disk = { record, mine: dot.actor };
  }

  received(record: KeyRecord): void {
    this.#disk = { record, mine: this.#disk.mine };
  }

  loseRow(): void {
    this.#disk = this.#empty;
  }

  keepCopy(): void {
    this.copy = this.#disk;
  }

  restartOn(disk: Copy): void {
    this.#disk = disk;
    this.#minter.restart();
  }
}

/** The production allocator. Real database actors are random, but these are numbered so that none repeats. */
export function mintsAnew(replica: number): Minter {
  let starts = 0;
  const databaseActor = () => `${hex(replica + 1)}${hex(++starts)}`;
  const mint = new ActorMint(databaseActor());
  return {
    nextDot: (row) => mint.nextDot(row),
    restart: () => mint.renew(databaseActor()),
  };
}

/** The textbook rule: a node is always the same actor, and continues from the counter in its row. */
export function fixedIdentity(replica: number): Minter {
  const actor = parseActorId(`${hex(replica + 1)}${hex(0)}#0`);
  return { nextDot: (row) => following(row, actor), restart: () => undefined };
}

/** A new actor at each process start, without epochs. */
export function identityPerStart(replica: number): Minter {
  let starts = 0;
  return {
    nextDot: (row) => following(row, parseActorId(`${hex(replica + 1)}${hex(starts)}#0`)),
    restart: () => void starts++,
  };
}

function following({ coverage }: { coverage: VectorClock }, actor: ActorId): Dot {
  return { actor, n: highestOf(coverage, actor) + 1 };
}

function hex(number: number): string {
  return number.toString(16).padStart(8, "0");
}
