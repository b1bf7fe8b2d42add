/**
 * What a node's surroundings may rely on: ports, names of environment variables, paths inside a container.
 * The operator writes pods by it, and the CLI and the tests find nodes by it. If a line here changes, running
 * clusters break: add, do not rename.
 */

export const CLIENT_PORT = 8080;
export const ADMIN_PORT = 9080;
export const PEER_PORT = 7080;
export const REDIS_PORT = 6379;
/** In a pod, clients and administrators use these two. The ports above have no TLS there. */
export const TLS_CLIENT_PORT = 8443;
export const TLS_ADMIN_PORT = 9443;
/** On the loopback of a pod: the admin API for `kubectl port-forward`. */
export const CONSOLE_PORT = 9079;

/** Where a container's volume and secrets are mounted. */
export const CONTAINER_DATA_DIRECTORY = "/var/lib/dynamokv";
export const CONTAINER_SECRET_DIRECTORY = "/etc/dynamokv";
/** Files in that directory, which are also the fields of Secrets. */
export const SECRET_FIELD = "cluster-secret";
/** The certificate of the authority that clients trust. */
export const CA_FIELD = "ca.crt";
/** The same certificate with its key, for nodes only. */
export const AUTHORITY_FIELD = "issuer.pem";
export const CONTAINER_SECRET_FILE = `${CONTAINER_SECRET_DIRECTORY}/${SECRET_FIELD}`;
export const CONTAINER_TEMPORARY_DIRECTORY = "/tmp";

/** What makes a container of the image a node. Its entry point is the dynamokv command. */
export const NODE_COMMAND = "node";

/** Settings of a node. `node/config/settings.ts` says what each one means. */
const SETTINGS = [
  "name",
  "dataDir",
  "clientListen",
  "adminListen",
  "peerListen",
  "advertiseAddress",
  "advertiseClientAddress",
  "allowedHosts",
  "anonymous",
  "seeds",
  "zone",
  "clusterSecretFile",
  "tlsCertificateFile",
  "tlsKeyFile",
  "tlsIssuerFile",
  "tlsNames",
  "plaintextClientListen",
  "redisListen",
  "redisAddress",
  "probeListen",
  "consoleListen",
  "logLevel",
  "readQuorum",
  "writeQuorum",
  "requestTimeoutMs",
  "maxRequestTimeoutMs",
  "maxValueBytes",
  "maxSiblings",
  "maxRecordBytes",
  "maxHintBytes",
  "maxRequests",
  "maxInflightBytes",
  "maxConnections",
  "antiEntropyIntervalMs",
  "scrubIntervalMs",
  "tombstoneGcIntervalMs",
  "tombstoneGcGraceMs",
  "departedNodeTimeoutMs",
  "readers",
  "readCacheBytes",
  "shutdownDelayMs",
] as const;

export type SettingName = (typeof SETTINGS)[number];

/** The variable of each setting. Its name follows from the setting's: DYNAMOKV_DATA_DIR from `dataDir`. */
export const ENV = Object.fromEntries(
  SETTINGS.map((name) => [name, `DYNAMOKV_${name.replace(/[A-Z]/g, "_$&").toUpperCase()}`]),
) as Readonly<Record<SettingName, string>>;

/** Variables of the dynamokv command. They may also be set where a node runs, which ignores them. */
export const CLI_ENV = {
  /** Where it finds the nodes. Comma-separated. */
  endpoints: "DYNAMOKV_ENDPOINTS",
  adminEndpoints: "DYNAMOKV_ADMIN_ENDPOINTS",
  timeoutMs: "DYNAMOKV_TIMEOUT_MS",
  caFile: "DYNAMOKV_CA_FILE",
  user: "DYNAMOKV_USER",
  password: "DYNAMOKV_PASSWORD",
  /** The image sets these two, for `dynamokv dev`: where the local cluster is, and where it listens. */
  localDirectory: "DYNAMOKV_LOCAL_DIR",
  localListen: "DYNAMOKV_LOCAL_LISTEN",
} as const;

/** Paths of the admin port that probes and scrapers use. */
export const LIVENESS_PATH = "/livez";
export const READINESS_PATH = "/readyz";
export const METRICS_PATH = "/metrics";

/**
 * node.json in a node's data directory says who the node is. An operator may put it into an empty directory.
 * The node then takes its place again as a member that lost its disk, and the others fill it.
 */
export const NODE_IDENTITY_FILE = "node.json";

/** @param createdAt ISO 8601, for people */
export function nodeIdentityText(id: string, createdAt: string): string {
  return `${JSON.stringify({ id, createdAt })}\n`;
}

/** True if only programs on the same machine can connect to this host name or IP address. */
export function isLoopback(host: string): boolean {
  return /^(?:127\.[\d.]+$|::1$|(?:.*\.)?localhost$)/i.test(host);
}

/**
 * All who ask a node for the whole cluster share one look, for this long. So a hundred browsers cost the
 * cluster as much as one.
 */
export function sharedLookMs(nodes: number): number {
  return nodes > 100 ? 5_000 : 1_000;
}
