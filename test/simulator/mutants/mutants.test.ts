import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { ROOT } from "./mutated-build.ts";
import { applyEdit } from "./mutant.ts";
import { MUTANTS } from "./mutants.ts";

describe("simulator: mutants", () => {
  it("apply to the current sources", () => {
    expect(MUTANTS.length).to.be.at.least(12);
    for (const { name, edits } of MUTANTS) {
      expect(edits, name).to.not.be.empty;
      for (const edit of edits) {
        const source = readFileSync(join(ROOT, edit.file), "utf8");
        expect(applyEdit(source, edit), name).to.not.equal(source);
      }
    }
  });

  it("fail to apply unless the search text occurs exactly once", () => {
    const edit = { file: "f", search: "a", replace: "b" };
    expect(() => applyEdit("xyz", edit)).to.throw("expected 1 match in f, found 0: a");
    expect(() => applyEdit("banana", edit)).to.throw("expected 1 match in f, found 3: a");
    expect(applyEdit("cat", edit)).to.equal("cbt");
  });
});
