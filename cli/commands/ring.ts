import type { Command } from "commander";
import { askAny } from "../../client/admin.ts";
import type { AdminMember, AdminRing } from "../../common/api/admin.ts";
import type { RingChangeProgress } from "../../common/api/ring.ts";
import { NodeNames, sortedByName } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { nodeTable } from "../output.ts";
import { addRingChangeCommands } from "./ring-change.ts";
import { addRingFormCommand } from "./ring-bootstrap.ts";
import { addRingRecoverCommand } from "./ring-recover.ts";

/** `dynamokv ring`: shows the ring and registers the subcommands that change it. */
export function addRingCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const ring = program.command("ring").description("show the ring, form it, and change who is a member");
  ring
    .command("show", { isDefault: true })
    .description("show the ring: members, and of how many partitions each is the first owner")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const [document, progress, { members: known }] = await askAny(admins, async (admin) => [
          await admin.ring(),
          await admin.ringChangeProgress(),
          await admin.members(),
        ]);
        const text = ringText(document, progress, { known, options });
        io.out(options.output === "json" ? `${JSON.stringify(document)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
  addRingFormCommand(ring, io, exit);
  addRingChangeCommands(ring, io, exit);
  addRingRecoverCommand(ring, io, exit);
}

function ringText(
  ring: AdminRing,
  progress: RingChangeProgress | undefined,
  { known, options }: { known: readonly AdminMember[]; options: GlobalOptions },
): string {
  const { clusterId, generation, epoch, hash, parameters, change, departed } = ring;
  const counts = ring.members.map(() => 0);
  for (const owner of ring.owners) counts[owner] = (counts[owner] ?? 0) + 1;
  const names = new NodeNames(known);
  const rows = ring.members.map(({ id, zone, state }, i) => ({
    name: names.of(id),
    node: known.find((node) => node.id === id),
    cells: [zone || "-", state, String(counts[i])],
  }));
  const changing = change === null ? "none" : `${change.type} ${change.changeId} (${change.phase})`;
  const far =
    progress === undefined
      ? ""
      : `${progress.moved} of ${progress.total} copies are complete${progress.waitingFor === "" ? "" : `; ${progress.waitingFor}`}\n`;
  const gone = departed.map((id) => names.of(id)).join(", ");
  const left = gone === "" ? "" : `left, and still to say that they keep nothing: ${gone}\n`;
  return (
    `cluster ${clusterId}, generation ${generation}, epoch ${epoch}, hash ${hash.slice(0, 8)}\n` +
    `${parameters.partitions} partitions, ${parameters.replicas} replicas, change under way: ${changing}\n${far}${left}` +
    nodeTable(
      ["ZONE", "STATE", "PRIMARY PARTITIONS"],
      sortedByName(rows, ({ name }) => name),
      options,
    )
  );
}
