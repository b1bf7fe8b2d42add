import { expect } from "chai";
import { flagUnavailablePartitions } from "../../common/api/availability.ts";
import { partitionOf, positionOf } from "../../node/core/ring/ring.ts";
import { ScaleCluster } from "./scale-cluster.ts";
import { BUCKET } from "./workload/bucket.ts";
import { execute } from "../support/virtual/world/execute.ts";
import { simulatedHash } from "../support/virtual/world/simulated-hash.ts";

const NODES = 7;
const PARTITIONS = 32;
const R = 2;

/** Checks the rule behind the health issue `quorum_lost` against the behavior of complete nodes. */
describe("simulator: partitions that the health report considers unavailable", () => {
  it("are exactly those where a get from R owners fails, as nodes crash one by one", async () => {
    const cluster = new ScaleCluster({ nodes: NODES, seed: 1, partitions: PARTITIONS });
    await cluster.boot();
    await cluster.bootstrap();
    const node = cluster.nodes[0]!;
    const ids = cluster.hosts.map(({ id }) => id);
    const keys = keyOfEachPartition();
    const owners = keys.map((_, partition) =>
      node.ring.preferenceList(partition).owners.map((id) => ids.indexOf(id)),
    );
    const quorums = { owners, members: NODES, replicas: 3, readQuorum: R, writeQuorum: 2 };
    const options = { r: R, pr: R, w: undefined, pw: undefined, timeoutMs: undefined };
    const counts: number[] = [];
    for (const host of cluster.hosts.slice(1)) {
      host.crash("power");
      await cluster.runFor(5_000);
      const gets = keys.map((key) =>
        execute(node, { op: "get", bucket: BUCKET, key, options, requestId: "" }),
      );
      await cluster.runFor(5_000);
      const failed = (await Promise.all(gets)).map(
        (result) => result.kind === "failed" && result.code !== "key_not_found",
      );
      expect(failed).to.deep.equal(
        flagUnavailablePartitions(quorums, (i) => node.membership.isHealthy(ids[i]!)),
      );
      counts.push(failed.filter(Boolean).length);
    }
    expect([counts[0], counts.at(-1)]).to.deep.equal([0, PARTITIONS]);
    expect(counts[2]).to.be.within(1, PARTITIONS - 1);
  });
});

function keyOfEachPartition(): Uint8Array[] {
  const keys: Uint8Array[] = [];
  for (let i = 0; Object.keys(keys).length < PARTITIONS; i++) {
    const key = new TextEncoder().encode(`k${i}`);
    keys[partitionOf(positionOf({ bucket: BUCKET, key }, simulatedHash), PARTITIONS)] = key;
  }
  return keys;
}
