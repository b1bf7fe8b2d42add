import type { Command } from "commander";
import { UsageError } from "../io.ts";

/**
 * Help entries for `dynamokv node` and `dynamokv operator`. Both parse their own flags, so their name must be
 * the first argument, in which case main.ts starts them without loading the CLI.
 */

export function addNodeCommand(program: Command): void {
  addServerCommand(program, "node", "run a storage node");
}

export function addOperatorCommand(program: Command): void {
  addServerCommand(program, "operator", "run the Kubernetes operator");
}

function addServerCommand(program: Command, name: string, description: string): void {
  program
    .command(name)
    .summary(description)
    .description(`${description}; \`dynamokv ${name} --help\` lists its settings`)
    .argument("[flags...]")
    .allowUnknownOption()
    .action(() => {
      throw new UsageError(`\`${name}\` must be the first argument: dynamokv ${name} …`);
    });
}
