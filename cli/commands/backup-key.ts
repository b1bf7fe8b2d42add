import type { Command } from "commander";
import { DynamoError } from "../../client/errors.ts";
import { type Decrypter, ensurePrivateKey, readPrivateKey } from "../backup/crypto.ts";
import type { Manifest } from "../backup/manifest.ts";
import { globalOptions } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, parseFileName } from "../io.ts";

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

/**
 * Resolves with undefined if no key file was given. Rejects with DynamoError invalid_argument if the key does not
 * match, or if the backup is not encrypted although the user expects it.
 */
export async function decrypterFor(
  { id, encryptedTo, encryption }: Manifest,
  keyFile: string | undefined,
): Promise<Decrypter | undefined> {
  if (keyFile === undefined) return undefined;
  if (encryptedTo === undefined)
    throw new DynamoError(`backup ${id} is not encrypted; if you expect that, omit --key`, {
      code: "invalid_argument",
    });
  const { decrypter, publicKey } = await readPrivateKey(keyFile, encryption);
  if (encryptedTo.includes(publicKey)) return decrypter;
  const message = `wrong key: the backup was encrypted for ${encryptedTo.join(" or ")}, but this private key belongs to ${publicKey}`;
  throw new DynamoError(message, { code: "invalid_argument" });
}
