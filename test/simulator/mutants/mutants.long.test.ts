import { spawnSync } from "node:child_process";
import { join } from "node:path";
import { expect } from "chai";
import { readRegression } from "../regression.ts";
import { runMutant } from "./runner.ts";
import { buildMutant, ROOT } from "./mutated-build.ts";
import { MUTANTS } from "./mutants.ts";

/**
 * Few seeds detect these mutants, so they are tested with saved schedules, which do not depend on the
 * scenario generator.
 */
const MUTANTS_WITH_SCHEDULES = [
  "delete_acked_on_any_tombstone",
  "shared_hint_deleted_after_one_delivery",
  "concurrent_versions_skipped",
  "corrupt_row_not_repaired",
  "recovered_after_one_exchange",
  "no_fence",
  "paxos_promise_ignored",
  "gc_ignores_down_member",
  "gc_purges_later_write",
  "superseded_writes_not_tracked",
  "retried_delete_treated_as_superseded",
];

describe("simulator: mutant detection", () => {
  it("detects an acknowledgment before the commit within ten seeds", async () => {
    const mutant = MUTANTS.find(({ name }) => name === "ack_before_sync")!;
    const result = await runMutant(mutant, 10);
    expect(result.seed, result.detail).to.be.within(1, 10);
    expect(result.caughtBy).to.be.oneOf(["acknowledged_before_durable", "acknowledged_write_lost"]);
  });

  for (const name of MUTANTS_WITH_SCHEDULES) {
    it(`detects ${name} with its saved schedule`, async () => {
      const build = await buildMutant(MUTANTS.find((mutant) => mutant.name === name)!);
      try {
        const scheduleFile = join(ROOT, "test/simulator/regressions", `${name}.json`);
        const { status, stdout } = spawnSync(
          process.execPath,
          [build.main, "--replay", scheduleFile, "--quiet"],
          {
            encoding: "utf8",
          },
        );
        expect(stdout).to.match(new RegExp(`VIOLATED at .* ${readRegression(scheduleFile).violation}`));
        expect(status).to.equal(1);
      } finally {
        build.remove();
      }
    });
  }
});
