import { DynamoError } from "./errors.ts";

// What single calls of DynamoClient take.

/** A bucket's or key's name: text means its UTF-8 bytes. */
export type Name = string | Uint8Array;

export interface CallOptions {
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
  /**
   * Must stay the same if the application itself retries. A fresh UUID by default. At most 64 visible ASCII
   * characters.
   */
  readonly requestId?: string;
}

export interface ReadOptions extends CallOptions {
  /** How many replicas must answer, and how many of them must be owners. */
  readonly r?: number;
  readonly pr?: number;
}

export interface WriteOptions extends CallOptions {
  /** How many durable acknowledgements to wait for, and how many of them must be owners'. */
  readonly w?: number;
  readonly pw?: number;
  /**
   * For an application that sends a write again by itself, with the same `requestId`: which attempt this
   * is, from 1. The store then knows that all attempts are one write.
   */
  readonly attempt?: number;
}

export interface PutOptions extends WriteOptions {
  readonly contentType?: string;
  /**
   * How long the value is shown, in whole seconds; 0 is for ever. By default as the settings of the bucket
   * say, and for ever without them.
   */
  readonly ttlSeconds?: number;
  /** How far renewals can go, counted from this put. At least `ttlSeconds`. By default as the bucket says. */
  readonly maxAgeSeconds?: number;
  /**
   * Only in a bucket that shows the latest value: when a copied value was first written. Newer writes of the
   * same moment win then. `ttlSeconds` and `maxAgeSeconds` count from this time.
   */
  readonly modified?: Date | undefined;
}

export interface RenewOptions extends ReadOptions, WriteOptions {
  /** All that is shown lives at least this long from now on. Whole seconds; by default the bucket's. */
  readonly ttlSeconds?: number | undefined;
}

/** They are for each read and each write of an update. Each write has a request id of its own. */
export type UpdateOptions = Omit<PutOptions & ReadOptions, "requestId">;

/**
 * Throws DynamoError invalid_argument for a name that is no option of a call about one key. In JavaScript
 * nobody else notices it: with `ttl` for `ttlSeconds`, a session would never end.
 */
export function assertOptions(options: UpdateOptions): void {
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(OPTIONS, name)) continue;
    const message = `there is no option ${JSON.stringify(name)}, only ${Object.keys(OPTIONS).join(", ")}`;
    throw new DynamoError(message, { code: "invalid_argument" });
  }
}

const OPTIONS: Readonly<Record<keyof (PutOptions & ReadOptions), true>> = {
  timeoutMs: true,
  signal: true,
  requestId: true,
  attempt: true,
  r: true,
  pr: true,
  w: true,
  pw: true,
  contentType: true,
  ttlSeconds: true,
  maxAgeSeconds: true,
  modified: true,
};

/** A page of a walk through the store. */
export interface Page<T> {
  readonly items: readonly T[];
  /** Where the next page begins. Undefined at the end. Until then a page may be short or empty. */
  readonly next: string | undefined;
}

/** The names of a record. */
export interface Named {
  readonly bucket: Name;
  readonly key: Name;
}

export interface KeysOptions extends Omit<CallOptions, "requestId"> {
  /** Only keys that begin with this. It shortens the answer, and not the work. */
  readonly prefix?: Name;
  /** How many replicas must answer for each key. With 1 it may miss keys. */
  readonly r?: number;
  /** Called after each page, with the part of the store that the walk has passed: 0 to 1. */
  readonly onProgress?: (scanned: number) => void;
}

export interface ScanOptions extends CallOptions {
  /** All buckets by default. */
  readonly bucket?: Name;
  /** The `next` of the last page. */
  readonly after?: string | undefined;
  /** Keys in a page at most: 1 to 1,000, and up to 10,000 without values. */
  readonly limit?: number;
  readonly r?: number;
  /** Walks only one part of the store, so that several walks can run at once. */
  readonly part?: { readonly segment: number; readonly segments: number };
}
