import type {
  V1NetworkPolicy,
  V1NetworkPolicyIngressRule,
  V1NetworkPolicyPeer,
  V1Service,
  V1ServicePort,
  V1ServiceSpec,
} from "@kubernetes/client-node";
import {
  ADMIN_PORT,
  CLIENT_PORT,
  PEER_PORT,
  REDIS_PORT,
  TLS_ADMIN_PORT,
  TLS_CLIENT_PORT,
} from "../../common/api/deployment.ts";
import { CLUSTER_LABEL, RESTORING_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import {
  clientServiceName,
  networkPolicyName,
  nodesServiceName,
  objectMetadata,
  selectorLabels,
} from "./metadata.ts";

/** Builds a cluster's Services and its NetworkPolicy. */

/**
 * The Service that routes clients to any ready node. While clients are blocked it selects no pods, because an
 * application that started on partially restored data would write its own defaults, and those would persist.
 */
export function clientService(
  cluster: DynamoCluster,
  { areClientsBlocked }: { readonly areClientsBlocked: boolean },
): V1Service {
  const { annotations, labels = {}, ports = [], ...passedOn } = cluster.spec.service;
  const own = clientPorts(cluster);
  const additional = ports.filter(({ name }) => !own.some((port) => port.name === name));
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: objectMetadata(cluster, clientServiceName(cluster), { labels, annotations }),
    spec: {
      ...(passedOn as V1ServiceSpec),
      selector: { ...selectorLabels(cluster), ...(areClientsBlocked ? { [RESTORING_LABEL]: "true" } : {}) },
      ports: [
        ...own.map((port) => ({ ...port, ...ports.find(({ name }) => name === port.name) })),
        ...additional.map((port) => ({ ...servicePort("client", TLS_CLIENT_PORT), ...port })),
      ],
    },
  };
}

/**
 * Whether clients are blocked by the initial restore. They are admitted only once, which the Service's selector
 * records at that moment, and the status in case the Service is deleted. The Service of a deleted cluster with the
 * same name proves nothing.
 */
export function shouldBlockClients(
  { metadata, spec, status }: DynamoCluster,
  live: V1Service | undefined,
): boolean {
  if (spec.restoreFrom === undefined || status?.clientsAdmitted === true) return false;
  const isOwn = live?.metadata?.ownerReferences?.some(({ uid }) => uid === metadata.uid) === true;
  return !isOwn || live.spec?.selector?.[RESTORING_LABEL] !== undefined;
}

/**
 * The headless Service. It publishes pods before they are ready, because nodes must find each other by DNS
 * name in order to become ready.
 */
export function nodesService(cluster: DynamoCluster): V1Service {
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: objectMetadata(cluster, nodesServiceName(cluster)),
    spec: {
      clusterIP: "None",
      publishNotReadyAddresses: true,
      selector: { ...selectorLabels(cluster) },
      ports: [...clientPorts(cluster), servicePort("admin", TLS_ADMIN_PORT), servicePort("peer", PEER_PORT)],
    },
  };
}

function clientPorts({ spec }: DynamoCluster): V1ServicePort[] {
  return [
    servicePort("client", TLS_CLIENT_PORT),
    ...(spec.access.plaintext ? [servicePort("plain", CLIENT_PORT)] : []),
    ...(spec.redis.enabled ? [servicePort("redis", REDIS_PORT)] : []),
  ];
}

/** Targets the container port with the same name. */
function servicePort(name: string, port: number): V1ServicePort {
  return { name, port, targetPort: name, protocol: "TCP" };
}

/**
 * The NetworkPolicy for the nodes, or undefined if it is disabled. Every port except the probe and metrics
 * port authenticates its callers, so the policy is defense in depth.
 */
export function networkPolicy(
  cluster: DynamoCluster,
  {
    namespace: operatorNamespace,
    metricsPeers,
  }: { readonly namespace: string; readonly metricsPeers: readonly object[] },
): V1NetworkPolicy | undefined {
  const {
    policy,
    clients = defaultClients(cluster),
    metrics = [OWN_NAMESPACE, ...metricsPeers],
  } = cluster.spec.network;
  if (!policy) return undefined;
  const { "app.kubernetes.io/name": name } = selectorLabels(cluster);
  // The cluster's nodes and Jobs.
  const clusterPods: V1NetworkPolicyPeer = {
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
    metadata: objectMetadata(cluster, networkPolicyName(cluster)),
    spec: {
      podSelector: { matchLabels: { ...selectorLabels(cluster) } },
      policyTypes: ["Ingress"],
      ingress: [
        ingressRule([PEER_PORT], [clusterPods]),
        ingressRule([TLS_ADMIN_PORT], [clusterPods, operator]),
        ingressRule(
          [TLS_CLIENT_PORT, CLIENT_PORT, REDIS_PORT],
          clients && [...(clients as V1NetworkPolicyPeer[]), clusterPods],
        ),
        // A node that is opening its storage reports its progress only on this port.
        ingressRule([ADMIN_PORT], [...(metrics as V1NetworkPolicyPeer[]), operator]),
      ],
    },
  };
}

const OWN_NAMESPACE: V1NetworkPolicyPeer = { podSelector: {} };

/**
 * Policies are additive, so a default that admitted everyone would undo a namespace's own deny-all policy.
 * Returns undefined for an exposed Service, whose traffic arrives from addresses that are not known here.
 */
function defaultClients({ spec }: DynamoCluster): readonly V1NetworkPolicyPeer[] | undefined {
  if (spec.service.type !== "ClusterIP") return undefined;
  const granted = new Set(spec.access.grants?.flatMap((grant) => grant.namespaces));
  const namespaces = [...granted].map((namespace) => ({
    namespaceSelector: namespace === "*" ? {} : { matchLabels: { "kubernetes.io/metadata.name": namespace } },
  }));
  return [OWN_NAMESPACE, ...namespaces];
}

/**
 * An undefined `from` allows all sources. The API calls this field `from`, whereas the library calls it
 * `_from`.
 */
function ingressRule(
  ports: readonly number[],
  from: V1NetworkPolicyPeer[] | undefined,
): V1NetworkPolicyIngressRule {
  return {
    ports: ports.map((port) => ({ port, protocol: "TCP" })),
    ...(from === undefined ? {} : { from }),
  };
}
