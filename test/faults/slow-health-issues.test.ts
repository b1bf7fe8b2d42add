import "./harness/default-timeouts.ts";
import { appendFileSync, cpSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminRing, AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterHealth, HealthIssue, HealthIssueCode } from "../../common/api/cluster.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { assertRecommends, assertFiring } from "./harness/firing-alerts.ts";
import { makeDiskSmall, removeSmallDisk } from "../support/real/node-disks.ts";
import { terminateNodes, signalNodes } from "../support/real/node-signals.ts";
import { eventually } from "../support/until.ts";

/** Like health-issues.test.ts, but for issues that take longer to appear. */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "2000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "3000",
  DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
};
const POLL_MS = 1_000;
/** Longer than the `for` duration of the `rebalancing` alert. */
const STUCK_MINUTES = 70;
const CLOCK_JUMP = new URL("harness/clock-jump.ts", import.meta.url).href;
const MINUTE_AHEAD = "--import=data:text/javascript,const{now}=Date;Date.now=()=>now()+60000";

describe("cluster: slow health issues that doctor reports, and their remedies: three real nodes", function () {
  this.timeout(300_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(() => {
    mkdirSync(first.dataDir, { recursive: true });
    makeDiskSmall(first);
    return up();
  });
  after(async () => {
    await harness.local("down");
    removeSmallDisk(first);
    await harness.remove();
  });

  it("has a replication factor of 3, although only one data directory existed at the start", async () => {
    expect((await fetchAdmin<AdminCluster>(first, "cluster")).ring).to.include({ replicas: 3 });
  });

  it("a disk that fills and no anti-entropy for an hour: fixed by freeing space and `repair`", async () => {
    await terminateNodes(nodes, "SIGTERM");
    await up({ NODE_OPTIONS: `--import=${CLOCK_JUMP}`, DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "86400000" });
    const filler = path.join(first.dataDir, "filler");
    let polls = 0;
    await untilCluster(async ({ health }) => {
      appendFileSync(filler, Buffer.alloc(1_000_000));
      // A node samples its free space every ten seconds.
      if ([15, 25].includes(++polls)) await signalNodes(nodes, "SIGWINCH");
      return health.issues.some(({ code }) => code === "disk_filling");
    });
    const getIssue = await doctor();
    assertRecommends(getIssue("disk_filling"), /expand the volume/i);
    assertRecommends(getIssue("replicas_out_of_sync"), /`dynamokv repair`/);
    rmSync(filler);
    expectCode(await harness.command(3, ["repair"]), 0);
    await untilCluster(({ health }) => health.issues.length === 0);
    await terminateNodes(nodes, "SIGTERM");
    await up();
  });

  it("a restored node while a peer replica is down: fixed by starting that replica", async () => {
    const snapshot = path.join(harness.directory, "snapshot");
    await send(first, "PUT", "gone?w=3");
    await terminateNodes([third], "SIGTERM");
    cpSync(third.dataDir, snapshot, { recursive: true });
    await up();
    await send(first, "DELETE", "gone?w=3");
    await untilCluster(async () => {
      const statuses = await Promise.all(nodes.map((node) => fetchAdmin<AdminStatus>(node, "status")));
      return statuses.every(({ storage }) => storage.keys === 0);
    });
    await terminateNodes([second, third], "SIGKILL");
    rmSync(third.dataDir, { recursive: true });
    cpSync(snapshot, third.dataDir, { recursive: true });
    harness.startOne(third, nodes, ENV);
    // One peer is not enough to confirm that the data is stale.
    assertRecommends(await untilIssue("gc_clock_conflict"), /start all members/i);
    await up();
    assertRecommends(await untilIssue("data_quarantined"), /Compare them with the cluster/);
    await untilCluster(({ health }) => health.issues.every(({ code }) => code === "data_quarantined"));
    for (const name of readdirSync(third.dataDir))
      if (name.startsWith("quarantine-")) rmSync(path.join(third.dataDir, name), { recursive: true });
    await restoreHealth();
  });

  it("lost databases while a peer replica is down: fixed by starting that replica", async () => {
    await send(first, "PUT", "kept?w=3");
    await terminateNodes([second, third], "SIGKILL");
    for (const name of readdirSync(third.dataDir))
      if (name.includes(".db")) rmSync(path.join(third.dataDir, name));
    harness.startOne(third, nodes, ENV);
    assertRecommends(await untilIssue("data_recovering"), /start (node-2|the nodes that are down)/i);
    await restoreHealth();
  });

  it("overload, a mismatched R, clock skew and a sibling explosion", async () => {
    await terminateNodes([second, third], "SIGTERM");
    harness.startOne(second, nodes, { ...ENV, DYNAMOKV_READ_QUORUM: "3" });
    await up({ DYNAMOKV_MAX_REQUESTS: "1", NODE_OPTIONS: MINUTE_AHEAD });
    for (let i = 0; i < 20; i++) await send(first, "PUT", "pile");
    await untilCluster(async ({ health }) => {
      await Promise.all(Array.from({ length: 10 }, () => send(third, "GET", "pile")));
      return health.summary.includes("node-3 shed");
    });
    const getIssue = await doctor();
    assertRecommends(getIssue("overloaded"), /add nodes or give them more CPU/i);
    assertRecommends(getIssue("sibling_explosion"), /send the context of a new read/);
    expect(getIssue("config_mismatch").message).to.include("node-2 has R=3 W=2");
    expect(getIssue("clock_skew").message).to.match(/^The clock of node-3 is .* ahead\.$/);
    await terminateNodes([second, third], "SIGTERM");
    await restoreHealth();
  });

  it("a ring change that waits for a dead node: fixed by `ring cancel` and `ring forget`", async () => {
    const fourth = harness.nodes(4)[3]!;
    // With two of three nodes down there would be no majority, so kill the new node during its transfer
    // instead.
    for (let i = 0; i < 40; i++) await send(first, "PUT", `large-${i}`, "x".repeat(200_000));
    harness.startOne(fourth, nodes, ENV);
    await untilCluster((cluster) => cluster.nodes.filter(({ responded }) => responded).length === 4);
    const join = harness.command(3, ["ring", "join", "node-4", "--yes"]);
    await untilCluster(async () => "phase" in (await fetchAdmin<object>(first, "ring/changes/current")), 20);
    await terminateNodes([fourth], "SIGKILL");
    await untilIssue("node_down");
    const change = await untilIssue("rebalancing");
    expect(change.message).to.match(/Waiting: .*node-4/);
    assertRecommends(change, /`dynamokv ring cancel`/);
    await assertFiring(
      nodes,
      [{ alertname: "DynamoKVRebalancing" }, { alertname: "DynamoKVNodeDown", node: "node-4" }],
      STUCK_MINUTES,
    );
    expectCode(await harness.command(3, ["ring", "cancel"]), 0);
    expectCode(await join, 1);
    await untilCluster(({ health }) => health.summary.includes("Tombstone GC waits for node-4"));
    expectCode(await harness.command(3, ["ring", "forget", "node-4", "--yes"]), 0);
    await untilCluster((cluster) => cluster.health.status === "ok" && cluster.change === null);
    await assertFiring(nodes, [], STUCK_MINUTES);
  });

  it("split brain after two sides have forgotten each other: fixed by emptying the disks of one side", async () => {
    await terminateNodes([second, third], "SIGKILL");
    expectCode(await harness.command(1, ["ring", "forget", "node-2", "node-3", "--yes"]), 0);
    const { members } = await fetchAdmin<AdminRing>(first, "ring");
    const forgottenIds = members.flatMap(({ id, forgotten }) => (forgotten ? id : []));
    await terminateNodes([first], "SIGKILL");
    harness.startOne(second, nodes, ENV);
    await untilUp(second);
    const secondId = (await fetchAdmin<AdminStatus>(second, "status")).node.id;
    const others = members.map(({ id }) => id).filter((id) => id !== secondId);
    expectCode(await harness.command(2, ["ring", "forget", ...others, "--yes"]), 0);
    harness.startOne(first, nodes, ENV);
    await untilUp(first);
    assertRecommends(await untilIssue("split_brain"), /direct client writes to one side only/);
    await terminateNodes([second], "SIGKILL");
    expectCode(await harness.command(1, ["ring", "leave", ...forgottenIds, "--yes"]), 0);
    for (const node of [second, third]) {
      rmSync(node.dataDir, { recursive: true });
      harness.startOne(node, nodes, ENV);
    }
    await untilCluster((cluster) => cluster.nodes.filter(({ state }) => state === "no_ring").length === 2);
    const [, join] = /`dynamokv (ring join .+)`/.exec((await untilIssue("under_replicated")).action)!;
    expectCode(await harness.command(1, [...join!.split(" "), "--yes"]), 0);
    expectCode(await harness.command(1, ["acknowledge-loss", "--yes"]), 0);
    await untilCluster(({ health }) => health.status === "ok");
  });

  async function up(env: Readonly<Record<string, string>> = {}): Promise<void> {
    expectCode(await harness.upWith({ ...ENV, ...env }, "--nodes", "3"), 0);
  }

  async function restoreHealth(): Promise<void> {
    await up();
    await untilCluster(({ health }) => health.issues.length === 0);
  }

  async function doctor(): Promise<(code: HealthIssueCode) => HealthIssue> {
    const { issues } = JSON.parse((await harness.command(3, ["doctor", "-o", "json"])).out) as ClusterHealth;
    return (code) =>
      issues.find((each) => each.code === code) ?? expect.fail(`no ${code} in ${JSON.stringify(issues)}`);
  }

  async function untilIssue(code: HealthIssueCode): Promise<HealthIssue> {
    await untilCluster(({ health }) => health.issues.some((issue) => issue.code === code));
    return (await doctor())(code);
  }

  async function untilCluster(
    condition: (cluster: AdminCluster) => boolean | Promise<boolean>,
    pollMs = POLL_MS,
  ): Promise<void> {
    const attempt = async (): Promise<void> => {
      await sleep(pollMs);
      const cluster = await fetchAdmin<AdminCluster>(first, "cluster");
      if (!(await condition(cluster))) throw new NotYet(JSON.stringify(cluster.health));
    };
    await eventually(String(condition), attempt, {
      pollMs: 0,
      isFatal: (error) => !(error instanceof NotYet),
    });
  }
});

class NotYet extends Error {}

function untilUp(node: LocalNode): Promise<unknown> {
  return eventually(() => fetchAdmin(node, "status"));
}

async function send(node: LocalNode, method: string, key: string, body = "x"): Promise<void> {
  const response = await fetch(`http://${node.client}/v1/kv/carts/${key}`, {
    method,
    // With this context, the puts of one key become siblings.
    ...(method === "PUT" && { body, headers: { "X-Dynamo-Context": "none" } }),
  });
  await response.arrayBuffer();
}
