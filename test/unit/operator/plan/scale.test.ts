import { expect } from "chai";
import { DECOMMISSIONED_ANNOTATION } from "../../../../operator/api/v1beta1/annotations.ts";
import { buildNodeViews, type ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { expectedPods } from "../../../../operator/plan/pods.ts";
import { countBudgetedNodes, leaveToPreview, findScaleBlocker } from "../../../../operator/plan/scale.ts";
import {
  makeCluster,
  nodeIdOf,
  makeObservedState,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";
import { leavePlan, type ScalingScenario, makeScalingState, withoutVolume } from "../resizing-cluster.ts";

const RETAIN_SPEC = { storage: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Retain" } } as const;

function views(observed: ObservedState): ReturnType<typeof buildNodeViews> {
  return buildNodeViews(observed, expectedPods(observed));
}

function withPreview(observed: ObservedState): ObservedState {
  return { ...observed, preview: { kind: "planned", plan: leavePlan({ 0: 1_000, 1: 1_000, 2: 1_000 }) } };
}

describe("operator: scaling up", () => {
  it("creates the pods first", () => {
    const step = nextStep(makeScalingState({ size: 5, pods: 3, members: [0, 1, 2] }));
    expect(step).to.deep.equal({
      kind: "scale_stateful_set",
      name: "demo",
      uid: "uid-of-demo",
      resourceVersion: "9",
      to: 5,
      reason: "ScalingInProgress",
      message: "scaling StatefulSet demo from 3 to 5 pods",
      operation: { type: "ScaleUp", phase: "pods", message: "demo: 5 pods" },
      event: { type: "Normal", reason: "PodsScaled" },
    });
  });

  it("joins all new nodes in one ring change once they all respond", () => {
    const waiting = makeScalingState({
      size: 5,
      pods: 5,
      members: [0, 1, 2],
      nodeOverrides: { 4: { missing: "response" } },
    });
    const wait = nextStep(waiting);
    expect(wait).to.include({ kind: "wait", reason: "WaitingForPods" });
    expect(nextStep(makeScalingState({ size: 5, pods: 5, members: [0, 1, 2] }))).to.deep.equal({
      kind: "begin_change",
      changeId: "operator-join-0.7",
      type: "join",
      via: "demo-0",
      generation: 0,
      epoch: 7,
      joining: [nodeIdOf(3), nodeIdOf(4)],
      leaving: [],
      pods: ["demo-3", "demo-4"],
      reason: "ScalingInProgress",
      message: "joining the ring: demo-3, demo-4 (operator-join-0.7)",
      operation: { type: "ScaleUp", node: "demo-3", phase: "begin" },
      event: { type: "Normal", reason: "ScalingStarted" },
    });
  });

  it("starts no ring change while a member is down or recovering", () => {
    const down = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 1, 2],
      nodeOverrides: { 1: { missing: "response" } },
    });
    expect(nextStep(down)).to.include({ kind: "wait", reason: "WaitingForPods" });
    const recovering = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 1, 2],
      nodeOverrides: { 1: { state: "recovering" } },
    });
    expect(nextStep(recovering)).to.include({ kind: "wait" });
  });

  it("waits for a ring change to finish before restarting healthy pods", () => {
    const step = nextStep(
      makeScalingState({
        size: 4,
        pods: 4,
        members: [0, 1, 2, 3],
        joining: [3],
        nodeOverrides: { 0: { upToDate: false } },
      }),
    );
    expect(step).to.include({ kind: "wait", reason: "WaitingForRingChange" });
  });

  it("does nothing once the desired size is reached", () => {
    expect(nextStep(makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3] }))).to.include({
      kind: "none",
    });
  });

  it("restores the pod of a departed node that is still handing off, if its volume exists", () => {
    const scenario = { size: 4, pods: 5, members: [0, 1, 2, 3], departed: [4] } as const;
    const scaledAway = (overrides: Partial<ScalingScenario>): ObservedState => {
      const { statefulSets, pods, reports, ...rest } = makeScalingState({ ...scenario, ...overrides });
      const sets = statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 4 } }));
      const isRemaining = (name: string | undefined): boolean => name !== "demo-4";
      return {
        ...rest,
        statefulSets: sets,
        pods: pods.filter(({ metadata }) => isRemaining(metadata?.name)),
        reports: reports.filter(({ pod }) => isRemaining(pod)),
      };
    };
    for (const unlocated of [[], [4]])
      expect(nextStep(scaledAway({ unlocated })), String(unlocated)).to.include({
        kind: "scale_stateful_set",
        to: 5,
      });
    // The volume is gone or belongs to another departed node, so a new pod would not bring the node back.
    const { claims, ...without } = scaledAway({});
    const others = claims.filter(({ metadata }) => metadata?.name !== "data-demo-4");
    expect(nextStep({ ...without, claims: others }).kind).to.equal("none");
    // The missing node may be in an unresponsive pod.
    const withCandidatePod = scaledAway({
      unlocated: [4, 3],
      members: [0, 1, 2],
      nodeOverrides: { 3: UNRESPONSIVE },
    });
    expect(nextStep(withCandidatePod).kind).to.equal("wait");
  });

  it("restores the pods that a ring change is waiting for, without adding new ones", () => {
    const moving = makeScalingState({ size: 6, pods: 5, members: [0, 1, 2, 3, 4], leaving: [3, 4] });
    expect(
      nextStep({ ...moving, cluster: makeScalingState({ size: 3, pods: 3, members: [] }).cluster }),
    ).to.include({
      reason: "WaitingForRingChange",
    });
    const { statefulSets, pods, reports, ...rest } = makeScalingState({
      size: 3,
      pods: 5,
      members: [0, 1, 2, 3, 4],
      leaving: [3, 4],
    });
    const three = {
      ...rest,
      statefulSets: statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 3 } })),
      pods: pods.slice(0, 3),
      reports: reports.slice(0, 3),
    };
    expect(nextStep(three)).to.include({
      kind: "scale_stateful_set",
      message: "scaling StatefulSet demo from 3 to 5 pods",
    });
  });

  it("locates a node where it responds, not where its peers last saw it", () => {
    const observed = makeScalingState({ size: 3, pods: 3, members: [0, 1, 2] });
    const reports = observed.reports.map((report) =>
      report.responded && report.pod === "demo-1"
        ? {
            ...report,
            members: report.members.map((member) =>
              member.id === nodeIdOf(2)
                ? { ...member, address: "demo-4.demo-nodes.shop.svc:7080", reachable: false }
                : member,
            ),
          }
        : report,
    );
    expect(nextStep({ ...observed, reports }).kind).to.equal("none");
  });

  it("restores the pods of members that were scaled away manually", () => {
    const scaledAway = makeScalingState({ size: 3, pods: 3, members: [0, 1, 2] });
    const sets = scaledAway.statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 2 } }));
    expect(nextStep({ ...scaledAway, statefulSets: sets })).to.include({ kind: "scale_stateful_set", to: 3 });
  });
});

describe("operator: scaling down", () => {
  const before = makeScalingState({ size: 3, pods: 5, members: [0, 1, 2, 3, 4] });

  it("previews a leave before starting it", () => {
    expect(leaveToPreview(before, views(before))).to.deep.include({
      leaving: [nodeIdOf(3), nodeIdOf(4)],
      via: "demo-0",
    });
    expect(nextStep(before).kind).to.equal("none");
    expect(nextStep(withPreview(before))).to.deep.include({
      kind: "begin_change",
      type: "leave",
      changeId: "operator-leave-0.7",
      leaving: [nodeIdOf(3), nodeIdOf(4)],
    });
  });

  it("does not start if the remaining nodes lack capacity, and reports the node and the amount", () => {
    const full = makeScalingState({ size: 3, pods: 5, members: [0, 1, 2, 3, 4], freeBytes: 200 * 2 ** 20 });
    const enough = { ...full, preview: { kind: "planned", plan: leavePlan({ 1: 59 * 2 ** 20 }) } as const };
    expect(nextStep(enough).kind).to.equal("begin_change");
    const short = { ...full, preview: { kind: "planned", plan: leavePlan({ 1: 61 * 2 ** 20 }) } as const };
    expect(nextStep(short).kind).to.equal("none");
    const blocker = findScaleBlocker(short, views(short));
    expect(blocker?.reason).to.equal("InsufficientCapacity");
    expect(blocker?.message).to.include("demo-1").and.include("61 MiB").and.include("storage.size");
    const rejected = { ...full, preview: { kind: "failed", message: "2 members would be left" } as const };
    expect(nextStep(rejected).kind).to.equal("none");
    expect(findScaleBlocker(rejected, views(rejected))?.message).to.include("2 members would be left");
  });

  it("waits for the handoff to finish, annotates the PVC and only then removes the pod", () => {
    const handingOff = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2], left: { 3: 12 } });
    expect(nextStep(handingOff)).to.include({ kind: "wait", reason: "Decommissioning" });
    const done = { size: 3, pods: 4, members: [0, 1, 2], left: { 3: 0 } };
    expect(nextStep(makeScalingState(done))).to.deep.equal({
      kind: "mark_claim",
      claim: "data-demo-3",
      uid: "uid-of-data-demo-3",
      node: nodeIdOf(3),
      reason: "ScalingInProgress",
      message: "PVC data-demo-3 is no longer needed because its node holds no unique data",
      operation: { type: "ScaleDown", phase: "volume", message: "data-demo-3" },
    });
    expect(nextStep(makeScalingState({ ...done, marked: [3] }))).to.include({
      kind: "scale_stateful_set",
      message: "scaling StatefulSet demo from 4 to 3 pods",
    });
  });

  it("deletes only decommissioned PVCs, only if the policy allows it and only after the pod is gone", () => {
    const gone = { size: 3, pods: 3, members: [0, 1, 2], claimCount: 5 };
    expect(nextStep(makeScalingState(gone)).kind, "not annotated").to.equal("none");
    expect(nextStep(makeScalingState({ ...gone, marked: [4] }))).to.include({
      kind: "delete_claim",
      claim: "data-demo-4",
      uid: "uid-of-data-demo-4",
      resourceVersion: "3",
    });
    expect(nextStep(makeScalingState({ ...gone, marked: [4], spec: RETAIN_SPEC })).kind).to.equal("none");
    // The annotation is stale: it was set before the node became a member.
    expect(nextStep(makeScalingState({ ...gone, marked: [4], departed: [4] })).kind).to.not.equal(
      "delete_claim",
    );
    const still = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2], left: { 3: 0 }, marked: [3] });
    expect(nextStep(still).kind, "the pod still exists").to.equal("scale_stateful_set");
  });
});

describe("operator: changing the size while scaling", () => {
  it("cancels a leave or join that is still transferring data", () => {
    const leaving = makeScalingState({ size: 5, pods: 5, members: [0, 1, 2, 3, 4], leaving: [3, 4] });
    expect(nextStep(leaving)).to.deep.include({
      kind: "cancel_change",
      changeId: "operator-leave-0.6",
      via: "demo-0",
    });
    const joining = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2, 3], joining: [3] });
    expect(nextStep(joining)).to.deep.include({ kind: "cancel_change", changeId: "operator-join-0.6" });
  });

  it("cancels through a member that can reach consensus", () => {
    const surplusJoin = { size: 3, pods: 4, members: [0, 1, 2, 3], joining: [3] };
    const full = makeScalingState({ ...surplusJoin, nodeOverrides: { 0: { state: "read_only" } } });
    expect(nextStep(full)).to.include({ kind: "cancel_change", via: "demo-1" });
    const observed = makeScalingState(surplusJoin);
    const reports = observed.reports.map((report) => {
      if (!report.responded || report.pod !== "demo-0") return report;
      return { ...report, members: report.members.map((each) => ({ ...each, reachable: false })) };
    });
    expect(nextStep({ ...observed, reports })).to.include({ kind: "cancel_change", via: "demo-1" });
    const staleReports = observed.reports.map((report) => {
      if (!report.responded || report.pod !== "demo-0") return report;
      return { ...report, ring: { ...report.ring!, epoch: 5, hash: "before", change: null } };
    });
    expect(nextStep({ ...observed, reports: staleReports })).to.include({
      kind: "cancel_change",
      via: "demo-1",
    });
  });

  it("does not cancel a change after its cutover, or one that someone else started", () => {
    const afterCutover = makeScalingState({
      size: 5,
      pods: 5,
      members: [0, 1, 2, 3, 4],
      leaving: [4],
      phase: "cutover",
    });
    expect(nextStep(afterCutover)).to.include({ kind: "wait", reason: "WaitingForRingChange" });
    const manualChange = makeScalingState({
      size: 5,
      pods: 5,
      members: [0, 1, 2, 3, 4],
      leaving: [4],
      changeId: "leave-1a2b",
    });
    expect(nextStep(manualChange)).to.include({ kind: "wait", reason: "WaitingForRingChange" });
  });

  it("fully removes a departed node before reusing its name, even with an unjoined node above it", () => {
    const again = { size: 5, pods: 5, members: [0, 1, 2], left: { 3: 0 } };
    expect(nextStep(makeScalingState(again))).to.include({ kind: "mark_claim", claim: "data-demo-3" });
    expect(nextStep(makeScalingState({ ...again, marked: [3] }))).to.include({
      kind: "scale_stateful_set",
      message: "scaling StatefulSet demo from 5 to 3 pods",
    });
    const withLeftoverClaim = { size: 5, pods: 3, members: [0, 1, 2], claimCount: 4, marked: [3] };
    expect(nextStep(makeScalingState(withLeftoverClaim))).to.include({
      kind: "delete_claim",
      claim: "data-demo-3",
    });
    expect(nextStep(makeScalingState({ ...withLeftoverClaim, marked: [] }))).to.include({
      kind: "scale_stateful_set",
      to: 5,
    });
  });

  it("never deletes a member's PVC, regardless of its annotation", () => {
    const joined = makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3], marked: [3] });
    const sets = joined.statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 3 } }));
    const pods = joined.pods.filter(({ metadata }) => metadata?.name !== "demo-3");
    const reports = joined.reports.filter(({ pod }) => pod !== "demo-3");
    const scaledAway = { ...joined, statefulSets: sets, pods, reports };
    expect(nextStep(scaledAway)).to.include({ kind: "scale_stateful_set", to: 4 });
    const otherId = joined.claims.map((claim) =>
      claim.metadata?.name === "data-demo-3"
        ? {
            ...claim,
            metadata: { ...claim.metadata, annotations: { [DECOMMISSIONED_ANNOTATION]: nodeIdOf(77) } },
          }
        : claim,
    );
    expect(nextStep({ ...scaledAway, claims: otherId }).kind).to.not.equal("delete_claim");
  });

  it("replaces a broken outdated pod first, even during a ring change", () => {
    const broken = { ...UNRESPONSIVE, upToDate: false } as const;
    const step = nextStep(
      makeScalingState({
        size: 4,
        pods: 4,
        members: [0, 1, 2, 3],
        joining: [3],
        nodeOverrides: { 3: broken },
      }),
    );
    expect(step).to.include({ kind: "restart_pod", pod: "demo-3" });
  });

  it("explains the fix when a retained PVC's name is needed again", () => {
    const retained = makeScalingState({
      size: 5,
      pods: 3,
      members: [0, 1, 2],
      claimCount: 4,
      marked: [3],
      spec: RETAIN_SPEC,
    });
    expect(nextStep(retained).kind).to.equal("none");
    const blocker = findScaleBlocker(retained, views(retained));
    expect(blocker?.reason).to.equal("ClaimRetained");
    expect(blocker?.message).to.include("kubectl -n shop delete pvc/data-demo-3");
  });

  it("removes a surplus pod that never started, whatever peers remember about its name", () => {
    const pending = makeScalingState({
      size: 3,
      pods: 4,
      members: [0, 1, 2],
      nodeOverrides: { 3: { missing: "pod" } },
    });
    for (const observed of [pending, withoutVolume(pending)]) {
      expect(nextStep(observed)).to.include({ kind: "scale_stateful_set", to: 3 });
      expect(
        nextStep({ ...observed, cluster: makeScalingState({ size: 4, pods: 4, members: [] }).cluster }).kind,
      ).to.equal("wait");
    }
  });

  it("neither removes the pod of a member whose volume and address are lost, nor restarts another", () => {
    const nodeOverrides = { 0: { upToDate: false }, 3: { missing: "pod" } } as const;
    const observed = makeScalingState({
      size: 3,
      pods: 4,
      members: [0, 1, 2, 3],
      unlocated: [3],
      nodeOverrides,
    });
    expect(nextStep(withoutVolume(observed)).message).to.include("A member of the ring has no pod");
  });

  it("deletes the unbound PVC of a pod that never started, unless the pod is desired", () => {
    const gone = { size: 3, pods: 3, members: [0, 1, 2], claimCount: 4 };
    expect(nextStep(withoutVolume(makeScalingState(gone)))).to.include({
      kind: "delete_claim",
      claim: "data-demo-3",
    });
    expect(nextStep(withoutVolume(makeScalingState({ ...gone, spec: RETAIN_SPEC }))).kind).to.equal("none");
    // A user created this PVC with the same labels.
    for (const name of ["restore", "data-demo-restore", "data-other-3"]) {
      const observed = withoutVolume(makeScalingState(gone));
      const claims = observed.claims.map((claim) =>
        claim.metadata?.name === "data-demo-3" ? { ...claim, metadata: { ...claim.metadata, name } } : claim,
      );
      expect(nextStep({ ...observed, claims }).kind, name).to.equal("none");
    }
    const desiredPod = withoutVolume(
      makeScalingState({ ...gone, pods: 4, size: 4, nodeOverrides: { 3: { missing: "pod" } } }),
    );
    expect(nextStep(desiredPod).kind).to.equal("wait");
  });

  it("explains the fix when a node with a lower ordinal was removed manually", () => {
    const removedManually = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 2, 3],
      left: { 1: 0 },
      marked: [1],
    });
    expect(nextStep(removedManually).kind).to.not.equal("scale_stateful_set");
    expect(findScaleBlocker(removedManually, views(removedManually))?.reason).to.equal("NodeLeft");
    // This is not reported while its volume may hold the only replica of some data, or if the pod will be
    // removed automatically together with the pod above it.
    const handingOff = makeScalingState({ size: 4, pods: 4, members: [0, 2, 3], left: { 1: 12 } });
    expect(findScaleBlocker(handingOff, views(handingOff))).to.equal(undefined);
    const failed = { size: 5, pods: 5, members: [0, 1, 2], left: { 3: 500 } } as const;
    const scaledBackUp = makeScalingState({
      ...failed,
      departed: [3],
      nodeOverrides: { 4: { missing: "response" } },
    });
    expect(findScaleBlocker(scaledBackUp, views(scaledBackUp))).to.equal(undefined);
  });
});

describe("operator: scaling across zones", () => {
  const zones = ["a", "b", "c"];

  it("removes the highest ordinals of all zones in one leave", () => {
    // Pods by zone: a-0 a-1, b-0 b-1, c-0 c-1.
    const six = makeScalingState({ size: 3, pods: 6, members: [0, 1, 2, 3, 4, 5], spec: { zones } });
    expect(leaveToPreview(six, views(six))).to.deep.include({ pods: ["demo-a-1", "demo-b-1", "demo-c-1"] });
  });
});

const members = [0, 1, 2];

describe("operator: the node count of the disruption budget", () => {
  it("includes members and nodes about to join, but not pods that are waiting for others", () => {
    expect(countBudgetedNodes(makeScalingState({ size: 3, pods: 3, members }))).to.equal(3);
    const stuck = { size: 5, pods: 5, members, nodeOverrides: { 4: { missing: "pod" } } } as const;
    expect(countBudgetedNodes(makeScalingState(stuck)), "one cannot be scheduled").to.equal(3);
    expect(countBudgetedNodes(makeScalingState({ size: 5, pods: 5, members })), "about to join").to.equal(5);
  });

  it("includes joining and leaving nodes during a ring change, but not departed ones", () => {
    const five = [0, 1, 2, 3, 4];
    expect(
      countBudgetedNodes(makeScalingState({ size: 5, pods: 5, members: five, joining: [3, 4] })),
    ).to.equal(5);
    expect(
      countBudgetedNodes(makeScalingState({ size: 3, pods: 5, members: five, leaving: [3, 4] })),
    ).to.equal(5);
    expect(
      countBudgetedNodes(makeScalingState({ size: 3, pods: 5, members, left: { 3: 7, 4: 0 } })),
    ).to.equal(3);
  });

  it("is unknown if no responding node has a ring", () => {
    const unresponsive = { missing: "response" } as const;
    expect(
      countBudgetedNodes(makeObservedState(makeCluster(), [unresponsive, unresponsive, unresponsive])),
    ).to.equal(undefined);
  });
});
