import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { replaySchedule, runMutant } from "./runner.ts";
import { buildMutant, ROOT } from "./mutated-build.ts";
import { MUTANTS } from "./mutants.ts";

describe("simulator: mutant detection", () => {
  it("detects an acknowledgment before the commit within ten seeds", async () => {
    const mutant = MUTANTS.find(({ name }) => name === "ack_before_sync")!;
    expect((await runMutant(mutant, 10)).seed).to.be.a("number");
  });

  it("does not count a mutant as detected because it no longer fits the code", async () => {
    const mutant = MUTANTS.find(({ name }) => name === "script_reads_start_of_round")!;
    const edits = [{ ...mutant.edits[0]!, replace: "key.renamedMethod()" }];
    const result = await runMutant({ ...mutant, edits }, 10).catch(String);
    expect(result).to.include("must be updated");
  });

  // Unlike a seed, a saved schedule does not depend on the scenario generator.
  const files = readdirSync(join(ROOT, "test/simulator/regressions"));
  for (const mutant of MUTANTS.filter(({ name }) => files.includes(`${name}.json`))) {
    it(`detects ${mutant.name} with its saved schedule`, async () => {
      const build = await buildMutant(mutant);
      try {
        // A mutant that no longer fits the code may just throw, which would show nothing about the checkers.
        expect(await replaySchedule(mutant.name, build)).to.not.be.oneOf([undefined, "core_threw"]);
      } finally {
        build.remove();
      }
    });
  }
});
