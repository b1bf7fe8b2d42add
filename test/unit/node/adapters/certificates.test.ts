import { copyFileSync, mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import { ServedCertificate, watchCertificate } from "../../../../node/adapters/certificates.ts";
import { LifeTimers } from "../../../../node/adapters/runtime.ts";
import { UnusableFile } from "../../../../node/adapters/watched-file.ts";
import { certificate } from "../../../certificates.ts";
import { until } from "../../until.ts";

describe("served certificate", () => {
  let directory: string;
  let files: { certificateFile: string; keyFile: string };
  const timers = new LifeTimers();

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-certificate-"));
    files = { certificateFile: join(directory, "tls.crt"), keyFile: join(directory, "tls.key") };
  });
  afterEach(() => rmSync(directory, { recursive: true }));
  after(() => timers.end());

  /** Replaces each file atomically. */
  function put(name: Parameters<typeof certificate>[0]): void {
    const { certFile, keyFile } = certificate(name);
    for (const [from, to] of [
      [certFile, files.certificateFile],
      [keyFile, files.keyFile],
    ] as const) {
      copyFileSync(from, `${to}.new`);
      renameSync(`${to}.new`, to);
    }
  }

  it("changes with its files, and stays if they are broken", async () => {
    put("first");
    const served = await ServedCertificate.open(files);
    const before = served.context;
    const lines: LogLine[] = [];
    watchCertificate({ files, certificate: served, timers, log: (line) => lines.push(line), everyMs: 5 });
    writeFileSync(files.keyFile, "nonsense");
    await until("the log says it", () => lines.some(({ event }) => event === "certificate_rejected"));
    expect(served.context).to.equal(before);
    put("second");
    await until("the new one is served", () => served.context !== before);
    expect(lines.at(-1)?.event).to.equal("certificate_renewed");
    expect(new Date(served.endsMs).getUTCFullYear()).to.equal(2120);
  });

  it("is served after its end too, and the log says that it must be renewed", async () => {
    put("ended");
    const served = await ServedCertificate.open(files);
    const lines: LogLine[] = [];
    watchCertificate({ files, certificate: served, timers, log: (line) => lines.push(line), everyMs: 5 });
    expect(lines).to.have.length(1);
    expect(lines[0]).to.include({ level: "error", event: "certificate_renewal_overdue" });
    expect(lines[0]?.message).to.contain("ended at 2020-02-01");
  });

  it("is refused with the names of its files if they are missing or do not belong together", async () => {
    const refusal = async (): Promise<string> => {
      const error = await ServedCertificate.open(files).catch((reason: unknown) => reason);
      return error instanceof UnusableFile ? error.message : "taken";
    };
    expect(await refusal()).to.match(/tls\.crt cannot be read: ENOENT/);
    put("first");
    copyFileSync(certificate("second").keyFile, files.keyFile);
    expect(await refusal()).to.match(/tls\.crt and .*tls\.key are no certificate and its key.*mismatch/);
  });
});
