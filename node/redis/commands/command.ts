import type { AskedTimeToLive } from "../../core/coordinator/types.ts";
import type { Keys } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";

/** The definition of a Redis command, and helpers for parsing arguments and TTL options. */


/** Which arguments of a command are keys, as in the output of COMMAND. */
export interface KeyPlaces {
  /** 1 is the first argument after the command name. */
  readonly first: number;
  /** −1 is the last argument. */
  readonly last: number;
  readonly step: number;
}

/**
 * What a command contributes to a write that is coalesced from adjacent commands (node/redis/pipeline.ts).
 */
type WritePart =
  | { readonly kind: "set" }
  | { readonly kind: "add"; readonly amount: bigint }
  /** With `ifPersistent` (NX), the TTL applies only to a value that has none. */
  | { readonly kind: "expire"; readonly ttlMs: number; readonly isForEternal: boolean };

/** A command that accesses keys. All of them are listed in table.ts. */
export interface Command {
  /** The number of arguments including the name, as in Redis. A negative number is a minimum. */
  readonly arity: number;
  /** "all" for a command that applies to the entire database. */
  readonly keys: KeyPlaces | "all";
  /** Whether the permissions are required in every database, not only the selected one. */
  readonly isForAllDatabases?: boolean;
  /** The permissions required on the database. */
  readonly rights: readonly ("read" | "write")[];
  /** Whether these arguments make the command return a value, which also requires read permission. */
  readonly alsoReads?: (args: readonly Buffer[]) => boolean;
  /** Returns undefined if the command cannot be coalesced with these arguments. Never throws. */
  readonly asPart?: (args: readonly Buffer[]) => WritePart | undefined;
  /** `args` excludes the command name. A thrown RedisError becomes the reply. */
  readonly run: (keys: Keys, args: readonly Buffer[]) => Promise<Reply>;
}

export const ONE_KEY: KeyPlaces = { first: 1, last: 1, step: 1 };
export const ALL_ARGUMENTS: KeyPlaces = { first: 1, last: -1, step: 1 };

/** `args` excludes the command name. */
export function checkArity(name: string, arity: number, args: readonly Buffer[]): void {
  const count = args.length + 1;
  if (arity > 0 ? count !== arity : count < -arity) throw wrongCount(name);
}

export function wrongCount(name: string): RedisError {
  return new RedisError("ERR", `wrong number of arguments for '${name.toLowerCase()}' command`);
}

export function syntaxError(): RedisError {
  return new RedisError("ERR", "syntax error");
}

/** Parses an integer argument. Precision is lost above 2^53, but no valid time or count is that large. */
export function integerOf(argument: Buffer | undefined): number {
  const text = argument?.toString("latin1") ?? "";
  if (!/^-?\d{1,19}$/.test(text)) throw new RedisError("ERR", "value is not an integer or out of range");
  return Number(text);
}

/** Uppercases an argument, because command and option names are case-insensitive. */
export function wordOf(argument: Buffer | undefined): string {
  return argument?.toString("latin1").toUpperCase() ?? "";
}

const AT_ONCE = 16;

/**
 * Maps over `items` with bounded concurrency, preserving their order. After a failure no new step starts, and
 * the promise rejects only once all running steps have finished, so that no write continues after its
 * command's reply.
 */
export async function forEachOf<I, O>(
  items: readonly I[],
  step: (item: I) => Promise<O>,
  atOnce = AT_ONCE,
): Promise<O[]> {
  const results: O[] = Array.from({ length: items.length });
  const failures: unknown[] = [];
  let next = 0;
  const work = async (): Promise<void> => {
    while (next < items.length && failures.length === 0) {
      const index = next++;
      try {
        results[index] = await step(items[index]!);
      } catch (error) {
        failures.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(atOnce, items.length) }, work));
  if (failures.length > 0) throw failures[0];
  return results;
}

/** Ten years. Longer TTLs are clamped to this. */
const MAX_LIFE_MS = 315_360_000_000;

/** No expiry, regardless of the database's default TTL. */
export const ETERNAL: AskedTimeToLive = { ttlMs: 0 };

/**
 * Converts a Redis TTL to a TTL with a maximum age of twice that. The value can be renewed up to that age, so
 * a session that is touched constantly is rewritten only once per `ttlMs`.
 */
export function lifeOf(ttlMs: number): AskedTimeToLive {
  const bounded = Math.min(ttlMs, MAX_LIFE_MS);
  return { ttlMs: bounded, maxAgeMs: Math.min(2 * bounded, MAX_LIFE_MS) };
}

/**
 * Like `toTtl`, for a value that retains its original timestamp, from which the TTL and maximum age are
 * counted.
 */
export function lifeSince(stampMs: number, ttlMs: number, nowMs: number): AskedTimeToLive {
  const { ttlMs: asked = 0, maxAgeMs = 0 } = lifeOf(ttlMs);
  const ageMs = Math.max(0, nowMs - stampMs);
  return { ttlMs: ageMs + asked, maxAgeMs: ageMs + maxAgeMs };
}

const UNITS: ReadonlyMap<string, { readonly factor: number; readonly isMoment: boolean }> = new Map([
  ["EX", { factor: 1_000, isMoment: false }],
  ["PX", { factor: 1, isMoment: false }],
  ["EXAT", { factor: 1_000, isMoment: true }],
  ["PXAT", { factor: 1, isMoment: true }],
]);

export function isTimeOption(word: string): boolean {
  return UNITS.has(word);
}

/**
 * Converts an option such as `EX 10` to milliseconds from now. The result is 0 or less for a time in the
 * past. `command` is used in the error message.
 */
export function ttlIn(option: string, amount: Buffer | undefined, nowMs: number, command: string): number {
  const unit = UNITS.get(option);
  if (unit === undefined || amount === undefined) throw syntaxError();
  const number = integerOf(amount);
  if (number <= 0) throw new RedisError("ERR", `invalid expire time in '${command}' command`);
  return number * unit.factor - (unit.isMoment ? nowMs : 0);
}

export interface SetOptions {
  /** Relative to now. Undefined selects the database's default. */
  readonly ttlMs: number | undefined;
  readonly keepsLife: boolean;
  /** XX: write only if the key exists. */
  readonly mustExist: boolean;
  /** NX: write only if the key does not exist. */
  readonly isNew: boolean;
  /** GET: reply with the previous value. */
  readonly getsOld: boolean;
}

/** Parses the arguments of SET that follow the key and value. */
export function setOptions(args: readonly Buffer[], nowMs: number): SetOptions {
  let ttlMs: number | undefined;
  let keepsLife = false;
  let mustExist = false;
  let isNew = false;
  let getsOld = false;
  for (let at = 0; at < args.length; at++) {
    const word = wordOf(args[at]);
    if (word === "NX" && !mustExist) isNew = true;
    else if (word === "GET") getsOld = true;
    else if (word === "XX" && !isNew) mustExist = true;
    else if (word === "KEEPTTL" && ttlMs === undefined) keepsLife = true;
    else if (isTimeOption(word) && ttlMs === undefined && !keepsLife)
      ttlMs = ttlIn(word, args[++at], nowMs, "set");
    else throw syntaxError();
  }
  return { ttlMs, keepsLife, mustExist, isNew, getsOld };
}
