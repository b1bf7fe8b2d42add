import { expect } from "chai";
import { Refused } from "../double/object-store.ts";
import { OperatorHarness } from "../double/operator-harness.ts";

describe("operator: reconcile", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });

  afterEach(() => harness.stop());

  it("makes a cluster from nothing: objects, one formation, Ready", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.pods.formations).to.have.length(1);
    expect(harness.status).to.include({ readyNodes: 3, size: 3 });
    expect(harness.api.objects.list("PodDisruptionBudget")).to.have.length(1);
  });

  it("changes nothing in a second pass, also that of a new operator", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    const before = harness.api.objects.changes.length;
    await harness.startOperator();
    await harness.later(60_000);
    expect(harness.api.objects.changes.slice(before).map(({ object }) => JSON.stringify(object))).to.deep.equal(
      [],
    );
  });

  it("undoes what somebody else changed of its objects, and leaves what they added", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.mergePatch("ConfigMap", "shop", "demo-nodes", {
      data: { DYNAMOKV_WRITE_QUORUM: "1", MINE: "yes" },
    });
    const data = (): Record<string, string> =>
      harness.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>;
    await harness.until("the quorum is set back", () => data()["DYNAMOKV_WRITE_QUORUM"] === "2");
    expect(data()["MINE"]).to.equal("yes");
  });

  it("gives the ring the bucket settings of the spec, and replaces no pod for them", async () => {
    harness.create({ buckets: [{ name: "sessions", ttlSeconds: 1_800 }] });
    await harness.startOperator();
    await harness.untilReady();
    const set = () => [...harness.pods.volumes.values()].map(({ ring }) => ring?.buckets);
    const all = (buckets: unknown) => () =>
      set().every((each) => JSON.stringify(each) === JSON.stringify(buckets));
    await harness.until("all nodes have them", all([{ name: "sessions", ttlSeconds: 1_800 }]));
    harness.change({ buckets: [] });
    await harness.until("they are gone", all([]));
    expect(harness.events).to.include("BucketsConfigured").and.not.include("NodeRestarted");
  });

  it("replaces pods one at a time when the spec changes, and none when only the operator does", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const uids = (): string[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    await harness.stopOperator();
    harness.image = "example/dynamokv:2";
    await harness.startOperator();
    await harness.until("the new operator asks for an update", () =>
      harness.status!.conditions!.some(({ type, status }) => type === "RequiresUpdate" && status === "True"),
    );
    expect(uids()).to.deep.equal(before);
    let fewest = 3;
    harness.api.objects.onChange(() => (fewest = Math.min(fewest, harness.api.objects.list("Pod").length)));
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      spec: { settings: { logLevel: "debug" } },
    });
    await harness.until(
      "all pods are new",
      () => uids().every((uid) => !before.includes(uid)) && uids().length === 3,
    );
    await harness.untilReady();
    expect(fewest).to.equal(2);
    expect(harness.pods.formations).to.have.length(1);
  });

  it("says so while a drain has used up the disruption budget, and replaces the pods afterwards", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (what) => {
      if (what.endsWith("/eviction")) throw new Refused(429, "TooManyRequests", "Cannot evict pod");
    };
    harness.change({ settings: { logLevel: "debug" } });
    await harness.until("it is told", () => harness.status?.message?.includes("allows no eviction now") === true);
    expect(harness.events).to.not.include("NodeRestarted");
    harness.api.beforeWrite = () => undefined;
    await harness.until("all pods are new", () => harness.events.includes("RolloutCompleted"));
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("mends a cluster that never came up when its spec is mended, and forms one ring", async () => {
    harness.pods.troubleWith = (image) => (image.endsWith(":typo") ? "ImagePullBackOff" : undefined);
    harness.create({ image: "example/dynamokv:typo" });
    await harness.startOperator();
    await harness.until(
      "the trouble is told",
      () => harness.status?.message?.includes("demo-0: its container waits: ImagePullBackOff") === true,
    );
    harness.change({ image: "example/dynamokv:1" });
    await harness.untilReady();
    expect(harness.pods.formations).to.have.length(1);
  });

  for (const [what, wrong] of [
    ["a class that does not exist", { size: "10Gi", className: "typo" }],
    ["a size that nobody has", { size: "100Ti" }],
  ] as const) {
    const policies = { reclaimPolicy: "Retain", whenScaled: "Delete" } as const;
    const storage = { size: "10Gi", ...policies };

    it(`mends a cluster whose spec asked for ${what}, with no claim deleted by hand`, async () => {
      harness.pods.hasVolumes = ({ className, size }) => className === undefined && size === "10Gi";
      harness.create({ storage: { ...wrong, ...policies } });
      await harness.startOperator();
      await harness.until(
        "it says where to look",
        () => harness.status?.message?.includes("`kubectl describe pvc data-demo-0`") === true,
      );
      harness.change({ storage: { ...storage, className: null } });
      await harness.untilReady();
      expect(harness.pods.formations).to.have.length(1);
    });

    it(`gives a new cluster no retained claim for ${what}`, async () => {
      harness.pods.hasVolumes = ({ className, size }) => className === undefined && size === "10Gi";
      harness.create({ storage: { ...wrong, ...policies } });
      await harness.startOperator();
      await harness.until("the pods wait", () => harness.api.objects.list("Pod").length === 3);
      harness.api.objects.delete("DynamoCluster", "shop", "demo");
      for (const kind of ["StatefulSet", "Pod"])
        for (const { metadata } of harness.api.objects.list(kind))
          harness.api.objects.delete(kind, "shop", metadata.name);
      harness.create({ storage });
      await harness.untilReady();
    });
  }

  it("goes on with everything else where the class of the volumes lets none grow, and says so", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (what) => {
      if (/^PATCH .*persistentvolumeclaims/.test(what))
        throw new Refused(403, "Forbidden", "the storageclass must support resize");
    };
    const settings = { logLevel: "debug" };
    harness.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" }, settings });
    const restarts = (): number => harness.events.filter((reason) => reason === "NodeRestarted").length;
    await harness.until("all nodes have the new settings", () => restarts() === 3);
    await harness.until(
      "it says why volumes do not grow",
      () => harness.condition("Reconciled")?.reason === "Failed",
    );
    expect(harness.condition("Reconciled")?.message).to.contain("must support resize");
  });

  it("says what the API server refuses, and begins no rollout before it is mended", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (what) => {
      if (/^PATCH .*statefulsets/.test(what)) throw new Refused(422, "Invalid", 'metadata.labels: "a b"');
    };
    // A simultaneous storage change must not unblock the other steps.
    const storage = { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" };
    harness.change({ pod: { labels: { team: "a b" } }, storage });
    await harness.until("it is told", () => harness.status?.phase === "Degraded");
    expect(harness.status?.message).to.contain('metadata.labels: "a b"');
    expect(harness.condition("Ready")?.status).to.equal("False");
    expect(harness.condition("Progressing")).to.include({ status: "False", reason: "Blocked" });
    await harness.later(60_000);
    expect(harness.events).to.not.include.members(["RolloutStarted"]).and.not.include.members(["NodeRestarted"]);
    harness.api.beforeWrite = () => undefined;
    harness.change({ pod: { labels: { team: "ab" } } });
    await harness.until("the pods are new", () => harness.events.includes("RolloutCompleted"));
    expect(harness.events).to.include("RolloutStarted");
    await harness.untilReady();
  });

  it("sees all nodes while volumes grow, and is not Ready before new pods get the size, too", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const template = (): string =>
      JSON.stringify(harness.api.objects.find("StatefulSet", "shop", "demo")?.spec?.["volumeClaimTemplates"]);
    const seen = new Set<string>();
    harness.api.objects.onChange(({ object }) => {
      if (object.kind !== "DynamoCluster") return;
      const { phase, size, readyNodes, ring, observedGeneration } = harness.status!;
      if (observedGeneration !== object.metadata.generation) return;
      const isThere = template()?.includes("20Gi") ?? false;
      const available = harness.condition("Available")?.reason;
      seen.add([available, size, readyNodes, ring?.members, phase, isThere ? "done" : "growing"].join(" "));
    });
    harness.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } });
    await harness.until("new pods get it", () => template()?.includes("20Gi"));
    await harness.untilReady();
    expect([...seen]).to.include("QuorumAvailable 3 3 3 Ready done");
    const others = ["QuorumAvailable 3 3 3 Updating growing", "QuorumAvailable 3 3 3 Updating done"];
    expect([...seen].filter((each) => !others.includes(each))).to.deep.equal(["QuorumAvailable 3 3 3 Ready done"]);
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("restarts the nodes one at a time when somebody asks kubectl for that, and once", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const uids = (): string[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    let fewest = 3;
    harness.api.objects.onChange(() => (fewest = Math.min(fewest, harness.api.objects.list("Pod").length)));
    const annotations = { "kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z" };
    harness.api.objects.mergePatch("StatefulSet", "shop", "demo", {
      spec: { template: { metadata: { annotations } } },
    });
    await harness.until("all pods are new", () => {
      const now = uids();
      return now.length === 3 && now.every((uid) => !before.includes(uid));
    });
    await harness.untilReady();
    expect(fewest).to.equal(2);
    const restarts = harness.events.filter((reason) => reason === "NodeRestarted");
    expect(restarts).to.have.length(3);
    expect(harness.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("shows within seconds that the nodes have delivered their hints", async () => {
    const isShown = (count: number) => harness.status?.nodes?.every(({ hintsPending }) => hintsPending === count);
    harness.pods.hints = { "of another": 3 };
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.until("all hints are shown", () => isShown(3) === true);
    harness.pods.hints = {};
    await harness.until("none is", () => isShown(0) === true);
  });

  it("gives the id of a lost volume back to the node that came up empty", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const lost = harness.pods.volumes.get("demo-1")!.id;
    harness.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
    harness.api.objects.delete("Pod", "shop", "demo-1");
    await harness.until("the node has its id again", () => harness.pods.volumes.get("demo-1")!.id === lost);
    await harness.untilReady();
    expect(harness.pods.formations).to.have.length(1);
  });

  it("survives a watch that is cut and one that says nothing for a while", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.cutWatches();
    harness.api.watchesHeld = true;
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", { spec: { settings: { logLevel: "warn" } } });
    await harness.later(2_000);
    harness.api.releaseWatches();
    const level = (): string | undefined =>
      (harness.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>)[
        "DYNAMOKV_LOG_LEVEL"
      ];
    await harness.until("the change arrived", () => level() === "warn");
  });

  it("looks again where a node says that it cannot begin yet, and shows that it does", async () => {
    let isShown = false;
    let budget: unknown;
    harness.pods.refusal = () => {
      budget = harness.api.objects.get("PodDisruptionBudget", "shop", "demo").spec;
      if (isShown) return undefined;
      return "not_joinable";
    };
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.change({ size: 4 });
    await harness.until(
      "it says why it waits",
      () => harness.condition("Scaled")?.message.includes("look again") === true,
    );
    isShown = true;
    await harness.until("four members", () => harness.status?.ring?.members === 4 && harness.status.phase === "Ready");
    expect(budget, "drains count the node before it joins").to.include({ minAvailable: 3 });
    const reasons = harness.api.objects.list("Event").map((event) => event["reason"]);
    expect(reasons).to.include("ScalingStarted").and.not.include("ReconcileFailed");
  });

  it("grows and shrinks, deletes the claims of the nodes that left, and grows over the same names", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    const claims = (): string[] =>
      harness.api.objects.list("PersistentVolumeClaim").map(({ metadata }) => metadata.uid);
    const before = claims();
    const isOf = (size: number) => (): boolean =>
      harness.status?.ring?.members === size && claims().length === size && harness.status.phase === "Ready";
    harness.change({ size: 5 });
    await harness.until("five members", isOf(5));
    expect(harness.condition("Scaled")?.status).to.equal("True");
    const grown = claims();
    harness.change({ size: 3 });
    await harness.until("three members", isOf(3));
    expect(claims()).to.deep.equal(before);
    harness.change({ size: 5 });
    await harness.until("five members again", isOf(5));
    expect(
      claims().filter((uid) => grown.includes(uid)),
      "claims used twice",
    ).to.deep.equal(before);
    expect(harness.pods.changes).to.deep.equal(["join 2", "leave 2", "join 2"]);
    expect(harness.events).to.include.members([
      "ScalingStarted",
      "PodsScaled",
      "VolumeDeleted",
      "ScalingCompleted",
    ]);
  });

  it("takes a leave back when the size is raised again in the middle, and moves nobody", async () => {
    harness.create({ size: 5 });
    await harness.startOperator();
    await harness.untilReady();
    harness.pods.looksOfAChange = Infinity;
    harness.change({ size: 3 });
    await harness.until("the leave has begun", () => harness.pods.changes.length === 1);
    harness.change({ size: 5 });
    await harness.until("it is taken back", () => harness.pods.changes.includes("cancel leave"));
    await harness.untilReady();
    expect(harness.status).to.include({ size: 5, readyNodes: 5 });
    expect(harness.events).to.include("ScalingCanceled");
  });
});
