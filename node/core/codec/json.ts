import type { Digester } from "../ports/runtime.ts";
import { allocate, compareBytes, decodeUtf8, MalformedBytes, toHex } from "./bytes.ts";

/** JSON helpers: bounded parsing of untrusted input, and checksummed documents for storage. */

/** Deeper than any document that DynamoKV uses, and shallow enough to traverse recursively. */
export const MAX_JSON_DEPTH = 64;

/**
 * Parses untrusted JSON, and throws MalformedBytes if it is invalid or exceeds the limits. `JSON.parse`
 * accepts any depth, but 100,000 nested arrays overflow the stack of the first function that recurses over
 * the result.
 *
 * @param maxElements limits the total number of arrays, objects and commas. `JSON.parse` allocates an object
 * for each pair of brackets, so 8 MiB of brackets would take 600 MiB of memory and two seconds.
 */
export function parseBoundedJson(bytes: Uint8Array, maxElements = Infinity): unknown {
  checkSize(bytes, maxElements);
  try {
    // Some encoders write a byte order mark, which a parser may ignore (RFC 8259, section 8.1).
    return JSON.parse(decodeUtf8(bytes).replace(/^\uFEFF/, ""));
  } catch (error) {
    throw new MalformedBytes(
      `invalid JSON or UTF-8 (${error instanceof Error ? error.message : "unreadable"})`,
    );
  }
}

/** Many JSON encoders write null for an optional field that is not set. */
export function withoutNulls(fields: Readonly<Record<string, unknown>>): Readonly<Record<string, unknown>> {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== null));
}

/** Counts brackets and commas outside strings. The count is exact for valid JSON. */
function checkSize(bytes: Uint8Array, maxElements: number): void {
  let depth = 0;
  let elements = 0;
  let inString = false;
  for (let i = 0; i < bytes.length; i++) {
    const byte = bytes[i];
    if (inString) {
      if (byte === BACKSLASH) i += 1;
      else if (byte === QUOTE) inString = false;
    } else if (byte === QUOTE) inString = true;
    else if (byte === CLOSE_BRACKET || byte === CLOSE_BRACE) depth -= 1;
    else if (byte === OPEN_BRACKET || byte === OPEN_BRACE || byte === COMMA) {
      if (byte !== COMMA && ++depth > MAX_JSON_DEPTH)
        throw new MalformedBytes(`JSON nesting depth ${depth} exceeds the limit of ${MAX_JSON_DEPTH}`);
      if (++elements > maxElements) throw new MalformedBytes(`JSON has more than ${maxElements} elements`);
    }
  }
}

const COMMA = 0x2c;
const QUOTE = 0x22;
const BACKSLASH = 0x5c;
const OPEN_BRACKET = 0x5b;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;

const CHECKSUM_PREFIX = '{"md5":"';
const CONTENT_PREFIX = '","content":';
const CONTENT_OFFSET = CHECKSUM_PREFIX.length + 32 + CONTENT_PREFIX.length;
const utf8 = new TextEncoder();

/**
 * Encodes `{"md5":"<hex>","content":<value>}`, where the checksum covers the exact text of the content. The
 * result is still JSON, so that an administrator can read it with ordinary tools.
 */
export function encodeChecksummedJson(value: object, hash: Digester): Uint8Array {
  return wrap(JSON.stringify(value), hash);
}

/** Returns the content, or undefined if any byte differs from what `encodeChecksummedJson` wrote. */
export function decodeChecksummedJson(bytes: Uint8Array, hash: Digester): unknown {
  try {
    const content = decodeUtf8(bytes).slice(CONTENT_OFFSET, -1);
    return compareBytes(bytes, wrap(content, hash)) === 0 ? JSON.parse(content) : undefined;
  } catch (error) {
    if (error instanceof MalformedBytes || error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** Every commit calls this for the database's identity, so it encodes in place. */
function wrap(content: string, hash: Digester): Uint8Array {
  const bytes = allocate(CONTENT_OFFSET + 3 * content.length + 1);
  const end = CONTENT_OFFSET + utf8.encodeInto(content, bytes.subarray(CONTENT_OFFSET)).written;
  const checksum = toHex(hash.md5(bytes.subarray(CONTENT_OFFSET, end)));
  utf8.encodeInto(`${CHECKSUM_PREFIX}${checksum}${CONTENT_PREFIX}`, bytes);
  bytes[end] = CLOSE_BRACE;
  return bytes.subarray(0, end + 1);
}
