import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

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
    (
      harness.api.objects.find("Secret", "shop", "demo-secret")?.["data"] as
        Record<string, string> | undefined
    )?.["cluster-secret"];

  const pods = (): unknown[] => harness.api.objects.list("Pod").map(({ metadata }) => metadata.uid);

  function deleteSecret(): void {
    harness.api.objects.delete("Secret", "shop", "demo-secret");
  }

  it("is recreated with the same key if the operator has it cached", async () => {
    const before = key();
    deleteSecret();
    await harness.until("the Secret is recreated", () => key() !== undefined);
    expect(key()).to.equal(before);
    await harness.until("the event is recorded", () => harness.events.includes("SecretRestored"));
  });

  it("is not regenerated if the key is not cached; the status explains how to restore it", async () => {
    await harness.stopOperator();
    const before = key() as string;
    const podsBefore = pods();
    deleteSecret();
    harness.change({ settings: { logLevel: "Debug" } });
    await harness.startOperator();
    await harness.until(
      "SecretMissing is reported",
      () => harness.condition("Reconciled")?.reason === "SecretMissing",
    );
    const { message } = harness.condition("Reconciled")!;
    expect(message).to.contain(
      "kubectl -n shop exec demo-0 -- cat /etc/dynamokv/cluster-secret > cluster-secret",
    );
    expect(message).to.contain(
      "kubectl -n shop create secret generic demo-secret --from-file=cluster-secret",
    );
    await harness.until("the event is recorded", () => harness.events.includes("SecretMissing"));
    expect(harness.condition("Ready")).to.include({ status: "False", reason: "SecretMissing" });
    expect(key()).to.equal(undefined);
    expect(pods(), "no pod is replaced").to.deep.equal(podsBefore);
    // An administrator follows the instructions.
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Secret",
      metadata: { name: "demo-secret", namespace: "shop" },
      data: { "cluster-secret": before },
    });
    await harness.untilReady();
    expect(harness.condition("Reconciled")?.status).to.equal("True");
    expect(harness.pods.bootstraps).to.have.length(1);
  });

  it("gets a new key by the advice of the status, and then a new CA, if both are gone and no node runs", async () => {
    await harness.stopOperator();
    const { objects } = harness.api;
    const waiting = {
      podIP: null,
      conditions: [],
      containerStatuses: [{ name: "node", state: { waiting: {} } }],
    };
    for (const { metadata } of objects.list("Pod"))
      objects.mergePatch("Pod", "shop", metadata.name, { status: waiting });
    for (const name of ["demo-secret", "demo-ca"]) objects.delete("Secret", "shop", name);
    await harness.startOperator();
    const message = await harness.untilReason("Reconciled", "SecretMissing");
    expect(message).to.contain("--from-literal").and.contain("new CA").and.not.contain(" exec ");
    expect(harness.status?.phase).to.equal("Unavailable");
    expect(harness.readSecret("shop", "demo-ca")).to.equal(undefined);
    harness.writeSecret("shop", "demo-secret", {
      "cluster-secret": `1 ${Buffer.alloc(32).toString("base64")}`,
    });
    await harness.until("the new CA is reported", () => harness.events.includes("CAReplaced"));
    expect(harness.readSecret("shop", "demo-ca")).to.have.property("ca.crt");
  });

  it("is not regenerated while retained volumes exist", async () => {
    await harness.stopOperator();
    for (const kind of ["DynamoCluster", "StatefulSet", "Pod", "Secret"])
      for (const { metadata } of harness.api.objects.list(kind))
        harness.api.objects.delete(kind, metadata.namespace, metadata.name);
    harness.create();
    await harness.startOperator();
    await harness.until(
      "SecretMissing is reported",
      () => harness.condition("Reconciled")?.reason === "SecretMissing",
    );
    expect(harness.condition("Reconciled")?.message).to.contain("--from-literal");
    expect(key()).to.equal(undefined);
    expect(harness.api.objects.list("StatefulSet")).to.deep.equal([]);
  });

  it("is reported as invalid if it holds no valid key", async () => {
    await harness.stopOperator();
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", {
      data: { "cluster-secret": "bm9uc2Vuc2U=" },
    });
    await harness.startOperator();
    await harness.until(
      "SecretInvalid is reported",
      () => harness.condition("Reconciled")?.reason === "SecretInvalid",
    );
  });

  it("is owned by the cluster only while reclaimPolicy is Delete", async () => {
    const owners = (): string =>
      ["demo-secret", "demo-ca"]
        .map((name) => harness.api.objects.get("Secret", "shop", name).metadata.ownerReferences?.length)
        .join();
    harness.change({ storage: { reclaimPolicy: "Delete" } });
    await harness.until("both Secrets are owned", () => owners() === "1,1");
    harness.change({ storage: { reclaimPolicy: "Retain" } });
    await harness.until("neither Secret is owned", () => owners() === "0,0");
  });

  it("is retained on request, like the volumes, while the API server rejects a label", async () => {
    const { objects } = harness.api;
    const countOwned = (): number =>
      [...objects.list("Secret"), ...objects.list("PersistentVolumeClaim")].filter(
        ({ metadata }) => (metadata.ownerReferences ?? []).length > 0,
      ).length;
    harness.change({ storage: { reclaimPolicy: "Delete" } });
    await harness.until("all are owned", () => countOwned() === 6);
    harness.api.beforeWrite = (request, body) => {
      if (!request.endsWith("/status") && JSON.stringify(body).includes("forbidden-label"))
        throw new StatusError(403, "Forbidden", "denied by a policy");
    };
    const inheritedMetadata = { labels: { "forbidden-label": "yes" } };
    harness.change({ storage: { reclaimPolicy: "Retain" }, inheritedMetadata });
    await harness.until("none is owned", () => countOwned() === 0);
  });

  it("can have owners other than a cluster", async () => {
    await harness.stopOperator();
    harness.api.objects.mergePatch("Secret", "shop", "demo-secret", {
      metadata: { ownerReferences: [{ uid: "1", kind: "ExternalSecret", name: "vault" }] },
    });
    await harness.startOperator();
    await harness.advance(60_000);
    expect(harness.condition("Reconciled")?.status).to.equal("True");
  });
});
