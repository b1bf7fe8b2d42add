import { expect } from "chai";
import { partitionOf, positionOf } from "../../client/router.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { flagUnavailablePartitions, canRead } from "../../common/api/availability.ts";
import { terminateNodes, signalNodes } from "../support/real/node-signals.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { until } from "../support/until.ts";

/** Any single node reports the health of the entire cluster, and its report is accurate. */
const CONCURRENT_REQUESTS = 100;
const GET_CONCURRENCY = 16;

describe("cluster: one node reports on all four, N=3 R=2 W=2", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const [first, , third, fourth] = nodes;

  before(async () => void expectCode(await harness.up("--nodes", "4"), 0));
  after(() => harness.remove());

  it("lists all nodes to a client that can reach only one", async () => {
    const { out } = expectCode(await harness.cli(1, ["status"]), 0);
    for (const { name } of nodes) expect(out).to.match(new RegExp(`^${name} +Up +Serving`, "m"));
  });

  it(`responds to ${CONCURRENT_REQUESTS} concurrent requests while a node is paused`, async () => {
    await signalNodes([fourth!], "SIGSTOP");
    try {
      await until(async () => {
        const reports = await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, () => fetchCluster()));
        return reports.every((cluster) => unresponsiveNodes(cluster).join() === "node-4");
      });
    } finally {
      await signalNodes([fourth!], "SIGCONT");
    }
  });

  it("reports exactly the partitions whose reads fail while two nodes are down", async () => {
    await terminateNodes([third!, fourth!], "SIGKILL");
    const unreadableNodes = ({ nodes: all }: AdminCluster): string[] =>
      all.filter((node) => !canRead(node)).map(({ name }) => name);
    await until(async () => unreadableNodes(await fetchCluster()).join() === "node-3,node-4");
    const { ring, nodes: reports, health } = await fetchCluster();
    const owners = ring!.owners!;
    const unserved = flagUnavailablePartitions({ ...ring!, owners }, (i) => canRead(reports[i]!));
    const failing = await failingPartitions(ring!.partitions);
    expect(failing).to.deep.equal(
      unserved.flatMap((isUnserved, partition) => (isUnserved ? [partition] : [])),
    );
    expect(health.summary).to.include(`Reads in ${failing.length} of ${ring!.partitions} partitions fail`);
    // The test is meaningful only if some partitions fail and others do not.
    expect(failing.length).to.be.within(1, ring!.partitions - 1);
  });

  function fetchCluster(): Promise<AdminCluster> {
    return fetchAdmin<AdminCluster>(first!, "cluster?owners=true");
  }

  /** Returns the partitions in which a get cannot reach two owners. */
  async function failingPartitions(partitions: number): Promise<number[]> {
    const keys = [...findKeyPerPartition(partitions)];
    const failing: number[] = [];
    const get = async (): Promise<void> => {
      for (let next = keys.pop(); next !== undefined; next = keys.pop()) {
        const [partition, key] = next;
        const response = await fetch(`http://${first!.client}/v1/kv/carts/${key}?r=2&pr=2`);
        await response.arrayBuffer();
        expect([404, 503], key).to.include(response.status);
        if (response.status === 503) failing.push(partition);
      }
    };
    await Promise.all(Array.from({ length: GET_CONCURRENCY }, get));
    return failing.toSorted((a, b) => a - b);
  }
});

function unresponsiveNodes(cluster: AdminCluster): string[] {
  return cluster.nodes.filter(({ responded }) => !responded).map(({ name }) => name);
}

function findKeyPerPartition(partitions: number): ReadonlyMap<number, string> {
  const found = new Map<number, string>();
  for (let i = 0; found.size < partitions; i++) {
    const position = positionOf(Buffer.from("carts"), Buffer.from(`key-${i}`));
    found.set(partitionOf(position, partitions), `key-${i}`);
  }
  return found;
}
