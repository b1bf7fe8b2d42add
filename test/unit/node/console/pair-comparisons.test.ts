import { expect } from "chai";
import type { AdminLastExchange, AdminStatus } from "../../../../common/api/admin.ts";
import { pairComparisons } from "../../../../node/console/pair-comparisons.ts";

describe("pairComparisons", () => {
  const makeExchange = (ageMs: number, lastSyncAgeMs: number | null): AdminLastExchange => ({
    ageMs,
    status: lastSyncAgeMs === ageMs ? "in_sync" : "failed",
    reason: "",
    recordsMoved: 0,
    lastSyncAgeMs,
  });
  const status = (id: string, lastExchange: Readonly<Record<string, AdminLastExchange>>) =>
    ({ node: { id }, antiEntropy: { lastExchange } }) as unknown as AdminStatus;

  it("uses the more recent exchange of each pair, and sorts the longest out of sync first", () => {
    const pairs = pairComparisons([
      status("a", { b: makeExchange(50, 50), c: makeExchange(9, null) }),
      status("b", { a: makeExchange(20, 70), c: makeExchange(5, 5) }),
      status("c", { a: makeExchange(30, null) }),
    ]);
    expect(pairs).to.deep.equal([
      { nodes: ["a", "c"], last: makeExchange(9, null), lastSyncAgeMs: null },
      { nodes: ["a", "b"], last: makeExchange(20, 70), lastSyncAgeMs: 50 },
      { nodes: ["b", "c"], last: makeExchange(5, 5), lastSyncAgeMs: 5 },
    ]);
  });
});
