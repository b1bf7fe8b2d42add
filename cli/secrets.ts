import { randomBytes, randomUUID } from "node:crypto";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { link, rm, writeFile } from "node:fs/promises";
import { DynamoError } from "../client/errors.ts";
import {
  adminToken,
  clusterPassword,
  parseSecretKeys,
  type Role,
  secretFileText,
  signIn,
} from "../common/api/credentials.ts";

/**
 * The admin token that belongs to the current key. Anyone who can read this file may administer the cluster.
 */
export async function adminTokenFrom(secretFile: string): Promise<string> {
  return adminToken(currentKeyIn(secretFile));
}

/** A sign-in to the web console: see common/api/credentials.ts. */
export async function signInFrom(secretFile: string, role: Role): Promise<string> {
  return signIn(currentKeyIn(secretFile), Date.now(), role);
}

/** The password of the user that always exists: see common/api/credentials.ts. */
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

/** Creates the file, readable only for its owner. If the file exists, it is kept and the answer is false. */
export function ensureClusterSecret(secretFile: string): Promise<boolean> {
  return createWhole(secretFile, secretFileText(randomBytes(32)));
}

function unusable(message: string, cause?: unknown): DynamoError {
  return new DynamoError(message, { code: "invalid_argument", cause });
}

/**
 * Small files that appear under their name with all their text or not at all, whenever the writer is ended.
 * There is no fsync, because their content can be made again.
 */
export function writeWhole(path: string, text: string): void {
  const temporary = temporaryOf(path);
  writeFileSync(temporary, text);
  renameSync(temporary, path);
}

/** Creates the file, readable only for its owner. If the file exists, it does nothing and returns false. */
export async function createWhole(path: string, text: string): Promise<boolean> {
  const temporary = temporaryOf(path);
  await writeFile(temporary, text, { mode: 0o600 });
  try {
    // Unlike a rename, a link never replaces a file.
    await link(temporary, path);
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EEXIST") return false;
    throw error;
  } finally {
    await rm(temporary, { force: true });
  }
}

function temporaryOf(path: string): string {
  return `${path}.${randomUUID()}.new`;
}
