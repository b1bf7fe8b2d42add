import { once } from "node:events";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { connect } from "node:tls";
import { expect } from "chai";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import { newAuthority } from "../../operator/controller/secrets.ts";
import { certificate } from "../certificates.ts";
import { LoneNode } from "./lone-node.ts";

/**
 * A node's listeners as the operator configures them: TLS, plus plaintext listeners for what does not need
 * it.
 */
describe("cluster: closed ports", () => {
  const node = new LoneNode();
  const at = (offset: number): string => `127.0.0.1:${node.clientPort + offset}`;
  let ca: string;

  before(async () => {
    const authority = await newAuthority("lone");
    ca = authority.certificate;
    const file = path.join(node.directory, "issuer.pem");
    writeFileSync(file, authority.certificate + authority.key);
    const own = certificate("first");
    await node.spawn({
      settings: {
        "client-listen": at(3),
        "plaintext-client-listen": at(0),
        "admin-listen": at(4),
        "console-listen": at(1),
        "redis-listen": at(6),
        "probe-listen": at(5),
        "tls-issuer-file": file,
        "tls-names": "kv.test",
        "tls-certificate-file": own.certFile,
        "tls-key-file": own.keyFile,
      },
    });
    // Uses the plaintext listeners.
    await node.serves();
  });
  after(() => node.remove());

  const bodyOf = async (url: string): Promise<[number, string]> => {
    const answer = await fetch(url);
    return [answer.status, await answer.text()];
  };

  it("serve clients with TLS, and without it where that is allowed", async () => {
    const client = new DynamoClient({ endpoints: [`https://${at(3)}`], ca, retries: 0 });
    await client.putBlind("carts", "ada", "apples");
    expect((await client.get("carts", "ada")).text()).to.equal("apples");
    expect((await node.client.get("carts", "ada")).text()).to.equal("apples");
    client.close();
  });

  it("want the token for every look at the node, also from a program that has the right authority", async () => {
    const endpoint = `https://${at(4)}`;
    const token = await adminTokenFrom(path.join(node.directory, "secret"));
    const known = new AdminClient({ endpoint, token, ca, timeoutMs: 30_000, servername: "kv.test" });
    expect((await known.status()).state).to.equal("serving");
    known.close();
    const stranger = new AdminClient({ endpoint, ca, timeoutMs: 30_000 });
    expect((await stranger.readiness()).ready).to.equal(true);
    for (const ask of [
      () => stranger.status(),
      () => stranger.members(),
      () => stranger.preferenceList("a", "b"),
    ])
      expect(await ask().catch(String)).to.contain("admin reads over TLS need Authorization");
    stranger.close();
  });

  it("answer probes and Prometheus without TLS, and nobody else there", async () => {
    expect((await bodyOf(`http://${at(5)}/readyz`))[0]).to.equal(200);
    expect((await bodyOf(`http://${at(5)}/metrics`))[1])
      .to.contain("dynamokv_node_ready 1")
      .and.to.match(/^dynamokv_http_connections_total [1-9]/m);
    for (const other of ["/admin/v1/status", "/v1/kv/carts", "/console/", "/metrics/../admin/v1/ring"]) {
      const [status, text] = await bodyOf(`http://${at(5)}${other}`);
      expect([status, text.includes("tls_required")], other).to.deep.equal([403, true]);
    }
  });

  it("show a person's own certificate to clients that ask for another name", async () => {
    const shown = async (offset: number, servername: string): Promise<unknown> => {
      const port = node.clientPort + offset;
      const socket = connect({ port, host: "127.0.0.1", servername, rejectUnauthorized: false });
      await once(socket, "secureConnect");
      const { subject } = socket.getPeerCertificate();
      socket.destroy();
      return subject.CN;
    };
    expect(await shown(3, "kv.test")).to.equal("dynamokv");
    expect(await shown(3, "outside.example")).to.equal("first");
    expect(await shown(6, "outside.example"), "Redis clients").to.equal("first");
    expect(await shown(4, "outside.example")).to.equal("dynamokv");
  });

  it("are all closed when the node stops", async () => {
    expect(await node.end()).to.equal(0);
  });
});
