// Must come first: @peculiar/x509 uses tsyringe, which throws on load without this polyfill.
import "reflect-metadata";
import { webcrypto } from "node:crypto";
import * as x509 from "@peculiar/x509";
import { LOOPBACK_NAMES } from "../../common/api/deployment.ts";
import { nameConstraintsExtension } from "../../common/name-constraints.ts";

/** A CA that issues the certificates of one cluster's nodes. Both fields are PEM. */
export interface CertificateAuthority {
  readonly certificate: string;
  readonly key: string;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const DAY_MS = 24 * 60 * 60 * 1_000;
/** The last time that X.509's UTCTime format can represent, so the CA never needs to be renewed. */
const NOT_AFTER = new Date("2049-12-31T23:59:59Z");

/**
 * Generates a self-signed CA that can sign only for `permittedNames` and the loopback names, so that a
 * compromised node cannot impersonate other servers. `name` is its common name, truncated to 64 characters.
 */
export async function generateCa(
  name: string,
  permittedNames: readonly string[],
): Promise<CertificateAuthority> {
  const keys = await webcrypto.subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: [name.slice(0, 64)] }],
    // Backdated to tolerate clock skew.
    notBefore: new Date(Date.now() - 2 * DAY_MS),
    notAfter: NOT_AFTER,
    keys,
    signingAlgorithm: ALGORITHM,
    extensions: [
      // Path length 0: the CA can issue node certificates but no intermediate CAs.
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      nameConstraintsExtension([...LOOPBACK_NAMES, ...permittedNames]),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  const key = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey);
  return {
    certificate: `${certificate.toString("pem")}\n`,
    key: `${x509.PemConverter.encode(key, "PRIVATE KEY")}\n`,
  };
}
