import type { Command } from "commander";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { ensureClusterSecret } from "../secrets.ts";

/**
 * `dynamokv secret new`: creates the secret that all nodes of a cluster share. It must exist before the first
 * node starts.
 */
export function addSecretCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("secret")
    .description("make the secret that the nodes of a cluster share")
    .command("new")
    .description("write a new secret into a file that only you can read")
    .argument("<file>", "must not exist yet")
    .addHelpText("after", "\nExample:\n  dynamokv secret new cluster-secret")
    .action(async (file: string) => {
      if (!(await ensureClusterSecret(file)))
        throw new UsageError(`${file} exists: a secret is never replaced`);
      io.err(`${file} is the cluster's secret: give every node a copy, and keep one\n`);
      exit(EXIT.ok);
    });
}
