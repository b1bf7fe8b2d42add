import { expect } from "chai";
import { Refused } from "../double/object-store.ts";
import { OperatorRig } from "../double/operator-rig.ts";

describe("operator: reconcile", () => {
  let rig: OperatorRig;

  beforeEach(() => {
    rig = new OperatorRig();
  });

  afterEach(() => rig.stop());

  it("makes a cluster from nothing: objects, one formation, Ready", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    expect(rig.pods.formations).to.have.length(1);
    expect(rig.status).to.include({ readyNodes: 3, size: 3 });
    expect(rig.api.objects.list("PodDisruptionBudget")).to.have.length(1);
  });

  it("changes nothing in a second pass, also that of a new operator", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    await rig.stopOperator();
    const before = rig.api.objects.changes.length;
    await rig.startOperator();
    await rig.later(60_000);
    expect(rig.api.objects.changes.slice(before).map(({ object }) => JSON.stringify(object))).to.deep.equal(
      [],
    );
  });

  it("undoes what somebody else changed of its objects, and leaves what they added", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.objects.mergePatch("ConfigMap", "shop", "demo-nodes", {
      data: { DYNAMOKV_WRITE_QUORUM: "1", MINE: "yes" },
    });
    const data = (): Record<string, string> =>
      rig.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>;
    await rig.until("the quorum is set back", () => data()["DYNAMOKV_WRITE_QUORUM"] === "2");
    expect(data()["MINE"]).to.equal("yes");
  });

  it("gives the ring the bucket settings of the spec, and replaces no pod for them", async () => {
    rig.create({ buckets: [{ name: "sessions", ttlSeconds: 1_800 }] });
    await rig.startOperator();
    await rig.untilReady();
    const set = () => [...rig.pods.volumes.values()].map(({ ring }) => ring?.buckets);
    const all = (buckets: unknown) => () =>
      set().every((each) => JSON.stringify(each) === JSON.stringify(buckets));
    await rig.until("all nodes have them", all([{ name: "sessions", ttlSeconds: 1_800 }]));
    rig.change({ buckets: [] });
    await rig.until("they are gone", all([]));
    expect(rig.events).to.include("BucketsConfigured").and.not.include("NodeRestarted");
  });

  it("replaces pods one at a time when the spec changes, and none when only the operator does", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    const uids = (): string[] => rig.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    await rig.stopOperator();
    rig.image = "example/dynamokv:2";
    await rig.startOperator();
    await rig.until("the new operator asks for an update", () =>
      rig.status!.conditions!.some(({ type, status }) => type === "RequiresUpdate" && status === "True"),
    );
    expect(uids()).to.deep.equal(before);
    let fewest = 3;
    rig.api.objects.onChange(() => (fewest = Math.min(fewest, rig.api.objects.list("Pod").length)));
    rig.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      spec: { settings: { logLevel: "debug" } },
    });
    await rig.until(
      "all pods are new",
      () => uids().every((uid) => !before.includes(uid)) && uids().length === 3,
    );
    await rig.untilReady();
    expect(fewest).to.equal(2);
    expect(rig.pods.formations).to.have.length(1);
  });

  it("says so while a drain has used up the disruption budget, and replaces the pods afterwards", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.beforeWrite = (what) => {
      if (what.endsWith("/eviction")) throw new Refused(429, "TooManyRequests", "Cannot evict pod");
    };
    rig.change({ settings: { logLevel: "debug" } });
    await rig.until("it is told", () => rig.status?.message?.includes("allows no eviction now") === true);
    expect(rig.events).to.not.include("NodeRestarted");
    rig.api.beforeWrite = () => undefined;
    await rig.until("all pods are new", () => rig.events.includes("RolloutCompleted"));
    expect(rig.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("mends a cluster that never came up when its spec is mended, and forms one ring", async () => {
    rig.pods.troubleWith = (image) => (image.endsWith(":typo") ? "ImagePullBackOff" : undefined);
    rig.create({ image: "example/dynamokv:typo" });
    await rig.startOperator();
    await rig.until(
      "the trouble is told",
      () => rig.status?.message?.includes("demo-0: its container waits: ImagePullBackOff") === true,
    );
    rig.change({ image: "example/dynamokv:1" });
    await rig.untilReady();
    expect(rig.pods.formations).to.have.length(1);
  });

  for (const [what, wrong] of [
    ["a class that does not exist", { size: "10Gi", className: "typo" }],
    ["a size that nobody has", { size: "100Ti" }],
  ] as const) {
    const policies = { reclaimPolicy: "Retain", whenScaled: "Delete" } as const;
    const storage = { size: "10Gi", ...policies };

    it(`mends a cluster whose spec asked for ${what}, with no claim deleted by hand`, async () => {
      rig.pods.hasVolumes = ({ className, size }) => className === undefined && size === "10Gi";
      rig.create({ storage: { ...wrong, ...policies } });
      await rig.startOperator();
      await rig.until(
        "it says where to look",
        () => rig.status?.message?.includes("`kubectl describe pvc data-demo-0`") === true,
      );
      rig.change({ storage: { ...storage, className: null } });
      await rig.untilReady();
      expect(rig.pods.formations).to.have.length(1);
    });

    it(`gives a new cluster no retained claim for ${what}`, async () => {
      rig.pods.hasVolumes = ({ className, size }) => className === undefined && size === "10Gi";
      rig.create({ storage: { ...wrong, ...policies } });
      await rig.startOperator();
      await rig.until("the pods wait", () => rig.api.objects.list("Pod").length === 3);
      rig.api.objects.delete("DynamoCluster", "shop", "demo");
      for (const kind of ["StatefulSet", "Pod"])
        for (const { metadata } of rig.api.objects.list(kind))
          rig.api.objects.delete(kind, "shop", metadata.name);
      rig.create({ storage });
      await rig.untilReady();
    });
  }

  it("goes on with everything else where the class of the volumes lets none grow, and says so", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.beforeWrite = (what) => {
      if (/^PATCH .*persistentvolumeclaims/.test(what))
        throw new Refused(403, "Forbidden", "the storageclass must support resize");
    };
    const settings = { logLevel: "debug" };
    rig.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" }, settings });
    const restarts = (): number => rig.events.filter((reason) => reason === "NodeRestarted").length;
    await rig.until("all nodes have the new settings", () => restarts() === 3);
    await rig.until(
      "it says why volumes do not grow",
      () => rig.condition("Reconciled")?.reason === "Failed",
    );
    expect(rig.condition("Reconciled")?.message).to.contain("must support resize");
  });

  it("says what the API server refuses, and begins no rollout before it is mended", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.beforeWrite = (what) => {
      if (/^PATCH .*statefulsets/.test(what)) throw new Refused(422, "Invalid", 'metadata.labels: "a b"');
    };
    // A change of the volumes must not let the other steps go on.
    const storage = { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" };
    rig.change({ pod: { labels: { team: "a b" } }, storage });
    await rig.until("it is told", () => rig.status?.phase === "Degraded");
    expect(rig.status?.message).to.contain('metadata.labels: "a b"');
    expect(rig.condition("Ready")?.status).to.equal("False");
    expect(rig.condition("Progressing")).to.include({ status: "False", reason: "Blocked" });
    await rig.later(60_000);
    expect(rig.events).to.not.include.members(["RolloutStarted"]).and.not.include.members(["NodeRestarted"]);
    rig.api.beforeWrite = () => undefined;
    rig.change({ pod: { labels: { team: "ab" } } });
    await rig.until("the pods are new", () => rig.events.includes("RolloutCompleted"));
    expect(rig.events).to.include("RolloutStarted");
    await rig.untilReady();
  });

  it("sees all nodes while volumes grow, and is not Ready before new pods get the size, too", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    const template = (): string =>
      JSON.stringify(rig.api.objects.find("StatefulSet", "shop", "demo")?.spec?.["volumeClaimTemplates"]);
    const seen = new Set<string>();
    rig.api.objects.onChange(({ object }) => {
      if (object.kind !== "DynamoCluster") return;
      const { phase, size, readyNodes, ring, observedGeneration } = rig.status!;
      if (observedGeneration !== object.metadata.generation) return;
      const isThere = template()?.includes("20Gi") ?? false;
      const available = rig.condition("Available")?.reason;
      seen.add([available, size, readyNodes, ring?.members, phase, isThere ? "done" : "growing"].join(" "));
    });
    rig.change({ storage: { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } });
    await rig.until("new pods get it", () => template()?.includes("20Gi"));
    await rig.untilReady();
    expect([...seen]).to.include("QuorumAvailable 3 3 3 Ready done");
    const others = ["QuorumAvailable 3 3 3 Updating growing", "QuorumAvailable 3 3 3 Updating done"];
    expect([...seen].filter((each) => !others.includes(each))).to.deep.equal(["QuorumAvailable 3 3 3 Ready done"]);
    expect(rig.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("restarts the nodes one at a time when somebody asks kubectl for that, and once", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    const uids = (): string[] => rig.api.objects.list("Pod").map(({ metadata }) => metadata.uid);
    const before = uids();
    let fewest = 3;
    rig.api.objects.onChange(() => (fewest = Math.min(fewest, rig.api.objects.list("Pod").length)));
    const annotations = { "kubectl.kubernetes.io/restartedAt": "2026-01-01T00:00:00Z" };
    rig.api.objects.mergePatch("StatefulSet", "shop", "demo", {
      spec: { template: { metadata: { annotations } } },
    });
    await rig.until("all pods are new", () => {
      const now = uids();
      return now.length === 3 && now.every((uid) => !before.includes(uid));
    });
    await rig.untilReady();
    expect(fewest).to.equal(2);
    const restarts = rig.events.filter((reason) => reason === "NodeRestarted");
    expect(restarts).to.have.length(3);
    expect(rig.api.objects.list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("shows within seconds that the nodes have delivered their hints", async () => {
    const isShown = (count: number) => rig.status?.nodes?.every(({ hintsPending }) => hintsPending === count);
    rig.pods.hints = { "of another": 3 };
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    await rig.until("all hints are shown", () => isShown(3) === true);
    rig.pods.hints = {};
    await rig.until("none is", () => isShown(0) === true);
  });

  it("gives the id of a lost volume back to the node that came up empty", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    const lost = rig.pods.volumes.get("demo-1")!.id;
    rig.api.objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
    rig.api.objects.delete("Pod", "shop", "demo-1");
    await rig.until("the node has its id again", () => rig.pods.volumes.get("demo-1")!.id === lost);
    await rig.untilReady();
    expect(rig.pods.formations).to.have.length(1);
  });

  it("survives a watch that is cut and one that says nothing for a while", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.cutWatches();
    rig.api.watchesHeld = true;
    rig.api.objects.mergePatch("DynamoCluster", "shop", "demo", { spec: { settings: { logLevel: "warn" } } });
    await rig.later(2_000);
    rig.api.releaseWatches();
    const level = (): string | undefined =>
      (rig.api.objects.get("ConfigMap", "shop", "demo-nodes")["data"] as Record<string, string>)[
        "DYNAMOKV_LOG_LEVEL"
      ];
    await rig.until("the change arrived", () => level() === "warn");
  });

  it("looks again where a node says that it cannot begin yet, and shows that it does", async () => {
    let isShown = false;
    let budget: unknown;
    rig.pods.refusal = () => {
      budget = rig.api.objects.get("PodDisruptionBudget", "shop", "demo").spec;
      if (isShown) return undefined;
      return "not_joinable";
    };
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.change({ size: 4 });
    await rig.until(
      "it says why it waits",
      () => rig.condition("Scaled")?.message.includes("look again") === true,
    );
    isShown = true;
    await rig.until("four members", () => rig.status?.ring?.members === 4 && rig.status.phase === "Ready");
    expect(budget, "drains count the node before it joins").to.include({ minAvailable: 3 });
    const reasons = rig.api.objects.list("Event").map((event) => event["reason"]);
    expect(reasons).to.include("ScalingStarted").and.not.include("ReconcileFailed");
  });

  it("grows and shrinks, deletes the claims of the nodes that left, and grows over the same names", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    const claims = (): string[] =>
      rig.api.objects.list("PersistentVolumeClaim").map(({ metadata }) => metadata.uid);
    const before = claims();
    const isOf = (size: number) => (): boolean =>
      rig.status?.ring?.members === size && claims().length === size && rig.status.phase === "Ready";
    rig.change({ size: 5 });
    await rig.until("five members", isOf(5));
    expect(rig.condition("Scaled")?.status).to.equal("True");
    const grown = claims();
    rig.change({ size: 3 });
    await rig.until("three members", isOf(3));
    expect(claims()).to.deep.equal(before);
    rig.change({ size: 5 });
    await rig.until("five members again", isOf(5));
    expect(
      claims().filter((uid) => grown.includes(uid)),
      "claims used twice",
    ).to.deep.equal(before);
    expect(rig.pods.changes).to.deep.equal(["join 2", "leave 2", "join 2"]);
    expect(rig.events).to.include.members([
      "ScalingStarted",
      "PodsScaled",
      "VolumeDeleted",
      "ScalingCompleted",
    ]);
  });

  it("takes a leave back when the size is raised again in the middle, and moves nobody", async () => {
    rig.create({ size: 5 });
    await rig.startOperator();
    await rig.untilReady();
    rig.pods.looksOfAChange = Infinity;
    rig.change({ size: 3 });
    await rig.until("the leave has begun", () => rig.pods.changes.length === 1);
    rig.change({ size: 5 });
    await rig.until("it is taken back", () => rig.pods.changes.includes("cancel leave"));
    await rig.untilReady();
    expect(rig.status).to.include({ size: 5, readyNodes: 5 });
    expect(rig.events).to.include("ScalingCanceled");
  });
});
