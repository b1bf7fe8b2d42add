import { compareBytes } from "../../../node/core/codec/bytes.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { type KeyRecord, merge } from "../../../node/core/version/record.ts";
import { stripSuperseded } from "../../../node/core/version/superseded.ts";
import { keyText } from "../workload/bucket.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

const MAX_SAMPLES = 30;
/** Records that were written at about the same time are the most likely to be concurrent. */
const NEARBY_RECORDS = 12;

/** I15: checks that the merge is a join on the records that nodes have written, of every kind and without exception. */
export class MergeLawChecker {
  readonly #records = new Map<string, KeyRecord[]>();

  onWrite(record: KeyRecord): void {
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
  const differ = (left: KeyRecord, right: KeyRecord): boolean =>
    compareBytes(encodeRecord(left), encodeRecord(right)) !== 0;
  const both = merge(a, b);
  if (differ(merge(a, a), a) || differ(merge(both, b), both)) return "idempotent";
  if (differ(both, merge(b, a))) return "commutative";
  return differ(merge(both, c), merge(a, merge(b, c))) ? "associative" : undefined;
}
