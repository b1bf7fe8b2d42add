import type { IncomingHttpHeaders, IncomingMessage } from "node:http";
import { unescape } from "node:querystring";
import {
  ATTEMPT_HEADER,
  MAX_BUCKET_BYTES,
  DEFAULT_CONTENT_TYPE,
  MAX_CONTENT_TYPE_LENGTH,
  CONTEXT_HEADER,
  MAX_CONTEXT_HEADER_LENGTH,
  FIRST_SENT_HEADER,
  MAX_KEY_BYTES,
  EMPTY_CONTEXT_TOKEN,
  REQUEST_ID_HEADER,
  MAX_TTL_SECONDS,
  MAX_WAIT_MS,
} from "../../common/api/http.ts";
import { compareBytes } from "../core/codec/bytes.ts";
import { invalidCursor } from "../core/coordinator/changes/feed.ts";
import type {
  RequestedTimeToLive,
  BucketKey,
  ChangesRequest,
  PageRequest,
  RangeRequest,
  RequestOptions,
  WriteAttempt,
} from "../core/coordinator/types.ts";
import { endOfShard } from "../core/ring/ring.ts";
import { toStoredName } from "../core/version/item-name.ts";
import { MAX_TIME_MS } from "../core/version/lifetime.ts";
import { HttpError, type BadRequestCode, unsupportedPrecondition } from "./errors.ts";

/**
 * Parsers for the target, query and headers of key-value requests. They throw HttpError for invalid input.
 */

const KV_PREFIX = "/v1/kv/";
const ITEMS_PREFIX = "/v1/items/";

/** The name is the stored one (version/item-name.ts). */
interface KvTarget extends BucketKey {
  /** The text after the question mark, or "" if there is none. */
  readonly query: string;
}

export function isKvTarget(target: string): boolean {
  return target.startsWith(KV_PREFIX) || target.startsWith(ITEMS_PREFIX);
}

/**
 * Parses `/v1/kv/{bucket}/{key}?query` or `/v1/items/{bucket}/{key}/{sort}?query`. `target` must satisfy
 * `isKvTarget`.
 *
 * Names are opaque bytes, so nothing is normalized: not `..`, `//`, a trailing slash, case or
 * Unicode. A slash, a question mark, a percent sign and any byte outside printable ASCII must be written as
 * `%XX`, and any other byte may be. NUL is allowed. A URL parser is unsuitable because it would resolve `..`
 * and reject `%ff`.
 */
export function parseKvTarget(target: string): KvTarget {
  const isItem = target.startsWith(ITEMS_PREFIX);
  const queryStart = target.indexOf("?");
  const path = target.slice(
    (isItem ? ITEMS_PREFIX : KV_PREFIX).length,
    queryStart === -1 ? undefined : queryStart,
  );
  const [bucket, key, sort, excess] = path.split("/", 4);
  if (key === undefined || (sort !== undefined) !== isItem || excess !== undefined) {
    const expected = isItem ? "/v1/items/{bucket}/{key}[/{sort}]" : "/v1/kv/{bucket}/{key}";
    throw new HttpError(404, "not_found", `expected ${expected}; encode a slash inside a key as %2F`);
  }
  const name = toStoredName({
    bucket: decodeSegment(bucket!, bucketRules),
    key: decodeSegment(key, keyRules),
    sort: sort === undefined ? undefined : decodeSegment(sort, sortRules),
  });
  return { bucket: name.bucket, key: name.key, query: queryStart === -1 ? "" : target.slice(queryStart + 1) };
}

/** Parses `{bucket}/{key}` or `{bucket}/{key}/{sort}`, as used by admin routes and batches, into a stored name. */
export function parseName(path: string): BucketKey {
  const isItem = /^[^/?]*\/[^/?]*\//.test(path);
  const { bucket, key } = parseKvTarget((isItem ? ITEMS_PREFIX : KV_PREFIX) + path);
  return { bucket, key };
}

/** Unlike a key, a prefix may be empty. */
function decodePrefix(text: string): Uint8Array {
  return text === "" ? new Uint8Array(0) : decodeSegment(text, prefixRules);
}

interface SegmentRules {
  readonly code: BadRequestCode;
  readonly name: string;
  readonly maxBytes: number;
}

const bucketRules: SegmentRules = { code: "invalid_bucket", name: "bucket", maxBytes: MAX_BUCKET_BYTES };
const keyRules: SegmentRules = { code: "invalid_key", name: "key", maxBytes: MAX_KEY_BYTES };
const sortRules: SegmentRules = { code: "invalid_key", name: "sort key", maxBytes: MAX_KEY_BYTES };
const prefixRules: SegmentRules = { code: "invalid_query", name: "prefix", maxBytes: MAX_KEY_BYTES };

/** Printable ASCII except `#`, which would start a fragment. A request target must not have one. */
const PRINTABLE = /^[\x21\x22\x24-\x7e]*$/;

function decodeSegment(text: string, rules: SegmentRules): Uint8Array {
  if (text.length === 0) throw new HttpError(400, rules.code, `the ${rules.name} must not be empty`);
  if (text.length > 3 * rules.maxBytes) throw tooLong(rules);
  if (!PRINTABLE.test(text)) {
    const message = `the ${rules.name} contains a byte that must be percent-encoded (# or outside printable ASCII)`;
    throw new HttpError(400, rules.code, message);
  }
  const bytes = Buffer.allocUnsafe(text.length);
  const length = text.includes("%") ? percentDecode(text, bytes) : bytes.write(text, "latin1");
  if (length === -1) {
    throw new HttpError(
      400,
      rules.code,
      `the ${rules.name} contains a % that is not followed by two hex digits`,
    );
  }
  if (length > rules.maxBytes) throw tooLong(rules);
  return length === bytes.length ? bytes : bytes.subarray(0, length);
}

/** Returns the number of bytes written, or −1 for a malformed escape. */
function percentDecode(text: string, output: Uint8Array): number {
  let length = 0;
  for (let i = 0; i < text.length; i++) {
    const charCode = text.charCodeAt(i);
    if (charCode !== 0x25) {
      output[length++] = charCode;
      continue;
    }
    const high = hexDigit(text.charCodeAt(i + 1));
    const low = hexDigit(text.charCodeAt(i + 2));
    if (high === -1 || low === -1) return -1;
    output[length++] = high * 16 + low;
    i += 2;
  }
  return length;
}

/** `charCode` is NaN past the end of the string. */
function hexDigit(charCode: number): number {
  if (charCode >= 0x30 && charCode <= 0x39) return charCode - 0x30;
  const lower = charCode | 0x20;
  return lower >= 0x61 && lower <= 0x66 ? lower - 0x57 : -1;
}

function tooLong({ code, name, maxBytes }: SegmentRules): HttpError {
  return new HttpError(400, code, `the ${name} exceeds the limit of ${maxBytes} bytes`);
}

/**
 * The parsed query of a key-value request: r, w, pr, pw, timeout_ms, wait_ms, modified_ms, consistent, the TTL
 * parameters, if_exists and if_new. Each may appear once. Unknown names are rejected, because ignoring a misspelled `w=3`
 * would silently weaken durability. The coordinator validates quorums against N and the TTL against the
 * bucket settings, since both are stored in the ring.
 */
export interface KvQuery {
  readonly options: RequestOptions;
  readonly timeToLive: RequestedTimeToLive;
  /** For a put, the time at which the value was originally written. */
  readonly modifiedMs?: number | undefined;
  /** For a watch, how long to wait for a change. */
  readonly waitMs?: number | undefined;
  readonly isConsistent?: boolean | undefined;
  readonly ifExists?: boolean | undefined;
  readonly ifNew?: boolean | undefined;
  readonly ttlFromNow?: boolean | undefined;
}

const FLAG_PARAMETERS = new Map<string, "ifExists" | "ifNew" | "ttlFromNow">([
  ["if_exists", "ifExists"],
  ["if_new", "ifNew"],
  ["ttl_from_now", "ttlFromNow"],
]);

const TTL_PARAMETERS = new Map<
  string,
  { field: keyof RequestedTimeToLive; unitMs: number; min: number; max: number }
>([
  ["ttl_s", { field: "ttlMs", unitMs: 1_000, min: 0, max: MAX_TTL_SECONDS }],
  ["max_age_s", { field: "maxAgeMs", unitMs: 1_000, min: 0, max: MAX_TTL_SECONDS }],
  ["expires_ms", { field: "expiresAtMs", unitMs: 1, min: 1, max: MAX_TIME_MS }],
  ["renewable_until_ms", { field: "renewableUntilMs", unitMs: 1, min: 1, max: MAX_TIME_MS }],
]);

const EMPTY_QUERY: KvQuery = {
  options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: undefined },
  timeToLive: {},
};

/** The maximum replication factor. See RingParameters. */
const MAX_QUORUM = 7;

type Writable<T> = { -readonly [K in keyof T]: T[K] };

/** The timeout is clamped to `maxTimeoutMs`. */
export function parseKvQuery(query: string, maxTimeoutMs: number): KvQuery {
  return query === "" ? EMPTY_QUERY : parseKvParameters(splitQuery(query), maxTimeoutMs);
}

function parseKvParameters(parameters: Iterable<readonly [string, string]>, maxTimeoutMs: number): KvQuery {
  const options: Writable<RequestOptions> = { ...EMPTY_QUERY.options };
  const timeToLive: Writable<RequestedTimeToLive> = {};
  let modifiedMs: number | undefined;
  let waitMs: number | undefined;
  let isConsistent: boolean | undefined;
  const flags: { ifExists?: boolean; ifNew?: boolean; ttlFromNow?: boolean } = {};
  for (const [name, text] of parameters) {
    const ttlParameter = TTL_PARAMETERS.get(name);
    if (ttlParameter !== undefined) {
      const { field, unitMs, min, max } = ttlParameter;
      if (timeToLive[field] !== undefined) throw invalidTtl(`${name} is specified more than once`);
      const value = parseInteger(text);
      if (value === undefined || value < min || value > max)
        throw invalidTtl(`${name} must be an integer from ${min} to ${max}`);
      timeToLive[field] = unitMs * value;
      continue;
    }
    const flag = FLAG_PARAMETERS.get(name);
    if (flag !== undefined) {
      if (flags[flag] !== undefined) throw invalid(`${name} is specified more than once`);
      flags[flag] = toBoolean(name, text);
      continue;
    }
    if (name === "consistent") {
      if (isConsistent !== undefined) throw invalid("consistent is specified more than once");
      isConsistent = toBoolean(name, text);
      continue;
    }
    if (name === "modified_ms") {
      if (modifiedMs !== undefined || !parseInteger(text))
        throw invalid("modified_ms must be a single timestamp, in milliseconds since the Unix epoch");
      modifiedMs = Number(text);
      continue;
    }
    if (name === "wait_ms") {
      if (waitMs !== undefined) throw invalid("wait_ms is specified more than once");
      waitMs = parseInteger(text);
      if (!waitMs || waitMs > MAX_WAIT_MS)
        throw invalid(`wait_ms must be an integer from 1 to ${MAX_WAIT_MS}`);
      continue;
    }
    const field = optionName(name);
    if (field === undefined) {
      const known =
        "r, w, pr, pw, timeout_ms, wait_ms, ttl_s, max_age_s, expires_ms, renewable_until_ms, modified_ms, " +
        "ttl_from_now, consistent, if_exists, if_new";
      throw new HttpError(
        400,
        "invalid_query",
        `unknown query parameter ${quoted(name)}; valid parameters are ${known}`,
      );
    }
    const code: BadRequestCode = field === "timeoutMs" ? "invalid_timeout" : "invalid_quorum";
    if (options[field] !== undefined) throw new HttpError(400, code, `${name} is specified more than once`);
    const value = parseInteger(text);
    const min = field === "pr" ? 0 : 1;
    if (value === undefined || value < min || (field !== "timeoutMs" && value > MAX_QUORUM)) {
      const range =
        field === "timeoutMs"
          ? "a positive integer number of milliseconds"
          : `an integer from ${min} to ${MAX_QUORUM}`;
      throw new HttpError(400, code, `${name} must be ${range}`);
    }
    options[field] = field === "timeoutMs" ? Math.min(value, maxTimeoutMs) : value;
  }
  return {
    options,
    timeToLive,
    modifiedMs,
    waitMs,
    ...(isConsistent && { isConsistent }),
    ...flags,
  };
}

/** Returns the TTL of a put or an update. Throws HttpError 400 if its parameters do not go together. */
export function checkTimeToLive(query: RequestedTimeToLive): RequestedTimeToLive {
  const { ttlMs, maxAgeMs, expiresAtMs, renewableUntilMs } = query;
  if (expiresAtMs !== undefined && ttlMs !== undefined)
    throw invalidTtl("specify either ttl_s or expires_ms");
  if (renewableUntilMs !== undefined && expiresAtMs === undefined && !ttlMs)
    throw invalidTtl("renewable_until_ms requires a positive ttl_s, or expires_ms");
  if (maxAgeMs === 0) throw invalidTtl("max_age_s must be positive");
  return query;
}

export function consistentUnsupported(): HttpError {
  return unsupportedPrecondition("consistent applies only to a GET or HEAD of one key or item");
}

export function invalidTtl(message: string): HttpError {
  return new HttpError(400, "invalid_ttl", message);
}

function optionName(name: string): keyof RequestOptions | undefined {
  switch (name) {
    case "r":
    case "w":
    case "pr":
    case "pw":
      return name;
    case "timeout_ms":
      return "timeoutMs";
    default:
      return undefined;
  }
}

/** The parameters whose values are names, which need not be UTF-8. */
const NAME_PARAMETERS: ReadonlySet<string> = new Set(["bucket", "from", "to", "prefix", "start_after"]);

/**
 * Splits and decodes a query as HTTP libraries encode it (application/x-www-form-urlencoded), where a plus is a
 * space. The values of NAME_PARAMETERS stay percent-encoded, as in a path.
 */
function* splitQuery(query: string): Generator<[name: string, value: string], void, void> {
  const decode = (text: string): string => (text.includes("%") ? unescape(text) : text);
  // Decoding an invalid escape is slow, so the caller gets to refuse a parameter before the next is decoded.
  for (const part of query.replaceAll("+", "%20").split("&")) {
    if (part === "") continue;
    const equals = part.indexOf("=");
    const name = decode(equals === -1 ? part : part.slice(0, equals));
    const value = equals === -1 ? "" : part.slice(equals + 1);
    yield [name, NAME_PARAMETERS.has(name) ? value : decode(value)];
  }
}

/** Python's encoder writes `True`, and PHP's writes `1`. */
function toBoolean(name: string, text: string): boolean {
  if (/^(?:true|1)$/i.test(text)) return true;
  if (/^(?:false|0)$/i.test(text)) return false;
  throw invalid(`${name} must be true or false`);
}

/** Accepts only digits, with no sign, space or exponent. The limit of 15 keeps the number exact. */
function parseInteger(text: string): number | undefined {
  return /^[0-9]{1,15}$/.test(text) ? Number(text) : undefined;
}

function quoted(name: string): string {
  return JSON.stringify(name.slice(0, 40));
}

/**
 * The content type is validated strictly, because it is stored and later sent to other clients as a header.
 */
const CONTENT_TYPE = new RegExp(`^[\\x20-\\x7e]{1,${MAX_CONTENT_TYPE_LENGTH}}$`);
const ATTEMPT = /^[1-9][0-9]{0,2}$/;
const BASE64URL = /^[A-Za-z0-9_-]+$/;

/** Returns the attempt number and stamp of a write. `sentTimeoutMs` is its `timeout_ms`, or the node's default. */
export function parseAttempt(headers: IncomingHttpHeaders, sentTimeoutMs: number): WriteAttempt {
  const stamp = headers["x-dynamo-first-sent-ms"] as string | undefined;
  if (stamp === undefined) return parseAttemptNumber(headers);
  const firstSentMs = parseInteger(stamp);
  if (firstSentMs) return { ...parseAttemptNumber(headers), firstSentMs, sentTimeoutMs };
  const message = `${FIRST_SENT_HEADER} must be a single timestamp, in milliseconds since the Unix epoch`;
  throw new HttpError(400, "invalid_attempt", message);
}

function parseAttemptNumber(headers: IncomingHttpHeaders): WriteAttempt {
  const attempt = headers["x-dynamo-attempt"] as string | undefined;
  if (attempt === undefined || attempt === "1") return { attempt: 1 };
  if (!ATTEMPT.test(attempt)) {
    const message = `${ATTEMPT_HEADER} must be an integer from 1 to 999, where 1 is the first attempt of a write`;
    throw new HttpError(400, "invalid_attempt", message);
  }
  if (headers["x-dynamo-request-id"] !== undefined) return { attempt: Number(attempt) };
  const message = `${ATTEMPT_HEADER} requires ${REQUEST_ID_HEADER}: reuse the ID of the first attempt`;
  throw new HttpError(400, "invalid_attempt", message);
}

/** The empty context, which covers no versions. */
const NO_CONTEXT = new Uint8Array(0);

/** Returns the signed context, or undefined if the client sent none. Only the encoding is validated here. */
export function parseContext(headers: IncomingHttpHeaders): Uint8Array | undefined {
  const text = headers["x-dynamo-context"] as string | undefined;
  return text === undefined ? undefined : decodeContext(text, CONTEXT_HEADER);
}

/** `name` is the header or field, for errors. */
export function decodeContext(text: string, name: string): Uint8Array {
  if (text === EMPTY_CONTEXT_TOKEN) return NO_CONTEXT;
  // An empty context is more likely an unset variable than a wish to overwrite what other clients have written.
  if (text === "")
    throw invalidContext(
      name,
      "is empty; send what a get returned, even with a 404, or omit it to overwrite",
    );
  if (text.length > MAX_CONTEXT_HEADER_LENGTH) {
    throw invalidContext(name, `exceeds the limit of ${MAX_CONTEXT_HEADER_LENGTH} characters`);
  }
  if (!BASE64URL.test(text) || text.length % 4 === 1 || hasStrayBits(text)) {
    throw invalidContext(name, "must be unpadded base64url; send exactly what a get returned, or omit it");
  }
  return Buffer.from(text, "base64url");
}

/**
 * Whether the unused bits in the last character are nonzero. Rejecting these gives each context exactly one
 * encoding.
 */
function hasStrayBits(text: string): boolean {
  const rest = text.length % 4;
  if (rest === 0) return false;
  const last = Buffer.from(`AAA${text.slice(-1)}`, "base64url")[2]!;
  return (last & (rest === 2 ? 0x0f : 0x03)) !== 0;
}

function invalidContext(name: string, reason: string): HttpError {
  return new HttpError(400, "invalid_context", `${name} ${reason}`);
}

export function parseContentType({ headers, rawHeaders = [] }: RequestHeaders): string {
  const type = headers["content-type"];
  if (type === undefined || type === "") return DEFAULT_CONTENT_TYPE;
  // Duplicate headers are joined with a comma, but a parameter in a single header may also contain one.
  if (type.includes(",") && countHeaders("content-type", rawHeaders) > 1)
    throw new HttpError(400, "invalid_content_type", "Content-Type is specified more than once");
  if (CONTENT_TYPE.test(type)) return type;
  const rule = `at most ${MAX_CONTENT_TYPE_LENGTH} printable ASCII characters`;
  throw new HttpError(400, "invalid_content_type", `Content-Type must be ${rule}`);
}

interface RequestHeaders extends Pick<IncomingMessage, "headers"> {
  /** A stream has none, because it refuses every repeated header. */
  readonly rawHeaders?: readonly string[];
}

/** `rawHeaders` alternates names and values. */
function countHeaders(name: string, rawHeaders: readonly string[]): number {
  return rawHeaders.filter((text, i) => i % 2 === 0 && text.toLowerCase() === name).length;
}

/**
 * A request for one scan page. `GET /v1/scan` returns records, `GET /v1/kv/{bucket}` lists a bucket's
 * keys, and `GET /v1/buckets` lists the buckets.
 */
const DEFAULT_LIMIT = 1_000;
const MAX_LIMIT = 10_000;
const MAX_LIMIT_WITH_VALUES = 1_000;
const MAX_SEGMENTS = 1_024;

const LIST_PARAMETERS = ["prefix", "include_items", "limit", "after", "r", "timeout_ms"] as const;
const SCAN_PARAMETERS = [
  "bucket",
  "prefix",
  "limit",
  "values",
  "written_before_ms",
  "after",
  "segment",
  "segments",
  "r",
  "timeout_ms",
] as const;
const BOUNDS = ["from", "to", "prefix"] as const;
const RANGE_PARAMETERS = [
  ...BOUNDS,
  "start_after",
  "after",
  "reverse",
  "limit",
  "values",
  "r",
  "timeout_ms",
  "wait_ms",
] as const;
const RANGE_DELETE_PARAMETERS = [...BOUNDS, "all", "after", "limit", "r", "w", "pw", "timeout_ms"] as const;
const CHANGES_PARAMETERS = ["after", "start", "wait_ms", "limit", "values", "timeout_ms"] as const;
type Parameter = (
  | typeof CHANGES_PARAMETERS
  | typeof LIST_PARAMETERS
  | typeof SCAN_PARAMETERS
  | typeof RANGE_PARAMETERS
  | typeof RANGE_DELETE_PARAMETERS
)[number];

const PAGE = /^\/v1\/(?:scan|(buckets)|kv\/([^/?]+))(?:\?(.*))?$/;

export function isPageRequest({
  method,
  url = "",
}: {
  method?: string | undefined;
  url?: string | undefined;
}): boolean {
  return (method === "GET" || method === "HEAD") && PAGE.test(url);
}

/** `target` must satisfy `isPageRequest`. The timeout is clamped to `maxTimeoutMs`. */
export function parsePageTarget(target: string, maxTimeoutMs: number): PageRequest {
  const [, buckets, bucket, query = ""] = PAGE.exec(target)!;
  if (buckets !== undefined) return parseBucketsQuery(query, maxTimeoutMs);
  const params = parseParameters(query, bucket === undefined ? SCAN_PARAMETERS : LIST_PARAMETERS);
  const text = (name: Parameter): string | undefined => params.get(name);
  const options = parseOptions(params, maxTimeoutMs);
  const bucketText = bucket ?? text("bucket");
  const bucketName = bucketText === undefined ? undefined : decodeSegment(bucketText, bucketRules);
  const prefix = decodePrefix(text("prefix") ?? "");
  const withValues = parseBoolean(params, "values") ?? true;
  const listing = parseBoolean(params, "include_items") === true ? "names" : "keys";
  const projection = bucket !== undefined ? listing : withValues ? "records" : "metadata";
  const limit = parseIntegerParam(params, "limit", {
    max: projection === "records" ? MAX_LIMIT_WITH_VALUES : MAX_LIMIT,
  });
  const cursor = parseCursor(params);
  const writtenBeforeMs = parseIntegerParam(params, "written_before_ms", { min: 0, max: MAX_TIME_MS });
  const filter = { bucket: bucketName, prefix, ...(writtenBeforeMs !== undefined && { writtenBeforeMs }) };
  return { ...filter, ...cursor, limit: limit ?? DEFAULT_LIMIT, projection, options };
}

/** See coordinator/scan/buckets.ts. */
const BUCKETS_CURSOR = /^(?:00(?:[0-9a-f]{2}){17,273}|01[0-9a-f]{32})?$/;

function parseBucketsQuery(query: string, maxTimeoutMs: number): PageRequest {
  const params = parseParameters(query, ["limit", "after", "r", "timeout_ms"]);
  const token = params.get("after") ?? "";
  if (!BUCKETS_CURSOR.test(token)) throw invalid("after must be the `next` value of an earlier page");
  return {
    bucket: undefined,
    prefix: new Uint8Array(0),
    after: token === "" ? undefined : Buffer.from(token, "hex"),
    limit: parseIntegerParam(params, "limit", { max: MAX_LIMIT }) ?? DEFAULT_LIMIT,
    projection: "buckets",
    options: parseOptions(params, maxTimeoutMs),
  };
}

/** A request for one page of a bucket's change feed. */
const CHANGES = /^\/v1\/changes\/([^/?]*)(?:\?(.*))?$/;

export function isChangesTarget(target: string): boolean {
  return CHANGES.test(target);
}

/** `target` must satisfy `isChangesTarget`. The timeout is clamped to `maxTimeoutMs`. */
export function parseChangesTarget(
  target: string,
  maxTimeoutMs: number,
): ChangesRequest & Pick<KvQuery, "waitMs"> {
  const [, bucketText, query = ""] = CHANGES.exec(target)!;
  const params = parseParameters(query, CHANGES_PARAMETERS);
  const [token, start] = [params.get("after"), params.get("start")];
  if (start !== undefined && (start !== "now" || token !== undefined))
    throw invalid("start must be `now`, and cannot be combined with after");
  // An empty cursor is refused, because it was probably lost, and starting over would hide the deletes since then.
  const after = token === undefined ? undefined : Buffer.from(token, "base64url");
  if (after?.toString("base64url") !== token) throw invalid(invalidCursor.message);
  return {
    bucket: decodeSegment(bucketText!, bucketRules),
    after,
    startsNow: start !== undefined,
    limit: parseIntegerParam(params, "limit", { max: MAX_LIMIT_WITH_VALUES }) ?? DEFAULT_LIMIT,
    projection: parseBoolean(params, "values") === false ? "metadata" : "records",
    options: parseOptions(params, maxTimeoutMs),
    waitMs: parseIntegerParam(params, "wait_ms", { max: MAX_WAIT_MS }),
  };
}

/** A request to read or delete one page of a collection. */
const RANGE = /^\/v1\/items\/([^/?]*)\/([^/?]*)(?:\?(.*))?$/;
const DEFAULT_RANGE_LIMIT = 100;
const MAX_RANGE_DELETE_LIMIT = 100;

export function isRangeTarget(target: string): boolean {
  return RANGE.test(target);
}

/** `target` must satisfy `isRangeTarget`. The timeout is clamped to `maxTimeoutMs`. */
export function parseRangeTarget(
  target: string,
  isDelete: boolean,
  maxTimeoutMs: number,
): RangeRequest & Pick<KvQuery, "waitMs"> {
  const [, bucketText, keyText, query = ""] = RANGE.exec(target)!;
  const [bucket, key] = [decodeSegment(bucketText!, bucketRules), decodeSegment(keyText!, keyRules)];
  const params = parseParameters(query, isDelete ? RANGE_DELETE_PARAMETERS : RANGE_PARAMETERS);
  const [from, to, prefix, startAfter] = ([...BOUNDS, "start_after"] as const).map((name) => {
    const text = params.get(name);
    // In a delete, an empty bound is more likely an unset variable than a wish to delete more.
    const isUnbounded = text === "" && !isDelete && name !== "to";
    if (text === undefined || isUnbounded) return undefined;
    return decodeSegment(text, { ...prefixRules, name: `parameter ${name}` });
  });
  if (from !== undefined && to !== undefined && compareBytes(from, to) >= 0)
    throw invalid("from must be less than to, even with reverse=true");
  const isBounded = BOUNDS.some((name) => params.has(name));
  if (isDelete && isBounded === (parseBoolean(params, "all") ?? false))
    throw invalid("a range delete requires either from, to or prefix, or all=true to delete every item");
  const limit = parseIntegerParam(params, "limit", {
    max: isDelete ? MAX_RANGE_DELETE_LIMIT : MAX_LIMIT_WITH_VALUES,
  });
  return {
    bucket,
    key,
    from,
    to,
    prefix,
    after: parseRangeCursor(params.get("after")) ?? startAfter,
    isReverse: parseBoolean(params, "reverse") ?? false,
    limit: limit ?? DEFAULT_RANGE_LIMIT,
    projection: parseBoolean(params, "values") === false ? "metadata" : "records",
    options: parseOptions(params, maxTimeoutMs),
    waitMs: parseIntegerParam(params, "wait_ms", { max: MAX_WAIT_MS }),
  };
}

/**
 * A range's cursor is its last sort key, in characters that no encoder changes. The prefix keeps a sort key
 * from being mistaken for one.
 */
const RANGE_CURSOR_PREFIX = "c1_";

export function encodeRangeCursor(sort: Uint8Array): string {
  return RANGE_CURSOR_PREFIX + Buffer.from(sort).toString("base64url");
}

function parseRangeCursor(token: string | undefined): Uint8Array | undefined {
  if (token === undefined || token === "") return undefined;
  const sort = Buffer.from(token.slice(RANGE_CURSOR_PREFIX.length), "base64url");
  if (sort.length > 0 && sort.length <= MAX_KEY_BYTES && encodeRangeCursor(sort) === token) return sort;
  throw invalid(
    "after must be the `next` value of an earlier page; to read behind a sort key, use start_after",
  );
}

function parseOptions(params: ReadonlyMap<Parameter, string>, maxTimeoutMs: number): RequestOptions {
  const options = [...params].filter(([name]) => optionName(name) !== undefined);
  return parseKvParameters(options, maxTimeoutMs).options;
}

function parseBoolean(params: ReadonlyMap<Parameter, string>, name: Parameter): boolean | undefined {
  const text = params.get(name);
  return text === undefined ? undefined : toBoolean(name, text);
}

/**
 * Returns the values by name. Unknown names are rejected, because ignoring a typo would change the
 * results.
 */
function parseParameters(query: string, known: readonly Parameter[]): Map<Parameter, string> {
  const params = new Map<Parameter, string>();
  for (const [text, value] of splitQuery(query)) {
    if (text === "consistent") throw consistentUnsupported();
    const name = known.find((each) => each === text);
    if (name === undefined)
      throw invalid(`unknown query parameter ${quoted(text)}; valid parameters are ${known.join(", ")}`);
    if (params.has(name)) throw invalid(`${name} is specified more than once`);
    params.set(name, value);
  }
  return params;
}

function parseCursor(params: ReadonlyMap<Parameter, string>): Pick<PageRequest, "after" | "segment"> {
  const of = parseIntegerParam(params, "segments", { max: MAX_SEGMENTS });
  if ((of === undefined) !== !params.has("segment"))
    throw invalid("segment and segments must be specified together");
  const index = parseIntegerParam(params, "segment", { min: 0, max: (of ?? 1) - 1 });
  const segment = of === undefined || index === undefined ? undefined : { index, of };
  const token = params.get("after");
  if (token === undefined || token === "") return { after: undefined, segment };
  if (!CURSOR.test(token)) throw invalid("after must be the `next` value of an earlier page");
  const after = Buffer.from(token, "hex");
  if (segment !== undefined && !isInSegment(segment, after))
    throw invalid("after belongs to a different segment");
  return { after, segment };
}

function isInSegment({ index, of }: NonNullable<PageRequest["segment"]>, position: Buffer): boolean {
  return position.compare(endOfShard(index - 1, of)) > 0 && position.compare(endOfShard(index, of)) <= 0;
}

const CURSOR = /^[0-9a-f]{32}$/;

function parseIntegerParam(
  params: ReadonlyMap<Parameter, string>,
  name: Parameter,
  { min = 1, max }: { min?: number; max: number },
): number | undefined {
  const text = params.get(name);
  if (text === undefined) return undefined;
  const value = parseInteger(text);
  if (value !== undefined && value >= min && value <= max) return value;
  throw invalid(`${name} must be an integer from ${min} to ${max}`);
}

function invalid(message: string): HttpError {
  return new HttpError(400, "invalid_query", message);
}
