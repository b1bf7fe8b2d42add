import { expect } from "chai";
import { MAX_ROWS_PER_DROP } from "../../../../../../node/core/ports/node-store.ts";
import { MIN_ROWS_PER_DROP, nextDropSize } from "../../../../../../node/core/repair/rebalance/cleanup.ts";

describe("the number of rows deleted per command", () => {
  it("grows after a fast command and shrinks after a slow one, within bounds", () => {
    expect(nextDropSize(32, 5)).to.equal(64);
    expect(nextDropSize(32, 30)).to.equal(32);
    expect(nextDropSize(33, 300)).to.equal(16);
    expect(nextDropSize(MIN_ROWS_PER_DROP, 3_000)).to.equal(MIN_ROWS_PER_DROP);
    expect(nextDropSize(MAX_ROWS_PER_DROP, 0)).to.equal(MAX_ROWS_PER_DROP);
  });
});
