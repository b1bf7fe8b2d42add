/** Clients that keep their connections open through the Service spread over the nodes again after these have changed. */
import { readFileSync } from "node:fs";

import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator, projectFile } from "../support/kubectl/installed-operator.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import type { KeepAliveReport } from "./workload/keep-alive-clients.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "spread";
const PROGRAM = "/tmp/keep-alive-clients.mts";
/** What the documentation promises. */
const MAX_SPREAD_MS = 180_000;
/** Every client sends three requests in this time. */
const SAMPLE_MS = 6_000;

describe("kubernetes: keep-alive clients behind the Service", function () {
  this.timeout(500_000);
  const namespace = new TestNamespace("spread");
  const shell = new ShellPod(namespace);
  let output: Promise<string>;

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    await namespace.applyCluster(NAME, {
      size: 3,
      storage: { size: "1Gi", reclaimPolicy: "Delete" },
      buckets: [{ name: "spread", changesSeconds: 3_600 }],
    });
    await namespace.untilSettled(NAME, 120_000);
    await shell.start({ binding: `${NAME}-app` });
    // This waits until the host routes the Service.
    await shell.dynamokv(NAME, "put", "other", "key", "value");
    const source = readFileSync(projectFile("test/kubernetes/workload/keep-alive-clients.ts"), "utf8");
    const input = source.replace("../../../client/client.ts", "/app/dist/client/client.js");
    await namespace.kubectl(["exec", "--stdin", "shell", "--", "sh", "-c", `cat >${PROGRAM}`], { input });
    output = namespace.kubectl(["exec", "shell", "--", "node", PROGRAM], { timeoutMs: 1_200_000 });
    await Promise.race([output, untilSpread()]);
  });

  after(() => namespace.delete());

  it("give every pod at least half of its share within three minutes of a rolling update", async () => {
    await namespace.patchCluster(NAME, { settings: { logLevel: "Warn" } });
    await namespace.untilSettled(NAME, 240_000);
    await untilSpread();
  });

  it("and of a scale-up", async () => {
    await namespace.kubectl(["scale", "dyn", NAME, "--replicas=4"]);
    await namespace.untilSettled(NAME, 240_000);
    expect(await untilSpread()).to.equal(4);
  });

  it("have seen no failed request, and their feed has missed nothing", async () => {
    await shell.run("touch", "/tmp/stop");
    const { requests, ...problems } = JSON.parse(await output) as KeepAliveReport;
    process.stdout.write(`      ${requests} requests\n`);
    expect(problems).to.deep.equal({ failures: [], missedChanges: 0 });
  });

  /** Plain HTTP clients send the puts, and the client library the gets. Resolves with the number of pods. */
  function untilSpread(): Promise<number> {
    const startMs = performance.now();
    return until("every pod has half of its share", MAX_SPREAD_MS - SAMPLE_MS, async () => {
      const shares = await measureShares();
      const percents = shares.map((each) => each.map((share) => Math.round(100 * share)).join("/"));
      const seconds = Math.round((performance.now() - startMs) / 1_000);
      process.stdout.write(`      after ${seconds} s: ${percents[0]} % of puts, ${percents[1]} % of gets\n`);
      const pods = shares[0]!.length;
      return shares.flat().every((share) => share >= 0.5 / pods) ? pods : undefined;
    });
  }

  /** Each pod's share of the puts, and of the gets. */
  async function measureShares(): Promise<number[][]> {
    const pods = await namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
    const program = `
      const urls = ${JSON.stringify(pods.map(({ status }) => `http://${status!.podIP}:9080/metrics`))};
      const scrape = () => Promise.all(urls.map(async (url) => (await fetch(url)).text()));
      const before = await scrape();
      await new Promise((resolve) => setTimeout(resolve, ${SAMPLE_MS}));
      console.log(JSON.stringify([before, await scrape()]));`;
    const scrapes = await shell.run("node", "--input-type=module", "--eval", program);
    const [before, after] = JSON.parse(scrapes) as [string[], string[]];
    return ["PUT", "GET"].map((method) => {
      const counts = after.map((text, i) => countRequests(text, method) - countRequests(before[i]!, method));
      const total = counts.reduce((sum, count) => sum + count);
      return counts.map((count) => count / total);
    });
  }
});

function countRequests(metrics: string, method: string): number {
  const lines = metrics.matchAll(/^dynamokv_http_requests_total\{(.*)\} (\d+)$/gm);
  return [...lines].reduce(
    (sum, [, labels, count]) => sum + (labels!.includes(method) ? Number(count) : 0),
    0,
  );
}
