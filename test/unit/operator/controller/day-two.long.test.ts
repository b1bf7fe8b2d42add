import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const BACKUP = {
  schedule: "0 3 * * *",
  retentionCount: 14,
  destination: { s3: { bucket: "backups", region: "eu" } },
};

describe("operator: a running cluster", () => {
  let harness: OperatorHarness;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
  });
  afterEach(() => harness.stop());

  const list = (kind: string) => harness.api.objects.list(kind);
  const count = (reason: string): number => harness.events.filter((each) => each === reason).length;

  it("hibernates and resumes with the same volumes and Secrets, and without a warning", async () => {
    const kept = () =>
      ["PersistentVolumeClaim", "Secret", "Service"].flatMap(list).map(({ metadata }) => metadata.uid);
    const isSuspended = (): boolean => list("CronJob")[0]!.spec!["suspend"] === true;
    const before = kept();
    harness.change({ hibernated: true });
    await harness.until("it is hibernated", () => harness.status?.phase === "Hibernated" && isSuspended());
    await harness.stopOperator();
    await harness.startOperator();
    await harness.advance(600_000);
    expect(list("Pod")).to.deep.equal([]);
    expect(harness.condition("BackedUp")).to.include({ status: "Unknown", reason: "Hibernated" });
    expect(harness.condition("Ready")).to.include({ status: "True", reason: "Hibernated" });
    harness.change({ hibernated: false });
    await harness.untilReady();
    await harness.until("backups are resumed", () => !isSuspended());
    expect(kept()).to.deep.equal(before);
    expect(harness.pods.bootstraps).to.have.length(1);
    expect(list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("resumes with a new image on all pods at once, and never starts the old one again", async () => {
    harness.change({ hibernated: true });
    await harness.until("it is hibernated", () => harness.condition("Hibernated")?.status === "True");
    const started: string[] = [];
    harness.pods.waitingReasonFor = (image) => void started.push(image);
    harness.change({ hibernated: false, image: "example/dynamokv:2" });
    await harness.untilReady();
    expect(started).to.deep.equal(Array(3).fill("example/dynamokv:2"));
  });

  it("adds inherited metadata to every object, and removes it again", async () => {
    const kinds = [
      "StatefulSet",
      "PersistentVolumeClaim",
      "Secret",
      "Service",
      "ConfigMap",
      "ServiceAccount",
      "NetworkPolicy",
      "PodDisruptionBudget",
      "CronJob",
      "Pod",
    ];
    const allHave = (team: string | undefined, note: string | undefined) => () =>
      kinds
        .flatMap(list)
        .every(
          ({ metadata }) => metadata.labels?.["team"] === team && metadata.annotations?.["note"] === note,
        );
    harness.change({ inheritedMetadata: { labels: { team: "shop" }, annotations: { note: "x" } } });
    await harness.until("all objects have it", allHave("shop", "x"));
    harness.change({ inheritedMetadata: null });
    await harness.until("no object has it", allHave(undefined, undefined));
    await harness.untilReady();
  });

  it("expands its volumes without starting an update that is deferred", async () => {
    const uids = () => list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    await harness.stopOperator();
    harness.image = "example/dynamokv:2";
    harness.change({ storage: { size: "20Gi" } });
    await harness.startOperator();
    await harness.until("the StatefulSet is recreated", () =>
      JSON.stringify(list("StatefulSet")).includes("20Gi"),
    );
    await harness.untilReady();
    expect(harness.condition("RequiresUpdate")!.status).to.equal("True");
    expect(JSON.stringify(list("StatefulSet"))).not.to.include(harness.image);
    expect(uids()).to.deep.equal(before);
  });

  it("blocks evictions while a node is failing, even if it is paused", async () => {
    const requires = (pods: number) => () => list("PodDisruptionBudget")[0]!.spec!["minAvailable"] === pods;
    for (const paused of [false, true]) {
      harness.change({ paused });
      await harness.until("an eviction is allowed", requires(2));
      harness.pods.storageHealth = { error: "I/O error" };
      await harness.until("no eviction is allowed", requires(3));
      harness.pods.storageHealth = { error: "" };
    }
  });

  it("leaves its Secrets and a record on its volumes, which stops a different cluster with its name", async () => {
    const { objects } = harness.api;
    const isOwned = () => list("Secret").map(({ metadata }) => (metadata.ownerReferences ?? []).length > 0);
    for (const reclaimPolicy of ["Retain", "Delete", "Retain"]) {
      harness.change({ storage: { reclaimPolicy } });
      await harness.until(reclaimPolicy, () =>
        isOwned().every((each) => each === (reclaimPolicy === "Delete")),
      );
    }
    expect(list("Secret").map(({ metadata }) => metadata.name)).to.include("demo-app");
    await harness.stopOperator();
    for (const { kind, metadata } of ["DynamoCluster", "StatefulSet", "Pod"].flatMap(list))
      objects.delete(kind, metadata.namespace, metadata.name);
    const { version } = objects;
    harness.create({
      partitions: 1_024,
      storage: { size: "10Gi", reclaimPolicy: "Delete", whenScaled: "Delete" },
    });
    await harness.startOperator();
    expect(await harness.untilReason("Ready", "VolumesMismatch")).to.include(
      "partitions is 1024 in the spec, but 8",
    );
    await harness.advance(60_000);
    const changed = objects.changes
      .filter((change) => change.version > version)
      .map(({ object }) => object.kind);
    expect([...new Set(changed)]).to.have.members(["DynamoCluster", "Event"]);
  });

  it("records the events of each of two identical rollouts", async () => {
    for (const [index, logLevel] of ["debug", "info"].entries()) {
      harness.change({ settings: { logLevel } });
      await harness.until("the rollout is complete", () => count("RolloutCompleted") > index);
      await harness.untilReady();
    }
    expect([count("RolloutStarted"), count("NodeRestarted")]).to.deep.equal([2, 6]);
  });

  it("reports an unexpected exception, and recovers", async () => {
    harness.change({ replication: null });
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("TypeError");
    const stillTrue = harness.status!.conditions!.filter(({ status }) => status === "True");
    expect(stillTrue.map(({ type }) => type)).to.deep.equal(["Stalled", "Bootstrapped"]);
    harness.change({ replication: { factor: 3, readQuorum: 2, writeQuorum: 2 } });
    await harness.untilReady();
  });

  it("reports a read that keeps failing, and still maintains the budget", async () => {
    harness.api.beforeRead = (isWatch) => {
      if (!isWatch) throw new StatusError(500, "InternalError", "etcd is down");
    };
    const metadata = { name: "now", namespace: "shop", labels: { "dynamokv.io/cluster": "demo" } };
    harness.api.objects.create({ apiVersion: "batch/v1", kind: "Job", metadata });
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("etcd is down");
    harness.pods.storageHealth = { error: "I/O error" };
    await harness.until(
      "no eviction is allowed",
      () => list("PodDisruptionBudget")[0]!.spec!["minAvailable"] === 3,
    );
  });

  function failReadsOf(failing: string): void {
    harness.api.beforeRead = (isWatch, kind) => {
      if (!isWatch && kind === failing) throw new StatusError(500, "InternalError", "etcd is down");
    };
  }

  it("reports a failed lookup of the hosts' zones, and still rolls out a change", async () => {
    await harness.stopOperator();
    failReadsOf("Node");
    await harness.startOperator();
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("etcd is down");
    harness.change({ settings: { logLevel: "debug" } });
    await harness.until("all nodes have restarted", () => count("NodeRestarted") === 3);
  });

  it("replaces no volume while it cannot look up the new class, but still changes a password", async () => {
    const claims = () => list("PersistentVolumeClaim").map(({ metadata }) => metadata.uid);
    const before = claims();
    failReadsOf("StorageClass");
    harness.change({ storage: { className: "misspelled" } });
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("etcd is down");
    const access = JSON.stringify(harness.pods.access);
    harness.api.objects.mergePatch("Secret", "shop", "demo-app", {
      data: { password: btoa("p".repeat(32)) },
    });
    await harness.until("the nodes have the password", () => JSON.stringify(harness.pods.access) !== access);
    await harness.advance(600_000);
    expect(claims()).to.deep.equal(before);
  });
});
