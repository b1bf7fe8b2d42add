import { createServer } from "node:net";
import { once } from "node:events";
import { expect } from "chai";
import { OperatorHarness } from "../double/operator-harness.ts";

const OTHER_CLUSTER = {
  apiVersion: "dynamokv.io/v1alpha1",
  kind: "DynamoCluster",
  name: "demo-nodes",
  uid: "uid-1",
};

describe("operator: names that are somebody else's", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });

  afterEach(() => harness.stop());

  const foreign = (kind: string, name: string, metadata: object = {}) => ({
    apiVersion: kind === "PodDisruptionBudget" ? "policy/v1" : kind === "StatefulSet" ? "apps/v1" : "v1",
    kind,
    metadata: { name, namespace: "shop", labels: { app: "shop" }, ...metadata },
    spec: { selector: { app: "shop" } },
  });

  for (const [whose, object] of [
    ["another application's Service", foreign("Service", "demo")],
    ["another application's StatefulSet", foreign("StatefulSet", "demo")],
    ["another application's ConfigMap", foreign("ConfigMap", "demo-nodes")],
    ["another application's disruption budget", foreign("PodDisruptionBudget", "demo")],
    ["another application's Secret", foreign("Secret", "demo-secret")],
    ["another application's volume", foreign("PersistentVolumeClaim", "data-demo-2")],
    ["that of another DynamoCluster", foreign("Service", "demo-nodes", { ownerReferences: [OTHER_CLUSTER] })],
  ] as const) {
    it(`makes nothing at all where ${whose} has a name that it needs, and says so`, async () => {
      const before = structuredClone(harness.api.objects.create(object));
      harness.create();
      await harness.startOperator();
      await harness.until("it is told", () => harness.condition("Reconciled")?.reason === "NameConflict");
      const { kind, metadata } = object;
      expect(harness.condition("Reconciled")?.message).to.contain(`${kind} ${metadata.name} exists`);
      expect(harness.api.objects.get(kind, "shop", metadata.name)).to.deep.equal(before);
      const made = harness.api.objects.changes.map((change) => change.object.kind);
      expect(new Set(made)).to.deep.equal(new Set([kind, "DynamoCluster", "Event"]));
      harness.api.objects.delete(kind, "shop", metadata.name);
      harness.change({ settings: { logLevel: "warn" } });
      await harness.untilReady();
    });
  }

  it("goes on with what a cluster of this name left behind, by its labels", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    harness.api.objects.delete("DynamoCluster", "shop", "demo");
    // This is how `kubectl delete --cascade=orphan` leaves them.
    for (const [kind, name] of [
      ["Service", "demo"],
      ["Secret", "demo-app"],
    ] as const)
      harness.api.objects.mergePatch(kind, "shop", name, { metadata: { ownerReferences: null } });
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
  });

  it("takes a volume that a person made for it, once its labels say so", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.create(foreign("PersistentVolumeClaim", "data-demo-3"));
    harness.change({ size: 4 });
    await harness.until("it is told", () => harness.condition("Reconciled")?.reason === "NameConflict");
    const [, labels = ""] =
      /label PersistentVolumeClaim data-demo-3 ([^`]+)`/.exec(harness.condition("Reconciled")!.message) ?? [];
    const said = Object.fromEntries(labels.split(" ").map((label) => label.split("=")));
    harness.api.objects.mergePatch("PersistentVolumeClaim", "shop", "data-demo-3", {
      metadata: { labels: said },
    });
    await harness.until("it goes on", () => harness.condition("Reconciled")?.status === "True");
  });

  it("gives the token that opens nodes to no pod but those of its StatefulSets", async () => {
    const heard: string[] = [];
    const stranger = createServer((socket) => {
      heard.push(socket.remoteAddress!);
      socket.destroy();
    });
    const podIP = "10.0.0.250";
    harness.pods.serversByAddress.set(podIP, stranger.listen(0, "127.0.0.1"));
    await once(stranger, "listening");
    try {
      harness.create();
      await harness.startOperator();
      await harness.untilReady();
      // This pod has the right name and labels, but another controller owns it.
      harness.api.objects.mergePatch("Pod", "shop", "demo-2", {
        metadata: { ownerReferences: [{ kind: "ReplicaSet", name: "x", uid: "uid-of-x", controller: true }] },
        status: { podIP },
      });
      await harness.until(
        "it says why it waits",
        () => harness.status?.message?.includes("it is not asked") === true,
      );
      expect(heard).to.deep.equal([]);
    } finally {
      stranger.close();
    }
  });
});
