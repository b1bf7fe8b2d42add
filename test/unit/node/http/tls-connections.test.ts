import { once } from "node:events";
import { connect, createSecureContext } from "node:tls";
import { expect } from "chai";
import { DynamoClient } from "../../../../client/client.ts";
import { certificate } from "../../../certificates.ts";
import { HttpHarness } from "./http-harness.ts";
import { exchange, RawConnection, request } from "./raw-http.ts";

describe("a port with a certificate", () => {
  const harness = new HttpHarness({ maxConnections: 3 });
  harness.certificate = certificate("first");
  before(() => harness.start());
  after(() => harness.stop());

  it("serves clients that trust its authority, and no others", async () => {
    const endpoints = [`https://localhost:${harness.port}`];
    const client = new DynamoClient({ endpoints, ca: harness.certificate!.ca.toString() });
    await client.putBlind("carts", "eve", "apples");
    expect((await client.get("carts", "eve")).text()).to.equal("apples");
    client.close();
    const stranger = new DynamoClient({ endpoints, retries: 0 });
    const failure = await stranger.get("carts", "eve").catch((error: unknown) => String(error));
    expect(failure).to.match(/cannot connect to https:.*certificate/);
    stranger.close();
  });

  it("answers all requests of a client that has ended its side", async () => {
    const connection = new RawConnection(harness);
    connection.write(request("GET", "/v1/kv/a/b") + request("GET", "/v1/kv/a/c"));
    connection.socket.end();
    expect((await connection.answer()).status).to.equal(404);
    expect((await connection.answer()).status).to.equal(404);
    await connection.closed();
  });

  it("says nothing to a client without TLS, and counts it", async () => {
    const { host, port } = harness;
    const failure = await exchange({ host, port }, request("GET", "/v1/kv/a/b")).catch(String);
    expect(failure).to.match(/ended after ""/);
    expect(harness.observed).to.include("refused ERR_SSL_HTTP_REQUEST");
  });

  it("counts connections from their first byte, so silent ones lock nobody out", async () => {
    const silent = [1, 2, 3, 4].map(() => new RawConnection({ host: harness.host, port: harness.port }));
    await silent[0]!.closed();
    expect((await exchange(harness, request("GET", "/v1/kv/a/b"))).status).to.equal(404);
    for (const each of silent) each.destroy();
  });

  it("gives a new certificate to new connections, and keeps the open ones", async () => {
    const served = { context: createSecureContext(certificate("first")) };
    const { server } = new HttpHarness();
    const { port } = await server.start({ host: "127.0.0.1", port: 0 }, { certificate: served });
    const open = new RawConnection({ host: "127.0.0.1", port, certificate: certificate("first") });
    const shownName = async (): Promise<unknown> => {
      const socket = connect({ port, host: "127.0.0.1", ca: certificate("first").ca });
      await once(socket, "secureConnect");
      const { CN } = socket.getPeerCertificate().subject;
      socket.destroy();
      return CN;
    };
    open.write(request("GET", "/v1/kv/a/b"));
    expect((await open.answer()).status).to.equal(404);
    expect(await shownName()).to.equal("first");
    served.context = createSecureContext(certificate("second"));
    expect(await shownName()).to.equal("second");
    open.write(request("GET", "/v1/kv/a/b"));
    expect((await open.answer()).status).to.equal(404);
    open.destroy();
    await server.stop(200);
  });
});
