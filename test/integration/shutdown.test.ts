import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { eventually } from "../support/until.ts";

describe("cluster: a node that receives SIGTERM", () => {
  const node = new SingleNode();
  after(() => node.remove());

  it("skips the shutdown delay if it has no ring, because no client can be routed to it", async () => {
    await node.spawn({ env: { [ENV.shutdownDelayMs]: "600000" } });
    await eventually(async () => !Number.isNaN(await node.metric("dynamokv_ring_epoch")));
    expect(await node.terminate("SIGTERM")).to.equal(0);
  });
});
