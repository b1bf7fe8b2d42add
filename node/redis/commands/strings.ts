import { type Keyspace, ReplySizeLimit } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  ALL_ARGUMENTS,
  type Command,
  NO_EXPIRY,
  mapConcurrently,
  parseInteger,
  toTtl,
  ONE_KEY,
  type SetOptions,
  parseSetOptions,
  toKeyword,
  wrongArityError,
} from "./command.ts";

/** The Redis string commands, including counters and conditional writes. */

async function get(keyspace: Keyspace, [key]: readonly Buffer[]): Promise<Reply> {
  const { value } = await keyspace.read(key!);
  return value?.value ?? null;
}

async function getMany(keyspace: Keyspace, names: readonly Buffer[]): Promise<Reply> {
  const replySize = new ReplySizeLimit();
  return mapConcurrently(names, async (key) => {
    const found = (await keyspace.read(key)).value?.value ?? null;
    replySize.grow(found?.length ?? 0);
    return found;
  });
}

async function countExisting(keyspace: Keyspace, names: readonly Buffer[]): Promise<Reply> {
  const found = await mapConcurrently(names, (key) =>
    keyspace.withScope(async (scoped) => (await scoped.read(key)).value !== undefined),
  );
  return found.filter(Boolean).length;
}

async function set(keyspace: Keyspace, [key, value, ...options]: readonly Buffer[]): Promise<Reply> {
  const nowMs = keyspace.node.nowMs();
  const { ttlMs, keepTtl, mustExist, mustNotExist, returnOld } = parseSetOptions(options, nowMs);
  const current = keepTtl || mustExist ? await keyspace.read(key!) : undefined;
  if (mustExist && current?.value === undefined) return null;
  if (ttlMs !== undefined && ttlMs <= 0) return setExpired(keyspace, key!, { mustNotExist, returnOld });
  let ttl = ttlMs === undefined ? undefined : toTtl(ttlMs);
  if (keepTtl && current?.value !== undefined) {
    const remainingMs = current.value.expiresAtMs - nowMs;
    ttl = remainingMs === Infinity ? NO_EXPIRY : toTtl(Math.max(1, remainingMs));
  }
  if (!mustNotExist && !returnOld) {
    await keyspace.write(key!, value!, { ttl, prior: current });
    return "OK";
  }
  // A DEL may have run since the read, so the owner that serializes this key checks for existence again.
  const overwriteKind = mustExist ? "update" : "replace";
  const change = {
    kind: mustNotExist ? "create" : overwriteKind,
    value: value!,
    ...(ttl && { timeToLive: ttl }),
  } as const;
  const { isWritten, before } = await keyspace.change(key!, change, { isNonIdempotent: returnOld });
  if (returnOld) return before ?? null;
  return isWritten ? "OK" : null;
}

/**
 * SET with an expiry time in the past, which deletes the key. With NX, an existing value is left unchanged.
 */
async function setExpired(
  keyspace: Keyspace,
  key: Buffer,
  { mustNotExist, returnOld }: Pick<SetOptions, "mustNotExist" | "returnOld">,
): Promise<Reply> {
  if (mustNotExist) {
    const { value } = await keyspace.read(key);
    if (returnOld) return value?.value ?? null;
    return value === undefined ? "OK" : null;
  }
  if (returnOld) return (await keyspace.change(key, { kind: "take" })).before ?? null;
  await keyspace.remove(key);
  return "OK";
}

function setWithTtl(name: string, unitMs: number): Command["run"] {
  return async (keyspace, [key, amount, value]) => {
    const number = parseInteger(amount);
    if (number <= 0) throw new RedisError("ERR", `invalid expire time in '${name}' command`);
    await keyspace.write(key!, value!, { ttl: toTtl(number * unitMs) });
    return "OK";
  };
}

/** `ttlsMs` optionally gives TTLs for individual keys. */
export async function setMany(
  keyspace: Keyspace,
  args: readonly Buffer[],
  ttlsMs?: ReadonlyMap<string, number>,
): Promise<Reply> {
  if (args.length % 2 === 1) throw wrongArityError("MSET");
  // If a key appears twice, its last value wins.
  const values = new Map<string, readonly [key: Buffer, value: Buffer]>();
  for (let i = 0; i < args.length; i += 2) values.set(args[i]!.toString("latin1"), [args[i]!, args[i + 1]!]);
  await mapConcurrently([...values], ([name, [key, value]]) => {
    const ttlMs = ttlsMs?.get(name);
    return keyspace.withScope((scoped) =>
      scoped.write(key, value, { ttl: ttlMs === undefined ? undefined : toTtl(ttlMs) }),
    );
  });
  return "OK";
}

async function remove(keyspace: Keyspace, names: readonly Buffer[]): Promise<Reply> {
  const distinct = new Map(names.map((key) => [key.toString("latin1"), key]));
  const found = await mapConcurrently([...distinct.values()], (key) =>
    keyspace.withScope(async (scoped) => {
      const current = await scoped.read(key);
      await scoped.remove(key, current);
      return current.value !== undefined;
    }),
  );
  return found.filter(Boolean).length;
}

/** Copies and then deletes, so both keys may exist after a failure. */
async function rename(keyspace: Keyspace, [from, to]: readonly Buffer[]): Promise<Reply> {
  const current = await keyspace.read(from!);
  if (current.value === undefined) throw new RedisError("ERR", "no such key");
  if (from!.equals(to!)) return "OK";
  const remainingMs = current.value.expiresAtMs - keyspace.node.nowMs();
  await keyspace.write(to!, current.value.value, {
    ttl: remainingMs === Infinity ? NO_EXPIRY : toTtl(Math.max(1, remainingMs)),
  });
  await keyspace.remove(from!, current);
  return "OK";
}

const length: Command["run"] = async (keyspace, [key]) =>
  (await keyspace.read(key!)).value?.value.length ?? 0;
const type: Command["run"] = async (keyspace, [key]) =>
  (await keyspace.read(key!)).value === undefined ? "none" : "string";

export const STRING_COMMANDS: Readonly<Record<string, Command>> = {
  GET: { arity: 2, keys: ONE_KEY, permissions: ["read"], run: get },
  MGET: { arity: -2, keys: ALL_ARGUMENTS, permissions: ["read"], run: getMany },
  STRLEN: { arity: 2, keys: ONE_KEY, permissions: ["read"], run: length },
  EXISTS: { arity: -2, keys: ALL_ARGUMENTS, permissions: ["read"], run: countExisting },
  TOUCH: { arity: -2, keys: ALL_ARGUMENTS, permissions: ["read"], run: countExisting },
  TYPE: { arity: 2, keys: ONE_KEY, permissions: ["read"], run: type },
  SET: {
    arity: -3,
    keys: ONE_KEY,
    permissions: ["write"],
    alsoReads: (args) => args.slice(2).some((option) => toKeyword(option) === "GET"),
    toCoalescedOp: (args) => (args.length === 2 ? { kind: "set" } : undefined),
    run: set,
  },
  SETEX: { arity: 4, keys: ONE_KEY, permissions: ["write"], run: setWithTtl("setex", 1_000) },
  PSETEX: { arity: 4, keys: ONE_KEY, permissions: ["write"], run: setWithTtl("psetex", 1) },
  MSET: {
    arity: -3,
    keys: { first: 1, last: -1, step: 2 },
    permissions: ["write"],
    toCoalescedOp: () => ({ kind: "set" }),
    run: setMany,
  },
  DEL: { arity: -2, keys: ALL_ARGUMENTS, permissions: ["write"], run: remove },
  UNLINK: { arity: -2, keys: ALL_ARGUMENTS, permissions: ["write"], run: remove },
  RENAME: { arity: 3, keys: { first: 1, last: 2, step: 1 }, permissions: ["read", "write"], run: rename },
};

const NOT_AN_INTEGER = "value is not an integer or out of range";
const INTEGER = /^(?:0|-?[1-9]\d{0,18})$/;
const MAX_INTEGER_BYTES = 20;

/** Whether INCR can be applied to this value. */
export function isCounter(value: Uint8Array): boolean {
  return value.length <= MAX_INTEGER_BYTES && INTEGER.test(toLatin1(value));
}

/** INCR and its variants. `parseDelta` derives the increment from the command's argument. */
function add(parseDelta: (argument: Buffer | undefined) => bigint): Command["run"] {
  return async (keyspace, [key, argument]) => {
    const amount = String(parseDelta(argument));
    const { isWritten, before, after } = await keyspace.change(key!, { kind: "add", amount });
    if (isWritten) return BigInt(toLatin1(after));
    const isNumber = before === undefined || isCounter(before);
    throw new RedisError("ERR", isNumber ? "increment or decrement would overflow" : NOT_AN_INTEGER);
  };
}

/** Increments that are small enough for the sum of the longest possible MULTI to fit in 64 bits. */
const SMALL_INTEGER = /^-?[1-9]\d{0,11}$/;

function counterCommand(
  parseDelta: (argument: Buffer | undefined) => bigint,
): Pick<Command, "run" | "toCoalescedOp"> {
  return {
    run: add(parseDelta),
    toCoalescedOp: ([, argument]) =>
      argument === undefined || SMALL_INTEGER.test(toLatin1(argument))
        ? { kind: "add", amount: parseDelta(argument) }
        : undefined,
  };
}

export interface IncrementResult {
  /** The counter's value after each increment. Empty if the value is not an integer or would overflow. */
  readonly values: readonly bigint[];
  /** The key was created, with the requested TTL. */
  readonly wasCreated: boolean;
}

/** Applies all increments in one write. `ttlMs` is used only if the counter is created. */
export async function applyIncrements(
  keyspace: Keyspace,
  key: Buffer,
  amounts: readonly bigint[],
  ttlMs: number | undefined,
): Promise<IncrementResult> {
  const sum = amounts.reduce((total, each) => total + each);
  const runningTotals = (number: bigint): bigint[] => amounts.map((each) => (number += each));
  if (ttlMs !== undefined) {
    const first = { kind: "create", value: Buffer.from(String(sum)), timeToLive: toTtl(ttlMs) } as const;
    if ((await keyspace.change(key, first, { isNonIdempotent: true })).isWritten)
      return { values: runningTotals(0n), wasCreated: true };
  }
  const { isWritten, after } = await keyspace.change(key, { kind: "add", amount: String(sum) });
  return { values: isWritten ? runningTotals(BigInt(toLatin1(after)) - sum) : [], wasCreated: false };
}

function parseInt64(argument: Buffer | undefined): bigint {
  const text = argument?.toString("latin1") ?? "";
  if (!INTEGER.test(text) || BigInt.asIntN(64, BigInt(text)) !== BigInt(text))
    throw new RedisError("ERR", NOT_AN_INTEGER);
  return BigInt(text);
}

async function create(keyspace: Keyspace, [key, value]: readonly Buffer[]): Promise<Reply> {
  return (await keyspace.change(key!, { kind: "create", value: value! })).isWritten ? 1 : 0;
}

async function replace(keyspace: Keyspace, [key, value]: readonly Buffer[]): Promise<Reply> {
  return (await keyspace.change(key!, { kind: "replace", value: value! })).before ?? null;
}

async function getAndDelete(keyspace: Keyspace, [key]: readonly Buffer[]): Promise<Reply> {
  return (await keyspace.change(key!, { kind: "take" })).before ?? null;
}

function toLatin1(value: Uint8Array | undefined): string {
  return Buffer.from(value ?? []).toString("latin1");
}

const CONDITIONAL_SPEC = { keys: ONE_KEY, permissions: ["read", "write"] } as const;

/** Commands that depend on the current value. One owner serializes them for each key. */
export const CONDITIONAL_COMMANDS: Readonly<Record<string, Command>> = {
  SETNX: { ...CONDITIONAL_SPEC, arity: 3, run: create },
  GETSET: { ...CONDITIONAL_SPEC, arity: 3, run: replace },
  GETDEL: { ...CONDITIONAL_SPEC, arity: 2, run: getAndDelete },
  INCR: { ...CONDITIONAL_SPEC, arity: 2, ...counterCommand(() => 1n) },
  DECR: { ...CONDITIONAL_SPEC, arity: 2, ...counterCommand(() => -1n) },
  INCRBY: { ...CONDITIONAL_SPEC, arity: 3, ...counterCommand(parseInt64) },
  DECRBY: { ...CONDITIONAL_SPEC, arity: 3, ...counterCommand((argument) => -parseInt64(argument)) },
};
