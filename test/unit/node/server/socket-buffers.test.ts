import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { RawConnection, request, sendRequest } from "../../../support/api/raw-http.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { RedisHarness } from "../../../support/api/redis-harness.ts";
import { certificate } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";

const VALUE = "v".repeat(500 * 1024);
const BUDGET = 4 * 1024 * 1024;
const PUT = request("PUT", "/v1/kv/b/k", [], VALUE);

describe("large responses in socket buffers", () => {
  let harness: HttpHarness | RedisHarness;
  const clients: RawConnection[] = [];

  afterEach(async () => {
    for (const client of clients.splice(0)) client.destroy();
    await harness.stop();
  });

  function send(target: ConstructorParameters<typeof RawConnection>[0], text: string) {
    const client = new RawConnection(target);
    clients.push(client);
    client.write(text);
    return client;
  }

  it("reach watchers that together need ten times the budget", async () => {
    const node = (harness = new HttpHarness({}, { maxInflightBytes: BUDGET }));
    await node.start();
    const watch = request("GET", "/v1/kv/b/k?wait_ms=60000", ['If-None-Match: W/"none"']);
    const watchers = Array.from({ length: 80 }, () => send(node, watch));
    await until(() => node.watches.counts().waiting === 80);
    await sendRequest(node, PUT);
    for (const watcher of watchers) expect((await watcher.readResponse()).body.length).to.equal(VALUE.length);
    await until(() => node.admission.load().inflightBytes === 0);
  });

  // Only Linux reports the send queues.
  if (process.platform !== "linux") return;

  for (const host of ["127.0.0.1", "::"])
    it(`count until the client has read them, on a port at ${host}`, async () => {
      const node = (harness = new HttpHarness({}, { maxInflightBytes: BUDGET }));
      const { port } = await node.server.start({ host, port: 0 });
      node.port = port;
      await sendRequest(node, PUT);
      const client = send(node, request("GET", "/v1/kv/b/k"));
      client.socket.pause();
      // The client's own buffer takes a part, which shows that the kernel was asked.
      const isMeasured = (bytes: number) => bytes > VALUE.length / 4 && bytes < VALUE.length;
      await until(() => isMeasured(node.admission.load().inflightBytes));
      client.socket.resume();
      expect((await client.readResponse()).body.length).to.equal(VALUE.length);
      await until(() => node.admission.load().inflightBytes === 0);
    });

  it("are discarded once memory is short, even if the connection was to close after them", async () => {
    const limits = { pressureIdleTimeoutMs: 100 };
    const node = (harness = new HttpHarness(limits, { maxInflightBytes: BUDGET }));
    await node.start();
    await sendRequest(node, PUT);
    send(node, request("GET", "/v1/kv/b/k", ["Connection: close"])).socket.pause();
    await until(() => node.observed.includes("GET 200"));
    node.admission.openReservation("another").grow(BUDGET);
    await until(() => node.admission.load().inflightBytes === BUDGET);
    expect(node.observed).to.include("rejected too_slow");
  });

  for (const isTls of [false, true])
    it(`cost stalled Redis clients${isTls ? " with TLS" : ""} their connections once memory is short`, async () => {
      const node = (harness = new RedisHarness({ maxInflightBytes: BUDGET }));
      const target = { host: "127.0.0.1", port: 0, certificate: isTls ? certificate("first") : undefined };
      await node.start(target.certificate);
      target.port = node.port;
      const writer = send(target, `*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$${VALUE.length}\r\n${VALUE}\r\n`);
      await until(() => writer.unread === "+OK\r\n");
      const isAnyReset = () => node.observed.includes("rejected too_slow");
      for (let i = 0; i < 50 && !isAnyReset(); i++) {
        send(target, "GET k\r\n").socket.pause();
        await sleep(100);
      }
      await until(isAnyReset);
      await until(() => !node.http.admission.isUnderPressure);
      expect(writer.socket.destroyed).to.equal(false);
    });
});
