/** What users and Prometheus see of a cluster. During an outage, all sources must agree. */
import { readFileSync } from "node:fs";
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { readApi } from "../support/kubectl/api-reader.ts";
import {
  requireEnv,
  installOperator,
  OPERATOR_NAMESPACE,
  projectFile,
} from "../support/kubectl/installed-operator.ts";
import { CommandFailed, helm, kubectl, run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchFromNode, ShellPod } from "./workload/pods.ts";

const NAME = "monitored";

interface PodMonitor {
  readonly spec: {
    readonly selector: { readonly matchLabels: Record<string, string> };
    readonly podMetricsEndpoints: readonly { readonly port: string }[];
  };
}

describe("kubernetes: monitoring a cluster", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("monitoring");
  const shell = new ShellPod(namespace);
  const series = (condition: string): string =>
    `dynamokv_cluster_condition{namespace="${namespace.name}",cluster="${NAME}",condition="${condition}"}`;

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    // This schedule is invalid, so the BackedUp condition is False and has a series.
    const backup = { schedule: "0 24 * * *", destination: { volumeClaim: "backups" } };
    const storage = { size: "1Gi", reclaimPolicy: "Delete" };
    await namespace.applyCluster(NAME, { size: 3, storage, pod: QUICK_STOP, backup });
    await Promise.all([shell.start(), namespace.untilSettled(NAME, 90_000), installMonitoringCrds()]);
  });

  after(() => namespace.delete());

  it("renders a PodMonitor and a PrometheusRule that prometheus-operator's CRDs accept", async () => {
    const values = `monitoring.enabled=true,monitoring.runbookUrl=https://example.com,image.repository=dynamokv,image.tag=test`;
    const chart = [
      "t",
      projectFile("charts/dynamokv"),
      "--kube-version",
      "1.29",
      "--namespace",
      namespace.name,
    ];
    const text = await helm([
      "template",
      ...chart,
      "--set",
      values,
      "--show-only",
      "templates/monitoring.yaml",
    ]);
    const create = (input: string, ...more: string[]): Promise<string> =>
      namespace.kubectl(["create", "--validate=strict", "-f", "-", ...more], { input });
    const invalid = text.replace("honorLabels", "honourLabels").replace(/ for: \w+/, " for: soon");
    expect(await create(invalid, "--dry-run=server").catch(String))
      .to.contain("honourLabels")
      .and.to.contain("soon");
    expect(await create(text))
      .to.match(/^podmonitor\S+ created$/m)
      .and.to.match(/^prometheusrule\S+ created$/m);
  });

  it("the pods that the PodMonitor selects export every metric that the rules and the dashboard use", async () => {
    const [nodeMetrics, operatorMetrics] = await Promise.all([
      scrape(namespace.name),
      scrape(OPERATOR_NAMESPACE),
    ]);
    expect([nodeMetrics.length, operatorMetrics.length]).to.deep.equal([3, 1]);
    const queries = ["alerts.yaml", "dashboard.json"]
      .map((file) => readFileSync(projectFile(`charts/dynamokv/files/${file}`), "utf8"))
      .join();
    const scraped = [...nodeMetrics, ...operatorMetrics].join("");
    const missing = [...queries.match(/\bdynamokv_\w+/g)!, "dynamokv_nonexistent"].filter(
      (name) => !scraped.includes(`# TYPE ${name.replace(/_bucket$/, "")} `),
    );
    expect(missing).to.deep.equal(["dynamokv_nonexistent"]);
    for (const condition of queries.match(/(?<=condition=")\w+/g)!)
      expect(scraped).to.contain(series(condition));
    expect(scraped).to.match(/^dynamokv_operator_is_leader 1$/m);
  });

  it("the console port is not reachable from other pods", async () => {
    const { podIP } = (await namespace.get<V1Pod>("pod", `${NAME}-0`))!.status!;
    await shell.fetch(`http://${podIP}:9080/livez`);
    expect(await shell.fetch(`http://${podIP}:9079/console/`).catch(String)).to.contain("ECONNREFUSED");
  });

  it("all sources report a node as down, and the status reports the quota that blocks its pod", async () => {
    await namespace.kubectl(["create", "quota", "full", "--hard=pods=1"]);
    await namespace.kubectl(["wait", "quota/full", "--for=jsonpath={.status.used.pods}", "--timeout=50s"]);
    await namespace.kubectl(["delete", "pod", `${NAME}-2`]);
    await untilAllReport({
      level: "degraded",
      code: "node_down",
      text: `${NAME}-2`,
      phase: "Degraded",
      available: 1,
    });
    expect((await namespace.cluster(NAME)).status?.message).to.contain("exceeded quota: full");
  });

  it("all sources report lost quorum for the same partitions", async () => {
    await namespace.kubectl(["delete", "pod", `${NAME}-1`]);
    const text = "256 of 256 partitions";
    await untilAllReport({ level: "down", code: "quorum_lost", text, phase: "Unavailable", available: 0 });
  });

  /**
   * Waits until the console's API, `status`, `doctor`, the conditions and their metric all agree at the same
   * time.
   */
  async function untilAllReport(expected: {
    level: string;
    code: string;
    text: string;
    phase: string;
    available: number;
  }): Promise<void> {
    await namespace.watchUntil(
      { kind: "dyn", name: NAME },
      "{.status.phase}",
      (phase) => phase === expected.phase,
      60_000,
    );
    await until(`all sources report ${expected.code}`, 90_000, async () => {
      const [apiView, cliView, doctor, { status }, [metrics]] = await Promise.all([
        fetchFromNode<AdminCluster>(namespace, `${NAME}-0`, "/admin/v1/cluster"),
        runPlugin<AdminCluster>("status"),
        runPlugin<AdminCluster["health"]>("doctor"),
        namespace.cluster(NAME),
        scrape(OPERATOR_NAMESPACE),
      ]);
      for (const { status: level, issues } of [apiView.health, cliView.health, doctor]) {
        expect(level).to.equal(expected.level);
        expect(issues.find(({ code }) => code === expected.code)?.message).to.contain(expected.text);
      }
      expect(status?.phase).to.equal(expected.phase);
      const type = expected.available === 1 ? "Degraded" : "Available";
      expect(status?.conditions?.find((each) => each.type === type)?.message).to.contain(expected.text);
      expect(metrics).to.contain(`${series("Available")} ${expected.available}`);
      return true;
    });
  }

  /** Returns the JSON output of `kubectl dynamokv`, which exits with a nonzero code during an outage. */
  async function runPlugin<T>(command: string): Promise<T> {
    const args = ["-n", namespace.name, NAME, command, "--output", "json"];
    const output = await run(projectFile("deploy/kubectl-dynamokv"), args).catch((error: unknown) => {
      if (error instanceof CommandFailed) return error.output;
      throw error;
    });
    return JSON.parse(/^\{.*/m.exec(output)?.[0] ?? output) as T;
  }

  /** Scrapes every pod in the namespace that matches the PodMonitor's labels and ports. */
  async function scrape(namespaceName: string): Promise<string[]> {
    const { selector, podMetricsEndpoints } = (await namespace.list<PodMonitor>("podmonitors"))[0]!.spec;
    const labels = Object.entries(selector.matchLabels).map((label) => label.join("="));
    const { items } = await readApi<{ items: V1Pod[] }>(
      namespaceName,
      "pods",
      `?labelSelector=${labels.join()}`,
    );
    const urls = items
      .filter(({ metadata }) => metadata?.deletionTimestamp === undefined)
      .flatMap(({ spec, status }) =>
        (spec!.containers[0]!.ports ?? [])
          .filter(({ name }) => podMetricsEndpoints.some(({ port }) => port === name))
          .map(({ containerPort }) => `http://${status!.podIP}:${containerPort}/metrics`),
      );
    return Promise.all(urls.map((url) => shell.fetch(url)));
  }
});

/** Installs the prometheus-operator CRDs unless they already exist. */
async function installMonitoringCrds(): Promise<void> {
  for (const plural of ["podmonitors", "prometheusrules"]) {
    const name = `crd/${plural}.monitoring.coreos.com`;
    if ((await kubectl(["get", name, "--ignore-not-found"])) !== "") continue;
    await kubectl([
      "create",
      "-f",
      `${requireEnv("DYNAMOKV_TEST_FIXTURES")}/monitoring.coreos.com_${plural}.yaml`,
    ]);
    await until(`${name} is served`, 30_000, () => kubectl(["get", plural]));
  }
}
