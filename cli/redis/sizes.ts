import { MAX_KEY_BYTES } from "../../common/api/http.ts";
import { formatBytes } from "../../common/format.ts";
import type { ReadBudget } from "./budget.ts";
import { type Connection, SourceError } from "./connection.ts";
import type { Info } from "./info.ts";
import { assertRoom, RESERVE, usedBytes } from "./room.ts";
import { MAX_ELEMENTS, MAX_VALUE_BYTES, type RedisType } from "./values.ts";

/** Lists the keys of one database on one server, and finds out how large they are before their values are read. */

export interface OpenShard {
  readonly connection: Connection;
  readonly budget: ReadBudget;
  /** Whether the server allows MEMORY USAGE. */
  readonly tellsSizes: boolean;
  /** Returns the server's current state. Rejects with an EvictionError if it has evicted keys, or is about to. */
  check(): Promise<Info>;
  /** Called for a key in a slot that the shard does not own, which no client can read. */
  onStray(key: Buffer): void;
}

export interface SizedKey {
  readonly key: Buffer;
  readonly type: RedisType;
  /** At least the size of the replies for this key. */
  readonly bytes: number;
}

export interface RefusedKey {
  readonly key: Buffer;
  /** Why the key cannot be stored. */
  readonly problem: string;
}

interface Page {
  readonly sized: SizedKey[];
  readonly refused: RefusedKey[];
}

const LENGTH_COMMANDS: Readonly<Record<RedisType, string>> = { string: "STRLEN", hash: "HLEN", set: "SCARD" };

/** The framing of a key's replies, with its TTL and the time. */
const KEY_OVERHEAD_BYTES = 80;
/** The framing of a field's name and value, and their digits if Redis stores them as integers. */
const ELEMENT_OVERHEAD_BYTES = 48;

/** Selects the database, and yields every key that exists throughout the scan, possibly twice. Rejects with a SourceError. */
export async function* scanSizes(shard: OpenShard, database: number): AsyncGenerator<Page, void, undefined> {
  const { connection, budget } = shard;
  await connection.call("SELECT", database);
  let cursor = "0";
  do {
    const count = budget.pageKeys(await shard.check());
    const [next, keys] = await budget.watch(
      connection.call<[Buffer, Buffer[]]>("SCAN", cursor, "COUNT", count),
    );
    cursor = String(next);
    budget.notePage(keys);
    yield await inspect(shard, keys);
  } while (cursor !== "0");
}

export function tooLarge(key: Buffer, bytes: number): RefusedKey {
  return { key, problem: `a value of ${formatBytes(bytes)} is too large` };
}

/** Refuses keys before their values are read, because reading a huge one would stall Redis and exhaust our memory. */
async function inspect(shard: OpenShard, keys: readonly Buffer[]): Promise<Page> {
  const { typed, refused } = await readTypes(shard, keys);
  const lengths = (await shard.connection.send(
    typed.map(({ key, type }) => [LENGTH_COMMANDS[type], key]),
  )) as number[];
  const sized: SizedKey[] = [];
  const add = ({ key, type }: TypedKey, bytes: number, overhead: number): void => {
    if (bytes > MAX_VALUE_BYTES) refused.push(tooLarge(key, bytes));
    else sized.push({ key, type, bytes: bytes + overhead + KEY_OVERHEAD_BYTES });
  };
  const collections: (TypedKey & { length: number })[] = [];
  for (const [i, { key, type }] of typed.entries()) {
    const length = lengths[i]!;
    if (type === "string") add({ key, type }, length, 0);
    else if (length <= MAX_ELEMENTS) collections.push({ key, type, length });
    else
      refused.push({ key, problem: `the ${type} has ${length} elements, and the limit is ${MAX_ELEMENTS}` });
  }
  const sizes = await measure(shard, collections);
  for (const [i, each] of collections.entries())
    add(each, sizes[i] ?? 0, each.length * ELEMENT_OVERHEAD_BYTES);
  return { sized, refused };
}

type TypedKey = Omit<SizedKey, "bytes">;

async function readTypes(
  shard: OpenShard,
  keys: readonly Buffer[],
): Promise<{ typed: TypedKey[]; refused: RefusedKey[] }> {
  const isValid = ({ length }: Buffer): boolean => length > 0 && length <= MAX_KEY_BYTES;
  const refused = keys
    .filter((key) => !isValid(key))
    .map((key) => ({ key, problem: `a key must have 1 to ${MAX_KEY_BYTES} bytes` }));
  const valid = keys.filter(isValid);
  const replies = await shard.connection.settle(valid.map((key) => ["TYPE", key]));
  const typed: TypedKey[] = [];
  for (const [i, key] of valid.entries()) {
    const reply = replies[i];
    if (reply instanceof SourceError) {
      if (reply.code !== "MOVED") throw reply;
      shard.onStray(key);
      continue;
    }
    const type = String(reply);
    if (Object.hasOwn(LENGTH_COMMANDS, type)) typed.push({ key, type: type as RedisType });
    else if (type !== "none") refused.push({ key, problem: `the type ${type} is not supported` });
  }
  return { typed, refused };
}

/** Returns the bytes of each hash or set, or null if it no longer exists. */
async function measure(shard: OpenShard, collections: readonly TypedKey[]): Promise<(number | null)[]> {
  const { connection } = shard;
  // By default, Redis extrapolates from five elements, and so misses a huge one among small ones.
  if (shard.tellsSizes)
    return (await connection.send(collections.map(({ key }) => ["MEMORY", "USAGE", key, "SAMPLES", 0]))) as (
      number | null
    )[];
  // Nothing else tells the length of a field's name or of a member without sending it.
  if (collections.length > 0) {
    const info = await shard.check();
    const purpose = "for a hash or set that may be as large as all its data, because it refuses MEMORY USAGE";
    assertRoom(info, { reserve: RESERVE.toContinue, reply: { bytes: usedBytes(info), purpose } });
  }
  const sizes: number[] = [];
  for (const { key, type } of collections)
    sizes.push(await (type === "hash" ? measureHash : measureSet)(connection, key));
  return sizes;
}

async function measureHash(connection: Connection, key: Buffer): Promise<number> {
  const names = await connection.call<Buffer[]>("HKEYS", key);
  const lengths = (await connection.send(names.map((name) => ["HSTRLEN", key, name]))) as number[];
  return names.reduce((sum, name, i) => sum + name.length + lengths[i]!, 0);
}

/** No other command tells the length of a member, so this reads a few at a time, until the set is too large. */
async function measureSet(connection: Connection, key: Buffer): Promise<number> {
  let [cursor, bytes] = ["0", 0];
  do {
    const [next, members] = await connection.call<[Buffer, Buffer[]]>("SSCAN", key, cursor);
    cursor = String(next);
    for (const { length } of members) bytes += length;
  } while (cursor !== "0" && bytes <= MAX_VALUE_BYTES);
  return bytes;
}
