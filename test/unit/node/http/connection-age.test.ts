import { once } from "node:events";
import type { Socket } from "node:net";
import { mock } from "node:test";
import { expect } from "chai";
import { DynamoClient } from "../../../../client/client.ts";
import { Admission } from "../../../../node/core/requests/admission.ts";
import { AcceptGate, type GateView } from "../../../../node/server/accept-gate.ts";
import { certificate } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { HttpHarness } from "../../../support/api/http-harness.ts";
import { RawConnection, request, sendRequest } from "../../../support/api/raw-http.ts";

describe("the maximum age of a connection", () => {
  const get = request("GET", "/v1/kv/b/k");
  let node: HttpHarness;

  // Every connection has expired by its first response.
  beforeEach(() => void (node = new HttpHarness({ maxConnectionAgeMs: 0 })));

  afterEach(async () => {
    mock.restoreAll();
    await node.stop();
  });

  async function nextDisposition(connection: RawConnection): Promise<string | undefined> {
    return (await connection.readResponse()).headers.get("connection");
  }

  for (const [kind, text] of Object.entries({
    get,
    put: request("PUT", "/v1/kv/b/k", [], "value"),
    delete: request("DELETE", "/v1/kv/b/k"),
    scan: request("GET", "/v1/kv/b"),
  }))
    it(`closes it after the response to a ${kind}, and owes its client nothing`, async () => {
      const owed: boolean[] = [];
      mock.method(
        AcceptGate.prototype,
        "track",
        (_: unknown, view: () => GateView) => () => owed.push(view().owesResponse),
      );
      await node.start();
      const connection = new RawConnection(node);
      connection.write(text);
      expect(await nextDisposition(connection)).to.equal("close");
      await connection.closed();
      await until(() => owed.length > 0);
      expect(owed).to.not.include(true);
    });

  it("differs between connections by up to a quarter", async () => {
    node.limits.maxConnectionAgeMs = 40_000;
    await node.start();
    let monotonicMs = 0;
    mock.method(performance, "now", () => monotonicMs);
    let open = Array.from({ length: 40 }, () => new RawConnection(node));
    const counts = [];
    for (monotonicMs of [0, 29_999, 40_000, 50_000]) {
      for (const connection of open) connection.write(get);
      const dispositions = await Promise.all(open.map(nextDisposition));
      open = open.filter((_, i) => dispositions[i] !== "close");
      counts.push(open.length);
    }
    expect([counts[1], counts[3]]).to.deep.equal([40, 0]);
    expect(counts[2]).to.be.within(1, 39);
  });

  it("spares a client that pipelines, in one packet or in several", async () => {
    await node.start();
    for (const packets of [[get + get], [get, get]]) {
      let respond!: () => void;
      node.service.gate = new Promise((resolve) => (respond = resolve));
      const connection = new RawConnection(node);
      const [socket] = (await once(node.server.listener.server, "connection")) as [Socket];
      for (const packet of packets) {
        const expected = socket.bytesRead + packet.length;
        connection.write(packet);
        await until(() => socket.bytesRead === expected);
      }
      respond();
      for (let i = 0; i < 2; i++) expect(await nextDisposition(connection)).to.equal("keep-alive");
    }
  });

  it("spares a client that is still sending the body of a refused request", async () => {
    await node.start();
    const connection = new RawConnection(node);
    connection.write(request("PUT", "/v1/kv/b/k?unknown=1", [], "value").slice(0, -1));
    expect(await nextDisposition(connection)).to.equal("keep-alive");
  });

  it("starts over if it is reached in a storm", async () => {
    await node.start();
    const connection = new RawConnection(node);
    connection.write(request("GET", "/v1/time"));
    await connection.readResponse();
    node.limits.maxConnectionAgeMs = 3_600_000;
    let isInStorm = false;
    mock.getter(AcceptGate.prototype, "isInStorm", () => isInStorm);
    for (isInStorm of [true, false]) {
      connection.write(get);
      expect(await nextDisposition(connection)).to.equal("keep-alive");
    }
  });

  it("lets a watch wait, and fails no call of a client without retries", async () => {
    const { ca } = (node.certificate = certificate("first"));
    await node.start();
    await sendRequest(node, request("PUT", "/v1/kv/b/watched", [], "0"));
    const endpoints = [`https://127.0.0.1:${node.port}`];
    const client = new DynamoClient({ endpoints, ca: ca.toString(), retries: 0, timeoutMs: 50_000 });
    const errors: unknown[] = [];
    const watch = client.watch("b", "watched", { onError: (error) => void errors.push(error) });
    try {
      await watch.next();
      for (const value of ["1", "2", "3"]) {
        const next = watch.next();
        await Promise.all(Array.from({ length: 20 }, (_, key) => client.put("b", String(key), value)));
        await client.put("b", "watched", value);
        expect((await next).value?.text()).to.equal(value);
      }
    } finally {
      client.close();
    }
    expect(errors).to.deep.equal([]);
  });
});

describe("a connection whose request the node cannot serve", () => {
  let node: HttpHarness;
  let monotonicMs: number;

  beforeEach(async () => {
    node = new HttpHarness();
    await node.start();
    node.service.failure = failed("quorum_unreachable", "no peers");
    monotonicMs = 0;
    mock.method(performance, "now", () => monotonicMs);
  });
  afterEach(async () => {
    mock.restoreAll();
    await node.stop();
  });

  async function countClosed(requests: number): Promise<number> {
    let closed = 0;
    for (let i = 0; i < requests; i++) {
      const { status, headers } = await sendRequest(node, request("PUT", "/v1/kv/b/k", [], "value"));
      expect(status).to.equal(503);
      if (headers.get("connection") === "close") closed += 1;
    }
    return closed;
  }

  it("is closed, but no more than 64 of them in a second", async () => {
    expect(await countClosed(70)).to.equal(64);
    monotonicMs += 1_000;
    expect(await countClosed(1)).to.equal(1);
  });

  it("stays open if the cause may be load", async () => {
    const storm = mock.getter(AcceptGate.prototype, "isInStorm", () => true);
    expect(await countClosed(1)).to.equal(0);
    storm.mock.restore();
    const backlog = mock.getter(Admission.prototype, "isBacklogged", () => true);
    expect(await countClosed(1)).to.equal(0);
    backlog.mock.restore();
    node.service.failure = failed("overloaded", "busy");
    expect(await countClosed(1)).to.equal(0);
  });
});
