import type { BackupPlace } from "./backup-place.ts";
import { backupOf, dataFolder, type Manifest, manifestName, readManifests, timeOf } from "./manifest.ts";

/** No backup takes so long. Files without a manifest that are older are from one that was ended. */
const UNFINISHED_MS_MAX = 7 * 24 * 3_600_000;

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
  const folder = dataFolder(clusterId);
  for (const name of await place.list(folder)) {
    const [id = ""] = name.slice(folder.length).split("/");
    if (kept.has(id)) continue;
    if (removed.has(id) || nowMs - timeOf(id) > UNFINISHED_MS_MAX) await place.remove(name);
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
