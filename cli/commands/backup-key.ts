import type { Command } from "commander";
import { BackupCipher, keepPrivateKey, readPrivateKey } from "../backup/crypto.ts";
import type { Manifest } from "../backup/manifest.ts";
import { globalOptions } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";

/** `dynamokv backup key`: creates the key pair for encrypted backups. */
export function addBackupKeyCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  backup
    .command("key")
    .description("make a private key for encrypted backups, and show its public key")
    .argument("<file>", "of the private key; if it exists, it stays as it is")
    .addHelpText(
      "after",
      `
Give the public key to those who make backups: dynamokv backup --encrypt-to PUBLIC-KEY. They cannot read them.
A restore needs the file. Keep it, and a copy of it, where neither the cluster nor its backups are. Without it, nobody
can read the backups.`,
    )
    .action(async (file: string, _: unknown, command: Command) => {
      const publicKey = await keepPrivateKey(file);
      const isJson = globalOptions(command).output === "json";
      io.out(isJson ? `${JSON.stringify({ publicKey })}\n` : `${publicKey}\n`);
      exit(EXIT.ok);
    });
}

/**
 * Returns the cipher for a backup's files, or undefined if they are not encrypted or no key file was given.
 * Throws DynamoError invalid_argument if the key does not match.
 */
export function cipherFor({ encryption }: Manifest, keyFile: string | undefined): BackupCipher | undefined {
  if (encryption === undefined || keyFile === undefined) return undefined;
  return BackupCipher.of(encryption, readPrivateKey(keyFile));
}
