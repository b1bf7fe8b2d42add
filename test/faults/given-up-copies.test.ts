import { readdirSync } from "node:fs";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminRing, AdminStatus } from "../../common/api/admin.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { endAtOnce } from "./harness/node-signals.ts";
import { storedRows } from "./stored-rows.ts";
import { countTombstones } from "./tombstones.ts";

/**
 * A dead node is removed from the ring. The remaining members delete the keys that it still holds and purge
 * the tombstones. The node then restarts with its old disk. Intervals and grace periods are far below the
 * defaults.
 */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000",
  // Longer than it takes to kill and remove the node, so that the test still sees it listed as departed.
  DYNAMOKV_DEPARTED_NODE_TIMEOUT_MS: "40000",
};
const KEYS = Array.from({ length: 200 }, (_, i) => `key-${i}`);
const MAX_WAIT_MS = 240_000;

describe("cluster: a node that left dead and comes back for good", function () {
  this.timeout(600_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const members = nodes.slice(0, 3);
  const old = nodes[3]!;
  const client = new DynamoClient({
    endpoints: members.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });

  before(async () => expectCode(await harness.upWith(ENV, "--nodes", "4"), 0));
  after(async () => {
    client.close();
    await harness.remove();
  });

  it("brings back nothing of what was deleted and forgotten: its copies are put aside, and it joins anew", async () => {
    for (const key of KEYS) await client.putBlind("carts", key, "deleted later");
    const { id } = (await status(old)).node;
    await endAtOnce([old], "SIGKILL");
    expect(rowsOf(old)).to.be.greaterThan(0);
    expectCode(await harness.command(3, ["ring", "leave", id, "--yes"]), 0);
    expect((await ring()).departed).to.deep.equal([id]);
    for (const key of KEYS) await client.delete("carts", key);
    await until("the departed node to be given up", async () => (await ring()).departed.length === 0);
    await until("the deleted keys to be forgotten", async () => countTombstones(members) === 0);
    expect(members.map(rowsOf)).to.deep.equal([0, 0, 0]);

    harness.startAlone(old, nodes, ENV);
    await until("its copies to be put aside", async () => setAside().length > 0);
    expect(members.map(rowsOf)).to.deep.equal([0, 0, 0]);

    // The node learns either about the ring that excludes it or about the GC round that it missed.
    const isOutside = async () => ["left", "no_ring"].includes((await status(old)).state);
    await until("it to be back", () => isOutside().catch(() => false));
    await until("it to join", async () => (await harness.command(3, ["ring", "join", id, "--yes"])).code === 0);
    await until("it to serve", async () => (await status(old)).state === "serving");
    for (const key of KEYS) expect((await client.get("carts", key)).exists, key).to.equal(false);
    expect([...members, old].map(rowsOf)).to.deep.equal([0, 0, 0, 0]);
    expect(setAside()).to.have.length(1);
  });

  const setAside = (): string[] => readdirSync(old.dataDir).filter((name) => name.startsWith("quarantine-"));

  const ring = (): Promise<AdminRing> => adminAnswer<AdminRing>(nodes[0]!, "ring");
});

async function until(what: string, isSo: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + MAX_WAIT_MS;
  while (!(await isSo())) {
    if (performance.now() > deadlineMs) throw new Error(`waited ${MAX_WAIT_MS} ms for ${what}`);
    await delay(500);
  }
}

/** Counts the rows directly in data.db, bypassing the node. Returns 0 if the file does not exist. */
function rowsOf(node: LocalNode): number {
  const isThere = readdirSync(node.dataDir).includes("data.db");
  return isThere ? storedRows(path.join(node.dataDir, "data.db")) : 0;
}

function status(node: LocalNode): Promise<AdminStatus> {
  return adminAnswer<AdminStatus>(node, "status");
}
