import { once } from "node:events";
import { createConnection } from "node:net";
import { connect, createSecureContext } from "node:tls";
import { expect } from "chai";
import { DynamoClient } from "../../../../client/client.ts";
import { HandshakeLimit, ServerTls } from "../../../../node/server/listener.ts";
import { certificate } from "../../../support/certificates.ts";
import { HttpHarness, serverTls } from "../../../support/api/http-harness.ts";
import { sendRequest, RawConnection, request } from "../../../support/api/raw-http.ts";

describe("a TLS port", () => {
  const harness = new HttpHarness({ maxConnections: 3 });
  harness.certificate = certificate("first");
  before(() => harness.start());
  after(() => harness.stop());

  it("serves only clients that trust its CA", async () => {
    const endpoints = [`https://localhost:${harness.port}`];
    const client = new DynamoClient({ endpoints, ca: harness.certificate!.ca.toString() });
    await client.putBlind("carts", "eve", "apples");
    expect((await client.get("carts", "eve")).text()).to.equal("apples");
    client.close();
    const untrusting = new DynamoClient({ endpoints, retries: 0 });
    const failure = await untrusting.get("carts", "eve").catch((error: unknown) => String(error));
    expect(failure).to.match(/cannot connect to https:.*certificate/);
    untrusting.close();
  });

  it("responds to all requests of a client that has half-closed", async () => {
    const connection = new RawConnection(harness);
    connection.write(request("GET", "/v1/kv/a/b") + request("GET", "/v1/kv/a/c"));
    connection.socket.end();
    expect((await connection.readResponse()).status).to.equal(404);
    expect((await connection.readResponse()).status).to.equal(404);
    await connection.closed();
  });

  it("sends nothing to a plaintext client, and counts it", async () => {
    const { host, port } = harness;
    const failure = await sendRequest({ host, port }, request("GET", "/v1/kv/a/b")).catch(String);
    expect(failure).to.match(/ended after ""/);
    expect(harness.observed).to.include("rejected ERR_SSL_HTTP_REQUEST");
  });

  it("closes a connection that sends a corrupt record after the handshake, and counts it", async () => {
    const socket = createConnection(harness.port, harness.host);
    const secure = connect({ socket, host: harness.host, ca: harness.certificate!.ca });
    secure.on("error", () => undefined).write(request("GET", "/v1/kv/a/b"));
    await once(secure, "data");
    // An application data record of 32 zeros.
    socket.write(Buffer.concat([Buffer.from("1703030020", "hex"), Buffer.alloc(32)]));
    await new Promise((resolve) => secure.once("close", resolve));
    expect(harness.observed).to.include("rejected ERR_SSL_DECRYPTION_FAILED_OR_BAD_RECORD_MAC");
  });

  it("counts connections before the handshake, so that idle ones cannot lock out others", async () => {
    const idle = [1, 2, 3, 4].map(() => new RawConnection({ host: harness.host, port: harness.port }));
    await idle[0]!.closed();
    expect((await sendRequest(harness, request("GET", "/v1/kv/a/b"))).status).to.equal(404);
    for (const each of idle) each.destroy();
  });

  it("shares a limit on unfinished handshakes, which costs only the busiest listener its oldest", async () => {
    let evicted = 0;
    const handshakes = new HandshakeLimit(3, () => (evicted += 1));
    const servers = [new HttpHarness().server, new HttpHarness().server];
    const [quiet, flooded] = await Promise.all(
      servers.map((server) =>
        server.start({ host: "127.0.0.1", port: 0 }, { tls: serverTls(certificate("first"), handshakes) }),
      ),
    );
    const established = new RawConnection({ ...flooded!, certificate: certificate("first") });
    const get = async (): Promise<number> => {
      established.write(request("GET", "/v1/kv/a/b"));
      return (await established.readResponse()).status;
    };
    await get();
    const unfinished = [quiet!, flooded!, flooded!, flooded!].map((target) => new RawConnection(target));
    await unfinished[1]!.closed();
    expect([await get(), evicted, unfinished[0]!.socket.readable]).to.deep.equal([404, 1, true]);
    for (const each of [established, ...unfinished]) each.destroy();
    await Promise.all(servers.map((server) => server.stop(200)));
  });

  it("serves a new certificate on new connections, and keeps existing ones open", async () => {
    const current = { context: createSecureContext(certificate("first")) };
    const { server } = new HttpHarness();
    const { port } = await server.start(
      { host: "127.0.0.1", port: 0 },
      { tls: new ServerTls(current, new HandshakeLimit(Infinity, () => {})) },
    );
    const open = new RawConnection({ host: "127.0.0.1", port, certificate: certificate("first") });
    const presentedName = async (): Promise<unknown> => {
      const socket = connect({ port, host: "127.0.0.1", ca: certificate("first").ca });
      await once(socket, "secureConnect");
      const { CN } = socket.getPeerCertificate().subject;
      socket.destroy();
      return CN;
    };
    open.write(request("GET", "/v1/kv/a/b"));
    expect((await open.readResponse()).status).to.equal(404);
    expect(await presentedName()).to.equal("first");
    current.context = createSecureContext(certificate("second"));
    expect(await presentedName()).to.equal("second");
    open.write(request("GET", "/v1/kv/a/b"));
    expect((await open.readResponse()).status).to.equal(404);
    open.destroy();
    await server.stop(200);
  });
});
