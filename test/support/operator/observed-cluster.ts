import type { V1PersistentVolumeClaim, V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import type { AdminRing, AdminStatus, NodeState } from "../../../common/api/admin.ts";
import { preferenceLists } from "../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../node/core/ring/ring.ts";
import { TEMPLATE_HASH } from "../../../operator/api/v1beta1/annotations.ts";
import type { DynamoCluster, DynamoClusterSpec } from "../../../operator/api/v1beta1/cluster.ts";
import type { NodeReport, ObservedState, QueryFault } from "../../../operator/observe/state.ts";
import { zoneShares } from "../../../operator/resources/metadata.ts";
import { resolveTemplates, statefulSet, templateHash } from "../../../operator/resources/statefulset.ts";

/** Fixtures for the observed state: a healthy three-node cluster, with per-test overrides. */

export const IMAGE = "example/dynamokv:1";

export function makeCluster(spec: Partial<DynamoClusterSpec> = {}): DynamoCluster {
  return {
    apiVersion: "dynamokv.io/v1beta1",
    kind: "DynamoCluster",
    metadata: {
      name: "demo",
      namespace: "shop",
      uid: "11111111-2222-4333-8444-555555555555",
      generation: 1,
      resourceVersion: "1",
    },
    spec: {
      size: 3,
      replication: { factor: 3, readQuorum: 2, writeQuorum: 2 },
      partitions: 8,
      storage: { size: "10Gi", reclaimPolicy: "Retain", whenScaled: "Delete" },
      resources: {},
      imagePullPolicy: "IfNotPresent",
      update: { policy: "OnSpecChange", canarySeconds: 120 },
      paused: false,
      disruptionBudget: { enabled: true },
      settings: { logLevel: "Info" },
      access: { anonymous: "None", plaintext: false, app: true },
      redis: { enabled: false },
      network: { policy: true },
      tls: {},
      service: { type: "ClusterIP" },
      pod: {},
      ...spec,
    },
  };
}

export function nodeIdOf(index: number): string {
  return `00000000-0000-4000-8000-${String(index + 1).padStart(12, "0")}`;
}

export interface NodeOverrides {
  readonly id?: string;
  readonly state?: NodeState;
  readonly ready?: boolean;
  readonly terminating?: boolean;
  /** If false, the pod runs a different template. */
  readonly upToDate?: boolean;
  /** Whether the pod does not exist, or exists but does not respond. */
  readonly missing?: "pod" | "response";
  /** Why a pod whose response is missing gave no report, although the operator reached it. */
  readonly fault?: QueryFault;
  /** What the probe port of a pod whose response is missing says. */
  readonly startupReason?: string;
  readonly hasRing?: boolean;
  readonly ringHash?: string;
  readonly clusterId?: string;
  /** Hints for the second node, and the age of the last complete handoff to it. */
  readonly hintsPending?: number;
  readonly handoffAgeMs?: number;
  readonly quorums?: Partial<AdminStatus["quorums"]>;
  readonly uptimeSeconds?: number;
  readonly volume?: string;
}

/** Every pair of peer replicas was found in sync five seconds ago. */
export const IN_SYNC = { status: "in_sync", ageMs: 5_000 } as const;

/** A pod that exists but does not respond. */
export const UNRESPONSIVE: NodeOverrides = { missing: "response", ready: false };

/** A cluster with `size` nodes, all serving the same ring unless overridden per node. */
export function makeObservedState(
  cluster: DynamoCluster = makeCluster(),
  nodeOverrides: readonly NodeOverrides[] = [],
): ObservedState {
  const sets: V1StatefulSet[] = [];
  const pods: V1Pod[] = [];
  const claims: V1PersistentVolumeClaim[] = [];
  const reports: NodeReport[] = [];
  const names: string[] = [];
  const templates = resolveTemplates({ cluster, statefulSets: [], provenTemplates: {} }, IMAGE);
  for (const share of zoneShares(cluster)) {
    const set = statefulSet(cluster, { share, template: templates.get(share.statefulSet)!, live: undefined });
    sets.push({ ...set, metadata: { ...set.metadata, uid: `uid-of-${share.statefulSet}` } });
    for (let ordinal = 0; ordinal < share.nodes; ordinal++) names.push(`${share.statefulSet}-${ordinal}`);
  }
  const ids = names.map((_, index) => nodeOverrides[index]?.id ?? nodeIdOf(index));
  names.forEach((pod, index) => {
    const overrides = nodeOverrides[index] ?? {};
    const set = sets.find(({ metadata }) => pod.startsWith(`${metadata!.name}-`))!;
    claims.push(makeClaim(pod, overrides.volume ?? String(cluster.spec.storage.size)));
    if (overrides.missing === "pod") return;
    pods.push(makePod(pod, set, overrides));
    reports.push(makeReport({ pod, id: ids[index]!, cluster, names, ids, overrides }));
  });
  const times = {
    now: "2026-01-01T00:00:00Z",
    recentCutoff: "2025-12-31T23:59:00Z",
    yesterday: "2025-12-31T00:00:00Z",
  };
  return {
    cluster,
    statefulSets: sets,
    templates,
    provenTemplates: {},
    pods,
    podCreationErrors: new Map(),
    areClientsBlocked: false,
    isRestoring: false,
    claims,
    reports,
    ...times,
  };
}

/** Overrides top-level fields of the status that one node reports. */
export function withNodeStatus(observed: ObservedState, pod: string, status: object): ObservedState {
  const reports = observed.reports.map((report) =>
    report.responded && report.pod === pod ? { ...report, status: { ...report.status, ...status } } : report,
  );
  return { ...observed, reports };
}

/** A node's anti-entropy peers, computed from the same preference lists that real nodes use. */
function peerReplicas(id: string, ring: AdminRing): readonly string[] {
  const lists = preferenceLists(ring as unknown as Ring).map(({ owners }) => owners as readonly string[]);
  return [...new Set(lists.filter((owners) => owners.includes(id)).flat())].filter((owner) => owner !== id);
}

/** Empty if the cluster has no zones. */
export function zoneOf(pod: string, { metadata, spec }: DynamoCluster): string {
  return spec.zones?.find((zone) => pod.startsWith(`${metadata.name}-${zone}-`)) ?? "";
}

function makeClaim(pod: string, size: string): V1PersistentVolumeClaim {
  return {
    metadata: { name: `data-${pod}`, namespace: "shop" },
    spec: { resources: { requests: { storage: size } }, volumeName: `volume-of-${pod}` },
    status: { capacity: { storage: size } },
  };
}

function makePod(
  pod: string,
  set: V1StatefulSet,
  { ready = true, terminating, upToDate = true }: NodeOverrides,
): V1Pod {
  const hash = upToDate ? templateHash(set.spec!.template)! : "another";
  return {
    metadata: {
      name: pod,
      namespace: "shop",
      uid: `uid-of-${pod}`,
      resourceVersion: "7",
      annotations: { [TEMPLATE_HASH]: hash },
      ownerReferences: [
        {
          apiVersion: "apps/v1",
          kind: "StatefulSet",
          name: set.metadata!.name!,
          uid: set.metadata!.uid!,
          controller: true,
        },
      ],
      ...(terminating === true ? { deletionTimestamp: new Date(0) } : {}),
    },
    status: {
      podIP: "10.0.0.1",
      conditions: [{ type: "Ready", status: ready ? "True" : "False" }],
      containerStatuses: [
        { name: "node", image: IMAGE, imageID: "", ready, restartCount: 0, state: { running: {} } },
      ],
    },
  };
}

function makeReport({
  pod,
  id,
  cluster,
  names,
  ids,
  overrides,
}: {
  pod: string;
  id: string;
  cluster: DynamoCluster;
  names: readonly string[];
  ids: readonly string[];
  overrides: NodeOverrides;
}): NodeReport {
  if (overrides.missing === "response")
    return {
      pod,
      responded: false,
      reason: "connection refused",
      fault: overrides.fault,
      startupReason: overrides.startupReason,
    };
  const hasRing = overrides.hasRing ?? true;
  const members = names.map((_, index) => nodeIdOf(index));
  const hash = overrides.ringHash ?? "abc";
  const clusterId = overrides.clusterId ?? "demo-11111111";
  const ring: AdminRing = {
    format: 1,
    clusterId,
    generation: 0,
    epoch: 1,
    hash,
    parameters: { partitions: 8, replicas: cluster.spec.replication.factor, hash: "md5", leafFormat: 1 },
    featureLevel: 1,
    members: members.map((member, index) => ({
      id: member,
      name: names[index]!,
      zone: zoneOf(names[index]!, cluster),
      state: "active",
    })),
    owners: Array.from({ length: 8 }, (_, partition) => partition % members.length),
    change: null,
    minAcceptedEpoch: 1,
    departed: [],
    buckets: [],
  };
  const { uptimeSeconds = 1_000 } = overrides;
  const status = {
    node: {
      id,
      name: pod,
      address: `${pod}.demo-nodes.shop.svc:7080`,
      zone: zoneOf(pod, cluster),
      version: "0.1.0",
      clientAddress: "",
    },
    state: overrides.state ?? (hasRing ? "serving" : "no_ring"),
    clusterId: hasRing ? clusterId : "",
    ring: { generation: 0, epoch: hasRing ? 1 : 0, hash: hasRing ? hash : "" },
    quorums: { ...cluster.spec.replication, ...overrides.quorums },
    hints: {
      pending: { [nodeIdOf(1)]: overrides.hintsPending ?? 0 },
      handoffAgeMs: { [nodeIdOf(1)]: overrides.handoffAgeMs },
      count: overrides.hintsPending ?? 0,
    },
    antiEntropy: {
      // A node knows only of exchanges since it started.
      lastExchange: Object.fromEntries(
        peerReplicas(id, ring).flatMap((peer) => (uptimeSeconds > 5 ? [[peer, IN_SYNC]] : [])),
      ),
    },
    storage: {
      keys: hasRing ? 100 : 0,
      bytes: 1_000_000,
      reusableBytes: 0,
      volumeFreeBytes: 10 * 2 ** 30,
      error: "",
      quarantined: [],
    },
    access: { error: "" },
    misplaced: { keys: 0 },
    recovery: { peersAhead: [] },
    uptimeSeconds,
  } as unknown as AdminStatus;
  return {
    pod,
    responded: true,
    status,
    ring: hasRing ? ring : undefined,
    members: members.map((member, index) => ({
      id: member,
      name: names[index]!,
      address: `${names[index]}.demo-nodes.shop.svc:7080`,
      zone: "",
      version: "0.1.0",
      clientAddress: "",
      state: "active",
      reachable: ids.includes(member),
      self: member === id,
    })) as never,
  };
}
