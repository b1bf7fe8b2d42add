import { hash } from "node:crypto";
import { endOfShard, positionOf } from "../core/ring/ring.ts";
import type { PageResult, PageRequest } from "../core/coordinator/types.ts";

/** Rounding makes the next page re-read at most 1/64 of this page's range. */
const ROUNDING_DIVISOR = 64n;

/**
 * Rounds down a page's cursor so that it does not leak a key from another bucket. A page of one bucket can
 * end at any other bucket's key, and that position is the MD5 hash of a name that the client may not be
 * allowed to know. The cursor is never rounded below the page's last record, and no record of the bucket lies
 * between the rounded and the exact position, so the next page is the same either way.
 */
export function roundCursor<Result extends PageResult>(
  result: Result,
  { bucket, after, segment = { index: 0, of: 1 } }: Pick<PageRequest, "bucket" | "after" | "segment">,
): Result {
  if (result.kind !== "page" || result.next === undefined || bucket === undefined) return result;
  const end = toBigInt(result.next);
  const maxRounding = (end - toBigInt(after ?? endOfShard(segment.index - 1, segment.of))) / ROUNDING_DIVISOR;
  const bits = BigInt(maxRounding.toString(2).length - 1);
  const last = result.records.at(-1);
  const lastPosition = last === undefined ? 0n : toBigInt(positionOf(last, digester));
  if (lastPosition >= end || maxRounding <= 0n) return result;
  const rounded = (end >> bits) << bits;
  const next = Buffer.from(
    (rounded > lastPosition ? rounded : lastPosition).toString(16).padStart(32, "0"),
    "hex",
  );
  return { ...result, next };
}

const digester = { md5: (bytes: Uint8Array): Uint8Array => hash("md5", bytes, "buffer") };

function toBigInt(position: Uint8Array): bigint {
  return BigInt(`0x${Buffer.from(position).toString("hex")}`);
}
