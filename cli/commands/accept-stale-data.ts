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
    .summary("accept stale data after restoring all nodes from snapshots")
    .description("accept the stale data on the --admin nodes, after restoring all nodes from snapshots")
    .option("-y, --yes", "apply the change; without this, only list the affected nodes")
    .addHelpText(
      "after",
      "\nA node whose tombstone GC epoch is behind quarantines its data and is refilled from its peers. If too few other\n" +
        "nodes can confirm that it is behind, it waits (see `dynamokv doctor`). This command accepts its data as is, which\n" +
        "can bring back deleted keys and overwritten values. Pass every node of the cluster with --admin.",
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ yes?: boolean }>() };
      const admins = await openAdmins(options, await readAdminToken(options));
      try {
        const statuses = await Promise.all(
          admins.map(async (admin) => ({ admin, ...(await admin.status()) })),
        );
        const staleNodes = statuses.filter(
          ({ state, recovery }) => state === "stale" || recovery.peersAhead.length > 0,
        );
        const nodeNames = new NodeNames(statuses.map(({ node }) => node));
        const names = staleNodes.map(({ node }) => nodeNames.of(node.id));
        if (names.length > 0 && options.yes !== true)
          throw new UsageError(
            "nothing was changed. Pass --yes to accept the stale data on these nodes:\n  " +
              names.join("\n  "),
          );
        for (const { admin } of staleNodes) await admin.acceptStaleData();
        io.out(
          options.output === "json"
            ? `${JSON.stringify({ accepted: names })}\n`
            : `${names.length === 0 ? "no node has stale data" : `accepted stale data on: ${names.join(", ")}`}\n`,
        );
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}
