import { hash } from "node:crypto";
import { endOfShare, positionOf } from "../core/ring/ring.ts";
import type { PageResult, PageRequest } from "../core/coordinator/types.ts";

/** The next page reads at most one part in this many again. */
const PARTS = 64n;

/**
 * A page of one bucket may end at a key of any other. That position is the MD5 of a name which the client may
 * not know. So the end is rounded down, but not below the last record of the page. No record lies between
 * both ends, so the next page shows the same either way.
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
