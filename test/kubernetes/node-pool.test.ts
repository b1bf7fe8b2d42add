/** Evicts pods as fast as the PodDisruptionBudget allows, as a node pool upgrade does, while clients are served. */
import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { isPodReady } from "../../operator/observe/state.ts";
import { installOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "demo";
const PODS = [0, 1, 2].map((ordinal) => `${NAME}-${ordinal}`);
/** Enough for a refill to outlast the start of a pod. */
const KEYS = 12_000;
const ONE_PER_HOST = {
  topologySpreadConstraints: [
    { topologyKey: "kubernetes.io/hostname", maxSkew: 1, whenUnsatisfiable: "DoNotSchedule" },
  ],
};
const MAX_WAIT_MS = 300_000;

describe("kubernetes: a node pool upgrade", function () {
  this.timeout(4 * MAX_WAIT_MS);
  const namespace = new TestNamespace("node-pool");
  const shell = new ShellPod(namespace);
  const load = new LoadPod(namespace);
  const getPod = async (name: string): Promise<V1Pod> => (await namespace.get<V1Pod>("pod", name))!;

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const startedMs = performance.now();
    await namespace.applyCluster(NAME, {
      size: 3,
      storage: { size: "1Gi", reclaimPolicy: "Delete" },
      pod: ONE_PER_HOST,
    });
    await namespace.untilSettled(NAME, MAX_WAIT_MS);
    process.stdout.write(`      Ready after ${((performance.now() - startedMs) / 1_000).toFixed(1)} s\n`);
    await shell.start();
    const fill = `
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding({ timeoutMs: 20_000 });
      let next = 0;
      const write = async () => {
        while (next < ${KEYS}) await client.putBlind("stored", "k" + next++, "value");
      };
      await Promise.all(Array.from({ length: 32 }, write));
      client.close();`;
    await shell.program(NAME, fill, { timeoutMs: MAX_WAIT_MS });
  });

  after(async () => {
    await kubectl(["uncordon", "--selector=kubernetes.io/hostname"]);
    await namespace.delete();
  });

  beforeEach(() => load.start(NAME, { isPlanned: true }));

  async function expectNoFailure(): Promise<void> {
    await namespace.untilSettled(NAME, MAX_WAIT_MS);
    const { gets, puts, failed, failures, lost, slowestMs } = await load.stop();
    process.stdout.write(`      ${gets + puts} requests, ${failed} failed, slowest ${slowestMs} ms\n`);
    expect({ failed, lost }, failures.join("\n")).to.deep.equal({ failed: 0, lost: [] });
    expect(await shell.dynamokv(NAME, "bucket", "stats", "stored")).to.match(/^stored +values +12000 /m);
  }

  /** Polls much more often than `kubectl drain` retries. */
  async function evictAsSoonAsAllowed(name: string): Promise<void> {
    await until(`the budget allows evicting ${name}`, MAX_WAIT_MS, async () => {
      const { spec } = (await namespace.get<{ spec: { minAvailable: number } }>("pdb", NAME))!;
      const ready = (await Promise.all(PODS.map(getPod))).filter(isPodReady);
      if (ready.length <= spec.minAvailable) return undefined;
      const input = JSON.stringify({ apiVersion: "policy/v1", kind: "Eviction", metadata: { name } });
      const path = `/api/v1/namespaces/${namespace.name}/pods/${name}/eviction`;
      return kubectl(["create", "--raw", path, "-f", "-"], { input });
    });
  }

  it("fails no request if the pods restart while DNS still has their old addresses", async () => {
    for (const name of PODS) {
      const { uid } = (await getPod(name)).metadata!;
      await evictAsSoonAsAllowed(name);
      await until(`${name} is replaced`, MAX_WAIT_MS, async () => {
        const pod = await getPod(name);
        return pod.metadata!.uid !== uid && isPodReady(pod) ? true : undefined;
      });
    }
    await expectNoFailure();
  });

  it("fails no request and loses no write if each host is drained and loses its volume", async () => {
    for (const name of PODS) {
      const host = (await getPod(name)).spec!.nodeName!;
      await kubectl(["cordon", host]);
      await evictAsSoonAsAllowed(name);
      // This evicts the operator too, but spares the clients.
      const drain = ["drain", host, "--ignore-daemonsets", "--pod-selector=app.kubernetes.io/name=dynamokv"];
      await kubectl(drain);
      await namespace.kubectl(["delete", "pvc", `data-${name}`, "--wait=false"]);
      await namespace.kubectl(["delete", "pod", name, "--ignore-not-found"]);
      await kubectl(["uncordon", host]);
      await until(`${name} has a new volume`, MAX_WAIT_MS, async () => (await getPod(name)).spec!.nodeName);
    }
    await expectNoFailure();
  });
});
