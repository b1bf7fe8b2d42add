import { type Command, Option } from "commander";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { parseQuorum } from "./get.ts";
import { formatWriteResult } from "./put.ts";

/** `dynamokv delete`: deletes the values that a context covers, or else the current values. */

interface DeleteOptions {
  readonly context?: string;
  readonly w?: number;
  readonly pw?: number;
}

export function addDeleteCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("delete")
    .description("delete a key")
    .argument("<bucket>")
    .argument("<key>")
    .option(
      "--context <context>",
      "delete only the values read with this context (default: the current values)",
    )
    .addOption(new Option("--w <n>", "number of durable acknowledgments to wait for").argParser(parseQuorum))
    .addOption(
      new Option("--pw <n>", "how many of those must come from owners of the key").argParser(parseQuorum),
    )
    .addHelpText(
      "after",
      `
Deleting a missing key is not an error.

Example:
  dynamokv delete carts alice`,
    )
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<DeleteOptions>() };
      const client = openClient(options);
      try {
        const result = await client.delete(
          { bucket, key, context: options.context ?? "" },
          {
            ...(options.w === undefined ? {} : { w: options.w }),
            ...(options.pw === undefined ? {} : { pw: options.pw }),
          },
        );
        io.out(formatWriteResult("deleted", result.context, options.output));
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}
