import { expect } from "chai";
import { decodeUtf8, encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import type { RequestOptions } from "../../../../../../node/core/coordinator/types.ts";
import { execute } from "../../../../../support/virtual/world/execute.ts";
import { startCluster, type TestNode } from "../../../../../support/virtual/cluster-harness.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { CART, noOptions } from "../../../../../support/virtual/coordinator-harness.ts";
import { connect, type KeyClient } from "../../../../../support/virtual/key-client.ts";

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

      const put = await cluster.run(
        execute((await keepOnly(writers)).core, { op: "put", ...request, ...content }),
      );
      if (put.kind === "failed") break;
      // Otherwise hinted handoff would repair the readers first.
      cluster.drop(({ endpoint }) => endpoint.includes("handoff") || endpoint === "replicate");
      const get = await cluster.run(execute((await keepOnly(readers)).core, { op: "get", ...request }));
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

describe("a request that reads while all owners are up, and those with the current value are slow", () => {
  const timeToLive = { ttlMs: 10_000, maxAgeMs: 600_000 };
  let client: KeyClient;

  // The coordinator has missed the current value, and a fallback node still has a hint with the old one.
  beforeEach(async () => {
    client = await connect("sessions", 4);
    const { cluster, owners, fallbacks } = client;
    const [a, b, c] = owners;
    c.crash();
    await cluster.settle();
    expect(await client.write({ text: "old", timeToLive })).to.equal("ok");
    const { context } = await client.get();
    cluster.drop(({ from, endpoint }) => from === fallbacks[0] && /^(replicate|handoff)/.test(endpoint));
    await c.restart();
    await cluster.advance(2_000);
    cluster.drop(
      ({ to, endpoint, isResponse }) => endpoint === "replicate" && !isResponse && to !== b && to !== c,
    );
    expect(await client.write({ text: "current", context, timeToLive }, b)).to.equal("ok");
    cluster.drop(({ from, to, endpoint, deliver }) => {
      const isSlow = endpoint === "read.batch" && to === a && (from === b || from === c);
      if (isSlow) cluster.loop.after(400, deliver);
      return isSlow;
    });
  });

  it("gets the current value", async () => {
    expect((await client.get()).values).to.deep.equal(["current"]);
  });

  it("renews the current value", async () => {
    expect(await client.renew(60_000)).to.equal("ok");
    await client.cluster.advance(30_000);
    expect(await client.values()).to.deep.equal(["current"]);
  });

  it("deletes the current value", async () => {
    expect(await client.write({})).to.equal("ok");
    expect(await client.values()).to.deep.equal([]);
  });
});
