import { randomInt, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import {
  BINARY_SIBLINGS_TYPE,
  CONTEXT_HEADER,
  EMPTY_CONTEXT_TOKEN,
  EXPIRES_HEADER,
  REQUEST_ID_HEADER,
  type RoutingTable,
  SIBLINGS_TYPE,
} from "../common/api/http.ts";
import {
  withRequestId,
  buildBatchCall,
  failedWithBatch,
  type BatchOperation,
  type BatchOptions,
  type BatchResult,
  parseBatchResults,
} from "./batch.ts";
import { findBinding, readRoutingVariable } from "./binding.ts";
import { type ChangedKey, type ChangePage, followChanges } from "./changes.ts";
import { Channels } from "./channel.ts";
import { DocumentHandle, type DocumentOperation, type DocumentSnapshot, type Path } from "./document.ts";
import { arePlaintext, EndpointPool, secureEndpoints } from "./endpoints.ts";
import { contextOf, nameOf, parseDate, Entry, Sibling } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { ForeignNames } from "./foreign-names.ts";
import {
  type RequestMeta,
  getHeader,
  HttpConnections,
  isObject,
  keyPath,
  nameBytes,
  namePath,
  parseJson,
  buildQuery,
  mergeHeaders,
} from "./http.ts";
import { Lease, type LeaseRequests } from "./lease.ts";
import {
  type ApplyOptions,
  assertOptions,
  type CallOptions,
  type ChangesOptions,
  type DeleteOptions,
  type DeleteRangeOptions,
  type DocumentOptions,
  type EntriesOptions,
  type GetOptions,
  hasCondition,
  type Key,
  type KeysOptions,
  type LeaseOptions,
  type Name,
  type BucketKey,
  type Page,
  type PutOptions,
  type RangeOptions,
  type RenewOptions,
  type ScanOptions,
  toBucketKey,
  type Untyped,
  type UpdateOptions,
  type WatchOptions,
  type WatchRangeOptions,
  withDefaults,
} from "./options.ts";
import { CallQueue } from "./queue.ts";
import { Ranges, type SendRange, type WatchedRange, type WatchRange } from "./ranges.ts";
import { parseReadResponse, Scanner } from "./responses.ts";
import {
  backoffMs,
  type Call,
  type CallResult,
  defaultRetryLimits,
  MIN_ATTEMPT_MS,
  pause,
  RetryBudget,
  RetryingCaller,
  type RetryingCallerDeps,
} from "./retry.ts";
import { Router } from "./router.ts";
import { type Change, NO_CHANGE, updateValue } from "./update.ts";
import { encodeValue, type Value } from "./value.ts";
import { type Watch, Watcher } from "./watch.ts";

/**
 * The DynamoKV client (Dynamo §4.4, §4.5): get, put, delete, renew and update over HTTP. This is the entry
 * point of the `dynamokv` package, so it re-exports everything that an application needs.
 *
 * - A put by name overwrites. Entries carry the causal context, so putting an entry keeps concurrent writes.
 * - Documents merge by themselves. The update of any other value is atomic.
 * - A write can have a condition instead, which is checked by a majority of the key's owners.
 * - Retries within a deadline mask failures of individual nodes. A retried put keeps its request ID, so it is
 *   stored only once.
 *
 *     const client = new DynamoClient({ endpoints: ["http://127.0.0.1:8081"] });
 *     await client.document("carts.doc", "alice").increment("books");
 */

export { DynamoError, Entry, NO_CHANGE };
export type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  Change,
  ChangedKey,
  ChangePage,
  ChangesOptions,
  DeleteRangeOptions,
  DocumentHandle,
  DocumentOperation,
  DocumentOptions,
  DocumentSnapshot,
  Items,
  Key,
  KeysOptions,
  Lease,
  LeaseOptions,
  BucketKey,
  Page,
  Path,
  RangeOptions,
  RoutingTable,
  ScanOptions,
  Sibling,
  UpdateOptions,
  Value,
  Watch,
  WatchedRange,
  WatchOptions,
  WatchRangeOptions,
};

export interface DynamoClientOptions {
  /**
   * The client ports of one or more nodes, such as "http://127.0.0.1:8081", or a proxy in front of them. A
   * proxy's URL may include a path: "https://shop.example/kv". A bare "host:port" means https if there is a `ca`, and
   * http otherwise.
   */
  readonly endpoints: readonly string[];
  /**
   * A private CA certificate in PEM format, used instead of the public CAs to verify https endpoints. A function
   * is called before each attempt, to allow rotation. With a CA, an http endpoint is refused.
   */
  readonly ca?: string | (() => string) | undefined;
  /**
   * Credentials sent with each request. A password function is called when the client is created and before each
   * attempt, to allow rotation. If a node rejects a changed password, the request is repeated with the previous one.
   */
  readonly user?: string | undefined;
  readonly password?: string | (() => string) | undefined;
  /** Timeout for a call including its retries, counted from when it leaves the queue. Default: 5,000. */
  readonly timeoutMs?: number;
  /** Maximum number of attempts after the first. Default: 4. */
  readonly retries?: number;
  /**
   * Maximum number of requests in flight; the rest are queued. Under overload, newer ones overtake older ones, unless
   * this is 1. Default: 64.
   */
  readonly maxConcurrency?: number;
  /** How long a request may stay queued before it fails with client_busy. Default: 30,000. */
  readonly queueTimeoutMs?: number;
  /** Extra headers, for example for a proxy or for tracing. A function is called before each attempt. */
  readonly headers?: RequestHeaders | (() => RequestHeaders);
  /**
   * Sends a call straight to an owner of its key, at the address that the node advertises, and falls back to
   * `endpoints`. Plain requests prefer the owner in the zone of `endpoints`, so list nearby ones. It has no effect for
   * endpoints with a path, with a `user` but no https endpoint, or with `retries: 0`. The nodes also get your `headers`.
   * Default: false, but see `fromBinding`.
   */
  readonly routing?: boolean | undefined;
  /**
   * Sends the calls for keys and items on one WebSocket per endpoint, or as plain requests where that is refused. With
   * false, they always are plain requests. Default: true.
   */
  readonly stream?: boolean | undefined;
}

export type RequestHeaders = Readonly<Record<string, string>>;

/** A key and its causal context: either an Entry, or a context that the application stored elsewhere. */
export interface Target extends BucketKey {
  readonly context: string;
}

export class DynamoClient extends ForeignNames {
  readonly #options: DynamoClientOptions;
  #getHeaders: RetryingCallerDeps["getHeaders"];
  readonly #connections: HttpConnections;
  readonly #channels: Channels | undefined;
  readonly #caller: RetryingCaller;
  /** Watches bypass the queue and have their own connections and retry budget, so they cannot starve other calls. */
  readonly #watchConnections: HttpConnections;
  readonly #watcher: Watcher;
  readonly #queue: CallQueue;
  readonly #budget = new RetryBudget(defaultRetryLimits);
  readonly #scanner = new Scanner((path, query, options) => this.#read(path, query, options));
  readonly #closed = new AbortController();
  /** Leases have a queue of their own, so that a burst of other calls cannot delay an extension. */
  #leaseClient: DynamoClient | undefined;
  readonly #acquisitions = new Set<Promise<Lease>>();

  /**
   * Creates a client from a service binding or the environment (see binding.ts). Defined `options` take precedence. If they
   * replace its endpoints with http ones, the binding's CA does not apply. The default of `routing` is DYNAMOKV_ROUTING, or
   * else the binding's key `routing`, unless `options` replace its endpoints.
   */
  static fromBinding(options: Partial<DynamoClientOptions> = {}, name?: string): DynamoClient {
    // Otherwise `ca: settings.ca` would discard the binding's CA whenever that setting is absent.
    options = Object.fromEntries(
      Object.entries(options).filter(([, value]) => (value ?? undefined) !== undefined),
    );
    const { ca, ...binding } = findBinding(name);
    const routing =
      options.routing ?? readRoutingVariable() ?? (binding.routing && options.endpoints === undefined);
    return new DynamoClient({
      ...binding,
      ca: arePlaintext(options.endpoints) ? undefined : ca,
      ...options,
      routing,
    });
  }

  /** Throws DynamoError invalid_argument for an invalid option. Connections are opened on first use. */
  constructor(options: DynamoClientOptions) {
    super();
    assertOptions("DynamoClient", options);
    const endpoints = secureEndpoints(options.endpoints, options.ca);
    const { maxConcurrency = DEFAULT_MAX_CONCURRENCY, queueTimeoutMs = DEFAULT_QUEUE_TIMEOUT_MS } = options;
    const pool = new EndpointPool(endpoints, randomInt(1 << 20), (endpoint, timeoutMs) =>
      this.#probe(endpoint, timeoutMs),
    );
    const limits = { ...defaultRetryLimits, retries: options.retries ?? defaultRetryLimits.retries };
    this.#options = options;
    this.#getHeaders = createHeaderSource(options);
    // Each lease adds a listener, and Node.js warns about a leak above ten.
    setMaxListeners(0, this.#closed.signal);
    this.#queue = new CallQueue({ maxConcurrency, queueTimeoutMs });
    this.#connections = new HttpConnections(maxConcurrency, options);
    this.#channels =
      options.stream === false
        ? undefined
        : new Channels({ connections: this.#connections, ca: options.ca, queueTimeoutMs });
    this.#watchConnections = new HttpConnections(Number.MAX_SAFE_INTEGER, options);
    const deps = { pool, getHeaders: () => this.#getHeaders() };
    const watchDeps = { ...deps, budget: new RetryBudget(limits), connections: this.#watchConnections };
    const watchCaller = new RetryingCaller(watchDeps, limits);
    this.#watcher = new Watcher((call) => watchCaller.call(call));
    // The table is fetched like a watch, so that it neither waits for other calls nor delays them.
    const load = async (): Promise<RoutingTable> => {
      const call = this.#call({ method: "GET", path: "/v1/ring", query: "", expected: [200] }, {});
      return parseJson(
        (await watchCaller.call({ ...call, isBackground: true })).response.body,
      ) as RoutingTable;
    };
    const urls = pool.configured.map((endpoint) => new URL(endpoint));
    const router =
      options.routing === true && limits.retries > 0
        ? Router.create(
            { load, connections: this.#connections, getHeaders: deps.getHeaders },
            urls,
            options.user !== undefined,
          )
        : undefined;
    this.#caller = new RetryingCaller(
      { ...deps, budget: this.#budget, connections: this.#connections, channels: this.#channels, router },
      limits,
    );
  }

  /** Reads a key. A missing key is not an error: the result is an Entry whose `value` is undefined. */
  async get<T = Untyped>(bucket: Name, key: Key, options: GetOptions = {}): Promise<Entry<T>> {
    assertOptions("get", options);
    const name = toBucketKey(bucket, key);
    const call = acceptSiblings(this.#getCall(name, options));
    return this.#toEntry(name, await this.#send(call), call);
  }

  /**
   * Yields the current entry, and then the latest one after each change, including a delete or an expiry.
   * Intermediate states may be skipped. It ends when `options.signal` is aborted, its `return` is called, or
   * the client is closed.
   *
   * The first read fails like `get`. After that, the watch retries on any node for as long as an error is
   * retriable.
   */
  watch<T = Untyped>(bucket: Name, key: Key, options: WatchOptions = {}): Watch<Entry<T>> {
    assertOptions("watch", options);
    return this.#watch(toBucketKey(bucket, key), (entry) => entry, options);
  }

  /**
   * Given a bucket and key, overwrites the current values. Of two such concurrent puts, the later one wins. Given an
   * entry, replaces the values that it was read with, and keeps those written concurrently as siblings. Returns the
   * entry as written, which can be passed to another put unless it is a document.
   *
   * With `ifMatch` or `ifAbsent`, the context is not used: the put replaces all values or none.
   */
  put(target: Target, value: Value, options?: PutOptions): Promise<Entry>;
  put(bucket: Name, key: Key, value: Value, options?: PutOptions): Promise<Entry>;
  async put(first: Target | Name, ...rest: unknown[]): Promise<Entry> {
    const isByName = isName(first);
    if (rest.length < (isByName ? 2 : 1))
      throw new DynamoError("put takes either a bucket, a key and a value, or an entry and a value", {
        code: "invalid_argument",
      });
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
      context: getHeader(response, CONTEXT_HEADER),
      etag: getHeader(response, "etag"),
      siblings: [new Sibling({ bytes, contentType, modified: new Date(), expires })],
    });
  }

  /**
   * Extends the TTL of a value, such as a session in use, up to the `maxAgeSeconds` of its put. Returns the
   * new expiry time, or undefined if the value never expires. Rejects with DynamoError key_not_found if it
   * has expired or was deleted, and with not_renewable at its maximum age, or if a value has none.
   */
  async renew(bucket: Name, key: Key, options: RenewOptions = {}): Promise<Date | undefined> {
    assertOptions("renew", options);
    const { r, w, pr, pw, ttlSeconds: ttl_s } = options;
    const query = buildQuery({ r, w, pr, pw, ttl_s });
    const call = this.#keyCall(
      { method: "PATCH", ...toBucketKey(bucket, key), query, expected: [204] },
      options,
    );
    const { response } = await this.#send({ ...call, isStampedAnew: true });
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
      context: getHeader(response, CONTEXT_HEADER),
      etag: getHeader(response, "etag"),
    });
  }

  /**
   * Read-modify-write: calls `change` with the key's value, or undefined, and stores the result. If the key has changed
   * meanwhile, it starts over, so `change` must have no side effects. It rejects with precondition_failed if it loses
   * that race every time. The value keeps its expiry, maximum age and content type, unless `options` has new ones.
   *
   * A bucket of documents rejects with wrong_bucket_kind: use `document` there.
   */
  async update<T = Untyped>(
    bucket: Name,
    key: Key,
    change: Change<T>,
    options: UpdateOptions = {},
  ): Promise<Entry<T>> {
    assertOptions("update", options);
    const get = (getOptions: GetOptions) => this.get(bucket, key, getOptions);
    return updateValue(bucket, { get, put: (...args) => this.put(...args) }, change, options);
  }

  /**
   * Acquires a lock that expires if its holder crashes, and extends it in the background until it is released or
   * lost. Rejects with DynamoError lease_held if another holder keeps it for longer than `waitMs`.
   */
  async lease(bucket: Name, key: Name, options: LeaseOptions = {}, ...excess: never[]): Promise<Lease> {
    // Other libraries take the work as a function. It would never run, and the lease would never be released.
    if ([options, ...excess].some((each) => typeof each === "function"))
      throw new DynamoError(
        "lease takes no function; await it, do the work, and call release() on the result",
        {
          code: "invalid_argument",
        },
      );
    assertOptions("lease", options);
    nameBytes(key, "key");
    if (this.#closed.signal.aborted) throw new DynamoError("the client is closed", { code: "aborted" });
    const client = (this.#leaseClient ??= new DynamoClient({
      ...this.#options,
      maxConcurrency: DEFAULT_MAX_CONCURRENCY,
      routing: false,
      stream: false,
    }));
    // During a rotation, only this client may know the previous password.
    client.#getHeaders = this.#getHeaders;
    const name = { bucket, key };
    const requests: LeaseRequests = {
      get: (call) => client.get(bucket, key, { ...call, consistent: true }),
      put: (claim, call) => client.#send(client.#write({ method: "PUT", ...name, ...claim }, call)),
      delete: (call) => client.delete(bucket, key, call),
      poll: async (etag, waitMs, call) => {
        const result = await client.#watcher.poll(client.#getCall(name, call), etag, waitMs);
        return result && client.#toEntry(name, result, result);
      },
      closed: this.#closed.signal,
    };
    const acquisition = Lease.acquire(nameOf(name), requests, options);
    this.#acquisitions.add(acquisition);
    return acquisition.finally(() => this.#acquisitions.delete(acquisition));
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
      const call = acceptSiblings({ ...this.#write(write, callOptions), expected: [200, 204] });
      const { requestId } = call;
      const result = await this.#send(call);
      const isEmpty = result.response.status === 204;
      const entry = isEmpty
        ? new Entry({ ...name, siblings: [], context: "" })
        : this.#toEntry(name, result, call);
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
   * Operations that a node has rejected for overload or for their stamp are retried in a new batch, in which they
   * keep their IDs. A caller that passes its own request ID must retry them itself.
   */
  async batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<BatchResult[]> {
    assertOptions("batch", options);
    const send = async (batch: readonly BatchOperation[], timeoutMs: number): Promise<BatchResult[]> => {
      const call = buildBatchCall(batch, options, timeoutMs);
      return parseBatchResults(await this.#send(call), batch, call.requestId);
    };
    const deadlineMs = performance.now() + this.#timeoutMs(options);
    const results = await send(operations, this.#timeoutMs(options));
    const requestIds = results.map(({ error }) => error?.requestId);
    const retries =
      options.requestId === undefined ? (this.#options.retries ?? defaultRetryLimits.retries) : 0;
    for (let retry = 0; retry < retries; retry++) {
      const rejected = results.flatMap(({ error }, i) =>
        (error?.code === "overloaded" || error?.code === "stamp_refused") && !error.maybeApplied ? [i] : [],
      );
      if (rejected.length === 0 || !this.#budget.take()) break;
      const waitMs = backoffMs(retry, defaultRetryLimits, Math.random);
      await pause(Math.min(waitMs, deadlineMs - performance.now()), options.signal);
      const remainingMs = deadlineMs - performance.now();
      if (remainingMs < MIN_ATTEMPT_MS) break;
      const batch = rejected.map((i) => withRequestId(operations[i]!, requestIds[i]!));
      // Rejecting would hide the results of the other operations.
      const retried = await send(batch, remainingMs).catch((error: DynamoError) =>
        rejected.map((i) => failedWithBatch(operations[i]!, requestIds[i]!, error)),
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
      const result = await this.#send({ ...call, path, writes, isStampedAnew: writes });
      return { ...result, requestId: call.requestId, writes };
    };
    const watch: WatchRange = (query, parse, watchOptions) => {
      const fields = { method: "GET", ...collection, query, expected: [200] } as const;
      return this.#watcher.watch(
        () => ({ ...this.#keyCall(fields, watchOptions), path }),
        parse,
        watchOptions,
      );
    };
    const ranges = new Ranges(collection, send, watch);
    return new Items(this, collection, ranges, options);
  }

  /**
   * Iterates over the live keys of a bucket, each exactly once and in no particular order. If a key may be missing
   * because it has no intact copy, the iteration throws key_lost after it has yielded all the other keys.
   */
  keys(bucket: Name, options: KeysOptions = {}): AsyncGenerator<Name, void, undefined> {
    return this.#scanner.keys(bucket, options);
  }

  /** Like `keys`, but yields the entries. */
  entries<T = Untyped>(
    bucket: Name,
    options: EntriesOptions = {},
  ): AsyncGenerator<Entry<T>, void, undefined> {
    return this.#scanner.entries(bucket, options);
  }

  /**
   * Returns one page of keys and items with their values. Omit `after` for the first page, then pass the previous
   * page's `next` until it is undefined. A key that exists throughout the scan is returned exactly once.
   */
  scan(options: ScanOptions = {}): Promise<Page<Entry>> {
    const page = this.#scanner.records(options);
    const notIterable = (): never => {
      // Nothing will await the page, and an unhandled rejection would end the process.
      page.catch(() => {});
      const message =
        "scan returns one page, with items and next; to iterate over a bucket, use entries(bucket)";
      throw new DynamoError(message, { code: "invalid_argument" });
    };
    return Object.assign(page, { [Symbol.asyncIterator]: notIterable });
  }

  /** Like `scan`, but cheaper because it omits the values. */
  scanKeys(options: ScanOptions = {}): Promise<Page<BucketKey>> {
    return this.#scanner.bucketKeys(options);
  }

  /**
   * Iterates over the pages of a bucket's change feed, including empty ones. The first comes without a wait, and
   * later ones wait up to 10 seconds for a change. It fails, retries and ends like `watch`.
   *
   * With `start: "now"`, this call sends the first request, and every change after the arrival of the first page is
   * reported. So await `next()` once before you load the data that the feed is to keep current.
   *
   * Throws DynamoError cursor_expired if changes may have been missed. Then start again without `after`, and at the
   * first page with `more: false` discard the keys that were not reported.
   */
  changes<T = Untyped>(
    bucket: Name,
    options?: ChangesOptions & { readonly values?: true },
  ): Watch<ChangePage<Entry<T>>>;
  changes(bucket: Name, options: ChangesOptions): Watch<ChangePage<ChangedKey>>;
  changes(bucket: Name, options: ChangesOptions = {}): Watch<ChangePage<ChangedKey>> {
    const createCall = (path: string, query: string): Call =>
      this.#call({ method: "GET", path, query, expected: [200] }, options);
    return followChanges(this.#watcher, createCall, bucket, options);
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

  /** Closes all connections and ends all watches and leases. In-flight and later calls fail with the code aborted. */
  close(): void {
    this.#closed.abort();
    // An aborted acquisition still has to withdraw its claim.
    void Promise.allSettled(this.#acquisitions).then(() => this.#leaseClient?.close());
    this.#connections.close();
    this.#channels?.close();
    this.#watchConnections.close();
    this.#watcher.close();
  }

  /**
   * A queue slot is held per request rather than per update; otherwise a function that calls the client
   * could deadlock.
   */
  #send(call: Call): Promise<CallResult> {
    // Many calls can share one signal, and Node.js warns about a leak above ten listeners.
    if (call.signal !== undefined) setMaxListeners(0, call.signal);
    return this.#queue.run((waitedMs) => this.#caller.call(call, waitedMs), call);
  }

  /**
   * Any response shows that the endpoint is running. Probes use the connections of watches, which have no limit, so
   * they never wait for a free one.
   */
  async #probe(endpoint: string, timeoutMs: number): Promise<boolean> {
    try {
      const { headers } = this.#getHeaders();
      const request = { method: "HEAD", path: "/v1/time", body: undefined, signal: undefined } as const;
      await this.#watchConnections.send({ ...request, endpoint, headers, timeoutMs });
      return true;
    } catch {
      return false;
    }
  }

  #watch<T>(name: BucketKey, parse: (entry: Entry) => T, options: WatchOptions): Watch<T> {
    const createCall = (): Call => this.#getCall(name, options);
    return this.#watcher.watch(createCall, (result) => parse(this.#toEntry(name, result, result)), options);
  }

  #getCall(name: BucketKey, options: GetOptions): Call {
    const query = buildQuery({
      r: options.r,
      pr: options.pr,
      consistent: options.consistent ? "true" : undefined,
    });
    return this.#keyCall({ method: "GET", ...name, query, expected: [200, 300, 404] }, options);
  }

  #toEntry(
    { bucket, key, sort }: BucketKey,
    { response, endpoint }: CallResult,
    { requestId }: Pick<Call, "requestId">,
  ): Entry {
    const { siblings, context, etag, owners } = parseReadResponse(response, {
      endpoint,
      requestId,
      writes: false,
    });
    return new Entry({ bucket, key, sort, siblings, context, etag, owners });
  }

  /** Sends a GET that is not for a single key. */
  async #read(path: string, query: string, options: CallOptions): Promise<CallResult & RequestMeta> {
    const call = this.#call({ method: "GET", path, query, expected: [200] }, options);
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
      ttl_from_now: options.ttlFromNow?.toString(),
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
    return this.#call({ ...fields, path: keyPath({ bucket, key, sort }) }, options);
  }

  #call(fields: Pick<Call, "method" | "path" | "query" | "expected">, options: CallOptions): Call {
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
abstract class View<K extends Key> extends ForeignNames {
  readonly #bucket: Name;
  readonly #client: DynamoClient;
  readonly #options: UpdateOptions;

  constructor(client: DynamoClient, bucket: Name, options: UpdateOptions) {
    super();
    this.#client = client;
    this.#bucket = bucket;
    this.#options = options;
  }

  protected abstract resolveKey(name: K | Name): Key;

  get<T = Untyped>(key: K, options?: GetOptions): Promise<Entry<T>> {
    return this.#client.get(this.#bucket, this.resolveKey(key), withDefaults("get", this.#options, options));
  }

  watch<T = Untyped>(key: K, options?: WatchOptions): Watch<Entry<T>> {
    return this.#client.watch(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("watch", this.#options, options),
    );
  }

  async put(target: Target | K, value: Value, options?: PutOptions): Promise<Entry> {
    const all = withDefaults("put", this.#options, options);
    if (isTarget(target)) return this.#client.put(this.#own(target), value, all);
    return this.#client.put(this.#bucket, this.resolveKey(target), value, all);
  }

  putBlind(key: K, value: Value, options?: PutOptions): Promise<Entry> {
    return this.#client.putBlind(
      this.#bucket,
      this.resolveKey(key),
      value,
      withDefaults("put", this.#options, options),
    );
  }

  renew(key: K, options?: RenewOptions): Promise<Date | undefined> {
    return this.#client.renew(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("renew", this.#options, options),
    );
  }

  async delete(target: Target | K, options?: DeleteOptions): Promise<Entry> {
    const all = withDefaults("delete", this.#options, options);
    if (isTarget(target)) return this.#client.delete(this.#own(target), all);
    return this.#client.delete(this.#bucket, this.resolveKey(target), all);
  }

  document<T = Untyped>(key: K, options?: DocumentOptions): DocumentHandle<T> {
    return this.#client.document<T>(
      this.#bucket,
      this.resolveKey(key),
      withDefaults("document", this.#options, options),
    );
  }

  update<T = Untyped>(key: K, change: Change<T>, options?: UpdateOptions): Promise<Entry<T>> {
    const all = withDefaults("update", this.#options, options);
    const isMaxAgeDefault = (options?.maxAgeSeconds ?? options?.renewableUntil) === undefined;
    const [client, bucket] = [this.#client, this.#bucket];
    const get = (getOptions: GetOptions) => client.get(bucket, this.resolveKey(key), getOptions);
    return updateValue(bucket, { get, put: (...args) => client.put(...args) }, change, all, isMaxAgeDefault);
  }

  /**
   * Rejects an entry from outside this view. `archive.put(entry, entry.value)` looks like a copy, but would write to
   * where the entry came from.
   */
  #own(target: Target): Target {
    const here = toBucketKey(this.#bucket, this.resolveKey(target.sort ?? target.key));
    // A bucket also contains the items of its keys.
    const compared = here.sort === undefined ? { ...target, bucket: here.bucket } : here;
    if (keyPath(compared) === keyPath(target)) return target;
    throw new DynamoError(
      `the entry ${nameOf(target)} belongs to another bucket or key; to write here, pass a name instead`,
      { code: "invalid_argument" },
    );
  }
}

/** A DynamoClient bound to one bucket. */
class Bucket extends View<Key> {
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

  entries<T = Untyped>(options?: EntriesOptions): AsyncGenerator<Entry<T>, void, undefined> {
    return this.#client.entries(this.name, withDefaults("entries", this.#options, options));
  }

  /** The bucket's default options do not apply. */
  lease(key: Name, options?: LeaseOptions, ...excess: never[]): Promise<Lease> {
    return this.#client.lease(this.name, key, options, ...excess);
  }

  protected resolveKey(key: Key): Key {
    return key;
  }
}

/** A DynamoClient bound to the items of one key. Its methods take a sort key in place of a key. */
class Items extends View<Name> {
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
   * exactly once, but the result is not a snapshot. It can end with key_lost, like `DynamoClient.keys`.
   */
  range(options?: RangeOptions): AsyncGenerator<Entry, void, undefined> {
    return this.#ranges.entries(withDefaults("range", this.#options, options));
  }

  /**
   * Yields up to `limit` items of a range, and then again after each change to them. It fails, retries and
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
   * Deletes the items in the range as it reads them, and returns their number, which omits any items that a failed
   * attempt has deleted. It is not atomic: if it rejects with `maybeApplied`, some items may be gone.
   */
  async deleteRange(options: DeleteRangeOptions): Promise<number> {
    return this.#ranges.delete(withDefaults("deleteRange", this.#options, options));
  }

  protected resolveKey(sort: Name): Key {
    return { key: this.#key, sort };
  }
}

const ACCEPT_SIBLINGS = `${BINARY_SIBLINGS_TYPE}, ${SIBLINGS_TYPE}`;

/** Not for a watch, which needs the ETag as a header. */
function acceptSiblings(call: Call): Call {
  return { ...call, headers: { ...call.headers, Accept: ACCEPT_SIBLINGS } };
}

/** Tells an entry from the name of a key or item, which has neither a bucket nor a context. */
function isTarget(target: Target | Key): target is Target {
  return typeof target === "object" && target !== null && ("bucket" in target || "context" in target);
}

function createHeaderSource({
  user,
  password = "",
  headers = {},
}: DynamoClientOptions): RetryingCallerDeps["getHeaders"] {
  const read = typeof password === "function" ? password : () => password;
  // The password is read now, because the first call may come after a change that the nodes do not know yet.
  let current = user === undefined ? "" : read();
  let previous: string | undefined;
  return () => {
    const extra = mergeHeaders(typeof headers === "function" ? headers() : headers);
    // The application's own Authorization is for a proxy, and may be valid for only one request.
    if ("authorization" in extra) return { headers: extra, isPlain: true };
    if (user === undefined) return { headers: extra };
    const latest = read();
    if (latest !== current) [previous, current] = [current, latest];
    const withPassword = (secret: string): RequestHeaders => ({
      authorization: `Basic ${Buffer.from(`${user}:${secret}`).toString("base64")}`,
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
    readonly context?: string | undefined;
    readonly contentType?: string;
  };

/** True for undefined too, which is then reported as an invalid name. */
function isName(target: Target | Name): target is Name {
  return typeof target !== "object" || target === null || target instanceof Uint8Array;
}

const DEFAULT_TIMEOUT_MS = 5_000;
const DEFAULT_QUEUE_TIMEOUT_MS = 30_000;
const DEFAULT_MAX_CONCURRENCY = 64;
