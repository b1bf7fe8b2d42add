import { once } from "node:events";
import type { Socket } from "node:net";
import { expect } from "chai";
import { Access } from "../../../../node/core/auth/acl.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../../support/until.ts";
import { PASSWORD, rulesFor } from "../core/auth/acl-fixtures.ts";
import { HttpHarness, GENEROUS_LIMITS, type HarnessLimits } from "../../../support/api/http-harness.ts";
import { errorCode, sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

describe("client port: overload and slow clients", () => {
  const clock = new FakeClock();
  let harness: HttpHarness | undefined;

  async function start(limits: HarnessLimits, maxInflightBytes?: number): Promise<HttpHarness> {
    harness = new HttpHarness(limits, { maxInflightBytes });
    await harness.start();
    return harness;
  }

  afterEach(async () => {
    await harness?.stop();
    harness = undefined;
  });

  function blockStore(node: HttpHarness): () => void {
    let open = (): void => {};
    node.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  /** Sends `count` requests at once, with a timeout that a slow test machine cannot reach. */
  function burst(node: HttpHarness, count: number, method: "GET" | "PUT", headers: string[] = []) {
    const body = method === "PUT" ? "v" : undefined;
    return Promise.all(
      Array.from({ length: count }, async (_, i) => {
        const response = await sendRequest(
          node,
          request(method, `/v1/kv/b/${i}?timeout_ms=60000`, headers, body),
        );
        return response.status;
      }),
    );
  }

  it("accepts a burst of 500 puts when idle", async () => {
    const node = await start({});
    clock.freeze();
    const open = blockStore(node);
    const statuses = burst(node, 500, "PUT");
    await until(() => node.admission.load().requests === 500);
    open();
    expect(new Set(await statuses)).to.deep.equal(new Set([204]));
  });

  it("serves reads while a slow disk holds every write slot, and recovers afterwards", async () => {
    const node = await start({ maxRequests: 2 });
    const open = blockStore(node);
    const statuses = burst(node, 2 + 8, "PUT");
    await until(() => node.admission.load().requests === 2 + 8);
    node.service.gate = undefined;

    const rejected = await sendRequest(node, request("PUT", "/v1/kv/b/k", [], "v"));
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([503, "overloaded"]);
    expect(rejected.body.toString()).to.include('"maybeApplied":false');
    expect(Number(rejected.headers.get("retry-after"))).to.be.within(1, 3);
    expect(node.observed).to.include("shed queue_full");
    expect((await sendRequest(node, request("GET", "/v1/kv/b/k"))).status).to.equal(404);

    open();
    expect(new Set(await statuses)).to.deep.equal(new Set([204]));
    expect((await sendRequest(node, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    expect(node.admission.load()).to.include({ requests: 0, inflightBytes: 0 });
  });

  it("lets a client wait that retries a rejected request at once", async () => {
    const node = await start({ maxRequests: 2 });
    const open = blockStore(node);
    const statuses = burst(node, 2 + 8, "GET");
    await until(() => node.admission.load().requests === 2 + 8);
    const [client, get] = [new RawConnection(node), request("GET", "/v1/kv/b/k?timeout_ms=60000")];
    client.write(get);
    expect((await client.readResponse()).status).to.equal(503);
    client.write(get);
    await until(() => node.admission.load().requests === 2 + 8 + 1);
    open();
    expect((await client.readResponse()).status).to.equal(404);
    client.destroy();
    await statuses;
  });

  it("rejects the puts of a hot key, and serves the same user's other keys", async () => {
    const node = await start({ maxRequests: 4 });
    const open = blockStore(node);
    const put = (key: string) =>
      sendRequest(node, request("PUT", `/v1/kv/b/${key}?timeout_ms=60000`, [], "v"));
    const hot = Promise.all(Array.from({ length: 2 + 16 }, () => put("hot")));
    await until(() => node.admission.load().requests === 2 + 16 && node.service.puts.length === 2);
    node.service.gate = undefined;
    expect((await put("hot")).body.toString()).to.include("too many queued requests for this key");
    expect((await put("other")).status).to.equal(204);
    open();
    await hot;
  });

  it("serves other reads while 200 wait for an unresponsive peer", async () => {
    const node = await start({});
    const open = blockStore(node);
    const stuck = burst(node, 200, "GET");
    await until(() => node.service.gets.length === 200);
    node.service.gate = undefined;
    expect(new Set(await burst(node, 100, "GET"))).to.deep.equal(new Set([404]));
    open();
    await stuck;
  });

  it("serves other users while one holds every slot and has a full queue", async () => {
    const node = await start({ maxRequests: 16 });
    node.access = new Access({ ...rulesFor([{ name: "b", permissions: ["read"] }]), anonymous: "read" });
    const greedy = [`Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`];
    clock.freeze();
    const open = blockStore(node);
    const flood = burst(node, 16 + 64, "GET", greedy);
    await until(() => node.admission.load().requests === 16 + 64);
    node.service.gate = undefined;
    expect(await burst(node, 1, "GET", greedy)).to.deep.equal([503]);
    expect(await burst(node, 1, "GET")).to.deep.equal([404]);
    const operations = [{ op: "get", bucket: "b", key: "k" }];
    const batch = await sendRequest(node, request("POST", "/v1/batch", [], JSON.stringify({ operations })));
    expect(batch.body.toString()).to.include('"status":200');
    open();
    await flood;
  });

  it("rejects a body before reading it if it would exceed the memory budget", async () => {
    const node = await start({ maxValueBytes: 100 }, 100);
    const slow = new RawConnection(node);
    slow.write(request("PUT", "/v1/kv/b/slow", ["Content-Length: 61"]) + "v".repeat(60));
    await until(() => node.admission.load().inflightBytes === 60);
    const shed = await sendRequest(node, request("PUT", "/v1/kv/b/more", ["Content-Length: 41"]));
    expect(errorCode(shed)).to.equal("overloaded");
    const chunked = await sendRequest(node, request("PUT", "/v1/kv/b/more", ["Transfer-Encoding: chunked"]));
    expect(errorCode(chunked), "counted as the maximum value size").to.equal("overloaded");
    expect((await sendRequest(node, request("PUT", "/v1/kv/b/fits", [], "v".repeat(40)))).status).to.equal(
      204,
    );
    slow.destroy();
    await until(() => node.admission.load().inflightBytes === 0);
    expect(node.observed).to.include("PUT 0");
  });

  it("charges responses until they are flushed, and disconnects clients that do not read them", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const node = await start({ maxValueBytes: valueBytes }, 2 * valueBytes);
    const value = "v".repeat(valueBytes);
    for (let i = 0; i < 2; i++)
      expect(
        (await sendRequest(node, request("PUT", "/v1/kv/b/long", ["X-Dynamo-Context: none"], value))).status,
      ).to.equal(204);
    await until(() => node.admission.load().inflightBytes === 0);
    clock.freeze();
    node.limits.responseTimeoutMs = 500;
    const idle = new RawConnection(node);
    idle.socket.pause();
    idle.write(request("GET", "/v1/kv/b/long"));
    await until(
      () => node.admission.load().inflightBytes >= 2 * valueBytes && node.admission.load().requests === 0,
    );
    expect(errorCode(await sendRequest(node, request("GET", "/v1/kv/b/none")))).to.equal("overloaded");
    expect(node.observed).to.include("shed inflight_bytes");
    await clock.advance(500);
    await until(() => node.admission.load().inflightBytes === 0);
    idle.destroy();
  });

  it("serves others while many clients declare bodies and send nothing", async () => {
    const node = await start({ maxValueBytes: 100, maxRequests: 3 }, 100);
    const idle = Array.from({ length: 20 }, () => new RawConnection(node));
    for (const client of idle) client.write(request("PUT", "/v1/kv/b/k", ["Content-Length: 100"]));
    for (let i = 0; i < 20; i++) {
      expect((await sendRequest(node, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
      expect((await sendRequest(node, request("GET", "/v1/kv/b/k"))).status).to.be.oneOf([200, 300]);
    }
    for (const client of idle) client.destroy();
  });

  it("serves small requests while large bodies are stalled, and soon evicts the stalled ones", async () => {
    const valueBytes = 100_000;
    const node = await start({ maxValueBytes: valueBytes }, 8 * valueBytes);
    const head = request("PUT", "/v1/kv/b/slow", [`Content-Length: ${valueBytes}`]);
    const slow = Array.from({ length: 7 }, () => new RawConnection(node));
    for (const client of slow) client.write(head + "v".repeat(valueBytes - 1));
    await until(() => node.admission.load().inflightBytes === 7 * (valueBytes - 1));
    expect(errorCode(await sendRequest(node, head)), "another large one").to.equal("overloaded");
    expect((await sendRequest(node, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    expect((await sendRequest(node, request("GET", "/v1/kv/b/k"))).status).to.equal(200);
    node.limits.pressureTimeoutMs = 500;
    expect(errorCode(await slow[0]!.readResponse()), "the one that has been stalled longest").to.equal(
      "overloaded",
    );
    expect(node.observed).to.include("rejected too_slow");
    const largePut = request("PUT", "/v1/kv/b/large", [], "v".repeat(valueBytes));
    expect((await sendRequest(node, largePut)).status).to.equal(204);
    expect(node.service.puts.length, "no incomplete body is written").to.equal(2);
    for (const client of slow) client.destroy();
  });

  it("reserves no memory for rejected reads, even if the client never reads the errors", async () => {
    const valueBytes = 4 * 1024 * 1024;
    const node = await start({ maxValueBytes: valueBytes }, 2 * valueBytes);
    for (let i = 0; i < 2; i++)
      await sendRequest(
        node,
        request("PUT", "/v1/kv/b/long", ["X-Dynamo-Context: none"], "v".repeat(valueBytes)),
      );
    await until(() => node.admission.load().inflightBytes === 0);
    // The first response exhausts the budget, after which a request would be rejected before its read.
    const open = blockStore(node);
    const stalled = new RawConnection(node);
    stalled.socket.pause();
    stalled.write(request("GET", "/v1/kv/b/long").repeat(20));
    await until(() => node.service.gets.length === 20);
    open();
    await until(() => node.admission.load().requests === 0);
    expect(node.admission.load().inflightBytes).to.be.within(2 * valueBytes, 2 * valueBytes + 1_000);
    stalled.destroy();
  });

  it("disconnects a stalled client under memory pressure, but not one that is reading", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const node = await start({ maxValueBytes: valueBytes }, valueBytes);
    expect(
      (
        await sendRequest(
          node,
          request("PUT", "/v1/kv/b/long", ["X-Dynamo-Context: none"], "v".repeat(valueBytes)),
        )
      ).status,
    ).to.equal(204);
    node.limits.pressureIdleTimeoutMs = 300;
    const stalled = new RawConnection(node);
    stalled.socket.pause();
    stalled.write(request("GET", "/v1/kv/b/long"));
    await until(() => node.observed.includes("rejected too_slow"));
    await until(() => node.admission.load().inflightBytes === 0);
    node.limits.pressureIdleTimeoutMs = GENEROUS_LIMITS.pressureIdleTimeoutMs;
    const accepted = once(node.server.listener.server, "connection") as Promise<[Socket]>;
    const slow = new RawConnection(node);
    slow.socket.pause();
    slow.write(request("GET", "/v1/kv/b/long"));
    const [serverSocket] = await accepted;
    await until(
      "the reader's timeout is shortened",
      () => serverSocket.timeout === node.limits.pressureIdleTimeoutMs,
    );
    slow.socket.resume();
    expect((await slow.readResponse()).body.length).to.equal(valueBytes);
    slow.destroy();
    stalled.destroy();
  });

  it("reads a body that arrives in thousands of chunks", async () => {
    const node = await start({});
    const text = Array.from({ length: 3_000 }, (_, i) => String(i % 10)).join("");
    const client = new RawConnection(node);
    client.write(request("PUT", "/v1/kv/b/k", ["Transfer-Encoding: chunked"]));
    for (let at = 0; at < text.length; at += 500) {
      client.write(text.slice(at, at + 500).replaceAll(/\d/g, "1\r\n$&\r\n"));
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    client.write("0\r\n\r\n");
    expect((await client.readResponse()).status).to.equal(204);
    expect((await sendRequest(node, request("GET", "/v1/kv/b/k"))).body.toString()).to.equal(text);
    client.destroy();
  });

  it("accepts a body as large as the entire budget when idle", async () => {
    const node = await start({ maxValueBytes: 200_000 }, 200_000);
    const largePut = request("PUT", "/v1/kv/b/k", [], "v".repeat(200_000));
    expect((await sendRequest(node, largePut)).status).to.equal(204);
  });

  it("rejects a body that no longer fits when it arrives", async () => {
    const node = await start({ maxValueBytes: 100 }, 100);
    const clients = [1, 2].map(() => new RawConnection(node));
    for (const client of clients) client.write(request("PUT", "/v1/kv/b/k", ["Content-Length: 100"]));
    clients[0]!.write("v".repeat(60));
    await until(() => node.admission.load().inflightBytes === 60);
    clients[1]!.write("v".repeat(60));
    expect(errorCode(await clients[1]!.readResponse())).to.equal("overloaded");
    await until(() => node.admission.load().inflightBytes === 60);
    clients[0]!.write("v".repeat(40));
    expect((await clients[0]!.readResponse()).status).to.equal(204);
    for (const client of clients) client.destroy();
  });

  it("streams siblings that are too large to buffer", async () => {
    const node = await start({});
    const value = "v".repeat(100_001);
    for (let i = 0; i < 2; i++)
      await sendRequest(node, request("PUT", "/v1/kv/b/long", ["X-Dynamo-Context: none"], value));
    const both = await sendRequest(node, request("GET", "/v1/kv/b/long"));
    const { siblings } = JSON.parse(both.body.toString()) as { siblings: { value: string }[] };
    expect(siblings.map((sibling) => atob(sibling.value) === value)).to.deep.equal([true, true]);
    const head = await sendRequest(node, request("HEAD", "/v1/kv/b/long"));
    expect([head.status, Number(head.headers.get("content-length"))]).to.deep.equal([300, both.body.length]);
  });

  it("does not apply a write that has waited in the queue for too long", async () => {
    const node = await start({ maxRequests: 1 });
    const open = blockStore(node);
    const running = burst(node, 1, "PUT");
    await until(() => node.service.puts.length === 1);
    const late = await sendRequest(node, request("PUT", "/v1/kv/b/k?timeout_ms=20", [], "v"));
    expect([late.status, errorCode(late)]).to.deep.equal([503, "overloaded"]);
    expect(node.observed).to.include("shed queue_timeout");
    open();
    await running;
    expect(node.service.puts.length).to.equal(1);
  });

  it("echoes the request ID of a shed request, but rejects an invalid one", async () => {
    const node = await start({ maxRequests: 0 });
    const id = 'a"\\b';
    const shed = await sendRequest(node, request("PUT", "/v1/kv/b/k", [`X-Dynamo-Request-Id: ${id}`], "v"));
    expect(shed.headers.get("x-dynamo-request-id")).to.equal(id);
    expect((JSON.parse(shed.body.toString()) as { error: { requestId: string } }).error.requestId).to.equal(
      id,
    );
    const bad = await sendRequest(node, request("PUT", "/v1/kv/b/k", ["X-Dynamo-Request-Id: a b"], "v"));
    expect([bad.status, errorCode(bad)]).to.deep.equal([400, "invalid_request_id"]);
  });

  it("discards a small rejected body and keeps the connection open", async () => {
    const node = await start({ maxRequests: 0 });
    const connection = new RawConnection(node);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v".repeat(1000)));
    expect((await connection.readResponse()).status).to.equal(503);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v"));
    expect((await connection.readResponse()).status).to.equal(503);
    connection.destroy();
  });

  it("sends 100 Continue only after admission", async () => {
    const node = await start({ maxRequests: 0 });
    const head = request("PUT", "/v1/kv/b/k", ["Content-Length: 1", "Expect: 100-continue"]);
    expect((await sendRequest(node, head)).status).to.equal(503);
  });

  it("returns 408 for slow headers and for a slow body, which is not written", async () => {
    const node = await start({ headersTimeoutMs: 300, requestTimeoutMs: 600 });
    const slowHead = new RawConnection(node);
    slowHead.write("GET /v1/kv/b/k HTTP/1.1\r\nHost: no");
    const slowBody = new RawConnection(node);
    slowBody.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 10"])}half`);
    for (const connection of [slowHead, slowBody]) {
      const response = await connection.readResponse();
      expect([response.status, errorCode(response)]).to.deep.equal([408, "request_timeout"]);
      await connection.closed();
    }
    expect(node.service.puts).to.deep.equal([]);
    await until(() => node.admission.load().requests === 0);
  });

  it("limits the in-flight requests of one connection", async () => {
    const node = await start({ maxPipelinedRequests: 4 });
    const open = blockStore(node);
    const connection = new RawConnection(node);
    for (let i = 0; i < 10; i++) connection.write(request("GET", `/v1/kv/b/${i}`));
    await until(() => node.observed.filter((line) => line === "shed pipeline").length >= 1);
    expect(node.service.gets.length).to.equal(4);
    open();
    const statuses: number[] = [];
    for (let i = 0; i < 10; i++) statuses.push((await connection.readResponse()).status);
    expect(statuses.slice(0, 4)).to.deep.equal([404, 404, 404, 404]);
    expect(statuses[4]).to.equal(503);
    connection.destroy();
  });

  it("finishes in-flight requests and closes idle connections on stop", async () => {
    const node = await start({});
    const open = blockStore(node);
    const idle = new RawConnection(node);
    const busy = new RawConnection(node);
    busy.write(request("PUT", "/v1/kv/b/k", [], "v"));
    await until(() => node.service.puts.length === 1);
    const stopped = node.server.stop(600_000);
    await idle.closed();
    open();
    expect((await busy.readResponse()).status).to.equal(204);
    await busy.closed();
    await stopped;
    await new RawConnection(node).closed();
  });

  it("destroys connections that outlast the grace period on stop", async () => {
    const node = await start({});
    blockStore(node);
    const busy = new RawConnection(node);
    busy.write(request("GET", "/v1/kv/b/k"));
    await until(() => node.service.gets.length === 1);
    await node.server.stop(100);
    await busy.closed();
  });
});
