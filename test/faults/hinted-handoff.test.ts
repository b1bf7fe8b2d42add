import "./harness/default-timeouts.ts";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList, AdminStatus } from "../../common/api/admin.ts";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually } from "../support/until.ts";

/**
 * Two of a key's three owners are killed, writes continue, and the owners restart. The test reads no key
 * while hints are delivered: `/admin/v1/replica` returns only one node's local replica and triggers no read
 * repair.
 */
const KEYS = 300;
const keys = ["ada", ...Array.from({ length: KEYS }, (_, i) => `key-${i}`)];
/** Keys that are written before the kill. */
const earlierKeys = Array.from({ length: 100 }, (_, i) => `earlier-${i}`);

describe("cluster: hinted handoff: N=3 W=2 on five nodes", function () {
  this.timeout(180_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(5);
  const byId = new Map<string, LocalNode>();
  let dead: LocalNode[];
  let deadIds: string[];
  let survivors: LocalNode[];

  before(async () => {
    expectCode(await harness.up("--nodes", "5"), 0);
    for (const node of nodes) byId.set((await fetchStatus(node)).node.id, node);
    const { owners } = await fetchAdmin<AdminPreferenceList>(nodes[0]!, "preference-list/carts/ada");
    deadIds = owners.slice(0, 2).map(({ id }) => id);
    dead = deadIds.map((id) => byId.get(id)!);
    survivors = nodes.filter((node) => !dead.includes(node));
  });
  after(() => harness.remove());

  /** Counts the pending hints on these nodes, by owner. */
  async function countHints(holders: readonly LocalNode[]): Promise<Record<string, number>> {
    const sums: Record<string, number> = {};
    for (const node of holders) {
      for (const [owner, count] of Object.entries((await fetchStatus(node)).hints.pending)) {
        sums[owner] = (sums[owner] ?? 0) + count;
      }
    }
    return sums;
  }

  /** Returns the nodes that hold the key, by index, and whether they hold it as a replica or as a hint. */
  async function findHolders(key: string): Promise<Record<number, "own" | "hint">> {
    const holders: Record<number, "own" | "hint"> = {};
    for (const node of nodes) {
      const response = await fetch(`http://${node.admin}/admin/v1/replica/carts/${key}`);
      if (response.status === 404) continue;
      const { hintFor } = (await response.json()) as AdminReplica;
      holders[node.index] = hintFor.length === 0 ? "own" : "hint";
    }
    return holders;
  }

  async function ownersOf(key: string): Promise<Record<number, "own">> {
    const { owners } = await fetchAdmin<AdminPreferenceList>(nodes[0]!, `preference-list/carts/${key}`);
    return Object.fromEntries(owners.map(({ id }) => [byId.get(id)!.index, "own"]));
  }

  it("still serves every existing key after two of three owners are killed", async () => {
    const client = createClient(survivors);
    try {
      for (const key of earlierKeys) await client.putBlind("carts", key, `the cart ${key}`);
      await terminateNodes(dead, "SIGKILL");
      for (const key of earlierKeys) {
        expect((await client.get("carts", key)).text(), key).to.equal(`the cart ${key}`);
      }
    } finally {
      client.close();
    }
  });

  it("accepts writes while two of three owners are down and stores hints for both", async () => {
    const client = createClient(survivors);
    try {
      for (const key of keys) await client.putBlind("carts", key, `the cart ${key}`);
    } finally {
      client.close();
    }
    const counts = await countHints(survivors);
    // There may also be hints for a live owner that was briefly slow, so check only the dead ones.
    for (const id of deadIds) expect(counts[id], id).to.be.greaterThan(0);
  });

  it("delivers and deletes all hints when the two owners restart", async () => {
    expectCode(await harness.up(), 0);
    await eventually(async () => expect(await countHints(nodes)).to.deep.equal({}));
  });

  it("leaves each key on exactly its three owners, without any read", async () => {
    for (const key of keys) {
      expect(await findHolders(key), key).to.deep.equal(await ownersOf(key));
    }
  });

  it("reports the handoff in the metrics", async () => {
    let delivered = 0;
    for (const node of survivors) {
      const text = await (await fetch(`http://${node.admin}/metrics`)).text();
      delivered += Number(/^dynamokv_handoff_hints_total\{result="delivered"\} (\d+)$/m.exec(text)?.[1] ?? 0);
      expect(text).to.match(/^dynamokv_handoff_hints_pending 0$/m);
      expect(text).to.match(/^dynamokv_handoff_hints_orphaned 0$/m);
    }
    expect(delivered).to.be.greaterThan(KEYS / 2);
  });
});

/** Retries are disabled so that the test sees each node's own response. */
function createClient(nodes: readonly LocalNode[]): DynamoClient {
  return new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`), retries: 0 });
}

function fetchStatus(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}
