import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { Digester } from "../../../../../node/core/ports/runtime.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyRecord } from "../../../../../node/core/version/record.ts";

/** A valid record with this much padding, which belongs at `position` under `placingHash`. */
export function recordAt(position: Uint8Array, paddingBytes: number): Uint8Array {
  const unknownFields = [{ tag: 99, bytes: new Uint8Array(paddingBytes) }];
  return encodeRecord({ ...emptyRecord({ bucket: Uint8Array.of(98), key: position }), unknownFields });
}

/** MD5, except that the name of such a record, which has 18 bytes, hashes to its key. */
export const placingHash: Digester = {
  md5: (bytes) => (bytes.length === 18 ? bytes.slice(2) : md5Digester.md5(bytes)),
};
