import { ADMIN_PORT, CLIENT_PORT, ENV, PEER_PORT, type SettingName } from "../../common/api/deployment.ts";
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
  name: ["name", "", "what people call this node in commands, logs and metrics; if empty, the host name"],
  dataDir: ["path", undefined, "directory for all data of this node; created if missing"],
  clusterSecretFile: ["path", undefined, "file with the secret that all nodes of the cluster share"],
  tlsCertificateFile: [
    "path",
    "",
    "PEM file with the certificate for clients; client and admin port then speak TLS only",
  ],
  tlsKeyFile: ["path", "", "PEM file with the key of that certificate"],
  tlsIssuerFile: [
    "path",
    "",
    "PEM file with an authority's certificate and key; the node then makes its own certificate",
  ],
  tlsNames: ["name,…", "", "more host names and IP addresses for the certificate that the node makes"],
  plaintextClientListen: ["host:port", "", "with TLS: a second address for clients, without it; if empty, none"],
  redisListen: ["host:port", "", "address for clients of Redis; if empty, none"],
  redisAddress: [
    "host:port",
    "",
    "load balancer to which Redis clients are sent before a stop; if empty, none",
  ],
  probeListen: [
    "host:port",
    "",
    "with TLS: an address without it, for probes and metrics alone; if empty, none",
  ],
  consoleListen: [
    "host:port",
    "",
    "with TLS: an address on the loopback without it, for administration; if empty, none",
  ],
  clientListen: ["host:port", `127.0.0.1:${CLIENT_PORT}`, "address for clients"],
  adminListen: ["host:port", `127.0.0.1:${ADMIN_PORT}`, "address for health, metrics and the admin API"],
  peerListen: ["host:port", `127.0.0.1:${PEER_PORT}`, "address for other nodes"],
  advertiseAddress: ["host:port", "", "how other nodes reach peer-listen; if empty, that address itself"],
  advertiseClientAddress: [
    "host:port",
    "",
    "how clients reach client-listen; if empty, the host of advertise-address",
  ],
  allowedHosts: [
    "name,…",
    "",
    "the host names that a node serves, besides localhost; if empty, all, but on the loopback none",
  ],
  anonymous: [
    "right",
    "",
    "what clients without a password may do until there are users; if empty, write on the loopback, else none",
  ],
  seeds: ["host:port,…", "", "peer addresses to find the other nodes; may include this node's own"],
  zone: ["name", "", "failure domain; copies of a key go to different zones if there are enough"],
  logLevel: ["level", "info", "error, warn, info or debug"],
  readQuorum: [
    "count",
    String(defaultSettings.readQuorum),
    "default R of a request; must be equal on all members during a ring change",
    [1, 7],
  ],
  writeQuorum: [
    "count",
    String(defaultSettings.writeQuorum),
    "default W of a request; must be equal on all members during a ring change",
    [1, 7],
  ],
  requestTimeoutMs: [
    "ms",
    String(defaultSettings.requestTimeoutMs),
    "default timeout of a request",
    [1, DAY_MS],
  ],
  maxRequestTimeoutMs: [
    "ms",
    String(defaultSettings.maxRequestTimeoutMs),
    "longest timeout; a request with a longer one gets this",
    [1, DAY_MS],
  ],
  maxValueBytes: ["bytes", String(MEBIBYTE), "largest value", [1, GIBIBYTE / 16]],
  maxSiblings: [
    "count",
    String(defaultSettings.maxSiblings),
    "most siblings of a key; a put that would leave more is refused",
    [1, 100_000],
  ],
  maxRecordBytes: [
    "bytes",
    String(defaultSettings.maxRecordBytes),
    "most bytes of all siblings of a key; a larger put is refused",
    [1_024, GIBIBYTE / 4],
  ],
  maxHintBytes: [
    "bytes",
    "",
    "most bytes of hints; if empty, a quarter of the volume, at most 4 GiB",
    [MEBIBYTE, 1024 * GIBIBYTE],
  ],
  maxRequests: [
    "count",
    "256",
    "concurrency limit for reads, and for writes; four times as many may queue",
    [1, 1_000_000],
  ],
  maxInflightBytes: [
    "bytes",
    "",
    "most memory for request bodies and answers; if empty, by memory; more requests get 503",
    [1, 64 * GIBIBYTE],
  ],
  maxConnections: [
    "count",
    "",
    "most client connections; a new one then closes the longest idle one; if empty, by memory",
    [1, 1_000_000],
  ],
  antiEntropyIntervalMs: [
    "ms",
    String(defaultSettings.antiEntropyIntervalMs),
    "time between two comparisons with each other owner",
    [100, DAY_MS],
  ],
  scrubIntervalMs: [
    "ms",
    String(defaultSettings.scrubIntervalMs),
    "time in which the node checks every row on disk once",
    [100, 7 * DAY_MS],
  ],
  tombstoneGcIntervalMs: [
    "ms",
    String(defaultSettings.tombstoneGcIntervalMs),
    "time between two searches for tombstones to remove; 0: never",
    [0, 7 * DAY_MS],
  ],
  tombstoneGcGraceMs: [
    "ms",
    String(defaultSettings.tombstoneGcGraceMs),
    "time between the two questions before tombstones are removed; at least twice max-request-timeout-ms",
    [1_000, DAY_MS],
  ],
  departedNodeTimeoutMs: [
    "ms",
    String(defaultSettings.departedNodeTimeoutMs),
    "how long the cluster waits for a node that left the ring with copies",
    [1_000, 365 * DAY_MS],
  ],
  readers: ["count", "2", "threads that read the database", [1, 64]],
  readCacheBytes: [
    "bytes",
    "",
    "cache for recently read records; 0: none; if empty, by memory",
    [0, 64 * GIBIBYTE],
  ],
  shutdownDelayMs: [
    "ms",
    "5000",
    "how long the node still serves after SIGTERM, while it is not ready",
    [0, DAY_MS],
  ],
};

export const settingsTable: readonly SettingDescription[] = Object.entries(ROWS).map(([key, row]) => {
  const name = key as SettingName;
  const [placeholder, defaultText, description, bounds] = row;
  return { name, env: ENV[name], flag: flagOf(ENV[name]), placeholder, defaultText, description, bounds };
});

/** DYNAMOKV_DATA_DIR → --data-dir */
function flagOf(env: string): string {
  return `--${env
    .replace(/^DYNAMOKV_/, "")
    .toLowerCase()
    .replaceAll("_", "-")}`;
}
