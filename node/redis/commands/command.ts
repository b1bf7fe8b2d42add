import type { AskedTimeToLive } from "../../core/coordinator/types.ts";
import type { Keys } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";

/** Which arguments of a command are keys: the first and the last place, and the steps between them. */
export interface KeyPlaces {
  /** 1 is the first argument behind the name. */
  readonly first: number;
  /** −1 is the last argument. */
  readonly last: number;
  readonly step: number;
}

/** What a command brings to a write that it shares with its neighbours (node/redis/pipeline.ts). */
type WritePart =
  | { readonly kind: "set" }
  | { readonly kind: "add"; readonly amount: bigint }
  /** `isForEternal`: only a value without an end gets this life. */
  | { readonly kind: "expire"; readonly ttlMs: number; readonly isForEternal: boolean };

/** A command about keys. The table of them is in table.ts. */
export interface Command {
  /** With the name, as Redis counts them. A negative number means "at least". */
  readonly arity: number;
  /** "all": the command is about the whole database. */
  readonly keys: KeyPlaces | "all";
  /** It needs its rights in each database. By default it is about the selected one. */
  readonly isForAllDatabases?: boolean;
  /** What its user must be allowed to do with the database. */
  readonly rights: readonly ("read" | "write")[];
  /** Whether these arguments ask for a value too. */
  readonly alsoReads?: (args: readonly Buffer[]) => boolean;
  /** Undefined if it must run alone with these arguments. It never throws. */
  readonly asPart?: (args: readonly Buffer[]) => WritePart | undefined;
  /** `args`: without the name. It may throw a RedisError, which is the answer then. */
  readonly run: (keys: Keys, args: readonly Buffer[]) => Promise<Reply>;
}

export const ONE_KEY: KeyPlaces = { first: 1, last: 1, step: 1 };
export const ALL_ARGUMENTS: KeyPlaces = { first: 1, last: -1, step: 1 };

/** `args`: without the name. */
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

/** An integer as Redis takes it. Beyond 2^53 it is not exact, and no time or count is that large. */
export function integerOf(argument: Buffer | undefined): number {
  const text = argument?.toString("latin1") ?? "";
  if (!/^-?\d{1,19}$/.test(text)) throw new RedisError("ERR", "value is not an integer or out of range");
  return Number(text);
}

/** Options and names of commands do not depend on case. */
export function wordOf(argument: Buffer | undefined): string {
  return argument?.toString("latin1").toUpperCase() ?? "";
}

const AT_ONCE = 16;

/**
 * Runs a step for each item, some at a time. The results have the order of the items. After a failure no step
 * begins. It rejects when the last one has ended: a write must not go on behind the answer to its command.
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

/** Ten years. A longer life counts as this one. */
const MAX_LIFE_MS = 315_360_000_000;

/** For ever, whatever the default of the database is. */
export const ETERNAL: AskedTimeToLive = { ttlMs: 0 };

/**
 * The life of a value that a client gives `ttlMs`. It can be renewed until twice that time is over. So a
 * session that is touched again and again is written again only once in each `ttlMs`.
 */
export function lifeOf(ttlMs: number): AskedTimeToLive {
  const bounded = Math.min(ttlMs, MAX_LIFE_MS);
  return { ttlMs: bounded, maxAgeMs: Math.min(2 * bounded, MAX_LIFE_MS) };
}

/** The same life for a value that keeps its old stamp. Lives count from there. */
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
 * What `EX 10` and its like mean, in milliseconds from now. It is 0 or less if the moment is over. `command`:
 * for the error.
 */
export function ttlIn(option: string, amount: Buffer | undefined, nowMs: number, command: string): number {
  const unit = UNITS.get(option);
  if (unit === undefined || amount === undefined) throw syntaxError();
  const number = integerOf(amount);
  if (number <= 0) throw new RedisError("ERR", `invalid expire time in '${command}' command`);
  return number * unit.factor - (unit.isMoment ? nowMs : 0);
}

export interface SetOptions {
  /** From now on. Undefined: the default of the database. */
  readonly ttlMs: number | undefined;
  readonly keepsLife: boolean;
  /** Only a key that is there is written. */
  readonly mustExist: boolean;
  /** Only a key that is not there is written. */
  readonly isNew: boolean;
  /** The answer is the value that was there. */
  readonly getsOld: boolean;
}

/** The options of SET behind key and value. */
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
