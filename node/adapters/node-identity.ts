import { randomUUID } from "node:crypto";
import { closeSync, fsyncSync, mkdirSync, openSync, readFileSync, renameSync, writeSync } from "node:fs";
import { join } from "node:path";
import { NODE_IDENTITY_FILE, formatNodeIdentity } from "../../common/api/deployment.ts";
import { type NodeId, parseNodeId } from "../core/node-id.ts";

/**
 * The node's identity, written once to node.json on its volume, separately from the databases. A pod's name
 * and address may change, but the ID must not, because the ring refers to owners by ID.
 *
 * Invariant: an existing file is never replaced, whatever it contains, because a new identity would leave the
 * ring with an owner that never returns. The only exception is an empty node that adopts a lost member's ID.
 */
export interface NodeIdentity {
  readonly id: NodeId;
  /** ISO 8601; informational only. */
  readonly createdAt: string;
  /** Whether this call created the identity. */
  readonly created: boolean;
}

/**
 * Reads the identity in `dataDir`, creating the directory and the identity if necessary. Throws an Error that
 * includes the remedy.
 */
export function openNodeIdentity(dataDir: string): NodeIdentity {
  mkdirSync(dataDir, { recursive: true });
  const path = join(dataDir, NODE_IDENTITY_FILE);
  let text: string;
  try {
    text = readFileSync(path, "utf8");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return createIdentity(dataDir, path);
    throw new Error(`cannot read node identity ${path}: ${(error as Error).message}`, {
      cause: error,
    });
  }
  return parseIdentity(path, text);
}

function parseIdentity(path: string, text: string): NodeIdentity {
  const remedy = "restore it from a backup, or empty the data directory and replace this node in the ring";
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch {
    throw new Error(`${path} is not valid JSON (${text.length} characters): ${remedy}`);
  }
  const { id, createdAt } = (document ?? {}) as { id?: unknown; createdAt?: unknown };
  if (typeof id !== "string" || typeof createdAt !== "string") {
    throw new Error(`${path} must contain {"id", "createdAt"}: ${remedy}`);
  }
  try {
    return { id: parseNodeId(id), createdAt, created: false };
  } catch (error) {
    throw new Error(`${path}: ${(error as Error).message}: ${remedy}`, { cause: error });
  }
}

function createIdentity(dataDir: string, path: string): NodeIdentity {
  const id = parseNodeId(randomUUID());
  const createdAt = writeIdentity(dataDir, path, id);
  return { id, createdAt, created: true };
}

/**
 * Makes `id` this node's ID from its next start. The caller must ensure that nothing is stored under the old
 * ID.
 */
export function adoptIdentity(dataDir: string, id: NodeId): void {
  writeIdentity(dataDir, join(dataDir, NODE_IDENTITY_FILE), id);
}

/** Writes the file durably and returns its creation time. */
function writeIdentity(dataDir: string, path: string, id: NodeId): string {
  const createdAt = new Date().toISOString();
  const temporary = `${path}.${process.pid}.new`;
  const file = openSync(temporary, "w", 0o600);
  try {
    writeSync(file, formatNodeIdentity(id, createdAt));
    fsyncSync(file);
  } finally {
    closeSync(file);
  }
  renameSync(temporary, path);
  // The rename is durable only after the directory is fsynced.
  const directory = openSync(dataDir, "r");
  try {
    fsyncSync(directory);
  } finally {
    closeSync(directory);
  }
  return createdAt;
}
