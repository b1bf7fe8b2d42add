import "./harness/default-timeouts.ts";
import { mkdirSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { ensureClusterSecret } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import type { ClusterHealth, HealthIssue, HealthIssueCode } from "../../common/api/cluster.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { assertRecommends, assertFiring } from "./harness/firing-alerts.ts";
import { fillDisk, freeDisk, makeDiskSmall, removeSmallDisk } from "../support/real/node-disks.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually, until } from "../support/until.ts";

/**
 * Provokes each health issue on real nodes. `dynamokv doctor` must report it, the matching alert must fire,
 * and the recommended action must fix it. Issues that take longer to appear are in
 * slow-health-issues.test.ts.
 */

describe("cluster: health issues that doctor reports, and their remedies: three real nodes, N=3 R=2 W=2", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    await ensureClusterSecret(path.join(harness.directory, "cluster-secret"));
    mkdirSync(third.dataDir, { recursive: true });
    makeDiskSmall(third);
    for (const node of nodes) harness.startOne(node, nodes, {});
  });

  after(async () => {
    await harness.local("down");
    removeSmallDisk(third);
    await harness.remove();
  });

  it("nodes without a ring: fixed by `ring bootstrap`", async () => {
    const { action } = await untilIssue("no_ring");
    expect(action).to.include("`dynamokv ring bootstrap`");
    expectCode(await harness.command(3, ["ring", "bootstrap"]), 0);
    await untilHealthy();
    // Registers these nodes with the `local` commands.
    expectCode(await harness.up(), 0);
  });

  it("a node that is down, with hints pending for it: fixed by `local start`", async () => {
    expectCode(await harness.local("stop", "node-3"), 0);
    const nodeDown = await untilIssue("node_down");
    expect(nodeDown.nodes).to.deep.equal(["node-3"]);
    assertRecommends(nodeDown, /restart (?:node-3|it|the node)/i);
    await assertFiring([first, second], [{ alertname: "DynamoKVNodeDown", node: "node-3" }]);
    await writeKeys();
    expect((await untilIssue("hints_pending")).message).to.match(/(?:hint is|hints are) pending for node-3/);
    expectCode(await harness.local("start", "node-3"), 0);
    await untilHealthy();
  });

  it("lost quorum: exit code 6 until the nodes are back", async () => {
    await terminateNodes([second, third], "SIGKILL");
    expect((await untilIssue("quorum_lost")).nodes).to.have.members(["node-2", "node-3"]);
    expect((await untilIssue("write_quorum_lost")).action).to.include("Restart them");
    expect((await harness.command(3, ["status"])).code).to.equal(6);
    await assertFiring(
      [first],
      [
        { alertname: "DynamoKVNodeDown", node: "node-2" },
        { alertname: "DynamoKVNodeDown", node: "node-3" },
        { alertname: "DynamoKVQuorumLost" },
        { alertname: "DynamoKVWriteQuorumLost" },
      ],
    );
    expectCode(await harness.up(), 0);
    await untilHealthy();
  });

  it("a full disk: fixed by freeing space", async () => {
    fillDisk(third);
    await until("node-3 rejects writes", async () => {
      await writeKeys();
      return (await listIssues()).some(({ code }) => code === "disk_full");
    });
    const diskFull = await untilIssue("disk_full");
    expect(diskFull.nodes).to.deep.equal(["node-3"]);
    assertRecommends(diskFull, /free up space on its volume/i);
    await assertFiring(nodes, [{ alertname: "DynamoKVDiskFull", node: "node-3" }]);
    freeDisk(third);
    await untilHealthy();
  });

  /** Runs `doctor` against all nodes, whether or not they are running. */
  async function runDoctor(): Promise<ClusterHealth | undefined> {
    const { out } = await harness.command(3, ["doctor", "--output", "json"]);
    return out === "" ? undefined : (JSON.parse(out) as ClusterHealth);
  }

  async function listIssues(): Promise<readonly HealthIssue[]> {
    return (await runDoctor())?.issues ?? [];
  }

  function untilIssue(code: HealthIssueCode): Promise<HealthIssue> {
    return eventually(`doctor reports ${code}`, async () => {
      const issues = await listIssues();
      return issues.find((issue) => issue.code === code) ?? expect.fail(JSON.stringify(issues));
    });
  }

  async function untilHealthy(): Promise<void> {
    await eventually("doctor reports no issues", async () => {
      const health = await runDoctor();
      expect(health, JSON.stringify(health)).to.deep.include({ status: "ok", issues: [] });
    });
  }

  async function writeKeys(): Promise<void> {
    const client = new DynamoClient({ endpoints: [`http://${first.client}`, `http://${second.client}`] });
    for (let i = 0; i < 20; i++) await client.putBlind("carts", `key-${i}`, "x".repeat(1_000));
    client.close();
  }
});
