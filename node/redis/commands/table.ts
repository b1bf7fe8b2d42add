import type { Caller } from "../../core/auth/acl.ts";
import { REDIS_DATABASES } from "../../core/ring/ring.ts";
import { BUCKETS } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import { isSmallTalk } from "../session.ts";
import { checkArity, type Command, type KeyPlaces } from "./command.ts";
import { EXPIRY_COMMANDS } from "./expire.ts";
import { WALK_COMMANDS } from "./scan.ts";
import { CONDITIONAL_COMMANDS, STRING_COMMANDS } from "./strings.ts";

/**
 * The table of Redis commands: lookup, permission checks, metric labels, and the commands that are
 * deliberately unsupported.
 */


/** All commands that access keys, by name. */
export const COMMANDS: ReadonlyMap<string, Command> = new Map(
  Object.entries({ ...STRING_COMMANDS, ...CONDITIONAL_COMMANDS, ...EXPIRY_COMMANDS, ...WALK_COMMANDS }),
);

/** Throws if the command is unsupported or has the wrong number of arguments. `args` excludes the name. */
export function commandFor(name: string, args: readonly Buffer[]): Command {
  const command = COMMANDS.get(name);
  if (command === undefined) {
    const reason = UNSERVED.get(name);
    if (reason !== undefined) throw new RedisError("UNSUPPORTED", `${name} is not served: ${reason}`);
    throw new RedisError("ERR", `unknown command '${name.slice(0, 64)}'`);
  }
  checkArity(name, command.arity, args);
  return command;
}

/** Throws unless the principal may run the command. An undefined principal has no permissions. */
export function checkRights(
  command: Pick<Command, "rights" | "alsoReads" | "isForAllDatabases">,
  args: readonly Buffer[],
  { caller, database }: { readonly caller: Pick<Caller, "may"> | undefined; readonly database: number },
): void {
  const { isForAllDatabases = false } = command;
  const rights = command.alsoReads?.(args) === true ? (["read", "write"] as const) : command.rights;
  const databases = isForAllDatabases ? Array.from({ length: REDIS_DATABASES }, (_, i) => i) : [database];
  for (const each of databases) {
    const right = rights.find((one) => caller?.may(one, BUCKETS[each]) !== true);
    if (right !== undefined) throw new RedisError("NOPERM", `this user may not ${right} in database ${each}`);
  }
}

export function keysOf({ keys }: Command, args: readonly Buffer[]): readonly Buffer[] | "all" {
  if (keys === "all") return "all";
  const last = keys.last < 0 ? args.length + 1 + keys.last : keys.last;
  return args.filter(
    (_, at) => at + 1 >= keys.first && at + 1 <= last && (at + 1 - keys.first) % keys.step === 0,
  );
}

/** Whether the command writes a single key and returns no value. */
export function isShortWrite(
  { rights, alsoReads }: Command,
  args: readonly Buffer[],
  keys: readonly Buffer[] | "all",
): boolean {
  return keys !== "all" && keys.length === 1 && !rights.includes("read") && alsoReads?.(args) !== true;
}

/** The command's metric label. Unknown names share one label, because clients can send any name. */
export function labelOf(name: string): string {
  return COMMANDS.has(name) || UNSERVED.has(name) || isSmallTalk(name) ? name.toLowerCase() : "other";
}

export type CommandGroup = "read" | "write" | "expiry" | "conditional" | "database" | "transaction" | "other";

/** Groups commands with similar latency, for metrics. */
export function groupOf(name: string): CommandGroup {
  const command = COMMANDS.get(name);
  if (command === undefined) return name === "EXEC" ? "transaction" : "other";
  if (command.keys === "all") return "database";
  if (!command.rights.includes("write")) return "read";
  if (name in EXPIRY_COMMANDS) return "expiry";
  return name in CONDITIONAL_COMMANDS ? "conditional" : "write";
}

/** Implements COMMAND, which some clients use to find out which arguments are keys. */
export function describeCommands([what, ...names]: readonly Buffer[]): Reply {
  const asked = what?.toString("latin1").toUpperCase();
  if (asked === "COUNT") return COMMANDS.size;
  if (asked === "DOCS") return new Map();
  if (asked === undefined) return [...COMMANDS].map(describe);
  if (asked !== "INFO") throw new RedisError("UNSUPPORTED", `COMMAND ${asked.slice(0, 64)} is not served`);
  return names.map((name) => {
    const command = COMMANDS.get(name.toString("latin1").toUpperCase());
    return command === undefined ? null : describe([name.toString("latin1"), command]);
  });
}

function describe([name, { arity, keys, rights }]: readonly [string, Command]): Reply {
  const { first, last, step }: KeyPlaces = keys === "all" ? { first: 0, last: 0, step: 0 } : keys;
  return [
    Buffer.from(name.toLowerCase()),
    arity,
    [rights.includes("write") ? "write" : "readonly"],
    first,
    last,
    step,
  ];
}

/**
 * The Redis commands that are rejected as unsupported, grouped by reason. They are distinguished from unknown
 * commands, which indicate a client error.
 */
const REASONS: readonly (readonly [reason: string, names: string])[] = [
  [
    "lists, sorted sets and streams need one order of all writes: two clients would get the same element",
    "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LLEN LRANGE LINDEX LSET LREM LTRIM LINSERT LPOS LMOVE LMPOP BLPOP BRPOP " +
      "BLMOVE BLMPOP RPOPLPUSH BRPOPLPUSH SPOP SMOVE ZADD ZREM ZSCORE ZMSCORE ZINCRBY ZCARD ZCOUNT ZRANGE " +
      "ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZRANGEBYLEX ZREVRANGEBYLEX ZRANGESTORE ZRANK ZREVRANK ZPOPMIN " +
      "ZPOPMAX BZPOPMIN BZPOPMAX ZMPOP BZMPOP ZLEXCOUNT ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZUNION " +
      "ZINTER ZDIFF ZUNIONSTORE ZINTERSTORE ZDIFFSTORE ZINTERCARD ZRANDMEMBER ZSCAN XADD XREAD XREADGROUP XRANGE " +
      "XREVRANGE XLEN XDEL XTRIM XACK XGROUP XCLAIM XAUTOCLAIM XPENDING XINFO XSETID SORT SORT_RO",
  ],
  [
    "this server cannot promise that nothing has changed, nor write several keys at once",
    "WATCH MSETNX COPY RENAMENX",
  ],
  [
    "hashes, sets and scripts are not served yet",
    "HSET HSETNX HMSET HGET HMGET HGETALL HDEL HEXISTS HINCRBY HINCRBYFLOAT HKEYS HVALS HLEN HSTRLEN HSCAN " +
      "HRANDFIELD HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HEXPIRETIME HPEXPIRETIME HTTL HPTTL HPERSIST HGETDEL " +
      "HGETEX HSETEX SADD SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SRANDMEMBER SUNION SINTER SDIFF SUNIONSTORE " +
      "SINTERSTORE SDIFFSTORE SINTERCARD SSCAN EVAL EVALSHA EVAL_RO EVALSHA_RO FCALL FCALL_RO FUNCTION SCRIPT",
  ],
  [
    "values are written whole",
    "APPEND SETRANGE GETRANGE SUBSTR SETBIT GETBIT BITCOUNT BITPOS BITOP BITFIELD BITFIELD_RO INCRBYFLOAT LCS " +
      "PFADD PFCOUNT PFMERGE GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUS_RO " +
      "GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEOSEARCH GEOSEARCHSTORE",
  ],
  [
    "there is no log of changes that clients could follow",
    "SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE PUBLISH SPUBLISH PUBSUB MONITOR",
  ],
  [
    "nodes are administered by `dynamokv`",
    "DUMP RESTORE MIGRATE MOVE OBJECT RANDOMKEY SWAPDB WAIT WAITAOF SAVE BGSAVE BGREWRITEAOF LASTSAVE SHUTDOWN " +
      "REPLICAOF SLAVEOF ROLE CLUSTER READONLY READWRITE ASKING ACL MODULE DEBUG LATENCY MEMORY SLOWLOG PSYNC SYNC " +
      "REPLCONF FAILOVER",
  ],
];

export const UNSERVED: ReadonlyMap<string, string> = new Map(
  REASONS.flatMap(([reason, names]) => names.split(" ").map((name) => [name, reason] as const)),
);
