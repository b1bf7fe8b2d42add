import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import {
  makeCluster,
  nodeIdOf,
  makeObservedState,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";
import { leavePlan, type ScalingScenario, makeScalingState } from "../resizing-cluster.ts";

describe("operator: no step waits for something that only a later step can provide", () => {
  const outdated = { upToDate: false };
  const broken = { ...UNRESPONSIVE, ...outdated } as const;
  const noRing = { hasRing: false, ready: false } as const;

  for (const [description, nodeOverrides] of [
    ["one pod has no image", [noRing, noRing, broken]],
    ["no pod can be scheduled", [broken, broken, broken]],
    ["the nodes respond but never bootstrap", [noRing, noRing, { ...noRing, ...outdated }]],
  ] as const) {
    it(`replaces the pods of a cluster that never had a ring: ${description}`, () => {
      const step = nextStep(makeObservedState(makeCluster(), nodeOverrides));
      expect(step).to.include({ kind: "restart_pod", method: "delete" });
    });
  }

  it("replaces a broken pod before a volume expansion, which the API server may reject", () => {
    const step = nextStep(makeObservedState(makeCluster(), [{ volume: "5Gi" }, {}, broken]));
    expect(step).to.include({ kind: "restart_pod", pod: "demo-2" });
  });

  it("first replaces a ready pod that cannot get in sync, as when rolling back an image", () => {
    const observed = makeObservedState(makeCluster(), [
      {},
      { ...outdated, uptimeSeconds: 90 },
      { hintsPending: 7 },
    ]);
    const id = nodeIdOf(1);
    const reports = observed.reports.map((report) => {
      if (!report.responded) return report;
      const { [id]: _, ...lastExchange } = report.status.antiEntropy.lastExchange;
      return { ...report, status: { ...report.status, antiEntropy: { lastExchange } } };
    });
    const step = nextStep({ ...observed, reports });
    expect(step).to.include({ kind: "restart_pod", pod: "demo-1", method: "evict" });
  });

  it("replaces serving nodes one at a time even if their pods never become ready", () => {
    const unready = { ready: false, ...outdated };
    expect(nextStep(makeObservedState(makeCluster(), [unready, unready, unready]))).to.include({
      method: "evict",
    });
    const next = nextStep(makeObservedState(makeCluster(), [{ terminating: true }, unready, unready]));
    expect(next).to.include({ kind: "wait", reason: "WaitingForConvergence" });
  });

  it("does not treat a running node as broken if it was unresponsive only briefly", () => {
    const observed = makeObservedState(makeCluster(), [broken, { terminating: true }, {}]);
    const unresponsiveSince = (lastTransitionTime: string): ObservedState => ({
      ...observed,
      pods: observed.pods.map((pod) => ({
        ...pod,
        status: {
          ...pod.status,
          conditions: pod.status!.conditions!.map((each) => ({ ...each, lastTransitionTime }) as never),
        },
      })),
    });
    expect(nextStep(unresponsiveSince("2025-12-31T23:59:30Z")).kind).to.equal("wait");
    expect(nextStep(unresponsiveSince("2025-12-31T23:58:30Z"))).to.include({
      kind: "restart_pod",
      pod: "demo-0",
    });
  });

  it("does not let an unschedulable new pod block a rollout that could free resources for it", () => {
    const step = nextStep(
      makeScalingState({
        size: 4,
        pods: 4,
        members: [0, 1, 2],
        nodeOverrides: { 0: outdated, 1: outdated, 2: outdated, 3: { missing: "pod" } },
      }),
    );
    expect(step).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  it("allows a join but not a leave while disks are full", () => {
    const full = { 0: { state: "read_only" }, 1: { state: "read_only" }, 2: { state: "read_only" } } as const;
    const up = makeScalingState({ size: 4, pods: 4, members: [0, 1, 2], nodeOverrides: full });
    expect(nextStep(up)).to.deep.include({ kind: "begin_change", joining: [nodeIdOf(3)] });
    const down = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2, 3], nodeOverrides: full });
    const preview = { kind: "planned", plan: leavePlan({ 0: 1_000 }) } as const;
    expect(nextStep({ ...down, preview }).kind).to.equal("wait");
  });

  it("joins new nodes before departed ones hand off if the members' disks are full", () => {
    const full = { 0: { state: "read_only" }, 1: { state: "read_only" }, 2: { state: "read_only" } } as const;
    const scenario = { pods: 5, members: [0, 1, 2], left: { 3: 500, 4: 500 }, nodeOverrides: full };
    const waitStep = nextStep(makeScalingState({ ...scenario, size: 3 }));
    expect(waitStep).to.include({ reason: "Decommissioning" });
    expect(waitStep.message).to.include("storage.size").and.include("more than 5");
    expect(nextStep(makeScalingState({ ...scenario, size: 7 }))).to.include({
      kind: "scale_stateful_set",
      to: 7,
    });
    const withLeftoverClaim = makeScalingState({
      ...scenario,
      size: 7,
      pods: 4,
      left: { 3: 500 },
      claimCount: 5,
      marked: [4],
    });
    expect(nextStep(withLeftoverClaim)).to.include({ kind: "delete_claim", claim: "data-demo-4" });
    const joining = [nodeIdOf(5), nodeIdOf(6)];
    expect(nextStep(makeScalingState({ ...scenario, size: 7, pods: 7 }))).to.deep.include({
      kind: "begin_change",
      joining,
    });
    const withFreeSpace = makeScalingState({ ...scenario, size: 7, nodeOverrides: {} });
    expect(nextStep(withFreeSpace), "the handoff comes first if there is space").to.include({
      reason: "Decommissioning",
    });
  });

  it("restarts pods during a handoff, which may need the new settings", () => {
    const scenario = { size: 3, pods: 4, members: [0, 1, 2], left: { 3: 500 } };
    const step = nextStep(
      makeScalingState({ ...scenario, nodeOverrides: { 0: outdated, 1: outdated, 2: outdated } }),
    );
    expect(step).to.include({ kind: "restart_pod", pod: "demo-0", method: "evict" });
    const one = makeScalingState({ ...scenario, nodeOverrides: { 0: outdated, 1: { terminating: true } } });
    expect(nextStep(one), "one at a time").to.include({ reason: "Decommissioning" });
    // A hint on the departed node may be the second replica of a write.
    const hints = { pending: { [nodeIdOf(1)]: 7 }, count: 7 };
    const handingOff = makeScalingState({ ...scenario, nodeOverrides: { 0: outdated } });
    const reports = handingOff.reports.map((report) =>
      report.responded && report.pod === "demo-3"
        ? { ...report, status: { ...report.status, hints: { ...report.status.hints, ...hints } } }
        : report,
    );
    expect(nextStep({ ...handingOff, reports })).to.include({ reason: "Decommissioning" });
  });

  it("lets an unresponsive member leave only if all its data has another replica", () => {
    const scenario = { size: 4, pods: 5, members: [0, 1, 2, 3, 4], nodeOverrides: { 4: UNRESPONSIVE } };
    const preview = { kind: "planned", plan: leavePlan({ 0: 1_000 }) } as const;
    expect(nextStep({ ...makeScalingState(scenario), preview })).to.deep.include({
      kind: "begin_change",
      leaving: [nodeIdOf(4)],
    });
    const two = makeScalingState({ ...scenario, nodeOverrides: { 3: UNRESPONSIVE, 4: UNRESPONSIVE } });
    expect(nextStep({ ...two, preview }).kind).to.equal("wait");
    const weakQuorum = { replication: { factor: 3, readQuorum: 2, writeQuorum: 1 } };
    expect(nextStep({ ...makeScalingState({ ...scenario, spec: weakQuorum }), preview }).kind).to.equal(
      "wait",
    );
    // Node 4 has left the ring and does not respond. The restart does not wait for it.
    const left = {
      ...scenario,
      members: [0, 1, 2, 3],
      departed: [4],
      nodeOverrides: { 0: outdated, 4: UNRESPONSIVE },
    };
    expect(nextStep(makeScalingState(left))).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  describe("for a pod whose PVC was deleted", () => {
    const withDeletedClaims = (observed: ObservedState): ObservedState => {
      const deletionTimestamp = new Date(0);
      const claims = observed.claims.map((claim) => ({
        ...claim,
        metadata: { ...claim.metadata, deletionTimestamp },
      }));
      return { ...observed, claims };
    };

    it("replaces it only if the other nodes can repopulate a new volume", () => {
      const one = withDeletedClaims(makeObservedState(makeCluster(), [{}, {}, broken]));
      expect(nextStep(one)).to.include({ kind: "restart_pod", pod: "demo-2" });
      const two = withDeletedClaims(makeObservedState(makeCluster(), [{}, broken, broken]));
      expect(nextStep(two)).to.include({ kind: "wait" });
      const singleNodeSpec = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } };
      const single = nextStep(withDeletedClaims(makeObservedState(makeCluster(singleNodeSpec), [outdated])));
      expect(single).to.have.property("message").that.includes("There is no other replica");
    });
  });

  describe("before bootstrap", () => {
    const five = (nodeOverrides: ScalingScenario["nodeOverrides"] = {}): ObservedState =>
      makeScalingState({ size: 3, pods: 5, members: [], nodeOverrides });

    it("removes surplus pods, which bootstrap would otherwise wait for", () => {
      const neverStarted = five({ 4: { missing: "pod" } });
      expect(nextStep(neverStarted)).to.include({ kind: "mark_claim", claim: "data-demo-3" });
      const marked = makeScalingState({
        size: 3,
        pods: 5,
        members: [],
        marked: [3],
        nodeOverrides: { 4: { missing: "pod" } },
      });
      expect(nextStep(marked)).to.include({
        kind: "scale_stateful_set",
        message: "scaling StatefulSet demo from 5 to 3 pods",
      });
    });

    it("keeps an unresponsive surplus pod while others are unresponsive too, because it may have a ring", () => {
      expect(nextStep(five({ 1: UNRESPONSIVE, 4: UNRESPONSIVE })).kind).to.equal("wait");
    });

    it("restores pods that were scaled away manually, even all of them", () => {
      const { statefulSets, ...rest } = makeScalingState({ size: 3, pods: 3, members: [] });
      const sets = statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 0 } }));
      const none = { ...rest, statefulSets: sets, pods: [], reports: [] };
      expect(nextStep(none)).to.include({
        kind: "scale_stateful_set",
        message: "scaling StatefulSet demo from 0 to 3 pods",
      });
    });
  });

  it("restores members that were scaled away while another member has lost its volume", () => {
    const emptyNode = {
      id: "99999999-0000-4000-8000-000000000000",
      hasRing: false,
      state: "no_ring",
    } as const;
    const { statefulSets, ...rest } = makeScalingState({
      size: 3,
      pods: 3,
      members: [0, 1, 2],
      nodeOverrides: { 1: emptyNode },
    });
    const sets = statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 2 } }));
    const pods = rest.pods.slice(0, 2);
    const step = nextStep({ ...rest, statefulSets: sets, pods, reports: rest.reports.slice(0, 2) });
    expect(step).to.include({
      kind: "scale_stateful_set",
      message: "scaling StatefulSet demo from 2 to 3 pods",
    });
  });
});
