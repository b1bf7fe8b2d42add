/**
 * Preloaded into a node before its own code. Activates the mutant that is named in the file at $MUTANT_FILE,
 * if any.
 */
import { readFileSync } from "node:fs";
import type * as CommandModule from "../../../node/redis/commands/command.ts";
import type * as ExpireModule from "../../../node/redis/commands/expire.ts";
import type * as KeyspaceModule from "../../../node/redis/keyspace.ts";
import type * as RespModule from "../../../node/redis/resp.ts";

/** The node runs the compiled modules, so those are the ones to patch. */
const compiled = (name: string): Promise<unknown> =>
  import(new URL(`../../../dist/node/redis/${name}.js`, import.meta.url).href);
const { Keyspace } = (await compiled("keyspace")) as typeof KeyspaceModule;
const { toTtl } = (await compiled("commands/command")) as typeof CommandModule;
const { EXPIRY_COMMANDS } = (await compiled("commands/expire")) as typeof ExpireModule;
const { RedisError } = (await compiled("resp")) as typeof RespModule;
type Keyspace = KeyspaceModule.Keyspace;

export type Mutant = "fallbacks count for quorum" | "EXPIRE is a plain put" | "ERR instead of LOADING";

const isActive = (mutant: Mutant): boolean => readFileSync(process.env["MUTANT_FILE"]!, "utf8") === mutant;

function withFallbacks(keys: Keyspace): Keyspace {
  if (!isActive("fallbacks count for quorum")) return keys;
  return Object.assign(keys, { node: { ...keys.node, ownerQuorums: () => ({ pr: 0, pw: 0 }) } });
}

const { read, write } = Keyspace.prototype;
Keyspace.prototype.write = function (...args) {
  return write.apply(withFallbacks(this), args);
};
Keyspace.prototype.read = function (key) {
  return read.call(withFallbacks(this), key).catch((error: Error) => {
    throw isActive("ERR instead of LOADING") ? new RedisError("ERR", error.message) : error;
  });
};

const expire = EXPIRY_COMMANDS["EXPIRE"]!;
const { run } = expire;
Object.assign(expire, {
  run: async (keys: Keyspace, args: readonly Buffer[]) => {
    if (!isActive("EXPIRE is a plain put")) return run(keys, args);
    const { value } = await keys.read(args[0]!);
    if (value === undefined) return 0;
    await keys.write(args[0]!, value.value, { ttl: toTtl(Number(args[1]) * 1_000) });
    return 1;
  },
});
