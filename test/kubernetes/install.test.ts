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
  isOperatorLeader,
  operatorPods,
  projectFile,
  uninstallOperator,
} from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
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

  it("applies a ten-line manifest and gets a cluster that becomes ready", async () => {
    const manifest = await readFile(projectFile("examples/cluster.yaml"), "utf8");
    expect(manifest.trim().split("\n")).to.have.length.at.most(10);
    const isReady = (phase: string): boolean => {
      if (phase !== "" && phases.at(-1) !== phase) phases.push(phase);
      return phase === "Ready";
    };
    const ready = namespace.watchUntil({ kind: "dyn" }, "{.status.phase}", isReady, MAX_READY_MS);
    const startedMs = performance.now();
    await namespace.apply(manifest);
    await ready;
    const elapsedMs = performance.now() - startedMs;
    process.stdout.write(`      ready after ${(elapsedMs / 1_000).toFixed(1)} s: ${phases.join(", ")}\n`);
  });

  it("sees the phases in order, with none repeated", () => {
    const order = ["WaitingForOperator", "Pending", "Bootstrapping", "Starting", "Ready"];
    expect(phases).to.deep.equal(order.filter((phase) => phases.includes(phase)));
    expect(phases).to.include("Pending");
  });

  it("sees no warning events during a normal start", async () => {
    const events = await namespace.list<CoreV1Event>("events", "--field-selector", "type=Warning");
    const clusterEvents = events.filter(({ involvedObject }) => involvedObject.kind === "DynamoCluster");
    expect(clusterEvents.map(({ reason, message }) => `${reason}: ${message}`)).to.deep.equal([]);
  });

  it("puts and gets from a pod through the Service name, with plain HTTP requests", async () => {
    const program = `
      const url = "https://${NAME}.${namespace.name}.svc:8443/v1/kv/greetings/first";
      const { DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password } = process.env;
      const headers = { Authorization: "Basic " + btoa(user + ":" + password) };
      const put = await fetch(url, { method: "PUT", body: "hello", headers });
      const get = await fetch(url, { headers });
      console.log(put.status, get.status, await get.text());`;
    const output = await shell.program(NAME, program);
    expect(output.trim()).to.equal("204 200 hello");
  });

  it("lists all nodes from inside a node's pod without connection options", async () => {
    const command = ["exec", `${NAME}-0`, "--", "dynamokv", "status", "--output", "json"];
    const view = await untilHealthy(() => namespace.kubectl(command));
    for (const ordinal of [0, 1, 2]) expect(view).to.contain(`${NAME}-${ordinal}.${NAME}-nodes`);
  });

  it("checks the cluster's health and opens its console with kubectl dynamokv", async () => {
    const plugin = projectFile("deploy/kubectl-dynamokv");
    const status = await untilHealthy(() => run(plugin, ["-n", namespace.name, NAME, "status"]));
    expect(status).to.contain("All keys are available");
    // Uses its own process group, so that kubectl is killed with it.
    const forward = spawn(plugin, ["-n", namespace.name, NAME, "console"], { detached: true });
    try {
      const [line] = (await once(createInterface(forward.stdout), "line")) as [string];
      const [, url, token] = /^Open (http:.*)\/console\/#token=(.+)$/.exec(line) ?? [];
      const response = await fetch(`${url}/v1/kv/greetings/first`, {
        headers: { Authorization: `Bearer ${token}` },
      });
      expect(await response.text()).to.contain("hello");
    } finally {
      process.kill(-forward.pid!, "SIGTERM");
    }
  });

  it("can connect over IPv6", async () => {
    const get = ["dynamokv", "--endpoint", "https://[::1]:8443", "get", "greetings", "first"];
    expect((await namespace.kubectl(["exec", `${NAME}-0`, "--", ...get])).trim()).to.equal("hello");
  });

  it("sees the size, status and version in kubectl get", async () => {
    const table = await namespace.kubectl(["get", "dyn"]);
    expect(table).to.match(/NAME +NODES +READY +STATUS +VERSION +AGE/);
    expect(table).to.match(/demo +3 +3 +Ready +\d+\.\d+\.\d+/);
  });

  it("can use kubectl wait, and every condition refers to the current generation", async () => {
    await namespace.kubectl(["wait", `dyn/${NAME}`, "--for=condition=Ready", "--timeout=20s"]);
    const { metadata, status } = await namespace.cluster(NAME);
    expect(status?.conditions).to.not.be.empty;
    for (const condition of status?.conditions ?? []) {
      expect(condition.observedGeneration, condition.type).to.equal(metadata.generation);
    }
  });

  it("sees no object change after another reconciliation or an operator restart", async () => {
    // The metadata change triggers a reconciliation, which must change nothing.
    await namespace.kubectl(["annotate", "dyn", NAME, "example.org/touched=yes"]);
    await namespace.untilSettled(NAME, 120_000);
    const before = await fetchVersions(namespace);
    await namespace.kubectl(["label", "configmap", `${NAME}-nodes`, "example.org/touched=yes"]);
    const touched = await fetchVersions(namespace);
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    expect(await fetchVersions(namespace)).to.deep.equal(touched);
    expect(Object.keys(before).filter((name) => before[name] !== touched[name])).to.deep.equal([
      `ConfigMap/${NAME}-nodes`,
    ]);
    await killOperator();
    await until("a new process is the leader", 60_000, async () => {
      const [pod = ""] = await operatorPods();
      return (await isOperatorLeader(pod)) ? true : undefined;
    });
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    expect(await fetchVersions(namespace)).to.deep.equal(touched);
  });

  it("runs two operators, of which one is the leader", async () => {
    await installOperator({ replicas: 2 });
    const pods = await until("two operator pods exist", 60_000, async () => {
      const found = await operatorPods();
      return found.length === 2 ? found : undefined;
    });
    await until("exactly one is the leader", 60_000, async () => {
      const leaders = await Promise.all(pods.map(isOperatorLeader));
      return leaders.filter(Boolean).length === 1 ? true : undefined;
    });
  });

  it("keeps the CRD, the cluster and its data when the chart is uninstalled, and the cluster keeps serving", async () => {
    await shell.dynamokv(NAME, "put", "greetings", "second", "still here");
    await uninstallOperator();
    await kubectl(["get", "crd", "dynamoclusters.dynamokv.io"]);
    expect((await shell.dynamokv(NAME, "get", "greetings", "second")).trim()).to.equal("still here");
    await installOperator();
    await namespace.untilSettled(NAME, 60_000);
  });
});

/** `status` fails while it reports slow nodes, which they are when other tests start pods on the same machine. */
function untilHealthy(status: () => Promise<string>): Promise<string> {
  return until("the cluster is healthy", 120_000, status);
}

/**
 * Returns the versions of the cluster and of all objects that the operator creates for it, by kind and name.
 */
async function fetchVersions(namespace: TestNamespace): Promise<Record<string, string>> {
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
