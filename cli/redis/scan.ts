import { MAX_KEY_BYTES } from "../../common/api/http.ts";
import { formatBytes } from "../../common/format.ts";
import type { Connection, RedisCommand } from "./connection.ts";
import type { Database } from "./shards.ts";
import { type Content, encodeValue, MAX_ELEMENTS, type RedisType } from "./values.ts";

/** Reads the keys of one database on one server. */

export type ScannedKey = { readonly key: Buffer } & (
  | { readonly content: Content; readonly problem?: undefined }
  /** Why the key cannot be stored. */
  | { readonly content?: undefined; readonly problem: string }
);

const COMMANDS: Readonly<Record<RedisType, { readonly size: string; readonly read: string }>> = {
  string: { size: "STRLEN", read: "GET" },
  // The library would turn the binary names in the reply to HGETALL into text, but only does so in lower case.
  hash: { size: "HLEN", read: "HGETALL" },
  set: { size: "SCARD", read: "SMEMBERS" },
};

const PAGE_KEYS = 500;
/** The most that DYNAMOKV_MAX_VALUE_BYTES can be. The nodes enforce their actual limit. */
const MAX_VALUE_BYTES = 64 * 2 ** 20;
/** Values are read in groups of about this size. Redis does not tell the bytes of an element, so those are a guess. */
const GROUP_BYTES = 8 * 2 ** 20;
const ELEMENT_BYTES = 256;
/** Like the Redis port, which stores later expiry times as this one. */
const LATEST_EXPIRY_MS = Date.UTC(9999, 0, 1);

interface TypedKey {
  readonly key: Buffer;
  readonly type: RedisType;
}

/**
 * Yields every key that exists throughout the scan, possibly twice. The parts of a key that changes meanwhile may be
 * from different moments. Rejects with a SourceError.
 *
 * @param nowMs returns the cluster time, which is also that of the expiry times
 */
export async function* scanDatabase(
  connection: Connection,
  { number, hasFieldTtls }: Database,
  nowMs: () => number,
): AsyncGenerator<ScannedKey, void, undefined> {
  await connection.call("SELECT", number);
  const skewMs = await measureSkew(connection, nowMs);
  let cursor = "0";
  do {
    const [next, keys] = await connection.call<[Buffer, Buffer[]]>("SCAN", cursor, "COUNT", PAGE_KEYS);
    cursor = String(next);
    const { groups, refused } = await inspect(connection, keys);
    yield* refused;
    for (const group of groups) yield* await readValues(connection, group, { skewMs, hasFieldTtls });
  } while (cursor !== "0");
}

/** What to add to the server's clock to get cluster time: 0 if the round trip can explain their difference. */
async function measureSkew(connection: Connection, nowMs: () => number): Promise<number> {
  const sentMs = nowMs();
  const serverMs = parseTime(await connection.call("TIME"));
  return Math.round(Math.min(Math.max(serverMs, sentMs), nowMs()) - serverMs);
}

function parseTime(reply: unknown): number {
  const [seconds, microseconds] = (reply as Buffer[]).map((part) => Number(String(part)));
  return 1_000 * seconds! + Math.floor(microseconds! / 1_000);
}

/** Refuses keys before their values are read, because reading a huge one would stall Redis and exhaust our memory. */
async function inspect(
  connection: Connection,
  keys: readonly Buffer[],
): Promise<{ groups: TypedKey[][]; refused: ScannedKey[] }> {
  const refused: ScannedKey[] = [];
  const typed: TypedKey[] = [];
  const types = await connection.send(keys.map((key) => ["TYPE", key]));
  for (const [i, key] of keys.entries()) {
    const type = String(types[i]);
    if (type === "none") continue;
    if (!Object.hasOwn(COMMANDS, type)) refused.push({ key, problem: `the type ${type} is not supported` });
    else if (key.length === 0 || key.length > MAX_KEY_BYTES)
      refused.push({ key, problem: `a key must have 1 to ${MAX_KEY_BYTES} bytes` });
    else typed.push({ key, type: type as RedisType });
  }
  const sizes = (await connection.send(typed.map(({ key, type }) => [COMMANDS[type].size, key]))) as number[];
  const groups: TypedKey[][] = [];
  let groupBytes = Infinity;
  for (const [i, { key, type }] of typed.entries()) {
    const size = sizes[i]!;
    if (type === "string" && size > MAX_VALUE_BYTES) refused.push(tooLarge(key, size));
    else if (type !== "string" && size > MAX_ELEMENTS)
      refused.push({ key, problem: `the ${type} has ${size} elements, and the limit is ${MAX_ELEMENTS}` });
    else {
      if (groupBytes >= GROUP_BYTES) {
        groups.push([]);
        groupBytes = 0;
      }
      groups.at(-1)!.push({ key, type });
      groupBytes += type === "string" ? size : size * ELEMENT_BYTES;
    }
  }
  return { groups, refused };
}

function tooLarge(key: Buffer, bytes: number): ScannedKey {
  return { key, problem: `a value of ${formatBytes(bytes)} is too large` };
}

/** Leaves out the keys that no longer exist. */
async function readValues(
  connection: Connection,
  keys: readonly TypedKey[],
  { skewMs, hasFieldTtls }: { skewMs: number; hasFieldTtls: boolean },
): Promise<ScannedKey[]> {
  // PEXPIRETIME would replace the last two, but needs Redis 7.
  const replies = await connection.send(
    keys.flatMap(({ key, type }): RedisCommand[] => [[COMMANDS[type].read, key], ["PTTL", key], ["TIME"]]),
  );
  const found = keys.flatMap(({ key, type }, i) => {
    const [value, ttlMs, time] = replies.slice(3 * i, 3 * i + 3) as [
      Buffer | Buffer[] | null,
      number,
      unknown,
    ];
    const parts = [value ?? []].flat();
    if (ttlMs === -2 || parts.length === 0) return [];
    const expiresMs = ttlMs === -1 ? Infinity : Math.min(parseTime(time) + ttlMs + skewMs, LATEST_EXPIRY_MS);
    return { key, type, parts, expiresMs };
  });
  const hashes = hasFieldTtls ? found.filter(({ type }) => type === "hash") : [];
  const withFieldTtls = await findFieldTtls(connection, hashes);
  return found.map(({ key, type, parts, expiresMs }) => {
    if (withFieldTtls.has(key))
      return { key, problem: "some of its fields have a TTL, which is not supported" };
    const bytes = parts.reduce((sum, { length }) => sum + length, 0);
    if (bytes > MAX_VALUE_BYTES) return tooLarge(key, bytes);
    return { key, content: { ...encodeValue(type, parts), expiresMs } };
  });
}

/** Returns the keys of the hashes that have such a field. Without its TTL, it would outlive its time. */
async function findFieldTtls(
  connection: Connection,
  hashes: readonly { key: Buffer; parts: readonly Buffer[] }[],
): Promise<Set<Buffer>> {
  const ttls = (await connection.send(
    hashes.map(({ key, parts }) => {
      const names = parts.filter((_, i) => i % 2 === 0);
      return ["HPTTL", key, "FIELDS", names.length, ...names];
    }),
  )) as number[][];
  return new Set(hashes.filter((_, i) => ttls[i]!.some((ttlMs) => ttlMs !== -1)).map(({ key }) => key));
}
