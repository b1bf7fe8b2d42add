/**
 * Runs rate limiters and locks that send Lua scripts, on a real Redis server as the control and on three nodes.
 *
 * ./scripted has an HTTP server for each language, with one client for each of the URLs in REDIS_URLS. It
 * answers `GET /?library=NAME&client=INDEX&action=ACTION&key=KEY` with `true`, `false` or the library's error.
 * The action `try` counts a request against a limit of 20 a day, or acquires a lock for a day without
 * waiting. `extend` and `release` apply to the lock that this client acquired last.
 */
import { randomUUID } from "node:crypto";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { BalancedCluster, REAL_REDIS } from "./harness/balanced-cluster.ts";
import { INSTALLED, PYTHON } from "./harness/programs.ts";

const LIMIT = 20;

const LANGUAGES = [
  {
    argv: [process.execPath, `${INSTALLED}/scripted-node/server.js`],
    limiters: ["rate-limiter-flexible", "rate-limit-redis", "@fastify/rate-limit"],
    locks: ["redlock", "@sesamecare-oss/redlock", "redis-semaphore Mutex"],
    unsupported: ["ratelimiter", "async-ratelimiter", "redis-semaphore Semaphore"],
  },
  {
    argv: [PYTHON, "test/redis/scripted/server.py"],
    limiters: ["limits fixed window", "django-redis incr"],
    locks: ["redis-py", "django-redis lock", "redlock-py", "dogpile.cache"],
    unsupported: ["limits moving window", "limits sliding window", "python-redis-lock"],
  },
  {
    argv: [`${INSTALLED}/scripted-go`],
    limiters: ["redis_rate"],
    locks: ["redsync", "bsm/redislock"],
    unsupported: [],
  },
  {
    argv: ["java", "-cp", `${INSTALLED}/scripted-java/jars/*:${INSTALLED}/scripted-java/classes`, "Server"],
    limiters: ["Bucket4j"],
    locks: [],
    unsupported: [],
  },
];
const LIMITERS = LANGUAGES.flatMap(({ limiters }) => limiters);
const LOCKS = LANGUAGES.flatMap(({ locks }) => locks);
const LOCKS_WITHOUT_EXTEND = ["redlock-py", "dogpile.cache"];

for (const target of ["Redis", "DynamoKV"])
  describe(`redis: libraries that send scripts, on ${target}`, () => {
    const isControl = target === "Redis";
    const cluster = new BalancedCluster(3);
    const addresses = cluster.nodes.map(({ redis }) => (isControl ? REAL_REDIS : redis));
    const allClients = [...addresses.keys()];
    const servers = new Map<string, string>();
    let redis: Redis;

    before(async () => {
      await (isControl ? cluster.startRealRedis() : cluster.start());
      redis = await cluster.connect(addresses[0]);
      const env = { REDIS_URLS: addresses.map((address) => `redis://${address}`).join(" ") };
      for (const { argv, limiters, locks, unsupported } of LANGUAGES) {
        const url = await cluster.serve({ argv, env });
        for (const library of [...limiters, ...locks, ...unsupported]) servers.set(library, url);
      }
    });
    after(() => cluster.remove());

    /** Returns a new limiter or lock. */
    function create(library: string) {
      const key = randomUUID();
      const call = async (client: number, action: "try" | "extend" | "release"): Promise<string> => {
        const query = new URLSearchParams({ library, client: String(client), action, key });
        return (await fetch(`${servers.get(library)}/?${query.toString()}`)).text();
      };
      return {
        library,
        call,
        /** Sends `count` concurrent requests, spread over `clients`. Returns the client of each that succeeded. */
        async race(count: number, clients = allClients): Promise<number[]> {
          const senders = Array.from({ length: count }, (_, i) => clients[i % clients.length]!);
          const answers = await Promise.all(senders.map((client) => call(client, "try")));
          const error = answers.find((answer) => answer !== "true" && answer !== "false");
          if (error !== undefined) throw new Error(`${library}: ${error}`);
          return senders.filter((_, i) => answers[i] === "true");
        },
        /** Most libraries add a prefix or a suffix. */
        async storedKey(): Promise<string> {
          const keys = await redis.keys(`*${key}*`);
          expect(keys, library).to.have.length(1);
          return keys[0]!;
        },
      };
    }

    for (const library of LIMITERS)
      it(`${library} admits ${LIMIT} of 60 concurrent requests`, async () => {
        expect(await create(library).race(60)).to.have.length(LIMIT);
      });

    for (const library of LOCKS)
      it(`${library} has one holder at a time, who alone can release the lock`, async () => {
        const lock = create(library);
        for (let round = 0; round < 5; round++) {
          const holders = await lock.race(9);
          expect(holders).to.have.length(1);
          expect(await lock.call(holders[0]!, "release")).to.equal("true");
        }
        expect(await lock.call(0, "try")).to.equal("true");
        const key = await lock.storedKey();
        await redis.expire(key, 0);
        expect(await lock.call(1, "try"), "after the first lease has ended").to.equal("true");
        if (!LOCKS_WITHOUT_EXTEND.includes(library)) {
          await redis.expire(key, 600);
          expect(await lock.call(1, "extend")).to.equal("true");
          expect(await redis.ttl(key)).to.be.above(3_600);
        }
        await lock.call(0, "release");
        expect(await lock.race(3), "after a release by the former holder").to.deep.equal([]);
      });

    for (const library of LANGUAGES.flatMap(({ unsupported }) => unsupported))
      it(`${library} ${isControl ? "works" : "fails with an error"}`, async () => {
        expect(await create(library).call(0, "try")).to.match(isControl ? /^true$/ : /UNSUPPORTED|EXECABORT/);
      });

    if (isControl) return;

    for (const fault of ["paused", "killed"])
      it(`every limit and lock holds when its key's first owner is ${fault}`, async () => {
        const [victim, survivors] = [cluster.nodes[2]!, [0, 1]];
        const useOnceOnVictim = async (library: string): Promise<ReturnType<typeof create>> => {
          const each = create(library);
          expect(await each.call(0, "try"), library).to.equal("true");
          const [owner] = await cluster.faults.ownersOf("redis.0", await each.storedKey());
          return owner === victim ? each : useOnceOnVictim(library);
        };
        const subjects = [];
        for (const library of [...LIMITERS, ...LOCKS]) subjects.push(await useOnceOnVictim(library));

        if (fault === "paused") victim.signal("SIGSTOP");
        else await victim.terminate("SIGKILL");
        const results = await Promise.allSettled(
          subjects.map(async (each) => {
            const isLock = LOCKS.includes(each.library);
            if (isLock) {
              expect(await each.race(2, survivors), each.library).to.deep.equal([]);
              expect(await each.call(0, "release"), each.library).to.equal("true");
            }
            const admitted = await each.race(isLock ? 4 : 30, survivors);
            expect(admitted, each.library).to.have.length(isLock ? 1 : LIMIT - 1);
          }),
        );
        if (fault === "paused") victim.signal("SIGCONT");
        else await victim.start();
        expect(
          results.flatMap((each) => (each.status === "rejected" ? [String(each.reason)] : [])),
        ).to.deep.equal([]);
        for (const each of subjects) expect(await each.race(3), each.library).to.deep.equal([]);
      });
  });
