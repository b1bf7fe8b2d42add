import { expect } from "chai";
import * as fc from "fast-check";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
  type NodeOverrides,
} from "../../../support/operator/observed-cluster.ts";
import { leavePlan, makeScalingState } from "../resizing-cluster.ts";

function statusOf(observed: ObservedState) {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

function condition(observed: ObservedState, type: string) {
  return statusOf(observed).conditions!.find((each) => each.type === type)!;
}

describe("operator: status", () => {
  it("is Ready and lists every node for a healthy cluster", () => {
    const status = statusOf(makeObservedState());
    expect(status).to.include({ phase: "Ready", readyNodes: 3, size: 3, quorum: "3/2/2", version: "0.1.0" });
    expect(status.endpoint).to.equal("https://demo.shop.svc:8443");
    expect(status.nodes!.map(({ pod, state, member }) => ({ pod, state, member }))).to.deep.equal(
      ["demo-0", "demo-1", "demo-2"].map((pod) => ({ pod, state: "serving", member: true })),
    );
  });

  it("is Available but Degraded with one of three nodes down, Unavailable with two", () => {
    const one = makeObservedState(makeCluster(), [{}, UNRESPONSIVE, {}]);
    expect(condition(one, "Available")).to.include({ status: "True", reason: "QuorumAvailable" });
    expect(condition(one, "Degraded")).to.include({ status: "True", reason: "NodesDown" });
    expect(statusOf(one).phase).to.equal("Degraded");
    const two = makeObservedState(makeCluster(), [UNRESPONSIVE, UNRESPONSIVE, {}]);
    expect(condition(two, "Available")).to.include({ status: "False", reason: "QuorumLost" });
    expect(statusOf(two).phase).to.equal("Unavailable");
  });

  it("evaluates Available by the old owners before the cutover of a ring change, and by the new ones after it", () => {
    // Node 3 replaces node 2. Node 1 is down throughout, so the third owner decides the read quorum.
    const available = (phase: "transfer" | "cutover", alsoDown: number) => {
      const change = { members: [0, 1, 2, 3], joining: [3], leaving: [2], phase };
      const observed = makeScalingState({
        size: 4,
        pods: 4,
        ...change,
        nodeOverrides: { 1: UNRESPONSIVE, [alsoDown]: UNRESPONSIVE },
      });
      return condition(observed, "Available").status;
    };
    expect([available("transfer", 2), available("transfer", 3)]).to.deep.equal(["False", "True"]);
    expect([available("cutover", 2), available("cutover", 3)]).to.deep.equal(["True", "False"]);
  });

  it("reports that writes fail, but not reads, when disks are full", () => {
    const full = { state: "read_only" } as const;
    const { status, message } = condition(makeObservedState(makeCluster(), [full, full]), "Available");
    expect(status).to.equal("False");
    expect(message).to.include("writes fail").and.include("demo-0: its disk is full");
  });

  it("does not wait for the expansion of a volume that no pod mounts", () => {
    const storage = { size: "20Gi", reclaimPolicy: "Retain", whenScaled: "Retain" } as const;
    const observed = makeObservedState(makeCluster({ storage }), [{ volume: "10Gi" }]);
    const small = { resources: { requests: { storage: "20Gi" } } };
    const growing = (name: string) => ({
      ...observed.claims[0]!,
      metadata: { name, namespace: "shop" },
      spec: small,
    });
    const withClaim = (name: string): ObservedState => ({
      ...observed,
      claims: [growing(name)],
    });
    expect(condition(withClaim("data-demo-2"), "VolumesReady")).to.include({ status: "False" });
    expect(condition(withClaim("data-demo-3"), "VolumesReady")).to.include({ status: "True" });
  });

  it("stays Bootstrapping instead of reverting to Pending when a node misses a response", () => {
    const fresh: NodeOverrides = { hasRing: false, ready: false };
    const unresponsive: NodeOverrides = { ...fresh, missing: "response" };
    const phaseOf = (nodeOverrides: readonly NodeOverrides[]) =>
      statusOf(makeObservedState(makeCluster(), nodeOverrides)).phase;
    expect(phaseOf([fresh, fresh, { ...fresh, missing: "pod" }])).to.equal("Pending");
    expect(phaseOf([fresh, fresh, fresh])).to.equal("Bootstrapping");
    expect(phaseOf([unresponsive, fresh, fresh])).to.equal("Bootstrapping");
    expect(phaseOf([unresponsive, unresponsive, unresponsive])).to.equal("Bootstrapping");
  });

  it("is Pending and reports the cause when a node's process has exited", () => {
    const unresponsive = { hasRing: false, missing: "response", ready: false } as const;
    const observed = makeObservedState(makeCluster(), [unresponsive, unresponsive, unresponsive]);
    const [first, ...rest] = observed.pods;
    const waiting = { reason: "CrashLoopBackOff" };
    const lastState = { terminated: { exitCode: 2, message: "DYNAMOKV_READERS is 0\nSee: --help\n" } };
    const [container] = first!.status!.containerStatuses!;
    const crashed = {
      ...first!,
      status: { ...first!.status, containerStatuses: [{ ...container!, state: { waiting }, lastState }] },
    };
    const status = statusOf({ ...observed, pods: [crashed, ...rest] });
    expect(status.phase).to.equal("Pending");
    expect(status.message).to.contain(
      "demo-0: its container node exited with code 2: DYNAMOKV_READERS is 0 See: --help",
    );
  });

  it("reports a pod that is being replaced as terminating, not as foreign to the StatefulSet", () => {
    const observed = makeObservedState(makeCluster(), [{ terminating: true, ready: false }, {}, {}]);
    const status = statusOf({ ...observed, reports: observed.reports.slice(1) });
    expect(status.nodes![0]!.state).to.equal("its pod is terminating");
  });

  it("reports scaling and its progress", () => {
    const observed = makeObservedState();
    const resized = {
      ...observed,
      cluster: { ...observed.cluster, spec: { ...observed.cluster.spec, size: 5 } },
    };
    const { status, reason, message } = condition(resized, "Scaled");
    expect({ status, reason }).to.deep.equal({ status: "False", reason: "ScalingInProgress" });
    expect(message).to.include("the ring has 3 members, but size is 5");
    expect(statusOf(resized)).to.deep.include({
      phase: "Scaling",
      operation: { type: "ScaleUp", phase: "pods", message: "demo: 5 pods" },
    });
  });

  it("is Scaling, not Degraded or Ready, while nodes join or leave, and reports the progress", () => {
    const waiting = statusOf(makeScalingState({ size: 5, pods: 5, members: [0, 1, 2] }));
    expect(waiting.phase).to.equal("Scaling");
    expect(waiting.operation).to.deep.equal({ type: "ScaleUp", node: "demo-3", phase: "begin" });
    const moving = makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3] });
    const progress = {
      changeId: "operator-join-0.6",
      moved: 3,
      total: 8,
      waitingFor: "5 replicas are incomplete",
    };
    const reports = moving.reports.map((report) => ({ ...report, progress }) as never);
    const status = statusOf({ ...moving, reports });
    expect(status.operation).to.deep.include({ type: "ScaleUp", node: "demo-3", phase: "transfer" });
    expect(status.operation!.message).to.include("3 of 8 replicas transferred; 5 replicas");
    const decommissioning = statusOf(
      makeScalingState({ size: 3, pods: 4, members: [0, 1, 2], left: { 3: 12 } }),
    );
    expect([decommissioning.phase, decommissioning.operation?.phase]).to.deep.equal([
      "Scaling",
      "decommission",
    ]);
    expect(decommissioning.conditions!.find(({ type }) => type === "Degraded")!.status).to.equal("False");
  });

  it("is Degraded by an unresponsive member but not by an unschedulable new pod", () => {
    const withFourthNode = (members: readonly number[], overrides: NodeOverrides) =>
      makeScalingState({ size: 4, pods: 4, members, nodeOverrides: { 3: overrides } });
    const stuck = statusOf(withFourthNode([0, 1, 2], { missing: "pod" }));
    expect(stuck).to.include({ phase: "Scaling", readyNodes: 3 });
    expect(stuck.message).to.include("demo-3");
    const isMember = (status: typeof stuck) => status.nodes!.map(({ member }) => member);
    expect(isMember(stuck)).to.deep.equal([true, true, true, false]);
    const down = statusOf(withFourthNode([0, 1, 2, 3], UNRESPONSIVE));
    expect(down.phase).to.equal("Degraded");
    expect(isMember(down)).to.deep.equal([true, true, true, true]);
  });

  it("is Degraded and explains the fix if a member has no pod although all pods respond", () => {
    const emptyNode = { id: "99999999-0000-4000-8000-000000000000", hasRing: false } as const;
    const missing = makeScalingState({
      size: 3,
      pods: 3,
      members: [0, 1, 7],
      nodeOverrides: { 2: emptyNode },
      claimCount: 4,
    });
    expect(statusOf(missing).phase).to.equal("Degraded");
    expect(condition(missing, "Ready").status).to.equal("False");
    expect(condition(missing, "Degraded")).to.include({ status: "True", reason: "MembersMissing" });
    expect(condition(missing, "Degraded").message).to.include("1 of 3").and.include("docs/recovery.md");
    const rejoining = makeScalingState({
      size: 3,
      pods: 3,
      members: [0, 1, 2],
      unlocated: [2],
      nodeOverrides: { 2: emptyNode },
    });
    expect(condition(rejoining, "Degraded").message).to.include("demo-2 came back with an empty volume");
    const zones = makeScalingState({
      size: 3,
      pods: 3,
      members: [0, 1, 2],
      spec: { zones: ["a", "b", "c"] },
    });
    const replaced = { ...zones, statefulSets: zones.statefulSets.slice(0, 2) };
    expect(condition(replaced, "Degraded").status).to.equal("False");
  });

  it("reports no member as missing while a pod that is starting may be that member", () => {
    const starting = (third: NodeOverrides): ObservedState => {
      const nodeOverrides = { 1: UNRESPONSIVE, 2: third };
      const state = makeScalingState({
        size: 3,
        pods: 3,
        members: [0, 1, 2],
        unlocated: [1, 2],
        nodeOverrides,
      });
      const creationTimestamp = state.now as unknown as Date;
      return {
        ...state,
        pods: state.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } })),
      };
    };
    for (const third of [UNRESPONSIVE, { missing: "pod" } as const]) {
      expect(condition(starting(third), "Degraded")).to.include({ status: "False", reason: "NodesStarting" });
      expect(JSON.stringify(statusOf(starting(third)))).to.not.match(/restart them|recovery\.md|network/);
    }
    const emptyNode = { id: "99999999-0000-4000-8000-000000000000", hasRing: false };
    expect(condition(starting(emptyNode), "Degraded").message).to.include("1 of 3 members cannot be found");
  });

  it("is not Degraded by a joining node that has not received the ring before the cutover", () => {
    const joining = (phase: "transfer" | "cutover") =>
      makeScalingState({
        size: 4,
        pods: 4,
        members: [0, 1, 2, 3],
        joining: [3],
        phase,
        nodeOverrides: { 3: { state: "no_ring" } },
      });
    expect(statusOf(joining("transfer")).phase).to.equal("Scaling");
    expect(statusOf(joining("cutover")).phase).to.equal("Degraded");
    const unresponsive = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 1, 2, 3],
      joining: [3],
      nodeOverrides: { 3: UNRESPONSIVE },
    });
    expect(statusOf(unresponsive).phase).to.equal("Scaling");
    const leaving = makeScalingState({
      size: 3,
      pods: 4,
      members: [0, 1, 2, 3],
      leaving: [3],
      phase: "cutover",
      nodeOverrides: { 3: { state: "left" } },
    });
    expect(statusOf(leaving).phase).to.equal("Scaling");
  });

  it("names the node that lacks capacity for a scale-down", () => {
    const full = makeScalingState({ size: 3, pods: 4, members: [0, 1, 2, 3], freeBytes: 1_000 });
    const preview = { kind: "planned", plan: leavePlan({ 2: 5_000_000 }) } as const;
    const { reason, message } = condition({ ...full, preview }, "Scaled");
    expect(reason).to.equal("InsufficientCapacity");
    expect(message).to.include("demo-2");
    expect(condition({ ...full, preview }, "Ready")).to.include({
      status: "False",
      reason: "InsufficientCapacity",
    });
    expect(statusOf({ ...full, preview }).message).to.include("demo-2");
  });

  it("shows a required action in preference to what the operator is waiting for", () => {
    const removedManually = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 2, 3],
      left: { 1: 0 },
      marked: [1],
    });
    expect(statusOf(removedManually).message).to.include("kubectl -n shop delete pvc/data-demo-1");
  });

  it("lists all advice, without affecting Ready", () => {
    const zones = ["a", "b"];
    const replication = { factor: 3, readQuorum: 1, writeQuorum: 2 };
    const unwise = makeObservedState(makeCluster({ zones, replication }));
    const { advice = [] } = statusOf(unwise);
    expect(advice.map(({ reason }) => reason)).to.deep.equal(["ReadsMayBeStale", "UnequalZones"]);
    expect(advice[0]!.message).to.include("R + W = 3");
    expect(advice[1]!.message).to.include("a 2, b 1");
    expect(condition(unwise, "Ready").status).to.equal("True");
    expect(statusOf(makeObservedState(makeCluster({ size: 4, zones }))).advice).to.equal(undefined);
  });

  it("updates lastTransitionTime only for conditions that changed", () => {
    const observed = makeObservedState();
    const first = statusOf(observed);
    const later = {
      ...observed,
      now: "2026-01-01T00:01:00Z",
      cluster: { ...observed.cluster, status: first },
    };
    expect(statusOf(later)).to.deep.equal(first);
    const down = makeObservedState(makeCluster(), [UNRESPONSIVE]);
    const changed = statusOf({ ...down, now: later.now, cluster: { ...down.cluster, status: first } });
    const times = new Map(
      changed.conditions!.map(({ type, lastTransitionTime }) => [type, lastTransitionTime]),
    );
    expect(times.get("Degraded")).to.equal("2026-01-01T00:01:00Z");
    expect(times.get("Available")).to.equal("2026-01-01T00:00:00Z");
  });

  it("never contradicts itself", async () => {
    const anyOverrides: fc.Arbitrary<NodeOverrides> = fc.record({
      ready: fc.boolean(),
      upToDate: fc.boolean(),
      hasRing: fc.boolean(),
      terminating: fc.boolean(),
      missing: fc.constantFrom(undefined, undefined, "pod", "response") as fc.Arbitrary<"pod">,
    });
    await fc.assert(
      fc.property(fc.array(anyOverrides, { minLength: 3, maxLength: 3 }), (nodeOverrides) => {
        const status = statusOf(makeObservedState(makeCluster(), nodeOverrides));
        const isTrue = (type: string) =>
          status.conditions!.find((each) => each.type === type)?.status === "True";
        if (isTrue("Ready")) expect(isTrue("Available") && !isTrue("Degraded")).to.equal(true);
        expect(status.phase === "Ready").to.equal(
          isTrue("Ready") && !["Updating", "Paused"].includes(status.phase!),
        );
        expect(status.readyNodes).to.be.at.most(status.size!);
        expect(status.conditions!.every(({ message }) => message.length > 0)).to.equal(true);
      }),
    );
  });
});
