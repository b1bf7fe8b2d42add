import "./harness/default-timeouts.ts";
import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { stopNode } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList, AdminStatus } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { countTombstones } from "./tombstones.ts";
import { eventually } from "../support/until.ts";

/**
 * Restores data directories from snapshots older than the last GC round, in which the members purged the
 * tombstones of deleted keys. No deleted value may be resurrected. Intervals and grace periods are far below
 * the defaults.
 */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "1000",
  DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
};

describe("cluster: restoring a snapshot from before the last GC round, N=3 R=2 W=2 on four nodes", function () {
  this.timeout(600_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const [first, second] = nodes as [LocalNode, LocalNode, LocalNode, LocalNode];
  const clients = nodes.map(
    (node) => new DynamoClient({ endpoints: [`http://${node.client}`], timeoutMs: 20_000 }),
  );
  const client = clients[1]!;

  before(async () => expectCode(await harness.upWith(ENV, "--nodes", "4"), 0));
  after(async () => {
    for (const each of clients) each.close();
    await harness.remove();
  });

  it("an entire data directory: deleted keys stay 404 on every node, and no old value returns as a sibling", async () => {
    const keys = keyGenerator("entire");
    const [deleted, overwritten, recreated] = [keys("deleted"), keys("overwritten"), keys("recreated")];
    for (const key of [...deleted, ...overwritten, ...recreated]) await client.putBlind("carts", key, "old");
    const backup = await takeSnapshot(first);
    for (const key of [...deleted, ...recreated]) await client.delete("carts", key);
    for (const key of overwritten) await client.put(await client.get("carts", key), "new");
    await untilPurged();
    for (const key of recreated) await client.putBlind("carts", key, "new");
    await restoreSnapshot(first, backup);

    await eventually("its data to be quarantined", async () => listQuarantines(first).length === 1);
    await eventually("it to be refilled", async () => (await fetchStatus(first)).state === "serving");
    for (const each of clients) {
      for (const key of deleted) expect((await each.get("carts", key)).exists, key).to.equal(false);
      for (const key of [...overwritten, ...recreated])
        expect(textsOf(await each.get("carts", key)), key).to.deep.equal(["new"]);
    }
    expect(readLog(first)).to.include("stale_data_detected").and.include(listQuarantines(first)[0]);
  });

  it("only hints.db: a hint for a key that has since been deleted is not delivered", async () => {
    const key = "hinted key";
    const { owners, fallbacks } = await fetchAdmin<AdminPreferenceList>(
      second,
      `preference-list/carts/${encodeURIComponent(key)}`,
    );
    const ids = await Promise.all(nodes.map(async (node) => (await fetchStatus(node)).node.id));
    const owner = nodes[ids.indexOf(owners[0]!.id)]!;
    const fallback = nodes[ids.indexOf(fallbacks[0]!.id)]!;
    const other = clients[ids.indexOf(owners[1]!.id)]!;
    await stopNode(owner);
    await other.putBlind("carts", key, "old");
    await eventually(
      "the fallback node to store the hint",
      async () => Object.values((await fetchStatus(fallback)).hints.pending).length > 0,
    );
    const backup = await takeSnapshot(fallback);
    await eventually(
      "the hint to be delivered",
      async () => Object.values((await fetchStatus(fallback)).hints.pending).length === 0,
    );
    await other.delete("carts", key);
    await untilPurged();
    const { length } = listQuarantines(fallback);
    await terminateNodes([fallback], "SIGKILL");
    for (const name of listHintFiles(fallback.dataDir)) rmSync(path.join(fallback.dataDir, name));
    for (const name of listHintFiles(backup))
      cpSync(path.join(backup, name), path.join(fallback.dataDir, name));
    await up();

    await eventually(
      "its hints to be quarantined",
      async () => listQuarantines(fallback).length === length + 1,
    );
    await eventually("it to serve", async () => (await fetchStatus(fallback)).state === "serving");
    await delay(3_000);
    for (const each of clients) expect((await each.get("carts", key)).exists).to.equal(false);
    const quarantinedFiles = readdirSync(path.join(fallback.dataDir, listQuarantines(fallback).at(-1)!));
    expect(
      quarantinedFiles.every((name) => name.startsWith("hints.db")),
      "data.db is not quarantined",
    ).to.equal(true);
  });

  it("a snapshot from after the last GC round is accepted, and the node fetches only what it lacks", async () => {
    const before = keyGenerator("kept")("before");
    for (const key of before) await client.putBlind("carts", key, "v");
    await untilPurged();
    const { length } = listQuarantines(first);
    const backup = await takeSnapshot(first);
    const after = keyGenerator("kept")("after");
    for (const key of after) await client.putBlind("carts", key, "v");
    await restoreSnapshot(first, backup);
    await eventually(
      "it to recover the missing keys",
      async () => (await fetchStatus(first)).state === "serving" && readLog(first).includes("rolled_back"),
    );
    for (const key of [...before, ...after])
      expect((await clients[0]!.get("carts", key)).text(), key).to.equal("v");
    expect(listQuarantines(first)).to.have.length(length);
  });

  async function takeSnapshot(node: LocalNode): Promise<string> {
    await stopNode(node);
    const backup = mkdtempSync(path.join(harness.directory, "backup-"));
    cpSync(node.dataDir, backup, { recursive: true });
    await up();
    return backup;
  }

  async function restoreSnapshot(node: LocalNode, backup: string): Promise<void> {
    await terminateNodes([node], "SIGKILL");
    replaceDirectory(node, backup);
    await up();
  }

  /** Also deletes the node's earlier quarantine directories, which this test does not cover. */
  function replaceDirectory(node: LocalNode, backup: string): void {
    rmSync(node.dataDir, { recursive: true });
    cpSync(backup, node.dataDir, { recursive: true });
  }

  async function up(): Promise<void> {
    expectCode(await harness.upWith(ENV, "--nodes", "4"), 0);
  }

  async function untilPurged(): Promise<void> {
    await eventually("the tombstones to be purged", async () => countTombstones(nodes) === 0);
  }
});

const keyGenerator = (prefix: string) => (kind: string) =>
  Array.from({ length: 10 }, (_, i) => `${prefix}-${kind}-${i}`);

function textsOf({ siblings }: Awaited<ReturnType<DynamoClient["get"]>>): string[] {
  return siblings.map((sibling) => sibling.text());
}

function listQuarantines(node: LocalNode): string[] {
  return readdirSync(node.dataDir)
    .filter((name) => name.startsWith("quarantine-"))
    .sort();
}

function listHintFiles(directory: string): string[] {
  return readdirSync(directory).filter((name) => name.startsWith("hints.db"));
}

function readLog(node: LocalNode): string {
  return existsSync(node.logFile) ? readFileSync(node.logFile, "utf8") : "";
}

function fetchStatus(node: LocalNode): Promise<AdminStatus> {
  return fetchAdmin<AdminStatus>(node, "status");
}
