import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { findEvictionBlocker, planDisruptions } from "../../../../operator/plan/disruption.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  nodeIdOf,
  type NodeOverrides,
  UNRESPONSIVE,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";
import { makeScalingState } from "../resizing-cluster.ts";

const minAvailableOf = (observed: ObservedState): number => planDisruptions(observed).minAvailable;
const statusOf = (observed: ObservedState) =>
  buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
const withSecond = (node: NodeOverrides): ObservedState => makeObservedState(makeCluster(), [{}, node]);

/** demo-0 and demo-1 have no connection to each other. */
function withoutConnection(observed: ObservedState): ObservedState {
  const reports = observed.reports.map((report, index) => {
    if (!report.responded || index > 1) return report;
    const members = report.members.map((each) => ({ ...each, reachable: each.id !== nodeIdOf(1 - index) }));
    return { ...report, members };
  });
  return { ...observed, reports };
}

describe("operator: the disruption budget", () => {
  it("allows one eviction if all nodes are in sync", () => {
    expect(minAvailableOf(makeObservedState())).to.equal(2);
  });

  const quorums = (factor: number, readQuorum: number, writeQuorum: number, size = 3): ObservedState =>
    makeObservedState(makeCluster({ size, replication: { factor, readQuorum, writeQuorum } }));
  const failing = withNodeStatus(makeObservedState(), "demo-1", { storage: { error: "I/O error" } });
  const empty = withSecond({ id: nodeIdOf(9), hasRing: false, ready: false });

  for (const [situation, observed, cause] of [
    ["a node is being refilled", withSecond({ state: "recovering" }), "demo-1 must be serving"],
    ["a node is about to be refilled", empty, "a member is missing. demo-1"],
    ["a pod is about to be recreated", withSecond({ missing: "pod" }), "demo-1 is being replaced"],
    ["a disk is full", withSecond({ state: "read_only" }), "its disk is full"],
    ["a disk is failing", failing, "I/O error"],
    ["a ready node does not respond", withSecond({ missing: "response" }), "demo-1 must respond"],
    [
      "two nodes are not connected",
      withoutConnection(makeObservedState()),
      "demo-0 is not connected to demo-1",
    ],
    ["a node has not caught up", withSecond({ uptimeSeconds: 2 }), "anti-entropy"],
    ["a node holds hints", withSecond({ hintsPending: 4 }), "4 hints"],
    ["no node responds", makeObservedState(makeCluster(), Array(3).fill(UNRESPONSIVE)), "no node"],
    ["reads need every replica", quorums(3, 3, 1), "R = 3"],
    ["writes need every node", quorums(3, 1, 3), "W = 3"],
    ["conditional writes need every replica", quorums(3, 1, 3, 4), "W = 3"],
  ] as const)
    it(`allows none if ${situation}`, () => {
      expect(minAvailableOf(observed)).to.equal(observed.cluster.spec.size);
      expect(findEvictionBlocker(observed)?.message).to.include(cause);
    });

  it("allows none until lowered quorums have reached every pod", () => {
    const rolling = makeObservedState(makeCluster(), [
      {},
      {},
      { upToDate: false, quorums: { readQuorum: 3 } },
    ]);
    expect(minAvailableOf(rolling)).to.equal(3);
    expect(nextStep(rolling).kind).to.equal("restart_pod");
  });

  it("allows one while a busy node holds only hints that are newer than its last handoff", () => {
    const busy = makeObservedState(makeCluster(), [{ hintsPending: 4, handoffAgeMs: 9_000 }]);
    expect(minAvailableOf(busy)).to.equal(2);
  });

  it("allows one with two replicas and quorums of one, and says what that costs", () => {
    const drainable = statusOf(quorums(2, 1, 1)).conditions!.find(({ type }) => type === "Drainable")!;
    expect(drainable.status).to.equal("True");
    expect(drainable.message).to.include("conditional requests");
  });

  it("allows at most one while the pods of nodes that have left are still ready", () => {
    const observed = makeScalingState({ size: 3, pods: 5, members: [0, 1, 2], left: { 3: 7, 4: 0 } });
    const conditions = [{ type: "Ready", status: "True" }];
    const pods = observed.pods.map((pod) => ({ ...pod, status: { ...pod.status, conditions } }));
    expect(minAvailableOf({ ...observed, pods })).to.be.at.least(4);
  });

  it("protects a pod that is not ready only if its node is needed for a quorum", () => {
    const policy = (...nodes: NodeOverrides[]) =>
      planDisruptions(makeObservedState(makeCluster(), nodes)).unhealthyPodEvictionPolicy;
    expect(policy({ ready: false })).to.equal("AlwaysAllow");
    expect(policy(UNRESPONSIVE, UNRESPONSIVE)).to.equal("AlwaysAllow");
    expect(policy({ ready: false }, { state: "recovering" })).to.equal("IfHealthyBudget");
    expect(policy({ ready: false }, { ready: false })).to.equal("IfHealthyBudget");
    expect(policy({ ready: false, state: "recovering" })).to.equal("AlwaysAllow");
    for (const state of ["read_only", "recovering"] as const)
      expect(policy({ ready: false, state }, UNRESPONSIVE)).to.equal("IfHealthyBudget");
    const unready = makeObservedState(makeCluster(), [{ ready: false }]);
    for (const observed of [
      withNodeStatus(unready, "demo-1", { storage: { error: "I/O error" } }),
      { ...unready, cluster: quorums(3, 3, 2).cluster },
    ])
      expect(planDisruptions(observed).unhealthyPodEvictionPolicy).to.equal("IfHealthyBudget");
  });

  it("applies the check for connections to rollouts too", () => {
    const observed = makeObservedState(makeCluster(), [{}, {}, { upToDate: false }]);
    expect(nextStep(withoutConnection(observed)).message).to.include("demo-0 is not connected to demo-1");
  });
});
