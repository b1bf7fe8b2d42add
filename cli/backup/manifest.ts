import path from "node:path";
import { DynamoError } from "../../client/errors.ts";
import { isObject, parseJson } from "../../client/http.ts";
import type { BucketSettings } from "../../common/api/admin.ts";
import type { Encryption } from "./crypto.ts";
import type { BackupPlace } from "./storage.ts";

/**
 * Says what a backup consists of. It is written last, so without a manifest there is no backup. People can
 * read it.
 */
export interface Manifest {
  readonly format: typeof FORMAT;
  /** Begins with the time of the backup, so ids sort by it. */
  readonly id: string;
  readonly clusterId: string;
  /** ISO 8601. */
  readonly begun: string;
  readonly ended: string;
  /** False if acknowledged writes may be missing. `doubts` says why. */
  readonly complete: boolean;
  readonly doubts: readonly string[];
  readonly keys: number;
  /** Of all files, as they are stored. */
  readonly bytes: number;
  readonly buckets: readonly BucketSettings[];
  /** Missing if the files are not encrypted. */
  readonly encryption?: Encryption | undefined;
  readonly files: readonly BackupFile[];
}

/** Lines of an export (client/entry.ts), packed by gzip, and then encrypted if the manifest says so. */
export interface BackupFile {
  readonly name: string;
  readonly keys: number;
  readonly bytes: number;
  /** Unpacked. */
  readonly uncompressedBytes: number;
  /** Of the stored bytes, in hex. */
  readonly sha256: string;
}

const FORMAT = 1;
const MANIFESTS = "manifests/";

export function newManifest(fields: Omit<Manifest, "format">): Manifest {
  return { format: FORMAT, ...fields };
}

export function manifestName({ clusterId, id }: Pick<Manifest, "clusterId" | "id">): string {
  return `${MANIFESTS}${clusterId}/${id}.json`;
}

/** The id of the backup that a manifest of this name is about. */
export function backupOf(name: string): string {
  return path.posix.basename(name, ".json");
}

/** When a backup began. NaN for what is not an id: such files are not ours. */
export function timeOf(id: string): number {
  const time = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)(\d{3})Z-.*$/;
  return time.test(id) ? Date.parse(id.replace(time, "$1-$2-$3T$4:$5:$6.$7Z")) : Number.NaN;
}

/** Where the files of a cluster's backups are. Each backup has a folder there, with its id as the name. */
export function dataDirectory(clusterId: string): string {
  return `data/${clusterId}/`;
}

/**
 * The newest first. All clusters by default. One damaged manifest must not hide the other backups. So it is
 * left out.
 *
 * @param shown what to hold of each: its list of files can be long
 * @param onUnread called with the name of each manifest that is damaged, of another version, or just removed
 */
export async function readManifests<T extends Pick<Manifest, "id">>(
  place: BackupPlace,
  shown: (manifest: Manifest) => T,
  { clusterId, onUnread }: { clusterId?: string; onUnread: (name: string) => void },
): Promise<T[]> {
  const names = await place.list(clusterId === undefined ? MANIFESTS : `${MANIFESTS}${clusterId}/`);
  const manifests: T[] = [];
  for (const name of names.filter((each) => each.endsWith(".json"))) {
    const manifest = parseJson((await place.read(name)) ?? new Uint8Array());
    if (isManifest(manifest, name)) manifests.push(shown(manifest));
    else onUnread(name);
  }
  return manifests.sort((a, b) => (a.id < b.id ? 1 : -1));
}

/** Its names must fit too. They become names of files, and somebody else may have written it. */
function isManifest(manifest: unknown, name: string): manifest is Manifest {
  if (!isObject(manifest) || manifest["format"] !== FORMAT) return false;
  const { id, clusterId, ended, files, buckets, doubts, keys, encryption } = manifest as Partial<Manifest>;
  if (typeof ended !== "string") return false;
  if (encryption !== undefined && !isEncryption(encryption)) return false;
  if (id === undefined || clusterId === undefined || manifestName({ clusterId, id }) !== name) return false;
  if (!ID.test(id) || !Array.isArray(files) || !Array.isArray(buckets) || !Array.isArray(doubts))
    return false;
  const folder = `${dataDirectory(clusterId)}${id}/`;
  const own = files.filter((file): file is BackupFile => isFileIn(folder, file));
  return own.length === files.length && own.reduce((sum, file) => sum + file.keys, 0) === keys;
}

function isEncryption(encryption: unknown): encryption is Encryption {
  const recipients = isObject(encryption) ? encryption["recipients"] : undefined;
  const isRecipient = (each: unknown): boolean =>
    isObject(each) && ["to", "from", "key"].every((name) => typeof each[name] === "string");
  return Array.isArray(recipients) && recipients.every(isRecipient);
}

function isFileIn(folder: string, file: unknown): boolean {
  if (!isObject(file) || typeof file["name"] !== "string" || !file["name"].startsWith(folder)) return false;
  return FILE.test(file["name"].slice(folder.length));
}

/** In the folder of its backup. */
const FILE = /^\w[\w.-]*$/;

const ID = /^[\w-]+$/;

/**
 * The backup with this id. Without an id, it is the latest complete one. Throws DynamoError invalid_argument
 * if there is none, or if backups of several clusters are there to choose from.
 */
export function chooseBackup(manifests: readonly Manifest[], id: string | undefined): Manifest {
  const found = manifests.find((each) => (id === undefined ? each.complete : each.id === id));
  const clusters = new Set(manifests.map(({ clusterId }) => clusterId));
  if (found !== undefined && (id !== undefined || clusters.size === 1)) return found;
  throw new DynamoError(refusal(manifests, { id, clusters }), { code: "invalid_argument" });
}

function refusal(
  manifests: readonly Manifest[],
  { id, clusters }: { id: string | undefined; clusters: ReadonlySet<string> },
): string {
  const choose = "choose one from `dynamokv backup list`, and name it with --backup";
  if (manifests.length === 0) return "there is no backup in this place";
  if (id !== undefined) return `there is no backup ${id} in this place: ${choose}`;
  if (clusters.size > 1) return `there are backups of ${clusters.size} clusters in this place: ${choose}`;
  return `no backup in this place is complete: ${choose}`;
}

/** No backup takes so long. Files without a manifest that are older are from one that was ended. */
const MAX_UNFINISHED_MS = 7 * 24 * 3_600_000;

/**
 * Removes the older backups of a cluster, and what unfinished ones have left. Manifests go first. So if this
 * process is ended, no manifest names a file that is gone.
 */
export async function pruneBackups(
  place: BackupPlace,
  { clusterId, ...what }: { clusterId: string; keep: number; made: string },
  nowMs = Date.now(),
): Promise<void> {
  const unread: string[] = [];
  const manifests = await readManifests(place, ({ id, complete }) => ({ id, complete }), {
    clusterId,
    onUnread: (name) => unread.push(backupOf(name)),
  });
  const surplus = surplusOf(manifests, what);
  for (const { id } of surplus) await place.remove(manifestName({ clusterId, id }));
  const removed = new Set(surplus.map(({ id }) => id));
  // A manifest that cannot be read may be of a later version. So its files stay.
  const kept = new Set([...manifests.map(({ id }) => id).filter((id) => !removed.has(id)), ...unread]);
  const folder = dataDirectory(clusterId);
  for (const name of await place.list(folder)) {
    const [id = ""] = name.slice(folder.length).split("/");
    if (kept.has(id)) continue;
    if (removed.has(id) || nowMs - timeOf(id) > MAX_UNFINISHED_MS) await place.remove(name);
  }
}

/**
 * All but the newest `keep`. The latest complete one always stays, and so does the one just made: a clock
 * that was once ahead can have left backups that seem newer.
 *
 * @param made id of the backup just made
 */
export function surplusOf<T extends Pick<Manifest, "id" | "complete">>(
  newestFirst: readonly T[],
  { keep, made }: { keep: number; made: string },
): T[] {
  const latestComplete = newestFirst.find(({ complete }) => complete);
  return newestFirst.slice(keep).filter((each) => each !== latestComplete && each.id !== made);
}

/** The names of the buckets whose settings differ. A bucket that is not in a list has none. */
export function otherSettings(
  left: readonly BucketSettings[],
  right: readonly BucketSettings[],
): readonly string[] {
  const textOf = (buckets: readonly BucketSettings[], name: string): string => {
    const { ttlSeconds, maxAgeSeconds, conflicts } = buckets.find((each) => each.name === name) ?? { name };
    return JSON.stringify([ttlSeconds, maxAgeSeconds, conflicts]);
  };
  const names = new Set([...left, ...right].map(({ name }) => name));
  return [...names].filter((name) => textOf(left, name) !== textOf(right, name)).sort();
}
