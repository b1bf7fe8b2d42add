import { parseJson } from "../../client/http.ts";
import type { Cursors } from "../export/export.ts";
import type { Evidence } from "./completeness.ts";
import {
  type BackupFile,
  type BackupName,
  dataDirectory,
  isFinished,
  listBackupNames,
  parseBackupTime,
} from "./manifest.ts";
import { type Envelope, withEncryptedTo } from "./migrations/envelope-encryption.ts";
import { MAX_UNFINISHED_MS, removeFiles } from "./retention.ts";
import { type BackupSigner, isValidSignature } from "./signature.ts";
import type { BackupStorage } from "./storage.ts";

/**
 * The checkpoints of unfinished backups. They are stored in the backup location, so that any machine or pod can
 * resume. They are signed, because their file list ends up in a signed manifest.
 */

export interface Checkpoint extends BackupName {
  /** The `--job` that created it. */
  readonly job: string | undefined;
  /** The IDs of the members at the time. A cluster that has none of them was recreated under the same ID. */
  readonly members: readonly string[];
  /** ISO 8601, in cluster time. */
  readonly savedAt: string;
  /** For each segment, the position up to which its keys are in `files`. */
  readonly cursors: Cursors;
  readonly files: readonly BackupFile[];
  readonly encryptedTo: readonly string[] | undefined;
  /** See `Manifest`. Such a backup is never resumed, because no new one can have its public keys. */
  readonly encryption?: Envelope | undefined;
  readonly evidence: Evidence;
  /** The sum of `Page.unreadable`. It can be ahead of `cursors`, so a resumed backup may count a key twice. */
  readonly unreadable?: number;
}

/** Starts the signed bytes, so that a checkpoint can pass neither for a manifest nor for another format. */
const HEADER = "dynamokv backup checkpoint 1\n";

const directoryOf = (clusterId: string): string => `unfinished/${clusterId}/`;
const nameOf = ({ clusterId, id }: BackupName): string => directoryOf(clusterId) + id;

/** The file has three lines: the header, the JSON, and their signature in base64, which may be empty. */
export function writeCheckpoint(
  storage: BackupStorage,
  checkpoint: Checkpoint,
  signer: BackupSigner | undefined,
): Promise<void> {
  const bytes = Buffer.from(`${HEADER}${JSON.stringify(checkpoint)}\n`);
  const signature = Buffer.from(signer?.sign(bytes) ?? []).toString("base64");
  return storage.write(nameOf(checkpoint), Buffer.concat([bytes, Buffer.from(signature)]));
}

/** Never rejects, because credentials may lack the permission, and a checkpoint that has a manifest is ignored. */
export async function removeCheckpoint(storage: BackupStorage, backup: BackupName): Promise<void> {
  await storage.remove(nameOf(backup)).catch(() => undefined);
}

/**
 * Deletes a backup, unless another process has finished it. The checkpoint goes first, so that it never refers to a
 * missing file.
 */
export async function discardUnfinished(storage: BackupStorage, backup: BackupName): Promise<void> {
  await storage.remove(nameOf(backup));
  if (await isFinished(storage, backup)) return;
  await removeFiles(storage, backup.clusterId, (id) => id === backup.id);
}

/**
 * Reads the authentic checkpoints of a cluster's recent backups that have no manifest, whether they were
 * interrupted or are still running. `isSuperseded` means that a later backup has finished.
 *
 * @param signers undefined stands for an unsigned checkpoint
 */
export async function readCheckpoints(
  storage: BackupStorage,
  {
    clusterId,
    signers,
    nowMs,
  }: { clusterId: string; signers: readonly (BackupSigner | undefined)[]; nowMs: number },
): Promise<(Checkpoint & { readonly isSuperseded: boolean })[]> {
  const directory = directoryOf(clusterId);
  const ids = (await storage.list(directory))
    .map((name) => name.slice(directory.length))
    .filter((id) => nowMs - parseBackupTime(id) < MAX_UNFINISHED_MS);
  const finished = ids.length === 0 ? [] : (await listBackupNames(storage, clusterId)).map(({ id }) => id);
  // A manifest with a date in the future would supersede every backup until then.
  const latest = finished.find((id) => parseBackupTime(id) <= nowMs) ?? "";
  const checkpoints = [];
  for (const id of ids.filter((each) => !finished.includes(each))) {
    const stored = Buffer.from((await storage.read(directory + id).catch(() => undefined)) ?? []);
    const bytes = stored.subarray(0, stored.lastIndexOf("\n") + 1);
    const signature = Buffer.from(stored.subarray(bytes.length).toString(), "base64");
    const isAuthentic = signers.some((signer) =>
      signer === undefined ? signature.length === 0 : isValidSignature(bytes, signature, signer.publicKey),
    );
    if (!isAuthentic || bytes.toString("utf8", 0, HEADER.length) !== HEADER) continue;
    const checkpoint = parseJson(bytes.subarray(HEADER.length)) as Checkpoint | undefined;
    if (checkpoint?.id === id && checkpoint.clusterId === clusterId)
      checkpoints.push({ ...withEncryptedTo(checkpoint), isSuperseded: id < latest });
  }
  return checkpoints;
}

/** Returns a file that was deleted after it was written, by a lifecycle rule for example. */
export async function findMissingFile(
  storage: BackupStorage,
  { clusterId, id, files }: Pick<Checkpoint, "clusterId" | "id" | "files">,
): Promise<string | undefined> {
  const names = new Set(await storage.list(`${dataDirectory(clusterId)}${id}/`));
  // Some servers list a new object only after a while.
  for (const { name } of files) if (!names.has(name) && (await storage.read(name)) === undefined) return name;
  return undefined;
}
