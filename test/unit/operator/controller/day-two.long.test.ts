import { expect } from "chai";
import { StatusError } from "../double/object-store.ts";
import { OperatorHarness } from "../double/operator-harness.ts";

const BACKUP = {
  schedule: "0 3 * * *",
  retentionCount: 14,
  destination: { s3: { bucket: "backups", region: "eu" } },
};

describe("operator: a running cluster", () => {
  let harness: OperatorHarness;

  beforeEach(async () => {
    harness = new OperatorHarness();
    harness.create({ backup: BACKUP });
    await harness.startOperator();
    await harness.untilReady();
  });
  afterEach(() => harness.stop());

  const list = (kind: string) => harness.api.objects.list(kind);
  const count = (reason: string): number => harness.events.filter((each) => each === reason).length;

  it("hibernates and resumes with the same volumes and Secrets, and without a warning", async () => {
    const kept = () =>
      ["PersistentVolumeClaim", "Secret", "Service"].flatMap(list).map(({ metadata }) => metadata.uid);
    const isSuspended = (): boolean => list("CronJob")[0]!.spec!["suspend"] === true;
    const before = kept();
    harness.change({ hibernated: true });
    await harness.until("it is hibernated", () => harness.status?.phase === "Hibernated" && isSuspended());
    await harness.stopOperator();
    await harness.startOperator();
    await harness.advance(600_000);
    expect(list("Pod")).to.deep.equal([]);
    expect(harness.condition("BackedUp")).to.include({ status: "Unknown", reason: "Hibernated" });
    expect(harness.condition("Ready")).to.include({ status: "False", reason: "Hibernated" });
    harness.change({ hibernated: false });
    await harness.untilReady();
    await harness.until("backups are resumed", () => !isSuspended());
    expect(kept()).to.deep.equal(before);
    expect(harness.pods.bootstraps).to.have.length(1);
    expect(list("Event").filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("adds inherited metadata to every object, and removes it again", async () => {
    const kinds = [
      "StatefulSet",
      "PersistentVolumeClaim",
      "Secret",
      "Service",
      "ConfigMap",
      "ServiceAccount",
      "NetworkPolicy",
      "PodDisruptionBudget",
      "CronJob",
      "Pod",
    ];
    const allHave = (team: string | undefined, note: string | undefined) => () =>
      kinds
        .flatMap(list)
        .every(
          ({ metadata }) => metadata.labels?.["team"] === team && metadata.annotations?.["note"] === note,
        );
    harness.change({ inheritedMetadata: { labels: { team: "shop" }, annotations: { note: "x" } } });
    await harness.until("all objects have it", allHave("shop", "x"));
    harness.change({ inheritedMetadata: null });
    await harness.until("no object has it", allHave(undefined, undefined));
    await harness.untilReady();
  });

  it("records the events of each of two identical rollouts", async () => {
    for (const [index, logLevel] of ["debug", "info"].entries()) {
      harness.change({ settings: { logLevel } });
      await harness.until("the rollout is complete", () => count("RolloutCompleted") > index);
      await harness.untilReady();
    }
    expect([count("RolloutStarted"), count("NodeRestarted")]).to.deep.equal([2, 6]);
  });

  it("reports an unexpected exception, and recovers", async () => {
    harness.change({ replication: null });
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("TypeError");
    const stillTrue = harness.status!.conditions!.filter(({ status }) => status === "True");
    expect(stillTrue.map(({ type }) => type)).to.deep.equal(["Bootstrapped"]);
    harness.change({ replication: { factor: 3, readQuorum: 2, writeQuorum: 2 } });
    await harness.untilReady();
  });

  it("reports a read that keeps failing", async () => {
    harness.api.beforeRead = (isWatch) => {
      if (!isWatch) throw new StatusError(500, "InternalError", "etcd is down");
    };
    const metadata = { name: "now", namespace: "shop", labels: { "dynamokv.io/cluster": "demo" } };
    harness.api.objects.create({ apiVersion: "batch/v1", kind: "Job", metadata });
    expect(await harness.untilReason("Reconciled", "Failed")).to.include("etcd is down");
  });
});
