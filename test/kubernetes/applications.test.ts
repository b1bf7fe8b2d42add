/**
 * Applications in another namespace use a cluster exactly as documented. The manifests and programs come from
 * the docs and examples, with only the namespaces changed.
 */
import { readFileSync } from "node:fs";

import type { CoreV1Event, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { load, loadAll } from "js-yaml";

import { readShellBlocks } from "../support/shell-blocks.ts";
import { installOperator, projectFile } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod, type PodMounts, ShellPod } from "./workload/pods.ts";
import { copyShopFiles, SHOP } from "./workload/shop-files.ts";

const data = new TestNamespace("data");
const shop = new TestNamespace("shop");
const APPLICATIONS_PAGE = "docs/clients.md";
const REDIS_PAGE = "docs/redis.md";
const OPERATIONS_PAGES = ["docs/operations.md", "docs/recovery.md"];

/**
 * Appended to the documented Express application. Eight visitors count their requests in their sessions,
 * without retries, until the file `stop` exists.
 */
const VISITORS = `
  import { existsSync, readFileSync, writeFileSync } from "node:fs";
  app.get("/", (request, response) => response.json((request.session.count = (request.session.count ?? 0) + 1)));
  const failures = [];
  // A session that cannot be saved is reported here, after the response has started.
  app.use((error, request, response, next) => (failures.push(String(error)), next(error)));
  await new Promise((resolve) => app.listen(3000, resolve));
  let requests = 0;
  async function visit() {
    let cookie = "";
    for (let count = 1; !existsSync("stop"); count++) {
      const response = await fetch("http://127.0.0.1:3000/", { headers: { cookie } });
      cookie = response.headers.get("set-cookie")?.split(";")[0] ?? cookie;
      const body = await response.text();
      if (body !== String(count)) throw new Error("request " + count + " got " + body);
      if (++requests === 50) writeFileSync("started", "");
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
  await Promise.all(Array.from({ length: 8 }, () => visit().catch((error) => failures.push(String(error)))));
  process.stdout.write(JSON.stringify({ requests, failures }), () => process.exit());`;

describe("kubernetes: applications in another namespace", function () {
  this.timeout(400_000);
  const pod = new ShellPod(shop);
  const nodes = () => data.listByLabels<V1Pod>("pods", "app.kubernetes.io/component=node");

  before(async () => {
    await Promise.all([installOperator(), data.create(), shop.create()]);
    const input = [APPLICATIONS_PAGE, REDIS_PAGE]
      .map((page) => findCodeBlock(page, "kind: DynamoUser"))
      .join("---\n")
      .replaceAll(/namespace: (data|dynamokv-demo)\b/g, `namespace: ${data.name}`)
      .replaceAll(/\bshop\b/g, shop.name);
    await kubectl(["apply", "-f", "-"], { input });
    const grants = [APPLICATIONS_PAGE, REDIS_PAGE].flatMap((page) => {
      const [cluster] = loadAll(findCodeBlock(page, "grants:").replaceAll(/\bshop\b/g, shop.name));
      return (cluster as { spec: { access: { grants: unknown[] } } }).spec.access.grants;
    });
    await data.patchCluster("demo", { access: { grants } });
    await data.untilSettled("demo", 120_000);
    await pod.start(documentedMounts());
    await copyShopFiles(pod);
  });

  after(() => Promise.all([data.delete(), shop.delete()]));

  for (const [language, command, value] of [
    ["Node.js", ["node", `${SHOP}/cart.mjs`], "apples"],
    ["Python", [`${SHOP}/python/bin/python3`, `${SHOP}/cart.py`], "pears"],
    ["Go", [`${SHOP}/cart-go`], "grapes"],
  ] as const) {
    it(`can put and get with their Secret in ${language}`, async () => {
      expect((await pod.runWithRetry(...command)).trim()).to.equal(value);
    });
  }

  it("see no failed request while anonymous access is turned off", async () => {
    const withSecret = new LoadPod(data);
    await setAnonymousAccess("Write");
    expect(await putAnonymously()).to.equal("204 204 204");
    await withSecret.start("demo");
    const waitForMorePuts = async (): Promise<void> => {
      const puts = await withSecret.puts();
      await until("more puts are acknowledged", 60_000, async () =>
        (await withSecret.puts()) > puts + 30 ? true : undefined,
      );
    };
    await waitForMorePuts();
    for (const { status } of await nodes()) {
      const metrics = await pod.fetch(`http://${status!.podIP}:9080/metrics`);
      expect(metrics, "the anonymous request count does not grow").to.match(
        /^dynamokv_http_anonymous_requests_total\S* 1$/m,
      );
    }
    await setAnonymousAccess("None");
    expect(await putAnonymously()).to.equal("401 401 401");
    await waitForMorePuts();
    expect(await withSecret.stop()).to.deep.include({ failed: 0, failures: [], lost: [] });
  });

  it("keep their Express sessions through a rolling update, with no failed request and no warning event", async () => {
    const [, caOption] = /`(socket: .*?ca\.crt.*?)`/.exec(readFileSync(projectFile(REDIS_PAGE), "utf8"))!;
    const program =
      findCodeBlock(REDIS_PAGE, "connect-redis").replace("REDIS_URL", `$&, ${caOption}`) + VISITORS;
    const node = ["env", "-C", SHOP, "SESSION_SECRET=any", "node", "--input-type=module", "--eval", program];
    const visits = shop.kubectl(["exec", "shell", "--", ...node], { timeoutMs: 350_000 });
    const [output, phases] = await Promise.all([visits, rollingUpdate()]);
    const { requests, failures } = JSON.parse(output) as { requests: number; failures: string[] };
    process.stdout.write(`      ${requests} requests; ${phases.join(", ")}\n`);
    expect(failures).to.deep.equal([]);
    expect(["Updating", "Starting", "Ready"]).to.include.members(phases);
    const warnings = ["--field-selector", "type=Warning,involvedObject.kind=DynamoCluster"];
    expect((await data.list<CoreV1Event>("events", ...warnings)).map(({ message }) => message)).to.deep.equal(
      [],
    );
  });

  it("still work after all commands of the operations and recovery guides, the last of which replace a volume", async () => {
    const volume = () => data.kubectl(["get", "pvc", "data-demo-1", "-o", "jsonpath={.metadata.uid}"]);
    const before = await volume();
    // The guide assumes a healthy cluster, but a rolling update has only just finished.
    await until("the cluster is healthy", 60_000, () =>
      data.kubectl(["exec", "demo-0", "--", "dynamokv", "doctor"]),
    );
    const commands = `
      own=$(mktemp -d) && trap 'rm -r "$own"' EXIT
      kubectl config view --flatten --minify >"$own/config"
      export KUBECONFIG=$own/config PATH=$own:$PATH
      kubectl config set-context --current --namespace ${data.name}
      ${OPERATIONS_PAGES.flatMap(readShellBlocks).join("").replace("sudo ", "").replace("/usr/local/bin/", '"$own"')}`;
    await run("bash", ["-euo", "pipefail", "-c", commands], { directory: projectFile("") });
    await until("the node has rejoined", 120_000, async () => {
      const events = await data.list("events", "--field-selector", "reason=NodeRejoined");
      return events[0];
    });
    await data.untilSettled("demo", 120_000);
    expect(await volume()).to.not.equal(before);
    expect((await pod.runWithRetry("node", `${SHOP}/cart.mjs`)).trim()).to.equal("apples");
  });

  /**
   * Triggers a rolling update while the visitors are active. Resolves with the phases that the cluster went
   * through.
   */
  async function rollingUpdate(): Promise<string[]> {
    await pod.run("sh", "-c", `until [ -e ${SHOP}/started ]; do sleep 0.2; done`);
    const before = (await nodes()).map(({ metadata }) => metadata!.uid);
    await data.patchCluster("demo", { settings: { logLevel: "Warn" } });
    const phases = new Set<string>();
    const isFinished = (phase: string): boolean => phases.add(phase).has("Updating") && phase === "Ready";
    await data.watchUntil({ kind: "dyn", name: "demo" }, "{.status.phase}", isFinished, 240_000);
    expect((await nodes()).filter(({ metadata }) => !before.includes(metadata!.uid))).to.have.length(3);
    await pod.run("touch", `${SHOP}/stop`);
    return [...phases];
  }

  async function setAnonymousAccess(anonymous: string): Promise<void> {
    await data.patchCluster("demo", { access: { anonymous } });
    await data.kubectl(["wait", "dyn/demo", "--for=condition=Ready", "--timeout=50s"]);
  }

  /** Returns each node's status code for an anonymous put. */
  async function putAnonymously(): Promise<string> {
    const program = `
      import { lookup } from "node:dns/promises";
      import { setTimeout as pause } from "node:timers/promises";
      const hosts = [0, 1, 2].map((i) => "demo-" + i + ".demo-nodes.${data.name}.svc");
      // The nodes look up their seeds before these exist, and DNS remembers that answer for half a minute.
      for (const host of hosts) while (!(await lookup(host).catch(() => false))) await pause(500);
      const put = (host, i) => fetch("https://" + host + ":8443/v1/kv/open/" + i, { method: "PUT", body: "x" });
      const responses = await Promise.all(hosts.map(put));
      console.log(responses.map(({ status }) => status).join(" "));`;
    const trustCa = "NODE_EXTRA_CA_CERTS=/bindings/dynamokv/ca.crt";
    return (await pod.run("env", trustCa, "node", "--input-type=module", "--eval", program)).trim();
  }
});

/** Returns the first code block on the page that contains `text`. */
function findCodeBlock(page: string, text: string): string {
  const blocks = readFileSync(projectFile(page), "utf8").matchAll(/^```\w+\n([^]*?)^```/gm);
  const found = [...blocks].find(([, code]) => code!.includes(text));
  if (found === undefined) throw new Error(`${page} has no code block that contains "${text}"`);
  return found[1]!;
}

/** Returns the variables and volumes that the two pages add to an application's pod. */
function documentedMounts(): PodMounts {
  const { spec } = load(
    findCodeBlock(APPLICATIONS_PAGE, "SERVICE_BINDING_ROOT").replace("demo-app", "checkout"),
  ) as V1Pod;
  const [, volumes = ""] = /`(volumes: .*?)`/.exec(readFileSync(projectFile(REDIS_PAGE), "utf8")) ?? [];
  const redis = load(findCodeBlock(REDIS_PAGE, "secretKeyRef") + volumes) as Required<PodMounts>;
  const { env = [], volumeMounts = [] } = spec!.containers[0]!;
  return {
    env: [...env, ...redis.env],
    volumeMounts: [...volumeMounts, ...redis.volumeMounts],
    volumes: [...spec!.volumes!, ...redis.volumes],
  };
}
