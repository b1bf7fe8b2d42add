import { expect } from "chai";
import type { DynamoClusterStatus } from "../../../../operator/api/v1beta1/cluster.ts";
import { statusSchema } from "../../../../operator/api/v1beta1/status-schema.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { deriveEvents } from "../../../../operator/status/cluster-events.ts";
import { buildBlockedStatus, buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
  type NodeOverrides,
} from "../../../support/operator/observed-cluster.ts";
import { leavePlan, makeScalingState } from "../resizing-cluster.ts";

function statusOf(nodeOverrides: readonly NodeOverrides[] = [], paused = false): DynamoClusterStatus {
  const observed = makeObservedState(makeCluster({ paused }), nodeOverrides);
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

function eventReasons(before: DynamoClusterStatus | undefined, after: DynamoClusterStatus): string[] {
  return deriveEvents(before, after).map(({ reason }) => reason);
}

describe("operator: events derived from the status", () => {
  const outdated = { upToDate: false };

  it("are empty if nothing changed", () => {
    for (const status of [statusOf(), statusOf([UNRESPONSIVE, UNRESPONSIVE, {}]), statusOf([outdated])])
      expect(eventReasons(status, status)).to.deep.equal([]);
  });

  it("start with ClusterCreated", () => {
    expect(eventReasons(undefined, statusOf())).to.deep.equal(["ClusterCreated"]);
    expect(eventReasons(statusSchema.default, statusOf())).to.deep.equal(["ClusterCreated"]);
  });

  it("report the loss and recovery of quorum", () => {
    expect(eventReasons(statusOf(), statusOf([UNRESPONSIVE, UNRESPONSIVE, {}]))).to.deep.equal([
      "QuorumLost",
    ]);
    expect(eventReasons(statusOf([UNRESPONSIVE, UNRESPONSIVE, {}]), statusOf())).to.deep.equal([
      "QuorumRestored",
    ]);
    expect(eventReasons(statusOf(), statusOf([UNRESPONSIVE, {}, {}]))).to.deep.equal([]);
  });

  it("report a ring conflict once", () => {
    const forked = statusOf([{}, { ringHash: "other" }]);
    expect(eventReasons(statusOf(), forked)).to.deep.equal(["RingConflict"]);
  });

  it("report pausing and resuming", () => {
    expect(eventReasons(statusOf(), statusOf([], true))).to.deep.equal(["Paused"]);
    expect(eventReasons(statusOf([], true), statusOf())).to.deep.equal(["Resumed"]);
    const failure = { reason: "CRDOutdated", message: "" } as const;
    const blocked = buildBlockedStatus(
      { ...makeCluster(), status: statusOf() },
      failure,
      "2026-01-01T00:00:00Z",
    );
    expect(eventReasons(blocked, statusOf())).to.deep.equal([]);
  });

  it("report the start of a rollout, and its completion once the last pod is ready", () => {
    expect(eventReasons(statusOf(), statusOf([outdated, outdated, outdated]))).to.deep.equal([
      "RolloutStarted",
    ]);
    let status = statusOf([{}, outdated]);
    const events = ([{ missing: "pod" }, UNRESPONSIVE, { ready: false }, {}, UNRESPONSIVE, {}] as const).map(
      (lastPod) => {
        const before = status;
        const observed = makeObservedState({ ...makeCluster(), status }, [{}, lastPod]);
        status = buildClusterStatus(
          summarizeCluster({ observed, step: nextStep(observed), failure: undefined }),
        );
        return eventReasons(before, status).join();
      },
    );
    expect(events).to.deep.equal(["", "", "", "RolloutCompleted", "", ""]);
  });

  it("report when scaling completes or is blocked", () => {
    const statusFor = (observed: Parameters<typeof nextStep>[0]): DynamoClusterStatus =>
      buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
    const moving = statusFor(makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3] }));
    expect(
      eventReasons(moving, statusFor(makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3] }))),
    ).to.deep.equal(["ScalingCompleted"]);
    const full = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2, 3], freeBytes: 1_000 });
    const preview = { kind: "planned", plan: leavePlan({ 2: 5_000_000 }) } as const;
    const blocked = statusFor({ ...full, preview });
    expect(eventReasons(statusFor(full), blocked)).to.deep.equal(["ScalingBlocked"]);
    expect(eventReasons(blocked, blocked)).to.deep.equal([]);
  });
});
