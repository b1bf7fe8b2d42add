import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { DynamoError } from "../client/errors.ts";
import {
  adminToken,
  clusterPassword,
  parseSecretKeys,
  type Role,
  formatSecretFile,
  createConsoleToken,
} from "../common/api/credentials.ts";
import { createAtomic } from "./atomic-file.ts";

/** Creates the cluster secret file and derives credentials from it. */

/** The admin token for the current key. Anyone who can read the secret file can administer the cluster. */
export async function adminTokenFrom(secretFile: string): Promise<string> {
  return adminToken(readCurrentKey(secretFile));
}

/** A login token for the web console; see common/api/credentials.ts. */
export async function consoleTokenFrom(secretFile: string, role: Role): Promise<string> {
  return createConsoleToken(readCurrentKey(secretFile), Date.now(), role);
}

/** The password of the built-in cluster user; see common/api/credentials.ts. */
export function clusterPasswordFrom(secretFile: string): string {
  return clusterPassword(readCurrentKey(secretFile));
}

function readCurrentKey(secretFile: string): Uint8Array {
  return readSecretKeys(secretFile)[0];
}

/** Returns all keys in the file, including retired ones. The current key is first. */
export function readSecretKeys(secretFile: string): readonly [Uint8Array, ...Uint8Array[]] {
  let text: string;
  try {
    text = readFileSync(secretFile, "utf8");
  } catch (cause) {
    throw invalidSecret(
      `cannot read cluster secret ${secretFile}: ${String(cause)}; specify the file with --secret-file, or an administrator with --user`,
      cause,
    );
  }
  const { keys, problems } = parseSecretKeys(text);
  const current = keys.find(({ retiredMs }) => retiredMs === undefined);
  if (problems.length > 0 || current === undefined)
    throw invalidSecret(`${secretFile} is not a valid cluster secret: ${problems.join("; ")}`);
  return [current.bytes, ...keys.filter((key) => key !== current).map(({ bytes }) => bytes)];
}

/**
 * Creates the file, readable only by its owner. Returns false and leaves it unchanged if it already exists.
 */
export function ensureClusterSecret(secretFile: string): Promise<boolean> {
  return createAtomic(secretFile, formatSecretFile(randomBytes(32)));
}

function invalidSecret(message: string, cause?: unknown): DynamoError {
  return new DynamoError(message, { code: "invalid_argument", cause });
}
