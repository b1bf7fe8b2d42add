import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList, AdminStatus } from "../../common/api/admin.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { endAtOnce } from "./harness/node-signals.ts";
import { storedRows } from "./stored-rows.ts";
import { countTombstones } from "./tombstones.ts";

/**
 * Tombstone GC needs all members. It must not purge anything while a fallback node is down that still holds
 * hints with deleted values. Intervals and grace periods are far below the defaults.
 */
const KEYS = 10_000;
const AT_ONCE = 32;
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000",
};
const MAX_COLLECTED_MS = 240_000;
/** Many GC intervals plus one grace period, during which no tombstone may be purged. */
const AWAY_MS = 12_000;
const MAX_STARTED_MS = 120_000;
const POLL_MS = 500;

describe("cluster: seal rounds: N=3 W=2 on five nodes", function () {
  this.timeout(600_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  let owner: LocalNode;
  let standIn: LocalNode;

  before(async () => {
    expectCode(await harness.upWith(ENV, "--nodes", "5"), 0);
    const byId = new Map<string, LocalNode>();
    for (const node of nodes) byId.set((await status(node)).node.id, node);
    const { owners, fallbacks } = await adminAnswer<AdminPreferenceList>(
      nodes[0]!,
      "preference-list/carts/ada",
    );
    owner = byId.get(owners[0]!.id)!;
    standIn = byId.get(fallbacks[0]!.id)!;
  });
  after(() => harness.remove());

  it("forgets 10,000 deleted keys: no row of them is left in any table", async () => {
    const keys = Array.from({ length: KEYS }, (_, i) => `many-${i}`);
    await each(nodes, keys, (client, key) => client.putBlind("carts", key, "v".repeat(100)));
    await each(nodes, keys, (client, key) => client.delete("carts", key));
    await untilForgotten(nodes);
    for (const node of nodes) expect(rowsOf(node), `node ${node.index}`).to.deep.equal({ data: 0, hints: 0 });
    await each(nodes, keys.slice(0, 100), async (client, key) => {
      expect((await client.get("carts", key)).exists, key).to.equal(false);
    });
  });

  it("forgets nothing while a stand-in is away with the deleted value; back again, it brings none to life", async () => {
    const keys = ["ada", ...Array.from({ length: 300 }, (_, i) => `kept-${i}`)];
    await endAtOnce([owner], "SIGKILL");
    await each(without(owner), keys, (client, key) => client.putBlind("carts", key, "a value"));
    expect(rowsOf(standIn).hints).to.be.greaterThan(0);
    await endAtOnce([standIn], "SIGKILL");
    await startAlone(owner);
    await each(without(standIn), keys, (client, key) => client.delete("carts", key));
    const tombstones = countTombstones(without(standIn));
    expect(tombstones).to.be.greaterThan(keys.length);
    await new Promise((resolve) => setTimeout(resolve, AWAY_MS));
    expect(countTombstones(without(standIn))).to.be.at.least(tombstones);
    expect(await outcomes(without(standIn))).to.include("silent");

    expectCode(await harness.upWith(ENV, "--nodes", "5"), 0);
    await untilForgotten(nodes);
    for (const node of nodes) expect(rowsOf(node), `node ${node.index}`).to.deep.equal({ data: 0, hints: 0 });
    await each(nodes, keys, async (client, key) => {
      expect((await client.get("carts", key)).exists, key).to.equal(false);
    });
  });

  /** Starts only this node and waits until it is connected to its running peers. */
  async function startAlone(node: LocalNode): Promise<void> {
    harness.startAlone(node, nodes, ENV);
    const deadlineMs = performance.now() + MAX_STARTED_MS;
    while ((await status(node).catch(() => undefined))?.peers.up !== nodes.length - 2) {
      if (performance.now() > deadlineMs) throw new Error(`node ${node.index} does not come up`);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  function without(absent: LocalNode): LocalNode[] {
    return nodes.filter((node) => node !== absent);
  }
});

/** Runs `action` for every key, several keys at a time. */
async function each(
  nodes: readonly LocalNode[],
  keys: readonly string[],
  act: (client: DynamoClient, key: string) => Promise<unknown>,
): Promise<void> {
  const client = new DynamoClient({
    endpoints: nodes.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });
  const left = [...keys];
  const next = async (): Promise<void> => {
    for (let key = left.pop(); key !== undefined; key = left.pop()) await act(client, key);
  };
  await Promise.all(Array.from({ length: AT_ONCE }, next));
  client.close();
}

async function untilForgotten(nodes: readonly LocalNode[]): Promise<void> {
  const deadlineMs = performance.now() + MAX_COLLECTED_MS;
  for (;;) {
    const left = countTombstones(nodes);
    const hints = await sumOfHints(nodes);
    if (left + hints === 0) return;
    if (performance.now() > deadlineMs)
      throw new Error(
        `${left} tombstones and ${hints} hints are left; ${(await outcomes(nodes)).join(", ")}`,
      );
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

async function sumOfHints(nodes: readonly LocalNode[]): Promise<number> {
  const statuses = await Promise.all(nodes.map(status));
  return statuses.flatMap(({ hints }) => Object.values(hints.pending)).reduce((sum, count) => sum + count, 0);
}

async function outcomes(nodes: readonly LocalNode[]): Promise<string[]> {
  return (await Promise.all(nodes.map(status))).map(({ seals }) => seals.lastRound?.outcome ?? "none");
}

/** Counts the rows directly in the database files, bypassing the node. */
function rowsOf(node: LocalNode): { data: number; hints: number } {
  const count = (file: string): number => storedRows(path.join(node.dataDir, file));
  return { data: count("data.db"), hints: count("hints.db") };
}

function status(node: LocalNode): Promise<AdminStatus> {
  return adminAnswer<AdminStatus>(node, "status");
}
