import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect, createServer, type DetailedPeerCertificate } from "node:tls";
import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import {
  IssuedCertificate,
  issueCertificate,
  watchIssuedCertificate,
} from "../../../../node/adapters/certificate-issuer.ts";
import { ScopedTimers } from "../../../../node/adapters/runtime.ts";
import { UnusableFile } from "../../../../node/adapters/watched-file.ts";
import { type CertificateAuthority, generateCa } from "../../../../operator/controller/ca.ts";
import { certificate } from "../../../support/certificates.ts";
import { until } from "../../../support/until.ts";

const DAY_MS = 24 * 60 * 60 * 1_000;

describe("IssuedCertificate", () => {
  let directory: string;
  let issuerFile: string;
  let testCa: CertificateAuthority;
  const timers = new ScopedTimers();
  const names = ["localhost", "127.0.0.1", "*.demo-nodes.shop.svc"];

  before(async () => {
    testCa = await generateCa("demo in shop", [...names, "shop", "2001:db8::1"]);
  });
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-authority-"));
    issuerFile = join(directory, "issuer.pem");
    writeIssuer(testCa);
  });
  afterEach(() => rmSync(directory, { recursive: true }));
  after(() => timers.stop());

  function writeIssuer({ certificate: text, key }: CertificateAuthority): void {
    writeFileSync(issuerFile, text + key);
  }

  /** Returns the certificate seen by a client that trusts only the test CA and requests `servername`. */
  async function fetchCertificate(
    issued: Pick<IssuedCertificate, "context">,
    servername: string,
  ): Promise<DetailedPeerCertificate> {
    const server = createServer({ SNICallback: (_, done) => done(null, issued.context) });
    server.on("tlsClientError", () => undefined);
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const { port } = server.address() as AddressInfo;
    const socket = connect({ port, host: "127.0.0.1", servername, ca: testCa.certificate });
    try {
      await once(socket, "secureConnect");
      return socket.getPeerCertificate(true);
    } finally {
      socket.destroy();
      server.close();
    }
  }

  it("is valid for its names with clients that trust the CA", async () => {
    const issued = await IssuedCertificate.open({ issuerFile, names });
    const presented = await fetchCertificate(issued, "demo-1.demo-nodes.shop.svc");
    expect(presented.subjectaltname).to.equal(
      "DNS:localhost, IP Address:127.0.0.1, DNS:*.demo-nodes.shop.svc",
    );
    expect(Date.parse(presented.valid_to)).to.be.closeTo(Date.now() + 30 * DAY_MS, 60_000);
    expect(await fetchCertificate(issued, "evil.example").catch(String)).to.contain(
      "does not match certificate",
    );
    expect(issued.hasName("demo-1.demo-nodes.shop.svc")).to.equal(true);
    expect(issued.hasName("kv.example")).to.equal(false);
  });

  it("accepts a CA and a key that were saved on Windows", async () => {
    const forWindows = (pem: string): string => `\uFEFF${pem.trim().replaceAll("\n", "\r\n")}\r\n`;
    writeIssuer({ ...testCa, certificate: forWindows(testCa.certificate), key: forWindows(testCa.key) });
    const issued = await IssuedCertificate.open({ issuerFile, names });
    expect((await fetchCertificate(issued, "localhost")).subjectaltname).to.include("DNS:localhost");
  });

  const foreignNames = ["login.example.com", "login.shop", "other.shop.svc", "192.0.2.1", "2001:db8::2"];

  it("cannot be forged for other hosts with the key of a generated CA", async () => {
    // An attacker ignores the constraints. So does a node whose copy of the CA has another OID in their place.
    const der = new X509Certificate(testCa.certificate).raw.toString("hex");
    const unconstrained = new X509Certificate(
      Buffer.from(der.replace("0603551d1e0101ff", "0603551d7f010100"), "hex"),
    ).toString();
    const verify = async (name: string): Promise<string> => {
      const pem = Buffer.from(unconstrained + testCa.key);
      const forged = await issueCertificate(pem, ["localhost", name], Date.now());
      return fetchCertificate(forged, "localhost").then(() => "accepted", String);
    };
    for (const name of ["shop", "2001:db8::1"]) expect(await verify(name), name).to.equal("accepted");
    for (const name of foreignNames) expect(await verify(name), name).to.contain("subtree violation");
  });

  it("has a CA that is limited to server certificates", () => {
    expect(new X509Certificate(testCa.certificate).keyUsage).to.deep.equal(["1.3.6.1.5.5.7.3.1"]);
  });

  it("omits the names that its CA forbids, and stays valid for the others", async () => {
    const issued = await IssuedCertificate.open({ issuerFile, names: ["shop", "::1", ...foreignNames] });
    expect(issued.omittedNames).to.deep.equal(foreignNames);
    await fetchCertificate(issued, "shop");
  });

  it("is reissued halfway through its lifetime and not earlier", async () => {
    const issued = await IssuedCertificate.open({ issuerFile, names });
    const before = issued.context;
    expect(await issued.renew(Date.now() + 14 * DAY_MS)).to.equal(false);
    expect(issued.context).to.equal(before);
    expect(await issued.renew(Date.now() + 16 * DAY_MS)).to.equal(true);
    expect(issued.context).to.not.equal(before);
    expect(issued.expiresAtMs).to.be.closeTo(Date.now() + 46 * DAY_MS, 60_000);
  });

  it("is reissued when the CA changes, and kept when the CA file is invalid", async () => {
    const issued = await IssuedCertificate.open({ issuerFile, names });
    const before = issued.context;
    const lines: LogLine[] = [];
    watchIssuedCertificate({ certificate: issued, timers, log: (line) => lines.push(line), intervalMs: 5 });
    writeFileSync(issuerFile, testCa.certificate);
    await until("the error is logged", () => lines.some(({ event }) => event === "certificate_rejected"));
    expect(issued.context).to.equal(before);
    writeIssuer(await generateCa("another", names));
    await until("another certificate is served", () => issued.context !== before);
    expect(await fetchCertificate(issued, "localhost").catch(String)).to.match(/self.signed certificate/);
  });

  it("requires a CA certificate with a matching key", async () => {
    const openError = async (): Promise<string> => {
      const error = await IssuedCertificate.open({ issuerFile, names }).catch((reason: unknown) => reason);
      return error instanceof UnusableFile ? error.message : "accepted";
    };
    writeIssuer({ ...testCa, key: (await generateCa("another", names)).key });
    expect(await openError()).to.match(/issuer\.pem must contain .*: the key does not match the certificate/);
    const { cert, key } = certificate("first");
    writeIssuer({ certificate: cert.toString(), key: key.toString() });
    expect(await openError()).to.contain("the certificate is not a CA certificate");
    rmSync(issuerFile);
    expect(await openError()).to.match(/cannot read .*issuer\.pem: ENOENT/);
  });

  it("expires no later than its CA, so that the alert fires in time", async () => {
    const issued = await IssuedCertificate.open({ issuerFile, names });
    await issued.renew(Date.parse("2049-12-29T00:00:00Z"));
    expect(issued.expiresAtMs).to.equal(Date.parse("2049-12-31T23:59:59Z"));
  });
});
