import { expect } from "chai";
import { Access } from "../../../../node/core/auth/acl.ts";
import { until } from "../../../support/until.ts";
import { PASSWORD, rulesFor } from "../core/auth/acl-fixtures.ts";
import { type HarnessLimits, HttpHarness } from "../../../support/api/http-harness.ts";
import { failed } from "../../../support/api/cluster-service.ts";
import { errorCode, RawConnection, request, sendRequest } from "../../../support/api/raw-http.ts";

const KEY = "/v1/kv/config/flags";
const SHOP = `Authorization: Basic ${btoa(`shop:${PASSWORD}`)}`;

describe("client port: watches", () => {
  let node: HttpHarness;
  const connections: RawConnection[] = [];

  async function start(limits: HarnessLimits = {}): Promise<void> {
    node = new HttpHarness(limits);
    await node.start();
  }

  afterEach(async () => {
    for (const connection of connections.splice(0)) connection.destroy();
    await node.stop();
  });

  const watchRequest = (headers: readonly string[] = [], waitMs = 60_000, etag = 'W/"none"'): string =>
    request("GET", `${KEY}?wait_ms=${waitMs}`, [`If-None-Match: ${etag}`, ...headers]);
  const put = (value = "on") => sendRequest(node, request("PUT", KEY, [], value));

  function open(data: string): RawConnection {
    const connection = new RawConnection(node);
    connections.push(connection);
    connection.write(data);
    return connection;
  }

  /** Resolves when the request has been read for and is waiting. */
  async function watch(headers: readonly string[] = [], etag?: string): Promise<RawConnection> {
    const { reads } = node.watches.counts();
    const connection = open(watchRequest(headers, undefined, etag));
    await until(() => node.watches.counts().reads > reads && node.admission.load().requests === 0);
    return connection;
  }

  describe("on one connection", () => {
    it("respond to a put and to a delete like a GET, and at once if the ETag is outdated", async () => {
      await start();
      const connection = await watch();
      await put();
      const created = await connection.readResponse();
      expect([created.status, created.body.toString()]).to.deep.equal([200, "on"]);
      connection.write(watchRequest());
      expect((await connection.readResponse()).status).to.equal(200);
      const second = await watch([], created.headers.get("etag"));
      await sendRequest(node, request("DELETE", KEY));
      expect(errorCode(await second.readResponse())).to.equal("key_not_found");
    });

    it("outlast the idle timeouts of the connection, and end with 304", async () => {
      await start({ responseIdleTimeoutMs: 50, pressureIdleTimeoutMs: 51 });
      const connection = open(watchRequest([], 300));
      const { status, headers: responseHeaders } = await connection.readResponse();
      expect([status, responseHeaders.get("etag")]).to.deep.equal([304, 'W/"none"']);
    });

    it("end when the client sends another request, finishes sending or resets the connection", async () => {
      await start();
      const [pipelining, ending, resetting] = [await watch(), await watch(), await watch()];
      pipelining.write(request("PUT", "/v1/kv/config/other", [], "v"));
      ending.socket.end();
      resetting.socket.resetAndDestroy();
      expect((await pipelining.readResponse()).status).to.equal(304);
      expect((await pipelining.readResponse()).status).to.equal(204);
      expect((await ending.readResponse()).status).to.equal(304);
      await until(() => node.watches.counts().waiting === 0);
    });

    it("end with 304 when the node stops", async () => {
      await start();
      const connection = await watch();
      const stopped = node.server.stop(60_000);
      const { status, headers: responseHeaders } = await connection.readResponse();
      expect([status, responseHeaders.get("connection")]).to.deep.equal([304, "close"]);
      await stopped;
    });
  });

  it("do not wait in a pipeline", async () => {
    await start();
    const connection = open(watchRequest() + watchRequest());
    for (let i = 0; i < 2; i++) expect((await connection.readResponse()).status).to.equal(304);
  });

  it("never report 304 without a read, and return the error of a read that fails", async () => {
    await start();
    node.service.failure = failed("quorum_unreachable", "too few replicas");
    node.service.gate = new Promise((resolve) => setTimeout(resolve, 50));
    expect(errorCode(await sendRequest(node, watchRequest([], 1)))).to.equal("quorum_unreachable");
  });

  it("hold no slot or memory while they wait, and share the read after a change", async () => {
    await start({ maxRequests: 1 });
    const watchers = [await watch(), await watch(), await watch()];
    expect(node.admission.load()).to.include({ requests: 0, inflightBytes: 0 });
    const readsBefore = node.service.gets.length;
    await put();
    for (const watcher of watchers) expect((await watcher.readResponse()).status).to.equal(200);
    expect(node.service.gets).to.have.length(readsBefore + 1);
  });

  it("are limited to half of the connections per user, and three quarters in total", async () => {
    await start({ maxConnections: 8 });
    node.access = new Access(rulesFor([{ name: "*", permissions: ["read"] }], { anonymous: "write" }));
    for (let i = 0; i < 4; i++) await watch();
    expect(errorCode(await sendRequest(node, watchRequest()))).to.equal("overloaded");
    for (let i = 0; i < 2; i++) await watch([SHOP]);
    expect(errorCode(await sendRequest(node, watchRequest([SHOP])))).to.equal("overloaded");
    expect(node.observed).to.include("shed watches");
    expect((await put()).status).to.equal(204);
    await until(() => node.watches.counts().waiting === 0);
    expect((await sendRequest(node, watchRequest())).status).to.equal(200);
  });

  it("beyond that limit still get a change that has happened", async () => {
    await start({ maxConnections: 8 });
    for (let i = 0; i < 4; i++) await watch();
    const outdated = request("GET", "/v1/kv/b/other?wait_ms=60000", ['If-None-Match: "old"']);
    expect(errorCode(await sendRequest(node, outdated))).to.equal("key_not_found");
  });

  it("on an item or a range need only the read permission on their bucket", async () => {
    await start();
    node.access = new Access(rulesFor([{ name: "mail", permissions: ["read"] }]));
    for (const target of ["/v1/items/mail/ada/1", "/v1/items/mail/ada"]) {
      const etag = (await sendRequest(node, request("GET", target, [SHOP]))).headers.get("etag")!;
      const watched = request("GET", `${target}?wait_ms=1`, [SHOP, `If-None-Match: ${etag}`]);
      expect((await sendRequest(node, watched)).status).to.equal(304);
      expect(errorCode(await sendRequest(node, request("GET", `${target}?wait_ms=1`, [SHOP])))).to.equal(
        "invalid_query",
      );
    }
  });

  it("need the read permission, and do not return a value after it was revoked", async () => {
    await start();
    node.access = new Access(rulesFor([{ name: "config", permissions: ["read"] }], { anonymous: "write" }));
    const connection = await watch([SHOP]);
    node.access = new Access(rulesFor([{ name: "other", permissions: ["read"] }], { anonymous: "write" }));
    await put();
    expect(errorCode(await connection.readResponse())).to.equal("forbidden");
    expect(errorCode(await sendRequest(node, watchRequest([SHOP])))).to.equal("forbidden");
  });
});
