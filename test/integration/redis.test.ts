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

import { untilAnswered } from "../../bench/servers.ts";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";

interface ClientOptions {
  readonly db?: number;
  readonly username?: string;
  readonly password?: string;
}

describe("Redis clients", () => {
  const harness = new LocalClusterHarness();
  const open: Redis[] = [];

  before(async () => {
    expectCode(await harness.up(), 0);
  });

  afterEach(() => {
    for (const client of open.splice(0)) client.disconnect();
  });

  after(() => harness.remove());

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
    it(`speak version ${RESP} with node-redis, and share one store`, async () => {
      const client = createClient({ url: `redis://127.0.0.1:${portOf(2)}/5`, RESP });
      client.on("error", () => undefined);
      await client.connect();
      await client.set("greeting", `from version ${RESP}`, { EX: 60 });
      expect(await connect(portOf(3), { db: 5 }).get("greeting")).to.equal(`from version ${RESP}`);
      const overHttp = await harness.command(1, ["get", "redis.5", "greeting"]);
      expect(overHttp.out).to.equal(`from version ${RESP}`);
      await client.close();
    });

  it("empty the databases with FLUSHALL, and no other bucket", async () => {
    const clients = [0, 15].map((db) => connect(portOf(1), { db }));
    const others = ["carts", "redis.16"].map(
      (bucket) => `http://${harness.nodes(1)[0]!.client}/v1/kv/${bucket}/a`,
    );
    for (const client of clients) await client.set("a", "tea");
    for (const url of others) await fetch(url, { method: "PUT", body: "tea" });
    await clients[0]!.flushall();
    for (const client of clients) expect(await client.dbsize()).to.equal(0);
    for (const url of others) expect(await (await fetch(url)).text()).to.equal("tea");
  });

  it("count and empty a database of several pages", async () => {
    const client = connect(portOf(1), { db: 6 });
    await untilAnswered(() => client.mset(Array.from({ length: 1_100 }, (_, i) => [`k${i}`, "v"]).flat()));
    expect(await client.dbsize()).to.equal(1_100);
    await client.flushdb();
    expect(await client.dbsize()).to.equal(0);
  });

  it("count in few writes where INCRs wait, and each gets its own number", async () => {
    const client = connect(portOf(1));
    const writes = async (): Promise<number> => {
      const counts = await Promise.all(
        harness.nodes(3).map(async ({ admin }) => {
          const metrics = await (await fetch(`http://${admin}/metrics`)).text();
          return Number(/^dynamokv_storage_commit_duration_seconds_count (\d+)/m.exec(metrics)![1]);
        }),
      );
      return Math.max(...counts);
    };
    const numbers = Array.from({ length: 500 }, (_, i) => i + 1);
    const earlier = await writes();
    expect(await Promise.all(numbers.map(() => client.incr("many")))).to.deep.equal(numbers);
    // Scrapes within the same second return cached values.
    await untilAnswered(async () => expect(await writes()).to.be.above(earlier));
    expect((await writes()) - earlier).to.be.at.most(100);
  });

  it("get the same answers from counts that travel together", async () => {
    const client = connect(portOf(1));
    const together = async (...lines: string[]): Promise<unknown[]> => {
      const answers = await client.pipeline(lines.map((line) => line.split(" "))).exec();
      return answers!.map(([error, answer]) => error?.message.split(" ")[0] ?? answer);
    };
    const limited = ["incrby limit 2", "incr limit", "expire limit 10000 NX"];
    expect(await together(...limited, ...limited, "decr limit")).to.deep.equal([2, 3, 1, 5, 6, 0, 5]);
    expect(await client.ttl("limit")).to.be.within(9_000, 10_000);
    const full = await together("set n 9223372036854775806", "incr n", "incr n", "get n");
    expect(full.slice(2)).to.deep.equal(["ERR", "9223372036854775807"]);
    expect(await together("set n 1", "ttl n", "expire n 100")).to.deep.equal(["OK", -1, 1]);
  });

  describe("change a counter while another client counts", () => {
    const keysOf = (name: string): string[] => Array.from({ length: 10 }, (_, i) => `${name}-${i}`);

    before(async () => {
      const client = connect(portOf(1));
      const keys = ["SET", "EXPIRE", "PEXPIRE", "PERSIST"].flatMap(keysOf);
      for (const key of keys) await client.set(key, 1_000_000, "EX", 1_000);
      // Wait, because the nodes' clocks would decide the order of nearly simultaneous writes.
      await untilAnswered(async () => expect(await client.pttl("SET-9")).to.be.below(999_500));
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

    it("a SET holds", async () => {
      const client = connect(portOf(1));
      const keys = await whileCounting("SET", (key) => client.set(key, 0));
      for (const number of await client.mget(keys)) expect(Number(number)).to.be.below(1_000_000);
    });

    for (const [command, args, least, most] of [
      ["EXPIRE", [400], 1, 430],
      ["PEXPIRE", [1_500_000], 1_200, 1_600],
      ["PERSIST", [], -1, -1],
    ] as const)
      it(`the life from ${command} holds`, async () => {
        const client = connect(portOf(1));
        const keys = await whileCounting(command, (key) => client.call(command, key, ...args));
        for (const key of keys) expect(await client.ttl(key), key).to.be.within(least, most);
      });
  });

  it("are named by doctor if they ask for what is not served", async () => {
    await said(connect(portOf(2)), "LPUSH", ["jobs", "1"]);
    const { out } = await harness.command(1, ["doctor"]);
    expect(out).to.include("- a client without a user (ioredis) asks for LPUSH, which is not served");
  });

  it("are told of trouble, and never that a key is not there", async () => {
    const client = connect(portOf(1));
    await client.set("session", "user");
    await harness.local("stop", "node-2");
    expect(await client.get("session")).to.equal("user");
    await harness.local("stop", "node-3");
    for (const key of ["session", "none"])
      expect(await said(client, "GET", [key]), key).to.match(/^LOADING /);
    for (const node of ["node-2", "node-3"]) await harness.local("start", node);
    while ((await said(client, "GET", ["session"])) !== "user") await pause(100);
    expect(await client.get("session")).to.equal("user");
  });

  it("keep the sessions of an Express application, and a logout stays", async () => {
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
    const shown = async (): Promise<string> => (await fetch(url, { headers })).text();
    expect(await shown()).to.equal("alice");
    const [touches] = await Promise.all([
      Promise.all(Array.from({ length: 10 }, shown)),
      fetch(`${url}/logout`, { method: "POST", headers }),
    ]);
    for (const each of touches) expect(each).to.be.oneOf(["alice", "nobody"]);
    expect(await shown()).to.equal("nobody");
    server.closeAllConnections();
    server.close();
    await client.close();
  });

  it("lose no value that is set while another client takes the one before", async () => {
    const [taker, setter] = [connect(portOf(1)), connect(portOf(2))];
    for (let round = 0; round < 30; round++) {
      const key = `taken-${round}`;
      await setter.set(key, "old");
      const [taken] = await Promise.all([taker.getdel(key), setter.set(key, "new")]);
      expect(await taker.get(key), `${taken} was taken`).to.equal(taken === "new" ? null : "new");
    }
  });

  it("may do what their user may, and leave when the user has gone", async () => {
    const made = expectCode(await harness.command(1, ["user", "add", "sessions", "--write", "redis.3"]), 0);
    const password = /PASSWORD=(\S{43})\n$/.exec(made.out)![1]!;
    const client = connect(portOf(1), { username: "sessions", password, db: 3 });
    expect(await client.set("a", "1")).to.equal("OK");
    const other = connect(portOf(1), { username: "sessions", password, db: 4 });
    expect(await said(other, "GET", ["a"])).to.match(/^NOPERM /);
    expect(await said(connect(portOf(1)), "AUTH", ["sessions", "wrong"])).to.match(/^WRONGPASS /);
    const gone = once(client, "close");
    expectCode(await harness.command(1, ["user", "remove", "sessions"]), 0);
    await gone;
  });
});

/** Returns the reply or the error message. */
function said(client: Redis, command: string, args: readonly string[]): Promise<unknown> {
  return client.call(command, ...args).catch((error: Error) => error.message);
}
