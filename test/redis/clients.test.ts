import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { createClient } from "redis";
import { REDIS_CASES } from "../support/api/redis-cases.ts";
import { slowDown } from "../support/real/node-disks.ts";
import { BalancedCluster, REAL_REDIS, REDIS_URL } from "./harness/balanced-cluster.ts";
import { CACHE_MANAGER, CACHES, MANY_CACHED_KEYS, SPRING_SHOP } from "./harness/frameworks.ts";
import { type Command, INSTALLED, PYTHON } from "./harness/programs.ts";
import { report, sized } from "./harness/run-size.ts";
import { eventually } from "../support/until.ts";

const CACHED_KEYS = sized(1_000, 100_000);

const LIBRARIES = {
  ioredis: [process.execPath, "test/redis/libraries/node-cases.ts", "ioredis"],
  "node-redis": [process.execPath, "test/redis/libraries/node-cases.ts", "node-redis"],
  "redis-py": [PYTHON, "test/redis/libraries/redis_py_cases.py"],
  "go-redis": [`${INSTALLED}/go-redis`],
  Jedis: ["java", "-cp", `${INSTALLED}/jedis/jars/*:${INSTALLED}/jedis/classes`, "JedisCases"],
};

describe("redis: libraries and frameworks", () => {
  const cluster = new BalancedCluster(3);
  const slowDisks = (syncMs: number): void => cluster.nodes.forEach((node) => slowDown(node, syncMs));

  before(async () => {
    await cluster.start();
    await cluster.startRealRedis();
  });
  afterEach(() => slowDisks(0));
  after(() => cluster.remove());

  const steps = REDIS_CASES.flatMap(({ commands, differences = {} }) => [
    { argv: ["FLUSHDB"], isSame: true },
    ...commands.map((words, number) => ({ argv: words, isSame: !(number in differences) })),
  ]);

  for (const [library, words] of Object.entries(LIBRARIES))
    it(`${library} gets the same replies as from a real Redis server`, async () => {
      const input = steps.map((step) => `${step.argv.join("\t")}\n`).join("");
      const collectReplies = async (url: string): Promise<string[]> => {
        const lines = (await cluster.run({ argv: words }, { REDIS_URL: url }).output(input)).split("\n");
        // Error messages quote the command in different ways.
        return lines.map((line) => (line.startsWith("error ") ? line.split("'")[0]! : line));
      };
      const startMs = performance.now();
      const [real, ours] = [await collectReplies(`redis://${REAL_REDIS}`), await collectReplies(REDIS_URL)];
      const elapsedSeconds = Math.ceil((performance.now() - startMs) / 1_000);
      expect(ours).to.have.length(steps.length);
      const mismatches = steps.flatMap(({ argv: command, isSame }, i) => {
        // Each server paginates differently. test/integration/redis.test.ts follows a SCAN to its end.
        const isPage =
          command[0] === "SCAN" && ![real[i]!, ours[i]!].some((line) => line.startsWith("error "));
        // A TTL counts down from the command that set it, which takes longer on one server than on the other.
        const ttls = command[0] === "TTL" ? [Number(real[i]), Number(ours[i])] : [];
        const isSameTtl = ttls.every((ttl) => ttl > 0) && Math.abs(ttls[0]! - ttls[1]!) <= elapsedSeconds;
        return isPage || (isSameTtl || real[i] === ours[i]) === isSame
          ? []
          : [`${command.join(" ")}: ${ours[i]}, Redis: ${real[i]}`];
      });
      expect(mismatches).to.deep.equal([]);
    });

  function run(command: Command, argument: string, database: number): Promise<string> {
    const words = [...command.argv, argument];
    return cluster.run({ ...command, argv: words }, { REDIS_URL: `${REDIS_URL}/${database}` }).output();
  }

  for (const [database, framework, command, expectedOutput] of [
    [1, "cache-manager", CACHE_MANAGER, "green gone"],
    [2, "Django", CACHES.Django, "green gone 2"],
    [3, "Rails", CACHES.Rails, "green gone 2 ada nobody"],
    [4, "Laravel", CACHES.Laravel, "green gone 2 ada nobody [true,false] [true,false,true,true]"],
  ] as const)
    it(`the example for ${framework} works`, async () => {
      expect(await run(command, "use", database)).to.equal(expectedOutput);
      expect(await (await cluster.connect(undefined, database)).keys("*tea")).to.have.length(1);
    });

  for (const [title, name, expectedOutput] of [
    ["pybreaker opens after two failures", "circuit_breaker", "2 open open open"],
    ["redis-py's transactions with WATCH lose no update", "optimistic_counter", "60"],
    ["LiteLLM's commands keep one total", "shared_spend", "15 True"],
  ] as const)
    it(`${title}, with a client of each node`, async () => {
      const addresses = cluster.nodes.map(({ redis }) => redis);
      const argv = [PYTHON, "test/redis/libraries/redis_py_shared_state.py", name, ...addresses];
      expect(await cluster.run({ argv }).output()).to.equal(expectedOutput);
    });

  it("Keyv clears a cache that has had more keys than a set can hold", async () => {
    expect(await run(MANY_CACHED_KEYS, "use", 9)).to.equal("green gone");
  });

  it("the example for Spring Session works", async () => {
    const shop = await cluster.serve(SPRING_SHOP);
    const client = await cluster.connect();
    const load = async (path: string, cookie = ""): Promise<{ body: string; cookie: string }> => {
      const response = await fetch(shop + path, { headers: { cookie } });
      const body = await response.text();
      expect(response.status, `${path}: ${body}`).to.equal(200);
      return { body, cookie: response.headers.getSetCookie()[0]?.split(";")[0] ?? "" };
    };
    const anonymous = (await load("/visit")).cookie;
    const { cookie } = await load("/login/ada", anonymous);
    expect((await load("/visit", cookie)).body).to.equal("ada 2");
    expect((await load("/name", anonymous)).body, "the ID before the login").to.equal("nobody");
    const keys = await client.keys("spring:session:*");
    expect(keys).to.have.length(1);
    expect(await client.type(keys[0]!)).to.equal("hash");
    expect(await client.ttl(keys[0]!)).to.be.within(1, 1_801);
    await load("/logout", cookie);
    expect((await load("/name", cookie)).body).to.equal("nobody");
    expect(await client.exists(keys)).to.equal(0);
  });

  it("no ioredis, node-redis or redis-py call fails during a rolling restart", async () => {
    // Slow disks keep calls in flight at all times, even under a light load.
    slowDisks(50);
    const ioredis = new Redis(REDIS_URL, { maxRetriesPerRequest: 0 }).on("error", () => undefined);
    const nodeRedis = await createClient({ url: REDIS_URL })
      .on("error", () => undefined)
      .connect();
    const python = cluster.run({ argv: [PYTHON, "test/redis/libraries/redis_py_load.py"] });
    const restart = { isOver: false };
    const load = async (library: string, call: (...words: [string, ...string[]]) => Promise<unknown>) => {
      const stats = { calls: 0, failures: [] as string[] };
      const work = async (key: string): Promise<void> => {
        while (!restart.isOver) {
          const value = String((stats.calls += 2));
          await Promise.all([call("SET", key, value, "EX", "60"), call("GET", key)])
            .then((replies) => expect(replies).to.deep.equal(["OK", value]))
            .catch((error: unknown) => stats.failures.push(String(error)));
          await pause(Math.random() * 20);
        }
      };
      await Promise.all(Array.from({ length: 10 }, (_, i) => work(`${library}-${i}`)));
      return stats;
    };
    const loads = Promise.all([
      load("ioredis", (command, ...args) => ioredis.call(command, ...args)),
      load("node-redis", (...words) => nodeRedis.sendCommand(words)),
    ]);
    try {
      for (const node of cluster.nodes) await pause(3_000).then(() => cluster.restart(node, "SIGTERM"));
    } finally {
      restart.isOver = true;
      await loads;
      ioredis.disconnect();
      nodeRedis.destroy();
    }
    const all = [...(await loads), JSON.parse(await python.output()) as Awaited<ReturnType<typeof load>>];
    report(
      "calls",
      all.map(({ calls }) => calls),
    );
    expect(all.map(({ failures }) => failures)).to.deep.equal([[], [], []]);
    for (const { calls } of all) expect(calls).to.be.above(0);
  });

  async function fill(client: Redis, count: number): Promise<void> {
    for (let first = 0; first < count; first += 1_000)
      await eventually(() =>
        Promise.all(Array.from({ length: 1_000 }, (_, i) => client.set(`k${first + i}`, "v", "EX", 3_600))),
      );
  }

  for (const [number, [framework, command]] of Object.entries(CACHES).entries())
    it(`${framework} clears a cache of ${CACHED_KEYS} keys without affecting other buckets`, async () => {
      const cart = `http://${cluster.nodes[0]!.client}/v1/kv/carts/${framework}`;
      await fetch(cart, { method: "PUT", body: "tea" });
      const client = await cluster.connect(undefined, 5 + number);
      await fill(client, CACHED_KEYS);
      expect(await client.dbsize()).to.equal(CACHED_KEYS);
      const startMs = performance.now();
      await run(command, "clear", 5 + number);
      report("seconds", Math.round((performance.now() - startMs) / 1_000));
      expect(await client.dbsize()).to.equal(0);
      expect(await (await fetch(cart)).text()).to.equal("tea");
    });
});
