/** Changes that must touch only what they name, and clusters that are recreated or moved. */
import type {
  CoreV1Event,
  V1PersistentVolumeClaim,
  V1Pod,
  V1Secret,
  V1Service,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { expect } from "chai";

import { installOperator, nextTestImage, testImage } from "../support/kubectl/installed-operator.ts";
import { kubectl } from "../support/kubectl/kubectl.ts";
import { QUICK_STOP } from "./harness/quick-stop.ts";
import { TestNamespace } from "../support/kubectl/test-namespace.ts";
import { until } from "../support/kubectl/until.ts";

const SINGLE = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 }, pod: QUICK_STOP };
const MAX_WAIT_MS = 300_000;

describe("kubernetes: changes to the spec", function () {
  this.timeout(2 * MAX_WAIT_MS);
  const namespace = new TestNamespace("changes");
  const destination = new TestNamespace("destination");
  const listPods = (cluster: string) =>
    namespace.listByLabels<V1Pod>("pods", `dynamokv.io/cluster=${cluster},app.kubernetes.io/component=node`);
  const podUids = async (cluster: string) => (await listPods(cluster)).map(({ metadata }) => metadata!.uid);
  const password = async () => (await namespace.get<V1Secret>("secret", "single-app"))?.data?.["password"];
  /** Bypasses the Service, because DNS may still have the address of a deleted one. */
  const readKey = (from: TestNamespace) =>
    from.kubectl([
      "exec",
      "single-0",
      "--",
      "dynamokv",
      "get",
      "kept",
      "key",
      "--endpoint=https://localhost:8443",
    ]);

  before(async () => {
    await Promise.all([installOperator(), namespace.create(), destination.create()]);
    await namespace.applyCluster("single", SINGLE);
    await namespace.applyCluster("demo", {
      size: 3,
      resources: { requests: { cpu: "50m" } },
      pod: QUICK_STOP,
    });
    await Promise.all(["single", "demo"].map((name) => namespace.untilSettled(name, MAX_WAIT_MS)));
    await namespace.kubectl(["exec", "single-0", "--", "dynamokv", "put", "kept", "key", "value"]);
  });

  after(() => Promise.all([namespace.delete(), destination.delete()]));

  it("keeps the default memory request beside a CPU request", async () => {
    const [pod] = await listPods("demo");
    expect(pod!.spec!.containers[0]!.resources).to.deep.equal({ requests: { cpu: "50m", memory: "384Mi" } });
  });

  it("passes the fields of a Service on, and removes them again", async () => {
    const fields = {
      type: "LoadBalancer",
      loadBalancerSourceRanges: ["10.0.0.0/8"],
      loadBalancerClass: "example.com/internal",
      externalTrafficPolicy: "Local",
      ipFamilyPolicy: "PreferDualStack",
    };
    const serviceWith = async (service: object | null) => {
      await namespace.patchCluster("demo", { service });
      await namespace.untilSettled("demo", MAX_WAIT_MS);
      return (await namespace.get<V1Service>("service", "demo"))!.spec!;
    };
    const ports = [
      { name: "client", port: 8443, nodePort: 30_443 },
      { name: "https", port: 443 },
    ];
    const spec = await serviceWith({ ...fields, ports });
    expect(spec).to.deep.include(fields);
    expect(spec.ports![0]).to.include({ port: 8443, nodePort: 30_443 });
    await namespace.patchCluster("demo", { service: { sessionAffinity: "misspelled" } });
    const { status } = await namespace.untilCondition("demo", "Stalled", "True", MAX_WAIT_MS);
    expect(status!.message).to.include("misspelled");
    expect(await serviceWith(null))
      .to.include({ type: "ClusterIP" })
      .and.not.have.property("loadBalancerClass");
  });

  it("is Ready while hibernated", async () => {
    await namespace.patchCluster("single", { hibernated: true });
    const { status } = await namespace.untilCondition("single", "Ready", "True", MAX_WAIT_MS);
    expect(status!.phase).to.equal("Hibernated");
  });

  it("changes nothing for a new cluster that differs from the retained volumes, and adopts them otherwise", async () => {
    const passwordBefore = await password();
    for (const [spec, message] of [
      [{ size: 3 }, "replication.factor is 3 in the spec, but 1 on the volumes"],
      [
        { ...SINGLE, partitions: 1_024, storage: { reclaimPolicy: "Delete" } },
        "partitions is 1024 in the spec, but 256",
      ],
    ] as const) {
      await namespace.kubectl(["delete", "dyn", "single", "--cascade=foreground"]);
      await namespace.applyCluster("single", spec);
      const { status } = await namespace.untilCondition("single", "Stalled", "True", MAX_WAIT_MS);
      const ready = status!.conditions!.find(({ type }) => type === "Ready")!;
      expect(ready).to.include({ status: "False", reason: "VolumesMismatch" });
      expect(ready.message).to.include(message);
      expect(await namespace.list("sts,svc,pod", "--selector=dynamokv.io/cluster=single")).to.deep.equal([]);
    }
    await namespace.kubectl(["delete", "dyn", "single", "--cascade=foreground"]);
    await namespace.applyCluster("single", SINGLE);
    const { metadata } = await namespace.untilSettled("single", MAX_WAIT_MS);
    expect(await readKey(namespace)).to.include("value");
    expect(await password())
      .to.be.a("string")
      .that.equals(passwordBefore);
    const warnings = `--field-selector=type=Warning,involvedObject.uid=${metadata.uid}`;
    expect(await namespace.list<CoreV1Event>("events", warnings)).to.deep.equal([]);
  });

  it("moves a cluster to another namespace as docs/backups.md describes", async () => {
    const request = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
    const claim = { apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name: "backups" } };
    await namespace.apply({ ...claim, spec: request });
    const backup = { schedule: "0 3 1 1 *", destination: { volumeClaim: "backups" } };
    await namespace.patchCluster("single", { backup });
    await until("the CronJob exists", MAX_WAIT_MS, () => namespace.get("cronjob", "single-backup"));
    await namespace.kubectl(["create", "job", "last-backup", "--from=cronjob/single-backup"]);
    await namespace.kubectl(["wait", "job/last-backup", "--for=condition=Complete", "--timeout=50s"]);
    const { status } = await namespace.untilCondition("single", "BackedUp", "True", MAX_WAIT_MS);
    const { id, signedBy } = status!.backup!;

    const { volumeName } = (await namespace.get<V1PersistentVolumeClaim>("pvc", "backups"))!.spec!;
    const patchVolume = (spec: object) =>
      kubectl(["patch", "pv", volumeName!, "-p", JSON.stringify({ spec })]);
    await namespace.kubectl(["delete", "dyn", "single", "--cascade=foreground"]);
    await patchVolume({ persistentVolumeReclaimPolicy: "Retain" });
    await namespace.kubectl(["delete", "pvc", "backups"]);
    await patchVolume({ claimRef: null });
    await destination.apply({ ...claim, spec: { ...request, volumeName } });

    const restoreFrom = { volumeClaim: "backups", backup: id, signedBy };
    await destination.applyCluster("single", { ...SINGLE, restoreFrom });
    await destination.untilSettled("single", MAX_WAIT_MS);
    expect(await readKey(destination)).to.include("value");
    await patchVolume({ persistentVolumeReclaimPolicy: "Delete" });
    await destination.delete();
  });

  it("expands the volumes without starting an update that an operator upgrade has deferred", async () => {
    const before = await podUids("demo");
    await installOperator({ image: nextTestImage() });
    await namespace.untilCondition("demo", "RequiresUpdate", "True", MAX_WAIT_MS);
    await namespace.patchCluster("demo", { storage: { size: "20Gi" } });
    await namespace.untilSettled("demo", MAX_WAIT_MS);
    const { spec } = (await namespace.get<V1StatefulSet>("statefulset", "demo"))!;
    expect(spec!.volumeClaimTemplates![0]!.spec!.resources!.requests).to.deep.equal({ storage: "20Gi" });
    expect(spec!.template.spec!.containers[0]!.image).to.equal(testImage());
    expect(await podUids("demo")).to.deep.equal(before);
  });

  it("restarts each pod whose file system is expanded only when it is mounted", async () => {
    const pods = await listPods("demo");
    // The harness does not expand a volume beyond 1Ti.
    await namespace.patchCluster("demo", { storage: { size: "2Ti" } });
    await namespace.untilCondition("demo", "VolumesReady", "False", MAX_WAIT_MS);
    const patchClaim = (pod: string, status: object) =>
      namespace.kubectl([
        "patch",
        "pvc",
        `data-${pod}`,
        "--subresource=status",
        "-p",
        JSON.stringify({ status }),
      ]);
    for (const { metadata } of pods) {
      // The earliest time that is plausible, to shorten the wait.
      const lastTransitionTime = metadata!.creationTimestamp;
      const conditions = [{ type: "FileSystemResizePending", status: "True", lastTransitionTime }];
      await patchClaim(metadata!.name!, { conditions });
    }
    await until("all pods are replaced", MAX_WAIT_MS, async () => {
      const uids = await podUids("demo");
      return pods.some(({ metadata }) => uids.includes(metadata!.uid)) ? undefined : true;
    });
    for (const { metadata } of pods)
      await patchClaim(metadata!.name!, { conditions: null, capacity: { storage: "2Ti" } });
    await namespace.untilSettled("demo", MAX_WAIT_MS);
    expect(await namespace.list("events", "--field-selector=reason=QuorumLost")).to.deep.equal([]);
  });
});
