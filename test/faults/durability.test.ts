import "./harness/default-timeouts.ts";
import { randomInt } from "node:crypto";
import { expect } from "chai";
import { terminateNodes } from "../support/real/node-signals.ts";
import { StrictLoad } from "../support/load/strict-load.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

const ROUNDS = 3;

/** No retries, because a retry would only reach another dead node. */
const CLIENTS = { sessions: 16, maxThinkMs: 10 };

describe("cluster: durability: N=3 W=2 R=2, kill -9 of all three nodes at once", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  for (let round = 1; round <= ROUNDS; round++) {
    it(`every acknowledged write is read back, round ${round} of ${ROUNDS}`, async () => {
      const load = new StrictLoad({ name: `kill${round}`, nodes, ...CLIENTS });
      load.start();
      try {
        await load.runFor(300 + randomInt(500));
        await terminateNodes(nodes, "SIGKILL");
      } finally {
        await load.stop();
      }
      expectCode(await harness.up(), 0);
      expect(await load.verify(nodes)).to.deep.equal([]);
      expect(load.violations).to.deep.equal([]);
    });
  }
});
