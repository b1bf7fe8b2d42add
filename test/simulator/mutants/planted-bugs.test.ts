import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { ROOT } from "./mutated-build.ts";
import { applyEdit } from "./planted-bug.ts";
import { MUTANTS } from "./planted-bugs.ts";

describe("simulator: planted bugs", () => {
  it("still fit the sources that they are to be planted in", () => {
    expect(MUTANTS.length).to.be.at.least(12);
    for (const { name, edits } of MUTANTS) {
      expect(edits, name).to.not.be.empty;
      for (const edit of edits) {
        const source = readFileSync(join(ROOT, edit.file), "utf8");
        expect(applyEdit(source, edit), name).to.not.equal(source);
      }
    }
  });

  it("are refused where their text is not there exactly once", () => {
    const edit = { file: "f", search: "a", replace: "b" };
    expect(() => applyEdit("xyz", edit)).to.throw("f has 0 times, not once: a");
    expect(() => applyEdit("banana", edit)).to.throw("f has 3 times, not once: a");
    expect(applyEdit("cat", edit)).to.equal("cbt");
  });
});
