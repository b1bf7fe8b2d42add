import { type Command, Option } from "commander";
import type { Entry } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyOf } from "../../client/options.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { parseQuorum, sortOption } from "./get.ts";
import { formatWriteResult, ifMatchOption } from "./put.ts";

/** `dynamokv delete`: deletes the values that a context covers, or else the current values. */

interface DeleteOptions {
  readonly sort?: string;
  readonly context?: string;
  readonly ifMatch?: string;
  readonly w?: number;
  readonly pw?: number;
}

export function addDeleteCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("delete")
    .description("delete a key")
    .argument("<bucket>")
    .argument("<key>")
    .addOption(sortOption())
    .option(
      "--context <context>",
      "delete only the values read with this context (default: the current values)",
    )
    .addOption(ifMatchOption())
    .addOption(new Option("--w <n>", "write quorum: replicas that must acknowledge").argParser(parseQuorum))
    .addOption(
      new Option("--pw <n>", "how many of those must be owners, not fallback nodes").argParser(parseQuorum),
    )
    .addHelpText(
      "after",
      `
Exits with 3 if the key has no value, and with 4 if a value remains that --context does not cover.
With --if-match, it needs a majority of the key's owners, and exits with 9 if the ETag differs.
The items of the key are not deleted; see \`dynamokv items --delete\`.

Example:
  dynamokv delete carts alice`,
    )
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<DeleteOptions>() };
      const { sort, context, ifMatch, w, pw } = options;
      // Probably an unset shell variable. Treating it as no context would delete values that were never read.
      if (context === "")
        throw new UsageError("--context is empty; omit it to delete the current values, whatever they are");
      const client = openClient(options);
      // A delete succeeds whether or not it removes anything, so only a read can tell. The read must not
      // need more replicas than the delete does.
      const read = (): Promise<Entry> =>
        client.get(bucket, keyOf({ key, sort }), w === undefined ? {} : { r: w });
      try {
        if (ifMatch !== undefined) {
          const result = await client.delete(bucket, keyOf({ key, sort }), { ifMatch });
          io.out(formatWriteResult("deleted", result, options.output));
          return exit(EXIT.ok);
        }
        const before = await read();
        const quorums = { ...(w === undefined ? {} : { w }), ...(pw === undefined ? {} : { pw }) };
        const result = await client.delete(
          context === undefined ? before : { bucket, key, sort, context },
          quorums,
        );
        if (!before.exists) throw new DynamoError("no such key", { code: "key_not_found" });
        if (context !== undefined && (await read()).exists) {
          io.err("dynamokv: the key still has a value that this context does not cover; read it again\n");
          return exit(EXIT.severalValues);
        }
        io.out(formatWriteResult("deleted", result, options.output));
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}
