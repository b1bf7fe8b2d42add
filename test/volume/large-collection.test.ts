import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { median } from "../../bench/median.ts";
import { DynamoClient } from "../../client/client.ts";
import { ChangingCluster } from "../support/load/changing-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { BulkClient } from "./bulk-client.ts";
import { eventually } from "../support/until.ts";

const ITEMS = 100_000;
const FEW_ITEMS = 1_000;
const PAGE_ITEMS = 100;
const ROUNDS = 5;
const PAGES_PER_ROUND = 100;
const value = Buffer.alloc(100, "v").toString("base64");
const sortKey = (index: number): string => String(index).padStart(6, "0");

describe(`volume: a collection of ${ITEMS} items`, () => {
  const fixture = new ChangingCluster(16);
  const { cluster } = fixture;
  const http = new BulkClient();
  const joining = cluster.nodes[3]!;
  let large: string;

  before(async () => {
    await fixture.bootstrap();
    large = await findKeyThatMoves();
    // The multiplier is prime, so every item is written once, in scattered order.
    for (const [key, count] of [
      ["small", FEW_ITEMS],
      [large, ITEMS],
    ] as const)
      await http.fill(cluster.members, count, (i) => ({
        op: "put",
        bucket: "mail",
        key,
        sort: sortKey((i * 7_919) % count),
        value,
        context: "none",
      }));
  });
  after(() => Promise.all([http.close(), fixture.remove()]));

  async function findKeyThatMoves(): Promise<string> {
    const admin = fixture.admin(cluster.nodes[0]!);
    const plan = await eventually("the join can be planned", () =>
      admin.planRingChange({ type: "join", joining: fixture.idsOf([joining]) }),
    );
    for (let n = 0; ; n++) {
      const { partition } = await admin.preferenceList("mail", `large-${n}`);
      if (plan.transfers.some((transfer) => transfer.partition === partition)) return `large-${n}`;
    }
  }

  /** The CPU time of all members, in milliseconds. */
  function cpuMs(): number {
    const ticks = cluster.members.flatMap(({ pidFile }) => {
      const stat = readFileSync(`/proc/${Number(readFileSync(pidFile, "utf8"))}/stat`, "utf8");
      return stat
        .slice(stat.lastIndexOf(")") + 2)
        .split(" ")
        .slice(11, 13)
        .map(Number);
    });
    return 10 * ticks.reduce((sum, each) => sum + each);
  }

  it("serves a full page from any point, and reports its cost next to that in a small collection", async () => {
    const collections = [
      { key: "small", count: FEW_ITEMS },
      { key: large, count: ITEMS },
    ].map((each) => ({ ...each, cpu: [] as number[], latencies: [] as number[] }));
    // The collections take turns, so that other load on the machine affects both.
    for (let round = 0; round < ROUNDS; round++)
      for (const { key, count, cpu, latencies } of collections) {
        const cpuBeforeMs = cpuMs();
        for (let page = 0; page < PAGES_PER_ROUND; page++) {
          const from = sortKey(((round * PAGES_PER_ROUND + page) * 7_919) % (count - PAGE_ITEMS));
          const startedMs = performance.now();
          const { text } = await http.request(
            cluster.members[page % 3]!,
            `GET /v1/items/mail/${key}?from=${from}&timeout_ms=20000`,
          );
          latencies.push(performance.now() - startedMs);
          expect((JSON.parse(text) as { items: unknown[] }).items, text.slice(0, 200)).to.have.length(
            PAGE_ITEMS,
          );
        }
        cpu.push((cpuMs() - cpuBeforeMs) / PAGES_PER_ROUND);
      }
    for (const { count, cpu, latencies } of collections)
      console.log(
        `      ${PAGE_ITEMS} of ${count} items: ${median(cpu).toFixed(1)} ms of CPU time on all nodes, median latency ${median(latencies).toFixed(1)} ms`,
      );
  });

  it("is read in order and in both directions, each item once, while an owner is killed and a node joins", async () => {
    const [first, victim, third] = cluster.members as [FaultNode, FaultNode, FaultNode];
    const endpoints = [first, victim, third].map(({ client }) => `http://${client}`);
    const client = new DynamoClient({ endpoints, timeoutMs: 60_000, retries: 20 });
    const progress = { ascending: 0, descending: 0 };
    const reached = (items: number): Promise<boolean> =>
      eventually(
        `both readers have ${items} items`,
        async () => Math.min(progress.ascending, progress.descending) >= items,
      );
    const disturb = async (): Promise<void> => {
      await reached(0.1 * ITEMS);
      await victim.terminate("SIGKILL");
      await reached(0.3 * ITEMS);
      await victim.start();
      await fixture.submit(first, { type: "join", joining: [joining] });
      await fixture.untilRingStable([first, victim, third, joining]);
      const owners = await cluster.ownersOf("mail", large);
      expect(owners.includes(joining), "the joining node owns the collection").to.equal(true);
      // From here on, every page needs the items that the new owner has received.
      await owners.find((owner) => owner !== joining)!.terminate("SIGKILL");
    };
    let isDisturbing = true;
    const disturbed = disturb().finally(() => (isDisturbing = false));
    const read = async (direction: keyof typeof progress): Promise<void> => {
      const reverse = direction === "descending";
      for await (const { sort, siblings } of client.items("mail", large).range({ reverse })) {
        const n = progress[direction]++;
        const expected = sortKey(reverse ? ITEMS - 1 - n : n);
        if (sort !== expected || siblings.length !== 1)
          expect.fail(`expected item ${expected}, got ${String(sort)}`);
        // Both readers slow down, and then wait, so that their cursors outlive the ring change.
        if (isDisturbing && n > 0.3 * ITEMS && n % PAGE_ITEMS === 0) await pause(100);
        if (n === 0.8 * ITEMS) await disturbed;
      }
    };
    await Promise.all([read("ascending"), read("descending"), disturbed]).finally(() => client.close());
    expect(progress).to.deep.equal({ ascending: ITEMS, descending: ITEMS });
  });
});
