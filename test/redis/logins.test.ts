import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import { expectSessionsIntact, openShops } from "./harness/open-shops.ts";
import { report, sized } from "./harness/run-size.ts";

const LOGINS = sized(400, 10_000);
const USERS_PER_SHOP = 10;
const THINK_MS = sized(1_500, 500);

describe("redis: logins and logouts on three nodes", () => {
  const cluster = new BalancedCluster(3);
  before(() => cluster.start());
  after(() => cluster.remove());

  it(`${LOGINS} logins survive a kill, a restart and a network partition, and one retry fixes every failure`, async () => {
    const shops = await openShops(cluster);
    const run = { isOver: false, rounds: 0 };
    const users = shops.flatMap(({ shoppers }) =>
      Array.from({ length: USERS_PER_SHOP }, async () => {
        for (let i = 0; i < LOGINS / shops.length / USERS_PER_SHOP; i++)
          await shoppers.shop(() => pause(Math.random() * 2 * THINK_MS));
      }),
    );
    const injectFaults = async (): Promise<void> => {
      for (; !run.isOver; run.rounds++) {
        const [first, second, third] = [0, 1, 2].map((i) => cluster.nodes[(run.rounds + i) % 3]!);
        await pause(3_000);
        await cluster.restart(first!, "SIGKILL", 5_000);
        await pause(3_000);
        await cluster.restart(second!, "SIGTERM");
        await pause(3_000);
        await cluster.partition([third!]);
        await pause(15_000);
        await cluster.faults.network.heal();
        await pause(sized(15_000, 30_000));
      }
    };
    await Promise.all([Promise.all(users).finally(() => (run.isOver = true)), injectFaults()]);
    report("rounds of faults", run.rounds);
    await expectSessionsIntact(cluster, shops);
    for (const { framework, shoppers } of shops) expect(shoppers.counts.failedAgain, framework).to.equal(0);
  });
});
