import type { Command } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import { NodeNames } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { nodeTable } from "../output.ts";

/** `dynamokv locate`: shows a key's preference list (Dynamo §4.3). */
export function addLocateCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("locate")
    .description("show the nodes that store a key (its preference list)")
    .argument("<bucket>")
    .argument("<key>")
    .addHelpText("after", "\nExample:\n  dynamokv locate carts alice")
    .action(async (bucket: string, key: string, _: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const list = await callAnyNode(admins, (admin) => admin.preferenceList(bucket, key));
        io.out(options.output === "json" ? `${JSON.stringify(list)}\n` : formatPreferenceList(list, options));
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

function formatPreferenceList(
  { position, partition, owners, fallbacks }: AdminPreferenceList,
  options: GlobalOptions,
): string {
  const names = new NodeNames([...owners, ...fallbacks]);
  const buildRows = (role: string, nodes: AdminPreferenceList["owners"]) =>
    nodes.map((node) => ({
      name: names.of(node.id),
      node,
      cells: [role, node.zone || "-"],
    }));
  const rows = [...buildRows("Owner", owners), ...buildRows("Fallback", fallbacks)];
  return `Position:   ${position}\nPartition:  ${partition}\n\n${nodeTable(["ROLE", "ZONE"], rows, options)}`;
}
