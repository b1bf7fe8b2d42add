import { expect } from "chai";
import { measureLargeCluster } from "./large-cluster.ts";

describe("simulator: the cluster of the scale benchmark", () => {
  it("gets through a join and the loss of a zone, and collects its tombstones", async function () {
    this.timeout(600_000);
    const { violations, figures } = await measureLargeCluster(4);
    expect(violations).to.deep.equal([]);
    expect(figures?.collectedKeys).to.be.above(0);
    // Every request needs a second replica, which takes a message and its response.
    expect(figures?.messagesPerRequest).to.be.within(2, 10);
  });
});
