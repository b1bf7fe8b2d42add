import "./harness/default-timeouts.ts";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually } from "../support/until.ts";

/**
 * A node keeps its identity but loses its databases or has them rolled back. The node or its peers must
 * detect this. Until it has synchronized with every peer replica, the node must not count toward read
 * quorums, but it keeps accepting writes.
 */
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

  it("does not start recovery in a new cluster or after a full restart", async () => {
    for (const node of nodes) expect((await fetchStatus(node)).recovery.recovering).to.equal(false);
    await terminateNodes(nodes, "SIGKILL");
    expectCode(await harness.up(), 0);
    await putAll(nodes, "new");
    for (const node of nodes) {
      expect(await fetchStatus(node)).to.deep.include({
        state: "serving",
        recovery: { recovering: false, partitionsRemaining: 0, waitingFor: [], peersAhead: [] },
      });
      expect(readLog(node)).not.to.include("recovery_started");
    }
  });

  it("reports recovery, does not count toward R while a peer replica is down, and accepts writes", async () => {
    await terminateNodes([second, third], "SIGKILL");
    for (const name of listDatabases(third)) rmSync(path.join(third.dataDir, name));
    harness.startOne(third, nodes, {});
    await eventually("node 3 is recovering", async () => (await fetchStatus(third)).state === "recovering");
    expect(await fetchReadiness(third)).to.equal(200);
    const { recovery, stateReason } = await fetchStatus(third);
    expect(recovery.partitionsRemaining).to.be.greaterThan(0);
    expect(stateReason).to.include("lost acknowledged data");
    expect(await fetchMetric(third, "dynamokv_recovering")).to.equal(1);
    const read = await fetch(`http://${third.client}/v1/kv/carts/key-0?timeout_ms=1000`);
    expect(read.status, "only one of two replicas counts toward R").to.equal(503);
    const one = await fetch(`http://${third.client}/v1/kv/carts/key-0?r=1&timeout_ms=1000`);
    expect([one.status, await one.text()], "the replica that has the data serves the read").to.deep.equal([
      200,
      "new",
    ]);
    const put = await fetch(`http://${third.client}/v1/kv/carts/other`, { method: "PUT", body: "x" });
    expect(put.status).to.equal(204);

    await terminateNodes([third], "SIGKILL");
    harness.startOne(third, nodes, {});
    await eventually(
      "node 3 resumes its recovery",
      async () => (await fetchStatus(third)).state === "recovering",
    );

    harness.startOne(second, nodes, {});
    await eventually("node 3 has recovered", async () => (await fetchStatus(third)).state === "serving");
    expect(readLog(third)).to.include("recovery_finished");
    expect(await fetchMetric(third, "dynamokv_recovering")).to.equal(0);
    await expectAll([third], "new");
  });

  it("detects rolled-back databases even if its ack log was rolled back too", async () => {
    await eventually("all nodes are serving", async () =>
      (await fetchStatuses()).every(({ state }) => state === "serving"),
    );
    const backup = mkdtempSync(path.join(harness.directory, "backup-"));
    await terminateNodes([third], "SIGKILL");
    for (const name of [...listDatabases(third), "ack-log.json"])
      cpSync(path.join(third.dataDir, name), path.join(backup, name));
    expectCode(await harness.up(), 0);
    await putAll(nodes, "newest");
    const earlierRollbacks = countOccurrences(readLog(third), "rolled_back");
    await terminateNodes([third], "SIGKILL");
    for (const name of listDatabases(third)) rmSync(path.join(third.dataDir, name));
    mkdirSync(third.dataDir, { recursive: true });
    cpSync(backup, third.dataDir, { recursive: true });
    expectCode(await harness.up(), 0);
    await eventually(
      "its peers report the rollback",
      async () => countOccurrences(readLog(third), "rolled_back") > earlierRollbacks,
    );
    await eventually("node 3 has recovered", async () => (await fetchStatus(third)).state === "serving");
    await expectAll([third], "newest");

    const { length } = readLog(third);
    await terminateNodes([third], "SIGKILL");
    expectCode(await harness.up(), 0);
    await putAll(nodes, "last");
    expect(readLog(third).slice(length), "recovery does not start again").not.to.include("recovery_started");
  });

  async function putAll(endpoints: readonly LocalNode[], value: string): Promise<void> {
    const client = createClient(endpoints);
    for (const key of keys) await client.put(await client.get("carts", key), value);
    client.close();
  }

  async function expectAll(endpoints: readonly LocalNode[], value: string): Promise<void> {
    const client = createClient(endpoints);
    for (const key of keys) expect((await client.get("carts", key)).text(), key).to.equal(value);
    client.close();
  }

  function fetchStatuses(): Promise<AdminStatus[]> {
    return Promise.all(nodes.map(fetchStatus));
  }
});

function createClient(nodes: readonly LocalNode[]): DynamoClient {
  const endpoints = nodes.map((node) => `http://${node.client}`);
  return new DynamoClient({ endpoints, timeoutMs: 30_000 });
}

async function fetchStatus(node: LocalNode): Promise<AdminStatus> {
  return (await (await fetch(`http://${node.admin}/admin/v1/status`)).json()) as AdminStatus;
}

async function fetchReadiness(node: LocalNode): Promise<number> {
  return (await fetch(`http://${node.admin}/readyz`)).status;
}

async function fetchMetric(node: LocalNode, name: string): Promise<number> {
  const text = await (await fetch(`http://${node.admin}/metrics`)).text();
  return Number(new RegExp(`^${name} (\\d+)$`, "m").exec(text)?.[1]);
}

function listDatabases(node: LocalNode): string[] {
  return readdirSync(node.dataDir).filter((name) => /^(data|hints)\.db/.test(name));
}

function readLog(node: LocalNode): string {
  return readFileSync(node.logFile, "utf8");
}

function countOccurrences(text: string, part: string): number {
  return text.split(part).length - 1;
}
