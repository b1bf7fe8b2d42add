import type { Command } from "commander";
import { formatBytes } from "../../common/format.ts";
import { addTrustOptions, chooseBackup, type TrustFlags, trustedSigners } from "../backup/choose.ts";
import { type Decrypter, decrypterFor } from "../backup/crypto.ts";
import type { Manifest } from "../backup/manifest.ts";
import { openStorage } from "../backup/open.ts";
import { verifyBackup } from "../backup/read.ts";
import type { BackupStorage } from "../backup/storage.ts";
import { globalOptions } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { ScanProgress } from "../progress.ts";

/** `dynamokv backup verify`: reads a backup and checks it against its manifest. */
export function addBackupVerifyCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const verifyCommand = backup
    .command("verify")
    .description("check a backup's signature and the integrity of every file")
    .requiredOption("--from <location>", "a directory or s3://BUCKET/PREFIX")
    .option("--backup <id>", "backup ID from `dynamokv backup list` (default: the latest)")
    .option("--key <file>", "private key, to also check the contents of an encrypted backup");
  addTrustOptions(verifyCommand).action(
    async (flags: TrustFlags & { from: string; backup?: string; key?: string }, command: Command) => {
      const options = { ...globalOptions(command), ...flags };
      const storage = await openStorage(flags.from);
      try {
        const trust = { signers: trustedSigners(options), nowMs: Date.now() };
        const manifest = await chooseBackup(storage, { trust, backup: flags.backup, acceptsGap: true }, io);
        const decrypter = await decrypterFor(manifest, flags.key);
        const errors = await verify(storage, { manifest, decrypter }, io);
        const { id, keys, complete, gap, encryptedTo } = manifest;
        if (encryptedTo !== undefined && decrypter === undefined)
          io.err(
            "The backup is encrypted, so only checksums were verified. Pass --key to check its " +
              "contents too.\n",
          );
        if (options.output === "json") io.out(`${JSON.stringify({ id, keys, complete, gap, errors })}\n`);
        else if (errors.length === 0)
          io.out(`${id} is valid${complete ? "" : ", but incomplete"}: ${keys} keys\n`);
        else io.out(`${id} is corrupt:\n${errors.map((error) => `  ${error}\n`).join("")}`);
        if (errors.length > 0) exit(EXIT.failed);
        else exit(complete ? EXIT.ok : EXIT.incomplete);
      } finally {
        storage.close();
      }
    },
  );
}

async function verify(
  storage: BackupStorage,
  { manifest, decrypter }: { manifest: Manifest; decrypter: Decrypter | undefined },
  io: CliIo,
): Promise<string[]> {
  const progress = new ScanProgress(io, "reading");
  let bytes = 0;
  try {
    return await verifyBackup(storage, manifest, {
      decrypter,
      onFile: (file) => {
        bytes += file.bytes;
        progress.show(bytes / manifest.bytes, () => formatBytes(bytes));
      },
    });
  } finally {
    progress.close();
  }
}
