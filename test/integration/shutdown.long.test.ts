import { once } from "node:events";
import http from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { SingleNode } from "../support/real/single-node.ts";

/** Longer than a node at timeout scale 1 waits for its clients. */
const SLOW_REQUEST_MS = 6_000;

describe("cluster: a node with a timeout scale that receives SIGTERM", () => {
  const node = new SingleNode();
  after(() => node.remove());

  it("waits that much longer for a request in flight", async () => {
    await node.spawn({ env: { [ENV.timeoutScale]: "20" } });
    await node.waitUntilServing();
    const request = http.request(`http://127.0.0.1:${node.clientPort}/v1/kv/carts/ada`, {
      method: "PUT",
      headers: { "content-length": 6, expect: "100-continue" },
    });
    await once(request, "continue");
    const exited = node.terminate("SIGTERM");
    const [[response]] = await Promise.all([
      once(request, "response"),
      pause(SLOW_REQUEST_MS).then(() => request.end("apples")),
    ]);
    expect((response as http.IncomingMessage).resume().statusCode).to.equal(204);
    expect(await exited).to.equal(0);
  });
});
