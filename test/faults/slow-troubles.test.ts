import { appendFileSync, cpSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { untilAnswered } from "../../bench/servers.ts";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterHealth, Finding, HealthIssueCode } from "../../common/api/cluster.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { dynamokv, expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { assertAdvised, assertFiring } from "./harness/firing-alerts.ts";
import { makeDiskSmall, removeSmallDisk } from "./harness/node-disks.ts";
import { endAtOnce, signalAtOnce } from "./harness/node-signals.ts";

/** Like health-issues.test.ts, but for issues that take longer to appear. */
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "2000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "1000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "2000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "3000",
  DYNAMOKV_SHUTDOWN_DELAY_MS: "0",
};
const MAX_WAIT_MS = 90_000;
const POLL_MS = 1_000;
/** Longer than the `for` duration of the `rebalancing` alert. */
const STUCK_MINUTES = 70;
const LEAPING_CLOCK = new URL("harness/leaping-clock.ts", import.meta.url).href;
const MINUTE_AHEAD = "--import=data:text/javascript,const{now}=Date;Date.now=()=>now()+60000";

describe("cluster: slow troubles that doctor names, and what mends them: three real nodes", function () {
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

  it("has three copies of each key, though only one data directory was there at the start", async () => {
    expect((await adminAnswer<AdminCluster>(first, "cluster")).ring).to.include({ replicas: 3 });
  });

  it("an hour in which a disk fills and nothing is compared: free space, and `repair`", async () => {
    await endAtOnce(nodes, "SIGTERM");
    await up({ NODE_OPTIONS: `--import=${LEAPING_CLOCK}`, DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "86400000" });
    const filler = path.join(first.dataDir, "filler");
    let looks = 0;
    await until(async ({ verdict }) => {
      appendFileSync(filler, Buffer.alloc(1_000_000));
      // A node samples its free space every ten seconds.
      if ([15, 25].includes(++looks)) await signalAtOnce(nodes, "SIGWINCH");
      return verdict.findings.some(({ code }) => code === "disk_filling");
    });
    const found = await doctor();
    assertAdvised(found("disk_filling"), /enlarge the volume/i);
    assertAdvised(found("replicas_out_of_sync"), /`dynamokv repair`/);
    rmSync(filler);
    expectCode(await harness.command(3, ["repair"]), 0);
    await until(({ verdict }) => verdict.findings.length === 0);
    await endAtOnce(nodes, "SIGTERM");
    await up();
  });

  it("an old copy while a co-owner is away: start that one", async () => {
    const copy = path.join(harness.directory, "copy");
    await send(first, "PUT", "gone?w=3");
    await endAtOnce([third], "SIGTERM");
    cpSync(third.dataDir, copy, { recursive: true });
    await up();
    await send(first, "DELETE", "gone?w=3");
    await until(async () => {
      const statuses = await Promise.all(nodes.map((node) => adminAnswer<AdminStatus>(node, "status")));
      return statuses.every(({ storage }) => storage.keys === 0);
    });
    await endAtOnce([second, third], "SIGKILL");
    rmSync(third.dataDir, { recursive: true });
    cpSync(copy, third.dataDir, { recursive: true });
    harness.startAlone(third, nodes, ENV);
    assertAdvised(await untilFound("stale_data"), /start the(?:se)? nodes/i);
    await mend();
  });

  it("lost databases while a co-owner is away: keep all others running", async () => {
    await send(first, "PUT", "kept?w=3");
    await endAtOnce([second, third], "SIGKILL");
    for (const name of readdirSync(third.dataDir))
      if (name.includes(".db")) rmSync(path.join(third.dataDir, name));
    harness.startAlone(third, nodes, ENV);
    assertAdvised(await untilFound("data_recovering"), /keep all other nodes running/);
    await mend();
  });

  it("too much load, another R, a wrong clock and piles of siblings", async () => {
    await endAtOnce([second, third], "SIGTERM");
    harness.startAlone(second, nodes, { ...ENV, DYNAMOKV_READ_QUORUM: "3" });
    await up({ DYNAMOKV_MAX_REQUESTS: "1", NODE_OPTIONS: MINUTE_AHEAD });
    for (let i = 0; i < 20; i++) await send(first, "PUT", "pile");
    await until(async ({ verdict }) => {
      await Promise.all(Array.from({ length: 10 }, () => send(third, "GET", "pile")));
      return verdict.headline.includes("node-3 refused");
    });
    const found = await doctor();
    assertAdvised(found("overloaded"), /add nodes, or give them more CPU/i);
    assertAdvised(found("sibling_explosion"), /read, merge and write back/);
    expect(found("config_mismatch").text).to.include("node-2 has R=3 W=2");
    expect(found("clock_skew").text).to.match(/^The clock of node-3 is .* ahead\.$/);
    await endAtOnce([second, third], "SIGTERM");
    await mend();
  });

  it("a ring change that waits for a dead node: `ring cancel`", async () => {
    const fourth = harness.nodes(4)[3]!;
    // With two of three nodes down there would be no majority, so kill the new node during its transfer
    // instead.
    for (let i = 0; i < 40; i++) await send(first, "PUT", `large-${i}`, "x".repeat(200_000));
    harness.startAlone(fourth, nodes, ENV);
    await until((cluster) => cluster.nodes.filter(({ answered }) => answered).length === 4);
    const join = harness.command(3, ["ring", "join", "node-4", "--yes"]);
    await until(async () => "phase" in (await adminAnswer<object>(first, "ring/changes/current")), 20);
    await endAtOnce([fourth], "SIGKILL");
    await untilFound("node_down");
    const change = await untilFound("rebalancing");
    expect(change.text).to.match(/It waits: .*node-4/);
    assertAdvised(change, /`dynamokv ring cancel`/);
    await assertFiring(
      nodes,
      [{ alertname: "rebalancing" }, { alertname: "node_down", node: "node-4" }],
      STUCK_MINUTES,
    );
    expectCode(await harness.command(3, ["ring", "cancel"]), 0);
    expectCode(await join, 1);
    await until((cluster) => cluster.verdict.level === "ok" && cluster.change === null);
    await assertFiring(nodes, [], STUCK_MINUTES);
  });

  it("a ring that was recovered with one node has too few copies", async () => {
    await endAtOnce([second, third], "SIGKILL");
    await untilFound("quorum_lost");
    expectCode(await harness.command(1, ["ring", "recover", "--survivors", "node-1", "--yes"]), 0);
    assertAdvised(await untilFound("under_replicated"), /`dynamokv ring join`/);
  });

  it("a second side that was recovered too: its nodes join again with empty disks", async () => {
    await endAtOnce([first], "SIGKILL");
    harness.startAlone(second, nodes, ENV);
    const secret = ["--secret-file", path.join(harness.directory, "cluster-secret")];
    const recover = [
      "ring",
      "recover",
      "--survivors",
      "node-2",
      "--yes",
      "--admin",
      `http://${second.admin}`,
    ];
    await untilUp(second);
    expectCode(await dynamokv([...recover, ...secret]), 0);
    harness.startAlone(first, nodes, ENV);
    await untilUp(first);
    assertAdvised(await untilFound("split_brain"), /let clients write to one side only/);
    await endAtOnce([second], "SIGKILL");
    for (const node of [second, third]) {
      rmSync(node.dataDir, { recursive: true });
      harness.startAlone(node, nodes, ENV);
    }
    await until((cluster) => cluster.nodes.filter(({ state }) => state === "no_ring").length === 2);
    expectCode(await harness.command(1, ["ring", "join", "node-2", "node-3", "--yes"]), 0);
    await until(({ verdict }) => verdict.level === "ok");
  });

  async function up(env: Readonly<Record<string, string>> = {}): Promise<void> {
    expectCode(await harness.upWith({ ...ENV, ...env }, "--nodes", "3"), 0);
  }

  async function mend(): Promise<void> {
    await up();
    await until(({ verdict }) => verdict.findings.length === 0);
  }

  async function doctor(): Promise<(code: HealthIssueCode) => Finding> {
    const { findings } = JSON.parse((await harness.command(3, ["doctor", "-o", "json"])).out) as ClusterHealth;
    return (code) =>
      findings.find((each) => each.code === code) ?? expect.fail(`no ${code} in ${JSON.stringify(findings)}`);
  }

  async function untilFound(code: HealthIssueCode): Promise<Finding> {
    await until(({ verdict }) => verdict.findings.some((finding) => finding.code === code));
    return (await doctor())(code);
  }

  async function until(
    isSo: (cluster: AdminCluster) => boolean | Promise<boolean>,
    pollMs = POLL_MS,
  ): Promise<void> {
    const deadlineMs = performance.now() + MAX_WAIT_MS;
    for (;;) {
      await sleep(pollMs);
      const cluster = await adminAnswer<AdminCluster>(first, "cluster");
      if (await isSo(cluster)) return;
      if (performance.now() > deadlineMs)
        throw new Error(`waited in vain: ${JSON.stringify(cluster.verdict)}`);
    }
  }
});

function untilUp(node: LocalNode): Promise<unknown> {
  return untilAnswered(() => adminAnswer(node, "status"));
}

async function send(node: LocalNode, method: string, key: string, body = "x"): Promise<void> {
  const answer = await fetch(`http://${node.client}/v1/kv/carts/${key}`, {
    method,
    ...(method === "PUT" && { body }),
  });
  await answer.arrayBuffer();
}
