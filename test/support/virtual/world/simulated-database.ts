import { compareBytes } from "../../../../node/core/codec/bytes.ts";
import { invariant } from "../../../../node/core/errors.ts";
import {
  type Database,
  DatabaseError,
  type FileRow,
  type ItemRange,
  type RebuiltIndexes,
  type StoredRow,
  type StoreIdentity,
} from "../../../../node/core/ports/database.ts";
import type { RowDigest } from "../../../../node/core/ports/replica-store.ts";
import { isHintMarker, isLossMarker, isPlaceholder } from "../../../../node/core/storage/rows.ts";
import { countHintsIn, countTombstonesIn, itemKeysIn } from "./row-counts.ts";
import type { SeededRandom } from "../../seeded-random.ts";
import { SimulatedBlockTable } from "./simulated-block-table.ts";
import { SimulatedChangeLog } from "./simulated-change-log.ts";
import {
  applyTo,
  type DatabaseFile,
  toRowKey,
  type SimulatedDisk,
  type Transaction,
} from "./simulated-disk.ts";
import { SimulatedExpiryIndex } from "./simulated-expiry-index.ts";
import { SimulatedSupersededLog } from "./simulated-superseded-log.ts";
import { OverlaidTree, treeOnDisk, type TreePart } from "./simulated-tree.ts";
import type { SimulatedThread } from "./simulated-thread.ts";

/** In-memory implementations of the `Database` port on a simulated disk. */

export interface DatabaseHooks {
  /** Called before a row is added to a transaction, which may never commit. */
  onWrite(row: StoredRow, replaced: StoredRow | undefined): void;
  onRemove?(row: StoredRow | undefined): void;
  /** Called before `onWrite` if the writer has not read `replaced`. */
  onSwap?(row: StoredRow, replaced: StoredRow): void;
  /** Called when a commit that will take `durationMs` starts, so that a crash can be injected during it. */
  onCommitStart(durationMs: number, rows: Iterable<StoredRow | undefined>): void;
  onCommitFailed(): void;
}

/**
 * The writer's connection to a database file, on the writer's virtual thread. `commit` returns immediately
 * but advances the thread's local time by the duration of the fsync, so the rows become durable and later
 * effects happen only after that time.
 */
export class SimulatedDatabase implements Database {
  readonly tree: OverlaidTree;
  readonly expiry: SimulatedExpiryIndex;
  readonly superseded: SimulatedSupersededLog;
  readonly changeLog: SimulatedChangeLog;
  readonly bucketIndex: SimulatedBlockTable;
  readonly #file: DatabaseFile;
  readonly #disk: SimulatedDisk;
  readonly #thread: SimulatedThread;
  readonly #random: SeededRandom;
  readonly #hooks: DatabaseHooks;
  #open: OpenTransaction | undefined;
  /**
   * Commits of the running job. Their fsync has finished in this thread's local time, but not yet for other
   * threads.
   */
  readonly #unsynced: Transaction[] = [];
  #rebuilt: RebuiltIndexes | undefined;

  constructor(options: {
    file: DatabaseFile;
    disk: SimulatedDisk;
    thread: SimulatedThread;
    random: SeededRandom;
    hooks: DatabaseHooks;
  }) {
    this.#file = options.file;
    this.#disk = options.disk;
    this.#thread = options.thread;
    this.#random = options.random;
    this.#hooks = options.hooks;
    this.tree = new OverlaidTree({
      layers: () => [this.#file.tree, ...this.#pendingTransactions().map(({ tree }) => tree)],
      open: () => this.#open?.tree,
    });
    this.expiry = new SimulatedExpiryIndex(this.tree);
    this.superseded = new SimulatedSupersededLog(this.tree);
    this.changeLog = new SimulatedChangeLog(this.tree);
    this.bucketIndex = new SimulatedBlockTable(this.tree);
  }

  begin(): void {
    invariant(this.#open === undefined, "a transaction is already open");
    this.#open = { rows: new Map(), tree: new Map() };
    this.#spend(0.005);
  }

  commit(): void {
    const changes = this.#open;
    invariant(changes !== undefined, "commit without a transaction");
    const startsAtMs = this.#thread.localMs;
    const durationMs = this.#commitMs();
    const failure = this.#failureAt(startsAtMs);
    if (changes.rows.size > 0 || changes.tree.size > 0) {
      this.#thread.effect(
        () => {
          this.#file.syncStarted(changes);
          this.#hooks.onCommitStart(durationMs, changes.rows.values());
        },
        { detached: true },
      );
    }
    this.#thread.spend(durationMs);
    if (failure !== undefined) {
      this.#thread.effect(() => this.#file.syncFailed(changes), { detached: true });
      this.#hooks.onCommitFailed();
      throw failure;
    }
    this.#open = undefined;
    this.#unsynced.push(changes);
    this.#thread.effect(
      () => {
        this.#file.synced(changes);
        this.#unsynced.splice(this.#unsynced.indexOf(changes), 1);
      },
      { detached: true },
    );
  }

  rollback(): void {
    this.#rebuilt = undefined;
    this.#open = undefined;
  }

  read(position: Uint8Array): StoredRow | undefined {
    this.#spend(0.005);
    injectReadFailure(this.#file);
    return this.#find(toRowKey(position));
  }

  /** Leaves every row to `read`, which takes the time and injects the failures. */
  readSmall(): StoredRow[] {
    return [];
  }

  positionInRow(position: Uint8Array): Uint8Array | undefined {
    return this.#find(toRowKey(position))?.position;
  }

  write(row: StoredRow): void {
    invariant(this.#open !== undefined, "write without a transaction");
    invariant(
      row.position.length === 16 && row.digest.length === 16,
      "positions and digests must be 16 bytes long",
    );
    this.#spend(0.01);
    const copy = copyRow(row);
    const rowKey = toRowKey(row.position);
    this.#hooks.onWrite(copy, this.#find(rowKey));
    this.#open.rows.set(rowKey, copy);
  }

  swap(
    baseDigest: Uint8Array,
    changed: Pick<StoredRow, "position" | "digest" | "record">,
    localActor?: Uint8Array,
  ): boolean {
    const row = this.read(changed.position);
    if (row === undefined || !row.digest.every((byte, i) => byte === baseDigest[i])) return false;
    this.#hooks.onSwap?.({ ...row, ...changed }, row);
    this.write({ ...row, ...changed, localActor: localActor ?? row.localActor });
    return true;
  }

  remove(position: Uint8Array): void {
    invariant(this.#open !== undefined, "remove without a transaction");
    this.#hooks.onRemove?.(this.#find(toRowKey(position)));
    this.#open.rows.set(toRowKey(position), undefined);
  }

  scan(after: Uint8Array | undefined, limit: number): StoredRow[] {
    return scanRows(this.#view(), after, limit);
  }

  hintPositions(owner: string, after: Uint8Array | undefined, limit: number): Uint8Array[] {
    return listPositions(this.#view(), owner, after).slice(0, limit);
  }

  digests(after: Uint8Array, before: Uint8Array, limit: number): RowDigest[] {
    this.#spend(0.005);
    return listDigests(this.#view(), after, before, limit);
  }

  positions(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.digests(after, before, limit).map(({ position }) => position);
  }

  hintsWithRecords(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return listHintsWithRecords(this.#view(), after, before).slice(0, limit);
  }

  recordBytes(position: Uint8Array): number {
    return this.#find(toRowKey(position))?.record.length ?? 0;
  }

  locate(position: Uint8Array): FileRow | undefined {
    const row = this.#find(toRowKey(position));
    return row && toFileRow(row, this.#file);
  }

  inFileOrder(afterId: number, limit: number): FileRow[] {
    this.#spend(0.005);
    return listInFileOrder(this.#view(), this.#file)
      .filter(({ id }) => id > afterId)
      .slice(0, limit);
  }

  *recordsInFileOrder(
    afterId: number,
    firstBytes: Uint8Array,
  ): Iterable<[id: number, row: StoredRow | undefined]> {
    for (const { id, position } of this.inFileOrder(afterId, Infinity))
      yield [id, firstBytes.includes(position[0]!) ? this.read(position) : undefined];
  }

  lastRowId(): number {
    return listInFileOrder(this.#view(), this.#file).at(-1)?.id ?? 0;
  }

  itemKeys(range: ItemRange, limit: number): Uint8Array[] {
    return itemKeysIn(this.#view().values(), range, limit);
  }

  lossMarkers(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return positionsBetween([...this.#view().values()].filter(isLossMarker), after, before).slice(0, limit);
  }

  placeholders(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return positionsBetween([...this.#view().values()].filter(isPlaceholder), after, before).slice(0, limit);
  }

  /**
   * There are no indexes to rebuild, but the writer recounts its rows afterwards and so detects a lost hint.
   */
  rebuildIndexes(): void {
    this.#file.hasCorruptIndex = false;
    this.#rebuilt = { displaced: [] };
  }

  dropPageCache(): void {
    // The simulated database has no page cache.
  }

  takeRebuilt(): RebuiltIndexes | undefined {
    const rebuilt = this.#rebuilt;
    this.#rebuilt = undefined;
    return rebuilt;
  }

  count(): number {
    return this.#view().size;
  }

  countHints(): ReturnType<typeof countHintsIn> {
    return countHintsIn(this.#view().values());
  }

  countTombstones(): number {
    return countTombstonesIn(this.#view().values());
  }

  usedBytes(): number {
    return estimateBytes(this.#view());
  }

  identity(): StoreIdentity | undefined {
    return this.tree.identity();
  }

  writeIdentity(identity: StoreIdentity): void {
    this.tree.writeIdentity(identity);
  }

  #find(rowKey: string): StoredRow | undefined {
    const latest = this.#pendingTransactions().findLast(({ rows }) => rows.has(rowKey));
    return latest === undefined ? this.#file.rows.get(rowKey) : latest.rows.get(rowKey);
  }

  #view(): Map<string, StoredRow> {
    const view = new Map(this.#file.rows);
    for (const { rows } of this.#pendingTransactions()) applyTo(view, rows);
    return view;
  }

  /** The transactions that this connection sees in addition to the disk, oldest first. */
  #pendingTransactions(): readonly Transaction[] {
    return this.#open === undefined ? this.#unsynced : [...this.#unsynced, this.#open];
  }

  #commitMs(): number {
    const slow = this.#thread.localMs < this.#disk.slowUntilMs ? this.#disk.slowness : 1;
    return this.#random.skewed(0.2, 5) * slow;
  }

  #failureAt(timeMs: number): DatabaseError | undefined {
    if (timeMs < this.#disk.fullUntilMs) return new DatabaseError("disk_full", "database or disk is full");
    if (this.#disk.failingCommits === 0) return undefined;
    this.#disk.failingCommits -= 1;
    return new DatabaseError("io_error", "disk I/O error");
  }

  #spend(durationMs: number): void {
    this.#thread.spend(durationMs);
  }
}

interface OpenTransaction extends Transaction {
  readonly rows: Map<string, StoredRow | undefined>;
  readonly tree: Map<string, TreePart | undefined>;
}

/** A read-only connection that sees what is durable at the reader's time. */
export class SimulatedReaderDatabase implements Database {
  readonly tree: OverlaidTree;
  readonly expiry: SimulatedExpiryIndex;
  readonly superseded: SimulatedSupersededLog;
  readonly changeLog: SimulatedChangeLog;
  readonly bucketIndex: SimulatedBlockTable;
  readonly #file: DatabaseFile;
  readonly #thread: SimulatedThread;

  constructor(file: DatabaseFile, thread: SimulatedThread) {
    this.tree = treeOnDisk(file);
    this.expiry = new SimulatedExpiryIndex(this.tree);
    this.superseded = new SimulatedSupersededLog(this.tree);
    this.changeLog = new SimulatedChangeLog(this.tree);
    this.bucketIndex = new SimulatedBlockTable(this.tree);
    this.#file = file;
    this.#thread = thread;
  }

  begin(): void {}

  commit(): void {}

  rollback(): void {}

  read(position: Uint8Array): StoredRow | undefined {
    this.#thread.spend(0.005);
    injectReadFailure(this.#file);
    return this.#file.rows.get(toRowKey(position));
  }

  /** Leaves every row to `read`, which takes the time and injects the failures. */
  readSmall(): StoredRow[] {
    return [];
  }

  positionInRow(position: Uint8Array): Uint8Array | undefined {
    return this.#file.rows.get(toRowKey(position))?.position;
  }

  write(): void {
    throw new DatabaseError("not_writable", "attempt to write a readonly database");
  }

  swap(): boolean {
    throw new DatabaseError("not_writable", "attempt to write a readonly database");
  }

  remove(): void {
    throw new DatabaseError("not_writable", "attempt to write a readonly database");
  }

  scan(after: Uint8Array | undefined, limit: number): StoredRow[] {
    return scanRows(this.#file.rows, after, limit);
  }

  hintPositions(owner: string, after: Uint8Array | undefined, limit: number): Uint8Array[] {
    this.#thread.spend(0.005);
    return this.#file.hasCorruptIndex ? [] : listPositions(this.#file.rows, owner, after).slice(0, limit);
  }

  digests(after: Uint8Array, before: Uint8Array, limit: number): RowDigest[] {
    this.#thread.spend(0.005);
    return listDigests(this.#file.rows, after, before, limit);
  }

  positions(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.digests(after, before, limit).map(({ position }) => position);
  }

  hintsWithRecords(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return listHintsWithRecords(this.#file.rows, after, before).slice(0, limit);
  }

  recordBytes(position: Uint8Array): number {
    return this.#file.rows.get(toRowKey(position))?.record.length ?? 0;
  }

  locate(position: Uint8Array): FileRow | undefined {
    const row = this.#file.rows.get(toRowKey(position));
    return row && toFileRow(row, this.#file);
  }

  inFileOrder(afterId: number, limit: number): FileRow[] {
    this.#thread.spend(0.005);
    return listInFileOrder(this.#file.rows, this.#file)
      .filter(({ id }) => id > afterId)
      .slice(0, limit);
  }

  *recordsInFileOrder(
    afterId: number,
    firstBytes: Uint8Array,
  ): Iterable<[id: number, row: StoredRow | undefined]> {
    for (const { id, position } of this.inFileOrder(afterId, Infinity))
      yield [id, firstBytes.includes(position[0]!) ? this.read(position) : undefined];
  }

  lastRowId(): number {
    return listInFileOrder(this.#file.rows, this.#file).at(-1)?.id ?? 0;
  }

  itemKeys(range: ItemRange, limit: number): Uint8Array[] {
    return itemKeysIn(this.#file.rows.values(), range, limit);
  }

  lossMarkers(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return positionsBetween([...this.#file.rows.values()].filter(isLossMarker), after, before).slice(
      0,
      limit,
    );
  }

  placeholders(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return positionsBetween([...this.#file.rows.values()].filter(isPlaceholder), after, before).slice(
      0,
      limit,
    );
  }

  rebuildIndexes(): void {
    // The simulated database has no indexes.
  }

  dropPageCache(): void {
    // The simulated database has no page cache.
  }

  takeRebuilt(): undefined {
    return undefined;
  }

  count(): number {
    return this.#file.rows.size;
  }

  countHints(): ReturnType<typeof countHintsIn> {
    return countHintsIn(this.#file.rows.values());
  }

  countTombstones(): number {
    return countTombstonesIn(this.#file.rows.values());
  }

  usedBytes(): number {
    return estimateBytes(this.#file.rows);
  }

  identity(): StoreIdentity | undefined {
    return this.tree.identity();
  }

  writeIdentity(identity: StoreIdentity): void {
    this.tree.writeIdentity(identity);
  }
}

function injectReadFailure(file: DatabaseFile): void {
  if (file.failingReads === 0) return;
  file.failingReads -= 1;
  file.onReadFailed();
  throw new DatabaseError("io_error", "disk I/O error");
}

function estimateBytes(rows: ReadonlyMap<string, StoredRow>): number {
  let bytes = 0;
  for (const { record } of rows.values()) bytes += 200 + record.length;
  return bytes;
}

function scanRows(
  rows: ReadonlyMap<string, StoredRow>,
  after: Uint8Array | undefined,
  limit: number,
): StoredRow[] {
  const from = after === undefined ? undefined : toRowKey(after);
  const rowKeys = [...rows.keys()].filter((rowKey) => from === undefined || rowKey > from).sort();
  return rowKeys.slice(0, limit).map((rowKey) => rows.get(rowKey)!);
}

function listPositions(
  rows: ReadonlyMap<string, StoredRow>,
  owner: string,
  after: Uint8Array | undefined,
): Uint8Array[] {
  const matches = scanRows(rows, after, rows.size).filter(({ hintFor }) =>
    owner === "" ? hintFor.length === 0 : hintFor.includes(owner),
  );
  return matches.map(({ position }) => position);
}

function toFileRow({ position, digest }: StoredRow, file: DatabaseFile): FileRow {
  return { position: position.slice(), digest: digest.slice(), id: file.rowIdOf(toRowKey(position)) };
}

function listInFileOrder(rows: ReadonlyMap<string, StoredRow>, file: DatabaseFile): FileRow[] {
  return Array.from(rows.values(), (row) => toFileRow(row, file)).sort((a, b) => a.id - b.id);
}

function listDigests(
  rows: ReadonlyMap<string, StoredRow>,
  after: Uint8Array,
  before: Uint8Array,
  limit: number,
): RowDigest[] {
  const [from, to] = [toRowKey(after), toRowKey(before)];
  const rowKeys = [...rows.keys()].filter((rowKey) => rowKey > from && rowKey < to).sort();
  return rowKeys.slice(0, limit).map((rowKey) => {
    const { position, digest } = rows.get(rowKey)!;
    return { position: position.slice(), digest: digest.slice() };
  });
}

/**
 * Copies the bytes because they may belong to a message. Readers get the stored row itself, which its
 * checksum protects.
 */
function copyRow(row: StoredRow): StoredRow {
  return {
    position: row.position.slice(),
    record: row.record.slice(),
    digest: row.digest.slice(),
    localActor: row.localActor.slice(),
    hintFor: [...row.hintFor],
  };
}

function listHintsWithRecords(
  rows: ReadonlyMap<string, StoredRow>,
  after: Uint8Array,
  before: Uint8Array,
): Uint8Array[] {
  return positionsBetween(
    [...rows.values()].filter((row) => !isHintMarker(row)),
    after,
    before,
  );
}

function positionsBetween(rows: readonly StoredRow[], after: Uint8Array, before: Uint8Array): Uint8Array[] {
  return rows
    .map(({ position }) => position)
    .filter((position) => compareBytes(after, position) < 0 && compareBytes(position, before) < 0)
    .sort(compareBytes);
}
