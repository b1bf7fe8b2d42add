import type { Command } from "commander";
import { UsageError } from "../io.ts";

/**
 * `dynamokv node` and `dynamokv operator`, for the help. Each reads its own flags. So its name must be the
 * first argument, and then main.ts starts it without this program.
 */
export function addNodeCommand(program: Command): void {
  addServerCommand(
    program,
    "node",
    "run a storage node; `dynamokv node --help` lists its flags and variables",
  );
}

export function addOperatorCommand(program: Command): void {
  addServerCommand(
    program,
    "operator",
    "run the Kubernetes operator; `dynamokv operator --help` lists its variables",
  );
}

function addServerCommand(program: Command, name: string, description: string): void {
  program
    .command(name)
    .description(description)
    .argument("[flags...]")
    .allowUnknownOption()
    .action(() => {
      throw new UsageError(`\`${name}\` must come first: dynamokv ${name} …`);
    });
}
