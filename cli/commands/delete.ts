import { type Command, Option } from "commander";
import type { Entry } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyOf } from "../../client/options.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { parseQuorum, sortOption } from "./get.ts";
import { contextOption, formatWriteResult, ifMatchOption } from "./put.ts";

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
    .addOption(contextOption("delete only the values read with this context (default: the current values)"))
    .addOption(ifMatchOption())
    .addOption(new Option("--w <n>", "write quorum: replicas that must acknowledge").argParser(parseQuorum))
    .addOption(
      new Option("--pw <n>", "how many of those must be owners, not fallback nodes").argParser(parseQuorum),
    )
    .addHelpText(
      "after",
      `
Exits with 3 if the key has no value, and with 4 if a value remains that --context does not cover.
In a .lww bucket, it also deletes a value that --context does not cover.
With --if-match, it needs a majority of the key's owners, and exits with 9 if the ETag differs.
A .doc bucket accepts neither option; to spare concurrent changes, see \`dynamokv doc\`.
The items of the key are not deleted; see \`dynamokv items --delete\`.

Example:
  dynamokv delete carts alice`,
    )
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<DeleteOptions>() };
      const { sort, context, ifMatch, w, pw } = options;
      const client = openClient(options);
      const name = keyOf({ key, sort });
      const quorums = { ...(w === undefined ? {} : { w }), ...(pw === undefined ? {} : { pw }) };
      // A read, including the node's own before a delete without a context, must not need more replicas than the write.
      const readQuorum = w === undefined ? {} : { r: w };
      // Only a read can tell whether the key exists, because a delete succeeds either way. With `pr: 0`, it works even
      // if no owner is reachable.
      const read = (): Promise<Entry> => client.get(bucket, name, { ...readQuorum, pr: 0 });
      try {
        if (ifMatch !== undefined) {
          const result = await client.delete(bucket, name, { ifMatch });
          io.out(formatWriteResult("deleted", result, options.output));
          return exit(EXIT.ok);
        }
        const before = await read().catch((error: unknown) => {
          if (error instanceof DynamoError && error.code === "key_lost") return undefined;
          throw error;
        });
        const result =
          context === undefined
            ? await client.delete(bucket, name, { ...readQuorum, ...quorums })
            : await client.delete({ bucket, key, sort, context }, quorums);
        // Only an owner knows that a key is missing.
        if (before?.exists === false && before.owners?.responded !== 0)
          throw new DynamoError("no such key", { code: "key_not_found" });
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
