import { constants } from "node:crypto";
import { createSecureContext, type SecureContext } from "node:tls";
import { readSmallFile, UnusableFile } from "./watched-file.ts";

/** How often a node checks its PEM files for changes. */
export const PEM_POLL_MS = 30_000;
const MAX_FILE_BYTES = 256 * 1024;

/** Reads a file of certificates or keys, of at most 256 KiB. Rejects with UnusableFile. */
export async function readPemFile(path: string): Promise<Buffer> {
  try {
    return (await readSmallFile(path, MAX_FILE_BYTES)).bytes;
  } catch (error) {
    throw new UnusableFile(`${path} cannot be read: ${(error as Error).message}`);
  }
}

/** Both are PEM. Throws if they do not belong together. */
export function secureContextOf(pair: { readonly cert: Buffer; readonly key: Buffer }): SecureContext {
  // A client could make the node compute for it again and again.
  const secureOptions = constants.SSL_OP_NO_RENEGOTIATION;
  return createSecureContext({ ...pair, minVersion: "TLSv1.2", secureOptions });
}
