/**
 * Upgrades from an earlier chart, in each of the usual ways, while a cluster runs in the operator's namespace,
 * where that chart's notes created it. previous-chart.tgz is the output of `helm package` for that chart,
 * with the CRDs of the first release except for the field access.passwordGraceSeconds.
 *
 * The earlier release runs the current image, unless DYNAMOKV_TEST_IMAGE_PREVIOUS names the one of its time.
 */
import type { V1Deployment, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import {
  installOperator,
  nextTestImage,
  projectFile,
  testImage,
  uninstallOperator,
} from "../support/kubectl/installed-operator.ts";
import { helm, kubectl } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";

const CHART = projectFile("charts/dynamokv");
const PREVIOUS_CHART = projectFile("test/kubernetes/previous-chart.tgz");

describe("kubernetes: upgrading the chart", function () {
  this.timeout(240_000);
  const namespace = new TestNamespace("upgrade");
  const release = ["--namespace", namespace.name];
  const previousImage = process.env["DYNAMOKV_TEST_IMAGE_PREVIOUS"];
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

  function installPrevious(scope: string, ...options: string[]): Promise<string> {
    const values = [...imageValues(previousImage ?? testImage()), "--set", `scope=${scope}`];
    return helm([
      "upgrade",
      "--install",
      "dynamokv",
      PREVIOUS_CHART,
      ...release,
      "--take-ownership",
      "--reset-values",
      ...values,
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
    // The earlier CRD would drop this field.
    await namespace.patchCluster("demo", {
      access: { passwordGraceSeconds: (await namespace.cluster("demo")).metadata.generation },
    });
    await namespace.untilSettled("demo", 90_000);
    expect(await nodeUid(), "the node is not restarted").to.equal(uid);
  }

  before(async () => {
    await Promise.all([uninstallOperator(), namespace.create()]);
    if (previousImage !== undefined) await installPrevious("cluster", "--wait");
    else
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
    await installPrevious("cluster");
    if (previousImage === undefined) {
      const message = await until("the CRD is reported", 90_000, async () => {
        const { status } = await namespace.cluster("demo");
        return status?.conditions?.find(
          ({ type, reason }) => type === "Reconciled" && reason === "CRDOutdated",
        )?.message;
      });
      expect(message).to.contain("the CRD of DynamoCluster is older than the operator");
    }
    await upgrade("--atomic", "--timeout=100s");
    await expectUpgraded("");
  });

  for (const option of ["--reuse-values", "--reset-then-reuse-values"]) {
    it(`works with ${option}, which keeps a release confined to its namespace`, async () => {
      await installPrevious("namespace");
      await upgrade(option);
      await expectUpgraded(namespace.name);
    });
  }

  it("works without options", async () => {
    await installPrevious("cluster");
    await upgrade();
    await expectUpgraded("");
  });

  it("works with helm template and kubectl apply, and the data is still there", async () => {
    await uninstallOperator(namespace.name);
    for (const [chart, image] of [
      [PREVIOUS_CHART, previousImage ?? testImage()],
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
