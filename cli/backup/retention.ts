import {
  dataDirectory,
  FILE_NAME_PATTERN,
  hasLostKeys,
  isFinished,
  listBackups,
  type Manifest,
  manifestName,
  parseBackupTime,
  type Trust,
} from "./manifest.ts";
import type { BackupStorage } from "./storage.ts";

/** Deletes old backups, but only those that newer backups have made redundant. */

/** Longer than any backup takes, so older files without a manifest were left by an interrupted one. */
export const MAX_UNFINISHED_MS = 7 * 24 * 3_600_000;

type Retained = Pick<Manifest, "id" | "complete" | "keys" | "gap">;

/**
 * Deletes a cluster's old backups and the files left by unfinished ones. Manifests are deleted first, so that
 * an interruption never leaves a manifest that refers to a missing file.
 *
 * A backup that cannot be authenticated may be forged, so it does not count. It may also be the only one left
 * of an earlier cluster with the same ID, so it is not deleted.
 *
 * Returns the IDs of those backups, and of the ones that remain only because later backups have lost keys.
 * Rejects, before it deletes anything, if the listing lacks the backup just created.
 */
export async function pruneBackups(
  storage: BackupStorage,
  { clusterId, ...retention }: { clusterId: string; keep: number; createdId: string },
  trust: Trust,
): Promise<{ untrusted: string[]; larger: string[] }> {
  const trusted: Retained[] = [];
  const untrusted: string[] = [];
  for (const { id, manifest, problem } of await listBackups(storage, trust, clusterId))
    if (manifest === undefined || problem !== undefined) untrusted.push(id);
    else trusted.push({ id, complete: manifest.complete, keys: manifest.keys, gap: manifest.gap });
  const listed = new Set([...trusted.map(({ id }) => id), ...untrusted]);
  if (!listed.has(retention.createdId))
    throw new Error(`the listing may be incomplete: it lacks the new backup ${retention.createdId}`);
  // A backup that the listing omits can only make this select fewer.
  const selected = selectExpired(trusted, retention);
  const expired = new Set(selected.expired.map(({ id }) => id));
  for (const id of expired) await storage.remove(manifestName({ clusterId, id }));
  const isAbandoned = async (id: string): Promise<boolean> =>
    !listed.has(id) &&
    trust.nowMs - parseBackupTime(id) > MAX_UNFINISHED_MS &&
    !(await isFinished(storage, { clusterId, id }));
  await removeFiles(storage, clusterId, (id) => expired.has(id) || isAbandoned(id));
  return { untrusted, larger: selected.larger.map(({ id }) => id) };
}

/** Deletes the files of the selected backups. Calls `isSelected` once for each backup ID. */
export async function removeFiles(
  storage: BackupStorage,
  clusterId: string,
  isSelected: (id: string) => boolean | Promise<boolean>,
): Promise<void> {
  const directory = dataDirectory(clusterId);
  const selected = new Map<string, boolean>();
  for (const name of await storage.list(directory)) {
    const [id = "", ...rest] = name.slice(directory.length).split("/");
    // An object's name can contain `..`, which some servers and proxies resolve to another backup's file.
    if (!FILE_NAME_PATTERN.test(rest.join("/"))) continue;
    if (!selected.has(id)) selected.set(id, await isSelected(id));
    if (selected.get(id) === true) await storage.remove(name);
  }
}

/**
 * Selects for deletion each backup for which there are `keep` newer ones that are at least as good. So an incomplete or
 * empty backup never displaces a complete one that has keys, and no backup displaces one with a smaller gap. For the
 * last such backup of a day (UTC), the newer ones must be from `keep` different days, so that a frequent schedule
 * reaches as far back as a daily one.
 *
 * The last backup before the key count fell by more than half is returned as `larger` instead. It may be the only copy
 * of lost data, however many scheduled backups have run since.
 *
 * @param createdId the backup just created, which is retained even if a clock was once ahead
 */
export function selectExpired(
  newestFirst: readonly Retained[],
  { keep, createdId }: { keep: number; createdId: string },
): { expired: Retained[]; larger: Retained[] } {
  const isAsGood = (newer: Retained, older: Retained): boolean =>
    (newer.complete || !older.complete) &&
    (newer.keys > 0 || older.keys === 0) &&
    (newer.gap?.unreadable ?? 0) <= (older.gap?.unreadable ?? 0) &&
    (newer.gap?.partitions ?? 0) <= (older.gap?.partitions ?? 0);
  const expired: Retained[] = [];
  const larger: Retained[] = [];
  for (const [i, backup] of newestFirst.entries()) {
    const successors = newestFirst.slice(0, i).filter((newer) => isAsGood(newer, backup));
    if (backup.id === createdId || successors.length < keep) continue;
    const days = new Set(successors.map(dayOf));
    if (!days.has(dayOf(backup)) && days.size < keep) continue;
    (successors.every((newer) => hasLostKeys(newer, backup)) ? larger : expired).push(backup);
  }
  return { expired, larger };
}

/** An ID begins with the date on which the backup started. */
function dayOf({ id }: Retained): string {
  return id.slice(0, "YYYYMMDD".length);
}
