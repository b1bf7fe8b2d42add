import type { Command } from "commander";
import type { AdminClient } from "../../client/admin.ts";
import type { QuarantinedRecords } from "../../common/api/admin.ts";
import { globalOptions, openAdmins, readAdminToken, unresponsiveNodeName } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode, UsageError } from "../io.ts";

/** `dynamokv quarantine-records`: an administrator gives up on decoding some records, so that their keys are repaired. */

/** A node syncs a file and a commit for each of up to 4,096 records. */
const QUARANTINE_TIMEOUT_MS = 600_000;

export function addQuarantineRecordsCommand(
  program: Command,
  io: CliIo,
  exit: (code: ExitCode) => void,
): void {
  program
    .command("quarantine-records")
    .summary("move the records that nodes cannot decode into files")
    .description("move the undecodable records of the --admin nodes into files, and repair their keys")
    .option("-y, --yes", "apply the change; without this, only list the affected nodes")
    .addHelpText(
      "after",
      `
A node keeps a record that matches its checksum but cannot be decoded, and neither reads nor writes its key (see
\`dynamokv doctor\`). This command moves each such record that a node has found into a file in its data directory. The
key is then repaired from its other owners, or reported as lost if none has it. If another version wrote the records,
run that version instead. Exits with 1 if a node fails, after the others have been tried.`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<{ yes?: boolean }>() };
      const token = await readAdminToken(options);
      const admins = await openAdmins(options, token);
      const patientAdmins = await openAdmins({ ...options, timeoutMs: QUARANTINE_TIMEOUT_MS }, token);
      const errors: { node: string; error: string }[] = [];
      const reportFailure =
        ({ endpoint }: AdminClient) =>
        (error: Error) => {
          const node = unresponsiveNodeName(endpoint, options);
          errors.push({ node, error: error.message });
          io.err(`${node}: ${error.message}\n`);
        };
      try {
        const statuses = await Promise.all(admins.map((admin) => admin.status().catch(reportFailure(admin))));
        const affected = statuses.flatMap((status, i) => {
          const count = status?.storage.undecodableRecords;
          return status && count !== undefined
            ? { admin: patientAdmins[i]!, node: status.node.name, count }
            : [];
        });
        if (affected.length > 0 && options.yes !== true)
          throw new UsageError(
            "nothing was changed. Pass --yes to quarantine this many records:" +
              affected.map(({ node, count }) => `\n  ${node}: ${count}`).join(""),
          );
        const records: (QuarantinedRecords["records"][number] & { node: string })[] = [];
        for (const { admin, node } of affected) {
          io.err(`quarantining the records of ${node}\n`);
          const result = await admin.quarantineRecords().catch(reportFailure(admin));
          for (const record of result?.records ?? []) records.push({ node, ...record });
        }
        if (options.output === "json") io.out(`${JSON.stringify({ records, errors })}\n`);
        else if (records.length + errors.length === 0) io.out("no node has found an undecodable record\n");
        else
          for (const { node, key = "an unknown key", file } of records)
            io.out(`${node}: moved ${key} to ${file}\n`);
        exit(errors.length === 0 ? EXIT.ok : EXIT.failed);
      } finally {
        for (const admin of [...admins, ...patientAdmins]) admin.close();
      }
    });
}
