import { expect } from "chai";
import { MAX_ROWS_PER_DROP } from "../../../../../../node/core/ports/node-store.ts";
import { MIN_ROWS_PER_DROP, rowsOfNextDrop } from "../../../../../../node/core/repair/rebalance/cleanup.ts";

describe("how many rows a command removes", () => {
  it("is more after a quick one, fewer after a slow one, within bounds", () => {
    expect(rowsOfNextDrop(32, 5)).to.equal(64);
    expect(rowsOfNextDrop(32, 30)).to.equal(32);
    expect(rowsOfNextDrop(33, 300)).to.equal(16);
    expect(rowsOfNextDrop(MIN_ROWS_PER_DROP, 3_000)).to.equal(MIN_ROWS_PER_DROP);
    expect(rowsOfNextDrop(MAX_ROWS_PER_DROP, 0)).to.equal(MAX_ROWS_PER_DROP);
  });
});
