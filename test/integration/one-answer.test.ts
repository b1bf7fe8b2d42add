import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { partitionOf, positionOf } from "../../client/routing.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { arePartitionsUnserved, canRead } from "../../common/api/health.ts";
import { projectRoot } from "../architecture/source-tree.ts";
import { endAtOnce, signalAtOnce } from "../faults/harness/node-signals.ts";
import { adminAnswer } from "./admin-answer.ts";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";

/** Any single node reports the health of the entire cluster, and its report is accurate. */
const MAX_WAIT_MS = 60_000;
const CALLERS = 100;
const GETS_AT_ONCE = 16;

describe("cluster: one node answers for all four, N=3 R=2 W=2", function () {
  this.timeout(180_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const [first, , third, fourth] = nodes;

  before(async () => void expectCode(await harness.up("--nodes", "4"), 0));
  after(() => harness.remove());

  it("shows all of them to somebody who reaches only one", async () => {
    const { out } = expectCode(await harness.command(1, ["status"]), 0);
    for (const { name } of nodes) expect(out).to.match(new RegExp(`^${name} +serving`, "m"));
  });

  it("has every metric that alerts and dashboard use", async () => {
    const metrics = await (await fetch(`http://${first!.admin}/metrics`)).text();
    const files = ["alerts.yaml", "dashboard.json"].map((file) =>
      readFileSync(join(projectRoot(), "charts/dynamokv/files", file), "utf8"),
    );
    const used = files.join().match(/\bdynamokv_(?!operator_|cluster_condition)\w+/g)!;
    const missing = [...used, "dynamokv_planted"].filter(
      (name) => !metrics.includes(`# TYPE ${name.replace(/_bucket$/, "")} `),
    );
    expect(missing).to.deep.equal(["dynamokv_planted"]);
  });

  it(`answers ${CALLERS} callers at once while a node is frozen`, async () => {
    await signalAtOnce([fourth!], "SIGSTOP");
    try {
      await until(async () => {
        const seen = await Promise.all(Array.from({ length: CALLERS }, () => clusterSeen()));
        return seen.every((cluster) => awayIn(cluster).join() === "node-4");
      });
    } finally {
      await signalAtOnce([fourth!], "SIGCONT");
    }
  });

  it("counts exactly the partitions whose reads fail while two nodes are dead", async () => {
    await endAtOnce([third!, fourth!], "SIGKILL");
    const unread = ({ nodes: all }: AdminCluster): string[] =>
      all.filter((node) => !canRead(node)).map(({ name }) => name);
    await until(async () => unread(await clusterSeen()).join() === "node-3,node-4");
    const { ring, nodes: seen, verdict } = await clusterSeen();
    const owners = ring!.owners!;
    const unserved = arePartitionsUnserved({ ...ring!, owners }, (i) => canRead(seen[i]!));
    const failing = await failingPartitions(ring!.partitions);
    expect(failing).to.deep.equal(
      unserved.flatMap((isUnserved, partition) => (isUnserved ? [partition] : [])),
    );
    expect(verdict.headline).to.include(`Reads in ${failing.length} of ${ring!.partitions} partitions fail`);
    // The test is meaningful only if some partitions fail and others do not.
    expect(failing.length).to.be.within(1, ring!.partitions - 1);
  });

  function clusterSeen(): Promise<AdminCluster> {
    return adminAnswer<AdminCluster>(first!, "cluster?owners=true");
  }

  /** Returns the partitions in which a get cannot reach two owners. */
  async function failingPartitions(partitions: number): Promise<number[]> {
    const keys = [...keyOfEach(partitions)];
    const failing: number[] = [];
    const get = async (): Promise<void> => {
      for (let next = keys.pop(); next !== undefined; next = keys.pop()) {
        const [partition, key] = next;
        const answer = await fetch(`http://${first!.client}/v1/kv/carts/${key}?r=2&pr=2`);
        await answer.arrayBuffer();
        expect([404, 503], key).to.include(answer.status);
        if (answer.status === 503) failing.push(partition);
      }
    };
    await Promise.all(Array.from({ length: GETS_AT_ONCE }, get));
    return failing.toSorted((a, b) => a - b);
  }
});

function awayIn(cluster: AdminCluster): string[] {
  return cluster.nodes.filter(({ answered }) => !answered).map(({ name }) => name);
}

function keyOfEach(partitions: number): ReadonlyMap<number, string> {
  const found = new Map<number, string>();
  for (let i = 0; found.size < partitions; i++) {
    const position = positionOf(Buffer.from("carts"), Buffer.from(`key-${i}`));
    found.set(partitionOf(position, partitions), `key-${i}`);
  }
  return found;
}

async function until(isSo: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + MAX_WAIT_MS;
  while (!(await isSo()))
    if (performance.now() > deadlineMs) throw new Error(`this did not come true within ${MAX_WAIT_MS} ms`);
}
