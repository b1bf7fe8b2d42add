import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect } from "chai";
import {
  issueCertificate,
  IssuedCertificate,
  watchIssuedCertificate,
} from "../../node/adapters/certificate-issuer.ts";
import { ScopedTimers } from "../../node/adapters/runtime.ts";
import { readShellBlocks } from "../support/shell-blocks.ts";

describe("the CA from the TLS instructions", () => {
  const script = readShellBlocks("docs/security.md#enable-tls").find((block) =>
    block.includes("openssl req"),
  )!;
  const names = ["localhost", "127.0.0.1", "::1", "node-1.kv.example", "login.example.com", "192.0.2.1"];
  let cwd = "";
  beforeEach(() => (cwd = mkdtempSync(path.join(tmpdir(), "dynamokv-ca-"))));
  afterEach(() => rmSync(cwd, { recursive: true }));

  /** Creates a CA and issues a certificate as a node does. Verifies it with the flag that Python 3.13 sets. */
  async function tryCa(
    commands: string,
  ): Promise<{ isAccepted: boolean; warns: boolean; omitted: readonly string[] }> {
    execFileSync("sh", ["-ec", commands], { cwd, stdio: "pipe" });
    const issuerFile = path.join(cwd, "issuer.pem");
    const { certificate, omittedNames } = await issueCertificate(readFileSync(issuerFile), names, Date.now());
    const verify = ["verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "ca.crt"];
    const { status } = spawnSync("openssl", verify, { cwd, input: certificate.toString() });
    const [events, timers] = [[] as string[], new ScopedTimers()];
    const issued = await IssuedCertificate.open({ issuerFile, names });
    watchIssuedCertificate({ certificate: issued, timers, log: ({ event }) => events.push(event) });
    timers.stop();
    return {
      isAccepted: status === 0,
      warns: events.includes("certificate_authority_nonconforming"),
      omitted: omittedNames,
    };
  }

  const addExtension = (extension: string): string =>
    script.replace("-addext", `-addext ${extension} -addext`);

  it("passes strict verification, and cannot sign for other hosts", async () => {
    const { omitted, ...result } = await tryCa(script);
    expect(result).to.deep.equal({ isAccepted: true, warns: false });
    expect(omitted).to.deep.equal(["login.example.com", "192.0.2.1"]);
  });

  it("also passes with a key identifier that another tool computed differently", async () => {
    expect(
      await tryCa(addExtension("subjectKeyIdentifier=01:02:03 -addext authorityKeyIdentifier=none")),
    ).to.include({
      isAccepted: true,
      warns: false,
    });
  });

  const flawed = {
    "no key usage": script.replace(/-addext 'keyUsage\S+/, ""),
    "non-critical basic constraints": addExtension("basicConstraints=CA:TRUE"),
    "no key identifier": addExtension("subjectKeyIdentifier=none -addext authorityKeyIdentifier=none"),
  };
  for (const [flaw, commands] of Object.entries(flawed))
    it(`would fail with ${flaw}, and the node warns about that`, async () => {
      expect(await tryCa(commands)).to.include({ isAccepted: false, warns: true });
    });
});
