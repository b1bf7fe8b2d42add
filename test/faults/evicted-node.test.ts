import "./harness/default-timeouts.ts";
import { readdirSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminRing, AdminStatus } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { countStoredRows } from "../support/real/stored-rows.ts";
import { countTombstones } from "./tombstones.ts";
import { until } from "../support/until.ts";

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
const SLOW = { timeoutMs: 240_000 };

describe("cluster: a node that was removed while down returns after its eviction", function () {
  this.timeout(600_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const members = nodes.slice(0, 3);
  const evicted = nodes[3]!;
  const client = new DynamoClient({
    endpoints: members.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });

  before(async () => expectCode(await harness.upWith(ENV, "--nodes", "4"), 0));
  after(async () => {
    client.close();
    await harness.remove();
  });

  it("resurrects no purged key: its data is quarantined and it rejoins empty", async () => {
    for (const key of KEYS) await client.putBlind("carts", key, "deleted later");
    const { id } = (await fetchStatus(evicted)).node;
    await terminateNodes([evicted], "SIGKILL");
    expect(countRows(evicted)).to.be.greaterThan(0);
    expectCode(await harness.command(3, ["ring", "leave", id, "--yes"]), 0);
    expect((await ring()).departed).to.deep.equal([id]);
    for (const key of KEYS) await client.delete("carts", key);
    await until("the departed node to be evicted", async () => (await ring()).departed.length === 0, SLOW);
    await until("the tombstones to be purged", async () => countTombstones(members) === 0, SLOW);
    expect(members.map(countRows)).to.deep.equal([0, 0, 0]);

    harness.startOne(evicted, nodes, ENV);
    await until("its data to be quarantined", async () => listQuarantines().length > 0);
    expect(members.map(countRows)).to.deep.equal([0, 0, 0]);

    // The node learns either about the ring that excludes it or about the GC round that it missed.
    const isNonMember = async () => ["left", "no_ring"].includes((await fetchStatus(evicted)).state);
    await until("it to restart as a non-member", () => isNonMember().catch(() => false));
    await until(
      "it to join",
      async () => (await harness.command(3, ["ring", "join", id, "--yes"])).code === 0,
    );
    await until("it to serve", async () => (await fetchStatus(evicted)).state === "serving");
    for (const key of KEYS) expect((await client.get("carts", key)).exists, key).to.equal(false);
    expect([...members, evicted].map(countRows)).to.deep.equal([0, 0, 0, 0]);
    expect(listQuarantines()).to.have.length(1);
  });

  const listQuarantines = (): string[] =>
    readdirSync(evicted.dataDir).filter((name) => name.startsWith("quarantine-"));

  const ring = (): Promise<AdminRing> => fetchAdmin<AdminRing>(nodes[0]!, "ring");
});

/** Counts the rows directly in data.db, bypassing the node. Returns 0 if the file does not exist. */
function countRows(node: LocalNode): number {
  const exists = readdirSync(node.dataDir).includes("data.db");
  return exists ? countStoredRows(path.join(node.dataDir, "data.db")) : 0;
}

function fetchStatus(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}
