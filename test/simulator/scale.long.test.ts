import { expect } from "chai";
import { type ClusterFigures, figuresOf } from "./scale-figures.ts";

/** Verifies the claims of docs/explanation/scale.md on small clusters. */
describe("simulator: scale", () => {
  const clusters: ClusterFigures[] = [];

  for (const nodes of [10, 30]) {
    it(`brings an epoch to ${nodes} nodes at once where its proposer tells them, and in log2(n) rounds where it does not`, async () => {
      const figures = await figuresOf({ nodes, seed: 1, epochs: 2, restMs: 10_000, partitions: 64 });
      clusters.push(figures);
      for (const { decidedMs, allMs, messages } of figures.decided) {
        expect(decidedMs).to.be.below(200);
        expect(allMs).to.be.below(300);
        // Prepare, accept and decided messages, each with a response. A peer that first learns of the epoch
        // through gossip also fetches it.
        expect(messages).to.be.at.most(6 * nodes);
      }
      for (const { allMs } of figures.gossiped) expect(allMs / 1_000).to.be.at.most(Math.log2(nodes) + 3);
    });
  }

  it("sends little at rest: one round of gossip a second, nothing about rings", () => {
    for (const { nodes, rest } of clusters) {
      expect(rest.get("gossip.digest")?.messages).to.be.within(0.8, 1.2);
      expect([...rest.keys()].filter((kind) => kind.startsWith("ring."))).to.deep.equal([]);
      const messages = [...rest.values()].reduce((sum, each) => sum + each.messages, 0);
      expect(messages).to.be.at.most(3 + nodes);
    }
  });
});
