import { constants } from "node:crypto";
import { createSecureContext, type SecureContext } from "node:tls";
import { readSmallFile, UnusableFile } from "./watched-file.ts";

/** How often a node checks its PEM files for changes. */
export const PEM_POLL_MS = 30_000;
const MAX_FILE_BYTES = 256 * 1024;

/**
 * The groups for the key exchange. Left to the host's OpenSSL configuration, a server may send a client back for P-384,
 * which costs a round trip and a far slower exchange. Among groups that no slash separates, it takes the one for which
 * the client has sent a key, so a client is sent back only if it supports ML-KEM and has not tried it.
 */
const GROUPS = "X25519MLKEM768:SecP384r1MLKEM1024/X25519:P-256:P-384:P-521";

/** Reads a certificate or key file of at most 256 KiB. Rejects with UnusableFile. */
export async function readPemFile(path: string): Promise<Buffer> {
  const { bytes } = await readSmallFile(path, MAX_FILE_BYTES).catch((error: Error) => {
    throw new UnusableFile(`cannot read ${path}: ${error.message}`);
  });
  if (bytes.includes("-----BEGIN ")) return bytes;
  throw new UnusableFile(`${path} is not PEM; convert it if it is DER, PKCS #12 or UTF-16`);
}

/** Creates a server context from a PEM certificate and key. Throws if they do not match. */
export function createServerContext(pair: { readonly cert: Buffer; readonly key: Buffer }): SecureContext {
  // Renegotiation would let a client force expensive handshakes repeatedly.
  const secureOptions = constants.SSL_OP_NO_RENEGOTIATION;
  return createSecureContext({ ...pair, minVersion: "TLSv1.2", secureOptions, ecdhCurve: GROUPS });
}
