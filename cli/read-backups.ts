import { backupIdOf, type Manifest, readManifests } from "./backup/manifest.ts";
import type { BackupStorage } from "./backup/storage.ts";
import type { CliIo } from "./io.ts";

/**
 * Reads the backups of all clusters in a location, newest first, and warns about unreadable manifests.
 *
 * @param onSkipped called with the ID of each unreadable backup
 */
export function readBackups(
  storage: BackupStorage,
  io: CliIo,
  onSkipped?: (id: string) => void,
): Promise<Manifest[]> {
  const onUnreadable = (name: string): void => {
    io.err(`Skipping ${name}: it is missing, corrupt, or from another version of dynamokv.\n`);
    onSkipped?.(backupIdOf(name));
  };
  return readManifests(storage, (manifest) => manifest, { onUnreadable });
}

/** Warns if the chosen backup is incomplete, or if newer ones were skipped because they are. */
export function warnIfIncomplete(
  newestFirst: readonly Manifest[],
  { chosen, isExplicit }: { chosen: Manifest; isExplicit: boolean },
  io: CliIo,
): void {
  const newer = isExplicit ? 0 : newestFirst.indexOf(chosen);
  if (newer > 0) io.err(`Newer incomplete backups skipped: ${newer}. To use one, pass it with --backup.\n`);
  if (chosen.complete) return;
  const warnings = chosen.warnings.map((warning) => `  ${warning}\n`).join("");
  io.err(`${chosen.id} is incomplete: acknowledged writes may be missing.\n${warnings}`);
}
