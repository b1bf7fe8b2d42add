import type { CoreError } from "../errors.ts";
import type { Reservation } from "../memory-budget.ts";
import type { Lifetime } from "../version/record.ts";
import type { Dot } from "../version/vector-clock.ts";

/** What clients can ask a coordinator, and its answers. HTTP and peers use different encodings. */

export interface KeyOfBucket {
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
}

/** Per-request overrides; undefined means the node's default. */
export interface RequestOptions {
  readonly r: number | undefined;
  readonly w: number | undefined;
  readonly pr: number | undefined;
  readonly pw: number | undefined;
  /** Milliseconds until an answer is due, also if it is a failure. */
  readonly timeoutMs: number | undefined;
}

/** How long a value lives, counted from its write. */
export interface TimeToLive {
  /** From then on the value is not shown. */
  readonly ttlMs: number;
  /** No renewal goes beyond it; at least `ttlMs`. */
  readonly maxAgeMs: number;
}

/** What a request says itself. The settings of its bucket decide what is undefined (plan.ts). */
export interface AskedTimeToLive {
  /** 0 means for ever. */
  readonly ttlMs?: number | undefined;
  readonly maxAgeMs?: number | undefined;
}

interface ClientRequest extends KeyOfBucket {
  readonly requestId: string;
  readonly options: RequestOptions;
  /** Set by the node that the client asked: the bucket shows the latest value (version/record.ts). */
  readonly isLww?: boolean;
  /** Counts what is read to answer the request. */
  readonly reservation?: Reservation | undefined;
}

export interface PutRequest extends ClientRequest {
  /** Sealed context (version/context.ts); empty if the client sent none. */
  readonly context: Uint8Array;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive?: AskedTimeToLive | undefined;
  /**
   * Only in a bucket that shows the latest value: the request repeats the value that has this stamp, with
   * another life. So every newer write wins. The time to live counts from the stamp.
   */
  readonly stampMs?: number | undefined;
  /** At least 1. Above 1, the client sent it before under this request id, and does not know the result. */
  readonly attempt: number;
  /** The context in the answer to a failed attempt: what the client had seen, and the write itself. */
  readonly failedContext?: Uint8Array | undefined;
}

export type GetRequest = ClientRequest;

export interface RenewRequest extends ClientRequest {
  /**
   * All that is shown lives at least this long from now on, if its put allows that. Undefined: as long as the
   * settings of the bucket say.
   */
  readonly ttlMs?: number | undefined;
}

/** One page of a scan. It ends early if it would get too large or take too long. */
export interface PageRequest {
  /** Undefined for all buckets. */
  readonly bucket: Uint8Array | undefined;
  /** Of the keys; empty for all. */
  readonly prefix: Uint8Array;
  /** The `next` of the page before. Undefined for the first page. */
  readonly after: Uint8Array | undefined;
  /** One of `of` equal parts of the store, from 0. Undefined for the whole store. */
  readonly segment?: { readonly index: number; readonly of: number } | undefined;
  readonly limit: number;
  /** "outlines": the siblings without their values. */
  readonly shows: "keys" | "outlines" | "records";
  readonly options: RequestOptions;
  /** As in a get. */
  readonly reservation?: Reservation | undefined;
}

export interface DeleteRequest extends ClientRequest {
  /** If undefined, the node reads with R first and deletes what it read. */
  readonly context: Uint8Array | undefined;
  /** As in a put. */
  readonly attempt: number;
  readonly failedContext?: Uint8Array | undefined;
}

export interface ShownSibling {
  /** Names this version, so a reader can tell whether it has it already. */
  readonly dot: Dot;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly modifiedMs: number;
  readonly lifetime: Pick<Lifetime, "expiresAtMs">;
}

export type WriteResult =
  | {
      readonly kind: "written";
      /** The client's context plus exactly this write's dot; empty if a delete found nothing to delete. */
      readonly context: Uint8Array;
      /** When the written value expires; undefined if never, or if it was a delete. */
      readonly expiresAtMs?: number | undefined;
    }
  | Failure;

export type ReadResult =
  | {
      /** One sibling: a value. Several: concurrent versions for the client to reconcile. None: not found. */
      readonly kind: "read";
      readonly siblings: readonly ShownSibling[];
      /** Empty if nothing is known about the key. A deleted key has a context, but no siblings. */
      readonly context: Uint8Array;
      /** How many of the key's N owners answered. */
      readonly ownersAnswered: number;
      readonly ownersTotal: number;
    }
  | Failure;

/** A key for which a get would show something. */
export interface ListedRecord extends KeyOfBucket {
  /** As a get shows them. Both are empty if only keys are listed. */
  readonly siblings: readonly ShownSibling[];
  readonly context: Uint8Array;
}

export type PageResult =
  | {
      readonly kind: "page";
      /** In the order of positions. */
      readonly records: readonly ListedRecord[];
      /** The position up to which the scan has come. Undefined at its end. */
      readonly next: Uint8Array | undefined;
    }
  | Failure;

export type RenewResult =
  | {
      readonly kind: "renewed";
      /** The earliest expiry of what is shown; undefined if nothing of it expires. */
      readonly expiresAtMs: number | undefined;
    }
  | Failure;

export type FailureCode =
  | "invalid_context"
  | "context_mismatch"
  | "invalid_quorum"
  | "invalid_ttl"
  | "too_many_siblings"
  | "record_too_large"
  | "key_collision"
  | "duplicate_request"
  /** Only for a renewal. */
  | "key_not_found"
  | "no_ring"
  | "overloaded"
  | "read_only"
  | "quorum_unreachable"
  | "coordinator_lost"
  | "storage_failed";

export interface Failure extends CoreError<FailureCode> {
  /** False only if the write has certainly left no trace on any node. */
  readonly maybeApplied: boolean;
  /** If the write got a dot, a context with it: the client can overwrite what may have been applied. */
  readonly context: Uint8Array;
}
