import { mkdirSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { ensureClusterSecret } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import type { ClusterHealth, Finding, HealthIssueCode } from "../../common/api/cluster.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { assertAdvised, assertFiring } from "./harness/firing-alerts.ts";
import { fillDisk, freeDisk, makeDiskSmall, removeSmallDisk } from "./harness/node-disks.ts";
import { endAtOnce } from "./harness/node-signals.ts";

/**
 * Provokes each health issue on real nodes. `dynamokv doctor` must report it, the matching alert must fire,
 * and the recommended action must fix it. Issues that take longer to appear are in
 * slow-health-issues.test.ts.
 */
const MAX_WAIT_MS = 60_000;
const POLL_MS = 200;

describe("cluster: troubles that doctor names, and what mends them: three real nodes, N=3 R=2 W=2", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    await ensureClusterSecret(path.join(harness.directory, "cluster-secret"));
    mkdirSync(third.dataDir, { recursive: true });
    makeDiskSmall(third);
    for (const node of nodes) harness.startAlone(node, nodes, {});
  });

  after(async () => {
    await harness.local("down");
    removeSmallDisk(third);
    await harness.remove();
  });

  it("nodes without a ring: `ring bootstrap`", async () => {
    const { next } = await untilFound("no_ring");
    expect(next).to.include("`dynamokv ring bootstrap`");
    expectCode(await harness.command(3, ["ring", "bootstrap"]), 0);
    await untilWell();
    // Registers these nodes with the `local` commands.
    expectCode(await harness.up(), 0);
  });

  it("a node that is away, and the writes that wait for it: `local start`", async () => {
    expectCode(await harness.local("stop", "node-3"), 0);
    const away = await untilFound("node_down");
    expect(away.nodes).to.deep.equal(["node-3"]);
    assertAdvised(away, /start (?:node-3|it) again/i);
    await assertFiring([first, second], [{ alertname: "node_down", node: "node-3" }]);
    await putSome();
    expect((await untilFound("hints_pending")).text).to.match(/writes? waits? for node-3/);
    expectCode(await harness.local("start", "node-3"), 0);
    await untilWell();
  });

  it("no majority: exit code 6, until the nodes are back", async () => {
    await endAtOnce([second, third], "SIGKILL");
    expect((await untilFound("quorum_lost")).nodes).to.have.members(["node-2", "node-3"]);
    expect((await untilFound("write_quorum_lost")).next).to.include("Bring nodes back");
    expect((await harness.command(3, ["status"])).code).to.equal(6);
    await assertFiring(
      [first],
      [
        { alertname: "node_down", node: "node-2" },
        { alertname: "node_down", node: "node-3" },
        { alertname: "quorum_lost" },
        { alertname: "write_quorum_lost" },
      ],
    );
    expectCode(await harness.up(), 0);
    await untilWell();
  });

  it("a full disk: free space", async () => {
    fillDisk(third);
    await until("node-3 refuses writes", async () => {
      await putSome();
      return (await findings()).some(({ code }) => code === "disk_full");
    });
    const full = await untilFound("disk_full");
    expect(full.nodes).to.deep.equal(["node-3"]);
    assertAdvised(full, /free space on its volume/i);
    await assertFiring(nodes, [{ alertname: "disk_full", node: "node-3" }]);
    freeDisk(third);
    await untilWell();
  });

  /** Runs `doctor` against all nodes, whether or not they are running. */
  async function verdict(): Promise<ClusterHealth | undefined> {
    const { out } = await harness.command(3, ["doctor", "--output", "json"]);
    return out === "" ? undefined : (JSON.parse(out) as ClusterHealth);
  }

  async function findings(): Promise<readonly Finding[]> {
    return (await verdict())?.findings ?? [];
  }

  async function untilFound(code: HealthIssueCode): Promise<Finding> {
    let found: Finding | undefined;
    await until(`doctor says ${code}`, async () => {
      found = (await findings()).find((finding) => finding.code === code);
      return found !== undefined;
    });
    return found!;
  }

  async function untilWell(): Promise<void> {
    await until("doctor finds nothing", async () => {
      const said = await verdict();
      return said?.level === "ok" && said.findings.length === 0;
    });
  }

  async function until(what: string, isSo: () => Promise<boolean>): Promise<void> {
    const deadlineMs = performance.now() + MAX_WAIT_MS;
    while (!(await isSo())) {
      if (performance.now() > deadlineMs)
        throw new Error(`not within ${MAX_WAIT_MS} ms: ${what}; doctor: ${JSON.stringify(await verdict())}`);
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    }
  }

  async function putSome(): Promise<void> {
    const client = new DynamoClient({ endpoints: [`http://${first.client}`, `http://${second.client}`] });
    for (let i = 0; i < 20; i++) await client.putBlind("carts", `key-${i}`, "x".repeat(1_000));
    client.close();
  }
});
