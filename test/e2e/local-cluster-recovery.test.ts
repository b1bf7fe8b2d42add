/** These tests restart a whole cluster a dozen times, which is too slow for `make check`. */
import { readFileSync, renameSync, rmSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { sendRequest, hasExited, pidOf } from "../support/real/local-nodes.ts";

function dataPath(node: LocalNode, name: string): string {
  return path.join(node.dataDir, name);
}

function readNodeId(node: LocalNode): string {
  return (JSON.parse(readFileSync(dataPath(node, "node.json"), "utf8")) as { id: string }).id;
}

/** Reads the node's local replica, because a normal read could be served by the other nodes. */
async function fetchReplicaStatus(node: LocalNode, key: string): Promise<number> {
  return (await fetch(`http://${node.admin}/admin/v1/replica/demo/${key}`)).status;
}

describe("local cluster after concurrent starts and lost files", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    expect((await sendRequest(first, "key-1", { method: "PUT", body: "value-1" })).status).to.equal(204);
    for (const node of nodes)
      while ((await fetchReplicaStatus(node, "key-1")) !== 200)
        await new Promise((resolve) => setTimeout(resolve, 100));
  });
  after(() => harness.remove());

  it("two concurrent starts are serialized and leak no process", async () => {
    expectCode(await harness.local("down"), 0);
    const runs = await Promise.all([harness.up(), harness.up()]);
    for (const run of runs) expectCode(run, 0);
    const pids = nodes.map(pidOf);
    expectCode(await harness.local("down"), 0);
    for (const pid of pids) expect(hasExited(pid)).to.equal(true);
    expectCode(await harness.up(), 0);
  });

  it("a node whose directory is deleted while it runs rejoins under the same ID and is refilled", async () => {
    const id = readNodeId(third);
    // Rename first: the node is still writing, and a file created during the removal would make it fail.
    renameSync(third.directory, `${third.directory}-gone`);
    rmSync(`${third.directory}-gone`, { recursive: true });
    expectCode(await harness.up(), 0);
    expect(readNodeId(third)).to.equal(id);
    while ((await fetchReplicaStatus(third, "key-1")) !== 200)
      await new Promise((resolve) => setTimeout(resolve, 100));
  });

  it("the cluster can still grow after all but one node directory were deleted", async () => {
    expectCode(await harness.local("down"), 0);
    for (const node of [second, third]) rmSync(node.directory, { recursive: true });
    expectCode(await harness.up("--nodes", "4"), 0);
    expect((await sendRequest(third, "key-1")).body).to.equal("value-1");
    expectCode(await harness.up("--nodes", "3"), 0);
    expect((await sendRequest(third, "key-1")).body).to.equal("value-1");
  });

  it("the node with the lowest ID recovers a lost ring.json from its peers", async () => {
    expectCode(await harness.local("down"), 0);
    const lowest = nodes.toSorted((a, b) => (readNodeId(a) < readNodeId(b) ? -1 : 1))[0]!;
    rmSync(dataPath(lowest, "ring.json"));
    expectCode(await harness.up(), 0);
  });

  it("replaces a member whose ID is no longer recorded locally", async () => {
    expectCode(await harness.local("down"), 0);
    rmSync(path.join(harness.directory, "cluster.json"));
    rmSync(path.join(harness.directory, "cluster-secret"));
    rmSync(second.directory, { recursive: true });
    expectCode(await harness.up(), 0);
    expect((await sendRequest(second, "key-1")).body).to.equal("value-1");
  });

  it("derives the node count and replication factor from the remaining ring", async () => {
    expectCode(await harness.local("down"), 0);
    rmSync(path.join(harness.directory, "cluster.json"));
    for (const node of [second, third]) rmSync(node.directory, { recursive: true });
    expectCode(await harness.up(), 0);
    for (const node of nodes) expect((await sendRequest(node, "key-1")).body, node.name).to.equal("value-1");
    const stored = JSON.parse(readFileSync(path.join(harness.directory, "cluster.json"), "utf8")) as object;
    expect(stored).to.include({ nodes: 3, replicas: 3 });
  });
});

describe("local cluster at the minimum and maximum size", () => {
  for (const count of [1, 9]) {
    it(`serves requests at size ${count}`, async () => {
      const harness = new LocalClusterHarness();
      try {
        expectCode(await harness.up("--nodes", String(count)), 0);
        const nodes = harness.nodes(count);
        for (const node of nodes) {
          expect(
            (await sendRequest(node, `at-${node.index}`, { method: "PUT", body: "here" })).status,
          ).to.equal(204);
        }
        const last = nodes.at(-1)!;
        for (const node of nodes) expect((await sendRequest(last, `at-${node.index}`)).body).to.equal("here");
      } finally {
        await harness.remove();
      }
    });
  }
});
