import { cpSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { stopNode } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList, AdminStatus } from "../../common/api/admin.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { endAtOnce } from "./harness/node-signals.ts";
import { countTombstones } from "./tombstones.ts";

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
const MAX_WAIT_MS = 120_000;
const POLL_MS = 100;

describe("cluster: copies of before the last seal round are put back, N=3 R=2 W=2 on four nodes", function () {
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

  it("a whole data directory: deleted keys are 404 on every node, and no old value stands beside a new one", async () => {
    const keys = namesOf("whole");
    const [gone, overwritten, anew] = [keys("gone"), keys("overwritten"), keys("anew")];
    for (const key of [...gone, ...overwritten, ...anew]) await client.putBlind("carts", key, "old");
    const backup = await copyOf(first);
    for (const key of [...gone, ...anew]) await client.delete("carts", key);
    for (const key of overwritten) await client.put(await client.get("carts", key), "new");
    await untilForgotten();
    for (const key of anew) await client.putBlind("carts", key, "new");
    await putBack(first, backup);

    await until("its copies to be set aside", async () => asideOf(first).length === 1);
    await until("it to be filled", async () => (await statusOf(first)).state === "serving");
    for (const each of clients) {
      for (const key of gone) expect((await each.get("carts", key)).exists, key).to.equal(false);
      for (const key of [...overwritten, ...anew])
        expect(textsOf(await each.get("carts", key)), key).to.deep.equal(["new"]);
    }
    expect(logOf(first)).to.include("stale_data_detected").and.include(asideOf(first)[0]);
  });

  it("hints.db alone: what it kept for an owner that has deleted it since is not handed over", async () => {
    const key = "kept for another";
    const { owners, fallbacks } = await adminAnswer<AdminPreferenceList>(
      second,
      `preference-list/carts/${encodeURIComponent(key)}`,
    );
    const ids = await Promise.all(nodes.map(async (node) => (await statusOf(node)).node.id));
    const owner = nodes[ids.indexOf(owners[0]!.id)]!;
    const standIn = nodes[ids.indexOf(fallbacks[0]!.id)]!;
    const other = clients[ids.indexOf(owners[1]!.id)]!;
    await stopNode(owner);
    await other.putBlind("carts", key, "old");
    await until(
      "the stand-in to keep it",
      async () => Object.values((await statusOf(standIn)).hints.pending).length > 0,
    );
    const backup = await copyOf(standIn);
    await until(
      "it to go home",
      async () => Object.values((await statusOf(standIn)).hints.pending).length === 0,
    );
    await other.delete("carts", key);
    await untilForgotten();
    const { length } = asideOf(standIn);
    await endAtOnce([standIn], "SIGKILL");
    for (const name of hintsIn(standIn.dataDir)) rmSync(path.join(standIn.dataDir, name));
    for (const name of hintsIn(backup)) cpSync(path.join(backup, name), path.join(standIn.dataDir, name));
    await up();

    await until("its hints to be set aside", async () => asideOf(standIn).length === length + 1);
    await until("it to serve", async () => (await statusOf(standIn)).state === "serving");
    await delay(3_000);
    for (const each of clients) expect((await each.get("carts", key)).exists).to.equal(false);
    const aside = readdirSync(path.join(standIn.dataDir, asideOf(standIn).at(-1)!));
    expect(
      aside.every((name) => name.startsWith("hints.db")),
      "data.db stays",
    ).to.equal(true);
  });

  it("a copy of after the last round is kept: the node copies only what it lacks", async () => {
    const before = namesOf("kept")("before");
    for (const key of before) await client.putBlind("carts", key, "v");
    await untilForgotten();
    const { length } = asideOf(first);
    const backup = await copyOf(first);
    const after = namesOf("kept")("after");
    for (const key of after) await client.putBlind("carts", key, "v");
    await putBack(first, backup);
    await until(
      "it to have got back the rest",
      async () => (await statusOf(first)).state === "serving" && logOf(first).includes("rolled_back"),
    );
    for (const key of [...before, ...after])
      expect((await clients[0]!.get("carts", key)).text(), key).to.equal("v");
    expect(asideOf(first)).to.have.length(length);
  });

  async function copyOf(node: LocalNode): Promise<string> {
    await stopNode(node);
    const backup = mkdtempSync(path.join(harness.directory, "backup-"));
    cpSync(node.dataDir, backup, { recursive: true });
    await up();
    return backup;
  }

  async function putBack(node: LocalNode, backup: string): Promise<void> {
    await endAtOnce([node], "SIGKILL");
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

  async function untilForgotten(): Promise<void> {
    await until("what was deleted to be forgotten", async () => countTombstones(nodes) === 0);
  }
});

const namesOf = (scene: string) => (kind: string) =>
  Array.from({ length: 10 }, (_, i) => `${scene}-${kind}-${i}`);

function textsOf({ siblings }: Awaited<ReturnType<DynamoClient["get"]>>): string[] {
  return siblings.map((sibling) => sibling.text());
}

function asideOf(node: LocalNode): string[] {
  return readdirSync(node.dataDir)
    .filter((name) => name.startsWith("quarantine-"))
    .sort();
}

function hintsIn(directory: string): string[] {
  return readdirSync(directory).filter((name) => name.startsWith("hints.db"));
}

function logOf(node: LocalNode): string {
  return existsSync(node.logFile) ? readFileSync(node.logFile, "utf8") : "";
}

function statusOf(node: LocalNode): Promise<AdminStatus> {
  return adminAnswer<AdminStatus>(node, "status");
}

/** Polls until `condition` is true. An error counts as false, because the node may still be starting. */
async function until(what: string, isSo: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + MAX_WAIT_MS;
  while (!(await isSo().catch(() => false))) {
    if (performance.now() > deadlineMs) throw new Error(`waited ${MAX_WAIT_MS} ms for ${what}`);
    await delay(POLL_MS);
  }
}
