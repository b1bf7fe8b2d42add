/**
 * Tests the rendered chart without installing it. Requires helm; only the NOTES need a cluster.
 */
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { V1DeploymentSpec } from "@kubernetes/client-node";
import { expect } from "chai";
import { loadAll } from "js-yaml";

import { projectFile } from "../support/kubectl/installed-operator.ts";
import { CommandFailed, helm, run } from "../support/kubectl/kubectl.ts";

interface Manifest {
  readonly kind: string;
  readonly metadata: {
    readonly name: string;
    readonly namespace?: string;
    readonly annotations?: Record<string, string>;
  };
  readonly rules?: readonly { readonly resources: readonly string[]; readonly verbs: readonly string[] }[];
  readonly spec?: unknown;
}

const IMAGE = ["--set", "image.repository=dynamokv,image.tag=test"];
const NOT_PRUNED = {
  "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
  "kustomize.toolkit.fluxcd.io/prune": "disabled",
};

describe("kubernetes: the chart", function () {
  this.timeout(60_000);

  it("matches deploy/operator.yaml (if not, run deploy/render.sh)", async () => {
    const directory = await mkdtemp(join(tmpdir(), "dynamokv-chart-"));
    try {
      await run(projectFile("deploy/render.sh"), [join(directory, "operator.yaml")]);
      const text = await readFile(join(directory, "operator.yaml"), "utf8");
      expect(await readFile(projectFile("deploy/operator.yaml"), "utf8")).to.equal(text);
    } finally {
      await rm(directory, { recursive: true });
    }
  });

  it("prints the next steps in its NOTES", async () => {
    const output = await renderNotes();
    expect(output).to.contain("DynamoClusters in\nall other namespaces.");
    expect(output).to.contain("kubectl -n n rollout status deploy/t-operator");
    expect(output).to.contain("kubectl apply -n dynamokv-demo -f -").and.to.contain("name: demo");
    expect(output).to.contain("kubectl exec -n dynamokv-demo demo-1 -- dynamokv get greetings first");
  });

  it("prints commands that can be pasted into a shell as they are", async () => {
    const commands = (await renderNotes()).match(/^ {2}.*/gm)!.join("\n");
    const kubectl = `kubectl() { if [ "$1" = apply ]; then cat; else echo "# $1"; fi; }`;
    const output = await run("bash", ["-euc", `${kubectl}\n${commands}`]);
    expect(loadAll(output)[0]).to.deep.include({ kind: "DynamoCluster", spec: { size: 3 } });
    expect(output).to.contain("# wait\n# exec\n# exec");
  });

  it("retains the CRD, and therefore every cluster, when it is uninstalled", async () => {
    const crd = (await render()).find(({ kind }) => kind === "CustomResourceDefinition");
    expect(crd?.metadata.annotations).to.deep.include({ "helm.sh/resource-policy": "keep", ...NOT_PRUNED });
  });

  it("retains the namespace, and therefore its clusters, when Argo CD or Flux removes the operator", async () => {
    const text = await readFile(projectFile("deploy/operator.yaml"), "utf8");
    const namespace = (loadAll(text) as Manifest[]).find(({ kind }) => kind === "Namespace");
    expect(namespace?.metadata.annotations).to.deep.equal(NOT_PRUNED);
  });

  it("requests only get, create and patch on Secrets, and no wildcard permissions", async () => {
    const allRules = (await render()).flatMap(({ rules = [] }) => rules);
    const onSecrets = allRules.filter(({ resources }) => resources.includes("secrets"));
    expect(onSecrets.map(({ verbs }) => verbs)).to.deep.equal([["get", "create", "patch"]]);
    expect(allRules.some(({ resources, verbs }) => resources.includes("*") || verbs.includes("*"))).to.equal(
      false,
    );
  });

  it("binds a Role in each watched namespace and nothing cluster-wide", async () => {
    const bindings = async (value: string): Promise<readonly string[]> =>
      (await render("--set", value))
        .filter(({ kind, metadata }) => kind.endsWith("Binding") && !metadata.name.endsWith("-lease"))
        .map(({ kind, metadata }) => `${kind} ${metadata.namespace}`);
    expect(await bindings("watchNamespaces={a,b}")).to.deep.equal(["RoleBinding a", "RoleBinding b"]);
    const kinds = (await render("--set", "watchNamespaces={n},crds.install=false")).map(({ kind }) => kind);
    expect(kinds).to.not.include("ClusterRole");
  });

  it("customizes the operator's pod and keeps the defaults that are not overridden", async () => {
    const values = [
      "podLabels.team=shop,podLabels.app\\.kubernetes\\.io/name=other,priorityClassName=high",
      "podSecurityContext.runAsUser=7,securityContext.readOnlyRootFilesystem=false",
      "extraEnv[0].name=TZ,extraEnv[0].value=UTC,serviceAccount.existing=mine,imagePullSecrets[0].name=pull",
    ];
    const objects = await render("--set", values.join());
    const { metadata, spec } = (objects.find(({ kind }) => kind === "Deployment")!.spec as V1DeploymentSpec)
      .template;
    expect(metadata!.labels).to.include({ team: "shop", "app.kubernetes.io/name": "dynamokv" });
    expect(spec).to.deep.include({
      priorityClassName: "high",
      serviceAccountName: "mine",
      imagePullSecrets: [{ name: "pull" }],
      securityContext: { runAsUser: 7, runAsNonRoot: true, seccompProfile: { type: "RuntimeDefault" } },
    });
    const { env, securityContext } = spec!.containers[0]!;
    expect(env).to.deep.include({ name: "TZ", value: "UTC" });
    expect(securityContext).to.include({ readOnlyRootFilesystem: false, allowPrivilegeEscalation: false });
    expect(objects.map(({ kind }) => kind)).to.not.include("ServiceAccount");
    for (const binding of objects.filter(({ kind }) => kind.endsWith("Binding")))
      expect(binding).to.have.nested.property("subjects[0].name", "mine");
  });

  it("has no default tag that two builds could share", async () => {
    expect(await render("--set", "image.tag=").catch(String)).to.contain(
      "image.tag or image.digest is required",
    );
  });

  it("references the image by digest if one is given", async () => {
    const deployment = (await render("--set", `image.digest=sha256:${"0".repeat(64)}`)).find(
      ({ kind }) => kind === "Deployment",
    );
    expect(JSON.stringify(deployment?.spec)).to.contain(`dynamokv@sha256:${"0".repeat(64)}`);
  });

  it("adds alerts that link to the runbook, but only if monitoring is enabled", async () => {
    expect((await render()).map(({ kind }) => kind)).to.not.include.members(["PodMonitor"]);
    const url = "https://example.com/runbook";
    const flags = ["--set", "monitoring.enabled=true", "--set", `monitoring.runbookUrl=${url}`];
    const objects = await render(...flags);
    expect(objects.map(({ kind }) => kind)).to.include.members(["PodMonitor", "PrometheusRule", "ConfigMap"]);
    const rules = JSON.stringify(objects.find(({ kind }) => kind === "PrometheusRule")?.spec);
    expect(rules)
      .to.contain(`"runbook_url":"${url}#node_down"`)
      .and.to.contain("{{ $labels.node }} is down.");
  });

  it("fails to render without an image and explains how to build one", async () => {
    const output = await render("--set", "image.repository=").catch((error: unknown) => String(error));
    expect(output).to.contain("make image IMAGE=registry.example.com/team/dynamokv");
  });

  for (const [what, value] of [
    ["a leftover scope, because ignoring it would widen the operator's rights", "scope=namespace"],
    ["an unknown log level", "logLevel=loud"],
    ["an unknown value", "imagine.repository=x"],
  ] as const) {
    it(`rejects ${what}`, async () => {
      try {
        await render("--set", value);
      } catch (error) {
        if (!(error instanceof CommandFailed)) throw error;
        expect(error.output).to.contain("values don't meet the specifications of the schema");
        return;
      }
      throw new Error("the chart accepted the value");
    });
  }
});

/**
 * Returns the NOTES that helm prints after an installation. Helm first queries the cluster for its version
 * and for the owner of the CRD.
 */
async function renderNotes(): Promise<string> {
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
  const output = await helm(install);
  return output.slice(output.indexOf("NOTES:"));
}

async function render(...options: string[]): Promise<readonly Manifest[]> {
  const chart = projectFile("charts/dynamokv");
  const baseArgs = ["template", "t", chart, "--namespace", "n", "--kube-version", "1.29", ...IMAGE];
  const text = await helm([...baseArgs, ...options]);
  return loadAll(text).filter((object) => object !== null && object !== undefined) as Manifest[];
}
