import type { V1ConfigMap } from "@kubernetes/client-node";
import {
  CA_FIELD,
  CLI_ENV,
  CONTAINER_SECRET_DIRECTORY,
  ENV,
  PEER_PORT,
  TLS_ADMIN_PORT,
  settingVariable,
} from "../../common/api/deployment.ts";
import { parseQuantity } from "../api/quantity.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { SPEC_SETTINGS } from "../api/v1beta1/pod.ts";
import {
  clientEndpoint,
  configMapName,
  type Labels,
  nodesServiceName,
  objectMetadata,
  podNames,
  zoneShares,
} from "./metadata.ts";

/**
 * The ConfigMap with the environment variables that change without a rollout: the seeds, which a node reads only at
 * startup, and the endpoints that the dynamokv CLI uses inside a pod.
 *
 * A container reads it again whenever it restarts, so it must hold nothing that could keep a node from starting.
 */
export function configMap(cluster: DynamoCluster, annotations: Labels = {}): V1ConfigMap {
  return {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: objectMetadata(cluster, configMapName(cluster), { annotations }),
    data: {
      [ENV.seeds]: seeds(cluster).join(","),
      ...cliSettings(cluster),
    },
  };
}

/** The pods of the members that the spec no longer has. In a move to other zones, these can be all members. */
function surplusMembers(cluster: DynamoCluster): readonly string[] {
  const desired = podNames(cluster);
  return (cluster.status?.nodes ?? []).flatMap(({ pod, member }) =>
    member && !desired.includes(pod) ? [pod] : [],
  );
}

/** The URLs of all nodes on this port, as the comma-separated list that the dynamokv CLI expects. */
export function nodeUrls(cluster: DynamoCluster, port: number): string {
  return [...surplusMembers(cluster), ...podNames(cluster)]
    .map((pod) => `https://${pod}.${nodesDomain(cluster)}:${port}`)
    .join(",");
}

/** Environment of the dynamokv CLI in node pods and backup pods. */
export function cliSettings(cluster: DynamoCluster): Readonly<Record<string, string>> {
  return {
    [CLI_ENV.endpoints]: clientEndpoint(cluster),
    [CLI_ENV.adminEndpoints]: nodeUrls(cluster, TLS_ADMIN_PORT),
    [CLI_ENV.caFile]: `${CONTAINER_SECRET_DIRECTORY}/${CA_FIELD}`,
  };
}

/** The settings that trigger a rolling restart when they change. */
export function nodeSettings(cluster: DynamoCluster): Readonly<Record<string, string>> {
  const { replication, settings } = cluster.spec;
  const data: Record<string, string> = {
    [ENV.readQuorum]: String(replication.readQuorum),
    [ENV.writeQuorum]: String(replication.writeQuorum),
  };
  for (const [field, name] of Object.entries(SPEC_SETTINGS)) {
    const value = settings[field as keyof typeof settings]?.toString();
    if (value !== undefined)
      data[settingVariable(name)] = field === name ? value.toLowerCase() : String(parseQuantity(value));
  }
  return data;
}

/** A few pods of each zone act as seeds. Any one that is up lets a starting node discover the rest. */
const SEEDS_PER_ZONE = 3;

function seeds(cluster: DynamoCluster): string[] {
  const desired = zoneShares(cluster).flatMap(({ statefulSet, nodes }) =>
    Array.from({ length: Math.min(nodes, SEEDS_PER_ZONE) }, (_, ordinal) => `${statefulSet}-${ordinal}`),
  );
  return [...desired, ...surplusMembers(cluster).slice(0, SEEDS_PER_ZONE)].map(
    (pod) => `${pod}.${nodesDomain(cluster)}:${PEER_PORT}`,
  );
}

function nodesDomain(cluster: DynamoCluster): string {
  return `${nodesServiceName(cluster)}.${cluster.metadata.namespace}.svc`;
}
