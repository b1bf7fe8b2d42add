import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { expect } from "chai";
import { readRegression } from "../regression.ts";
import { huntMutant } from "./hunt.ts";
import { buildMutant, ROOT } from "./mutated-build.ts";
import { MUTANTS } from "./planted-bugs.ts";

/**
 * Few seeds detect these mutants, so they are tested with saved schedules, which do not depend on the
 * scenario generator.
 */
const BUGS_WITH_SMALL_RUNS = [
  "delete_rests_on_any_tombstone",
  "hint_for_two_forgotten_after_one",
  "concurrent_copies_passed_over",
  "rotten_row_left_to_rot",
  "recovered_after_one_comparison",
  "no_fence",
  "promise_forgotten",
  "tombstone_collected_without_an_absent_member",
  "later_write_sealed",
  "replaced_attempts_forgotten",
  "repeated_delete_taken_for_replaced",
];

describe("simulator: the hunt for planted bugs", () => {
  it("catches an acknowledgement before the commit within a few seeds", async () => {
    const bug = MUTANTS.find(({ name }) => name === "ack_before_sync")!;
    const caught = await huntMutant(bug, 10);
    expect(caught.seed, caught.detail).to.be.within(1, 10);
    expect(caught.caughtBy).to.be.oneOf(["acknowledged_before_durable", "acknowledged_write_lost"]);
  });

  for (const name of BUGS_WITH_SMALL_RUNS) {
    it(`catches ${name} by the small run that was kept of it`, async () => {
      const build = await buildMutant(MUTANTS.find((bug) => bug.name === name)!);
      try {
        const run = join(ROOT, "test/simulator/regressions", `${name}.json`);
        const { status, stdout } = spawnSync(process.execPath, [build.main, "--replay", run, "--quiet"], {
          encoding: "utf8",
        });
        expect(stdout).to.match(new RegExp(`VIOLATED at .* ${readRegression(run).violation}`));
        expect(status).to.equal(1);
      } finally {
        build.remove();
      }
    });
  }
});
