import { expect } from "chai";
import { ProgressBar } from "../../../../cli/progress.ts";
import type { DynamoRestoreStatus } from "../../../../operator/api/v1beta1/restore.ts";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const NAS = { volumeClaim: "nas" };
const SUMMARY = {
  backup: "one",
  complete: true,
  stored: 20,
  same: 1,
  changed: 2,
  deleted: 0,
  expired: 0,
  rejected: 0,
  corrupt: 0,
};

describe("operator: restores", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });
  afterEach(() => harness.stop());

  function createRestore(name: string, spec: Record<string, unknown> = {}): void {
    harness.api.objects.create({
      apiVersion: "dynamokv.io/v1beta1",
      kind: "DynamoRestore",
      metadata: { name, namespace: "shop" },
      spec: { cluster: { name: "demo" }, mode: "Missing", ...NAS, ...spec },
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
  function finishJob(name: string, { exitCode, message }: { exitCode: number; message: string }): void {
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

  function clientSelector(): unknown {
    return harness.api.objects.get("Service", "shop", "demo").spec?.["selector"];
  }

  it("runs the image that works on the nodes, while the one in the spec cannot be pulled", async () => {
    harness.pods.waitingReasonFor = (image) => (image === "misspelled" ? "ImagePullBackOff" : undefined);
    harness.create();
    await harness.startOperator();
    await harness.untilReady();
    harness.change({ image: "misspelled" });
    await harness.untilReason("PodsHealthy", "CannotStart");
    createRestore("carts");
    await untilPhase("carts", "Running");
    const job = harness.api.objects.get("Job", "shop", "carts");
    expect(job).to.have.nested.property("spec.template.spec.containers[0].image", harness.image);
  });

  it("restores a new cluster exactly once, before admitting clients", async () => {
    harness.create({
      restoreFrom: NAS,
      backup: { schedule: "0 3 * * *", retentionCount: 1, destination: NAS },
    });
    await harness.startOperator();
    await harness.until(
      "the Job is created",
      () => harness.api.objects.find("Job", "shop", "demo-restore") !== undefined,
    );
    await harness.until("the phase is Restoring", () => harness.status?.phase === "Restoring");
    expect(clientSelector()).to.include({ "dynamokv.io/restoring": "true" });
    expect(harness.api.objects.get("CronJob", "shop", "demo-backup").spec).to.include({ suspend: true });
    expect(harness.condition("Ready")).to.include({ status: "False", reason: "Restoring" });

    finishJob("demo-restore", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.untilReady();
    expect(clientSelector()).not.to.have.property("dynamokv.io/restoring");
    expect(harness.api.objects.get("CronJob", "shop", "demo-backup").spec).not.to.have.property("suspend");
    expect(statusOf("demo-restore")).to.include({
      phase: "Succeeded",
      backup: "one",
      keys: 20,
      unchanged: 3,
    });
    expect(harness.events).to.include.members(["RestoreStarted", "RestoreCompleted", "ClientsAdmitted"]);

    harness.api.objects.delete("Job", "shop", "demo-restore");
    harness.api.objects.delete("DynamoRestore", "shop", "demo-restore");
    await harness.advance(60_000);
    expect(harness.api.objects.list("Job")).to.deep.equal([]);
    expect(harness.status?.phase).to.equal("Ready");
  });

  it("keeps clients blocked after a failed initial restore until an administrator acts", async () => {
    harness.create({ restoreFrom: NAS });
    await harness.startOperator();
    await harness.until(
      "the Job is created",
      () => harness.api.objects.find("Job", "shop", "demo-restore") !== undefined,
    );
    finishJob("demo-restore", { exitCode: 2, message: "dynamokv: wrong key" });
    await harness.until(
      "the failure is reported",
      () => harness.condition("Ready")?.reason === "RestoreFailed",
    );
    expect(harness.condition("Ready")?.message).to.include("wrong key").and.include("delete dynamorestore");
    expect(clientSelector()).to.include({ "dynamokv.io/restoring": "true" });

    harness.change({ restoreFrom: null });
    await harness.untilReady();
    expect(clientSelector()).not.to.have.property("dynamokv.io/restoring");
  });

  it("waits for an administrator instead of mixing two backups if restoreFrom changes after keys were written", async () => {
    harness.create({ restoreFrom: { volumeClaim: "wrong" } });
    await harness.startOperator();
    await untilPhase("demo-restore", "Running");
    harness.change({ restoreFrom: NAS });
    const status = () => JSON.stringify(harness.api.objects.find("DynamoCluster", "shop", "demo")?.status);
    await harness.until("the status explains the wait", () =>
      status().includes("keys have already been restored"),
    );
    expect(harness.api.objects.find("DynamoRestore", "shop", "demo-restore")?.spec).to.include({
      volumeClaim: "wrong",
    });
    expect(clientSelector()).to.include({ "dynamokv.io/restoring": "true" });
  });

  it("restarts the initial restore when restoreFrom is corrected", async () => {
    harness.pods.keysPerMember = 0;
    harness.create({ restoreFrom: { volumeClaim: "typo" } });
    await harness.startOperator();
    const { conditions } = await untilPhase("demo-restore", "Running");
    expect(conditions?.find(({ type }) => type === "Ready")?.status).to.equal("Unknown");
    harness.change({ restoreFrom: NAS });
    const restore = () => harness.api.objects.find("DynamoRestore", "shop", "demo-restore");
    await harness.until(
      "the restore uses the new location",
      () => restore()?.spec?.["volumeClaim"] === "nas",
    );
    expect(clientSelector()).to.include({ "dynamokv.io/restoring": "true" });
  });

  it("resumes after an operator restart without creating a second Job", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    createRestore("again");
    await untilPhase("again", "Running");
    await harness.stopOperator();
    finishJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.startOperator();
    expect((await untilPhase("again", "Succeeded")).message).to.equal("restored 20 keys");
    expect(harness.api.objects.list("Job")).to.have.length(1);
  });

  it("reports the restore point, and the deleted keys that it skipped", async () => {
    harness.create({});
    await harness.startOperator();
    createRestore("noon", { at: "2026-01-01T12:00:00Z", buckets: ["orders"] });
    await untilPhase("noon", "Running");
    const point = "2026-01-01T11:59:03.120Z";
    finishJob("noon", { exitCode: 0, message: JSON.stringify({ ...SUMMARY, point, deleted: 7 }) });
    expect(await untilPhase("noon", "Succeeded")).to.include({
      point,
      message: `restored 20 keys as of ${point}. 7 deleted keys were skipped; a DynamoRestore with mode Undelete brings them back`,
    });
  });

  it("shows the progress from the Job's log, and nothing else of it", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    createRestore("long");
    await untilPhase("long", "Running");
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata: { name: "long-1", namespace: "shop" },
      spec: { containers: [{ name: "restore" }] },
      status: { phase: "Running" },
    });
    await harness.advance(20_000);
    expect(statusOf("long")).to.include({ message: "restoring keys" }).and.not.to.have.property("progress");

    let log = "";
    const bar = new ProgressBar({ err: (text) => (log += text), redraw: () => {}, stderrIsTerminal: false });
    for (const done of [0.1, 0.42])
      bar.show({ label: "restoring", done, note: "9 keys, 1.5 MiB, 2 min left" });
    harness.api.logs.set("long-1", `${log}rejected: carts/alice: 50 % too large (too_large)\n`);
    await harness.until("there is progress", () => statusOf("long")?.progress !== undefined);
    expect(statusOf("long")?.progress).to.equal("restoring: 42 %, 9 keys, 1.5 MiB, 2 min left");

    finishJob("long", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    expect(await untilPhase("long", "Succeeded")).not.to.have.property("progress");
  });

  it("does not apply a late status update to a new restore with the same name", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    createRestore("again");
    await untilPhase("again", "Running");
    harness.api.beforeWrite = (request) => {
      if (!request.endsWith("/dynamorestores/again/status")) return;
      harness.api.beforeWrite = () => undefined;
      harness.api.objects.delete("DynamoRestore", "shop", "again");
      createRestore("again", { cluster: { name: "other" } });
    };
    finishJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    const spec = () => harness.api.objects.find("DynamoRestore", "shop", "again")?.spec;
    await harness.until(
      "the new restore has a status",
      () => JSON.stringify(spec()).includes("other") && statusOf("again") !== undefined,
    );
    expect(statusOf("again")?.phase).to.equal("Pending");
    expect(harness.events).not.to.include("RestoreCompleted");
  });

  it("reports the error when the API server rejects the Job or its pod", async () => {
    harness.create({});
    await harness.startOperator();
    await harness.untilReady();
    harness.api.beforeWrite = (request) => {
      if (request.includes("/jobs")) throw new StatusError(403, "Forbidden", "exceeded quota: jobs");
    };
    createRestore("again");
    expect((await untilPhase("again", "Pending")).message).to.include("exceeded quota: jobs");
    harness.api.beforeWrite = () => undefined;
    await untilPhase("again", "Running");
    harness.api.objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "failed-create", namespace: "shop" },
      reason: "FailedCreate",
      note: "must specify limits.cpu",
    });
    await harness.until(
      "the error is reported",
      () => statusOf("again")?.message?.includes("limits.cpu") === true,
    );
  });

  it("suspends backups during a restore, because they would be partial and could prune its source", async () => {
    harness.create({ backup: { schedule: "0 3 * * *", retentionCount: 1, destination: NAS } });
    await harness.startOperator();
    await harness.untilReady();
    const isSuspended = (): boolean =>
      harness.api.objects.get("CronJob", "shop", "demo-backup").spec?.["suspend"] === true;
    expect(isSuspended()).to.equal(false);
    createRestore("again");
    await harness.until("backups are suspended", isSuspended);
    finishJob("again", { exitCode: 0, message: JSON.stringify(SUMMARY) });
    await harness.until("backups are resumed", () => !isSuspended());
  });

  it("stays Pending until the cluster exists", async () => {
    createRestore("early");
    await harness.startOperator();
    expect((await untilPhase("early", "Pending")).message).to.include("DynamoCluster demo not found");
    harness.create({});
    await untilPhase("early", "Running");
  });
});
