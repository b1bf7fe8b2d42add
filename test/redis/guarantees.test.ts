import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { retryUntilSuccess } from "../../bench/servers.ts";
import { mapConcurrently } from "../../node/redis/commands/command.ts";
import { waitForConvergence } from "../faults/harness/convergence.ts";
import type { FaultNode } from "../faults/harness/fault-node.ts";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import type { Mutant } from "./harness/mutants.ts";
import { report, sized } from "./harness/run-size.ts";

const LOGOUTS = sized(200, 10_000);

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
      await retryUntilSuccess(() => clients[0]!.set(key, "ada", "EX", 1_800));
      const touch = (i: number): Promise<unknown> =>
        replyOrErrorCode(clients[i % 5]!.expire(key, i === 3 ? 7_200 : 1_800));
      const touches = Array.from({ length: 10 }, (_, i) => pause(Math.random() * 40).then(() => touch(i)));
      await Promise.all([...touches, retryUntilSuccess(() => clients[1]!.del(key))]);
    };
    await mapConcurrently(keys, logOut);
    await waitForConvergence(cluster.faults, 120_000);
    let found = 0;
    // Check in batches, because a timeout on one key fails the entire command.
    for (let first = 0; first < count; first += 100)
      await retryUntilSuccess(() =>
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
    await retryUntilSuccess(() => at(second!).incrby("views", 0));
    for (let i = 0; i < 20; i++) await at(second!).incr("views");
    // The first owner cannot catch up, because it reaches no peer before the INCR is sent.
    await cluster.partition([first!], "reject");
    await first!.start();
    await retryUntilSuccess(() => at(first!).ping());
    expect(await replyOrErrorCode(at(first!).incr("views"))).to.equal("LOADING");
    await cluster.faults.network.heal();
    let counted = 0;
    await retryUntilSuccess(async () => (counted = await at(first!).incr("views")));
    expect(counted).to.equal(22);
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
      await retryUntilSuccess(() => minorityClient.mset(unownedKey, "ada", sharedKey, "bob"));
      await waitForConvergence(cluster.faults, 120_000);
      await cluster.partition(minority);
      await retryUntilSuccess(() => at(owners[0]!).del(sharedKey));
    });

    async function expectErrorUnless(
      mutant: Mutant,
      mutantReply: unknown,
      send: () => Promise<unknown>,
    ): Promise<void> {
      activate(mutant);
      await retryUntilSuccess(async () => expect(await replyOrErrorCode(send())).to.equal(mutantReply));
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
