/** Redis clients against real nodes. To the clients, the cluster looks like a single standalone server. */
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { expect } from "chai";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import type { Redis } from "ioredis";
import { createClient } from "redis";

import { expectCode } from "../support/real/local-cluster-harness.ts";
import { useRedisClients } from "./redis-clients.ts";

describe("Redis clients", () => {
  const { harness, portOf, connect } = useRedisClients();

  for (const RESP of [2, 3] as const)
    it(`can use RESP${RESP} with node-redis and share the data with other clients`, async () => {
      const client = createClient({ url: `redis://127.0.0.1:${portOf(2)}/5`, RESP });
      client.on("error", () => undefined);
      await client.connect();
      await client.set("greeting", `from version ${RESP}`, { EX: 60 });
      expect(await connect(portOf(3), { db: 5 }).get("greeting")).to.equal(`from version ${RESP}`);
      const overHttp = await harness.cli(1, ["get", "redis.5", "greeting"]);
      expect(overHttp.out).to.equal(`from version ${RESP}`);
      await client.close();
    });

  // Each rival finds the key missing, or the SET's value. Only in the second case may it change the result.
  for (const [rival, afterSet] of [
    [["INCR"], "101"],
    [["SETNX", "1"], "100"],
    [["HSET", "field", "1"], "100"],
  ] as const)
    it(`keep a SET of a new key beside a simultaneous ${rival[0]} through another node`, async () => {
      const [first, second] = [connect(portOf(1), { db: 5 }), connect(portOf(2), { db: 5 })];
      const [name, ...args] = rival;
      for (let i = 0; i < 40; i++) {
        const key = `race ${name} ${i}`;
        const [set, reply] = await Promise.all([
          first.set(key, 100),
          second.call(name, key, ...args).catch(String),
        ]);
        expect([set, await first.get(key)]).to.deep.equal(["OK", reply === 1 ? "100" : afterSet]);
      }
    });

  it("let only one of two simultaneous RENAMEs have a key, and leave the other's target as it was", async () => {
    const clients = [connect(portOf(1), { db: 5 }), connect(portOf(2), { db: 5 })] as const;
    for (let i = 0; i < 10; i++) {
      const [job, targets] = [`job ${i}`, [`first ${i}`, `second ${i}`] as const];
      await clients[0].mset(job, "work", targets[1], "idle");
      const replies = await Promise.all(
        clients.map((each, n) => each.rename(job, targets[n]!).catch(String)),
      );
      expect(replies).to.have.members(["OK", "ReplyError: ERR no such key"]);
      const expected = replies[0] === "OK" ? ["work", "idle"] : [null, "work"];
      expect(await clients[0].mget(job, ...targets)).to.deep.equal([null, ...expected]);
    }
  });

  it("share hashes, sets and counters with HTTP clients as JSON, and can store any bytes", async () => {
    const client = connect(portOf(1), { db: 7 });
    const url = (key: string): string => `http://${harness.nodes(2)[1]!.client}/v1/kv/redis.7/${key}`;
    const binary = Buffer.from([0xac, 0xed, 0]);
    await client.hset("cart", "tea", "2", binary, binary);
    const read = await fetch(url("cart"));
    const cart = (await read.json()) as object;
    expect(cart).to.deep.equal({ "\0rO0A": "\0rO0A", tea: "2" });
    const headers = { "content-type": read.headers.get("content-type")! };
    const body = JSON.stringify({ ...cart, tea: 3, address: { city: "Rome" } });
    await fetch(url("cart"), { method: "PUT", headers, body });
    expect(await client.hmget("cart", "tea", "address")).to.deep.equal(["3", '{"city":"Rome"}']);
    expect(await client.hgetBuffer("cart", binary)).to.deep.equal(binary);
    await client.sadd("tags", "b", "a");
    await client.incrby("views", 7);
    for (const [key, json] of Object.entries({ tags: ["a", "b"], views: 7 }))
      expect(await (await fetch(url(key))).json()).to.deep.equal(json);
  });

  it("can read and remove any member that an HTTP client has written, and get back their own", async () => {
    const client = connect(portOf(1), { db: 7 });
    const headers = { "content-type": "application/vnd.dynamokv.document+json" };
    const url = `http://${harness.nodes(2)[1]!.client}/v1/kv/redis.7/odd`;
    await fetch(url, { method: "PUT", headers, body: JSON.stringify(["\0", "\0!!", "\0dGVh"]) });
    await client.sadd("odd", "\0rO0A");
    const members = await client.smembers("odd");
    expect(members).to.have.members(["\0", "\0!!", "\0dGVh", "\0rO0A"]);
    expect(await client.srem("odd", ...members)).to.equal(4);
  });

  describe("in a database with a default TTL", () => {
    const url = (key: string): string => `http://${harness.nodes(1)[0]!.client}/v1/kv/redis.8/${key}`;
    /** Undefined if the value never expires. */
    const storedExpiryMs = async (key: string): Promise<number | undefined> => {
      const time = (await fetch(url(key), { method: "HEAD" })).headers.get("x-dynamo-expires");
      return time === null ? undefined : Date.parse(time);
    };
    before(async () => void expectCode(await harness.cli(1, ["bucket", "set", "redis.8", "--ttl", "1d"]), 0));

    it("see only the TTLs that they have set, however the key was created", async () => {
      const client = connect(portOf(1), { db: 8 });
      await client.hincrby("window", "n", 1);
      await client.sadd("tags", "a", "b");
      await client.srem("tags", "b");
      await client.mset("plain", "1", "old", "1");
      await client.rename("old", "renamed");
      await client.eval("redis.call('SET', KEYS[1], 1)", 1, "scripted");
      await fetch(url("http"), { method: "PUT", body: "1" });
      for (const key of ["window", "tags", "plain", "renamed", "scripted", "http"]) {
        expect(await storedExpiryMs(key), key).to.be.closeTo(Date.now() + 86_400_000, 600_000);
        const replies = [
          await client.ttl(key),
          await client.eval("return redis.call('PTTL', KEYS[1])", 1, key),
          await client.expire(key, 600, "XX"),
          await client.expire(key, 999_999, "GT"),
          await client.expire(key, 600, "NX"),
          await client.expire(key, 900, "NX"),
        ];
        expect(replies, key).to.deep.equal([-1, -1, 0, 0, 1, 0]);
        expect(await client.ttl(key), key).to.be.within(1, 600);
      }
      const shortest = await client.multi().set("short", "1", "PX", 1).pttl("short").exec();
      expect(shortest![1]).to.deep.equal([null, 1]);
    });

    it("cannot be given a maximum age, which commands would not keep", async () => {
      const result = await harness.cli(1, ["bucket", "set", "redis.8", "--max-age", "1d"]);
      expect(result.code).not.to.equal(0);
      expect(result.err).to.contain("redis.8 is a Redis database");
    });

    it("restart the default with each write, and remove it with PERSIST or INCR", async () => {
      const client = connect(portOf(1), { db: 8 });
      await client.hset("cart", "tea", "1");
      const firstMs = (await storedExpiryMs("cart"))!;
      await sleep(100);
      await client.hset("cart", "tea", "2");
      expect(await storedExpiryMs("cart")).to.be.above(firstMs);
      expect(await client.persist("cart")).to.equal(0);
      await client.hset("cart", "jam", "1");
      await client.set("sequence", "1000");
      await client.incr("sequence");
      for (const key of ["cart", "sequence"]) expect(await storedExpiryMs(key), key).to.equal(undefined);
    });
  });

  it("can load a script on one node, call it on all, and flush it on another", async () => {
    const clients = [1, 2, 3].map((node) => connect(portOf(node)));
    const source = "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";
    const sha1 = (await clients[0]!.script("LOAD", source)) as string;
    const counts = Array.from({ length: 90 }, (_, i) => i + 1);
    expect(
      await Promise.all(counts.map((i) => clients[i % 3]!.evalsha(sha1, 1, "scripted"))),
    ).to.have.members(counts);
    await clients[1]!.script("FLUSH");
    expect(await clients[2]!.script("EXISTS", sha1)).to.deep.equal([0]);
  });

  it("cannot copy a value without limit with GETRANGE in a transaction", async () => {
    const client = connect(portOf(1));
    await client.set("ranged", Buffer.alloc(1024 * 1024));
    const replies = await client
      .multi(Array.from({ length: 20 }, () => ["getrange", "ranged", 0, -1]))
      .exec();
    expect(replies!.filter(([error]) => error?.message.startsWith("TOOLARGE"))).to.have.length(4);
    await client.del("ranged");
  });

  it("cannot grow a hash or set beyond its limits, and lose no other write of the batch", async () => {
    const client = connect(portOf(1), { db: 7 });
    const members = Array.from({ length: 2_000 }, (_, i) => String(i));
    const large = "x".repeat(300_000);
    const replies = await Promise.all(
      [
        ["SADD", "full", ...members],
        ["SADD", "full", "0", "one more"],
        ["SREM", "full", "0"],
        ["SADD", "full", "one more"],
        ["HSET", "large", "a", large],
        ["HSET", "large", "b", large],
        ["HSET", "large", "c", "small"],
      ].map(([name, ...args]) => sendCommand(client, name!, args)),
    );
    expect(replies.map((reply) => String(reply).split(" ")[0]).join(" ")).to.equal(
      "2000 TOOLARGE 1 1 1 TOOLARGE 1",
    );
    await client.rename("full", "renamed");
    expect(await client.srem("renamed", "1")).to.equal(1);
    expect(await client.scard("renamed")).to.equal(1_999);
    expect(await client.hkeys("large")).to.have.members(["a", "c"]);
  });

  it("do not see the items in a database's bucket, whichever way they list its keys", async () => {
    const client = connect(portOf(1), { db: 9 });
    await client.set("a", "tea");
    await fetch(`http://${harness.nodes(1)[0]!.client}/v1/items/redis.9/a/1`, { method: "PUT", body: "tea" });
    expect(await client.keys("*")).to.deep.equal(["a"]);
    // As in Redis, a page can be empty before the iteration has ended.
    expect((await client.scanStream({ type: "string" }).toArray()).flat()).to.deep.equal(["a"]);
  });

  it("find keys by a pattern whose start is literal, escaped or a wildcard", async () => {
    const client = connect(portOf(1), { db: 7 });
    for (const key of ["a:1", "a*1", "a\\", "b:1"]) await client.set(key, "tea");
    const expected = {
      "a:*": ["a:1"],
      "a\\**": ["a*1"],
      "a\\": ["a\\"],
      "a?1": ["a*1", "a:1"],
      "[b]:1": ["b:1"],
    };
    for (const [match, keys] of Object.entries(expected)) {
      expect((await client.keys(match)).sort(), match).to.deep.equal(keys);
      expect((await client.scanStream({ match }).toArray()).flat(), match).to.have.members(keys);
    }
  });

  it("can empty all databases with FLUSHALL without affecting other buckets or items", async () => {
    const clients = [0, 15].map((db) => connect(portOf(1), { db }));
    const others = ["kv/not-redis/a", "kv/redis.16/a", "items/redis.0/a/1"].map(
      (path) => `http://${harness.nodes(1)[0]!.client}/v1/${path}`,
    );
    for (const client of clients) await client.set("a", "tea");
    for (const url of others) await fetch(url, { method: "PUT", body: "tea" });
    await clients[0]!.flushall();
    await clients[0]!.flushdb();
    for (const client of clients) expect(await client.dbsize()).to.equal(0);
    for (const url of others) expect(await (await fetch(url)).text()).to.equal("tea");
  });

  it("get the usual replies when pipelined counter commands are coalesced", async () => {
    const client = connect(portOf(1));
    const pipeline = async (...lines: string[]): Promise<unknown[]> => {
      const replies = await client.pipeline(lines.map((line) => line.split(" "))).exec();
      return replies!.map(([error, reply]) => error?.message.split(" ")[0] ?? reply);
    };
    const limited = ["incrby limit 2", "incr limit", "expire limit 10000 NX"];
    expect(await pipeline(...limited, ...limited, "decr limit")).to.deep.equal([2, 3, 1, 5, 6, 0, 5]);
    expect(await client.ttl("limit")).to.be.within(9_000, 10_000);
    const full = await pipeline("set n 9223372036854775806", "incr n", "incr n", "get n");
    expect(full.slice(2)).to.deep.equal(["ERR", "9223372036854775807"]);
    expect(await pipeline("set n 1", "ttl n", "expire n 100")).to.deep.equal(["OK", -1, 1]);
  });

  it("can take, extend and release a lock, but not that of another holder", async () => {
    const client = connect(portOf(1));
    const replies = [
      ["SET lock ada NX PX 600000", "OK"],
      ["SET lock bob IFEQ bob PX 900000", null],
      ["DELIFEQ lock bob", 0],
      ["SET lock ada IFEQ ada PXAT 4102444800000", "OK"],
      ["PEXPIRETIME lock", 4_102_444_800_000],
      ["DELIFEQ lock ada", 1],
      ["DELIFEQ lock ada", 0],
      ["SADD lock ada", 1],
      ["DELIFEQ lock ada", "WRONGTYPE"],
      ["DELEX lock IFNE ada", "UNSUPPORTED"],
      ["SET lock ada IFEQ ada NX", "ERR"],
    ] as const;
    for (const [line, expected] of replies) {
      const [name, ...args] = line.split(" ");
      const reply = await client.call(name!, args).catch((error: Error) => error.message.split(" ")[0]);
      expect(reply, line).to.equal(expected);
    }
  });

  it("see no key expire in the middle of a transaction", async () => {
    const client = connect(portOf(1));
    for (let round = 0; round < 20; round++) {
      const key = `limiter-${round}`;
      const replies = await client.multi().set(key, 0, "PX", 1, "NX").incr(key).pttl(key).exec();
      expect(replies!.map(([error, reply]) => error ?? reply)).to.deep.equal(["OK", 1, 1]);
      expect(await client.set(`lock-${round}`, "v", "PX", 1, "NX")).to.equal("OK");
    }
  });

  it("get exactly the deadline that they set, and keep it through other commands", async () => {
    const client = connect(portOf(1));
    const hourMs = Date.now() + 3_600_000;
    for (const [line, deadlineMs] of [
      [`SET exact 1 PXAT ${hourMs}`, hourMs],
      [`PEXPIREAT exact ${hourMs + 1}`, hourMs + 1],
      [`PEXPIREAT exact ${hourMs - 1}`, hourMs - 1],
      ["EXPIREAT exact 4102444800", 4_102_444_800_000],
      [`GETEX exact PXAT ${hourMs}`, hourMs],
      ["INCR exact", hourMs],
      ["SET exact 5 KEEPTTL", hourMs],
    ] as const) {
      const [command, ...args] = line.split(" ");
      await client.call(command!, ...args);
      expect(await connect(portOf(2)).pexpiretime("exact"), line).to.equal(deadlineMs);
    }
    await client.rename("exact", "renamed");
    expect(await client.pexpiretime("renamed")).to.equal(hourMs);
  });

  it("can use every expiry that fits in 64 bits of milliseconds", async () => {
    const client = connect(portOf(1));
    expect(await sendCommand(client, "SET", ["far", "v", "EX", "10000000000000000"])).to.match(
      /^ERR invalid expire/,
    );
    await client.set("far", "v");
    expect(await client.pexpireat("far", "9223372036854770000")).to.equal(1);
    const response = await fetch(`http://${harness.nodes(1)[0]!.client}/v1/kv/redis.0/far`);
    expect(response.headers.get("X-Dynamo-Expires")).to.equal("9999-01-01T00:00:00.000Z");
  });

  it("are reported by doctor if they send an unsupported command", async () => {
    await sendCommand(connect(portOf(2)), "LPUSH", ["jobs", "1"]);
    const { out } = await harness.cli(1, ["doctor"]);
    expect(out).to.include("- LPUSH from ioredis is not supported");
  });

  it("can store Express sessions, and a logout is not undone", async () => {
    const client = createClient({ url: `redis://127.0.0.1:${portOf(1)}` });
    client.on("error", () => undefined);
    await client.connect();
    const app = express();
    app.use(
      session({
        store: new RedisStore({ client, ttl: 1_800 }),
        secret: "a secret of the test",
        resave: false,
        saveUninitialized: false,
      }),
    );
    app.post("/login", (request, response) => {
      (request.session as unknown as { user: string }).user = "alice";
      response.end();
    });
    app.get("/", (request, response) => {
      response.end((request.session as unknown as { user?: string }).user ?? "nobody");
    });
    app.post("/logout", (request, response) => request.session.destroy(() => response.end()));
    const server: Server = app.listen(0);
    await once(server, "listening");
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const login = await fetch(`${url}/login`, { method: "POST" });
    const headers = { cookie: login.headers.get("set-cookie")!.split(";")[0]! };
    const fetchUser = async (): Promise<string> => (await fetch(url, { headers })).text();
    expect(await fetchUser()).to.equal("alice");
    const [touches] = await Promise.all([
      Promise.all(Array.from({ length: 10 }, fetchUser)),
      fetch(`${url}/logout`, { method: "POST", headers }),
    ]);
    for (const each of touches) expect(each).to.be.oneOf(["alice", "nobody"]);
    expect(await fetchUser()).to.equal("nobody");
    server.closeAllConnections();
    server.close();
    await client.close();
  });

  it("are limited to their user's permissions and are disconnected when the user is removed", async () => {
    const addRun = expectCode(await harness.cli(1, ["user", "add", "sessions", "--write", "redis.3"]), 0);
    const password = /PASSWORD=(\S{43})\n$/.exec(addRun.out)![1]!;
    const client = connect(portOf(1), { username: "sessions", password, db: 3 });
    expect(await client.set("a", "1")).to.equal("OK");
    const other = connect(portOf(1), { username: "sessions", password, db: 4 });
    for (const name of ["EVAL", "EVAL_RO"])
      expect(await sendCommand(other, name, ["return 1", "0"])).to.match(/^NOPERM /);
    expect(await sendCommand(other, "GET", ["a"])).to.match(/^NOPERM /);
    expect(await sendCommand(connect(portOf(1)), "AUTH", ["sessions", "wrong"])).to.match(/^WRONGPASS /);
    const disconnected = once(client, "close");
    expectCode(await harness.cli(1, ["user", "remove", "sessions"]), 0);
    await disconnected;
  });
});

/** Returns the reply or the error message. */
function sendCommand(client: Redis, command: string, args: readonly string[]): Promise<unknown> {
  return client.call(command, ...args).catch((error: Error) => error.message);
}
