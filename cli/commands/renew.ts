import { type Command, Option } from "commander";
import { parseSeconds } from "../duration.ts";
import { globalOptions, openClient } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";

/** `dynamokv renew`: extends the TTL of a value. */
export function addRenewCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("renew")
    .description("let a value that expires live longer")
    .argument("<bucket>")
    .argument("<key>")
    .addOption(
      new Option("--ttl <duration>", "how long at least from now on, such as 90s, 30m, 12h or 7d")
        .argParser(parseSeconds)
        .makeOptionMandatory(),
    )
    .addHelpText(
      "after",
      `
It goes at most as far as the --max-age of the put. A renewal never shortens a life, and never brings back
what was deleted. Prints when the value expires now.

Example:
  dynamokv renew sessions s1 --ttl 30m`,
    )
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ ttl: number }>() };
      const client = openClient(options);
      try {
        const expires = await client.renew(bucket, key, { ttlSeconds: options.ttl });
        const text = expires === undefined ? "never expires" : `expires ${expires.toISOString()}`;
        io.out(options.output === "json" ? `${JSON.stringify({ expires })}\n` : `${text}\n`);
        exit(EXIT.ok);
      } finally {
        client.close();
      }
    });
}
