import { constants } from "node:crypto";
import { createSecureContext, type SecureContext } from "node:tls";
import { readSmallFile, UnusableFile } from "./watched-file.ts";

/** How often a node checks its PEM files for changes. */
export const PEM_POLL_MS = 30_000;
const MAX_FILE_BYTES = 256 * 1024;

/** Reads a certificate or key file of at most 256 KiB. Rejects with UnusableFile. */
export async function readPemFile(path: string): Promise<Buffer> {
  try {
    return (await readSmallFile(path, MAX_FILE_BYTES)).bytes;
  } catch (error) {
    throw new UnusableFile(`cannot read ${path}: ${(error as Error).message}`);
  }
}

/** Creates a server context from a PEM certificate and key. Throws if they do not match. */
export function createServerContext(pair: { readonly cert: Buffer; readonly key: Buffer }): SecureContext {
  // Renegotiation would let a client force expensive handshakes repeatedly.
  const secureOptions = constants.SSL_OP_NO_RENEGOTIATION;
  return createSecureContext({ ...pair, minVersion: "TLSv1.2", secureOptions });
}
