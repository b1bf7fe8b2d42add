import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import { FileCertificate, watchCertificate } from "../../../../node/adapters/certificates.ts";
import { ScopedTimers } from "../../../../node/adapters/runtime.ts";
import { UnusableFile } from "../../../../node/adapters/watched-file.ts";
import { acceptTls } from "../../../../node/server/listener.ts";
import { certificate } from "../../../support/certificates.ts";
import { expectGroups } from "../../../support/tls-groups.ts";
import { until } from "../../../support/until.ts";

describe("FileCertificate", () => {
  let directory: string;
  let files: { certificateFile: string; keyFile: string };
  const timers = new ScopedTimers();

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-certificate-"));
    files = { certificateFile: join(directory, "tls.crt"), keyFile: join(directory, "tls.key") };
  });
  afterEach(() => rmSync(directory, { recursive: true }));
  after(() => timers.stop());

  /** Replaces each file atomically. */
  function install(name: Parameters<typeof certificate>[0]): void {
    const { certFile, keyFile } = certificate(name);
    for (const [from, to] of [
      [certFile, files.certificateFile],
      [keyFile, files.keyFile],
    ] as const) {
      copyFileSync(from, `${to}.new`);
      renameSync(`${to}.new`, to);
    }
  }

  it("is reloaded when its files change, and kept when they are invalid", async () => {
    install("first");
    const loaded = await FileCertificate.open(files);
    const before = loaded.context;
    const lines: LogLine[] = [];
    const error = watchCertificate({
      files,
      certificate: loaded,
      timers,
      log: (line) => lines.push(line),
      intervalMs: 5,
    });
    writeFileSync(files.keyFile, "nonsense");
    await until("the error is logged", () => lines.some(({ event }) => event === "certificate_rejected"));
    expect(loaded.context).to.equal(before);
    expect(error()).to.contain(files.keyFile);
    install("second");
    await until("the new certificate is served", () => loaded.context !== before);
    expect([lines.at(-1)?.event, error()]).to.deep.equal(["certificate_renewed", ""]);
    expect(new Date(loaded.expiresAtMs).getUTCFullYear()).to.equal(2120);
  });

  it("accepts the key share that a client has sent, also after a reload", async () => {
    install("first");
    const loaded = await FileCertificate.open(files);
    const before = loaded.context;
    watchCertificate({ files, certificate: loaded, timers, log: () => undefined, intervalMs: 5 });
    install("second");
    await until("the new certificate is served", () => loaded.context !== before);
    const server = createServer((socket) => {
      acceptTls(socket, { secureContext: loaded.context }).on("error", () => undefined);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    try {
      await expectGroups((server.address() as AddressInfo).port, "localhost");
    } finally {
      server.close();
    }
  });

  it("is still served after it expires, with an error in the log", async () => {
    install("ended");
    const loaded = await FileCertificate.open(files);
    const lines: LogLine[] = [];
    watchCertificate({ files, certificate: loaded, timers, log: (line) => lines.push(line), intervalMs: 5 });
    expect(lines).to.have.length(1);
    expect(lines[0]).to.include({ level: "error", event: "certificate_renewal_overdue" });
    expect(lines[0]?.message).to.contain("expired at 2020-02-01");
  });

  it("accepts files that were saved on Windows, and names a file that is not PEM", async () => {
    const { cert, key } = certificate("first");
    const forWindows = (pem: Buffer): string => `\uFEFF${pem.toString().replaceAll("\n", "\r\n")}`;
    writeFileSync(files.certificateFile, forWindows(cert));
    writeFileSync(files.keyFile, forWindows(key));
    const { validTo, raw } = new X509Certificate(cert);
    expect((await FileCertificate.open(files)).expiresAtMs).to.equal(Date.parse(validTo));
    for (const content of [raw, Buffer.from(forWindows(cert), "utf16le")]) {
      writeFileSync(files.certificateFile, content);
      expect(await FileCertificate.open(files).catch(String)).to.include("tls.crt is not PEM");
    }
  });

  it("fails with the file names if the files are missing or do not match", async () => {
    const openError = async (): Promise<string> => {
      const error = await FileCertificate.open(files).catch((reason: unknown) => reason);
      return error instanceof UnusableFile ? error.message : "accepted";
    };
    expect(await openError()).to.match(/cannot read .*tls\.crt: ENOENT/);
    install("first");
    copyFileSync(certificate("second").keyFile, files.keyFile);
    expect(await openError()).to.match(
      /tls\.crt and .*tls\.key must contain a certificate and its unencrypted key.*mismatch/,
    );
  });
});
