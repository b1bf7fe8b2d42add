/**
 * Preloaded into a node before its own code. Activates the mutant that is named in the file at $MUTANT_FILE,
 * if any.
 */
import { readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import type { PutRequest } from "../../../node/core/coordinator/types.ts";
import type * as OperationsModule from "../../../node/core/requests/operations.ts";
import type * as KeyspaceModule from "../../../node/redis/keyspace.ts";
import type * as RespModule from "../../../node/redis/resp.ts";

// The classes in the node's bundle cannot be patched, so it must run the compiled modules instead.
registerHooks({
  resolve: (specifier, _, next) => next(specifier.replace(/\/node\/bundle\.js$/, "/node/process.js")),
});

const compiled = (name: string): Promise<unknown> =>
  import(new URL(`../../../dist/node/${name}.js`, import.meta.url).href);
const { BUCKETS, Keyspace } = (await compiled("redis/keyspace")) as typeof KeyspaceModule;
const { RedisError } = (await compiled("redis/resp")) as typeof RespModule;
const { operationOf } = (await compiled("core/requests/operations")) as typeof OperationsModule;
type Keyspace = KeyspaceModule.Keyspace;

export type Mutant = "fallbacks count for quorum" | "EXPIRE is a plain put" | "ERR instead of LOADING";

const isActive = (mutant: Mutant): boolean => readFileSync(process.env["MUTANT_FILE"]!, "utf8") === mutant;

function withFallbacks(keys: Keyspace): Keyspace {
  if (!isActive("fallbacks count for quorum")) return keys;
  return Object.assign(keys, { node: { ...keys.node, ownerQuorums: () => ({ pr: 0, pw: 0 }) } });
}

// The executor would otherwise require the owners again, as it does for an HTTP put to a Redis database.
Object.defineProperty(operationOf({ op: "put" } as OperationsModule.Request), "needsOwners", {
  get: () => !isActive("fallbacks count for quorum"),
});

/** Writes to database 0 without a consensus round. */
async function putPlainly(
  { node, user }: Keyspace,
  key: Uint8Array,
  content: Pick<PutRequest, "value" | "timeToLive">,
): Promise<void> {
  const options = { r: undefined, w: undefined, ...node.ownerQuorums(), timeoutMs: node.keyTimeoutMs };
  const request = { bucket: BUCKETS[0]!, key, requestId: "", attempt: 1, context: undefined, options };
  const result = await node.executor.execute(
    { op: "put", ...request, ...content, contentType: "application/octet-stream" },
    { principal: { name: user, hasPermission: () => true }, bytes: 0 },
  );
  if (result.kind === "failed") throw new RedisError("LOADING", result.message);
}

const { read } = Keyspace.prototype;
Keyspace.prototype.read = function (...args) {
  return read.apply(withFallbacks(this), args).catch((error: Error) => {
    throw isActive("ERR instead of LOADING") ? new RedisError("ERR", error.message) : error;
  });
};

const { apply } = Keyspace.prototype;
Keyspace.prototype.apply = async function (key, operations, isNonIdempotent) {
  const [first] = operations;
  const isPlainSet = first?.kind === "put" && isActive("fallbacks count for quorum");
  if (!isPlainSet && (first?.kind !== "expire" || !isActive("EXPIRE is a plain put")))
    return apply.call(this, key, operations, isNonIdempotent);
  const value = isPlainSet ? first.value : (await this.read(key))?.value;
  if (value !== undefined)
    await putPlainly(withFallbacks(this), key, { value, timeToLive: first.timeToLive });
  const outcome = {
    isApplied: value !== undefined,
    error: undefined,
    before: undefined,
    after: undefined,
    elements: new Map(),
  };
  return { kind: "applied", nowMs: this.node.nowMs(), outcomes: operations.map(() => outcome) };
};
