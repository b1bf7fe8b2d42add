import { once, setMaxListeners } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { expect } from "chai";
import * as fc from "fast-check";
import { HttpConnections, type HttpRequest, keyPath } from "../../../client/http.ts";
import { parseKvTarget } from "../../../node/http/params.ts";
import { until } from "../../support/until.ts";
import { ScriptedServer, written } from "../../support/clients/scripted-server.ts";

describe("HttpConnections", () => {
  let server: ScriptedServer;
  let connections: HttpConnections;

  beforeEach(async () => {
    server = await ScriptedServer.start(({ target }) => (target === "/stuck" ? "no_response" : written));
  });

  afterEach(() => {
    connections.close();
    return server.stop();
  });

  /** Resolves with the status or the reason of the error, once the connection is free again. */
  async function send(more: Partial<HttpRequest> = {}): Promise<number | string> {
    const request = { method: "GET", path: "/", headers: {}, body: undefined, signal: undefined } as const;
    const result = await connections
      .send({ ...request, endpoint: server.endpoint, timeoutMs: 600_000, ...more })
      .then(
        ({ status }) => status,
        (error: { reason: string }) => error.reason,
      );
    await new Promise((resolve) => setImmediate(resolve));
    return result;
  }

  for (const hasAnswered of [true, false])
    it(`${hasAnswered ? "keeps" : "closes"} the other connections after a timeout if ${hasAnswered ? "one" : "none"} has had a response meanwhile`, async () => {
      connections = new HttpConnections(2);
      await Promise.all([send(), send()]);
      let isFrozen = false;
      const stuck = send({
        path: "/stuck",
        watchdog: { intervalMs: 1, isFrozen: () => Promise.resolve(isFrozen) },
      });
      await until(() => server.requests.length === 3);
      if (hasAnswered) await send();
      isFrozen = true;
      expect(await stuck).to.equal("timeout");
      await Promise.all([send(), send()]);
      expect(server.connections).to.equal(hasAnswered ? 3 : 4);
    });

  it("opens four connections at a time, however many requests wait, and all that they need in the end", async () => {
    const accepted: Socket[] = [];
    const silent = createServer((socket) => accepted.push(socket)).listen(0, "127.0.0.1");
    await once(silent, "listening");
    connections = new HttpConnections(64);
    const { port } = silent.address() as AddressInfo;
    const endpoint = `https://127.0.0.1:${port}`;
    const controller = new AbortController();
    setMaxListeners(0, controller.signal);
    const burst = (more: Partial<HttpRequest>) =>
      Array.from({ length: 64 }, () => send({ ...more, signal: controller.signal }));
    const sent = [...burst({ endpoint }), ...burst({ path: "/stuck" })];
    try {
      await until(() => server.requests.length === 64 && accepted.length >= 4);
      // The handshakes of these go on, so the next request must not start another.
      controller.abort();
      await Promise.all(sent);
      const next = send({ endpoint });
      await send();
      connections.close();
      expect(await next).to.equal("aborted");
      await once(connect(port, "127.0.0.1").unref(), "connect");
      await until(() => accepted.length > 4);
      expect(accepted, "four of the client, and the one above").to.have.length(5);
    } finally {
      for (const socket of accepted) socket.destroy();
      silent.close();
    }
  });

  it("keeps a connection that is established after its request was given up", async () => {
    connections = new HttpConnections(1);
    const controller = new AbortController();
    const abandoned = send({ signal: controller.signal });
    controller.abort();
    expect([await abandoned, await send()]).to.deep.equal(["aborted", 204]);
    expect([server.connections, server.requests.length]).to.deep.equal([1, 1]);
  });
});

describe("keyPath", () => {
  it("round-trips any bytes through the node's path parser", async () => {
    const name = (maxLength: number): fc.Arbitrary<Uint8Array> => fc.uint8Array({ minLength: 1, maxLength });
    await fc.assert(
      fc.property(name(255), name(1024), (bucket, key) => {
        const target = parseKvTarget(keyPath({ bucket, key }));
        expect(Buffer.compare(target.bucket, bucket)).to.equal(0);
        expect(Buffer.compare(target.key, key)).to.equal(0);
      }),
    );
  });

  it("leaves readable names unchanged and encodes '.' and '..'", () => {
    expect(keyPath({ bucket: "carts", key: "user-1.json" })).to.equal("/v1/kv/carts/user-1.json");
    expect(keyPath({ bucket: ".", key: ".." })).to.equal("/v1/kv/%2E/%2E%2E");
  });
});
