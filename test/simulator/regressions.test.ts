import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { MUTANTS } from "./mutants/mutants.ts";
import { ROOT } from "./mutants/mutated-build.ts";
import { describeRegression, readRegression } from "./regression.ts";
import { simulate } from "./simulation.ts";

const DIRECTORY = join(ROOT, "test/simulator/regressions");

describe("simulator: regressions", () => {
  for (const file of readdirSync(DIRECTORY).filter((name) => name.endsWith(".json"))) {
    it(`replays ${file} without violations`, async () => {
      const regression = readRegression(join(DIRECTORY, file));
      const { violations, schedule } = await simulate(regression.schedule);
      expect(violations, describeRegression(regression)).to.deep.equal([]);
      expect(schedule.operations).to.have.lengthOf(regression.schedule.operations.length);
    });

    it(`refers only to an existing mutant in ${file}`, () => {
      const { mutant } = readRegression(join(DIRECTORY, file));
      if (mutant !== undefined) expect(MUTANTS.map(({ name }) => name)).to.include(mutant);
    });
  }
});
