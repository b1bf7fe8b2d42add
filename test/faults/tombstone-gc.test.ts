import "./harness/default-timeouts.ts";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList, AdminStatus } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { countStoredRows } from "../support/real/stored-rows.ts";
import { countTombstones } from "./tombstones.ts";
import { eventually } from "../support/until.ts";

/**
 * Tombstone GC needs all members. It must not purge anything while a fallback node is down that still holds
 * hints with deleted values. Intervals and grace periods are far below the defaults.
 */
const KEYS = 10_000;
const CONCURRENCY = 32;
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000",
};
const MAX_GC_MS = 240_000;
/** Many GC intervals plus one grace period, during which no tombstone may be purged. */
const DOWNTIME_MS = 12_000;

describe("cluster: tombstone GC: N=3 W=2 on five nodes", function () {
  this.timeout(600_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  let owner: LocalNode;
  let fallback: LocalNode;

  before(async () => {
    expectCode(await harness.upWith(ENV, "--nodes", "5"), 0);
    const byId = new Map<string, LocalNode>();
    for (const node of nodes) byId.set((await fetchStatus(node)).node.id, node);
    const { owners, fallbacks } = await fetchAdmin<AdminPreferenceList>(
      nodes[0]!,
      "preference-list/carts/ada",
    );
    owner = byId.get(owners[0]!.id)!;
    fallback = byId.get(fallbacks[0]!.id)!;
  });
  after(() => harness.remove());

  it("purges 10,000 deleted keys from every database", async () => {
    const keys = Array.from({ length: KEYS }, (_, i) => `many-${i}`);
    await forEachKey(nodes, keys, (client, key) => client.putBlind("carts", key, "v".repeat(100)));
    await forEachKey(nodes, keys, (client, key) => client.delete("carts", key));
    await untilPurged(nodes);
    for (const node of nodes)
      expect(countRows(node), `node ${node.index}`).to.deep.equal({ data: 0, hints: 0 });
    await forEachKey(nodes, keys.slice(0, 100), async (client, key) => {
      expect((await client.get("carts", key)).exists, key).to.equal(false);
    });
  });

  it("purges nothing while a fallback node with deleted values is down, and resurrects nothing when it returns", async () => {
    const keys = ["ada", ...Array.from({ length: 300 }, (_, i) => `kept-${i}`)];
    await terminateNodes([owner], "SIGKILL");
    await forEachKey(without(owner), keys, (client, key) => client.putBlind("carts", key, "a value"));
    expect(countRows(fallback).hints).to.be.greaterThan(0);
    await terminateNodes([fallback], "SIGKILL");
    await startOne(owner);
    await forEachKey(without(fallback), keys, (client, key) => client.delete("carts", key));
    const tombstones = countTombstones(without(fallback));
    expect(tombstones).to.be.greaterThan(keys.length);
    await new Promise((resolve) => setTimeout(resolve, DOWNTIME_MS));
    expect(countTombstones(without(fallback))).to.be.at.least(tombstones);
    expect(await lastGcStatuses(without(fallback))).to.include("timeout");

    expectCode(await harness.upWith(ENV, "--nodes", "5"), 0);
    await untilPurged(nodes);
    for (const node of nodes)
      expect(countRows(node), `node ${node.index}`).to.deep.equal({ data: 0, hints: 0 });
    await forEachKey(nodes, keys, async (client, key) => {
      expect((await client.get("carts", key)).exists, key).to.equal(false);
    });
  });

  /** Starts only this node and waits until it is connected to its running peers. */
  async function startOne(node: LocalNode): Promise<void> {
    harness.startOne(node, nodes, ENV);
    await eventually(
      `${node.name} has started`,
      async () => (await fetchStatus(node)).peers.up === nodes.length - 2,
    );
  }

  function without(absent: LocalNode): LocalNode[] {
    return nodes.filter((node) => node !== absent);
  }
});

/** Runs `action` for every key, several keys at a time. */
async function forEachKey(
  nodes: readonly LocalNode[],
  keys: readonly string[],
  action: (client: DynamoClient, key: string) => Promise<unknown>,
): Promise<void> {
  const client = new DynamoClient({
    endpoints: nodes.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });
  const pending = [...keys];
  const worker = async (): Promise<void> => {
    for (let key = pending.pop(); key !== undefined; key = pending.pop()) await action(client, key);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  client.close();
}

async function untilPurged(nodes: readonly LocalNode[]): Promise<void> {
  const attempt = async (): Promise<void> => {
    const remaining = { tombstones: countTombstones(nodes), hints: await countHints(nodes) };
    const rounds = `last GC rounds: ${(await lastGcStatuses(nodes)).join(", ")}`;
    expect(remaining, rounds).to.deep.equal({ tombstones: 0, hints: 0 });
  };
  await eventually("the tombstones are purged", attempt, { timeoutMs: MAX_GC_MS, pollMs: 500 });
}

async function countHints(nodes: readonly LocalNode[]): Promise<number> {
  const statuses = await Promise.all(nodes.map(fetchStatus));
  return statuses.flatMap(({ hints }) => Object.values(hints.pending)).reduce((sum, count) => sum + count, 0);
}

async function lastGcStatuses(nodes: readonly LocalNode[]): Promise<string[]> {
  return (await Promise.all(nodes.map(fetchStatus))).map(
    ({ tombstoneGc }) => tombstoneGc.lastRound?.status ?? "none",
  );
}

/** Counts the rows directly in the database files, bypassing the node. */
function countRows(node: LocalNode): { data: number; hints: number } {
  const count = (file: string): number => countStoredRows(path.join(node.dataDir, file));
  return { data: count("data.db"), hints: count("hints.db") };
}

function fetchStatus(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}
