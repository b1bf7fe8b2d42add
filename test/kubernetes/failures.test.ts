/**
 * Failures of a pod, a volume, a host and the control plane. Requests must still be served, and recovery must
 * need no manual step.
 */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { V1Pod, V1Secret } from "@kubernetes/client-node";
import { expect } from "chai";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import { isPodReady } from "../../operator/observe/state.ts";
import {
  faultProgram,
  installOperator,
  OPERATOR_NAMESPACE,
  scaleOperator,
} from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { fetchAllFromNode, fetchFromNode, LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "lossy";
const KEYS = 20;

describe("kubernetes: infrastructure failures", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("loss");
  const load = new LoadPod(namespace);
  const shell = new ShellPod(namespace);

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    const storage = { size: "1Gi", reclaimPolicy: "Delete", ...(faultProgram() && { className: "csi" }) };
    await namespace.applyCluster(NAME, { size: 3, storage, pod: QUICK_STOP });
    await Promise.all([shell.start(), namespace.untilSettled(NAME, 90_000)]);
    const puts = `
      import { DynamoClient } from "/app/dist/client/client.js";
      const client = DynamoClient.fromBinding();
      for (let key = 0; key < ${KEYS}; key++) await client.put(await client.get("stored", "key-" + key), "value " + key);
      client.close();`;
    await shell.program(NAME, puts);
  });

  after(async () => {
    if (faultProgram() !== undefined) await fault("start", "api-server");
    await namespace.delete();
  });

  it("a deleted pod returns with the same volume and node ID", async () => {
    const pod = `${NAME}-1`;
    const before = await getNodeId(pod);
    const oldUid = await getPodUid(pod);
    await namespace.kubectl(["delete", "pod", pod, "--grace-period=0", "--force"]);
    await untilMemberServes(pod, { id: before, oldUid });
  });

  it("reports deleted claims, then replaces the volumes one at a time and refills them from the peers", async () => {
    const pods = [0, 1, 2].map((ordinal) => `${NAME}-${ordinal}`);
    const before = await Promise.all(pods.map(getNodeId));
    const oldUid = await Promise.all(pods.map(getPodUid));
    await namespace.kubectl(["delete", "pvc", ...pods.map((pod) => `data-${pod}`), "--wait=false"]);
    const { status } = await namespace.untilCondition(NAME, "VolumesReady", "False", 30_000);
    expect(status?.phase).to.equal("Degraded");
    const command = `kubectl rollout restart statefulset ${NAME}`;
    expect(status?.message).to.contain(command);
    await namespace.kubectl(command.split(" ").slice(1));
    await namespace.untilCondition(NAME, "VolumesReady", "True", 240_000);
    for (const [index, pod] of pods.entries())
      await untilMemberServes(pod, { id: before[index]!, oldUid: oldUid[index]! });
    // A node responds with 404 if it has no replica of the key.
    const replicas = Array.from({ length: KEYS }, (_, key) => `/admin/v1/replica/stored/key-${key}`);
    for (const pod of pods) expect(await fetchAllFromNode(namespace, pod, replicas)).to.have.length(KEYS);
    const events = await namespace.kubectl(["get", "events", "--field-selector", "reason=NodeRejoined"]);
    expect(events).to.contain("came back with an empty volume");
  });

  it("recreates a deleted Secret with the key that the nodes are using", async () => {
    const key = async (): Promise<string | undefined> =>
      (await namespace.get<V1Secret>("secret", `${NAME}-secret`))?.data?.["cluster-secret"];
    const before = await key();
    const member = { id: await getNodeId(`${NAME}-0`), oldUid: await getPodUid(`${NAME}-0`) };
    await namespace.kubectl(["delete", "secret", `${NAME}-secret`]);
    // This pod's replacement needs the Secret to start.
    await namespace.kubectl(["delete", "pod", `${NAME}-0`, "--wait=false"]);
    await until("the Secret is recreated", 60_000, key);
    expect(await key()).to.equal(before);
    await untilMemberServes(`${NAME}-0`, member);
  });

  it("does not generate a new key if the old one is unknown, and explains how to restore it", async () => {
    const name = `${NAME}-secret`;
    const member = { id: await getNodeId(`${NAME}-0`), oldUid: await getPodUid(`${NAME}-0`) };
    // A running operator would recreate the Secret from memory.
    await scaleOperator(0);
    await namespace.kubectl(["delete", "secret", name]);
    await scaleOperator(1);
    const { status } = await namespace.untilCondition(NAME, "Reconciled", "False", 60_000);
    const condition = status?.conditions?.find(({ type }) => type === "Reconciled");
    expect(condition?.reason).to.equal("SecretMissing");
    expect(await namespace.get("secret", name)).to.equal(undefined);
    // Run exactly the text between the backticks, as a user would paste it.
    const command = /`([^`]+)`/.exec(condition?.message ?? "")?.[1] ?? "";
    const directory = await mkdtemp(join(tmpdir(), "dynamokv-secret-"));
    await run("bash", ["-c", command], { directory });
    await rm(directory, { recursive: true });
    await namespace.untilCondition(NAME, "Reconciled", "True", 60_000);
    await namespace.kubectl(["delete", "pod", `${NAME}-0`]);
    await untilMemberServes(`${NAME}-0`, member);
  });

  // Only the harness's own Kubernetes has hosts that a test may kill.
  if (faultProgram() !== undefined) {
    it("keeps serving while a host is down and fully recovers by itself when it returns", async () => {
      const host = await hostWithoutOperator(namespace);
      await load.start(NAME, { avoidHost: host });
      await fault("kill", host);
      await namespace.untilCondition(NAME, "Degraded", "True", 60_000);
      const status = await until("the status names the host", 120_000, async () => {
        const cluster = await namespace.cluster(NAME);
        return cluster.status?.message?.includes(`kubectl delete node ${host}`) ? cluster.status : undefined;
      });
      expect(status?.readyNodes).to.equal(2);
      expect(status?.conditions?.find(({ type }) => type === "Available")?.status).to.equal("True");
      const putsBefore = await load.puts();
      await until("more puts are acknowledged", 60_000, async () =>
        (await load.puts()) > putsBefore + 100 ? true : undefined,
      );
      await fault("start", host);
      await namespace.untilSettled(NAME, 120_000);
      const report = await load.stop();
      expect(report.failures).to.deep.equal([]);
      expect(report.lost).to.deep.equal([]);
      await until("no hints are pending", 120_000, async () => {
        const cluster = await namespace.cluster(NAME);
        return cluster.status?.nodes?.every(({ hintsPending }) => hintsPending === 0) ? true : undefined;
      });
      await until("all replicas are in sync", 120_000, async () =>
        (await countRootMismatches()) === 0 ? true : undefined,
      );
    });

    it("gives a node a new volume on another host once the Node object of its lost host is deleted", async () => {
      const host = await hostWithoutOperator(namespace);
      const { status } = await namespace.cluster(NAME);
      const pod = status!.nodes!.find((node) => node.host === host)!.pod;
      const before = await getNodeId(pod);
      const oldUid = await getPodUid(pod);
      await load.start(NAME, { avoidHost: host });
      await fault("kill", host);
      await namespace.untilCondition(NAME, "Degraded", "True", 60_000);
      await kubectl(["delete", "node", host, "--wait=false"]);
      await untilMemberServes(pod, { id: before, oldUid });
      const events = await namespace.kubectl(["get", "events", "--field-selector", "reason=VolumeReplaced"]);
      expect(events).to.contain("lost with its host");
      const report = await load.stop();
      expect(report.failures).to.deep.equal([]);
      expect(report.lost).to.deep.equal([]);
      // Checked without load, because the nodes are queried at slightly different times.
      await until("all replicas are in sync", 120_000, async () =>
        (await countRootMismatches()) === 0 ? true : undefined,
      );
      await fault("start", host);
    });

    it("keeps serving without the operator and the API server", async () => {
      await load.start(NAME);
      await scaleOperator(0);
      await fault("kill", "api-server");
      await new Promise((resolve) => setTimeout(resolve, 10_000));
      await fault("start", "api-server");
      const report = await load.stop();
      expect(report.failures).to.deep.equal([]);
      expect(report.lost).to.deep.equal([]);
      await scaleOperator(1);
      await namespace.untilSettled(NAME, 120_000);
    });
  }

  async function getNodeId(pod: string): Promise<string> {
    const { status } = await namespace.cluster(NAME);
    const id = status?.nodes?.find((node) => node.pod === pod)?.id;
    if (id === undefined) throw new Error(`${pod} has no node ID`);
    return id;
  }

  async function getPodUid(pod: string): Promise<string | undefined> {
    return (await namespace.get<V1Pod>("pod", pod))?.metadata?.uid;
  }

  /** Waits until a new pod is serving under the old pod's name and node ID. */
  async function untilMemberServes(
    pod: string,
    { id, oldUid }: { readonly id: string; readonly oldUid: string | undefined },
  ): Promise<void> {
    await until(`${pod} serves as ${id}`, 240_000, async () => {
      const current = await namespace.get<V1Pod>("pod", pod);
      // Until the new pod is ready, the status may still describe the old one.
      if (current === undefined || current.metadata?.uid === oldUid || !isPodReady(current)) return undefined;
      const found = (await namespace.cluster(NAME)).status?.nodes?.find((node) => node.pod === pod);
      return found?.id === id && found.state === "serving" && found.ready ? true : undefined;
    });
    await namespace.untilSettled(NAME, 120_000);
  }

  /** Counts the mismatches between the three nodes' Merkle roots. */
  async function countRootMismatches(): Promise<number> {
    const roots = await Promise.all(
      [0, 1, 2].map(async (ordinal) => {
        const path = "/admin/v1/partitions";
        const { partitions } = await fetchFromNode<AdminPartitions>(namespace, `${NAME}-${ordinal}`, path);
        return partitions.map(({ partition, root }) => `${partition} ${root}`);
      }),
    );
    const all = new Set(roots.flat());
    return roots[0]!.length === 256 ? all.size - 256 : -1;
  }
});

async function fault(action: "kill" | "start", target: string): Promise<void> {
  await run(faultProgram()!, [action, target], { timeoutMs: 240_000 });
}

/** Returns a host that runs a node but no operator, so that the operator survives to report the loss. */
async function hostWithoutOperator(namespace: TestNamespace): Promise<string> {
  const jsonpath = "jsonpath={.items[*].spec.nodeName}";
  const operatorHosts = await kubectl([
    "get",
    "pods",
    "--namespace",
    OPERATOR_NAMESPACE,
    "--output",
    jsonpath,
  ]);
  const nodes = await namespace.kubectl([
    "get",
    "pods",
    "--selector",
    "app.kubernetes.io/component=node",
    "--output",
    jsonpath,
  ]);
  const found = nodes.split(" ").find((host) => !operatorHosts.split(" ").includes(host));
  if (found === undefined) throw new Error("every host with a node also runs an operator");
  return found;
}
