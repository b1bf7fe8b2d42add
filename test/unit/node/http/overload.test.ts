import { once } from "node:events";
import type { Socket } from "node:net";
import { expect } from "chai";
import type { HttpLimits } from "../../../../node/http/limits.ts";
import { EventLoopDelay, LIMIT_AT_REST } from "../../../../node/server/admission.ts";
import { FakeClock } from "../../fake-clock.ts";
import { until } from "../../until.ts";
import { HttpRig, PATIENT_LIMITS } from "./http-rig.ts";
import { errorCode, exchange, RawConnection, request } from "./raw-http.ts";

describe("client port: overload and slow clients", () => {
  const clock = new FakeClock();
  let rig: HttpRig | undefined;

  async function start(limits: Partial<HttpLimits>, heldBytesMax?: number): Promise<HttpRig> {
    rig = new HttpRig(limits, { heldBytesMax });
    await rig.start();
    return rig;
  }

  afterEach(async () => {
    await rig?.stop();
    rig = undefined;
  });

  function hold(of: HttpRig): () => void {
    let open = (): void => {};
    of.service.gate = new Promise((resolve) => (open = resolve));
    return open;
  }

  it("turns requests away at once while as many as the limit are under way, then serves again", async () => {
    const served = await start({ requestsMax: 2 });
    const open = hold(served);
    const waiting = [1, 2].map((i) => exchange(served, request("PUT", `/v1/kv/b/${i}`, [], "v")));
    await until(() => served.service.puts.length === 2);
    const shed = await exchange(served, request("PUT", "/v1/kv/b/3", [], "v"));
    expect([shed.status, errorCode(shed)]).to.deep.equal([503, "overloaded"]);
    expect(shed.body.toString()).to.include('"maybeApplied":false');
    expect(Number(shed.headers.get("retry-after"))).to.be.within(1, 3);
    expect(served.service.puts.length).to.equal(2);
    const read = exchange(served, request("GET", "/v1/kv/b/3"));
    await until(() => served.service.gets.length === 1);
    open();
    expect((await read).status, "writes take no place from reads").to.equal(404);
    expect((await Promise.all(waiting)).map((answer) => answer.status)).to.deep.equal([204, 204]);
    expect((await exchange(served, request("PUT", "/v1/kv/b/3", [], "v"))).status).to.equal(204);
    expect(served.observed).to.include("shed requests");
    expect(served.server.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("tells when requests begin to wait in line, and that this is over: by itself, or at its stop", async () => {
    const served = await start({});
    const put = request("PUT", "/v1/kv/b/k?timeout_ms=20000", [], "v");
    const crowd = () =>
      Promise.allSettled(Array.from({ length: 2 * LIMIT_AT_REST }, () => exchange(served, put)));
    const open = hold(served);
    const first = crowd();
    await until(() => served.lines.length === 1);
    open();
    await first;
    await until(() => served.lines.length === 2);
    const openAgain = hold(served);
    const second = crowd();
    await until(() => served.lines.length === 3);
    await served.stop();
    rig = undefined;
    expect(served.lines).to.deep.equal([true, false, true, false]);
    openAgain();
    await second;
  });

  it("turns a body away before it is read while as many bytes as the limit are under way", async () => {
    const served = await start({ valueBytesMax: 100 }, 100);
    const slow = new RawConnection(served);
    slow.write(request("PUT", "/v1/kv/b/slow", ["Content-Length: 61"]) + "v".repeat(60));
    await until(() => served.server.load().heldBytes === 60);
    const shed = await exchange(served, request("PUT", "/v1/kv/b/more", ["Content-Length: 41"]));
    expect(errorCode(shed)).to.equal("overloaded");
    const chunked = await exchange(served, request("PUT", "/v1/kv/b/more", ["Transfer-Encoding: chunked"]));
    expect(errorCode(chunked), "counts as the longest value").to.equal("overloaded");
    expect((await exchange(served, request("PUT", "/v1/kv/b/fits", [], "v".repeat(40)))).status).to.equal(
      204,
    );
    slow.destroy();
    await until(() => served.server.load().heldBytes === 0);
    expect(served.observed).to.include("PUT 0");
  });

  it("counts answers until they have left, and cuts clients that do not take theirs", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const served = await start({ valueBytesMax: valueBytes }, 2 * valueBytes);
    const value = "v".repeat(valueBytes);
    for (let i = 0; i < 2; i++)
      expect((await exchange(served, request("PUT", "/v1/kv/b/long", [], value))).status).to.equal(204);
    await until(() => served.server.load().heldBytes === 0);
    clock.freeze();
    served.limits.wholeAnswerTimeoutMs = 500;
    const idle = new RawConnection(served);
    idle.socket.pause();
    idle.write(request("GET", "/v1/kv/b/long"));
    await until(() => served.server.load().heldBytes === 2 * valueBytes);
    expect(served.server.load().requests).to.equal(0);
    expect(errorCode(await exchange(served, request("GET", "/v1/kv/b/none")))).to.equal("overloaded");
    expect(served.observed).to.include("shed held_bytes");
    await clock.advance(500);
    await until(() => served.server.load().heldBytes === 0);
    idle.destroy();
  });

  it("serves others while many clients declare bodies and send nothing", async () => {
    const served = await start({ valueBytesMax: 100, requestsMax: 3 }, 100);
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
    const served = await start({ valueBytesMax: valueBytes }, 8 * valueBytes);
    const head = request("PUT", "/v1/kv/b/slow", [`Content-Length: ${valueBytes}`]);
    const slow = Array.from({ length: 7 }, () => new RawConnection(served));
    for (const client of slow) client.write(head + "v".repeat(valueBytes - 1));
    await until(() => served.server.load().heldBytes === 7 * (valueBytes - 1));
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
    const served = await start({ valueBytesMax: valueBytes }, 2 * valueBytes);
    for (let i = 0; i < 2; i++)
      await exchange(served, request("PUT", "/v1/kv/b/long", [], "v".repeat(valueBytes)));
    const deaf = new RawConnection(served);
    deaf.socket.pause();
    deaf.write(request("GET", "/v1/kv/b/long").repeat(20));
    await until(() => served.service.gets.length === 20);
    await until(() => served.server.load().requests === 0);
    expect(served.server.load().heldBytes).to.equal(2 * valueBytes);
    deaf.destroy();
  });

  it("cuts clients that take nothing while memory is short, and not one that reads", async () => {
    const valueBytes = 8 * 1024 * 1024;
    const served = await start({ valueBytesMax: valueBytes }, valueBytes);
    expect(
      (await exchange(served, request("PUT", "/v1/kv/b/long", [], "v".repeat(valueBytes)))).status,
    ).to.equal(204);
    served.limits.tightSilenceMs = 300;
    const deaf = new RawConnection(served);
    deaf.socket.pause();
    deaf.write(request("GET", "/v1/kv/b/long"));
    await until(() => served.observed.includes("refused too_slow"));
    await until(() => served.server.load().heldBytes === 0);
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
    const served = await start({ valueBytesMax: 200_000 }, 200_000);
    const whole = request("PUT", "/v1/kv/b/k", [], "v".repeat(200_000));
    expect((await exchange(served, whole)).status).to.equal(204);
  });

  it("refuses bodies that no longer fit when they arrive", async () => {
    const served = await start({ valueBytesMax: 100 }, 100);
    const clients = [1, 2].map(() => new RawConnection(served));
    for (const client of clients) client.write(request("PUT", "/v1/kv/b/k", ["Content-Length: 100"]));
    clients[0]!.write("v".repeat(60));
    await until(() => served.server.load().heldBytes === 60);
    clients[1]!.write("v".repeat(60));
    expect(errorCode(await clients[1]!.answer())).to.equal("overloaded");
    await until(() => served.server.load().heldBytes === 60);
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

  it("lets writes wait in line, refuses who has waited too long, and goes on serving reads", async () => {
    const served = await start({});
    const open = hold(served);
    const put = (i: number, timeoutMs = 500) =>
      exchange(served, request("PUT", `/v1/kv/b/${i}?timeout_ms=${timeoutMs}`, [], "v"));
    const begun = Array.from({ length: LIMIT_AT_REST }, (_, i) => put(i, 60_000));
    await until(() => served.service.puts.length === LIMIT_AT_REST);
    const waiting = [put(LIMIT_AT_REST), put(LIMIT_AT_REST + 1)];
    const read = exchange(served, request("GET", "/v1/kv/b/none"));
    await until(() => served.service.gets.length === 1);
    for (const refused of await Promise.all(waiting)) {
      expect([refused.status, errorCode(refused)]).to.deep.equal([503, "overloaded"]);
      expect(Number(refused.headers.get("retry-after"))).to.be.within(1, 3);
    }
    expect(served.observed).to.include("shed delay");
    const last = exchange(served, request("PUT", "/v1/kv/b/0?timeout_ms=60000", [], "v"));
    await until(() => served.server.load().requests === LIMIT_AT_REST + 2);
    open();
    expect((await read).status).to.equal(404);
    expect((await Promise.all([...begun, last])).every(({ status }) => status === 204)).to.equal(true);
    expect(served.service.puts.length).to.equal(LIMIT_AT_REST + 1);
  });

  it("lets other writes in while as many only wait for peers", async () => {
    const served = await start({ requestsMax: 2, asideMax: 2 });
    const open = hold(served);
    const put = () => exchange(served, request("PUT", "/v1/kv/b/k", [], "v"));
    const waiting = [put(), put()];
    await until(() => served.server.load().requests === 2);
    expect((await put()).status).to.equal(503);
    for (const { footprint } of served.service.puts) footprint!.awaitPeers(true);
    await until(() => served.server.load().requests === 0);
    waiting.push(put());
    await until(() => served.service.puts.length === 3);
    open();
    expect((await Promise.all(waiting)).map(({ status }) => status)).to.deep.equal([204, 204, 204]);
    expect(served.server.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("lets others in while as many reads only wait for peers, up to a bound", async () => {
    const served = await start({ requestsMax: 2, asideMax: 3 });
    const open = hold(served);
    const get = () => exchange(served, request("GET", "/v1/kv/b/k"));
    const waiting = [get(), get()];
    await until(() => served.server.load().requests === 2);
    // The first two requests have work to do on this node, so they keep their places.
    expect((await get()).status).to.equal(503);
    await new Promise((resolve) => setTimeout(resolve, 350));
    expect(served.server.load().requests).to.equal(2);
    for (const { footprint } of served.service.gets) footprint!.awaitPeers(true);
    served.service.awaitsPeers = true;
    await until(() => served.server.load().requests === 0);
    waiting.push(get(), get());
    await until(() => served.service.gets.length === 4 && served.server.load().requests === 1);
    waiting.push(get());
    await until(() => served.service.gets.length === 5);
    await new Promise((resolve) => setTimeout(resolve, 350));
    expect(served.server.load().requests, "three stand aside").to.equal(2);
    open();
    expect((await Promise.all(waiting)).map(({ status }) => status)).to.deep.equal([404, 404, 404, 404, 404]);
    expect(served.server.load()).to.include({ requests: 0, heldBytes: 0 });
  });

  it("sends a refused request's own id back, and no other text of it", async () => {
    const served = await start({ requestsMax: 0 });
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
    const served = await start({ requestsMax: 0 });
    const connection = new RawConnection(served);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v".repeat(1000)));
    expect((await connection.answer()).status).to.equal(503);
    connection.write(request("PUT", "/v1/kv/b/k", [], "v"));
    expect((await connection.answer()).status).to.equal(503);
    connection.destroy();
  });

  it("answers 100-continue only after admission", async () => {
    const served = await start({ requestsMax: 0 });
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
    await until(() => served.server.load().requests === 0);
  });

  it("row 21: one connection cannot take more than its share of the requests under way", async () => {
    const served = await start({ pipelinedRequestsMax: 4 });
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

describe("event loop delay", () => {
  it("is overload only when several turns in a row were late", () => {
    const delay = new EventLoopDelay(100);
    delay.record(5_000);
    expect([delay.overloaded(), delay.delayMs()]).to.deep.equal([false, 5_000]);
    for (let i = 0; i < 3; i++) delay.record(101);
    expect(delay.overloaded()).to.equal(false);
    delay.record(101);
    expect(delay.overloaded()).to.equal(true);
    delay.record(100);
    expect(delay.overloaded()).to.equal(false);
  });
});
