import { expect } from "chai";
import { REQUIRED_MARKS } from "./coverage-marks.ts";
import { type Exploration, addExploration, emptyExploration, explore, missingMarks } from "./exploration.ts";
import { describe as describeScenario, generateScenario } from "./scenario.ts";

/** The number of seeds that run on every change. A failure prints the command to replay it. */
const FIXED_SEEDS = 60;
const SEEDS_PER_TEST = 12;
/**
 * Seeds that reach situations the first ones miss. They must be chosen again when the scenario generator
 * changes.
 *
 * - 1610: a retry is dropped before any node has stored it.
 * - 6148: two recovering nodes both gain partitions, and the cutover needs their data.
 * - 6698: a node with a wrong clock has sampled only one other clock.
 * - 6986: the disk of a departed node loses its last hint.
 * - 10647: most clocks are wrong, and a hint has expired as soon as it is written.
 * - 11369: an owner loses a row, but its log still lists one of the row's writes as superseded.
 * - 11692: a put supersedes the newer of two concurrent tombstones after the older one was dropped.
 * - 12215: a GC round starts after all replicas have converged.
 * - 13402: a snapshot is restored between two purge requests of one GC round.
 * - 14444: a node that has sampled only its own, wrong clock coordinates a scan.
 * - 16029: a paused node reads with an older ring, and R + W ≤ N guarantees nothing.
 */
const EXTRA_SEEDS = [105, 157, 208, 1610, 6148, 6698, 6986, 10647, 11369, 11692, 12215, 13402, 14444, 16029];

describe("simulator: fixed seeds", () => {
  const totals: Exploration = emptyExploration();

  const ranges = Array.from({ length: FIXED_SEEDS / SEEDS_PER_TEST }, (_, i) => ({
    from: 1 + i * SEEDS_PER_TEST,
    count: SEEDS_PER_TEST,
  }));
  for (const { from, count } of [...ranges, ...EXTRA_SEEDS.map((seed) => ({ from: seed, count: 1 }))]) {
    const label = count === 1 ? `seed ${from}` : `seeds ${from} to ${from + count - 1}`;
    it(`finds no violation in ${label}`, async () => {
      const result = await explore({
        from,
        count,
        stopAtFirst: false,
        progress: () => undefined,
      });
      addExploration(totals, result);
      const failures = result.failed.map(
        ({ seed, violations }) =>
          `${describeScenario(generateScenario(seed))}\n${violations[0]!.kind}: ${violations[0]!.detail}\n` +
          `replay: npm run sim -- --seed ${seed}`,
      );
      expect(failures).to.deep.equal([]);
    });
  }

  it("hits every required coverage mark", () => {
    expect(totals.seeds).to.equal(FIXED_SEEDS + EXTRA_SEEDS.length);
    expect(missingMarks(totals, REQUIRED_MARKS)).to.deep.equal([]);
    expect(totals.acknowledged).to.be.greaterThan(FIXED_SEEDS * 20);
  });
});
