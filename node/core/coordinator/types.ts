import type { CoreError } from "../errors.ts";
import type { Reservation } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import type { TracedCall } from "../rpc/rpc.ts";
import type { DocumentOperation } from "../version/document-update.ts";
import type { VisibleSibling } from "../version/kind.ts";

/**
 * The requests that a coordinator accepts, and their results. HTTP and the peer protocol encode them
 * differently.
 */

export interface BucketKey {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
}

/** Per-request overrides. Undefined selects the node's default. */
export interface RequestOptions {
  readonly r: number | undefined;
  readonly w: number | undefined;
  /** Unless it is 0, a get or renewal needs one owner to conclude that the key is missing. */
  readonly pr: number | undefined;
  readonly pw: number | undefined;
  /** The time in milliseconds within which a result or an error must be returned. */
  readonly timeoutMs: number | undefined;
}

/** How long a value lives, measured from its write. */
export interface TimeToLive {
  /** The value expires after this time unless it is renewed. */
  readonly ttlMs: number;
  /** The limit for renewals: at least `ttlMs`, or 0 for a value without a maximum age. */
  readonly maxAgeMs: number;
}

/** The TTL that a request specifies. The bucket's settings supply what is undefined (plan.ts). */
export interface RequestedTimeToLive {
  /** 0 means no expiry. */
  readonly ttlMs?: number | undefined;
  readonly maxAgeMs?: number | undefined;
  /** In cluster time, instead of `ttlMs`. */
  readonly expiresAtMs?: number | undefined;
  /**
   * In cluster time. It requires `expiresAtMs` or a positive `ttlMs`, and takes precedence over `maxAgeMs`.
   * `MAX_TIME_MS` means no maximum age, and in both times, no expiry.
   */
  readonly renewableUntilMs?: number | undefined;
}

/** Where a request has spent its time, for admission control and the log. The coordinator fills it in. */
export interface RequestTrace {
  /** The last node that was asked to coordinate. Undefined if the node that received the request did not forward it. */
  coordinator: NodeId | undefined;
  /** The calls that this node has made to peers for the request, in order. */
  readonly calls: TracedCall[];
  /** The size of the record that its coordinator has written or tried to write, or 0 if that is unknown. */
  recordBytes: number;
}

/**
 * Whether the client has stopped waiting. A write checks this again after its read. Otherwise, if its node stalled
 * before the read, it could find and replace a newer value that the client wrote after giving up.
 */
export type IsGone = () => boolean | Promise<boolean>;

interface ClientRequest extends BucketKey {
  readonly requestId: string;
  readonly options: RequestOptions;
  /** The memory reservation to which the records read for this request are charged. */
  readonly reservation?: Reservation | undefined;
  readonly trace?: RequestTrace | undefined;
  readonly isGone?: IsGone | undefined;
}

/**
 * Makes a write a conditional request (conditional-request.ts), which fails with "precondition_failed" unless a get
 * would return no value, any value, or one of these entity tags (`entityTag` in version/context.ts). Such a write
 * supersedes all siblings, so it has no context.
 */
export type Precondition =
  | { readonly kind: "absent" }
  | { readonly kind: "present" }
  | { readonly kind: "matches"; readonly etags: readonly string[] };

/** What a client says about this attempt of its write (quorum/retry.ts). */
export interface WriteAttempt {
  /**
   * Starts at 1. A higher number means that the client sent this request ID before and does not know the
   * result.
   */
  readonly attempt: number;
  /** The request's stamp: the cluster time at which its first attempt was sent (version/request-log.ts). */
  readonly firstSentMs?: number | undefined;
  /** The timeout that the attempt was sent with. It defaults to `options.timeoutMs`, which queues reduce. */
  readonly sentTimeoutMs?: number | undefined;
}

export interface PutRequest extends ClientRequest, WriteAttempt {
  readonly precondition?: Precondition | undefined;
  /**
   * The signed context of a read (version/context.ts), whose versions the put replaces. An empty one has none. If it is
   * undefined, the node first reads the key, and the put replaces what that finds.
   */
  readonly context: Uint8Array | undefined;
  /**
   * Documents only: fails with "precondition_failed" if the key has any record, even that of a deleted document.
   * Such a put ends no history, so a concurrent update merges with it.
   */
  readonly ifNew?: boolean | undefined;
  /** Like `ifNew`, but fails only if a get would return a document. */
  readonly ifMissing?: boolean | undefined;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive?: RequestedTimeToLive | undefined;
  /** Set by Redis commands. A database can no longer be given a maximum age, but may still have one. */
  readonly ignoresMaxAge?: boolean | undefined;
  /** Whether the put was sent as imports and restores send theirs (max-age.ts). */
  readonly isImport?: boolean | undefined;
  /**
   * When a copied value was first written. Requires a context. In a last-write-wins bucket, every newer write still
   * wins, and in a bucket of values it orders nothing. The TTL is measured from this timestamp, unless `ttlFromNow`.
   */
  readonly timestampMs?: number | undefined;
  readonly ttlFromNow?: boolean | undefined;
}

export interface GetRequest extends ClientRequest {
  /** Makes it a conditional request, and so linearizable with conditional writes. */
  readonly isConsistent?: boolean | undefined;
}

/** Changes the document at a key. Its result is that of a get directly afterwards. */
export interface UpdateRequest extends ClientRequest, WriteAttempt {
  /**
   * At least one. No path may be a prefix of another, with a member as the last name of its path, because
   * duplicates are recognized by the cells that each execution leaves (version/cells.ts).
   */
  readonly operations: readonly DocumentOperation[];
  /**
   * The lifetime of a new document, which defaults to the bucket's. An existing document's expiry is extended only if
   * the request itself sets a TTL.
   */
  readonly timeToLive?: RequestedTimeToLive | undefined;
  /** Whether the update fails with "key_not_found" instead of creating the document. */
  readonly ifExists?: boolean | undefined;
}

export interface RenewRequest extends ClientRequest, Partial<WriteAttempt> {
  /**
   * Every visible value will live for at least this long from now, up to its maximum age. Defaults to the
   * bucket's TTL.
   */
  readonly ttlMs?: number | undefined;
}

/** Requests one page of a scan. The page ends early if it would get too large or take too long. */
export interface PageRequest {
  /** Undefined selects all buckets. */
  readonly bucket: Uint8Array | undefined;
  /** The key prefix. Empty selects all keys. */
  readonly prefix: Uint8Array;
  /** The cursor: `next` from the previous page, or undefined for the first page. */
  readonly after: Uint8Array | undefined;
  /** For parallel scans, selects one of `of` equal segments of the hash space, numbered from 0. */
  readonly segment?: { readonly index: number; readonly of: number } | undefined;
  readonly limit: number;
  /**
   * "metadata" returns the siblings without their values. "names" returns no siblings, and "keys" also omits items.
   * "buckets" returns only the names of all buckets, and has cursors of its own (scan/buckets.ts).
   */
  readonly projection: "buckets" | "keys" | "names" | "metadata" | "records";
  /** Selects the keys whose last write is known to be before this cluster time (version/age.ts). */
  readonly writtenBeforeMs?: number | undefined;
  readonly options: RequestOptions;
  /** See `ClientRequest`. */
  readonly reservation?: Reservation | undefined;
  readonly trace?: RequestTrace | undefined;
}

/** Requests one page of a bucket's change feed (changes/feed.ts). It ends early like that of a scan. */
export interface ChangesRequest extends Pick<PageRequest, "limit" | "options" | "reservation" | "trace"> {
  readonly bucket: Uint8Array;
  /** The cursor: `next` from the previous page, or undefined to start one. */
  readonly after: Uint8Array | undefined;
  /** Whether a new cursor omits the keys that exist already. */
  readonly startsNow: boolean;
  /** "metadata" returns the siblings without their values. */
  readonly projection: "metadata" | "records";
}

/**
 * Selects items of the collection with this bucket and key. The bounds are sort keys, compared as unsigned
 * bytes, and all of them apply together.
 */
interface RangeSelection extends BucketKey {
  /** The inclusive lower bound, whatever the direction. */
  readonly from?: Uint8Array | undefined;
  /** The exclusive upper bound, whatever the direction. */
  readonly to?: Uint8Array | undefined;
  readonly prefix?: Uint8Array | undefined;
  /** Starts after this sort key, in the direction of reading. */
  readonly after?: Uint8Array | undefined;
  readonly limit: number;
  readonly options: RequestOptions;
  /** See `ClientRequest`. */
  readonly reservation?: Reservation | undefined;
  readonly trace?: RequestTrace | undefined;
}

/** Requests one page of items in sort key order. The page ends early like that of a scan. */
export interface RangeRequest extends RangeSelection {
  readonly isReverse: boolean;
  /** "metadata" returns the siblings without their values. */
  readonly projection: "metadata" | "records";
}

/** Deletes the items of one page, in ascending order. */
export interface RangeDeleteRequest extends RangeSelection, Partial<WriteAttempt> {
  /**
   * The request ID of each delete. A retry reads again, so its deletes are new writes, and it must use a new ID.
   * Otherwise the delete of a newer value would be mistaken for a retry of the earlier delete.
   */
  readonly requestId: string;
  readonly isGone?: IsGone | undefined;
}

export interface DeleteRequest extends ClientRequest, WriteAttempt {
  readonly precondition?: Precondition | undefined;
  /** If undefined, the node first reads the key with R and deletes the versions that it finds. */
  readonly context: Uint8Array | undefined;
  /** A cluster time, instead of a context or a precondition. See delete-old.ts. */
  readonly writtenBeforeMs?: number | undefined;
}

export type WriteResult =
  | {
      readonly kind: "written";
      /** Covers what the write has replaced, and its own dot. Empty for a document. */
      readonly context: Uint8Array;
      /** When the written value expires. Undefined for a delete or a value without a TTL. */
      readonly expiresAtMs?: number | undefined;
      /**
       * The entity tag that the key has as long as it shows this write alone. The context of a conditional write
       * covers no version if it has been superseded since.
       */
      readonly etag?: string | undefined;
      /** Of a conditional put: an integer below 2^53 that is higher than that of the key's previous one. */
      readonly fencingToken?: number | undefined;
      /**
       * If the record has a gap in the counters of the write's actor, the first missing counter. `DotAllocator` needs
       * it.
       */
      readonly gapAt?: number;
    }
  | RequestError;

export type ReadResult =
  | {
      /** No sibling means not found. Several are concurrent versions that the client must reconcile. */
      readonly kind: "read";
      readonly siblings: readonly VisibleSibling[];
      /** Empty if the key has no versions, and undefined in a bucket of documents. */
      readonly context: Uint8Array | undefined;
      /** How many of the key's N owners responded. */
      readonly ownersResponded: number;
      readonly ownersTotal: number;
    }
  | RequestError;

/** A key or item that has at least one visible value, under its stored name (version/item-name.ts). */
export interface ScannedRecord extends BucketKey {
  /** As returned by a get. A key listing has no siblings and no context. */
  readonly siblings: readonly VisibleSibling[];
  readonly context: Uint8Array | undefined;
}

export interface Omissions {
  /**
   * How many keys or items the page may lack because no owner has an intact copy (scan/unreadable.ts). Absent if 0.
   * Their names are lost too, so they need not be among those that the request selects.
   */
  readonly unreadable?: number;
}

export type PageResult =
  | (Omissions & {
      readonly kind: "page";
      /** In position order. */
      readonly records: readonly ScannedRecord[];
      /** The cursor for the next page, or undefined at the end of the scan. */
      readonly next: Uint8Array | undefined;
      /** The size of the records of expired documents that the page has passed over. Absent if 0, or in a listing of keys. */
      readonly expiredBytes?: number;
      /** How many keys `writtenBeforeMs` has left out only because they may have been renewed. Absent if 0. */
      readonly renewable?: number;
    })
  | RequestError;

export type ChangesResult =
  | (Omissions & {
      readonly kind: "changes";
      /** In no particular order. A record without siblings is deleted or has expired. */
      readonly records: readonly ScannedRecord[];
      readonly next: Uint8Array;
      /** Whether the next page can be read at once. */
      readonly more: boolean;
      /** Whether the pages so far reflect every write that a majority had acknowledged before this request. */
      readonly caughtUp: boolean;
    })
  | RequestError;

/** An item that has at least one visible value. The siblings and the context are as returned by a get. */
export interface RangeItem extends Pick<ScannedRecord, "siblings" | "context"> {
  readonly sort: Uint8Array;
}

export type RangeResult =
  | (Omissions & {
      readonly kind: "range";
      readonly items: readonly RangeItem[];
      /** The sort key after which to continue, or undefined at the end of the range. */
      readonly next: Uint8Array | undefined;
    })
  | RequestError;

export type RangeDeleteResult =
  | (Omissions & {
      readonly kind: "range_deleted";
      readonly deleted: number;
      /** See `RangeResult`. */
      readonly next: Uint8Array | undefined;
    })
  | RequestError;

export type RenewResult =
  | {
      readonly kind: "renewed";
      /** The earliest expiry among the visible values, or undefined if none of them expires. */
      readonly expiresAtMs: number | undefined;
    }
  | RequestError;

export type RequestErrorCode =
  | "invalid_context"
  | "context_mismatch"
  | "invalid_quorum"
  | "invalid_ttl"
  | "too_many_siblings"
  | "record_too_large"
  | "key_collision"
  | "key_lost"
  | "wrong_bucket_kind"
  | "forbidden"
  | "quota_exceeded"
  | "key_not_found"
  | "not_renewable"
  | "precondition_failed"
  | "outcome_unknown"
  | "stamp_refused"
  /** These two concern only documents. */
  | "wrong_type"
  | "out_of_range"
  /** These three concern only the change feed. */
  | "invalid_query"
  | "changes_not_enabled"
  | "cursor_expired"
  | "no_ring"
  | "overloaded"
  | "read_only"
  | "quorum_unreachable"
  | "coordinator_lost"
  | "storage_failed";

export interface RequestError extends CoreError<RequestErrorCode> {
  /** False only if the write was definitely not applied on any node. */
  readonly maybeApplied: boolean;
  /** If the write was assigned a dot, a context that covers it, with which the client can overwrite it. */
  readonly context: Uint8Array;
  /** With "precondition_failed", the entity tag that the key had. */
  readonly etag?: string | undefined;
}

/** A put or a delete as its client sent it. */
export type WriteRequest = PutRequest & { readonly tombstone: boolean };
