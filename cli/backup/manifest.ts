import { randomBytes } from "node:crypto";
import { isObject, parseJson } from "../../client/http.ts";
import type { BucketSettings } from "../../common/api/admin.ts";
import { isPublicKey } from "./crypto.ts";
import { type Envelope, isEnvelope, withEncryptedTo } from "./migrations/envelope-encryption.ts";
import { type BackupSigner, isSigningKey, isValidSignature } from "./signature.ts";
import type { BackupStorage } from "./storage.ts";

/** Backup manifests: their format, and how they are stored, validated and authenticated. */

/**
 * A human-readable description of a backup. It is written last, so a backup without a manifest does not
 * exist.
 */
export interface Manifest {
  readonly format: typeof FORMAT;
  /** Starts with the backup's timestamp, so IDs sort chronologically. */
  readonly id: string;
  readonly clusterId: string;
  /** The public key that the manifest claims to be signed with. Absent if it is not signed. */
  readonly signedBy?: string | undefined;
  /** ISO 8601, in cluster time. */
  readonly startedAt: string;
  readonly completedAt: string;
  /** False if acknowledged writes may be missing; `warnings` gives the reasons. */
  readonly complete: boolean;
  readonly warnings: readonly string[];
  /** Set if the backup is incomplete because the cluster had lost data, which an earlier backup may have. */
  readonly gap?: Gap | undefined;
  readonly keys: number;
  /** The total stored size of all files. */
  readonly bytes: number;
  readonly buckets: readonly BucketSettings[];
  /**
   * The users and the anonymous setting: base64 of AccessRules in JSON, encrypted like the files. Absent if
   * the backup was made without the cluster secret.
   */
  readonly access?: string | undefined;
  /** The public keys that the files are encrypted to. Absent if they are not encrypted. */
  readonly encryptedTo?: readonly string[] | undefined;
  /** Only in backups that were encrypted without age. */
  readonly encryption?: Envelope | undefined;
  readonly files: readonly BackupFile[];
}

export interface Gap {
  /** At most this many keys and items were left out because they had no intact copy. */
  readonly unreadable: number;
  /** How many partitions the cluster reported as lost or incomplete. */
  readonly partitions: number;
}

/** A file of export lines (client/entry.ts), gzip-compressed and then encrypted if the manifest says so. */
export interface BackupFile {
  readonly name: string;
  readonly keys: number;
  readonly bytes: number;
  readonly uncompressedBytes: number;
  /** Of the stored bytes, hex-encoded. */
  readonly sha256: string;
}

const FORMAT = 1;
const MANIFEST_PREFIX = "manifests/";

/** Stores the signature of the manifest's exact bytes, and then the manifest. */
export async function writeManifest(
  storage: BackupStorage,
  fields: Omit<Manifest, "format" | "signedBy">,
  signer: BackupSigner | undefined,
): Promise<Manifest> {
  const manifest = { format: FORMAT, signedBy: signer?.publicKey, ...fields } as const;
  const bytes = Buffer.from(`${JSON.stringify(manifest, undefined, 1)}\n`);
  if (signer !== undefined) await storage.write(signatureName(manifest), signer.sign(bytes));
  await storage.write(manifestName(manifest), bytes);
  return manifest;
}

/** The signature is stored with the backup's files, so that it is deleted with them. */
function signatureName({ clusterId, id }: BackupName): string {
  return `${dataDirectory(clusterId)}${id}/manifest.sig`;
}

export function manifestName({ clusterId, id }: BackupName): string {
  return `${MANIFEST_PREFIX}${clusterId}/${id}.json`;
}

/** Whether a backup has less than half as many keys as another, and so may have been made after a data loss. */
export function hasLostKeys(backup: Pick<Manifest, "keys">, other: Pick<Manifest, "keys">): boolean {
  return 2 * backup.keys < other.keys;
}

export function createBackupId(time: Date): string {
  return `${time.toISOString().replaceAll(/[-:.]/g, "")}-${randomBytes(3).toString("hex")}`;
}

/** Returns when a backup started, or NaN if the text is not a backup ID and so belongs to a foreign file. */
export function parseBackupTime(id: string): number {
  const time = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z-\w+$/;
  return time.test(id) ? Date.parse(id.replace(time, "$1-$2-$3T$4:$5:$6.$7Z")) : Number.NaN;
}

/** The directory of a cluster's backup files, with a subdirectory named after each backup ID. */
export function dataDirectory(clusterId: string): string {
  return `data/${clusterId}/`;
}

/** Decides which manifests may be used. */
export interface Trust {
  /** The accepted public keys, where undefined stands for an unsigned manifest, or "any" to skip the check. */
  readonly signers: readonly (string | undefined)[] | "any";
  /** The current time, in milliseconds since the Unix epoch. */
  readonly nowMs: number;
}

/** Why a backup is neither chosen by default, nor counted or deleted by retention. */
export type BackupProblem = "unreadable" | "unsigned" | "unknown key" | "bad signature" | "future date";

/** What identifies a backup in a location. */
export type BackupName = Pick<Manifest, "clusterId" | "id">;

/** A manifest without its list of files, which can have megabytes. */
export type ManifestSummary = Omit<Manifest, "files">;

export interface StoredBackup<M = ManifestSummary> extends BackupName {
  /** Undefined if it is unreadable. Not authentic if there is any other problem. */
  readonly manifest: M | undefined;
  readonly problem: BackupProblem | undefined;
  /** Why the storage did not return the manifest or its signature, as when it is archived. */
  readonly readError?: string;
}

/**
 * Lists the backups of one cluster, or by default of all, newest first, without reading them. Ignores files that
 * are not named like a manifest, because other programs may share the location.
 */
export async function listBackupNames(storage: BackupStorage, clusterId?: string): Promise<BackupName[]> {
  const names = await storage.list(MANIFEST_PREFIX + (clusterId === undefined ? "" : `${clusterId}/`));
  return names
    .map((name) => /^([\w-]+)\/([\w-]+)\.json$/.exec(name.slice(MANIFEST_PREFIX.length)))
    .flatMap((match) => (match === null ? [] : [{ clusterId: match[1]!, id: match[2]! }]))
    .filter(({ id }) => !Number.isNaN(parseBackupTime(id)))
    .sort((a, b) => (a.id < b.id ? 1 : -1));
}

/** Whether a backup has a manifest. This reads it, because its absence from a listing does not justify a deletion. */
export async function isFinished(storage: BackupStorage, backup: BackupName): Promise<boolean> {
  return (await storage.read(manifestName(backup))) !== undefined;
}

/** Reads the backups that `listBackupNames` finds. Rejects only if the location cannot be listed. */
export async function listBackups(
  storage: BackupStorage,
  trust: Trust,
  clusterId?: string,
): Promise<StoredBackup[]> {
  const backups: StoredBackup[] = [];
  for (const name of await listBackupNames(storage, clusterId)) {
    const backup = await readManifest(storage, name, trust);
    if (backup.manifest === undefined) backups.push(backup);
    else {
      const { files: _, ...summary } = backup.manifest;
      backups.push({ ...backup, manifest: summary });
    }
  }
  return backups;
}

/** Reads and authenticates one manifest. Never rejects, so that one backup cannot block the use of others. */
export async function readManifest(
  storage: BackupStorage,
  { clusterId, id }: BackupName,
  trust: Trust,
): Promise<StoredBackup<Manifest>> {
  const name = manifestName({ clusterId, id });
  const unreadable = { clusterId, id, manifest: undefined, problem: "unreadable" } as const;
  try {
    const bytes = (await storage.read(name)) ?? new Uint8Array();
    const manifest = parseJson(bytes);
    if (!isManifest(manifest, name)) return unreadable;
    const problem = await findProblem(storage, { manifest, bytes }, trust);
    return { clusterId, id, manifest: withEncryptedTo(manifest), problem };
  } catch (error) {
    return { ...unreadable, readError: (error as Error).message };
  }
}

/** A backup with a later date would remain the latest one until then. */
const MAX_CLOCK_SKEW_MS = 10 * 60_000;

async function findProblem(
  storage: BackupStorage,
  { manifest, bytes }: { manifest: Manifest; bytes: Uint8Array },
  { signers, nowMs }: Trust,
): Promise<BackupProblem | undefined> {
  const { id, signedBy } = manifest;
  if (signers !== "any" && signedBy !== undefined) {
    const signature = await storage.read(signatureName(manifest));
    if (signature === undefined || !isValidSignature(bytes, signature, signedBy)) return "bad signature";
  }
  if (signers !== "any" && !signers.includes(signedBy))
    return signedBy === undefined ? "unsigned" : "unknown key";
  return parseBackupTime(id) > nowMs + MAX_CLOCK_SKEW_MS ? "future date" : undefined;
}

/** The manifest is untrusted, so this also validates the fields that become file paths or are printed. */
function isManifest(manifest: unknown, name: string): manifest is Manifest {
  if (!isObject(manifest) || manifest["format"] !== FORMAT) return false;
  const { id, clusterId, signedBy, access, completedAt, files, buckets, warnings, keys, encryptedTo } =
    manifest as Partial<Manifest>;
  if (typeof completedAt !== "string" || (access !== undefined && typeof access !== "string")) return false;
  if (signedBy !== undefined && (typeof signedBy !== "string" || !isSigningKey(signedBy))) return false;
  if (encryptedTo !== undefined && !(Array.isArray(encryptedTo) && encryptedTo.every(isPublicKey)))
    return false;
  if (manifest["encryption"] !== undefined && !isEnvelope(manifest["encryption"])) return false;
  if (typeof id !== "string" || typeof clusterId !== "string" || manifestName({ clusterId, id }) !== name)
    return false;
  if (![keys, manifest["bytes"]].every(Number.isSafeInteger)) return false;
  const { gap } = manifest;
  if (
    gap !== undefined &&
    !(isObject(gap) && [gap["unreadable"], gap["partitions"]].every(Number.isSafeInteger))
  )
    return false;
  if (!Array.isArray(files) || !Array.isArray(buckets) || !Array.isArray(warnings)) return false;
  const directory = `${dataDirectory(clusterId)}${id}/`;
  const validFiles = files.filter((file): file is BackupFile => isFileIn(directory, file));
  return validFiles.length === files.length && validFiles.reduce((sum, file) => sum + file.keys, 0) === keys;
}

function isFileIn(directory: string, file: unknown): boolean {
  if (!isObject(file) || typeof file["name"] !== "string" || !file["name"].startsWith(directory))
    return false;
  return FILE_NAME_PATTERN.test(file["name"].slice(directory.length));
}

/** A file name within the backup's directory. */
export const FILE_NAME_PATTERN = /^\w[\w.-]*$/;
