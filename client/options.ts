import { DynamoError } from "./errors.ts";

// Per-call options of DynamoClient.

/** The type of a value for which the application has declared none. As with JSON.parse, any use compiles. */
// oxlint-disable-next-line typescript/no-explicit-any
export type Untyped = any;

/** A bucket or key name. A string stands for its UTF-8 bytes. */
export type Name = string | Uint8Array;

/** A key, or one of its items. */
export type Key = Name | { readonly key: Name; readonly sort: Name };

export interface CallOptions {
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
  /**
   * At most 64 visible ASCII characters. An application that retries a call itself must reuse the ID.
   * Default: a random UUID.
   */
  readonly requestId?: string;
}

export interface ReadOptions extends CallOptions {
  /**
   * `r` is the number of replicas that must respond, and `pr` how many of those must be owners. A read that finds nothing
   * and reaches no owner rejects with quorum_unreachable. With `pr: 0`, it reports the key as missing.
   */
  readonly r?: number;
  readonly pr?: number;
}

export interface GetOptions extends ReadOptions {
  /** A linearizable read, which needs a majority of the key's owners. It cannot be combined with a quorum. */
  readonly consistent?: boolean | undefined;
}

/**
 * Makes a write conditional (docs/conditions.md). It then needs a majority of the key's owners,
 * takes no quorum, and rejects with precondition_failed if the condition is false. A condition may be omitted, but
 * not undefined.
 */
export interface Condition {
  /** Writes only if the key still has this `etag`, or with "*" if it has any value. */
  readonly ifMatch?: string;
  /** Writes only if the key has no value. */
  readonly ifAbsent?: boolean;
}

/** `timeoutMs` applies to each read, not to the wait for a change. */
export interface WatchOptions extends Omit<ReadOptions, "requestId"> {
  /** Called for each failed call that the watch will repeat. Until one succeeds, changes go unnoticed. */
  readonly onError?: (error: DynamoError) => void;
}

export interface WriteOptions extends CallOptions {
  /**
   * `w` is the number of durable acknowledgments to wait for, and `pw` how many of those must come from
   * owners.
   */
  readonly w?: number;
  readonly pw?: number;
  /**
   * The attempt number, starting at 1, for an application that retries a write itself with the same
   * `requestId`. It lets the store treat all attempts as one write.
   */
  readonly attempt?: number;
  /**
   * For such a retry, the `firstSentMs` of the error. Without it, the retry must come within a minute, and fails with
   * outcome_unknown on a busy key. The retry of a conditional write then fails in that way on most keys, unless its
   * `ifMatch` still holds.
   */
  readonly firstSentMs?: number | undefined;
}

/** `r` and `pr` apply to the read with which a node begins a write that has no context. */
export interface DeleteOptions extends ReadOptions, WriteOptions, Pick<Condition, "ifMatch"> {}

/** A node reads a value before overwriting it. If that read fails, the put proceeds, unless it sets `r` or `pr`. */
export interface PutOptions extends ReadOptions, WriteOptions, Condition {
  /**
   * For documents only: rejects with precondition_failed if the key has a document, or has recently had one. It is
   * meant for imports, and is no lock: concurrent puts can both succeed.
   */
  readonly ifNew?: boolean | undefined;
  readonly contentType?: string;
  /**
   * Time to live in integer seconds, or 0 for no expiry. Default: the bucket's TTL, if it has one. A put that asks to
   * outlive the bucket's maximum age rejects with invalid_ttl.
   */
  readonly ttlSeconds?: number;
  /**
   * Limits how far renewals can extend the TTL, counted from this put. At least `ttlSeconds`. Default: the
   * bucket's setting.
   */
  readonly maxAgeSeconds?: number | undefined;
  /** The time of expiry as a read reports it, instead of `ttlSeconds`. */
  readonly expires?: Date | undefined;
  /**
   * The limit for renewals as a read reports it, instead of `maxAgeSeconds`. Do not compute it, because a put that
   * copies a lifetime is not checked against the bucket's maximum age.
   */
  readonly renewableUntil?: Date | undefined;
  /**
   * The original write time of a value that is being copied, so that in a last-write-wins bucket newer
   * writes still win. `ttlSeconds` and `maxAgeSeconds` count from this time.
   */
  readonly modified?: Date | undefined;
  /** With `modified`: the TTL and the maximum age, also the bucket's, count from this put instead. */
  readonly ttlFromNow?: boolean | undefined;
}

export interface RenewOptions extends ReadOptions, WriteOptions {
  /** The minimum remaining TTL of all live values, in integer seconds. Default: the bucket's TTL. */
  readonly ttlSeconds?: number | undefined;
}

/** Applied to every read and write of an update. Each write gets its own request ID. */
export interface UpdateOptions extends Omit<
  PutOptions & GetOptions,
  RetryOption | keyof Condition | "ifNew"
> {
  /**
   * Default: true. With false, the update needs no majority, but a concurrent one becomes a sibling, or in a
   * last-write-wins bucket one of the two is lost. With `merge` in a bucket of values, it needs no owner either.
   */
  readonly atomic?: boolean | undefined;
  /** Combines the values of several siblings into the one that the function receives, whatever their order. */
  readonly merge?: ((values: Untyped[]) => unknown) | undefined;
}

export interface LeaseOptions {
  /** How long the lease outlives a holder that has crashed, in integer seconds. Default: 10. */
  readonly ttlSeconds?: number;
  /** How long to wait while another holds the lease, from 0 to Infinity. Default: twice the TTL. */
  readonly waitMs?: number;
  /** Tells others who holds the lease. Default: the host name and the process ID. */
  readonly holder?: string;
  /** Called once, if the lease is lost before its release. */
  readonly onLost?: (error: DynamoError) => void;
  /** Aborts the acquisition, which first withdraws its claim. It has no effect on a lease that has been acquired. */
  readonly signal?: AbortSignal;
}

type RetryOption = (typeof RETRY)[number];

/**
 * The defaults of a document's calls. A put, or an update that creates the document, sets its expiry and maximum age.
 * Any other update leaves them, unless it has a TTL: that extends the expiry, up to the maximum age.
 */
export interface DocumentOptions extends Omit<
  UpdateOptions,
  "contentType" | "modified" | "ttlFromNow" | "atomic" | "merge" | "consistent"
> {
  /** An update rejects with key_not_found instead of creating the document, and a put is refused. */
  readonly ifExists?: boolean | undefined;
}

export interface ApplyOptions extends DocumentOptions, Pick<WriteOptions, RetryOption> {}

export type PutDocumentOptions = Omit<ApplyOptions, "ifExists">;

export interface Omissions {
  /**
   * How many keys or items may have been left out because no owner has an intact copy. They are not deleted. Their names are
   * unknown, so they may lie outside the request, and several pages can count the same one. Absent if 0.
   */
  readonly unreadable?: number;
}

/** One page of a scan. */
export interface Page<T> extends Omissions {
  readonly items: readonly T[];
  /** The cursor for the next page, or undefined after the last one. Earlier pages may be short or empty. */
  readonly next: string | undefined;
  /** From `scan`: about how many bytes of expired documents, which are still on disk, the page has passed over. Absent if 0. */
  readonly expiredBytes?: number;
  /** How many keys `writtenBefore` has left out only because they may have been renewed. Absent if 0. */
  readonly renewable?: number;
}

export interface BucketKey {
  readonly bucket: Name;
  readonly key: Name;
  /** The sort key of an item. Undefined for a plain key. */
  readonly sort?: Name | undefined;
}

/** Throws DynamoError invalid_argument for an item without a sort key, which would name the plain key. */
export function toBucketKey(bucket: Name, key: Key): BucketKey {
  if (typeof key !== "object" || key === null || !("key" in key)) return { bucket, key };
  if (key.sort === undefined)
    throw new DynamoError("the sort key is undefined; to name the key itself, pass it without an object", {
      code: "invalid_argument",
    });
  return { bucket, key: key.key, sort: key.sort };
}

/** The key of a name whose sort key may be absent, such as that of an entry. */
export function keyOf({ key, sort }: Omit<BucketKey, "bucket">): Key {
  return sort === undefined ? key : { key, sort };
}

/** Sort keys are compared as unsigned bytes. The bounds apply together. `timeoutMs` applies to each page. */
interface Bounds extends Omit<CallOptions, "requestId"> {
  /** The inclusive lower bound. */
  readonly from?: Name | undefined;
  /** The exclusive upper bound. */
  readonly to?: Name | undefined;
  readonly prefix?: Name | undefined;
  /** The number of owners that must respond. With 1, items may be missed. */
  readonly r?: number;
}

export interface RangeOptions extends Bounds {
  /** Descending order. `from` and `to` keep their meaning. */
  readonly reverse?: boolean;
  /** Starts after this sort key, in the direction of reading. */
  readonly after?: Name | undefined;
  /** The maximum number of items. Default: no limit. */
  readonly limit?: number;
}

/** `limit` is 1 to 1,000, and defaults to 100. */
export type WatchRangeOptions = RangeOptions & Pick<WatchOptions, "onError">;

/** A bound may be omitted, but not undefined. */
export interface DeleteRangeOptions extends Bounds, Pick<WriteOptions, "w" | "pw"> {
  readonly from?: Name;
  readonly to?: Name;
  readonly prefix?: Name;
  /** Deletes every item. Required if there is no bound. */
  readonly all?: boolean;
}

export interface KeysOptions extends Omit<CallOptions, "requestId"> {
  /** Returns only keys with this prefix. */
  readonly prefix?: Name;
  /** Also returns the keys that have items, but no value of their own. */
  readonly includeItems?: boolean;
  /** The number of replicas that must respond for each key. With 1, keys may be missed. */
  readonly r?: number;
  /** Called after each page with the fraction of the bucket listed so far, from 0 to 1. */
  readonly onProgress?: (progress: number) => void;
}

export type EntriesOptions = Omit<KeysOptions, "prefix" | "includeItems" | "onProgress">;

export interface ScanOptions extends CallOptions {
  /** Default: all buckets. */
  readonly bucket?: Name;
  /** Returns only the keys with this prefix, and their items. */
  readonly prefix?: Name | undefined;
  /** Returns only the keys and items whose last write is known to be before this cluster time. */
  readonly writtenBefore?: Date | undefined;
  /** The `next` cursor of the previous page. */
  readonly after?: string | undefined;
  /** The maximum number of keys per page: 1 to 1,000, or up to 10,000 without values. */
  readonly limit?: number;
  readonly r?: number;
  /** Scans only one segment of the store, so that several scans can run in parallel. */
  readonly shard?: { readonly segment: number; readonly segments: number };
}

export interface ChangesOptions extends Omit<WatchOptions, "r" | "pr"> {
  /** The `next` of the last page that was applied. Without it, the feed begins with every existing key. */
  readonly after?: string | undefined;
  /** Instead of `after`: omits the existing keys. */
  readonly start?: "now" | undefined;
  /** The maximum number of records per page: 1 to 1,000, which is the default. */
  readonly limit?: number;
  /** With false, a record has only its name and `exists`. Default: true. */
  readonly values?: boolean;
}

const CALL = ["timeoutMs", "signal"] as const;
const READ = ["r", "pr"] as const;
const WRITE = ["w", "pw"] as const;
const RETRY = ["requestId", "attempt", "firstSentMs"] as const;
const CONDITION = ["ifMatch", "ifAbsent"] as const;
const EXPIRY = ["ttlSeconds", "maxAgeSeconds", "expires", "renewableUntil"] as const;
const VALUE = ["contentType", ...EXPIRY, "modified", "ttlFromNow"] as const;

/** The options that each kind of call uses. */
const OPTIONS = {
  DynamoClient: [
    "endpoints",
    "ca",
    "user",
    "password",
    "timeoutMs",
    "retries",
    "maxConcurrency",
    "queueTimeoutMs",
    "headers",
    "routing",
    "stream",
  ],
  get: [...CALL, ...READ, "consistent", "requestId"],
  watch: [...CALL, ...READ, "onError"],
  put: [...CALL, ...READ, ...WRITE, ...VALUE, ...CONDITION, "ifNew", ...RETRY],
  delete: [...CALL, ...READ, ...WRITE, "ifMatch", ...RETRY],
  renew: [...CALL, ...READ, ...WRITE, "ttlSeconds", ...RETRY],
  update: [...CALL, ...READ, ...WRITE, ...VALUE, "consistent", "atomic", "merge"],
  lease: ["ttlSeconds", "waitMs", "holder", "onLost", "signal"],
  document: [...CALL, ...READ, ...WRITE, ...EXPIRY, "ifExists"],
  "document.get": [...CALL, ...READ, "requestId"],
  "document.put": [...CALL, ...READ, ...WRITE, ...EXPIRY, ...RETRY],
  "document.apply": [...CALL, ...READ, ...WRITE, ...EXPIRY, "ifExists", ...RETRY],
  "document.delete": [...CALL, ...READ, ...WRITE, ...RETRY],
  batch: [...CALL, ...READ, ...WRITE, ...RETRY],
  keys: [...CALL, "r", "prefix", "includeItems", "onProgress"],
  entries: [...CALL, "r"],
  range: [...CALL, "r", "from", "to", "prefix", "reverse", "after", "limit"],
  watchRange: [...CALL, "r", "from", "to", "prefix", "reverse", "after", "limit", "onError"],
  deleteRange: [...CALL, "r", ...WRITE, "from", "to", "prefix", "all"],
  scan: [...CALL, "r", "requestId", "bucket", "prefix", "writtenBefore", "after", "limit", "shard"],
  changes: [...CALL, "after", "start", "limit", "values", "onError"],
} satisfies Record<string, readonly string[]>;

type CallKind = keyof typeof OPTIONS;

const FOR_VALUES_ONLY: readonly string[] = [...CONDITION, "context", "consistent", "atomic"];

/**
 * Throws DynamoError invalid_argument for an option that the call would ignore. Plain JavaScript would not
 * catch the mistake: with `ttl` instead of `ttlSeconds`, a session would never expire.
 */
export function assertOptions(call: CallKind, options: object): void {
  const valid: readonly string[] = OPTIONS[call];
  const invalid = (problem: string): DynamoError =>
    new DynamoError(`${call} ${problem}; valid options: ${valid.join(", ")}`, { code: "invalid_argument" });
  if (typeof options !== "object" || options === null) throw invalid("takes its options as an object");
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || valid.includes(name)) continue;
    if (!call.startsWith("document") || !FOR_VALUES_ONLY.includes(name))
      throw invalid(`has no option ${JSON.stringify(name)}`);
    throw new DynamoError(
      `a document does not accept ${name}, because concurrent updates merge: omit it, or keep the value in a ` +
        "bucket whose name does not end in .doc",
      { code: "wrong_bucket_kind" },
    );
  }
  // These limit what a call destroys. An undefined one is a mistake, and must not lift the limit.
  assertDefined(call, options, call === "deleteRange" ? ["from", "to", "prefix"] : CONDITION);
  for (const name of [
    "ifAbsent",
    "ifNew",
    "ttlFromNow",
    "consistent",
    "atomic",
    "includeItems",
    "values",
    "stream",
  ]) {
    const { [name]: flag = false } = options as Record<string, unknown>;
    if (typeof flag !== "boolean") throw invalid(`needs true or false for ${name}`);
  }
  for (const name of ["merge", "onLost", "onError", "onProgress"]) {
    const { [name]: callback } = options as Record<string, unknown>;
    if (callback !== undefined && typeof callback !== "function")
      throw invalid(`needs a function for ${name}`);
  }
  const { ifMatch = "*" } = options as Condition;
  if (ifMatch === "")
    throw new DynamoError(
      "ifMatch needs the etag of an entry, and got an empty one; does a proxy remove the ETag header?",
      {
        code: "invalid_argument",
      },
    );
  if (typeof ifMatch !== "string") throw invalid("needs the etag of an entry for ifMatch");
  // Under a new request ID, the retry would be applied again. The puts of a batch can have their own IDs.
  const { attempt = 1, requestId } = options as WriteOptions;
  if (attempt > 1 && !requestId && call !== "batch")
    throw invalid("needs the requestId of the first attempt");
}

export function hasCondition({ ifMatch, ifAbsent }: Condition): boolean {
  return ifMatch !== undefined || ifAbsent === true;
}

/** Throws DynamoError invalid_argument if one of these fields is present, but undefined or null. */
export function assertDefined(call: string, fields: object, names: readonly string[]): void {
  for (const [name, value] of Object.entries(fields))
    if ((value === undefined || value === null) && names.includes(name))
      throw new DynamoError(`${call} got ${String(value)} for ${name}; pass a value, or omit it`, {
        code: "invalid_argument",
      });
}

/** Returns `options`, with undefined ones taken from `defaults` if they apply to this kind of call. */
export function withDefaults<T extends object>(
  call: CallKind,
  defaults: UpdateOptions,
  options = {} as T,
): T {
  assertOptions(call, options);
  const valid: readonly string[] = OPTIONS[call];
  const entries = [...Object.entries(defaults), ...Object.entries(options)];
  return Object.fromEntries(
    entries.filter(([name, value]) => value !== undefined && valid.includes(name)),
  ) as T;
}
