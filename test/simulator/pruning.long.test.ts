import { expect } from "chai";
import { MIN_PRUNED_ENTRIES } from "../../node/core/version/gc.ts";
import { readRegression } from "./regression.ts";
import { nodeIdOf, TOMBSTONE_GC_GRACE_MS } from "./scenario.ts";
import { simulate } from "./simulation.ts";

const STEP_MS = 1_000;
/** Each overwrite follows a restart of all nodes, and so has an actor of its own. */
const OVERWRITES = MIN_PRUNED_ENTRIES + 8;

describe("simulator: pruned vector clocks", () => {
  it("lets a node recover without the superseded writes that were pruned since its first loss", async () => {
    // Three nodes, and one client that always sends its context.
    const { scenario } = readRegression(
      `${import.meta.dirname}/regressions/recovered_after_one_exchange.json`,
    ).schedule;
    const gc = {
      tombstoneGcIntervalMs: 1_000,
      tombstoneGcGraceMs: TOMBSTONE_GC_GRACE_MS,
      maxRequestTimeoutMs: TOMBSTONE_GC_GRACE_MS / 4,
    };
    const restart = { kind: "power_loss_everywhere", downMs: [1, 1, 1] } as const;
    const wipe = {
      kind: "lost_database",
      node: nodeIdOf(0),
      databases: ["data"],
      ageMs: 0,
      downMs: 1,
      includesAcks: false,
    } as const;
    const putsMs = Array.from({ length: OVERWRITES }, (_, i) => 2 * STEP_MS * (i + 1));
    const firstLossMs = putsMs.at(-1)! + 3 * STEP_MS;
    const secondLossMs = firstLossMs + 3 * TOMBSTONE_GC_GRACE_MS;
    const operations = [
      ...putsMs.map((atMs) => ({ atMs, kind: "put" as const })),
      { atMs: secondLossMs + 10 * STEP_MS, kind: "get" as const },
    ].map((each, i) => ({ ...each, client: 0, n: i + 1, key: "k0" }));
    const timed = [
      ...putsMs.map((atMs) => ({ atMs: atMs + STEP_MS / 2, fault: restart })),
      ...[firstLossMs, secondLossMs].map((atMs) => ({ atMs, fault: wipe })),
    ];

    const { violations, marks } = await simulate({
      scenario: { ...scenario, settings: { ...scenario.settings, ...gc } },
      operations,
      faults: { timed, commits: [] },
    });

    expect(violations).to.deep.equal([]);
    expect(marks.counts()).to.include.keys("vector clock pruned", "recovered data checked");
  });
});
