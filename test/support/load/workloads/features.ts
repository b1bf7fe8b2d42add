import { randomInt } from "node:crypto";
import type { Redis } from "ioredis";
import type { DynamoClient } from "../../../../client/client.ts";
import type { Entry } from "../../../../client/entry.ts";
import { DynamoError } from "../../../../client/errors.ts";

/**
 * The data types of the mixed run. Each is presented as a set of elements, so that one checker (elements.ts)
 * covers them all. Every call uses a majority of the key's owners, so no read may be stale.
 */
export interface Feature {
  readonly name: string;
  readonly bucket: (typeof BUCKETS)[number];
  /** The number of elements that are added to one key. */
  readonly size: number;
  /** Set if that call sets a TTL instead of leaving the element in place or removing it at once. */
  readonly expiresAfter?: "add" | "remove";
  readonly isOrdered?: boolean;
  readonly add: (connection: Connection, target: Target) => Promise<unknown>;
  readonly remove?: (connection: Connection, target: Target) => Promise<unknown>;
  /** Returns the names of the key's elements. */
  readonly read: (connection: Connection, key: string) => Promise<string[]>;
  /** Yields the same after each change. */
  readonly watch?: (client: DynamoClient, key: string) => AsyncIterable<string[]>;
  /** Returns the names of the elements in an entry of a backup. */
  readonly decode: (entry: Entry) => string[];
}

export interface Connection {
  /** These two use one node, and do not retry. */
  readonly http: DynamoClient;
  readonly redis: Redis;
  /** Retries on any node. */
  readonly retrying: DynamoClient;
}

export interface Target {
  readonly key: string;
  /** The element's position among those of its key, and its name. */
  readonly index: number;
  readonly name: string;
  /** Only for the call that `expiresAfter` names. */
  readonly ttlSeconds: number;
}

export const BUCKET = "mixed";
const DOCUMENT_BUCKET = "mixed.doc";
export const REDIS_BUCKET = "redis.0";
export const BUCKETS = [BUCKET, DOCUMENT_BUCKET, REDIS_BUCKET] as const;
const READ = { pr: 2 };
const WRITE = { pw: 2 };
/** Few enough for a safe integer. */
const COUNTER_SIZE = 24;
/** Small, so that some documents are emptied and then garbage collected. */
const SET_SIZE = 6;
/** Fits in the one page that a watch covers. */
const COLLECTION_SIZE = 60;

export function elementName(key: string, index: number): string {
  return `${key}.${index}`;
}

/** Increment `i` adds 4^i, so each base-4 digit of the total shows how often one increment was counted. */
export function counterElements(total: unknown, key: string): string[] {
  if (!Number.isSafeInteger(total) || Number(total) < 0) return [`the total ${JSON.stringify(total)}`];
  const digits = Array.from(Number(total).toString(4), Number).toReversed();
  return digits.flatMap((count, index) => new Array<string>(count).fill(elementName(key, index)));
}

function setElements(members: unknown): string[] {
  return members as string[];
}

/** The value of each field is its name. */
function mapElements(map: unknown): string[] {
  return Object.entries(map as object).map(([field, value]) => nameIfEqual(field, String(value)));
}

function nameIfEqual(name: string, value: string): string {
  return name === value ? name : `${name} with the value ${value}`;
}

function decodeJson(toElements: (json: unknown, key: string) => string[]): Feature["decode"] {
  return ({ key, siblings }) => siblings.flatMap((sibling) => toElements(sibling.json(), String(key)));
}

function decodeText({ siblings }: Entry): string[] {
  return siblings.map((sibling) => sibling.text());
}

function decodeItem(entry: Entry): string[] {
  return decodeText(entry).map((value) => nameIfEqual(String(entry.sort), value));
}

function readOverHttp(
  bucket: Feature["bucket"],
  decode: Feature["decode"],
): Pick<Feature, "bucket" | "read" | "decode"> {
  return { bucket, decode, read: async ({ http }, key) => decode(await http.get(bucket, key, READ)) };
}

function document(client: DynamoClient, key: string) {
  return client.document(DOCUMENT_BUCKET, key, { ...READ, ...WRITE });
}

/** Reads a collection in several pages, in either direction. */
async function readItems({ http }: Connection, key: string): Promise<string[]> {
  const options = { reverse: Math.random() < 0.5, limit: randomInt(10, COLLECTION_SIZE) };
  const entries: Entry[] = [];
  for (let pages = 0; entries.length === pages * options.limit; pages++) {
    const page = http.items(BUCKET, key).range({ ...options, after: entries.at(-1)?.sort });
    for await (const entry of page) entries.push(entry);
  }
  return (options.reverse ? entries.toReversed() : entries).flatMap(decodeItem);
}

async function deleteIfPresent(http: DynamoClient, key: string): Promise<void> {
  const { etag, siblings } = await http.get(BUCKET, key, { consistent: true });
  if (siblings.length === 0) return;
  await http.delete(BUCKET, key, { ifMatch: etag }).catch((error: unknown) => {
    // The key is written once, so only an earlier delete whose client gave up can have changed it.
    if (!(error instanceof DynamoError && error.code === "precondition_failed")) throw error;
  });
}

const redisString = {
  bucket: REDIS_BUCKET,
  size: 1,
  add: ({ redis }, { key, name }) => redis.set(key, name),
  read: async ({ redis }, key) => [await redis.get(key)].filter((value) => value !== null),
  decode: decodeText,
} satisfies Partial<Feature>;

export const features: readonly Feature[] = [
  {
    name: "document counter",
    size: COUNTER_SIZE,
    add: ({ retrying }, { key, index }) => document(retrying, key).increment([], 4 ** index),
    ...readOverHttp(DOCUMENT_BUCKET, decodeJson(counterElements)),
  },
  {
    name: "document set",
    size: SET_SIZE,
    add: ({ http }, { key, name }) => document(http, key).add([], [name]),
    remove: ({ http }, { key, name }) => document(http, key).remove([], [name]),
    ...readOverHttp(DOCUMENT_BUCKET, decodeJson(setElements)),
  },
  {
    name: "document map",
    size: SET_SIZE,
    add: ({ http }, { key, name }) => document(http, key).set(name, name),
    remove: ({ http }, { key, name }) => document(http, key).unset(name),
    ...readOverHttp(DOCUMENT_BUCKET, decodeJson(mapElements)),
  },
  {
    name: "items",
    bucket: BUCKET,
    size: COLLECTION_SIZE,
    isOrdered: true,
    add: ({ http }, { key, name }) => http.items(BUCKET, key).putBlind(name, name, WRITE),
    remove: async ({ http }, { key, name }) => {
      const items = http.items(BUCKET, key, { ...READ, ...WRITE });
      if (Math.random() < 0.5) await items.deleteRange({ from: name, to: `${name}!` });
      else await http.delete(await items.get(name), WRITE);
    },
    read: readItems,
    async *watch(client, key) {
      for await (const { items } of client.items(BUCKET, key).watchRange()) yield items.flatMap(decodeItem);
    },
    decode: decodeItem,
  },
  {
    name: "expiring value",
    size: 1,
    expiresAfter: "add",
    add: ({ http }, { key, name, ttlSeconds }) => http.put(BUCKET, key, name, { ...WRITE, ttlSeconds }),
    ...readOverHttp(BUCKET, decodeText),
  },
  {
    name: "conditional value",
    bucket: BUCKET,
    size: 1,
    add: ({ http }, { key, name }) => http.put(BUCKET, key, name, { ifAbsent: true }),
    remove: ({ http }, { key }) => deleteIfPresent(http, key),
    read: async ({ http }, key) => decodeText(await http.get(BUCKET, key, { consistent: true })),
    decode: decodeText,
  },
  { name: "Redis string", ...redisString, remove: ({ redis }, { key }) => redis.del(key) },
  {
    // The TTL supersedes a value that had none, which must not return when the key expires.
    name: "Redis EXPIRE",
    ...redisString,
    expiresAfter: "remove",
    remove: ({ redis }, { key, ttlSeconds }) => redis.expire(key, ttlSeconds),
  },
  {
    name: "Redis counter",
    bucket: REDIS_BUCKET,
    size: COUNTER_SIZE,
    add: ({ redis }, { key, index }) => redis.incrby(key, 4 ** index),
    read: async ({ redis }, key) => counterElements(Number(await redis.get(key)), key),
    decode: decodeJson(counterElements),
  },
  {
    name: "Redis set",
    bucket: REDIS_BUCKET,
    size: SET_SIZE,
    add: ({ redis }, { key, name }) => redis.sadd(key, name),
    remove: ({ redis }, { key, name }) => redis.srem(key, name),
    read: ({ redis }, key) => redis.smembers(key),
    decode: decodeJson(setElements),
  },
  {
    name: "Redis hash",
    bucket: REDIS_BUCKET,
    size: SET_SIZE,
    add: ({ redis }, { key, name }) => redis.hset(key, name, name),
    remove: ({ redis }, { key, name }) => redis.hdel(key, name),
    read: async ({ redis }, key) => mapElements(await redis.hgetall(key)),
    decode: decodeJson(mapElements),
  },
];
