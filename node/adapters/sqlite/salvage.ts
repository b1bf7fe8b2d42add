import { existsSync, renameSync, rmSync, statfsSync, statSync } from "node:fs";
import { setImmediate } from "node:timers/promises";
import { formatBytes } from "../../../common/format.ts";
import type { Log } from "../../../common/log.ts";
import type { DatabaseName, StoreIdentity } from "../../core/ports/database.ts";
import { decodeIdentity } from "../../core/storage/identity-codec.ts";
import { Salvage, type SalvageResult } from "../../core/storage/salvage.ts";
import { upgradeRow } from "../../migrations/migrations.ts";
import { readSchemaVersion } from "../file-formats.ts";
import { CryptoRandom, md5Digester } from "../runtime.ts";
import { syncDirectory } from "../sync.ts";
import { rejectIfRecurring, salvageFiles, storageFiles, walPath } from "./data-dir.ts";
import { SqliteDatabase } from "./database.ts";
import { spaceOf } from "./disk-space.ts";
import { type Cell, PageReader, type TreePage } from "./page-reader.ts";
import { IDENTITY_COPY_ID, IDENTITY_SEQ, isPosition, restoreIdentity, toRow } from "./tables.ts";

/** Finds the rows in the pages of a corrupt database, and hands them to `Salvage`, which writes a new one. */

/** The first table of the schema. In hints.db, a page of the pointer map precedes it. */
const RECORD_ROOTS: Readonly<Record<DatabaseName, number>> = { data: 2, hints: 3 };
const [SCHEMA_ROOT, RECORD_COLUMNS] = [1, 8];
const CACHE_BYTES = 16 * 1024 * 1024;
/** Free space for the WAL of the new file. */
const SPARE_BYTES = 32 * 1024 * 1024;
const [STEP_MS, PROGRESS_INTERVAL_MS] = [20, 5_000];

/** Throws an error that names the remedy if the database must not be salvaged now. */
export function requireSalvageable(dataDir: string, name: DatabaseName): void {
  const path = storageFiles(dataDir)[name];
  rejectIfRecurring(dataDir, path, Date.now());
  const walBytes = statSync(walPath(path), { throwIfNoEntry: false })?.size ?? 0;
  const neededBytes = statSync(path).size + walBytes + SPARE_BYTES;
  const { freeBytes } = spaceOf(statfsSync(dataDir));
  if (freeBytes >= neededBytes) return;
  throw new Error(
    `Salvaging ${path} needs ${formatBytes(neededBytes)} of free space, but its volume has ` +
      `${formatBytes(freeBytes)}. Expand the volume, and keep the file: it may have the last copy of some keys.`,
  );
}

/**
 * Writes the `complete` file of `salvageFiles`, and only reads the old one. The caller must hold the directory's
 * lock. If it rejects, it leaves no file behind.
 */
export async function salvageDatabase(dataDir: string, name: DatabaseName, log: Log): Promise<SalvageResult> {
  const path = storageFiles(dataDir)[name];
  const { partial, complete } = salvageFiles(path);
  const removePartial = (): void => {
    for (const file of [`${partial}-shm`, walPath(partial), partial]) rmSync(file, { force: true });
  };
  removePartial();
  requireSalvageable(dataDir, name);
  const pages = new PageReader(path);
  let target: SqliteDatabase | undefined;
  try {
    target = new SqliteDatabase({
      path: partial,
      role: "write",
      cacheBytes: CACHE_BYTES,
      isShrinkable: name === "hints",
    });
    const onCommitted = (): void => target!.restartWal(0);
    const salvage = new Salvage({ name, target, hash: md5Digester, random: new CryptoRandom(), onCommitted });
    const { identity, isComplete } = await runSteps(
      copyRows(pages, RECORD_ROOTS[name], salvage, schemaOf(path)),
      (progress) =>
        log({ level: "info", event: "salvage_progress", message: `salvaging ${name}.db: ${progress}` }),
    );
    const result = salvage.finish(identity, isComplete);
    // Retry the bad pages now, when the commit has just shown that the volume works.
    pages.confirmBadPages();
    target.close();
    if (existsSync(walPath(partial))) throw new Error(`cannot checkpoint ${partial}. Check the disk.`);
    renameSync(partial, complete);
    syncDirectory(dataDir);
    const { rowsCopied, rowsUnreadable } = result;
    const unreadable = `${rowsUnreadable}${isComplete ? "" : " or more"}`;
    const message = `salvaged ${name}.db; rows copied: ${rowsCopied}, unreadable: ${unreadable}`;
    log({ level: "warn", event: "database_salvaged", message, rowsCopied, rowsUnreadable, isComplete });
    return result;
  } finally {
    target?.close();
    pages.close();
    removePartial();
  }
}

/** 0 if the header is unreadable. */
function schemaOf(path: string): number {
  try {
    return readSchemaVersion(path);
  } catch {
    // The page reader meets the same error, and decides whether the volume or only this page is at fault.
    return 0;
  }
}

/** Returns to the event loop between the steps, so that the node answers its probes. */
async function runSteps<T>(steps: Generator<string, T>, report: (progress: string) => void): Promise<T> {
  for (let pauseAtMs = 0, reportAtMs = 0; ;) {
    const step = steps.next();
    if (step.done === true) return step.value;
    const monotonicMs = performance.now();
    if (monotonicMs < pauseAtMs) continue;
    pauseAtMs = monotonicMs + STEP_MS;
    await setImmediate();
    if (monotonicMs < reportAtMs) continue;
    reportAtMs = monotonicMs + PROGRESS_INTERVAL_MS;
    report(step.value);
  }
}

/** Yields its progress after each page. Converts the rows of an earlier schema. Returns the arguments of `Salvage.finish`. */
function* copyRows(
  pages: PageReader,
  tableRoot: number,
  salvage: Salvage,
  headerVersion: number,
): Generator<string, { identity: StoreIdentity | undefined; isComplete: boolean }> {
  const schema = [...pages.walk(SCHEMA_ROOT)].flatMap(({ cells }) => cells.map(({ columns }) => columns));
  const rootOf = (wanted: string): number => Number(schema.find(([, name]) => name === wanted)?.[3] ?? 0);
  const indexRoot = rootOf("record_position");
  // During a migration, the header already has the new version, and this table has that of the remaining rows.
  const [migration] = [...pages.walk(rootOf("migration"))].flatMap(({ cells }) => cells);
  const schemaVersion = Number(migration?.columns[0] ?? headerVersion);
  const [index, table] = [new Census(), new Census()];
  for (const page of pages.walk(indexRoot)) {
    index.add(page, positionInEntry);
    yield `step 1 of 4, listed ${index.rows} rows`;
  }

  const isDone = new Uint8Array(pages.pageCount + 1);
  const identities = new IdentityFinder();
  const copy = ({ number, cells }: TreePage, withRows: boolean): void => {
    isDone[number] = 1;
    for (const cell of cells) {
      identities.add(cell);
      const position = withRows ? positionInRow(cell) : undefined;
      const [, , digest, localActor, , hintFor, , record] = cell.columns;
      if (position === undefined) continue;
      const row = toRow([position, digest, localActor, hintFor, record], position);
      salvage.addRow(upgradeRow(row, schemaVersion, md5Digester));
    }
  };
  for (const page of pages.walk(tableRoot)) {
    table.add(page, positionInRow);
    copy(page, true);
    yield `step 2 of 4, read ${table.rows} of at least ${Math.max(index.rows, table.rows)} rows`;
  }

  // Rows below a damaged page can only be found by trying every other page. That brings no deleted row back, because a
  // page is zeroed when it is freed (`secure_delete`). Pages on the freelist are still skipped, in case the disk has
  // lost the write of those zeros.
  const isTableComplete = table.covers(index);
  for (const number of pages.freePages()) isDone[number] = 1;
  for (let number = 1; number <= pages.pageCount; number++) {
    if (isDone[number] === 0) copy(pages.parse(number), !isTableComplete);
    yield `step 3 of 4, searched ${number} of ${pages.pageCount} pages`;
  }

  // Take the positions from the index alone if it is complete. The position in a corrupt row may be damaged too, and
  // would then name a key that never existed.
  const isIndexComplete = index.covers(table);
  let checked = 0;
  for (const root of isIndexComplete ? [indexRoot] : [indexRoot, tableRoot])
    for (const { cells } of pages.walk(root)) {
      for (const position of cells.map(root === tableRoot ? positionInRow : positionInEntry))
        if (position) salvage.addPosition(position);
      yield `step 4 of 4, checked ${(checked += cells.length)} rows`;
    }
  return { identity: identities.found, isComplete: isIndexComplete || isTableComplete };
}

function positionInRow({ rowId, columns }: Cell): Uint8Array | undefined {
  return rowId !== undefined && columns.length === RECORD_COLUMNS && isPosition(columns[1])
    ? columns[1]
    : undefined;
}

function positionInEntry({ rowId, columns }: Cell): Uint8Array | undefined {
  return rowId === undefined && columns.length === 2 && isPosition(columns[0]) ? columns[0] : undefined;
}

/** Counts the rows that the table or the position index lists. */
class Census {
  rows = 0;
  #isDamaged = false;
  #lastRowId = 0;

  add({ cells, isDamaged }: TreePage, positionIn: (cell: Cell) => Uint8Array | undefined): void {
    const rows = cells.filter(positionIn).length;
    this.rows += rows;
    this.#isDamaged ||= isDamaged || rows < cells.length;
    // A page that the disk has written to the wrong place is well-formed, but its rows are out of order.
    for (const { rowId } of cells) {
      if (rowId === undefined) continue;
      this.#isDamaged ||= rowId <= this.#lastRowId;
      this.#lastRowId = rowId;
    }
  }

  /**
   * Whether this B-tree lists every row. It is compared with the other one, because nothing else reveals a page whose
   * cell count is too low.
   */
  covers(other: Census): boolean {
    return !this.#isDamaged && this.rows >= other.rows;
  }
}

/** Recognizes the identity row and its copy by their IDs and checksums, because the schema may be unreadable. */
class IdentityFinder {
  found: StoreIdentity | undefined;

  add({ rowId, columns: [, bytes] }: Cell): void {
    if ((rowId !== IDENTITY_SEQ && rowId !== IDENTITY_COPY_ID) || !Buffer.isBuffer(bytes)) return;
    const identity = rowId === IDENTITY_SEQ ? decodeIdentity(bytes, md5Digester) : restoreIdentity(bytes);
    if (identity !== undefined && identity.sequence > (this.found?.sequence ?? -1)) this.found = identity;
  }
}
