import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";

function statusOf(observed: ObservedState) {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

/** The condition Stalled if the cluster looks like `before`, and this many minutes later like `after`. */
function stalledAfter(minutes: number, before: ObservedState, after = before) {
  const now = `2026-01-01T00:${String(minutes).padStart(2, "0")}:00Z`;
  const cluster = { ...after.cluster, status: statusOf(before) };
  return statusOf({ ...after, cluster, now }).conditions!.find(({ type }) => type === "Stalled")!;
}

function withFirstPod(status: object, cluster = makeCluster()): ObservedState {
  const observed = makeObservedState(cluster, [UNRESPONSIVE]);
  return { ...observed, pods: observed.pods.with(0, { ...observed.pods[0], status }) };
}

describe("operator: the progress deadline", () => {
  const cannotPull = {
    containerStatuses: [{ name: "node", state: { waiting: { reason: "ImagePullBackOff" } } }],
  };

  it("makes a cluster Stalled after ten minutes with a pod that cannot start", () => {
    expect(stalledAfter(9, withFirstPod(cannotPull)).status).to.equal("False");
    const stalled = stalledAfter(10, withFirstPod(cannotPull));
    expect(stalled).to.include({ status: "True", reason: "ProgressDeadlineExceeded" });
    expect(stalled.message).to.include("demo-0").and.include("ImagePullBackOff");
  });

  it("gives the command for a pod that cannot run where its volume is, if other replicas can refill it", () => {
    const unschedulable = { conditions: [{ type: "PodScheduled", status: "False", message: "no match" }] };
    const command = "kubectl -n shop annotate pvc data-demo-0 dynamokv.io/lost=true";
    expect(stalledAfter(10, withFirstPod(unschedulable)).message).to.include(command);
    const cluster = makeCluster({ replication: { factor: 3, readQuorum: 3, writeQuorum: 1 } });
    expect(stalledAfter(10, withFirstPod(unschedulable, cluster)).message).to.not.include(command);
  });

  it("does not pass while a migration advances, unless a crash loop keeps repeating it", () => {
    const migrating = (percent: number, restartCount = 0): ObservedState => {
      const startupReason = `migrating data.db to schema 7: ${percent}%`;
      const observed = makeObservedState(makeCluster(), [{ ...UNRESPONSIVE, startupReason }]);
      const lastState = { terminated: { exitCode: 1, finishedAt: new Date(observed.now) } };
      if (restartCount > 0)
        Object.assign(observed.pods[0]!.status!.containerStatuses![0]!, { restartCount, lastState });
      return observed;
    };
    expect(stalledAfter(30, migrating(41), migrating(42)).status).to.equal("False");
    expect(stalledAfter(30, migrating(41, 1), migrating(42, 1)).status).to.equal("False");
    expect(stalledAfter(30, migrating(41, 8), migrating(42, 9)).status).to.equal("True");
    expect(stalledAfter(30, migrating(42)).message)
      .to.include("42%")
      .and.include("keeps waiting");
  });

  it("does not pass while a refill advances, or while the cluster is paused or Ready", () => {
    const refilling = (partitionsRemaining: number) =>
      withNodeStatus(makeObservedState(), "demo-0", {
        state: "recovering",
        recovery: { partitionsRemaining, peersAhead: [] },
      });
    expect(stalledAfter(30, refilling(8), refilling(7)).status).to.equal("False");
    expect(stalledAfter(30, refilling(8)).status).to.equal("True");
    expect(stalledAfter(30, withFirstPod(cannotPull, makeCluster({ paused: true }))).status).to.equal(
      "False",
    );
    expect(stalledAfter(30, makeObservedState()).status).to.equal("False");
  });
});
