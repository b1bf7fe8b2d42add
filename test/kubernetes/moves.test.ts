/** A cluster moves to other hosts, volumes and zones while clients are served. */
import type {
  KubernetesObject,
  V1PersistentVolumeClaim,
  V1Pod,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { listZones } from "./harness/zones.ts";
import { LoadPod, ShellPod } from "./workload/pods.ts";

const NAME = "demo";
/** Keys that are written once before the moves, so that only a transfer can preserve them. */
const KEYS = 2_000;
const POOL = "test.dynamokv.io/pool";
const RACK = "test.dynamokv.io/rack";
const MAX_WAIT_MS = 300_000;

describe("kubernetes: moves", function () {
  this.timeout(2 * MAX_WAIT_MS);
  const namespace = new TestNamespace("moves");
  const shell = new ShellPod(namespace);
  const load = new LoadPod(namespace);
  const listPods = () => namespace.listByLabels<V1Pod>("pods", `dynamokv.io/cluster=${NAME}`);
  const listClaims = () => namespace.listByLabels<V1PersistentVolumeClaim>("pvc");
  const namesOf = (objects: readonly KubernetesObject[]) => objects.map(({ metadata }) => metadata!.name);
  const identities = async () =>
    [...(await listPods()), ...(await listClaims())].map(({ metadata }) => metadata!.uid);
  let zones: string[];

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    zones = await listZones();
    for (const [index, zone] of zones.entries()) {
      const labels = [`${POOL}=${index === 0 ? "old" : "new"}`, `${RACK}=${zone}`];
      await kubectl([
        "label",
        "nodes",
        "--overwrite",
        `--selector=topology.kubernetes.io/zone=${zone}`,
        ...labels,
      ]);
    }
    await namespace.applyCluster(NAME, {
      storage: { size: "2Gi", reclaimPolicy: "Delete" },
      pod: { nodeSelector: { [POOL]: "old" } },
    });
    await Promise.all([namespace.untilSettled(NAME, MAX_WAIT_MS), shell.start()]);
    await shell.program(
      NAME,
      `const { DYNAMOKV_ENDPOINTS: url, DYNAMOKV_USER: user, DYNAMOKV_PASSWORD: password } = process.env;
      const request = { method: "PUT", body: "value", headers: { authorization: "Basic " + btoa(user + ":" + password) } };
      let next = 0;
      const write = async () => {
        while (next < ${KEYS}) {
          const response = await fetch(url + "/v1/kv/stored/k" + next++, request);
          const body = await response.text();
          if (!response.ok) throw new Error(body);
        }
      };
      await Promise.all(Array.from({ length: 8 }, write));`,
    );
  });

  after(async () => {
    await kubectl(["label", "nodes", "--all", `${POOL}-`, `${RACK}-`]);
    await namespace.delete();
  });

  /** Runs the edits under load, and waits for the cluster to match the last one. */
  async function underLoad(edit: () => Promise<void>): Promise<void> {
    await load.start(NAME, { isPlanned: true });
    const startedMs = performance.now();
    await edit();
    await namespace.untilSettled(NAME, MAX_WAIT_MS);
    const seconds = Math.round((performance.now() - startedMs) / 1_000);
    const { gets, puts, failed, failures, lost, slowestMs } = await load.stop();
    process.stdout.write(
      `      ${seconds} s, ${gets + puts} requests, ${failed} failed, slowest ${slowestMs} ms\n`,
    );
    expect({ failed, lost }, failures.join("\n")).to.deep.equal({ failed: 0, lost: [] });
    expect(await shell.dynamokv(NAME, "bucket", "stats", "stored")).to.match(/^stored +values +2000 /m);
  }

  async function expectRefusal(spec: object, cause: string): Promise<void> {
    const before = await identities();
    await namespace.patchCluster(NAME, spec);
    const { status } = await namespace.untilCondition(NAME, "Stalled", "True", MAX_WAIT_MS);
    expect(status!.message).to.contain(cause);
    expect(await identities()).to.deep.equal(before);
  }

  async function expectZones(expected: readonly string[]): Promise<void> {
    const sets = expected.map((zone) => `${NAME}-${zone}`);
    const pods = sets.map((set) => `${set}-0`);
    const { status } = await namespace.cluster(NAME);
    expect(status!.nodes!.map(({ pod }) => pod)).to.have.members(pods);
    // As after a scale-down, the cluster is Ready while the pods that have left are still terminating.
    await until("nothing of the old zones remains", MAX_WAIT_MS, async () => {
      const objects = [
        ...(await namespace.listByLabels<V1StatefulSet>("statefulsets")),
        ...(await listPods()),
        ...(await listClaims()),
      ];
      expect(namesOf(objects)).to.have.members([...sets, ...pods, ...pods.map((pod) => `data-${pod}`)]);
      return true;
    });
  }

  it("to another node pool, once it exists and volumes may be replaced", async () => {
    await underLoad(async () => {
      await expectRefusal({ pod: { nodeSelector: { [POOL]: "nwe" } } }, "no other host accepts the pod");
      await expectRefusal({ pod: { nodeSelector: { [POOL]: "new" } } }, "storage.whenUnschedulable is Wait");
      await namespace.patchCluster(NAME, { storage: { whenUnschedulable: "Replace" } });
    });
    const hosts = await kubectl([
      "get",
      "nodes",
      `--selector=${POOL}=new`,
      "--output=jsonpath={.items[*].metadata.name}",
    ]);
    for (const { spec } of await listPods()) expect(spec!.nodeName).to.be.oneOf(hosts.split(" "));
  });

  it("to smaller volumes, if the data fits", async () => {
    await underLoad(async () => {
      await expectRefusal({ storage: { size: "100Mi" } }, "Increase storage.size");
      await namespace.patchCluster(NAME, { storage: { size: "1Gi" } });
    });
    const sizes = (await listClaims()).map(({ status }) => status!.capacity!["storage"]);
    expect(sizes).to.deep.equal(["1Gi", "1Gi", "1Gi"]);
  });

  it("from no zones to three", async () => {
    await underLoad(() =>
      namespace.patchCluster(NAME, { zones, topologyKey: RACK, pod: { nodeSelector: null } }),
    );
    await expectZones(zones);
  });

  it("from one zone to another, after a move to a zone without hosts was reverted", async () => {
    const moved = [zones[0]!, zones[1]!, "rack-4"];
    await underLoad(async () => {
      await namespace.patchCluster(NAME, { zones: [zones[0], zones[1], "nowhere"] });
      await namespace.untilCondition(NAME, "PodsHealthy", "False", MAX_WAIT_MS);
      await namespace.patchCluster(NAME, { zones });
      await namespace.untilSettled(NAME, MAX_WAIT_MS);
      // There may be only three hosts, so the one that is being left also stands in for the new zone.
      await kubectl(["label", "nodes", "--overwrite", `--selector=${RACK}=${zones[2]}`, `${RACK}=rack-4`]);
      await namespace.patchCluster(NAME, { zones: moved });
    });
    await expectZones(moved);
  });
});
