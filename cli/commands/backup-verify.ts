import type { Command } from "commander";
import { formatBytes } from "../../common/format.ts";
import type { BackupCipher } from "../backup/crypto.ts";
import { chooseBackup, type Manifest, timeOf } from "../backup/manifest.ts";
import { openPlace } from "../backup/open.ts";
import { verifyBackup } from "../backup/read.ts";
import type { BackupPlace } from "../backup/storage.ts";
import { globalOptions } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { WalkProgress } from "../progress.ts";
import { readBackups, tellIncomplete } from "../read-backups.ts";
import { cipherFor } from "./backup-key.ts";

/** `dynamokv backup verify`: reads a backup and checks it against its manifest. */
export function addBackupVerifyCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  backup
    .command("verify")
    .description("read a backup, and check that every file is whole")
    .requiredOption("--from <place>", "a directory, or s3://BUCKET/PREFIX")
    .option("--backup <id>", "from `dynamokv backup list` (default: the latest complete one)")
    .option("--key <file>", "the private key, to read the keys of an encrypted backup too")
    .action(async (given: { from: string; backup?: string; key?: string }, command: Command) => {
      const place = await openPlace(given.from);
      try {
        const leftOut: string[] = [];
        const manifests = await readBackups(place, io, (each) => leftOut.push(each));
        const manifest = chooseBackup(manifests, given.backup);
        const isNamed = given.backup !== undefined;
        tellIncomplete(manifests, { chosen: manifest, isNamed }, io);
        const cipher = cipherFor(manifest, given.key);
        const faults = await verify(place, { manifest, cipher }, io);
        const { id, keys, encryption } = manifest;
        if (encryption !== undefined && cipher === undefined)
          io.err(
            "The backup is encrypted. So this compares the files alone. With --key it reads the keys too.\n",
          );
        if (globalOptions(command).output === "json") io.out(`${JSON.stringify({ id, keys, faults })}\n`);
        else if (faults.length === 0) io.out(`${id} is whole: ${keys} keys\n`);
        else io.out(`${id} is damaged:\n${faults.map((fault) => `  ${fault}\n`).join("")}`);
        // The user asked about the latest backup, so a valid older one is not a success.
        const newer = isNamed ? undefined : leftOut.find((each) => timeOf(each) > timeOf(id));
        if (newer !== undefined) io.err(`But ${newer} is newer, and its manifest cannot be read.\n`);
        exit(faults.length === 0 && newer === undefined ? EXIT.ok : EXIT.failed);
      } finally {
        place.close();
      }
    });
}

async function verify(
  place: BackupPlace,
  { manifest, cipher }: { manifest: Manifest; cipher: BackupCipher | undefined },
  io: CliIo,
): Promise<string[]> {
  const progress = new WalkProgress(io, "reading");
  let bytes = 0;
  try {
    return await verifyBackup(place, manifest, {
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
