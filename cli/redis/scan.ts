import { isUtf8 } from "node:buffer";
import { formatName } from "../names.ts";
import type { Connection, RedisCommand } from "./connection.ts";
import type { Database, Info } from "./info.ts";
import { assertRoom, RESERVE } from "./room.ts";
import { type OpenShard, type RefusedKey, scanSizes, type SizedKey, tooLarge } from "./sizes.ts";
import { type Content, encodeValue, MAX_VALUE_BYTES, type RedisType } from "./values.ts";

/** Reads the keys of one database on one server. */

export type ScannedKey =
  | { readonly key: Buffer; readonly content: Content; readonly problem?: undefined }
  | (RefusedKey & { readonly content?: undefined });

const READ_COMMANDS: Readonly<Record<RedisType, string>> = {
  string: "GET",
  // The library would turn the binary names in the reply to HGETALL into text, but only does so in lower case.
  hash: "HGETALL",
  set: "SMEMBERS",
};

/** Like the Redis port, which stores later expiry times as this one. */
const LATEST_EXPIRY_MS = Date.UTC(9999, 0, 1);

/**
 * Yields every key that exists throughout the scan, possibly twice. The parts of a key that changes meanwhile may be
 * from different moments. Rejects with a SourceError.
 *
 * @param nowMs returns the cluster time, which is also that of the expiry times
 */
export async function* scanDatabase(
  shard: OpenShard,
  { number, hasFieldTtls }: Database,
  nowMs: () => number,
): AsyncGenerator<ScannedKey, void, undefined> {
  const { connection, budget } = shard;
  const skewMs = await measureSkew(connection, nowMs);
  for await (const { sized, refused } of scanSizes(shard, number)) {
    yield* refused;
    while (sized.length > 0) {
      // The caller may have taken long over the previous keys, and the server may have filled up meanwhile.
      const info = await shard.check();
      const group = sized.splice(0, countFitting(sized, budget.pipelineBytes(info)));
      const only = group.length === 1 ? group[0] : undefined;
      if (only !== undefined) {
        const problem = budget.refusal(only.bytes, info);
        if (problem !== undefined) {
          yield { key: only.key, problem };
          continue;
        }
        assertRoomForKey(info, RESERVE.toContinue, only, number);
      }
      yield* await budget.watch(readValues(connection, group, { skewMs, hasFieldTtls }), only?.bytes);
    }
  }
}

/** Throws an EvictionError unless the server can send the key's value, and still has `reserve` bytes. */
export function assertRoomForKey(
  info: Info,
  reserve: number,
  { key, bytes }: SizedKey,
  database: number,
): void {
  const purpose = `to read ${nameKey(key, database)}`;
  assertRoom(info, { reserve, reply: { bytes, purpose } });
}

/** For messages. */
export function nameKey(key: Buffer, database: number): string {
  return formatName({ bucket: `db${database}`, key: isUtf8(key) ? key.toString() : key });
}

/** How many of the first keys have at most that size together, but at least one. */
function countFitting(keys: readonly SizedKey[], maxBytes: number): number {
  let bytes = 0;
  const count = keys.findIndex((key) => (bytes += key.bytes) > maxBytes);
  return count === -1 ? keys.length : Math.max(1, count);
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

/** Leaves out the keys that no longer exist. */
async function readValues(
  connection: Connection,
  keys: readonly SizedKey[],
  { skewMs, hasFieldTtls }: { skewMs: number; hasFieldTtls: boolean },
): Promise<ScannedKey[]> {
  // PEXPIRETIME would replace the last two, but needs Redis 7.
  const replies = await connection.send(
    keys.flatMap(({ key, type }): RedisCommand[] => [[READ_COMMANDS[type], key], ["PTTL", key], ["TIME"]]),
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
