import { allocate } from "./slab.ts";

/**
 * Bytes as a string, with one character for each. Such a string can be the key of a Map. It also is the
 * cheapest way to keep a few bytes: a Uint8Array of its own takes some 200 bytes more.
 *
 * For 64 KiB at most, because each byte passes the stack.
 */
export function latin1Of(bytes: Uint8Array): string {
  // A spread would run an iterator, at each request.
  return Reflect.apply(String.fromCharCode, undefined, bytes) as string;
}

/** The reverse of `latin1Of`. The result is a part of a slab (slab.ts). */
export function bytesOfLatin1(text: string): Uint8Array {
  const bytes = allocate(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  return bytes;
}

/** The same as `latin1Of(bytes) === text`, without making a string. */
export function isLatin1Of(text: string, bytes: Uint8Array): boolean {
  if (text.length !== bytes.length) return false;
  for (let i = 0; i < bytes.length; i++) if (text.charCodeAt(i) !== bytes[i]) return false;
  return true;
}
