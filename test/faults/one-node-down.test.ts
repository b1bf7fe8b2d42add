import "./harness/default-timeouts.ts";
import { expect } from "chai";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import type { History } from "../support/load/history.ts";
import { terminateNodes, signalNodes } from "../support/real/node-signals.ts";
import { StrictLoad } from "../support/load/strict-load.ts";

/**
 * One of three nodes is killed, stopped gracefully or paused, and then returns. What clients observe:
 * - With the client library's defaults and all nodes as endpoints: no errors.
 * - At the other two nodes, without retries: no errors either, because R = W = 2 and two nodes remain.
 * - At the gracefully stopped node: its responses remain valid. A connection that closes during a request
 *   causes one error, and all later errors report the node as unreachable.
 *
 * In every case, each read reflects all writes acknowledged before it, and no acknowledged write is lost.
 */
const STOP_MS = 5_000;
const ACKS_PER_STEP = 150;
/**
 * The number of clients of the stopping node. Each has one connection, which may close just as it sends a
 * request.
 */
const LEAVING_CLIENTS = 8;

describe("cluster: one node down: N=3 W=2 R=2, steady load", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const victim = nodes[2]!;

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  /** Runs `scenario` under both loads and then checks their histories. */
  async function underLoad(
    name: string,
    scenario: (loads: { all: History; others: History; step: () => Promise<unknown> }) => Promise<void>,
  ): Promise<void> {
    const all = new StrictLoad({ name: `${name}-all`, nodes, retries: true, sessions: 8, maxThinkMs: 20 });
    const others = new StrictLoad({
      name: `${name}-others`,
      nodes: nodes.slice(0, 2),
      sessions: 8,
      maxThinkMs: 20,
    });
    const loads = [all, others];
    for (const load of loads) load.start();
    const step = (): Promise<unknown> =>
      Promise.all(loads.map(({ history }) => history.waitForAcks(ACKS_PER_STEP)));
    try {
      await step();
      await scenario({ all: all.history, others: others.history, step });
    } finally {
      await Promise.all(loads.map((load) => load.stop()));
    }
    for (const load of loads) {
      expect(load.history.errors).to.deep.equal([]);
      expect(load.violations).to.deep.equal([]);
      expect(await load.verify(nodes)).to.deep.equal([]);
    }
  }

  it("kill -9 and restart: no client sees an error, and no acknowledged write is lost", async () => {
    await underLoad("kill", async ({ all, step }) => {
      await terminateNodes([victim], "SIGKILL");
      // Which calls hit the dead node is random, so keep going until at least one was retried.
      do await step();
      while (all.writes().every(({ attempts }) => attempts <= 1));
      expectCode(await harness.up(), 0);
      await step();
    });
  });

  it("SIGTERM and restart: no client sees an error, and writes acknowledged by the stopping node survive", async () => {
    const leaving = new StrictLoad({
      name: "term-leaving",
      nodes: nodes.slice(2),
      sessions: LEAVING_CLIENTS,
      maxThinkMs: 5,
    });
    await underLoad("term", async ({ step }) => {
      leaving.start();
      try {
        await leaving.history.waitForAcks(ACKS_PER_STEP);
        await terminateNodes([victim], "SIGTERM");
      } finally {
        await leaving.stop();
      }
      await step();
      expectCode(await harness.up(), 0);
      await step();
    });
    const connectionErrors = leaving.history.errors.filter((error) => !error.includes(": unreachable "));
    expect(connectionErrors.filter((error) => !error.includes(": connection_lost "))).to.deep.equal([]);
    expect(connectionErrors.length, connectionErrors.join("\n")).to.be.at.most(LEAVING_CLIENTS);
    expect(leaving.violations).to.deep.equal([]);
    expect(await leaving.verify(nodes)).to.deep.equal([]);
  });

  it(`SIGSTOP for ${STOP_MS / 1_000} s: no client sees an error`, async () => {
    await underLoad("stop", async ({ others, step }) => {
      await signalNodes([victim], "SIGSTOP");
      try {
        await new Promise((resolve) => setTimeout(resolve, STOP_MS));
        await others.waitForAcks(ACKS_PER_STEP);
        const { health, nodes: reports } = await fetchAdmin<AdminCluster>(nodes[0]!, "cluster");
        expect([health.status, health.issues[0]?.code]).to.deep.equal(["degraded", "node_down"]);
        expect(reports.map(({ responded }) => responded)).to.deep.equal([true, true, false]);
      } finally {
        await signalNodes([victim], "SIGCONT");
      }
      await step();
    });
  });
});
