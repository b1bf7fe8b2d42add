/** Day-2 operations: draining hosts, expanding volumes, pausing, deleting and recreating a cluster. */
import { isDeepStrictEqual } from "node:util";
import type {
  CoreV1Event,
  KubernetesObject,
  V1PersistentVolumeClaim,
  V1Pod,
  V1Service,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator, testImage } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";
import { listZones } from "./harness/zones.ts";
import { ShellPod } from "./workload/pods.ts";

const NAME = "retained";
const SINGLE = "single";
const ZONED = "zoned";
const DELETE_STORAGE = { size: "1Gi", reclaimPolicy: "Delete" };
/** Carries the tracking metadata of Argo CD and Flux, which prune objects that have it but are not in Git. */
const GITOPS_MANIFEST = {
  apiVersion: "dynamokv.io/v1beta1",
  kind: "DynamoCluster",
  metadata: {
    name: NAME,
    labels: { "app.kubernetes.io/instance": NAME, "kustomize.toolkit.fluxcd.io/name": NAME },
    annotations: { "argocd.argoproj.io/tracking-id": `${NAME}:dynamokv.io/DynamoCluster:lifecycle/${NAME}` },
  },
  spec: { size: 3, storage: { size: "1Gi" }, pod: QUICK_STOP },
};
/** Has no fsGroup. As on OpenShift, the platform assigns the pods a user and the group 0. */
const PLATFORM_SECURITY_CONTEXT = {
  runAsNonRoot: true,
  runAsUser: 1_000_700_000,
  runAsGroup: 0,
  seccompProfile: { type: "RuntimeDefault" },
};

/** Returns typical user additions to the pods and the Service of a cluster. */
function withAdditions(): { pod: object; service: object } {
  const volumeMounts = [{ name: "shared", mountPath: "/shared" }];
  const shipper = {
    name: "shipper",
    image: testImage(),
    command: ["node"],
    // PID 1 ignores SIGTERM unless it has a handler, and each stop would then take 30 s.
    args: ["--eval", "setInterval(() => {}, 60_000); process.on('SIGTERM', () => process.exit())"],
    securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
    volumeMounts,
  };
  const hosts = { topologyKey: "kubernetes.io/hostname", maxSkew: 1, whenUnsatisfiable: "DoNotSchedule" };
  return {
    pod: {
      securityContext: PLATFORM_SECURITY_CONTEXT,
      omitFsGroup: true,
      env: [...QUICK_STOP.env, { name: "TZ", value: "Asia/Tokyo" }],
      volumes: [{ name: "shared", emptyDir: {} }],
      volumeMounts,
      containers: [shipper],
      topologySpreadConstraints: [hosts],
    },
    service: { type: "NodePort", annotations: { "example.com/reach": "internal" } },
  };
}

describe("kubernetes: the lifecycle of a cluster", function () {
  this.timeout(600_000);
  const namespace = new TestNamespace("lifecycle");
  const shell = new ShellPod(namespace);
  let zones: readonly string[];

  before(async () => {
    await Promise.all([installOperator(), namespace.create()]);
    await namespace.apply(GITOPS_MANIFEST);
    const replication = { factor: 1, readQuorum: 1, writeQuorum: 1 };
    await namespace.applyCluster(SINGLE, {
      size: 1,
      replication,
      storage: DELETE_STORAGE,
      ...withAdditions(),
    });
    zones = await listZones();
    await namespace.applyCluster(ZONED, { size: 4, zones, storage: DELETE_STORAGE, pod: QUICK_STOP });
    await Promise.all([shell.start(), namespace.untilSettled(NAME, 90_000)]);
    await shell.dynamokv(NAME, "put", "stored", "for-years", "yes");
  });

  after(() => namespace.delete());

  it("creates pods without a service account token and with a read-only root file system, under the restricted standard", async () => {
    const pod = await namespace.get<V1Pod>("pod", `${NAME}-0`);
    expect(pod?.spec?.automountServiceAccountToken).to.equal(false);
    expect(JSON.stringify(pod?.spec?.volumes)).to.not.contain("serviceAccountToken");
    const command = [
      "exec",
      `${NAME}-0`,
      "--",
      "sh",
      "-c",
      "touch /app/x 2>&1; touch /var/lib/dynamokv/x && echo written",
    ];
    expect(await namespace.kubectl(command)).to.match(/Read-only file system[\s\S]*written/);
  });

  it("runs with the user and group that the platform assigns, without an fsGroup", async () => {
    await namespace.untilSettled(SINGLE, 90_000);
    const [pod] = await listPods(SINGLE);
    expect(pod?.spec?.securityContext)
      .to.deep.include(PLATFORM_SECURITY_CONTEXT)
      .and.to.not.have.property("fsGroup");
    await shell.dynamokv(SINGLE, "put", "stored", "as", "somebody");
  });

  it("applies the user's additions to its pods and its Service", async () => {
    await namespace.untilSettled(SINGLE, 90_000);
    const [pod] = await listPods(SINGLE);
    const write = ["exec", pod!.metadata!.name!, "--", "sh", "-c", "date +%Z > /shared/zone"];
    await namespace.kubectl(write);
    const read = ["exec", pod!.metadata!.name!, "--container=shipper", "--", "cat", "/shared/zone"];
    expect((await namespace.kubectl(read)).trim()).to.equal("JST");
    expect(pod?.spec?.topologySpreadConstraints?.[0]?.whenUnsatisfiable).to.equal("DoNotSchedule");
    const service = await namespace.get<V1Service>("service", SINGLE);
    expect(service?.spec?.type).to.equal("NodePort");
    expect(service?.metadata?.annotations).to.include({ "example.com/reach": "internal" });
  });

  it("stays in sync with Git, and none of its objects carry tracking metadata that would get them pruned", async () => {
    // kubectl diff fails if anything differs.
    await namespace.kubectl(["diff", "-f", "-"], { input: JSON.stringify(GITOPS_MANIFEST) });
    const kinds = "all,secrets,configmaps,serviceaccounts,pvc,poddisruptionbudgets,networkpolicies";
    const objects = await namespace.list<KubernetesObject>(
      kinds,
      "--selector",
      `dynamokv.io/cluster=${NAME}`,
    );
    expect(objects).to.have.length.above(10);
    const labelsAndAnnotations = objects.map(({ metadata }) =>
      JSON.stringify([metadata?.labels, metadata?.annotations]),
    );
    expect(labelsAndAnnotations.join()).to.not.match(/kubernetes\.io\/instance|argoproj|fluxcd/);
  });

  it("applies the bucket settings from its spec without a restart", async () => {
    const before = await podUids(NAME);
    const sessions = { name: "sessions", ttlSeconds: 1_800, maxAgeSeconds: 43_200, quotaKeys: 1_000_000 };
    const untilBuckets = (buckets: readonly object[]) =>
      until("the ring has the settings", 60_000, async () => {
        const list = ["exec", `${NAME}-0`, "--", "dynamokv", "bucket", "list", "--output", "json"];
        const listing = JSON.parse(await namespace.kubectl(list)) as { buckets: unknown };
        // A deep comparison, because the API server reorders the fields of an object.
        return isDeepStrictEqual(listing.buckets, buckets) ? true : undefined;
      });
    await namespace.patchCluster(NAME, { buckets: [{ ...sessions, quota: "10Gi" }] });
    await untilBuckets([{ ...sessions, quotaBytes: 10 * 2 ** 30 }]);
    await namespace.patchCluster(NAME, { buckets: null });
    await untilBuckets([]);
    expect(await podUids(NAME)).to.deep.equal(before);
  });

  it("is backed up to a volume and reports the result", async () => {
    const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
    const claim = { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name: "backups" }, spec };
    await namespace.apply(claim);
    const backup = { schedule: "0 3 1 1 *", destination: { volumeClaim: "backups" } };
    await namespace.patchCluster(NAME, { backup });
    await until("the CronJob exists", 30_000, () => namespace.get("cronjob", `${NAME}-backup`));
    await namespace.kubectl(["create", "job", "backup-now", `--from=cronjob/${NAME}-backup`]);
    await namespace.untilCondition(NAME, "BackedUp", "True", 120_000);
    const { status } = await namespace.cluster(NAME);
    expect(status?.backup).to.include({ keys: 1, complete: true });
    await namespace.patchCluster(NAME, { backup: null });
    await until("the CronJob is deleted", 30_000, async () =>
      (await namespace.get("cronjob", `${NAME}-backup`)) === undefined ? true : undefined,
    );
  });

  it("expands its volumes in place without restarting pods", async () => {
    const before = await podUids(NAME);
    await namespace.patchCluster(NAME, { storage: { size: "2Gi" } });
    await namespace.untilCondition(NAME, "VolumesReady", "True", 60_000);
    await until("the claims and the template are expanded", 60_000, async () => {
      const claims = await listClaims(NAME);
      const set = await namespace.get<V1StatefulSet>("statefulset", NAME);
      const template = set?.spec?.volumeClaimTemplates?.[0]?.spec?.resources?.requests?.["storage"];
      return template === "2Gi" && claims.every(({ status }) => status?.capacity?.["storage"] === "2Gi")
        ? true
        : undefined;
    });
    await namespace.untilSettled(NAME, 60_000);
    expect(await podUids(NAME)).to.deep.equal(before);
    const events = await namespace.list<CoreV1Event>("events", "--field-selector", "reason=QuorumLost");
    expect(events, "the quorum was never lost").to.deep.equal([]);
  });

  it("allows an expansion that cannot be satisfied to be revised", async () => {
    await namespace.patchCluster(NAME, { storage: { size: "9Ti" } });
    await namespace.untilCondition(NAME, "VolumesReady", "False", 30_000);
    await namespace.patchCluster(NAME, { storage: { size: "3Gi" } });
    await namespace.untilSettled(NAME, 60_000);
    for (const { spec } of await listClaims(NAME))
      expect(spec?.resources?.requests?.["storage"]).to.equal("3Gi");
  });

  it("changes nothing while paused, reports the condition, and reconciles when resumed", async () => {
    await namespace.patchCluster(NAME, { paused: true });
    await namespace.untilCondition(NAME, "Paused", "True", 30_000);
    await namespace.kubectl(["delete", "service", NAME]);
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    expect(await namespace.get("service", NAME)).to.equal(undefined);
    await namespace.patchCluster(NAME, { paused: false });
    await until("the Service is recreated", 30_000, () => namespace.get("service", NAME));
  });

  it("reverts manual changes to its objects", async () => {
    const patch = JSON.stringify({ spec: { template: { spec: { terminationGracePeriodSeconds: 1 } } } });
    await namespace.kubectl(["patch", "statefulset", NAME, "--type=merge", "--patch", patch]);
    await until("the change is reverted", 30_000, async () => {
      const set = await namespace.get<V1StatefulSet>("statefulset", NAME);
      return set?.spec?.template.spec?.terminationGracePeriodSeconds === 30 ? true : undefined;
    });
  });

  it("lets a drain evict only one pod at a time", async () => {
    const host = (await listPods(NAME))[0]!.spec!.nodeName!;
    await drain(host, NAME);
    const healthy = (await listPods(NAME)).find(
      ({ spec }) => spec?.nodeName !== undefined && spec.nodeName !== host,
    );
    const eviction = {
      apiVersion: "policy/v1",
      kind: "Eviction",
      metadata: { name: healthy!.metadata!.name!, namespace: namespace.name },
    };
    const path = `/api/v1/namespaces/${namespace.name}/pods/${healthy!.metadata!.name!}/eviction`;
    const input = JSON.stringify(eviction);
    const output = await kubectl(["create", "--raw", path, "-f", "-"], { input }).catch((error: unknown) =>
      String(error),
    );
    expect(output).to.contain("disruption budget");
    await kubectl(["uncordon", host]);
    await namespace.untilSettled(NAME, 120_000);
  });

  it("does not block a drain if the cluster has a single node", async () => {
    await namespace.untilSettled(SINGLE, 90_000);
    expect(await namespace.get("poddisruptionbudget", SINGLE)).to.equal(undefined);
    const [pod] = await listPods(SINGLE);
    const host = pod!.spec!.nodeName!;
    await drain(host, SINGLE);
    await kubectl(["uncordon", host]);
    await namespace.untilSettled(SINGLE, 120_000);
  });

  it("deletes its volumes along with the cluster under reclaimPolicy Delete, without a finalizer", async () => {
    await namespace.kubectl(["delete", "dyn", SINGLE, "--timeout=10s"]);
    await until("its claim is deleted", 90_000, async () =>
      (await namespace.get("pvc", `data-${SINGLE}-0`)) === undefined ? true : undefined,
    );
    await until("its Secret is deleted", 30_000, async () =>
      (await namespace.get("secret", `${SINGLE}-secret`)) === undefined ? true : undefined,
    );
  });

  it("retains its volumes by default, and a new cluster of the same name adopts their ring and data", async () => {
    const before = await namespace.cluster(NAME);
    await namespace.kubectl(["delete", "dyn", NAME, "--timeout=10s"]);
    await until("its pods are deleted", 90_000, async () =>
      (await listPods(NAME)).length === 0 ? true : undefined,
    );
    expect(await listClaims(NAME)).to.have.length(3);
    // Argo CD may track objects by this label, and it prunes those that have no owner and are not in Git.
    expect(await namespace.list("pvc,secrets", "--selector", "app.kubernetes.io/instance")).to.deep.equal([]);
    await namespace.applyCluster(NAME, { size: 3, storage: { size: "3Gi" }, pod: QUICK_STOP });
    const after = await namespace.untilSettled(NAME, 120_000);
    expect(after.status?.clusterId).to.equal(before.status?.clusterId);
    expect(after.status?.ring).to.deep.equal(before.status?.ring);
    await shell.untilServiceResolves(NAME);
    expect((await shell.dynamokv(NAME, "get", "stored", "for-years")).trim()).to.equal("yes");
  });

  it("spreads across zones with one StatefulSet each, and places every replica in a different zone", async () => {
    const { status } = await namespace.untilSettled(ZONED, 120_000);
    expect(status?.nodes?.map(({ zone }) => zone)).to.have.members([...zones, zones[0]]);
    for (const zone of zones) {
      const pod = await namespace.get<V1Pod>("pod", `${ZONED}-${zone}-0`);
      expect(await getZone(pod!.spec!.nodeName!)).to.equal(zone);
    }
  });

  function listPods(cluster: string): Promise<readonly V1Pod[]> {
    const labels = `app.kubernetes.io/component=node,dynamokv.io/cluster=${cluster}`;
    return namespace.listByLabels<V1Pod>("pods", labels);
  }

  async function podUids(cluster: string): Promise<string[]> {
    return (await listPods(cluster)).map(({ metadata }) => metadata!.uid!).toSorted();
  }

  function listClaims(cluster: string): Promise<readonly V1PersistentVolumeClaim[]> {
    return namespace.listByLabels("pvc", `dynamokv.io/cluster=${cluster}`);
  }
});

/** Evicts only the pods of this cluster, not those of other clusters, the shell pod or the operator. */
async function drain(host: string, cluster: string): Promise<void> {
  const selector = `app.kubernetes.io/component=node,dynamokv.io/cluster=${cluster}`;
  // One of the clusters adds an emptyDir to its pods.
  const options = ["--ignore-daemonsets", "--delete-emptydir-data", "--timeout=90s"];
  await kubectl(["drain", host, ...options, "--pod-selector", selector], { timeoutMs: 100_000 });
}

async function getZone(host: string): Promise<string> {
  return kubectl([
    "get",
    "node",
    host,
    "--output",
    "jsonpath={.metadata.labels.topology\\.kubernetes\\.io/zone}",
  ]);
}
