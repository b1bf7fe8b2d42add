import { expect } from "chai";
import type { DynamoRestoreStatus } from "../../../../operator/api/v1alpha1/restore.ts";
import { Refused } from "../double/object-store.ts";
import { OperatorHarness } from "../double/operator-harness.ts";

const NAS = { volumeClaim: "nas" };
const SUMMARY = {
  backup: "one",
  stored: 20,
  same: 1,
  changed: 2,
  deleted: 0,
  expired: 0,
  refused: 0,
  damaged: 0,
};

describe("operator: restores", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });
  afterEach(() => harness.stop());

  function make(name: string, spec: Record<string, unknown> = {}): void {
    harness.api.objects.create({
      apiVersion: "dynamokv.io/v1alpha1",
      kind: "DynamoRestore",
      metadata: { name, namespace: "shop" },
      spec: { cluster: "demo", mode: "Missing", ...NAS, ...spec },
    });
  }

  function statusOf(name: string): DynamoRestoreStatus | undefined {
    return harness.api.objects.find("DynamoRestore", "shop", name)?.status;
  }

  async function untilPhase(name: string, phase: string): Promise<DynamoRestoreStatus> {
    await harness.until(`${name} is ${phase}`, () => statusOf(name)?.phase === phase);
    return statusOf(name)!;
  }

  /** Simulates the completion of a restore's Job. */
  function endJob(name: string, { exitCode, message }: { exitCode: number; message: string }): void {
    const finishedAt = "2026-01-01T03:00:00Z";
    const state = { terminated: { exitCode, message, finishedAt } };
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata: { name: `${name}-x`, namespace: "shop", labels: {} },
      spec: { containers: [{ name: "restore" }] },
      status: { phase: "Succeeded", containerStatuses: [{ name: "restore", state }] },
    });
    const conditions = [{ type: exitCode === 0 ? "Complete" : "Failed", status: "True" }];
    harness.api.objects.mergePatch("Job", "shop", name, { status: { conditions } });
  }

  function selectorOfClients(): unknown {
    return harness.api.objects.get("Service", "shop", "demo").spec?.["selector"];
  }

  it("fill a new cluster before its clients are admitted, and never again", async () => {
    harness.create({ restoreFrom: NAS, backup: { schedule: "0 3 * * *", keep: 1, to: NAS } });
    await harness.startOperator();
    await harness.until(
      "the Job is there",
      () => harness.api.objects.find("Job", "shop", "demo-restore") !== undefined,
    );
    await harness.until("the phase", () => harness.status?.phase === "Restoring");
    expect(selectorOfClients()).to.include({ "dynamokv.io/restoring": "true" });
    expect(harness.api.objects.get("CronJob", "shop", "demo-backup").spec).to.include({ suspend: true });
    expect(harness.condition("Ready")).to.include({ status: "False", reason: "Restoring" });

    endJob("demo-restore", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.untilReady();
    expect(selectorOfClients()).not.to.have.property("dynamokv.io/restoring");
    expect(harness.api.objects.get("CronJob", "shop", "demo-backup").spec).not.to.have.property("suspend");
    expect(harness.condition("Restored")?.status).to.equal("True");
    expect(statusOf("demo-restore")).to.include({
      phase: "Succeeded",
      backup: "one",
      keys: 20,
      unchanged: 3,
    });
    expect(harness.events).to.include.members(["RestoreStarted", "RestoreCompleted", "ClientsAdmitted"]);

    harness.api.objects.delete("Job", "shop", "demo-restore");
    harness.api.objects.delete("DynamoRestore", "shop", "demo-restore");
    await harness.later(60_000);
    expect(harness.api.objects.list("Job")).to.deep.equal([]);
    expect(harness.status?.phase).to.equal("Ready");
  });

  it("of a new cluster that fail keep clients waiting, until a person decides", async () => {
    harness.create({ restoreFrom: NAS });
    await harness.startOperator();
    await harness.until(
      "the Job is there",
      () => harness.api.objects.find("Job", "shop", "demo-restore") !== undefined,
    );
    endJob("demo-restore", { exitCode: 2, message: "dynamokv: wrong key" });
    await harness.until("the failure is told", () => harness.condition("Restored")?.reason === "RestoreFailed");
    expect(harness.condition("Restored")?.message).to.include("wrong key").and.include("delete dynamorestore");
    expect(selectorOfClients()).to.include({ "dynamokv.io/restoring": "true" });

    harness.change({ restoreFrom: null });
    await harness.untilReady();
    expect(selectorOfClients()).not.to.have.property("dynamokv.io/restoring");
  });

  it("of a new cluster mix no two backups: if keys are there, a corrected spec waits for a person", async () => {
    harness.create({ restoreFrom: { volumeClaim: "wrong" } });
    await harness.startOperator();
    await untilPhase("demo-restore", "Running");
    harness.change({ restoreFrom: NAS });
    const status = () => JSON.stringify(harness.api.objects.find("DynamoCluster", "shop", "demo")?.status);
    await harness.until("it says why it waits", () => status().includes("keys are restored already"));
    expect(harness.api.objects.find("DynamoRestore", "shop", "demo-restore")?.spec).to.include({
      volumeClaim: "wrong",
    });
    expect(selectorOfClients()).to.include({ "dynamokv.io/restoring": "true" });
  });

  it("of a new cluster begin again when the spec is corrected", async () => {
    harness.pods.keysOfMember = 0;
    harness.create({ restoreFrom: { volumeClaim: "typo" } });
    await harness.startOperator();
    const { conditions } = await untilPhase("demo-restore", "Running");
    expect(conditions?.find(({ type }) => type === "Ready")?.status).to.equal("Unknown");
    harness.change({ restoreFrom: NAS });
    const restore = () => harness.api.objects.find("DynamoRestore", "shop", "demo-restore");
    await harness.until("it reads the other place", () => restore()?.spec?.["volumeClaim"] === "nas");
    expect(selectorOfClients()).to.include({ "dynamokv.io/restoring": "true" });
  });

  it("go on where they were when the operator restarts, with one Job", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    make("again");
    await untilPhase("again", "Running");
    await harness.stopOperator();
    endJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.startOperator();
    expect((await untilPhase("again", "Succeeded")).message).to.equal("20 keys were written");
    expect(harness.api.objects.list("Job")).to.have.length(1);
  });

  it("get no late report that was meant for an earlier restore of the same name", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    make("again");
    await untilPhase("again", "Running");
    harness.api.beforeWrite = (what) => {
      if (!what.endsWith("/dynamorestores/again/status")) return;
      harness.api.beforeWrite = () => undefined;
      harness.api.objects.delete("DynamoRestore", "shop", "again");
      make("again", { cluster: "other" });
    };
    endJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    const spec = () => harness.api.objects.find("DynamoRestore", "shop", "again")?.spec;
    await harness.until(
      "the new one has a status",
      () => spec()?.["cluster"] === "other" && statusOf("again") !== undefined,
    );
    expect(statusOf("again")?.phase).to.equal("Pending");
    expect(harness.events).not.to.include("RestoreCompleted");
  });

  it("say why the API server refuses their Job or its pod", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (what) => {
      if (what.includes("/jobs")) throw new Refused(403, "Forbidden", "exceeded quota: jobs");
    };
    make("again");
    expect((await untilPhase("again", "Pending")).message).to.include("exceeded quota: jobs");
    harness.api.beforeWrite = () => undefined;
    await untilPhase("again", "Running");
    harness.api.objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "refusal", namespace: "shop" },
      reason: "FailedCreate",
      note: "must specify limits.cpu",
    });
    await harness.until("it is told", () => statusOf("again")?.message?.includes("limits.cpu") === true);
  });

  it("let no backup begin meanwhile: it would have half of the keys, and could replace the one that is read", async () => {
    harness.create({ backup: { schedule: "0 3 * * *", keep: 1, to: NAS } });
    await harness.startOperator();
    await harness.untilReady();
    const isSuspended = (): boolean =>
      harness.api.objects.get("CronJob", "shop", "demo-backup").spec?.["suspend"] === true;
    expect(isSuspended()).to.equal(false);
    make("again");
    await harness.until("backups wait", isSuspended);
    endJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.until("backups go on", () => !isSuspended());
  });

  it("wait for their cluster, and say so", async () => {
    make("early");
    await harness.startOperator();
    expect((await untilPhase("early", "Pending")).message).to.include("no DynamoCluster demo");
    harness.create({});
    await untilPhase("early", "Running");
  });
});
