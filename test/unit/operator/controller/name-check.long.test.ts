import { createServer } from "node:net";
import { once } from "node:events";
import { expect } from "chai";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const OTHER_CLUSTER = {
  apiVersion: "dynamokv.io/v1beta1",
  kind: "DynamoCluster",
  name: "demo-nodes",
  uid: "uid-1",
};

describe("operator: name conflicts", () => {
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

  for (const [description, object] of [
    ["another application's Service", foreign("Service", "demo")],
    ["another application's StatefulSet", foreign("StatefulSet", "demo")],
    ["another application's ConfigMap", foreign("ConfigMap", "demo-nodes")],
    ["another application's disruption budget", foreign("PodDisruptionBudget", "demo")],
    ["another application's Secret", foreign("Secret", "demo-secret")],
    ["another application's PVC", foreign("PersistentVolumeClaim", "data-demo-2")],
    [
      "another DynamoCluster's Service",
      foreign("Service", "demo-nodes", { ownerReferences: [OTHER_CLUSTER] }),
    ],
  ] as const) {
    it(`creates nothing and reports a conflict if ${description} has a name that it needs`, async () => {
      const before = structuredClone(harness.api.objects.create(object));
      harness.create();
      await harness.startOperator();
      await harness.until(
        "NameConflict is reported",
        () => harness.condition("Reconciled")?.reason === "NameConflict",
      );
      const { kind, metadata } = object;
      expect(harness.condition("Reconciled")?.message).to.contain(`${kind} ${metadata.name} exists`);
      expect(harness.api.objects.get(kind, "shop", metadata.name)).to.deep.equal(before);
      const changedKinds = harness.api.objects.changes.map((change) => change.object.kind);
      expect(new Set(changedKinds)).to.deep.equal(new Set([kind, "DynamoCluster", "Event"]));
      harness.api.objects.delete(kind, "shop", metadata.name);
      harness.change({ settings: { logLevel: "Warn" } });
      await harness.untilReady();
    });
  }

  it("adopts the orphaned objects of an earlier cluster with the same name by their labels", async () => {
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

  it("adopts a manually created PVC once it has the cluster's labels", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.create(foreign("PersistentVolumeClaim", "data-demo-3"));
    harness.change({ size: 4 });
    await harness.until(
      "NameConflict is reported",
      () => harness.condition("Reconciled")?.reason === "NameConflict",
    );
    const [, labels = ""] =
      /label PersistentVolumeClaim data-demo-3 ([^`]+)`/.exec(harness.condition("Reconciled")!.message) ?? [];
    const suggestedLabels = Object.fromEntries(labels.split(" ").map((label) => label.split("=")));
    harness.api.objects.mergePatch("PersistentVolumeClaim", "shop", "data-demo-3", {
      metadata: { labels: suggestedLabels },
    });
    await harness.until("reconciliation resumes", () => harness.condition("Reconciled")?.status === "True");
  });

  for (const [kind, name, edit] of [
    ["CronJob", "demo-backup", { backup: { schedule: "0 3 * * *", destination: { volumeClaim: "nas" } } }],
    ["PodDisruptionBudget", "demo", { disruptionBudget: { enabled: true } }],
    ["NetworkPolicy", "demo", { network: { policy: true } }],
    ["StatefulSet", "demo-a", { zones: ["a"] }],
    ["PersistentVolumeClaim", "data-demo-3", { size: 4, storage: { size: "20Gi" } }],
  ] as const) {
    it(`repairs a running cluster whose new spec needs the name of another application's ${kind}`, async () => {
      harness.create({ disruptionBudget: { enabled: false }, network: { policy: false } });
      await harness.startOperator();
      await harness.untilReady();
      const { objects } = harness.api;
      const before = structuredClone(objects.create(foreign(kind, name)));
      harness.change(edit);
      await harness.untilReason("Stalled", "NameConflict");
      objects.delete("PersistentVolumeClaim", "shop", "data-demo-1");
      objects.delete("Pod", "shop", "demo-1");
      await harness.until("the node rejoins", () => harness.events.includes("NodeRejoined"));
      await harness.advance(30_000);
      expect(harness.condition("Stalled")?.reason).to.equal("NameConflict");
      expect(objects.get(kind, "shop", name)).to.deep.equal(before);
      expect(objects.get("StatefulSet", "shop", "demo").spec).to.include({ replicas: 3 });
    });
  }

  it("sends the admin token only to pods of its own StatefulSets", async () => {
    const connections: string[] = [];
    const foreignServer = createServer((socket) => {
      connections.push(socket.remoteAddress!);
      socket.destroy();
    });
    const podIP = "10.0.0.250";
    harness.pods.serversByAddress.set(podIP, foreignServer.listen(0, "127.0.0.1"));
    await once(foreignServer, "listening");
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
        "the status explains the wait",
        () => harness.status?.message?.includes("it is not queried") === true,
      );
      expect(connections).to.deep.equal([]);
    } finally {
      foreignServer.close();
    }
  });
});
