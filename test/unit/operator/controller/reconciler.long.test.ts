import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

describe("operator: reconcile", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });

  afterEach(() => harness.stop());

  it("creates the objects of a new cluster, bootstraps it once and reports Ready", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.pods.bootstraps).to.have.length(1);
    expect(harness.status).to.include({ readyNodes: 3, size: 3 });
    expect(harness.api.objects.list("PodDisruptionBudget")).to.have.length(1);
  });

  it("changes nothing in a converged cluster, even after an operator restart", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    const before = harness.api.objects.changes.length;
    await harness.startOperator();
    await harness.advance(60_000);
    expect(
      harness.api.objects.changes.slice(before).map(({ object }) => JSON.stringify(object)),
    ).to.deep.equal([]);
  });

  it("reverts drift in its own fields and preserves fields that others added", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.mergePatch("ConfigMap", "shop", "demo-nodes", {
      data: { DYNAMOKV_SEEDS: "none", MINE: "yes" },
    });
    const data = (): Record<string, string> =>
      harness.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>;
    await harness.until("the seeds are reverted", () => data()["DYNAMOKV_SEEDS"] !== "none");
    expect(data()["MINE"]).to.equal("yes");
  });

  it("applies bucket settings to the ring without restarting pods", async () => {
    harness.create({ buckets: [{ name: "sessions", ttlSeconds: 1_800 }] });
    await harness.startOperator();
    await harness.untilReady();
    const ringBuckets = () => [...harness.pods.volumes.values()].map(({ ring }) => ring?.buckets);
    const all = (buckets: unknown) => () =>
      ringBuckets().every((each) => JSON.stringify(each) === JSON.stringify(buckets));
    await harness.until("all nodes have the settings", all([{ name: "sessions", ttlSeconds: 1_800 }]));
    harness.change({ buckets: [] });
    await harness.until("the settings are removed", all([]));
    expect(harness.events).to.include("BucketsConfigured").and.not.include("NodeRestarted");
  });

  it("restarts pods one at a time on a spec change, and not at all on an operator upgrade", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const uids = (): string[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    await harness.stopOperator();
    harness.image = "example/dynamokv:2";
    await harness.startOperator();
    await harness.until("RequiresUpdate is True", () =>
      harness.status!.conditions!.some(({ type, status }) => type === "RequiresUpdate" && status === "True"),
    );
    expect(uids()).to.deep.equal(before);
    let minPods = 3;
    harness.api.objects.onChange(() => (minPods = Math.min(minPods, harness.api.objects.list("Pod").length)));
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      spec: { settings: { logLevel: "Debug" } },
    });
    await harness.until(
      "all pods are replaced",
      () => uids().every((uid) => !before.includes(uid)) && uids().length === 3,
    );
    await harness.untilReady();
    expect(minPods).to.equal(2);
    expect(harness.pods.bootstraps).to.have.length(1);
  });

  describe("a rollout across zones", () => {
    /** The evictions and deletions of pods, such as "evict a-0". */
    let restarts: string[];
    let beforeRestart: (restart: string) => void;

    async function start(spec: { disruptionBudget?: { enabled: boolean } } = {}): Promise<void> {
      harness.create({ size: 6, zones: ["a", "b", "c"], ...spec });
      await harness.startOperator();
      await harness.untilReady();
      restarts = [];
      beforeRestart = () => undefined;
      harness.api.beforeWrite = (request) => {
        const [, pod, eviction] = /\/pods\/demo-(\w-\d)(\/eviction)?/.exec(request) ?? [];
        if (pod === undefined) return;
        const restart = `${eviction === undefined ? "delete" : "evict"} ${pod}`;
        beforeRestart(restart);
        restarts.push(restart);
      };
    }

    async function roll(image: string): Promise<void> {
      harness.change({ image });
      await harness.until("the rollout is complete", () => harness.events.includes("RolloutCompleted"));
    }

    const countSteps = () => harness.events.filter((reason) => reason === "NodeRestarted").length;

    it("takes the budget with one eviction per zone, even while every node holds recent hints", async () => {
      await start();
      harness.pods.hints = Object.fromEntries([...harness.pods.volumes.values()].map(({ id }) => [id, 3]));
      await roll("example/dynamokv:2");
      expect(restarts.join(", ")).to.equal(
        "evict a-0, evict a-1, evict b-0, delete b-1, evict c-0, delete c-1",
      );
      expect(countSteps()).to.equal(4);
    });

    it("evicts every pod if the budget is the user's", async () => {
      await start({ disruptionBudget: { enabled: false } });
      await roll("example/dynamokv:2");
      expect(restarts.filter((restart) => restart.startsWith("evict"))).to.have.length(6);
      expect(countSteps()).to.equal(4);
    });

    it("deletes no pod while a drain has the budget, and finishes a zone that was interrupted", async () => {
      await start();
      const refused = new Set(["evict b-0", "delete b-1"]);
      beforeRestart = (restart) => {
        if (refused.delete(restart)) throw new StatusError(429, "TooManyRequests", "not now");
      };
      await roll("example/dynamokv:2");
      expect(restarts.slice(2).join(", ")).to.equal("evict b-0, evict b-1, evict c-0, delete c-1");
    });

    it("loses one pod to a bad image", async () => {
      await start();
      harness.pods.waitingReasonFor = (image) => (image.endsWith(":typo") ? "ImagePullBackOff" : undefined);
      harness.change({ image: "example/dynamokv:typo" });
      await harness.untilReason("PodsHealthy", "CannotStart");
      await harness.advance(10_000);
      expect(restarts).to.deep.equal(["evict a-0"]);
    });
  });

  it("reports a volume whose provisioner does not respond", async () => {
    harness.pods.canProvision = () => false;
    harness.create();
    await harness.startOperator();
    const { objects } = harness.api;
    await harness.until("the claims exist", () => objects.list("PersistentVolumeClaim").length === 3);
    const note = "Waiting for a volume to be created by the external provisioner";
    const event = { type: "Normal", reason: "ExternalProvisioning", note };
    objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "wait", namespace: "shop" },
      ...event,
    });
    const metadata = { creationTimestamp: "2020-01-01T00:00:00Z" };
    objects.mergePatch("PersistentVolumeClaim", "shop", "data-demo-0", { metadata });
    await harness.until("the status has the cause", () => harness.status?.message?.includes(note) === true);
  });

  it("reports an exhausted disruption budget and resumes the rollout afterwards", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (request) => {
      if (request.endsWith("/eviction")) throw new StatusError(429, "TooManyRequests", "Cannot evict pod");
    };
    harness.change({ settings: { logLevel: "Debug" } });
    await harness.until(
      "the blocked eviction is reported",
      () => harness.status?.message?.includes("does not currently allow an eviction") === true,
    );
    expect(harness.events).to.not.include("NodeRestarted");
    harness.api.beforeWrite = () => undefined;
    await harness.until("the rollout is complete", () => harness.events.includes("RolloutCompleted"));
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("recovers a cluster that never started once its image is fixed, and bootstraps it once", async () => {
    harness.pods.waitingReasonFor = (image) => (image.endsWith(":typo") ? "ImagePullBackOff" : undefined);
    harness.create({ image: "example/dynamokv:typo" });
    await harness.startOperator();
    await harness.until(
      "the problem is reported",
      () => harness.status?.message?.includes("demo-0: its container is waiting: ImagePullBackOff") === true,
    );
    harness.change({ image: "example/dynamokv:1" });
    await harness.untilReady();
    expect(harness.pods.bootstraps).to.have.length(1);
  });

  for (const [description, invalidStorage] of [
    ["a nonexistent storage class", { size: "10Gi", className: "typo" }],
    ["an unavailable volume size", { size: "100Ti" }],
  ] as const) {
    const policies = { reclaimPolicy: "Retain", whenScaled: "Delete" } as const;
    const storage = { size: "10Gi", ...policies };

    it(`recovers from ${description} once the spec is fixed, without manual PVC deletion`, async () => {
      harness.pods.canProvision = ({ className, size }) => className === undefined && size === "10Gi";
      harness.create({ storage: { ...invalidStorage, ...policies } });
      await harness.startOperator();
      await harness.until(
        "the status points to the PVC",
        () => harness.status?.message?.includes("`kubectl describe pvc data-demo-0`") === true,
      );
      harness.change({ storage: { ...storage, className: null } });
      await harness.untilReady();
      expect(harness.pods.bootstraps).to.have.length(1);
    });

    it(`replaces retained PVCs that request ${description} when the cluster is recreated`, async () => {
      harness.pods.canProvision = ({ className, size }) => className === undefined && size === "10Gi";
      harness.create({ storage: { ...invalidStorage, ...policies } });
      await harness.startOperator();
      await harness.until("the pods are pending", () => harness.api.objects.list("Pod").length === 3);
      harness.api.objects.delete("DynamoCluster", "shop", "demo");
      for (const kind of ["StatefulSet", "Pod"])
        for (const { metadata } of harness.api.objects.list(kind))
          harness.api.objects.delete(kind, "shop", metadata.name);
      harness.create({ storage });
      await harness.untilReady();
    });
  }

  it("replaces a volume that is smaller than the others if its class does not allow expansion", async () => {
    const { objects } = harness.api;
    objects.create({
      apiVersion: "storage.k8s.io/v1",
      kind: "StorageClass",
      metadata: { namespace: "", name: "local" },
    });
    harness.create({
      storage: { size: "10Gi", className: "local", reclaimPolicy: "Retain", whenScaled: "Delete" },
    });
    await harness.startOperator();
    await harness.untilReady();
    const claim = () => objects.find("PersistentVolumeClaim", "shop", "data-demo-0");
    const { uid } = claim()!.metadata;
    const small = { storage: "5Gi" };
    Object.assign(claim()!.status!, { capacity: small });
    objects.mergePatch("PersistentVolumeClaim", "shop", "data-demo-0", {
      spec: { resources: { requests: small } },
    });
    await harness.until("the volume is replaced", () => claim()?.metadata.uid !== uid);
  });

  it("continues other steps and reports the error if the storage class does not support expansion", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (request) => {
      if (/^PATCH .*persistentvolumeclaims/.test(request))
        throw new StatusError(403, "Forbidden", "the storageclass must support resize");
    };
    const settings = { logLevel: "Debug" };
    harness.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" }, settings });
    const restarts = (): number => harness.events.filter((reason) => reason === "NodeRestarted").length;
    await harness.until("all nodes have the new settings", () => restarts() === 3);
    await harness.until(
      "the expansion error is reported",
      () => harness.condition("Reconciled")?.reason === "Failed",
    );
    expect(harness.condition("Reconciled")?.message).to.contain("must support resize");
  });

  it("reports a rejected object and starts no rollout until the spec is fixed", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (request) => {
      if (/^PATCH .*statefulsets/.test(request))
        throw new StatusError(422, "Invalid", 'metadata.labels: "a b"');
    };
    harness.change({ pod: { labels: { team: "a b" } } });
    await harness.until("the cluster is Degraded", () => harness.status?.phase === "Degraded");
    expect(harness.status?.message).to.contain('metadata.labels: "a b"');
    expect(harness.condition("Ready")?.status).to.equal("False");
    expect(harness.condition("Progressing")).to.include({ status: "False", reason: "Blocked" });
    await harness.advance(60_000);
    expect(harness.events).to.not.include("RolloutStarted");
    // Expansion does not depend on the StatefulSet, but replacing it would leave the pods without one.
    harness.change({ storage: { size: "20Gi" } });
    await harness.until("the volumes are expanded", () => harness.status?.volumeSize === "20Gi");
    await harness.advance(60_000);
    expect(harness.events).to.not.include("NodeRestarted");
    expect(harness.api.objects.list("StatefulSet")).to.have.length(1);
    harness.api.beforeWrite = () => undefined;
    harness.change({ pod: { labels: { team: "ab" } } });
    await harness.until("the rollout is complete", () => harness.events.includes("RolloutCompleted"));
    expect(harness.events).to.include("RolloutStarted");
    await harness.untilReady();
  });

  it("keeps reporting all nodes during volume expansion, and is not Ready until the PVC template is updated", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const template = (): string =>
      JSON.stringify(harness.api.objects.find("StatefulSet", "shop", "demo")?.spec?.["volumeClaimTemplates"]);
    const states = new Set<string>();
    harness.api.objects.onChange(({ object }) => {
      if (object.kind !== "DynamoCluster") return;
      const { phase, size, readyNodes, ring, observedGeneration } = harness.status!;
      if (observedGeneration !== object.metadata.generation) return;
      const isUpdated = template()?.includes("20Gi") ?? false;
      const available = harness.condition("Available")?.reason;
      states.add(
        [available, size, readyNodes, ring?.members, phase, isUpdated ? "done" : "growing"].join(" "),
      );
    });
    harness.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } });
    await harness.until("the PVC template is updated", () => template()?.includes("20Gi"));
    await harness.untilReady();
    expect([...states]).to.include("QuorumAvailable 3 3 3 Ready done");
    const others = ["QuorumAvailable 3 3 3 Updating growing", "QuorumAvailable 3 3 3 Updating done"];
    expect([...states].filter((each) => !others.includes(each))).to.deep.equal([
      "QuorumAvailable 3 3 3 Ready done",
    ]);
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("restarts each node exactly once, one at a time, on kubectl rollout restart", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const uids = (): string[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    let minPods = 3;
    harness.api.objects.onChange(() => (minPods = Math.min(minPods, harness.api.objects.list("Pod").length)));
    const annotations = { "kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z" };
    harness.api.objects.mergePatch("StatefulSet", "shop", "demo", {
      spec: { template: { metadata: { annotations } } },
    });
    await harness.until("all pods are replaced", () => {
      const now = uids();
      return now.length === 3 && now.every((uid) => !before.includes(uid));
    });
    await harness.untilReady();
    expect(minPods).to.equal(2);
    const restarts = harness.events.filter((reason) => reason === "NodeRestarted");
    expect(restarts).to.have.length(3);
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("updates the pending hint count within seconds", async () => {
    const isReported = (count: number) =>
      harness.status?.nodes?.every(({ hintsPending }) => hintsPending === count);
    harness.pods.hints = { "another-node": 3 };
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.until("the hints are reported", () => isReported(3) === true);
    harness.pods.hints = {};
    await harness.until("no hints are reported", () => isReported(0) === true);
  });

  it("assigns the lost member's ID to a node that comes back with an empty volume", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const lost = harness.pods.volumes.get("demo-1")!.id;
    harness.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
    harness.api.objects.delete("Pod", "shop", "demo-1");
    await harness.until("the node has its old ID", () => harness.pods.volumes.get("demo-1")!.id === lost);
    await harness.untilReady();
    expect(harness.pods.bootstraps).to.have.length(1);
  });

  it("lets a node rejoin after losing its volume while the API server rejects the Service", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (request) => {
      if (request.endsWith("/services/demo"))
        throw new StatusError(422, "Invalid", "port is already allocated");
    };
    harness.change({ service: { type: "NodePort" } });
    await harness.untilReason("Reconciled", "Failed");
    harness.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
    harness.api.objects.delete("Pod", "shop", "demo-1");
    await harness.until("the node rejoins", () => harness.events.includes("NodeRejoined"));
    expect(harness.condition("Reconciled")?.status).to.equal("False");
  });

  it("survives a watch that is disconnected and then stalls", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.disconnectWatches();
    harness.api.watchesPaused = true;
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      spec: { settings: { logLevel: "Warn" } },
    });
    await harness.advance(2_000);
    harness.api.resumeWatches();
    await harness.until("the change is applied", () => harness.events.includes("RolloutCompleted"));
  });

  it("reports the wait and retries when a node rejects a ring change as premature", async () => {
    let isReported = false;
    let budget: unknown;
    harness.pods.rejectChange = () => {
      budget = harness.api.objects.get("PodDisruptionBudget", "shop", "demo").spec;
      if (isReported) return undefined;
      return "not_joinable";
    };
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.change({ size: 4 });
    await harness.until(
      "the status explains the wait",
      () => harness.condition("Scaled")?.message.includes("try again") === true,
    );
    isReported = true;
    await harness.until(
      "four members",
      () => harness.status?.ring?.members === 4 && harness.status.phase === "Ready",
    );
    expect(budget, "the budget counts the node before it joins").to.include({ minAvailable: 3 });
    const reasons = harness.api.objects.list("Event").map((event) => event["reason"]);
    expect(reasons).to.include("ScalingStarted").and.not.include("ReconcileFailed");
  });

  it("scales up and down, deletes decommissioned PVCs and reuses their names", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const claims = (): string[] =>
      harness.api.objects.list("PersistentVolumeClaim").map(({ metadata }) => metadata.uid);
    const before = claims();
    const hasSize = (size: number) => (): boolean =>
      harness.status?.ring?.members === size && claims().length === size && harness.status.phase === "Ready";
    harness.change({ size: 5 });
    await harness.until("five members", hasSize(5));
    expect(harness.condition("Scaled")?.status).to.equal("True");
    const claimsAfterScaleUp = claims();
    harness.change({ size: 3 });
    await harness.until("three members", hasSize(3));
    expect(claims()).to.deep.equal(before);
    harness.change({ size: 5 });
    await harness.until("five members again", hasSize(5));
    expect(
      claims().filter((uid) => claimsAfterScaleUp.includes(uid)),
      "reused PVCs",
    ).to.deep.equal(before);
    expect(harness.pods.changes).to.deep.equal(["join 2", "leave 2", "join 2"]);
    expect(harness.events).to.include.members([
      "ScalingStarted",
      "PodsScaled",
      "VolumeDeleted",
      "ScalingCompleted",
    ]);
  });

  it("cancels a leave in progress when the size is increased again", async () => {
    harness.create({ size: 5 });
    await harness.startOperator();
    await harness.untilReady();
    harness.pods.pollsPerChange = Infinity;
    harness.change({ size: 3 });
    await harness.until("the leave has started", () => harness.pods.changes.length === 1);
    harness.change({ size: 5 });
    await harness.until("the leave is canceled", () => harness.pods.changes.includes("cancel leave"));
    await harness.untilReady();
    expect(harness.status).to.include({ size: 5, readyNodes: 5 });
    await harness.until("the event is recorded", () => harness.events.includes("ScalingCanceled"));
  });
});
