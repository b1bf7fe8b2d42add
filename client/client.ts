import { randomInt, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import {
  CONTEXT_HEADER,
  EMPTY_CONTEXT_TOKEN,
  EXPIRES_HEADER,
  REQUEST_ID_HEADER,
  type RoutingTable,
} from "../common/api/http.ts";
import {
  buildBatchCall,
  type BatchOperation,
  type BatchOptions,
  type BatchResult,
  parseBatchResults,
} from "./batch.ts";
import { findBinding } from "./binding.ts";
import {
  DocumentHandle,
  type DocumentOperation,
  type DocumentSnapshot,
  type Path,
  type Untyped,
} from "./document.ts";
import {
  assertNotDocument,
  contextOf,
  parseDate,
  Entry,
  type EntryFields,
  latestExpiry,
  withKeyInErrors,
  Sibling,
} from "./entry.ts";
import { DynamoError } from "./errors.ts";
import {
  type RequestMeta,
  getHeader,
  HttpConnections,
  type HttpResponse,
  isObject,
  keyPath,
  nameBytes,
  namePath,
  parseJson,
  buildQuery,
} from "./http.ts";
import {
  type ApplyOptions,
  assertOptions,
  type CallOptions,
  type Condition,
  type DeleteOptions,
  type DeleteRangeOptions,
  type DocumentOptions,
  type GetOptions,
  hasCondition,
  type Key,
  type KeysOptions,
  type Name,
  type BucketKey,
  type Page,
  type PutOptions,
  type RangeOptions,
  type RenewOptions,
  type ScanOptions,
  toBucketKey,
  type UpdateOptions,
  type WatchOptions,
  type WatchRangeOptions,
  withDefaults,
} from "./options.ts";
import { Ranges, type SendRange, type WatchedRange, type WatchRange } from "./ranges.ts";
import { parseReadResponse, Scanner } from "./responses.ts";
import {
  backoffMs,
  type Call,
  CallQueue,
  type CallResult,
  defaultRetryLimits,
  MIN_ATTEMPT_MS,
  pause,
  RetryBudget,
  RetryingCaller,
  type RetryingCallerDeps,
} from "./retry.ts";
import { EndpointPool, RoutingTableCache } from "./routing.ts";
import { encodeValue, keptContentType, type Value } from "./value.ts";
import { type Watch, Watcher } from "./watch.ts";

/**
 * The DynamoKV client (Dynamo §4.4, §4.5): get, put, delete, renew and update over HTTP. This is the entry
 * point of the `dynamokv` package, so it re-exports everything that an application needs.
 *
 * - A put by name overwrites. Entries carry the causal context, so the put of an entry spares concurrent writes.
 * - Documents merge by themselves. For other values, the application supplies the function that merges siblings.
 * - A write can have a condition instead, which is checked by a majority of the key's owners.
 * - Retries within a deadline mask failures of individual nodes. A retried put keeps its request ID, so it is
 *   stored only once.
 *
 *     const client = new DynamoClient({ endpoints: ["http://127.0.0.1:8081"] });
 *     await client.document("carts.doc", "alice").increment("books");
 */

export { DynamoError, Entry };
export type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  DeleteRangeOptions,
  DocumentHandle,
  DocumentOperation,
  DocumentOptions,
  DocumentSnapshot,
  Items,
  Key,
  KeysOptions,
  BucketKey,
  Page,
  Path,
  RangeOptions,
  RoutingTable,
  ScanOptions,
  Sibling,
  Value,
  Watch,
  WatchedRange,
  WatchOptions,
  WatchRangeOptions,
};

export interface DynamoClientOptions {
  /**
   * The client ports of one or more nodes, such as "http://127.0.0.1:8081", or a proxy in front of them. A
   * proxy's URL may include a path: "https://shop.example/kv".
   */
  readonly endpoints: readonly string[];
  /**
   * A private CA certificate in PEM format, used instead of the public CAs to verify https endpoints. A function
   * is called before each attempt, to allow rotation.
   */
  readonly ca?: string | (() => string) | undefined;
  /**
   * Credentials sent with each request. A password function is called before each attempt, to allow rotation.
   * If a node rejects a changed password, the request is repeated with the previous one.
   */
  readonly user?: string | undefined;
  readonly password?: string | (() => string) | undefined;
  /** Timeout for a call including its retries, counted from when it leaves the queue. Default: 5,000. */
  readonly timeoutMs?: number;
  /** Maximum number of attempts after the first. Default: 4. */
  readonly retries?: number;
  /** Maximum number of requests in flight; the rest are queued in order. Default: 64. */
  readonly maxConcurrency?: number;
  /** How long a request may stay queued before it fails with client_busy. Default: 30,000. */
  readonly queueTimeoutMs?: number;
  /** Extra headers, for example for a proxy or for tracing. A function is called before each attempt. */
  readonly headers?: RequestHeaders | (() => RequestHeaders);
  /**
   * Merges siblings into the single value that `entry.json()` returns after a get. It must not depend on
   * their order or lose data. `update` does not use it.
   */
  readonly resolve?: Resolve;
  /**
   * Sends requests directly to the key's owners. The nodes' advertised addresses must be reachable from the
   * client, which is true inside the cluster's network but rarely through a port-forward or an ingress.
   * Default: false. Ignored for endpoints with a path, where the proxy chooses the node.
   */
  readonly routing?: boolean;
}

export type RequestHeaders = Readonly<Record<string, string>>;

export type Resolve = (siblings: readonly Sibling[]) => Value;

/**
 * Computes the new value from the current siblings: none for a new key, usually one, several after concurrent
 * writes.
 */
export type Merge = (
  siblings: readonly Sibling[],
  entry: Entry,
) => Value | typeof NO_CHANGE | Promise<Value | typeof NO_CHANGE>;

/**
 * Returned by a merge function to write nothing. Undefined is an error, because it usually is a forgotten
 * `return`.
 */
export const NO_CHANGE = Symbol("NO_CHANGE");

/** A key and its causal context: either an Entry, or a context that the application stored elsewhere. */
export interface Target extends BucketKey {
  readonly context: string;
}

export class DynamoClient {
  readonly #options: DynamoClientOptions;
  readonly #connections: HttpConnections;
  readonly #caller: RetryingCaller;
  /** Watches bypass the queue and have their own connections and retry budget, to take nothing from other calls. */
  readonly #watchConnections: HttpConnections;
  readonly #watcher: Watcher;
  readonly #queue: CallQueue;
  readonly #budget = new RetryBudget(defaultRetryLimits);
  readonly #routes: RoutingTableCache | undefined;
  readonly #scanner = new Scanner((path, query, options) => this.#read(path, query, options));

  /**
   * Creates a client from a service binding or the environment (see binding.ts). `options` take precedence.
   */
  static fromBinding(options: Partial<DynamoClientOptions> = {}, name?: string): DynamoClient {
    return new DynamoClient({ ...findBinding(name), ...options });
  }

  /** Throws DynamoError invalid_argument for an invalid option. Connections are opened on first use. */
  constructor(options: DynamoClientOptions) {
    assertOptions("DynamoClient", options);
    const {
      endpoints,
      maxConcurrency = DEFAULT_MAX_CONCURRENCY,
      queueTimeoutMs = DEFAULT_QUEUE_TIMEOUT_MS,
    } = options;
    const pool = new EndpointPool(endpoints, randomInt(1 << 20));
    const limits = { ...defaultRetryLimits, retries: options.retries ?? defaultRetryLimits.retries };
    this.#options = options;
    this.#queue = new CallQueue({ maxConcurrency, queueTimeoutMs });
    this.#connections = new HttpConnections(maxConcurrency, options);
    this.#watchConnections = new HttpConnections(Number.MAX_SAFE_INTEGER, options);
    const deps = {
      pool,
      getHeaders: createHeaderSource(options),
      onEndpointDown: () => this.#routes?.invalidate(performance.now()),
    };
    this.#caller = new RetryingCaller(
      { ...deps, budget: this.#budget, connections: this.#connections },
      limits,
    );
    const watchDeps = { ...deps, budget: new RetryBudget(limits), connections: this.#watchConnections };
    const watchCaller = new RetryingCaller(watchDeps, limits);
    this.#watcher = new Watcher((call) => watchCaller.call(call));
    const urls = pool.configured.map((endpoint) => new URL(endpoint));
    const routing = options.routing === true && urls.every(({ pathname }) => pathname === "/");
    this.#routes = routing ? new RoutingTableCache(() => this.ring(), urls[0]!.protocol) : undefined;
  }

  /** Reads a key. A missing key is not an error: the result is an Entry without siblings. */
  async get(bucket: Name, key: Key, options: GetOptions = {}): Promise<Entry> {
    assertOptions("get", options);
    const name = toBucketKey(bucket, key);
    const call = this.#getCall(name, options);
    return this.#toEntry(name, { ...(await this.#send(call)), requestId: call.requestId });
  }

  /**
   * Yields the current entry, and then the latest one after each change, including a delete or an expiry.
   * Intermediate states may be skipped. It ends when `options.signal` is aborted, its `return` is called, or
   * the client is closed.
   *
   * The first read fails like `get`. After that, the watch retries on any node for as long as an error is
   * retriable.
   */
  watch(bucket: Name, key: Key, options: WatchOptions = {}): Watch<Entry> {
    assertOptions("watch", options);
    return this.#watch(toBucketKey(bucket, key), (entry) => entry, options);
  }

  /**
   * Given a bucket and key, overwrites the current values. Given an entry, replaces the values that it was read
   * with, and keeps those written concurrently as siblings. Returns the entry as written, which can be passed to
   * another put unless it is a document.
   *
   * With `ifMatch` or `ifAbsent`, the context is not used: the put replaces all values or none.
   */
  put(target: Target, value: Value, options?: PutOptions): Promise<Entry>;
  put(bucket: Name, key: Key, value: Value, options?: PutOptions): Promise<Entry>;
  async put(first: Target | Name, ...rest: unknown[]): Promise<Entry> {
    const isByName = isName(first);
    const { bucket, key, sort } = isByName ? toBucketKey(first, rest.shift() as Key) : first;
    const [value, options = {}] = rest as [Value, PutOptions?];
    assertOptions("put", options);
    const { bytes, contentType } = encodeValue(value, options.contentType);
    const context = isByName || hasCondition(options) ? undefined : contextOf(first);
    const call = this.#write(
      { method: "PUT", bucket, key, sort, context, contentType, body: bytes },
      options,
    );
    const { response } = await this.#send(call);
    const expires = parseDate(getHeader(response, EXPIRES_HEADER));
    return new Entry({
      bucket,
      key,
      sort,
      context: contextAfterWrite(response, options),
      etag: getHeader(response, "etag"),
      siblings: [new Sibling({ bytes, contentType, modified: new Date(), expires })],
    });
  }

  /**
   * Extends the TTL of a value, such as a session in use, up to the `maxAgeSeconds` of its put. Returns the
   * new expiry time, or undefined if the value never expires. Rejects with DynamoError key_not_found if it
   * has expired or was deleted, and with not_renewable if it has no maximum age or has reached it.
   */
  async renew(bucket: Name, key: Key, options: RenewOptions = {}): Promise<Date | undefined> {
    assertOptions("renew", options);
    const { r, w, pr, pw, ttlSeconds: ttl_s } = options;
    const query = buildQuery({ r, w, pr, pw, ttl_s });
    const call = this.#keyCall(
      { method: "PATCH", ...toBucketKey(bucket, key), query, expected: [204] },
      options,
    );
    const { response } = await this.#send(call);
    return parseDate(getHeader(response, EXPIRES_HEADER));
  }

  /**
   * A put with the context of a missing key. It is cheaper than a put by name, because it does not read first, but
   * any existing value becomes a sibling. Use it for keys that are known to be new.
   */
  putBlind(bucket: Name, key: Key, value: Value, options: PutOptions = {}): Promise<Entry> {
    return this.put({ ...toBucketKey(bucket, key), context: EMPTY_CONTEXT_TOKEN }, value, options);
  }

  /**
   * Given an entry, deletes the values that it was read with. Given a bucket and key, deletes the current
   * values. Deleting a missing key is not an error. With `ifMatch`, deletes all values or none.
   */
  delete(target: Target, options?: DeleteOptions): Promise<Entry>;
  delete(bucket: Name, key: Key, options?: DeleteOptions): Promise<Entry>;
  async delete(first: Target | Name, second?: Key | DeleteOptions, third?: DeleteOptions): Promise<Entry> {
    const isByName = isName(first);
    const { bucket, key, sort } = isByName ? toBucketKey(first, second as Key) : first;
    const options = (isByName ? third : (second as DeleteOptions | undefined)) ?? {};
    assertOptions("delete", options);
    const context = isByName || hasCondition(options) ? undefined : contextOf(first);
    const call = this.#write({ method: "DELETE", bucket, key, sort, context }, options);
    const { response } = await this.#send(call);
    return new Entry({
      bucket,
      key,
      sort,
      siblings: [],
      context: contextAfterWrite(response, options),
      etag: getHeader(response, "etag"),
    });
  }

  /**
   * Read-modify-write: reads a key, calls `merge` with all siblings, and writes the result with the read's
   * context, so that it replaces exactly what `merge` saw. The value keeps its expiry, maximum age and content
   * type, unless `options` has new ones.
   *
   * A concurrent write does not cause a failure; it becomes a sibling for the next read. If the key has too
   * many siblings, the client reads, merges and writes again, so `merge` may run more than once and must have no
   * side effects. A bucket of documents rejects with wrong_bucket_kind: use `document` there.
   *
   * With `atomic`, a concurrent conditional write makes the update start over instead, so that `merge` has seen
   * the value that it replaces. It rejects with precondition_failed if it loses that race every time.
   */
  async update(bucket: Name, key: Key, merge: Merge, options: UpdateOptions = {}): Promise<Entry> {
    assertOptions("update", options);
    assertNotDocument(bucket);
    const { atomic = false } = options;
    // A condition would catch a stale read, but not if `merge` decides on it to write nothing.
    const getOptions = withDefaults<GetOptions>("get", options, atomic ? { consistent: true } : {});
    for (let merges = 1; ; merges++) {
      const entry = await this.get(bucket, key, getOptions);
      const value = await withKeyInErrors(entry, () => merge(entry.siblings, entry));
      if (value === NO_CHANGE) return entry;
      if (value === undefined) throw new DynamoError(NO_RETURN_MESSAGE, { code: "invalid_argument" });
      const contentType = options.contentType ?? keptContentType(entry.siblings, value);
      const putOptions = {
        ...withDefaults<PutOptions>("put", options),
        ...keptExpiry(entry.siblings, options),
        ...(contentType === undefined ? {} : { contentType }),
        ...(atomic && { ifMatch: entry.etag }),
      };
      try {
        return await this.put(entry, value, putOptions);
      } catch (error) {
        if (merges === (atomic ? MAX_ATOMIC_MERGES : MAX_MERGES) || !needsNewRead(error, atomic)) throw error;
        await pause(backoffMs(merges, defaultRetryLimits, Math.random), options.signal);
      }
    }
  }

  /**
   * Returns a handle to the document at a key, with `options` as the defaults for every call. The bucket's name
   * must end in ".doc". `T` is the document's shape.
   */
  document<T = Untyped>(bucket: Name, key: Key, options: DocumentOptions = {}): DocumentHandle<T> {
    assertOptions("document", options);
    const name = toBucketKey(bucket, key);
    const post = async (operations: Value, callOptions: ApplyOptions) => {
      const { bytes: body, contentType } = encodeValue(operations, undefined);
      const write = { method: "POST", ...name, context: undefined, contentType, body } as const;
      const call = { ...this.#write(write, callOptions), expected: [200, 204] };
      const { requestId } = call;
      const result = await this.#send(call);
      const isEmpty = result.response.status === 204;
      const entry = isEmpty
        ? new Entry({ ...name, siblings: [], context: "" })
        : this.#toEntry(name, { ...result, requestId });
      return { entry, requestId };
    };
    return new DocumentHandle(
      {
        get: (callOptions) => this.get(bucket, key, callOptions),
        watch: (parse, callOptions) => this.#watch(name, parse, callOptions),
        put: (value, callOptions) => this.put(bucket, key, value, callOptions),
        delete: (callOptions) => this.delete(bucket, key, callOptions),
        post,
      },
      options,
    );
  }

  /**
   * Sends up to 100 operations in one request and returns their results in order. A batch is not a
   * transaction: some operations may fail while others succeed. Each key may appear only once.
   *
   * Operations that a node has rejected for overload or for their stamp are retried in a new batch. That needs a
   * new request ID, so a caller that passes its own must retry them itself.
   */
  async batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<BatchResult[]> {
    assertOptions("batch", options);
    const send = async (batch: readonly BatchOperation[], timeoutMs: number): Promise<BatchResult[]> => {
      const call = buildBatchCall(batch, options, timeoutMs);
      return parseBatchResults(await this.#send(call), batch, call.requestId);
    };
    const deadlineMs = performance.now() + this.#timeoutMs(options);
    const results = await send(operations, this.#timeoutMs(options));
    const retries =
      options.requestId === undefined ? (this.#options.retries ?? defaultRetryLimits.retries) : 0;
    for (let retry = 0; retry < retries; retry++) {
      const rejected = results.flatMap(({ error }, i) =>
        (error?.status === 429 || error?.code === "stamp_refused") && !error.maybeApplied ? [i] : [],
      );
      if (rejected.length === 0 || !this.#budget.take()) break;
      const waitMs = backoffMs(retry, defaultRetryLimits, Math.random);
      await pause(Math.min(waitMs, deadlineMs - performance.now()), options.signal);
      const remainingMs = deadlineMs - performance.now();
      if (remainingMs < MIN_ATTEMPT_MS) break;
      const retried = await send(
        rejected.map((i) => operations[i]!),
        remainingMs,
      ).catch(
        // Rejecting would hide the results of the other operations.
        (error: DynamoError) => rejected.map(() => ({ entry: undefined, expires: undefined, error })),
      );
      for (const [n, i] of rejected.entries()) results[i] = retried[n]!;
    }
    return results;
  }

  /**
   * Returns a view of this client that is bound to one bucket, with `options` as the defaults for every call.
   */
  bucket(name: Name, options: UpdateOptions = {}): Bucket {
    assertOptions("update", options);
    return new Bucket(this, name, options);
  }

  /**
   * Returns a view of this client that is bound to the items of one key, with `options` as the defaults for
   * every call. The items are independent of the key's own value.
   */
  items(bucket: Name, key: Name, options: UpdateOptions = {}): Items {
    assertOptions("update", options);
    const collection = { bucket, key };
    const path = `/v1/items/${namePath(collection)}`;
    const send: SendRange = async (method, query, callOptions) => {
      const writes = method === "DELETE";
      const call = this.#keyCall({ method, ...collection, query, expected: [200] }, callOptions);
      return { ...(await this.#send({ ...call, path, writes })), requestId: call.requestId, writes };
    };
    const watch: WatchRange = (query, parse, watchOptions) => {
      const fields = { method: "GET", ...collection, query, expected: [200] } as const;
      return this.#watcher.watch(
        () => ({ ...this.#keyCall(fields, watchOptions), path }),
        parse,
        watchOptions,
      );
    };
    const ranges = new Ranges(collection, send, watch, (fields) => this.#resolvedEntry(fields));
    return new Items(this, collection, ranges, options);
  }

  /**
   * Iterates over the live keys of a bucket, each exactly once and in no particular order. A full iteration
   * reads every key in the store from R replicas, regardless of bucket and prefix.
   */
  keys(bucket: Name, options: KeysOptions = {}): AsyncGenerator<Name, void, undefined> {
    return this.#scanner.keys(bucket, options);
  }

  /**
   * Returns one page of keys and items with their values. Omit `after` for the first page, then pass the previous
   * page's `next` until it is undefined. A key that exists throughout the scan is returned exactly once.
   */
  scan(options: ScanOptions = {}): Promise<Page<Entry>> {
    return this.#scanner.records(options);
  }

  /** Like `scan`, but cheaper because it omits the values. */
  scanKeys(options: ScanOptions = {}): Promise<Page<BucketKey>> {
    return this.#scanner.bucketKeys(options);
  }

  /** Fetches the routing table: the owners of each partition and their addresses. */
  async ring(options: CallOptions = {}): Promise<RoutingTable> {
    const { response, endpoint, requestId } = await this.#read("/v1/ring", "", options);
    const table = parseJson(response.body);
    if (isObject(table) && Array.isArray(table["owners"]) && Array.isArray(table["members"])) {
      return table as unknown as RoutingTable;
    }
    throw new DynamoError(`${endpoint} did not return a routing table`, {
      code: "invalid_response",
      requestId,
      endpoint,
    });
  }

  /** Fetches the cluster time, by which values expire. It does not depend on this machine's clock. */
  async time(options: CallOptions = {}): Promise<Date> {
    const { response, endpoint, requestId } = await this.#read("/v1/time", "", options);
    const body = parseJson(response.body);
    const time = isObject(body) ? parseDate(body["time"]) : undefined;
    if (time !== undefined) return time;
    throw new DynamoError(`${endpoint} did not return a time`, {
      code: "invalid_response",
      requestId,
      endpoint,
    });
  }

  /** Closes all connections and ends all watches. In-flight and later calls fail with the code aborted. */
  close(): void {
    this.#connections.close();
    this.#watchConnections.close();
    this.#watcher.close();
  }

  /**
   * A queue slot is held per request rather than per update; otherwise merge functions that call the client
   * could deadlock.
   */
  #send(call: Call): Promise<CallResult> {
    // Many calls can share one signal, and Node.js warns about a leak above ten listeners.
    if (call.signal !== undefined) setMaxListeners(0, call.signal);
    return this.#queue.run(() => this.#caller.call(call), call);
  }

  #watch<T>(name: BucketKey, parse: (entry: Entry) => T, options: WatchOptions): Watch<T> {
    const createCall = (): Call => this.#getCall(name, options);
    return this.#watcher.watch(createCall, (result) => parse(this.#toEntry(name, result)), options);
  }

  #getCall(name: BucketKey, options: GetOptions): Call {
    const query = buildQuery({
      r: options.r,
      pr: options.pr,
      consistent: options.consistent ? "true" : undefined,
    });
    return this.#keyCall({ method: "GET", ...name, query, expected: [200, 300, 404] }, options);
  }

  #toEntry(name: BucketKey, { response, endpoint, requestId }: CallResult & Pick<Call, "requestId">): Entry {
    const result = parseReadResponse(response, { endpoint, requestId, writes: false });
    return this.#resolvedEntry({ ...name, ...result, etag: getHeader(response, "etag") });
  }

  #resolvedEntry(fields: EntryFields): Entry {
    const { resolve } = this.#options;
    if (fields.siblings.length < 2 || resolve === undefined) return new Entry(fields);
    return new Entry({ ...fields, resolved: resolveSiblings(resolve, fields.siblings) });
  }

  /** Sends a GET that is not for a single key. */
  async #read(path: string, query: string, options: CallOptions): Promise<CallResult & RequestMeta> {
    const call = this.#call({ method: "GET", path, query, expected: [200], preferred: [] }, options);
    return { ...(await this.#send(call)), requestId: call.requestId, writes: false };
  }

  #write(
    { method, bucket, key, sort, context, contentType, body }: Write,
    options: PutOptions & ApplyOptions,
  ): Call {
    const query = buildQuery({
      r: options.r,
      pr: options.pr,
      w: options.w,
      pw: options.pw,
      ttl_s: options.ttlSeconds,
      max_age_s: options.maxAgeSeconds,
      expires_ms: options.expires?.getTime(),
      renewable_until_ms: options.renewableUntil?.getTime(),
      modified_ms: options.modified?.getTime(),
      if_exists: options.ifExists?.toString(),
      if_new: options.ifNew?.toString(),
    });
    const headers = {
      ...(context === undefined ? {} : { [CONTEXT_HEADER]: context }),
      ...(contentType === undefined ? {} : { "Content-Type": contentType }),
      ...(options.ifMatch !== undefined && { "If-Match": options.ifMatch }),
      ...(options.ifAbsent === true && { "If-None-Match": "*" }),
    };
    const call = this.#keyCall({ method, bucket, key, sort, query, expected: [204] }, options);
    const { attempt: firstAttempt = 1, firstSentMs } = options;
    return {
      ...call,
      body,
      writes: true,
      firstAttempt,
      firstSentMs,
      isRepeat: firstAttempt > 1,
      headers: { ...call.headers, ...headers },
    };
  }

  #keyCall({ bucket, key, sort, ...fields }: KeyCall, options: CallOptions): Call {
    const names = { bucket: nameBytes(bucket, "bucket"), key: nameBytes(key, "key") };
    const preferred = this.#routes?.ownersOf(names.bucket, names.key, performance.now()) ?? [];
    return this.#call({ ...fields, path: keyPath({ ...names, sort }), preferred }, options);
  }

  #call(
    fields: Pick<Call, "method" | "path" | "query" | "expected" | "preferred">,
    options: CallOptions,
  ): Call {
    const requestId = options.requestId ?? randomUUID();
    const headers = { [REQUEST_ID_HEADER]: requestId };
    const timeoutMs = this.#timeoutMs(options);
    const { signal } = options;
    return {
      ...fields,
      headers,
      requestId,
      timeoutMs,
      signal,
      body: undefined,
      writes: false,
      firstAttempt: 1,
    };
  }

  #timeoutMs(options: CallOptions): number {
    return options.timeoutMs ?? this.#options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
  }
}

/** The methods of DynamoClient for one key or item, bound to a bucket or collection and to default options. */
abstract class View {
  readonly #bucket: Name;
  readonly #client: DynamoClient;
  readonly #options: UpdateOptions;

  constructor(client: DynamoClient, bucket: Name, options: UpdateOptions) {
    this.#client = client;
    this.#bucket = bucket;
    this.#options = options;
  }

  protected abstract resolveKey(name: Name): Key;

  get(key: Name, options?: GetOptions): Promise<Entry> {
    return this.#client.get(this.#bucket, this.resolveKey(key), withDefaults("get", this.#options, options));
  }

  watch(key: Name, options?: WatchOptions): Watch<Entry> {
    return this.#client.watch(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("watch", this.#options, options),
    );
  }

  put(target: Target | Name, value: Value, options?: PutOptions): Promise<Entry> {
    const all = withDefaults("put", this.#options, options);
    if (!isName(target)) return this.#client.put(target, value, all);
    return this.#client.put(this.#bucket, this.resolveKey(target), value, all);
  }

  putBlind(key: Name, value: Value, options?: PutOptions): Promise<Entry> {
    return this.#client.putBlind(
      this.#bucket,
      this.resolveKey(key),
      value,
      withDefaults("put", this.#options, options),
    );
  }

  renew(key: Name, options?: RenewOptions): Promise<Date | undefined> {
    return this.#client.renew(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("renew", this.#options, options),
    );
  }

  delete(target: Target | Name, options?: DeleteOptions): Promise<Entry> {
    const all = withDefaults("delete", this.#options, options);
    if (!isName(target)) return this.#client.delete(target, all);
    return this.#client.delete(this.#bucket, this.resolveKey(target), all);
  }

  document<T = Untyped>(key: Name, options?: DocumentOptions): DocumentHandle<T> {
    return this.#client.document<T>(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("document", this.#options, options),
    );
  }

  update(key: Name, merge: Merge, options?: UpdateOptions): Promise<Entry> {
    return this.#client.update(
      this.#bucket,
      this.resolveKey(key),
      merge,
      withDefaults("update", this.#options, options),
    );
  }
}

/** A DynamoClient bound to one bucket. */
class Bucket extends View {
  readonly name: Name;
  readonly #client: DynamoClient;
  readonly #options: UpdateOptions;

  constructor(client: DynamoClient, name: Name, options: UpdateOptions) {
    super(client, name, options);
    this.name = name;
    this.#client = client;
    this.#options = options;
  }

  keys(options?: KeysOptions): AsyncGenerator<Name, void, undefined> {
    return this.#client.keys(this.name, withDefaults("keys", this.#options, options));
  }

  protected resolveKey(key: Name): Key {
    return key;
  }
}

/** A DynamoClient bound to the items of one key. Its methods take a sort key in place of a key. */
class Items extends View {
  readonly #key: Name;
  readonly #ranges: Ranges;
  readonly #options: UpdateOptions;

  constructor(client: DynamoClient, { bucket, key }: BucketKey, ranges: Ranges, options: UpdateOptions) {
    super(client, bucket, options);
    this.#key = key;
    this.#ranges = ranges;
    this.#options = options;
  }

  /**
   * Iterates over the items in the order of their sort keys. An item that exists throughout is returned
   * exactly once, but the result is not a snapshot.
   */
  range(options?: RangeOptions): AsyncGenerator<Entry, void, undefined> {
    return this.#ranges.entries(withDefaults("range", this.#options, options));
  }

  /**
   * Yields the first `limit` items of a range, and then again after each change to them. It fails, retries and
   * ends like `DynamoClient.watch`.
   */
  watchRange(options?: WatchRangeOptions): Watch<WatchedRange> {
    return this.#ranges.watch(withDefaults("watchRange", this.#options, options));
  }

  /** Like `range`, but cheaper because it returns only the sort keys. */
  keys(options?: RangeOptions): AsyncGenerator<Name, void, undefined> {
    return this.#ranges.sortKeys(withDefaults("range", this.#options, options));
  }

  /**
   * Deletes the items in the range as it reads them, and returns their number, without those that a failed
   * attempt has deleted. It is not atomic: if it rejects with `maybeApplied`, some items may be gone.
   */
  async deleteRange(options: DeleteRangeOptions): Promise<number> {
    return this.#ranges.delete(withDefaults("deleteRange", this.#options, options));
  }

  protected resolveKey(sort: Name): Key {
    return { key: this.#key, sort };
  }
}

function createHeaderSource({
  user,
  password = "",
  headers = {},
}: DynamoClientOptions): RetryingCallerDeps["getHeaders"] {
  let current: string | undefined;
  let previous: string | undefined;
  return () => {
    const extra = typeof headers === "function" ? headers() : headers;
    if (user === undefined) return { headers: extra };
    const latest = typeof password === "function" ? password() : password;
    if (latest !== current) [previous, current] = [current, latest];
    const withPassword = (secret: string): RequestHeaders => ({
      Authorization: `Basic ${Buffer.from(`${user}:${secret}`).toString("base64")}`,
      ...extra,
    });
    return {
      headers: withPassword(latest),
      fallback: previous === undefined ? undefined : withPassword(previous),
    };
  };
}

type KeyCall = Pick<Call, "method" | "query" | "expected"> & BucketKey;

type Write = BucketKey &
  Partial<Pick<Call, "body">> & {
    readonly method: "PUT" | "POST" | "DELETE";
    readonly context: string | undefined;
    readonly contentType?: string;
  };

/** True for undefined too, which is then reported as an invalid name. */
function isName(target: Target | Name): target is Name {
  return typeof target !== "object" || target === null || target instanceof Uint8Array;
}

/** A conditional write that another has already replaced gets no context, and then its entry replaces nothing. */
function contextAfterWrite(response: HttpResponse, options: Condition): string {
  return getHeader(response, CONTEXT_HEADER) || (hasCondition(options) ? EMPTY_CONTEXT_TOKEN : "");
}

/** The options that give a merged value the times of its siblings, where `options` has no new ones. */
function keptExpiry(siblings: readonly Sibling[], options: UpdateOptions): PutOptions {
  if (siblings.length === 0 || options.ttlSeconds === 0) return {};
  const hasTtl = (options.ttlSeconds ?? options.expires) !== undefined;
  const hasMaxAge = (options.maxAgeSeconds ?? options.renewableUntil) !== undefined;
  const { expires, renewableUntil } = latestExpiry(siblings);
  // A value that never expires must not get the bucket's default TTL.
  if (expires === undefined) return hasTtl || hasMaxAge ? {} : { ttlSeconds: 0 };
  return { ...(hasTtl ? {} : { expires }), ...(hasMaxAge ? {} : { renewableUntil }) };
}

const NO_RETURN_MESSAGE = "the merge function returned undefined; return the new value, or NO_CHANGE";
const DEFAULT_TIMEOUT_MS = 5_000;
const DEFAULT_QUEUE_TIMEOUT_MS = 30_000;
const DEFAULT_MAX_CONCURRENCY = 64;
/** The maximum number of read-merge-write attempts in one update. */
const MAX_MERGES = 10;
/** Of the atomic updates that compete for a key, only one succeeds at a time. */
const MAX_ATOMIC_MERGES = 30;

/**
 * Whether the key has no capacity for another sibling or a condition has failed, so that merging again will help. If
 * the write may have been applied, the application must decide, because a second merge could apply the change twice.
 */
function needsNewRead(error: unknown, isAtomic: boolean): boolean {
  if (!(error instanceof DynamoError) || error.maybeApplied) return false;
  if (isAtomic) return error.code === "precondition_failed";
  return error.code === "too_many_siblings" || error.code === "record_too_large";
}

function resolveSiblings(resolve: Resolve, siblings: readonly Sibling[]): Sibling {
  const { bytes, contentType } = encodeValue(resolve(siblings), undefined);
  return new Sibling({ bytes, contentType, modified: undefined, ...latestExpiry(siblings) });
}
