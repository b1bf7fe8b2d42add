import { realNodes } from "../support/api/json-requests.ts";
import { readScenarios, runScenario, type ScenarioCluster } from "../support/api/scenario.ts";
import { until, WAIT_TIMEOUT_MS } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { between, type Cut } from "../support/real/packet-filter.ts";

describe("faults: scenarios on real nodes", () => {
  const cluster = new FaultCluster({ members: 5, unjoined: 0, partitions: 16 });
  const { nodes, network } = cluster;
  let cuts: Cut[] = [];

  /** Waits until each node takes as many peers for down as it cannot reach. */
  async function noticed(): Promise<void> {
    for (const node of nodes.filter(({ isRunning }) => isRunning)) {
      const cutOff = cuts.flatMap(({ from, to }) => (from.includes(node.host) ? to : []));
      const down = nodes.filter(({ isRunning, host }) => !isRunning || cutOff.includes(host));
      await until(async () => (await cluster.status(node)).peers.down === down.length);
    }
  }

  const real: ScenarioCluster = {
    ...realNodes(nodes),
    repeatForMs: 30_000,
    ownersOf: async (bucket, key) => (await cluster.ownersOf(bucket, key)).map((node) => nodes.indexOf(node)),
    async partition(side, isSilent) {
      const hosts = (isInside: boolean) =>
        nodes.filter((_, i) => side.includes(i) === isInside).map(({ host }) => host);
      cuts.push(...between(hosts(true), hosts(false)));
      await network.cut(cuts, isSilent ? "drop" : "reject");
      if (!isSilent) await noticed();
    },
    crash: (node) => nodes[node]!.terminate("SIGKILL").then(noticed),
    start: (node) => nodes[node]!.start().then(noticed),
    async heal() {
      cuts = [];
      await network.heal();
      await cluster.startAll();
      await noticed();
      await waitForConvergence(cluster, WAIT_TIMEOUT_MS);
    },
  };

  before(() => cluster.bootstrap({ DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000" }));
  afterEach(async () => {
    if (cuts.length > 0 || nodes.some(({ isRunning }) => !isRunning)) await real.heal();
  });
  after(() => cluster.remove());

  for (const scenario of readScenarios())
    if (!scenario.lines.some(({ text }) => text.startsWith("skip ")))
      it(scenario.title, () => runScenario(real, scenario));
});
