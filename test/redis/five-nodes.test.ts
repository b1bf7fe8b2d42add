import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { Redis } from "ioredis";
import type { FaultNode } from "../support/real/fault-node.ts";
import { between } from "../support/real/packet-filter.ts";
import { BalancedCluster, hostsOf } from "./harness/balanced-cluster.ts";
import { LockClients } from "./harness/lock-clients.ts";
import { expectSessionsIntact, type OpenShop, openShops } from "./harness/open-shops.ts";
import { report, sized } from "./harness/run-size.ts";

const SECONDS = sized(70, 600);
const FAULT_MS = sized(3_000, 8_000);

describe(`redis: five nodes are killed, paused, restarted and partitioned for ${SECONDS} s`, () => {
  const cluster = new BalancedCluster(5);
  const { network } = cluster.faults;
  const locks = new LockClients();
  const cache = { deleted: 0, reads: 0, staleReads: 0 };
  const deletedValues = new Set<string>();
  let shops: OpenShop[];
  let clients: Redis[];
  let endMs = 0;

  const holdThenHeal = (cut: Promise<void>): Promise<void> =>
    cut.then(() => pause(FAULT_MS)).then(() => network.heal());
  const faults: readonly ((nodes: readonly FaultNode[]) => Promise<unknown>)[] = [
    (nodes) => holdThenHeal(cluster.partition(nodes.slice(0, 2))),
    ([node]) => cluster.restart(node!, "SIGKILL", FAULT_MS),
    (nodes) => holdThenHeal(cluster.partition(nodes.slice(0, 1))),
    async ([node]) => {
      node!.signal("SIGSTOP");
      await pause(FAULT_MS);
      node!.signal("SIGCONT");
    },
    // A bridge: one node can reach both sides.
    (nodes) =>
      holdThenHeal(network.cut(between(hostsOf(nodes.slice(0, 2)), hostsOf(nodes.slice(3))), "drop")),
    ([node]) => cluster.restart(node!, "SIGTERM"),
    (nodes) =>
      holdThenHeal(network.cut([{ from: hostsOf(nodes.slice(0, 2)), to: hostsOf(nodes.slice(2)) }], "drop")),
    (nodes) => holdThenHeal(cluster.partition(nodes.slice(0, 2), "reject")),
  ];

  const anyNode = (): Redis => clients[randomInt(clients.length)]!;
  const pauseAround = (ms: number): Promise<void> => pause(randomInt(2 * ms));

  function repeat(count: number, step: (number: number) => Promise<unknown>): Promise<void>[] {
    return Array.from({ length: count }, async (_, number) => {
      while (performance.now() < endMs) await step(number);
    });
  }

  async function readEverywhere(key: string): Promise<void> {
    for (const read of await Promise.allSettled(clients.map((client) => client.get(key)))) {
      if (read.status === "rejected") continue;
      cache.reads += 1;
      if (deletedValues.has(read.value ?? "")) cache.staleReads += 1;
    }
  }

  /** A failed SET may still take effect after the DEL, so a value counts only if both commands succeeded. */
  async function fillAndDelete(number: number): Promise<void> {
    const [key, value] = [`cached-${number}`, randomUUID()];
    const stored = await anyNode()
      .set(key, value, "EX", 3_600)
      .catch(() => undefined);
    await pauseAround(3_000);
    const removed = await anyNode()
      .del(key)
      .catch(() => undefined);
    if (stored !== undefined && removed !== undefined) cache.deleted = deletedValues.add(value).size;
    await readEverywhere(key);
  }

  before(async () => {
    await cluster.start();
    [shops, clients] = await Promise.all([openShops(cluster), cluster.connectToEach()]);
    endMs = performance.now() + SECONDS * 1_000;
    let faultCount = 0;
    await Promise.all([
      ...repeat(200, (user) =>
        pauseAround(5_000).then(() => shops[user % shops.length]!.shoppers.shop(() => pauseAround(8_000))),
      ),
      ...repeat(10, fillAndDelete),
      // All clients contend for the lock at the same moment.
      ...repeat(20, () => pause(1_000 - (performance.now() % 1_000)).then(() => locks.tryLock(anyNode()))),
      ...repeat(1, async () => {
        await pause(FAULT_MS);
        const remaining = [...cluster.nodes];
        await faults[faultCount++ % faults.length]!(
          cluster.nodes.flatMap(() => remaining.splice(randomInt(remaining.length), 1)),
        );
      }),
    ]);
    report("faults", faultCount);
  });
  after(() => cluster.remove());

  it("200 users lose no session, and no logout is undone", () => expectSessionsIntact(cluster, shops));

  it("no node returns a cached value after it was deleted", async () => {
    for (let number = 0; number < 10; number++) await readEverywhere(`cached-${number}`);
    report("cache", cache);
    expect(cache.deleted).to.be.above(0);
    expect(cache.staleReads).to.equal(0);
  });

  it("20 clients contend for a lock, and two never hold it at once", () => {
    report("lock", locks.counts);
    expect(locks.counts.held).to.be.above(0);
    expect(locks.counts.violations).to.equal(0);
  });
});
