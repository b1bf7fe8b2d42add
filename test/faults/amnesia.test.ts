import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { runningPid } from "../../cli/local/process.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { expectCode, LocalClusterHarness, startNode } from "../integration/local-cluster-harness.ts";
import { endAtOnce } from "./harness/node-signals.ts";

/**
 * A node keeps its identity but loses its databases or has them rolled back. The node or its peers must
 * detect this. Until it has synchronized with every peer replica, the node must not count toward read
 * quorums, but it keeps accepting writes.
 */
const MAX_STATE_MS = 60_000;
const POLL_MS = 50;
const keys = Array.from({ length: 200 }, (_, i) => `key-${i}`);

describe("cluster: amnesia: N=3 R=2 W=2 on three nodes", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    await putAll(nodes, "old");
  });
  after(() => harness.remove());

  it("is not recovering in a new cluster, nor after all of it restarted", async () => {
    for (const node of nodes) expect((await status(node)).recovery.recovering).to.equal(false);
    await endAtOnce(nodes, "SIGKILL");
    expectCode(await harness.up(), 0);
    await putAll(nodes, "new");
    for (const node of nodes) {
      expect(await status(node)).to.deep.include({
        state: "serving",
        recovery: { recovering: false, partitionsRemaining: 0, waitingFor: [], peersAhead: [] },
      });
      expect(logOf(node)).not.to.include("recovery_started");
    }
  });

  it("says so and is no vote while a co-owner is away, and takes writes", async () => {
    const flags = await flagsOf(third);
    const flagsOfSecond = await flagsOf(second);
    await endAtOnce([second, third], "SIGKILL");
    for (const name of databasesOf(third)) rmSync(path.join(third.dataDir, name));
    startNode(third, flags);
    await until("third is recovering", async () => (await status(third)).state === "recovering");
    expect(await ready(third)).to.equal(200);
    const { recovery, stateReason } = await status(third);
    expect(recovery.partitionsRemaining).to.be.greaterThan(0);
    expect(stateReason).to.include("lost acknowledged data");
    expect(await metric(third, "dynamokv_recovering")).to.equal(1);
    const read = await fetch(`http://${third.client}/v1/kv/carts/key-0?timeout_ms=1000`);
    expect(read.status, "one vote of two").to.equal(503);
    const one = await fetch(`http://${third.client}/v1/kv/carts/key-0?r=1&timeout_ms=1000`);
    expect([one.status, await one.text()], "the vote is the one that knows").to.deep.equal([200, "new"]);
    const put = await fetch(`http://${third.client}/v1/kv/carts/other`, { method: "PUT", body: "x" });
    expect(put.status).to.equal(204);

    await endAtOnce([third], "SIGKILL");
    startNode(third, flags);
    await until("third goes on", async () => (await status(third)).state === "recovering");

    startNode(second, flagsOfSecond);
    await until("third has got all back", async () => (await status(third)).state === "serving");
    expect(logOf(third)).to.include("recovery_finished");
    expect(await metric(third, "dynamokv_recovering")).to.equal(0);
    await expectAll([third], "new");
  });

  it("recognises databases of the day before, also where its own notes are as old", async () => {
    await until("all serve", async () => (await statuses()).every(({ state }) => state === "serving"));
    const backup = mkdtempSync(path.join(harness.directory, "backup-"));
    await endAtOnce([third], "SIGKILL");
    for (const name of [...databasesOf(third), "ack-log.json"])
      cpSync(path.join(third.dataDir, name), path.join(backup, name));
    expectCode(await harness.up(), 0);
    await putAll(nodes, "newest");
    const told = countOf(logOf(third), "rolled_back");
    await endAtOnce([third], "SIGKILL");
    for (const name of databasesOf(third)) rmSync(path.join(third.dataDir, name));
    mkdirSync(third.dataDir, { recursive: true });
    cpSync(backup, third.dataDir, { recursive: true });
    expectCode(await harness.up(), 0);
    await until("its peers told it", async () => countOf(logOf(third), "rolled_back") > told);
    await until("third has got all back", async () => (await status(third)).state === "serving");
    await expectAll([third], "newest");

    const { length } = logOf(third);
    await endAtOnce([third], "SIGKILL");
    expectCode(await harness.up(), 0);
    await putAll(nodes, "last");
    expect(logOf(third).slice(length), "that is over").not.to.include("recovery_started");
  });

  async function putAll(to: readonly LocalNode[], value: string): Promise<void> {
    const client = clientOf(to);
    for (const key of keys) await client.put(await client.get("carts", key), value);
    client.close();
  }

  async function expectAll(of: readonly LocalNode[], value: string): Promise<void> {
    const client = clientOf(of);
    for (const key of keys) expect((await client.get("carts", key)).text(), key).to.equal(value);
    client.close();
  }

  function statuses(): Promise<AdminStatus[]> {
    return Promise.all(nodes.map(status));
  }
});

function clientOf(nodes: readonly LocalNode[]): DynamoClient {
  const endpoints = nodes.map((node) => `http://${node.client}`);
  return new DynamoClient({ endpoints, timeoutMs: 30_000 });
}

async function status(node: LocalNode): Promise<AdminStatus> {
  return (await (await fetch(`http://${node.admin}/admin/v1/status`)).json()) as AdminStatus;
}

async function ready(node: LocalNode): Promise<number> {
  return (await fetch(`http://${node.admin}/readyz`)).status;
}

async function metric(node: LocalNode, name: string): Promise<number> {
  const text = await (await fetch(`http://${node.admin}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\d+)$`, "m").exec(text)?.[1]);
}

/** Polls until `condition` is true. An error counts as false, because the node may still be starting. */
async function until(what: string, isSo: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + MAX_STATE_MS;
  for (;;) {
    const now = await isSo().catch(() => false);
    if (now) return;
    if (performance.now() > deadlineMs) throw new Error(`not within ${MAX_STATE_MS} ms: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

function databasesOf(node: LocalNode): string[] {
  return readdirSync(node.dataDir).filter((name) => /^(data|hints)\.db/.test(name));
}

function logOf(node: LocalNode): string {
  return readFileSync(node.logFile, "utf8");
}

function countOf(text: string, part: string): number {
  return text.split(part).length - 1;
}

/** Returns the flags of the node's running process, so that the test can restart only this node. */
async function flagsOf(node: LocalNode): Promise<string[]> {
  const pid = await runningPid(node);
  if (pid === undefined) throw new Error(`node ${node.index} is not running`);
  return readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(2, -1);
}
