import { once } from "node:events";
import type { Socket } from "node:net";
import { expect } from "chai";
import { Access } from "../../../../node/core/auth/acl.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../until.ts";
import { PASSWORD, rulesFor } from "../core/auth/acl-fixtures.ts";
import { HttpHarness, PATIENT_LIMITS, type HarnessLimits } from "./http-harness.ts";
import { errorCode, exchange, RawConnection, request } from "./raw-http.ts";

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

  function hold(of: HttpHarness): () => void {
    let open = (): void => {};
    of.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  /** Sends `count` requests at once, with a timeout that a slow test machine cannot reach. */
  function burst(to: HttpHarness, count: number, method: "GET" | "PUT", headers: string[] = []) {
    const body = method === "PUT" ? "v" : undefined;
    return Promise.all(
      Array.from({ length: count }, async (_, i) => {
        const response = await exchange(to, request(method, `/v1/kv/b/${i}?timeout_ms=60000`, headers, body));
        return response.status;
      }),
    );
  }

  it("accepts a burst of 500 puts when idle", async () => {
    const served = await start({});
    clock.freeze();
    const open = hold(served);
    const statuses = burst(served, 500, "PUT");
    await until(() => served.admission.load().requests === 500);
    expect(served.service.puts.length).to.equal(256);
    open();
    expect(new Set(await statuses)).to.deep.equal(new Set([204]));
  });

  it("serves reads while a slow disk holds every write slot, and recovers afterwards", async () => {
    const served = await start({ maxRequests: 2 });
    const open = hold(served);
    const statuses = burst(served, 6, "PUT");
    await until(() => served.admission.load().requests === 6);
    served.service.gate = undefined;

    const rejected = await exchange(served, request("PUT", "/v1/kv/b/k", [], "v"));
    expect([rejected.status, errorCode(rejected)]).to.deep.equal([503, "overloaded"]);
    expect(rejected.body.toString()).to.include('"maybeApplied":false');
    expect(Number(rejected.headers.get("retry-after"))).to.be.within(1, 3);
    expect(served.observed).to.include("shed queue_full");
    expect((await exchange(served, request("GET", "/v1/kv/b/k"))).status).to.equal(404);

    open();
    expect(new Set(await statuses)).to.deep.equal(new Set([204]));
    expect((await exchange(served, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    expect(served.admission.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("serves other reads while 200 wait for an unresponsive peer", async () => {
    const served = await start({});
    const open = hold(served);
    const stuck = burst(served, 200, "GET");
    await until(() => served.service.gets.length === 200);
    served.service.gate = undefined;
    expect(new Set(await burst(served, 100, "GET"))).to.deep.equal(new Set([404]));
    open();
    await stuck;
  });

  it("serves other users while one holds every slot and its half of the queue", async () => {
    const served = await start({ maxRequests: 16 });
    served.access = new Access({ ...rulesFor([{ name: "b", can: ["read"] }]), anonymous: "read" });
    const greedy = [`Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`];
    clock.freeze();
    const open = hold(served);
    const flood = burst(served, 16 + 32, "GET", greedy);
    await until(() => served.admission.load().requests === 16 + 32);
    served.service.gate = undefined;
    expect(await burst(served, 1, "GET", greedy)).to.deep.equal([503]);
    expect(await burst(served, 1, "GET")).to.deep.equal([404]);
    const operations = [{ op: "get", bucket: "b", key: "k" }];
    const batch = await exchange(served, request("POST", "/v1/batch", [], JSON.stringify({ operations })));
    expect(batch.body.toString()).to.include('"status":200');
    open();
    await flood;
  });

  it("turns a body away before it is read while as many bytes as the limit are under way", async () => {
    const served = await start({ maxValueBytes: 100 }, 100);
    const slow = new RawConnection(served);
    slow.write(request("PUT", "/v1/kv/b/slow", ["Content-Length: 61"]) + "v".repeat(60));
    await until(() => served.admission.load().heldBytes === 60);
    const shed = await exchange(served, request("PUT", "/v1/kv/b/more", ["Content-Length: 41"]));
    expect(errorCode(shed)).to.equal("overloaded");
    const chunked = await exchange(served, request("PUT", "/v1/kv/b/more", ["Transfer-Encoding: chunked"]));
    expect(errorCode(chunked), "counts as the longest value").to.equal("overloaded");
    expect((await exchange(served, request("PUT", "/v1/kv/b/fits", [], "v".repeat(40)))).status).to.equal(
      204,
    );
    slow.destroy();
    await until(() => served.admission.load().heldBytes === 0);
    expect(served.observed).to.include("PUT 0");
  });

  it("counts answers until they have left, and cuts clients that do not take theirs", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const served = await start({ maxValueBytes: valueBytes }, 2 * valueBytes);
    const value = "v".repeat(valueBytes);
    for (let i = 0; i < 2; i++)
      expect((await exchange(served, request("PUT", "/v1/kv/b/long", [], value))).status).to.equal(204);
    await until(() => served.admission.load().heldBytes === 0);
    clock.freeze();
    served.limits.wholeAnswerTimeoutMs = 500;
    const idle = new RawConnection(served);
    idle.socket.pause();
    idle.write(request("GET", "/v1/kv/b/long"));
    await until(() => served.admission.load().heldBytes === 2 * valueBytes);
    expect(served.admission.load().requests).to.equal(0);
    expect(errorCode(await exchange(served, request("GET", "/v1/kv/b/none")))).to.equal("overloaded");
    expect(served.observed).to.include("shed inflight_bytes");
    await clock.advance(500);
    await until(() => served.admission.load().heldBytes === 0);
    idle.destroy();
  });

  it("serves others while many clients declare bodies and send nothing", async () => {
    const served = await start({ maxValueBytes: 100, maxRequests: 3 }, 100);
    const silent = Array.from({ length: 20 }, () => new RawConnection(served));
    for (const client of silent) client.write(request("PUT", "/v1/kv/b/k", ["Content-Length: 100"]));
    for (let i = 0; i < 20; i++) {
      expect((await exchange(served, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
      expect((await exchange(served, request("GET", "/v1/kv/b/k"))).status).to.be.oneOf([200, 300]);
    }
    for (const client of silent) client.destroy();
  });

  it("serves small requests while large bodies do not end, and soon makes room for others", async () => {
    const valueBytes = 100_000;
    const served = await start({ maxValueBytes: valueBytes }, 8 * valueBytes);
    const head = request("PUT", "/v1/kv/b/slow", [`Content-Length: ${valueBytes}`]);
    const slow = Array.from({ length: 7 }, () => new RawConnection(served));
    for (const client of slow) client.write(head + "v".repeat(valueBytes - 1));
    await until(() => served.admission.load().heldBytes === 7 * (valueBytes - 1));
    expect(errorCode(await exchange(served, head)), "another large one").to.equal("overloaded");
    expect((await exchange(served, request("PUT", "/v1/kv/b/k", [], "v"))).status).to.equal(204);
    expect((await exchange(served, request("GET", "/v1/kv/b/k"))).status).to.equal(200);
    served.limits.tightTimeoutMs = 500;
    expect(errorCode(await slow[0]!.answer()), "the one that was awaited longest").to.equal("overloaded");
    expect(served.observed).to.include("refused too_slow");
    const whole = request("PUT", "/v1/kv/b/large", [], "v".repeat(valueBytes));
    expect((await exchange(served, whole)).status).to.equal(204);
    expect(served.service.puts.length, "no unfinished body is written").to.equal(2);
    for (const client of slow) client.destroy();
  });

  it("holds nothing for reads that it refused, however long their client does not read that", async () => {
    const valueBytes = 4 * 1024 * 1024;
    const served = await start({ maxValueBytes: valueBytes }, 2 * valueBytes);
    for (let i = 0; i < 2; i++)
      await exchange(served, request("PUT", "/v1/kv/b/long", [], "v".repeat(valueBytes)));
    const deaf = new RawConnection(served);
    deaf.socket.pause();
    deaf.write(request("GET", "/v1/kv/b/long").repeat(20));
    await until(() => served.service.gets.length === 20);
    await until(() => served.admission.load().requests === 0);
    expect(served.admission.load().heldBytes).to.equal(2 * valueBytes);
    deaf.destroy();
  });

  it("cuts clients that take nothing while memory is short, and not one that reads", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const served = await start({ maxValueBytes: valueBytes }, valueBytes);
    expect(
      (await exchange(served, request("PUT", "/v1/kv/b/long", [], "v".repeat(valueBytes)))).status,
    ).to.equal(204);
    served.limits.tightSilenceMs = 300;
    const deaf = new RawConnection(served);
    deaf.socket.pause();
    deaf.write(request("GET", "/v1/kv/b/long"));
    await until(() => served.observed.includes("refused too_slow"));
    await until(() => served.admission.load().heldBytes === 0);
    served.limits.tightSilenceMs = PATIENT_LIMITS.tightSilenceMs;
    const accepted = once(served.server.listener.server, "connection") as Promise<[Socket]>;
    const slow = new RawConnection(served);
    slow.socket.pause();
    slow.write(request("GET", "/v1/kv/b/long"));
    const [serverSide] = await accepted;
    await until("the reader is hurried", () => serverSide.timeout === served.limits.tightSilenceMs);
    slow.socket.resume();
    expect((await slow.answer()).body.length).to.equal(valueBytes);
    slow.destroy();
    deaf.destroy();
  });

  it("reads a body of thousands of pieces", async () => {
    const served = await start({});
    const text = Array.from({ length: 3_000 }, (_, i) => String(i % 10)).join("");
    const client = new RawConnection(served);
    client.write(request("PUT", "/v1/kv/b/k", ["Transfer-Encoding: chunked"]));
    for (let at = 0; at < text.length; at += 500) {
      client.write(text.slice(at, at + 500).replaceAll(/\d/g, "1\r\n$&\r\n"));
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    client.write("0\r\n\r\n");
    expect((await client.answer()).status).to.equal(204);
    expect((await exchange(served, request("GET", "/v1/kv/b/k"))).body.toString()).to.equal(text);
    client.destroy();
  });

  it("takes a body as long as the whole budget while it is idle", async () => {
    const served = await start({ maxValueBytes: 200_000 }, 200_000);
    const whole = request("PUT", "/v1/kv/b/k", [], "v".repeat(200_000));
    expect((await exchange(served, whole)).status).to.equal(204);
  });

  it("refuses bodies that no longer fit when they arrive", async () => {
    const served = await start({ maxValueBytes: 100 }, 100);
    const clients = [1, 2].map(() => new RawConnection(served));
    for (const client of clients) client.write(request("PUT", "/v1/kv/b/k", ["Content-Length: 100"]));
    clients[0]!.write("v".repeat(60));
    await until(() => served.admission.load().heldBytes === 60);
    clients[1]!.write("v".repeat(60));
    expect(errorCode(await clients[1]!.answer())).to.equal("overloaded");
    await until(() => served.admission.load().heldBytes === 60);
    clients[0]!.write("v".repeat(40));
    expect((await clients[0]!.answer()).status).to.equal(204);
    for (const client of clients) client.destroy();
  });

  it("sends siblings whole that are too long for one text", async () => {
    const served = await start({});
    const value = "v".repeat(100_001);
    for (let i = 0; i < 2; i++) await exchange(served, request("PUT", "/v1/kv/b/long", [], value));
    const both = await exchange(served, request("GET", "/v1/kv/b/long"));
    const { siblings } = JSON.parse(both.body.toString()) as { siblings: { value: string }[] };
    expect(siblings.map((sibling) => atob(sibling.value) === value)).to.deep.equal([true, true]);
    const head = await exchange(served, request("HEAD", "/v1/kv/b/long"));
    expect([head.status, Number(head.headers.get("content-length"))]).to.deep.equal([300, both.body.length]);
  });

  it("does not apply a write that has waited in the queue for too long", async () => {
    const served = await start({ maxRequests: 1 });
    const open = hold(served);
    const running = burst(served, 1, "PUT");
    await until(() => served.service.puts.length === 1);
    const late = await exchange(served, request("PUT", "/v1/kv/b/k?timeout_ms=20", [], "v"));
    expect([late.status, errorCode(late)]).to.deep.equal([503, "overloaded"]);
    expect(served.observed).to.include("shed queue_timeout");
    open();
    await running;
    expect(served.service.puts.length).to.equal(1);
  });

  it("sends a refused request's own id back, and no other text of it", async () => {
    const served = await start({ maxRequests: 0 });
    const id = 'a"\\b';
    const shed = await exchange(served, request("PUT", "/v1/kv/b/k", [`X-Dynamo-Request-Id: ${id}`], "v"));
    expect(shed.headers.get("x-dynamo-request-id")).to.equal(id);
    expect((JSON.parse(shed.body.toString()) as { error: { requestId: string } }).error.requestId).to.equal(
      id,
    );
    const bad = await exchange(served, request("PUT", "/v1/kv/b/k", ["X-Dynamo-Request-Id: a b"], "v"));
    expect([bad.status, errorCode(bad)]).to.deep.equal([400, "invalid_request_id"]);
  });

  it("keeps the connection of a small body that was turned away, and drops that body", async () => {
    const served = await start({ maxRequests: 0 });
    const connection = new RawConnection(served);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v".repeat(1000)));
    expect((await connection.answer()).status).to.equal(503);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v"));
    expect((await connection.answer()).status).to.equal(503);
    connection.destroy();
  });

  it("answers 100-continue only after admission", async () => {
    const served = await start({ maxRequests: 0 });
    const head = request("PUT", "/v1/kv/b/k", ["Content-Length: 1", "Expect: 100-continue"]);
    expect((await exchange(served, head)).status).to.equal(503);
  });

  it("row 19: slow headers are 408, and a slow body is 408 and not written", async () => {
    const served = await start({ headersTimeoutMs: 300, requestTimeoutMs: 600 });
    const slowHead = new RawConnection(served);
    slowHead.write("GET /v1/kv/b/k HTTP/1.1\r\nHost: no");
    const slowBody = new RawConnection(served);
    slowBody.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 10"])}half`);
    for (const connection of [slowHead, slowBody]) {
      const answer = await connection.answer();
      expect([answer.status, errorCode(answer)]).to.deep.equal([408, "request_timeout"]);
      await connection.closed();
    }
    expect(served.service.puts).to.deep.equal([]);
    await until(() => served.admission.load().requests === 0);
  });

  it("row 21: one connection cannot take more than its share of the requests under way", async () => {
    const served = await start({ maxPipelinedRequests: 4 });
    const open = hold(served);
    const connection = new RawConnection(served);
    for (let i = 0; i < 10; i++) connection.write(request("GET", `/v1/kv/b/${i}`));
    await until(() => served.observed.filter((line) => line === "shed pipeline").length >= 1);
    expect(served.service.gets.length).to.equal(4);
    open();
    const statuses: number[] = [];
    for (let i = 0; i < 10; i++) statuses.push((await connection.answer()).status);
    expect(statuses.slice(0, 4)).to.deep.equal([404, 404, 404, 404]);
    expect(statuses[4]).to.equal(503);
    connection.destroy();
  });

  it("on stop lets requests under way finish, closes idle connections, and cuts what lasts too long", async () => {
    const served = await start({});
    const open = hold(served);
    const idle = new RawConnection(served);
    const busy = new RawConnection(served);
    busy.write(request("PUT", "/v1/kv/b/k", [], "v"));
    await until(() => served.service.puts.length === 1);
    const stopped = served.server.stop(600_000);
    await idle.closed();
    open();
    expect((await busy.answer()).status).to.equal(204);
    await busy.closed();
    await stopped;
    await new RawConnection(served).closed();
  });

  it("on stop cuts what lasts longer than the grace time", async () => {
    const served = await start({});
    hold(served);
    const busy = new RawConnection(served);
    busy.write(request("GET", "/v1/kv/b/k"));
    await until(() => served.service.gets.length === 1);
    await served.server.stop(100);
    await busy.closed();
  });
});
