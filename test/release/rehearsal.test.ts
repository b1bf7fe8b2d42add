/**
 * Rehearses a release of the current commit in a throwaway clone, with the harness's registry and a local key,
 * and installs each artifact as a user would. Keyless signing, arm64 and the uploads are not covered.
 */
import { mkdtempSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { projectFile, requireEnv } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";

const TIMEOUT_MS = 900_000;

describe("release: rehearsal", function () {
  this.timeout(TIMEOUT_MS);
  const { version } = JSON.parse(readFileSync(projectFile("package.json"), "utf8")) as { version: string };
  const registry = `${requireEnv("DYNAMOKV_TEST_REGISTRY")}/rehearsal`;
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-release-"));
  const clone = path.join(scratch, "clone");
  const out = path.join(clone, "release/out");
  const env = { COSIGN_PASSWORD: "", COSIGN_KEY: path.join(scratch, "cosign.key") };
  const shell = async (directory: string, script: string): Promise<string> =>
    (await run("bash", ["-euo", "pipefail", "-c", script], { directory, env, timeoutMs: TIMEOUT_MS })).trim();
  const failure = (result: Promise<string>): Promise<string> =>
    result.then((output) => expect.fail(`succeeded: ${output}`), String);
  const release = (): Promise<string> =>
    shell(clone, `make release REGISTRY=${registry} ARGS="\${DYNAMOKV_TEST_BUILD_OPTIONS:-}"`);

  before(async () => {
    await shell(
      scratch,
      `git clone --quiet --no-tags "${projectFile("")}" clone && cosign generate-key-pair`,
    );
    expect(await failure(release())).to.contain(`this commit is not tagged v${version}`);
    await shell(clone, `git tag v${version}`);
    await release();
  });
  after(() => rmSync(scratch, { recursive: true }));

  it("signs the image, the chart and the checksums of all files", async () => {
    const verify = (command: string): Promise<string> =>
      shell(out, `cosign ${command} --key ${scratch}/cosign.pub --insecure-ignore-tlog`);
    await verify(`verify ${registry}/dynamokv:${version}`);
    await verify(`verify ${registry}/charts/dynamokv:${version}`);
    await verify("verify-blob SHA256SUMS --bundle SHA256SUMS.sigstore.json");
    expect(await failure(verify("verify-blob digests.txt --bundle SHA256SUMS.sigstore.json"))).to.match(
      /signature|digest/,
    );
    const verified = await shell(out, "sha256sum --check SHA256SUMS | cut -d : -f 1");
    expect(verified).to.equal(await shell(out, "ls | grep -v ^SHA256SUMS"));
  });

  it("lists the Debian and npm packages of the image in the SBOM", async () => {
    const sbom = JSON.parse(await shell(out, "cat sbom-*.spdx.json")) as { packages: { name: string }[] };
    const names = sbom.packages.map(({ name }) => name);
    expect(names).to.include.members(["libc6", "node", "better-sqlite3"]).and.not.include("mocha");
  });

  describe("in Kubernetes", () => {
    const namespace = new TestNamespace("release");
    const operatorImage = (): Promise<string> =>
      kubectl(["get", "-n", "dynamokv", "deployment/dynamokv-operator", "-o", "jsonpath={..image}"]);
    const chart = `oci://${registry}/charts/dynamokv --version ${version} --plain-http`;

    before(() => namespace.create());
    after(async () => {
      await namespace.delete();
      await kubectl(["delete", "--ignore-not-found", "--wait=false", "-f", `${out}/operator.yaml`]);
    });

    it("installs the chart from the registry without values, and a cluster serves", async () => {
      await shell(scratch, `helm install dynamokv ${chart} -n dynamokv --create-namespace --wait`);
      expect(await operatorImage()).to.equal(`${registry}/dynamokv:${version}`);
      await namespace.applyCluster("demo", { size: 3, storage: { size: "1Gi", reclaimPolicy: "Delete" } });
      const { status } = await namespace.untilSettled("demo", TIMEOUT_MS / 2);
      expect(status).to.include({ readyNodes: 3, version });
      await namespace.kubectl(["exec", "demo-0", "--", "dynamokv", "put", "carts", "ada", "apples"]);
      const value = await namespace.kubectl(["exec", "demo-1", "--", "dynamokv", "get", "carts", "ada"]);
      expect(value.trim()).to.equal("apples");
    });

    it("uses the release's tag with a mirror of the image", async () => {
      const mirror = "mirror.example.com/dynamokv";
      const rendered = await shell(scratch, `helm template ${chart} --set image.repository=${mirror}`);
      expect(rendered).to.contain(`${mirror}:${version}`).and.not.contain(`${registry}/dynamokv`);
    });

    it("installs the operator from the single manifest", async () => {
      await shell(
        out,
        `helm uninstall dynamokv -n dynamokv --wait
         kubectl apply --server-side --force-conflicts -f operator.yaml
         kubectl rollout status -n dynamokv deployment/dynamokv-operator --timeout=5m`,
      );
      expect(await operatorImage()).to.equal(`${registry}/dynamokv:${version}`);
    });
  });

  describe("in an empty project", () => {
    const project = path.join(scratch, "project");
    const cli = `npx --yes --cache ${scratch}/npm --package ${out}/dynamokv-cli-${version}.tgz dynamokv`;
    const endpoint = "http://127.0.0.1:8081";

    before(() => mkdirSync(project));
    after(() => shell(project, `${cli} local down`));

    it("runs the CLI with npx, which starts a cluster that serves the console", async () => {
      expect(await shell(project, `${cli} --version`)).to.contain(version);
      expect(await shell(project, `${cli} local up --nodes 1`)).to.contain("npx dynamokv-cli local down");
      await shell(project, `${cli} put carts ada apples`);
      for (const file of ["", "console.css", "console.js"])
        expect((await fetch(`http://127.0.0.1:9081/console/${file}`)).status, file).to.equal(200);
    });

    it("installs the Node.js client, which reads from that cluster", async () => {
      writeFileSync(
        path.join(project, "read.mjs"),
        `import { DynamoClient } from "dynamokv";
         const client = new DynamoClient({ endpoints: ["${endpoint}"] });
         console.log((await client.get("carts", "ada")).text());`,
      );
      await shell(project, `npm init --yes && npm install ${out}/dynamokv-${version}.tgz`);
      expect(await shell(project, "node read.mjs")).to.equal("apples");
    });

    it("builds a program with the tagged Go client, which uses that cluster", async () => {
      await shell(project, `go build -C ${clone}/examples/binding -o "$PWD/cart-go" cart.go`);
      expect(await shell(project, `DYNAMOKV_ENDPOINTS=${endpoint} ./cart-go`)).to.equal("grapes");
    });

    it("installs the Java client with its pom, and it reads from that cluster", async () => {
      const files = `${out}/dynamokv-client-${version}`;
      writeFileSync(
        path.join(project, "Read.java"),
        `class Read { public static void main(String[] args) {
           var client = io.dynamokv.DynamoClient.builder().endpoints("${endpoint}").build();
           System.out.println(client.get("carts", "ada").value().orElseThrow().text());
         } }`,
      );
      await shell(project, `cp ${files}.pom pom.xml && mvn --batch-mode dependency:copy-dependencies`);
      expect(await shell(project, `java -cp '${files}.jar:target/dependency/*' Read.java`)).to.equal(
        "apples",
      );
      expect(await shell(project, `jar tf ${files}-sources.jar`)).to.contain("DynamoClient.java");
    });

    it("installs the Python client, which reads from that cluster", async () => {
      writeFileSync(
        path.join(project, "read.py"),
        `from dynamokv import DynamoClient\nprint(DynamoClient(["${endpoint}"]).get("carts", "ada").current.text())`,
      );
      await shell(project, `python3 -m venv env && env/bin/pip install ${out}/dynamokv-${version}-*.whl`);
      expect(await shell(project, "env/bin/python read.py")).to.equal("apples");
    });
  });
});
