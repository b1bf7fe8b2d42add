import "./harness/default-timeouts.ts";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { stopNode } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { ClusterHealth } from "../../common/api/cluster.ts";
import { md5Digester } from "../../node/adapters/runtime.ts";
import { IDENTITY_SEQ } from "../../node/adapters/sqlite/tables.ts";
import { decodeIdentity, encodeIdentity } from "../../node/core/storage/identity-codec.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { assertRecommends } from "./harness/firing-alerts.ts";
import { countTombstones } from "./tombstones.ts";
import { eventually, until } from "../support/until.ts";

const KEYS = Array.from({ length: 20 }, (_, i) => `key-${i}`);

/** A local cluster that holds `KEYS` and has finished one tombstone GC round. */
class Fixture {
  readonly harness = new LocalClusterHarness();
  readonly nodes: readonly LocalNode[];
  readonly #env: Record<string, string>;

  constructor(size: number, writeQuorum: number) {
    this.nodes = this.harness.nodes(size);
    this.#env = {
      DYNAMOKV_WRITE_QUORUM: String(writeQuorum),
      DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
      DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
      DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
      DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
    };
    before(async () => {
      expectCode(await this.harness.upWith(this.#env, "--nodes", String(size)), 0);
      await withClient(this.nodes[0]!, async (client) => {
        for (const key of [...KEYS, "deleted"]) await client.putBlind("carts", key, key);
      });
      await this.collectTombstone("deleted");
    });
    after(() => this.harness.remove());
  }

  async collectTombstone(key: string): Promise<void> {
    await withClient(this.nodes[0]!, (client) => client.delete("carts", key));
    await eventually("tombstone GC", async () => countTombstones(this.nodes) === 0);
  }

  async restart(nodes: readonly LocalNode[], whileDown: () => void): Promise<void> {
    await Promise.all(nodes.map((node) => stopNode(node)));
    whileDown();
    for (const node of nodes) this.harness.startOne(node, this.nodes, this.#env);
  }
}

for (const writeQuorum of [2, 3]) {
  describe(`cluster: one of three nodes has corrupt metadata, W=${writeQuorum}`, function () {
    this.timeout(600_000);
    const cluster = new Fixture(3, writeQuorum);
    const [first, second, faulty] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
    const healthy = [first, second];

    function expectUnaffected(): void {
      for (const node of healthy) {
        expect(countEvents(node, "stale_data_detected"), `${node.name} stopped serving`).to.equal(0);
        expect(countEvents(node, "recovery_started"), `${node.name} started a recovery`).to.equal(0);
        expect(quarantines(node)).to.deep.equal([]);
      }
    }

    /** Like `eventually`, but fails as soon as a healthy node is affected. */
    async function untilWithoutImpact(what: string, condition: () => Promise<boolean>): Promise<void> {
      await until(what, async () => {
        // The damaged node may be restarting.
        const holds = await condition().catch(() => false);
        expectUnaffected();
        return holds;
      });
    }

    it("ignores ack-log.json with a flipped bit in each store ID", async () => {
      // A node ignores data loss reports about its current incarnation, so the healthy nodes must restart
      // too.
      await cluster.restart(cluster.nodes, () => {
        const file = path.join(faulty.dataDir, "ack-log.json");
        const flip = (digit: string): string => String.fromCharCode(digit.charCodeAt(0) ^ 1);
        const text = readFileSync(file, "utf8");
        writeFileSync(file, text.replaceAll(/(?<="storeId":"[a-f]*)\d/g, flip));
      });
      await untilWithoutImpact("all nodes to serve", () => allServe(cluster.nodes));
      expect(countEvents(faulty, "ack_log_unreadable")).to.equal(1);
      await expectAllKeys(cluster.nodes);
      expectUnaffected();
    });

    it("keeps the data of a node with a flipped bit in its GC epoch", async () => {
      await cluster.restart([faulty], () =>
        editIdentity(faulty, (row) => {
          // Changes the leading digit of the timestamp to 3.
          row[row.indexOf('"passed":1') + '"passed":'.length]! ^= 2;
          return row;
        }),
      );
      await untilWithoutImpact("its recovery", async () => countEvents(faulty, "recovery_finished") === 1);
      await expectAllKeys(healthy);
      await untilWithoutImpact("all nodes to serve", () => allServe(cluster.nodes));
      expect(quarantines(faulty)).to.deep.equal([]);
      expect(countEvents(faulty, "identity_corrupt")).to.equal(1);
      expect((await status(faulty)).storage.keys).to.equal(KEYS.length);
      await expectAllKeys(cluster.nodes);
      expectUnaffected();
    });

    it("isolates a node whose GC epoch is wrong but has a valid checksum, until accept-stale-data", async () => {
      const { length } = quarantines(faulty);
      await cluster.restart([faulty], () =>
        editIdentity(faulty, (row) => {
          const identity = decodeIdentity(row, md5Digester)!;
          const round = 2 * identity.gcEpoch.reached;
          return encodeIdentity({ ...identity, gcEpoch: { reached: round, passed: round } }, md5Digester);
        }),
      );
      await untilWithoutImpact("it to stop serving", async () => (await status(faulty)).state === "stale");
      await expectAllKeys(healthy);
      await untilWithoutImpact("doctor to report it", async () => {
        const { out } = await cluster.harness.command(1, ["doctor"]);
        return out
          .replaceAll(/\s+/g, " ")
          .includes("node-3 is not serving clients: its GC epoch is ahead of");
      });

      expectCode(await cluster.harness.command(3, ["accept-stale-data", "--yes"]), 0);
      await untilWithoutImpact("all nodes to serve", () => allServe(cluster.nodes));
      await expectAllKeys(cluster.nodes);
      await withClient(first, (client) => client.putBlind("carts", "later", "v"));
      await cluster.collectTombstone("later");
      expect(quarantines(faulty)).to.have.length(length);
      expectUnaffected();
    });
  });
}

describe("cluster: the only node has lost its identity row and the copy", function () {
  this.timeout(600_000);
  const cluster = new Fixture(1, 1);
  const node = cluster.nodes[0]!;

  it("keeps its data, fails reads instead of returning 404, and serves after accept-stale-data", async () => {
    await cluster.restart([node], () => {
      editIdentity(node, (row) => row.fill(0, 20, 21));
      new Sqlite(path.join(node.dataDir, "data.db")).exec("DELETE FROM identity_copy").close();
    });
    await eventually("it to stop serving", async () => (await status(node)).state === "stale");
    expect((await fetch(`http://${node.client}/v1/kv/carts/${KEYS[0]}`)).status).to.equal(503);
    const doctor = await cluster.harness.command(1, ["doctor", "--output", "json"]);
    const issue = (JSON.parse(doctor.out) as ClusterHealth).issues.find(({ code }) => code === "stale_data")!;
    expect(issue.message).to.include("node-1 is not serving").and.include("`dynamokv accept-stale-data`");
    assertRecommends(issue, /start the nodes that it is waiting for/i);
    expectCode(await cluster.harness.command(1, ["accept-stale-data", "--yes"]), 0);
    await expectAllKeys([node]);
    expect(quarantines(node)).to.deep.equal([]);
  });
});

function editIdentity(node: LocalNode, edit: (row: Buffer) => Uint8Array): void {
  const database = new Sqlite(path.join(node.dataDir, "data.db"));
  const where = `WHERE seq = ${IDENTITY_SEQ}`;
  const row = database.prepare(`SELECT changes FROM merkle_changes ${where}`).pluck().get() as Buffer;
  database.prepare(`UPDATE merkle_changes SET changes = ? ${where}`).run(edit(row));
  database.close();
}

async function expectAllKeys(nodes: readonly LocalNode[]): Promise<void> {
  for (const node of nodes)
    await withClient(node, async (client) => {
      for (const key of KEYS) expect((await client.get("carts", key)).text(), node.name).to.equal(key);
      expect((await client.get("carts", "deleted")).exists, node.name).to.equal(false);
    });
}

async function withClient(node: LocalNode, use: (client: DynamoClient) => Promise<unknown>): Promise<void> {
  const client = new DynamoClient({ endpoints: [`http://${node.client}`], timeoutMs: 20_000 });
  try {
    await use(client);
  } finally {
    client.close();
  }
}

async function allServe(nodes: readonly LocalNode[]): Promise<boolean> {
  const statuses = await Promise.all(nodes.map(status));
  return statuses.every(({ state, peers }) => state === "serving" && peers.down === 0);
}

function status(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}

function quarantines(node: LocalNode): string[] {
  return readdirSync(node.dataDir).filter((name) => name.startsWith("quarantine-"));
}

function countEvents(node: LocalNode, event: string): number {
  return readFileSync(node.logFile, "utf8").split(`"event":"${event}"`).length - 1;
}
