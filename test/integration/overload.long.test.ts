import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import type { AdminStatus } from "../../common/api/admin.ts";
import { RawConnection, request } from "../support/api/raw-http.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/** More than the 256 running and 1,024 queued writes that one user may have by default. */
const CLIENTS = 1_500;
const PROBES = 10;

/** test/unit/node/http/overload.long.test.ts covers the individual limits. */
describe("cluster: a node with more clients than it admits", () => {
  const harness = new LocalClusterHarness();
  before(async () => expectCode(await harness.up(), 0));
  after(() => harness.remove());

  it("counts every INCR of 600 clients of one key, and none is uncertain", async () => {
    const nodes = harness.nodes(3);
    const clients = Array.from({ length: 600 }, (_, i) => new Redis(`redis://${nodes[i % 3]!.redis}`));
    try {
      await Promise.all(
        clients.map(async (client) => {
          for (let i = 0; i < 10; i++) await client.incr("counter");
        }),
      );
      expect(await clients[0]!.get("counter")).to.equal("6000");
    } finally {
      for (const client of clients) client.disconnect();
    }
  });

  it("rejects the excess, stays live and connected to its peers, and recovers by itself", async () => {
    const node = harness.nodes(3)[0]!;
    const { hostname: host, port } = new URL(`http://${node.client}`);
    const statuses = new Set<number>();
    const flood = new AbortController();
    let nextKey = 0;
    const clients = Array.from({ length: CLIENTS }, async () => {
      const connection = new RawConnection({ host, port: Number(port) });
      while (!flood.signal.aborted) {
        connection.write(request("PUT", `/v1/kv/flood/${nextKey++}`, [], "v"));
        const { status } = await connection.readResponse();
        statuses.add(status);
        if (status === 503) await sleep(100);
      }
      connection.destroy();
    });

    try {
      for (let i = 0; i < PROBES || !(statuses.has(204) && statuses.has(503)); i++) {
        await sleep(500);
        expect((await fetch(`http://${node.admin}/livez`)).status).to.equal(200);
      }
    } finally {
      flood.abort();
      await Promise.all(clients);
    }
    expect([...statuses]).to.have.members([204, 503]);

    // A machine that is short of CPU may mark a peer down for a moment, but no connection may be lost.
    for (const { admin, name } of harness.nodes(3)) {
      const metrics = await (await fetch(`http://${admin}/metrics`)).text();
      expect(metrics, name).to.match(/^dynamokv_peer_disconnects_total\{.*\} 0$/m);
      expect(metrics, name).not.to.match(/^dynamokv_peer_disconnects_total\{.*\} [1-9]/m);
    }

    const peers = async () =>
      ((await (await fetch(`http://${node.admin}/admin/v1/status`)).json()) as AdminStatus).peers;
    while ((await peers()).up < 2) await sleep(100);
    const url = `http://${node.client}/v1/kv/flood/afterwards?timeout_ms=30000`;
    expect((await fetch(url, { method: "PUT", body: "v" })).status).to.equal(204);
    expect(await (await fetch(url)).text()).to.equal("v");
  });
});
