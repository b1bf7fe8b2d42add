import { expect } from "chai";
import type { WriteResult } from "../../../../node/core/coordinator/types.ts";
import { scaledDefaults } from "../../../../node/core/settings.ts";
import { execute } from "../../../support/virtual/world/execute.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../support/virtual/ring-fixtures.ts";

const ring = makeRing({ members: makeMembers(4), partitions: 8 });
const utf8 = new TextEncoder();

function start(timeoutScale: number): Promise<ClusterHarness> {
  return startCluster({ nodes: 4, ring, settings: scaledDefaults(timeoutScale), tasks: ["membership"] });
}

/** Writes enough keys that `node` coordinates some and forwards others. Each needs all of its owners. */
function putToAllOwners(node: TestNode, prefix: string): Promise<WriteResult[]> {
  const puts = Array.from({ length: 20 }, (_, i) =>
    execute(node.core, {
      op: "put",
      bucket: utf8.encode("bucket"),
      key: utf8.encode(`${prefix}-${i}`),
      requestId: `${prefix}-${i}`,
      options: { r: undefined, w: 3, pr: undefined, pw: 3, timeoutMs: undefined },
      context: new Uint8Array(0),
      value: utf8.encode("value"),
      contentType: "text/plain",
      attempt: 1,
    }),
  );
  return Promise.all(puts);
}

/** The outcomes of the writes, and the signs of trouble that any node reported. */
function summarize({ nodes }: ClusterHarness, results: readonly WriteResult[]): string[] {
  const troubles = ["node_stalled", "peer_down", "peer_slow", "peer_call_timed_out"];
  const events = nodes.flatMap((node) => node.events).filter(({ kind }) => troubles.includes(kind));
  return [...new Set([...results, ...events].map(({ kind }) => kind))];
}

describe("timeout scale", () => {
  async function writeWhileNodeIsPaused(timeoutScale: number): Promise<string[]> {
    const cluster = await start(timeoutScale);
    cluster.nodes[1]!.pause(3_000);
    const results = await cluster.run(putToAllOwners(cluster.nodes[0]!, "key"));
    await cluster.advance(10_000);
    return summarize(cluster, results);
  }

  async function writeWhileDisksAreSlow(timeoutScale: number): Promise<string[]> {
    const cluster = await start(timeoutScale);
    const resumers = cluster.nodes.map((node) => node.stallWriter());
    const first = putToAllOwners(cluster.nodes[0]!, "first");
    await cluster.advance(2_000);
    const queued = putToAllOwners(cluster.nodes[0]!, "queued");
    await cluster.advance(1_000);
    for (const resume of resumers) resume();
    return summarize(cluster, (await cluster.run(Promise.all([first, queued]))).flat());
  }

  it("lets a cluster wait out a node that is paused for 3 s", async () => {
    expect(await writeWhileNodeIsPaused(1)).to.include.members(["failed", "node_stalled", "peer_down"]);
    expect(await writeWhileNodeIsPaused(10)).to.deep.equal(["written"]);
  });

  it("lets writes wait 3 s for the disks", async () => {
    expect(await writeWhileDisksAreSlow(1)).to.include("failed");
    expect(await writeWhileDisksAreSlow(10)).to.deep.equal(["written"]);
  });
});
