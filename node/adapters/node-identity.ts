import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { formatNodeIdentity, parseNodeIdentity } from "../../common/node-identity.ts";
import { type NodeId, parseNodeId } from "../core/node-id.ts";
import { storageFiles } from "./sqlite/data-dir.ts";
import { syncDirectory } from "./sync.ts";

/**
 * The node's identity, written once to node.json on its volume, separately from the databases. A pod's name
 * and address may change, but the ID must not, because the ring refers to owners by ID.
 *
 * Invariant: a directory that holds data or a ring never gets a new ID. The ring would be left with an owner
 * that never returns, and the node would take itself for an evicted member and quarantine its data.
 */
export interface NodeIdentity {
  readonly id: NodeId;
  /** "restored" means that the file is missing or corrupt, and the ID is from the ring. `Volume.open` writes it. */
  readonly origin: "read" | "created" | "restored";
}

/**
 * Reads the identity in `dataDir`, creating the directory and the identity if necessary. Throws an Error that
 * includes the remedy.
 * @param idInRing the ID of the member that this directory's ring.json belongs to, if that is known
 */
export function openNodeIdentity(dataDir: string, idInRing: NodeId | undefined): NodeIdentity {
  mkdirSync(dataDir, { recursive: true });
  const { identity: path, data, ring } = storageFiles(dataDir);
  const text = readIfExists(path);
  const id = text === undefined ? undefined : parseNodeIdentity(text);
  if (id !== undefined) {
    if (idInRing === undefined || idInRing === id) return { id: parseNodeId(id), origin: "read" };
    throw new Error(
      `${path} has the ID ${id}, but ring.json belongs to ${idInRing}. Remove whichever of the two ` +
        "was copied from another node, and this node restores it. Do not remove the other one, or two " +
        "nodes would run under the same ID.",
    );
  }
  if (idInRing === undefined && (text !== undefined || existsSync(data) || existsSync(ring)))
    throw new Error(
      `${path} is ${text === undefined ? "missing" : "corrupt"}, and ring.json does not identify this ` +
        "node. Restore the file from a backup, or empty the data directory and replace this node in the ring.",
    );
  if (idInRing !== undefined) return { id: idInRing, origin: "restored" };
  const newId = parseNodeId(randomUUID());
  writeIdentity(dataDir, newId);
  return { id: newId, origin: "created" };
}

function readIfExists(path: string): string | undefined {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return undefined;
    throw new Error(`cannot read node identity ${path}: ${(error as Error).message}`, { cause: error });
  }
}

/**
 * Durably makes `id` this node's ID from its next start. The caller must ensure that nothing is stored under
 * another ID.
 */
export function writeIdentity(dataDir: string, id: NodeId): void {
  const path = storageFiles(dataDir).identity;
  const temporary = `${path}.${process.pid}.new`;
  writeFileSync(temporary, formatNodeIdentity(id), { mode: 0o600, flush: true });
  renameSync(temporary, path);
  // The rename is durable only after the directory is fsynced.
  syncDirectory(dataDir);
}
