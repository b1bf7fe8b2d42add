import { redisBucket } from "../../../node/core/ring/ring.ts";

const utf8 = new TextEncoder();

/** The bucket of all keys that keep siblings. One is enough, because only what happens within a key matters. */
export const BUCKET = utf8.encode("simulated");

/** Keys with this prefix belong to a last-write-wins bucket. Those of Redis need no configuration. */
export const LWW_PREFIX = "lww";
const LWW_BUCKET = utf8.encode(redisBucket(1));

export function bucketAndKey(key: string): { bucket: Uint8Array; key: Uint8Array } {
  return { bucket: key.startsWith(LWW_PREFIX) ? LWW_BUCKET : BUCKET, key: utf8.encode(key) };
}
