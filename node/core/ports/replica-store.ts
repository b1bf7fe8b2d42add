import type { StorePoint } from "../bytes/store-point.ts";
import type { NodeId } from "../node-id.ts";
import type { Expiry } from "../version/expiry.ts";
import type { KnownRecord } from "../version/known-record.ts";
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

/** A store whose answers may be cached (client/record-cache.ts). */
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
  /** When the value's history began (version/latest.ts). Defaults to `modifiedMs`. */
  readonly originMs?: number | undefined;
  readonly requestId: string;
  /** Undefined if the value does not expire. */
  readonly expiry?: Expiry | undefined;
  /** The bucket shows the latest value (version/latest.ts). */
  readonly isLatest?: boolean | undefined;
  /** The write's dot, if another node may carry out the same write. If absent, the store makes one. */
  readonly dot?: Dot;
  /** Non-empty if this node coordinates as a stand-in: the write is kept in hints.db for these owners. */
  readonly keptFor: readonly NodeId[];
  /**
   * On this node's monotonic clock, in whole milliseconds. After it the write is refused as `too_late`,
   * because another node may have been given the same write. Undefined if no other node has it.
   */
  readonly mintBeforeMs?: number;
}

export interface IncomingRecord {
  readonly position: Uint8Array;
  readonly record: Uint8Array;
  /** Non-empty if this node is a stand-in for these owners. */
  readonly keptFor: readonly NodeId[];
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
  | "too_late"
  /** hints.db is at its limit: another stand-in must keep the copy. */
  | "hints_full"
  /** The hint was damaged, and its owner was removed from it (HintStore.mendHint). */
  | "hint_lost";

/** The record as it will be committed, handed out early so that peers fsync at the same time. */
export type Merged =
  | { readonly ok: true; readonly record: Uint8Array; readonly dot: Dot }
  | { readonly ok: false; readonly code: StoreFailureCode; readonly message: string };

/** Whether the write is on stable storage. */
export type Stored =
  | {
      readonly ok: true;
      /** The point that the store had reached, for recovery/. Absent if no store was asked. */
      readonly at?: StorePoint;
    }
  | { readonly ok: false; readonly code: StoreFailureCode; readonly message: string };

export type ReplicaRead =
  | {
      readonly status: "found";
      /** Present if the query wanted the record. */
      readonly record: Uint8Array | undefined;
      /** The same record, if it comes from the cache. */
      readonly known?: KnownRecord;
      readonly digest: Uint8Array;
      /** Non-empty if this copy is kept for other owners. */
      readonly keptFor: readonly string[];
      /** True if the node is recovering from a loss. Its record is merged, but does not count towards R. */
      readonly recovering?: true;
    }
  | { readonly status: "not_found"; readonly recovering?: true }
  /** The row failed its check. It is never served, and does not count towards R. */
  | { readonly status: "corrupt" }
  | { readonly status: "failed"; readonly message: string };
