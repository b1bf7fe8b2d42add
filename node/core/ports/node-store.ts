import type { NodeId } from "../node-id.ts";
import type { SealedRow, WatchMark } from "../version/gc.ts";
import type { IdentityStore } from "./database.ts";
import type { CacheableStore, MerkleStore, ReadError, RowDigest, Stored } from "./replica-store.ts";
import type { PageQuery, PageRead } from "./scan.ts";

/**
 * What several parts of the core do with data.db and hints.db, and what goes through storage/cache.ts. A
 * method that only one part uses needs no interface: the part takes a `Pick` of storage/client.ts.
 */
export type NodeStore = CacheableStore &
  HintStore &
  MerkleStore &
  MisplacedStore &
  IdentityStore &
  SealStore &
  SweepStore &
  PageStore;

/**
 * The hints of this node as the handoff sees them: listed by owner, with a way to remove an owner. Promises
 * never reject: an error is a value. If the disk does not answer, that is `storage_lost` after 30 s.
 */
export interface HintStore {
  /** The owners that have hints here, as of the writer's last report. */
  hintOwners(): readonly NodeId[];
  /** The hints for `owner` at positions > `after` (from the start if undefined), ascending. */
  hintsFor(query: HintQuery): Promise<HintBatch>;
  /** Number of its hints, as of the writer's last report. With a damaged index `hintsFor` may find fewer. */
  hintsCounted(owner: NodeId): number;
  /**
   * Removes the owner from the hint, and the hint when no owner is left. This happens only if this node still
   * owes exactly what was delivered. If it owes another record by now, nothing changes, because that record
   * has yet to be delivered. That is ok too. Resolves when it is on stable storage.
   */
  forgetHint(delivered: DeliveredHint): Promise<Stored>;
  /**
   * Repairs a hint that a batch lists as `rotten`. If the writer still has a sound row, it is written again.
   * If the row lies where no lookup finds it, it is put back. Otherwise there is nothing left to deliver: the
   * owner is removed, and the result is `hint_lost`. Resolves when it is on stable storage.
   */
  mendHint(place: HintPlace): Promise<Stored>;
}

export interface HintPlace {
  readonly position: Uint8Array;
  /** NO_OWNER if it is not known which owners the row is for. */
  readonly owner: NodeId;
}

/** Stands for the whole index, if that is damaged. No key is known whose MD5 is all zero. */
export const FIRST_PLACE = new Uint8Array(16);

/** Asks for rows whose owners cannot be read. All of them are damaged. */
export const NO_OWNER = "" as NodeId;

export interface RottenHint {
  readonly position: Uint8Array;
  /** "data": the marker is sound, but its record in data.db is damaged. */
  readonly database: "data" | "hints";
}

export interface HintQuery {
  readonly owner: NodeId;
  readonly after: Uint8Array | undefined;
  readonly limits: HintBatchLimits;
}

/** A batch ends before it would exceed either limit, but has at least one hint if there is one. */
export interface HintBatchLimits {
  readonly rows: number;
  /** Bytes of the records. */
  readonly bytes: number;
}

export type HintBatch =
  | {
      readonly status: "read";
      readonly hints: readonly KeptHint[];
      /** Rows that failed their check, and positions without a row. Not to be delivered; see mendHint. */
      readonly rotten: readonly RottenHint[];
      /** The `after` of the next batch; undefined if this was the last one. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;

export interface KeptHint {
  readonly position: Uint8Array;
  /**
   * All that this node has of the key now. Undefined for a marker whose record is lost: nothing can be
   * delivered, and the marker can only be removed.
   */
  readonly record: Uint8Array | undefined;
  /** MD5 of `record`. */
  readonly digest: Uint8Array;
}

export interface DeliveredHint {
  readonly position: Uint8Array;
  /** Digest of the record that the owner has acknowledged. */
  readonly digest: Uint8Array;
  readonly owner: NodeId;
}

/** Removes rows of data.db whose partition this node does not own. Promises never reject. */
export interface MisplacedStore {
  /**
   * Removes these rows. What a row adds to its leaf goes too, and so does its
   * marker hint. Two kinds of rows stay:
   *
   * - A row whose digest is not the given one: it was written meanwhile.
   * - A row that `isUnread`, if the writer can read it. The page in its memory may be sound while the one on
   *   the disk is not. The row is written again, so that readers can read it.
   *
   * Commands take effect in the order in which they are given. So a record that is stored after this call is
   * not removed by it. Resolves when it is on stable storage.
   * @param rows at most MAX_ROWS_PER_DROP; an empty list only waits for the commands before it
   */
  dropRows(rows: readonly DroppedRow[]): Promise<Stored>;
}

export interface DroppedRow extends RowDigest {
  /** No reader could read the row, so no other node was given its content. */
  readonly isUnread?: boolean;
}

/** Some milliseconds of the writer's time if records are small; see repair/rebalance/cleanup.ts. */
export const MAX_ROWS_PER_DROP = 256;

/**
 * This node's rows as seal rounds see them (repair/gc-protocol.ts): which rows have something to forget,
 * whether this node has anything else of their keys, and the removal itself. Promises never reject: an error
 * is a value. Those of the writer wait for its disk, however long that takes.
 */
export interface SealStore {
  /** Reads the rows of data.db that are listed for seal rounds. Large rows may end it before `maxRows`. */
  sealableRows(query: SealableQuery): Promise<SealableRead>;
  /**
   * Whether data.db and hints.db have nothing else of these keys. The writer answers after all writes that
   * were submitted before, and from what is on stable storage. It watches the rows from then on.
   */
  askSealed(question: SealedQuestion): Promise<SealedAnswer>;
  /** Removes what can be removed of what this node then has. Resolves when that is on stable storage. */
  seal(rows: readonly SealedRow[]): Promise<Sealing>;
}

/** This node's copies as a scan sees them. Promises never reject. */
export interface PageStore {
  /** Reads committed rows of both databases, one call at a time. Gets go first. */
  readPage(query: PageQuery): Promise<PageRead>;
}

/** Removes rows that no node needs, as the clock says (storage/writer/gc.ts). Promises never reject. */
export interface SweepStore {
  /** Resolves when it is on stable storage. Also works while the disk is too full for other writes. */
  sweep(sweep: Sweep): Promise<Swept>;
}

export interface Sweep {
  /** In cluster time. What ended by then is over, from now on and for all later writes. */
  readonly overMs: number;
  /** Rows that this call looks at. */
  readonly maxRows: number;
}

export type Swept =
  | {
      readonly status: "swept";
      /** Positions of the rows that were removed from data.db. */
      readonly removed: readonly Uint8Array[];
      /** False if more rows are due. */
      readonly isDone: boolean;
    }
  | ReadError;

export interface SealableQuery {
  /** Only positions > `after`. */
  readonly after: Uint8Array;
  /** Only positions < `before`. As in Database.digests, both may be shorter or longer than a position. */
  readonly before: Uint8Array;
  readonly maxRows: number;
  /** In cluster time. Values that ended by then are over. */
  readonly overMs: number;
}

export type SealableRead =
  | {
      readonly status: "read";
      /** Ascending by position. */
      readonly rows: readonly SealedRow[];
      /** The `after` of the next call; undefined if these were the last. */
      readonly next: Uint8Array | undefined;
    }
  | ReadError;

export interface SealedQuestion {
  readonly rows: readonly SealedRow[];
  /** The mark of the first answer. With it, only rows that were watched and not written since are covered. */
  readonly since: WatchMark | undefined;
}

export type SealedAnswer =
  | {
      readonly status: "answered";
      /** For each row, in order. */
      readonly covered: readonly boolean[];
      readonly mark: WatchMark;
    }
  | ReadError;

export type Sealing =
  | {
      readonly status: "sealed";
      /** Rows removed from data.db and hints.db: tombstones, and hints for them. */
      readonly dropped: number;
      /** Rows of data.db that now have fewer entries. */
      readonly pruned: number;
    }
  | ReadError;
