import "./harness/default-timeouts.ts";
import { randomInt } from "node:crypto";
import { expect } from "chai";
import type { History } from "../support/load/history.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { VolatileDisks } from "../support/real/power-loss.ts";
import type { Violation } from "../support/load/checker.ts";
import { StrictLoad } from "../support/load/strict-load.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

const TITLE = "cluster: durability: N=3 W=2 R=2, power loss of all three nodes at once";
const ROUNDS = 3;
const CLIENTS = { sessions: 16, maxThinkMs: 10 };

/** The shim needs LD_PRELOAD, so the test runs only on Linux. */
if (process.platform === "linux") describe(TITLE, powerLoss);

function powerLoss(this: Mocha.Suite): void {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const disks = new VolatileDisks(harness.directory, nodes);

  before(() => disks.prepare());
  after(async () => {
    await harness.remove();
    disks.remove();
  });

  async function loadAndLosePower(
    name: string,
    { ignoredSuffix }: { ignoredSuffix: string },
  ): Promise<{ history: History; violations: Violation[]; isBroken: boolean }> {
    const env = disks.environment({ ignoredSuffix });
    expectCode(await harness.upWith(env, "--nodes", "3"), 0);
    const load = new StrictLoad({ name, nodes, ...CLIENTS });
    load.start();
    try {
      await load.runFor(300 + randomInt(500));
      await terminateNodes(nodes, "SIGKILL");
    } finally {
      await load.stop();
    }
    disks.dropUnsynced();
    const restart = await harness.upWith(env);
    if (ignoredSuffix !== "" && /malformed|SQLITE_CORRUPT/.test(restart.err)) {
      return { history: load.history, violations: [], isBroken: true };
    }
    expectCode(restart, 0);
    const violations = [...load.violations, ...(await load.verify(nodes))];
    return { history: load.history, violations, isBroken: false };
  }

  for (let round = 1; round <= ROUNDS; round++) {
    it(`every acknowledged write is read back, round ${round} of ${ROUNDS}`, async () => {
      const { violations } = await loadAndLosePower(`power${round}`, { ignoredSuffix: "" });
      expect(violations).to.deep.equal([]);
    });
  }

  it("negative control: loses acknowledged writes if the disk ignores fsyncs of the WAL", async () => {
    expectCode(await harness.local("down"), 0);
    const { history, violations, isBroken } = await loadAndLosePower("lying", { ignoredSuffix: "-wal" });
    // Such a disk may persist half a checkpoint. No node can then open its database, so all data is lost.
    if (isBroken) return;
    const lost = violations.filter(({ kind }) => kind === "lost");
    expect(lost.length).to.be.greaterThan(history.acknowledged / 10);
  });
}
