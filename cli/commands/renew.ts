import { type Command, Option } from "commander";
import { keyOf } from "../../client/options.ts";
import { parseSeconds } from "../duration.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { sortOption } from "./get.ts";

/** `dynamokv renew`: extends the TTL of a value. */
export function addRenewCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("renew")
    .description("extend the TTL of a value")
    .argument("<bucket>")
    .argument("<key>")
    .addOption(sortOption())
    .addOption(
      new Option(
        "--ttl <duration>",
        "minimum time to live from now, such as 30m (default: the bucket's TTL)",
      ).argParser(parseSeconds),
    )
    .addHelpText(
      "after",
      `
The TTL can be extended only up to the --max-age of the put. A renewal never shortens a TTL or restores a deleted
value. Prints the new expiry time, or fails if the value has reached its maximum age. Without one, only a document
can be renewed.

Example:
  dynamokv renew sessions.lww s1 --ttl 30m`,
    )
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ sort?: string; ttl?: number }>() };
      const client = openClient(options);
      try {
        const expires = await client.renew(bucket, keyOf({ key, sort: options.sort }), {
          ttlSeconds: options.ttl,
        });
        const text = expires === undefined ? "never expires" : `expires ${expires.toISOString()}`;
        io.out(options.output === "json" ? `${JSON.stringify({ expires })}\n` : `${text}\n`);
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}
