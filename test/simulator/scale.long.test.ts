import { expect } from "chai";
import { type ClusterMetrics, measureCluster } from "./scale-metrics.ts";

/** Verifies the claims of docs/contributing/testing.md#the-simulator on small clusters. */
describe("simulator: scale", () => {
  const clusters: ClusterMetrics[] = [];

  for (const nodes of [10, 30]) {
    it(`propagates an epoch to ${nodes} nodes immediately if its proposer announces it, and in log2(n) gossip rounds otherwise`, async () => {
      const metrics = await measureCluster({ nodes, seed: 1, epochs: 2, restMs: 10_000, partitions: 64 });
      clusters.push(metrics);
      for (const { decidedMs, allMs, messages } of metrics.decided) {
        expect(decidedMs).to.be.below(200);
        expect(allMs).to.be.below(300);
        // Prepare, accept and decided messages, each with a response. A peer that first learns of the epoch
        // through gossip also fetches it, which takes four more. That is allowed for three peers.
        expect(messages).to.be.at.most(6 * (nodes - 1) + 3 * 4);
      }
      for (const { allMs } of metrics.gossiped) expect(allMs / 1_000).to.be.at.most(Math.log2(nodes) + 3);
    });
  }

  it("sends one gossip round per second and no ring messages when idle", () => {
    for (const { nodes, idle } of clusters) {
      // One request and its response per second.
      expect(idle.get("gossip.digest")?.messages).to.be.within(1.6, 2.4);
      expect([...idle.keys()].filter((kind) => kind.startsWith("ring."))).to.deep.equal([]);
      const messages = [...idle.values()].reduce((sum, each) => sum + each.messages, 0);
      expect(messages).to.be.at.most(3 + nodes);
    }
  });
});
