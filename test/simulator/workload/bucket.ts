import { redisBucket } from "../../../node/core/ring/ring.ts";

const utf8 = new TextEncoder();

/** The bucket for all keys that keep siblings. One is enough because all checks are per key. */
export const BUCKET = utf8.encode("simulated");

/** Keys with this prefix go to a Redis bucket, which is last-write-wins without any configuration. */
export const LWW_PREFIX = "lww";
const LWW_BUCKET = utf8.encode(redisBucket(1));

/** Keys with this prefix are documents. They have a bucket of their own, which the scans do not read. */
export const DOCUMENT_PREFIX = "doc";
const DOCUMENT_BUCKET = utf8.encode("documents");

export function bucketAndKey(key: string): { bucket: Uint8Array; key: Uint8Array } {
  if (key.startsWith(DOCUMENT_PREFIX)) return { bucket: DOCUMENT_BUCKET, key: utf8.encode(key) };
  return { bucket: key.startsWith(LWW_PREFIX) ? LWW_BUCKET : BUCKET, key: utf8.encode(key) };
}
