import { expect } from "chai";
import { LOST_ANNOTATION } from "../../../../operator/api/v1beta1/annotations.ts";
import { podNameOf } from "../../../../operator/observe/members.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { nodeIdOf, UNRESPONSIVE } from "../../../support/operator/observed-cluster.ts";
import { type ScalingScenario, makeScalingState } from "../resizing-cluster.ts";

/** demo-1 is unresponsive and unreachable because its volume is pinned to a host that is gone. */
function withLostVolume(scenario: Partial<ScalingScenario> = {}): ObservedState {
  const nodeOverrides = { 1: UNRESPONSIVE, ...scenario.nodeOverrides } as const;
  const observed = makeScalingState({ size: 3, pods: 3, members: [0, 1, 2], ...scenario, nodeOverrides });
  return { ...observed, lostClaims: ["data-demo-1"], reports: markUnreachable(observed) };
}

/** An administrator has annotated the PVC of demo-1 as lost. */
function markedLost(observed: ObservedState): ObservedState {
  const claims = observed.claims.map((claim) =>
    claim.metadata?.name === "data-demo-1"
      ? { ...claim, metadata: { ...claim.metadata, annotations: { [LOST_ANNOTATION]: "true" } } }
      : claim,
  );
  return { ...observed, claims };
}

function markUnreachable(
  { reports }: ObservedState,
  pods: readonly string[] = ["demo-1"],
): ObservedState["reports"] {
  return reports.map((report) =>
    report.responded
      ? {
          ...report,
          members: report.members.map((member) => ({
            ...member,
            reachable: !pods.includes(podNameOf(member)),
          })),
        }
      : report,
  );
}

describe("operator: a volume that was lost with its host", () => {
  it("is replaced together with its pod", () => {
    const step = nextStep(withLostVolume());
    expect(step).to.deep.include({
      kind: "replace_volume",
      pod: "demo-1",
      podUid: "uid-of-demo-1",
      claim: "data-demo-1",
      claimUid: "uid-of-data-demo-1",
    });
  });

  it("is replaced if its PVC is annotated as lost, but not if its node is merely unresponsive", () => {
    const { lostClaims: _, ...observed } = withLostVolume();
    expect(nextStep(observed).kind).to.equal("wait");
    expect(nextStep(markedLost(observed)).kind).to.equal("replace_volume");
  });

  it("is not replaced while any other precondition fails, and the message names it", () => {
    const cases: [string, Partial<ScalingScenario>][] = [
      ["demo-2 must be serving", { nodeOverrides: { 2: UNRESPONSIVE } }],
      ["demo-0 must be serving", { nodeOverrides: { 0: { state: "draining" } } }],
      [
        "the nodes that have left the ring must respond",
        { departed: [3], size: 4, pods: 4, nodeOverrides: { 3: UNRESPONSIVE } },
      ],
      [
        "all 4 members must have a pod",
        {
          members: [0, 1, 2, 3],
          claimCount: 4,
          size: 4,
          pods: 4,
          unlocated: [1, 3],
          nodeOverrides: { 3: UNRESPONSIVE },
        },
      ],
    ];
    for (const [expected, scenario] of cases) {
      const step = nextStep(withLostVolume(scenario));
      expect(step, expected).to.include({ kind: "wait", reason: "WaitingForNodes" });
      expect(step).to.have.property("message").that.includes(expected);
    }
    expect(
      nextStep(withLostVolume({ members: [0, 1, 2], leaving: [2], size: 2, phase: "cutover" })),
    ).to.include({
      reason: "WaitingForRingChange",
    });
    const observed = makeScalingState({
      size: 3,
      pods: 3,
      members: [0, 1, 2],
      nodeOverrides: { 1: UNRESPONSIVE },
    });
    const stillReachable = nextStep({ ...observed, lostClaims: ["data-demo-1"] });
    expect(stillReachable).to.have.property("message").that.includes("demo-0 can still reach it");
  });

  it("requires a decision if another node has also lost data and may be waiting for this one", () => {
    for (const state of ["recovering", "stale"] as const) {
      const step = nextStep(withLostVolume({ nodeOverrides: { 0: { state } } }));
      expect(step, state).to.include({ kind: "wait", reason: "DecisionRequired" });
      expect(step)
        .to.have.property("message")
        .that.includes("up to 8 may lack their latest writes")
        .and.includes(`ring forget ${nodeIdOf(1)} --yes`);
    }
  });

  it("is also replaced if its node is not a member", () => {
    const joining = { size: 4, pods: 4, members: [0, 1, 2] };
    const observed = makeScalingState({ ...joining, nodeOverrides: { 3: UNRESPONSIVE } });
    const unreachableReports = observed.reports.map((report) =>
      report.responded
        ? { ...report, members: report.members.map((each) => ({ ...each, reachable: false })) }
        : report,
    );
    const gone = { ...observed, lostClaims: ["data-demo-3"], reports: unreachableReports };
    expect(nextStep(gone)).to.include({ kind: "replace_volume", pod: "demo-3", claim: "data-demo-3" });
    const stillReachable = nextStep({ ...gone, reports: observed.reports });
    expect(stillReachable).to.have.property("message").that.includes("demo-0 can still reach it");
    // demo-3 could be either of two members whose pods no node knows.
    const unknown = makeScalingState({
      ...joining,
      members: [0, 1, 2, 7, 8],
      nodeOverrides: { 3: UNRESPONSIVE },
    });
    expect(nextStep({ ...unknown, lostClaims: ["data-demo-3"] }).kind).to.equal("wait");
  });

  it("is replaced when no node knows its address after a power outage, if only its member is missing", () => {
    const unknownAddress = withLostVolume({ unlocated: [1] });
    expect(nextStep(unknownAddress)).to.include({ kind: "replace_volume", pod: "demo-1" });
    expect(nextStep(withLostVolume({ unlocated: [1, 2], nodeOverrides: { 2: UNRESPONSIVE } })).kind).to.equal(
      "wait",
    );
    expect(
      nextStep(withLostVolume({ unlocated: [1, 3], departed: [3] })).kind,
      "or a departed node",
    ).to.equal("wait");
  });

  it("cancels its node's join, which would wait forever, but not its leave", () => {
    const scenario = { size: 4, pods: 4, members: [0, 1, 2, 3], nodeOverrides: { 3: UNRESPONSIVE } };
    const stateWith = (change: Partial<ScalingScenario>): ObservedState => ({
      ...makeScalingState({ ...scenario, ...change }),
      lostClaims: ["data-demo-3"],
    });
    const step = nextStep(stateWith({ joining: [3] }));
    expect(step).to.include({ kind: "cancel_change", changeId: "operator-join-0.6", via: "demo-0" });
    expect(step).to.have.property("message").that.includes("lost with its host");
    expect(nextStep(stateWith({ joining: [3], phase: "cutover" }))).to.include({
      reason: "WaitingForRingChange",
    });
    expect(nextStep(stateWith({ joining: [3], changeId: "join-1a2b" }))).to.include({
      reason: "WaitingForRingChange",
    });
    expect(nextStep(stateWith({ size: 3, leaving: [3] }))).to.include({ reason: "WaitingForRingChange" });
  });

  it("is replaced even if other disks are full, because a scale-up would wait for it", () => {
    expect(nextStep(withLostVolume({ nodeOverrides: { 0: { state: "read_only" } } })).kind).to.equal(
      "replace_volume",
    );
  });

  it("lets its member rejoin without waiting for a joining node", () => {
    const emptyNode = { id: "99999999-0000-4000-8000-000000000000", hasRing: false } as const;
    const scenario = {
      size: 4,
      pods: 4,
      members: [0, 1, 2, 3],
      nodeOverrides: { 1: emptyNode, 3: UNRESPONSIVE },
    };
    const stateWith = (joining: readonly number[]): ObservedState => {
      const observed = makeScalingState({ ...scenario, joining });
      return { ...observed, reports: markUnreachable(observed, ["demo-1", "demo-3"]) };
    };
    expect(nextStep(stateWith([3]))).to.include({ kind: "adopt_identity", pod: "demo-1" });
    expect(nextStep(stateWith([])))
      .to.have.property("message")
      .that.includes("once the other 3 members respond");
    const both = nextStep({ ...stateWith([]), lostClaims: ["data-demo-3"] });
    expect(both)
      .to.have.property("message")
      .that.includes("demo-1, demo-3 lost their volumes")
      .and.includes(`ring forget ${nodeIdOf(1)} ${nodeIdOf(3)} --yes`);
  });

  it("cancels a ring change only if it cannot proceed without the node", () => {
    const join = { size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3] };
    const writeQuorumOne = { replication: { factor: 3, readQuorum: 3, writeQuorum: 1 } };
    expect(nextStep(markedLost(withLostVolume({ ...join, spec: writeQuorumOne })))).to.include({
      kind: "cancel_change",
      via: "demo-0",
    });
    const leave = { size: 3, pods: 4, members: [0, 1, 2, 3], leaving: [3], spec: writeQuorumOne };
    expect(nextStep(markedLost(withLostVolume(leave))).kind).to.equal("cancel_change");
    const afterCancel = { size: 4, pods: 4, members: [0, 1, 2], left: { 3: 5 }, spec: writeQuorumOne };
    expect(nextStep(markedLost(withLostVolume(afterCancel))), "afterwards").to.include({
      kind: "replace_volume",
      pod: "demo-1",
    });
    // The operator never cancels a change that an administrator started.
    const manualChange = nextStep(
      markedLost(withLostVolume({ ...join, spec: writeQuorumOne, changeId: "join-1a2b" })),
    );
    expect(manualChange).to.have.property("message").that.includes("dynamokv ring cancel");
    // After the cutover, the change can only go forward. Its completion waits for N−R+1 previous owners.
    const readQuorumOne = { replication: { factor: 3, readQuorum: 1, writeQuorum: 3 } };
    expect(nextStep(withLostVolume({ ...join, phase: "cutover", spec: readQuorumOne }))).to.include({
      kind: "replace_volume",
      pod: "demo-1",
    });
    expect(nextStep(withLostVolume({ ...join, phase: "cutover" }))).to.include({
      reason: "WaitingForRingChange",
    });
  });

  it("cancels a leave or a join if its node is staying, because that node may gain replicas", () => {
    for (const change of [
      { size: 3, leaving: [3] },
      { size: 4, joining: [3] },
    ])
      expect(nextStep(withLostVolume({ pods: 4, members: [0, 1, 2, 3], ...change }))).to.include({
        kind: "cancel_change",
      });
  });

  it("is not replaced while its node responds, or again while its PVC is terminating", () => {
    const responding = makeScalingState({ size: 3, pods: 3, members: [0, 1, 2] });
    expect(nextStep({ ...responding, lostClaims: ["data-demo-1"] }).kind).to.equal("none");
    const terminating = withLostVolume({
      nodeOverrides: { 1: { missing: "response", ready: false, terminating: true } },
    });
    const claims = terminating.claims.map((claim) => ({
      ...claim,
      metadata: { ...claim.metadata, deletionTimestamp: new Date(0) },
    }));
    expect(nextStep({ ...terminating, claims }).kind).to.equal("wait");
  });
});
