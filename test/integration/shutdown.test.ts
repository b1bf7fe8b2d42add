import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { LoneNode } from "./lone-node.ts";

describe("cluster: a node that is told to stop", () => {
  const node = new LoneNode();
  after(() => node.remove());

  it("ends at once where it has no ring, because no client can be sent to it", async () => {
    await node.spawn({ env: { [ENV.shutdownDelayMs]: "600000" } });
    while (Number.isNaN(await node.metric("dynamokv_ring_epoch").catch(() => Number.NaN)))
      await new Promise((resolve) => setTimeout(resolve, 50));
    expect(await node.end("SIGTERM")).to.equal(0);
  });
});
