import { expect } from "chai";
import fc from "fast-check";
import { parseReport, buildReport } from "../../../../../../node/core/repair/rebalance/driver.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";

const owners = fc.uniqueArray(fc.nat({ max: 20 }).map(nodeId), { minLength: 1, maxLength: 7 });
const reports = fc
  .array(fc.record({ before: owners, bits: fc.nat({ max: 127 }) }), { maxLength: 20 })
  .map((list) =>
    list.map(({ before, bits }, partition) => ({
      move: { partition, before, sources: before, after: [], gaining: [] },
      synced: before.filter((_, i) => (bits & (1 << i)) !== 0),
    })),
  );

describe("a gaining node's transfer report", () => {
  it("round-trips the synced sources of each partition", () => {
    fc.assert(
      fc.property(reports, (list) => {
        const moves = list.map(({ move }) => move);
        const syncedWith = (partition: number) => new Set(list[partition]!.synced);
        const report = buildReport({ digest: "ring", ringStore: "ab", moves, syncedWith });
        const parsed = parseReport(JSON.parse(JSON.stringify(report)) as typeof report, "ring", moves);
        expect([...parsed!.synced.values()]).to.deep.equal(list.map(({ synced }) => synced));
        expect(parsed!.ringStore).to.equal("ab");
      }),
    );
  });

  it("is ignored if it is for a different ring or has the wrong length", () => {
    const moves = [{ partition: 3, before: [nodeId(0)], sources: [nodeId(0)], after: [], gaining: [] }];
    const report = buildReport({ digest: "ring", ringStore: "ab", moves, syncedWith: () => new Set() });
    expect(parseReport(report, "ring", moves)?.synced.size).to.equal(1);
    expect(parseReport(report, "other", moves)).to.equal(undefined);
    expect(parseReport(report, "ring", [])).to.equal(undefined);
    expect(parseReport(undefined, "ring", moves)).to.equal(undefined);
  });
});
