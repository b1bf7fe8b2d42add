import { type Command, ONE_KEY } from "./command.ts";
import type { Keys } from "./keys.ts";
import { lifeOf } from "./life.ts";
import { RedisError, type Reply } from "./reply.ts";

const NOT_AN_INTEGER = "value is not an integer or out of range";
const INTEGER = /^(?:0|-?[1-9]\d{0,18})$/;
const INTEGER_BYTES_MAX = 20;

/** Whether INCR can add to this value. */
export function isCounter(value: Uint8Array): boolean {
  return value.length <= INTEGER_BYTES_MAX && INTEGER.test(textOf(value));
}

/** INCR and its like. `amountOf`: what the command adds, from its argument. */
function add(amountOf: (argument: Buffer | undefined) => bigint): Command["run"] {
  return async (keys, [key, argument]) => {
    const amount = String(amountOf(argument));
    const { isWritten, before, after } = await keys.change(key!, { kind: "add", amount });
    if (isWritten) return BigInt(textOf(after));
    const isNumber = before === undefined || isCounter(before);
    throw new RedisError("ERR", isNumber ? "increment or decrement would overflow" : NOT_AN_INTEGER);
  };
}

/** The longest MULTI of such amounts has a sum of 64 bits. */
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
  /** The number after each amount. Empty if nothing was added: the value is no number, or would overflow. */
  readonly numbers: readonly bigint[];
  /** The key was not there, and has the life that was asked for. */
  readonly isNew: boolean;
}

/** Adds all amounts in one write. `ttlMs`: the life of a counter that is new. */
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

/** Commands that depend on the value that is there. One owner decides for each key. */
export const CONDITIONAL_COMMANDS: Readonly<Record<string, Command>> = {
  SETNX: { ...CHANGES, arity: 3, run: create },
  GETSET: { ...CHANGES, arity: 3, run: replace },
  GETDEL: { ...CHANGES, arity: 2, run: take },
  INCR: { ...CHANGES, arity: 2, ...counting(() => 1n) },
  DECR: { ...CHANGES, arity: 2, ...counting(() => -1n) },
  INCRBY: { ...CHANGES, arity: 3, ...counting(amountIn) },
  DECRBY: { ...CHANGES, arity: 3, ...counting((argument) => -amountIn(argument)) },
};
