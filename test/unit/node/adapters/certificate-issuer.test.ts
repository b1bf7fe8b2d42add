import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { connect, createServer, type DetailedPeerCertificate } from "node:tls";
import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import { IssuedCertificate, watchIssued } from "../../../../node/adapters/certificate-issuer.ts";
import { LifeTimers } from "../../../../node/adapters/runtime.ts";
import { UnusableFile } from "../../../../node/adapters/watched-file.ts";
import { type Authority, newAuthority } from "../../../../operator/controller/secrets.ts";
import { certificate } from "../../../certificates.ts";
import { until } from "../../until.ts";

const DAY_MS = 24 * 60 * 60 * 1_000;

describe("issued certificate", () => {
  let directory: string;
  let authorityFile: string;
  let authority: Authority;
  const timers = new LifeTimers();
  const names = ["localhost", "127.0.0.1", "*.demo-nodes.shop.svc"];

  before(async () => {
    authority = await newAuthority("demo in shop");
  });
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-authority-"));
    authorityFile = join(directory, "issuer.pem");
    put(authority);
  });
  afterEach(() => rmSync(directory, { recursive: true }));
  after(() => timers.end());

  function put({ certificate: text, key }: Authority): void {
    writeFileSync(authorityFile, text + key);
  }

  /** Returns the certificate seen by a client that trusts only the test CA and requests `servername`. */
  async function shown(issued: IssuedCertificate, servername: string): Promise<DetailedPeerCertificate> {
    const server = createServer({ SNICallback: (_, done) => done(null, issued.context) });
    server.on("tlsClientError", () => undefined);
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    const { port } = server.address() as AddressInfo;
    const socket = connect({ port, host: "127.0.0.1", servername, ca: authority.certificate });
    try {
      await once(socket, "secureConnect");
      return socket.getPeerCertificate(true);
    } finally {
      socket.destroy();
      server.close();
    }
  }

  it("is good for its names, for clients that trust the authority", async () => {
    const issued = await IssuedCertificate.open({ authorityFile, names });
    const seen = await shown(issued, "demo-1.demo-nodes.shop.svc");
    expect(seen.subjectaltname).to.equal("DNS:localhost, IP Address:127.0.0.1, DNS:*.demo-nodes.shop.svc");
    expect(Date.parse(seen.valid_to)).to.be.closeTo(Date.now() + 30 * DAY_MS, 60_000);
    expect(await shown(issued, "evil.example").catch(String)).to.contain("does not match certificate");
    expect(issued.hasName("demo-1.demo-nodes.shop.svc")).to.equal(true);
    expect(issued.hasName("kv.example")).to.equal(false);
  });

  it("is replaced at half of its life, and not before", async () => {
    const issued = await IssuedCertificate.open({ authorityFile, names });
    const before = issued.context;
    expect(await issued.renew(Date.now() + 14 * DAY_MS)).to.equal(false);
    expect(issued.context).to.equal(before);
    expect(await issued.renew(Date.now() + 16 * DAY_MS)).to.equal(true);
    expect(issued.context).to.not.equal(before);
    expect(issued.endsMs).to.be.closeTo(Date.now() + 46 * DAY_MS, 60_000);
  });

  it("follows another authority, and stays if the file is broken", async () => {
    const issued = await IssuedCertificate.open({ authorityFile, names });
    const before = issued.context;
    const lines: LogLine[] = [];
    watchIssued({ certificate: issued, timers, log: (line) => lines.push(line), everyMs: 5 });
    writeFileSync(authorityFile, authority.certificate);
    await until("the log says it", () => lines.some(({ event }) => event === "certificate_rejected"));
    expect(issued.context).to.equal(before);
    put(await newAuthority("another"));
    await until("another certificate is served", () => issued.context !== before);
    expect(await shown(issued, "localhost").catch(String)).to.match(/self.signed certificate/);
  });

  it("needs an authority's certificate and the key that belongs to it", async () => {
    const refusal = async (): Promise<string> => {
      const error = await IssuedCertificate.open({ authorityFile, names }).catch((reason: unknown) => reason);
      return error instanceof UnusableFile ? error.message : "taken";
    };
    put({ ...authority, key: (await newAuthority("another")).key });
    expect(await refusal()).to.match(/issuer\.pem is no .*: the key belongs to another certificate/);
    const { cert, key } = certificate("first");
    put({ certificate: cert.toString(), key: key.toString() });
    expect(await refusal()).to.contain("the certificate is not that of an authority");
    rmSync(authorityFile);
    expect(await refusal()).to.match(/issuer\.pem cannot be read: ENOENT/);
  });

  it("says that it ends with its authority, so that the alert fires in time", async () => {
    const issued = await IssuedCertificate.open({ authorityFile, names });
    await issued.renew(Date.parse("2049-12-29T00:00:00Z"));
    expect(issued.endsMs).to.equal(Date.parse("2049-12-31T23:59:59Z"));
  });
});
