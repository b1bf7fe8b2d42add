/** Upgrades from the chart and the image of an earlier commit, which harness/with-cluster.sh provides. */
import type { V1Deployment, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import {
  installOperator,
  nextTestImage,
  projectFile,
  requireEnv,
  testImage,
  uninstallOperator,
} from "../support/kubectl/installed-operator.ts";
import { helm, kubectl } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod } from "./workload/pods.ts";

const CHART = projectFile("charts/dynamokv");
const previousChart = (): string => requireEnv("DYNAMOKV_TEST_CHART_PREVIOUS");
const outdatedChart = (): string => requireEnv("DYNAMOKV_TEST_CHART_OUTDATED");
const previousImage = (): string => requireEnv("DYNAMOKV_TEST_IMAGE_PREVIOUS");

describe("kubernetes: upgrading the operator and the nodes", function () {
  this.timeout(400_000);
  const namespace = new TestNamespace("upgrade-nodes");
  const listPods = (): Promise<readonly V1Pod[]> =>
    namespace.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");
  const inNode = async (...args: string[]): Promise<string> =>
    (await namespace.kubectl(["exec", "demo-0", "--", "dynamokv", ...args])).trim();

  /** The pods share one host, because the others are cordoned, and their volumes keep them there. */
  beforeEach(async () => {
    await uninstallOperator();
    await Promise.all([
      installOperator({ chart: previousChart(), image: previousImage() }),
      namespace.create(),
    ]);
    await kubectl(["cordon", "host-b", "host-c"]);
    try {
      await namespace.applyCluster("demo", { size: 3, storage: { reclaimPolicy: "Delete" } });
      await namespace.untilSettled("demo", 120_000);
    } finally {
      await kubectl(["uncordon", "host-b", "host-c"]);
    }
    await inNode("put", "greetings", "first", "hi");
    await inNode("put", "greetings", "first", "hello");
  });

  afterEach(() => namespace.delete());
  after(() => installOperator());

  async function expectUpgraded(): Promise<void> {
    await namespace.untilSettled("demo", 240_000);
    const pods = (await listPods()).map(({ spec, status }) => [
      spec!.containers[0]!.image,
      spec!.nodeName,
      status!.containerStatuses![0]!.restartCount,
    ]);
    expect(pods).to.deep.equal(Array.from({ length: 3 }, () => [testImage(), "host-a", 0]));
    expect(await inNode("get", "greetings", "first")).to.equal("hello");
  }

  it("fails no call in a rolling upgrade, and keeps pods running that share a host", async () => {
    const uids = async (): Promise<unknown[]> => (await listPods()).map(({ metadata }) => metadata!.uid);
    const before = await uids();
    const load = new LoadPod(namespace);
    await load.start("demo", { isPlanned: true });
    await installOperator();
    await namespace.untilCondition("demo", "RequiresUpdate", "True", 60_000);
    await namespace.untilSettled("demo", 30_000);
    expect(await uids(), "the new operator restarts no node").to.deep.equal(before);
    await namespace.patchCluster("demo", { update: { policy: "Automatic" } });
    await expectUpgraded();
    const { puts, gets, slowestMs, failures, lost } = await load.stop();
    process.stdout.write(`      ${puts} puts, ${gets} gets, slowest ${slowestMs} ms\n`);
    expect({ failures, lost }).to.deep.equal({ failures: [], lost: [] });
  });

  it("starts all nodes with the new image after hibernation", async () => {
    await namespace.patchCluster("demo", { hibernated: true });
    await namespace.kubectl(["wait", "dyn/demo", "--for=condition=Hibernated", "--timeout=50s"]);
    await installOperator();
    await namespace.patchCluster("demo", { image: testImage() });
    const hasImage = `--for=jsonpath={.spec.template.spec.containers[0].image}=${testImage()}`;
    await namespace.kubectl([
      "wait",
      "statefulset",
      "--selector=dynamokv.io/cluster=demo",
      hasImage,
      "--timeout=50s",
    ]);
    await namespace.patchCluster("demo", { hibernated: false });
    const first = await until("all pods exist", 60_000, async () => {
      const pods = await listPods();
      return pods.length === 3 ? pods : undefined;
    });
    expect(first.map(({ spec }) => spec!.containers[0]!.image)).to.deep.equal(Array(3).fill(testImage()));
    await expectUpgraded();
  });
});

/** In each of the usual ways, while a cluster runs in the operator's namespace. Both charts run the current image. */
describe("kubernetes: upgrading the chart", function () {
  this.timeout(240_000);
  const namespace = new TestNamespace("upgrade");
  const release = ["--namespace", namespace.name];
  const inNode = (...args: string[]): Promise<string> =>
    namespace.kubectl(["exec", "demo-0", "--", "dynamokv", ...args]);
  const nodeUid = async (): Promise<unknown> => (await namespace.get<V1Pod>("pod", "demo-0"))?.metadata?.uid;
  let uid: unknown;

  function imageValues(image: string): string[] {
    const colon = image.lastIndexOf(":");
    return [
      "--set",
      `image.repository=${image.slice(0, colon)}`,
      "--set-string",
      `image.tag=${image.slice(colon + 1)}`,
    ];
  }

  function install(chart: string, ...options: string[]): Promise<string> {
    return helm([
      "upgrade",
      "--install",
      "dynamokv",
      chart,
      ...release,
      "--take-ownership",
      "--reset-values",
      ...imageValues(testImage()),
      ...options,
    ]);
  }

  function upgrade(...options: string[]): Promise<string> {
    return helm(["upgrade", "dynamokv", CHART, ...release, ...imageValues(nextTestImage()), ...options]);
  }

  async function expectUpgraded(watched: string): Promise<void> {
    await namespace.kubectl(["rollout", "status", "deployment/dynamokv-operator", "--timeout=50s"]);
    const { spec } = (await namespace.list<V1Deployment>("deployments"))[0]!;
    const { image, env } = spec!.template.spec!.containers[0]!;
    expect(image).to.equal(nextTestImage());
    expect(env!.find(({ name }) => name === "DYNAMOKV_WATCH_NAMESPACE")!.value ?? "").to.equal(watched);
    // Only an operator that accepts the CRDs reports the new generation as Ready.
    await namespace.patchCluster("demo", {
      access: { passwordGraceSeconds: (await namespace.cluster("demo")).metadata.generation },
    });
    await namespace.untilSettled("demo", 90_000);
    expect(await nodeUid(), "the node is not restarted").to.equal(uid);
  }

  before(async () => {
    await Promise.all([uninstallOperator(), namespace.create()]);
    await installOperator({ namespace: namespace.name, values: [`watchNamespaces={${namespace.name}}`] });
    const replication = { factor: 1, readQuorum: 1, writeQuorum: 1 };
    await namespace.applyCluster("demo", { size: 1, partitions: 8, replication, pod: QUICK_STOP });
    await namespace.untilSettled("demo", 120_000);
    await inNode("put", "greetings", "first", "hello");
    uid = await nodeUid();
  });

  after(async () => {
    await uninstallOperator(namespace.name);
    await kubectl([
      "delete",
      "clusterroles,clusterrolebindings",
      "--selector",
      "app.kubernetes.io/name=dynamokv",
    ]);
    await namespace.delete();
    // Leaves the current CRDs behind, even after a failure.
    await kubectl(["apply", "--server-side", "--force-conflicts", "-f", projectFile("crds")]);
  });

  it("works with --atomic, which replaces a CRD that the operator reports as outdated", async () => {
    await install(outdatedChart());
    const message = await until("the CRD is reported", 90_000, async () => {
      const { status } = await namespace.cluster("demo");
      return status?.conditions?.find(({ type, reason }) => type === "Reconciled" && reason === "CRDOutdated")
        ?.message;
    });
    expect(message).to.contain("the CRD of DynamoCluster is older than the operator");
    await upgrade("--atomic", "--timeout=100s");
    await expectUpgraded("");
  });

  for (const option of ["--reuse-values", "--reset-then-reuse-values"]) {
    it(`works with ${option}, which keeps a release confined to its namespace`, async () => {
      await install(previousChart(), "--set", `watchNamespaces={${namespace.name}}`);
      await upgrade(option);
      await expectUpgraded(namespace.name);
    });
  }

  it("refuses a leftover scope, until it is replaced with watchNamespaces", async () => {
    await install(outdatedChart(), "--set", "scope=namespace");
    for (const option of ["--reuse-values", "--reset-then-reuse-values"])
      expect(await upgrade(option).catch(String)).to.match(/specifications of the schema.*scope/s);
    await upgrade("--reset-values", "--set", `watchNamespaces={${namespace.name}}`);
    await expectUpgraded(namespace.name);
  });

  it("works without options", async () => {
    await install(previousChart());
    await upgrade();
    await expectUpgraded("");
  });

  it("works with helm template and kubectl apply, and the data is still there", async () => {
    await uninstallOperator(namespace.name);
    for (const [chart, image] of [
      [previousChart(), testImage()],
      [CHART, nextTestImage()],
    ] as const) {
      const input = await helm([
        "template",
        "dynamokv",
        chart,
        ...release,
        "--kube-version=1.29",
        ...imageValues(image),
      ]);
      await kubectl(["apply", "-f", "-"], { input });
    }
    await expectUpgraded("");
    expect((await inNode("get", "greetings", "first")).trim()).to.equal("hello");
  });
});
