import type { StorePoint } from "../codec/codec.ts";
import type { RowDigest, Stored } from "./replica-store.ts";

/**
 * One SQLite file as the storage engine sees it. It is synchronous on purpose: nothing can interleave with a
 * read-merge-write, so no lock is needed. Methods throw `DatabaseFailure`. After any throw inside
 * begin…commit the caller must roll back.
 */
export interface Database {
  begin(): void;
  /** Returns only when the transaction is on stable storage (`synchronous=FULL`). */
  commit(): void;
  rollback(): void;
  read(position: Uint8Array): StoredRow | undefined;
  /**
   * The position in the row to which the index leads from `position`. It is another one if the index is
   * damaged. Undefined if there is no row, or if it has no readable position.
   */
  positionInRow(position: Uint8Array): Uint8Array | undefined;
  /** Inserts the row or replaces the one at its position. */
  write(row: StoredRow): void;
  remove(position: Uint8Array): void;
  /** Rows with position > `after` (from the start if undefined), ascending, at most `limit`. */
  scan(after: Uint8Array | undefined, limit: number): StoredRow[];
  /**
   * Positions > `after` (from the start if undefined) of the rows kept for `owner`, ascending, at most
   * `limit`. The cost depends on what it returns, not on the number of rows. The empty owner asks for rows
   * whose owners the disk has damaged, so that they cannot be read.
   */
  positionsKeptFor(owner: string, after: Uint8Array | undefined, limit: number): Uint8Array[];
  /**
   * Positions and digests of the rows with after < position < before, ascending, at most `limit`. A bound may
   * be shorter or longer than a position. Bytes are compared in order, and a prefix comes before what it is a
   * prefix of.
   */
  digests(after: Uint8Array, before: Uint8Array, limit: number): RowDigest[];
  /** The same without the digests. It reads no row, so it costs next to nothing. */
  positions(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[];
  count(): number;
  /** Rows whose siblings are all tombstones. The cost is proportional to that number. */
  countTombstones(): number;
  /**
   * The number of markers, and the number of rows for each owner. Reads the whole index of owners. Rows whose
   * owners cannot be read are in neither number: a writer finds them with positionsKeptFor("").
   */
  countKept(): Omit<HintCounts, "hints">;
  /**
   * Rebuilds the indexes from the rows, within a transaction: if an index is damaged, no lookup finds some
   * rows. The database also does this by itself: if a write meets such an index, and in the transaction after
   * one that found the file damaged. If several rows then have one position, the row that was written last
   * stays. `takeRebuilt` returns the others.
   */
  rebuildIndexes(): void;
  /** Pages are read from the disk again: those in memory may be sound while the disk is damaged. */
  forgetPages(): void;
  /** The result of rebuildIndexes in this transaction, returned once; undefined if no index was rebuilt. */
  takeRebuilt(): RebuiltIndexes | undefined;
  /** Bytes of the file that are in use, without free space inside it. Includes what is not committed yet. */
  usedBytes(): number;
  /** What the file says of itself; undefined if that is corrupt or was never written (storage/writer/identity.ts). */
  identity(): StoreIdentity | undefined;
  /** Call this within a transaction, as for rows. */
  writeIdentity(identity: StoreIdentity): void;
  /** The Merkle tree over the rows (storage/merkle/tree.ts): in the same transactions, empty in hints.db. */
  readonly tree: TreeTables;
  readonly due: DueTable;
  readonly replaced: ReplacedTable;
}

/**
 * The log of replaced attempts (storage/writer/superseded-log.ts): in the transactions of the rows, empty in hints.db.
 */
export interface ReplacedTable {
  /** The entries that are in no page yet. */
  tail(): Uint8Array;
  writeTail(entries: Uint8Array): void;
  /** Copies the entries. Also removes the oldest pages beyond `maxPages`. */
  addPage(page: ReplacedPage, maxPages: number): void;
  /** The entries of the pages with latestMs > `afterMs` that have the bytes of `name` somewhere. */
  pagesWith(name: Uint8Array, afterMs: number): Uint8Array[];
}

export interface ReplacedPage {
  readonly entries: Uint8Array;
  /** The latest time in its entries. */
  readonly latestMs: number;
}

/** When a sweep must look at which row (storage/writer/gc.ts). It changes in the transactions of the rows. */
export interface DueTable {
  /** Does nothing if the entry is there. */
  add(entry: DueEntry): void;
  /** Does nothing if the entry is not there. */
  remove(entry: DueEntry): void;
  has(entry: DueEntry): boolean;
  /** Entries with 0 < minute <= `through`, those of earlier minutes first, at most `limit`. */
  through(minute: number, limit: number): DueEntry[];
  /** Positions of minute 0 with after < position < before, ascending, at most `limit`; see `digests`. */
  forSeals(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[];
}

export interface DueEntry {
  /** Minutes of cluster time since 1970. 0 stands for the list of seal rounds. */
  readonly minute: number;
  readonly position: Uint8Array;
}

/** Rows of hints.db. */
export interface HintCounts {
  readonly hints: number;
  /** Those of them that are markers (storage/rows.ts). */
  readonly markers: number;
  /** Rows of hints.db by owner. One row may be for several owners. Owners with 0 are left out. */
  readonly hintsByOwner: ReadonlyMap<string, number>;
}

export interface RebuiltIndexes {
  /** Rows whose position a later row has taken. */
  readonly displaced: readonly StoredRow[];
}

export interface StoreIdentity extends KeptIdentity {
  /** Commits so far that changed anything. */
  readonly sequence: number;
  readonly seals: SealClock;
  /** In data.db only: true until an identity was kept in the file (OpenedStore); then left out. */
  readonly isNew?: boolean | undefined;
  /** In data.db only: the least that hints.db had reached (storage/writer/identity.ts). */
  readonly hints?: HintsPoint | undefined;
}

export interface HintsPoint {
  readonly storeId: string;
  readonly sequence: number;
}

/** Two small tables of the same file. What is in them and why: storage/merkle/tree.ts. */
export interface TreeTables {
  block(block: number): TreeBlock | undefined;
  /** All blocks without their leaves, ascending. */
  heads(): TreeBlockHead[];
  writeBlock(block: TreeBlock): void;
  /** Changes with seq > `after`, ascending. */
  changes(after: number): TreeChanges[];
  /** Inserts the changes or replaces those of the same number. */
  writeChanges(changes: TreeChanges): void;
  /** Removes those with seq <= `through`. */
  dropChanges(through: number): void;
}

export interface TreeBlockHead {
  readonly block: number;
  /** The block contains all changes up to this number, and none beyond. */
  readonly through: number;
  /** Rows in the block's range of positions. */
  readonly keys: number;
  /** XOR of the block's leaves, 16 bytes. */
  readonly root: Uint8Array;
}

export interface TreeBlock extends TreeBlockHead {
  /** Packed leaves (storage/merkle/leaves.ts). The caller may change them. */
  readonly leaves: Uint8Array;
}

export interface TreeChanges {
  readonly seq: number;
  /** Packed changes (storage/merkle/leaves.ts). */
  readonly changes: Uint8Array;
}

/** Stands for a record if some column of its row cannot be read. Records are longer; a marker has 0 bytes. */
export const UNREADABLE_RECORD = new Uint8Array(1);

export interface StoredRow {
  /** MD5 of bucket and key, 16 bytes: the row's place on the ring. */
  readonly position: Uint8Array;
  /** Encoded record (version/codec.ts). */
  readonly record: Uint8Array;
  /** MD5 of `record`: checked at every read, compared between replicas, folded into Merkle leaves. */
  readonly digest: Uint8Array;
  /**
   * The actor under which this process last coordinated this row (version/vector-clock.ts), or empty. It lets the
   * counter continue. Local: never replicated.
   */
  readonly mine: Uint8Array;
  /** The owners that a stand-in keeps this row for, sorted; empty in data.db. */
  readonly hintFor: readonly string[];
}

/** "damaged": the content of the disk cannot be right. Other places of the same file may be sound. */
export type DatabaseFailureCode = "disk_full" | "io_error" | "damaged" | "schema_newer" | "not_writable";

export class DatabaseFailure extends Error {
  readonly code: DatabaseFailureCode;
  constructor(code: DatabaseFailureCode, message: string) {
    super(message);
    this.name = "DatabaseFailure";
    this.code = code;
  }
}

/**
 * What this node's data.db says of itself. It shows whether a disk was lost, restored or rolled back
 * (recovery/). Promises never reject; if the disk does not answer, they are `storage_lost` after 30 s.
 */
export interface IdentityStore {
  /** As it was when this process opened it. */
  opened(): OpenedStore;
  /** The last commit, as of the writer's last report. */
  point(): StorePoint;
  /** Writes it into data.db, for this and every later process. Resolves when it is on stable storage. */
  keepIdentity(identity: KeptIdentity): Promise<Stored>;
  /** The loss of hints.db was made known. From now on data.db remembers the present file. */
  acceptHints(): Promise<Stored>;
  /** Sets the seal clock of both databases forward, never back. Resolves when that is on stable storage. */
  reachSeals(clock: SealClock): Promise<Stored>;
  /** Number of rows, as of the writer's last report. */
  rows(): Readonly<Record<DatabaseName, number>>;
}

export type DatabaseName = "data" | "hints";
/** Parts of a node's volume that may have to be moved aside. The ring store has its promises and votes. */
export type VolumePart = DatabaseName | "ring";

/**
 * How far a database has come in the count of seal rounds. It shows whether a database was restored from an
 * old copy (repair/recovery/stale-data.ts). The numbers are those of repair/tombstone-gc.ts; 0 before the first
 * round.
 */
export interface SealClock {
  /** The latest round that the database was there for. It has nothing that was removed up to then. */
  readonly reached: number;
  /** The latest round that all members were there for. What that round found may have been removed since. */
  readonly passed: number;
}

export const NO_SEALS: SealClock = { reached: 0, passed: 0 };

/** Undefined unless the value is a clock with `passed <= reached`. The protocol produces no other. */
export function parseSealClock(value: unknown): SealClock | undefined {
  const { reached, passed } = (value ?? {}) as Partial<Record<keyof SealClock, unknown>>;
  return isRound(reached) && isRound(passed) && passed <= reached ? { reached, passed } : undefined;
}

function isRound(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}

export function laterSeals(one: SealClock, other: SealClock): SealClock {
  return {
    reached: Math.max(one.reached, other.reached),
    passed: Math.max(one.passed, other.passed),
  };
}

export interface KeptIdentity {
  /** 16 hex digits. If the file was found rolled back, it gets a new one. */
  readonly storeId: string;
  /** The earlier stores whose acknowledgements this one has to answer for. Oldest first. */
  readonly lostStores: readonly string[];
  /** True until what they lost is recovered. */
  readonly recovering: boolean;
  /** True while it is recovering from a loss that its own files showed, rather than a peer's claim. */
  readonly hasLocalEvidence: boolean;
}

export interface OpenedStore extends StorePoint, KeptIdentity {
  /**
   * True until a process has kept an identity in the file. A new file beside a ring replaces a lost one. If a
   * process dies before it has written that down, the next one finds it again.
   */
  readonly isNew: boolean;
  /** Why hints.db is not the one that data.db remembers. Also "missing" if both are new. */
  readonly hintsLost: HintsLoss | undefined;
  readonly seals: Readonly<Record<DatabaseName, SealClock>>;
}

/** hints.db does not exist, is another file, or lacks commits that it once had. */
export type HintsLoss = "missing" | "replaced" | "rolled_back";
