import { isUtf8 } from "node:buffer";

/** How the names and values in a Redis hash or set become the text of a document, and back. */

/**
 * Documents hold text, so bytes that are not UTF-8 are escaped as NUL and their base64, and so are bytes that
 * would read as such an escape. Any other text that an HTTP client stores therefore stands for itself.
 */
export function toText(bytes: Buffer): string {
  const text = isUtf8(bytes) ? bytes.toString() : undefined;
  return text !== undefined && decodeEscape(text) === undefined ? text : `\0${bytes.toString("base64")}`;
}

export function toBytes(text: string): Buffer {
  return decodeEscape(text) ?? Buffer.from(text);
}

function decodeEscape(text: string): Buffer | undefined {
  if (!text.startsWith("\0")) return undefined;
  const bytes = Buffer.from(text.slice(1), "base64");
  return toText(bytes) === text ? bytes : undefined;
}
