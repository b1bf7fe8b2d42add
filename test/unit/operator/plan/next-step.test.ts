import { expect } from "chai";
import * as fc from "fast-check";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import {
  makeCluster,
  IN_SYNC,
  nodeIdOf,
  makeObservedState,
  UNRESPONSIVE,
  type NodeOverrides,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";
import { type ScalingScenario, makeScalingState } from "../resizing-cluster.ts";

const EXPAND_STEP = {
  kind: "expand_claim",
  claim: "data-demo-0",
  size: "10Gi",
  reason: "VolumeResizing",
  message: "resizing PVC data-demo-0 to 10Gi",
  operation: { type: "VolumeResize" },
  event: { type: "Normal", reason: "VolumeResizing" },
};

describe("operator: nextStep", () => {
  it("does nothing for a healthy cluster", () => {
    expect(nextStep(makeObservedState())).to.deep.equal({
      kind: "none",
      reason: "Idle",
      message: "no changes are pending",
    });
  });

  it("waits for every pod before bootstrapping and names the missing one", () => {
    const step = nextStep(
      makeObservedState(makeCluster(), [{ hasRing: false }, { hasRing: false }, { missing: "pod" }]),
    );
    expect(step).to.include({ kind: "wait", reason: "WaitingForPods" });
    expect(step).to.have.property("message").that.includes("demo-2: its pod does not exist yet");
  });

  it("bootstraps a ring of all nodes when none has a ring", () => {
    const fresh = { hasRing: false };
    expect(nextStep(makeObservedState(makeCluster(), [fresh, fresh, fresh]))).to.deep.equal({
      kind: "bootstrap_ring",
      via: "demo-0",
      members: [nodeIdOf(0), nodeIdOf(1), nodeIdOf(2)],
      clusterId: "demo-11111111",
      reason: "BootstrappingRing",
      message: "bootstrapping the ring with 3 nodes",
      operation: { type: "Bootstrap", node: "demo-0" },
      event: { type: "Normal", reason: "Bootstrapped" },
    });
  });

  it("does nothing while the cluster is paused", () => {
    const step = nextStep(makeObservedState(makeCluster({ paused: true }), [{ upToDate: false }]));
    expect(step).to.include({ kind: "none", reason: "Paused" });
  });

  it("stops on two rings with the same epoch or on nodes from two clusters", () => {
    const forked = nextStep(makeObservedState(makeCluster(), [{}, { ringHash: "other" }]));
    expect(forked).to.include({ kind: "wait", reason: "RingConflict" });
    const mixed = nextStep(
      makeObservedState(makeCluster(), [{}, { clusterId: "elsewhere", upToDate: false }]),
    );
    expect(mixed).to.include({ kind: "wait", reason: "RingConflict" });
  });

  it("expands volumes before checking node health", () => {
    const full = { volume: "5Gi", ready: false, missing: "response" } as const;
    const step = nextStep(makeObservedState(makeCluster(), [full, {}, {}]));
    expect(step).to.deep.equal(EXPAND_STEP);
  });

  it("waits for a PVC to be bound before expanding it, as Kubernetes requires", () => {
    const observed = makeObservedState(makeCluster(), [{}, {}, { volume: "5Gi", missing: "pod" }]);
    const unbound = observed.claims.map((claim, index) =>
      index === 2
        ? { ...claim, spec: { ...claim.spec, volumeName: "" }, status: { phase: "Pending" } }
        : claim,
    );
    expect(nextStep({ ...observed, claims: unbound })).to.include({ kind: "wait", reason: "WaitingForPods" });
    expect(nextStep(observed)).to.include({ kind: "expand_claim", claim: "data-demo-2" });
  });

  it("recognizes a size that the API server has rewritten in another form", () => {
    const sized = (size: string, storedSize: string): ObservedState => {
      const observed = makeObservedState(
        makeCluster({ storage: { size, reclaimPolicy: "Retain", whenScaled: "Delete" } }),
      );
      const requests = { storage: storedSize };
      const statefulSets = observed.statefulSets.map((set) => ({
        ...set,
        spec: {
          ...set.spec!,
          volumeClaimTemplates: [
            { ...set.spec!.volumeClaimTemplates![0], spec: { resources: { requests } } },
          ],
        },
      }));
      const claims = observed.claims.map((claim) => ({
        ...claim,
        spec: { ...claim.spec, resources: { requests } },
      }));
      return { ...observed, statefulSets, claims };
    };
    for (const [size, storedSize] of [
      ["1.4Gi", "1503238553600m"],
      ["1e10", "10e9"],
      ["0.7Ti", "769658139443200m"],
    ] as const)
      expect(nextStep(sized(size, storedSize)).kind, size).to.equal("none");
    expect(nextStep(sized("1.4Gi", "1503238553m")).kind).to.equal("expand_claim");
  });

  it("reduces a request that no volume has reached if Kubernetes allows it", () => {
    const oversized = makeObservedState(
      makeCluster({ storage: { size: "9Ti", reclaimPolicy: "Retain", whenScaled: "Delete" } }),
    );
    const { cluster } = makeObservedState();
    const claims = (capacity: string) =>
      oversized.claims.map((claim) => ({ ...claim, status: { capacity: { storage: capacity } } }));
    const step = nextStep({ ...oversized, cluster, claims: claims("5Gi") });
    expect(step).to.deep.equal(EXPAND_STEP);
    expect(nextStep({ ...oversized, cluster, claims: claims("10Gi") }).kind).to.equal("replace_stateful_set");
  });

  it("recreates an unbound PVC that requests another size, unless it was created manually", () => {
    const small = makeObservedState(makeCluster({ storage: { ...makeCluster().spec.storage, size: "5Gi" } }));
    const templateAnnotations = small.statefulSets[0]!.spec!.volumeClaimTemplates![0]!.metadata!.annotations!;
    const observed = makeObservedState(makeCluster(), [{}, {}, { missing: "pod" }]);
    const withClaim = (annotations: Record<string, string>, volumeName = ""): ObservedState => ({
      ...observed,
      claims: observed.claims.map((claim, index) =>
        index === 2
          ? { metadata: { ...claim.metadata, annotations }, spec: { ...claim.spec, volumeName } }
          : claim,
      ),
    });
    expect(nextStep(withClaim(templateAnnotations))).to.include({
      kind: "replace_volume",
      claim: "data-demo-2",
    });
    expect(nextStep(withClaim({})).kind).to.equal("wait");
    expect(nextStep(withClaim(templateAnnotations, "has-one")).kind).to.equal("wait");
  });

  it("recreates the StatefulSet once all PVCs are expanded", () => {
    const small = makeObservedState(
      makeCluster({ storage: { size: "5Gi", reclaimPolicy: "Retain", whenScaled: "Delete" } }),
    );
    const { cluster } = makeObservedState();
    const claims = makeObservedState().claims;
    const step = nextStep({ ...small, cluster, claims });
    expect(step).to.include({ kind: "replace_stateful_set", name: "demo", uid: "uid-of-demo" });
  });
});

describe("operator: rollout", () => {
  const outdated = { upToDate: false };

  it("deletes a broken outdated pod immediately, regardless of the other nodes", () => {
    const step = nextStep(
      makeObservedState(makeCluster(), [
        outdated,
        { ...outdated, ...UNRESPONSIVE },
        { hintsPending: 9, ...outdated },
      ]),
    );
    expect(step).to.include({
      kind: "restart_pod",
      pod: "demo-1",
      method: "delete",
      uid: "uid-of-demo-1",
      resourceVersion: "7",
    });
  });

  it("evicts a healthy outdated pod when all nodes are in sync", () => {
    const step = nextStep(makeObservedState(makeCluster(), [{}, outdated, outdated]));
    expect(step).to.include({ kind: "restart_pod", pod: "demo-1", method: "evict" });
  });

  for (const [description, overrides] of [
    ["a pod is being replaced", { terminating: true }],
    ["a node is not ready", { ready: false }],
    ["a node is not responding", { missing: "response" }],
    ["a node is recovering", { state: "recovering" }],
    ["a node has pending hints", { hintsPending: 1 }],
    ["the newest node has not completed anti-entropy since it started", { uptimeSeconds: 4 }],
  ] as const satisfies readonly (readonly [string, NodeOverrides])[]) {
    it(`does not evict a healthy pod while ${description}`, () => {
      const step = nextStep(makeObservedState(makeCluster(), [outdated, {}, overrides]));
      expect(step).to.include({ kind: "wait", reason: "WaitingForConvergence" });
    });
  }

  for (const [description, spec] of [
    ["a large ring", { size: 9 }],
    ["nodes in the same zone", { size: 6, zones: ["a", "b", "c"] }],
    ["a replication factor of 1", { size: 3, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } }],
  ] as const) {
    it(`does not wait for anti-entropy between nodes that share no partition: ${description}`, () => {
      const nodeOverrides = Array.from({ length: spec.size }, () => outdated);
      const observed = makeObservedState(makeCluster(spec), nodeOverrides);
      const peerCounts = observed.reports.map(
        (report) => report.responded && Object.keys(report.status.antiEntropy.lastExchange).length,
      );
      expect(Math.max(...peerCounts.map(Number))).to.be.lessThan(spec.size - 1);
      expect(nextStep(observed)).to.include({ kind: "restart_pod", method: "evict" });
    });
  }

  describe("to an image whose nodes start but do not work", () => {
    const denying = (observed: ObservedState): ObservedState =>
      withNodeStatus(observed, "demo-1", { access: { error: "access.json is invalid" } });
    const isolated = (observed: ObservedState): ObservedState => {
      const reports = observed.reports.map((report) =>
        report.responded && report.pod === "demo-1"
          ? { ...report, members: report.members.map((member) => ({ ...member, reachable: member.self })) }
          : report,
      );
      const hints = { count: 2, handoffAgeMs: {}, pending: { [nodeIdOf(0)]: 2 } };
      return withNodeStatus({ ...observed, reports }, "demo-1", { hints });
    };

    for (const [withFault, ready, cause] of [
      [denying, true, "has no usable ACL: access.json is invalid"],
      [denying, false, "has no usable ACL: access.json is invalid"],
      [isolated, true, "cannot reach any other member"],
    ] as const)
      it(`stops at the first node and can be reverted, if it is ${ready ? "" : "not "}ready and ${cause}`, () => {
        const stopped = nextStep(
          withFault(makeObservedState(makeCluster(), [outdated, { ready }, outdated])),
        );
        expect(stopped.kind).to.equal("wait");
        expect(stopped.message).to.include(cause);
        const reverted = makeObservedState(makeCluster(), [{}, { ...outdated, ready }, {}]);
        expect(nextStep(withFault(reverted))).to.include({ kind: "restart_pod", pod: "demo-1" });
      });

    it("does not discard the hints of an isolated node together with its volume", () => {
      const observed = isolated(makeObservedState(makeCluster(), [{}, outdated, {}]));
      observed.claims[1]!.metadata!.deletionTimestamp = new Date(0);
      expect(nextStep(observed).message).to.include("demo-1 still has 2 hints");
    });
  });

  it("does not evict a healthy pod while any node is out of sync, even if another started later", () => {
    const zones = ["a", "b", "c"];
    const nodeOverrides = Array.from({ length: 6 }, (_, index) =>
      index === 0 ? { uptimeSeconds: 61 } : { ...outdated, ...(index === 1 ? { uptimeSeconds: 60 } : {}) },
    );
    const observed = makeObservedState(makeCluster({ size: 6, zones }), nodeOverrides);
    expect(nextStep(observed)).to.include({ kind: "restart_pod" });
    const [first] = observed.reports;
    const id = first!.responded ? first!.status.node.id : "";
    const reports = observed.reports.map((report) => {
      if (!report.responded) return report;
      const lastExchange = Object.fromEntries(
        Object.entries(report.status.antiEntropy.lastExchange).map(([peer, exchange]) =>
          peer === id || report === first
            ? [peer, { ...exchange, status: "failed" as const }]
            : [peer, exchange],
        ),
      );
      return { ...report, status: { ...report.status, antiEntropy: { lastExchange } } };
    });
    const step = nextStep({ ...observed, reports });
    expect(step).to.include({ kind: "wait", reason: "WaitingForConvergence" });
    expect(JSON.stringify(step)).to.contain("demo-a-0 started 61 s ago");
  });

  it("counts an exchange in the node's first second if the node itself reports it", () => {
    const observed = makeObservedState(makeCluster(), [outdated, outdated, { uptimeSeconds: 5 }]);
    expect(nextStep(observed)).to.include({ kind: "wait", reason: "WaitingForConvergence" });
    const lastExchange = { [nodeIdOf(0)]: IN_SYNC, [nodeIdOf(1)]: IN_SYNC } as never;
    const reports = observed.reports.map((report) =>
      report.responded && report.pod === "demo-2"
        ? { ...report, status: { ...report.status, antiEntropy: { lastExchange } } }
        : report,
    );
    expect(nextStep({ ...observed, reports })).to.include({ kind: "restart_pod", method: "evict" });
  });

  it("accepts the report of either of two nodes that started in the same second", () => {
    const observed = makeObservedState(makeCluster(), [outdated, outdated, outdated]);
    const [, second] = observed.reports;
    const id = second!.responded ? second!.status.node.id : "";
    const reports = observed.reports.map((report) => {
      if (!report.responded || report.pod !== "demo-0") return report;
      const { [id]: _, ...lastExchange } = report.status.antiEntropy.lastExchange;
      return { ...report, status: { ...report.status, antiEntropy: { lastExchange } } };
    });
    expect(nextStep({ ...observed, reports })).to.include({ kind: "restart_pod" });
  });

  it("never restarts a healthy pod while another one is down", async () => {
    const anyOverrides: fc.Arbitrary<NodeOverrides> = fc.record({
      ready: fc.boolean(),
      upToDate: fc.boolean(),
      terminating: fc.boolean(),
      hintsPending: fc.constantFrom(0, 1),
    });
    await fc.assert(
      fc.property(fc.array(anyOverrides, { minLength: 3, maxLength: 3 }), (nodeOverrides) => {
        const step = nextStep(makeObservedState(makeCluster(), nodeOverrides));
        if (step.kind !== "restart_pod") return;
        const chosen = nodeOverrides[Number(step.pod.slice(-1))]!;
        expect(chosen.upToDate).to.equal(false);
        const others = nodeOverrides.filter((overrides) => overrides !== chosen);
        // All nodes respond, and one that is not ready still serves its peers.
        const arePresent = others.every(({ terminating }) => terminating !== true);
        const areReady = others.every(({ ready }) => ready === true);
        expect(arePresent && (chosen.ready === false || areReady), JSON.stringify(nodeOverrides)).to.equal(
          true,
        );
      }),
    );
  });
});

describe("operator: a StatefulSet that is being recreated", () => {
  it("blocks planning, because the other StatefulSets are not the entire cluster", () => {
    const zones = ["a", "b"];
    const spec = { size: 2, zones, replication: { factor: 2, readQuorum: 1, writeQuorum: 1 } };
    const observed = makeObservedState(makeCluster(spec), [{ upToDate: false }, { missing: "response" }]);
    const statefulSets = observed.statefulSets.filter(({ metadata }) => metadata?.name === "demo-a");
    expect(nextStep({ ...observed, statefulSets })).to.include({ kind: "wait", reason: "WaitingForPods" });
    const unbootstrapped = makeObservedState(makeCluster(spec), [{ hasRing: false }, { hasRing: false }]);
    expect(nextStep(unbootstrapped).kind).to.equal("bootstrap_ring");
    expect(nextStep({ ...unbootstrapped, statefulSets })).to.include({
      kind: "wait",
      reason: "WaitingForPods",
    });
  });
});

describe("operator: a lost volume", () => {
  const emptyNode = { id: "99999999-0000-4000-8000-000000000000", hasRing: false, state: "no_ring" } as const;

  const adoptStep = {
    kind: "adopt_identity",
    pod: "demo-1",
    id: nodeIdOf(1),
    reason: "NodeRejoining",
    message:
      `demo-1 came back with an empty volume. It rejoins as member ${nodeIdOf(1)} and recovers its data ` +
      "from the other nodes",
    operation: { type: "Rejoin", node: "demo-1" },
    event: { type: "Normal", reason: "NodeRejoined" },
  };

  it("assigns the empty node the ID of the member that was at its address", () => {
    const step = nextStep(makeObservedState(makeCluster(), [{}, emptyNode, {}]));
    expect(step).to.deep.equal(adoptStep);
  });

  it("warns if the member may have had the only replica of a write", () => {
    const cluster = makeCluster({ replication: { factor: 3, readQuorum: 3, writeQuorum: 1 } });
    const step = nextStep(makeObservedState(cluster, [{}, emptyNode, {}]));
    expect(step).to.deep.include({
      kind: "adopt_identity",
      event: { type: "Warning", reason: "NodeRejoined" },
    });
  });

  describe("when no node knows the member's address", () => {
    const withUnknownAddress = (scenario: Partial<ScalingScenario> = {}): ObservedState =>
      makeScalingState({
        size: 3,
        pods: 3,
        members: [0, 1, 2],
        unlocated: [1],
        nodeOverrides: { 1: emptyNode },
        ...scenario,
      });

    it("infers the ID if exactly one member and one pod remain", () => {
      expect(nextStep(withUnknownAddress())).to.deep.equal(adoptStep);
    });

    it("infers the ID during a ring change, which may be waiting for that member", () => {
      const join = { size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3] };
      expect(nextStep(withUnknownAddress(join))).to.deep.equal(adoptStep);
    });

    it("gives the ID to the first of several new nodes", () => {
      const unjoinedNode = { id: "99999999-0000-4000-8000-000000000099", hasRing: false } as const;
      const scaledUp = { size: 4, pods: 4, nodeOverrides: { 1: emptyNode, 3: unjoinedNode } };
      expect(nextStep(withUnknownAddress(scaledUp))).to.deep.equal(adoptStep);
    });

    it("does not infer the ID if the member could come back elsewhere", () => {
      const cases: [string, Partial<ScalingScenario>][] = [
        ["two members", { members: [0, 1, 2, 7] }],
        ["an unresponsive pod", { size: 4, pods: 4, nodeOverrides: { 1: emptyNode, 3: UNRESPONSIVE } }],
        ["a PVC without a pod", { claimCount: 4 }],
      ];
      for (const [label, scenario] of cases)
        expect(nextStep(withUnknownAddress(scenario)).kind, label).to.not.equal("adopt_identity");
      expect(nextStep(withUnknownAddress({ claimCount: 4, marked: [3] })).kind).to.equal("adopt_identity");
      // The annotation is stale: this PVC's node has joined since and is the missing member.
      const staleAnnotation = withUnknownAddress({ members: [0, 2, 3], claimCount: 4, marked: [3] });
      expect(nextStep(staleAnnotation).kind).to.not.equal("adopt_identity");
    });

    it("infers the ID only within the member's zone, because another zone's StatefulSet may be missing", () => {
      const zones = ["a", "b", "c"];
      // Pods by zone: a-0 a-1, b-0, c-0.
      const scenario = { size: 4, pods: 4, members: [0, 2, 3], unlocated: [3], spec: { zones } };
      const lost = withUnknownAddress({ ...scenario, nodeOverrides: { 1: emptyNode, 3: UNRESPONSIVE } });
      const statefulSets = lost.statefulSets.filter(({ metadata }) => metadata?.name !== "demo-c");
      expect(nextStep({ ...lost, statefulSets }).kind).to.not.equal("adopt_identity");
      const three = { size: 3, pods: 3, spec: { zones } };
      expect(nextStep(withUnknownAddress(three)).kind).to.equal("adopt_identity");
    });
  });

  it("does not count a departed node among the members that must respond", () => {
    const observed = makeScalingState({
      size: 4,
      pods: 4,
      members: [0, 1, 2],
      left: { 3: 12 },
      nodeOverrides: { 1: emptyNode, 2: UNRESPONSIVE },
    });
    const reports = observed.reports.map((report) =>
      report.responded
        ? { ...report, members: report.members.map((member) => ({ ...member, reachable: false })) }
        : report,
    );
    expect(nextStep({ ...observed, reports })).to.include({ kind: "wait", reason: "WaitingForNodes" });
  });

  it("waits while another member is also unresponsive", () => {
    const step = nextStep(makeObservedState(makeCluster(), [{ missing: "response" }, emptyNode, {}]));
    expect(step).to.include({ kind: "wait", reason: "WaitingForNodes" });
  });

  it("does not reassign the ID of a member that is still reachable", () => {
    const observed = makeObservedState(makeCluster(), [{}, emptyNode, {}]);
    const reports = observed.reports.map((report) =>
      report.responded
        ? { ...report, members: report.members.map((member) => ({ ...member, reachable: true })) }
        : report,
    );
    expect(nextStep({ ...observed, reports }).kind).to.equal("wait");
  });
});
