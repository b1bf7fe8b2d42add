import { toBytes, toText } from "../../../common/redis-elements.ts";
import {
  addFloat,
  type CollectionType,
  type Outcome,
} from "../../core/coordinator/conditional/key-operations.ts";
import { parseLongDouble } from "../../core/coordinator/conditional/long-double.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  type Command,
  notAFloatError,
  okIfApplied,
  ONE_KEY,
  oneIfApplied,
  parseInteger,
  type Step,
  toFloatText,
  wrongArityError,
} from "./command.ts";
import { filterByPattern, parseScanOptions } from "./scan.ts";

/** The Redis commands for hashes and sets, which are stored as documents. */

/** Computes a reply from the elements that were read, and the names that were requested. */
type ReadReply = (outcome: Outcome, names: readonly string[]) => Reply;

const size: ReadReply = ({ before }) => before?.size ?? 0;
const oneIfFound: ReadReply = ({ elements }) => elements.size;
const valuesByName = ({ elements }: Outcome, names: readonly string[]): (Buffer | null)[] =>
  names.map((name) => (elements.has(name) ? toBytes(elements.get(name)!) : null));
const allNames = ({ elements }: Outcome): Buffer[] => [...elements.keys()].map(toBytes);
const allFields = ({ elements }: Outcome): Map<Buffer, Buffer> =>
  new Map([...elements].map(([name, value]) => [toBytes(name), toBytes(value)]));

export const COLLECTION_COMMANDS: Readonly<Record<string, Command>> = {
  HGET: readNamed("hash", 3, (outcome, names) => valuesByName(outcome, names)[0]!),
  HMGET: readNamed("hash", -3, readFields),
  HSTRLEN: readNamed("hash", 3, (outcome, names) => valuesByName(outcome, names)[0]?.length ?? 0),
  HEXISTS: readNamed("hash", 3, oneIfFound),
  HLEN: readNamed("hash", 2, size),
  HGETALL: readAll("hash", allFields),
  HKEYS: readAll("hash", allNames),
  HVALS: readAll("hash", ({ elements }) => [...elements.values()].map(toBytes)),
  HSCAN: scan("hash"),
  HSET: write(-4, (key, args) => putStep(key, "hash", toFields("HSET", args))),
  HMSET: write(-4, (key, args) => ({ ...putStep(key, "hash", toFields("HMSET", args)), reply: okIfApplied })),
  HDEL: remove("hash"),

  SISMEMBER: readNamed("set", 3, oneIfFound),
  SMISMEMBER: readNamed("set", -3, ({ elements }, names) => names.map((name) => Number(elements.has(name)))),
  SCARD: readNamed("set", 2, size),
  SMEMBERS: readAll("set", (outcome) => new Set(allNames(outcome))),
  SSCAN: scan("set"),
  SADD: write(-3, (key, members) =>
    putStep(
      key,
      "set",
      members.map((each) => ({ name: toText(each), value: "" })),
    ),
  ),
  SREM: remove("set"),
};

/** Commands whose reply reveals the field's value, or whether it has one. */
export const CONDITIONAL_HASH_COMMANDS: Readonly<Record<string, Command>> = {
  HSETNX: {
    ...write(4, (key, args) => ({
      ...putStep(key, "hash", toFields("HSETNX", args), true),
      reply: oneIfApplied,
    })),
    permissions: ["read", "write"],
  },
  HINCRBY: { ...write(4, incrementField), permissions: ["read", "write"] },
  HINCRBYFLOAT: { ...write(4, incrementFloatField), permissions: ["read", "write"] },
};

/** A command whose arguments after the key are names of elements. */
function readNamed(type: CollectionType, arity: number, reply: ReadReply): Command {
  return {
    arity,
    keys: ONE_KEY,
    permissions: ["read"],
    toSteps: ([key, ...args]) => {
      const names = args.map(toText);
      return [readElementsStep(key!, type, names, (outcome) => reply(outcome, names))];
    },
  };
}

function readAll(type: CollectionType, reply: Step["reply"]): Command {
  return {
    arity: 2,
    keys: ONE_KEY,
    permissions: ["read"],
    toSteps: ([key]) => [readElementsStep(key!, type, undefined, reply)],
  };
}

function readElementsStep(
  key: Buffer,
  type: CollectionType,
  names: readonly string[] | undefined,
  reply: Step["reply"],
): Step {
  return { key, operation: { kind: "readElements", type, names }, reply };
}

/** Decodes each value once, because a command can name a large field many times. */
function readFields({ elements }: Outcome, names: readonly string[]): Reply {
  const values = new Map([...elements].map(([name, value]) => [name, toBytes(value)]));
  return names.map((name) => values.get(name) ?? null);
}

/** HSCAN and SSCAN return all elements at once, whatever the cursor, as Redis does for a small value. */
function scan(type: CollectionType): Command {
  return {
    arity: -3,
    keys: ONE_KEY,
    permissions: ["read"],
    toSteps: ([key, cursor]) => {
      if (!/^\d{1,20}$/.test(cursor!.toString("latin1"))) throw new RedisError("ERR", "invalid cursor");
      return [readElementsStep(key!, type, undefined, allFields)];
    },
    combine: async ([reply], [, , ...options]) => {
      if (reply instanceof RedisError) return reply;
      const fields = reply as ReadonlyMap<Uint8Array, Uint8Array>;
      // Redis checks the options only if the key exists.
      const { pattern, hasValues } = parseScanOptions(fields.size === 0 ? [] : options, type);
      const names = await filterByPattern([...fields.keys()], pattern);
      return [Buffer.from("0"), hasValues ? names.flatMap((name) => [name, fields.get(name)!]) : names];
    },
  };
}

function write(arity: number, toStep: (key: Buffer, args: readonly Buffer[]) => Step): Command {
  return { arity, keys: ONE_KEY, permissions: ["write"], toSteps: ([key, ...args]) => [toStep(key!, args)] };
}

interface Element {
  readonly name: string;
  readonly value: string;
}

function toFields(command: string, args: readonly Buffer[]): Element[] {
  if (args.length % 2 === 1) throw wrongArityError(command);
  return args.flatMap((name, i) => (i % 2 === 0 ? { name: toText(name), value: toText(args[i + 1]!) } : []));
}

/** Replies with the number of new elements. A new key gets the database's default TTL. */
function putStep(key: Buffer, type: CollectionType, elements: readonly Element[], isIfAbsent = false): Step {
  return {
    key,
    operation: { kind: "putElements", type, elements, isIfAbsent, timeToLive: undefined },
    reply: ({ before, after }) => after!.size - (before?.size ?? 0),
  };
}

function remove(type: CollectionType): Command {
  return write(-3, (key, names) => ({
    key,
    operation: { kind: "removeElements", type, names: names.map(toText) },
    reply: ({ elements }) => elements.size,
  }));
}

function incrementField(key: Buffer, [field, argument]: readonly Buffer[]): Step {
  const [name, amount] = [toText(field!), parseInteger(argument)];
  return {
    key,
    operation: { kind: "incrementField", type: "hash", name, amount: String(amount), timeToLive: undefined },
    reply: ({ elements }) => BigInt(elements.get(name) ?? 0) + amount,
    isNonIdempotent: true,
  };
}

function incrementFloatField(key: Buffer, [field, argument]: readonly Buffer[]): Step {
  const [name, amount] = [toText(field!), toFloatText(argument!)];
  const number = parseLongDouble(amount);
  if (number === undefined) throw notAFloatError();
  if (number === "infinite") throw new RedisError("ERR", "value is NaN or Infinity");
  return {
    key,
    operation: { kind: "incrementFloatField", type: "hash", name, amount, timeToLive: undefined },
    reply: ({ elements }) => Buffer.from((addFloat(elements.get(name), amount) as { text: string }).text),
    isNonIdempotent: true,
  };
}
