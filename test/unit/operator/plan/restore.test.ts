import { expect } from "chai";
import type { FinishedPod } from "../../../../operator/observe/state.ts";
import { type ObservedRestore, planRestore } from "../../../../operator/plan/restore.ts";
import { makeCluster } from "../../../support/operator/observed-cluster.ts";
import { makeRestore } from "../../../support/operator/restore-sample.ts";

const NOW = "2026-01-02T00:00:00Z";
const STARTED = "2026-01-01T00:00:00Z";

function plan(observed: Partial<ObservedRestore>) {
  const condition = {
    type: "Available",
    status: "True",
    reason: "",
    message: "",
    lastTransitionTime: NOW,
  } as const;
  return planRestore({
    restore: makeRestore(),
    cluster: { ...makeCluster(), status: { conditions: [condition] } },
    hasLocation: true,
    job: undefined,
    finishedPods: [],
    activePod: undefined,
    now: NOW,
    ...observed,
  });
}

function jobWith(type?: "Complete" | "Failed", uid = "u") {
  const conditions = type === undefined ? [] : [{ type, status: "True", message: "DeadlineExceeded" }];
  const owner = { apiVersion: "", kind: "DynamoRestore", name: "back", uid };
  return { metadata: { ownerReferences: [owner] }, status: { conditions } };
}

function finishedPod(message: string): FinishedPod {
  return { pod: "back-1", finishedAt: "2026-01-01T12:00:00Z", message };
}

describe("operator: planRestore", () => {
  it("fails without a Job if the cluster was rebuilt under the same name", () => {
    const cluster = { ...makeCluster(), status: { clusterId: "demo-new" } };
    const { shouldCreateJob, status } = plan({ restore: makeRestore({ clusterId: "demo-old" }), cluster });
    expect([shouldCreateJob, status.phase]).to.deep.equal([false, "Failed"]);
    expect(status.message).to.include("demo-old").and.include("demo-new");
  });

  const running = makeRestore({}, { phase: "Running", startTime: STARTED });

  it("waits while the cluster is paused by annotation", () => {
    const metadata = { ...makeCluster().metadata, annotations: { "dynamokv.io/paused": "true" } };
    expect(plan({ cluster: { ...makeCluster(), metadata } }).status.message).to.equal(
      "the cluster is paused",
    );
  });

  it("creates one Job, and none after the restore has finished", () => {
    expect(plan({}).shouldCreateJob).to.equal(true);
    expect(plan({ job: jobWith() }).shouldCreateJob).to.equal(false);
    for (const phase of ["Succeeded", "Failed"] as const) {
      const status = { phase, message: "unchanged" };
      expect(plan({ restore: makeRestore({}, status) })).to.deep.equal({ shouldCreateJob: false, status });
    }
  });

  it("fails instead of restarting if the Job is deleted", () => {
    const { shouldCreateJob, status } = plan({ restore: running });
    expect([shouldCreateJob, status.phase, status.startTime]).to.deep.equal([false, "Failed", STARTED]);
    expect(status.message).to.include("was deleted");
  });

  it("stays Pending and names the missing prerequisite", () => {
    const unbootstrapped = makeCluster();
    const cases: [Partial<ObservedRestore>, string][] = [
      [{ cluster: undefined }, "DynamoCluster demo not found"],
      [{ hasLocation: false }, "no backup location"],
      [{ cluster: makeCluster({ paused: true }) }, "paused"],
      [{ cluster: unbootstrapped }, "waiting for the cluster to become available"],
      [{ job: jobWith("Complete", "of-another") }, "does not belong to this restore"],
    ];
    for (const [observed, expected] of cases) {
      const { shouldCreateJob, status } = plan(observed);
      expect([shouldCreateJob, status.phase], expected).to.deep.equal([false, "Pending"]);
      expect(status.message).to.include(expected);
    }
  });

  it("reports why a pod cannot start and why the previous attempt failed", () => {
    const activePod = { pod: "back-2", since: STARTED, problem: "its container is waiting: ErrImagePull" };
    expect(plan({ job: jobWith(), activePod }).status).to.include({
      phase: "Running",
      message: "back-2: its container is waiting: ErrImagePull",
    });
    const retrying = plan({ job: jobWith(), finishedPods: [finishedPod("no such bucket")] }).status;
    expect([retrying.phase, retrying.message]).to.satisfy(
      ([phase, message]: [string, string]) => phase === "Running" && message.includes("no such bucket"),
    );
  });

  it("reports the result from the pod's termination message, or from the Job if there is no pod", () => {
    const counts = {
      backup: "one",
      stored: 3,
      same: 1,
      changed: 1,
      deleted: 0,
      expired: 0,
      rejected: 2,
      corrupt: 5,
    };
    const done = plan({
      job: jobWith("Complete"),
      finishedPods: [finishedPod(JSON.stringify(counts))],
      restore: running,
    });
    expect(done.status).to.include({ phase: "Succeeded", keys: 3, unchanged: 2, startTime: STARTED });
    expect(done.status.conditions![0]).to.include({ type: "Succeeded", status: "True" });
    const partial = plan({
      job: jobWith("Failed"),
      finishedPods: [finishedPod(JSON.stringify(counts))],
    }).status;
    expect(partial.message).to.match(/^2 keys were rejected and 5 are in corrupt files/);
    expect(partial).to.include({ phase: "Failed", keys: 3 });
    expect(plan({ job: jobWith("Failed") }).status.message).to.equal("DeadlineExceeded");
  });

  it("reports what a restore left out, and names the spec fields that fix a failure", () => {
    const counts = { backup: "one", stored: 3, same: 0, changed: 0, deleted: 0, expired: 0 };
    const summary = JSON.stringify({
      ...counts,
      rejected: 0,
      corrupt: 0,
      complete: false,
      bucketsDiffering: 2,
    });
    const done = plan({ job: jobWith("Failed"), finishedPods: [finishedPod(summary)] });
    expect(done.status.phase).to.equal("Succeeded");
    expect(done.status.message).to.include("is incomplete").and.to.include("2 buckets");
    const stillLost = JSON.stringify({ ...counts, rejected: 0, corrupt: 0, complete: true });
    const { status } = plan({ job: jobWith("Failed"), finishedPods: [finishedPod(stillLost)] });
    expect(status.phase).to.equal("Failed");
    expect(status.message).to.include("still lost");
    const failed = plan({ job: jobWith("Failed"), finishedPods: [finishedPod("pass --signed-by")] });
    expect(failed.status.message).to.equal("pass `signedBy`");
  });
});
