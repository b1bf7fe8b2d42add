import type { V1CronJob } from "@kubernetes/client-node";
import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

describe("operator: permissions and CRDs", () => {
  let harness: OperatorHarness;

  beforeEach(() => (harness = new OperatorHarness()));
  afterEach(() => harness.stop());

  const BACKUP = { schedule: "@daily", retentionCount: 1, destination: { volumeClaim: "backups" } };
  const API_VERSION = "dynamokv.io/v1beta1";
  const count = (kind: string): number => harness.api.objects.list(kind).length;

  function createAccount(name: string, labels: object = {}): void {
    const metadata = { name, namespace: "shop", labels };
    harness.api.objects.create({ apiVersion: "v1", kind: "ServiceAccount", metadata });
  }

  function cronJob(): unknown[] {
    const { spec } = harness.api.objects.get("CronJob", "shop", "demo-backup") as unknown as V1CronJob;
    return [spec.suspend === true, spec.jobTemplate.spec!.template.spec!.serviceAccountName];
  }

  it("runs backups and restores as a ServiceAccount only while it opts in", async () => {
    const optIn = (value: string | null): unknown =>
      harness.api.objects.mergePatch("ServiceAccount", "shop", "deployer", {
        metadata: { labels: { "dynamokv.io/allow-pods": value } },
      });
    createAccount("deployer");
    harness.create({ backup: { ...BACKUP, serviceAccountName: "deployer" } });
    await harness.startOperator();
    await harness.untilReady();
    expect(await harness.untilReason("BackedUp", "ServiceAccountNotAllowed")).to.contain(
      "kubectl -n shop label serviceaccount deployer dynamokv.io/allow-pods=true",
    );
    expect(cronJob()).to.deep.equal([true, "demo-nodes"]);
    const metadata = { name: "again", namespace: "shop" };
    const spec = { cluster: { name: "demo" }, mode: "Missing" };
    const restore = (): string =>
      String(harness.api.objects.get("DynamoRestore", "shop", "again").status?.["message"]);
    optIn("true");
    await harness.until("backups are resumed", () => cronJob().join() === "false,deployer");
    optIn(null);
    // If the label goes in the middle of a pass, the operator deletes the CronJob, and the next pass creates it again.
    await harness.until(
      "backups are suspended",
      () => count("CronJob") === 1 && cronJob().join() === "true,demo-nodes",
    );
    harness.api.objects.create({ apiVersion: API_VERSION, kind: "DynamoRestore", metadata, spec });
    await harness.until("the restore is refused", () => restore().includes("has not opted in"));
    expect(count("Job")).to.equal(0);
    optIn("true");
    await harness.until("the restore starts", () => count("Job") === 1);
  });

  for (const evasion of ["pauses the cluster", "makes the CronJob invalid"]) {
    it(`stops using a ServiceAccount that opts out, even if the author ${evasion}`, async () => {
      createAccount("deployer", { "dynamokv.io/allow-pods": "true" });
      harness.create({
        backup: { ...BACKUP, serviceAccountName: "deployer", archive: { retentionDays: 7 } },
      });
      await harness.startOperator();
      await harness.untilReady();
      if (evasion === "pauses the cluster") harness.change({ paused: true });
      else
        harness.api.beforeWrite = (request) => {
          if (/^PATCH .*cronjobs/.test(request)) throw new StatusError(422, "Invalid", "duplicate volume");
        };
      await harness.advance(60_000);
      expect(cronJob()).to.deep.equal([false, "deployer"]);
      harness.api.objects.delete("ServiceAccount", "shop", "deployer");
      await harness.until("the CronJobs are deleted", () => count("CronJob") === 0);
    });
  }

  it("runs nodes as a ServiceAccount only if it opts in", async () => {
    createAccount("deployer");
    harness.create({ pod: { serviceAccountName: "deployer" } });
    await harness.startOperator();
    await harness.untilReason("Stalled", "ServiceAccountNotAllowed");
    expect(count("StatefulSet")).to.equal(0);
    const labels = { "dynamokv.io/allow-pods": "true" };
    harness.api.objects.mergePatch("ServiceAccount", "shop", "deployer", { metadata: { labels } });
    await harness.untilReady();
  });

  it("never runs Jobs as its own ServiceAccount", async () => {
    [harness.namespace, harness.watchNamespaces] = ["shop", ["shop"]];
    createAccount("operator", { "dynamokv.io/allow-pods": "true" });
    harness.create({ backup: { ...BACKUP, serviceAccountName: "operator" } });
    await harness.startOperator();
    expect(await harness.untilReason("BackedUp", "ServiceAccountNotAllowed")).to.contain("never run as");
    expect(cronJob()).to.deep.equal([true, "demo-nodes"]);
  });

  it("rejects a new cluster in its own namespace, but keeps managing an existing one", async () => {
    harness.namespace = "shop";
    harness.create();
    await harness.startOperator();
    await harness.untilReason("Reconciled", "OperatorNamespace");
    expect(count("Secret") + count("StatefulSet")).to.equal(0);
    await harness.stopOperator();
    harness.watchNamespaces = ["shop"];
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    harness.watchNamespaces = [];
    await harness.startOperator();
    await harness.untilReason("Secured", "OperatorNamespace");
    expect(harness.condition("Ready")).to.include({ status: "True" });
  });

  it("does not follow a Secret's name into another namespace", async () => {
    const s3 = { bucket: "backups", region: "eu", secretName: "../../vault/secrets/root" };
    harness.writeSecret("vault", "root", { token: "secret" });
    harness.create({ backup: { ...BACKUP, destination: { s3 } } });
    await harness.startOperator();
    await harness.untilReason("BackedUp", "SecretMissing");
    expect(harness.api.requests.filter((request) => request.includes("/namespaces/vault/"))).to.deep.equal(
      [],
    );
  });

  it("manages the watched namespaces in which it has permissions, even if it lacks them in another", async () => {
    harness.watchNamespaces = ["deleted", "shop", "till"];
    harness.api.allowedNamespaces = ["shop", "till"];
    harness.create({
      access: {
        anonymous: "None",
        plaintext: false,
        app: false,
        grants: [{ namespaces: ["*"], buckets: [{ name: "*", permissions: ["Read", "Write"] }] }],
      },
    });
    const spec = {
      cluster: { name: "demo", namespace: "shop" },
      admin: "None",
      buckets: [{ name: "*", permissions: ["Read"] }],
    };
    for (const namespace of ["till", "office"])
      harness.api.objects.create({
        apiVersion: API_VERSION,
        kind: "DynamoUser",
        metadata: { name: "u", namespace },
        spec,
      });
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.pods.access.rules.users).to.have.all.keys("u.till");
  });

  it("reports a missing or outdated CRD, changes nothing, and resumes once it is installed", async () => {
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    const { schemas } = harness.api;
    const installed = new Map(schemas);
    schemas.delete("DynamoUser");
    schemas.set(
      "DynamoCluster",
      JSON.parse(JSON.stringify(schemas.get("DynamoCluster")).replace('"access":', '"x":')) as object,
    );
    const { access } = harness.api.objects.get("DynamoCluster", "shop", "demo").spec!;
    harness.change({ access: null, size: 4 });
    await harness.startOperator();
    expect(await harness.untilReason("Reconciled", "CRDOutdated"))
      .to.contain("older than the operator and lacks spec.access;")
      .and.to.contain("DynamoUser is not installed");
    const stillTrue = harness.status!.conditions!.filter(({ status }) => status === "True");
    expect(stillTrue.map(({ type }) => type)).to.deep.equal(["Stalled", "Bootstrapped"]);
    await harness.advance(60_000);
    expect(count("Pod")).to.equal(3);
    harness.change({ access, size: 3 });
    for (const [kind, schema] of installed) schemas.set(kind, schema);
    await harness.untilReady();
  });
});
