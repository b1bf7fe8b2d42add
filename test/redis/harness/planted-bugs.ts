/**
 * Preloaded into a node before its own code. Activates the mutant that is named in the file at $MUTANT_FILE,
 * if any.
 */
import { readFileSync } from "node:fs";
import type * as LifeModule from "../../../node/redis/commands/command.ts";
import type * as ExpiryModule from "../../../node/redis/commands/expire.ts";
import type * as KeysModule from "../../../node/redis/keyspace.ts";
import type * as ReplyModule from "../../../node/redis/resp.ts";

/** The node runs the compiled modules, so those are the ones to patch. */
const compiled = (name: string): Promise<unknown> =>
  import(new URL(`../../../dist/node/redis/${name}.js`, import.meta.url).href);
const { Keys } = (await compiled("keyspace")) as typeof KeysModule;
const { lifeOf } = (await compiled("commands/command")) as typeof LifeModule;
const { EXPIRY_COMMANDS } = (await compiled("commands/expire")) as typeof ExpiryModule;
const { RedisError } = (await compiled("resp")) as typeof ReplyModule;
type Keys = KeysModule.Keys;

export type Mutant = "stand-ins count" | "EXPIRE is a plain put" | "ERR for trouble";

const isPlanted = (bug: Mutant): boolean => readFileSync(process.env["PLANTED_BUG"]!, "utf8") === bug;

function withFallbacks(keys: Keys): Keys {
  if (!isPlanted("stand-ins count")) return keys;
  return Object.assign(keys, { node: { ...keys.node, ownersNeeded: () => ({ pr: 0, pw: 0 }) } });
}

const { read, write } = Keys.prototype;
Keys.prototype.write = function (...args) {
  return write.apply(withFallbacks(this), args);
};
Keys.prototype.read = function (key) {
  return read.call(withFallbacks(this), key).catch((error: Error) => {
    throw isPlanted("ERR for trouble") ? new RedisError("ERR", error.message) : error;
  });
};

const expire = EXPIRY_COMMANDS["EXPIRE"]!;
const { run } = expire;
Object.assign(expire, {
  run: async (keys: Keys, args: readonly Buffer[]) => {
    if (!isPlanted("EXPIRE is a plain put")) return run(keys, args);
    const { value } = await keys.read(args[0]!);
    if (value === undefined) return 0;
    await keys.write(args[0]!, value.value, { life: lifeOf(Number(args[1]) * 1_000) });
    return 1;
  },
});
