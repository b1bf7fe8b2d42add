/**
 * Covers the installation methods that the other tests do not use: the quickstart, plain manifests without
 * Helm, and permissions in a single namespace.
 */
import { readFile, rm } from "node:fs/promises";

import { expect } from "chai";

import { readBlocks } from "../support/shell-blocks.ts";
import {
  requireEnv,
  installOperator,
  projectFile,
  uninstallOperator,
} from "../support/kubectl/installed-operator.ts";
import { helm, kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";

const NAME = "demo";
/** Written by `make image`. */
const LAST_IMAGE = "charts/dynamokv/last-image";
/** For `make image`. MAKEFLAGS is cleared because it would pass on the ARGS of the make that runs these tests. */
const IMAGE_BUILD_ENV = { MAKEFLAGS: "", ARGS: process.env["DYNAMOKV_TEST_BUILD_OPTIONS"] ?? "" };

describe("kubernetes: other installation methods", function () {
  this.timeout(300_000);

  before(() => uninstallOperator());

  describe("following only the quickstart", () => {
    /** The cluster name and the namespace that the quickstart uses. */
    const [QUICKSTART_CLUSTER, QUICKSTART_NAMESPACE] = ["demo", "dynamokv-demo"];
    const RELEASE_NAMESPACE = "dynamokv";
    const image = (): string => `${requireEnv("DYNAMOKV_TEST_REGISTRY")}/dynamokv`;
    const inNamespace = (...args: string[]): Promise<string> =>
      kubectl(["--namespace", QUICKSTART_NAMESPACE, ...args]);

    before(async () => {
      // A new user has no CRDs yet, but other tests may have left some. This metadata lets Helm adopt them.
      const all = (await kubectl(["get", "crd", "--output", "name"])).split("\n");
      const ours = all.filter((name) => name.endsWith(".dynamokv.io"));
      if (ours.length === 0) return;
      const release = [
        "meta.helm.sh/release-name=dynamokv",
        `meta.helm.sh/release-namespace=${RELEASE_NAMESPACE}`,
      ];
      await kubectl(["annotate", ...ours, ...release, "--overwrite"]);
      await kubectl(["label", ...ours, "app.kubernetes.io/managed-by=Helm", "--overwrite"]);
    });

    after(async () => {
      await inNamespace("delete", "dyn", QUICKSTART_CLUSTER, "--ignore-not-found");
      await kubectl([
        "delete",
        "namespace",
        QUICKSTART_NAMESPACE,
        RELEASE_NAMESPACE,
        "--ignore-not-found",
        "--wait=false",
      ]);
      await kubectl([
        "delete",
        "clusterroles,clusterrolebindings",
        "--selector",
        "app.kubernetes.io/name=dynamokv",
      ]);
      await rm(projectFile(LAST_IMAGE), { force: true });
    });

    it("builds and pushes the image, installs the chart, and gets a cluster that serves puts and gets", async () => {
      const commands = readBlocks("docs/install.md#in-kubernetes", "sh")[0]!;
      // The image is the only value that a reader must replace.
      const script = commands.replace(/^IMAGE=.*$/m, `IMAGE=${image()}`);
      expect(script).to.not.equal(commands);
      const output = await run("bash", ["-euo", "pipefail", "-c", script], {
        directory: projectFile(""),
        env: IMAGE_BUILD_ENV,
        timeoutMs: 280_000,
      });
      expect(output.trim().split("\n").at(-1)).to.equal("hello");
    });

    it("runs the README's commands twice, and kubectl prints the table that it shows", async () => {
      const script = readBlocks("README.md#run-in-kubernetes", "sh")[0]!.replace(
        /^IMAGE=.*$/m,
        `IMAGE=${image()}`,
      );
      const [prompt = "", ...table] = readBlocks("README.md#run-in-kubernetes", "console")[0]!.split("\n");
      const shell = (commands: string): Promise<string> =>
        run("bash", ["-euo", "pipefail", "-c", commands], {
          directory: projectFile(""),
          env: IMAGE_BUILD_ENV,
          timeoutMs: 280_000,
        });
      const withoutAge = (text: string): string => text.replace(/\d\w+\n$/, "");
      try {
        for (const round of ["first run", "second run"])
          expect(await shell(script), round).to.match(/\nhello$/);
        expect(withoutAge(await shell(prompt.slice("$ ".length)))).to.equal(withoutAge(table.join("\n")));
      } finally {
        await kubectl(["delete", "namespace", "shop", "--ignore-not-found", "--wait=false"]);
      }
    }).timeout(600_000);

    it("switches from Helm to a single kubectl apply and keeps the same cluster", async () => {
      await helm(["uninstall", "dynamokv", "--namespace", RELEASE_NAMESPACE, "--wait"]);
      const pushed = (await readFile(projectFile(LAST_IMAGE), "utf8")).trim();
      expect(pushed, "each build has its own tag").to.match(/:\d+\.\d+\.\d+-[0-9a-f]{12}$/);
      const template = await readFile(projectFile("deploy/operator.yaml"), "utf8");
      const manifests = template.replaceAll("dynamokv:TAG", pushed);
      expect(manifests.split(pushed), "the operator's image and the default node image").to.have.length(3);
      // docs/install.md#in-kubernetes describes this switch from Helm to kubectl.
      await kubectl(["apply", "--server-side", "--force-conflicts", "-f", "-"], { input: manifests });
      await kubectl([
        "-n",
        RELEASE_NAMESPACE,
        "rollout",
        "status",
        "deployment/dynamokv-operator",
        "--timeout=60s",
      ]);
      await inNamespace(
        "patch",
        "dyn",
        QUICKSTART_CLUSTER,
        "--type=merge",
        "--patch",
        '{"spec":{"disruptionBudget":{"enabled":false}}}',
      );
      await until("the PodDisruptionBudget is deleted", 60_000, async () =>
        (await inNamespace("get", "poddisruptionbudgets", "--output", "name")) === "" ? true : undefined,
      );
    });
  });

  describe("with permissions only in its own namespace", () => {
    const namespace = new TestNamespace("scoped");
    const elsewhere = new TestNamespace("scoped-not");

    before(async () => {
      await namespace.create();
      await elsewhere.create();
      await installOperator({ namespace: namespace.name, values: [`watchNamespaces={${namespace.name}}`] });
    });

    after(async () => {
      await uninstallOperator(namespace.name);
      await namespace.delete();
      await elsewhere.delete();
    });

    it("manages only the clusters in that namespace", async () => {
      const spec = { size: 3, storage: { size: "1Gi", reclaimPolicy: "Delete" } };
      await elsewhere.applyCluster(NAME, spec);
      await namespace.applyCluster(NAME, spec);
      await namespace.untilSettled(NAME, 90_000);
      // The CRD sets this status by default, so that tools do not consider the cluster ready.
      const { status } = await elsewhere.cluster(NAME);
      expect(status?.message).to.contain(
        "no operator has reconciled this cluster yet. Check that it is running",
      );
      expect(status?.conditions?.map(({ type, status: value }) => `${type} ${value}`)).to.deep.equal([
        "Ready Unknown",
      ]);
      expect(await elsewhere.kubectl(["get", "dyn"])).to.match(/demo +3 +WaitingForOperator /);
      expect(await elsewhere.list("statefulsets")).to.deep.equal([]);
    });

    it("has no permissions in other namespaces", async () => {
      const as = `system:serviceaccount:${namespace.name}:dynamokv-operator`;
      const can = (verb: string, resource: string, where: TestNamespace): Promise<boolean> =>
        where.kubectl(["auth", "can-i", verb, resource, "--as", as]).then(
          () => true,
          () => false,
        );
      expect(await can("create", "statefulsets", namespace)).to.equal(true);
      for (const [verb, resource] of [
        ["list", "dynamoclusters"],
        ["create", "statefulsets"],
        ["get", "secrets"],
        ["delete", "pods"],
      ] as const) {
        expect(await can(verb, resource, elsewhere), `${verb} ${resource}`).to.equal(false);
      }
      expect(await can("list", "secrets", namespace), "list secrets").to.equal(false);
    });
  });
});
