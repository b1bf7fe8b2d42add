import { compareBytes } from "../../../node/core/codec/bytes.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { summarize } from "../../../node/core/version/consensus.ts";
import { eraseExpired, sweepableAt } from "../../../node/core/version/erasure.ts";
import { applyGc } from "../../../node/core/version/gc.ts";
import { isTombstone, type KeyRecord, merge, removableAt } from "../../../node/core/version/record.ts";
import { stripSuperseded } from "../../../node/core/version/superseded.ts";
import { keyText } from "../workload/bucket.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";

const MAX_SAMPLES = 30;
/** Records that were written at about the same time are the most likely to be concurrent. */
const NEARBY_RECORDS = 12;

/** I15: checks that the merge is a join on the records that nodes commit, of every kind and without exception. */
export class MergeLawChecker {
  readonly #records = new Map<string, KeyRecord[]>();

  onCommit(record: KeyRecord): void {
    const name = `${record.bucket.join()} ${record.key.join()}`;
    if (!this.#records.has(name)) this.#records.set(name, []);
    this.#records.get(name)!.push(stripSuperseded(record));
  }

  findBrokenLaw(random: SeededRandom): string | undefined {
    for (const records of this.#records.values())
      for (let i = 0; i < Math.min(MAX_SAMPLES, records.length / 3); i++) {
        const at = random.below(records.length);
        const nearby = records.slice(at, at + NEARBY_RECORDS);
        const law = checkLaws(
          random.pick(nearby),
          random.pick(nearby),
          random.pick(i % 2 ? nearby : records),
        );
        if (law !== undefined) return `${keyText(records[0]!)}: the merge is not ${law}`;
      }
    return undefined;
  }
}

function checkLaws(a: KeyRecord, b: KeyRecord, c: KeyRecord): string | undefined {
  const both = merge(a, b);
  if (differ(merge(a, a), a) || differ(merge(both, b), both)) return "idempotent";
  if (differ(both, merge(b, a))) return "commutative";
  // Owners prune at different times. Few keys get enough actors for that in a run, so it is tried on every sample.
  if (differ(merge(prune(a), a), a)) return "the inverse of pruning";
  const erased = eraseExpired(a, Number.MAX_SAFE_INTEGER);
  if (differ(merge(merge(erased, b), a), both)) return "the inverse of erasure";
  if (differ(merge(erased, b), merge(b, erased))) return "commutative with an erased value";
  return differ(merge(both, c), merge(a, merge(b, c))) ? "associative" : undefined;
}

/**
 * I17: a row only grows in the order of the merge, unless it is pruned. Repair would soon bring back what one replica
 * has dropped, so a client seldom notices.
 */
export function findRegression(before: KeyRecord | undefined, written: KeyRecord): string | undefined {
  if (before === undefined) return undefined;
  const after = stripSuperseded(written);
  if (!differ(merge(before, after), after) || !differ(prune(before), after)) return undefined;
  return `wrote a record of ${keyText(after)} that lacks a part of the one that it replaced`;
}

/** I20: a swap leaves what a merge would have. A record is undefined if it is corrupt. */
export function checkSwap(before: KeyRecord | undefined, after: KeyRecord | undefined): string | undefined {
  if (after === undefined) return "swapped in a corrupt record";
  if (before === undefined) return undefined;
  if (differ(merge(before, after), after))
    return `swapped ${keyText(after)}, but a merge gives another record`;
  const isMisindexed =
    isTombstone(before) !== isTombstone(after) ||
    removableAt(after) < removableAt(before) ||
    sweepableAt(after) < sweepableAt(before);
  return isMisindexed ? `swapped ${keyText(after)}, which needs other index entries` : undefined;
}

/** The record after a GC round that has found it live, and the same on all owners. */
function prune(record: KeyRecord): KeyRecord {
  const [dots, consensus] = [record.siblings.map(({ dot }) => dot), summarize(record.consensus)];
  const pruned = applyGc(record, { ...record, dots, consensus, rank: undefined, endedMs: Infinity }, 0);
  if (typeof pruned === "string")
    throw new Error(`GC decided to ${pruned} ${keyText(record)} instead of pruning it`);
  return pruned;
}

function differ(left: KeyRecord, right: KeyRecord): boolean {
  return compareBytes(encodeRecord(left), encodeRecord(right)) !== 0;
}
