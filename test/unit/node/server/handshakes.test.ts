import { once } from "node:events";
import net, { type Socket } from "node:net";
import { mock } from "node:test";
import { expect } from "chai";
import { bind, TIME_SLICE_MS } from "../../../../node/server/listener.ts";
import { certificate, clientHello } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";
import { HttpHarness, serverTls } from "../../../support/api/http-harness.ts";
import { RawConnection } from "../../../support/api/raw-http.ts";

describe("TLS handshakes", () => {
  afterEach(() => mock.restoreAll());

  it("get one time slice per iteration, newest first, and none if the client has left", async () => {
    const server = net.createServer({ allowHalfOpen: true });
    const port = await bind(server, { host: "127.0.0.1", port: 0 });
    const [hello, tls] = [await clientHello(), serverTls(certificate("first"))];
    const sockets: Socket[] = [];
    for (let i = 0; i < 8; i++) {
      const client = net.connect(port, "127.0.0.1").on("error", () => undefined);
      if (i === 1) client.end(hello);
      else client.write(hello);
      const [socket] = (await once(server, "connection")) as [Socket];
      await until(() => socket.readableLength === hello.length);
      sockets.push(socket);
    }
    // Answering a client takes half of a slice.
    const countAnswered = (): number => sockets.filter((socket) => socket.bytesWritten > 0).length;
    mock.method(performance, "now", () => (countAnswered() * TIME_SLICE_MS) / 2);
    const byIteration = new Map<number, number[]>();
    for (const [i, socket] of sockets.entries())
      tls.accept(socket, [], () => {
        const { loopCount } = performance.nodeTiming.uvMetricsInfo;
        byIteration.set(loopCount, [...(byIteration.get(loopCount) ?? []), i]);
      });
    await until(() => byIteration.size > 0 && tls.waiting === 0);
    for (const socket of sockets) socket.destroy();
    server.close();
    // The first one has found no queue.
    expect([...byIteration.values()]).to.deep.equal([[0], [7, 6], [5, 4], [3, 2]]);
  });

  it("must begin within the time for headers", async () => {
    const node = new HttpHarness({ headersTimeoutMs: 50 });
    node.certificate = certificate("first");
    await node.start();
    await new RawConnection({ host: node.host, port: node.port }).closed();
    await node.stop();
  });
});
