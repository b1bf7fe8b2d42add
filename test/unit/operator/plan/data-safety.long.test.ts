import { expect } from "chai";
import * as fc from "fast-check";
import { LOST_ANNOTATION } from "../../../../operator/api/v1beta1/annotations.ts";
import { podNameOf } from "../../../../operator/observe/members.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import type { Step } from "../../../../operator/plan/step.ts";
import { deriveEvents } from "../../../../operator/status/cluster-events.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import { nodeIdOf, makeObservedState } from "../../../support/operator/observed-cluster.ts";
import { makeScalingState } from "../resizing-cluster.ts";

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
  readonly pod: "responds" | "recovering" | "unresponsive" | "not started" | "missing";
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

function makeScenario(slots: readonly Slot[], overrides: Partial<Scenario> = {}): Scenario {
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
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

const READY_STATUS = statusOf(makeObservedState());

function observe(scenario: Scenario): ObservedState {
  const { slots, members, pods, size, replicas, writeQuorum, isAdopted, areOthersMarked } = scenario;
  const indexes = [...slots.keys()];
  const nodeOverrides = slots.map(({ pod, isOutdated }, index) => ({
    upToDate: !isOutdated,
    ...(index < members && !holdsData(scenario, index) && { id: nodeIdOf(90 + index) }),
    ...(pod === "recovering" && ({ state: "recovering", ready: false } as const)),
    ...(!responds(scenario, index) &&
      ({ missing: pod === "missing" ? "pod" : "response", ready: false } as const)),
  }));
  const replication = { factor: replicas, readQuorum: Math.min(2, replicas), writeQuorum };
  const base = makeScalingState({
    size,
    pods,
    claimCount: slots.length,
    members: indexes.slice(0, members),
    marked: areOthersMarked ? indexes.slice(members) : [],
    unlocated: indexes.filter((index) => !slots[index]!.isRemembered),
    nodeOverrides,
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
        ...(slots[index]!.claim === "marked lost" && { annotations: { [LOST_ANNOTATION]: "true" } }),
        ...(slots[index]!.claim === "deleted" && { deletionTimestamp: new Date(0) }),
      },
    })),
    lostClaims: indexes.flatMap((index) => (slots[index]!.claim === "host gone" ? `data-demo-${index}` : [])),
    reports: base.reports.map((report) => {
      if (!report.responded) return report;
      // Nodes without a ring can all reach each other, so only the planner prevents them from bootstrapping
      // one.
      const peers = base.reports.flatMap((peer) => (peer.responded ? peer.status.node : []));
      const known =
        report.ring === undefined
          ? peers.map((peer) => ({ ...peer, reachable: true }))
          : report.members.map((member) => ({ ...member, reachable: isReachable(podNameOf(member)) }));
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
  pod: fc.constantFrom("responds", "responds", "recovering", "unresponsive", "not started", "missing"),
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

  it("destroys a volume only if its node reports it empty or responding members hold its data", async () => {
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
        expect(serving, `members that are serving: ${step.message}`).to.have.length(members - 1);
        expect(replicas, `replicas: ${step.message}`).to.be.above(1);
        // In the other cases, an administrator has chosen to discard this volume.
        if (slots[index]!.claim === "host gone") expect(writeQuorum, `W: ${step.message}`).to.be.above(1);
      }
    });
    await fc.assert(property, RUNS);
    expect([...kinds]).to.include.members(["replace_volume", "delete_claim", "restart_pod"]);
  });

  it("bootstraps a ring only if the cluster never had one and no volume holds data", async () => {
    let bootstraps = 0;
    const property = fc.property(anyScenario, (scenario) => {
      if (nextStep(observe(scenario)).kind !== "bootstrap_ring") return;
      bootstraps += 1;
      expect(scenario.members === 0 || scenario.isAdopted, "is its first ring").to.equal(true);
      expect([...scenario.slots.keys()].filter((index) => holdsData(scenario, index))).to.deep.equal([]);
    });
    await fc.assert(property, RUNS);
    expect(bootstraps).to.be.above(0);
  });

  const startOver = "`kubectl -n shop delete dyn/demo pvc/data-demo-0";
  const discard = "`kubectl -n shop delete pvc/data-demo-1 pod/demo-1 ";
  const forget = `\`kubectl -n shop exec demo-0 -- dynamokv ring forget ${nodeIdOf(1)} `;
  const oneGone = [HEALTHY, HOST_GONE, HEALTHY];
  for (const [situation, scenario, advice] of [
    ["all hosts are gone", makeScenario([HOST_GONE, HOST_GONE, HOST_GONE]), startOver],
    ["the host of the only node is gone", makeScenario([HOST_GONE]), startOver],
    [
      "all nodes have been down for a long time",
      makeScenario([{ ...HEALTHY, pod: "unresponsive" }]),
      startOver,
    ],
    ["all volumes are empty", makeScenario([EMPTY, EMPTY, EMPTY]), startOver],
    [
      "the last volume with data is on a host that is gone",
      makeScenario([EMPTY, HOST_GONE, EMPTY]),
      startOver,
    ],
    [
      "an adopted volume is on a host that is gone",
      makeScenario([EMPTY, HOST_GONE], { isAdopted: true }),
      discard,
    ],
    [
      "an adopted volume has no pod",
      makeScenario([EMPTY, HEALTHY], { isAdopted: true, pods: 1, size: 1 }),
      discard,
    ],
    ["a lost volume had the only replica", makeScenario(oneGone, { replicas: 1, writeQuorum: 1 }), forget],
    ["a lost volume may have the only replica of a write", makeScenario(oneGone, { writeQuorum: 1 }), forget],
    ["two volumes are lost", makeScenario([HEALTHY, HOST_GONE, HOST_GONE]), forget],
    [
      "a volume is lost while another is being refilled",
      makeScenario([{ ...HEALTHY, pod: "recovering" }, HOST_GONE, HEALTHY]),
      `dynamokv ring forget ${nodeIdOf(1)} --yes`,
    ],
    ["two nodes came back empty", makeScenario([HEALTHY, EMPTY, EMPTY]), forget],
  ] as const) {
    it(`requests a decision in the status and in an event if ${situation}`, () => {
      const status = statusOf(observe(scenario));
      const degraded = status.conditions!.find(({ type }) => type === "Degraded");
      expect(degraded).to.include({ status: "True", reason: "DecisionRequired", message: status.message });
      expect(status.message).to.include("You must decide").and.include(advice);
      const event = { type: "Warning", reason: "DecisionRequired", note: status.message };
      expect(deriveEvents(READY_STATUS, status)).to.deep.include(event);
    });
  }

  it("does not request a decision while the only node is restarting", () => {
    const observed = observe(makeScenario([{ ...HEALTHY, pod: "not started" }]));
    const creationTimestamp = observed.now as never;
    const pods = observed.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } }));
    expect(nextStep({ ...observed, pods })).to.include({ kind: "wait", reason: "WaitingForPods" });
  });

  it("remembers that it had a ring no matter how long no member responds", () => {
    const down = observe(makeScenario([HOST_GONE]));
    const status = statusOf({ ...down, cluster: { ...down.cluster, status: statusOf(down) } });
    expect(status).to.include({ phase: "Unavailable", clusterId: READY_STATUS.clusterId });
    const empty = observe(makeScenario([EMPTY]));
    expect(nextStep({ ...empty, cluster: { ...empty.cluster, status } }).reason).to.equal("DecisionRequired");
  });

  it("does not bootstrap a ring if a node has keys but no ring", () => {
    const observed = observe(makeScenario([EMPTY], { isAdopted: true }));
    const reports = observed.reports.map((report) =>
      report.responded
        ? { ...report, status: { ...report.status, storage: { ...report.status.storage, keys: 1 } } }
        : report,
    );
    expect(nextStep(observed).kind).to.equal("bootstrap_ring");
    expect(nextStep({ ...observed, reports }).reason).to.equal("DecisionRequired");
  });

  it("restarts a restore from a different backup only if all members report that they have no keys", () => {
    const stepWith = (slot: Slot): Step => {
      const observed = observe(makeScenario([HEALTHY, HEALTHY, slot]));
      const reports = observed.reports.map((report) =>
        report.responded
          ? { ...report, status: { ...report.status, storage: { ...report.status.storage, keys: 0 } } }
          : report,
      );
      const ownerReferences = [{ uid: observed.cluster.metadata.uid }];
      const initialRestore = { metadata: { name: "demo-restore", uid: "1", ownerReferences } } as never;
      return nextStep({
        ...observed,
        reports,
        areClientsBlocked: true,
        initialRestore,
        isRestoreOutdated: true,
      });
    };
    expect(stepWith(HEALTHY).kind).to.equal("drop_restore");
    expect(stepWith({ ...HEALTHY, pod: "unresponsive" }).kind).to.equal("wait");
  });
});
