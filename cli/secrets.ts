import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { DynamoError } from "../client/errors.ts";
import {
  adminToken,
  clusterPassword,
  parseSecretKeys,
  type Role,
  secretFileText,
  signIn,
} from "../common/api/credentials.ts";
import { createWhole } from "./atomic-file.ts";

/** Creates the cluster secret file and derives credentials from it. */


/** The admin token for the current key. Anyone who can read the secret file can administer the cluster. */
export async function adminTokenFrom(secretFile: string): Promise<string> {
  return adminToken(currentKeyIn(secretFile));
}

/** A login token for the web console; see common/api/credentials.ts. */
export async function signInFrom(secretFile: string, role: Role): Promise<string> {
  return signIn(currentKeyIn(secretFile), Date.now(), role);
}

/** The password of the built-in cluster user; see common/api/credentials.ts. */
export function clusterPasswordFrom(secretFile: string): string {
  return clusterPassword(currentKeyIn(secretFile));
}

function currentKeyIn(secretFile: string): Uint8Array {
  let text: string;
  try {
    text = readFileSync(secretFile, "utf8");
  } catch (cause) {
    throw unusable(
      `cannot read the cluster secret ${secretFile}: ${String(cause)}; name it with --secret-file`,
      cause,
    );
  }
  const { keys, problems } = parseSecretKeys(text);
  const current = keys.find(({ retiredMs }) => retiredMs === undefined);
  if (problems.length > 0 || current === undefined)
    throw unusable(`${secretFile} is no cluster secret: ${problems.join("; ")}`);
  return current.bytes;
}

/**
 * Creates the file, readable only by its owner. Returns false and leaves it unchanged if it already exists.
 */
export function ensureClusterSecret(secretFile: string): Promise<boolean> {
  return createWhole(secretFile, secretFileText(randomBytes(32)));
}

function unusable(message: string, cause?: unknown): DynamoError {
  return new DynamoError(message, { code: "invalid_argument", cause });
}
