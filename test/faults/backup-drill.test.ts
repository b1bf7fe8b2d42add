import "./harness/default-timeouts.ts";
import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

const KEYS = Number(process.env["DRILL_KEYS"] ?? "1000");
/** The number of keys that the application increments continuously. */
const COUNTERS = 20;
/**
 * The pause between increments of a key. Without it the load saturates the CPU and the backup throttles
 * itself.
 */
const PAUSE_MS = 200;

/**
 * The restore drill from docs/backups.md: an entire cluster is lost and restored into one of a
 * different size.
 */
describe("cluster: restoring a lost cluster from its backup at a different size", function () {
  this.timeout(120_000 + KEYS * 60);
  const clusters = [new LocalClusterHarness(), new LocalClusterHarness()] as const;
  const location = mkdtempSync(path.join(os.tmpdir(), "dynamokv-drill-"));
  const clients: DynamoClient[] = [];

  after(async () => {
    for (const client of clients) client.close();
    await Promise.all(clusters.map((cluster) => cluster.remove()));
    rmSync(location, { recursive: true });
  });

  async function start(cluster: LocalClusterHarness, nodes: number): Promise<DynamoClient> {
    expectCode(await cluster.up("--nodes", String(nodes)), 0);
    const endpoints = cluster.nodes(nodes).map(({ client }) => client);
    const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
    clients.push(client);
    return client;
  }

  /**
   * Increments counters by read-modify-write until stopped, and tracks the last acknowledged value of each.
   */
  function startIncrementing(client: DynamoClient): {
    readonly acknowledged: number[];
    stop: () => Promise<void>;
  } {
    const acknowledged = Array.from({ length: COUNTERS }, () => 0);
    const end = new AbortController();
    const count = async (counter: number): Promise<void> => {
      while (!end.signal.aborted) {
        const entry = await client.get("counts", `c${counter}`);
        const next = Math.max(0, ...entry.siblings.map((sibling) => Number(sibling.text()))) + 1;
        await client.put(entry, String(next));
        acknowledged[counter] = next;
        await pause(PAUSE_MS);
      }
    };
    const counting = Promise.all(acknowledged.map((_, counter) => count(counter)));
    const stop = async (): Promise<void> => {
      end.abort();
      await counting;
    };
    return { acknowledged, stop };
  }

  it("restores every write acknowledged before the backup, including siblings, and applications resume", async () => {
    const first = await start(clusters[0], 3);
    const load = startIncrementing(first);
    await forEachKey(async (i) => {
      await first.putBlind("kept", `k${i}`, `value ${i}`);
      if (i % 50 === 0) await first.putBlind("kept", `k${i}`, `also ${i}`);
    });
    const before = [...load.acknowledged];
    const backupRun = await clusters[0].command(3, ["backup", "--to", location, "-o", "json"]);
    expect(JSON.parse(expectCode(backupRun, 0).out)).to.include({ complete: true, keys: KEYS + COUNTERS });
    await load.stop();
    expectCode(await clusters[0].local("wipe"), 0);

    const second = await start(clusters[1], 4);
    const restored = expectCode(
      await clusters[1].command(4, ["restore", "--from", location, "--unverified", "-o", "json"]),
      0,
    );
    expect(JSON.parse(restored.out)).to.include({ stored: KEYS + COUNTERS, rejected: 0, corrupt: 0 });
    await forEachKey(async (i) => {
      const { siblings } = await second.get("kept", `k${i}`);
      const values = siblings.map((sibling) => sibling.text()).sort();
      expect(values).to.deep.equal(i % 50 === 0 ? [`also ${i}`, `value ${i}`] : [`value ${i}`]);
    });
    const resumedLoad = startIncrementing(second);
    while (resumedLoad.acknowledged.includes(0)) await second.get("counts", "c0");
    await resumedLoad.stop();
    for (const [counter, count] of before.entries())
      expect(resumedLoad.acknowledged[counter], `c${counter}`).to.be.greaterThan(count);
  });
});

async function forEachKey(visit: (i: number) => Promise<void>): Promise<void> {
  let next = 0;
  const work = async (): Promise<void> => {
    while (next < KEYS) await visit(next++);
  };
  await Promise.all(Array.from({ length: 16 }, work));
}
