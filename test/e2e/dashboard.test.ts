import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import type { Server } from "node:http";
import { connect, type AddressInfo } from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { dump } from "js-yaml";
import type { LocalNode } from "../../cli/local/layout.ts";
import { startHealthServer } from "../../operator/controller/health-server.ts";
import { DASHBOARD, expandVariables } from "../support/chart-queries.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { OperatorHarness } from "../support/operator/double/operator-harness.ts";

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
  /** The real controller. Its Kubernetes is a double, so `runBackupJob` does the work of the kubelet. */
  const operator = new OperatorHarness();
  const queriesWithSeries = new Set<string>();
  const stopLoad = new AbortController();
  let prometheus: ChildProcess | undefined;
  let operatorMetrics: Server | undefined;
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
    operatorMetrics = await startHealthServer(0, {
      leading: () => true,
      crdProblem: () => undefined,
      staleMs: () => 0,
      queueDepth: () => 0,
      clusters: () => [{ metadata: { namespace: "default", name: "shop" }, status: operator.status ?? {} }],
      requestsSent: () => new Map(),
      logLinesDropped: () => 0,
    });
    const targets = [`127.0.0.1:${(operatorMetrics.address() as AddressInfo).port}`];
    const scrapeOperator = {
      ...scrape,
      job_name: "operator",
      honor_labels: true,
      static_configs: [{ targets, labels: { namespace: "dynamokv" } }],
    };
    writeFileSync(config, dump({ scrape_configs: [scrape, scrapeOperator] }));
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
    operatorMetrics?.close();
    await operator.stop();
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

  it("shows the CPU and memory of the nodes, and of no other process", async () => {
    await expectPanel("CPU (cores)", only(names, 0.001, 4));
    await expectPanel("Memory", only(names, 3e7, 2e9));
    await expectPanel("Memory limit used", only(names, 1e-5, 1));
  });

  it("shows a single request with wrong credentials", async () => {
    const headers = { authorization: `Basic ${btoa("nobody:wrong")}` };
    expect((await fetch(`http://${first.client}/v1/kv/b/k`, { headers })).status).to.equal(401);
    await expectPanel("Rejected by access control", inRange(["unauthenticated"], 0.01, 1));
  });

  it("shows a bucket that reaches its quota, counting each key once", async () => {
    const put = (key: string) =>
      fetch(`http://${first.client}/v1/kv/uploads/${key}?w=3`, { method: "PUT", body: VALUE });
    await Promise.all([put("a"), put("b")]);
    expectCode(await harness.cli(3, ["bucket", "set", "uploads", "--quota-keys", "2"]), 0);
    await expectPanel("Quota used", equals({ uploads: 1 }));
    await expectPanel("Bucket keys", equals({ uploads: 2 }));
    await expectPanel("Bucket size", only(["uploads"], 2 * VALUE.length, 3 * VALUE.length));
    // Each node learns of the usage in its own time, so the first of these may still succeed.
    const writes = setInterval(() => void put("c"), 500);
    await expectPanel("Rejected by quota", only(["uploads"], 0.01, 10)).finally(() => clearInterval(writes));
  });

  it("shows that there is no backup yet, then a backup, then a failure", async () => {
    operator.createClaim("nas");
    operator.create({
      backup: { schedule: "0 3 * * *", retentionCount: 1, destination: { volumeClaim: "nas" } },
    });
    await reconcileUntil("NoBackupYet");
    await expectPanel("Backup status", equals({ "default/shop": -1 }));

    const { bytes } = JSON.parse(await runBackupJob("good", path.join(harness.directory, "backups"))) as {
      bytes: number;
    };
    await reconcileUntil("Complete");
    await expectPanel("Backup status", equals({ "default/shop": 1 }));
    await expectPanel("Backup size", equals({ "default/shop": bytes }));

    await runBackupJob("bad", "/dev/null/backups");
    await reconcileUntil("BackupFailed");
    await expectPanel("Backup status", equals({ "default/shop": 0 }));
    await expectPanel("Time since last backup", only(["default/shop"], 0, 600));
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

  it("shows requests that are shed", async () => {
    const { hostname, port } = new URL(`http://${first.client}`);
    const socket = connect(Number(port), hostname).resume();
    socket.write(`GET /v1/kv/b/k HTTP/1.1\r\nHost: ${first.client}\r\n\r\n`.repeat(100));
    await expectPanel("Rejected by overload", inRange(["pipeline"], 0.01, 100)).finally(() =>
      socket.destroy(),
    );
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

  it("has no query that never returned a series", () => {
    const queries = DASHBOARD.panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
    expect(queries.filter((query) => !queriesWithSeries.has(query))).to.deep.equal([]);
  });

  /** Stops the operator afterwards, because on its virtual clock it reconciles without a pause. */
  async function reconcileUntil(backupReason: string): Promise<void> {
    await operator.startOperator();
    await operator.untilReason("BackedUp", backupReason);
    await operator.stopOperator();
  }

  /** Backs up the real nodes, and records the result as Kubernetes does. Returns the command's output. */
  async function runBackupJob(name: string, destination: string): Promise<string> {
    const { code, out } = await harness.command(3, ["backup", "--to", destination, "--output", "json"]);
    const labels = { "dynamokv.io/cluster": "demo", "app.kubernetes.io/component": "backup" };
    const metadata = { name, namespace: "shop", labels };
    const terminated = { exitCode: code, message: out, finishedAt: new Date().toISOString() };
    operator.api.objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata: { ...metadata, ownerReferences: [{ kind: "Job", name, uid: name, controller: true }] },
      spec: { containers: [{ name: "backup" }] },
      status: {
        phase: code === 0 ? "Succeeded" : "Failed",
        containerStatuses: [{ name: "backup", state: { terminated } }],
      },
    });
    operator.api.objects.create({ apiVersion: "batch/v1", kind: "Job", metadata });
    return out;
  }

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
      if (result.length > 0) queriesWithSeries.add(expr);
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
