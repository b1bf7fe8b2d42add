import type { Command } from "commander";
import { type CliIo, EXIT, type ExitCode, parseFileName, UsageError } from "../io.ts";
import { ensureClusterSecret } from "../secrets.ts";

/**
 * `dynamokv secret new`: creates the secret that all nodes of a cluster share. It must exist before the first
 * node starts.
 */
export function addSecretCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("secret")
    .description("manage the shared cluster secret")
    .command("new")
    .description("write a new secret to a file that only you can read")
    .argument("<file>", "output file; must not exist", parseFileName)
    .addHelpText("after", "\nExample:\n  dynamokv secret new cluster-secret")
    .action(async (file: string) => {
      if (!(await ensureClusterSecret(file)))
        throw new UsageError(`${file} already exists; a secret is never overwritten`);
      io.err(`wrote the cluster secret to ${file}; copy it to every node and keep a backup\n`);
      exit(EXIT.ok);
    });
}
