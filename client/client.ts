import { randomInt, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { CONTEXT_HEADER, EXPIRES_HEADER, REQUEST_ID_HEADER, type RoutingTable } from "../common/api/http.ts";
import {
  batchCall,
  type BatchOperation,
  type BatchOptions,
  type BatchResult,
  batchResults,
} from "./batch.ts";
import { findBinding } from "./binding.ts";
import { dateOf, encodeValue, Entry, nameKey, Sibling, type Value } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import {
  type Asked,
  headerOf,
  HttpConnections,
  isObject,
  keyPath,
  nameBytes,
  parseJson,
  queryOf,
} from "./http.ts";
import {
  assertOptions,
  type CallOptions,
  type KeysOptions,
  type Name,
  type Named,
  type Page,
  type PutOptions,
  type ReadOptions,
  type RenewOptions,
  type ScanOptions,
  type UpdateOptions,
  type WriteOptions,
} from "./options.ts";
import { readAnswer, StoreWalk } from "./responses.ts";
import {
  backoffMs,
  type Call,
  CallQueue,
  type CallResult,
  defaultRetryLimits,
  pause,
  RetryBudget,
  RetryingCaller,
} from "./retry.ts";
import { EndpointPool, RoutingTableCache } from "./routing.ts";

export { DynamoError, Entry };
export type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Bucket,
  KeysOptions,
  Named,
  Page,
  RoutingTable,
  ScanOptions,
  Sibling,
  Value,
};

/**
 * DynamoKV for an application (Dynamo §4.4, §4.5): get, put, delete, renew and update over HTTP.
 *
 * - Entries carry the causal contexts.
 * - The application's own function merges siblings.
 * - Retries within a deadline hide failures of single nodes. A retried put keeps its request id, so it is
 *   stored once.
 *
 *     const client = new DynamoClient({ endpoints: ["http://127.0.0.1:8081"] });
 *     await client.update("carts", "alice", (siblings) => mergedCart(siblings, "book"));
 */
export interface DynamoClientOptions {
  /**
   * Client ports of one or more nodes, e.g. "http://127.0.0.1:8081". Or a proxy before them, which may have a
   * path: "https://shop.example/kv".
   */
  readonly endpoints: readonly string[];
  /** A private authority as PEM text. It checks https endpoints, instead of the public ones. */
  readonly ca?: string | undefined;
  /** Sent with each request. A function is called before each attempt, so a password can be replaced. */
  readonly user?: string | undefined;
  readonly password?: string | (() => string) | undefined;
  /** For a whole call with all its retries, from when its turn comes; 5,000 by default. */
  readonly timeoutMs?: number;
  /** Attempts after the first; 4 by default. */
  readonly retries?: number;
  /** Requests under way at once; the others wait in order. 64 by default. */
  readonly parallel?: number;
  /** How long a request may wait for its turn before it fails with client_busy; 30,000 by default. */
  readonly waitMs?: number;
  /** Headers for a proxy or for tracing. A function is called before each attempt. */
  readonly headers?: RequestHeaders | (() => RequestHeaders);
  /**
   * Makes one value of several concurrent ones, for what `entry.json()` shows after a get. It must not depend
   * on their order, and must lose nothing. `update` does not use it.
   */
  readonly resolve?: Resolve;
  /**
   * Asks the owners of a key first. The addresses that nodes advertise must be reachable from here. That is
   * true inside the cluster's network, but seldom through a port-forward or an ingress. False by default, and
   * for endpoints with a path: there the proxy chooses the node.
   */
  readonly routing?: boolean;
}

export type RequestHeaders = Readonly<Record<string, string>>;

export type Resolve = (siblings: readonly Sibling[]) => Value;

/**
 * Makes the new value from all that is there: no sibling for a new key, one as a rule, several after
 * concurrent writes. If it returns undefined, nothing is written.
 */
export type Merge = (
  siblings: readonly Sibling[],
  entry: Entry,
) => Value | undefined | Promise<Value | undefined>;

/** A key with what is known about it: an Entry, or a context that the application kept elsewhere. */
export interface Target {
  readonly bucket: Name;
  readonly key: Name;
  readonly context: string;
}

export class DynamoClient {
  readonly #options: DynamoClientOptions;
  readonly #connections: HttpConnections;
  readonly #caller: RetryingCaller;
  readonly #queue: CallQueue;
  readonly #routes: RoutingTableCache | undefined;
  readonly #walk = new StoreWalk((path, query, options) => this.#read(path, query, options));

  /**
   * A client for the cluster that binding.ts finds in the surroundings of this process. `options` count more.
   */
  static fromBinding(options: Partial<DynamoClientOptions> = {}, name?: string): DynamoClient {
    return new DynamoClient({ ...findBinding(name), ...options });
  }

  /** Throws DynamoError invalid_argument if an endpoint is not valid. Opens no connection yet. */
  constructor(options: DynamoClientOptions) {
    const { endpoints, parallel = PARALLEL_DEFAULT, waitMs = WAIT_MS_DEFAULT } = options;
    const pool = new EndpointPool(endpoints, randomInt(1 << 20));
    const limits = { ...defaultRetryLimits, retries: options.retries ?? defaultRetryLimits.retries };
    this.#options = options;
    this.#queue = new CallQueue({ parallel, waitMs });
    this.#connections = new HttpConnections(parallel, options);
    this.#caller = new RetryingCaller(
      {
        connections: this.#connections,
        pool,
        budget: new RetryBudget(limits),
        ownHeaders: () => ownHeaders(options),
        endpointSilent: () => this.#routes?.doubt(performance.now()),
      },
      limits,
    );
    const urls = pool.configured.map((endpoint) => new URL(endpoint));
    const routing = options.routing === true && urls.every(({ pathname }) => pathname === "/");
    this.#routes = routing ? new RoutingTableCache(() => this.ring(), urls[0]!.protocol) : undefined;
  }

  /**
   * Reads a key: see Entry. If the key does not exist, the result is an entry without siblings, not an error.
   */
  async get(bucket: Name, key: Name, options: ReadOptions = {}): Promise<Entry> {
    const query = queryOf({ r: options.r, pr: options.pr });
    const call = this.#keyCall({ method: "GET", bucket, key, query, expected: [200, 300, 404] }, options);
    const { answer, endpoint } = await this.#send(call);
    const read = readAnswer(answer, { endpoint, requestId: call.requestId, writes: false });
    const { resolve } = this.#options;
    if (read.siblings.length < 2 || resolve === undefined) return new Entry({ bucket, key, ...read });
    return new Entry({ bucket, key, ...read, resolved: resolvedBy(resolve, read.siblings) });
  }

  /**
   * Replaces what was read into `target`. Values that were written meanwhile stay beside the new one as
   * siblings. Returns the entry as written. Its context covers exactly what was read and this write, so the
   * entry can be put again.
   */
  async put(target: Target, value: Value, options: PutOptions = {}): Promise<Entry> {
    const { bucket, key } = target;
    if (typeof target === "string") throw new DynamoError(PUT_BY_NAME, { code: "invalid_argument" });
    const { bytes, contentType } = encodeValue(value, options.contentType);
    const call = this.#write({ method: "PUT", target, contentType, body: bytes }, options);
    const { answer } = await this.#send(call);
    const expires = dateOf(headerOf(answer, EXPIRES_HEADER));
    return new Entry({
      bucket,
      key,
      context: headerOf(answer, CONTEXT_HEADER),
      siblings: [new Sibling({ bytes, contentType, modified: new Date(), expires })],
    });
  }

  /**
   * Lets a value that expires live longer, such as a session that is in use. It goes at most as far as the
   * `maxAgeSeconds` of the put. Returns when the value expires now; undefined if never. Rejects with
   * DynamoError key_not_found if it has expired or was deleted.
   */
  async renew(bucket: Name, key: Name, options: RenewOptions = {}): Promise<Date | undefined> {
    const { r, w, pr, pw, ttlSeconds: ttl_s } = options;
    const query = queryOf({ r, w, pr, pw, ttl_s });
    const call = this.#keyCall({ method: "PATCH", bucket, key, query, expected: [204] }, options);
    const { answer } = await this.#send(call);
    return dateOf(headerOf(answer, EXPIRES_HEADER));
  }

  /**
   * A put without a context. It replaces nothing, so the value stands beside any existing one. For keys that
   * are known to be new, and for buckets that show the latest value: there it replaces what it finds.
   */
  putBlind(bucket: Name, key: Name, value: Value, options: PutOptions = {}): Promise<Entry> {
    return this.put({ bucket, key, context: "" }, value, options);
  }

  /**
   * With an entry, it removes what the entry had read. With a name, it removes what is there now. If the key
   * does not exist, that is no error.
   */
  delete(target: Target, options?: WriteOptions): Promise<Entry>;
  delete(bucket: Name, key: Name, options?: WriteOptions): Promise<Entry>;
  async delete(first: Target | Name, second?: Name | WriteOptions, third?: WriteOptions): Promise<Entry> {
    const named = typeof first === "string" || first instanceof Uint8Array;
    const target = named ? { bucket: first, key: second as Name, context: "" } : first;
    const options = (named ? third : (second as WriteOptions | undefined)) ?? {};
    const call = this.#write({ method: "DELETE", target }, options);
    const { bucket, key } = target;
    const { answer } = await this.#send(call);
    return new Entry({ bucket, key, siblings: [], context: headerOf(answer, CONTEXT_HEADER) });
  }

  /**
   * Reads a key, lets `merge` make the new value from all siblings, and writes it with the context of the
   * read. So it replaces what `merge` has seen, and nothing else.
   *
   * A concurrent write does not make it fail: it makes a sibling for the next read. If too many have piled
   * up, the client reads, merges and writes again. So `merge` may run more than once, and must have no other
   * effect.
   */
  async update(bucket: Name, key: Name, merge: Merge, options: UpdateOptions = {}): Promise<Entry> {
    for (let merges = 1; ; merges++) {
      const entry = await this.get(bucket, key, options);
      const value = await nameKey(entry, () => merge(entry.siblings, entry));
      if (value === undefined) return entry;
      try {
        return await this.put(entry, value, options);
      } catch (error) {
        if (merges === MAX_MERGES || !isCrowded(error)) throw error;
        await pause(backoffMs(merges, defaultRetryLimits, Math.random), options.signal);
      }
    }
  }

  /**
   * Up to 100 operations in one request, each with its own result, in their order. It is no transaction: some
   * may fail while others succeed. Each key may come once.
   */
  async batch(operations: readonly BatchOperation[], options: BatchOptions = {}): Promise<BatchResult[]> {
    const call = batchCall(operations, options, this.#timeoutMs(options));
    return batchResults(await this.#send(call), operations, call.requestId);
  }

  /** The same calls for one bucket. `options` are the defaults of each. */
  bucket(name: Name, options: UpdateOptions = {}): Bucket {
    return new Bucket(this, name, options);
  }

  /**
   * The keys of a bucket for which a get shows something, each once. Their order means nothing. A whole walk
   * reads every key of the store on R replicas, whatever the bucket and the prefix.
   */
  keys(bucket: Name, options: KeysOptions = {}): AsyncGenerator<Name, void, undefined> {
    return this.#walk.keys(bucket, options);
  }

  /**
   * One page of all keys with their values. Begin without `after`. Then give it the `next` of the last page,
   * until there is no `next`. What exists during the whole walk comes exactly once.
   */
  scan(options: ScanOptions = {}): Promise<Page<Entry>> {
    return this.#walk.records(options);
  }

  /** The same without the values: it costs less. */
  scanKeys(options: ScanOptions = {}): Promise<Page<Named>> {
    return this.#walk.names(options);
  }

  /** The routing table: which nodes own which partition, and their addresses. */
  async ring(options: CallOptions = {}): Promise<RoutingTable> {
    const { answer, endpoint, requestId } = await this.#read("/v1/ring", "", options);
    const table = parseJson(answer.body);
    if (isObject(table) && Array.isArray(table["owners"]) && Array.isArray(table["members"])) {
      return table as unknown as RoutingTable;
    }
    throw new DynamoError(`${endpoint} answered no routing table`, {
      code: "invalid_response",
      requestId,
      endpoint,
    });
  }

  /** Closes the connections. Calls under way fail as aborted, and so do later ones. */
  close(): void {
    this.#connections.close();
  }

  /**
   * Each request takes a place, and not a whole update. Otherwise merge functions that call the client could
   * wait for themselves.
   */
  #send(call: Call): Promise<CallResult> {
    // One signal may end many calls. Without this, Node.js takes more than ten for a leak.
    if (call.signal !== undefined) setMaxListeners(0, call.signal);
    return this.#queue.run(() => this.#caller.call(call), call.signal);
  }

  /** A read that is not about a single key. */
  async #read(path: string, query: string, options: CallOptions): Promise<CallResult & Asked> {
    const call = this.#call({ method: "GET", path, query, expected: [200], preferred: [] }, options);
    return { ...(await this.#send(call)), requestId: call.requestId, writes: false };
  }

  #write(
    write: { method: "PUT" | "DELETE"; target: Target; contentType?: string; body?: Uint8Array },
    options: PutOptions,
  ): Call {
    const { method, body, contentType, target } = write;
    const { bucket, key, context } = target;
    const { w, pw, ttlSeconds: ttl_s, maxAgeSeconds: max_age_s } = options;
    const query = queryOf({ w, pw, ttl_s, max_age_s, modified_ms: options.modified?.getTime() });
    const headers = {
      ...(context === "" ? {} : { [CONTEXT_HEADER]: context }),
      ...(contentType === undefined ? {} : { "Content-Type": contentType }),
    };
    const call = this.#keyCall({ method, bucket, key, query, expected: [204] }, options);
    const { attempt: firstAttempt = 1 } = options;
    return { ...call, body, writes: true, firstAttempt, headers: { ...call.headers, ...headers } };
  }

  #keyCall({ bucket, key, ...what }: KeyCall, options: CallOptions): Call {
    assertOptions(options);
    const names = { bucket: nameBytes(bucket, "bucket"), key: nameBytes(key, "key") };
    const preferred = this.#routes?.ownersOf(names.bucket, names.key, performance.now()) ?? [];
    return this.#call({ ...what, path: keyPath(names.bucket, names.key), preferred }, options);
  }

  #call(
    what: Pick<Call, "method" | "path" | "query" | "expected" | "preferred">,
    options: CallOptions,
  ): Call {
    const requestId = options.requestId ?? randomUUID();
    const headers = { [REQUEST_ID_HEADER]: requestId };
    const timeoutMs = this.#timeoutMs(options);
    const { signal } = options;
    return {
      ...what,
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
    return options.timeoutMs ?? this.#options.timeoutMs ?? TIMEOUT_MS_DEFAULT;
  }
}

/**
 * One bucket of a client, with options that each call has by default. The calls do what those of DynamoClient
 * with the same names do.
 */
class Bucket {
  readonly name: Name;
  readonly #client: DynamoClient;
  readonly #options: UpdateOptions;

  constructor(client: DynamoClient, name: Name, options: UpdateOptions) {
    this.#client = client;
    this.name = name;
    this.#options = options;
  }

  get(key: Name, options?: ReadOptions): Promise<Entry> {
    return this.#client.get(this.name, key, { ...this.#options, ...options });
  }

  put(target: Target, value: Value, options?: PutOptions): Promise<Entry> {
    return this.#client.put(target, value, { ...this.#options, ...options });
  }

  putBlind(key: Name, value: Value, options?: PutOptions): Promise<Entry> {
    return this.#client.putBlind(this.name, key, value, { ...this.#options, ...options });
  }

  renew(key: Name, options?: RenewOptions): Promise<Date | undefined> {
    return this.#client.renew(this.name, key, { ...this.#options, ...options });
  }

  delete(key: Name, options?: WriteOptions): Promise<Entry> {
    return this.#client.delete(this.name, key, { ...this.#options, ...options });
  }

  keys(options?: KeysOptions): AsyncGenerator<Name, void, undefined> {
    return this.#client.keys(this.name, { ...this.#options, ...options });
  }

  update(key: Name, merge: Merge, options?: UpdateOptions): Promise<Entry> {
    return this.#client.update(this.name, key, merge, { ...this.#options, ...options });
  }
}

// What the package `dynamokv` offers besides: an application imports this file alone.

function ownHeaders({ user, password = "", headers = {} }: DynamoClientOptions): RequestHeaders {
  const own = typeof headers === "function" ? headers() : headers;
  if (user === undefined) return own;
  const secret = typeof password === "function" ? password() : password;
  return { Authorization: `Basic ${Buffer.from(`${user}:${secret}`).toString("base64")}`, ...own };
}

type KeyCall = Pick<Call, "method" | "query" | "expected"> & { readonly bucket: Name; readonly key: Name };

/** Without types, many people first try `put(bucket, key, value)`. */
const PUT_BY_NAME =
  "put(entry, value) replaces what a get has read. To write by name, use update(bucket, key, merge), " +
  "or putBlind(bucket, key, value) for a new key.";
const TIMEOUT_MS_DEFAULT = 5_000;
const WAIT_MS_DEFAULT = 30_000;
const PARALLEL_DEFAULT = 64;
/** How often an update reads and merges at most. */
const MAX_MERGES = 10;

/**
 * The key has no room for one more sibling, so merging them helps. If the write may have been applied, the
 * application must decide: merged again, it could count twice.
 */
function isCrowded(error: unknown): boolean {
  if (!(error instanceof DynamoError) || error.maybeApplied) return false;
  return error.code === "too_many_siblings" || error.code === "record_too_large";
}

function resolvedBy(resolve: Resolve, siblings: readonly Sibling[]): Sibling {
  const { bytes, contentType } = encodeValue(resolve(siblings), undefined);
  return new Sibling({ bytes, contentType, modified: undefined, expires: undefined });
}
