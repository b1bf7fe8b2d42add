import { ETERNAL } from "../../../../../../node/core/version/expiry.ts";
import { expect } from "chai";
import fc from "fast-check";
import {
  differingLeaves,
  directionOf,
  inBoth,
  type Versions,
} from "../../../../../../node/core/repair/anti-entropy/differences.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { compareBytes, type KeyRecord, merge } from "../../../../../../node/core/version/record.ts";
import { encodeRecord } from "../../../../../../node/core/version/record-codec.ts";
import { CLIENTS, faultySchedules, REPLICAS } from "../../version/arbitrary-schedule.ts";
import { Schedule, shippedRules } from "../../version/schedule.ts";
import { scaled } from "../../../../../property-defaults.ts";

const hash = (n: number): Uint8Array => new Uint8Array(16).fill(n);

describe("differences", () => {
  it("of leaves are those that one side lacks or has another hash of", () => {
    const ours = [1, 2, 4].map((leaf) => ({ leaf, hash: hash(leaf) }));
    const theirs = [
      { leaf: 1, hash: hash(1) },
      { leaf: 2, hash: hash(9) },
      { leaf: 3, hash: hash(3) },
    ];
    expect(differingLeaves(ours, theirs)).to.deep.equal([2, 3, 4]);
    expect(differingLeaves([], theirs)).to.deep.equal([1, 2, 3]);
    expect(differingLeaves(ours, ours)).to.deep.equal([]);
    expect(inBoth([1, 2, 3], [3, 1])).to.deep.equal([1, 3]);
  });

  it("of versions see what the other has superseded, also under the same coverage", () => {
    const actor = parseActorId("00000000000000aa#1");
    const coverage = { vector: new Map([[actor, 2]]), loose: new Map() };
    const [one, two] = [1, 2].map((n) => ({ dot: { actor, n }, lifetime: ETERNAL }));
    const [both, later] = [
      { coverage, siblings: [one!, two!] },
      { coverage, siblings: [two!] },
    ];
    expect(directionOf(both, later)).to.equal("pull");
    expect(directionOf(later, both)).to.equal("push");
    expect(directionOf(later, later)).to.equal("both");
  });

  it("of versions see a renewal that only one copy has, also if that copy is behind", () => {
    const actor = parseActorId("00000000000000aa#1");
    const of = (counters: number, expiresAtMs: number): Versions => {
      const lifetime = { expiresAtMs, renewableUntilMs: 99, replacedUntilMs: expiresAtMs };
      const siblings = Array.from({ length: counters }, (_, i) => ({ dot: { actor, n: i + 1 }, lifetime }));
      return { coverage: { vector: new Map([[actor, counters]]), loose: new Map() }, siblings };
    };
    expect(directionOf(of(1, 20), of(1, 10))).to.equal("push");
    expect(directionOf(of(1, 10), of(1, 20))).to.equal("pull");
    expect(directionOf(of(1, 20), of(2, 10))).to.equal("both");
    expect(directionOf(of(1, 10), of(2, 10))).to.equal("pull");
  });

  it("of versions say where a record has to go: where the merge is not what is there", () => {
    fc.assert(
      fc.property(faultySchedules, (schedule) => {
        const run = new Schedule({ replicas: REPLICAS, clients: CLIENTS, rules: shippedRules }).run(schedule);
        const records = run.records.slice(-8);
        for (const [i, ours] of records.entries()) {
          for (const theirs of records.slice(i + 1)) {
            const merged = encodeRecord(merge(ours, theirs));
            const pull = compareBytes(merged, encodeRecord(ours)) !== 0;
            const push = compareBytes(merged, encodeRecord(theirs)) !== 0;
            const wanted = pull === push ? "both" : pull ? "pull" : "push";
            expect(directionOf(versions(ours), versions(theirs))).to.equal(wanted);
          }
        }
      }),
      { numRuns: scaled(100) },
    );
  });
});

function versions({ coverage, siblings }: KeyRecord): Versions {
  return { coverage, siblings };
}
