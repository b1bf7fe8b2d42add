/**
 * What clients do to the healthy cluster that a fixture records. When a format gains a field, add a history that sets
 * it, here or in fault-histories.ts. A fixture holds its own requests, so a change here affects only later ones.
 */
import { eventually } from "../until.ts";
import { basicAuthorization, type HttpRequest, type Request } from "./api.ts";
import { contextOf, get, increment, put, remove, renew, type Script, update } from "./script.ts";

/** Runs the CLI, and returns its output. */
export type Cli = (...args: string[]) => Promise<string>;

const [HOUR_SECONDS, DAY_SECONDS] = [3_600, 86_400];
const MONTH_SECONDS = 30 * DAY_SECONDS;
/** Enough to fold changes into a block of the Merkle tree, and to fill a page of the log of superseded writes. */
const HOT_KEY_WRITES = 200;
/** These are in the first three blocks, which are folded first. */
const HOT_KEYS = ["plain/block-64", "plain/block-72", "plain/block-44"];
const CONTENT_TYPES = [
  "",
  "application/octet-stream",
  "application/json",
  "application/json; charset=utf-8",
  "text/plain",
  "text/plain; charset=utf-8",
  "application/x-www-form-urlencoded",
  "application/x-protobuf",
  "application/msgpack",
  "application/cbor",
  "image/x-uncommon; level=2",
];

export async function configure(script: Script, cli: Cli): Promise<void> {
  await cli("bucket", "set", "plain", "--changes", "7d");
  await cli("bucket", "set", "sessions.lww", "--ttl", "30d", "--max-age", "60d", "--changes", "7d");
  await cli("bucket", "set", "limited", "--quota-bytes", "1MiB", "--quota-keys", "1000");
  await cli("bucket", "set", "redis.0", "--ttl", "30d");
  const user = await cli("user", "add", "shop", "--write", "plain", "--read", "mail", "--output", "json");
  await cli("user", "anonymous", "none");
  const authorization = basicAuthorization("shop", (JSON.parse(user) as { password: string }).password);
  await script.run(put("plain/text", "a value"), put("limited/only", "within the quota"));
  script.addReads(
    { method: "GET", path: "/admin/v1/buckets" },
    { method: "GET", path: "/admin/v1/access" },
    get("plain/text", { headers: { authorization } }),
    get("limited/only", { headers: { authorization } }),
    get("plain/text", { headers: { authorization: basicAuthorization("shop", "wrong") } }),
    get("plain/text", { headers: { authorization: "" } }),
  );
  const writes = [
    put("plain/by-user", "allowed", { headers: { authorization } }),
    { request: put("mail/by-user", "refused", { headers: { authorization } }), status: 403 },
  ];
  script.later("a user keeps its permissions", writes, get("plain/by-user"), ["allowed"]);
}

/** Writes whose effects change with time. The rest follows two days later. */
export async function writeEarly(script: Script): Promise<void> {
  const ttl = { query: `ttl_s=${HOUR_SECONDS}` };
  await script.run(put("plain/expired", "gone", ttl));
  // A replica could still have the first value, so the record stays after the second has expired.
  await script.run(put("plain/erased", "never expires"), put("plain/erased", "expires", ttl));
  await script.run(put("sessions.lww/erased", "login", ttl), put("sessions.lww/erased", "saved", ttl));
  await script.run(increment("carts.doc/expired", 7, ttl), increment("carts.doc/expired-and-reused", 7, ttl));
  const [, retry] = await script.attempts(increment("carts.doc/old", 2));
  await script.run(increment("carts.doc/old", 1), retry);
}

export async function writeAll(script: Script): Promise<void> {
  const feeds = await Promise.all(["plain", "sessions.lww"].map((bucket) => startFeed(script, bucket)));
  for (const write of [values, lastWriteWins, conditionals, documents, items, redis]) await write(script);
  const { body } = await script.api.call({ method: "GET", path: "/v1/scan?bucket=plain&limit=3" });
  const paths = [
    ...feeds,
    "/v1/changes/plain",
    "/v1/scan",
    `/v1/scan?bucket=plain&after=${body.next}`,
    "/v1/kv/plain",
  ];
  script.addReads(...paths.map((path) => ({ method: "GET", path })));
}

async function startFeed(script: Script, bucket: string): Promise<string> {
  const path = `/v1/changes/${bucket}`;
  const { body } = await eventually(() => script.api.call({ method: "GET", path: `${path}?start=now` }));
  return `${path}?after=${body.next}`;
}

async function values(script: Script): Promise<void> {
  for (const [i, type] of CONTENT_TYPES.entries()) await script.run(put(`plain/type-${i}`, "1", { type }));
  await script.run(
    put("plain/%00%FF%2F%C3%A9", "\x00\x01\x80\xff", { type: "application/octet-stream" }),
    put("plain/empty", ""),
    put("plain/large", "spans several pages ".repeat(500)),
    put("plain/no-request-id", "1", { headers: { "x-dynamo-request-id": "" } }),
    put("plain/only-ttl", "1", { query: `ttl_s=${MONTH_SECONDS}` }),
    put("plain/renewed", "1", { query: `ttl_s=${DAY_SECONDS}&max_age_s=${MONTH_SECONDS}` }),
    renew("plain/renewed", 2 * DAY_SECONDS),
  );
  await script.run(
    put("plain/copied", "1", {
      query: "modified_ms=1700000000000",
      context: await script.context("plain/copied"),
    }),
  );
  const renewals = [
    renew("plain/renewed", 3 * DAY_SECONDS),
    { request: renew("plain/only-ttl", 2 * MONTH_SECONDS), status: 409 },
  ];
  script.later("only a value with a maximum age is renewable", renewals, get("plain/renewed"), ["1"]);
  script.later("an erased value is replaced", [put("plain/erased", "new")], get("plain/erased"), ["new"]);

  for (const hasContext of [true, false]) {
    const named = (key: string): string => `plain/${key}-${hasContext ? "with" : "without"}-context`;
    const seen = async (name: string) => ({ context: hasContext ? await script.context(name) : undefined });
    const [overwritten, deleted, recreated] = [named("overwritten"), named("deleted"), named("recreated")];
    for (const name of [overwritten, deleted, recreated])
      await script.run(put(name, "old", await seen(name)));
    const stale = await script.context(overwritten);
    await script.run(put(overwritten, "new", await seen(overwritten)));
    for (const name of [deleted, recreated]) await script.run(remove(name, await seen(name)));
    await script.run(put(recreated, "again", await seen(recreated)));

    const late = put(overwritten, "late", { context: stale });
    script.later(`a stale context leaves ${overwritten}`, [late], get(overwritten), ["late", "new"]);
    const afterDelete = put(deleted, "back", { context: await script.context(deleted) });
    script.later(`the context of ${deleted} is valid`, [afterDelete], get(deleted), ["back"]);
    script.later(`a plain put replaces ${recreated}`, [put(recreated, "last")], get(recreated), ["last"]);
  }

  for (let i = 0; i < HOT_KEY_WRITES; i++) await script.run(put(HOT_KEYS[i % HOT_KEYS.length]!, String(i)));

  const unseen = { context: "none" };
  await script.run(put("plain/siblings", "a", unseen), put("plain/siblings", "b", unseen));
  const both = await script.context("plain/siblings");
  const third = contextOf(await script.run(put("plain/siblings", "c", unseen)));
  await script.run(put("plain/siblings", "d", unseen));
  const merges = [
    put("plain/siblings", "ab", { context: both }),
    remove("plain/siblings", { context: third }),
  ];
  script.later("contexts replace exactly what they saw", merges, get("plain/siblings"), ["ab", "d"]);

  const raced = { context: contextOf(await script.run(put("plain/put-and-delete", "old"))) };
  await script.run(put("plain/put-and-delete", "survives", raced), remove("plain/put-and-delete", raced));
}

async function lastWriteWins(script: Script): Promise<void> {
  const [saved, ended, again] = ["sessions.lww/saved", "sessions.lww/logout", "sessions.lww/login-again"];
  for (const name of [saved, ended, again]) {
    await script.run(put(name, "login"));
    await script.run(put(name, "saved", { context: await script.context(name) }));
  }
  for (const [name, result] of [
    [saved, ["late"]],
    [ended, []],
    [again, ["second login"]],
  ] as const) {
    const late = put(name, "late", { context: await script.context(name) });
    script.later(`a put with an earlier context of ${name}`, [late], get(name), result);
  }
  await script.run(renew(saved, 2 * MONTH_SECONDS), remove(ended), remove(again), put(again, "second login"));
  script.later("a login follows a logout", [put(ended, "new login")], get(ended), ["new login"]);
  for (const source of ["get", "delete"]) {
    const name = `sessions.lww/logout-seen-by-${source}`;
    const deleted = await script.run(put(name, "login"), remove(name));
    const login = put(name, "new login", {
      context: source === "get" ? await script.context(name) : contextOf(deleted),
    });
    script.later(`a login has seen the logout of ${name}`, [login], get(name), ["new login"]);
  }

  const missing = { context: await script.context("sessions.lww/concurrent") };
  await script.run(
    put("sessions.lww/concurrent", "a", missing),
    put("sessions.lww/concurrent", "b", missing),
  );
  const copy = { query: "modified_ms=1700000000000", context: await script.context("cache.lww/copied") };
  await script.run(put("cache.lww/copied", "1", copy));
  await script.run(put("cache.lww/overwritten", "old"), put("cache.lww/overwritten", "new"));
}

async function conditionals(script: Script): Promise<void> {
  const ifAbsent = { headers: { "if-none-match": "*" } };
  const ifMatch = (etag: string | undefined) => ({ headers: { "if-match": etag! } });
  for (const name of ["plain/lease", "cache.lww/lease", "mail/ada/lease"]) {
    const first = await script.run(put(name, "first", { ...ifAbsent, query: `ttl_s=${MONTH_SECONDS}` }));
    const { headers } = await script.run(put(name, "second", ifMatch(first.headers["etag"])));
    script.addReads(get(name, { query: "consistent=true" }));
    script.addReads(get(name, { headers: { "if-none-match": headers["etag"]! } }));
    const writes = [
      { request: put(name, "refused", ifAbsent), status: 412 },
      { request: put(name, "refused", ifMatch(first.headers["etag"])), status: 412 },
      {
        request: put(name, "third", ifMatch(headers["etag"])),
        tokenAbove: headers["x-dynamo-fencing-token"]!,
      },
    ];
    script.later(`the ETag and the fencing token of ${name} hold`, writes, get(name), ["third"]);
  }
  const plain = await script.run(put("plain/swapped", "plain"));
  await script.run(put("plain/swapped", "conditional", ifMatch(plain.headers["etag"])));
  const above = await script.run(put("plain/swapped-and-replaced", "plain"));
  await script.run(put("plain/swapped-and-replaced", "conditional", ifMatch(above.headers["etag"])));
  await script.run(
    put("plain/swapped-and-replaced", "new", { context: await script.context("plain/swapped-and-replaced") }),
  );
  const { headers } = await script.run(put("plain/released", "held", ifAbsent));
  await script.run(remove("plain/released", ifMatch(headers["etag"])));
  const take = {
    request: put("plain/released", "new", ifAbsent),
    tokenAbove: headers["x-dynamo-fencing-token"]!,
  };
  script.later("a released lease can be taken", [take], get("plain/released"), ["new"]);
}

async function documents(script: Script): Promise<void> {
  const cart = "carts.doc/cart";
  await script.run(
    put(cart, { owner: "ada", address: { city: "Rome" }, n: 10 }, { query: `ttl_s=${MONTH_SECONDS}` }),
    update(cart, [{ op: "add", path: ["tags"], members: ["gift", "removed", "urgent"] }]),
    update(cart, [{ op: "remove", path: ["tags"], members: ["removed"] }]),
    update(cart, [{ op: "set", path: ["address", "city"], value: "Oslo" }]),
    update(cart, [{ op: "take", path: ["n"], by: 3 }]),
    renew(cart, 2 * MONTH_SECONDS),
  );
  const change = update(cart, [
    { op: "remove", path: ["tags"], members: ["gift"] },
    { op: "unset", path: ["address"] },
  ]);
  script.later("a document is updated", [change], get(cart), ['{"n":7,"owner":"ada","tags":["urgent"]}']);

  const unset = (name: string): Request => update(name, [{ op: "unset", path: ["n"] }]);
  const counters: Record<string, [history: (name: string) => Request[], total: number]> = {
    counted: [(name) => [increment(name, 5), increment(name, -2)], 3],
    "on-a-put": [(name) => [put(name, { n: 100 }), increment(name, 5)], 105],
    unset: [(name) => [increment(name, 5), unset(name)], 0],
    "unset-and-counted": [(name) => [increment(name, 5), unset(name), increment(name, 2)], 2],
    deleted: [(name) => [increment(name, 5), remove(name)], 0],
    "deleted-and-counted": [(name) => [increment(name, 5), remove(name), increment(name, 2)], 2],
    "put-again": [(name) => [increment(name, 5), remove(name), put(name, { n: 20 }), increment(name, 2)], 22],
    old: [(name) => [increment(name, 4)], 7],
    expired: [() => [], 0],
    "expired-and-reused": [(name) => [increment(name, 2)], 2],
  };
  for (const [key, [history, total]] of Object.entries(counters)) {
    const name = `carts.doc/${key}`;
    await script.run(get(name), ...history(name));
    const more = [increment(name, 1_000), increment(name, 1_000)];
    script.later(`the counter of ${name} goes on`, more, get(name), [`{"n":${total + 2_000}}`]);
  }
  for (const [key, end] of Object.entries({ unset, delete: remove })) {
    const name = `carts.doc/before-${key}`;
    await script.run(put(name, {}), increment(name, 5));
    script.later(`${key} resets a counter`, [end(name), increment(name, 1)], get(name), ['{"n":1}']);
  }
}

async function items(script: Script): Promise<void> {
  for (const sort of ["1", "2", "3", "4"]) await script.run(put(`mail/ada/${sort}`, `message ${sort}`));
  await script.run(remove("mail/ada/2"), put("mail/ada/3", "edited"), put("mail/ada", "a key with items"));
  await script.run(put("mail/ada/4", "concurrent", { context: "none" }));
  await script.run(put("cache.lww/ada/1", "old"), put("cache.lww/ada/1", "new"));
  await script.run(increment("carts.doc/ada/1", 1), increment("carts.doc/ada/1", 1));
  const { body } = await script.api.call({ method: "GET", path: "/v1/items/mail/ada?limit=1" });
  const ranges = ["mail/ada", `mail/ada?after=${body.next}`, "cache.lww/ada", "carts.doc/ada"];
  script.addReads(...ranges.map((range) => ({ method: "GET", path: `/v1/items/${range}` })));
  const merge = put("mail/ada/4", "merged", { context: await script.context("mail/ada/4") });
  script.later("an item's context is valid", [merge], get("mail/ada/4"), ["merged"]);
}

async function redis(script: Script): Promise<void> {
  const command = (line: string): Request => ({ redis: line.split(" ") });
  const writes = `SET string old, SET string new, SET expires 1 EX ${MONTH_SECONDS}, SETNX lock held, SET deleted 1,
    DEL deleted, INCRBY counter 5, DECR counter, HSET hash a 1 b 2, HDEL hash b, HINCRBY hash a 2,
    SADD set a b c, SREM set b, SET persistent 1 EX ${DAY_SECONDS}, PERSIST persistent`;
  for (const line of writes.split(/,\s+/)) await script.run(command(line));
  const reads = `MGET string expires lock deleted counter persistent, PEXPIRETIME expires, PEXPIRETIME string,
    PEXPIRETIME persistent, HGETALL hash, SMEMBERS set, TYPE hash, TYPE set`;
  script.addReads(...reads.split(/,\s+/).map(command));
  const [counter, field] = [command("INCR counter"), command("HINCRBY hash a 1")];
  script.later("a Redis counter goes on", [counter], command("GET counter"), "5");
  script.later("a Redis hash is updated", [field], command("HGET hash a"), "4");
  script.later("a Redis lock stays held", [command("SETNX lock taken")], command("GET lock"), "held");
}

/**
 * Requests whose other attempt arrives after the upgrade. A node remembers them for only 50 s, so they come last.
 * @param ports the client ports of nodes that must own the keys
 * @param run gives each call keys of its own
 */
export async function writeRetried(script: Script, ports: readonly number[], run = 1): Promise<void> {
  for (const order of ["retry", "late-first-attempt"]) {
    const begin = async (name: string, write: HttpRequest): Promise<Request> => {
      const attempts = await script.attempts(write);
      const [now, later] = order === "retry" ? attempts : attempts.toReversed();
      await script.run(get(name), now!);
      return later!;
    };
    const owned = (name: string): Promise<string> => script.ownedBy(`${name}-${order}-${run}`, ports);
    const writes: Record<string, (name: string) => HttpRequest> = {
      "plain/put": (name) => put(name, "attempt"),
      "plain/put-with-context": (name) => put(name, "attempt", { context: "none" }),
      "plain/delete": (name) => remove(name),
      "plain/conditional": (name) => put(name, "attempt", { headers: { "if-none-match": "*" } }),
      "cache.lww/put": (name) => put(name, "attempt"),
    };
    for (const [prefix, write] of Object.entries(writes)) {
      const name = await owned(prefix);
      const other = await begin(name, write(name));
      await script.run(put(name, "later"));
      script.later(`${name} does not undo a later write`, [other], get(name), ["later"]);
    }
    const name = await owned("carts.doc/increment");
    const other = await begin(name, increment(name, 5));
    await script.run(increment(name, 1));
    script.later(`${name} counts once`, [other], get(name), ['{"n":6}']);
  }
}
