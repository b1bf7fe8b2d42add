import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { MUTANTS } from "./mutants/planted-bugs.ts";
import { ROOT } from "./mutants/mutated-build.ts";
import { describeRegression, readRegression } from "./regression.ts";
import { simulate } from "./simulation.ts";

const FOLDER = join(ROOT, "test/simulator/regressions");

describe("simulator: regressions", () => {
  for (const file of readdirSync(FOLDER).filter((name) => name.endsWith(".json"))) {
    it(`keeps every promise in ${file}`, async () => {
      const regression = readRegression(join(FOLDER, file));
      const { violations, schedule } = await simulate(regression.schedule);
      expect(violations, describeRegression(regression)).to.deep.equal([]);
      expect(schedule.operations).to.have.lengthOf(regression.schedule.operations.length);
    });

    it(`names a bug that is still planted, if any, in ${file}`, () => {
      const { mutant } = readRegression(join(FOLDER, file));
      if (mutant !== undefined) expect(MUTANTS.map(({ name }) => name)).to.include(mutant);
    });
  }
});
