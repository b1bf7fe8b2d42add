import { type Load, STORED_KEYS } from "./generator.ts";

/** The workloads of `make bench`. bench/README.md has each system's requests. */

interface Definition {
  readonly title: string;
  /** Without `keys`, it uses as many as are stored. */
  readonly load: Load;
  /** Its share of a full warm-up. Writes need less, because each runs on three nodes, as storing the keys did. */
  readonly warmupShare: number;
}

const onStoredKeys = (title: string, warmupShare: number, load: Load): Definition => ({
  title,
  warmupShare,
  load: { ...STORED_KEYS, ...load },
});

/** In the order in which they run. The gets come first, before writes change or add keys. */
export const WORKLOADS = {
  "cached-get": onStoredKeys("Get, cached key", 1, { mode: "get", keys: 5_000 }),
  "uniform-get": onStoredKeys("Get, random key", 1, { mode: "get" }),
  "ycsb-c": onStoredKeys("Only gets (YCSB C)", 1, { mode: "get", zipfian: true }),
  "ycsb-b": onStoredKeys("5 % puts (YCSB B)", 0.5, { mode: "overwrite", gets: 0.95, zipfian: true }),
  "ycsb-a": onStoredKeys("50 % puts (YCSB A)", 0.5, { mode: "overwrite", gets: 0.5, zipfian: true }),
  overwrite: onStoredKeys("Put, existing key", 0.3, { mode: "overwrite" }),
  "context-overwrite": onStoredKeys("Get + put with context", 0.3, { mode: "get-put" }),
  "conditional-put": onStoredKeys("Compare-and-set", 0.3, { mode: "conditional" }),
  "document-update": {
    title: "Document update",
    warmupShare: 0.3,
    load: { mode: "increment", bucket: "bench.doc", prefix: "document", keys: 5_000 },
  },
  put: { title: "Put, new key", warmupShare: 0.5, load: { mode: "put", prefix: "put" } },
  "large-put": {
    title: "Put, new key, 64 KiB",
    // A full warm-up would write gigabytes.
    warmupShare: 0.05,
    load: { mode: "put", prefix: "large-put", "value-bytes": 65_536 },
  },
} satisfies Record<string, Definition>;

export type Workload = keyof typeof WORKLOADS;

/** The generator's modes besides get and put, for each client that has any. */
const CHANGE_MODES: Readonly<Record<string, readonly Load["mode"][]>> = {
  dynamokv: ["overwrite", "get-put", "conditional", "increment"],
  http: ["overwrite", "get-put", "conditional", "increment"],
  "dynamokv-redis": ["overwrite"],
  cassandra: ["overwrite", "get-put", "conditional", "increment"],
  etcd: ["overwrite", "get-put", "conditional"],
};

/** The name of a consistency level, and the generator's flag for it. */
type Level = readonly [name: string, flag: string];

const LEVELS: Readonly<Record<string, readonly Level[]>> = {
  dynamokv: [
    ["default", ""],
    ["pr=2&pw=2", "pr=2&pw=2"],
  ],
  http: [["plain HTTP", ""]],
  "dynamokv-redis": [["Redis", ""]],
  cassandra: [
    ["ONE", "ONE"],
    ["QUORUM", "QUORUM"],
  ],
  etcd: [["linearizable", ""]],
  redis: [["primary", ""]],
};

/** The levels at which a system runs a workload. There are none if its client cannot send it. */
export function levelsOf(client: string, workload: Workload): readonly Level[] {
  const { mode } = WORKLOADS[workload].load;
  if (!["get", "put", ...(CHANGE_MODES[client] ?? [])].includes(mode)) return [];
  return mode === "conditional" && client !== "http" ? [["linearizable", ""]] : LEVELS[client]!;
}

/** The generator's flags for a system that stores `storedKeys` keys. `valueBytes` replaces the workload's size of values. */
export function loadOf(workload: Workload, storedKeys: number, valueBytes?: number): Load {
  const { load }: Definition = WORKLOADS[workload];
  return {
    ...load,
    keys: Math.min(storedKeys, load.keys ?? Infinity),
    ...(valueBytes !== undefined && { "value-bytes": valueBytes }),
  };
}
