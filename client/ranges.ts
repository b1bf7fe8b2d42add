import { type Entry, decodeName, parseEntry } from "./entry.ts";
import { DynamoError, untilAborted } from "./errors.ts";
import { buildQuery, isObject, parseJson, pathSegment, type RequestMeta } from "./http.ts";
import type {
  BucketKey,
  CallOptions,
  DeleteRangeOptions,
  Name,
  Omissions,
  Page,
  RangeOptions,
  WatchOptions,
  WatchRangeOptions,
} from "./options.ts";
import { invalidResponse, keysLost, parsePage } from "./responses.ts";
import type { CallResult } from "./retry.ts";
import type { Watch, WatchResult } from "./watch.ts";

/** Sends one request to /v1/items/{bucket}/{key}. */
export type SendRange = (
  method: "GET" | "DELETE",
  query: string,
  options: CallOptions,
) => Promise<CallResult & RequestMeta>;

/** Watches one page of /v1/items/{bucket}/{key}. */
export type WatchRange = (
  query: string,
  parse: (result: WatchResult) => WatchedRange,
  options: WatchOptions,
) => Watch<WatchedRange>;

/** The items of a range, or the first `limit` of them. */
export interface WatchedRange extends Omissions {
  readonly items: readonly Entry[];
  /**
   * Whether the items end at a limit that the caller has not chosen: 1,000 items, 1 MiB of values, or half of the
   * timeout. Further items may exist, and are not watched.
   */
  readonly truncated: boolean;
}

const DEFAULT_PAGE_ITEMS = 100;
const MAX_PAGE_ITEMS = 1_000;

/** Reads and deletes ranges of one collection, page by page. Each page is a call with its own retries. */
export class Ranges {
  readonly #collection: BucketKey;
  readonly #send: SendRange;
  readonly #watch: WatchRange;

  constructor(collection: BucketKey, send: SendRange, watch: WatchRange) {
    this.#collection = collection;
    this.#send = send;
    this.#watch = watch;
  }

  entries(options: RangeOptions): AsyncGenerator<Entry, void, undefined> {
    return this.#read(options, {}, (result) => parseRangePage(this.#collection, result));
  }

  watch(options: WatchRangeOptions): Watch<WatchedRange> {
    const { limit = Infinity } = options;
    const parse = (result: WatchResult): WatchedRange => {
      const { items, next, unreadable } = parseRangePage(this.#collection, { ...result, writes: false });
      return {
        items,
        truncated: next !== undefined && items.length < limit,
        ...(unreadable !== undefined && { unreadable }),
      };
    };
    return this.#watch(
      buildQuery({ ...rangeParameters(options), limit: Math.min(limit, MAX_PAGE_ITEMS) }),
      parse,
      options,
    );
  }

  sortKeys(options: RangeOptions): AsyncGenerator<Name, void, undefined> {
    const parseItem = (item: unknown): Name | undefined =>
      isObject(item) ? decodeName(item["sort"]) : undefined;
    return this.#read(options, { values: "false" }, (result) =>
      parsePage(result.response, result, { list: "items", parseItem }),
    );
  }

  async delete(options: DeleteRangeOptions): Promise<number> {
    const { all, r, w, pw } = options;
    const parameters = { ...encodeBounds(options), all: all === undefined ? all : String(all), r, w, pw };
    let count = 0;
    let after: string | undefined;
    let hasGap = false;
    do {
      const result = await this.#send("DELETE", buildQuery({ ...parameters, after }), options).catch(
        (error: DynamoError) => Promise.reject(count === 0 ? error : afterPartialDelete(error, count)),
      );
      const body = parseJson(result.response.body);
      const { deleted, next, unreadable }: Record<string, unknown> = isObject(body) ? body : {};
      if (typeof deleted !== "number" || (next !== undefined && typeof next !== "string"))
        throw invalidResponse("no count of deleted items", result);
      count += deleted;
      after = next;
      hasGap ||= unreadable !== undefined;
    } while (after !== undefined);
    if (hasGap) throw afterPartialDelete(keysLost(), count);
    return count;
  }

  async *#read<T>(
    options: RangeOptions,
    extra: { readonly values?: string },
    parse: (result: CallResult & RequestMeta) => Page<T>,
  ): AsyncGenerator<T, void, undefined> {
    const parameters = { ...rangeParameters(options), ...extra };
    let after: string | undefined;
    let remaining = options.limit ?? Infinity;
    let hasGap = false;
    do {
      const limit = remaining === Infinity ? DEFAULT_PAGE_ITEMS : Math.min(remaining, MAX_PAGE_ITEMS);
      const { items, next, unreadable } = parse(
        await this.#send("GET", buildQuery({ ...parameters, after, limit }), options),
      );
      yield* untilAborted(items, options.signal);
      remaining -= items.length;
      after = next;
      hasGap ||= unreadable !== undefined;
    } while (after !== undefined && remaining > 0);
    if (hasGap) throw keysLost();
  }
}

/** The query parameters of every page, except for its cursor and limit. */
function rangeParameters(options: RangeOptions) {
  const { after, reverse, r } = options;
  return {
    ...encodeBounds(options),
    start_after: after === undefined ? undefined : pathSegment(after, "sort key"),
    reverse: reverse === undefined ? undefined : String(reverse),
    r,
  };
}

/** An empty bound is sent as it is, because the node accepts it in a read and rejects it in a delete. */
function encodeBounds({ from, to, prefix }: RangeOptions | DeleteRangeOptions) {
  const encode = (bound: Name | undefined): string | undefined =>
    bound === undefined ? undefined : bound?.length === 0 ? "" : pathSegment(bound, "sort key");
  return { from: encode(from), to: encode(to), prefix: encode(prefix) };
}

function parseRangePage({ bucket, key }: BucketKey, result: CallResult & RequestMeta): Page<Entry> {
  const name = { bucket: pathSegment(bucket, "bucket"), key: pathSegment(key, "key") };
  // Without a sort key, the entry would name the plain key.
  const parseItem = (item: unknown): Entry | undefined =>
    isObject(item) && item["sort"] !== undefined ? parseEntry({ ...item, ...name }) : undefined;
  return parsePage(result.response, result, { list: "items", parseItem });
}

function afterPartialDelete(error: DynamoError, deleted: number): DynamoError {
  const { code, status, requestId, retriable, endpoint, retryAfterMs } = error;
  const details = {
    code,
    status,
    requestId,
    retriable,
    endpoint,
    retryAfterMs,
    maybeApplied: true,
    cause: error,
  };
  return new DynamoError(`${error.message} (after deleting ${deleted} items)`, details);
}
