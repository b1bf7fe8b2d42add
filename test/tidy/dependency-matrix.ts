/**
 * Says which files may import which, as data. A zone is a folder or one file. The longest matching name wins,
 * so one file can have rights of its own. A file outside every zone is refused. So is an import that its zone
 * does not list. Files of one zone may import each other, but oxlint refuses cycles.
 * docs/explanation/architecture.md explains the layers.
 */

export interface Zone {
  /** Folders or files whose code may be imported. */
  readonly may: readonly string[];
  /** Besides `may`: folders or files of which only types may be imported. `import type` loads no code. */
  readonly types?: readonly string[];
  /** Packages and built-in modules. `node:*` stands for every built-in module. */
  readonly packages?: readonly string[];
  /**
   * Says in words what the zone loads from a path computed at run time. Without it, the import is refused.
   */
  readonly loads?: string;
}

const CORE = "node/core/";
const core = (...names: string[]): string[] => names.map((name) => CORE + name);

/** All of the core may import these: bytes, identities and the ports themselves. */
const GROUND = core(
  "bytes",
  "invariant.ts",
  "node-id.ts",
  "node-name.ts",
  "pending-map.ts",
  "ports",
  "waiting.ts",
);

/** Imported for its types only, so tests of the pure parts load none of its code. */
const KUBERNETES_TYPES = ["@kubernetes/client-node"];

export const MATRIX: Readonly<Record<string, Zone>> = {
  // The core, from the bottom up: one row for each folder. The core uses no packages.
  "node/core/ambient.d.ts": { may: [] },
  "node/core/no-packages.d.ts": { may: [] },
  "node/core/invariant.ts": { may: [] },
  "node/core/node-id.ts": { may: [] },
  "node/core/node-name.ts": { may: [] },
  "node/core/pending-map.ts": { may: [] },
  "node/core/refusal.ts": { may: [] },
  "node/core/settings.ts": { may: core("invariant.ts") },
  "node/core/waiting.ts": { may: [], types: core("ports") },
  "node/core/bytes": { may: [] },
  "node/core/ports": { may: core("node-id.ts"), types: core("bytes", "version") },
  "node/core/quorum": { may: core("node-id.ts", "invariant.ts"), types: core("ring", "version") },
  "node/core/version": { may: core("bytes", "invariant.ts"), types: core("ports") },
  "node/core/ring": { may: core("bytes", "invariant.ts", "node-id.ts"), types: core("ports") },
  "node/core/merkle": { may: GROUND },
  "node/core/ring-change": { may: [...GROUND, ...core("refusal.ts", "ring")] },
  "node/core/storage": { may: [...GROUND, ...core("version", "ring", "merkle")], types: core("settings.ts") },
  "node/core/wire": {
    may: core("bytes", "invariant.ts", "node-id.ts", "node-name.ts", "ring"),
    types: core("ports"),
  },
  "node/core/peers": {
    may: [...GROUND, ...core("version", "wire")],
    types: core("settings.ts", "ring"),
  },
  "node/core/coordinator": {
    may: [...GROUND, ...core("version", "ring", "quorum", "wire", "peers")],
    types: core("settings.ts"),
  },
  "node/core/access": { may: [...GROUND, ...core("refusal.ts")] },
  "node/core/membership": {
    may: [...GROUND, ...core("peers", "ring", "ring-change")],
    types: core("settings.ts", "access"),
  },
  "node/core/repair": {
    may: [...GROUND, ...core("version", "ring", "merkle", "ring-change", "peers")],
    types: core("settings.ts", "storage/client"),
  },
  "node/core/node-ports.ts": { may: [], types: ["node/core"] },
  "node/core/dynamo-node.ts": { may: ["node/core"] },

  // The node around it.
  "node/contract": { may: [], packages: ["node:crypto", "typebox"] },
  "node/contract/openapi/write-documents.ts": { may: ["node/contract"], packages: ["node:fs"] },
  "node/config": {
    may: ["node/contract", ...core("settings.ts", "node-id.ts", "node-name.ts", "invariant.ts")],
    packages: ["node:crypto", "node:fs", "node:net", "node:os", "node:path"],
  },
  "node/listener": { may: [], packages: ["node:*"] },
  "node/telemetry": {
    may: ["node/contract", ...GROUND],
    types: ["node/http/server", "node/redis"],
    packages: ["node:*", "prom-client", "winston"],
  },
  // Reads its values from the parts of a node.
  "node/telemetry/gauges.ts": {
    may: ["node/telemetry", ...core("repair/handoff/hint-delivery.ts")],
    types: ["node/adapters", "node/http", "node/redis", ...core("dynamo-node.ts")],
    packages: ["prom-client"],
  },
  "node/adapters": {
    may: ["node/contract", "node/listener", ...GROUND, ...core("wire", "storage", "merkle", "version")],
    types: ["node/telemetry", ...core("ring", "settings.ts")],
    packages: ["node:*", "better-sqlite3"],
  },
  "node/adapters/issued-certificate.ts": {
    may: ["node/adapters"],
    types: ["node/telemetry", ...core("ports")],
    packages: ["node:*", "@peculiar/x509", "reflect-metadata"],
  },
  // First what both HTTP ports share, then each port.
  "node/http/server": {
    may: ["node/contract", "node/listener"],
    types: core("access", "coordinator"),
    packages: ["node:*", "express"],
  },
  "node/http/kv": {
    may: [
      "node/contract",
      "node/listener",
      "node/http/server",
      ...core("ring/position.ts", "bytes/bounded-json.ts"),
    ],
    types: core("access", "coordinator"),
    packages: ["node:*", "express"],
  },
  // The port for Redis clients. Their requests take the places of those over HTTP.
  "node/redis": {
    may: ["node/contract", "node/listener", "node/http/kv/page-end.ts", ...core("ring/bucket-settings.ts")],
    types: ["node/http/kv", ...core("access", "coordinator")],
    packages: ["node:*"],
  },
  // Shows the core's state as the contract's JSON. It also shows what a planned change would move, as the
  // core computes it. This folder only translates. It decides nothing.
  "node/http/admin": {
    may: [
      "node/contract",
      "node/listener",
      "node/http/server",
      "node/http/kv/kv-headers.ts",
      "node/http/kv/kv-query.ts",
      "node/http/kv/kv-target.ts",
      "node/http/kv/page-answer.ts",
      "node/http/kv/page-target.ts",
      "node/http/kv/siblings-body.ts",
      ...GROUND,
      ...core("refusal.ts", "access", "version", "ring", "ring-change"),
    ],
    types: core("coordinator", "membership", "repair"),
    packages: ["node:*", "express", "typebox", "typebox/schema"],
  },
  // Runs in a browser, which loads these files and the contract's.
  "node/console": { may: ["node/contract"], packages: ["preact", "preact/hooks"] },
  // The composition: the only part of the node that may import all of it.
  "node/admin-parts.ts": { may: ["node"] },
  "node/node-certificates.ts": {
    may: ["node/adapters"],
    types: ["node/config", "node/listener", "node/telemetry"],
  },
  "node/redis-door.ts": { may: ["node/redis"], types: ["node"] },
  "node/open-ports.ts": { may: [], types: ["node"] },
  "node/running-node.ts": { may: ["node"], packages: ["node:*"] },
  "node/main.ts": { may: ["node"], packages: ["node:*"] },

  // Programs that talk to nodes import the contract, and no code of the node.
  client: { may: ["node/contract"], packages: ["node:*", "undici"] },
  "client/backup": { may: ["node/contract", "client"], packages: ["node:*", "@aws-sdk/client-s3"] },
  "client/cli": { may: ["node/contract", "client"], packages: ["node:*", "commander"] },
  "client/cli/server-process.ts": {
    may: [],
    packages: ["node:url"],
    loads: "node/main.js or operator/main.js, to become that process",
  },
  bench: { may: ["node/contract", "client"], packages: ["node:*", "playwright-core"] },
  // The operator. `kube/` and `controller/` act. The folders that observe, plan and report are pure.
  "operator/main.ts": {
    // The operator logs, and outlives the reader of its log, with the same code as a node.
    may: ["operator", "node/adapters/ignored-signals.ts", "node/telemetry/process-log.ts"],
    packages: ["node:*"],
  },
  "operator/clock.ts": { may: [] },
  "operator/operator-config.ts": { may: [], packages: ["node:crypto", "node:os"] },
  // The contract's settings of a pod may not clash with what a user adds to the pod.
  "operator/api": { may: ["node/contract"] },
  "operator/api/crd-text.ts": { may: ["operator/api"], packages: ["node:fs", "js-yaml"] },
  "operator/api/main.ts": { may: ["operator/api"] },
  "operator/observe": {
    may: ["node/contract", "operator/api", "operator/desired/names.ts"],
    packages: KUBERNETES_TYPES,
  },
  "operator/plan": {
    may: [
      "operator/api",
      "operator/observe",
      "operator/desired/claim-template.ts",
      "operator/desired/names.ts",
      "operator/desired/zone-plan.ts",
      "client/ring/plan-room.ts",
    ],
    types: ["node/contract"],
    packages: KUBERNETES_TYPES,
  },
  "operator/desired": {
    may: ["node/contract", "operator/api"],
    types: ["operator/observe"],
    packages: [...KUBERNETES_TYPES, "node:crypto"],
  },
  "operator/status": {
    may: ["node/contract", "operator/api", "operator/desired", "operator/observe", "operator/plan"],
  },
  "operator/kube": {
    may: [
      "operator/api",
      "operator/clock.ts",
      "node/contract",
      "client/admin-client.ts",
      "client/dynamo-error.ts",
    ],
    types: ["operator/observe", "operator/status"],
    packages: ["node:*", "@kubernetes/client-node"],
  },
  "operator/controller": {
    may: ["operator", "node/contract"],
    types: ["node/telemetry/log.ts"],
    packages: ["node:*", "express", "@kubernetes/client-node"],
  },
  "operator/controller/new-authority.ts": {
    may: [],
    packages: ["node:crypto", "@peculiar/x509", "reflect-metadata"],
  },
  // The operator shows its metrics with the same code as a node.
  "operator/controller/health-server.ts": {
    may: ["node/telemetry/readings.ts"],
    packages: ["node:*", "express", "prom-client"],
  },

  // Tests may import everything. Only tests may import tests.
  test: {
    may: ["node", "client", "operator", "bench"],
    packages: [
      "node:*",
      "@kubernetes/client-node",
      "better-sqlite3",
      "chai",
      "connect-redis",
      "express",
      "express-session",
      "fast-check",
      "ioredis",
      "js-yaml",
      "mocha",
      "playwright-core",
      "prom-client",
      "redis",
      "typebox",
      "typebox/schema",
      "undici",
      "winston",
    ],
    loads: "copies of the compiled core with a bug planted in them (mutated-paxos.ts)",
  },
};

/** Composition roots are started. No file imports them. */
export function isCompositionRoot(path: string): boolean {
  return path.endsWith("/main.ts");
}
