import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { MUTANTS } from "./mutants/mutants.ts";
import { ROOT } from "./mutants/mutated-build.ts";
import { describeRegression, readRegression } from "./regression.ts";
import { simulate } from "./simulation.ts";
import { KNOWN_VIOLATIONS } from "./violation.ts";

const DIRECTORY = join(ROOT, "test/simulator/regressions");

describe("simulator: regressions", () => {
  const files = readdirSync(DIRECTORY).filter((name) => name.endsWith(".json"));
  const regressions = files.map((file) => ({ file, ...readRegression(join(DIRECTORY, file)) }));

  for (const regression of regressions) {
    const isKnown = KNOWN_VIOLATIONS.includes(regression.violation);
    it(`replays ${regression.file} ${isKnown ? "with its known violation" : "without violations"}`, async () => {
      const { violations, knownViolations } = await simulate(regression.schedule);
      expect(violations, describeRegression(regression)).to.deep.equal([]);
      if (isKnown) expect(knownViolations.map(({ kind }) => kind)).to.include(regression.violation);
    });
  }

  it("has a schedule for every known violation", () => {
    expect(regressions.map(({ violation }) => violation)).to.include.members([...KNOWN_VIOLATIONS]);
  });

  it("refers only to existing mutants", () => {
    expect(MUTANTS.map(({ name }) => name)).to.include.members(
      regressions.flatMap(({ mutant }) => mutant ?? []),
    );
  });
});
