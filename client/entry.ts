import { isJsonType, isTextType } from "../common/api/content-type.ts";
import { bucketKind } from "../common/api/http.ts";
import { DynamoError } from "./errors.ts";
import { isObject, nameBytes, pathSegment } from "./http.ts";
import type { BucketKey, Name, Untyped } from "./options.ts";
import { findRoundedNumber } from "./value.ts";

/** Entries and siblings, and their JSON representation in scans and exports. */

/**
 * The result of reading a key: its siblings and the context that covers exactly those. Because the entry
 * carries the context, `put(entry, value)` replaces what was read and nothing else (Dynamo §4.4).
 */
export class Entry<T = Untyped> {
  readonly bucket: string | Uint8Array;
  readonly key: string | Uint8Array;
  /** The sort key of an item. Undefined for a plain key. */
  readonly sort: string | Uint8Array | undefined;
  /**
   * Empty if the key was not found. Several siblings are concurrent versions that the reader must reconcile.
   */
  readonly siblings: readonly Sibling<T>[];
  /** Opaque causal context. A missing value has one too. Empty in a bucket of documents, which have none. */
  readonly context: string;
  /** Identifies this state of the key, for `ifMatch`. A missing key has one too. */
  readonly etag: string;
  /** How many of the key's owners responded to the read. Undefined for an entry returned by a write. */
  readonly owners: OwnersResponded | undefined;

  constructor(fields: EntryFields) {
    this.bucket = fields.bucket;
    this.key = fields.key;
    this.sort = fields.sort;
    this.siblings = fields.siblings;
    this.context = fields.context;
    this.etag = fields.etag ?? "";
    this.owners = fields.owners;
  }

  get exists(): boolean {
    return this.siblings.length > 0;
  }

  /** Whether there are several siblings. Putting this entry resolves the conflict. */
  get conflicted(): boolean {
    return this.siblings.length > 1;
  }

  /** The only sibling, or undefined if there is none. Throws DynamoError siblings_unresolved if there are several. */
  get current(): Sibling<T> | undefined {
    if (!this.conflicted) return this.siblings[0];
    throw new DynamoError(
      `${nameOf(this)} has ${this.siblings.length} concurrent values; read them from the entry's siblings, pass ` +
        "update a merge option, as in { merge: (values) => values.flat() }, or overwrite them with put",
      { code: "siblings_unresolved" },
    );
  }

  /** The value of `current`: parsed JSON, a string for text, or else bytes. Undefined if the key has none. */
  get value(): T | undefined {
    const { current } = this;
    return withKeyInErrors(this, () => current?.value);
  }

  /** The bytes of `current`. */
  get bytes(): Uint8Array | undefined {
    return this.current?.bytes;
  }

  /** `current` as text. Also throws DynamoError unreadable_value if the value is not UTF-8. */
  text(): string | undefined {
    const { current } = this;
    return withKeyInErrors(this, () => current?.text());
  }

  /** `current` parsed as JSON. Also throws DynamoError unreadable_value if the value is not JSON. */
  json(): unknown {
    const { current } = this;
    return withKeyInErrors(this, () => current?.json());
  }

  /** `entry + 1` and `${entry}` would otherwise yield "[object Object]", and a put would store that. */
  [Symbol.toPrimitive](): never {
    throw notAValue("an entry");
  }

  /** Shows the value in `console.log`, which does not evaluate getters. */
  [Symbol.for("nodejs.util.inspect.custom")](): object {
    const { bucket, key, sort, etag, siblings } = this;
    const values = siblings.map((sibling) => {
      try {
        return sibling.value;
      } catch {
        return sibling.bytes;
      }
    });
    const content = this.conflicted ? { siblings: values.map((value) => ({ value })) } : { value: values[0] };
    return { bucket, key, ...(sort !== undefined && { sort }), ...content, etag };
  }
}

function notAValue(subject: string): DynamoError {
  return new DynamoError(`${subject} is neither a string nor a number; use its value`, {
    code: "invalid_argument",
  });
}

/** Throws DynamoError if the context is missing or empty, because a write without one would overwrite. */
export function contextOf({ bucket, context }: { readonly bucket: Name; readonly context?: string }): string {
  if (typeof context === "string" && context !== "") return context;
  assertNotDocument(bucket);
  throw new DynamoError(
    "the context is missing or empty; pass what get returned, even for a missing key, or write by bucket and " +
      "key to overwrite",
    { code: "invalid_argument" },
  );
}

/** Throws DynamoError wrong_bucket_kind, because writing back what was read would undo concurrent updates. */
export function assertNotDocument(bucket: Name): void {
  if (bucketKind(utf8.decode(nameBytes(bucket, "bucket"))) !== "documents") return;
  throw new DynamoError(
    "a bucket whose name ends in .doc has no contexts, so what was read cannot be written back: change fields " +
      "with document(bucket, key), or put or delete the whole document by bucket and key",
    { code: "wrong_bucket_kind" },
  );
}

/** Runs `read` and adds the bucket and key to the message of any unreadable_value error. */
export function withKeyInErrors<T>(target: BucketKey, read: () => T): T {
  const annotate = (error: unknown): unknown => {
    if (!(error instanceof DynamoError) || error.code !== "unreadable_value") return error;
    const name = nameOf(target);
    if (error.message.startsWith(name)) return error;
    return new DynamoError(`${name}: ${error.message}`, { code: error.code, cause: error });
  };
  try {
    const result = read();
    return result instanceof Promise
      ? (result.catch((error) => Promise.reject(annotate(error))) as T)
      : result;
  } catch (error) {
    throw annotate(error);
  }
}

/** For messages. */
export function nameOf({ bucket, key, sort }: BucketKey): string {
  const parts = sort === undefined ? [bucket, key] : [bucket, key, sort];
  return parts.map((part) => (typeof part === "string" ? part : utf8.decode(part))).join("/");
}

const utf8 = new TextDecoder();

export interface EntryFields {
  readonly bucket: string | Uint8Array;
  readonly key: string | Uint8Array;
  readonly sort?: string | Uint8Array | undefined;
  readonly siblings: readonly Sibling[];
  readonly context: string;
  readonly etag?: string;
  readonly owners?: OwnersResponded | undefined;
}

/** If a key was not found and fewer than R owners responded, it may exist on the owners that are down. */
export interface OwnersResponded {
  readonly responded: number;
  readonly total: number;
}

/** One version of a key's value. Siblings are concurrent: neither writer had seen the other's write. */
export class Sibling<T = Untyped> {
  readonly bytes: Uint8Array;
  readonly contentType: string;
  /** The time of the write, by the median of the nodes' clocks. Undefined if the server did not report it. */
  readonly modified: Date | undefined;
  /** Undefined if the value never expires. */
  readonly expires: Date | undefined;
  /** The end of the maximum age, or undefined if the value has none. Not reported by writes. */
  readonly renewableUntil: Date | undefined;
  #value: T | undefined;

  constructor({ bytes, contentType, modified, expires, renewableUntil }: SiblingFields) {
    this.bytes = bytes;
    this.contentType = contentType;
    this.modified = modified;
    this.expires = expires;
    this.renewableUntil = renewableUntil;
  }

  /**
   * What was put, by its content type: parsed JSON, a string for text, or else the bytes. Throws like `json`. Parsed
   * JSON is cached, because `entry.value.n = 2; put(entry, entry.value)` would otherwise store the old value.
   */
  get value(): T {
    if (isJsonType(this.contentType)) return (this.#value ??= this.json() as T);
    return (isTextType(this.contentType) ? this.text() : this.bytes) as T;
  }

  [Symbol.toPrimitive](): never {
    throw notAValue("a sibling");
  }

  /** Throws DynamoError unreadable_value if the bytes are not UTF-8. */
  text(): string {
    try {
      return strictUtf8.decode(this.bytes);
    } catch (cause) {
      throw new DynamoError("the value is not valid UTF-8; use bytes instead", {
        code: "unreadable_value",
        cause,
      });
    }
  }

  /**
   * Throws DynamoError unreadable_value if the bytes are not JSON, or contain a number that JavaScript
   * would round.
   */
  json(): unknown {
    const text = this.text().replace(/^\uFEFF/, "");
    let value: unknown;
    try {
      value = JSON.parse(text);
    } catch (cause) {
      const message = `the value is not JSON (its content type is ${this.contentType}); use text() or bytes`;
      throw new DynamoError(message, { code: "unreadable_value", cause });
    }
    const rounded = findRoundedNumber(text);
    if (rounded === undefined) return value;
    const message = `${rounded} does not fit in a JavaScript number; parse text() yourself`;
    throw new DynamoError(message, { code: "unreadable_value" });
  }
}

export interface SiblingFields {
  readonly bytes: Uint8Array;
  readonly contentType: string;
  readonly modified: Date | undefined;
  readonly expires: Date | undefined;
  readonly renewableUntil?: Date | undefined;
}

const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/**
 * The times of a value that merges these siblings: the latest ones, because it contains the data of them all.
 * Both are undefined if there is no sibling, or one never expires.
 */
export function latestExpiry(siblings: readonly Sibling[]): Pick<Sibling, "expires" | "renewableUntil"> {
  const latest = (times: readonly (Date | undefined)[]): Date | undefined =>
    times.length === 0 || times.includes(undefined) ? undefined : new Date(Math.max(...times.map(Number)));
  return {
    expires: latest(siblings.map(({ expires }) => expires)),
    renewableUntil: latest(siblings.map(({ expires, renewableUntil }) => renewableUntil ?? expires)),
  };
}

/**
 * The JSON form of a key and its values, used in scan pages and export files. Names are percent-encoded so
 * that any byte is preserved, and values are base64.
 */
export interface RecordJson {
  readonly bucket: string;
  readonly key: string;
  /** Present for an item. */
  readonly sort?: string | undefined;
  readonly siblings: readonly SiblingJson[];
}

export interface SiblingJson {
  readonly value: string;
  readonly contentType: string;
  readonly modified?: string | undefined;
  readonly expires?: string | undefined;
  readonly renewableUntil?: string | undefined;
}

export function entryToJson({ bucket, key, sort, siblings }: Entry): RecordJson {
  return {
    bucket: pathSegment(bucket, "bucket"),
    key: pathSegment(key, "key"),
    ...(sort !== undefined && { sort: pathSegment(sort, "sort key") }),
    siblings: siblings.map(({ bytes, contentType, modified, expires, renewableUntil }) => ({
      value: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64"),
      contentType,
      modified: modified?.toISOString(),
      expires: expires?.toISOString(),
      renewableUntil: renewableUntil?.toISOString(),
    })),
  };
}

/** Returns undefined if the JSON is malformed. */
export function parseEntry(record: unknown): Entry | undefined {
  if (!isObject(record) || !Array.isArray(record["siblings"])) return undefined;
  const name = parseBucketKey(record);
  const siblings = record["siblings"].map(parseSibling);
  if (name === undefined || siblings.includes(undefined)) return undefined;
  const context = typeof record["context"] === "string" ? record["context"] : "";
  const etag = typeof record["etag"] === "string" ? record["etag"] : "";
  return new Entry({ ...name, context, etag, siblings: siblings as Sibling[] });
}

/** Returns undefined if the JSON is malformed. An item must never be mistaken for its plain key. */
export function parseBucketKey(record: unknown): BucketKey | undefined {
  if (!isObject(record)) return undefined;
  const [bucket, key, sort] = ["bucket", "key", "sort"].map((field) => decodeName(record[field]));
  if (bucket === undefined || key === undefined) return undefined;
  if (!("sort" in record)) return { bucket, key };
  return sort === undefined ? undefined : { bucket, key, sort };
}

/** Returns undefined if the JSON is malformed. */
export function parseSibling(json: unknown): Sibling | undefined {
  if (!isObject(json)) return undefined;
  const { value, contentType, modified, expires } = json;
  if (typeof value !== "string" || typeof contentType !== "string") return undefined;
  const bytes = Buffer.from(value, "base64");
  const expiry = parseDate(expires);
  // Without these checks, plain text or a truncated value would pass as base64, and a malformed expiry as no expiry.
  if (bytes.toString("base64") !== value) return undefined;
  if (expires !== undefined && expiry === undefined) return undefined;
  const renewableUntil = parseDate(json["renewableUntil"]);
  if (json["renewableUntil"] !== undefined && renewableUntil === undefined) return undefined;
  return new Sibling({ bytes, contentType, modified: parseDate(modified), expires: expiry, renewableUntil });
}

/**
 * Decodes a percent-encoded name to a string if it is UTF-8, or else to bytes. Returns undefined if it is
 * malformed.
 */
export function decodeName(encoded: unknown): string | Uint8Array | undefined {
  if (typeof encoded !== "string" || !PERCENT_ENCODED.test(encoded)) return undefined;
  try {
    return decodeURIComponent(encoded);
  } catch {
    const bytes = encoded.replaceAll(/%(..)/g, (_, hex: string) =>
      String.fromCharCode(Number.parseInt(hex, 16)),
    );
    return Buffer.from(bytes, "latin1");
  }
}

export function parseDate(text: unknown): Date | undefined {
  const milliseconds = typeof text === "string" ? Date.parse(text) : Number.NaN;
  return Number.isNaN(milliseconds) ? undefined : new Date(milliseconds);
}

const PERCENT_ENCODED = /^(?:[\w.!~*'()-]|%[0-9A-Fa-f]{2})+$/;
