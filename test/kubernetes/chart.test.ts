/**
 * Tests the rendered chart without installing it. Requires helm and skaffold; only the NOTES need a cluster.
 */
import { spawnSync } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect } from "chai";
import { loadAll } from "js-yaml";

import { projectFile } from "./harness/installed-operator.ts";
import { CommandFailed, helm, run } from "./harness/kubectl.ts";

interface Rendered {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly annotations?: Record<string, string> };
  readonly rules?: readonly { readonly resources: readonly string[]; readonly verbs: readonly string[] }[];
  readonly spec?: unknown;
}

const IMAGE = ["--set", "image.repository=dynamokv"];
const NOT_PRUNED = {
  "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
  "kustomize.toolkit.fluxcd.io/prune": "disabled",
};

describe("kubernetes: the chart", function () {
  this.timeout(60_000);

  it("is deploy/operator.yaml without Helm; else run deploy/render.sh", async () => {
    const directory = await mkdtemp(join(tmpdir(), "dynamokv-chart-"));
    try {
      await run(projectFile("deploy/render.sh"), [join(directory, "operator.yaml")]);
      const text = await readFile(join(directory, "operator.yaml"), "utf8");
      expect(await readFile(projectFile("deploy/operator.yaml"), "utf8")).to.equal(text);
    } finally {
      await rm(directory, { recursive: true });
    }
  });

  it("tells who installed it the next command", async () => {
    const said = await notes();
    expect(said).to.contain("kubectl -n n rollout status deploy/t-operator");
    expect(said).to.contain("kubectl apply -n n -f -").and.to.contain("name: demo");
    expect(said).to.contain("kubectl exec -n n demo-1 -- dynamokv get greetings first");
  });

  it("keeps the CRD, and with it every cluster, when it is uninstalled", async () => {
    const crd = (await rendered()).find(({ kind }) => kind === "CustomResourceDefinition");
    expect(crd?.metadata.annotations).to.deep.include({ "helm.sh/resource-policy": "keep", ...NOT_PRUNED });
  });

  it("keeps the namespace, and with it the clusters there, when Argo CD or Flux removes the operator", async () => {
    const text = await readFile(projectFile("deploy/operator.yaml"), "utf8");
    const namespace = (loadAll(text) as Rendered[]).find(({ kind }) => kind === "Namespace");
    expect(namespace?.metadata.annotations).to.deep.equal(NOT_PRUNED);
  });

  it("asks for no right on Secrets but to read and create them by name", async () => {
    const rights = (await rendered()).flatMap(({ rules = [] }) => rules);
    const onSecrets = rights.filter(({ resources }) => resources.includes("secrets"));
    expect(onSecrets.map(({ verbs }) => verbs)).to.deep.equal([["get", "create"]]);
    expect(rights.some(({ resources, verbs }) => resources.includes("*") || verbs.includes("*"))).to.equal(
      false,
    );
  });

  it("asks for nothing outside of its namespace where it is told to stay there", async () => {
    const kinds = (await rendered("--set", "scope=namespace")).map(({ kind }) => kind);
    expect(kinds).to.include("Role").and.to.not.include("ClusterRole");
  });

  it("names the image by its digest where one is given", async () => {
    const deployment = (await rendered("--set", `image.digest=sha256:${"0".repeat(64)}`)).find(
      ({ kind }) => kind === "Deployment",
    );
    expect(JSON.stringify(deployment?.spec)).to.contain(`dynamokv@sha256:${"0".repeat(64)}`);
  });

  it("adds alerts that link to the runbook, but only where it is asked to", async () => {
    expect((await rendered()).map(({ kind }) => kind)).to.not.include.members(["PodMonitor"]);
    const url = "https://example.com/troubles";
    const asked = ["--set", "monitoring.enabled=true", "--set", `monitoring.runbookUrl=${url}`];
    const objects = await rendered(...asked);
    expect(objects.map(({ kind }) => kind)).to.include.members(["PodMonitor", "PrometheusRule", "ConfigMap"]);
    const rules = JSON.stringify(objects.find(({ kind }) => kind === "PrometheusRule")?.spec);
    expect(rules)
      .to.contain(`"runbook_url":"${url}#node_down"`)
      .and.to.contain("{{ $labels.node }} is away.");
  });

  it("refuses to be installed without an image, and says how to make one", async () => {
    const said = await rendered("--set", "image.repository=").catch((error: unknown) => String(error));
    expect(said).to.contain("make image IMAGE=registry.example.com/team/dynamokv");
  });

  for (const [what, value] of [
    ["an unknown scope", "scope=planet"],
    ["a log level that does not exist", "logLevel=loud"],
    ["a value that does not exist", "imagine.repository=x"],
  ] as const) {
    it(`refuses ${what}`, async () => {
      try {
        await rendered("--set", value);
      } catch (error) {
        if (!(error instanceof CommandFailed)) throw error;
        expect(error.output).to.contain("values don't meet the specifications of the schema");
        return;
      }
      throw new Error("it was accepted");
    });
  }
});

/**
 * skaffold takes minutes to compile, so `harness/build.sh --skaffold` is needed only when changing
 * skaffold.yaml.
 */
const hasSkaffold = spawnSync("skaffold", ["version"]).status === 0;
if (!hasSkaffold) process.stdout.write("left out: skaffold.yaml, because there is no skaffold\n");

describe("kubernetes: skaffold.yaml", function () {
  this.timeout(120_000);
  if (!hasSkaffold) return;

  it("is understood: skaffold diagnose finds the image and the release", async () => {
    const said = await skaffold("diagnose", "--yaml-only");
    expect(said).to.contain("image: dynamokv");
    expect(said).to.match(/chartPath: \S*charts\/dynamokv\n/);
    expect(said).to.match(/hooks:\n +after:[\s\S]+ apply --filename examples\/cluster\.yaml\n/);
  });

  it("renders the chart with the image that it builds, and nothing that a fresh Kubernetes refuses", async () => {
    const text = await skaffold("render", "--offline=true", "--digest-source=none", "--images=dynamokv:test");
    // Skaffold prints its own messages before the manifests.
    const manifests = loadAll(text.slice(text.indexOf("apiVersion:")));
    const objects = manifests.filter((object) => object !== null && object !== undefined) as Rendered[];
    const operator = objects.find(({ kind }) => kind === "Deployment");
    expect(JSON.stringify(operator?.spec)).to.match(/"image":"dynamokv(:[^"]+)?"/);
    // Helm validates every kind before it creates the CRD, so the first DynamoCluster must be applied
    // afterward.
    expect(objects.map(({ kind }) => kind))
      .to.include("CustomResourceDefinition")
      .and.to.not.include("DynamoCluster");
  });
});

/** Runs skaffold without building, contacting a cluster or checking for updates. */
function skaffold(...args: string[]): Promise<string> {
  const quiet = ["--interactive=false", "--update-check=false", "--filename", projectFile("skaffold.yaml")];
  return run("skaffold", [...args, ...quiet], { timeoutMs: 100_000, directory: projectFile("") });
}

/**
 * Returns the NOTES that helm prints after an installation. Helm first queries the cluster for its version
 * and for the owner of the CRD.
 */
async function notes(): Promise<string> {
  const chart = projectFile("charts/dynamokv");
  const install = [
    "install",
    "t",
    chart,
    "--namespace",
    "n",
    "--dry-run=client",
    "--set",
    "crds.install=false",
    ...IMAGE,
  ];
  const said = await helm(install);
  return said.slice(said.indexOf("NOTES:"));
}

async function rendered(...options: string[]): Promise<readonly Rendered[]> {
  const chart = projectFile("charts/dynamokv");
  const plain = ["template", "t", chart, "--namespace", "n", "--kube-version", "1.29", ...IMAGE];
  const text = await helm([...plain, ...options]);
  return loadAll(text).filter((object) => object !== null && object !== undefined) as Rendered[];
}
