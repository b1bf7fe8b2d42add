import type { NodeId } from "../node-id.ts";
import type { GcCandidateRow, SurveyedKeys, TrackingMark } from "../version/gc.ts";
import type { IdentityStore } from "./database.ts";
import type { CacheableStore, MerkleStore, ReadError, RowDigest, StoreResult } from "./replica-store.ts";
import type { LocalBucketsQuery, PageQuery, PageRead, RangeQuery } from "./scan.ts";

/**
 * The operations on data.db and hints.db that several components share or that go through storage/cache.ts. A
 * method with a single user needs no interface here: that user takes a `Pick` of `StoreClient`.
 */
export type NodeStore = CacheableStore &
  HintStore &
  MerkleStore &
  MisplacedRowStore &
  IdentityStore &
  TombstoneGcStore &
  SweepStore &
  PageStore;

/**
 * This node's hints, as hinted handoff uses them. Promises never reject: errors are returned as values, and a
 * hung disk yields `storage_lost` after 30 s.
 */
export interface HintStore {
  /** The owners for which this node holds hints, as last reported by the writer. */
  hintOwners(): readonly NodeId[];
  /** Reads the hints for `owner` at positions > `after` (from the start if undefined), in ascending order. */
  hintsFor(query: HintQuery): Promise<HintBatch>;
  /**
   * The number of hints for `owner`, as last reported by the writer. `hintsFor` finds fewer if the index is
   * corrupt.
   */
  hintCount(owner: NodeId): number;
  /**
   * Removes the owner from a delivered hint, and deletes the hint if no owner remains. If the pending record
   * has changed since it was delivered, the call succeeds without effect, because the new record has yet to
   * be delivered. Resolves when the change is durable.
   */
  deleteHint(delivered: DeliveredHint): Promise<StoreResult>;
  /**
   * Repairs a hint that a batch listed in `corruptHints`. The writer rewrites the row if it still has a valid
   * copy, and moves it back if it is stored at the wrong position. Otherwise there is nothing left to
   * deliver, so the owner is removed and the result is `hint_lost`. A hint whose record is undecodable stays, with
   * the result `undecodable_row`. Resolves when the change is durable.
   */
  repairHint(hint: HintRef): Promise<StoreResult>;
}

export interface HintRef {
  readonly position: Uint8Array;
  /** NO_OWNER if the row's owners are unknown. */
  readonly owner: NodeId;
}

/**
 * Reported as the position of a corrupt hint if the index itself is corrupt. No known key hashes to all
 * zeros.
 */
export const CORRUPT_INDEX_POSITION = new Uint8Array(16);

/** Selects the hints whose owner list is unreadable, all of which are corrupt. */
export const NO_OWNER = "" as NodeId;

export interface CorruptHint {
  readonly position: Uint8Array;
  /** "data" means that the hint marker is valid but its record in data.db is corrupt. */
  readonly database: "data" | "hints";
}

export interface HintQuery {
  readonly owner: NodeId;
  readonly after: Uint8Array | undefined;
  readonly limits: HintBatchLimits;
}

/** A batch ends before it would exceed either limit, but always includes at least one hint if any exists. */
export interface HintBatchLimits {
  readonly rows: number;
  /** The total size of the records. */
  readonly bytes: number;
}

export type HintBatch =
  | {
      readonly kind: "read";
      readonly hints: readonly PendingHint[];
      /**
       * Corrupt rows, and indexed positions that have no row. Pass them to `repairHint` instead of delivering
       * them.
       */
      readonly corruptHints: readonly CorruptHint[];
      /** The `after` for the next batch, or undefined if this is the last one. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;

export interface PendingHint {
  readonly position: Uint8Array;
  /**
   * Everything that this node currently has for the key. Undefined for a hint marker whose record is missing,
   * which cannot be delivered and can only be deleted.
   */
  readonly record: Uint8Array | undefined;
  /** The MD5 of `record`. */
  readonly digest: Uint8Array;
}

export interface DeliveredHint {
  readonly position: Uint8Array;
  /** The digest of the record that the owner acknowledged. */
  readonly digest: Uint8Array;
  readonly owner: NodeId;
}

/** Deletes rows of data.db in partitions that this node does not own. Promises never reject. */
export interface MisplacedRowStore {
  /**
   * Deletes the rows, along with their contribution to the Merkle tree and their hint markers. A row is kept
   * if:
   *
   * - its digest differs from the given one, because it has been written since;
   * - it is undecodable; or
   * - it is flagged `isUnreadable` but the writer can read it, because its cached page is valid while the
   *   page on disk is not. The row is then rewritten so that readers can read it too.
   *
   * Commands are applied in order, so this call cannot delete a record that is stored after it. Resolves when
   * the change is durable.
   * @param rows at most MAX_ROWS_PER_DROP; an empty list just waits for earlier commands
   */
  dropRows(rows: readonly DroppedRow[]): Promise<StoreResult>;
}

export interface DroppedRow extends RowDigest {
  /** No reader could read the row, so its content was not handed off to any node. */
  readonly isUnreadable?: boolean;
}

/** Takes the writer a few milliseconds if records are small. See repair/rebalance/cleanup.ts. */
export const MAX_ROWS_PER_DROP = 256;

/**
 * The storage operations of tombstone GC (repair/gc-protocol.ts). Promises never reject: errors are returned
 * as values. Operations that run on the writer have no timeout.
 */
export interface TombstoneGcStore {
  /**
   * Reads the rows of data.db that are indexed as GC candidates. Returns fewer than `maxRows` if they are
   * large.
   */
  collectableRows(query: CollectableQuery): Promise<CollectableRead>;
  /**
   * Checks for each candidate that neither data.db nor hints.db holds any other version of its key. The
   * result reflects all writes submitted earlier and only durable state. The writer tracks the rows from
   * then on.
   */
  checkCandidates(request: GcCheckRequest): Promise<GcCheckResult>;
  /**
   * Reports which keys data.db and hints.db have held in these partitions since the mark. Without a mark, the
   * writer starts to track the partitions. The result reflects all writes submitted earlier.
   */
  surveyPartitions(request: SurveyRequest): Promise<SurveyResult>;
  /**
   * Purges or prunes each candidate that is still collectable on this node. Resolves when the change is
   * durable.
   */
  purge(rows: readonly GcCandidateRow[]): Promise<PurgeResult>;
}

/** The storage operations behind scans and range reads. Promises never reject. */
export interface PageStore {
  /** Reads committed rows of both databases. Calls run one at a time, and gets take priority. */
  readPage(query: PageQuery): Promise<PageRead>;
  /** Reads committed rows of both databases, and takes turns with `readPage`. */
  readBuckets(query: LocalBucketsQuery): Promise<PageRead>;
  /** Reads committed items of both databases. A client is waiting, so calls run concurrently, like gets. */
  readRange(query: RangeQuery): Promise<PageRead>;
}

/** Deletes expired rows that no node needs anymore (storage/writer/gc.ts). Promises never reject. */
export interface SweepStore {
  /** Resolves when the change is durable. Works even while the disk is too full for other writes. */
  sweep(request: SweepRequest): Promise<SweepResult>;
}

export interface SweepRequest {
  /** Values that expired by this cluster time count as expired, in this sweep and in all later writes. */
  readonly expiredBeforeMs: number;
  /** The maximum number of rows to examine. */
  readonly maxRows: number;
}

export type SweepResult =
  | {
      readonly kind: "swept";
      /** The positions of the rows deleted from data.db. */
      readonly removed: readonly Uint8Array[];
      /** The positions of the rows in which a value was erased, or whose log of conditional requests was emptied. */
      readonly trimmed: readonly Uint8Array[];
      /** False if more rows are due. */
      readonly isDone: boolean;
    }
  | ReadError;

export interface CollectableQuery {
  /** Exclusive lower bound of the positions. */
  readonly after: Uint8Array;
  /** Exclusive upper bound. As in `Database.digests`, the bounds may have any length. */
  readonly before: Uint8Array;
  readonly maxRows: number;
  /** Values that expired by this cluster time count as expired. */
  readonly expiredBeforeMs: number;
}

export type CollectableRead =
  | {
      readonly kind: "read";
      /** In ascending order of position. */
      readonly rows: readonly GcCandidateRow[];
      /** The total size of the records that were read. */
      readonly storedBytes: number;
      /** The `after` for the next call, or undefined if there are no more rows. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;

export interface GcCheckRequest {
  readonly rows: readonly GcCandidateRow[];
  /**
   * The mark from the first check. If set, a row is covered only if it has been tracked and unmodified since.
   */
  readonly since: TrackingMark | undefined;
}

export type GcCheckResult =
  | {
      readonly kind: "checked";
      /** One entry per row, in request order. */
      readonly covered: readonly boolean[];
      readonly mark: TrackingMark;
    }
  | ReadError;

export interface SurveyRequest {
  readonly partitions: readonly number[];
  /** The number of partitions of the ring. */
  readonly partitionCount: number;
  readonly since: TrackingMark | undefined;
}

/** `mark` is the writer's current one, so its `writerId` shows whether the writer has restarted. */
export type SurveyResult =
  { readonly kind: "surveyed"; readonly keys: SurveyedKeys; readonly mark: TrackingMark } | ReadError;

export type PurgeResult =
  | {
      readonly kind: "purged";
      /** The number of tombstones deleted from data.db, plus the hints for them deleted from hints.db. */
      readonly dropped: number;
      /** The number of rows in data.db whose vector clock was pruned. */
      readonly pruned: number;
    }
  | ReadError;
