import { once } from "node:events";
import http, { createServer } from "node:http";
import { connect } from "node:net";
import { networkInterfaces } from "node:os";
import { expect } from "chai";
import { Connections } from "../../../../node/http/connections.ts";
import { defaultHttpLimits } from "../../../../node/http/limits.ts";
import { closeGracefully, listen, shutDownGracefully } from "../../../../node/http/listen.ts";
import { Listener } from "../../../../node/server/listener.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { startNode, stopAll } from "../../../support/real/peer-fixture.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

/** The IPv4 and IPv6 loopback addresses that this machine has. */
const LOOPBACKS = (networkInterfaces()["lo"] ?? []).map(({ address }) => address);

async function expectAllAccepted(port: number): Promise<void> {
  expect(LOOPBACKS).to.include("127.0.0.1");
  for (const host of LOOPBACKS) {
    const socket = connect({ host, port });
    await once(socket, "connect");
    socket.destroy();
  }
}

describe("listening on [::]", () => {
  afterEach(stopAll);

  it("accepts clients on every available address family", async () => {
    const server = createServer();
    const { port } = await listen(server, { host: "::", port: 0 });
    await expectAllAccepted(port).finally(() => server.close());
  });

  it("accepts peers on every available address family", async () => {
    const { transport } = await startNode({ listen: { host: "::", port: 0 }, advertise: "localhost:7080" });
    await expectAllAccepted(transport.listening.port);
  });
});

describe("graceful shutdown", () => {
  const clock = new FakeClock();
  it("becomes unready, keeps serving for the delay, stops accepting, and only then closes everything else", async () => {
    const harness = new HttpHarness();
    await harness.start();
    const steps: string[] = [];
    clock.freeze();
    const done = shutDownGracefully({
      markNotReady: () => steps.push("unready"),
      delayMs: 200,
      stopClients: async () => {
        steps.push("stopping");
        await harness.server.stop(600_000);
        steps.push("stopped");
      },
      closeRemaining: () => Promise.resolve(void steps.push("rest")),
    });
    await clock.advance(199);
    expect((await sendRequest(harness, request("PUT", "/v1/kv/b/k", [], "still served"))).status).to.equal(
      204,
    );
    expect(steps).to.deep.equal(["unready"]);
    while (!steps.includes("rest")) await clock.advance(1);
    await done;
    expect(steps).to.deep.equal(["unready", "stopping", "stopped", "rest"]);
    const late = new RawConnection(harness);
    late.write(request("GET", "/v1/kv/b/k"));
    await late.closed();
    expect(late.unread).to.equal("");
  });

  it("adds Connection: close to the response of an in-flight request", async () => {
    const harness = new HttpHarness();
    await harness.start();
    let open = (): void => {};
    harness.service.gate = new Promise((resolve) => (open = resolve));
    const connection = new RawConnection(harness);
    connection.write(request("PUT", "/v1/kv/b/k", [], "in flight"));
    while (harness.service.puts.length === 0) await new Promise((resolve) => setImmediate(resolve));
    const stopped = harness.server.stop(600_000);
    open();
    const response = await connection.readResponse();
    expect([response.status, response.headers.get("connection")]).to.deep.equal([204, "close"]);
    await stopped;
  });

  it("does not apply a write that is pipelined behind the response that closes the connection", async () => {
    const harness = new HttpHarness();
    await harness.start();
    let open!: () => void;
    harness.service.gate = new Promise((resolve) => (open = resolve));
    const connection = new RawConnection(harness);
    connection.write(request("PUT", "/v1/kv/b/first", [], "1") + request("PUT", "/v1/kv/b/second", [], "2"));
    await until(() => harness.admission.load().inflightBytes > 1_000);
    const stopped = harness.server.stop(600_000);
    open();
    expect((await connection.readResponse()).headers.get("connection")).to.equal("close");
    await connection.closed();
    await stopped;
    expect(harness.service.puts).to.have.length(1);
  });

  it("delivers a complete response to a slow reader", async () => {
    const bytes = 32 * 1024 * 1024;
    const server = http.createServer((_request, response) => response.end(Buffer.alloc(bytes)));
    const connections = new Connections(server, defaultHttpLimits, { connectionRejected: () => undefined });
    const address = await listen(server, { host: "127.0.0.1", port: 0 });
    const reader = connect(address.port, address.host);
    reader.pause();
    reader.write(request("GET", "/"));
    await once(server, "request");
    const closed = closeGracefully(new Listener(server, { allowHalfOpen: true }), connections, 600_000);
    let received = 0;
    reader.on("data", (chunk) => (received += chunk.length));
    // The server checks for idle connections several times during this delay.
    setTimeout(() => reader.resume(), 100);
    await once(reader, "close");
    await closed;
    expect(received).to.be.at.least(bytes);
  });
});
