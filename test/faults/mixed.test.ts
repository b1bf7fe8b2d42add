import { expect } from "chai";
import { runMixed } from "./harness/mixed-run.ts";
import { SeededRandom } from "./harness/seeded-random.ts";

/** A short version of `make faults ARGS=--mixed`. */
describe("cluster: all features at once, with faults, ring changes, tombstone GC and backups", function () {
  this.timeout(1_200_000);

  it("loses and resurrects nothing in the cluster, in its backups or in a restored cluster", async () => {
    const { failures } = await runMixed({
      durationMs: 20_000,
      random: new SeededRandom(1),
      progress: (line) => console.log(`      ${line}`),
    });
    expect(failures.join("\n")).to.equal("");
  });
});
