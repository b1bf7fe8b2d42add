import {
  type ClientKeyOperation,
  isInt64,
  type KeyType,
  type OperationError,
  type Outcome,
  parseInt64,
} from "../../core/coordinator/conditional/key-operations.ts";
import { MAX_FLOAT_LENGTH } from "../../core/coordinator/conditional/long-double.ts";
import type { RequestedTimeToLive } from "../../core/coordinator/types.ts";
import { MAX_DOCUMENT_BYTES } from "../../core/version/document.ts";
import { EVICTION_MARK_MS, isEviction } from "../../core/version/lifetime.ts";
import { recordLimits } from "../../core/version/limits.ts";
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
 * A command that accesses keys. All of them are listed in table.ts. `args` excludes the command name, and a
 * thrown RedisError becomes the reply.
 */
export type Command = CommandSpec &
  (
    | {
        /** Translates the command to one step for each key, which node/redis/pipeline.ts executes. */
        readonly toSteps: (args: readonly Buffer[], nowMs: number) => readonly Step[];
        /** Builds the reply from those of the steps. The default is the reply of the first step. */
        readonly combine?: (replies: readonly Reply[], args: readonly Buffer[]) => Reply | Promise<Reply>;
      }
    /** For commands that cannot be split by key. They are not atomic. */
    | { readonly run: (keyspace: Keyspace, args: readonly Buffer[]) => Promise<Reply> }
  );

/** What a command does to one key. */
export interface Step {
  readonly key: Buffer;
  readonly operation: ClientKeyOperation;
  /** Computes the reply from the operation's outcome at cluster time `nowMs`, unless that is an error. */
  readonly reply: (outcome: Outcome, nowMs: number) => Reply;
  /** The reply contains the old value or depends on it, so a retry after an unknown result is unsafe. */
  readonly isNonIdempotent?: boolean;
  /** The reply is a copy of part of a string, and so counts toward the same limit as elements. */
  readonly copiesValue?: boolean;
  /** Set for a script whose source has yet to be looked up. */
  readonly sha1?: string;
  /** Set for "checkVersion", because a pipelined WATCH may still be reading it. */
  readonly version?: Promise<Uint8Array>;
}

/** A step that only reads. With a `type`, it fails if the key has another. */
export function readStep(key: Buffer, reply: Step["reply"], type?: KeyType): Step {
  return { key, operation: { kind: "read", type }, reply };
}

export const oldValue: Step["reply"] = ({ before }) => before?.value ?? null;
export const okIfApplied: Step["reply"] = ({ isApplied }) => (isApplied ? "OK" : null);
export const oneIfApplied: Step["reply"] = ({ isApplied }) => Number(isApplied);

interface CommandSpec {
  /** The number of arguments including the name, as in Redis. A negative number is a minimum. */
  readonly arity: number;
  /** "all" for a command that applies to the entire database. */
  readonly keys: KeySpec | "all";
  /** Overrides `keys`. Throws if the command cannot have the keys that these arguments name. */
  readonly findKeys?: (args: readonly Buffer[]) => readonly Buffer[];
  /** Whether the permissions are required in every database, not only the selected one. */
  readonly appliesToAllDatabases?: boolean;
  /** The permissions required on the database. */
  readonly permissions: readonly ("read" | "write")[];
  /** Whether these arguments make the command return a value, which also requires read permission. */
  readonly alsoReads?: (args: readonly Buffer[]) => boolean;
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

export function wrongTypeError(): RedisError {
  return new RedisError("WRONGTYPE", "Operation against a key holding the wrong kind of value");
}

export function syntaxError(): RedisError {
  return new RedisError("ERR", "syntax error");
}

export function notAnIntegerError(): RedisError {
  return new RedisError("ERR", "value is not an integer or out of range");
}

export function notAFloatError(): RedisError {
  return new RedisError("ERR", "value is not a valid float");
}

export function toOperationError(error: OperationError, maxValueBytes: number): RedisError {
  switch (error) {
    case "wrong_type":
      return wrongTypeError();
    case "not_an_integer":
      return notAnIntegerError();
    case "field_not_an_integer":
      return new RedisError("ERR", "hash value is not an integer");
    case "not_a_float":
      return notAFloatError();
    case "field_not_a_float":
      return new RedisError("ERR", "hash value is not a float");
    case "not_finite":
      return new RedisError("ERR", "increment would produce NaN or Infinity");
    case "overflow":
      return new RedisError("ERR", "increment or decrement would overflow");
    case "too_large":
      return new RedisError(
        "TOOLARGE",
        `a hash or set is limited to ${recordLimits.elements} elements and ${Math.min(maxValueBytes >> 1, MAX_DOCUMENT_BYTES)} bytes: use several keys`,
      );
  }
}

/** Parses a signed 64-bit integer argument. */
export function parseInteger(argument: Buffer | undefined): bigint {
  const number = argument && parseInt64(argument);
  if (number === undefined) throw notAnIntegerError();
  return number;
}

/** The text of a floating-point argument. If it is too long to be valid, so is the result. */
export function toFloatText(argument: Buffer): string {
  return argument.toString("latin1", 0, MAX_FLOAT_LENGTH);
}

/** Uppercases an argument, because command and option names are case-insensitive. It drops what is too long for a name. */
export function toKeyword(argument: Buffer | undefined): string {
  return argument?.toString("latin1", 0, 64).toUpperCase() ?? "";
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

/** No expiry, regardless of the database's default TTL. */
export const NO_TTL: RequestedTimeToLive = { ttlMs: 0 };

/** Later expiry times are clamped to this, because the HTTP API reports them with a four-digit year. */
const LATEST_EXPIRY_MS = Date.UTC(9999, 0, 1);

/**
 * Expiry at a point in cluster time. As with a relative TTL, the maximum age is twice the TTL. A delete keeps its
 * tombstone that long, so the tombstone outlasts a copy whose TTL was refreshed on a replica that missed the delete.
 */
export function expiryAt(timeMs: number, nowMs: number): RequestedTimeToLive {
  const expiresAtMs = Math.max(1, Math.min(timeMs, LATEST_EXPIRY_MS));
  const renewableUntilMs = Math.min(expiresAtMs + Math.max(0, expiresAtMs - nowMs), LATEST_EXPIRY_MS);
  const expiry = { expiresAtMs, renewableUntilMs };
  return isEviction(expiry) ? { expiresAtMs, renewableUntilMs: expiresAtMs } : expiry;
}

/** The ways to specify an expiry, named after the options of SET. */
export const TIME_UNITS = {
  EX: { unitMs: 1_000, isAbsolute: false },
  PX: { unitMs: 1, isAbsolute: false },
  EXAT: { unitMs: 1_000, isAbsolute: true },
  PXAT: { unitMs: 1, isAbsolute: true },
};

export type TimeUnit = keyof typeof TIME_UNITS;

/** Throws if the expiry time overflows 64 bits of milliseconds. `command` is used in the error message. */
export function toTimeToLive(
  unit: TimeUnit,
  amount: bigint,
  nowMs: number,
  command: string,
): RequestedTimeToLive {
  const { unitMs, isAbsolute } = TIME_UNITS[unit];
  const amountMs = amount * BigInt(unitMs);
  const timeMs = isAbsolute ? amountMs : amountMs + BigInt(nowMs);
  if (!isInt64(amountMs) || !isInt64(timeMs)) throw invalidExpiryError(command);
  const ttlMs = Number(amountMs);
  if (isAbsolute) return expiryAt(ttlMs, nowMs);
  if (ttlMs <= 0) return expiryAt(0, nowMs);
  // A relative TTL starts when the command is executed, which may be much later than `nowMs`.
  return nowMs + 2 * ttlMs > LATEST_EXPIRY_MS
    ? expiryAt(nowMs + ttlMs, nowMs)
    : { ttlMs, maxAgeMs: ttlMs === EVICTION_MARK_MS ? ttlMs : 2 * ttlMs };
}

/** Like `toTimeToLive`, for the commands that accept only positive amounts. */
export function parseTimeToLive(
  unit: TimeUnit,
  argument: Buffer,
  nowMs: number,
  command: string,
): RequestedTimeToLive {
  const amount = parseInteger(argument);
  if (amount <= 0n) throw invalidExpiryError(command);
  return toTimeToLive(unit, amount, nowMs, command);
}

function invalidExpiryError(command: string): RedisError {
  return new RedisError("ERR", `invalid expire time in '${command}' command`);
}

/**
 * Parses the options of SET or GETEX: the allowed flags, at most one time unit with its amount, and IFEQ with its
 * value if that is allowed. An option may be repeated, and its last argument counts. The caller checks which
 * options can be combined.
 */
export function parseOptions(
  args: readonly Buffer[],
  allowed: readonly string[],
): {
  flags: ReadonlySet<string>;
  time: { unit: TimeUnit; amount: Buffer } | undefined;
  ifEqual: Buffer | undefined;
} {
  const flags = new Set<string>();
  let time: { unit: TimeUnit; amount: Buffer } | undefined;
  let ifEqual: Buffer | undefined;
  for (let i = 0; i < args.length; i++) {
    const option = toKeyword(args[i]);
    if (allowed.includes("IFEQ") && isComparison(option)) ifEqual = args[++i];
    else if (allowed.includes(option)) flags.add(option);
    else if (option in TIME_UNITS && (time?.unit ?? option) === option)
      time = { unit: option as TimeUnit, amount: args[++i]! };
    else throw syntaxError();
    // The option lacks its argument.
    if (i === args.length) throw syntaxError();
  }
  return { flags, time, ifEqual };
}

/** Whether the keyword is IFEQ. Throws for the other comparisons of SET and DELEX. */
export function isComparison(keyword: string): boolean {
  if (["IFNE", "IFDEQ", "IFDNE"].includes(keyword))
    throw new RedisError("UNSUPPORTED", `${keyword} is not supported: read the value, and use IFEQ`);
  return keyword === "IFEQ";
}
