/**
 * The deployment contract of a node: ports, environment variable names and paths inside a container. The
 * operator builds pods from it, and the CLI and the tests use it to find nodes. Changing a value breaks
 * running clusters, so add entries but never rename them.
 */

export const CLIENT_PORT = 8080;
export const ADMIN_PORT = 9080;
export const PEER_PORT = 7080;
export const REDIS_PORT = 6379;
/** The TLS ports that clients and administrators use in a pod, where the ports above are plaintext. */
export const TLS_CLIENT_PORT = 8443;
export const TLS_ADMIN_PORT = 9443;
/** Serves the admin API on a pod's loopback interface, for `kubectl port-forward`. */
export const CONSOLE_PORT = 9079;

/** Mount points of the data volume and the secrets in a container. */
export const CONTAINER_DATA_DIRECTORY = "/var/lib/dynamokv";
export const CONTAINER_SECRET_DIRECTORY = "/etc/dynamokv";
/** File names in the secret directory, which are also the keys of the Kubernetes Secrets. */
export const SECRET_FIELD = "cluster-secret";
/** The CA certificate that clients trust. */
export const CA_FIELD = "ca.crt";
/** The CA certificate together with its private key. Only nodes get this file. */
export const ISSUER_FIELD = "issuer.pem";
/** Names that every node adds to the certificate that it issues to itself. */
export const LOOPBACK_NAMES = ["localhost", "127.0.0.1", "::1"] as const;
export const CONTAINER_SECRET_FILE = `${CONTAINER_SECRET_DIRECTORY}/${SECRET_FIELD}`;

/** The subcommand that runs a node. The image's entry point is the dynamokv command. */
export const NODE_COMMAND = "node";

/** The environment variable of a node's setting: `dataDir` becomes DYNAMOKV_DATA_DIR. */
export function settingVariable(name: string): string {
  return `DYNAMOKV_${name.replace(/[A-Z]/g, "_$&").toUpperCase()}`;
}

/** Those of a node's settings (node/config/settings.ts) that other programs refer to. */
const SHARED_SETTINGS = [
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
  "timeoutScale",
  "shutdownDelayMs",
  "memoryRequestBytes",
] as const;

export const ENV = Object.fromEntries(
  SHARED_SETTINGS.map((name) => [name, settingVariable(name)]),
) as Readonly<Record<(typeof SHARED_SETTINGS)[number], string>>;

/** The largest `timeoutScale`. The default request timeout must stay below the default maximum. */
export const MAX_TIMEOUT_SCALE = 20;

/** Environment variables of the CLI. They may also be set in a node's environment, where they are ignored. */
export const CLI_ENV = {
  /** Comma-separated node addresses. */
  endpoints: "DYNAMOKV_ENDPOINTS",
  adminEndpoints: "DYNAMOKV_ADMIN_ENDPOINTS",
  timeoutMs: "DYNAMOKV_TIMEOUT_MS",
  caFile: "DYNAMOKV_CA_FILE",
  user: "DYNAMOKV_USER",
  password: "DYNAMOKV_PASSWORD",
  /** Only the client libraries read it. */
  routing: "DYNAMOKV_ROUTING",
  /** The same for all attempts of one backup or restore, so that each resumes the previous one. */
  job: "DYNAMOKV_JOB",
  /** "false" puts the S3 bucket into the host name instead of the path. */
  s3PathStyle: "DYNAMOKV_S3_PATH_STYLE",
  /** The directory and listen address of the local cluster. The image sets both for `dynamokv dev`. */
  localDirectory: "DYNAMOKV_LOCAL_DIR",
  localListen: "DYNAMOKV_LOCAL_LISTEN",
} as const;

/** Paths on the admin port for probes and metric scrapers. */
export const LIVENESS_PATH = "/livez";
export const READINESS_PATH = "/readyz";
export const METRICS_PATH = "/metrics";

/** Whether this host name or IP address is reachable only from the same machine. */
export function isLoopback(host: string): boolean {
  return /^(?:127\.[\d.]+$|::1$|(?:.*\.)?localhost$)/i.test(host);
}

/**
 * How long a node caches its view of the cluster. All clients share the cached view, so a hundred browsers
 * put no more load on the cluster than one.
 */
export function clusterViewCacheMs(nodes: number): number {
  return nodes > 100 ? 5_000 : 1_000;
}
