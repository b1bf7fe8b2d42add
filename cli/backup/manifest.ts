import path from "node:path";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson } from "../../client/http.ts";
import type { BucketSettings } from "../../common/api/admin.ts";
import type { Encryption } from "./crypto.ts";
import type { BackupStorage } from "./storage.ts";

/** Backup manifests: their format and validation, choosing a backup, and retention. */

/**
 * A human-readable description of a backup. It is written last, so a backup without a manifest does not
 * exist.
 */
export interface Manifest {
  readonly format: typeof FORMAT;
  /** Starts with the backup's timestamp, so IDs sort chronologically. */
  readonly id: string;
  readonly clusterId: string;
  /** ISO 8601. */
  readonly startedAt: string;
  readonly completedAt: string;
  /** False if acknowledged writes may be missing; `warnings` gives the reasons. */
  readonly complete: boolean;
  readonly warnings: readonly string[];
  readonly keys: number;
  /** The total stored size of all files. */
  readonly bytes: number;
  readonly buckets: readonly BucketSettings[];
  /** Absent if the files are not encrypted. */
  readonly encryption?: Encryption | undefined;
  readonly files: readonly BackupFile[];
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

export function newManifest(fields: Omit<Manifest, "format">): Manifest {
  return { format: FORMAT, ...fields };
}

export function manifestName({ clusterId, id }: Pick<Manifest, "clusterId" | "id">): string {
  return `${MANIFEST_PREFIX}${clusterId}/${id}.json`;
}

/** Extracts the backup ID from a manifest's file name. */
export function backupIdOf(name: string): string {
  return path.posix.basename(name, ".json");
}

/** Returns when a backup started, or NaN if the text is not a backup ID and so belongs to a foreign file. */
export function parseBackupTime(id: string): number {
  const time = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z-.*$/;
  return time.test(id) ? Date.parse(id.replace(time, "$1-$2-$3T$4:$5:$6.$7Z")) : Number.NaN;
}

/** The directory of a cluster's backup files, with a subdirectory named after each backup ID. */
export function dataDirectory(clusterId: string): string {
  return `data/${clusterId}/`;
}

/**
 * Reads the manifests, newest first, of one cluster or by default of all. Unreadable manifests are skipped so
 * that they do not hide the other backups.
 *
 * @param select picks the fields to keep in memory, since the file list can be long
 * @param onUnreadable called with the name of each manifest that is corrupt, of another version, or just
 * deleted
 */
export async function readManifests<T extends Pick<Manifest, "id">>(
  storage: BackupStorage,
  select: (manifest: Manifest) => T,
  { clusterId, onUnreadable }: { clusterId?: string; onUnreadable: (name: string) => void },
): Promise<T[]> {
  const names = await storage.list(
    clusterId === undefined ? MANIFEST_PREFIX : `${MANIFEST_PREFIX}${clusterId}/`,
  );
  const manifests: T[] = [];
  for (const name of names.filter((each) => each.endsWith(".json"))) {
    const manifest = parseJson((await storage.read(name)) ?? new Uint8Array());
    if (isManifest(manifest, name)) manifests.push(select(manifest));
    else onUnreadable(name);
  }
  return manifests.sort((a, b) => (a.id < b.id ? 1 : -1));
}

/** Also validates the names in the manifest, because they become file paths and the manifest is untrusted. */
function isManifest(manifest: unknown, name: string): manifest is Manifest {
  if (!isObject(manifest) || manifest["format"] !== FORMAT) return false;
  const { id, clusterId, completedAt, files, buckets, warnings, keys, encryption } =
    manifest as Partial<Manifest>;
  if (typeof completedAt !== "string") return false;
  if (encryption !== undefined && !isEncryption(encryption)) return false;
  if (id === undefined || clusterId === undefined || manifestName({ clusterId, id }) !== name) return false;
  if (!ID_PATTERN.test(id) || !Array.isArray(files) || !Array.isArray(buckets) || !Array.isArray(warnings))
    return false;
  const directory = `${dataDirectory(clusterId)}${id}/`;
  const validFiles = files.filter((file): file is BackupFile => isFileIn(directory, file));
  return validFiles.length === files.length && validFiles.reduce((sum, file) => sum + file.keys, 0) === keys;
}

function isEncryption(encryption: unknown): encryption is Encryption {
  const recipients = isObject(encryption) ? encryption["recipients"] : undefined;
  const isRecipient = (each: unknown): boolean =>
    isObject(each) && ["to", "from", "key"].every((name) => typeof each[name] === "string");
  return Array.isArray(recipients) && recipients.every(isRecipient);
}

function isFileIn(directory: string, file: unknown): boolean {
  if (!isObject(file) || typeof file["name"] !== "string" || !file["name"].startsWith(directory))
    return false;
  return FILE_NAME_PATTERN.test(file["name"].slice(directory.length));
}

/** A file name within the backup's directory. */
const FILE_NAME_PATTERN = /^\w[\w.-]*$/;

const ID_PATTERN = /^[\w-]+$/;

/**
 * Returns the backup with the given ID or, without an ID, the latest complete one. Throws DynamoError
 * invalid_argument if there is none, or if the choice is ambiguous because several clusters have backups.
 */
export function chooseBackup(manifests: readonly Manifest[], id: string | undefined): Manifest {
  const found = manifests.find((each) => (id === undefined ? each.complete : each.id === id));
  const clusters = new Set(manifests.map(({ clusterId }) => clusterId));
  if (found !== undefined && (id !== undefined || clusters.size === 1)) return found;
  throw new DynamoError(explainNoBackup(manifests, { id, clusters }), { code: "invalid_argument" });
}

function explainNoBackup(
  manifests: readonly Manifest[],
  { id, clusters }: { id: string | undefined; clusters: ReadonlySet<string> },
): string {
  const hint = "choose one from `dynamokv backup list` and pass it with --backup";
  if (manifests.length === 0) return "no backups found in this location";
  if (id !== undefined) return `backup ${id} not found in this location; ${hint}`;
  if (clusters.size > 1) return `this location has backups of ${clusters.size} clusters; ${hint}`;
  return `no backup in this location is complete; ${hint}`;
}

/** Longer than any backup takes, so older files without a manifest were left by an interrupted one. */
const MAX_UNFINISHED_MS = 7 * 24 * 3_600_000;

/**
 * Deletes a cluster's old backups and the files left by unfinished ones. Manifests are deleted first, so that
 * an interruption never leaves a manifest that refers to a missing file.
 */
export async function pruneBackups(
  storage: BackupStorage,
  { clusterId, ...retention }: { clusterId: string; keep: number; createdId: string },
  nowMs = Date.now(),
): Promise<void> {
  const unreadable: string[] = [];
  const manifests = await readManifests(storage, ({ id, complete }) => ({ id, complete }), {
    clusterId,
    onUnreadable: (name) => unreadable.push(backupIdOf(name)),
  });
  const expired = selectExpired(manifests, retention);
  for (const { id } of expired) await storage.remove(manifestName({ clusterId, id }));
  const removed = new Set(expired.map(({ id }) => id));
  // An unreadable manifest may be from a newer version, so keep its files.
  const retained = new Set([
    ...manifests.map(({ id }) => id).filter((id) => !removed.has(id)),
    ...unreadable,
  ]);
  const directory = dataDirectory(clusterId);
  for (const name of await storage.list(directory)) {
    const [id = ""] = name.slice(directory.length).split("/");
    if (retained.has(id)) continue;
    if (removed.has(id) || nowMs - parseBackupTime(id) > MAX_UNFINISHED_MS) await storage.remove(name);
  }
}

/**
 * Selects all but the newest `keep` backups for deletion. The latest complete backup is always retained, and
 * so is the one just created, because a clock that was once ahead may have left backups that look newer.
 *
 * @param createdId the ID of the backup just created
 */
export function selectExpired<T extends Pick<Manifest, "id" | "complete">>(
  newestFirst: readonly T[],
  { keep, createdId }: { keep: number; createdId: string },
): T[] {
  const latestComplete = newestFirst.find(({ complete }) => complete);
  return newestFirst.slice(keep).filter((each) => each !== latestComplete && each.id !== createdId);
}

/**
 * Returns the names of buckets whose settings differ. A bucket that is missing from a list has no settings.
 */
export function diffBucketSettings(
  left: readonly BucketSettings[],
  right: readonly BucketSettings[],
): readonly string[] {
  const serialize = (buckets: readonly BucketSettings[], name: string): string => {
    const { ttlSeconds, maxAgeSeconds, conflicts } = buckets.find((each) => each.name === name) ?? { name };
    return JSON.stringify([ttlSeconds, maxAgeSeconds, conflicts]);
  };
  const names = new Set([...left, ...right].map(({ name }) => name));
  return [...names].filter((name) => serialize(left, name) !== serialize(right, name)).sort();
}
