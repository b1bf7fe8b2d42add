import { createServer } from "node:net";
import { once } from "node:events";
import { expect } from "chai";
import { OperatorRig } from "../double/operator-rig.ts";

const OTHER_CLUSTER = {
  apiVersion: "dynamokv.io/v1alpha1",
  kind: "DynamoCluster",
  name: "demo-nodes",
  uid: "uid-1",
};

describe("operator: names that are somebody else's", () => {
  let rig: OperatorRig;

  beforeEach(() => {
    rig = new OperatorRig();
  });

  afterEach(() => rig.stop());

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
      const before = structuredClone(rig.api.objects.create(object));
      rig.create();
      await rig.startOperator();
      await rig.until("it is told", () => rig.condition("Reconciled")?.reason === "NameConflict");
      const { kind, metadata } = object;
      expect(rig.condition("Reconciled")?.message).to.contain(`${kind} ${metadata.name} exists`);
      expect(rig.api.objects.get(kind, "shop", metadata.name)).to.deep.equal(before);
      const made = rig.api.objects.changes.map((change) => change.object.kind);
      expect(new Set(made)).to.deep.equal(new Set([kind, "DynamoCluster", "Event"]));
      rig.api.objects.delete(kind, "shop", metadata.name);
      rig.change({ settings: { logLevel: "warn" } });
      await rig.untilReady();
    });
  }

  it("goes on with what a cluster of this name left behind, by its labels", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    await rig.stopOperator();
    rig.api.objects.delete("DynamoCluster", "shop", "demo");
    // `kubectl delete --cascade=orphan` leaves them like this.
    for (const [kind, name] of [
      ["Service", "demo"],
      ["Secret", "demo-app"],
    ] as const)
      rig.api.objects.mergePatch(kind, "shop", name, { metadata: { ownerReferences: null } });
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
  });

  it("takes a volume that a person made for it, once its labels say so", async () => {
    rig.create();
    await rig.startOperator();
    await rig.untilReady();
    rig.api.objects.create(foreign("PersistentVolumeClaim", "data-demo-3"));
    rig.change({ size: 4 });
    await rig.until("it is told", () => rig.condition("Reconciled")?.reason === "NameConflict");
    const [, labels = ""] =
      /label PersistentVolumeClaim data-demo-3 ([^`]+)`/.exec(rig.condition("Reconciled")!.message) ?? [];
    const said = Object.fromEntries(labels.split(" ").map((label) => label.split("=")));
    rig.api.objects.mergePatch("PersistentVolumeClaim", "shop", "data-demo-3", {
      metadata: { labels: said },
    });
    await rig.until("it goes on", () => rig.condition("Reconciled")?.status === "True");
  });

  it("gives the token that opens nodes to no pod but those of its StatefulSets", async () => {
    const heard: string[] = [];
    const stranger = createServer((socket) => {
      heard.push(socket.remoteAddress!);
      socket.destroy();
    });
    const podIP = "10.0.0.250";
    rig.pods.serversByAddress.set(podIP, stranger.listen(0, "127.0.0.1"));
    await once(stranger, "listening");
    try {
      rig.create();
      await rig.startOperator();
      await rig.untilReady();
      // The labels and the name of this pod are right, but another object controls it.
      rig.api.objects.mergePatch("Pod", "shop", "demo-2", {
        metadata: { ownerReferences: [{ kind: "ReplicaSet", name: "x", uid: "uid-of-x", controller: true }] },
        status: { podIP },
      });
      await rig.until(
        "it says why it waits",
        () => rig.status?.message?.includes("it is not asked") === true,
      );
      expect(heard).to.deep.equal([]);
    } finally {
      stranger.close();
    }
  });
});
