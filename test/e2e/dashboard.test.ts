import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { dump } from "js-yaml";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DASHBOARD, expandVariables } from "../architecture/chart-queries.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";

const WAIT_MS = 60_000;
const RATE_INTERVAL = "10s";
const VALUE = "x".repeat(10_000);

/** What a panel displays: a value for each legend entry. */
type Readings = Readonly<Record<string, number>>;

describe("cluster: the Grafana dashboard's queries, in a Prometheus that scrapes real nodes", function () {
  this.timeout(3 * WAIT_MS);
  const harness = new LocalClusterHarness();
  const [first, second, third, unjoined] = harness.nodes(4) as [LocalNode, LocalNode, LocalNode, LocalNode];
  const members = [first, second, third];
  const names = members.map(({ name }) => name);
  /** Free, because the harness reserves the ports of nine nodes. */
  const address = harness.nodes(9)[8]!.admin;
  const checkedPanels = new Set<string>();
  const stopLoad = new AbortController();
  let prometheus: ChildProcess | undefined;
  let load: Promise<void> | undefined;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    // These are the labels that the chart's PodMonitor sets.
    const static_configs = [...members, unjoined].map(({ admin, name }) => ({
      targets: [admin],
      labels: { namespace: "default", cluster: "shop", instance: name },
    }));
    const config = path.join(harness.directory, "prometheus.yaml");
    const scrape = { job_name: "nodes", scrape_interval: "2s", static_configs };
    writeFileSync(config, dump({ scrape_configs: [scrape] }));
    const flags = [
      `--config.file=${config}`,
      `--storage.tsdb.path=${path.join(harness.directory, "prometheus")}`,
      `--web.listen-address=${address}`,
    ];
    prometheus = spawn("prometheus", flags, { stdio: "ignore" });
    await once(prometheus, "spawn");
    load = generateLoad();
  });
  after(async () => {
    stopLoad.abort();
    await load;
    if (prometheus?.kill("SIGKILL") === true) await once(prometheus, "exit");
    await harness.remove();
  });

  it("shows the requests and the storage of a healthy cluster", async () => {
    await expectPanel("Cluster health", equals({ "": 0 }));
    await expectPanel("HTTP request rate", inRange(["GET", "PUT"], 0.1, 12));
    await expectPanel("HTTP latency (p99)", only(["GET", "PUT"], 0.0001, 5));
    await expectPanel("Redis command rate", only(["set"], 0.1, 12));
    await expectPanel("Redis latency (p99)", only(["write"], 0.0001, 5));
    await expectPanel("Commit latency (p99)", only(names, 0.0001, 5));
    await expectPanel("Keys", only(names, 50, 1e5));
    await expectPanel("Data size", only(names, 25 * VALUE.length, 1e9));
    await expectPanel("Free space", only(names, 1e6, 1e15));
    await expectPanel("Failed requests", (readings) =>
      expect(new Set(Object.values(readings))).to.have.keys([0]),
    );
    await expectPanel("Nodes marked down", equals({}));
  });

  it("offers the namespace and the cluster in its variables", async () => {
    const values = [];
    for (const { query } of DASHBOARD.templating.list) {
      if (typeof query === "string") continue;
      const [, selector, label] = /^label_values\((.*), (\w+)\)$/.exec(expandVariables(query.query))!;
      values.push(await callApi(`label/${label}/values`, { "match[]": selector! }));
    }
    expect(values).to.deep.equal([["default"], ["shop"]]);
  });

  it("shows a stopped node, and the hints that wait for it", async () => {
    expectCode(await harness.local("stop", third.name), 0);
    await expectPanel("Cluster health", equals({ "": 1 }));
    await expectPanel("Health issues", inRange(["node_down node-3 degraded"], 2, 2));
    await expectPanel("Nodes marked down", equals({ "node-3": 2 }));
    await expectPanel("Pending hints", (readings) => expect(sum(readings)).to.be.above(0));
    const metrics = await (await fetch(`http://${first.admin}/metrics`)).text();
    expect(metrics).to.include('owner="node-3"');
  });

  it("shows a single failed request", async () => {
    expect((await fetch(`http://${first.client}/v1/kv/b/k?pr=3`)).status).to.equal(503);
    await expectPanel("Failed requests", inRange(["HTTP 503"], 0.01, 1));
  });

  it("shows an outage when the quorum is lost", async () => {
    expectCode(await harness.local("stop", second.name), 0);
    await expectPanel("Cluster health", equals({ "": 2 }));
    await expectPanel("Failed requests", inRange(["Redis"], 0.01, 12));
  });

  it("shows the repair of a node that has lost its data", async () => {
    rmSync(third.dataDir, { recursive: true });
    stopLoad.abort();
    expectCode(await harness.up(), 0);
    await harness.command(3, ["repair"]);
    // The node may be repaired before its first scrape, so look back to the samples from before it stopped.
    await expectPanel("Records repaired", (readings) => expect(sum(readings)).to.be.above(0), "10m");
    await expectPanel("Pending hints", only(names, 0, 0));
    await expectPanel("Nodes marked down", equals({}));
    await harness.command(3, ["repair"]);
    await expectPanel("Time since last sync", only(names, 0, 60));
    await expectPanel("Cluster health", equals({ "": 0 }));
  });

  it("shows no outage while a new node waits to join", async () => {
    harness.startOne(unjoined, members, {});
    await expectPanel("Free space", only([...names, unjoined.name], 1e6, 1e15));
    expect(await readPanel("Cluster health")).to.deep.equal({ "": 0 });
  });

  it("has no panel that these tests do not check", () => {
    const titles = DASHBOARD.panels.flatMap(({ title, targets }) => (targets === undefined ? [] : [title]));
    expect([...checkedPanels]).to.have.members(titles);
  });

  /** Sends at most ten puts, gets and Redis commands per second to the node that is never stopped. */
  async function generateLoad(): Promise<void> {
    const redis = new Redis(`redis://${first.redis}`);
    for (let i = 0; !stopLoad.signal.aborted; i++) {
      const url = `http://${first.client}/v1/kv/load/${i}`;
      const requests = [fetch(url, { method: "PUT", body: VALUE }), fetch(url)];
      const bodies = requests.map(async (response) => (await response).arrayBuffer());
      // Requests fail during the outage, which the dashboard must show.
      await Promise.allSettled([...bodies, redis.set(`key-${i}`, "value"), sleep(100)]);
    }
    redis.disconnect();
  }

  /** Waits until the panel's readings pass the assertion. */
  async function expectPanel(
    title: string,
    assert: (readings: Readings) => unknown,
    rateInterval?: string,
  ): Promise<void> {
    checkedPanels.add(title);
    for (const deadlineMs = performance.now() + WAIT_MS; ; await sleep(500)) {
      let readings: Readings | undefined;
      try {
        readings = await readPanel(title, rateInterval);
        assert(readings);
        return;
      } catch (cause) {
        if (performance.now() > deadlineMs)
          throw new Error(`the panel "${title}" shows ${JSON.stringify(readings)}`, { cause });
      }
    }
  }

  /** Evaluates a panel's queries. The rows of a table are named by their labels. */
  async function readPanel(title: string, rateInterval = RATE_INTERVAL): Promise<Readings> {
    const readings: Record<string, number> = {};
    for (const { expr, legendFormat } of DASHBOARD.panels.find((panel) => panel.title === title)!.targets!) {
      const { result } = await callApi<{
        result: readonly { metric: Record<string, string>; value: [number, string] }[];
      }>("query", { query: expandVariables(expr, rateInterval) });
      for (const { metric, value } of result) {
        const legend = legendFormat.replaceAll(/\{\{(\w+)\}\}/g, (_, label: string) => metric[label] ?? "");
        readings[legend || Object.values(metric).join(" ")] = Number(value[1]);
      }
    }
    return readings;
  }

  async function callApi<Data>(endpoint: string, params: Record<string, string>): Promise<Data> {
    const response = await fetch(
      `http://${address}/api/v1/${endpoint}?${String(new URLSearchParams(params))}`,
    );
    if (!response.ok) throw new Error(await response.text());
    return ((await response.json()) as { data: Data }).data;
  }
});

function equals(expected: Readings) {
  return (readings: Readings) => expect(readings).to.deep.equal(expected);
}

function inRange(legends: readonly string[], min: number, max: number) {
  return (readings: Readings): void => {
    for (const legend of legends) expect(readings[legend], legend).to.be.within(min, max);
  };
}

/** Like `inRange`, but also requires that the panel shows no other series. */
function only(legends: readonly string[], min: number, max: number) {
  return (readings: Readings): void => {
    expect(readings).to.have.keys([...legends]);
    inRange(legends, min, max)(readings);
  };
}

function sum(readings: Readings): number {
  return Object.values(readings).reduce((total, value) => total + value, 0);
}
