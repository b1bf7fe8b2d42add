import type {
  V1NetworkPolicy,
  V1NetworkPolicyIngressRule,
  V1NetworkPolicyPeer,
  V1Service,
  V1ServicePort,
} from "@kubernetes/client-node";
import {
  ADMIN_PORT,
  CLIENT_PORT,
  PEER_PORT,
  REDIS_PORT,
  TLS_ADMIN_PORT,
  TLS_CLIENT_PORT,
} from "../../common/api/deployment.ts";
import { CLUSTER_LABEL, HELD_LABEL } from "../api/v1alpha1/annotations.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import {
  clientServiceName,
  networkPolicyName,
  nodesServiceName,
  objectLabels,
  ownerOf,
  selectorLabels,
} from "./metadata.ts";

/**
 * Where clients connect: any node that is ready. While clients are held back, the Service leads to no pod. An
 * application that started on half of its data would write its own defaults, and they would stay.
 */
export function clientService(cluster: DynamoCluster, { isHeld }: { readonly isHeld: boolean }): V1Service {
  const { metadata, ...header } = headerOf(cluster, clientServiceName(cluster));
  const { type, annotations } = cluster.spec.service;
  return {
    ...header,
    metadata: { ...metadata, ...(annotations === undefined ? {} : { annotations: { ...annotations } }) },
    spec: {
      type,
      selector: { ...selectorLabels(cluster), ...(isHeld ? { [HELD_LABEL]: "true" } : {}) },
      ports: clientPorts(cluster),
    },
  };
}

/**
 * Whether clients wait for the restore of a new cluster. The Service itself remembers that they were
 * admitted: that happens once.
 */
export function holdsClients({ spec }: DynamoCluster, live: V1Service | undefined): boolean {
  if (spec.restoreFrom === undefined) return false;
  return live === undefined || live.spec?.selector?.[HELD_LABEL] !== undefined;
}

/**
 * Gives each pod its name in DNS, also before it is ready. Nodes need these names to find each other and
 * become ready.
 */
export function nodesService(cluster: DynamoCluster): V1Service {
  return {
    ...headerOf(cluster, nodesServiceName(cluster)),
    spec: {
      clusterIP: "None",
      publishNotReadyAddresses: true,
      selector: { ...selectorLabels(cluster) },
      ports: [...clientPorts(cluster), portOf("admin", TLS_ADMIN_PORT), portOf("peer", PEER_PORT)],
    },
  };
}

function clientPorts({ spec }: DynamoCluster): V1ServicePort[] {
  return [
    portOf("client", TLS_CLIENT_PORT),
    ...(spec.access.plaintext ? [portOf("plain", CLIENT_PORT)] : []),
    ...(spec.redis.enabled ? [portOf("redis", REDIS_PORT)] : []),
  ];
}

/** Pods have a port of the same name. */
function portOf(name: string, port: number): V1ServicePort {
  return { name, port, targetPort: name, protocol: "TCP" };
}

function headerOf(cluster: DynamoCluster, name: string) {
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: {
      name,
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
  };
}

/**
 * Who may connect to which port of the nodes. All of them ask who is there, except the one for probes and
 * metrics. So the policy is a second lock. Undefined if the spec wants none.
 */
export function networkPolicy(
  cluster: DynamoCluster,
  operatorNamespace: string,
): V1NetworkPolicy | undefined {
  const { policy, clients, metrics } = cluster.spec.network;
  if (!policy) return undefined;
  const { "app.kubernetes.io/name": name } = selectorLabels(cluster);
  // Nodes, and the Jobs of the cluster.
  const own: V1NetworkPolicyPeer = {
    podSelector: {
      matchLabels: { "app.kubernetes.io/name": name!, [CLUSTER_LABEL]: cluster.metadata.name },
    },
  };
  const operator: V1NetworkPolicyPeer = {
    namespaceSelector: { matchLabels: { "kubernetes.io/metadata.name": operatorNamespace } },
    podSelector: {
      matchLabels: { "app.kubernetes.io/name": name!, "app.kubernetes.io/component": "operator" },
    },
  };
  return {
    apiVersion: "networking.k8s.io/v1",
    kind: "NetworkPolicy",
    metadata: {
      name: networkPolicyName(cluster),
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    spec: {
      podSelector: { matchLabels: { ...selectorLabels(cluster) } },
      policyTypes: ["Ingress"],
      ingress: [
        rule([PEER_PORT], [own]),
        rule([TLS_ADMIN_PORT], [own, operator]),
        rule(
          [TLS_CLIENT_PORT, CLIENT_PORT, REDIS_PORT],
          clients && [...(clients as V1NetworkPolicyPeer[]), own],
        ),
        // For Kubernetes, an empty list means anywhere. A rule that is missing means nowhere.
        ...(metrics?.length === 0 ? [] : [rule([ADMIN_PORT], metrics as V1NetworkPolicyPeer[] | undefined)]),
      ],
    },
  };
}

/** `from`: undefined for anywhere. The API server knows this field as `from`, and the library as `_from`. */
function rule(ports: readonly number[], from: V1NetworkPolicyPeer[] | undefined): V1NetworkPolicyIngressRule {
  return {
    ports: ports.map((port) => ({ port, protocol: "TCP" })),
    ...(from === undefined ? {} : { from }),
  };
}
