import type { V1CronJob } from "@kubernetes/client-node";
import { expect } from "chai";
import { StatusError } from "../../../support/operator/double/object-store.ts";
import { OperatorHarness } from "../../../support/operator/double/operator-harness.ts";

const BACKUP = {
  schedule: "0 3 * * *",
  retentionCount: 14,
  destination: { volumeClaim: "nas" },
  encryptionRecipients: ["age1key"],
  archive: { retentionDays: 3 },
};

const minutesAgo = (minutes: number): string => new Date(Date.now() - minutes * 60_000).toISOString();

describe("operator: the archive", () => {
  let harness: OperatorHarness;
  let rounds = 0;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.createClaim("nas");
    harness.create({ backup: BACKUP });
    const metadata = { creationTimestamp: minutesAgo(60) };
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", { metadata });
    await harness.startOperator();
    await harness.untilReady();
    await harness.until("the CronJob is resumed", () => cronJob().suspend === undefined);
    await harness.advance(20_000);
  });
  afterEach(() => harness.stop());

  const cronJob = () =>
    (harness.api.objects.get("CronJob", "shop", "demo-archive") as unknown as V1CronJob).spec;
  const command = () => cronJob().jobTemplate.spec!.template.spec!.containers[0]!.args!.join(" ");

  function createRound(
    job: string,
    { status, since = minutesAgo(0) }: { status: object; since?: string },
    jobStatus = {},
  ): void {
    const { labels } = cronJob().jobTemplate.metadata!;
    const metadata = { name: job, namespace: "shop", labels };
    harness.api.objects.create({
      apiVersion: "v1",
      kind: "Pod",
      metadata: { ...metadata, name: `${job}-x7k2p`, creationTimestamp: since },
      spec: { containers: [{ name: "archive" }] },
      status,
    });
    harness.api.objects.create({ apiVersion: "batch/v1", kind: "Job", metadata, status: jobStatus });
  }

  function finishRound(output: object): void {
    const finishedAt = new Date(Date.UTC(2126, 0, 1, 0, ++rounds)).toISOString();
    const state = { terminated: { exitCode: 0, message: JSON.stringify(output), finishedAt } };
    const status = { phase: "Succeeded", containerStatuses: [{ name: "archive", state }] };
    createRound(`demo-archive-${rounds}`, { status }, { conditions: [{ type: "Complete", status: "True" }] });
  }

  const summaryOf = (...buckets: object[]) => ({
    signedBy: "KEY",
    bucketCount: buckets.length,
    buckets: buckets.map((bucket) => ({ bucket: "orders", unreadable: 0, problem: null, ...bucket })),
  });

  async function untilMessage(text: string) {
    await harness.until(text, () => harness.condition("Archived")?.message.includes(text) === true);
    return harness.condition("Archived")!;
  }

  it("runs each minute with the backups' destination and keys, until it is turned off", async () => {
    expect(cronJob()).to.include({ schedule: "* * * * *", concurrencyPolicy: "Forbid" });
    expect(command()).to.equal(
      "backup archive --once --max-time 45s --to /backups --keep 3d --output json --encrypt-to=age1key",
    );
    expect(harness.condition("Archived")).to.include({ status: "Unknown", reason: "NoPointYet" });

    harness.change({ backup: { archive: null } });
    await harness.until("only backups remain", () => harness.api.objects.list("CronJob").length === 1);
    await harness.until("the condition is removed", () => harness.condition("Archived") === undefined);
    expect(harness.status).not.to.have.property("archive");
  });

  it("goes on during a restore but deletes nothing, and stops for hibernation", async () => {
    const metadata = { name: "again", namespace: "shop" };
    const spec = { cluster: { name: "demo" }, mode: "Missing" };
    harness.api.objects.create({ apiVersion: "dynamokv.io/v1beta1", kind: "DynamoRestore", metadata, spec });
    await harness.until("nothing is deleted", () => !command().includes("--keep"));
    expect(cronJob().suspend).to.equal(undefined);
    harness.api.objects.delete("DynamoRestore", "shop", "again");
    await harness.until("retention applies again", () => command().includes("--keep"));

    harness.change({ hibernated: true });
    await harness.untilReason("Archived", "Hibernated");
    await harness.until("the CronJob is suspended", () => cronJob().suspend === true);
  });

  it("reports the point of the bucket that is furthest behind, and keeps it while rounds fail", async () => {
    const newestPoint = minutesAgo(2);
    finishRound(summaryOf({ newestPoint }, { newestPoint: minutesAgo(1) }));
    await harness.untilReason("Archived", "Current");
    expect(harness.status?.archive).to.include({ newestPoint, buckets: 2, signedBy: "KEY", complete: true });
    expect(harness.condition("BackedUp")?.reason).to.equal("NoBackupYet");

    const unknown = { newestPoint: null, problem: "AccessDenied" };
    for (const [output, cause] of [
      [{ error: { message: "cannot reach the cluster" } }, "cannot reach the cluster"],
      [summaryOf(unknown, unknown), "orders: AccessDenied"],
    ] as const) {
      finishRound(output);
      expect(await untilMessage(cause)).to.include({ status: "True" });
      expect(harness.status?.archive).to.include({ newestPoint, buckets: 2 });
    }

    finishRound(
      summaryOf({ bucket: "new", newestPoint: null, problem: "slow" }, { newestPoint }, { newestPoint }),
    );
    expect(await untilMessage("new: slow")).to.include({ status: "False", reason: "Behind" });
    expect(harness.status?.archive).not.to.have.property("newestPoint");
  });

  it("says why no point has arrived for five minutes", async () => {
    const newestPoint = minutesAgo(6);
    finishRound(summaryOf({ newestPoint, problem: "a node is down" }));
    expect(await harness.untilReason("Archived", "Behind"))
      .to.include(newestPoint)
      .and.include("orders: a node is down");
    expect(harness.status)
      .to.include({ phase: "Ready" })
      .and.to.have.property("message")
      .that.includes("Archived: ");
    await harness.until("there is an event", () => harness.events.includes("ArchiveFailing"));

    const waiting = { reason: "CreateContainerConfigError", message: 'secret "s3-keys" not found' };
    const status = { phase: "Pending", containerStatuses: [{ name: "archive", state: { waiting } }] };
    createRound("demo-archive-stuck", { status, since: minutesAgo(3) });
    expect((await untilMessage("s3-keys")).message).to.include(
      "`kubectl -n shop delete job demo-archive-stuck`",
    );
  });

  it("is not Archived if the first point takes over five minutes", async () => {
    await harness.stopOperator();
    const status = { archive: { enabledTime: minutesAgo(6) } };
    harness.api.objects.mergePatch("DynamoCluster", "shop", "demo", { status });
    await harness.startOperator();
    await harness.untilReason("Archived", "Behind");
    await untilMessage("describe cronjob demo-archive");
    finishRound(summaryOf({ newestPoint: null }));
    expect(await untilMessage("first pass over orders")).to.include({ status: "False" });
  });

  it("is not Archived without a feed, with unreadable keys, or if its CronJob is rejected", async () => {
    finishRound(summaryOf());
    expect(await harness.untilReason("Archived", "NoFeeds")).to.include("changesSeconds");
    finishRound(summaryOf({ newestPoint: minutesAgo(1), unreadable: 4 }));
    expect(await harness.untilReason("Archived", "Incomplete")).to.include("orders: 4 keys");
    finishRound(summaryOf({ newestPoint: null, problem: "AccessDenied" }));
    expect(await untilMessage("AccessDenied")).to.include({ reason: "Incomplete" });

    harness.api.beforeWrite = (request) => {
      if (request.includes("cronjobs/demo-archive")) throw new StatusError(403, "Forbidden", "too frequent");
    };
    harness.change({ backup: { archive: { retentionDays: 0 } } });
    expect(await harness.untilReason("Archived", "CronJobRejected")).to.include("too frequent");
    expect(harness.condition("BackedUp")?.reason).to.equal("NoBackupYet");
  });
});
