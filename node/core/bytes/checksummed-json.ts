import type { Digester } from "../ports/world.ts";
import { decodeUtf8, MalformedBytes } from "./byte-reader.ts";

const CHECKSUM_PREFIX = '{"md5":"';
const CONTENT_PREFIX = '","content":';
const CONTENT_OFFSET = CHECKSUM_PREFIX.length + 32 + CONTENT_PREFIX.length;
const utf8 = new TextEncoder();

/**
 * Encodes `{"md5":"<hex>","content":<value>}`, where the checksum covers the exact text of the content. The
 * result is still JSON, so that an administrator can read it with ordinary tools.
 */
export function encodeChecksummedJson(value: object, hash: Digester): Uint8Array {
  return utf8.encode(wrap(JSON.stringify(value), hash));
}

/** Returns the content, or undefined if any byte differs from what `encodeChecksummedJson` wrote. */
export function decodeChecksummedJson(bytes: Uint8Array, hash: Digester): unknown {
  try {
    const text = decodeUtf8(bytes);
    const content = text.slice(CONTENT_OFFSET, -1);
    return text === wrap(content, hash) ? JSON.parse(content) : undefined;
  } catch (error) {
    if (error instanceof MalformedBytes || error instanceof SyntaxError) return undefined;
    throw error;
  }
}

function wrap(content: string, hash: Digester): string {
  let checksum = "";
  for (const byte of hash.md5(utf8.encode(content))) checksum += byte.toString(16).padStart(2, "0");
  return `${CHECKSUM_PREFIX}${checksum}${CONTENT_PREFIX}${content}}`;
}
