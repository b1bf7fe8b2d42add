import "./harness/default-timeouts.ts";
import { readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { stopNode } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { ClusterHealth } from "../../common/api/cluster.ts";
import { PAGE_BYTES } from "../../node/adapters/sqlite/data-dir.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { listPages, zeroBlock } from "../support/real/flip-bit.ts";
import { eventually } from "../support/until.ts";
import { countTombstones } from "./tombstones.ts";

const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
  DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
};
const KEYS = Array.from({ length: 220 }, (_, i) => `key-${i}-end`);
const DELETED = Array.from({ length: 40 }, (_, i) => `deleted-${i}`);

describe("cluster: data.db is damaged on all three nodes, after tombstone GC", function () {
  this.timeout(300_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const client = new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`) });

  before(async () => {
    expectCode(await harness.upWith(ENV, "--nodes", "3"), 0);
    for (const key of [...KEYS, ...DELETED]) await client.putBlind("carts", key, key, { w: 3, pw: 3 });
    for (const key of DELETED) await client.delete("carts", key);
    await eventually("tombstone GC", async () => countTombstones(nodes) === 0);
  });
  after(async () => {
    client.close();
    await harness.remove();
  });

  const offsets = (file: string, name: string, type: string): number[] =>
    listPages(file).flatMap((page) => (page.name === name && page.type === type ? [page.offset] : []));
  const pageWith = (file: string, key: string): number =>
    offsets(file, "record", "leaf").find((at) =>
      readFileSync(file)
        .subarray(at, at + PAGE_BYTES)
        .includes(key),
    )!;

  /** The nodes cannot know that the third copy has the latest writes, so they report a loss. This case comes last. */
  const ON_W_OWNERS = "the same rows on two, and the root of the table on the third";
  /** The offsets of the pages to zero on the node with this index. */
  const DAMAGE: Record<string, (file: string, index: number) => number[]> = {
    "another page of rows on each": (file, index) => [pageWith(file, KEYS[100 * index]!)],
    "the first page and the identity on each": (file) => [0, offsets(file, "merkle_changes", "leaf").at(-1)!],
    [ON_W_OWNERS]: (file, index) =>
      index < 2 ? [pageWith(file, KEYS[50]!)] : offsets(file, "record", "internal"),
  };
  for (const [what, choosePages] of Object.entries(DAMAGE))
    it(`restores every replica by itself: ${what}`, async () => {
      await Promise.all(nodes.map((node) => stopNode(node)));
      for (const [index, node] of nodes.entries()) {
        const file = path.join(node.dataDir, "data.db");
        for (const offset of choosePages(file, index)) zeroBlock(file, offset);
        harness.startOne(node, nodes, ENV);
      }
      for (const node of nodes)
        await eventually(`${node.name} has salvaged its data`, async () => {
          const { state, storage } = await fetchAdmin<AdminStatus>(node, "status");
          expect([state, storage.error, storage.quarantined.length]).to.deep.equal(["serving", "", 1]);
          rmSync(path.join(node.dataDir, storage.quarantined[0]!), { recursive: true });
        });
      for (const key of [...KEYS, ...DELETED]) {
        const { siblings } = await eventually(() => client.get("carts", key, { r: 3, pr: 3 }));
        expect(siblings.map((sibling) => sibling.text())).to.deep.equal(KEYS.includes(key) ? [key] : []);
      }
      await eventually("doctor has nothing else to report", async () => {
        const { out } = await harness.command(1, ["doctor", "--output", "json"]);
        const codes = (JSON.parse(out) as ClusterHealth).issues.map(({ code }) => code);
        expect(codes).to.deep.equal(what === ON_W_OWNERS ? ["data_lost"] : []);
      });
    });
});
