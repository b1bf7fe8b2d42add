import {
  type ClientKeyOperation,
  isInt64,
  type KeyType,
  parseInt64,
} from "../../core/coordinator/conditional/key-operations.ts";
import type { Precondition } from "../../core/coordinator/types.ts";
import { versionTag } from "../../core/version/context.ts";
import type { VisibleSibling } from "../../core/version/kind.ts";
import { isEviction } from "../../core/version/lifetime.ts";
import { type Content, type Keyspace, retryableError, toKeyName } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  ALL_ARGUMENTS,
  type Command,
  expiryAt,
  isComparison,
  NO_TTL,
  okIfApplied,
  oldValue,
  ONE_KEY,
  oneIfApplied,
  parseInteger,
  parseOptions,
  parseTimeToLive,
  readStep,
  type Step,
  syntaxError,
  type TimeUnit,
  toFloatText,
  toKeyword,
  wrongArityError,
  wrongTypeError,
} from "./command.ts";

/** The Redis string commands, including counters and conditional writes. */

const oneIfFound: Step["reply"] = ({ before }) => Number(before !== undefined);
const countOnes = (replies: readonly Reply[]): Reply => replies.filter((reply) => reply === 1).length;

const EXISTS: Command = {
  arity: -2,
  keys: ALL_ARGUMENTS,
  permissions: ["read"],
  toSteps: (keys) => keys.map((key) => readStep(key, oneIfFound)),
  combine: countOnes,
};

const DEL: Command = {
  arity: -2,
  keys: ALL_ARGUMENTS,
  permissions: ["write"],
  toSteps: (keys) => lastPerKey(keys.map(deleteStep)),
  combine: countOnes,
};

export const STRING_COMMANDS: Readonly<Record<string, Command>> = {
  GET: readOne(oldValue, "string"),
  STRLEN: readOne(({ before }) => before?.value.length ?? 0, "string"),
  GETRANGE: { arity: 4, keys: ONE_KEY, permissions: ["read"], toSteps: getRange },
  TYPE: readOne(({ before }) => before?.type ?? "none"),
  MGET: {
    arity: -2,
    keys: ALL_ARGUMENTS,
    permissions: ["read"],
    toSteps: (keys) =>
      keys.map((key) => readStep(key, ({ before }) => (before?.type === "string" ? before.value : null))),
    combine: (replies) => replies,
  },
  EXISTS,
  TOUCH: EXISTS,
  MEMORY: { arity: -2, keys: { first: 2, last: 2, step: 1 }, permissions: ["read"], run: memoryUsage },
  SET: {
    arity: -3,
    keys: ONE_KEY,
    permissions: ["write"],
    alsoReads: (args) => args.slice(2).some((option) => ["GET", "IFEQ"].includes(toKeyword(option))),
    toSteps: set,
  },
  SETEX: setWithTtl("setex", "EX"),
  PSETEX: setWithTtl("psetex", "PX"),
  MSET: { arity: -3, keys: { first: 1, last: -1, step: 2 }, permissions: ["write"], toSteps: setMany },
  DEL,
  UNLINK: DEL,
  RENAME: { arity: 3, keys: { first: 1, last: 2, step: 1 }, permissions: ["read", "write"], run: rename },
};

/** Commands whose reply depends on the value that they replace. */
export const CONDITIONAL_COMMANDS: Readonly<Record<string, Command>> = {
  SETNX: readAndWrite(3, setIfAbsent),
  MSETNX: { ...readAndWrite(3, setIfAbsent), arity: -3, findKeys: onlyKey },
  GETSET: readAndWrite(3, (key, value) => returningOldValue(key, put(value, { type: "string" }))),
  GETDEL: readAndWrite(2, (key) => returningOldValue(key, { kind: "take", type: "string" })),
  DELEX: {
    arity: -2,
    keys: ONE_KEY,
    permissions: ["write"],
    alsoReads: (args) => args.length > 1,
    toSteps: deleteIf,
    combine: ([reply]) =>
      reply instanceof RedisError && reply.code === "WRONGTYPE"
        ? new RedisError("ERR", "Key should be of string type if conditions are specified")
        : reply!,
  },
  DELIFEQ: readAndWrite(3, deleteIfEqual),
  INCR: readAndWrite(2, (key) => increment(key, 1n)),
  DECR: readAndWrite(2, (key) => increment(key, -1n)),
  INCRBY: readAndWrite(3, (key, amount) => increment(key, parseInteger(amount))),
  DECRBY: readAndWrite(3, (key, amount) => increment(key, -parseInteger(amount))),
  INCRBYFLOAT: readAndWrite(3, incrementFloat),
};

function readOne(reply: Step["reply"], type?: KeyType): Command {
  return {
    arity: 2,
    keys: ONE_KEY,
    permissions: ["read"],
    toSteps: ([key]) => [readStep(key!, reply, type)],
  };
}

function readAndWrite(arity: 2 | 3, toStep: (key: Buffer, argument: Buffer) => Step): Command {
  return {
    arity,
    keys: ONE_KEY,
    permissions: ["read", "write"],
    toSteps: ([key, argument]) => [toStep(key!, argument!)],
  };
}

type Put = Extract<ClientKeyOperation, { kind: "put" }>;

/** By default, replaces any value and applies the database's default TTL. */
function put(value: Buffer, options: Partial<Put> = {}): Put {
  return {
    kind: "put",
    type: undefined,
    value,
    condition: "always",
    timeToLive: undefined,
    keepsExpiry: false,
    ...options,
  };
}

/** Replies OK, or nil if the condition does not hold. */
function putStep(key: Buffer, operation: Put): Step {
  return { key, operation, reply: okIfApplied };
}

function returningOldValue(key: Buffer, operation: ClientKeyOperation): Step {
  return { key, operation, reply: oldValue, isNonIdempotent: true };
}

function set([key, value, ...options]: readonly Buffer[], nowMs: number): Step[] {
  const { flags, time, ifEqual } = parseOptions(options, ["NX", "XX", "IFEQ", "GET", "KEEPTTL"]);
  const conditions = [flags.has("NX"), flags.has("XX"), ifEqual !== undefined].filter(Boolean);
  if (conditions.length > 1 || (flags.has("KEEPTTL") && time !== undefined)) throw syntaxError();
  const operation = put(value!, {
    type: flags.has("GET") ? "string" : undefined,
    condition: flags.has("NX") ? "ifAbsent" : conditions.length > 0 ? "ifPresent" : "always",
    ifEqual,
    timeToLive: time && parseTimeToLive(time.unit, time.amount, nowMs, "set"),
    keepsExpiry: flags.has("KEEPTTL"),
  });
  if (flags.has("GET")) return [returningOldValue(key!, operation)];
  if (ifEqual === undefined) return [putStep(key!, operation)];
  // With a `type`, the outcome would include the old value, and might be too large for the request log.
  const reply: Step["reply"] = (outcome, atMs) =>
    (outcome.before?.type ?? "string") === "string" ? okIfApplied(outcome, atMs) : wrongTypeError();
  // Retrying a successful swap would report a failure, unless the value stays the same, as when a lock is extended.
  return [{ key: key!, operation, reply, isNonIdempotent: !ifEqual.equals(value!) }];
}

function setIfAbsent(key: Buffer, value: Buffer): Step {
  return { key, operation: put(value, { condition: "ifAbsent" }), reply: oneIfApplied };
}

function onlyKey(args: readonly Buffer[]): readonly Buffer[] {
  if (args.length % 2 === 1) throw wrongArityError("MSETNX");
  if (args.length > 2)
    throw new RedisError("UNSUPPORTED", "MSETNX can have only one key: nothing is atomic across keys");
  return [args[0]!];
}

/** Both offsets are inclusive, and count from the end if they are negative. */
function getRange([key, from, to]: readonly Buffer[]): Step[] {
  const [first, last] = [Number(parseInteger(from)), Number(parseInteger(to))];
  const reply: Step["reply"] = ({ before }) => {
    if (before === undefined || (first < 0 && first > last)) return Buffer.alloc(0);
    const toIndex = (offset: number): number =>
      offset < 0 ? Math.max(0, before.value.length + offset) : offset;
    // A view would keep the whole value in memory, while only the reply is charged for.
    return Buffer.from(before.value.subarray(toIndex(first), toIndex(last) + 1));
  };
  return [{ ...readStep(key!, reply, "string"), copiesValue: true }];
}

function deleteStep(key: Buffer): Step {
  return { key, operation: { kind: "delete" }, reply: oneIfFound };
}

function deleteIfEqual(key: Buffer, ifEqual: Buffer): Step {
  return { key, operation: { kind: "take", type: "string", ifEqual }, reply: oneIfApplied };
}

function deleteIf([key, ...condition]: readonly Buffer[]): Step[] {
  if (condition.length === 0) return [deleteStep(key!)];
  if (condition.length !== 2) throw wrongArityError("DELEX");
  if (isComparison(toKeyword(condition[0]))) return [deleteIfEqual(key!, condition[1]!)];
  // Redis rejects the condition only if the key exists.
  const error = new RedisError("ERR", "Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
  return [readStep(key!, ({ before }) => (before === undefined ? 0 : error), "string")];
}

function setWithTtl(name: string, unit: TimeUnit): Command {
  return {
    arity: 4,
    keys: ONE_KEY,
    permissions: ["write"],
    toSteps: ([key, amount, value], nowMs) => [
      putStep(key!, put(value!, { timeToLive: parseTimeToLive(unit, amount!, nowMs, name) })),
    ],
  };
}

function setMany(args: readonly Buffer[]): Step[] {
  if (args.length % 2 === 1) throw wrongArityError("MSET");
  return lastPerKey(args.flatMap((key, i) => (i % 2 === 0 ? putStep(key, put(args[i + 1]!)) : [])));
}

/** The steps of one command run concurrently, so a command must not write a key twice. */
function lastPerKey(steps: readonly Step[]): Step[] {
  return [...new Map(steps.map((step) => [toKeyName(step.key), step])).values()];
}

function increment(key: Buffer, amount: bigint): Step {
  if (!isInt64(amount)) throw new RedisError("ERR", "decrement would overflow");
  const operation = { kind: "increment", type: "string", amount: String(amount) } as const;
  return { key, operation, reply: ({ after }) => parseInt64(after!.value)!, isNonIdempotent: true };
}

/** The owner parses the amount, because Redis checks the key's type first. */
function incrementFloat(key: Buffer, amount: Buffer): Step {
  const operation = { kind: "incrementFloat", type: "string", amount: toFloatText(amount) } as const;
  return { key, operation, reply: ({ after }) => after!.value, isNonIdempotent: true };
}

/** The size of the key and its stored value. Without this command, `redis-cli --memkeys` reports 0 bytes. */
async function memoryUsage(
  keyspace: Keyspace,
  [subcommand, key, ...options]: readonly Buffer[],
): Promise<Reply> {
  if (toKeyword(subcommand) !== "USAGE")
    throw new RedisError("UNSUPPORTED", "only MEMORY USAGE is supported: see INFO and the node's metrics");
  if (key === undefined) throw wrongArityError("MEMORY|USAGE");
  if (options.length > 0 && (options.length !== 2 || toKeyword(options[0]) !== "SAMPLES"))
    throw syntaxError();
  const stored = await keyspace.read(key);
  return stored === undefined ? null : key.length + stored.value.length;
}

const MAX_RENAME_ATTEMPTS = 8;

/**
 * Copies the value, and then deletes the old key unless it has changed, so that no write to it is lost. If it has, the
 * copy is undone, so that of two clients that rename or take a key, only one gets it. Both keys may exist after a
 * failure. Every step is a conditional request.
 */
async function rename(keyspace: Keyspace, [from, to]: readonly Buffer[]): Promise<Reply> {
  const attempt = async (scoped: Keyspace): Promise<boolean> => {
    const source = await scoped.read(from!, true);
    if (source === undefined) throw new RedisError("ERR", "no such key");
    if (from!.equals(to!)) return true;
    const target = await scoped.read(to!, true);
    const etag = await scoped.writeIf(to!, isUnchanged(target), toContent(source, scoped.node.nowMs()));
    if (etag === undefined) return false;
    if ((await scoped.writeIf(from!, isUnchanged(source), undefined)) !== undefined) return true;
    await scoped.writeIf(
      to!,
      { kind: "matches", etags: [etag] },
      target && toContent(target, scoped.node.nowMs()),
    );
    return false;
  };
  for (let i = 0; i < MAX_RENAME_ATTEMPTS; i++) if (await keyspace.withScope(attempt)) return "OK";
  throw retryableError("the keys kept changing while one was copied, so nothing was renamed: retry");
}

function isUnchanged(value: VisibleSibling | undefined): Precondition {
  return value === undefined ? { kind: "absent" } : { kind: "matches", etags: [versionTag(value)] };
}

/** A default TTL starts again, as after any write. */
function toContent({ value, contentType, lifetime }: VisibleSibling, nowMs: number): Content {
  const { expiresAtMs } = lifetime;
  const ownTtl = expiresAtMs === Infinity ? NO_TTL : expiryAt(expiresAtMs, nowMs);
  return { value, contentType, timeToLive: isEviction(lifetime) ? {} : ownTtl };
}
