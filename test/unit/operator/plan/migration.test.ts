import { expect } from "chai";
import { SPEC_SIZE } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import { buildNodeViews, type ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { expectedPods } from "../../../../operator/plan/pods.ts";
import { findScaleBlocker } from "../../../../operator/plan/scale.ts";
import { findLaggingClaims } from "../../../../operator/plan/volumes.ts";
import {
  makeCluster,
  makeObservedState,
  nodeIdOf,
  type NodeOverrides,
  UNRESPONSIVE,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";
import { makeScalingState } from "../resizing-cluster.ts";

const GIB = 2 ** 30;

/** The first three nodes hold `bytes` each, on volumes from when the spec asked for 100Gi. */
function onLargeVolumes(observed: ObservedState, bytes: number): ObservedState {
  const large = { storage: "100Gi" };
  const claims = observed.claims.map((claim, index) =>
    index >= 3
      ? claim
      : {
          metadata: { ...claim.metadata, annotations: { [SPEC_SIZE]: large.storage } },
          spec: { ...claim.spec, resources: { requests: large } },
          status: { capacity: large },
        },
  );
  const status = { storage: { error: "", keys: 1, bytes, reusableBytes: 0 } };
  return observed.pods
    .slice(0, 3)
    .reduce<ObservedState>((state, { metadata }) => withNodeStatus(state, metadata!.name!, status), {
      ...observed,
      claims,
    });
}

/** demo-0 has moved to the class `fast`, and the other nodes have not. */
function moving(nodes: readonly NodeOverrides[] = [], spec: Partial<DynamoClusterSpec> = {}): ObservedState {
  const storage = { ...makeCluster().spec.storage, className: "fast" };
  const observed = makeObservedState(makeCluster({ storage, ...spec }), nodes);
  const claims = observed.claims.map((claim, index) => ({
    ...claim,
    spec: { ...claim.spec, storageClassName: index === 0 ? "fast" : "slow" },
  }));
  return { ...observed, claims };
}

describe("operator: moving to another StorageClass", () => {
  it("replaces the next volume, without first expanding it", () => {
    const step = { kind: "replace_volume", pod: "demo-1", claim: "data-demo-1", isServing: true };
    expect(nextStep(moving([{}, { volume: "1Gi" }]))).to.include(step);
  });

  it("refuses to move to an empty class name, which volumes without a class already match", () => {
    const storage = { ...makeCluster().spec.storage, className: "" };
    const step = nextStep(moving([], { storage }));
    expect(step).to.include({ kind: "wait", reason: "MigrationRefused" });
    expect(step.message).to.include('StorageClass "": nothing would provision');
    expect(nextStep(makeObservedState(makeCluster({ storage }))).reason).to.equal("Idle");
  });

  const both = (status: object) =>
    withNodeStatus(withNodeStatus(moving(), "demo-1", status), "demo-2", status);
  const failed = { status: "failed", ageMs: 1 };
  const unsynced = { antiEntropy: { lastExchange: { [nodeIdOf(0)]: failed } }, uptimeSeconds: 10 };
  for (const [situation, observed] of [
    ["the previous node is being refilled", moving([{ state: "recovering" }])],
    ["the previous node has not rejoined", moving([{ id: nodeIdOf(9), hasRing: false }])],
    ["the previous node has not completed anti-entropy", moving([{ uptimeSeconds: 2 }])],
    ["a node does not respond", moving([UNRESPONSIVE])],
    ["a node is terminating", moving([{}, {}, { terminating: true }])],
    ["hints are pending", both({ hints: { count: 1, handoffAgeMs: {}, pending: { [nodeIdOf(0)]: 1 } } })],
    ["another replica is corrupt", withNodeStatus(moving(), "demo-0", { storage: { error: "corrupt" } })],
    ["the remaining nodes hold misplaced keys", both({ misplaced: { keys: 1 } })],
    ["the remaining nodes cannot complete anti-entropy", both(unsynced)],
  ] as const)
    it(`deletes no volume while ${situation}`, () => {
      expect(nextStep(observed).kind).to.be.oneOf(["wait", "adopt_identity"]);
    });

  for (const [cause, observed] of [
    ["no other replica", moving([], { replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } })],
    ["writeQuorum is 1", moving([], { replication: { factor: 3, readQuorum: 2, writeQuorum: 1 } })],
    ["it does not exist", { ...moving(), isClassMissing: true }],
  ] as const)
    it(`is refused with the message "${cause}"`, () => {
      expect(nextStep(observed)).to.include({ kind: "wait", reason: "MigrationRefused" });
      expect(nextStep(observed).message).to.include(cause);
    });
});

describe("operator: moving to smaller volumes", () => {
  /** The spec says 10Gi, and the volumes have 20Gi. */
  function oversized(specSize: string, storage: object = {}): ObservedState {
    const observed = makeObservedState(
      makeCluster(),
      [0, 1, 2].map(() => ({ volume: "20Gi" })),
    );
    for (const { metadata } of observed.claims) metadata!.annotations = { [SPEC_SIZE]: specSize };
    return withNodeStatus(observed, "demo-2", {
      storage: { error: "", bytes: 0, reusableBytes: 0, ...storage },
    });
  }

  it("replaces the volumes that the spec once asked for, but not those that were expanded by hand", () => {
    expect(nextStep(oversized("20Gi"))).to.include({ kind: "replace_volume", pod: "demo-0" });
    expect(nextStep(oversized("10Gi")).reason).to.equal("Idle");
  });

  it("does not begin unless the data of the last node fits too, not counting its free pages", () => {
    const bytes = 15 * 2 ** 30;
    const step = nextStep(oversized("20Gi", { bytes }));
    expect(step.reason).to.equal("MigrationRefused");
    expect(step.message).to.include("demo-2 would receive about 15360 MiB");
    expect(nextStep(oversized("20Gi", { bytes, reusableBytes: 10 * 2 ** 30 })).kind).to.equal(
      "replace_volume",
    );
  });

  it("keeps the PVC template until the data is known to fit", () => {
    const { statefulSets } = makeObservedState(
      makeCluster({ storage: { ...makeCluster().spec.storage, size: "100Gi" } }),
    );
    const step = (bytes: number, nodes: NodeOverrides[] = []) =>
      nextStep({ ...onLargeVolumes(makeObservedState(makeCluster(), nodes), bytes), statefulSets });
    expect(step(60 * GIB).reason).to.equal("MigrationRefused");
    expect(step(60 * GIB, [UNRESPONSIVE, UNRESPONSIVE, UNRESPONSIVE]).kind).to.equal("wait");
    expect(step(GIB).kind).to.equal("replace_stateful_set");
  });

  function scaleBlocker(observed: ObservedState): string | undefined {
    return findScaleBlocker(observed, buildNodeViews(observed, expectedPods(observed)))?.message;
  }

  it("lets no node join whose smaller volume cannot hold its share", () => {
    const growing = makeScalingState({ size: 4, pods: 4, members: [0, 1, 2] });
    expect(nextStep(onLargeVolumes(growing, GIB)).kind).to.equal("begin_change");
    expect(nextStep(onLargeVolumes(growing, 60 * GIB)).kind).to.equal("wait");
    expect(scaleBlocker(onLargeVolumes(growing, 60 * GIB))).to.include(
      "demo-3 would receive about 46080 MiB",
    );
  });

  it("expects the only node of a zone to get a whole replica", () => {
    const growing = makeScalingState({
      size: 5,
      pods: 5,
      members: [0, 1, 2],
      spec: { zones: ["a", "b", "c"] },
    });
    expect(scaleBlocker(onLargeVolumes(growing, 10 * GIB))).to.include(
      "demo-c-0 would receive about 10240 MiB",
    );
  });

  it("is reverted with a new volume if the class cannot expand the one that has moved", () => {
    const observed = makeObservedState(makeCluster(), [{ volume: "5Gi" }]);
    const lagging = (state: ObservedState) => findLaggingClaims(state).map(({ metadata }) => metadata!.name!);
    expect(nextStep(observed).kind).to.equal("expand_claim");
    expect(nextStep({ ...observed, undersizedClaims: lagging(observed) })).to.include({
      kind: "replace_volume",
      pod: "demo-0",
    });
    const unproven = makeObservedState(
      makeCluster(),
      [0, 1, 2].map(() => ({ volume: "5Gi" })),
    );
    expect(lagging(unproven)).to.deep.equal([]);
  });
});

describe("operator: moving to other hosts", () => {
  /** All pods are outdated, and the new template excludes the host of demo-1. */
  function stranded(acceptingHosts: number, storage: object, node: NodeOverrides = {}): ObservedState {
    const cluster = makeCluster({ storage: { ...makeCluster().spec.storage, ...storage } });
    const observed = makeObservedState(
      cluster,
      [0, 1, 2].map(() => ({ upToDate: false, ...node })),
    );
    return {
      ...observed,
      strandedClaims: new Map([["data-demo-1", { host: "old", acceptingHosts, currentHosts: 3 }]]),
    };
  }
  const REPLACE = { whenUnschedulable: "Replace" };

  for (const [cause, observed] of [
    ["no other host accepts the pod", stranded(0, REPLACE)],
    ["the volumes on 3 hosts would have to share the 2", stranded(2, REPLACE)],
    ["it does not exist", { ...stranded(3, REPLACE), isClassMissing: true }],
    ["storage.whenUnschedulable is Wait", stranded(3, {})],
    ["writeQuorum is 1", stranded(3, REPLACE, { quorums: { writeQuorum: 1 } })],
  ] as const)
    it(`restarts no pod if ${cause}`, () => {
      expect(nextStep(observed)).to.include({ kind: "wait", reason: "MigrationRefused" });
      expect(nextStep(observed).message).to.include(cause);
    });

  it("gives a new volume to a displaced node that has yet to join, even if the move is refused", () => {
    const storage = { ...makeCluster().spec.storage, whenUnschedulable: "Replace" } as const;
    const growing = { size: 4, pods: 4, members: [0, 1, 2], unlocated: [3], spec: { storage } };
    const base = makeScalingState({ ...growing, nodeOverrides: { 3: UNRESPONSIVE } });
    const unschedulable = {
      type: "PodScheduled",
      status: "False",
      reason: "Unschedulable",
      lastTransitionTime: "2000-01-01T00:00:00Z",
    };
    base.pods[3]!.spec = base.templates.get("demo")!.template.spec!;
    base.pods[3]!.status = { phase: "Pending", conditions: [unschedulable as never] };
    const strandedClaims = new Map([["data-demo-3", { host: "old", acceptingHosts: 4, currentHosts: 4 }]]);
    expect(nextStep({ ...base, strandedClaims, isClassMissing: true })).to.include({
      kind: "replace_volume",
      pod: "demo-3",
    });
  });

  it("keeps the volume of an evicted pod that got the new template, if the move is refused", () => {
    const cluster = makeCluster({ storage: { ...makeCluster().spec.storage, whenUnschedulable: "Replace" } });
    const base = makeObservedState(cluster, [UNRESPONSIVE, { upToDate: false }, { upToDate: false }]);
    const unschedulable = {
      type: "PodScheduled",
      status: "False",
      reason: "Unschedulable",
      lastTransitionTime: "2000-01-01T00:00:00Z",
    };
    base.pods[0]!.spec = base.templates.get("demo")!.template.spec!;
    base.pods[0]!.status = { phase: "Pending", conditions: [unschedulable as never] };
    const displaced = (acceptingHosts: number): ObservedState => ({
      ...base,
      reports: base.reports.map((report) =>
        report.responded
          ? {
              ...report,
              members: report.members.map((each) => ({ ...each, reachable: each.id !== nodeIdOf(0) })),
            }
          : report,
      ),
      strandedClaims: new Map([["data-demo-0", { host: "old", acceptingHosts, currentHosts: 3 }]]),
    });
    expect(nextStep(displaced(3))).to.include({ kind: "replace_volume", pod: "demo-0" });
    const empty = { id: "new", hasRing: false };
    const { reports } = makeObservedState(cluster, [{ ...UNRESPONSIVE, id: "unreachable" }, empty]);
    expect(nextStep({ ...displaced(3), reports }).message, "beside an empty node").to.include(
      "Revert pod.nodeSelector",
    );
    const tooSmall = onLargeVolumes(displaced(3), 60 * GIB);
    for (const observed of [
      displaced(1),
      { ...displaced(3), isClassMissing: true },
      // The others have moved, so only their data tells what the displaced node holds.
      { ...tooSmall, claims: [tooSmall.claims[0]!, ...base.claims.slice(1)] },
    ])
      expect(nextStep(observed)).to.include({ kind: "wait", reason: "MigrationRefused" });
  });
});
