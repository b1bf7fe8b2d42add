/** Tests the documented path for a new user: from nothing to a working cluster, and back. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";

import type { CoreV1Event } from "@kubernetes/client-node";
import { expect } from "chai";

import {
  installOperator,
  killOperator,
  operatorLeads,
  operatorPods,
  projectFile,
  uninstallOperator,
} from "./harness/installed-operator.ts";
import { kubectl, run } from "./harness/kubectl.ts";
import { TestNamespace } from "./harness/test-namespace.ts";
import { until } from "./harness/until.ts";
import { ShellPod } from "./workload/pods.ts";

const MAX_READY_MS = 240_000;
const NAME = "demo";

describe("kubernetes: a new user", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("install");
  const shell = new ShellPod(namespace);
  const phases: string[] = [];

  before(async () => {
    await Promise.all([installOperator(), namespace.create().then(() => shell.start())]);
  });

  after(() => namespace.delete());

  it("applies ten lines and has a cluster that becomes ready", async () => {
    const manifest = await readFile(projectFile("examples/cluster.yaml"), "utf8");
    expect(manifest.trim().split("\n")).to.have.length.at.most(10);
    const isReady = (phase: string): boolean => {
      if (phase !== "" && phases.at(-1) !== phase) phases.push(phase);
      return phase === "Ready";
    };
    const ready = namespace.firstSeen({ kind: "dyn" }, "{.status.phase}", isReady, MAX_READY_MS);
    const startedMs = performance.now();
    await namespace.apply(manifest);
    await ready;
    const elapsedMs = performance.now() - startedMs;
    process.stdout.write(`      ready after ${(elapsedMs / 1_000).toFixed(1)} s: ${phases.join(", ")}\n`);
  });

  it("was told the truth meanwhile: one phase after the other, none twice", () => {
    const order = ["WaitingForOperator", "Pending", "Forming", "Starting", "Ready"];
    expect(phases).to.deep.equal(order.filter((phase) => phases.includes(phase)));
    expect(phases).to.include("Pending");
  });

  it("was warned of nothing in an ordinary start", async () => {
    const events = await namespace.list<CoreV1Event>("events", "--field-selector", "type=Warning");
    const ofCluster = events.filter(({ involvedObject }) => involvedObject.kind === "DynamoCluster");
    expect(ofCluster.map(({ reason, message }) => `${reason}: ${message}`)).to.deep.equal([]);
  });

  it("puts and gets from a pod by the name of the Service, with curl's means alone", async () => {
    const program = `
      const url = "https://${NAME}.${namespace.name}.svc:8443/v1/kv/greetings/first";
      const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password } = process.env;
      const headers = { Authorization: "Basic " + btoa(user + ":" + password) };
      const put = await fetch(url, { method: "PUT", body: "hello", headers });
      const get = await fetch(url, { headers });
      console.log(put.status, get.status, await get.text());`;
    const said = await shell.program(NAME, program);
    expect(said.trim()).to.equal("204 200 hello");
  });

  it("asks all nodes from inside a node's pod, without options", async () => {
    const members = await namespace.kubectl([
      "exec",
      `${NAME}-0`,
      "--",
      "dynamokv",
      "members",
      "--output",
      "json",
    ]);
    for (const ordinal of [0, 1, 2]) expect(members).to.contain(`${NAME}-${ordinal}.${NAME}-nodes`);
  });

  it("tells how the cluster is, and opens its console, by kubectl dynamokv", async () => {
    const plugin = projectFile("deploy/kubectl-dynamokv");
    const status = await run(plugin, ["-n", namespace.name, NAME, "status"]);
    expect(status).to.contain("Every key is served by all of its owners.");
    // Uses its own process group, so that kubectl is killed with it.
    const forward = spawn(plugin, ["-n", namespace.name, NAME, "console"], { detached: true });
    try {
      const [line] = (await once(createInterface(forward.stdout), "line")) as [string];
      const [, url, token] = /^Open (http:.*)\/console\/#token=(.+)$/.exec(line) ?? [];
      const shown = await fetch(`${url}/v1/kv/greetings/first`, {
        headers: { Authorization: `Bearer ${token}` },
      });
      expect(await shown.text()).to.contain("hello");
    } finally {
      process.kill(-forward.pid!, "SIGTERM");
    }
  });

  it("is answered over IPv6 too", async () => {
    const get = ["dynamokv", "--endpoint", "https://[::1]:8443", "get", "greetings", "first"];
    expect((await namespace.kubectl(["exec", `${NAME}-0`, "--", ...get])).trim()).to.equal("hello");
  });

  it("sees a table that says it all", async () => {
    const table = await namespace.kubectl(["get", "dyn"]);
    expect(table).to.match(/NAME +NODES +READY +STATUS +VERSION +AGE/);
    expect(table).to.match(/demo +3 +3 +Ready +\d+\.\d+\.\d+/);
  });

  it("can wait for it with kubectl, and has each condition judged by the present spec", async () => {
    await namespace.kubectl(["wait", `dyn/${NAME}`, "--for=condition=Ready", "--timeout=20s"]);
    const { metadata, status } = await namespace.cluster(NAME);
    expect(status?.conditions).to.not.be.empty;
    for (const condition of status?.conditions ?? []) {
      expect(condition.observedGeneration, condition.type).to.equal(metadata.generation);
    }
  });

  it("finds everything as it was after the operator has gone over it once more, and after another one has", async () => {
    // The metadata change triggers a reconciliation, which must change nothing.
    await namespace.kubectl(["annotate", "dyn", NAME, "example.org/touched=yes"]);
    await namespace.untilSettled(NAME, 120_000);
    const before = await versions(namespace);
    await namespace.kubectl(["label", "configmap", `${NAME}-nodes`, "example.org/touched=yes"]);
    const touched = await versions(namespace);
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    expect(await versions(namespace)).to.deep.equal(touched);
    expect(Object.keys(before).filter((name) => before[name] !== touched[name])).to.deep.equal([
      `ConfigMap/${NAME}-nodes`,
    ]);
    await killOperator();
    await until("another process leads", 60_000, async () => {
      const [pod = ""] = await operatorPods();
      return (await operatorLeads(pod)) ? true : undefined;
    });
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    expect(await versions(namespace)).to.deep.equal(touched);
  });

  it("runs two operators, and one leads", async () => {
    await installOperator({ replicas: 2 });
    const pods = await until("two operators", 60_000, async () => {
      const found = await operatorPods();
      return found.length === 2 ? found : undefined;
    });
    await until("exactly one leads", 60_000, async () => {
      const leads = await Promise.all(pods.map(operatorLeads));
      return leads.filter(Boolean).length === 1 ? true : undefined;
    });
  });

  it("loses neither CRD nor cluster nor data when the chart is uninstalled, and nothing is missed meanwhile", async () => {
    await shell.dynamokv(NAME, "put", "greetings", "second", "still here");
    await uninstallOperator();
    await kubectl(["get", "crd", "dynamoclusters.dynamokv.io"]);
    expect((await shell.dynamokv(NAME, "get", "greetings", "second")).trim()).to.equal("still here");
    await installOperator();
    await namespace.untilSettled(NAME, 60_000);
  });
});

/**
 * Returns the versions of the cluster and of all objects that the operator creates for it, by kind and name.
 */
async function versions(namespace: TestNamespace): Promise<Record<string, string>> {
  const kinds =
    "statefulsets,services,configmaps,serviceaccounts,poddisruptionbudgets,persistentvolumeclaims,secrets,pods";
  const selector = "app.kubernetes.io/component=node";
  const objects = await namespace.list<Versioned>(kinds, "--selector", selector);
  expect(objects).to.have.length.above(10);
  const clusters = await namespace.list<Versioned>("dyn");
  return Object.fromEntries(
    [...objects, ...clusters].map(({ kind, metadata }) => [
      `${kind}/${metadata.name}`,
      versionOf(kind, metadata),
    ]),
  );
}

interface Versioned {
  readonly kind: string;
  readonly metadata: {
    readonly name: string;
    readonly resourceVersion: string;
    readonly generation?: number;
    readonly labels?: Record<string, string>;
    readonly annotations?: Record<string, string>;
  };
}

/**
 * Kubernetes' own controller updates the pod counts in a StatefulSet's status, seconds late on a busy
 * machine. The resourceVersion of a StatefulSet therefore does not show whether the operator changed it.
 */
function versionOf(
  kind: string,
  { resourceVersion, generation, labels, annotations }: Versioned["metadata"],
): string {
  return kind === "StatefulSet" ? JSON.stringify({ generation, labels, annotations }) : resourceVersion;
}
