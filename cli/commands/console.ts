import type { Command } from "commander";
import { askAny } from "../../client/admin.ts";
import { SIGN_IN_SECONDS } from "../../common/api/credentials.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { signInFrom } from "../secrets.ts";

/** `dynamokv console`: prints a URL that logs in to the web console. */
export function addConsoleCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("console")
    .description("print an address that opens the web console, and lets it show and change keys")
    .option("--view", "an address that only shows, and changes nothing", false)
    .addHelpText(
      "after",
      `\nFor ${SIGN_IN_SECONDS / 3_600} hours, the address lets anybody read and change all values, and let nodes join and leave.\n` +
        "In Kubernetes, run `kubectl dynamokv demo console` instead.",
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const token = await signInFrom(
        options.secretFile,
        command.opts<{ view: boolean }>().view ? "view" : "act",
      );
      const admins = await openAdmins(options);
      try {
        const endpoint = await askAny(admins, async (admin) => {
          await admin.readiness();
          return admin.endpoint;
        });
        // Browsers never send the URL fragment, so the token does not end up in any log.
        const url = `${endpoint}/console/#token=${token}`;
        io.out(options.output === "json" ? `${JSON.stringify({ url })}\n` : `${url}\n`);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}
