import type { Command } from "commander";
import { formatBytes } from "../../common/format.ts";
import type { BackupCipher } from "../backup/crypto.ts";
import { chooseBackup, type Manifest, parseBackupTime } from "../backup/manifest.ts";
import { openStorage } from "../backup/open.ts";
import { verifyBackup } from "../backup/read.ts";
import type { BackupStorage } from "../backup/storage.ts";
import { globalOptions } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { ScanProgress } from "../progress.ts";
import { readBackups, warnIfIncomplete } from "../read-backups.ts";
import { cipherFor } from "./backup-key.ts";

/** `dynamokv backup verify`: reads a backup and checks it against its manifest. */
export function addBackupVerifyCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  backup
    .command("verify")
    .description("read a backup and check the integrity of every file")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .option("--backup <id>", "backup ID from `dynamokv backup list` (default: the latest complete backup)")
    .option("--key <file>", "private key, to also check the contents of an encrypted backup")
    .action(async (flags: { from: string; backup?: string; key?: string }, command: Command) => {
      const storage = await openStorage(flags.from);
      try {
        const skipped: string[] = [];
        const manifests = await readBackups(storage, io, (each) => skipped.push(each));
        const manifest = chooseBackup(manifests, flags.backup);
        const isExplicit = flags.backup !== undefined;
        warnIfIncomplete(manifests, { chosen: manifest, isExplicit }, io);
        const cipher = cipherFor(manifest, flags.key);
        const errors = await verify(storage, { manifest, cipher }, io);
        const { id, keys, encryption } = manifest;
        if (encryption !== undefined && cipher === undefined)
          io.err(
            "The backup is encrypted, so only checksums were verified. Pass --key to check its " +
              "contents too.\n",
          );
        if (globalOptions(command).output === "json") io.out(`${JSON.stringify({ id, keys, errors })}\n`);
        else if (errors.length === 0) io.out(`${id} is valid: ${keys} keys\n`);
        else io.out(`${id} is corrupt:\n${errors.map((error) => `  ${error}\n`).join("")}`);
        // The user asked about the latest backup, so a valid older one is not a success.
        const newer = isExplicit
          ? undefined
          : skipped.find((each) => parseBackupTime(each) > parseBackupTime(id));
        if (newer !== undefined) io.err(`However, ${newer} is newer and its manifest cannot be read.\n`);
        exit(errors.length === 0 && newer === undefined ? EXIT.ok : EXIT.failed);
      } finally {
        storage.close();
      }
    });
}

async function verify(
  storage: BackupStorage,
  { manifest, cipher }: { manifest: Manifest; cipher: BackupCipher | undefined },
  io: CliIo,
): Promise<string[]> {
  const progress = new ScanProgress(io, "reading");
  let bytes = 0;
  try {
    return await verifyBackup(storage, manifest, {
      cipher,
      onFile: (file) => {
        bytes += file.bytes;
        progress.show(bytes / manifest.bytes, () => formatBytes(bytes));
      },
    });
  } finally {
    progress.close();
  }
}
