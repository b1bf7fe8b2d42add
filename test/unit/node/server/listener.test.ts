import { execFileSync } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import type { AddressInfo } from "node:net";
import { expect } from "chai";
import { copyListeners, Listener } from "../../../../node/server/listener.ts";
import { until } from "../../until.ts";
import { HttpHarness } from "../http/http-harness.ts";
import { exchange, RawConnection, request } from "../http/raw-http.ts";

/** Returns the most connections accepted in one event loop iteration while there was a backlog. */
async function takenInATurn(listeners: number): Promise<number> {
  const taken: net.Socket[] = [];
  const server = net.createServer((socket) => {
    taken.push(socket.on("error", () => socket.destroy()).resume());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const listener = new Listener(server, { allowHalfOpen: false });
  if (listeners > 1) expect(await copyListeners([listener], listeners - 1)).to.equal(0);
  // This process blocks until another has connected 40 times, so all 40 connections wait in the backlog.
  const { port } = server.address() as AddressInfo;
  const script = `let open = 0;
    for (let i = 0; i < 40; i++) require("net").connect(${port}, "127.0.0.1", () => ++open === 40 && process.exit());`;
  execFileSync(process.execPath, ["-e", script]);
  let most = 0;
  for (let before = 0; taken.length < 40; before = taken.length) {
    await new Promise((resolve) => setImmediate(resolve));
    most = Math.max(most, taken.length - before);
  }
  await listener.close();
  return most;
}

describe("copies of a listener", () => {
  let harness: HttpHarness | undefined;

  async function start(listeners: number, maxConnections = 1_000): Promise<HttpHarness> {
    harness = new HttpHarness({ maxConnections });
    await harness.start();
    await copyListeners([harness.server.listener], listeners - 1);
    return harness;
  }

  afterEach(() => harness?.stop());

  it("take in as many connections a turn as there are listeners; one alone takes one", async () => {
    expect(await takenInATurn(1)).to.equal(1);
    expect(await takenInATurn(4)).to.equal(4);
  });

  it("serve like the first, and end with it", async () => {
    const served = await start(3);
    for (let i = 0; i < 12; i++)
      expect((await exchange(served, request("GET", "/v1/kv/b/none"))).status).to.equal(404);
    const idle = Array.from({ length: 12 }, () => new RawConnection(served));
    await served.stop();
    for (const connection of idle) await connection.closed();
    await new RawConnection(served).closed();
  });

  it("may come late: a server that ends at once ends well", async () => {
    const listeners = await Promise.all(
      [1, 2].map(async () => {
        const server = net.createServer();
        await once(server.listen(0, "127.0.0.1"), "listening");
        return new Listener(server, { allowHalfOpen: false });
      }),
    );
    const copied = copyListeners(listeners, 3);
    await listeners[1]!.close();
    // Block this process, so that it reads the first copy together with the message that frees the closed
    // handle.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_000);
    expect(await copied).to.equal(6);
    await new Promise((resolve) => setTimeout(resolve, 50));
    await listeners[0]!.close();
  });

  it("share one bound on connections", async () => {
    const served = await start(4, 10);
    const opened = Array.from({ length: 30 }, () => new RawConnection(served));
    await until(() => served.observed.filter((line) => line === "refused max_connections").length === 20);
    expect((await exchange(served, request("GET", "/v1/kv/b/none"))).status).to.equal(404);
    for (const connection of opened) connection.destroy();
  });
});
