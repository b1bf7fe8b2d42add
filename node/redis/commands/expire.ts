import type { ExpiryCondition, KeyType } from "../../core/coordinator/conditional/key-operations.ts";
import type { RequestedTimeToLive } from "../../core/coordinator/types.ts";
import { ownExpiryMs } from "../../core/version/lifetime.ts";
import { RedisError } from "../resp.ts";
import {
  type Command,
  NO_TTL,
  oldValue,
  ONE_KEY,
  oneIfApplied,
  parseInteger,
  parseOptions,
  parseTimeToLive,
  readStep,
  type Step,
  syntaxError,
  TIME_UNITS,
  type TimeUnit,
  toKeyword,
  toTimeToLive,
} from "./command.ts";

/** The Redis commands that read and change a key's TTL. */

const oneIfExpiring: Step["reply"] = ({ before }) =>
  Number(before !== undefined && ownExpiryMs(before.lifetime) < Infinity);

export const EXPIRY_COMMANDS: Readonly<Record<string, Command>> = {
  TTL: readTtl("EX"),
  PTTL: readTtl("PX"),
  EXPIRETIME: readTtl("EXAT"),
  PEXPIRETIME: readTtl("PXAT"),
  EXPIRE: expire("expire", "EX"),
  PEXPIRE: expire("pexpire", "PX"),
  EXPIREAT: expire("expireat", "EXAT"),
  PEXPIREAT: expire("pexpireat", "PXAT"),
  PERSIST: {
    arity: 2,
    keys: ONE_KEY,
    permissions: ["write"],
    toSteps: ([key]) => [expireStep(key!, NO_TTL, ["ifExpiring"], oneIfExpiring)],
  },
  GETEX: { arity: -2, keys: ONE_KEY, permissions: ["read", "write"], toSteps: getAndExpire },
};

/** TTL and its variants. */
function readTtl(unit: TimeUnit): Command {
  const { unitMs, isAbsolute } = TIME_UNITS[unit];
  const reply: Step["reply"] = ({ before }, nowMs) => {
    if (before === undefined) return -2;
    const expiresAtMs = ownExpiryMs(before.lifetime);
    if (expiresAtMs === Infinity) return -1;
    // A negative reply would mean that the key has no expiry.
    return Math.max(0, Math.round((expiresAtMs - (isAbsolute ? 0 : nowMs)) / unitMs));
  };
  return { arity: 2, keys: ONE_KEY, permissions: ["read"], toSteps: ([key]) => [readStep(key!, reply)] };
}

/** EXPIRE and its variants. */
function expire(name: string, unit: TimeUnit): Command {
  return {
    arity: -3,
    keys: ONE_KEY,
    permissions: ["write"],
    toSteps: ([key, amount, ...options], nowMs) => {
      const conditions = parseConditions(options);
      return [
        expireStep(key!, toTimeToLive(unit, parseInteger(amount), nowMs, name), conditions, oneIfApplied),
      ];
    },
  };
}

const CONDITIONS: ReadonlyMap<string, ExpiryCondition> = new Map([
  ["NX", "ifPersistent"],
  ["XX", "ifExpiring"],
  ["GT", "ifLater"],
  ["LT", "ifEarlier"],
]);

function parseConditions(options: readonly Buffer[]): ExpiryCondition[] {
  const unknown = options.find((option) => !CONDITIONS.has(toKeyword(option)));
  if (unknown !== undefined)
    throw new RedisError("ERR", `Unsupported option ${unknown.toString("latin1", 0, 64)}`);
  const given = new Set(options.map(toKeyword));
  if (given.size > 1 && given.has("NX"))
    throw new RedisError("ERR", "NX and XX, GT or LT options at the same time are not compatible");
  if (given.has("GT") && given.has("LT"))
    throw new RedisError("ERR", "GT and LT options at the same time are not compatible");
  return [...given].map((option) => CONDITIONS.get(option)!);
}

function getAndExpire([key, ...options]: readonly Buffer[], nowMs: number): Step[] {
  const { flags, time } = parseOptions(options, ["PERSIST"]);
  if (time === undefined)
    return [
      flags.has("PERSIST")
        ? expireStep(key!, NO_TTL, ["ifExpiring"], oldValue, "string")
        : readStep(key!, oldValue, "string"),
    ];
  if (flags.has("PERSIST")) throw syntaxError();
  try {
    return [
      expireStep(key!, parseTimeToLive(time.unit, time.amount, nowMs, "getex"), [], oldValue, "string"),
    ];
  } catch (error) {
    if (!(error instanceof RedisError)) throw error;
    // Redis rejects the amount only if the key exists.
    return [readStep(key!, ({ before }) => (before === undefined ? null : error), "string")];
  }
}

function expireStep(
  key: Buffer,
  timeToLive: RequestedTimeToLive,
  conditions: readonly ExpiryCondition[],
  reply: Step["reply"],
  type?: KeyType,
): Step {
  return { key, operation: { kind: "expire", type, timeToLive, conditions }, reply };
}
