import type { Cluster } from "../cluster.ts";
import type { Load } from "../generator.ts";

/** The loads of the overload benchmark. */

export type Target = (cluster: Cluster) => Pick<Cluster, "client" | "endpoints">;

export interface Scenario {
  readonly title: string;
  readonly load: Load;
  /** The load is offered in an open loop, at `--load` percent of the capacity for this. Otherwise it is a closed loop. */
  readonly capacity?: "get" | "put";
  /** The load rises gradually to half of the capacity instead, so that the storm of a step does not hide the result. */
  readonly isHalfLoad?: true;
  /** There is no overload. The load at which the cluster must recover arrives at once, from clients without connections. */
  readonly isStep?: true;
  /** Who sends a few requests meanwhile. New clients open a connection to the first node for each. */
  readonly bystander?: "another user" | "the same user" | "new clients";
  /** How somebody else ends the 300 connections per second that they open to the first node meanwhile. */
  readonly stranger?: Pick<Load, "close-after" | "resets">;
  readonly target?: Target;
  /** The nodes are restarted first. */
  readonly isCold?: true;
  /** Afterwards the load falls below the capacity, and the cluster must recover. */
  readonly recovers?: true;
}

const raw =
  (scheme: string, ports: "endpoints" | "tlsEndpoints" | "redisEndpoints"): Target =>
  (cluster) => ({
    client: "raw",
    endpoints: cluster[ports].map((address) => `${scheme}://${address}`),
  });
const [http, tls] = [raw("http", "endpoints"), raw("https", "tlsEndpoints")];
export const redis = raw("redis", "redisEndpoints");

const storm = (title: string, mode: "get" | "put", target: Target): Scenario => ({
  title,
  load: { mode },
  capacity: mode,
  bystander: "new clients",
  target,
  recovers: true,
});

const halfLoad = (title: string, more: Partial<Scenario>): Scenario => ({
  title: `Half of the capacity, ${title}`,
  load: { mode: "get" },
  capacity: "get",
  isHalfLoad: true,
  bystander: "new clients",
  target: tls,
  ...more,
});

const hotKey = (title: string, mode: Load["mode"], bucket = "bench"): Scenario => ({
  title: `Hot key: ${title}`,
  load: { mode, bucket, prefix: `hot-${mode}`, keys: 1 },
  capacity: mode === "get" ? "get" : "put",
  bystander: "the same user",
});

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  "http-gets": storm("Gets over HTTP", "get", http),
  "tls-gets": storm("Gets over TLS", "get", tls),
  "redis-gets": storm("Gets over Redis", "get", redis),
  "http-puts": storm("Puts over HTTP", "put", http),
  "tls-puts": storm("Puts over TLS", "put", tls),
  "redis-puts": storm("Puts over Redis", "put", redis),
  "redis-tls": storm("Gets over Redis with TLS", "get", raw("rediss", "redisEndpoints")),
  resets: { ...storm("Gets over TLS, ended by resets", "get", tls), load: { mode: "get", resets: true } },
  step: { ...storm("A step from no load, over TLS", "get", tls), isStep: true },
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
  "noisy-user": { title: "Noisy user", load: { mode: "put" }, capacity: "put", bystander: "another user" },
  "large-values": {
    title: "96 clients that put 1 MiB values",
    load: { mode: "put", connections: 96, "value-bytes": 1024 * 1024 },
    bystander: "another user",
  },
  "large-overwrites": {
    title: "96 clients that overwrite 1 MiB values",
    load: { mode: "overwrite", prefix: "large", keys: 96, connections: 96, "value-bytes": 1024 * 1024 },
    bystander: "another user",
  },
  "medium-values": {
    title: "192 clients that put 100 KiB values",
    load: { mode: "put", "value-bytes": 100 * 1024 },
    bystander: "another user",
  },
  "hot-get": hotKey("gets", "get"),
  "hot-put": hotKey("puts", "overwrite"),
  "hot-lww": hotKey("last-write-wins puts", "overwrite", "bench.lww"),
  "hot-document": hotKey("document updates", "increment", "bench.doc"),
  "hot-conditional": hotKey("conditional puts", "conditional"),
  counter: {
    title: "600 Redis clients of one counter",
    load: { mode: "increment", keys: 1, connections: 600 },
    bystander: "the same user",
    target: ({ redisEndpoints }) => ({ client: "redis", endpoints: redisEndpoints }),
  },
  "cold-start": {
    title: "Puts to nodes that have just started",
    load: { mode: "put" },
    capacity: "put",
    isCold: true,
    recovers: true,
  },
  reconnect: {
    title: "1,000 TLS clients reconnect at once to a restarted node",
    load: { mode: "get", requests: 1_000, connections: 1_000, deadline: "5s" },
    bystander: "new clients",
    // The generator has a pool for each entry.
    target: (cluster) => ({
      client: "raw",
      endpoints: Array<string>(1_000).fill(tls(cluster).endpoints[0]!),
    }),
    isCold: true,
  },
};
