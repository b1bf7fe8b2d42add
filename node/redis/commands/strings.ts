import { type Keys, LongAnswer } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  ALL_ARGUMENTS,
  type Command,
  ETERNAL,
  forEachOf,
  integerOf,
  lifeOf,
  ONE_KEY,
  type SetOptions,
  setOptions,
  wordOf,
  wrongCount,
} from "./command.ts";

/** The Redis string commands, including counters and conditional writes. */


async function get(keys: Keys, [key]: readonly Buffer[]): Promise<Reply> {
  const { value } = await keys.read(key!);
  return value?.value ?? null;
}

async function getMany(keys: Keys, names: readonly Buffer[]): Promise<Reply> {
  const answer = new LongAnswer();
  return forEachOf(names, async (key) => {
    const found = (await keys.read(key)).value?.value ?? null;
    answer.grow(found?.length ?? 0);
    return found;
  });
}

async function countFound(keys: Keys, names: readonly Buffer[]): Promise<Reply> {
  const found = await forEachOf(names, (key) =>
    keys.briefly(async (own) => (await own.read(key)).value !== undefined),
  );
  return found.filter(Boolean).length;
}

async function set(keys: Keys, [key, value, ...options]: readonly Buffer[]): Promise<Reply> {
  const nowMs = keys.node.nowMs();
  const { ttlMs, keepsLife, mustExist, isNew, getsOld } = setOptions(options, nowMs);
  const seen = keepsLife || mustExist ? await keys.read(key!) : undefined;
  if (mustExist && seen?.value === undefined) return null;
  if (ttlMs !== undefined && ttlMs <= 0) return setEnded(keys, key!, { isNew, getsOld });
  let life = ttlMs === undefined ? undefined : lifeOf(ttlMs);
  if (keepsLife && seen?.value !== undefined) {
    const leftMs = seen.value.expiresAtMs - nowMs;
    life = leftMs === Infinity ? ETERNAL : lifeOf(Math.max(1, leftMs));
  }
  if (!isNew && !getsOld) {
    await keys.write(key!, value!, { life, seen });
    return "OK";
  }
  // A DEL may have run since the read, so the owner that serializes this key checks for existence again.
  const overOld = mustExist ? "update" : "replace";
  const change = {
    kind: isNew ? "create" : overOld,
    value: value!,
    ...(life && { timeToLive: life }),
  } as const;
  const { isWritten, before } = await keys.change(key!, change, { isOnce: getsOld });
  if (getsOld) return before ?? null;
  return isWritten ? "OK" : null;
}

/**
 * SET with an expiry time in the past, which deletes the key. With NX, an existing value is left unchanged.
 */
async function setEnded(
  keys: Keys,
  key: Buffer,
  { isNew, getsOld }: Pick<SetOptions, "isNew" | "getsOld">,
): Promise<Reply> {
  if (isNew) {
    const { value } = await keys.read(key);
    if (getsOld) return value?.value ?? null;
    return value === undefined ? "OK" : null;
  }
  if (getsOld) return (await keys.change(key, { kind: "take" })).before ?? null;
  await keys.remove(key);
  return "OK";
}

function setFor(name: string, unitMs: number): Command["run"] {
  return async (keys, [key, amount, value]) => {
    const number = integerOf(amount);
    if (number <= 0) throw new RedisError("ERR", `invalid expire time in '${name}' command`);
    await keys.write(key!, value!, { life: lifeOf(number * unitMs) });
    return "OK";
  };
}

/** `ttlsMs` optionally gives TTLs for individual keys. */
export async function setMany(
  keys: Keys,
  args: readonly Buffer[],
  ttlsMs?: ReadonlyMap<string, number>,
): Promise<Reply> {
  if (args.length % 2 === 1) throw wrongCount("MSET");
  // If a key appears twice, its last value wins.
  const values = new Map<string, readonly [key: Buffer, value: Buffer]>();
  for (let at = 0; at < args.length; at += 2)
    values.set(args[at]!.toString("latin1"), [args[at]!, args[at + 1]!]);
  await forEachOf([...values], ([name, [key, value]]) => {
    const ttlMs = ttlsMs?.get(name);
    return keys.briefly((own) =>
      own.write(key, value, { life: ttlMs === undefined ? undefined : lifeOf(ttlMs) }),
    );
  });
  return "OK";
}

async function remove(keys: Keys, names: readonly Buffer[]): Promise<Reply> {
  const distinct = new Map(names.map((key) => [key.toString("latin1"), key]));
  const found = await forEachOf([...distinct.values()], (key) =>
    keys.briefly(async (own) => {
      const seen = await own.read(key);
      await own.remove(key, seen);
      return seen.value !== undefined;
    }),
  );
  return found.filter(Boolean).length;
}

/** Copies and then deletes, so both keys may exist after a failure. */
async function rename(keys: Keys, [from, to]: readonly Buffer[]): Promise<Reply> {
  const seen = await keys.read(from!);
  if (seen.value === undefined) throw new RedisError("ERR", "no such key");
  if (from!.equals(to!)) return "OK";
  const leftMs = seen.value.expiresAtMs - keys.node.nowMs();
  await keys.write(to!, seen.value.value, {
    life: leftMs === Infinity ? ETERNAL : lifeOf(Math.max(1, leftMs)),
  });
  await keys.remove(from!, seen);
  return "OK";
}

const length: Command["run"] = async (keys, [key]) => (await keys.read(key!)).value?.value.length ?? 0;
const type: Command["run"] = async (keys, [key]) =>
  (await keys.read(key!)).value === undefined ? "none" : "string";

export const STRING_COMMANDS: Readonly<Record<string, Command>> = {
  GET: { arity: 2, keys: ONE_KEY, rights: ["read"], run: get },
  MGET: { arity: -2, keys: ALL_ARGUMENTS, rights: ["read"], run: getMany },
  STRLEN: { arity: 2, keys: ONE_KEY, rights: ["read"], run: length },
  EXISTS: { arity: -2, keys: ALL_ARGUMENTS, rights: ["read"], run: countFound },
  TOUCH: { arity: -2, keys: ALL_ARGUMENTS, rights: ["read"], run: countFound },
  TYPE: { arity: 2, keys: ONE_KEY, rights: ["read"], run: type },
  SET: {
    arity: -3,
    keys: ONE_KEY,
    rights: ["write"],
    alsoReads: (args) => args.slice(2).some((option) => wordOf(option) === "GET"),
    asPart: (args) => (args.length === 2 ? { kind: "set" } : undefined),
    run: set,
  },
  SETEX: { arity: 4, keys: ONE_KEY, rights: ["write"], run: setFor("setex", 1_000) },
  PSETEX: { arity: 4, keys: ONE_KEY, rights: ["write"], run: setFor("psetex", 1) },
  MSET: {
    arity: -3,
    keys: { first: 1, last: -1, step: 2 },
    rights: ["write"],
    asPart: () => ({ kind: "set" }),
    run: setMany,
  },
  DEL: { arity: -2, keys: ALL_ARGUMENTS, rights: ["write"], run: remove },
  UNLINK: { arity: -2, keys: ALL_ARGUMENTS, rights: ["write"], run: remove },
  RENAME: { arity: 3, keys: { first: 1, last: 2, step: 1 }, rights: ["read", "write"], run: rename },
};

const NOT_AN_INTEGER = "value is not an integer or out of range";
const INTEGER = /^(?:0|-?[1-9]\d{0,18})$/;
const MAX_INTEGER_BYTES = 20;

/** Whether INCR can be applied to this value. */
export function isCounter(value: Uint8Array): boolean {
  return value.length <= MAX_INTEGER_BYTES && INTEGER.test(textOf(value));
}

/** INCR and its variants. `parseDelta` derives the increment from the command's argument. */
function add(amountOf: (argument: Buffer | undefined) => bigint): Command["run"] {
  return async (keys, [key, argument]) => {
    const amount = String(amountOf(argument));
    const { isWritten, before, after } = await keys.change(key!, { kind: "add", amount });
    if (isWritten) return BigInt(textOf(after));
    const isNumber = before === undefined || isCounter(before);
    throw new RedisError("ERR", isNumber ? "increment or decrement would overflow" : NOT_AN_INTEGER);
  };
}

/** Increments that are small enough for the sum of the longest possible MULTI to fit in 64 bits. */
const SMALL_INTEGER = /^-?[1-9]\d{0,11}$/;

function counting(amountOf: (argument: Buffer | undefined) => bigint): Pick<Command, "run" | "asPart"> {
  return {
    run: add(amountOf),
    asPart: ([, argument]) =>
      argument === undefined || SMALL_INTEGER.test(textOf(argument))
        ? { kind: "add", amount: amountOf(argument) }
        : undefined,
  };
}

export interface Sums {
  /** The counter's value after each increment. Empty if the value is not an integer or would overflow. */
  readonly numbers: readonly bigint[];
  /** The key was created, with the requested TTL. */
  readonly isNew: boolean;
}

/** Applies all increments in one write. `ttlMs` is used only if the counter is created. */
export async function addAll(
  keys: Keys,
  key: Buffer,
  amounts: readonly bigint[],
  ttlMs: number | undefined,
): Promise<Sums> {
  const sum = amounts.reduce((total, each) => total + each);
  const from = (number: bigint): bigint[] => amounts.map((each) => (number += each));
  if (ttlMs !== undefined) {
    const first = { kind: "create", value: Buffer.from(String(sum)), timeToLive: lifeOf(ttlMs) } as const;
    if ((await keys.change(key, first, { isOnce: true })).isWritten)
      return { numbers: from(0n), isNew: true };
  }
  const { isWritten, after } = await keys.change(key, { kind: "add", amount: String(sum) });
  return { numbers: isWritten ? from(BigInt(textOf(after)) - sum) : [], isNew: false };
}

function amountIn(argument: Buffer | undefined): bigint {
  const text = argument?.toString("latin1") ?? "";
  if (!INTEGER.test(text) || BigInt.asIntN(64, BigInt(text)) !== BigInt(text))
    throw new RedisError("ERR", NOT_AN_INTEGER);
  return BigInt(text);
}

async function create(keys: Keys, [key, value]: readonly Buffer[]): Promise<Reply> {
  return (await keys.change(key!, { kind: "create", value: value! })).isWritten ? 1 : 0;
}

async function replace(keys: Keys, [key, value]: readonly Buffer[]): Promise<Reply> {
  return (await keys.change(key!, { kind: "replace", value: value! })).before ?? null;
}

async function take(keys: Keys, [key]: readonly Buffer[]): Promise<Reply> {
  return (await keys.change(key!, { kind: "take" })).before ?? null;
}

function textOf(value: Uint8Array | undefined): string {
  return Buffer.from(value ?? []).toString("latin1");
}

const CHANGES = { keys: ONE_KEY, rights: ["read", "write"] } as const;

/** Commands that depend on the current value. One owner serializes them for each key. */
export const CONDITIONAL_COMMANDS: Readonly<Record<string, Command>> = {
  SETNX: { ...CHANGES, arity: 3, run: create },
  GETSET: { ...CHANGES, arity: 3, run: replace },
  GETDEL: { ...CHANGES, arity: 2, run: take },
  INCR: { ...CHANGES, arity: 2, ...counting(() => 1n) },
  DECR: { ...CHANGES, arity: 2, ...counting(() => -1n) },
  INCRBY: { ...CHANGES, arity: 3, ...counting(amountIn) },
  DECRBY: { ...CHANGES, arity: 3, ...counting((argument) => -amountIn(argument)) },
};
