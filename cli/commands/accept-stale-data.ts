import type { Command } from "commander";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, openAdmins, readAdminToken } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";

/**
 * `dynamokv accept-stale-data`: an administrator confirms that stale data is valid, because the entire
 * cluster was restored from snapshots.
 */
export function addAcceptStaleDataCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("accept-stale-data")
    .description(
      "after all nodes were restored from copies: let the copies of the obsolete nodes of --admin count",
    )
    .option("-y, --yes", "do it: without this it only says which nodes it is about")
    .addHelpText(
      "after",
      "\nA node whose tombstone GC clock is behind quarantines its data and is refilled. If too few other nodes can confirm\n" +
        "that, it waits (see: dynamokv doctor). This command accepts its data as it is. If the node was restored, deleted\n" +
        "keys and replaced values can come back. Name every node of the cluster.",
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ yes?: boolean }>() };
      const admins = await openAdmins(options, await readAdminToken(options));
      try {
        const found = await Promise.all(admins.map(async (admin) => ({ admin, ...(await admin.status()) })));
        const obsolete = found.filter(
          ({ state, recovery }) => state === "obsolete" || recovery.peersAhead.length > 0,
        );
        const known = new NodeNames(found.map(({ node }) => node));
        const names = obsolete.map(({ node }) => known.of(node.id));
        if (names.length > 0 && options.yes !== true)
          throw new UsageError(
            `nothing was changed. With --yes the copies of these nodes count:\n  ${names.join("\n  ")}`,
          );
        for (const { admin } of obsolete) await admin.acceptStaleData();
        io.out(
          options.output === "json"
            ? `${JSON.stringify({ kept: names })}\n`
            : `${names.length === 0 ? "no node is obsolete" : `the copies count now: ${names.join(", ")}`}\n`,
        );
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}
