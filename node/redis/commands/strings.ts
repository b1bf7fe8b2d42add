import {
  type ClientKeyOperation,
  isInt64,
  type KeyType,
  parseInt64,
} from "../../core/coordinator/key-operations.ts";
import type { Keyspace } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  ALL_ARGUMENTS,
  type Command,
  expiryAt,
  NO_EXPIRY,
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
  toKeyword,
  wrongArityError,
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
  toSteps: (keys) =>
    lastPerKey(keys.map((key) => ({ key, operation: { kind: "delete" }, reply: oneIfFound }))),
  combine: countOnes,
};

export const STRING_COMMANDS: Readonly<Record<string, Command>> = {
  GET: readOne(oldValue, "string"),
  STRLEN: readOne(({ before }) => before?.value.length ?? 0, "string"),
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
  SET: {
    arity: -3,
    keys: ONE_KEY,
    permissions: ["write"],
    alsoReads: (args) => args.slice(2).some((option) => toKeyword(option) === "GET"),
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
  SETNX: readAndWrite(3, (key, value) => ({
    key,
    operation: put(value, { condition: "ifAbsent" }),
    reply: oneIfApplied,
  })),
  GETSET: readAndWrite(3, (key, value) => returningOldValue(key, put(value, { type: "string" }))),
  GETDEL: readAndWrite(2, (key) => returningOldValue(key, { kind: "take", type: "string" })),
  INCR: readAndWrite(2, (key) => increment(key, 1n)),
  DECR: readAndWrite(2, (key) => increment(key, -1n)),
  INCRBY: readAndWrite(3, (key, amount) => increment(key, parseInteger(amount))),
  DECRBY: readAndWrite(3, (key, amount) => increment(key, -parseInteger(amount))),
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
  const isPlain = operation.condition === "always" && !operation.keepsExpiry;
  return { key, operation, reply: okIfApplied, isPlain };
}

function returningOldValue(key: Buffer, operation: ClientKeyOperation): Step {
  return { key, operation, reply: oldValue, isNonIdempotent: true };
}

function set([key, value, ...options]: readonly Buffer[], nowMs: number): Step[] {
  const { flags, time } = parseOptions(options, ["NX", "XX", "GET", "KEEPTTL"]);
  if ((flags.has("NX") && flags.has("XX")) || (flags.has("KEEPTTL") && time !== undefined))
    throw syntaxError();
  const operation = put(value!, {
    type: flags.has("GET") ? "string" : undefined,
    condition: flags.has("NX") ? "ifAbsent" : flags.has("XX") ? "ifPresent" : "always",
    timeToLive: time && parseTimeToLive(time.unit, time.amount, nowMs, "set"),
    keepsExpiry: flags.has("KEEPTTL"),
  });
  return [flags.has("GET") ? returningOldValue(key!, operation) : putStep(key!, operation)];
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
  return [...new Map(steps.map((step) => [step.key.toString("latin1"), step])).values()];
}

function increment(key: Buffer, amount: bigint): Step {
  if (!isInt64(amount)) throw new RedisError("ERR", "decrement would overflow");
  const operation = { kind: "increment", type: "string", amount: String(amount) } as const;
  return { key, operation, reply: ({ after }) => parseInt64(after!.value)!, isNonIdempotent: true };
}

/**
 * Copies and then deletes, so both keys may exist after a failure. The content type makes the copy of a
 * document a document again.
 */
async function rename(keyspace: Keyspace, [from, to]: readonly Buffer[]): Promise<Reply> {
  const current = await keyspace.read(from!);
  if (current.value === undefined) throw new RedisError("ERR", "no such key");
  if (from!.equals(to!)) return "OK";
  const { expiresAtMs } = current.value.lifetime;
  const timeToLive = expiresAtMs === Infinity ? NO_EXPIRY : expiryAt(expiresAtMs, keyspace.node.nowMs());
  await keyspace.write(to!, current.value.value, timeToLive, current.value.contentType);
  await keyspace.remove(from!, current);
  return "OK";
}
