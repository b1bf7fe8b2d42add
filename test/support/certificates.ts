import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { Duplex } from "node:stream";
import tls from "node:tls";

/**
 * Test certificates for `localhost` and 127.0.0.1, stored in test/fixtures/certificates. All are valid until 2120
 * except `ended`, which has expired. They are signed by `ca.crt`, whose key was discarded. Only tests trust
 * them, so their private keys are not secret.
 */
const DIRECTORY = new URL("../fixtures/certificates/", import.meta.url);

export interface TestCertificate {
  readonly cert: Buffer;
  readonly key: Buffer;
  readonly ca: Buffer;
  readonly certFile: string;
  readonly keyFile: string;
  readonly caFile: string;
}

export function certificate(name: "first" | "second" | "ended"): TestCertificate {
  const [certFile, keyFile, caFile] = [`${name}.crt`, `${name}.key`, "ca.crt"].map((file) =>
    fileURLToPath(new URL(file, DIRECTORY)),
  ) as [string, string, string];
  return {
    cert: readFileSync(certFile),
    key: readFileSync(keyFile),
    ca: readFileSync(caFile),
    certFile,
    keyFile,
    caFile,
  };
}

/** The first message of a TLS client. */
export function clientHello(): Promise<Buffer> {
  return new Promise((resolve) => tls.connect({ socket: new Duplex({ read() {}, write: resolve }) }));
}
