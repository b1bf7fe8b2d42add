import "./harness/default-timeouts.ts";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { AdminClient } from "../../client/admin.ts";
import { eventually } from "../support/until.ts";
import { waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { slowDown } from "../support/real/node-disks.ts";
import { countTombstones } from "./tombstones.ts";

const CLEARED = ["gone", "gone.lww", "gone.doc"];
const KEYS = 30;
const ENV = {
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "1000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "6000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "3000",
  DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "2000",
};
const MAX_WAIT_MS = 180_000;

describe("faults: bucket clear on five nodes, N=3 W=2 R=2", function () {
  this.timeout(600_000);
  let cluster: FaultCluster;

  before(async () => {
    cluster = new FaultCluster({ members: 4, unjoined: 1, partitions: 16 });
    await cluster.bootstrap(ENV);
  });
  after(() => cluster.remove());

  /** Writes keys and items to every bucket. */
  async function write(prefix: string): Promise<void> {
    const file = path.join(cluster.directory, `${prefix}.jsonl`);
    const lines = [...CLEARED, "kept"].flatMap((bucket) =>
      Array.from({ length: KEYS }, (_, i) => ({
        bucket,
        key: `${prefix}-${i}`,
        ...(i % 3 === 0 && { sort: "item" }),
        value: { i },
      })),
    );
    writeFileSync(file, lines.map((line) => `${JSON.stringify(line)}\n`).join(""));
    await cluster.command(["import", file]);
  }

  async function exported(...flags: string[]): Promise<string[]> {
    return (await cluster.command(["export", "-", ...flags])).trimEnd().split("\n").sort();
  }

  it("with hints pending, a node down and a join in progress, nothing returns after repair and GC", async () => {
    const [first, down, , , joining] = cluster.nodes;
    const isJoining = async (): Promise<boolean> =>
      (await cluster.admin<{ change: unknown }>(first!, "ring")).change !== null;
    await write("everywhere");
    await down!.terminate("SIGKILL");
    await write("hinted");
    const kept = await exported("--bucket", "kept");
    expect(kept).to.have.length(2 * KEYS);

    slowDown(joining!, 1_500);
    const { epoch } = await cluster.admin<{ epoch: number }>(first!, "ring");
    const admin = new AdminClient({
      endpoint: `http://${first!.admin}`,
      token: cluster.token,
      timeoutMs: 30_000,
    });
    await admin.beginRingChange({ changeId: "join", type: "join", epoch, joining: [cluster.idOf(joining!)] });
    admin.close();
    const running = cluster.nodes.filter((node) => node.isRunning);
    expect((await cluster.hintsPending(running))[cluster.idOf(down!)]).to.be.above(0);
    expect(await isJoining(), "before the clear").to.equal(true);
    const outputs = await Promise.all(
      CLEARED.map((name) => cluster.command(["bucket", "clear", name, "--yes"])),
    );
    expect(await isJoining(), "after the clear").to.equal(true);
    expect(outputs).to.deep.equal(CLEARED.map(() => `deleted ${2 * KEYS} keys and items\n`));

    slowDown(joining!, 0);
    await cluster.startAll();
    cluster.setMembers(cluster.nodes.map((node) => cluster.idOf(node)));
    await waitForConvergence(cluster, MAX_WAIT_MS);
    await eventually("the tombstones are purged", async () => countTombstones(cluster.nodes) === 0, {
      timeoutMs: MAX_WAIT_MS,
      pollMs: 500,
    });
    expect(await exported()).to.deep.equal(kept);
  });
});
