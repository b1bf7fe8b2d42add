import { expect } from "chai";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import { HintBudget } from "../../../../../../node/core/storage/writer/hints.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { OWNER_A } from "../../../../../support/virtual/sample-writes.ts";

const position = new Uint8Array(16);

function rowOf(bytes: number): StoredRow {
  return {
    position,
    record: new Uint8Array(bytes),
    digest: position,
    localActor: new Uint8Array(0),
    hintFor: [OWNER_A],
  };
}

describe("HintBudget", () => {
  it("adds the bytes of the current batch to the size of the file", () => {
    const budget = new HintBudget(new MemoryDatabase(), 3_000);
    budget.startBatch();
    expect(budget.reserve(undefined, rowOf(1_000), "copy")).to.equal(undefined);
    expect(budget.reserve(undefined, rowOf(1_000), "copy")).to.equal(undefined);
    expect(budget.reserve(undefined, rowOf(1_000), "copy")).to.include({
      kind: "failed",
      code: "hints_full",
    });
    budget.startBatch();
    expect(budget.reserve(undefined, rowOf(1_000), "copy"), "nothing was written").to.equal(undefined);
  });

  it("allows hint markers 10% more space, and never rejects a write that does not grow the row", () => {
    const budget = new HintBudget(new MemoryDatabase(), 1_000);
    budget.startBatch();
    expect(budget.reserve(undefined, rowOf(700), "copy")).to.equal(undefined);
    expect(budget.reserve(undefined, rowOf(0), "copy")).to.include({ kind: "failed" });
    expect(budget.reserve(undefined, rowOf(0), "hint_marker"), "1168 of 1100").to.include({ kind: "failed" });
    expect(budget.reserve(rowOf(700), rowOf(700), "copy")).to.equal(undefined);
    expect(budget.reserve(rowOf(600), rowOf(700), "copy")).to.include({ kind: "failed" });
    expect(budget.reserve(rowOf(600), rowOf(700), "hint_marker")).to.equal(undefined);
  });

  it("reports the current usage, the limit and the setting to change", () => {
    const budget = new HintBudget(new MemoryDatabase(), 100);
    budget.startBatch();
    const error = budget.reserve(undefined, rowOf(0), "copy");
    expect(error?.message).to.match(/0 of 100 bytes are used.*max-hint-bytes/s);
  });
});
