import type { CoreError } from "../errors.ts";
import type { Reservation } from "../memory-budget.ts";
import type { DocumentOperation } from "../version/document-update.ts";
import type { ConflictPolicy, Expiry, Lifetime } from "../version/record.ts";
import type { Dot } from "../version/vector-clock.ts";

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
  readonly pr: number | undefined;
  readonly pw: number | undefined;
  /** The time in milliseconds within which a result or an error must be returned. */
  readonly timeoutMs: number | undefined;
}

/** How long a value lives, measured from its write. */
export interface TimeToLive {
  /** The value expires after this time unless it is renewed. */
  readonly ttlMs: number;
  /** The limit for renewals. At least `ttlMs`. */
  readonly maxAgeMs: number;
}

/** The TTL that a request specifies. The bucket's settings supply what is undefined (plan.ts). */
export interface RequestedTimeToLive {
  /** 0 means no expiry. */
  readonly ttlMs?: number | undefined;
  readonly maxAgeMs?: number | undefined;
  /** Points in cluster time, which are stored exactly. If set, the other fields are ignored. */
  readonly expiry?: Expiry | undefined;
}

interface ClientRequest extends BucketKey {
  readonly requestId: string;
  readonly options: RequestOptions;
  /** That of the bucket. Set by the node that received the request. */
  readonly policy?: ConflictPolicy;
  /** The memory reservation to which the records read for this request are charged. */
  readonly reservation?: Reservation | undefined;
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

export interface PutRequest extends ClientRequest {
  readonly precondition?: Precondition | undefined;
  /** The signed context (version/context.ts), or empty if the client sent none. */
  readonly context: Uint8Array;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive?: RequestedTimeToLive | undefined;
  /**
   * Last-write-wins buckets only: rewrites the value that has this timestamp with a different TTL, so that
   * every newer write still wins. The TTL is measured from this timestamp.
   */
  readonly timestampMs?: number | undefined;
  /**
   * Starts at 1. A higher number means that the client sent this request ID before and does not know the
   * result.
   */
  readonly attempt: number;
  /** The request's stamp: the cluster time at which its first attempt was sent (version/request-log.ts). */
  readonly firstSentMs?: number | undefined;
  /** The context returned by a failed attempt, which covers what the client had seen and the write itself. */
  readonly previousAttemptContext?: Uint8Array | undefined;
}

export interface GetRequest extends ClientRequest {
  /** Makes it a conditional request, and so linearizable with conditional writes. */
  readonly isConsistent?: boolean | undefined;
}

/** Changes the document at a key. Its result is that of a get directly afterwards. */
export interface UpdateRequest extends ClientRequest {
  readonly precondition?: Precondition | undefined;
  /**
   * At least one. No path may be a prefix of another, with a member as the last name of its path, because
   * duplicates are recognized by the cells that each execution leaves (version/cells.ts).
   */
  readonly operations: readonly DocumentOperation[];
  /** An existing document keeps the limits that this does not name. A new one gets the bucket's defaults. */
  readonly timeToLive?: RequestedTimeToLive | undefined;
  /** Whether `timeToLive` applies only if the update creates the document. */
  readonly keepsTtl?: boolean | undefined;
  /** Whether the update fails with "key_not_found" instead of creating the document. */
  readonly ifExists?: boolean | undefined;
  /** A context that has seen a value implies `ifExists`. */
  readonly context?: Uint8Array | undefined;
  /** See `PutRequest`. */
  readonly attempt: number;
  readonly firstSentMs?: number | undefined;
}

export interface RenewRequest extends ClientRequest {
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
  /** "metadata" returns the siblings without their values. "keys" omits items. */
  readonly projection: "keys" | "metadata" | "records";
  readonly options: RequestOptions;
  /** See `ClientRequest`. */
  readonly reservation?: Reservation | undefined;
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
  /** Starts behind this sort key, in the direction of reading. */
  readonly after?: Uint8Array | undefined;
  readonly limit: number;
  readonly options: RequestOptions;
  /** See `ClientRequest`. */
  readonly reservation?: Reservation | undefined;
}

/** Requests one page of items in sort key order. The page ends early like that of a scan. */
export interface RangeRequest extends RangeSelection {
  readonly isReverse: boolean;
  /** "metadata" returns the siblings without their values. */
  readonly projection: "metadata" | "records";
}

/** Deletes the items of one page, in ascending order. */
export interface RangeDeleteRequest extends RangeSelection {
  /**
   * The request ID of each delete. A retry reads again, so its deletes are new writes: it must use a new ID,
   * or an earlier tombstone would pass for the delete of a newer value.
   */
  readonly requestId: string;
}

export interface DeleteRequest extends ClientRequest {
  readonly precondition?: Precondition | undefined;
  /** If undefined, the node first reads the key with R and deletes the versions that it finds. */
  readonly context: Uint8Array | undefined;
  /** See `PutRequest`. */
  readonly attempt: number;
  readonly firstSentMs?: number | undefined;
  readonly previousAttemptContext?: Uint8Array | undefined;
}

export interface VisibleSibling {
  /** Identifies this version, so that a reader can tell whether it already has it. */
  readonly dot: Dot;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly modifiedMs: number;
  readonly lifetime: Pick<Lifetime, "expiresAtMs" | "renewableUntilMs">;
}

export type WriteResult =
  | {
      readonly kind: "written";
      /** The client's context plus exactly this write's dot. Empty if a delete found nothing to delete. */
      readonly context: Uint8Array;
      /** When the written value expires. Undefined for a delete or a value without a TTL. */
      readonly expiresAtMs?: number | undefined;
      /** The entity tag after a conditional write. Its context is empty if it has been superseded since. */
      readonly etag?: string | undefined;
    }
  | RequestError;

export type ReadResult =
  | {
      /** No sibling means not found. Several are concurrent versions that the client must reconcile. */
      readonly kind: "read";
      readonly siblings: readonly VisibleSibling[];
      /** Empty if the key is unknown. A deleted key has a context but no siblings. */
      readonly context: Uint8Array;
      /** How many of the key's N owners responded. */
      readonly ownersResponded: number;
      readonly ownersTotal: number;
    }
  | RequestError;

/** A key or item that has at least one visible value, under its stored name (version/item-name.ts). */
export interface ScannedRecord extends BucketKey {
  /** As returned by a get. The siblings and the context are empty in a key listing. */
  readonly siblings: readonly VisibleSibling[];
  readonly context: Uint8Array;
}

export type PageResult =
  | {
      readonly kind: "page";
      /** In position order. */
      readonly records: readonly ScannedRecord[];
      /** The cursor for the next page, or undefined at the end of the scan. */
      readonly next: Uint8Array | undefined;
    }
  | RequestError;

/** An item that has at least one visible value. The siblings and the context are as returned by a get. */
export interface RangeItem extends Pick<ScannedRecord, "siblings" | "context"> {
  readonly sort: Uint8Array;
}

export type RangeResult =
  | {
      readonly kind: "range";
      readonly items: readonly RangeItem[];
      /** The sort key after which to continue, or undefined at the end of the range. */
      readonly next: Uint8Array | undefined;
    }
  | RequestError;

export type RangeDeleteResult =
  | {
      readonly kind: "range_deleted";
      readonly deleted: number;
      /** See `RangeResult`. */
      readonly next: Uint8Array | undefined;
    }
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
  | "duplicate_request"
  | "quota_exceeded"
  | "key_not_found"
  | "not_renewable"
  | "precondition_failed"
  | "outcome_unknown"
  | "stamp_refused"
  /** These three concern only documents. */
  | "context_outdated"
  | "wrong_type"
  | "out_of_range"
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
