import type { RequestedTimeToLive } from "../../core/coordinator/types.ts";
import type { Keyspace, KeyState, Value } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  type Command,
  NO_EXPIRY,
  parseInteger,
  isTimeOption,
  toTtl,
  toTtlSince,
  ONE_KEY,
  syntaxError,
  parseTtlOption,
  toKeyword,
} from "./command.ts";
import { isCounter } from "./strings.ts";

/** The Redis commands that read and change a key's TTL. */

/**
 * A renewal extends the TTL by this extra fraction, so that a session touched every second is rarely written.
 */
const RENEWAL_SLACK = 1 / 16;

/**
 * Changes a value's TTL. Returns false if the key has disappeared in the meantime. A renewal is preferred
 * because it creates no new version, and so cannot resurrect a concurrently deleted value. A value that
 * cannot be renewed is rewritten with its original timestamp, so that a concurrent SET wins.
 */
async function setTtl(
  keyspace: Keyspace,
  key: Buffer,
  current: KeyState & { value: Value },
  ttlMs: number,
): Promise<boolean> {
  const { value, modifiedMs, expiresAtMs } = current.value;
  const nowMs = keyspace.node.nowMs();
  if (ttlMs <= 0) {
    await keyspace.remove(key, current);
    return true;
  }
  const remainingMs = expiresAtMs - nowMs;
  if (remainingMs >= ttlMs && remainingMs <= ttlMs * (1 + RENEWAL_SLACK)) return true;
  if (isCounter(value)) {
    const isTouch = remainingMs < ttlMs && remainingMs > ttlMs * (1 - RENEWAL_SLACK);
    return setCounterTtl(keyspace, key, toTtl(isTouch ? Math.floor(ttlMs * (1 + RENEWAL_SLACK)) : ttlMs));
  }
  if (remainingMs < ttlMs) {
    const renewedMs = await keyspace.renew(key, ttlMs);
    if (renewedMs === 0) return false;
    if (renewedMs >= nowMs + ttlMs) return true;
  }
  await keyspace.write(key, value, {
    ttl: toTtlSince(modifiedMs, ttlMs, nowMs),
    prior: current,
    timestampMs: modifiedMs,
  });
  return true;
}

async function removeTtl(
  keyspace: Keyspace,
  key: Buffer,
  current: KeyState & { value: Value },
): Promise<boolean> {
  const { value, modifiedMs, expiresAtMs } = current.value;
  if (expiresAtMs === Infinity) return false;
  if (isCounter(value)) return setCounterTtl(keyspace, key, NO_EXPIRY);
  await keyspace.write(key, value, { ttl: NO_EXPIRY, prior: current, timestampMs: modifiedMs });
  return true;
}

/**
 * Sets a counter's TTL through the owner that serializes its INCRs. Otherwise a concurrent INCR would retain
 * the old TTL, and a one-minute rate limit could last forever.
 */
async function setCounterTtl(
  keyspace: Keyspace,
  key: Buffer,
  timeToLive: RequestedTimeToLive,
): Promise<boolean> {
  return (await keyspace.change(key, { kind: "expire", timeToLive })).isWritten;
}

/** EXPIRE and its variants. With `isAbsolute`, the argument is a Unix time. */
function expire(name: string, unitMs: number, isAbsolute: boolean): Command["run"] {
  return async (keyspace, [key, amount, ...options]) => {
    const timeMs = parseInteger(amount) * unitMs;
    if (!Number.isSafeInteger(timeMs))
      throw new RedisError("ERR", `invalid expire time in '${name}' command`);
    const shouldChange = parseConditions(options.map(toKeyword));
    const current = await keyspace.read(key!);
    if (!exists(current)) return 0;
    const ttlMs = isAbsolute ? timeMs - keyspace.node.nowMs() : timeMs;
    if (!shouldChange(current.value.expiresAtMs, keyspace.node.nowMs() + ttlMs)) return 0;
    return (await setTtl(keyspace, key!, current, ttlMs)) ? 1 : 0;
  };
}

function toCoalescedOp(unitMs: number): NonNullable<Command["toCoalescedOp"]> {
  return ([, amount, ...options]) => {
    const text = toKeyword(amount);
    const ifPersistent = options.length === 1 && toKeyword(options[0]) === "NX";
    if (!/^[1-9]\d{0,11}$/.test(text) || (options.length > 0 && !ifPersistent)) return undefined;
    return { kind: "expire", ttlMs: Number(text) * unitMs, ifPersistent };
  };
}

/**
 * Parses NX, XX, GT and LT into a predicate that decides whether the new expiry time replaces the old one.
 */
function parseConditions(options: readonly string[]): (oldMs: number, newMs: number) => boolean {
  const unknown = options.find((option) => !CONDITIONS.has(option));
  if (unknown !== undefined) throw new RedisError("ERR", `Unsupported option ${unknown}`);
  const given = new Set(options);
  if (given.size > 1 && given.has("NX"))
    throw new RedisError("ERR", "NX and XX, GT or LT options at the same time are not compatible");
  if (given.has("GT") && given.has("LT"))
    throw new RedisError("ERR", "GT and LT options at the same time are not compatible");
  return (oldMs, newMs) => [...given].every((option) => CONDITIONS.get(option)!(oldMs, newMs));
}

const CONDITIONS: ReadonlyMap<string, (oldMs: number, newMs: number) => boolean> = new Map([
  ["NX", (oldMs) => oldMs === Infinity],
  ["XX", (oldMs) => oldMs < Infinity],
  ["GT", (oldMs, newMs) => newMs > oldMs],
  ["LT", (oldMs, newMs) => newMs < oldMs],
]);

async function persist(keyspace: Keyspace, [key]: readonly Buffer[]): Promise<Reply> {
  const current = await keyspace.read(key!);
  return exists(current) && (await removeTtl(keyspace, key!, current)) ? 1 : 0;
}

async function getAndExpire(
  keyspace: Keyspace,
  [key, option, amount, ...extra]: readonly Buffer[],
): Promise<Reply> {
  const keyword = toKeyword(option);
  if (extra.length > 0 || (keyword === "PERSIST" && amount !== undefined)) throw syntaxError();
  const ttlMs = isTimeOption(keyword)
    ? parseTtlOption(keyword, amount, keyspace.node.nowMs(), "getex")
    : undefined;
  if (ttlMs === undefined && keyword !== "PERSIST" && option !== undefined) throw syntaxError();
  const current = await keyspace.read(key!);
  if (!exists(current)) return null;
  if (ttlMs !== undefined) await setTtl(keyspace, key!, current, ttlMs);
  else if (option !== undefined) await removeTtl(keyspace, key!, current);
  return current.value.value;
}

/** TTL and its variants. With `isAbsolute`, the reply is a Unix time. */
function readTtl(unitMs: number, isAbsolute: boolean): Command["run"] {
  return async (keyspace, [key]) => {
    const { value } = await keyspace.read(key!);
    if (value === undefined) return -2;
    if (value.expiresAtMs === Infinity) return -1;
    // A negative reply would mean that the key has no expiry.
    return Math.max(0, Math.round((value.expiresAtMs - (isAbsolute ? 0 : keyspace.node.nowMs())) / unitMs));
  };
}

function exists(current: KeyState): current is KeyState & { value: Value } {
  return current.value !== undefined;
}

const READ_SPEC = { arity: 2, keys: ONE_KEY, permissions: ["read"] } as const;
const WRITE_SPEC = { arity: -3, keys: ONE_KEY, permissions: ["write"] } as const;

export const EXPIRY_COMMANDS: Readonly<Record<string, Command>> = {
  TTL: { ...READ_SPEC, run: readTtl(1_000, false) },
  PTTL: { ...READ_SPEC, run: readTtl(1, false) },
  EXPIRETIME: { ...READ_SPEC, run: readTtl(1_000, true) },
  PEXPIRETIME: { ...READ_SPEC, run: readTtl(1, true) },
  EXPIRE: { ...WRITE_SPEC, toCoalescedOp: toCoalescedOp(1_000), run: expire("expire", 1_000, false) },
  PEXPIRE: { ...WRITE_SPEC, toCoalescedOp: toCoalescedOp(1), run: expire("pexpire", 1, false) },
  EXPIREAT: { ...WRITE_SPEC, run: expire("expireat", 1_000, true) },
  PEXPIREAT: { ...WRITE_SPEC, run: expire("pexpireat", 1, true) },
  PERSIST: { arity: 2, keys: ONE_KEY, permissions: ["write"], run: persist },
  GETEX: { arity: -2, keys: ONE_KEY, permissions: ["read", "write"], run: getAndExpire },
};
