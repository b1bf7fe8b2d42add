import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { mapConcurrently } from "../../node/redis/commands/command.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { slowDown } from "../support/real/node-disks.ts";
import { between } from "../support/real/packet-filter.ts";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import type { Mutant } from "./harness/mutants.ts";
import { report, sized } from "./harness/run-size.ts";
import { eventually } from "../support/until.ts";

const LOGOUTS = sized(200, 10_000);

/** Each type can hold a sum of distinct amounts. */
const TYPES: readonly {
  readonly name: string;
  readonly add: (client: Redis, key: string, amount: number) => Promise<number>;
  readonly total: (client: Redis, key: string) => Promise<number>;
}[] = [
  {
    name: "counter",
    add: (client, key, amount) => client.incrby(key, amount),
    total: async (client, key) => Number(await client.get(key)),
  },
  {
    name: "hash",
    add: (client, key, amount) => client.hincrby(key, "sum", amount),
    total: async (client, key) => Number(await client.hget(key, "sum")),
  },
  {
    name: "set",
    add: (client, key, amount) => client.sadd(key, amount),
    total: async (client, key) => (await client.smembers(key)).reduce((sum, each) => sum + Number(each), 0),
  },
];

describe("redis: guarantees on five nodes, and mutants that violate them", () => {
  const cluster = new BalancedCluster(5);
  const mutantFile = `${cluster.faults.directory}/mutant`;
  const activate = (mutant: Mutant | ""): void => writeFileSync(mutantFile, mutant);
  let clients: Redis[];
  const at = (node: FaultNode): Redis => clients[node.index - 1]!;
  const replyOrErrorCode = (reply: Promise<unknown>): Promise<unknown> =>
    reply.catch((error: Error) => error.message.split(" ")[0]);

  before(async () => {
    activate("");
    const preload = new URL("harness/mutants.ts", import.meta.url).href;
    await cluster.start({ NODE_OPTIONS: `--import ${preload}`, MUTANT_FILE: mutantFile });
    clients = await cluster.connectToEach();
  });
  afterEach(() => activate(""));
  after(() => cluster.remove());

  /** Returns how many sessions still exist afterward. */
  async function logOutDuringTouches(count: number): Promise<number> {
    const keys = Array.from({ length: count }, () => randomUUID());
    const logOut = async (key: string): Promise<void> => {
      await eventually(() => clients[0]!.set(key, "ada", "EX", 1_800));
      const touch = (i: number): Promise<unknown> =>
        replyOrErrorCode(clients[i % 5]!.expire(key, i === 3 ? 7_200 : 1_800));
      const touches = Array.from({ length: 10 }, (_, i) => pause(Math.random() * 40).then(() => touch(i)));
      await Promise.all([...touches, eventually(() => clients[1]!.del(key))]);
    };
    await mapConcurrently(keys, logOut);
    await waitForConvergence(cluster.faults, 120_000);
    let found = 0;
    // Check in batches, because a timeout on one key fails the entire command.
    for (let first = 0; first < count; first += 100)
      await eventually(() =>
        clients[2]!.exists(keys.slice(first, first + 100)).then((some) => (found += some)),
      );
    return found;
  }

  it(`${LOGOUTS} logouts are not undone by ten concurrent touches of each session`, async () => {
    expect(await logOutDuringTouches(LOGOUTS)).to.equal(0);
    activate("EXPIRE is a plain put");
    const undone = await logOutDuringTouches(100);
    report("logouts undone by the mutant, out of 100", undone);
    expect(undone).to.be.above(0);
  });

  it("INCR continues from the latest value after the first owner restarts", async () => {
    const [first, second] = await cluster.faults.ownersOf("redis.0", "views");
    await at(first!).incr("views");
    await first!.terminate("SIGKILL");
    await eventually(() => at(second!).incrby("views", 0));
    for (let i = 0; i < 20; i++) await at(second!).incr("views");
    // The first owner cannot catch up, because it reaches no peer before the INCR is sent.
    await cluster.partition([first!], "reject");
    await first!.start();
    await eventually(() => at(first!).ping());
    expect(await replyOrErrorCode(at(first!).incr("views"))).to.equal("LOADING");
    await cluster.faults.network.heal();
    let counted = 0;
    await eventually(async () => (counted = await at(first!).incr("views")));
    expect(counted).to.equal(22);
  });

  describe("while two owners both act as the first owner of a key", () => {
    const KEYS = 12;
    const BURSTS = 12;
    let owners: FaultNode[];
    let nextKey = 0;

    before(async () => {
      await waitForConvergence(cluster.faults, 120_000);
      owners = await cluster.faults.ownersOf("redis.0", "contested");
    });

    after(() => owners.forEach((node) => slowDown(node, 0)));

    async function findKeys(): Promise<string[]> {
      const keys: string[] = [];
      while (keys.length < KEYS) {
        const key = `contested-${nextKey++}`;
        const [first, second] = await cluster.faults.ownersOf("redis.0", key);
        if (first === owners[0] && second === owners[1]) keys.push(key);
      }
      return keys;
    }

    /**
     * Sends bursts of writes through the first two owners, and calls `onBurst` after each. Returns the replies
     * for each key, with undefined for a failure. Write `i` adds 4^i, so a total shows how often each counted.
     */
    async function write(
      keys: readonly string[],
      onBurst: (burst: number) => unknown,
    ): Promise<(number | undefined)[][]> {
      const replies = keys.map((): Promise<number | undefined>[] => []);
      for (let burst = 0; burst < BURSTS; burst++) {
        for (const [k, key] of keys.entries())
          for (const client of owners.slice(0, 2).map(at)) {
            const amount = 4 ** replies[k]!.length;
            const reply = TYPES[k % TYPES.length]!.add(client, key, amount);
            replies[k]!.push(reply.catch(() => undefined));
          }
        await onBurst(burst);
        await pause(400);
      }
      return Promise.all(replies.map((each) => Promise.all(each)));
    }

    /** Also checks that no two increments started from the same value. */
    async function expectEachCountedOnce(
      keys: readonly string[],
      replies: readonly (number | undefined)[][],
    ): Promise<void> {
      await waitForConvergence(cluster.faults, 120_000);
      const counts = { acknowledged: 0, failed: 0 };
      for (const [k, key] of keys.entries()) {
        const type = TYPES[k % TYPES.length]!;
        const total = await type.total(clients[0]!, key);
        const previousValues = new Set<number>();
        for (const [i, reply] of replies[k]!.entries()) {
          const count = Math.floor(total / 4 ** i) % 4;
          expect(count, `write ${i} to the ${type.name} ${key}`).to.be.within(reply === undefined ? 0 : 1, 1);
          counts[reply === undefined ? "failed" : "acknowledged"] += 1;
          if (reply === undefined || type.name === "set") continue;
          expect(previousValues, `write ${i} to ${key}`).not.to.include(reply - 4 ** i);
          previousValues.add(reply - 4 ** i);
        }
      }
      report("writes", counts);
      expect(counts.acknowledged).to.be.above(0);
    }

    it("no INCRBY, HINCRBY or SADD is lost or repeated in a network partition", async () => {
      const keys = await findKeys();
      // Both still reach a majority, through the third owner.
      await cluster.faults.network.cut(between([owners[0]!.host], [owners[1]!.host]), "reject");
      const replies = await write(keys, () => undefined);
      await cluster.faults.network.heal();
      await expectEachCountedOnce(keys, replies);
    });

    it("no INCRBY, HINCRBY or SADD is lost or repeated when a frozen first owner resumes", async () => {
      // The second owner yields as soon as it hears from the first. Slow disks keep its last writes in flight.
      for (const node of owners) slowDown(node, 100);
      for (let round = 0; round < sized(1, 30); round++) {
        const keys = await findKeys();
        const replies = await write(keys, async (burst) => {
          // The owner freezes while it is executing the writes of this burst, and resumes during a later one.
          if (burst === 1) await pause(Math.random() * 10).then(() => owners[0]!.signal("SIGSTOP"));
          if (burst === BURSTS - 3) owners[0]!.signal("SIGCONT");
        });
        await expectEachCountedOnce(keys, replies);
      }
    });
  });

  describe("on the minority side of a network partition", () => {
    let minorityClient: Redis;
    /** The two minority nodes own no replica of `unownedKey` and one replica of `sharedKey`. */
    const unownedKey = "session";
    let sharedKey = "";

    before(async () => {
      await waitForConvergence(cluster.faults, 120_000);
      const owners = await cluster.faults.ownersOf("redis.0", unownedKey);
      const minority = cluster.nodes.filter((node) => !owners.includes(node));
      for (let i = 0; sharedKey === ""; i++) {
        const minorityOwners = (await cluster.faults.ownersOf("redis.0", `s${i}`)).filter((node) =>
          minority.includes(node),
        );
        if (minorityOwners.length === 1) sharedKey = `s${i}`;
      }
      minorityClient = at(minority[0]!);
      await eventually(() => minorityClient.mset(unownedKey, "ada", sharedKey, "bob"));
      await waitForConvergence(cluster.faults, 120_000);
      await cluster.partition(minority);
      await eventually(() => at(owners[0]!).del(sharedKey));
    });

    async function expectErrorUnless(
      mutant: Mutant,
      mutantReply: unknown,
      send: () => Promise<unknown>,
    ): Promise<void> {
      activate(mutant);
      await eventually(async () => expect(await replyOrErrorCode(send())).to.equal(mutantReply));
      activate("");
      for (let i = 0; i < 3; i++) expect(await replyOrErrorCode(send())).to.equal("LOADING");
    }

    it("an existing session is never reported as nil", () =>
      expectErrorUnless("fallbacks count for quorum", null, () => minorityClient.get(unownedKey)));
    it("unavailability is never reported as ERR", () =>
      expectErrorUnless("ERR instead of LOADING", "ERR", () => minorityClient.get(unownedKey)));
    it("a session that was logged out on the majority side is not returned", () =>
      expectErrorUnless("fallbacks count for quorum", "bob", () => minorityClient.get(sharedKey)));
    it("a login that would not reach the owners is rejected", () =>
      expectErrorUnless("fallbacks count for quorum", "OK", () => minorityClient.set(unownedKey, "eve")));
  });
});
