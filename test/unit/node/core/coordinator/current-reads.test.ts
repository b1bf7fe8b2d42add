import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import type { RequestOptions } from "../../../../../node/core/coordinator/types.ts";
import { startCluster, type TestNode } from "../cluster-harness.ts";
import { makeMembers, makeRing } from "../reconfig/ring-fixtures.ts";
import { CART, noOptions } from "./coordinator-harness.ts";

/**
 * For each two pairs of nodes, puts a value while only the first pair is up, and gets it while only the second is.
 * Returns the distinct outcomes of the gets that followed an acknowledged put.
 */
async function readAfterWrite(nodes: number, options: RequestOptions): Promise<string[]> {
  const ring = makeRing({ members: makeMembers(nodes), partitions: 8 });
  const indexes = [...Array(nodes).keys()];
  const pairs = indexes.flatMap((a) => indexes.slice(a + 1).map((b) => [a, b]));
  const request = { ...CART, requestId: "a", attempt: 1, options };
  const content = { value: encodeUtf8("current"), contentType: "", context: new Uint8Array(0) };
  const outcomes = new Set<string>();
  for (const writers of pairs)
    for (const readers of pairs) {
      const cluster = await startCluster({ nodes, ring });
      // A new node counts toward R only once its peers have checked it again.
      await cluster.advance(2_000);
      const keepOnly = async (pair: readonly number[]): Promise<TestNode> => {
        for (const [i, node] of cluster.nodes.entries()) if (!pair.includes(i) && node.isUp) node.crash();
        await cluster.settle();
        for (const [i, node] of cluster.nodes.entries()) if (pair.includes(i) && !node.isUp) node.start();
        await cluster.connected();
        return cluster.nodes[pair[0]!]!;
      };

      const put = await cluster.run((await keepOnly(writers)).core.put({ ...request, ...content }));
      if (put.kind === "failed") break;
      // Otherwise hinted handoff would repair the readers first.
      cluster.drop(({ endpoint }) => endpoint.includes("handoff") || endpoint === "replicate");
      const get = await cluster.run((await keepOnly(readers)).core.get(request));
      outcomes.add(
        get.kind === "failed" ? get.code : decodeUtf8(get.siblings[0]?.value ?? encodeUtf8("stale")),
      );
    }
  return [...outcomes].sort();
}

describe("a get after an acknowledged put, whichever two nodes serve each", () => {
  it("is current by default on three nodes", async () => {
    expect(await readAfterWrite(3, noOptions)).to.deep.equal(["current"]);
  });

  it("can be stale with r=1 on three nodes", async () => {
    expect(await readAfterWrite(3, { ...noOptions, r: 1 })).to.deep.equal(["current", "stale"]);
  });

  it("can be stale by default on four nodes", async () => {
    expect(await readAfterWrite(4, noOptions)).to.deep.equal(["current", "stale"]);
  });

  it("is current or fails with pr=2 and pw=2 on four nodes", async () => {
    const options = { ...noOptions, pr: 2, pw: 2 };
    expect(await readAfterWrite(4, options)).to.deep.equal(["current", "quorum_unreachable"]);
  });
});
