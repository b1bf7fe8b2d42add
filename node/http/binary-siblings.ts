import type { IncomingHttpHeaders } from "node:http";
import { BINARY_SIBLINGS_TYPE } from "../../common/api/http.ts";
import type { VisibleSibling } from "../core/version/kind.ts";

/** The siblings format without JSON and base64 (docs/http.md#binary-siblings). */

export interface Siblings {
  readonly siblings: readonly VisibleSibling[];
  /** Encoded as in the context header. */
  readonly context: string | undefined;
  readonly etag: string;
  readonly ownersResponded: number;
  readonly ownersTotal: number;
}

const ACCEPT_PREFIX = `${BINARY_SIBLINGS_TYPE},`;
/** The bytes of the integers and times, before the siblings and in each of them. */
const [START_BYTES, SIBLING_BYTES] = [10, 30];
/** The range of a Date, in milliseconds from the Unix epoch. */
export const MAX_DATE_MS = 8.64e15;

export function acceptsBinarySiblings({ accept = "" }: IncomingHttpHeaders): boolean {
  return accept.startsWith(ACCEPT_PREFIX) || accept === BINARY_SIBLINGS_TYPE;
}

export function binaryLength({ siblings, etag, context = "" }: Siblings): number {
  let bytes = START_BYTES + etag.length + context.length;
  for (const { contentType, value } of siblings) bytes += SIBLING_BYTES + contentType.length + value.length;
  return bytes;
}

export function encodeBinary(body: Siblings): Buffer {
  const bytes = Buffer.allocUnsafe(binaryLength(body));
  let at = writeStart(bytes, body);
  for (const sibling of body.siblings) {
    at = writeMetadata(bytes, at, sibling);
    bytes.set(sibling.value, at);
    at += sibling.value.length;
  }
  return bytes;
}

/** Yields the same bytes as `encodeBinary`, without copying the values. */
export function* encodeBinaryChunks(body: Siblings): Generator<Uint8Array, void, void> {
  yield encodeStart(body);
  for (const sibling of body.siblings) {
    const metadata = Buffer.allocUnsafe(SIBLING_BYTES + sibling.contentType.length);
    writeMetadata(metadata, 0, sibling);
    yield metadata;
    yield sibling.value;
  }
}

function encodeStart(body: Siblings): Buffer {
  const bytes = Buffer.allocUnsafe(binaryLength({ ...body, siblings: [] }));
  writeStart(bytes, body);
  return bytes;
}

/** This and the following functions return the offset after what they have written. */
function writeStart(
  bytes: Buffer,
  { siblings, etag, context = "", ownersResponded, ownersTotal }: Siblings,
): number {
  bytes[0] = ownersResponded;
  bytes[1] = ownersTotal;
  return bytes.writeUInt32BE(siblings.length, writeText(bytes, writeText(bytes, 2, etag), context));
}

function writeMetadata(
  bytes: Buffer,
  at: number,
  { contentType, modifiedMs, lifetime, value }: VisibleSibling,
): number {
  at = writeTime(bytes, writeText(bytes, at, contentType), modifiedMs);
  at = writeTime(bytes, writeTime(bytes, at, lifetime.expiresAtMs), lifetime.renewableUntilMs);
  return bytes.writeUInt32BE(value.length, at);
}

function writeText(bytes: Buffer, at: number, text: string): number {
  at = bytes.writeUInt16BE(text.length, at);
  return at + bytes.write(text, at, "latin1");
}

function writeTime(bytes: Buffer, at: number, epochMs: number): number {
  return bytes.writeDoubleBE(Math.abs(epochMs) <= MAX_DATE_MS ? Math.trunc(epochMs) : 0, at);
}
