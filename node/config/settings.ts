import {
  ADMIN_PORT,
  CLIENT_PORT,
  ENV,
  MAX_TIMEOUT_SCALE,
  PEER_PORT,
  type SettingName,
} from "../../common/api/deployment.ts";
import { defaultSettings } from "../core/settings.ts";

/**
 * The table of all node settings, used by `--help`, the parser and the documentation. Each setting can be
 * given as an environment variable or as the corresponding flag (DYNAMOKV_DATA_DIR, --data-dir). The flag
 * takes precedence.
 */
export interface SettingDescription {
  readonly name: SettingName;
  readonly env: string;
  /** Including the two dashes. */
  readonly flag: string;
  /** The name of the value in `--help`. */
  readonly placeholder: string;
  /** Undefined if the setting is required. */
  readonly defaultText: string | undefined;
  /** Whether `timeoutScale` multiplies the default. It never changes a value that is set explicitly. */
  readonly isDefaultScaled: boolean;
  readonly description: string;
  /** The minimum and maximum. Undefined if the value is not a number. */
  readonly bounds: Bounds | undefined;
}

type Bounds = readonly [min: number, max: number];

type Row = readonly [
  placeholder: string,
  defaultText: string | undefined,
  description: string,
  bounds?: Bounds,
];

const MEBIBYTE = 1024 ** 2;
const GIBIBYTE = 1024 ** 3;
const DAY_MS = 86_400_000;

const ROWS: Readonly<Record<SettingName, Row>> = {
  name: ["name", "", "node name shown in commands, logs and metrics; defaults to the host name"],
  dataDir: ["path", undefined, "directory for all of this node's data; created if missing"],
  clusterSecretFile: ["path", undefined, "file with the secret shared by all nodes of the cluster"],
  tlsCertificateFile: [
    "path",
    "",
    "PEM certificate to present to clients; the client and admin ports then require TLS",
  ],
  tlsKeyFile: ["path", "", "PEM private key of that certificate"],
  tlsIssuerFile: [
    "path",
    "",
    "PEM file with a CA certificate and key, with which the node issues its own certificate",
  ],
  tlsNames: ["name,…", "", "additional host names and IP addresses for the certificate that the node issues"],
  plaintextClientListen: [
    "host:port",
    "",
    "with TLS: additional plaintext listen address for clients; disabled if empty",
  ],
  redisListen: ["host:port", "", "listen address for Redis clients; disabled if empty"],
  redisAddress: [
    "host:port",
    "",
    "load balancer to redirect Redis clients to before shutdown; disabled if empty",
  ],
  // Rails times out after one second.
  redisTimeoutMs: [
    "ms",
    "800",
    "timeout for each key of a Redis command; doubled for atomic commands",
    [1, DAY_MS],
  ],
  probeListen: [
    "host:port",
    "",
    "with TLS: plaintext listen address for probes and metrics only; disabled if empty",
  ],
  consoleListen: [
    "host:port",
    "",
    "with TLS: plaintext loopback listen address for the admin API; disabled if empty",
  ],
  clientListen: ["host:port", `127.0.0.1:${CLIENT_PORT}`, "listen address for clients"],
  adminListen: [
    "host:port",
    `127.0.0.1:${ADMIN_PORT}`,
    "listen address for health checks, metrics and the admin API",
  ],
  peerListen: ["host:port", `127.0.0.1:${PEER_PORT}`, "listen address for other nodes"],
  advertiseAddress: [
    "host:port",
    "",
    "address at which other nodes reach this node; defaults to peer-listen",
  ],
  advertiseClientAddress: [
    "host:port",
    "",
    "address at which clients reach client-listen; defaults to the host of advertise-address",
  ],
  allowedHosts: [
    "name,…",
    "",
    "host names accepted besides localhost; if empty, any name, but on loopback no others",
  ],
  anonymous: [
    "permission",
    "",
    "permission of anonymous clients until users exist; defaults to write on loopback, otherwise none",
  ],
  seeds: ["host:port,…", "", "peer addresses used to discover the other nodes; may include this node's own"],
  zone: ["name", "", "failure domain; a key's replicas are placed in different zones where possible"],
  logLevel: ["level", "info", "error, warn, info or debug"],
  readQuorum: [
    "count",
    String(defaultSettings.readQuorum),
    "default read quorum R; must be the same on all members during a ring change",
    [1, 7],
  ],
  writeQuorum: [
    "count",
    String(defaultSettings.writeQuorum),
    "default write quorum W; must be the same on all members during a ring change",
    [1, 7],
  ],
  timeoutScale: [
    "factor",
    String(defaultSettings.timeoutScale),
    "for slow or throttled CPUs: multiplies the built-in and default timeouts",
    [1, MAX_TIMEOUT_SCALE],
  ],
  requestTimeoutMs: ["ms", String(defaultSettings.requestTimeoutMs), "default request timeout", [1, DAY_MS]],
  maxRequestTimeoutMs: [
    "ms",
    String(defaultSettings.maxRequestTimeoutMs),
    "maximum request timeout; longer timeouts are capped to this",
    [1, DAY_MS],
  ],
  maxValueBytes: ["bytes", String(MEBIBYTE), "maximum size of a value", [1, GIBIBYTE / 16]],
  maxSiblings: [
    "count",
    String(defaultSettings.maxSiblings),
    "maximum siblings per key; a put that would exceed it is rejected",
    [1, 100_000],
  ],
  maxRecordBytes: [
    "bytes",
    String(defaultSettings.maxRecordBytes),
    "maximum total size of a key's siblings; a put that would exceed it is rejected",
    [1_024, GIBIBYTE / 4],
  ],
  maxHintBytes: [
    "bytes",
    "",
    "maximum size of stored hints; defaults to a quarter of the volume, up to 4 GiB",
    [MEBIBYTE, 1024 * GIBIBYTE],
  ],
  maxRequests: [
    "count",
    "256",
    "concurrency limit, for reads and writes separately; four times as many may queue",
    [1, 1_000_000],
  ],
  maxInflightBytes: [
    "bytes",
    "",
    "memory limit for request and response bodies, above which requests get 503; default scales with memory",
    [1, 64 * GIBIBYTE],
  ],
  maxConnections: [
    "count",
    "",
    "maximum client connections, above which the longest idle one is closed; default scales with memory",
    [1, 1_000_000],
  ],
  antiEntropyIntervalMs: [
    "ms",
    String(defaultSettings.antiEntropyIntervalMs),
    "interval between anti-entropy exchanges with each peer replica",
    [100, DAY_MS],
  ],
  scrubIntervalMs: [
    "ms",
    String(defaultSettings.scrubIntervalMs),
    "period in which the scrub verifies every row on disk",
    [100, 7 * DAY_MS],
  ],
  tombstoneGcIntervalMs: [
    "ms",
    String(defaultSettings.tombstoneGcIntervalMs),
    "interval between tombstone GC scans; 0 disables them",
    [0, 7 * DAY_MS],
  ],
  tombstoneGcGraceMs: [
    "ms",
    String(defaultSettings.tombstoneGcGraceMs),
    "grace period between the two confirmations of a GC round; at least twice max-request-timeout-ms",
    [1_000, DAY_MS],
  ],
  departedNodeTimeoutMs: [
    "ms",
    String(defaultSettings.departedNodeTimeoutMs),
    "how long the cluster waits for a node that left the ring while still holding data",
    [1_000, 365 * DAY_MS],
  ],
  readers: ["count", "2", "number of database reader threads", [1, 64]],
  readCacheBytes: [
    "bytes",
    "",
    "size of the cache of recently read records; 0 disables it; default scales with memory",
    [0, 64 * GIBIBYTE],
  ],
  shutdownDelayMs: [
    "ms",
    "5000",
    "how long the node keeps serving after SIGTERM while reporting not ready",
    [0, DAY_MS],
  ],
};

const SCALED_DEFAULTS: readonly SettingName[] = ["requestTimeoutMs", "redisTimeoutMs", "tombstoneGcGraceMs"];

export const settingsTable: readonly SettingDescription[] = Object.entries(ROWS).map(([key, row]) => {
  const name = key as SettingName;
  const [placeholder, defaultText, description, bounds] = row;
  const [env, isDefaultScaled] = [ENV[name], SCALED_DEFAULTS.includes(name)];
  return { name, env, flag: toFlagName(env), placeholder, defaultText, isDefaultScaled, description, bounds };
});

/** DYNAMOKV_DATA_DIR → --data-dir */
function toFlagName(env: string): string {
  return `--${env
    .replace(/^DYNAMOKV_/, "")
    .toLowerCase()
    .replaceAll("_", "-")}`;
}
