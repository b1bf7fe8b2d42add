import type { Language } from "../callers.ts";
import { CA_FILE, type Checkout, type Cluster, goClients } from "../cluster.ts";
import type { Load } from "../generator.ts";
import type { Target } from "../system.ts";

/** The loads of the overload benchmark. */

type TargetOf = (cluster: Cluster, checkout: Checkout) => Target;

/** A load in percent of the capacity. */
export interface Phase {
  readonly percent: number;
  readonly seconds: number;
}

/** "connected" is another user, whose connections are open beforehand. New clients open a connection for each get. */
export type Bystander = "connected" | "new clients" | "another user" | "the same user";

export interface Scenario {
  readonly title: string;
  /** "import" is `dynamokv import` of new keys. */
  readonly load: Load | "import";
  /** The load is offered in an open loop, in proportion to the capacity for this. Otherwise it is a closed loop. */
  readonly capacity?: "get" | "put";
  /** Of an open loop. The default is twice the capacity for ten seconds. */
  readonly phases?: readonly Phase[];
  /** Who sends a few requests meanwhile. */
  readonly bystanders?: readonly Bystander[];
  /** How somebody else ends the 300 connections per second that they open to the first node meanwhile. */
  readonly stranger?: Pick<Load, "close-after" | "resets">;
  /** The default is plain HTTP. */
  readonly target?: TargetOf | "etcd";
  /** The open loop goes through a shipped client, and not through the generator. */
  readonly caller?: { readonly language: Language; readonly hasDeadline: boolean };
  /** Faster nodes are slowed to this many calls per second, four times which the client can offer from one core. */
  readonly slowedCapacity?: number;
  /** The nodes are restarted first. */
  readonly isCold?: true;
}

/** Clients without connections start at half of the capacity, and then overload the cluster twice. */
export const FLOOD: readonly Phase[] = [
  { percent: 50, seconds: 10 },
  { percent: 200, seconds: 8 },
  { percent: 50, seconds: 5 },
  { percent: 400, seconds: 8 },
  { percent: 50, seconds: 5 },
];

/** The flood of `--short`. */
export const SHORT_FLOOD: readonly Phase[] = FLOOD.map(({ percent }) => ({
  percent,
  seconds: percent > 100 ? 5 : 4,
}));

const raw =
  (scheme: string, ports: "endpoints" | "tlsEndpoints" | "redisEndpoints"): TargetOf =>
  (cluster) => ({
    client: "raw",
    endpoints: cluster[ports].map((address) => `${scheme}://${address}`),
  });
const http = raw("http", "endpoints");
export const tls = raw("https", "tlsEndpoints");
const redis = raw("redis", "redisEndpoints");

/** The generator has a pool for each entry. */
const separateClients = (count: number, endpoints: readonly string[]): Target => ({
  client: "raw",
  endpoints: Array.from({ length: count }, (_, i) => endpoints[i % endpoints.length]!),
});

const flood = (title: string, mode: "get" | "put", target: TargetOf | "etcd"): Scenario => ({
  title,
  load: { mode },
  capacity: mode,
  phases: FLOOD,
  bystanders: target === "etcd" ? ["connected"] : ["connected", "new clients"],
  target,
});

/** Many small clients, as the pods of an application are. */
const fleet = (clients: number, mode: "get" | "put"): Scenario => ({
  ...flood(`${mode === "get" ? "Gets" : "Puts"} of ${clients} Go clients`, mode, (cluster, checkout) => ({
    ...goClients(clients, cluster.tlsEndpoints, checkout),
    config: { CAFile: CA_FILE },
  })),
  load: { mode, cold: true },
  slowedCapacity: 6_000,
});

const LANGUAGES: Readonly<Record<Language, string>> = { node: "Node.js", python: "Python", java: "Java" };

const shipped = (language: Language, hasDeadline = true): Scenario => ({
  ...flood(`Puts of the ${LANGUAGES[language]} client${hasDeadline ? "" : ", no deadline"}`, "put", tls),
  caller: { language, hasDeadline },
  slowedCapacity: 2_000,
});

const halfLoad = (title: string, more: Partial<Scenario>): Scenario => ({
  title: `Half of the capacity, ${title}`,
  load: { mode: "get" },
  capacity: "get",
  phases: [{ percent: 50, seconds: 10 }],
  bystanders: ["new clients"],
  target: tls,
  ...more,
});

const goClient: TargetOf = (cluster, checkout) => goClients(4, cluster.endpoints, checkout);

const hotKey = (title: string, mode: Load["mode"], bucket = "bench"): Scenario => ({
  title: `Hot key: ${title}`,
  load: { mode, bucket, prefix: `hot-${mode}`, keys: 1 },
  capacity: mode === "get" ? "get" : "put",
  target: goClient,
  slowedCapacity: 2_000,
  bystanders: ["the same user"],
});

const patient = (protocol: string, target: TargetOf): Scenario => ({
  title: `1,500 patient ${protocol} clients connect at once`,
  load: { mode: "get", connections: 1_500, seconds: 15 },
  target: (cluster, checkout) => separateClients(1_500, target(cluster, checkout).endpoints),
  bystanders: ["new clients"],
});

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  "http-gets": flood("Gets over HTTP", "get", http),
  "tls-gets": flood("Gets over TLS", "get", tls),
  "redis-gets": flood("Gets over Redis", "get", redis),
  "redis-tls": flood("Gets over Redis with TLS", "get", raw("rediss", "redisEndpoints")),
  "http-puts": flood("Puts over HTTP", "put", http),
  "tls-puts": flood("Puts over TLS", "put", tls),
  "redis-puts": flood("Puts over Redis", "put", redis),
  resets: { ...flood("Gets over TLS, ended by resets", "get", tls), load: { mode: "get", resets: true } },
  queued: {
    title: "Gets over TLS that wait for a connection until their deadline",
    load: { mode: "get", queue: 100_000 },
    capacity: "get",
    bystanders: ["connected"],
    target: tls,
  },
  "go-4-gets": fleet(4, "get"),
  "go-4-puts": fleet(4, "put"),
  "go-64-gets": fleet(64, "get"),
  "go-64-puts": fleet(64, "put"),
  "go-256-gets": fleet(256, "get"),
  "go-256-puts": fleet(256, "put"),
  node: shipped("node"),
  python: shipped("python"),
  java: shipped("java"),
  "node-defaults": shipped("node", false),
  "python-defaults": shipped("python", false),
  "java-defaults": shipped("java", false),
  "etcd-gets": flood("Gets of etcd", "get", "etcd"),
  "etcd-puts": flood("Puts of etcd", "put", "etcd"),
  "no-keep-alive": halfLoad("a TLS connection for each get", {
    load: { mode: "get", "close-after": "response" },
  }),
  "tcp-checks": halfLoad("and TCP checks", { stranger: { "close-after": "connect", resets: true } }),
  "http-stranger": halfLoad("and abandoned HTTP connections", {
    stranger: { "close-after": "request" },
    target: http,
  }),
  "tls-stranger": halfLoad("and abandoned TLS connections", { stranger: { "close-after": "request" } }),
  burst: {
    title: "Burst of 500 puts to one idle node",
    load: { mode: "put", requests: 500, connections: 500 },
    target: ({ client, endpoints }) => ({ client, endpoints: endpoints.slice(0, 1) }),
  },
  "noisy-user": {
    title: "Noisy user",
    load: { mode: "put" },
    capacity: "put",
    bystanders: ["another user"],
    target: http,
  },
  "large-values": {
    title: "96 clients that put 1 MiB values",
    load: { mode: "put", connections: 96, "value-bytes": 1024 * 1024 },
    bystanders: ["another user"],
  },
  "large-overwrites": {
    title: "96 clients that overwrite 1 MiB values",
    load: { mode: "overwrite", prefix: "large", keys: 96, connections: 96, "value-bytes": 1024 * 1024 },
    bystanders: ["another user"],
  },
  "medium-values": {
    title: "192 clients that put 100 KiB values",
    load: { mode: "put", "value-bytes": 100 * 1024 },
    bystanders: ["another user"],
  },
  "hot-get": hotKey("gets", "get"),
  "hot-put": hotKey("puts", "overwrite"),
  "hot-lww": hotKey("last-write-wins puts", "overwrite", "bench.lww"),
  "hot-document": hotKey("document updates", "increment", "bench.doc"),
  "hot-conditional": hotKey("conditional puts", "conditional"),
  counter: {
    title: "600 Redis clients of one counter",
    load: { mode: "increment", keys: 1, connections: 600 },
    bystanders: ["the same user"],
    target: ({ redisEndpoints }) => ({ client: "redis", endpoints: redisEndpoints }),
  },
  "cold-start": { ...flood("Puts to nodes that have just started", "put", http), isCold: true },
  reconnect: {
    title: "1,000 TLS clients reconnect at once to a restarted node",
    load: { mode: "get", requests: 1_000, connections: 1_000, deadline: "5s" },
    bystanders: ["new clients"],
    target: (cluster, checkout) => separateClients(1_000, tls(cluster, checkout).endpoints.slice(0, 1)),
    isCold: true,
  },
  patient: patient("TLS", tls),
  "http-patient": patient("HTTP", http),
  import: { title: "An import at full speed", load: "import", bystanders: ["new clients"], target: tls },
};
