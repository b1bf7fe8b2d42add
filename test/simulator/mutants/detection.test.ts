import { expect } from "chai";
import { type Detection, mergeDetections, readDetections } from "./detection.ts";
import { MUTANTS } from "./mutants.ts";

describe("simulator: published mutant results", () => {
  const detection = (name: string, seed: number | null): Detection => ({
    name,
    seed,
    caughtBy: seed === null ? "" : "dot_reused",
    seedsTried: seed ?? 400,
    commit: "abc1234",
  });

  it("replaces the entries of the mutants that were run and keeps the others", () => {
    const stored = [detection("b", 2), detection("gone", 3), detection("a", 1)];
    const mutants = [{ name: "a" }, { name: "never_run" }, { name: "b" }, { name: "c" }];
    expect(mergeDetections(stored, [detection("c", 7), detection("b", null)], mutants)).to.deep.equal([
      detection("a", 1),
      detection("b", null),
      detection("c", 7),
    ]);
  });

  it("has exactly one entry for each mutant", () => {
    const recordedNames = readDetections().map(({ name }) => name);
    const mutants = MUTANTS.map(({ name }) => name);
    const missing = mutants.filter((name) => !recordedNames.includes(name));
    const command = `npm run sim -- --mutants --write --jobs 2 --only ${missing.join(",")}`;
    expect(missing, `mutants missing from detections.json; add them with: ${command}`).to.deep.equal([]);
    expect(
      recordedNames,
      "names and order must match mutants.ts; any run of --mutants --write fixes this",
    ).to.deep.equal(mutants);
  });
});
