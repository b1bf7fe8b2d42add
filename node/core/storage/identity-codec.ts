import { decodeChecksummedJson, encodeChecksummedJson } from "../codec/json.ts";
import { parseGcEpoch, type StoreIdentity } from "../ports/database.ts";
import type { Digester } from "../ports/runtime.ts";

/** Encodes the identity row of a database. It has a checksum because other nodes act on its content. */
export function encodeIdentity(identity: StoreIdentity, hash: Digester): Uint8Array {
  return encodeChecksummedJson(identity, hash);
}

/** Returns undefined if the row is corrupt: its checksum does not match, or its GC epoch is impossible. */
export function decodeIdentity(bytes: Uint8Array, hash: Digester): StoreIdentity | undefined {
  const identity = decodeChecksummedJson(bytes, hash) as StoreIdentity | undefined;
  return parseGcEpoch(identity?.gcEpoch) === undefined ? undefined : identity;
}
