import type { StoredRow, StoreIdentity } from "../../../node/core/ports/database.ts";
import type { SeededRandom } from "./seeded-random.ts";
import { IDENTITY, type TreeByName, type TreeChangesByName, type TreePart } from "./simulated-tree.ts";

export type Rows = ReadonlyMap<string, StoredRow>;
export type Changes = ReadonlyMap<string, StoredRow | undefined>;

/** What one transaction changes. */
export interface Transaction {
  readonly rows: Changes;
  readonly tree: TreeChangesByName;
}

/** The whole content of a file. */
export interface FileImage {
  readonly rows: Rows;
  readonly tree: TreeByName;
}

export const emptyFile: FileImage = { rows: new Map(), tree: new Map() };

/**
 * One database file on a node's disk, as a power loss leaves it. A process sees more: its open transaction,
 * and the commit that is being synced (simulated-database.ts). But only what is in `rows` survives the
 * process.
 */
export class DatabaseFile {
  #rows = new Map<string, StoredRow>();
  #tree = new Map<string, TreePart>();
  #revision = 0;
  /** This many of the next reads of rows fail with io_error, in any thread. */
  failingReads = 0;
  /** If true, readers find no hints by owner until the writer rebuilds the indexes. */
  hasCorruptIndex = false;
  /** Called with every commit whose sync has ended, before `rows` has its changes. */
  onSynced: (changes: Changes) => void = () => undefined;
  /** A commit that is being synced. After a crash, either all of it is there or nothing. */
  #syncing: Transaction | undefined;
  /** A commit whose sync failed. Its frames may be in the log, and the next start may find them. */
  #ghost: Transaction | undefined;

  get rows(): Rows {
    return this.#rows;
  }

  get tree(): TreeByName {
    return this.#tree;
  }

  /** A new number after each change of rows or tree. */
  get revision(): number {
    return this.#revision;
  }

  get isSyncing(): boolean {
    return this.#syncing !== undefined;
  }

  syncStarted(transaction: Transaction): void {
    this.#syncing = transaction;
  }

  synced(transaction: Transaction): void {
    this.#syncing = undefined;
    this.#ghost = undefined;
    this.onSynced(transaction.rows);
    this.#apply(transaction);
  }

  syncFailed(transaction: Transaction): void {
    this.#syncing = undefined;
    this.#ghost = transaction;
  }

  /**
   * The process or the power is gone. Returns whether a running commit survived. Undefined without a commit.
   */
  crash(random: SeededRandom, { kept }: { kept: number }): boolean | undefined {
    const ghost = this.#ghost !== undefined && random.chance(0.5) ? this.#ghost : undefined;
    this.#ghost = undefined;
    const syncing = this.#syncing;
    this.#syncing = undefined;
    const survives = syncing === undefined ? undefined : random.chance(kept);
    // A later commit overwrites the frames of the failed one. So both of them never survive.
    if (survives === true) this.#apply(syncing!);
    else if (ghost !== undefined) this.#apply(ghost);
    return survives;
  }

  snapshot(): FileImage {
    return { rows: new Map(this.#rows), tree: new Map(this.#tree) };
  }

  restore({ rows, tree }: FileImage): void {
    this.#rows = new Map(rows);
    this.#tree = new Map(tree);
    this.#revision += 1;
    this.#ghost = undefined;
    this.#syncing = undefined;
  }

  /** Undefined stands for an identity row that cannot be read. */
  replaceIdentity(identity: StoreIdentity | undefined): void {
    applyTo(this.#tree, new Map([[IDENTITY, identity && ({ kind: "identity", identity } as const)]]));
    this.#revision += 1;
  }

  putRow(row: StoredRow): void {
    this.#rows.set(placeOf(row.position), row);
    this.#revision += 1;
  }

  loseRow(at: string): void {
    this.#rows.delete(at);
    this.#revision += 1;
  }

  /** Flips one bit of the record, and leaves the digest beside it as it is. */
  flipBit(at: string, random: SeededRandom): void {
    const row = this.#rows.get(at);
    if (row === undefined || row.record.length === 0) return;
    const record = row.record.slice();
    const index = random.below(record.length);
    record[index] = record[index]! ^ (1 << random.below(8));
    this.#rows.set(at, { ...row, record });
    this.#revision += 1;
  }

  /** Flips one bit of the tree's leaves, in a block or in a list of changes. False if the tree is empty. */
  rotLeaves(random: SeededRandom): boolean {
    const parts = [...this.#tree].filter(([, part]) => bytesOfPart(part).length > 0).sort(byName);
    if (parts.length === 0) return false;
    this.#revision += 1;
    const [name, part] = random.pick(parts);
    const bytes = bytesOfPart(part).slice();
    const index = random.below(bytes.length);
    bytes[index] = bytes[index]! ^ (1 << random.below(8));
    if (part.kind === "block") this.#tree.set(name, { ...part, block: { ...part.block, leaves: bytes } });
    if (part.kind === "changes")
      this.#tree.set(name, { ...part, changes: { ...part.changes, changes: bytes } });
    return true;
  }

  /** Flips one bit of a block's root, which sums up all its leaves. Leaves and lists stay as they are. */
  rotRoot(random: SeededRandom): boolean {
    const blocks = [...this.#tree].filter(([, part]) => part.kind === "block").sort(byName);
    if (blocks.length === 0) return false;
    this.#revision += 1;
    const [name, part] = random.pick(blocks);
    if (part.kind !== "block") return false;
    const root = part.block.root.slice();
    const index = random.below(root.length);
    root[index] = root[index]! ^ (1 << random.below(8));
    this.#tree.set(name, { ...part, block: { ...part.block, root } });
    return true;
  }

  #apply({ rows, tree }: Transaction): void {
    applyTo(this.#rows, rows);
    applyTo(this.#tree, tree);
    this.#revision += 1;
  }
}

export function applyTo<T>(target: Map<string, T>, changes: ReadonlyMap<string, T | undefined>): void {
  for (const [at, value] of changes) {
    if (value === undefined) target.delete(at);
    else target.set(at, value);
  }
}

function bytesOfPart(part: TreePart): Uint8Array {
  if (part.kind === "block") return part.block.leaves;
  return part.kind === "changes" ? part.changes.changes : new Uint8Array(0);
}

function byName([left]: [string, TreePart], [right]: [string, TreePart]): number {
  return left < right ? -1 : 1;
}

/** A node's volume: two databases and the ring, with their present faults. */
export class SimulatedDisk {
  readonly data = new DatabaseFile();
  readonly hints = new DatabaseFile();
  ring: Uint8Array | undefined;
  ringSaving: Uint8Array | undefined;
  access: Uint8Array | undefined;
  acknowledgements: Uint8Array | undefined;
  /** Commits fail with disk_full until this virtual time. */
  fullUntilMs = 0;
  /** This many of the next commits fail with io_error. */
  failingCommits = 0;
  /** The factor for the latency of commits, until `slowUntilMs`. */
  slowness = 1;
  slowUntilMs = 0;

  /**
   * `kept`: how probably a running commit survives. A kill keeps the page cache, a power loss rarely does.
   */
  crash(random: SeededRandom, kept: { kept: number }): boolean[] {
    if (this.ringSaving !== undefined && random.chance(kept.kept)) this.ring = this.ringSaving;
    this.ringSaving = undefined;
    const outcomes = [this.data.crash(random, kept), this.hints.crash(random, kept)];
    return outcomes.filter((survived) => survived !== undefined);
  }
}

/** A row's place as a map key. */
export function placeOf(position: Uint8Array): string {
  let text = "";
  for (const byte of position) text += String.fromCharCode(byte);
  return text;
}
