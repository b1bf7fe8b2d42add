import { text } from "node:stream/consumers";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { CLUSTER_HEADER } from "../../common/api/http.ts";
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

  it("logs no error for the background work that its shutdown cuts short", async () => {
    const child = await node.spawn({ stdio: "pipe", settings: { "scrub-interval-ms": "100" } });
    const logs = Promise.all([text(child.stdout!), text(child.stderr!)]);
    await node.waitUntilServing();
    // With this many keys, the scrub takes a step every few milliseconds.
    for (let batch = 0; batch < 40; batch++)
      await Promise.all(
        Array.from({ length: 50 }, (_, i) => node.client.putBlind("b", `${batch}-${i}`, "v")),
      );
    expect(await node.terminate("SIGTERM")).to.equal(0);
    const log = (await logs).join("");
    expect(log).to.include("shutdown_finished");
    expect(log.match(/.*"level":"error".*/g)).to.equal(null);
  });

  it("serves a routed request only for its own cluster, and only until then", async () => {
    await node.spawn({ env: { [ENV.shutdownDelayMs]: "600000" } });
    await node.waitUntilServing();
    const url = `http://127.0.0.1:${node.clientPort}/v1/kv/b/k`;
    const put = async (body: string, headers: Record<string, string>): Promise<number> =>
      (await fetch(url, { method: "PUT", body, headers })).status;
    expect(await put("routed", { [CLUSTER_HEADER]: "single" })).to.equal(204);
    expect(await put("astray", { [CLUSTER_HEADER]: "other" })).to.equal(421);
    expect(
      await put("astray", { [CLUSTER_HEADER]: "other", Authorization: `Basic ${btoa("a:b")}` }),
    ).to.equal(421);
    expect(await (await fetch(url)).text()).to.equal("routed");

    node.child!.kill("SIGTERM");
    await eventually(async () => (await put("routed", { [CLUSTER_HEADER]: "single" })) === 421);
    expect(await put("balanced", {})).to.equal(204);
  });
});
