import { ByteWriter, compareBytes, encodeUtf8, tryDecode } from "../../codec/bytes.ts";
import {
  decode,
  encode,
  list,
  literal,
  md5,
  oneOf,
  optional,
  struct,
  type TypeOf,
  varint,
} from "../../codec/codec.ts";
import { logOriginCodec } from "../../ports/change-log.ts";
import type { Digester } from "../../ports/runtime.ts";

/**
 * The cursor of a change feed, which is all the state that a consumer has. It takes at most 46 bytes, and 24 for each
 * member. Its checksum covers the bucket too. It is not signed, because a forged cursor reveals
 * nothing that a scan would not, and because it must outlast a rotation of the secret.
 */

/** What the page that returned the cursor said: `more`, neither, or `caughtUp`. */
const progressCodec = oneOf(
  { more: literal("more"), partial: literal("partial"), caught_up: literal("caught_up") },
  (progress) => progress,
);

const cursorCodec = struct({
  progress: progressCodec,
  cluster: varint,
  // The ring under which the page was read.
  ring: struct({ generation: varint, epoch: varint }),
  // The position up to which the existing keys have been scanned. Undefined when the scan is over.
  scanned: optional(md5),
  // How many logs have been lost since the cursor began or last caught up, and how many owners a key had then.
  lostLogs: varint,
  owners: varint,
  // "end" stands for a member that has been down since the cursor began. Members that joined later may be missing.
  logs: list(struct({ member: varint, from: logOriginCodec }), Infinity),
});
export type Cursor = TypeOf<typeof cursorCodec>;

const CHECKSUM_BYTES = 8;

export function encodeCursor(cursor: Cursor, bucket: Uint8Array, hash: Digester): Uint8Array {
  const body = encode(cursorCodec, cursor);
  const writer = new ByteWriter(body.length + CHECKSUM_BYTES).raw(body).raw(checksumOf(body, bucket, hash));
  // Copied, because a request that waits for changes keeps its cursor.
  return writer.finish().slice();
}

/** Returns undefined if the bytes are malformed, or a cursor of another bucket. */
export function decodeCursor(bytes: Uint8Array, bucket: Uint8Array, hash: Digester): Cursor | undefined {
  const body = bytes.subarray(0, -CHECKSUM_BYTES);
  const isIntact = compareBytes(checksumOf(body, bucket, hash), bytes.subarray(body.length)) === 0;
  return isIntact ? tryDecode(() => decode(cursorCodec, body)) : undefined;
}

/** Whether this is a cursor of the bucket from before cursors named their cluster, when the checksum covered its ID. */
export function isRetiredCursor(
  bytes: Uint8Array,
  clusterId: string,
  bucket: Uint8Array,
  hash: Digester,
): boolean {
  const body = bytes.subarray(0, -CHECKSUM_BYTES);
  const checksum = hash.md5(new ByteWriter().text(clusterId).bytes(bucket).raw(body).finish());
  return compareBytes(checksum.subarray(0, CHECKSUM_BYTES), bytes.subarray(body.length)) === 0;
}

/** Reads the first field, without verifying the cursor. */
export function progressOf(cursor: Uint8Array): Cursor["progress"] | undefined {
  return tryDecode(() => decode(progressCodec, cursor.subarray(0, 1)));
}

/** Stands for a node or a cluster in a cursor: 40 bits of the hash of its ID. */
export function shortId(id: string, hash: Digester): number {
  return hash
    .md5(encodeUtf8(id))
    .subarray(0, 5)
    .reduce((sum, byte) => 256 * sum + byte, 0);
}

function checksumOf(body: Uint8Array, bucket: Uint8Array, hash: Digester): Uint8Array {
  const input = new ByteWriter().bytes(bucket).raw(body).finish();
  return hash.md5(input).subarray(0, CHECKSUM_BYTES);
}
