import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Client, HttpRequest, RedisCommand } from "./client.ts";

/** Requests and records at the default limits. A case that a limit refuses shows what the refusal costs. */

export interface Case {
  readonly name: string;
  /** Not measured. `key` is new in every bucket. */
  readonly prepare?: (client: Client, key: string) => Promise<unknown>;
  readonly run: (client: Client, key: string) => Promise<unknown>;
}

const MEGABYTE = 1_000_000;
const NODES = 3;

const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));
const together = (count: number, send: (i: number) => Promise<unknown>) => Promise.all(times(count, send));

async function inTurn(count: number, send: (i: number) => Promise<unknown>): Promise<void> {
  for (let i = 0; i < count; i++) await send(i);
}

/** A JSON array of a megabyte. */
const arrayOf = (item: string): string => `[${times(MEGABYTE / (item.length + 1), () => item).join()}]`;
const names = (count: number, prefix = ""): string[] => times(count, (i) => prefix + i.toString(36));
const objectOf = (fields: readonly string[], value: unknown = 0): Record<string, unknown> =>
  Object.fromEntries(fields.map((name) => [`f${name}`, value]));
const retry = (): Record<string, string> => ({
  "X-Dynamo-Request-Id": randomUUID(),
  "X-Dynamo-Attempt": "2",
});

function putDocument(client: Client, key: string, json: unknown, request?: HttpRequest) {
  const body = typeof json === "string" ? json : JSON.stringify(json);
  return client.http("PUT", `kv/b.doc/${key}`, { body, ...request });
}

function update(client: Client, key: string, operations: readonly object[], node = 0) {
  return client.http("POST", `kv/b.doc/${key}`, { body: JSON.stringify({ operations }), node });
}

function batch(client: Client, operations: readonly object[]) {
  return client.http("POST", "batch", { body: JSON.stringify({ operations }) });
}

const putFullDocument: Case["run"] = (client, key) =>
  putDocument(client, key, objectOf(names(3_900), "x".repeat(240)));
/** Its record is small enough for the read cache. */
const putCachedDocument: Case["run"] = (client, key) => putDocument(client, key, objectOf(names(2_000)));

const DOCUMENTS: readonly Case[] = [
  ...Object.entries({
    "numbers like 1.0": () => arrayOf("1.0"),
    "empty objects": () => arrayOf("{}"),
    "100,000 fields": () => JSON.stringify(objectOf(names(100_000))),
    "an array below 8 objects": () => `${'{"a":'.repeat(8)}${arrayOf("0")}${"}".repeat(8)}`,
  }).map(([name, json]): Case => ({
    name: `document: put and set 1 MB of ${name}`,
    run: async (client, key) => {
      await putDocument(client, key, json());
      const body = `{"operations":[{"op":"set","path":[],"value":${json()}}]}`;
      await client.http("POST", `kv/b.doc/${key}`, { body });
    },
  })),
  {
    name: "document: 20 retried puts of 3,900 fields, update, delete",
    run: async (client, key) => {
      await inTurn(20, () => putDocument(client, key, objectOf(names(3_900)), { headers: retry() }));
      await update(client, key, [{ op: "set", path: ["f0"], value: 1 }]);
      await client.http("DELETE", `kv/b.doc/${key}`);
    },
  },
  {
    name: "document: 64 updates at once of 3,900 fields and 1 MB",
    prepare: putFullDocument,
    run: (client, key) => together(64, () => update(client, key, [{ op: "set", path: ["f0"], value: 1 }])),
  },
  {
    name: "document: 200 gets at once of 2,000 fields",
    prepare: putCachedDocument,
    run: (client, key) => together(200, () => client.http("GET", `kv/b.doc/${key}`)),
  },
  {
    name: "document: 100 gets beside 30 updates on all nodes",
    prepare: putCachedDocument,
    run: (client, key) =>
      Promise.all([
        together(30, (i) => update(client, key, [{ op: "increment", path: ["f0"] }], i)),
        together(100, (node) => client.http("GET", `kv/b.doc/${key}?r=3`, { node })),
      ]),
  },
  {
    name: "document: 100 operations on a set of 2,000 with a long path",
    prepare: (client, key) =>
      update(client, key, [{ op: "add", path: ["p".repeat(230)], members: names(2_000) }]),
    run: (client, key) =>
      update(
        client,
        key,
        names(100).map((name) => ({ op: "add", path: ["p".repeat(230)], members: [name] })),
      ),
  },
  {
    name: "document: a path of 8 names of control characters",
    run: (client, key) =>
      update(client, key, [{ op: "increment", path: times(8, () => "\x01".repeat(5_000)) }]),
  },
  {
    name: "document: an array becomes a set under a 2 KB name",
    prepare: (client, key) => putDocument(client, key, { ["p".repeat(2_000)]: names(4_000) }),
    run: (client, key) => update(client, key, [{ op: "remove", path: ["p".repeat(2_000)], members: ["0"] }]),
  },
  {
    name: "document: 20 arrays of 3,900 become sets",
    prepare: (client, key) => putDocument(client, key, objectOf(names(20), names(3_900))),
    run: (client, key) =>
      inTurn(20, (i) =>
        update(client, key, [{ op: "remove", path: [`f${i.toString(36)}`], members: ["0"] }]),
      ),
  },
  {
    name: "document: a remove from an array of 150,000",
    prepare: (client, key) => putDocument(client, key, names(150_000)),
    run: (client, key) => update(client, key, [{ op: "remove", path: [], members: ["-"] }]),
  },
  {
    name: "document: a remove from each of 40 arrays of 4,000",
    prepare: (client, key) => putDocument(client, key, objectOf(names(40), names(4_000))),
    run: (client, key) =>
      update(
        client,
        key,
        names(40, "f").map((name) => ({ op: "remove", path: [name], members: ["-"] })),
      ),
  },
  {
    name: "document: all nodes replace the same 1,900 fields, 8 times",
    run: (client, key) =>
      inTurn(8, (round) =>
        together(NODES, (node) => {
          const value = objectOf(names(1_900), "x".repeat(240));
          const replaced = { op: "unset", path: [`${round - 1}.0`] };
          return update(client, key, [replaced, { op: "set", path: [`${round}.${node}`], value }], node);
        }),
      ),
  },
  {
    name: "document: an invalid update of 4,000 members",
    run: (client, key) => update(client, key, [{ op: "add", path: [], members: times(4_000, () => [{}]) }]),
  },
];

const NO_CONTEXT = { "X-Dynamo-Context": "none" };
const putSiblings: Case["run"] = (client, key) =>
  inTurn(5, () =>
    client.http("PUT", `kv/b/${key}`, { body: Buffer.alloc(MEGABYTE, 1), headers: NO_CONTEXT }),
  );

const putItems: Case["run"] = (client, key) =>
  inTurn(10, (page) =>
    batch(
      client,
      names(100, `${"%FF".repeat(900)}${page}`).map((sort) => ({
        op: "put",
        bucket: "b",
        key,
        sort,
        value: "",
      })),
    ),
  );

const VALUES: readonly Case[] = [
  { name: "value: 5 siblings of 1 MB", run: putSiblings },
  {
    name: "value: get as text, scan and 32 consistent gets of 5 MB",
    prepare: putSiblings,
    run: async (client, key) => {
      await client.http("GET", `kv/b/${key}`, {
        headers: { Accept: "application/vnd.dynamokv.siblings+json" },
      });
      await client.http("GET", "scan?bucket=b");
      await together(32, (node) => client.http("GET", `kv/b/${key}?consistent=true`, { node }));
    },
  },
  {
    name: "value: 32 small puts at once beside 5 MB",
    prepare: putSiblings,
    run: (client, key) =>
      together(32, () =>
        client.http("PUT", `kv/b/${key}`, { body: Buffer.alloc(1_000), headers: NO_CONTEXT }),
      ),
  },
  {
    name: "value: 48 siblings of 1 MB at once on all nodes",
    run: (client, key) =>
      together(48, (node) =>
        client.http("PUT", `kv/b/${key}`, { body: Buffer.alloc(MEGABYTE), headers: NO_CONTEXT, node }),
      ),
  },
  {
    name: "value: 100 retried puts at once, with 1,024 attempts logged",
    prepare: (client, key) =>
      inTurn(32, () =>
        together(32, () => client.http("PUT", `kv/b.lww/${key}`, { body: "v", headers: retry() })),
      ),
    run: (client, key) =>
      together(100, () => client.http("PUT", `kv/b.lww/${key}`, { body: "v", headers: retry() })),
  },
  {
    name: "headers: 23 KB each of Accept, If-None-Match, context and query",
    run: async (client, key) => {
      const accept = `application/vnd.dynamokv.siblings+json${"; ".repeat(11_000)}x`;
      await client.http("GET", `kv/b/${key}`, { headers: { Accept: accept } });
      await client.http("GET", `kv/b/${key}`, { headers: { "If-None-Match": '"a",'.repeat(5_700) } });
      await client.http("DELETE", `kv/b/${key}`, { headers: { "X-Dynamo-Context": "A".repeat(16_000) } });
      await client.http("GET", `kv/b/${key}?${"%&".repeat(11_000)}`);
    },
  },
  {
    name: "batch: 5 documents of 1 MB",
    run: (client, key) => {
      const content = { value: btoa(arrayOf("1.0")), contentType: "application/json" };
      return batch(
        client,
        names(5, key).map((each) => ({ op: "put", bucket: "b.doc", key: each, ...content })),
      );
    },
  },
  {
    name: "batch: 8 MB of line breaks in base64",
    run: (client, key) =>
      batch(
        client,
        names(4, key).map((each) => ({ op: "put", bucket: "b", key: each, value: "A\n".repeat(660_000) })),
      ),
  },
  {
    name: "batch: get 100 documents of 2,000 fields",
    prepare: (client, key) => inTurn(100, (i) => putCachedDocument(client, key + i.toString(36))),
    run: (client, key) =>
      batch(
        client,
        names(100, key).map((each) => ({ op: "get", bucket: "b.doc", key: each })),
      ),
  },
  {
    name: "range: read and delete 1,000 items with binary sort keys of 900 bytes",
    prepare: putItems,
    run: async (client, key) => {
      await client.http("GET", `items/b/${key}?limit=1000`);
      await client.http("DELETE", `items/b/${key}?all=true`);
    },
  },
  {
    name: "range: read past 40 expired documents of 3,900 fields",
    prepare: async (client, key) => {
      const body = JSON.stringify(objectOf(names(3_900)));
      await inTurn(40, (i) => client.http("PUT", `items/b.doc/${key}/${i}?ttl_s=1`, { body }));
      await sleep(1_000);
    },
    run: (client, key) => client.http("GET", `items/b.doc/${key}`),
  },
  {
    name: "scan: list 1,000 binary keys of 1,000 bytes",
    prepare: (client, bucket) =>
      inTurn(10, (page) =>
        batch(
          client,
          names(100, `${"%FF".repeat(1_000)}${page}`).map((key) => ({ op: "put", bucket, key, value: "" })),
        ),
      ),
    run: (client, bucket) => client.http("GET", `kv/${bucket}?limit=10000`),
  },
  {
    name: "watch: 300 wait for a range of 100 items",
    prepare: (client, key) =>
      batch(
        client,
        names(100).map((sort) => ({ op: "put", bucket: "b", key, sort, value: "" })),
      ),
    run: async (client, key) => {
      const headers = { "If-None-Match": (await client.http("GET", `items/b/${key}`)).get("ETag") ?? "" };
      const watches = together(300, () => client.http("GET", `items/b/${key}?wait_ms=5000`, { headers }));
      await sleep(700);
      await client.http("PUT", `items/b/${key}/0`, { body: "v" });
      await watches;
    },
  },
];

const putHash: Case["run"] = (client, key) =>
  client.redis([["HSET", key, ...names(2_000).flatMap((name) => [name, "x".repeat(100)])]]);
const putLongField: Case["run"] = (client, key) =>
  client.redis([["HSET", key, "long", "é".repeat(240_000), ...names(1_999).flatMap((name) => [name, ""])]]);
const multi = (commands: readonly RedisCommand[]): RedisCommand[] => [["MULTI"], ...commands, ["EXEC"]];

const REDIS: readonly Case[] = [
  {
    name: "Redis: 100 clients send HSET to a hash of 2,000 fields",
    prepare: putHash,
    run: (client, key) => together(100, (i) => client.redis([["HSET", key, "0", String(i)]], i)),
  },
  {
    name: "Redis: 50 clients send HSET and HGETALL in MULTI",
    prepare: putHash,
    run: (client, key) =>
      together(50, (i) =>
        client.redis(
          multi([
            ["HSET", key, "0", String(i)],
            ["HGETALL", key],
          ]),
        ),
      ),
  },
  {
    name: "Redis: 100 clients send SMEMBERS for 2,000 members",
    prepare: (client, key) => client.redis([["SADD", key, ...names(2_000)]]),
    run: (client, key) => together(100, () => client.redis([["SMEMBERS", key]])),
  },
  {
    name: "Redis: HGET and TYPE of 1 MB of JSON from HTTP",
    prepare: (client, key) =>
      client.http("PUT", `kv/redis.0/${key}`, {
        body: JSON.stringify(objectOf(names(80_000))).replaceAll(":0", ":1.0"),
        headers: { "Content-Type": "application/vnd.dynamokv.document+json" },
      }),
    run: (client, key) =>
      client.redis([
        ["HGET", key, "f0"],
        ["TYPE", key],
      ]),
  },
  {
    name: "Redis: MULTI with 100 HGETALL",
    prepare: putHash,
    run: (client, key) => client.redis(multi(times(100, () => ["HGETALL", key]))),
  },
  ...[
    ["HINCRBY", "long", "1"],
    ["HSTRLEN", "long"],
    ["HSET", "long", "", "new", ""],
  ].map(([name, ...args]): Case => ({
    name: `Redis: MULTI with 1,000 ${name} of a 480 KB field`,
    prepare: putLongField,
    run: (client, key) => client.redis(multi(times(1_000, () => [name!, key, ...args]))),
  })),
  {
    name: "Redis: MULTI with 10,000 INCR",
    run: (client, key) => client.redis(multi(times(10_000, () => ["INCR", key]))),
  },
  {
    name: "Redis: 4 clients name a 16 KB field 3,900 times in HMGET",
    prepare: (client, key) => client.redis([["HSET", key, "f", "x".repeat(16_000)]]),
    run: (client, key) => together(4, () => client.redis([["HMGET", key, ...times(3_900, () => "f")]])),
  },
  {
    name: "Redis: HSET of 16 MB of control characters",
    run: (client, key) => client.redis([["HSET", key, "f", Buffer.alloc(16 * MEGABYTE, 1)]]),
  },
  {
    name: "Redis: SADD of 9,999 members, and of 950 of 17 KB",
    run: async (client, key) => {
      await client.redis([["SADD", key, ...names(9_999)]]);
      await client.redis([["SADD", key, ...times(950, (i) => String(i).padStart(17_000))]]);
    },
  },
  {
    // Keys that cannot exist need no I/O, so nothing else interrupts these commands.
    name: "Redis: MGET of 99,000 empty keys, DEL of 950 keys of 17 KB",
    run: async (client) => {
      await client.redis([["MGET", ...times(99_000, () => "")]]);
      await client.redis([["DEL", ...times(950, (i) => String(i).padStart(17_000))]]);
    },
  },
  {
    name: "Redis: MSET of 49,000 keys, of which the last is too long",
    run: (client, key) =>
      client.redis([["MSET", ...names(49_000, key).flatMap((name) => [name, ""]), "k".repeat(2_000), ""]]),
  },
  {
    name: "Redis: SSCAN with a pattern of 1 KB for a member of 500 KB",
    prepare: (client, key) => client.redis([["SADD", key, "a".repeat(500_000)]]),
    run: (client, key) => client.redis([["SSCAN", key, "0", "MATCH", `*${"a".repeat(1_022)}b`]]),
  },
  {
    name: "Redis: CONFIG GET, COMMAND INFO and CLIENT at the limits",
    run: async (client) => {
      await client.redis([["CONFIG", "GET", ...times(255, () => `*[${"z".repeat(250)}]`)]]);
      await client.redis([["COMMAND", "INFO", ...times(255, () => "get")]]);
      await client.redis([["CLIENT", Buffer.alloc(16 * MEGABYTE, 0xff)]]);
    },
  },
];

export const CASES: readonly Case[] = [...DOCUMENTS, ...REDIS, ...VALUES];
