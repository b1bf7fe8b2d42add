import "./harness/default-timeouts.ts";
import { cpSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminPartitions, AdminRepair, AdminReplica } from "../../common/api/replicas.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually, until } from "../support/until.ts";

/**
 * Replicas converge without reads or hints after a node restarts with missing or rolled-back databases. Equal
 * Merkle roots prove convergence, and the metrics show how much data was transferred.
 */
const PUT_CONCURRENCY = 32;

describe("cluster: anti-entropy: N=3 on three nodes", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  async function put(names: readonly string[], value: string): Promise<void> {
    const client = new DynamoClient({
      endpoints: nodes.map((node) => `http://${node.client}`),
      timeoutMs: 30_000,
    });
    const pending = [...names];
    const worker = async (): Promise<void> => {
      for (let name = pending.pop(); name !== undefined; name = pending.pop())
        await client.putBlind("carts", name, value);
    };
    await Promise.all(Array.from({ length: PUT_CONCURRENCY }, worker));
    client.close();
  }

  async function repairAll(): Promise<AdminRepair[]> {
    const run = expectCode(await harness.command(3, ["repair", "--output", "json"]), 0);
    return (JSON.parse(run.out) as { nodes: { repair: AdminRepair }[] }).nodes.map(({ repair }) => repair);
  }

  it("refills a node that lost its databases and reports how much it transferred", async () => {
    const names = Array.from({ length: 800 }, (_, i) => `key-${i}`);
    await put(names, "the value of a cart");
    await put(["twice", "twice"], "concurrent");
    expectCode(await harness.command(3, ["delete", "carts", "key-0"]), 0);
    await untilInSync(nodes);
    const before = await fetchDots(first, "twice");

    await terminateNodes([third], "SIGKILL");
    const lost = readdirSync(third.dataDir).filter((name) => /^(data|hints)\.db/.test(name));
    expect(lost).to.include.members(["data.db", "hints.db"]);
    for (const name of lost) rmSync(path.join(third.dataDir, name));
    expectCode(await harness.up(), 0);
    const partitions = await untilInSync(nodes);
    expect(partitions.every(({ role }) => role === "owner")).to.equal(true);
    expect(partitions.reduce((sum, { keys }) => sum + keys, 0)).to.equal(801);

    expect(await waitForMovedRecords(nodes, 801)).to.be.within(801, 2 * 801);
    expect(await sumMetric(nodes, "dynamokv_anti_entropy_bytes_total")).to.be.within(
      801 * 100,
      2 * 801 * 1_000,
    );
    expect(await fetchDots(third, "twice")).to.deep.equal(before);
    expect((await replica(third, "key-0")).tombstone).to.equal(true);
  });

  it("then has nothing left to repair, and every node reports both peers in sync", async () => {
    for (const { exchanges, recordsMoved, bytesMoved } of await repairAll()) {
      expect(exchanges.map(({ status }) => status)).to.deep.equal(["in_sync", "in_sync"]);
      expect(recordsMoved).to.equal(0);
      expect(bytesMoved).to.be.lessThan(20_000);
    }
    for (const node of nodes) {
      const last = Object.values((await fetchAdmin<AdminStatus>(node, "status")).antiEntropy.lastExchange);
      expect(last.map(({ status }) => status)).to.deep.equal(["in_sync", "in_sync"]);
    }
  });

  it("transfers about 10 records after a restore from a backup that lacks 10 of 10,811 keys", async () => {
    await put(
      Array.from({ length: 10_000 }, (_, i) => `many-${i}`),
      "v".repeat(200),
    );
    await untilInSync(nodes);
    const backup = path.join(harness.directory, "backup");
    await terminateNodes([third], "SIGTERM");
    cpSync(third.dataDir, backup, { recursive: true });
    expectCode(await harness.up(), 0);
    await put(
      Array.from({ length: 10 }, (_, i) => `late-${i}`),
      "v".repeat(200),
    );
    await untilInSync(nodes);

    await terminateNodes(nodes, "SIGTERM");
    for (const name of readdirSync(third.dataDir)) {
      if (!/^(data|hints)\.db/.test(name)) continue;
      rmSync(path.join(third.dataDir, name));
    }
    for (const name of readdirSync(backup)) {
      if (/^(data|hints)\.db/.test(name)) cpSync(path.join(backup, name), path.join(third.dataDir, name));
    }
    expectCode(await harness.up(), 0);
    await untilInSync(nodes);
    for (let i = 0; i < 10; i++) expect((await replica(third, `late-${i}`)).dots.length).to.equal(1);
    // Both peers may start an exchange at the same time and send the same ten records.
    expect(await waitForMovedRecords(nodes, 10)).to.be.within(10, 30);
    expect(await sumMetric(nodes, "dynamokv_anti_entropy_bytes_total")).to.be.lessThan(400_000);
  });

  it("rejects a repair request without the admin token", async () => {
    const response = await fetch(`http://${second.admin}/admin/v1/anti-entropy`, { method: "POST" });
    expect(response.status).to.equal(401);
  });
});

/** Waits until all nodes have the same key counts and Merkle roots. Returns the first node's partitions. */
function untilInSync(nodes: readonly LocalNode[]): Promise<AdminPartitions["partitions"]> {
  return eventually("the replicas are in sync", async () => {
    const [one, ...others] = await Promise.all(
      nodes.map((node) => fetchAdmin<AdminPartitions>(node, "partitions")),
    );
    const differing = others.flatMap(({ partitions }) =>
      partitions.filter(
        ({ root, keys }, i) => root !== one!.partitions[i]!.root || keys !== one!.partitions[i]!.keys,
      ),
    );
    expect(differing.length, "partitions that differ").to.equal(0);
    return one!.partitions;
  });
}

/**
 * Waits until the metric reaches `expected` and returns its value. An exchange is counted when it finishes,
 * slightly after its last row has made the roots equal.
 */
function waitForMovedRecords(nodes: readonly LocalNode[], expected: number): Promise<number> {
  return until(`${expected} records have moved`, async () => {
    const moved = await sumMetric(nodes, "dynamokv_anti_entropy_records_total");
    return moved >= expected && moved;
  });
}

async function sumMetric(nodes: readonly LocalNode[], metric: string): Promise<number> {
  let sum = 0;
  for (const node of nodes) {
    const text = await (await fetch(`http://${node.admin}/metrics`)).text();
    for (const [, value] of text.matchAll(new RegExp(`^${metric}\\{[^}]*\\} (\\d+)$`, "gm")))
      sum += Number(value);
  }
  return sum;
}

async function fetchDots(node: LocalNode, key: string): Promise<string[]> {
  return (await replica(node, key)).dots.map(({ actor, counter }) => `${actor}:${counter}`);
}

function replica(node: LocalNode, key: string): Promise<AdminReplica> {
  return fetchAdmin<AdminReplica>(node, `replica/carts/${key}`);
}
