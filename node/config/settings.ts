import {
  ADMIN_PORT,
  CLIENT_PORT,
  MAX_TIMEOUT_SCALE,
  PEER_PORT,
  settingVariable,
} from "../../common/api/deployment.ts";
import { defaultSettings } from "../core/settings.ts";
import {
  address,
  hostNames,
  integer,
  oneOf,
  peerAddresses,
  text,
  tlsNames,
  type ValueType,
  zone,
} from "./values.ts";

/**
 * The declaration of a setting. Its flag, variable and type, and its lines in `--help` and in the reference, are
 * derived from it: `dataDir` is read from --data-dir or else from DYNAMOKV_DATA_DIR.
 */
interface Row {
  readonly type: ValueType<unknown>;
  readonly description: string;
  /** Parsed like a user's input. A setting that is not required and has no default may be undefined. */
  readonly default?: string | number;
  readonly required?: true;
  /** `timeoutScale` multiplies the default, but never a value that is set explicitly. */
  readonly scaled?: true;
  /** For tests and experiments: it works, but `--help` and the reference omit it. */
  readonly hidden?: true;
}

const MEBIBYTE = 1024 ** 2;
const GIBIBYTE = 1024 ** 3;
const DAY_MS = 86_400_000;

/** A row that is named after one of the core's settings (node/core/settings.ts) sets it. */
const ROWS = {
  name: {
    type: text("name"),
    description: "node name shown in commands, logs and metrics; defaults to the host name",
  },
  dataDir: {
    type: text("path"),
    required: true,
    description: "directory for all of this node's data; created if missing",
  },
  clusterSecretFile: {
    type: text("path"),
    required: true,
    description: "file with the secret shared by all nodes of the cluster",
  },
  tlsCertificateFile: {
    type: text("path"),
    description: "PEM certificate to present to clients; the client and admin ports then require TLS",
  },
  tlsKeyFile: { type: text("path"), description: "PEM private key of that certificate" },
  tlsIssuerFile: {
    type: text("path"),
    description: "PEM file with a CA certificate and key, with which the node issues its own certificate",
  },
  tlsNames: {
    type: tlsNames,
    default: "",
    description: "additional host names and IP addresses for the certificate that the node issues",
  },
  plaintextClientListen: {
    type: address,
    description: "with TLS: additional plaintext listen address for clients; disabled if empty",
  },
  redisListen: { type: address, description: "listen address for Redis clients; disabled if empty" },
  redisAddress: {
    type: address,
    description: "load balancer to redirect Redis clients to before shutdown; disabled if empty",
  },
  redisTimeoutMs: {
    type: integer("ms", 1, DAY_MS),
    // Rails times out after one second.
    default: 800,
    scaled: true,
    description: "timeout for each key of a Redis command; doubled for writes and transactions",
  },
  redisScripts: {
    type: oneOf("boolean", ["true", "false"]),
    default: "true",
    description: "whether Redis clients can run Lua scripts: true or false",
  },
  probeListen: {
    type: address,
    description: "with TLS: plaintext listen address for probes and metrics only; disabled if empty",
  },
  consoleListen: {
    type: address,
    description: "with TLS: plaintext loopback listen address for the admin API; disabled if empty",
  },
  clientListen: {
    type: address,
    default: `127.0.0.1:${CLIENT_PORT}`,
    description: "listen address for clients",
  },
  adminListen: {
    type: address,
    default: `127.0.0.1:${ADMIN_PORT}`,
    description: "listen address for health checks, metrics and the admin API",
  },
  peerListen: {
    type: address,
    default: `127.0.0.1:${PEER_PORT}`,
    description: "listen address for other nodes",
  },
  advertiseAddress: {
    type: address,
    description: "address at which other nodes reach this node; defaults to peer-listen",
  },
  advertiseClientAddress: {
    type: address,
    description: "address at which clients reach client-listen; defaults to the host of advertise-address",
  },
  allowedHosts: {
    type: hostNames,
    default: "",
    description: "host names accepted besides localhost; if empty, any name, but on loopback no others",
  },
  anonymous: {
    type: oneOf("permission", ["none", "read", "write"]),
    description:
      "permission of anonymous clients until users exist; defaults to write on loopback, otherwise none",
  },
  seeds: {
    type: peerAddresses,
    default: "",
    description: "peer addresses used to discover the other nodes; may include this node's own",
  },
  zone: {
    type: zone,
    default: "",
    description: "failure domain; a key's replicas are placed in different zones where possible",
  },
  logLevel: {
    type: oneOf("level", ["error", "warn", "info", "debug"]),
    default: "info",
    description: "error, warn, info or debug",
  },
  readQuorum: {
    type: integer("count", 1, 7),
    default: defaultSettings.readQuorum,
    description: "default read quorum R; must be the same on all members during a ring change",
  },
  writeQuorum: {
    type: integer("count", 1, 7),
    default: defaultSettings.writeQuorum,
    description: "default write quorum W; must be the same on all members during a ring change",
  },
  timeoutScale: {
    type: integer("factor", 1, MAX_TIMEOUT_SCALE),
    default: defaultSettings.timeoutScale,
    description: "for slow or throttled CPUs: multiplies the built-in and default timeouts",
  },
  requestTimeoutMs: {
    type: integer("ms", 1, DAY_MS),
    default: defaultSettings.requestTimeoutMs,
    scaled: true,
    description: "default request timeout",
  },
  maxRequestTimeoutMs: {
    type: integer("ms", 1, DAY_MS),
    default: defaultSettings.maxRequestTimeoutMs,
    description: "maximum request timeout; longer timeouts are capped to this",
  },
  maxValueBytes: {
    type: integer("bytes", 1, GIBIBYTE / 16),
    default: MEBIBYTE,
    description: "maximum size of a value",
  },
  maxSiblings: {
    type: integer("count", 1, 100_000),
    default: defaultSettings.maxSiblings,
    description: "maximum siblings per key; a put that would exceed it is rejected",
  },
  maxRecordBytes: {
    type: integer("bytes", 1_024, GIBIBYTE / 4),
    description:
      "maximum total size of a key's siblings; defaults to five times the maximum value size, from 5 to 256 MiB",
  },
  maxHintBytes: {
    type: integer("bytes", MEBIBYTE, 1024 * GIBIBYTE),
    description: "maximum size of stored hints; defaults to a quarter of the volume, up to 4 GiB",
  },
  maxRequests: {
    type: integer("count", 1, 1_000_000),
    default: defaultSettings.maxRequests,
    description:
      "upper bound of the concurrency limit, for reads and writes separately; a user may queue four times as many",
  },
  slowRequestMs: {
    type: integer("ms", 1, DAY_MS),
    default: 250,
    scaled: true,
    description: "a request that takes longer is logged as request_slow",
  },
  maxInflightBytes: {
    type: integer("bytes", 1, 64 * GIBIBYTE),
    description:
      "memory limit for request and response bodies, above which requests get 503; default scales with memory",
  },
  maxConnections: {
    type: integer("count", 1, 1_000_000),
    description:
      "maximum client connections, above which the longest idle one is closed; default scales with memory",
  },
  antiEntropyIntervalMs: {
    type: integer("ms", 100, DAY_MS),
    default: defaultSettings.antiEntropyIntervalMs,
    description: "interval between anti-entropy exchanges with each peer replica",
  },
  scrubIntervalMs: {
    type: integer("ms", 100, 7 * DAY_MS),
    default: defaultSettings.scrubIntervalMs,
    description: "period in which the scrub verifies every row on disk",
  },
  tombstoneGcIntervalMs: {
    type: integer("ms", 0, 7 * DAY_MS),
    default: defaultSettings.tombstoneGcIntervalMs,
    description: "interval between tombstone GC scans; 0 disables them",
  },
  tombstoneGcGraceMs: {
    type: integer("ms", 1_000, DAY_MS),
    default: defaultSettings.tombstoneGcGraceMs,
    scaled: true,
    hidden: true,
    description:
      "grace period between the two confirmations of a GC round; at least twice max-request-timeout-ms",
  },
  departedNodeTimeoutMs: {
    type: integer("ms", 1_000, 365 * DAY_MS),
    default: defaultSettings.departedNodeTimeoutMs,
    description: "how long the cluster waits for a node that left the ring while still holding data",
  },
  readers: {
    type: integer("count", 1, 64),
    default: 2,
    hidden: true,
    description: "number of database reader threads",
  },
  memoryRequestBytes: {
    type: integer("bytes", 0, Number.MAX_SAFE_INTEGER),
    description: "memory reserved for the node, for which it sizes its caches instead of for its limit",
  },
  readCacheBytes: {
    type: integer("bytes", 0, 64 * GIBIBYTE),
    description: "size of the cache of recently read records; 0 disables it; default scales with memory",
  },
  shutdownDelayMs: {
    type: integer("ms", 0, DAY_MS),
    default: 5000,
    description:
      "how long the node keeps serving after SIGTERM while reporting not ready; a node that leaves the ring gets twice as long",
  },
} satisfies Record<string, Row>;

export type SettingName = keyof typeof ROWS;

export type SettingValues = { readonly [Name in SettingName]: ValueOf<(typeof ROWS)[Name]> };

type ValueOf<R extends Row> =
  | (R["type"] extends ValueType<infer T> ? T : never)
  | (R extends { default: unknown } | { required: true } ? never : undefined);

export interface Setting extends Row {
  readonly name: SettingName;
  readonly env: string;
  /** Including the two dashes. */
  readonly flag: string;
}

export const settingsTable: readonly Setting[] = Object.entries(ROWS).map(([name, row]) => ({
  ...row,
  name: name as SettingName,
  env: settingVariable(name),
  flag: `--${name.replace(/[A-Z]/g, "-$&").toLowerCase()}`,
}));
