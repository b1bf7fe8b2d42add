import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { finished } from "node:stream/promises";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { runningPid } from "../../cli/local/process.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { RawConnection, request } from "../support/api/raw-http.ts";

/**
 * Five 1 MB siblings under one key make a 5 MB record and a 7 MB response. Many clients request it
 * concurrently, and some never read the response. This must neither exhaust a node's memory nor block other
 * clients.
 */
const SIBLINGS = 5;
const GETS = 120;
const STALLED_CLIENTS = 180;
/** Without the memory budget, these gets use 2 GiB. */
const MAX_MEMORY_MIB = 1_024;

describe("cluster: many concurrent gets of a large record: N=3 W=2 R=2", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [receiver] = nodes as [LocalNode];
  const largeUrl = `http://${receiver.client}/v1/kv/b/large?timeout_ms=20000`;

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  it("stay within the memory limit, and the excess is rejected with 503", async () => {
    for (let i = 0; i < SIBLINGS; i++)
      expect(
        (
          await fetch(largeUrl, {
            method: "PUT",
            headers: { "X-Dynamo-Context": "none" },
            body: new Uint8Array(1_000_000).fill(i),
          })
        ).status,
      ).to.equal(204);
    const statuses = await Promise.all(Array.from({ length: GETS }, () => fetchStatusCode(largeUrl)));
    expect(statuses.filter((status) => status !== 300 && status !== 503)).to.deep.equal([]);
    const [host, port] = receiver.client.split(":");
    const idle = Array.from({ length: STALLED_CLIENTS }, () => {
      const connection = new RawConnection({ host: host!, port: Number(port) });
      connection.socket.pause();
      connection.write(request("GET", "/v1/kv/b/large?timeout_ms=20000"));
      return connection;
    });
    await new Promise((resolve) => setTimeout(resolve, 5_000));
    const smallUrl = `http://${receiver.client}/v1/kv/b/small`;
    expect((await fetch(smallUrl, { method: "PUT", body: "v" })).status).to.equal(204);
    for (const connection of idle) connection.destroy();
    while ((await fetchStatusCode(largeUrl)) !== 300)
      await new Promise((resolve) => setTimeout(resolve, 100));
    for (const node of nodes) expect(await readPeakMemoryMib(node)).to.be.below(MAX_MEMORY_MIB);
  });
});

/** `fetch` would keep this process busy for so long that the node, which is short of memory, takes it for stalled. */
async function fetchStatusCode(url: string): Promise<number> {
  const [response] = (await once(http.get(url), "response")) as [http.IncomingMessage];
  await finished(response.resume());
  return response.statusCode!;
}

/** Returns the peak resident memory of the node's process. */
async function readPeakMemoryMib(node: LocalNode): Promise<number> {
  const status = readFileSync(`/proc/${await runningPid(node)}/status`, "utf8");
  return Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)![1]) / 1024;
}
