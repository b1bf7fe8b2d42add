import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { compareReplicas, waitForConvergence } from "../support/real/convergence.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { deleteDatabases } from "../support/real/node-disks.ts";

/**
 * Three nodes with N=3 leave no fallback node. A node must still recover missed or lost writes without any
 * read, because its peers track the writes it missed and replicas compare their Merkle trees.
 */
const BUCKET = "convergence";
const KEYS = 1_000;
const MAX_CONVERGE_MS = 120_000;
const CONCURRENCY = 16;

describe("cluster: convergence without reads: three nodes, N=3 W=2", function () {
  this.timeout(180_000);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  const [first, second, third] = cluster.nodes as [FaultNode, FaultNode, FaultNode];
  const keys = Array.from({ length: KEYS }, (_, i) => `key-${i}`);
  let client: DynamoClient;

  before(async () => {
    await cluster.bootstrap();
    client = new DynamoClient({ endpoints: [first, second].map((node) => `http://${node.client}`) });
  });
  after(() => cluster.remove());
  after(() => client.close());

  async function inParallel(work: (key: string) => Promise<unknown>): Promise<void> {
    const pending = [...keys];
    const worker = async (): Promise<void> => {
      for (let key = pending.pop(); key !== undefined; key = pending.pop()) await work(key);
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, worker));
  }

  it(`${KEYS} keys written while a node was down reach all three replicas after it restarts`, async () => {
    await third.terminate("SIGKILL");
    await inParallel((key) => client.putBlind(BUCKET, key, `the value of ${key}`));
    await third.start();
    await waitForConvergence(cluster, MAX_CONVERGE_MS);
    expect(await compareReplicas(cluster, BUCKET, keys)).to.deep.equal({ differing: [], corrupt: [] });
  });

  it("a node whose databases were deleted recovers every key", async () => {
    await third.terminate("SIGKILL");
    deleteDatabases(third);
    await third.start();
    await waitForConvergence(cluster, MAX_CONVERGE_MS);
    expect(await compareReplicas(cluster, BUCKET, keys)).to.deep.equal({ differing: [], corrupt: [] });
    await inParallel(async (key) => {
      const entry = await client.get(BUCKET, key, { r: 3, pr: 3 });
      expect(entry.text()).to.equal(`the value of ${key}`);
    });
  });
});
