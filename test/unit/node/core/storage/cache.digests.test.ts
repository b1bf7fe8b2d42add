import { expect } from "chai";
import { leafOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import {
  type ClusterHarness,
  startCluster,
  type TestNode,
} from "../../../../support/virtual/cluster-harness.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";

describe("RecordCache's digests", () => {
  let cluster: ClusterHarness;
  let node: TestNode;
  beforeEach(async () => {
    cluster = await startCluster({ nodes: 1, settings: { readCacheBytes: 4_000 } });
    node = cluster.nodes[0]!;
  });

  const put = (...write: Parameters<typeof writeOf>) =>
    cluster.run(node.core.cache.coordinate(writeOf(...write)).durable);
  const read = (name: string, want: "record" | "digest" = "digest") =>
    cluster.run(node.core.cache.read({ ...keyNamed(name), want }));

  it("are known from a commit, and stay right when there are more keys than fit", async () => {
    const names = Array.from({ length: 100 }, (_, i) => `k${i}`);
    for (const name of names) {
      await put(name, "v");
      await read(name);
    }
    expect(node.core.cache.counts()).to.include({ hits: 100, misses: 0 });
    for (const name of names) expect(await read(name)).to.deep.include({ digest: node.row(name)!.digest });
    expect(node.core.cache.counts().bytes).to.be.within(500, 1_000);
  });

  it("do not hide a hint for the same key", async () => {
    await put("k", "hinted", { hintFor: [nodeId(1)] });
    await put("k", "own");
    expect(await read("k")).to.deep.include({ hintFor: [nodeId(1)] });
  });

  it("do not vouch for a row that a read has found missing", async () => {
    await put("k", "v");
    node.loseRow("k");
    await read("k", "record");
    expect(await read("k")).to.deep.equal({ kind: "not_found" });
  });

  it("do not vouch for a lost row once the scrub has verified its leaf", async () => {
    await put("k", "v");
    node.loseRow("k");
    await cluster.run(node.store.verifyRows({ after: undefined, maxRows: 256 }));
    expect(await read("k")).to.deep.equal({ kind: "not_found" });
  });

  it("outlast the rebuild of a leaf, unless it has lost a row", async () => {
    const rebuild = () => cluster.run(node.store.rebuildLeaves([leafOf(keyNamed("k").position)]));
    await put("k", "v");
    await rebuild();
    await read("k");
    expect(node.core.cache.counts()).to.include({ hits: 1, misses: 0 });
    node.loseRow("k");
    await rebuild();
    expect(await read("k")).to.deep.equal({ kind: "not_found" });
  });

  it("do not vouch for a partial row", async () => {
    await put("k", "v");
    node.corruptRow("k");
    for (const text of ["replaces the corrupt row", "changes the partial row"]) {
      await put("k", text);
      expect(await read("k")).to.include({ recovering: true });
    }
  });
});
