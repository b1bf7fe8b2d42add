/** Applies what users apply. `make test-manifests` runs this on empty API servers of older Kubernetes versions. */
import { globSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { loadAll } from "js-yaml";
import { readBlocks } from "../support/shell-blocks.ts";
import { helm, kubectl, run } from "../support/kubectl/kubectl.ts";
import { until } from "../support/kubectl/until.ts";

const RELEASE = ["dynamokv", "--namespace", "dynamokv"];
const CLUSTER = { apiVersion: "dynamokv.io/v1beta1", kind: "DynamoCluster", metadata: { name: "demo" } };

function install(chart: string, ...flags: string[]): Promise<string> {
  const image = "--set=image.repository=dynamokv,image.tag=dev";
  return helm(["upgrade", "--install", ...RELEASE, chart, "--create-namespace", image, ...flags]);
}

function validate(...objects: readonly object[]): Promise<string> {
  const items = objects.map((object: { metadata?: object }) => ({
    ...object,
    metadata: { ...object.metadata, namespace: "dynamokv" },
  }));
  const input = JSON.stringify({ apiVersion: "v1", kind: "List", items });
  return kubectl(["create", "--dry-run=server", "--validate=strict", "-f", "-"], { input });
}

const rejectionOf = (spec: object): Promise<string> =>
  validate({ ...CLUSTER, spec }).then(() => expect.fail(`accepted ${JSON.stringify(spec)}`), String);

const withQuotas = (quota: string | number) => ({
  buckets: [{ name: "carts", quota }],
  access: { grants: [{ namespaces: ["shop"], buckets: [{ name: "*", permissions: ["Write"] }], quota }] },
});

describe("kubernetes: the manifests", function () {
  this.bail(true);

  it("installs the chart", async () => {
    await install("charts/dynamokv");
    await until("the API server serves every kind", 120_000, () =>
      kubectl(["get", "dynamoclusters,dynamousers,dynamobuckets,dynamorestores"]),
    );
  });

  it("accepts the examples, and the manifests in the README and the guides", async () => {
    const texts = [
      ...globSync("examples/*.yaml").map((file) => readFileSync(file, "utf8")),
      /<<EOF\n([^]*?)EOF/.exec(readBlocks("README.md#run-in-kubernetes", "sh").join(""))![1]!,
      ...globSync(["docs/*.md", "docs/*/*.md"]).flatMap((page) => readBlocks(page, "yaml")),
    ];
    const objects = texts
      .filter((text) => /^apiVersion:/m.test(text))
      // The guide to backups abbreviates a public key.
      .map((text) => text.replace("…", `${"A".repeat(43)}=`))
      .flatMap((text) => loadAll(text) as object[]);
    expect(objects).to.have.length.above(10);
    await validate(...objects);
  });

  it("accepts a quota only within its bounds", async () => {
    const valid = [1, 2 ** 50, "1", "500M", "0.5Gi", "2048Gi", "1.5Ti", "1Pi"];
    await validate(...valid.map((quota) => ({ ...CLUSTER, spec: withQuotas(quota) })));
    for (const quota of [0, -1, 2 ** 50 + 1, "0.0Gi", "500m", "5GB", "2000Ti", "2Pi"])
      expect(await rejectionOf(withQuotas(quota)))
        .to.include("spec.buckets[0].quota")
        .and.include("spec.access.grants[0].quota");
  });

  it("rejects a request above its limit", async () => {
    const limits = { cpu: "500m", memory: "1Gi" };
    for (const requests of [{ cpu: 1 }, { memory: "2Gi" }])
      expect(await rejectionOf({ resources: { requests, limits } })).to.include(
        "must not exceed resources.limits",
      );
  });

  it("accepts a restore to a point in time only for one bucket", async () => {
    const restore = (spec: object) => ({
      ...CLUSTER,
      kind: "DynamoRestore",
      spec: { cluster: { name: "demo" }, at: "2030-01-31T10:00:00Z", buckets: ["orders"], ...spec },
    });
    await validate(restore({ at: "2030-01-31T11:00:00.5+01:00", into: "copy", sourceClusterId: "old-1" }));
    for (const [spec, error] of [
      [{ buckets: undefined }, "exactly one bucket"],
      [{ at: undefined, into: "copy", buckets: ["a", "b"] }, "exactly one bucket"],
      [{ mode: "Lost" }, "a mode other than Lost"],
      [{ mode: "Undelete" }, "requires clusterId"],
      [{ backup: "one" }, "mutually exclusive"],
      [{ at: undefined, sourceClusterId: "old-1" }, "sourceClusterId requires at"],
      [{ at: "2030-01-31T10:00:00" }, "spec.at in body should match"],
    ] as const)
      expect(await validate(restore(spec)).catch(String)).to.include(error);
  });

  it("upgrades to a chart whose version has build metadata, which Flux appends", async () => {
    const directory = mkdtempSync(join(tmpdir(), "dynamokv-chart-"));
    const version = "0.9.0+4fda46fd8c4e";
    try {
      await helm(["package", "charts/dynamokv", "--version", version, "--destination", directory]);
      await install(join(directory, `dynamokv-${version}.tgz`), "--reset-then-reuse-values");
    } finally {
      rmSync(directory, { recursive: true });
    }
  });

  it("installs deploy/operator.yaml", async () => {
    await helm(["uninstall", ...RELEASE]);
    // The API server does not check the cost of the rules that a CRD already has.
    await kubectl(["delete", "crd", "--all"]);
    await kubectl(["apply", "--server-side", "-f", "deploy/operator.yaml"]);
  });

  if (process.env["HELM_VERSION"]?.startsWith("4.") === true)
    it("moves from there to Helm as the guide says, upgrades, and moves back", async () => {
      const image = (): Promise<string> =>
        kubectl(["get", "deployments", "--namespace=dynamokv", "--output=jsonpath={..containers[0].image}"]);
      const blocks = readBlocks("docs/install.md#in-kubernetes", "sh");
      const move = blocks.find((block) => block.includes("--take-ownership"))!;
      await run("sh", ["-c", `${move.trim()} --set image.tag=first`], { env: { IMAGE: "dynamokv" } });
      expect(await image()).to.equal("dynamokv:first");

      await install("charts/dynamokv", "--reset-then-reuse-values");
      expect(await image()).to.equal("dynamokv:dev");

      await helm(["uninstall", ...RELEASE]);
      await kubectl(["apply", "--server-side", "--force-conflicts", "-f", "deploy/operator.yaml"]);
      expect(await image()).to.equal("dynamokv:TAG");
    });
});
