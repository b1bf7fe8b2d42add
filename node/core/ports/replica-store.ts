import type { StorePoint } from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { KnownRecord } from "../version/context.ts";
import type { Expiry } from "../version/record.ts";
import type { Dot } from "../version/vector-clock.ts";

/**
 * This node's own copies as the network thread sees them. Every call is a message to a storage thread.
 * Promises never reject: an error is a value. They may stay pending for ever when the process dies.
 */
export interface ReplicaStore {
  /**
   * Coordinates a write: reads the row, merges, and stores the result under the write's dot. Resolves
   * `merged` first, and `durable` when the write is on stable storage.
   */
  coordinate(write: CoordinatedWrite): { merged: Promise<Merged>; durable: Promise<Stored> };
  /** Merges a record that another node sent into this node's copy. Resolves when it is on stable storage. */
  store(incoming: IncomingRecord): Promise<Stored>;
  /**
   * Remembers on stable storage that these owners missed what this node has of the key in its own data. This
   * is a marker hint. The handoff later delivers the record that this node then has. A marker is not a copy,
   * and no quorum counts it. Refused with `hints_full` only if hints.db is a tenth above its limit.
   */
  mark(missed: MissedByOwners): Promise<Stored>;
  /** Reads committed data only. */
  read(query: ReplicaQuery): Promise<ReplicaRead>;
  /** Age in milliseconds of the oldest unanswered write. It shows whether the disk is overloaded. */
  oldestWriteAgeMs(): number;
}

/** A store whose answers may be cached (storage/cache.ts). */
export interface CacheableStore extends ReplicaStore {
  /**
   * `listener` is called when rows may read differently although no write of their keys was submitted here. A
   * repair has found them again, merged them, or written them again. One listener.
   */
  onRowsRestored(listener: () => void): void;
}

export interface CoordinatedWrite {
  readonly position: Uint8Array;
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  /** Encoded coverage of the client's context; empty if it sent none. */
  readonly seen: Uint8Array;
  /** Until then another copy may show something that `seen` covers. For ever if undefined. */
  readonly seenUntilMs?: number | undefined;
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly modifiedMs: number;
  /** When the value's history began (version/record.ts). Defaults to `modifiedMs`. */
  readonly originMs?: number | undefined;
  readonly requestId: string;
  /** Undefined if the value does not expire. */
  readonly expiry?: Expiry | undefined;
  /** The bucket shows the latest value (version/record.ts). */
  readonly isLww?: boolean | undefined;
  /** The write's dot, if another node may carry out the same write. If absent, the store makes one. */
  readonly dot?: Dot;
  /** Non-empty if this node coordinates as a stand-in: the write is kept in hints.db for these owners. */
  readonly hintFor: readonly NodeId[];
  /**
   * On this node's monotonic clock, in whole milliseconds. After it the write is refused as `deadline_exceeded`,
   * because another node may have been given the same write. Undefined if no other node has it.
   */
  readonly mintBeforeMs?: number;
}

export interface IncomingRecord {
  readonly position: Uint8Array;
  readonly record: Uint8Array;
  /** Non-empty if this node is a stand-in for these owners. */
  readonly hintFor: readonly NodeId[];
  /**
   * A reader found the row corrupt on the disk. The row is written again even if the writer sees a sound one,
   * which may be an older page in its memory.
   */
  readonly rewrite?: true;
}

export interface MissedByOwners {
  readonly position: Uint8Array;
  /** At least one; not this node. */
  readonly owners: readonly NodeId[];
}

export interface ReplicaQuery {
  readonly position: Uint8Array;
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly want: "record" | "digest";
}

export type StoreFailureCode =
  | "too_many_siblings"
  | "record_too_large"
  | "read_only"
  | "storage_failed"
  /** The storage thread is gone; whether it kept the write is unknown. */
  | "storage_lost"
  | "invalid_record"
  | "key_collision"
  | "overloaded"
  /** The disk let the write in after its `mintBeforeMs`: it was certainly not done. */
  | "deadline_exceeded"
  /** hints.db is at its limit: another stand-in must keep the copy. */
  | "hints_full"
  /** The hint was damaged, and its owner was removed from it (HintStore.mendHint). */
  | "hint_lost";

/** A write that the store rejected, or could not complete. */
export interface StoreError {
  readonly ok: false;
  readonly code: StoreFailureCode;
  readonly message: string;
}

/** A query that the store could not answer. Callers treat all causes alike, so it has no code. */
export interface ReadError {
  readonly status: "failed";
  readonly message: string;
}

/** The record as it will be committed, handed out early so that peers fsync at the same time. */
export type Merged = { readonly ok: true; readonly record: Uint8Array; readonly dot: Dot } | StoreError;

/** Whether the write is on stable storage. */
export type Stored =
  | {
      readonly ok: true;
      /** The point that the store had reached, for recovery/. Absent if no store was asked. */
      readonly at?: StorePoint;
    }
  | StoreError;

export type ReplicaRead =
  | {
      readonly status: "found";
      /** Present if the query wanted the record. */
      readonly record: Uint8Array | undefined;
      /** The same record, if it comes from the cache. */
      readonly known?: KnownRecord;
      readonly digest: Uint8Array;
      /** Non-empty if this copy is kept for other owners. */
      readonly hintFor: readonly string[];
      /** True if the node is recovering from a loss. Its record is merged, but does not count towards R. */
      readonly recovering?: true;
    }
  | { readonly status: "not_found"; readonly recovering?: true }
  /** The row failed its check. It is never served, and does not count towards R. */
  | { readonly status: "corrupt" }
  | ReadError;

/**
 * This node's own copies as anti-entropy sees them (Dynamo §4.7): hashes over ranges of the hash space, and
 * the rows behind them. The space has 2^18 leaves, whatever Q is: a leaf is the top 18 bits of a position.
 * With the default Q = 256 a partition has exactly 1,024 of them.
 *
 * A leaf's hash is the XOR of the digests (StoredRow.digest) of its rows in data.db. A partition's root is
 * the XOR of its leaves. Without rows both are all zero. Both are written in the same transaction as the rows
 * that they cover. Promises never reject: an error is a value.
 */
export interface MerkleStore {
  /** Root and number of keys of each of the ring's `partitions` partitions, in order. */
  partitionRoots(partitions: number): Promise<RootsRead>;
  /** Hashes of the leaves that are not empty within [first, first + count), ascending. */
  leafHashes(range: LeafRange): Promise<LeavesRead>;
  /** The rows of data.db in these leaves, ascending by position, without the records. */
  rowsOfLeaves(query: LeafRowsQuery): Promise<LeafRowsRead>;
  /** Whole records of data.db. */
  recordsAt(query: RecordsQuery): Promise<RecordsRead>;
  /**
   * Reads rows and checks each of them, and the leaves whose end was passed. Calls that continue from `next`
   * check every row and every leaf of the hash space once. Large rows may end a call before `maxRows`.
   */
  verifyRows(query: VerifyQuery): Promise<VerifyRead>;
  /**
   * Computes these leaves again from their rows, each leaf in one transaction. Resolves when they are on
   * stable storage; `storage_lost` after 30 s without an answer of the disk.
   */
  rebuildLeaves(leaves: readonly number[]): Promise<Stored>;
  /**
   * For rows that `verifyRows` cannot read: the writer reads some rows from `leaf` on, from the disk. If it
   * meets the damage too, it rebuilds the indexes, as after a write that meets damage. Resolves when that is
   * on stable storage; `storage_failed` if it did not help, `storage_lost` after 30 s without an answer of
   * the disk.
   */
  rereadRows(leaf: number): Promise<Stored>;
  /** Lists these positions as due as their rows say. Resolves like `rebuildLeaves`. */
  relistRows(positions: readonly Uint8Array[]): Promise<Stored>;
}

export const LEAF_BITS = 18;
export const LEAF_COUNT = 2 ** LEAF_BITS;
/** Most leaves that one call reads. */
export const MAX_LEAVES_PER_READ = 1_024;

export interface PartitionSummary {
  /** 16 bytes. */
  readonly root: Uint8Array;
  readonly keys: number;
}

export type RootsRead =
  { readonly status: "read"; readonly partitions: readonly PartitionSummary[] } | ReadError;

export interface LeafRange {
  /** 0 … LEAF_COUNT - 1. */
  readonly first: number;
  /** 1 … MAX_LEAVES_PER_READ. */
  readonly count: number;
}

export interface LeafHash {
  readonly leaf: number;
  /** 16 bytes, not all zero. */
  readonly hash: Uint8Array;
}

export type LeavesRead =
  | {
      readonly status: "read";
      readonly leaves: readonly LeafHash[];
      /**
       * One leaf of each block whose stored root does not match its leaves: the disk changed it. Rebuilding
       * that leaf writes the root again.
       */
      readonly rootsWrong: readonly number[];
    }
  | ReadError;

export interface LeafRowsQuery {
  /** Ascending, at most MAX_LEAVES_PER_READ. */
  readonly leaves: readonly number[];
  /** Only positions > `after`. */
  readonly after: Uint8Array | undefined;
  readonly maxRows: number;
}

export interface RowDigest {
  readonly position: Uint8Array;
  readonly digest: Uint8Array;
}

export type LeafRowsRead =
  | {
      readonly status: "read";
      readonly rows: readonly RowDigest[];
      /** The `after` of the next call; undefined if these were the last. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;

export interface RecordsQuery {
  readonly positions: readonly Uint8Array[];
  /** The answer ends before it would exceed this, but has at least one record if there is one. */
  readonly maxBytes: number;
}

export interface RecordRow extends RowDigest {
  readonly record: Uint8Array;
}

export type RecordsRead =
  | {
      readonly status: "read";
      /** In the order of the positions asked for; absent and corrupt rows are left out. */
      readonly rows: readonly RecordRow[];
      /** How many of the positions were read: fewer than asked if `maxBytes` ended the answer. */
      readonly positionsRead: number;
      /** Positions of rows that failed their check. */
      readonly corrupt: readonly Uint8Array[];
    }
  | ReadError;

export interface VerifyQuery {
  /** Only positions > `after`; from the start of the hash space if undefined. */
  readonly after: Uint8Array | undefined;
  readonly maxRows: number;
}

export type VerifyRead =
  | {
      readonly status: "read";
      readonly rowsChecked: number;
      /** Positions of rows whose record does not match its digest. */
      readonly corrupt: readonly Uint8Array[];
      /** Leaves to rebuild: wrong hash, number of keys or root of the block, or a row of another leaf. */
      readonly leavesWrong: readonly number[];
      /** Positions that a list of due rows may lack, or have without a reason (storage/writer/gc.ts). */
      readonly mislisted: readonly Uint8Array[];
      /** The `after` of the next call; undefined at the end of the hash space. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;
