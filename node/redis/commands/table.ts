import type { Principal } from "../../core/auth/acl.ts";
import { REDIS_DATABASES } from "../../core/ring/ring.ts";
import { BUCKETS } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import { isSessionCommand } from "../session.ts";
import { COLLECTION_COMMANDS, CONDITIONAL_HASH_COMMANDS } from "./collections.ts";
import { checkArity, type Command, type KeySpec, toKeyword } from "./command.ts";
import { EXPIRY_COMMANDS } from "./expire.ts";
import { SCAN_COMMANDS } from "./scan.ts";
import { SCRIPT_COMMANDS } from "./scripts.ts";
import { CONDITIONAL_COMMANDS, STRING_COMMANDS } from "./strings.ts";
import { WATCH } from "./watch.ts";

/**
 * The table of Redis commands: lookup, permission checks, metric labels, and the commands that are
 * deliberately unsupported.
 */

/** All commands that access keys, by name. */
export const COMMANDS: ReadonlyMap<string, Command> = new Map(
  Object.entries({
    ...STRING_COMMANDS,
    ...CONDITIONAL_COMMANDS,
    ...COLLECTION_COMMANDS,
    ...CONDITIONAL_HASH_COMMANDS,
    ...EXPIRY_COMMANDS,
    ...SCAN_COMMANDS,
    ...SCRIPT_COMMANDS,
    WATCH,
  }),
);

/** Throws if the command is unsupported or has the wrong number of arguments. `args` excludes the name. */
export function lookupCommand(name: string, args: readonly Buffer[]): Command {
  const command = COMMANDS.get(name);
  if (command === undefined) {
    const reason = UNSUPPORTED_COMMANDS.get(name);
    if (reason !== undefined) throw new RedisError("UNSUPPORTED", `${name} is not supported: ${reason}`);
    throw new RedisError("ERR", `unknown command '${name}'`);
  }
  checkArity(name, command.arity, args);
  return command;
}

/** Enough to name every field and value of the largest hash. */
const MAX_ARGUMENTS = 10_000;
/** For the commands that access no key, whose arguments are names of options, commands or parameters. */
const MAX_SESSION_ARGUMENTS = 256;

/** Only a command on many keys can be executed in parts, so only it may have as many arguments as the parser accepts. */
export function checkArgumentCount(name: string, args: readonly Buffer[]): void {
  const keys = COMMANDS.get(name)?.keys;
  if (typeof keys === "object" && keys.last < 0) return;
  const max = isSessionCommand(name) ? MAX_SESSION_ARGUMENTS : MAX_ARGUMENTS;
  if (args.length > max)
    throw new RedisError("TOOLARGE", `this command exceeds the limit of ${max} arguments: split it`);
}

/** Throws unless the principal may run the command. An undefined principal has no permissions. */
export function checkPermissions(
  command: Pick<Command, "permissions" | "alsoReads" | "appliesToAllDatabases">,
  args: readonly Buffer[],
  {
    principal,
    database,
  }: { readonly principal: Pick<Principal, "hasPermission"> | undefined; readonly database: number },
): void {
  const { appliesToAllDatabases = false } = command;
  const permissions = command.alsoReads?.(args) === true ? (["read", "write"] as const) : command.permissions;
  const databases = appliesToAllDatabases ? Array.from({ length: REDIS_DATABASES }, (_, i) => i) : [database];
  for (const db of databases) {
    const missing = permissions.find(
      (permission) => principal?.hasPermission(permission, BUCKETS[db]) !== true,
    );
    if (missing !== undefined)
      throw new RedisError("NOPERM", `this user has no ${missing} permission in database ${db}`);
  }
}

export function extractKeys({ keys, findKeys }: Command, args: readonly Buffer[]): readonly Buffer[] | "all" {
  if (findKeys !== undefined) return findKeys(args);
  if (keys === "all") return "all";
  const last = keys.last < 0 ? args.length + 1 + keys.last : keys.last;
  return args.filter(
    (_, i) => i + 1 >= keys.first && i + 1 <= last && (i + 1 - keys.first) % keys.step === 0,
  );
}

/** Whether the command writes a single key and returns no value. */
export function isShortWrite(
  { permissions, alsoReads }: Command,
  args: readonly Buffer[],
  keys: readonly Buffer[] | "all",
): boolean {
  return keys !== "all" && keys.length === 1 && !permissions.includes("read") && alsoReads?.(args) !== true;
}

const WRITES_THAT_ADD_NOTHING: ReadonlySet<string> = new Set([
  ..."DEL UNLINK GETDEL DELEX DELIFEQ HDEL SREM FLUSHDB FLUSHALL".split(" "),
  ...Object.keys(EXPIRY_COMMANDS),
  // A script is allowed to start, and fails only if it calls a command that adds data.
  ...Object.keys(SCRIPT_COMMANDS),
]);

/** Whether the command is rejected in a database that has reached its quota. */
export function mayAddData(name: string): boolean {
  return COMMANDS.get(name)?.permissions.includes("write") === true && !WRITES_THAT_ADD_NOTHING.has(name);
}

/** The command's metric label. Unknown names share one label, because clients can send any name. */
export function metricLabel(name: string): string {
  return COMMANDS.has(name) || UNSUPPORTED_COMMANDS.has(name) || isSessionCommand(name)
    ? name.toLowerCase()
    : "other";
}

export type CommandGroup = "read" | "write" | "expiry" | "conditional" | "database" | "transaction" | "other";

/** Groups commands with similar latency, for metrics. */
export function commandGroup(name: string): CommandGroup {
  const command = COMMANDS.get(name);
  if (command === undefined) return name === "EXEC" ? "transaction" : "other";
  if (name in SCRIPT_COMMANDS) return "conditional";
  if (command.keys === "all") return "database";
  if (!command.permissions.includes("write")) return "read";
  if (name in EXPIRY_COMMANDS) return "expiry";
  return name in CONDITIONAL_COMMANDS || name in CONDITIONAL_HASH_COMMANDS ? "conditional" : "write";
}

/** Implements COMMAND, which some clients use to find out which arguments are keys. */
export function describeCommands([subcommandArg, ...names]: readonly Buffer[]): Reply {
  const subcommand = subcommandArg && toKeyword(subcommandArg);
  if (subcommand === "COUNT") return COMMANDS.size;
  if (subcommand === "DOCS") return new Map();
  if (subcommand === undefined) return [...COMMANDS].map(describe);
  if (subcommand !== "INFO") throw new RedisError("UNSUPPORTED", `COMMAND ${subcommand} is not supported`);
  return names.map((name) => {
    const command = COMMANDS.get(toKeyword(name));
    return command === undefined ? null : describe([name.toString("latin1"), command]);
  });
}

function describe([name, { arity, keys, permissions }]: readonly [string, Command]): Reply {
  const { first, last, step }: KeySpec = keys === "all" ? { first: 0, last: 0, step: 0 } : keys;
  return [
    Buffer.from(name.toLowerCase()),
    arity,
    [permissions.includes("write") ? "write" : "readonly"],
    first,
    last,
    step,
  ];
}

/**
 * The Redis commands that are rejected as unsupported, grouped by reason. They are distinguished from unknown
 * commands, which indicate a client error.
 */
const UNSUPPORTED_GROUPS: readonly (readonly [reason: string, names: string])[] = [
  [
    "this server has no lists, sorted sets or streams",
    "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LLEN LRANGE LINDEX LSET LREM LTRIM LINSERT LPOS LMOVE LMPOP BLPOP BRPOP " +
      "BLMOVE BLMPOP RPOPLPUSH BRPOPLPUSH ZADD ZREM ZSCORE ZMSCORE ZINCRBY ZCARD ZCOUNT ZRANGE " +
      "ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZRANGESTORE ZRANK ZREVRANK ZPOPMIN " +
      "ZPOPMAX BZPOPMIN BZPOPMAX ZMPOP BZMPOP ZLEXCOUNT ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZUNION " +
      "ZINTER ZDIFF ZUNIONSTORE ZINTERSTORE ZDIFFSTORE ZINTERCARD ZRANDMEMBER ZSCAN XADD XREAD XREADGROUP XRANGE " +
      "XREVRANGE XLEN XDEL XTRIM XACK XGROUP XCLAIM XAUTOCLAIM XPENDING XINFO XSETID XACKDEL XDELEX SORT SORT_RO",
  ],
  [
    "nothing is atomic across keys; to change one key only if it is unchanged, use WATCH, or SET with IFEQ",
    "MSETEX COPY RENAMENX MOVE SWAPDB SMOVE SUNIONSTORE SINTERSTORE SDIFFSTORE",
  ],
  [
    "read the whole hash or set with HGETALL or SMEMBERS, and compute the result in the client",
    "HRANDFIELD SRANDMEMBER SUNION SINTER SDIFF SINTERCARD",
  ],
  [
    "read an element and then remove it with SREM or HDEL, which returns 1 to only one client",
    "SPOP HGETDEL",
  ],
  [
    "only a whole key can have a TTL",
    "HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HEXPIRETIME HPEXPIRETIME HTTL HPTTL HPERSIST HGETEX HSETEX",
  ],
  ["send the script with EVAL", "FCALL FCALL_RO FUNCTION"],
  [
    "values can only be written in full, and read with GET or GETRANGE",
    "APPEND SETRANGE SUBSTR SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO LCS DIGEST " +
      "PFADD PFCOUNT PFMERGE GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO " +
      "GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEOSEARCH GEOSEARCHSTORE",
  ],
  [
    "this server has no publish/subscribe; to follow writes, read the change feed over HTTP",
    "SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE PUBLISH SPUBLISH PUBSUB",
  ],
  ["`dynamokv top` shows the busiest keys and clients", "MONITOR"],
  [
    "copy keys from a Redis server with `dynamokv import`, and from DynamoKV with `dynamokv export`",
    "DUMP RESTORE MIGRATE PSYNC SYNC REPLCONF REPLICAOF SLAVEOF",
  ],
  ["values are stored on disk, and the node's figures are in INFO and its metrics", "OBJECT"],
  ["each node logs slow commands as `request_slow`, and its metrics have their latency", "SLOWLOG LATENCY"],
  ["every write is on several disks before its reply", "WAIT WAITAOF SAVE BGSAVE BGREWRITEAOF LASTSAVE"],
  ["use SCAN", "RANDOMKEY"],
  ["use the `dynamokv` CLI to administer nodes", "SHUTDOWN ROLE CLUSTER ASKING ACL MODULE DEBUG FAILOVER"],
];

export const UNSUPPORTED_COMMANDS: ReadonlyMap<string, string> = new Map(
  UNSUPPORTED_GROUPS.flatMap(([reason, names]) => names.split(" ").map((name) => [name, reason] as const)),
);
