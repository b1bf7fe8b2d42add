/** Random Redis commands for redis-comparison.test.ts, and a linearizability checker for their histories. */

import type { SeededRandom } from "../support/seeded-random.ts";

export type Words = readonly string[];

/** 2100-01-01. Absolute deadlines are later than this and relative ones earlier, so a reply shows its kind. */
export const ABSOLUTE_FROM_MS = 4_102_444_800_000;

const KEYS = ["a", "a", "a", "b", "c"];
const NUMBERS = ["0", "1", "-7", "41", "9223372036854775807", "-9223372036854775808"];
const MALFORMED = ["", "x", "07", "-0", "+1", " 1", "1.5", "\uFEFF1", "9223372036854775808"];

/** Each word that is a key of `placeholders` below is replaced with random arguments. */
const STRING_TEMPLATES = [
  ..."GET STRLEN TYPE TTL PTTL EXPIRETIME PEXPIRETIME PERSIST GETDEL INCR DECR"
    .split(" ")
    .map((name) => `${name} key`),
  ..."MGET EXISTS TOUCH DEL UNLINK RENAME".split(" ").map((name) => `${name} key key`),
  "DEL key",
  "PEXPIRETIME key",
  "SET key value",
  "SET key value option",
  "SET key value option option",
  "SET key value option option option",
  "SETEX key seconds value",
  "PSETEX key millis value",
  "SETNX key value",
  "GETSET key value",
  "SET key value IFEQ value",
  "SET key value IFEQ value ifeqOption",
  "DELEX key",
  "DELEX key IFEQ value",
  "DELEX key name value",
  "MSET key value key value",
  "INCRBY key value",
  "DECRBY key value",
  "INCRBYFLOAT key value",
  "GETEX key option",
  "GETEX key option option",
  "EXPIRE key seconds condition",
  "PEXPIRE key millis condition condition",
  "EXPIREAT key atSeconds condition",
  "PEXPIREAT key atMillis condition",
];

const KEY_TEMPLATES = [
  ..."TYPE EXISTS DEL PERSIST PEXPIRETIME".split(" ").map((name) => `${name} key`),
  "RENAME key key",
  "PEXPIREAT key atMillis condition",
];

/** The last two would collide if the encoding of binary names were ambiguous. */
const NAMES = ["f", "f", "g", "h", "", "7", "__proto__", "\uFEFFé", "\0", "\0AA=="];

const HASH_TEMPLATES = [
  ..."HGETALL HKEYS HVALS HLEN".split(" ").map((name) => `${name} key`),
  ..."HGET HEXISTS HSTRLEN HDEL HDEL".split(" ").map((name) => `${name} key name`),
  "HMGET key name name name",
  "HDEL key name name name name",
  "HSET key name value",
  "HSET key name name name value",
  "HSET key name value name",
  "HMSET key name value name value",
  "HSETNX key name value",
  "HINCRBY key name value",
  "HINCRBY key name value",
  "HINCRBYFLOAT key name value",
  "HSCAN key 0 scanOption scanOption",
];

const SET_TEMPLATES = [
  "SMEMBERS key",
  "SCARD key",
  "SISMEMBER key name",
  "SMISMEMBER key name name",
  "SADD key name",
  "SADD key name name name",
  "SREM key name",
  "SREM key name name name name",
  "SSCAN key 0 scanOption",
];

/** The templates of each workload. With one type at a time, values grow and few commands get WRONGTYPE. */
export const WORKLOADS = {
  strings: STRING_TEMPLATES,
  hashes: [...HASH_TEMPLATES, ...HASH_TEMPLATES, ...KEY_TEMPLATES],
  sets: [...SET_TEMPLATES, ...SET_TEMPLATES, ...SET_TEMPLATES, ...KEY_TEMPLATES],
  "all types": [...STRING_TEMPLATES, ...HASH_TEMPLATES, ...SET_TEMPLATES, ...SET_TEMPLATES],
};

/** Returns a generator of commands, valid and invalid, whose replies do not depend on timing. */
export function commandGenerator(random: SeededRandom, templates: readonly string[]): () => Words {
  const time = (valid: number): string[] => [
    random.unit() < 0.85 ? String(valid) : random.pick(["0", "-1", "-9223372036854775808", ...MALFORMED]),
  ];
  // No two relative TTLs are within an hour of each other, so GT and LT do not depend on when they were set.
  let serial = 0;
  const ttlSeconds = (): number => 3_600 * (((++serial * 7_919) % 100_003) + 1);
  const deadlineMs = (): number => ABSOLUTE_FROM_MS + 700 * random.pick([1, 2, 3, 10]);
  const placeholders: Readonly<Record<string, () => Words>> = {
    key: () => [random.pick(KEYS)],
    value: () => [random.pick(random.unit() < 0.8 ? NUMBERS : MALFORMED)],
    name: () => [random.pick(NAMES)],
    scanOption: () =>
      random.pick([
        [],
        [],
        ["MATCH", "[fg7]"],
        ["match", "*"],
        ["COUNT", "1000"],
        ["COUNT", "0"],
        ["NOVALUES"],
        ["TYPE", "set"],
      ]),
    seconds: () => (random.unit() < 0.05 ? ["10000000000000000"] : time(ttlSeconds())),
    millis: () => (random.unit() < 0.05 ? ["9223372036854775807"] : time(1_000 * ttlSeconds())),
    atSeconds: () => time(random.unit() < 0.1 ? 1 : Math.floor(deadlineMs() / 1_000)),
    atMillis: () => time(random.unit() < 0.1 ? 1 : deadlineMs()),
    condition: () => random.pick([[], [], ["NX"], ["xx"], ["GT"], ["LT"]]),
    ifeqOption: () => expand(random.pick(["GET", "KEEPTTL", "EX seconds", "IFEQ value"])),
    option: () =>
      expand(
        random.pick("NX,xx,GET,KEEPTTL,PERSIST,EX seconds,px millis,EXAT atSeconds,PXAT atMillis".split(",")),
      ),
  };
  const expand = (template: string): Words =>
    template.split(" ").flatMap((word) => placeholders[word]?.() ?? word);
  return () => expand(random.pick(templates));
}

const SPECIAL_FLOATS = [
  ..."0 -0 .5 5. . - +.e1 1e 1e+ 1E+2 inf -Infinity infinit nan NAN(1) 0x 0x. 0x1p 0X1.8P1 1,5 1_0 1f".split(
    " ",
  ),
  ..."1e4932 1.18973149535723176502e4932 1.2e4932 -1e4932 1e-4950 1e-4951 2e-4951 0e999999999999".split(" "),
  ..."1e999999999999 1e-999999999999 0x1p-16445 0x1p-16446 0x3p-16447 0x1p16383 0x1p16384".split(" "),
  ..."18446744073709551617 18446744073709551619 18446744073709551617.0000000000000000000001".split(" "),
  ..."0x1p-18 0x3p-18 -4e-18 -6e-18".split(" "),
  ..."| 1|1 |1\n|1\0|٣".split("|"),
  ...[5_119, 5_120].map((length) => "1.".padEnd(length, "3")),
];

/** Returns a text that may or may not be a `long double`. */
export function randomFloat(random: SeededRandom): string {
  if (random.unit() < 0.15) return random.pick(SPECIAL_FLOATS);
  const radix = random.unit() < 0.15 ? 16 : 10;
  const digits = (): string =>
    Array.from({ length: random.below(random.pick([3, 8, 25])) }, () =>
      random.below(radix).toString(radix),
    ).join("");
  const sign = (): string => random.pick(["", "-", "-", "+"]);
  const fraction = random.unit() < 0.7 ? `.${digits()}` : "";
  const exponent = `${radix === 16 ? "p" : "e"}${sign()}${random.below(random.pick([5, 25, 25, 400, 5_000]))}`;
  return `${sign()}${radix === 16 ? "0x" : ""}${digits()}${fraction}${random.unit() < 0.3 ? exponent : ""}`;
}

/** The state of one key. Undefined if it does not exist. */
type State = { readonly value: number; readonly deadlineMs: number } | undefined;

/** A command, and a model of it that returns its reply and the next state. */
interface ModelCommand {
  readonly words: Words;
  readonly apply: (state: State) => readonly [reply: number | string | null, next: State];
}

/** Returns one command, or the commands of a transaction. */
export function randomAtomicCommands(random: SeededRandom, key: string): readonly ModelCommand[] {
  const value = 100 * random.below(1_000);
  const deadlineMs = ABSOLUTE_FROM_MS + random.below(1_000);
  const persistent = { value, deadlineMs: Infinity };
  const command = (line: string, apply: ModelCommand["apply"]): ModelCommand => ({
    words: line.split(" "),
    apply,
  });
  const expire = (option: string, holds: (oldMs: number) => boolean): ModelCommand =>
    command(`PEXPIREAT ${key} ${deadlineMs} ${option}`, (state) =>
      state && holds(state.deadlineMs) ? [1, { ...state, deadlineMs }] : [0, state],
    );
  const increment = command(`INCR ${key}`, (state) => {
    const next = { deadlineMs: Infinity, ...state, value: (state?.value ?? 0) + 1 };
    return [next.value, next];
  });
  const writes = [
    increment,
    increment,
    command(`SET ${key} ${value}`, () => ["OK", persistent]),
    command(`DEL ${key}`, (state) => [state ? 1 : 0, undefined]),
    command(`GETDEL ${key}`, (state) => [state?.value ?? null, undefined]),
    command(`GETSET ${key} ${value}`, (state) => [state?.value ?? null, persistent]),
    command(`SETNX ${key} ${value}`, (state) => [state ? 0 : 1, state ?? persistent]),
    command(`SET ${key} ${value} NX PXAT ${deadlineMs}`, (state) =>
      state ? [null, state] : ["OK", { value, deadlineMs }],
    ),
    command(`SET ${key} ${value} XX`, (state) => (state ? ["OK", persistent] : [null, state])),
    command(`SET ${key} ${value} KEEPTTL`, (state) => ["OK", { ...persistent, ...state, value }]),
    command(`GETEX ${key} PXAT ${deadlineMs}`, (state) => [
      state?.value ?? null,
      state && { ...state, deadlineMs },
    ]),
    command(`PERSIST ${key}`, (state) =>
      state && state.deadlineMs < Infinity ? [1, { ...state, deadlineMs: Infinity }] : [0, state],
    ),
    expire("NX", (oldMs) => oldMs === Infinity),
    expire("GT", (oldMs) => deadlineMs > oldMs),
    expire("LT", (oldMs) => deadlineMs < oldMs),
  ];
  const get = command(`GET ${key}`, (state) => [state?.value ?? null, state]);
  if (random.unit() < 0.7) return [random.pick([...writes, get, get])];
  return [
    get,
    random.pick(writes),
    random.pick(writes),
    command(`PEXPIRETIME ${key}`, (state) => [
      !state ? -2 : state.deadlineMs < Infinity ? state.deadlineMs : -1,
      state,
    ]),
  ];
}

export interface Call {
  readonly commands: readonly ModelCommand[];
  readonly replies: readonly unknown[];
  readonly startMs: number;
  readonly endMs: number;
}

/** Searches for an order of the calls that respects real time and explains every reply (Wing and Gong, 1993). */
export function isLinearizable(calls: readonly Call[], initial?: State): boolean {
  const firstEndMs = Math.min(...calls.map(({ endMs }) => endMs));
  const canBeFirst = (call: Call): boolean => {
    if (call.startMs > firstEndMs) return false;
    let state = initial;
    for (const [i, { apply }] of call.commands.entries()) {
      const [reply, next] = apply(state);
      if (String(reply) !== String(call.replies[i])) return false;
      state = next;
    }
    return isLinearizable(
      calls.filter((other) => other !== call),
      state,
    );
  };
  return calls.length === 0 || calls.some(canBeFirst);
}
