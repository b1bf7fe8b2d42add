/** What users and Prometheus see of a cluster. During an outage, all sources must agree. */
import { readFileSync } from "node:fs";
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { readApi } from "./harness/api-reader.ts";
import {
  fromEnvironment,
  installOperator,
  OPERATOR_NAMESPACE,
  projectFile,
  testImage,
} from "./harness/installed-operator.ts";
import { CommandFailed, helm, kubectl, run } from "./harness/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "./harness/test-namespace.ts";
import { until } from "./harness/until.ts";
import { askNode, ShellPod } from "./workload/pods.ts";

const NAME = "watched";

interface PodMonitor {
  readonly spec: {
    readonly selector: { readonly matchLabels: Record<string, string> };
    readonly podMetricsEndpoints: readonly { readonly port: string }[];
  };
}

describe("kubernetes: watching a cluster", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("watching");
  const shell = new ShellPod(namespace);
  const series = (condition: string): string =>
    `dynamokv_cluster_condition{namespace="${namespace.name}",cluster="${NAME}",condition="${condition}"}`;

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    // This schedule is invalid, so the BackedUp condition is False and has a series.
    const backup = { schedule: "0 24 * * *", to: { volumeClaim: "backups" } };
    const storage = { size: "1Gi", reclaimPolicy: "Delete" };
    await namespace.applyCluster(NAME, { size: 3, storage, pod: QUICK_STOP, backup });
    await Promise.all([shell.start(), namespace.untilSettled(NAME, 90_000), defineMonitoring()]);
  });

  after(() => namespace.delete());

  it("has a PodMonitor and a PrometheusRule that the CRDs of prometheus-operator accept", async () => {
    const values = `monitoring.enabled=true,monitoring.runbookUrl=https://example.com,image.repository=${testImage()}`;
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
    const planted = text.replace("honorLabels", "honourLabels").replace(/ for: \w+/, " for: soon");
    expect(await create(planted, "--dry-run=server").catch(String))
      .to.contain("honourLabels")
      .and.to.contain("soon");
    expect(await create(text))
      .to.match(/^podmonitor\S+ created$/m)
      .and.to.match(/^prometheusrule\S+ created$/m);
  });

  it("has every metric of rules and dashboard in the pods that the PodMonitor finds", async () => {
    const [ofNodes, ofOperator] = await Promise.all([scrape(namespace.name), scrape(OPERATOR_NAMESPACE)]);
    expect([ofNodes.length, ofOperator.length]).to.deep.equal([3, 1]);
    const queries = ["alerts.yaml", "dashboard.json"]
      .map((file) => readFileSync(projectFile(`charts/dynamokv/files/${file}`), "utf8"))
      .join();
    const scraped = [...ofNodes, ...ofOperator].join("");
    const missing = [...queries.match(/\bdynamokv_\w+/g)!, "dynamokv_planted"].filter(
      (name) => !scraped.includes(`# TYPE ${name.replace(/_bucket$/, "")} `),
    );
    expect(missing).to.deep.equal(["dynamokv_planted"]);
    for (const condition of queries.match(/(?<=condition=")\w+/g)!)
      expect(scraped).to.contain(series(condition));
    expect(scraped).to.match(/^dynamokv_operator_is_leader 1$/m);
  });

  it("closes the port of the console to other pods", async () => {
    const { podIP } = (await namespace.get<V1Pod>("pod", `${NAME}-0`))!.status!;
    await shell.fetch(`http://${podIP}:9080/livez`);
    expect(await shell.fetch(`http://${podIP}:9079/console/`).catch(String)).to.contain("ECONNREFUSED");
  });

  it("says everywhere that a node is away, and that a quota keeps its pod from coming back", async () => {
    await namespace.kubectl(["create", "quota", "full", "--hard=pods=1"]);
    await namespace.kubectl(["wait", "quota/full", "--for=jsonpath={.status.used.pods}", "--timeout=50s"]);
    await namespace.kubectl(["delete", "pod", `${NAME}-2`]);
    await untilAllSay({
      level: "degraded",
      code: "node_down",
      words: `${NAME}-2`,
      phase: "Degraded",
      available: 1,
    });
    expect((await namespace.cluster(NAME)).status?.message).to.contain("exceeded quota: full");
  });

  it("says everywhere that the quorum is lost, in the same partitions", async () => {
    await namespace.kubectl(["delete", "pod", `${NAME}-1`]);
    const words = "256 of 256 partitions";
    await untilAllSay({ level: "down", code: "quorum_lost", words, phase: "Unavailable", available: 0 });
  });

  /**
   * Waits until the console's API, `status`, `doctor`, the conditions and their metric all agree at the same
   * time.
   */
  async function untilAllSay(said: {
    level: string;
    code: string;
    words: string;
    phase: string;
    available: number;
  }): Promise<void> {
    await namespace.firstSeen(
      { kind: "dyn", name: NAME },
      "{.status.phase}",
      (phase) => phase === said.phase,
      60_000,
    );
    await until(`all say ${said.code}`, 90_000, async () => {
      const [shown, told, doctor, { status }, [metrics]] = await Promise.all([
        askNode<AdminCluster>(namespace, `${NAME}-0`, "/admin/v1/cluster"),
        plugin<AdminCluster>("status"),
        plugin<AdminCluster["verdict"]>("doctor"),
        namespace.cluster(NAME),
        scrape(OPERATOR_NAMESPACE),
      ]);
      for (const { level, findings } of [shown.verdict, told.verdict, doctor]) {
        expect(level).to.equal(said.level);
        expect(findings.find(({ code }) => code === said.code)?.text).to.contain(said.words);
      }
      expect(status?.phase).to.equal(said.phase);
      const type = said.available === 1 ? "Degraded" : "Available";
      expect(status?.conditions?.find((each) => each.type === type)?.message).to.contain(said.words);
      expect(metrics).to.contain(`${series("Available")} ${said.available}`);
      return true;
    });
  }

  /** Returns the JSON output of `kubectl dynamokv`, which exits with a nonzero code during an outage. */
  async function plugin<T>(command: string): Promise<T> {
    const args = ["-n", namespace.name, NAME, command, "--output", "json"];
    const said = await run(projectFile("deploy/kubectl-dynamokv"), args).catch((error: unknown) => {
      if (error instanceof CommandFailed) return error.output;
      throw error;
    });
    return JSON.parse(/^\{.*/m.exec(said)?.[0] ?? said) as T;
  }

  /** Scrapes every pod in the namespace that matches the PodMonitor's labels and ports. */
  async function scrape(where: string): Promise<string[]> {
    const { selector, podMetricsEndpoints } = (await namespace.list<PodMonitor>("podmonitors"))[0]!.spec;
    const labels = Object.entries(selector.matchLabels).map((label) => label.join("="));
    const { items } = await readApi<{ items: V1Pod[] }>(where, "pods", `?labelSelector=${labels.join()}`);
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
async function defineMonitoring(): Promise<void> {
  for (const plural of ["podmonitors", "prometheusrules"]) {
    const name = `crd/${plural}.monitoring.coreos.com`;
    if ((await kubectl(["get", name, "--ignore-not-found"])) !== "") continue;
    await kubectl([
      "create",
      "-f",
      `${fromEnvironment("DYNAMOKV_TEST_MATERIAL")}/monitoring.coreos.com_${plural}.yaml`,
    ]);
    await until(`${name} is served`, 30_000, () => kubectl(["get", plural]));
  }
}
