import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const BACKUP = { schedule: "0 3 * * *", retentionCount: 14, destination: { volumeClaim: "nas" } };

describe("operator: backups", () => {
  let harness: OperatorHarness;

  beforeEach(() => {
    harness = new OperatorHarness();
    harness.createClaim("nas");
  });
  afterEach(() => harness.stop());

  /** Kubernetes records a Job that was created by hand nowhere else, so this leaves the CronJob alone. */
  function createJob(name: string, status: object = {}): void {
    const labels = { "dynamokv.io/cluster": "demo" };
    harness.api.objects.create({
      apiVersion: "batch/v1",
      kind: "Job",
      metadata: { name, namespace: "shop", labels },
      status,
    });
  }

  /** In the future, so that no backup is overdue. */
  const timeOf = (day: number): string => `2126-01-0${day}T03:00:00Z`;

  function finishJob(
    day: number,
    { exitCode, message }: { exitCode: number; message: string },
    name = `demo-backup-${day}`,
  ): void {
    const finishedAt = timeOf(day);
    const metadata = {
      name,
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
    createJob(metadata.name, { conditions: [{ type: "Complete", status: "True" }] });
  }

  it("repeats an incomplete backup once", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    const incomplete = (id: string) => ({
      exitCode: 7,
      message: JSON.stringify({ id, complete: false, warnings: [], available: [id] }),
    });
    const retries = () =>
      harness.api.objects
        .list("Job")
        .filter(({ metadata }) => metadata.ownerReferences?.[0]?.kind === "CronJob");
    finishJob(1, incomplete("one"));
    await harness.until("it is repeated", () => retries().length === 1);
    finishJob(2, incomplete("two"), `${retries()[0]!.metadata.name}-pod`);
    await harness.until("the second one is reported", () => harness.status?.backup?.available?.[0] === "two");
    await harness.advance(60_000);
    expect(retries()).to.have.length(1);
  });

  it("creates a CronJob and reports the result of each backup in the status", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.condition("BackedUp")).to.include({ status: "Unknown", reason: "NoBackupYet" });

    const summary = { id: "one", signedBy: "KEY", complete: true, warnings: [], keys: 20, bytes: 800 };
    finishJob(1, { exitCode: 0, message: `${JSON.stringify(summary)}\n` });
    await harness.until("the backup is reported", () => harness.condition("BackedUp")?.status === "True");
    const expected = {
      completionTime: timeOf(1),
      id: "one",
      signedBy: "KEY",
      complete: true,
      keys: 20,
      bytes: 800,
    };
    expect(harness.status?.backup).to.deep.equal(expected);

    finishJob(2, { exitCode: 8, message: JSON.stringify({ ...summary, pruneError: "AccessDenied" }) });
    await harness.until(
      "the prune error is reported",
      () => harness.condition("BackedUp")?.message.includes("AccessDenied") === true,
    );
    expect(harness.condition("BackedUp")?.status).to.equal("True");

    finishJob(3, { exitCode: 1, message: "dynamokv: cannot write s3://b/x: no such bucket" });
    await harness.until(
      "the failure is reported",
      () => harness.condition("BackedUp")?.reason === "BackupFailed",
    );
    expect(harness.condition("BackedUp")?.message).to.include("no such bucket");
    expect([harness.status?.backup, harness.status?.phase]).to.deep.equal([
      { ...expected, completionTime: timeOf(2) },
      "Ready",
    ]);

    finishJob(4, {
      exitCode: 7,
      message: JSON.stringify({
        ...summary,
        complete: false,
        warnings: ["why"],
        gap: { unreadable: 1, partitions: 0 },
      }),
    });
    await harness.until(
      "the incomplete backup is reported",
      () => harness.condition("BackedUp")?.reason === "Incomplete",
    );
    expect(harness.condition("BackedUp")).to.include({ status: "False" });
    expect(harness.condition("BackedUp")?.message).to.include("why");

    const failed = { type: "Failed", status: "True", message: "deadline", lastTransitionTime: timeOf(5) };
    createJob("without-pods", { conditions: [failed] });
    expect(await harness.untilReason("BackedUp", "BackupFailed")).to.include("deadline");
    expect(harness.status?.message).to.include("deadline");
    await harness.until("there is an event", () => harness.events.includes("BackupFailing"));

    harness.change({ backup: null });
    await harness.until("the CronJob is deleted", () => harness.api.objects.list("CronJob").length === 0);
    await harness.until("the condition is removed", () => harness.condition("BackedUp") === undefined);
  });

  it("reports a backup that cannot start or does not finish as stalled", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    const minutesAgo = (minutes: number): string =>
      `${new Date(Date.now() - minutes * 60_000).toISOString().slice(0, 19)}Z`;
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", {
      metadata: { creationTimestamp: minutesAgo(48 * 60) },
    });
    const pod = (name: string, { since, status }: { since: string; status: object }): void => {
      harness.api.objects.create({
        apiVersion: "v1",
        kind: "Pod",
        metadata: { name, namespace: "shop", creationTimestamp: since },
        spec: { containers: [{ name: "backup" }] },
        status,
      });
      createJob(name);
    };
    const waiting = { reason: "CreateContainerConfigError", message: 'secret "s3-keys" not found' };
    pod("demo-backup-1", {
      since: minutesAgo(1),
      status: { phase: "Pending", containerStatuses: [{ name: "backup", state: { waiting } }] },
    });
    await harness.until("the backup is running", () => harness.condition("BackedUp")?.reason === "Running");
    harness.api.objects.mergePatch("Pod", "shop", "demo-backup-1", {
      metadata: { creationTimestamp: minutesAgo(3) },
    });
    await harness.until("the backup is stalled", () => harness.condition("BackedUp")?.reason === "Stalled");
    expect(harness.condition("BackedUp")?.message).to.include('secret "s3-keys" not found');

    harness.api.objects.delete("Pod", "shop", "demo-backup-1");
    pod("demo-backup-2", { since: minutesAgo(23 * 60), status: { phase: "Running" } });
    await harness.until(
      "the next backup is running",
      () => harness.condition("BackedUp")?.reason === "Running",
    );
    harness.api.objects.mergePatch("Pod", "shop", "demo-backup-2", {
      metadata: { creationTimestamp: minutesAgo(25 * 60) },
    });
    await harness.until(
      "the backup has run too long",
      () => harness.condition("BackedUp")?.reason === "Stalled",
    );
    expect(harness.status?.phase).to.equal("Ready");
  });

  it("reports the error when the API server rejects the backup pod", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    harness.api.objects.create({
      apiVersion: "events.k8s.io/v1",
      kind: "Event",
      metadata: { name: "failed-create", namespace: "shop" },
      reason: "FailedCreate",
      note: "must specify limits.cpu",
    });
    createJob("rejected");
    await harness.until("the backup is stalled", () => harness.condition("BackedUp")?.reason === "Stalled");
    expect(harness.condition("BackedUp")?.message).to.include("must specify limits.cpu");
  });

  it("reports a missing claim or CA before a backup is due, until it appears", async () => {
    harness.create({ backup: { ...BACKUP, destination: { volumeClaim: "later" } } });
    await harness.startOperator();
    expect(await harness.untilReason("BackedUp", "ClaimMissing")).to.include("PVC later");
    await harness.until("there is an event", () => harness.events.includes("BackupFailing"));
    harness.createClaim("later");
    await harness.untilReason("BackedUp", "NoBackupYet");
    harness.writeSecret("shop", "s3-ca", { "ca.pem": "x" });
    const s3 = { bucket: "backups", region: "eu", caSecretName: "s3-ca" };
    harness.change({ backup: { destination: { volumeClaim: null, s3 } } });
    expect(await harness.untilReason("BackedUp", "SecretInvalid")).to.include("no key ca.crt");
  });

  it("keeps backing up with the nodes' image after an operator upgrade, and tolerates their older status", async () => {
    const hasImage = (image: string): boolean =>
      JSON.stringify(harness.api.objects.list("CronJob")).includes(image);
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    await harness.stopOperator();
    harness.image = "example/dynamokv:2";
    harness.pods.storageHealth = {};
    await harness.startOperator();
    await harness.untilReason("RequiresUpdate", "OperatorChanged");
    expect([harness.status!.phase, hasImage("example/dynamokv:1")]).to.deep.equal(["Ready", true]);
    harness.change({ update: { policy: "Automatic" } });
    await harness.until("the CronJob follows the nodes", () => hasImage("example/dynamokv:2"));
  });

  it("says what to set if the S3 endpoint's certificate is not trusted", async () => {
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    const cause = "cannot write s3://b/x: unable to verify the first certificate";
    const message = `${cause}; if the root CA is installed locally, try running Node.js with --use-system-ca`;
    finishJob(1, { exitCode: 1, message: JSON.stringify({ error: { code: "failed", message } }) });
    expect(await harness.untilReason("BackedUp", "BackupFailed")).to.include(
      `${timeOf(1)}: ${cause}. If the endpoint has a private CA, set s3.caSecretName`,
    );
  });

  it("still reconciles the cluster when server-side apply cannot parse the CronJob", async () => {
    harness.api.beforeWrite = (request) => {
      if (request.includes("cronjobs"))
        throw new StatusError(500, "InternalError", "failed to create typed patch object: duplicate entries");
    };
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
    expect(await harness.untilReason("BackedUp", "CronJobRejected")).to.include("duplicate entries");
  });

  it("still reconciles the cluster when the API server rejects the schedule", async () => {
    harness.api.beforeWrite = (request) => {
      if (request.includes("cronjobs"))
        throw new StatusError(422, "Invalid", "end of range (24) above maximum (23)");
    };
    harness.create({ backup: { ...BACKUP, schedule: "0 24 * * *" } });
    await harness.startOperator();
    await harness.untilReady();
    expect(harness.condition("BackedUp")).to.include({ status: "False", reason: "CronJobRejected" });
    expect(harness.condition("BackedUp")?.message).to.include("above maximum");

    harness.api.beforeWrite = () => undefined;
    harness.change({ backup: BACKUP });
    await harness.until(
      "the CronJob is created",
      () => harness.condition("BackedUp")?.reason === "NoBackupYet",
    );
  });
});
