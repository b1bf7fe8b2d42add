import type { AdminRing } from "../../../common/api/admin.ts";
import type { RingPlan } from "../../../common/api/ring.ts";
import { DECOMMISSIONED_ANNOTATION } from "../../../operator/api/v1beta1/annotations.ts";
import type { DynamoClusterSpec } from "../../../operator/api/v1beta1/cluster.ts";
import type { NodeReport, ObservedState } from "../../../operator/observe/state.ts";
import {
  makeCluster,
  nodeIdOf,
  makeObservedState,
  type NodeOverrides,
  zoneOf,
} from "../../support/operator/observed-cluster.ts";

/** Describes a cluster at any point during scaling. Node i runs in the i-th pod. */
export interface ScalingScenario {
  /** The desired size. */
  readonly size: number;
  /** Total number of pods in the StatefulSets, which are built for a cluster of this size. */
  readonly pods: number;
  /** The ring members, by node index. */
  readonly members: readonly number[];
  readonly joining?: readonly number[];
  readonly leaving?: readonly number[];
  readonly phase?: "transfer" | "cutover";
  readonly changeId?: string;
  /** Former members, which have an older ring, and the number of keys that each still holds. */
  readonly left?: Readonly<Record<number, number>>;
  /** Nodes that the ring lists as departed until they have handed off all their data. */
  readonly departed?: readonly number[];
  readonly forgotten?: readonly number[];
  readonly loss?: AdminRing["loss"];
  /** Nodes whose address no responding node knows, as after a power outage. */
  readonly unlocated?: readonly number[];
  /** PVCs that are annotated as decommissioned. */
  readonly marked?: readonly number[];
  /** Number of PVCs, if there are more PVCs than pods. */
  readonly claimCount?: number;
  readonly nodeOverrides?: Readonly<Record<number, NodeOverrides>>;
  readonly spec?: Partial<DynamoClusterSpec>;
  readonly freeBytes?: number;
  readonly epoch?: number;
}

export function makeScalingState(scenario: ScalingScenario): ObservedState {
  const { size, pods, members, left = {}, marked = [], nodeOverrides = {}, spec = {} } = scenario;
  const isMember = (index: number): boolean => members.includes(index);
  const base = makeObservedState(
    makeCluster({ ...spec, size: pods }),
    Array.from({ length: pods }, (_, index) => ({
      hasRing: isMember(index) || index in left,
      ...nodeOverrides[index],
    })),
  );
  const names = Array.from(
    { length: Math.max(pods, scenario.claimCount ?? 0) },
    (_, i) => base.claims[i]?.metadata?.name ?? `data-demo-${i}`,
  );
  const ring = makeRing(
    scenario,
    base.claims.map(({ metadata }) => zoneOf(metadata!.name!.slice("data-".length), base.cluster)),
  );
  return {
    ...base,
    cluster: makeCluster({ ...spec, size }),
    claims: names.map((name, index) => ({
      ...base.claims[Math.min(index, base.claims.length - 1)]!,
      metadata: {
        name,
        namespace: "shop",
        uid: `uid-of-${name}`,
        resourceVersion: "3",
        annotations: marked.includes(index) ? { [DECOMMISSIONED_ANNOTATION]: nodeIdOf(index) } : {},
      },
    })),
    statefulSets: base.statefulSets.map((set) => ({
      ...set,
      metadata: { ...set.metadata, resourceVersion: "9" },
    })),
    reports: base.reports.map((report) => (report.responded ? adjustReport(scenario, ring, report) : report)),
  };
}

function adjustReport(
  { members, left = {}, freeBytes = 10 * 2 ** 30, pods, unlocated = [] }: ScalingScenario,
  ring: AdminRing,
  report: Extract<NodeReport, { responded: true }>,
): NodeReport {
  const index = Number(report.status.node.id.slice(-12)) - 1;
  const remainingKeys = left[index];
  const ownRing = members.includes(index)
    ? ring
    : remainingKeys === undefined
      ? undefined
      : { ...ring, epoch: 1, hash: "old" };
  // A node lists every member of its ring, with an empty address if it has had no contact with it.
  const known = [...new Set([...Array(pods).keys(), ...members])].filter(
    (other) => !unlocated.includes(other) || members.includes(other),
  );
  const listed = known.map((other) => ({
    ...report.members[0]!,
    id: nodeIdOf(other),
    ...(unlocated.includes(other) || other >= pods
      ? { address: "", reachable: false }
      : { address: report.members[other]!.address }),
    state: members.includes(other) ? ("active" as const) : ("none" as const),
  }));
  return {
    ...report,
    ring: ownRing,
    remainingKeys,
    members: ownRing === undefined ? [] : listed,
    status: {
      ...report.status,
      state: ownRing === undefined ? "no_ring" : remainingKeys === undefined ? report.status.state : "left",
      hints: { ...report.status.hints, pending: {}, count: 0 },
      storage: {
        memoryBytes: 2 ** 30,
        keys: ownRing === undefined ? 0 : 100,
        bytes: 1_000_000,
        reusableBytes: 0,
        volumeFreeBytes: freeBytes,
        error: "",
        quarantined: [],
      },
    },
  };
}

function makeRing(scenario: ScalingScenario, zones: readonly string[]): AdminRing {
  const {
    members,
    joining = [],
    leaving = [],
    phase = "transfer",
    changeId,
    epoch = 7,
    departed = [],
  } = scenario;
  const isChanging = joining.length + leaving.length > 0;
  const type = joining.length === 0 ? "leave" : leaving.length === 0 ? "join" : "replace";
  const ownersWithout = (absent: readonly number[]): number[] => {
    const present = members.flatMap((node, index) => (absent.includes(node) ? [] : [index]));
    return Array.from({ length: 8 }, (_, partition) => present[partition % present.length]!);
  };
  const change = { changeId: changeId ?? `operator-${type}-0.${epoch - 1}`, type, phase };
  return {
    format: 1,
    clusterId: "demo-11111111",
    generation: 0,
    epoch,
    hash: "new",
    parameters: {
      partitions: 8,
      replicas: scenario.spec?.replication?.factor ?? 3,
      hash: "md5",
      leafFormat: 1,
    },
    featureLevel: 1,
    members: members.map((index) => ({
      id: nodeIdOf(index),
      name: `demo-${index}`,
      zone: zones[index] ?? "",
      state: joining.includes(index) ? "joining" : leaving.includes(index) ? "leaving" : "active",
      ...(scenario.forgotten?.includes(index) && { forgotten: true }),
    })),
    owners: ownersWithout(joining),
    minAcceptedEpoch: epoch,
    departed: departed.map(nodeIdOf),
    buckets: [],
    ...(scenario.loss && { loss: scenario.loss }),
    change: isChanging ? { ...change, nextOwners: ownersWithout(leaving) } : null,
  };
}

/** Makes the PVC of demo-3 unbound. */
export function withoutVolume(observed: ObservedState): ObservedState {
  const claims = observed.claims.map((claim) =>
    claim.metadata?.name === "data-demo-3" ? { ...claim, spec: {}, status: {} } : claim,
  );
  return { ...observed, claims };
}

/** A leave plan in which each node in `gains` receives the given number of bytes. */
export function leavePlan(gains: Readonly<Record<number, number>>): RingPlan {
  return {
    generation: 0,
    epoch: 7,
    hash: "new",
    type: "leave",
    joining: [],
    leaving: [],
    nodes: Object.entries(gains).map(([index, incomingBytes]) => ({
      id: nodeIdOf(Number(index)),
      name: `demo-${index}`,
      address: "",
      zone: "",
      owned: { before: 1, after: 2 },
      replicas: { before: 1, after: 2 },
      incomingBytes,
    })),
    transfers: [],
    minReplicasMoved: 0,
    ownersMoved: 0,
    minOwnersMoved: 0,
    bytesMoved: 1,
  };
}
