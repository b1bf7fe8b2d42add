import type { AskedTimeToLive } from "../../core/coordinator/types.ts";
import type { Keys, Seen, Value } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";
import {
  type Command,
  ETERNAL,
  integerOf,
  isTimeOption,
  lifeOf,
  lifeSince,
  ONE_KEY,
  syntaxError,
  ttlIn,
  wordOf,
} from "./command.ts";
import { isCounter } from "./strings.ts";

/** The Redis commands that read and change a key's TTL. */


/**
 * A renewal extends the TTL by this extra fraction, so that a session touched every second is rarely written.
 */
const RESERVE = 1 / 16;

/**
 * Changes a value's TTL. Returns false if the key has disappeared in the meantime. A renewal is preferred
 * because it creates no new version, and so cannot resurrect a concurrently deleted value. A value that
 * cannot be renewed is rewritten with its original timestamp, so that a concurrent SET wins.
 */
async function liveFor(
  keys: Keys,
  key: Buffer,
  seen: Seen & { value: Value },
  ttlMs: number,
): Promise<boolean> {
  const { value, modifiedMs, expiresAtMs } = seen.value;
  const nowMs = keys.node.nowMs();
  if (ttlMs <= 0) {
    await keys.remove(key, seen);
    return true;
  }
  const leftMs = expiresAtMs - nowMs;
  if (leftMs >= ttlMs && leftMs <= ttlMs * (1 + RESERVE)) return true;
  if (isCounter(value)) {
    const isTouch = leftMs < ttlMs && leftMs > ttlMs * (1 - RESERVE);
    return counterLives(keys, key, lifeOf(isTouch ? Math.floor(ttlMs * (1 + RESERVE)) : ttlMs));
  }
  if (leftMs < ttlMs) {
    const renewedMs = await keys.renew(key, ttlMs);
    if (renewedMs === 0) return false;
    if (renewedMs >= nowMs + ttlMs) return true;
  }
  await keys.write(key, value, { life: lifeSince(modifiedMs, ttlMs, nowMs), seen, stampMs: modifiedMs });
  return true;
}

async function liveForEver(keys: Keys, key: Buffer, seen: Seen & { value: Value }): Promise<boolean> {
  const { value, modifiedMs, expiresAtMs } = seen.value;
  if (expiresAtMs === Infinity) return false;
  if (isCounter(value)) return counterLives(keys, key, ETERNAL);
  await keys.write(key, value, { life: ETERNAL, seen, stampMs: modifiedMs });
  return true;
}

/**
 * Sets a counter's TTL through the owner that serializes its INCRs. Otherwise a concurrent INCR would retain
 * the old TTL, and a one-minute rate limit could last forever.
 */
async function counterLives(keys: Keys, key: Buffer, timeToLive: AskedTimeToLive): Promise<boolean> {
  return (await keys.change(key, { kind: "expire", timeToLive })).isWritten;
}

/** EXPIRE and its variants. With `isAbsolute`, the argument is a Unix time. */
function expire(name: string, unitMs: number, isMoment: boolean): Command["run"] {
  return async (keys, [key, amount, ...options]) => {
    const asked = integerOf(amount) * unitMs;
    if (!Number.isSafeInteger(asked)) throw new RedisError("ERR", `invalid expire time in '${name}' command`);
    const mayChange = conditionOf(options.map(wordOf));
    const seen = await keys.read(key!);
    if (!isThere(seen)) return 0;
    const ttlMs = isMoment ? asked - keys.node.nowMs() : asked;
    if (!mayChange(seen.value.expiresAtMs, keys.node.nowMs() + ttlMs)) return 0;
    return (await liveFor(keys, key!, seen, ttlMs)) ? 1 : 0;
  };
}

function asPart(unitMs: number): NonNullable<Command["asPart"]> {
  return ([, amount, ...options]) => {
    const text = wordOf(amount);
    const isForEternal = options.length === 1 && wordOf(options[0]) === "NX";
    if (!/^[1-9]\d{0,11}$/.test(text) || (options.length > 0 && !isForEternal)) return undefined;
    return { kind: "expire", ttlMs: Number(text) * unitMs, isForEternal };
  };
}

/**
 * Parses NX, XX, GT and LT into a predicate that decides whether the new expiry time replaces the old one.
 */
function conditionOf(options: readonly string[]): (oldMs: number, newMs: number) => boolean {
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

async function persist(keys: Keys, [key]: readonly Buffer[]): Promise<Reply> {
  const seen = await keys.read(key!);
  return isThere(seen) && (await liveForEver(keys, key!, seen)) ? 1 : 0;
}

async function getAndExpire(keys: Keys, [key, option, amount, ...more]: readonly Buffer[]): Promise<Reply> {
  const word = wordOf(option);
  if (more.length > 0 || (word === "PERSIST" && amount !== undefined)) throw syntaxError();
  const ttlMs = isTimeOption(word) ? ttlIn(word, amount, keys.node.nowMs(), "getex") : undefined;
  if (ttlMs === undefined && word !== "PERSIST" && option !== undefined) throw syntaxError();
  const seen = await keys.read(key!);
  if (!isThere(seen)) return null;
  if (ttlMs !== undefined) await liveFor(keys, key!, seen, ttlMs);
  else if (option !== undefined) await liveForEver(keys, key!, seen);
  return seen.value.value;
}

/** TTL and its variants. With `isAbsolute`, the reply is a Unix time. */
function end(unitMs: number, isMoment: boolean): Command["run"] {
  return async (keys, [key]) => {
    const { value } = await keys.read(key!);
    if (value === undefined) return -2;
    if (value.expiresAtMs === Infinity) return -1;
    // A negative reply would mean that the key has no expiry.
    return Math.max(0, Math.round((value.expiresAtMs - (isMoment ? 0 : keys.node.nowMs())) / unitMs));
  };
}

function isThere(seen: Seen): seen is Seen & { value: Value } {
  return seen.value !== undefined;
}

const READS = { arity: 2, keys: ONE_KEY, rights: ["read"] } as const;
const WRITES = { arity: -3, keys: ONE_KEY, rights: ["write"] } as const;

export const EXPIRY_COMMANDS: Readonly<Record<string, Command>> = {
  TTL: { ...READS, run: end(1_000, false) },
  PTTL: { ...READS, run: end(1, false) },
  EXPIRETIME: { ...READS, run: end(1_000, true) },
  PEXPIRETIME: { ...READS, run: end(1, true) },
  EXPIRE: { ...WRITES, asPart: asPart(1_000), run: expire("expire", 1_000, false) },
  PEXPIRE: { ...WRITES, asPart: asPart(1), run: expire("pexpire", 1, false) },
  EXPIREAT: { ...WRITES, run: expire("expireat", 1_000, true) },
  PEXPIREAT: { ...WRITES, run: expire("pexpireat", 1, true) },
  PERSIST: { arity: 2, keys: ONE_KEY, rights: ["write"], run: persist },
  GETEX: { arity: -2, keys: ONE_KEY, rights: ["read", "write"], run: getAndExpire },
};
