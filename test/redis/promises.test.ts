import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { untilAnswered } from "../../bench/servers.ts";
import { forEachOf } from "../../node/redis/commands/command.ts";
import { convergedAfter } from "../faults/harness/convergence.ts";
import type { FaultNode } from "../faults/harness/fault-node.ts";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import type { Mutant } from "./harness/planted-bugs.ts";
import { report, sized } from "./harness/run-size.ts";

const LOGOUTS = sized(200, 10_000);

describe("redis: promises on five nodes, and planted bugs that break them", () => {
  const cluster = new BalancedCluster(5);
  const bugFile = `${cluster.faults.directory}/planted-bug`;
  const plant = (bug: Mutant | ""): void => writeFileSync(bugFile, bug);
  let clients: Redis[];
  const at = (node: FaultNode): Redis => clients[node.index - 1]!;
  const said = (answer: Promise<unknown>): Promise<unknown> =>
    answer.catch((error: Error) => error.message.split(" ")[0]);

  before(async () => {
    plant("");
    const bugs = new URL("harness/planted-bugs.ts", import.meta.url).href;
    await cluster.start({ NODE_OPTIONS: `--import ${bugs}`, PLANTED_BUG: bugFile });
    clients = await cluster.connectToEach();
  });
  afterEach(() => plant(""));
  after(() => cluster.remove());

  /**
   * Returns how many sessions still exist afterward. Some touches only renew the TTL, and others rewrite the
   * value.
   */
  async function logOutBesideTouches(count: number): Promise<number> {
    const keys = Array.from({ length: count }, () => randomUUID());
    const logOut = async (key: string): Promise<void> => {
      await untilAnswered(() => clients[0]!.set(key, "ada", "EX", 1_800));
      const touch = (i: number): Promise<unknown> =>
        said(clients[i % 5]!.expire(key, i === 3 ? 7_200 : 1_800));
      const touches = Array.from({ length: 10 }, (_, i) => pause(Math.random() * 40).then(() => touch(i)));
      await Promise.all([...touches, untilAnswered(() => clients[1]!.del(key))]);
    };
    await forEachOf(keys, logOut);
    await convergedAfter(cluster.faults, 120_000);
    let found = 0;
    // Check in batches, because a timeout on one key fails the entire command.
    for (let first = 0; first < count; first += 100)
      await untilAnswered(() =>
        clients[2]!.exists(keys.slice(first, first + 100)).then((some) => (found += some)),
      );
    return found;
  }

  it(`${LOGOUTS} logouts stay, each beside ten touches of its session`, async () => {
    expect(await logOutBesideTouches(LOGOUTS)).to.equal(0);
    plant("EXPIRE is a plain put");
    const undone = await logOutBesideTouches(100);
    report("undone of 100 with the planted bug", undone);
    expect(undone).to.be.above(0);
  });

  it("a session that is touched all the time gets a new end about 17 times in each life", async () => {
    const lifeMs = sized(10_000, 30_000);
    const client = clients[0]!;
    await client.set("touched", "ada", "PX", lifeMs);
    const ends = new Set<unknown>();
    let touches = 0;
    for (const untilMs = performance.now() + 2 * lifeMs; performance.now() < untilMs; touches++) {
      const [found, endMs] = await Promise.all([
        client.pexpire("touched", lifeMs),
        client.pexpiretime("touched"),
        pause(16),
      ]);
      expect(found).to.equal(1);
      ends.add(endMs);
    }
    report("in two lives", { touches, writes: ends.size });
    expect(ends.size).to.be.within(2, 36);
    expect(touches, "most touches write nothing").to.be.above(ends.size);
  });

  it("INCR goes on from the newest number when the first owner is back", async () => {
    const [first, second] = await cluster.faults.ownersOf("redis.0", "views");
    await at(first!).incr("views");
    await first!.end("SIGKILL");
    await untilAnswered(() => at(second!).incrby("views", 0));
    for (let i = 0; i < 20; i++) await at(second!).incr("views");
    // The first owner cannot catch up, because it reaches no peer before the INCR is sent.
    await cluster.part([first!], "reject");
    await first!.start();
    await untilAnswered(() => at(first!).ping());
    expect(await said(at(first!).incr("views"))).to.equal("LOADING");
    await cluster.faults.network.heal();
    let counted = 0;
    await untilAnswered(async () => (counted = await at(first!).incr("views")));
    expect(counted).to.equal(22);
  });

  describe("on the side of two nodes", () => {
    let small: Redis;
    /** The two minority nodes own no replica of `unownedKey` and one replica of `sharedKey`. */
    const far = "session";
    let near = "";

    before(async () => {
      await convergedAfter(cluster.faults, 120_000);
      const owners = await cluster.faults.ownersOf("redis.0", far);
      const two = cluster.nodes.filter((node) => !owners.includes(node));
      for (let i = 0; near === ""; i++) {
        const ownersThere = (await cluster.faults.ownersOf("redis.0", `s${i}`)).filter((node) =>
          two.includes(node),
        );
        if (ownersThere.length === 1) near = `s${i}`;
      }
      small = at(two[0]!);
      await untilAnswered(() => small.mset(far, "ada", near, "bob"));
      await convergedAfter(cluster.faults, 120_000);
      await cluster.part(two);
      await untilAnswered(() => at(owners[0]!).del(near));
    });

    async function expectErrorUnless(
      bug: Mutant,
      wrong: unknown,
      ask: () => Promise<unknown>,
    ): Promise<void> {
      plant(bug);
      await untilAnswered(async () => expect(await said(ask())).to.equal(wrong));
      plant("");
      for (let i = 0; i < 3; i++) expect(await said(ask())).to.equal("LOADING");
    }

    it("a session is never nil", () => expectErrorUnless("stand-ins count", null, () => small.get(far)));
    it("trouble is never ERR", () => expectErrorUnless("ERR for trouble", "ERR", () => small.get(far)));
    it("a logout of the other side holds", () =>
      expectErrorUnless("stand-ins count", "bob", () => small.get(near)));
    it("no login is taken that the owners would not know", () =>
      expectErrorUnless("stand-ins count", "OK", () => small.set(far, "eve")));
  });
});
