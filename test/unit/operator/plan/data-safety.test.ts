import { expect } from "chai";
import fc from "fast-check";
import { LOST_CLAIM } from "../../../../operator/api/v1alpha1/annotations.ts";
import { podAt } from "../../../../operator/observe/members.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import type { Step } from "../../../../operator/plan/step.ts";
import { eventsOf } from "../../../../operator/status/cluster-events.ts";
import { clusterStatus } from "../../../../operator/status/cluster-status.ts";
import { factsOf } from "../../../../operator/status/facts.ts";
import { nodeIdOf, observedOf } from "../observed-cluster.ts";
import { resizing } from "../resizing-cluster.ts";

/**
 * Checks that unresponsive nodes never cause the planner to destroy data or bootstrap a second ring. The
 * generator knows what each volume really holds, while the planner sees only what Kubernetes and the
 * responding nodes report.
 */


/** Slot i is the pod demo-i and its PVC. */
interface Slot {
  /** `empty`: the volume was replaced or wiped. `unbound`: the PVC has no volume. */
  readonly volume: "intact" | "empty" | "unbound";
  /** `not started`: the container has never run in this pod. */
  readonly pod: "responds" | "recovering" | "silent" | "not started" | "missing";
  readonly claim: "in use" | "host gone" | "marked lost" | "deleted";
  readonly isOutdated: boolean;
  /** Whether the responding nodes know this node's address. */
  readonly isRemembered: boolean;
}

interface Scenario {
  readonly slots: readonly Slot[];
  /** The first `members` slots made up the ring. 0 if there never was one. */
  readonly members: number;
  /** The first `pods` slots are in the StatefulSet. The others have only a PVC. */
  readonly pods: number;
  readonly size: number;
  /** The ring's replication factor. */
  readonly replicas: number;
  readonly writeQuorum: number;
  /** A new DynamoCluster has adopted the volumes. It has no status and specifies three replicas. */
  readonly isAdopted: boolean;
  /** The operator has annotated the PVCs of non-members as decommissioned. */
  readonly areOthersMarked: boolean;
}

const HEALTHY: Slot = {
  volume: "intact",
  pod: "responds",
  claim: "in use",
  isOutdated: false,
  isRemembered: true,
};
const HOST_GONE: Slot = { ...HEALTHY, pod: "not started", claim: "host gone" };
const EMPTY: Slot = { ...HEALTHY, volume: "empty" };

function scenarioOf(slots: readonly Slot[], overrides: Partial<Scenario> = {}): Scenario {
  const { length } = slots;
  const quorums = { replicas: Math.min(3, length), writeQuorum: Math.min(2, length) };
  const counts = { members: length, pods: length, size: length };
  return { slots, ...counts, ...quorums, isAdopted: false, areOthersMarked: false, ...overrides };
}

function responds({ slots, pods }: Scenario, index: number): boolean {
  const { pod, volume } = slots[index]!;
  return index < pods && volume !== "unbound" && (pod === "responds" || pod === "recovering");
}

function holdsData({ slots, members }: Scenario, index: number): boolean {
  return index < members && slots[index]!.volume === "intact";
}

function statusOf(observed: ObservedState) {
  return clusterStatus(factsOf({ observed, step: nextStep(observed), failure: undefined }));
}

const READY_STATUS = statusOf(observedOf());

function observe(scenario: Scenario): ObservedState {
  const { slots, members, pods, size, replicas, writeQuorum, isAdopted, areOthersMarked } = scenario;
  const indexes = [...slots.keys()];
  const sketches = slots.map(({ pod, isOutdated }, index) => ({
    upToDate: !isOutdated,
    ...(index < members && !holdsData(scenario, index) && { id: nodeIdOf(90 + index) }),
    ...(pod === "recovering" && ({ state: "recovering", ready: false } as const)),
    ...(!responds(scenario, index) &&
      ({ missing: pod === "missing" ? "pod" : "answer", ready: false } as const)),
  }));
  const replication = { factor: replicas, readQuorum: Math.min(2, replicas), writeQuorum };
  const base = resizing({
    size,
    pods,
    maxClaims: slots.length,
    members: indexes.slice(0, members),
    marked: areOthersMarked ? indexes.slice(members) : [],
    unheard: indexes.filter((index) => !slots[index]!.isRemembered),
    sketches,
    spec: { replication },
  });
  const slotOf = (name: string | undefined): number => Number(name!.split("-").at(-1));
  const isReachable = (pod: string): boolean =>
    pod !== "" && responds(scenario, slotOf(pod)) && slots[slotOf(pod)]!.volume === "intact";
  const waiting = { name: "node", image: "", imageID: "", ready: false, restartCount: 0 };
  return {
    ...base,
    cluster: isAdopted
      ? { ...base.cluster, spec: { ...base.cluster.spec, replication: { ...replication, factor: 3 } } }
      : { ...base.cluster, ...(members > 0 && { status: READY_STATUS }) },
    pods: base.pods.map((pod) =>
      slots[slotOf(pod.metadata!.name)]!.pod === "not started"
        ? { ...pod, status: { containerStatuses: [{ ...waiting, state: { waiting: {} } }] } }
        : pod,
    ),
    claims: base.claims.map((claim, index) => ({
      ...claim,
      ...(slots[index]!.volume === "unbound" && { spec: {}, status: {} }),
      metadata: {
        ...claim.metadata,
        ...(slots[index]!.claim === "marked lost" && { annotations: { [LOST_CLAIM]: "true" } }),
        ...(slots[index]!.claim === "deleted" && { deletionTimestamp: new Date(0) }),
      },
    })),
    lostClaims: indexes.flatMap((index) => (slots[index]!.claim === "host gone" ? `data-demo-${index}` : [])),
    reports: base.reports.map((report) => {
      if (!report.answered) return report;
      // Nodes without a ring can all reach each other, so only the planner prevents them from bootstrapping
      // one.
      const peers = base.reports.flatMap((peer) => (peer.answered ? peer.status.node : []));
      const known =
        report.ring === undefined
          ? peers.map((peer) => ({ ...peer, reachable: true }))
          : report.members.map((member) => ({ ...member, reachable: isReachable(podAt(member)) }));
      return { ...report, members: known as never };
    }),
  };
}

/** The slots whose volumes the step destroys. A deleted PVC loses its volume when its pod terminates. */
function destroyedSlots(step: Step, { slots, pods }: Scenario): readonly number[] {
  const isNamed = (index: number): boolean => {
    if (step.kind === "replace_volume" || step.kind === "delete_claim")
      return step.claim === `data-demo-${index}`;
    if (slots[index]!.claim !== "deleted" || slots[index]!.pod === "missing") return false;
    if (step.kind === "scale_stateful_set") return index >= step.to && index < pods;
    return step.kind === "restart_pod" && step.pod === `demo-${index}`;
  };
  return [...slots.keys()].filter((index) => isNamed(index) && slots[index]!.volume !== "unbound");
}

const anySlot: fc.Arbitrary<Slot> = fc.record({
  volume: fc.constantFrom("intact", "intact", "intact", "empty", "unbound"),
  pod: fc.constantFrom("responds", "responds", "recovering", "silent", "not started", "missing"),
  claim: fc.constantFrom("in use", "host gone", "marked lost", "deleted"),
  isOutdated: fc.boolean(),
  isRemembered: fc.boolean(),
});

/** Most slots share one state, because real faults are correlated and independent samples rarely agree. */
const anyScenario: fc.Arbitrary<Scenario> = fc
  .record({
    common: fc.oneof(fc.constantFrom(HEALTHY, HOST_GONE, EMPTY, { ...EMPTY, isRemembered: false }), anySlot),
    exceptions: fc.array(fc.option(anySlot, { freq: 2, nil: undefined }), { minLength: 1, maxLength: 5 }),
    fewerMembers: fc.constantFrom(0, 0, 0, 1, 2, 5),
    fewerPods: fc.constantFrom(0, 0, 0, 1, 2),
    smallerSize: fc.constantFrom(0, 0, 0, 1, 2),
    replicas: fc.constantFrom(1, 2, 3, 3),
    writeQuorum: fc.constantFrom(1, 2, 2),
    isAdopted: fc.boolean(),
    areOthersMarked: fc.boolean(),
  })
  .map(({ common, exceptions, fewerMembers, fewerPods, smallerSize, ...rest }) => {
    const slots = exceptions.map((slot) => slot ?? common);
    const members = Math.max(0, slots.length - fewerMembers);
    const replicas = Math.max(1, Math.min(rest.replicas, members));
    const [pods, size] = [Math.max(1, slots.length - fewerPods), Math.max(1, slots.length - smallerSize)];
    const writeQuorum = Math.min(rest.writeQuorum, rest.isAdopted ? 3 : replicas);
    return { ...rest, slots, members, pods, size, replicas, writeQuorum };
  });

const RUNS = { seed: 1, numRuns: 5_000 };

describe("operator: data safety", function () {
  this.timeout(120_000);

  it("destroys a volume only if its node reports it empty or responding members hold its data", () => {
    const kinds = new Set<Step["kind"]>();
    const property = fc.property(anyScenario, (scenario) => {
      const { slots, members, replicas, writeQuorum } = scenario;
      const step = nextStep(observe(scenario));
      for (const index of destroyedSlots(step, scenario)) {
        kinds.add(step.kind);
        if (responds(scenario, index) && !holdsData(scenario, index)) continue;
        const witnesses = [...slots.keys()].filter(
          (other) => other !== index && responds(scenario, other) && holdsData(scenario, other),
        );
        expect(witnesses, `members that respond: ${step.message}`).to.not.have.length(0);
        if (step.kind === "delete_claim") expect(2 * witnesses.length, step.message).to.be.above(members);
        if (!holdsData(scenario, index)) continue;
        const serving = witnesses.filter((other) => slots[other]!.pod === "responds");
        expect(serving, `members that serve: ${step.message}`).to.have.length(members - 1);
        expect(replicas, `replicas: ${step.message}`).to.be.above(1);
        // In the other cases, an administrator has chosen to discard this volume.
        if (slots[index]!.claim === "host gone") expect(writeQuorum, `W: ${step.message}`).to.be.above(1);
      }
    });
    fc.assert(property, RUNS);
    expect([...kinds]).to.include.members(["replace_volume", "delete_claim", "restart_pod"]);
  });

  it("forms a ring only if the cluster never had one and no volume holds data", () => {
    let formations = 0;
    const property = fc.property(anyScenario, (scenario) => {
      if (nextStep(observe(scenario)).kind !== "bootstrap_ring") return;
      formations += 1;
      expect(scenario.members === 0 || scenario.isAdopted, "is its first ring").to.equal(true);
      expect([...scenario.slots.keys()].filter((index) => holdsData(scenario, index))).to.deep.equal([]);
    });
    fc.assert(property, RUNS);
    expect(formations).to.be.above(0);
  });

  const startOver = "`kubectl -n shop delete dyn/demo pvc/data-demo-0";
  const discard = "`kubectl -n shop delete pvc/data-demo-1 pod/demo-1 ";
  const oneGone = [HEALTHY, HOST_GONE, HEALTHY];
  for (const [situation, scenario, advice] of [
    ["all hosts are gone", scenarioOf([HOST_GONE, HOST_GONE, HOST_GONE]), startOver],
    ["the host of the only node is gone", scenarioOf([HOST_GONE]), startOver],
    ["all nodes have been down for long", scenarioOf([{ ...HEALTHY, pod: "silent" }]), startOver],
    ["all volumes are empty", scenarioOf([EMPTY, EMPTY, EMPTY]), startOver],
    ["the last volume with data is on a host that is gone", scenarioOf([EMPTY, HOST_GONE, EMPTY]), startOver],
    [
      "an adopted volume is on a host that is gone",
      scenarioOf([EMPTY, HOST_GONE], { isAdopted: true }),
      discard,
    ],
    [
      "an adopted volume has no pod",
      scenarioOf([EMPTY, HEALTHY], { isAdopted: true, pods: 1, size: 1 }),
      discard,
    ],
    ["a lost volume had the only replica", scenarioOf(oneGone, { replicas: 1, writeQuorum: 1 }), discard],
    [
      "a lost volume may have the only replica of a write",
      scenarioOf(oneGone, { writeQuorum: 1 }),
      LOST_CLAIM,
    ],
    ["two volumes are lost", scenarioOf([HEALTHY, HOST_GONE, HOST_GONE]), "Two volumes are lost"],
  ] as const) {
    it(`asks for a decision in status and in an event if ${situation}`, () => {
      const status = statusOf(observe(scenario));
      const degraded = status.conditions!.find(({ type }) => type === "Degraded");
      expect(degraded).to.include({ status: "True", reason: "DecisionRequired", message: status.message });
      expect(status.message).to.include("You must decide").and.include(advice);
      const event = { type: "Warning", reason: "DecisionRequired", note: status.message };
      expect(eventsOf(READY_STATUS, status)).to.deep.include(event);
    });
  }

  it("asks for no decision while the only node restarts", () => {
    const observed = observe(scenarioOf([{ ...HEALTHY, pod: "not started" }]));
    const creationTimestamp = observed.now as never;
    const pods = observed.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } }));
    expect(nextStep({ ...observed, pods })).to.include({ kind: "wait", reason: "WaitingForPods" });
  });

  it("remembers the ring however long no member responds", () => {
    const down = observe(scenarioOf([HOST_GONE]));
    const status = statusOf({ ...down, cluster: { ...down.cluster, status: statusOf(down) } });
    expect(status).to.include({ phase: "Unavailable", clusterId: READY_STATUS.clusterId });
    const empty = observe(scenarioOf([EMPTY]));
    expect(nextStep({ ...empty, cluster: { ...empty.cluster, status } }).reason).to.equal("DecisionRequired");
  });

  it("forms no ring over keys whose nodes have lost their ring", () => {
    const observed = observe(scenarioOf([EMPTY], { isAdopted: true }));
    const reports = observed.reports.map((report) =>
      report.answered
        ? { ...report, status: { ...report.status, storage: { ...report.status.storage, keys: 1 } } }
        : report,
    );
    expect(nextStep(observed).kind).to.equal("bootstrap_ring");
    expect(nextStep({ ...observed, reports }).reason).to.equal("DecisionRequired");
  });

  it("restarts a restore from another backup only if all members report that they have no keys", () => {
    const stepWith = (slot: Slot): Step => {
      const observed = observe(scenarioOf([HEALTHY, HEALTHY, slot]));
      const reports = observed.reports.map((report) =>
        report.answered
          ? { ...report, status: { ...report.status, storage: { ...report.status.storage, keys: 0 } } }
          : report,
      );
      const ownerReferences = [{ uid: observed.cluster.metadata.uid }];
      const firstRestore = { metadata: { name: "demo-restore", uid: "1", ownerReferences } } as never;
      return nextStep({ ...observed, reports, isHeld: true, firstRestore, isRestoreOutdated: true });
    };
    expect(stepWith(HEALTHY).kind).to.equal("drop_restore");
    expect(stepWith({ ...HEALTHY, pod: "silent" }).kind).to.equal("wait");
  });
});
