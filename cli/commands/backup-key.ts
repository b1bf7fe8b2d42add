import { type Command, Option } from "commander";
import { ensurePrivateKey } from "../backup/crypto.ts";
import { BackupSigner } from "../backup/signature.ts";
import { globalOptions, type GlobalOptions, hasClusterSecret } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, parseFileName, UsageError } from "../io.ts";
import { readSecretKeys } from "../secrets.ts";

/** `dynamokv backup key`: creates the key pair for encrypted backups. */
export function addBackupKeyCommand(backup: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  backup
    .command("key")
    .description("create a private key for encrypted backups and print its public key")
    .argument("<file>", "private key file; an existing file is left unchanged", parseFileName)
    .addHelpText(
      "after",
      `
Creating a backup needs only the public key, which cannot decrypt it: dynamokv backup --encrypt-to PUBLIC-KEY
Restoring needs the private key file. Store it, and a copy, apart from both the cluster and its backups: without it,
the backups cannot be read.`,
    )
    .action(async (file: string, _: unknown, command: Command) => {
      const publicKey = await ensurePrivateKey(file);
      const isJson = globalOptions(command).output === "json";
      io.out(isJson ? `${JSON.stringify({ publicKey })}\n` : `${publicKey}\n`);
      exit(EXIT.ok);
    });
}

/** The keys with which a backup or an archive is written. */
export interface KeyFlags {
  readonly encryptTo?: readonly string[];
  readonly signingKey?: string;
  readonly withoutSecret: boolean;
}

/** @param withoutSecret the description of that option */
export function addKeyOptions(command: Command, withoutSecret: string): Command {
  return command
    .option("--encrypt-to <key...>", "encrypt for these public keys (see `dynamokv backup key`)")
    .addOption(
      new Option(
        "--signing-key <file>",
        "sign with this key instead of the cluster secret (see `dynamokv secret new`)",
      ).conflicts("withoutSecret"),
    )
    .option("--without-secret", withoutSecret, false);
}

/**
 * One for each key in the file, the current one first. With --without-secret, the only signer is undefined.
 *
 * @param purpose what needs the secret, for the UsageError if there is none
 */
export function readSigners(
  options: GlobalOptions & KeyFlags,
  purpose: string,
): (BackupSigner | undefined)[] {
  const { withoutSecret, signingKey, secretFile } = options;
  if (withoutSecret) return [undefined];
  if (signingKey === undefined && !hasClusterSecret(options))
    throw new UsageError(
      `${purpose} requires the cluster secret; pass --secret-file, or --signing-key as an administrator, or ` +
        "--without-secret to go without",
    );
  return readSecretKeys(signingKey ?? secretFile).map((key) => new BackupSigner(key));
}
