import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { expect } from "chai";
import { serveStartupProbes } from "../../../../../node/http/admin/startup-probes.ts";
import { adminHttpLimits } from "../../../../../node/http/limits.ts";
import { RawConnection } from "../../../../support/api/raw-http.ts";

describe("the probe port of a starting node", () => {
  it("is live but not ready, even at its connection limit, and can be bound again at once", async () => {
    const successor = createServer().listen(0, "127.0.0.1");
    await once(successor, "listening");
    const { port } = successor.address() as AddressInfo;
    successor.close();
    const waits: string[] = [];
    const release = await serveStartupProbes({ host: "127.0.0.1", port }, () => waits[0]);
    for (let i = 0; i < adminHttpLimits.maxConnections; i++)
      await once(new RawConnection({ host: "127.0.0.1", port }).socket, "connect");
    expect((await fetch(`http://127.0.0.1:${port}/livez`)).status).to.equal(200);
    const readiness = await fetch(`http://127.0.0.1:${port}/readyz`);
    expect([readiness.status, await readiness.json()]).to.deep.equal([
      503,
      { ready: false, reason: "the node is starting" },
    ]);
    waits.push("migrating data.db");
    expect(await (await fetch(`http://127.0.0.1:${port}/readyz`)).json()).to.include({ reason: waits[0] });
    release();
    await once(successor.listen(port, "127.0.0.1"), "listening");
    successor.close();
  });
});
