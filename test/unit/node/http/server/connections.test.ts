import { expect } from "chai";
import type { HttpLimits } from "../../../../../node/http/server/http-limits.ts";
import { HttpRig } from "../http-rig.ts";
import { exchange, RawConnection, request } from "../raw-http.ts";
import { until } from "../../../until.ts";

const GET = request("GET", "/v1/kv/b/k");

describe("connections of a port", () => {
  let rig: HttpRig | undefined;

  async function start(limits: Partial<HttpLimits>): Promise<HttpRig> {
    rig = new HttpRig(limits);
    await rig.start();
    return rig;
  }

  afterEach(async () => {
    await rig?.stop();
    rig = undefined;
  });

  /** A client that requests more than the kernel can buffer for it, and reads nothing. */
  async function deafClient(of: HttpRig): Promise<RawConnection> {
    const answeredBefore = of.observed.length;
    const client = new RawConnection(of);
    client.socket.pause();
    client.write(GET.repeat(32));
    await until(() => of.observed.length > answeredBefore);
    return client;
  }

  async function storeLongValue(on: HttpRig): Promise<void> {
    const put = request("PUT", "/v1/kv/b/k", [], "v".repeat(1024 * 1024));
    expect((await exchange(on, put)).status).to.equal(204);
  }

  it("row 20: at their limit the one that is idle longest gives way to a new one, and is counted", async () => {
    const served = await start({ connectionsMax: 3 });
    const served404 = async (connection: RawConnection): Promise<void> => {
      connection.write(GET);
      expect((await connection.answer()).status).to.equal(404);
    };
    const first = new RawConnection(served);
    await served404(first);
    const unfinishedHead = new RawConnection(served);
    unfinishedHead.write("GET /v1/kv/b/k HTTP/1.1\r\nHost: no");
    const third = new RawConnection(served);
    await served404(third);
    await served404(first);
    const newcomers = [new RawConnection(served), new RawConnection(served)];
    for (const newcomer of newcomers) await served404(newcomer);
    await unfinishedHead.closed();
    await third.closed();
    await served404(first);
    expect(served.observed.filter((line) => line.startsWith("refused"))).to.deep.equal([
      "refused connections_max",
      "refused connections_max",
    ]);
    for (const connection of [first, ...newcomers]) connection.destroy();
  });

  it("are never closed for another while the node works on their request", async () => {
    const served = await start({ connectionsMax: 2 });
    let open = (): void => {};
    served.service.gate = new Promise((resolve) => (open = resolve));
    const waiting = [new RawConnection(served), new RawConnection(served)];
    for (const connection of waiting) connection.write(GET);
    await until(() => served.service.gets.length === 2);
    await new RawConnection(served).closed();
    open();
    for (const connection of waiting) {
      expect((await connection.answer()).status).to.equal(404);
      connection.destroy();
    }
  });

  it("are not closed for another while one request is worked on and the body of the next arrives", async () => {
    const served = await start({ connectionsMax: 1 });
    let open = (): void => {};
    served.service.gate = new Promise((resolve) => (open = resolve));
    const client = new RawConnection(served);
    client.write(request("PUT", "/v1/kv/b/k", [], "v"));
    client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.service.puts.length === 1 && served.server.load().heldBytes === 2);
    await new RawConnection(served).closed();
    open();
    expect((await client.answer()).status).to.equal(204);
    client.destroy();
  });

  it("end when nothing moves, also where the body of a later request is missing", async () => {
    const served = await start({ answerTimeoutMs: 200 });
    await storeLongValue(served);
    const deaf = await deafClient(served);
    // Shortened only now, so that the requests above cannot run into them.
    Object.assign(served.server.listener.server, { requestTimeout: 300, headersTimeout: 300 });
    deaf.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.observed.includes("refused answer_unread"));
    await until(() => served.server.load().heldBytes === 0);
    deaf.destroy();
  });

  it("give way where their client does not read its answer and nobody is idle", async () => {
    const served = await start({ connectionsMax: 2 });
    await storeLongValue(served);
    const deaf = [await deafClient(served), await deafClient(served)];
    expect((await exchange(served, request("HEAD", "/v1/kv/b/k"))).status).to.equal(200);
    for (const client of deaf) client.destroy();
  });

  it("give way where the client does not send the rest of its body and nobody is idle", async () => {
    const served = await start({ connectionsMax: 2 });
    const unfinished = [1, 2].map(() => new RawConnection(served));
    for (const client of unfinished) client.write(`${request("PUT", "/v1/kv/b/k", ["Content-Length: 2"])}v`);
    await until(() => served.server.load().heldBytes === 2);
    expect((await exchange(served, GET)).status).to.equal(404);
    for (const client of unfinished) client.destroy();
  });

  it("end where their client reads nothing of its answer for too long", async () => {
    const served = await start({ answerTimeoutMs: 300 });
    await storeLongValue(served);
    const deaf = await deafClient(served);
    await until(() => served.observed.includes("refused answer_unread"));
    deaf.destroy();
  });

  it("stay while the node works on their request for longer than that", async () => {
    const served = await start({ answerTimeoutMs: 50 });
    served.service.gate = new Promise((resolve) => setTimeout(resolve, 300));
    expect((await exchange(served, GET)).status).to.equal(404);
  });
});
