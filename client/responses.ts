import {
  BINARY_SIBLINGS_TYPE,
  DEFAULT_CONTENT_TYPE,
  CONTEXT_HEADER,
  EXPIRES_HEADER,
  MODIFIED_HEADER,
  OWNERS_HEADER,
  RENEWABLE_UNTIL_HEADER,
  SIBLINGS_TYPE,
} from "../common/api/http.ts";
import { parseBinarySiblings } from "./binary-siblings.ts";
import {
  parseDate,
  type Entry,
  parseBucketKey,
  parseEntry,
  decodeName,
  type OwnersResponded,
  Sibling,
  parseSibling,
} from "./entry.ts";
import { DynamoError, untilAborted } from "./errors.ts";
import {
  type HttpResponse,
  type RequestMeta,
  errorFromResponse,
  getHeader,
  isObject,
  nameBytes,
  parseJson,
  pathSegment,
  buildQuery,
} from "./http.ts";
import {
  assertOptions,
  type CallOptions,
  type EntriesOptions,
  type KeysOptions,
  type Name,
  type BucketKey,
  type Page,
  type ScanOptions,
} from "./options.ts";
import type { CallResult } from "./retry.ts";

/** Parses the responses to reads, and fetches the pages of scans and key listings. */

/**
 * The result of a read: the siblings format, or one value (200), several (300) or none (404). A 404 counts only if it came from a
 * node; one from a proxy or the wrong port must never be mistaken for a missing key.
 */
export interface ReadResponse {
  readonly siblings: readonly Sibling[];
  readonly context: string;
  readonly etag: string;
  readonly owners: OwnersResponded | undefined;
}

export function parseReadResponse(response: HttpResponse, meta: RequestMeta): ReadResponse {
  // A stored value can have any content type, but unlike the siblings format it comes with its time.
  const isFormat = response.status === 200 && getHeader(response, MODIFIED_HEADER) === "";
  const format = isFormat ? getHeader(response, "content-type") : "";
  if (isType(format, BINARY_SIBLINGS_TYPE)) {
    const result = parseBinarySiblings(response.body);
    if (result === undefined) throw invalidResponse("malformed siblings", meta);
    return result;
  }
  const context = getHeader(response, CONTEXT_HEADER);
  const etag = getHeader(response, "etag");
  const owners = parseOwners(getHeader(response, OWNERS_HEADER));
  switch (response.status) {
    case 200: {
      // A document has no context.
      if (context === "" && owners === undefined) throw invalidResponse("a value without a context", meta);
      if (isType(format, SIBLINGS_TYPE))
        return { siblings: parseSiblings(response, meta), context, etag, owners };
      const contentType = getHeader(response, "content-type") || DEFAULT_CONTENT_TYPE;
      const modified = parseDate(getHeader(response, MODIFIED_HEADER));
      const expires = parseDate(getHeader(response, EXPIRES_HEADER));
      const renewableUntil = parseDate(getHeader(response, RENEWABLE_UNTIL_HEADER));
      return {
        siblings: [new Sibling({ bytes: response.body, contentType, modified, expires, renewableUntil })],
        context,
        etag,
        owners,
      };
    }
    case 300:
      return { siblings: parseSiblings(response, meta), context, etag, owners };
    default: {
      const error = errorFromResponse(response, meta);
      if (error.code !== "key_not_found") throw error;
      return { siblings: [], context, etag, owners };
    }
  }
}

/** A proxy may add a parameter. */
function isType(header: string, type: string): boolean {
  return header === type || header.startsWith(`${type};`);
}

function parseOwners(header: string): OwnersResponded | undefined {
  const match = /^(\d+)\/(\d+)$/.exec(header);
  return match === null ? undefined : { responded: Number(match[1]), total: Number(match[2]) };
}

function parseSiblings(response: HttpResponse, meta: RequestMeta): Sibling[] {
  const body = parseJson(response.body);
  const list = isObject(body) ? body["siblings"] : undefined;
  if (!Array.isArray(list) || (response.status === 300 && list.length < 2))
    throw invalidResponse(`status ${response.status} without a list of siblings`, meta);
  return list.map((item: unknown) => {
    const sibling = parseSibling(item);
    if (sibling === undefined) throw invalidResponse("a sibling without a value or contentType", meta);
    return sibling;
  });
}

export function invalidResponse(problem: string, meta: RequestMeta): DynamoError {
  return new DynamoError(
    `${meta.endpoint} returned ${problem}; is it a DynamoKV node of a supported version?`,
    {
      code: "invalid_response",
      requestId: meta.requestId,
      endpoint: meta.endpoint,
    },
  );
}

interface KeyPage extends Page<string | Uint8Array> {
  /** The fraction of the store scanned so far, from 0 to 1. */
  readonly progress: number;
}

function parseKeyPage(response: HttpResponse, meta: RequestMeta): KeyPage {
  const { page, ...rest } = parsePage(response, meta, { list: "keys", parseItem: decodeName });
  const { progress } = page;
  if (typeof progress !== "number" || !(progress >= 0 && progress <= 1)) throw invalidPage(meta);
  return { ...rest, progress };
}

function parseScanPage<T>(
  result: CallResult & RequestMeta,
  parseItem: (item: unknown) => T | undefined,
): Page<T> {
  const { page, ...rest } = parsePage(result.response, result, { list: "records", parseItem });
  const { expiredBytes, renewable } = page;
  return {
    ...rest,
    ...(typeof expiredBytes === "number" && { expiredBytes }),
    ...(typeof renewable === "number" && { renewable }),
  };
}

export function parsePage<T>(
  response: HttpResponse,
  meta: RequestMeta,
  { list, parseItem }: { list: string; parseItem: (item: unknown) => T | undefined },
): Page<T> & { readonly page: Readonly<Record<string, unknown>> } {
  const page = parseJson(response.body);
  if (!isObject(page) || !Array.isArray(page[list])) throw invalidPage(meta);
  const { next, unreadable } = page;
  if (next !== undefined && (typeof next !== "string" || next === "")) throw invalidPage(meta);
  const items = page[list].map((item: unknown) => {
    const parsed = parseItem(item);
    if (parsed === undefined) throw invalidPage(meta);
    return parsed;
  });
  return { page, items, next, ...(typeof unreadable === "number" && { unreadable }) };
}

/** An iteration has no page on which to report `unreadable`, so it ends with this error after all that it could read. */
export function keysLost(): DynamoError {
  return new DynamoError(
    "keys or items may have been left out, because the cluster has some without an intact copy: run `dynamokv doctor`",
    { code: "key_lost" },
  );
}

function invalidPage({ endpoint, requestId }: RequestMeta): DynamoError {
  const message = `${endpoint} did not return a page of keys; is it a DynamoKV node of a supported version?`;
  return new DynamoError(message, { code: "invalid_response", requestId, endpoint });
}

/** Fetches the pages of scans and key listings. */
export class Scanner {
  readonly #read: (path: string, query: string, options: CallOptions) => Promise<CallResult & RequestMeta>;

  constructor(
    read: (path: string, query: string, options: CallOptions) => Promise<CallResult & RequestMeta>,
  ) {
    this.#read = read;
  }

  async *keys(bucket: Name, options: KeysOptions): AsyncGenerator<Name, void, undefined> {
    assertOptions("keys", options);
    const { prefix = "", r, includeItems = false, onProgress, ...callOptions } = options;
    const path = `/v1/kv/${pathSegment(bucket, "bucket")}`;
    const parameters = {
      prefix: prefix.length === 0 ? undefined : pathSegment(prefix, "key"),
      include_items: includeItems ? "true" : undefined,
      r,
    };
    /** The progress at which each recent key was listed. */
    const recent = new Map<string, number>();
    let after: string | undefined;
    let hasGap = false;
    do {
      const result = await this.#read(path, buildQuery({ ...parameters, after }), callOptions);
      const { items, progress, next, unreadable } = parseKeyPage(result.response, result);
      for (const key of untilAborted(items, options.signal)) {
        const name = pathSegment(key, "key");
        if (!recent.has(name)) yield key;
        recent.set(name, progress);
      }
      // The items of a key can span pages, but lie within 1/4,096 of the store.
      for (const [name, at] of recent) if (at < progress - 0.001) recent.delete(name);
      onProgress?.(progress);
      after = next;
      hasGap ||= unreadable !== undefined;
    } while (after !== undefined);
    if (hasGap) throw keysLost();
  }

  async *entries(bucket: Name, options: EntriesOptions): AsyncGenerator<Entry, void, undefined> {
    assertOptions("entries", options);
    // An undefined bucket would scan them all.
    nameBytes(bucket, "bucket");
    let after: string | undefined;
    let hasGap = false;
    do {
      const { items, next, unreadable } = await this.records({ ...options, bucket, after });
      const plain = items.filter(({ sort }) => sort === undefined);
      yield* untilAborted(plain, options.signal);
      after = next;
      hasGap ||= unreadable !== undefined;
    } while (after !== undefined);
    if (hasGap) throw keysLost();
  }

  async records(options: ScanOptions): Promise<Page<Entry>> {
    assertOptions("scan", options);
    const result = await this.#read("/v1/scan", scanQuery(options), options);
    return parseScanPage(result, parseEntry);
  }

  async bucketKeys(options: ScanOptions): Promise<Page<BucketKey>> {
    assertOptions("scan", options);
    const result = await this.#read("/v1/scan", `${scanQuery(options)}&values=false`, options);
    return parseScanPage(result, parseBucketKey);
  }
}

function scanQuery({
  bucket,
  prefix = "",
  writtenBefore,
  after,
  limit = 1_000,
  r,
  shard,
}: ScanOptions): string {
  const escaped = bucket === undefined ? undefined : pathSegment(bucket, "bucket");
  const start = prefix.length === 0 ? undefined : pathSegment(prefix, "key");
  return buildQuery({
    limit,
    bucket: escaped,
    prefix: start,
    written_before_ms: writtenBefore?.getTime(),
    after,
    r,
    ...shard,
  });
}
