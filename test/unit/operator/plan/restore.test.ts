import { expect } from "chai";
import type { EndedPod } from "../../../../operator/observe/state.ts";
import { type ObservedRestore, planRestore } from "../../../../operator/plan/restore.ts";
import { clusterOf } from "../observed-cluster.ts";
import { restoreOf } from "../restore-sample.ts";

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
    restore: restoreOf(),
    cluster: { ...clusterOf(), status: { conditions: [condition] } },
    hasPlace: true,
    job: undefined,
    endedPods: [],
    openPod: undefined,
    now: NOW,
    ...observed,
  });
}

function jobWith(type?: "Complete" | "Failed", uid = "u") {
  const conditions = type === undefined ? [] : [{ type, status: "True", message: "DeadlineExceeded" }];
  const owner = { apiVersion: "", kind: "DynamoRestore", name: "back", uid };
  return { metadata: { ownerReferences: [owner] }, status: { conditions } };
}

function ended(exitCode: number, message: string): EndedPod {
  return { pod: "back-1", ended: "2026-01-01T12:00:00Z", exitCode, message };
}

describe("operator: the plan of a restore", () => {
  const running = restoreOf({}, { phase: "Running", started: STARTED });

  it("waits while an annotation pauses the cluster", () => {
    const metadata = { ...clusterOf().metadata, annotations: { "dynamokv.io/paused": "true" } };
    expect(plan({ cluster: { ...clusterOf(), metadata } }).status.message).to.equal("the cluster is paused");
  });

  it("makes one Job, and none after the end", () => {
    expect(plan({}).makesJob).to.equal(true);
    expect(plan({ job: jobWith() }).makesJob).to.equal(false);
    for (const phase of ["Succeeded", "Failed"] as const) {
      const status = { phase, message: "as it was" };
      expect(plan({ restore: restoreOf({}, status) })).to.deep.equal({ makesJob: false, status });
    }
  });

  it("does not begin again if somebody deletes the Job", () => {
    const { makesJob, status } = plan({ restore: running });
    expect([makesJob, status.phase, status.started]).to.deep.equal([false, "Failed", STARTED]);
    expect(status.message).to.include("was deleted");
  });

  it("waits for what is missing, and names it", () => {
    const unformed = clusterOf();
    const cases: [Partial<ObservedRestore>, string][] = [
      [{ cluster: undefined }, "no DynamoCluster demo"],
      [{ hasPlace: false }, "where the backups are"],
      [{ cluster: clusterOf({ paused: true }) }, "paused"],
      [{ cluster: unformed }, "until the cluster is available"],
      [{ job: jobWith("Complete", "of-another") }, "is not of this restore"],
    ];
    for (const [observed, words] of cases) {
      const { makesJob, status } = plan(observed);
      expect([makesJob, status.phase], words).to.deep.equal([false, "Pending"]);
      expect(status.message).to.include(words);
    }
  });

  it("tells why a pod does not start, and why the last one failed", () => {
    const openPod = { pod: "back-2", since: STARTED, trouble: "its container waits: ErrImagePull" };
    expect(plan({ job: jobWith(), openPod }).status).to.include({
      phase: "Running",
      message: "back-2: its container waits: ErrImagePull",
    });
    const again = plan({ job: jobWith(), endedPods: [ended(1, "no such bucket")] }).status;
    expect([again.phase, again.message]).to.satisfy(
      ([phase, message]: [string, string]) => phase === "Running" && message.includes("no such bucket"),
    );
  });

  it("tells how it ended: by the pod's words, or the Job's if there is no pod", () => {
    const counts = {
      backup: "one",
      stored: 3,
      same: 1,
      changed: 1,
      deleted: 0,
      expired: 0,
      refused: 2,
      damaged: 5,
    };
    const done = plan({
      job: jobWith("Complete"),
      endedPods: [ended(0, JSON.stringify(counts))],
      restore: running,
    });
    expect(done.status).to.include({ phase: "Succeeded", keys: 3, unchanged: 2, started: STARTED });
    expect(done.status.conditions![0]).to.include({ type: "Succeeded", status: "True" });
    const partly = plan({ job: jobWith("Failed"), endedPods: [ended(1, JSON.stringify(counts))] }).status;
    expect(partly.message).to.match(/^2 keys were refused, and 5 are in damaged files/);
    expect(partly).to.include({ phase: "Failed", keys: 3 });
    expect(plan({ job: jobWith("Failed") }).status.message).to.equal("DeadlineExceeded");
  });
});
