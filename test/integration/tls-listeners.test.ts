import { once } from "node:events";
import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { text as readText } from "node:stream/consumers";
import { connect } from "node:tls";
import { expect } from "chai";
import { adminTokenFrom } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import { generateCa } from "../../operator/controller/ca.ts";
import { certificate } from "../support/certificates.ts";
import { eventually } from "../support/until.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { expectGroups, PREFER_P384 } from "../support/tls-groups.ts";

/**
 * A node's listeners as the operator configures them: TLS, plus plaintext listeners for what does not need
 * it.
 */
describe("cluster: TLS and plaintext listeners", () => {
  const node = new SingleNode();
  const at = (offset: number): string => `127.0.0.1:${node.clientPort + offset}`;
  let ca: string;

  before(async () => {
    const issuer = await generateCa("single", ["kv.test"]);
    ca = issuer.certificate;
    const file = path.join(node.directory, "issuer.pem");
    writeFileSync(file, issuer.certificate + issuer.key);
    const userCertificate = certificate("first");
    const opensslConfig = path.join(node.directory, "openssl.cnf");
    writeFileSync(opensslConfig, PREFER_P384);
    await node.spawn({
      env: { OPENSSL_CONF: opensslConfig },
      settings: {
        "client-listen": at(3),
        "plaintext-client-listen": at(0),
        "admin-listen": at(4),
        "console-listen": at(1),
        "redis-listen": at(6),
        "probe-listen": at(5),
        "tls-issuer-file": file,
        "tls-names": "kv.test",
        "tls-certificate-file": userCertificate.certFile,
        "tls-key-file": userCertificate.keyFile,
      },
    });
    // Uses the plaintext listeners.
    await node.waitUntilServing();
  });
  after(() => node.remove());

  const fetchText = async (url: string): Promise<[number, string]> => {
    const response = await fetch(url);
    return [response.status, await response.text()];
  };

  if (process.platform === "linux")
    it("all have several handles, so that a busy node keeps accepting connections", async () => {
      const proc = `/proc/${node.child!.pid}`;
      // The columns include the local address, the state (0A means listening) and the inode.
      const rows = readFileSync(`${proc}/net/tcp`, "utf8")
        .split("\n")
        .map((row) => row.trim().split(/\s+/));
      const handlesOf = (port: number): number => {
        const row = rows.find((each) => each[3] === "0A" && parseInt(each[1]!.split(":")[1]!, 16) === port);
        return readdirSync(`${proc}/fd`).filter(
          (fd) => statSync(`${proc}/fd/${fd}`, { throwIfNoEntry: false })?.ino === Number(row![9]),
        ).length;
      };
      for (const offset of [0, 1, 3, 4, 5, 6])
        await eventually(() => expect(handlesOf(node.clientPort + offset), at(offset)).to.be.above(1));
    });

  it("serve clients over TLS, and in plaintext where that is enabled", async () => {
    const client = new DynamoClient({ endpoints: [`https://${at(3)}`], ca, retries: 0, timeoutMs: 30_000 });
    await client.putBlind("carts", "ada", "apples");
    expect((await client.get("carts", "ada")).text()).to.equal("apples");
    expect((await node.client.get("carts", "ada")).text()).to.equal("apples");
    client.close();
  });

  it("require the token for every admin read, even from a client that trusts the CA", async () => {
    const endpoint = `https://${at(4)}`;
    const token = await adminTokenFrom(path.join(node.directory, "secret"));
    const authenticated = new AdminClient({ endpoint, token, ca, timeoutMs: 30_000, servername: "kv.test" });
    expect((await authenticated.status()).state).to.equal("serving");
    authenticated.close();
    const anonymous = new AdminClient({ endpoint, ca, timeoutMs: 30_000 });
    expect((await anonymous.readiness()).ready).to.equal(true);
    for (const request of [
      () => anonymous.status(),
      () => anonymous.members(),
      () => anonymous.preferenceList("a", "b"),
    ])
      expect(await request().catch(String)).to.contain("admin reads over TLS require Authorization");
    anonymous.close();
  });

  it("serve only probes and metrics on the plaintext probe listener", async () => {
    expect((await fetchText(`http://${at(5)}/readyz`))[0]).to.equal(200);
    expect((await fetchText(`http://${at(5)}/metrics`))[1])
      .to.contain("dynamokv_node_ready 1")
      .and.to.match(/^dynamokv_http_connections_total [1-9]/m);
    for (const other of ["/admin/v1/status", "/v1/kv/carts", "/console/", "/metrics/../admin/v1/ring"]) {
      const [status, text] = await fetchText(`http://${at(5)}${other}`);
      expect([status, text.includes("tls_required")], other).to.deep.equal([403, true]);
    }
  });

  it("present the user-supplied certificate to clients that request a different server name", async () => {
    const fetchCommonName = async (offset: number, servername: string): Promise<unknown> => {
      const port = node.clientPort + offset;
      const socket = connect({ port, host: "127.0.0.1", servername, rejectUnauthorized: false });
      await once(socket, "secureConnect");
      const { subject } = socket.getPeerCertificate();
      socket.destroy();
      return subject.CN;
    };
    expect(await fetchCommonName(3, "kv.test")).to.equal("dynamokv");
    expect(await fetchCommonName(3, "outside.example")).to.equal("first");
    expect(await fetchCommonName(6, "outside.example"), "Redis clients").to.equal("first");
    expect(await fetchCommonName(4, "outside.example")).to.equal("dynamokv");
  });

  it("accept the key share that a client has sent, and prefer ML-KEM", async () => {
    for (const offset of [3, 4, 6])
      for (const servername of ["kv.test", "outside.example"])
        await expectGroups(node.clientPort + offset, servername);
  });

  it("all close when the node stops", async () => {
    expect(await node.terminate()).to.equal(0);
  });

  it("do not open with a key that does not match the certificate, and the node exits with code 2", async () => {
    const settings = {
      "tls-certificate-file": certificate("first").certFile,
      "tls-key-file": certificate("second").keyFile,
    };
    const child = await node.spawn({ settings, stdio: ["ignore", "ignore", "pipe"] });
    const [stderr] = await Promise.all([readText(child.stderr!), once(child, "exit")]);
    expect(child.exitCode).to.equal(2);
    expect(stderr).to.contain(settings["tls-key-file"]);
  });
});
