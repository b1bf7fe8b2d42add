/** Redis clients against real nodes. To the clients, the cluster looks like a single standalone server. */
import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as pause } from "node:timers/promises";

import { expect } from "chai";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import { Redis } from "ioredis";
import { createClient } from "redis";

import { eventually } from "../unit/until.ts";
import { expectCode } from "./local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

interface ClientOptions {
  readonly db?: number;
  readonly username?: string;
  readonly password?: string;
}

describe("Redis clients", () => {
  const harness = useSharedCluster();
  const open: Redis[] = [];

  afterEach(() => {
    for (const client of open.splice(0)) client.disconnect();
  });

  function portOf(node: number): number {
    return Number(harness.nodes(node).at(-1)!.redis.split(":")[1]);
  }

  function connect(port: number, options: ClientOptions = {}): Redis {
    const client = new Redis(port, { maxRetriesPerRequest: 0, ...options });
    client.on("error", () => undefined);
    open.push(client);
    return client;
  }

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

  it("get the database's default TTL for a new hash or set, and keep a TTL through later writes", async () => {
    expectCode(await harness.cli(1, ["bucket", "set", "redis.8", "--ttl", "1d"]), 0);
    const client = connect(portOf(1), { db: 8 });
    await client.sadd("tags", "a");
    await client.hset("cart", "tea", "1");
    await client.eval("redis.call('SET', KEYS[1], 1)", 1, "scripted");
    for (const key of ["tags", "cart", "scripted"])
      expect(await client.ttl(key)).to.be.within(80_000, 86_400);
    await client.persist("cart");
    await client.hset("cart", "jam", "1");
    expect(await client.ttl("cart")).to.equal(-1);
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
    expect(await client.scanStream({ type: "string" }).toArray()).to.deep.equal([["a"]]);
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

  it("can count and flush a database that spans several scan pages", async () => {
    const client = connect(portOf(1), { db: 6 });
    await eventually(() => client.mset(Array.from({ length: 1_100 }, (_, i) => [`k${i}`, "v"]).flat()));
    expect(await client.dbsize()).to.equal(1_100);
    await client.flushdb();
    expect(await client.dbsize()).to.equal(0);
  });

  it("have queued INCRs coalesced into few writes, each with its own result", async () => {
    const client = connect(portOf(1));
    const writes = async (): Promise<number> => {
      const counts = await Promise.all(
        harness.nodes(4).map(async ({ admin }) => {
          const metrics = await (await fetch(`http://${admin}/metrics`)).text();
          return Number(/^dynamokv_storage_commit_duration_seconds_count (\d+)/m.exec(metrics)![1]);
        }),
      );
      return Math.max(...counts);
    };
    const numbers = Array.from({ length: 500 }, (_, i) => i + 1);
    const writesBefore = await writes();
    expect(await Promise.all(numbers.map(() => client.incr("many")))).to.deep.equal(numbers);
    // Scrapes within the same second return cached values.
    await eventually(async () => expect(await writes()).to.be.above(writesBefore));
    expect((await writes()) - writesBefore).to.be.at.most(100);
  });

  it("can increment one counter on 200 connections at once", async () => {
    const clients = Array.from({ length: 200 }, (_, i) => connect(portOf(1 + (i % 3))));
    await Promise.all(clients.map((client) => client.ping()));
    const counts: number[] = [];
    await Promise.all(
      clients.map(async (client) => {
        for (let i = 0; i < 5; i++) counts.push(await client.incr("hot"));
      }),
    );
    expect(counts.sort((a, b) => a - b)).to.deep.equal(Array.from({ length: 1_000 }, (_, i) => i + 1));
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

  describe("sending commands for one key to different nodes at once", () => {
    /** Runs 20 rounds on new keys, each with `setUp` first. Returns the sorted replies and the TTL of each. */
    async function race(setUp: string, ...lines: string[]): Promise<{ replies: unknown[]; ttl: number }[]> {
      const clients = lines.map((_, i) => connect(portOf(1 + i)));
      const rounds = [];
      for (let round = 0; round < 20; round++) {
        const key = `${lines.join()} ${round}`;
        const send = (line: string, i: number): Promise<unknown> => {
          const [command, ...args] = line.split(" ");
          return clients[i]!.call(command!, key, ...args);
        };
        await send(setUp, 0);
        const replies = (await Promise.all(lines.map(send))).sort((a, b) => Number(a) - Number(b));
        rounds.push({ replies, ttl: await clients[0]!.ttl(key) });
      }
      return rounds;
    }

    it("exactly one DEL or UNLINK finds the key", async () => {
      for (const { replies } of await race("SET v", "DEL", "DEL", "UNLINK"))
        expect(replies).to.deep.equal([0, 0, 1]);
    });

    it("exactly one SET IFEQ, DELEX or DELIFEQ finds the value", async () => {
      for (const { replies } of await race("SET v", "SET w IFEQ v", "DELEX IFEQ v", "DELIFEQ v"))
        expect(replies.filter(Boolean)).to.have.length(1);
    });

    it("exactly one EXPIRE NX succeeds, and the largest EXPIRE GT wins", async () => {
      for (const { replies } of await race("SET v", "EXPIRE 100 NX", "EXPIRE 200 NX"))
        expect(replies).to.deep.equal([0, 1]);
      for (const { ttl } of await race("SET v EX 50", "EXPIRE 100 GT", "EXPIRE 1000 GT"))
        expect(ttl).to.be.within(900, 1_000);
    });

    it("an EXPIRE never undoes a SET", async () => {
      for (const { ttl } of await race("SET old EX 1000", "EXPIRE 2000 GT", "SET new"))
        expect(ttl).to.equal(-1);
    });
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

  it("lose no write to a key that is being renamed", async () => {
    const [renamer, writer] = [connect(portOf(1)), connect(portOf(2))];
    for (let round = 0; round < 10; round++) {
      const [from, to] = [`from-${round}`, `to-${round}`];
      await writer.set(from, 100);
      await Promise.all([renamer.rename(from, to), writer.incr(from).then(() => writer.incr(from))]);
      const values = await writer.mget(from, to);
      expect(Number(values[0]) + Number(values[1]), String(values)).to.equal(102);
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

  describe("changing a counter while another client increments it", () => {
    const keysOf = (name: string): string[] => Array.from({ length: 10 }, (_, i) => `${name}-${i}`);

    before(async () => {
      const client = connect(portOf(1));
      const keys = ["SET", "EXPIRE", "PEXPIRE", "PERSIST"].flatMap(keysOf);
      for (const key of keys) await client.set(key, 1_000_000, "EX", 1_000);
      // Wait, because the nodes' clocks would decide the order of nearly simultaneous writes.
      await eventually(async () => expect(await client.pttl("SET-9")).to.be.below(999_500));
    });

    /**
     * Applies `change` to each of ten counters while it is being incremented from a million. Returns their
     * keys.
     */
    async function whileCounting(name: string, change: (key: string) => Promise<unknown>): Promise<string[]> {
      const counter = connect(portOf(2));
      const keys = keysOf(name);
      for (const [i, key] of keys.entries()) {
        const run = { isOver: false };
        const count = async (): Promise<void> => {
          while (!run.isOver) await counter.incr(key);
        };
        const changed = pause(2 * i).then(() => change(key));
        await Promise.all([count(), changed.finally(() => (run.isOver = true))]);
      }
      return keys;
    }

    it("a SET is not lost", async () => {
      const client = connect(portOf(1));
      const keys = await whileCounting("SET", (key) => client.set(key, 0));
      for (const number of await client.mget(keys)) expect(Number(number)).to.be.below(1_000_000);
    });

    for (const [command, args, minTtl, maxTtl] of [
      ["EXPIRE", [400], 1, 400],
      ["PEXPIRE", [1_500_000], 1_200, 1_500],
      ["PERSIST", [], -1, -1],
    ] as const)
      it(`the TTL set by ${command} is not lost`, async () => {
        const client = connect(portOf(1));
        const keys = await whileCounting(command, (key) => client.call(command, key, ...args));
        for (const key of keys) expect(await client.ttl(key), key).to.be.within(minTtl, maxTtl);
      });
  });

  it("are reported by doctor if they send an unsupported command", async () => {
    await sendCommand(connect(portOf(2)), "LPUSH", ["jobs", "1"]);
    const { out } = await harness.cli(1, ["doctor"]);
    expect(out).to.include("- a client (ioredis) sent the unsupported command LPUSH");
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

  it("lose no value that is set concurrently with a GETDEL", async () => {
    const [taker, setter] = [connect(portOf(1)), connect(portOf(2))];
    for (let round = 0; round < 30; round++) {
      const key = `taken-${round}`;
      await setter.set(key, "old");
      const [taken] = await Promise.all([taker.getdel(key), setter.set(key, "new")]);
      expect(await taker.get(key), `GETDEL returned ${taken}`).to.equal(taken === "new" ? null : "new");
    }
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
