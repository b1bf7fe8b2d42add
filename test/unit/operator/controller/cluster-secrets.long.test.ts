import { expect } from "chai";
import { OperatorHarness } from "../double/operator-harness.ts";

describe("operator: the cluster secret", () => {
  let harness: OperatorHarness;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
  });

  afterEach(() => harness.stop());

  const key = (): unknown =>
    (harness.api.objects.find("Secret", "shop", "demo-secret")?.["data"] as Record<string, string> | undefined)?.[
      "cluster-secret"
    ];

  const pods = (): unknown[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);

  function loseSecret(): void {
    harness.api.objects.delete("Secret", "shop", "demo-secret");
  }

  function unready(pod: string): void {
    harness.api.objects.mergePatch("Pod", "shop", pod, {
      status: { conditions: [{ type: "Ready", status: "False" }] },
    });
  }

  it("comes back with the same key where the operator still knows it", async () => {
    const before = key();
    loseSecret();
    unready("demo-1");
    await harness.until("the Secret is back", () => key() !== undefined);
    expect(key()).to.equal(before);
    await harness.until("the event", () => harness.events.includes("SecretRestored"));
  });

  it("is not drawn anew by an operator that does not know it, and a person is told what to do", async () => {
    await harness.stopOperator();
    const before = key() as string;
    const podsBefore = pods();
    loseSecret();
    harness.change({ settings: { logLevel: "debug" } });
    await harness.startOperator();
    await harness.until("it is told", () => harness.condition("Reconciled")?.reason === "SecretMissing");
    const { message } = harness.condition("Reconciled")!;
    expect(message).to.contain(
      "kubectl -n shop exec demo-0 -- cat /etc/dynamokv/cluster-secret > cluster-secret",
    );
    expect(message).to.contain(
      "kubectl -n shop create secret generic demo-secret --from-file=cluster-secret",
    );
    await harness.until("the event", () => harness.events.includes("SecretMissing"));
    expect(harness.condition("Ready")).to.include({ status: "False", reason: "SecretMissing" });
    expect(key()).to.equal(undefined);
    expect(pods(), "none is replaced").to.deep.equal(podsBefore);
    // An administrator follows the instructions.
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "demo-secret", namespace: "shop" },
      data: { "cluster-secret": before },
    });
    await harness.untilReady();
    expect(harness.condition("Reconciled")?.status).to.equal("True");
    expect(harness.pods.formations).to.have.length(1);
  });

  it("is not drawn anew over retained volumes", async () => {
    await harness.stopOperator();
    for (const kind of ["DynamoCluster", "StatefulSet", "Pod", "Secret"])
      for (const { metadata } of harness.api.objects.list(kind))
        harness.api.objects.delete(kind, metadata.namespace, metadata.name);
    harness.create();
    await harness.startOperator();
    await harness.until("it is told", () => harness.condition("Reconciled")?.reason === "SecretMissing");
    expect(harness.condition("Reconciled")?.message).to.contain("data-demo-0").and.to.contain("--from-literal");
    expect(key()).to.equal(undefined);
    expect(harness.api.objects.list("StatefulSet")).to.deep.equal([]);
  });

  it("is told about where it holds no key", async () => {
    await harness.stopOperator();
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", {
      data: { "cluster-secret": "bm9uc2Vuc2U=" },
    });
    await harness.startOperator();
    await harness.until("it is told", () => harness.condition("Reconciled")?.reason === "SecretInvalid");
  });

  it("would go with a cluster that now retains its volumes: a person is told, and mends it with one command", async () => {
    await harness.stopOperator();
    const owner = {
      kind: "DynamoCluster",
      name: "demo",
      uid: harness.api.objects.list("DynamoCluster")[0]!.metadata.uid,
    };
    const ownerReferences = [{ uid: "1", kind: "ExternalSecret", name: "vault" }, owner];
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", { metadata: { ownerReferences } });
    harness.api.objects.mergePatch("Secret", "shop", "demo-ca", { metadata: { ownerReferences: [owner] } });
    harness.change({ storage: { reclaimPolicy: "Delete" } });
    await harness.startOperator();
    await harness.untilReady();
    harness.change({ storage: { reclaimPolicy: "Retain" } });
    await harness.until("it is told", () => harness.condition("SecretRetained")?.status === "False");
    await harness.until("the event", () => harness.events.includes("SecretOwned"));
    expect(harness.status).to.include({ phase: "Degraded" });
    const { message } = harness.condition("SecretRetained")!;
    expect(message).to.contain(
      `kubectl -n shop patch secret demo-secret --type=json -p '[{"op":"remove","path":"/metadata/ownerReferences/1"}]'`,
    );
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", {
      metadata: { ownerReferences: ownerReferences.slice(0, 1) },
    });
    await harness.until("the authority is next", () =>
      harness.condition("SecretRetained")!.message.includes("secret demo-ca"),
    );
    harness.api.objects.mergePatch("Secret", "shop", "demo-ca", { metadata: { ownerReferences: [] } });
    await harness.later(31_000);
    await harness.untilReady();
  });

  it("may have owners that are no cluster", async () => {
    await harness.stopOperator();
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", {
      metadata: { ownerReferences: [{ uid: "1", kind: "ExternalSecret", name: "vault" }] },
    });
    await harness.startOperator();
    await harness.later(60_000);
    expect(harness.condition("Reconciled")?.status).to.equal("True");
  });
});
