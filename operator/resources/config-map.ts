import type { V1ConfigMap } from "@kubernetes/client-node";
import {
  CA_FIELD,
  CLI_ENV,
  CONTAINER_SECRET_DIRECTORY,
  ENV,
  PEER_PORT,
  TLS_ADMIN_PORT,
} from "../../common/api/deployment.ts";
import type { DynamoCluster } from "../api/v1alpha1/cluster.ts";
import { OFFERED_SETTINGS } from "../api/v1alpha1/pod.ts";
import {
  clientEndpoint,
  configMapName,
  nodesServiceName,
  objectLabels,
  ownerOf,
  podNames,
  zoneShares,
} from "./metadata.ts";

/**
 * The settings of the nodes as environment variables.
 *
 * A change of the seeds restarts no node. Only a starting node reads them, and a growing cluster must not
 * restart its nodes. The same holds for the addresses that the dynamokv command in a pod uses.
 */
export function configMap(cluster: DynamoCluster): V1ConfigMap {
  return {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: {
      name: configMapName(cluster),
      namespace: cluster.metadata.namespace,
      labels: { ...objectLabels(cluster) },
      ownerReferences: [ownerOf(cluster)],
    },
    data: {
      ...nodeSettings(cluster),
      [ENV.seeds]: seeds(cluster).join(","),
      ...commandSettings(cluster),
    },
  };
}

/** That port of every node, as the dynamokv command takes a list. */
export function nodeUrls(cluster: DynamoCluster, port: number): string {
  return podNames(cluster)
    .map((pod) => `https://${pod}.${domainOf(cluster)}:${port}`)
    .join(",");
}

/** Where the dynamokv command finds the nodes, in their pods and in those that make backups. */
export function commandSettings(cluster: DynamoCluster): Readonly<Record<string, string>> {
  return {
    [CLI_ENV.endpoints]: clientEndpoint(cluster),
    [CLI_ENV.adminEndpoints]: nodeUrls(cluster, TLS_ADMIN_PORT),
    [CLI_ENV.caFile]: `${CONTAINER_SECRET_DIRECTORY}/${CA_FIELD}`,
  };
}

/** Only a change of these settings restarts the nodes. */
export function nodeSettings(cluster: DynamoCluster): Readonly<Record<string, string>> {
  const { replication, settings } = cluster.spec;
  const data: Record<string, string> = {
    [ENV.readQuorum]: String(replication.readQuorum),
    [ENV.writeQuorum]: String(replication.writeQuorum),
  };
  for (const name of OFFERED_SETTINGS) {
    const value = settings[name];
    if (value !== undefined) data[ENV[name]] = String(value);
  }
  return data;
}

/**
 * Seeds are a few pods of each zone, by name. Any of them that is up tells a starting node about the others.
 */
const SEEDS_PER_ZONE = 3;

function seeds(cluster: DynamoCluster): string[] {
  return zoneShares(cluster).flatMap(({ statefulSet, nodes }) =>
    Array.from(
      { length: Math.min(nodes, SEEDS_PER_ZONE) },
      (_, ordinal) => `${statefulSet}-${ordinal}.${domainOf(cluster)}:${PEER_PORT}`,
    ),
  );
}

function domainOf(cluster: DynamoCluster): string {
  return `${nodesServiceName(cluster)}.${cluster.metadata.namespace}.svc`;
}
