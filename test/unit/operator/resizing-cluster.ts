import type { AdminRing } from "../../../common/api/admin.ts";
import type { RingPlan } from "../../../common/api/ring.ts";
import { LEFT_CLAIM } from "../../../operator/api/v1alpha1/annotations.ts";
import type { DynamoClusterSpec } from "../../../operator/api/v1alpha1/cluster.ts";
import type { NodeReport, ObservedState } from "../../../operator/observe/state.ts";
import { clusterOf, nodeIdOf, observedOf, type SketchedNode, zoneOf } from "./observed-cluster.ts";

/** Describes a cluster at any point during scaling. Node i runs in the i-th pod. */
export interface Resizing {
  /** The desired size. */
  readonly size: number;
  /** Total number of pods in the StatefulSets, which are built for a cluster of this size. */
  readonly pods: number;
  /** The ring members, by node index. */
  readonly members: readonly number[];
  readonly joining?: readonly number[];
  readonly leaving?: readonly number[];
  readonly phase?: "transfer" | "flipped";
  readonly changeId?: string;
  /** Former members, which have an older ring, and the number of keys that each still holds. */
  readonly left?: Readonly<Record<number, number>>;
  /** Nodes that the ring lists as departed until they have handed off all their data. */
  readonly departed?: readonly number[];
  /** Nodes whose address no responding node knows, as after a power outage. */
  readonly unheard?: readonly number[];
  /** PVCs that are annotated as decommissioned. */
  readonly marked?: readonly number[];
  /** Number of PVCs, if there are more PVCs than pods. */
  readonly maxClaims?: number;
  readonly sketches?: Readonly<Record<number, SketchedNode>>;
  readonly spec?: Partial<DynamoClusterSpec>;
  readonly freeBytes?: number;
  readonly epoch?: number;
}

export function resizing(given: Resizing): ObservedState {
  const { size, pods, members, left = {}, marked = [], sketches = {}, spec = {} } = given;
  const isMember = (index: number): boolean => members.includes(index);
  const made = observedOf(
    clusterOf({ ...spec, size: pods }),
    Array.from({ length: pods }, (_, index) => ({
      hasRing: isMember(index) || index in left,
      ...sketches[index],
    })),
  );
  const names = Array.from(
    { length: Math.max(pods, given.maxClaims ?? 0) },
    (_, i) => made.claims[i]?.metadata?.name ?? `data-demo-${i}`,
  );
  const ring = ringOf(
    given,
    made.claims.map(({ metadata }) => zoneOf(metadata!.name!.slice("data-".length), made.cluster)),
  );
  return {
    ...made,
    cluster: clusterOf({ ...spec, size }),
    claims: names.map((name, index) => ({
      ...made.claims[Math.min(index, made.claims.length - 1)]!,
      metadata: {
        name,
        namespace: "shop",
        uid: `uid-of-${name}`,
        resourceVersion: "3",
        annotations: marked.includes(index) ? { [LEFT_CLAIM]: nodeIdOf(index) } : {},
      },
    })),
    statefulSets: made.statefulSets.map((set) => ({
      ...set,
      metadata: { ...set.metadata, resourceVersion: "9" },
    })),
    reports: made.reports.map((report) => (report.answered ? reportIn(given, ring, report) : report)),
  };
}

function reportIn(
  { members, left = {}, freeBytes = 10 * 2 ** 30, pods, unheard = [] }: Resizing,
  ring: AdminRing,
  report: Extract<NodeReport, { answered: true }>,
): NodeReport {
  const index = Number(report.status.node.id.slice(-12)) - 1;
  const keysKept = left[index];
  const own = members.includes(index)
    ? ring
    : keysKept === undefined
      ? undefined
      : { ...ring, epoch: 1, hash: "old" };
  // A node lists every member of its ring, with an empty address if it has had no contact with it.
  const known = [...new Set([...Array(pods).keys(), ...members])].filter(
    (other) => !unheard.includes(other) || members.includes(other),
  );
  const listed = known.map((other) => ({
    ...report.members[0]!,
    id: nodeIdOf(other),
    ...(unheard.includes(other) || other >= pods
      ? { address: "", reachable: false }
      : { address: report.members[other]!.address }),
    state: members.includes(other) ? ("active" as const) : ("none" as const),
  }));
  return {
    ...report,
    ring: own,
    keysKept,
    members: own === undefined ? [] : listed,
    status: {
      ...report.status,
      state: own === undefined ? "no_ring" : keysKept === undefined ? report.status.state : "left",
      hints: { ...report.status.hints, pending: {}, count: 0 },
      storage: { keys: own === undefined ? 0 : 100, bytes: 1_000_000, volumeFreeBytes: freeBytes },
    },
  };
}

function ringOf(given: Resizing, zones: readonly string[]): AdminRing {
  const {
    members,
    joining = [],
    leaving = [],
    phase = "transfer",
    changeId,
    epoch = 7,
    departed = [],
  } = given;
  const isChanging = joining.length + leaving.length > 0;
  const type = joining.length > 0 ? "join" : "leave";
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
    parameters: { partitions: 8, replicas: given.spec?.replication?.factor ?? 3, hash: "md5", leafFormat: 1 },
    featureLevel: 1,
    members: members.map((index) => ({
      id: nodeIdOf(index),
      name: `demo-${index}`,
      zone: zones[index] ?? "",
      state: joining.includes(index) ? "joining" : leaving.includes(index) ? "leaving" : "active",
    })),
    owners: ownersWithout(joining),
    minAcceptedEpoch: epoch,
    departed: departed.map(nodeIdOf),
    buckets: [],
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
      copies: { before: 1, after: 2 },
      incomingBytes,
    })),
    transfers: [],
    minReplicasMoved: 0,
    ownersMoved: 0,
    minOwnersMoved: 0,
    bytesMoved: 1,
  };
}
