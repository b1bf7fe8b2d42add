import type { StoredRow, StoreIdentity } from "../../../../node/core/ports/database.ts";
import type { Digester } from "../../../../node/core/ports/runtime.ts";
import type { SeededRandom } from "../../seeded-random.ts";
import { BUCKET_INDEX } from "./simulated-block-table.ts";
import { CHANGE_LOG } from "./simulated-change-log.ts";
import { IDENTITY, type TreeByName, type TreeChangesByName, type TreePart } from "./simulated-tree.ts";

/** A node's simulated disk, with crash semantics and fault injection. */

export type Rows = ReadonlyMap<string, StoredRow>;
export type Changes = ReadonlyMap<string, StoredRow | undefined>;

/** The changes of one transaction. */
export interface Transaction {
  readonly rows: Changes;
  readonly tree: TreeChangesByName;
}

/** The complete contents of a file. */
export interface FileImage {
  readonly rows: Rows;
  readonly tree: TreeByName;
}

export const emptyFile: FileImage = { rows: new Map(), tree: new Map() };

/**
 * The durable state of one database file, that is, what would survive a power loss. A running process also
 * sees its open transaction and the commit that is being synced (simulated-database.ts).
 */
export class DatabaseFile {
  #rows = new Map<string, StoredRow>();
  #tree = new Map<string, TreePart>();
  #revision = 0;
  readonly #rowIds = new Map<string, number>();
  /** The number of upcoming row reads, in any thread, that fail with io_error. */
  failingReads = 0;
  onReadFailed: () => void = () => undefined;
  /** If true, readers find no hints by owner until the writer rebuilds the indexes. */
  hasCorruptIndex = false;
  /** Called when a commit's fsync finishes, before its changes are applied to `rows`. */
  onSynced: (changes: Changes) => void = () => undefined;
  onRestored: (image: FileImage) => void = () => undefined;
  /** The commit that is being synced. A crash either applies it completely or discards it. */
  #syncing: Transaction | undefined;
  /**
   * A commit whose fsync failed. Its frames may still be in the WAL, where the next start can recover them.
   */
  #failedCommit: Transaction | undefined;

  get rows(): Rows {
    return this.#rows;
  }

  get tree(): TreeByName {
    return this.#tree;
  }

  /** The rows of the bucket index, by their keys in Latin-1. A row that fails its checksum counts as missing. */
  get indexBlocks(): ReadonlyMap<string, Uint8Array> {
    const part = this.#tree.get(BUCKET_INDEX);
    return part?.kind === "bucket_index" ? part.blocks : new Map();
  }

  set indexBlocks(blocks: ReadonlyMap<string, Uint8Array>) {
    this.#tree.set(BUCKET_INDEX, { kind: "bucket_index", blocks });
    this.#revision += 1;
  }

  /** Incremented on every change to the rows or the tree. */
  get revision(): number {
    return this.#revision;
  }

  get isSyncing(): boolean {
    return this.#syncing !== undefined;
  }

  /** Numbers the rows as they are first seen. A key that is written again after a delete reuses its ID. */
  rowIdOf(rowKey: string): number {
    if (!this.#rowIds.has(rowKey)) this.#rowIds.set(rowKey, this.#rowIds.size + 1);
    return this.#rowIds.get(rowKey)!;
  }

  syncStarted(transaction: Transaction): void {
    this.#syncing = transaction;
  }

  synced(transaction: Transaction): void {
    this.#syncing = undefined;
    this.#failedCommit = undefined;
    this.onSynced(transaction.rows);
    this.#apply(transaction);
  }

  syncFailed(transaction: Transaction): void {
    this.#syncing = undefined;
    this.#failedCommit = transaction;
  }

  /**
   * Simulates a kill or power loss. Returns whether the commit in progress survived, or undefined if there
   * was none.
   */
  crash(random: SeededRandom, { survivalRate }: { survivalRate: number }): boolean | undefined {
    const failedCommit =
      this.#failedCommit !== undefined && random.chance(0.5) ? this.#failedCommit : undefined;
    this.#failedCommit = undefined;
    const syncing = this.#syncing;
    this.#syncing = undefined;
    const survives = syncing === undefined ? undefined : random.chance(survivalRate);
    // A later commit overwrites the WAL frames of the failed one, so at most one of them survives.
    if (survives === true) this.#apply(syncing!);
    else if (failedCommit !== undefined) this.#apply(failedCommit);
    return survives;
  }

  snapshot(): FileImage {
    return { rows: new Map(this.#rows), tree: new Map(this.#tree) };
  }

  restore(image: FileImage): void {
    const { rows, tree } = image;
    this.onRestored(image);
    this.#rows = new Map(rows);
    this.#tree = new Map(tree);
    this.#revision += 1;
    this.#failedCommit = undefined;
    this.#syncing = undefined;
  }

  /** Undefined simulates an unreadable identity row. */
  replaceIdentity(identity: StoreIdentity | undefined): void {
    applyTo(this.#tree, new Map([[IDENTITY, identity && ({ kind: "identity", identity } as const)]]));
    this.#revision += 1;
  }

  putRow(row: StoredRow): void {
    this.#rows.set(toRowKey(row.position), row);
    this.#revision += 1;
  }

  loseRow(rowKey: string): void {
    this.#rows.delete(rowKey);
    this.#revision += 1;
  }

  /** A row of a change log that fails its checksum counts as missing. Returns false if there is none. */
  loseChangeLogRow(random: SeededRandom): boolean {
    const part = this.#tree.get(CHANGE_LOG);
    const logs = part?.kind === "change_log" ? [...part.logs].filter(([, rows]) => rows.size > 0) : [];
    if (logs.length === 0) return false;
    const [bucket, before] = random.pick(logs);
    const rows = new Map(before);
    rows.delete(random.pick([...rows.keys()].sort((a, b) => a - b).slice(-4)));
    this.#tree.set(CHANGE_LOG, { kind: "change_log", logs: new Map(logs).set(bucket, rows) });
    return true;
  }

  /** Flips one bit of the record without updating its digest. */
  flipBit(rowKey: string, random: SeededRandom): void {
    const row = this.#rows.get(rowKey);
    if (row === undefined || row.record.length === 0) return;
    const record = row.record.slice();
    const index = random.below(record.length);
    record[index] = record[index]! ^ (1 << random.below(8));
    this.#rows.set(rowKey, { ...row, record });
    this.#revision += 1;
  }

  /** Cuts off the last byte of a record, and gives the row the digest of the rest. The Merkle tree keeps the old one. */
  truncateRecord(rowKey: string, hash: Digester): void {
    const row = this.#rows.get(rowKey)!;
    const record = row.record.slice(0, -1);
    this.putRow({ ...row, record, digest: hash.md5(record) });
  }

  /**
   * Flips one bit of the Merkle leaves, in a block or in a list of changes. Returns false if the tree is
   * empty.
   */
  corruptLeaves(random: SeededRandom): boolean {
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

  /** Flips one bit of a block's root hash without changing its leaves or the lists of changes. */
  corruptRoot(random: SeededRandom): boolean {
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

/** A node's volume: its two databases, its metadata files and the currently active faults. */
export class SimulatedDisk {
  readonly data = new DatabaseFile();
  readonly hints = new DatabaseFile();
  ring: Uint8Array | undefined;
  pendingRing: Uint8Array | undefined;
  access: Uint8Array | undefined;
  acknowledgments: Uint8Array | undefined;
  /** Commits fail with disk_full until this virtual time. */
  fullUntilMs = 0;
  /** The number of upcoming commits that fail with io_error. */
  failingCommits = 0;
  /** The multiplier for commit latency until `slowUntilMs`. */
  slowness = 1;
  slowUntilMs = 0;

  /**
   * `survivalRate` is the probability that a commit in progress survives. It is higher for a kill, which
   * preserves the page cache, than for a power loss.
   */
  crash(random: SeededRandom, options: { survivalRate: number }): boolean[] {
    if (this.pendingRing !== undefined && random.chance(options.survivalRate)) this.ring = this.pendingRing;
    this.pendingRing = undefined;
    const results = [this.data.crash(random, options), this.hints.crash(random, options)];
    return results.filter((survived) => survived !== undefined);
  }
}

/** Converts a row's position to a string for use as a map key. */
export function toRowKey(position: Uint8Array): string {
  let text = "";
  for (const byte of position) text += String.fromCharCode(byte);
  return text;
}
