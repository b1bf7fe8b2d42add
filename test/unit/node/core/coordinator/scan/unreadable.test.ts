import { expect } from "chai";
import { encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { type ClusterHarness, startCluster } from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { noOptions } from "../../../../../support/virtual/coordinator-harness.ts";

describe("a scan that meets a corrupt row", () => {
  let cluster: ClusterHarness;

  /** All nodes have the keys "k" and "other". The first `corrupt` nodes cannot read "k". */
  async function start(nodes: number, corrupt: number): Promise<void> {
    const ring = makeRing({ members: makeMembers(nodes), partitions: 8, replicas: nodes });
    cluster = await startCluster({ nodes, ring });
    await cluster.advance(2_000);
    const [first, ...others] = cluster.nodes;
    for (const key of ["k", "other"]) {
      await first!.put(key, "value");
      await first!.copyTo(others, key);
    }
    for (const node of cluster.nodes.slice(0, corrupt)) await node.restart(() => node.corruptRow("k"));
    await cluster.advance(3_000);
  }

  /** Returns the numbers of keys and of unreadable ones, or the error code. */
  async function scan(bucket = "carts", r?: number): Promise<number[] | string> {
    const request = {
      bucket: encodeUtf8(bucket),
      prefix: new Uint8Array(0),
      limit: 1,
      options: { ...noOptions, r },
    };
    for (let after: Uint8Array | undefined, keys = 0, unreadable = 0; ;) {
      const page = await cluster.run(
        execute(cluster.nodes[0]!.core, { op: "scan", projection: "keys", ...request, after }),
      );
      if (page.kind === "failed") return page.code;
      keys += page.records.length;
      unreadable += page.unreadable ?? 0;
      if (page.next === undefined) return [keys, unreadable];
      after = page.next;
    }
  }

  for (const nodes of [1, 3])
    it(`counts it once if all ${nodes} copies are corrupt, before and after it is marked as lost`, async () => {
      await start(nodes, nodes);
      expect(await scan()).to.deep.equal([1, 1]);
      await cluster.advance(30_000);
      expect(cluster.nodes[0]!.core.ring.current()!.loss?.damagedPartitions).to.have.length(1);
      cluster.nodes[2]?.crash();
      expect(await scan()).to.deep.equal([1, 1]);
    });

  it("returns the key if an owner outside the quorum has it", async () => {
    await start(3, 2);
    expect(await scan("carts", 1)).to.deep.equal([2, 0]);
  });

  it("does not count it if its only intact copy shows that it is in another bucket", async () => {
    await start(3, 2);
    expect(await scan("sessions")).to.deep.equal([0, 0]);
  });

  it("fails while the owner that may have it is down, unless it settles for one owner", async () => {
    await start(3, 2);
    cluster.nodes[2]!.crash();
    expect(await scan()).to.equal("quorum_unreachable");
    expect(await scan("carts", 1)).to.deep.equal([1, 1]);
  });
});
