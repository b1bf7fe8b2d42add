import { expect } from "chai";
import { Refused } from "../double/object-store.ts";
import { OperatorHarness } from "../double/operator-harness.ts";

const BACKUP = { schedule: "0 3 * * *", keep: 14, to: { volumeClaim: "nas" } };

describe("operator: backups of a cluster", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
  });
  afterEach(() => harness.stop());

  /** Simulates a finished Job, which Kubernetes also records in the CronJob's status. */
  function endJob(day: number, { exitCode, message }: { exitCode: number; message: string }): void {
    const finishedAt = `2026-01-0${day}T03:00:00Z`;
    const metadata = {
      name: `demo-backup-${day}`,
      namespace: "shop",
      labels: { "app.kubernetes.io/component": "backup" },
      ownerReferences: [{ kind: "Job", name: `demo-backup-${day}`, uid: `job-${day}`, controller: true }],
    };
    const state = { terminated: { exitCode, message, finishedAt } };
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata,
      spec: { containers: [{ name: "backup" }] },
      status: {
        phase: "Succeeded",
        containerStatuses: [
          { name: "a-mesh", state: {} },
          { name: "backup", state },
        ],
      },
    });
    const status = { lastScheduleTime: finishedAt };
    harness.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status });
  }

  it("have a CronJob, and the status tells how they end", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.condition("BackedUp")).to.include({ status: "Unknown", reason: "NoBackupYet" });

    const summary = { id: "one", complete: true, doubts: [], keys: 20, bytes: 800 };
    endJob(1, { exitCode: 0, message: `${JSON.stringify(summary)}\n` });
    await harness.until("the backup is told", () => harness.condition("BackedUp")?.status === "True");
    const told = { last: "2026-01-01T03:00:00Z", id: "one", complete: true, keys: 20, bytes: 800 };
    expect(harness.status?.backup).to.deep.equal(told);

    endJob(2, { exitCode: 0, message: JSON.stringify({ ...summary, olderStay: "AccessDenied" }) });
    await harness.until(
      "older ones stay",
      () => harness.condition("BackedUp")?.message.includes("AccessDenied") === true,
    );
    expect(harness.condition("BackedUp")?.status).to.equal("True");

    endJob(3, { exitCode: 1, message: "dynamokv: cannot write s3://b/x: no such bucket" });
    await harness.until("the failure is told", () => harness.condition("BackedUp")?.reason === "BackupFailed");
    expect(harness.condition("BackedUp")?.message).to.include("no such bucket");
    expect([harness.status?.backup, harness.status?.phase]).to.deep.equal([
      { ...told, last: "2026-01-02T03:00:00Z" },
      "Ready",
    ]);

    endJob(4, { exitCode: 0, message: JSON.stringify({ ...summary, complete: false, doubts: ["why"] }) });
    await harness.until("the doubt is told", () => harness.condition("BackedUp")?.reason === "Incomplete");

    harness.change({ backup: null });
    await harness.until("no CronJob", () => harness.api.objects.list("CronJob").length === 0);
    await harness.until("no condition", () => harness.condition("BackedUp") === undefined);
  });

  it("that cannot begin or do not end are told", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    const minutesAgo = (minutes: number): string =>
      `${new Date(Date.now() - minutes * 60_000).toISOString().slice(0, 19)}Z`;
    const pod = (name: string, { since, status }: { since: string; status: object }): void => {
      harness.api.objects.create({
        apiVersion: "v1",
        kind: "Pod",
        metadata: { name, namespace: "shop", creationTimestamp: since },
        spec: { containers: [{ name: "backup" }] },
        status,
      });
      harness.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status: { active: [{ name }] } });
    };
    const waiting = { reason: "CreateContainerConfigError", message: 'secret "s3-keys" not found' };
    pod("demo-backup-1", {
      since: minutesAgo(1),
      status: { phase: "Pending", containerStatuses: [{ name: "backup", state: { waiting } }] },
    });
    await harness.until("it runs", () => harness.condition("BackedUp")?.reason === "Running");
    harness.api.objects.mergePatch("Pod", "shop", "demo-backup-1", {
      metadata: { creationTimestamp: minutesAgo(3) },
    });
    await harness.until("it is stuck", () => harness.condition("BackedUp")?.reason === "Stuck");
    expect(harness.condition("BackedUp")?.message).to.include('secret "s3-keys" not found');

    harness.api.objects.delete("Pod", "shop", "demo-backup-1");
    pod("demo-backup-2", { since: minutesAgo(23 * 60), status: { phase: "Running" } });
    await harness.until("it runs again", () => harness.condition("BackedUp")?.reason === "Running");
    harness.api.objects.mergePatch("Pod", "shop", "demo-backup-2", {
      metadata: { creationTimestamp: minutesAgo(25 * 60) },
    });
    await harness.until("it takes too long", () => harness.condition("BackedUp")?.reason === "Stuck");
    expect(harness.status?.phase).to.equal("Ready");
  });

  it("say why the API server refuses their pod", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "refusal", namespace: "shop" },
      reason: "FailedCreate",
      note: "must specify limits.cpu",
    });
    harness.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status: { active: [{ uid: "job" }] } });
    await harness.until("it is stuck", () => harness.condition("BackedUp")?.reason === "Stuck");
    expect(harness.condition("BackedUp")?.message).to.include("must specify limits.cpu");
  });

  it("hold up nothing else if the API server refuses their schedule", async () => {
    harness.api.beforeWrite = (what) => {
      if (what.includes("cronjobs"))
        throw new Refused(422, "Invalid", "end of range (24) above maximum (23)");
    };
    harness.create({ backup: { ...BACKUP, schedule: "0 24 * * *" } });
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.condition("BackedUp")).to.include({ status: "False", reason: "Refused" });
    expect(harness.condition("BackedUp")?.message).to.include("above maximum");

    harness.api.beforeWrite = () => undefined;
    harness.change({ backup: BACKUP });
    await harness.until("the CronJob is there", () => harness.condition("BackedUp")?.reason === "NoBackupYet");
  });
});
