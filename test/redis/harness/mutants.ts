/**
 * Preloaded into a node before its own code. Activates the mutant that is named in the file at $MUTANT_FILE,
 * if any.
 */
import { readFileSync } from "node:fs";
import { registerHooks } from "node:module";
import type * as OperationsModule from "../../../node/core/requests/operations.ts";
import type * as KeyspaceModule from "../../../node/redis/keyspace.ts";
import type * as RespModule from "../../../node/redis/resp.ts";

// The classes in the node's bundle cannot be patched, so it must run the compiled modules instead.
registerHooks({
  resolve: (specifier, _, next) => next(specifier.replace(/\/node\/bundle\.js$/, "/node/process.js")),
});

const compiled = (name: string): Promise<unknown> =>
  import(new URL(`../../../dist/node/${name}.js`, import.meta.url).href);
const { Keyspace } = (await compiled("redis/keyspace")) as typeof KeyspaceModule;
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

const { read, write } = Keyspace.prototype;
Keyspace.prototype.write = function (...args) {
  return write.apply(withFallbacks(this), args);
};
Keyspace.prototype.read = function (...args) {
  return read.apply(withFallbacks(this), args).catch((error: Error) => {
    throw isActive("ERR instead of LOADING") ? new RedisError("ERR", error.message) : error;
  });
};

const { apply } = Keyspace.prototype;
Keyspace.prototype.apply = async function (key, operations, isNonIdempotent) {
  const [first] = operations;
  if (first?.kind !== "expire" || !isActive("EXPIRE is a plain put"))
    return apply.call(this, key, operations, isNonIdempotent);
  const value = await this.read(key);
  if (value !== undefined) await this.write(key, value.value, first.timeToLive);
  const outcome = {
    isApplied: value !== undefined,
    error: undefined,
    before: undefined,
    after: undefined,
    elements: new Map(),
  };
  return { kind: "applied", nowMs: this.node.nowMs(), outcomes: operations.map(() => outcome) };
};
