import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { MUTANTS } from "./mutants/mutants.ts";
import { ROOT } from "./mutants/mutated-build.ts";
import { describeRegression, readRegression } from "./regression.ts";
import { simulate } from "./simulation.ts";

const DIRECTORY = join(ROOT, "test/simulator/regressions");

describe("simulator: regressions", () => {
  const files = readdirSync(DIRECTORY).filter((name) => name.endsWith(".json"));
  const regressions = files.map((file) => ({ file, ...readRegression(join(DIRECTORY, file)) }));

  for (const regression of regressions) {
    it(`replays ${regression.file} without violations`, async () => {
      const { violations } = await simulate(regression.schedule);
      expect(violations, describeRegression(regression)).to.deep.equal([]);
    });
  }

  it("refers only to existing mutants", () => {
    expect(MUTANTS.map(({ name }) => name)).to.include.members(
      regressions.flatMap(({ mutant }) => mutant ?? []),
    );
  });
});
