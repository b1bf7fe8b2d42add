import { hash } from "node:crypto";
import { endOfShare, positionOf } from "../core/ring/ring.ts";
import type { PageResult, PageRequest } from "../core/coordinator/types.ts";

/** Rounding makes the next page re-read at most 1/64 of this page's range. */
const PARTS = 64n;

/**
 * Rounds down a page's cursor so that it does not leak a key from another bucket. A page of one bucket can
 * end at any other bucket's key, and that position is the MD5 hash of a name that the client may not be
 * allowed to know. The cursor is never rounded below the page's last record, and no record of the bucket lies
 * between the rounded and the exact position, so the next page is the same either way.
 */
export function withRoundEnd(
  outcome: PageResult,
  { bucket, after, segment = { index: 0, of: 1 } }: Pick<PageRequest, "bucket" | "after" | "segment">,
): PageResult {
  if (outcome.kind !== "page" || outcome.next === undefined || bucket === undefined) return outcome;
  const end = numberOf(outcome.next);
  const part = (end - numberOf(after ?? endOfShare(segment.index - 1, segment.of))) / PARTS;
  const bits = BigInt(part.toString(2).length - 1);
  const last = outcome.records.at(-1);
  const shown = last === undefined ? 0n : numberOf(positionOf(last, digester));
  if (shown >= end || part <= 0n) return outcome;
  const round = (end >> bits) << bits;
  const next = Buffer.from((round > shown ? round : shown).toString(16).padStart(32, "0"), "hex");
  return { ...outcome, next };
}

const digester = { md5: (bytes: Uint8Array): Uint8Array => hash("md5", bytes, "buffer") };

function numberOf(position: Uint8Array): bigint {
  return BigInt(`0x${Buffer.from(position).toString("hex")}`);
}
