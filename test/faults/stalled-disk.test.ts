import "./harness/default-timeouts.ts";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/**
 * A write is forwarded to an owner whose process is healthy but whose disk is stalled. If the write failed
 * over to another owner and was later applied on the stalled one too, it would have two dots, and the unseen
 * one would be resurrected as a sibling of later values.
 */
const RUNS = 4;

describe("cluster: a stalled disk: N=3 on four nodes", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const byId = new Map<string, LocalNode>();

  before(async () => {
    expectCode(await harness.up("--nodes", "4"), 0);
    for (const node of nodes) {
      const status = await fetch(`http://${node.admin}/admin/v1/status`);
      byId.set(((await status.json()) as { node: { id: string } }).node.id, node);
    }
  });
  after(() => harness.remove());

  async function locate(key: string): Promise<{ owners: LocalNode[]; nonOwner: LocalNode }> {
    const response = await fetch(`http://${nodes[0]!.admin}/admin/v1/preference-list/carts/${key}`);
    const list = (await response.json()) as AdminPreferenceList;
    const owners = list.owners.map(({ id }) => byId.get(id)!);
    return { owners, nonOwner: nodes.find((node) => !owners.includes(node))! };
  }

  /** Locks the node's data.db for `stallMs`, so that the node cannot write to it. */
  function stall(node: LocalNode, stallMs: number): Promise<unknown> {
    const database = new Sqlite(path.join(node.dataDir, "data.db"), { timeout: 3_000 });
    database.exec("BEGIN IMMEDIATE");
    return pause(stallMs).then(() => {
      database.exec("ROLLBACK");
      database.close();
    });
  }

  for (const stallMs of [150, 1_500]) {
    it(`does not resurrect a deleted value that was written during a ${stallMs} ms stall`, async () => {
      for (let run = 1; run <= RUNS; run++) {
        const key = `stalled-${stallMs}-${run}`;
        const { owners, nonOwner } = await locate(key);
        const stalled = stall(owners[0]!, stallMs);
        const connectTo = (node: LocalNode): DynamoClient =>
          new DynamoClient({ endpoints: [`http://${node.client}`], retries: 0 });
        const [writer, deleter] = [connectTo(nonOwner), connectTo(owners[1]!)];
        try {
          const put = await writer.putBlind("carts", key, "one apple");
          await deleter.delete(put);
          await stalled;
          await pause(500);
          expect((await deleter.get("carts", key, { r: 3, pr: 3 })).siblings, key).to.deep.equal([]);
        } finally {
          await stalled;
          writer.close();
          deleter.close();
        }
      }
    });
  }
});
