import type { StoredRow } from "../../../node/core/ports/database.ts";
import { isHintMarker, verifiedDigest } from "../../../node/core/storage/rows.ts";
import { decodeRecord } from "../../../node/core/version/codec.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";

/** Caches decoded records by row. This is safe because a file replaces rows and never mutates them. */
const decodeCache = new WeakMap<StoredRow, { readonly record: KeyRecord | undefined }>();

/**
 * Decodes the record in a row. Returns undefined if the row is corrupt or a hint marker.
 */
export function decodeValidRecord(row: StoredRow): KeyRecord | undefined {
  let cached = decodeCache.get(row);
  if (cached === undefined) {
    const isValid = verifiedDigest(row, simulatedHash) !== undefined;
    cached = { record: isValid && !isHintMarker(row) ? decodeRecord(row.record) : undefined };
    decodeCache.set(row, cached);
  }
  return cached.record;
}
