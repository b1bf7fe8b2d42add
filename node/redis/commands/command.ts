import type { RequestedTimeToLive } from "../../core/coordinator/types.ts";
import type { Keyspace } from "../keyspace.ts";
import { RedisError, type Reply } from "../resp.ts";

/** The definition of a Redis command, and helpers for parsing arguments and TTL options. */

/** Which arguments of a command are keys, as in the output of COMMAND. */
export interface KeySpec {
  /** 1 is the first argument after the command name. */
  readonly first: number;
  /** −1 is the last argument. */
  readonly last: number;
  readonly step: number;
}

/**
 * What a command contributes to a write that is coalesced from adjacent commands (node/redis/pipeline.ts).
 */
type CoalescedOp =
  | { readonly kind: "set" }
  | { readonly kind: "add"; readonly amount: bigint }
  /** With `ifPersistent` (NX), the TTL applies only to a value that has none. */
  | { readonly kind: "expire"; readonly ttlMs: number; readonly ifPersistent: boolean };

/** A command that accesses keys. All of them are listed in table.ts. */
export interface Command {
  /** The number of arguments including the name, as in Redis. A negative number is a minimum. */
  readonly arity: number;
  /** "all" for a command that applies to the entire database. */
  readonly keys: KeySpec | "all";
  /** Whether the permissions are required in every database, not only the selected one. */
  readonly appliesToAllDatabases?: boolean;
  /** The permissions required on the database. */
  readonly permissions: readonly ("read" | "write")[];
  /** Whether these arguments make the command return a value, which also requires read permission. */
  readonly alsoReads?: (args: readonly Buffer[]) => boolean;
  /** Returns undefined if the command cannot be coalesced with these arguments. Never throws. */
  readonly toCoalescedOp?: (args: readonly Buffer[]) => CoalescedOp | undefined;
  /** `args` excludes the command name. A thrown RedisError becomes the reply. */
  readonly run: (keyspace: Keyspace, args: readonly Buffer[]) => Promise<Reply>;
}

export const ONE_KEY: KeySpec = { first: 1, last: 1, step: 1 };
export const ALL_ARGUMENTS: KeySpec = { first: 1, last: -1, step: 1 };

/** `args` excludes the command name. */
export function checkArity(name: string, arity: number, args: readonly Buffer[]): void {
  const count = args.length + 1;
  if (arity > 0 ? count !== arity : count < -arity) throw wrongArityError(name);
}

export function wrongArityError(name: string): RedisError {
  return new RedisError("ERR", `wrong number of arguments for '${name.toLowerCase()}' command`);
}

export function syntaxError(): RedisError {
  return new RedisError("ERR", "syntax error");
}

/** Parses an integer argument. Precision is lost above 2^53, but no valid time or count is that large. */
export function parseInteger(argument: Buffer | undefined): number {
  const text = argument?.toString("latin1") ?? "";
  if (!/^-?\d{1,19}$/.test(text)) throw new RedisError("ERR", "value is not an integer or out of range");
  return Number(text);
}

/** Uppercases an argument, because command and option names are case-insensitive. */
export function toKeyword(argument: Buffer | undefined): string {
  return argument?.toString("latin1").toUpperCase() ?? "";
}

const DEFAULT_CONCURRENCY = 16;

/**
 * Maps over `items` with bounded concurrency, preserving their order. After a failure no new step starts, and
 * the promise rejects only once all running steps have finished, so that no write continues after its
 * command's reply.
 */
export async function mapConcurrently<I, O>(
  items: readonly I[],
  step: (item: I) => Promise<O>,
  concurrency = DEFAULT_CONCURRENCY,
): Promise<O[]> {
  const results: O[] = Array.from({ length: items.length });
  const failures: unknown[] = [];
  let next = 0;
  const worker = async (): Promise<void> => {
    while (next < items.length && failures.length === 0) {
      const index = next++;
      try {
        results[index] = await step(items[index]!);
      } catch (error) {
        failures.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(concurrency, items.length) }, worker));
  if (failures.length > 0) throw failures[0];
  return results;
}

/** Ten years. Longer TTLs are clamped to this. */
const MAX_TTL_MS = 315_360_000_000;

/** No expiry, regardless of the database's default TTL. */
export const NO_EXPIRY: RequestedTimeToLive = { ttlMs: 0 };

/**
 * Converts a Redis TTL to a TTL with a maximum age of twice that. The value can be renewed up to that age, so
 * a session that is touched constantly is rewritten only once per `ttlMs`.
 */
export function toTtl(ttlMs: number): RequestedTimeToLive {
  const bounded = Math.min(ttlMs, MAX_TTL_MS);
  return { ttlMs: bounded, maxAgeMs: Math.min(2 * bounded, MAX_TTL_MS) };
}

/**
 * Like `toTtl`, for a value that retains its original timestamp, from which the TTL and maximum age are
 * counted.
 */
export function toTtlSince(timestampMs: number, ttlMs: number, nowMs: number): RequestedTimeToLive {
  const { ttlMs: clampedTtlMs = 0, maxAgeMs = 0 } = toTtl(ttlMs);
  const ageMs = Math.max(0, nowMs - timestampMs);
  return { ttlMs: ageMs + clampedTtlMs, maxAgeMs: ageMs + maxAgeMs };
}

const UNITS: ReadonlyMap<string, { readonly factor: number; readonly isAbsolute: boolean }> = new Map([
  ["EX", { factor: 1_000, isAbsolute: false }],
  ["PX", { factor: 1, isAbsolute: false }],
  ["EXAT", { factor: 1_000, isAbsolute: true }],
  ["PXAT", { factor: 1, isAbsolute: true }],
]);

export function isTimeOption(option: string): boolean {
  return UNITS.has(option);
}

/**
 * Converts an option such as `EX 10` to milliseconds from now. The result is 0 or less for a time in the
 * past. `command` is used in the error message.
 */
export function parseTtlOption(
  option: string,
  amount: Buffer | undefined,
  nowMs: number,
  command: string,
): number {
  const unit = UNITS.get(option);
  if (unit === undefined || amount === undefined) throw syntaxError();
  const number = parseInteger(amount);
  if (number <= 0) throw new RedisError("ERR", `invalid expire time in '${command}' command`);
  return number * unit.factor - (unit.isAbsolute ? nowMs : 0);
}

export interface SetOptions {
  /** Relative to now. Undefined selects the database's default. */
  readonly ttlMs: number | undefined;
  readonly keepTtl: boolean;
  /** XX: write only if the key exists. */
  readonly mustExist: boolean;
  /** NX: write only if the key does not exist. */
  readonly mustNotExist: boolean;
  /** GET: reply with the previous value. */
  readonly returnOld: boolean;
}

/** Parses the arguments of SET that follow the key and value. */
export function parseSetOptions(args: readonly Buffer[], nowMs: number): SetOptions {
  let ttlMs: number | undefined;
  let keepTtl = false;
  let mustExist = false;
  let mustNotExist = false;
  let returnOld = false;
  for (let i = 0; i < args.length; i++) {
    const option = toKeyword(args[i]);
    if (option === "NX" && !mustExist) mustNotExist = true;
    else if (option === "GET") returnOld = true;
    else if (option === "XX" && !mustNotExist) mustExist = true;
    else if (option === "KEEPTTL" && ttlMs === undefined) keepTtl = true;
    else if (isTimeOption(option) && ttlMs === undefined && !keepTtl)
      ttlMs = parseTtlOption(option, args[++i], nowMs, "set");
    else throw syntaxError();
  }
  return { ttlMs, keepTtl, mustExist, mustNotExist, returnOld };
}
