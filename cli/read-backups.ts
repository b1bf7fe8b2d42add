import { backupOf, type Manifest, readManifests } from "./backup/manifest.ts";
import type { BackupPlace } from "./backup/storage.ts";
import type { CliIo } from "./io.ts";

/**
 * Reads the backups of all clusters in a location, newest first, and warns about unreadable manifests.
 *
 * @param onSkipped called with the ID of each unreadable backup
 */
export function readBackups(
  place: BackupPlace,
  io: CliIo,
  onLeftOut?: (id: string) => void,
): Promise<Manifest[]> {
  const onUnread = (name: string): void => {
    io.err(`${name} is left out: it is gone, damaged, or of another version of dynamokv.\n`);
    onLeftOut?.(backupOf(name));
  };
  return readManifests(place, (manifest) => manifest, { onUnread });
}

/** Warns if the chosen backup is incomplete, or if newer ones were skipped because they are. */
export function tellIncomplete(
  newestFirst: readonly Manifest[],
  { chosen, isNamed }: { chosen: Manifest; isNamed: boolean },
  io: CliIo,
): void {
  const newer = isNamed ? 0 : newestFirst.indexOf(chosen);
  if (newer > 0) io.err(`Newer backups are not complete: ${newer}. To take one, name it with --backup.\n`);
  if (chosen.complete) return;
  const doubts = chosen.doubts.map((doubt) => `  ${doubt}\n`).join("");
  io.err(`${chosen.id} is not complete: writes that were acknowledged may be missing.\n${doubts}`);
}
