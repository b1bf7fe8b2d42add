import { isUtf8 } from "node:buffer";
import { hash } from "node:crypto";
import { decodeName, parseSibling, Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { isObject, LONE_SURROGATE, namePath, pathSegment } from "../../client/http.ts";
import type { BucketKey, Name } from "../../client/options.ts";
import { hasOtherCharset, isJson, isJsonType, JSON_TYPE, TEXT_TYPE } from "../../common/api/content-type.ts";
import { bucketKind, DEFAULT_CONTENT_TYPE, MAX_BUCKET_BYTES, MAX_KEY_BYTES } from "../../common/api/http.ts";

/**
 * The JSON Lines that an import reads (docs/moving-data.md). A plain line has one value and literal names.
 * An export line has `siblings`, base64 and percent-encoded names, and so has a `converted` one, which comes from
 * another store. Nothing is guessed or ignored, because another tool may have written the file.
 */

/** One key of a file. */
export interface KeyLine extends BucketKey {
  readonly siblings: readonly Sibling[];
  /**
   * Whether the bucket's TTL and maximum age apply where the line has no time, as for an ordinary put. In an export,
   * a missing time means that the value has no such limit.
   */
  readonly usesDefaults: boolean;
  /** Whether to write the key only if it has no intact copy, and not if it is merely missing. */
  readonly onlyIfLost?: boolean;
  /**
   * Whether a last-write-wins bucket has this value already. Without it, a later expiry in the store is taken for a
   * renewal, and is no difference.
   */
  readonly equals?: (stored: Sibling) => boolean;
  /** Such as "store.jsonl:7". Undefined in a backup, whose files nobody edits. */
  readonly position?: string;
  /** The length of the line in bytes. */
  readonly size: number;
  /** The file offset of the next line. */
  readonly end: number;
}

export interface ImportFile {
  readonly name: string;
  /** Skips the lines of other buckets. */
  readonly bucket?: string | undefined;
  /** Replaces the bucket of each line. */
  readonly into?: string | undefined;
  /** Whether the file is read only once, so that the lines before a malformed one have been imported. */
  readonly isStream: boolean;
}

/** Bounds the memory for finding a repeated key. */
const MAX_REMEMBERED_KEYS = 500_000;

/** Throws DynamoError invalid_argument for a malformed line. */
export async function* parseFile(
  chunks: AsyncIterable<Uint8Array>,
  { name, bucket, into, isStream }: ImportFile,
): AsyncGenerator<KeyLine, void, undefined> {
  const selected = bucket === undefined ? undefined : pathSegment(bucket, "bucket");
  /** By the hash of the name of each plain line. */
  const lineNumbers = new Map<string, number>();
  let firstBucket: string | undefined;
  let number = 0;
  const parse = (line: Line): KeyLine | undefined => {
    const text = decodeLine(line.bytes);
    if (text === "") return undefined;
    const record = parseObject(text);
    const sources = splitFields(text);
    const isExported = "siblings" in record;
    const own =
      "bucket" in record || into === undefined ? parseName(record, "bucket", isExported) : undefined;
    const source = own === undefined ? undefined : pathSegment(own, "bucket");
    if (source !== undefined && selected !== undefined && source !== selected) return undefined;
    if (source !== undefined && selected === undefined && into !== undefined) {
      firstBucket ??= source;
      // A stream always needs --bucket, because its first keys would be stored before a second bucket is noticed.
      if (isStream || source !== firstBucket)
        throw new LineError(
          `"bucket" is ${source}, but ${isStream ? "a stream may have others" : `an earlier line has ${firstBucket}`}; ` +
            `pass --bucket to choose the one to import into ${into}`,
        );
    }
    const target = into ?? own!;
    const parsed = isExported
      ? parseExported(record, target)
      : parsePlain(record, sources.get("value"), target);
    if (!isExported) {
      const id = hash("md5", namePath(parsed), "binary");
      const earlier = lineNumbers.get(id);
      if (earlier !== undefined)
        throw new LineError(
          `"key" is the same as in line ${earlier}; to keep both, give each a "sort" field`,
        );
      if (lineNumbers.size < MAX_REMEMBERED_KEYS) lineNumbers.set(id, number);
    }
    return { ...parsed, position: `${name}:${number}`, size: line.bytes.length, end: line.end };
  };
  for await (const line of splitLines(chunks, { name, start: 0 })) {
    number += 1;
    try {
      const parsed = parse(line);
      if (parsed !== undefined) yield parsed;
    } catch (error) {
      if (!(error instanceof LineError)) throw error;
      const state =
        isStream && number > 1 ? "Only the lines before it were processed" : "Nothing was imported";
      throw new DynamoError(`${name}:${number}: ${error.message}. ${state}`, { code: "invalid_argument" });
    }
  }
}

/** Throws DynamoError invalid_argument if the line is malformed. */
export function parseBackupLine({ bytes, end }: Line, fileName: string): KeyLine {
  try {
    const record = parseObject(decodeLine(bytes));
    return { ...parseExported(record, parseName(record, "bucket", true)), size: bytes.length, end };
  } catch (error) {
    if (!(error instanceof LineError)) throw error;
    throw new DynamoError(`${fileName} has a malformed line: ${error.message}`, { code: "invalid_argument" });
  }
}

class LineError extends Error {}

type Fields = Readonly<Record<string, unknown>>;
type Content = Omit<KeyLine, "position" | "size" | "end">;

/** `trim` also removes a byte order mark and a carriage return. */
function decodeLine(bytes: Uint8Array): string {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  const start = buffer.toString("hex", 0, 2);
  if (start === "1f8b")
    throw new LineError("the file is compressed; use `gunzip < FILE | dynamokv import -`");
  if (/^(?:fffe|feff|7b00|007b)$/.test(start))
    throw new LineError("the file is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`");
  if (!isUtf8(buffer)) throw new LineError("the line is not UTF-8; convert the file with iconv");
  return buffer.toString().trim();
}

function parseObject(text: string): Fields {
  const expected =
    'each line must be one object, such as {"bucket":"b","key":"k","value":1}, as `jq -c` prints them';
  let record: unknown;
  try {
    record = JSON.parse(text);
  } catch (error) {
    if (/\}\r+\{/.test(text))
      throw new LineError("the lines end with CR; convert them with `tr '\\r' '\\n'`");
    throw new LineError(`not JSON (${(error as Error).message}); ${expected}`);
  }
  if (!isObject(record)) throw new LineError(`found ${describeType(record)}, but ${expected}`);
  return record;
}

/** @param source the JSON text of `value` */
function parsePlain(record: Fields, source: string | undefined, bucket: Name): Content {
  checkFields(record, ["bucket", "key", "sort", "value", "base64", "contentType", "expires"]);
  const names = parseNames(record, bucket, false);
  if ((source !== undefined) === "base64" in record)
    throw new LineError(
      source === undefined ? '"value" is missing' : '"value" and "base64" cannot be combined',
    );
  const type = "contentType" in record ? parseString(record, "contentType") : undefined;
  const expires = parseTime(record, "expires");
  const toContent = (bytes: Uint8Array, defaultType: string): Content => ({
    ...names,
    siblings: [new Sibling({ bytes, contentType: type ?? defaultType, modified: undefined, expires })],
    usesDefaults: true,
  });
  if (source === undefined) {
    const sibling = parseSibling({ value: record["base64"], contentType: "" });
    if (sibling === undefined) throw new LineError('"base64" must be a string of padded base64');
    return toContent(sibling.bytes, DEFAULT_CONTENT_TYPE);
  }
  const { value } = record;
  const isDocument = bucketKind(pathSegment(bucket, "bucket")) === "documents";
  if (hasOtherCharset(type ?? ""))
    throw new LineError(
      '"contentType" names another charset, but "value" is stored as UTF-8; use "base64" instead',
    );
  const hasJsonType = isJsonType(type ?? "");
  if (typeof value !== "string" || (isDocument && !hasJsonType))
    return toContent(Buffer.from(source), JSON_TYPE);
  if (LONE_SURROGATE.test(value))
    throw new LineError('"value" has a lone surrogate, which UTF-8 cannot encode');
  if (hasJsonType && !isJson(value))
    throw new LineError(`"value" is a string, which is stored as its text, but that is not ${type}`);
  return toContent(Buffer.from(value), TEXT_TYPE);
}

function parseExported(record: Fields, bucket: Name): Content {
  // A record that was copied from a scan may also have a context and an ETag.
  checkFields(record, ["bucket", "key", "sort", "siblings", "converted", "context", "etag"]);
  const { converted = false } = record;
  if (typeof converted !== "boolean")
    throw new LineError(`"converted" must be true or false, not ${describeType(converted)}`);
  const list = record["siblings"];
  if (!Array.isArray(list) || list.length === 0 || !list.every(isObject))
    throw new LineError(`"siblings" must be a list of objects; ${USE_PLAIN_LINE}`);
  const siblings = list.map((fields, i) => {
    const path = `siblings[${i}].`;
    checkFields(fields, ["value", "contentType", "modified", "expires", "renewableUntil"], path);
    parseString(fields, "contentType", path);
    const [modified, expires, renewableUntil] = ["modified", "expires", "renewableUntil"].map((field) =>
      parseTime(fields, field, path)?.toISOString(),
    );
    const sibling = parseSibling({ ...fields, modified, expires, renewableUntil });
    if (sibling === undefined) throw new LineError(`"${path}value" must be padded base64; ${USE_PLAIN_LINE}`);
    // Require `modified`, which only an export writes, to catch text that happens to be valid base64, such as "Peru".
    if (sibling.modified === undefined)
      throw new LineError(`"${path}modified" is missing; ${USE_PLAIN_LINE}`);
    return sibling;
  });
  return { ...parseNames(record, bucket, true), siblings, usesDefaults: converted };
}

const USE_PLAIN_LINE = 'for data that is not from an export, replace "siblings" with a plain "value"';

function checkFields(record: Fields, valid: readonly string[], path = ""): void {
  const unknown = Object.keys(record).find((field) => !valid.includes(field));
  if (unknown !== undefined)
    throw new LineError(
      `unknown field ${JSON.stringify(path + unknown)}; valid fields are ${valid.join(", ")}`,
    );
}

function parseNames(record: Fields, bucket: Name, isExported: boolean): BucketKey {
  const key = parseName(record, "key", isExported);
  return { bucket, key, sort: "sort" in record ? parseName(record, "sort", isExported) : undefined };
}

function parseName(record: Fields, field: "bucket" | "key" | "sort", isExported: boolean): Name {
  if (field === "bucket" && !(field in record))
    throw new LineError('"bucket" is missing; add it to each line, or pass --into BUCKET');
  const text = parseString(record, field);
  if (LONE_SURROGATE.test(text))
    throw new LineError(`"${field}" has a lone surrogate, which UTF-8 cannot encode`);
  const name = isExported ? decodeName(text) : text;
  if (name === undefined) throw new LineError(`"${field}" must be percent-encoded; ${USE_PLAIN_LINE}`);
  const maxBytes = field === "bucket" ? MAX_BUCKET_BYTES : MAX_KEY_BYTES;
  if (Buffer.byteLength(name) > maxBytes) throw new LineError(`"${field}" is longer than ${maxBytes} bytes`);
  return name;
}

function parseString(record: Fields, field: string, path = ""): string {
  const value = record[field];
  if (typeof value === "string" && value !== "") return value;
  const problem =
    value === undefined
      ? "is missing"
      : value === ""
        ? "is empty"
        : `must be a string, not ${describeType(value)}`;
  throw new LineError(`"${path}${field}" ${problem}`);
}

/** `Date.parse` alone accepts "1", takes a time without an offset as local, and turns February 30 into March. */
function parseTime(record: Fields, field: string, path = ""): Date | undefined {
  const text = record[field];
  if (text === undefined) return undefined;
  const [, day, clock, hours = "+00", minutes = "00"] = (typeof text === "string" && TIME.exec(text)) || [];
  const time = new Date(day === undefined ? Number.NaN : `${day}T${clock}${hours}:${minutes}`);
  if (!Number.isNaN(time.getTime()) && new Date(day!).toISOString().startsWith(day!)) return time;
  throw new LineError(`"${path}${field}" must be a time with its offset, such as "2040-01-31T10:00:00Z"`);
}

/** RFC 3339, and the shorter offsets and times that ISO 8601 and SQL databases have. */
const TIME = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(?:Z|UTC|([+-]\d\d)(?::?(\d\d))?)$/i;

function describeType(value: unknown): string {
  if (value === null) return "null";
  return Array.isArray(value) ? "an array" : typeof value === "object" ? "an object" : `a ${typeof value}`;
}

/** Returns the source text of each field of a valid JSON object. Serializing it again would round long numbers. */
function splitFields(json: string): Map<string, string> {
  const sources = new Map<string, string>();
  let [depth, start, colon] = [0, 1, 0];
  for (let i = 1; i < json.length; i++) {
    const character = json[i];
    if (character === '"') {
      for (i++; json[i] !== '"'; i++) if (json[i] === "\\") i++;
    } else if (character === "{" || character === "[") depth++;
    else if (depth > 0) depth -= Number(character === "}" || character === "]");
    else if (character === ":") colon = i;
    else if (colon > start && (character === "," || character === "}")) {
      const field = JSON.parse(json.slice(start, colon)) as string;
      if (sources.has(field)) throw new LineError(`"${field}" appears twice`);
      sources.set(field, json.slice(colon + 1, i).trim());
      start = i + 1;
    }
  }
  return sources;
}

export interface Line {
  readonly bytes: Uint8Array;
  /** The file offset of the next line. */
  readonly end: number;
}

/**
 * Splits a stream of chunks into lines. Holds one line and one chunk in memory.
 *
 * @param name the file name, for error messages
 * @param start the file offset of the first chunk
 */
export async function* splitLines(
  chunks: AsyncIterable<Uint8Array>,
  { name, start }: { name: string; start: number },
): AsyncGenerator<Line, void, undefined> {
  let fragments: Uint8Array[] = [];
  let bufferedBytes = 0;
  let end = start;
  for await (const chunk of chunks) {
    let from = 0;
    for (let at = chunk.indexOf(NEWLINE); at >= 0; at = chunk.indexOf(NEWLINE, from)) {
      const bytes = Buffer.concat([...fragments, chunk.subarray(from, at)]);
      fragments = [];
      bufferedBytes = 0;
      end += bytes.length + 1;
      yield { bytes, end };
      from = at + 1;
    }
    fragments.push(chunk.subarray(from));
    bufferedBytes += chunk.length - from;
    if (bufferedBytes > MAX_LINE_BYTES) {
      const message = `${name}: not JSON Lines: the line after byte ${end} exceeds ${MAX_LINE_BYTES} bytes`;
      throw new DynamoError(message, { code: "invalid_argument" });
    }
  }
  if (bufferedBytes > 0) yield { bytes: Buffer.concat(fragments), end: end + bufferedBytes };
}

const NEWLINE = 10;
/** Matches the largest response that the client accepts. */
const MAX_LINE_BYTES = 64 * 1024 * 1024;
