import type { Command } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import { CONSOLE_TOKEN_TTL_SECONDS } from "../../common/api/credentials.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";
import { consoleTokenFrom } from "../secrets.ts";

/** `dynamokv console`: prints a URL that logs in to the web console. */
export function addConsoleCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("console")
    .description("print a login URL for the web console")
    .option("--read-only", "grant read-only access")
    .addHelpText(
      "after",
      `\nThe URL is valid for ${CONSOLE_TOKEN_TTL_SECONDS / 3_600} hours. Unless it is --read-only, anyone who has it can change all values, and add and remove nodes.\n` +
        "With --user, the URL grants nothing, and the console asks for your name and password.\n" +
        "On Kubernetes, run `kubectl dynamokv CLUSTER console` instead.",
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const { readOnly = false } = command.opts<{ readOnly?: boolean }>();
      if (readOnly && options.user !== undefined)
        throw new UsageError("--read-only cannot be combined with --user, whose own permissions apply");
      const token =
        options.user === undefined
          ? await consoleTokenFrom(options.secretFile, readOnly ? "viewer" : "editor")
          : undefined;
      const admins = await openAdmins(options);
      try {
        const endpoint = await callAnyNode(admins, async (admin) => {
          await admin.readiness();
          return admin.endpoint;
        });
        const url = token === undefined ? `${endpoint}/console/#data` : consoleUrl(endpoint, token);
        io.out(options.output === "json" ? `${JSON.stringify({ url })}\n` : `${url}\n`);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

/** Browsers never send the URL fragment, so the token does not end up in the log of a node or a proxy. */
export function consoleUrl(adminEndpoint: string, token: string): string {
  return `${adminEndpoint}/console/#token=${token}`;
}
