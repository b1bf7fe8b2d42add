import { expect } from "chai";
import type { AdminLastExchange, AdminStatus } from "../../../../common/api/admin.ts";
import { pairComparisons } from "../../../../node/console/pair-comparisons.ts";

describe("what pairs of nodes found when they compared their copies", () => {
  const found = (ageMs: number, lastSyncAgeMs: number | null): AdminLastExchange => ({
    ageMs,
    outcome: lastSyncAgeMs === ageMs ? "equal" : "failed",
    reason: "",
    recordsMoved: 0,
    lastSyncAgeMs,
  });
  const status = (id: string, lastExchange: Readonly<Record<string, AdminLastExchange>>) =>
    ({ node: { id }, antiEntropy: { lastExchange } }) as unknown as AdminStatus;

  it("is the later comparison, whichever node began it, with the longest unequal pair first", () => {
    const pairs = pairComparisons([
      status("a", { b: found(50, 50), c: found(9, null) }),
      status("b", { a: found(20, 70), c: found(5, 5) }),
      status("c", { a: found(30, null) }),
    ]);
    expect(pairs).to.deep.equal([
      { nodes: ["a", "c"], last: found(9, null), lastSyncAgeMs: null },
      { nodes: ["a", "b"], last: found(20, 70), lastSyncAgeMs: 50 },
      { nodes: ["b", "c"], last: found(5, 5), lastSyncAgeMs: 5 },
    ]);
  });
});
