import { expect } from "chai";
import { Refused } from "../double/object-store.ts";
import { OperatorRig } from "../double/operator-rig.ts";

const BACKUP = { schedule: "0 3 * * *", keep: 14, to: { volumeClaim: "nas" } };

describe("operator: backups of a cluster", () => {
  let rig: OperatorRig;

  beforeEach(() => {
    rig = new OperatorRig();
  });
  afterEach(() => rig.stop());

  /** A Job has ended. Kubernetes notes it in the CronJob too. */
  function endJob(day: number, { exitCode, message }: { exitCode: number; message: string }): void {
    const finishedAt = `2026-01-0${day}T03:00:00Z`;
    const metadata = {
      name: `demo-backup-${day}`,
      namespace: "shop",
      labels: { "app.kubernetes.io/component": "backup" },
      ownerReferences: [{ kind: "Job", name: `demo-backup-${day}`, uid: `job-${day}`, controller: true }],
    };
    const state = { terminated: { exitCode, message, finishedAt } };
    rig.api.objects.create({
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
    rig.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status });
  }

  it("have a CronJob, and the status tells how they end", async () => {
    rig.create({ backup: BACKUP });
    await rig.startOperator();
    await rig.untilReady();
    expect(rig.condition("BackedUp")).to.include({ status: "Unknown", reason: "NoBackupYet" });

    const summary = { id: "one", complete: true, doubts: [], keys: 20, bytes: 800 };
    endJob(1, { exitCode: 0, message: `${JSON.stringify(summary)}\n` });
    await rig.until("the backup is told", () => rig.condition("BackedUp")?.status === "True");
    const told = { last: "2026-01-01T03:00:00Z", id: "one", complete: true, keys: 20, bytes: 800 };
    expect(rig.status?.backup).to.deep.equal(told);

    endJob(2, { exitCode: 0, message: JSON.stringify({ ...summary, olderStay: "AccessDenied" }) });
    await rig.until(
      "older ones stay",
      () => rig.condition("BackedUp")?.message.includes("AccessDenied") === true,
    );
    expect(rig.condition("BackedUp")?.status).to.equal("True");

    endJob(3, { exitCode: 1, message: "dynamokv: cannot write s3://b/x: no such bucket" });
    await rig.until("the failure is told", () => rig.condition("BackedUp")?.reason === "BackupFailed");
    expect(rig.condition("BackedUp")?.message).to.include("no such bucket");
    expect([rig.status?.backup, rig.status?.phase]).to.deep.equal([
      { ...told, last: "2026-01-02T03:00:00Z" },
      "Ready",
    ]);

    endJob(4, { exitCode: 0, message: JSON.stringify({ ...summary, complete: false, doubts: ["why"] }) });
    await rig.until("the doubt is told", () => rig.condition("BackedUp")?.reason === "Incomplete");

    rig.change({ backup: null });
    await rig.until("no CronJob", () => rig.api.objects.list("CronJob").length === 0);
    await rig.until("no condition", () => rig.condition("BackedUp") === undefined);
  });

  it("that cannot begin or do not end are told", async () => {
    rig.create({ backup: BACKUP });
    await rig.startOperator();
    await rig.untilReady();
    const minutesAgo = (minutes: number): string =>
      `${new Date(Date.now() - minutes * 60_000).toISOString().slice(0, 19)}Z`;
    const pod = (name: string, { since, status }: { since: string; status: object }): void => {
      rig.api.objects.create({
        apiVersion: "v1",
        kind: "Pod",
        metadata: { name, namespace: "shop", creationTimestamp: since },
        spec: { containers: [{ name: "backup" }] },
        status,
      });
      rig.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status: { active: [{ name }] } });
    };
    const waiting = { reason: "CreateContainerConfigError", message: 'secret "s3-keys" not found' };
    pod("demo-backup-1", {
      since: minutesAgo(1),
      status: { phase: "Pending", containerStatuses: [{ name: "backup", state: { waiting } }] },
    });
    await rig.until("it runs", () => rig.condition("BackedUp")?.reason === "Running");
    rig.api.objects.mergePatch("Pod", "shop", "demo-backup-1", {
      metadata: { creationTimestamp: minutesAgo(3) },
    });
    await rig.until("it is stuck", () => rig.condition("BackedUp")?.reason === "Stuck");
    expect(rig.condition("BackedUp")?.message).to.include('secret "s3-keys" not found');

    rig.api.objects.delete("Pod", "shop", "demo-backup-1");
    pod("demo-backup-2", { since: minutesAgo(23 * 60), status: { phase: "Running" } });
    await rig.until("it runs again", () => rig.condition("BackedUp")?.reason === "Running");
    rig.api.objects.mergePatch("Pod", "shop", "demo-backup-2", {
      metadata: { creationTimestamp: minutesAgo(25 * 60) },
    });
    await rig.until("it takes too long", () => rig.condition("BackedUp")?.reason === "Stuck");
    expect(rig.status?.phase).to.equal("Ready");
  });

  it("say why the API server refuses their pod", async () => {
    rig.create({ backup: BACKUP });
    await rig.startOperator();
    await rig.untilReady();
    rig.api.objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "refusal", namespace: "shop" },
      reason: "FailedCreate",
      note: "must specify limits.cpu",
    });
    rig.api.objects.mergePatch("CronJob", "shop", "demo-backup", { status: { active: [{ uid: "job" }] } });
    await rig.until("it is stuck", () => rig.condition("BackedUp")?.reason === "Stuck");
    expect(rig.condition("BackedUp")?.message).to.include("must specify limits.cpu");
  });

  it("hold up nothing else if the API server refuses their schedule", async () => {
    rig.api.beforeWrite = (what) => {
      if (what.includes("cronjobs"))
        throw new Refused(422, "Invalid", "end of range (24) above maximum (23)");
    };
    rig.create({ backup: { ...BACKUP, schedule: "0 24 * * *" } });
    await rig.startOperator();
    await rig.untilReady();
    expect(rig.condition("BackedUp")).to.include({ status: "False", reason: "Refused" });
    expect(rig.condition("BackedUp")?.message).to.include("above maximum");

    rig.api.beforeWrite = () => undefined;
    rig.change({ backup: BACKUP });
    await rig.until("the CronJob is there", () => rig.condition("BackedUp")?.reason === "NoBackupYet");
  });
});
