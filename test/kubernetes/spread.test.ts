/** Where the pods of a cluster with the default spec run. The volumes of the disposable cluster are local. */
import type { V1Node, V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";

import { faultProgram, installOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl, run } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";

const TAINT = "test=spread:NoSchedule";
const CSI_TAINT = "ebs.csi.aws.com/agent-not-ready:NoSchedule";

async function untilNotReady(host: string): Promise<void> {
  await until(`${host} has the taint not-ready`, 60_000, async () => {
    const { spec } = JSON.parse(await kubectl(["get", "node", host, "--output=json"])) as V1Node;
    return spec?.taints?.find(({ key, effect }) => key.endsWith("/not-ready") && effect === "NoSchedule");
  });
}

describe("kubernetes: spreading pods over the hosts", function () {
  this.timeout(300_000);
  const namespace = new TestNamespace("spread");
  const storage = { reclaimPolicy: "Delete" };
  const listPods = (cluster: string): Promise<readonly V1Pod[]> =>
    namespace.listByLabels<V1Pod>("pods", `dynamokv.io/cluster=${cluster}`);
  const hostsOf = async (cluster: string): Promise<unknown[]> =>
    (await listPods(cluster)).map(({ spec }) => spec!.nodeName);
  /** Resolves with the hosts of the pods, once the status says that one is waiting or none has to. */
  const untilPlacedOrWaiting = (cluster: string): Promise<unknown[]> =>
    until("the pods have hosts, or the status explains why not", 60_000, async () => {
      const { status } = await namespace.cluster(cluster);
      const isWaiting = status?.conditions?.some(
        ({ type, message }) => type === "PodsHealthy" && message.includes("a host that is starting"),
      );
      const hosts = (await hostsOf(cluster)).filter((host) => host !== undefined);
      return isWaiting === true || hosts.length === 3 ? hosts : undefined;
    });

  before(() => Promise.all([installOperator(), namespace.create()]));
  after(() => namespace.delete());

  it("uses three hosts, even if the scheduler prefers one", async () => {
    // The scheduler weighs these taints higher than a preference for distinct hosts.
    await kubectl(["taint", "nodes", "host-b", "host-c", "test=spread:PreferNoSchedule"]);
    const zones = ["label", "nodes", "--overwrite"];
    await kubectl([...zones, "host-b", "host-c", "topology.kubernetes.io/zone=zone-a"]);
    try {
      await namespace.applyCluster("wide", { size: 3, storage });
      await namespace.untilSettled("wide", 120_000);
    } finally {
      await kubectl(["taint", "nodes", "host-b", "host-c", "test-"]);
      for (const name of ["b", "c"])
        await kubectl([...zones, `host-${name}`, `topology.kubernetes.io/zone=zone-${name}`]);
    }
    expect(await hostsOf("wide")).to.have.members(["host-a", "host-b", "host-c"]);
    const request = await namespace.kubectl([
      "exec",
      "wide-0",
      "--",
      "printenv",
      "DYNAMOKV_MEMORY_REQUEST_BYTES",
    ]);
    expect(Number(request)).to.equal(384 * 1024 ** 2);
    await namespace.kubectl(["delete", "dyn", "wide"]);
  });

  // Only the harness's own Kubernetes has hosts that a test may make unready.
  if (faultProgram() !== undefined)
    it("waits for two hosts that are still starting, and become ready one after the other", async () => {
      const fault = faultProgram()!;
      await kubectl(["taint", "nodes", "host-c", CSI_TAINT]);
      try {
        try {
          for (const host of ["host-b", "host-c"]) await run(fault, ["unconfigure", host]);
          await Promise.all(["host-b", "host-c"].map(untilNotReady));
          await namespace.applyCluster("early", { size: 3, storage, pod: QUICK_STOP });
          expect(await untilPlacedOrWaiting("early")).to.deep.equal(["host-a"]);
        } finally {
          await run(fault, ["start", "host-b"]);
        }
        await until("a pod is on host-b", 60_000, async () =>
          (await hostsOf("early")).find((host) => host === "host-b"),
        );
      } finally {
        await kubectl(["taint", "nodes", "host-c", `${CSI_TAINT}-`]);
      }
      await namespace.untilSettled("early", 120_000);
      expect(await hostsOf("early")).to.have.members(["host-a", "host-b", "host-c"]);
      await namespace.kubectl(["delete", "dyn", "early"]);
    });

  it("starts on one host beside tainted ones, and is separated by following the advice once there are more", async () => {
    await kubectl(["taint", "nodes", "host-b", "host-c", TAINT]);
    try {
      await namespace.applyCluster("narrow", { size: 3, storage, pod: QUICK_STOP });
      await namespace.untilSettled("narrow", 120_000);
    } finally {
      await kubectl(["taint", "nodes", "host-b", "host-c", `${TAINT}-`]);
    }
    expect(await hostsOf("narrow")).to.deep.equal(["host-a", "host-a", "host-a"]);
    await namespace.kubectl(["exec", "narrow-0", "--", "dynamokv", "put", "greetings", "first", "hello"]);
    for (const expectedHosts of [2, 3]) {
      const { status } = await namespace.cluster("narrow");
      const advice = status!.advice!.find(({ reason }) => reason === "SharedHost")!.message;
      const old = (await listPods("narrow")).map(({ metadata }) => metadata!.uid);
      await run("sh", ["-c", /`(.*)`/.exec(advice)![1]!]);
      await until("all pods are replaced", 120_000, async () => {
        const pods = (await listPods("narrow")).filter(({ metadata }) => !old.includes(metadata!.uid));
        return pods.length === 3 && (await namespace.untilSettled("narrow", 1_000)) ? true : undefined;
      });
      expect(new Set(await hostsOf("narrow")).size).to.equal(expectedHosts);
    }
    const value = await namespace.kubectl([
      "exec",
      "narrow-2",
      "--",
      "dynamokv",
      "get",
      "greetings",
      "first",
    ]);
    expect(value.trim()).to.equal("hello");
  });
});
