import type { Command } from "commander";
import { callAnyNode } from "../../client/admin.ts";
import type { AdminMember, AdminRing } from "../../common/api/admin.ts";
import { describeLoss } from "../../common/api/health.ts";
import type { RingChangeProgress } from "../../common/api/ring.ts";
import { formatWord, NodeNames, sortByName } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { nodeTable } from "../output.ts";
import { addRingChangeCommands } from "./ring-change.ts";
import { addRingBootstrapCommand } from "./ring-bootstrap.ts";
import { addRingForgetCommand } from "./ring-forget.ts";

/** `dynamokv ring`: shows the ring and registers the subcommands that change it. */
export function addRingCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const ring = program.command("ring").description("show the ring, or add, remove, replace and forget nodes");
  ring
    .command("show", { isDefault: true })
    .description("show the ring's parameters, its members and any change in progress")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const [document, progress, { members: known }] = await callAnyNode(admins, async (admin) => [
          await admin.ring(),
          await admin.ringChangeProgress(),
          await admin.members(),
        ]);
        const text = formatRing(document, progress, { known, options });
        io.out(options.output === "json" ? `${JSON.stringify(document)}\n` : text);
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
  addRingBootstrapCommand(ring, io, exit);
  addRingChangeCommands(ring, io, exit);
  addRingForgetCommand(ring, io, exit);
}

function formatRing(
  ring: AdminRing,
  progress: RingChangeProgress | undefined,
  { known, options }: { known: readonly AdminMember[]; options: GlobalOptions },
): string {
  const { clusterId, generation, epoch, hash, parameters, change, departed } = ring;
  const counts = ring.members.map(() => 0);
  for (const owner of ring.owners) counts[owner] = (counts[owner] ?? 0) + 1;
  const names = new NodeNames(known);
  const rows = ring.members.map(({ id, zone, state, forgotten }, i) => ({
    name: names.of(id),
    node: known.find((node) => node.id === id),
    cells: [
      formatWord(forgotten ? "forgotten" : state),
      zone || "-",
      String(counts[i]),
      `${((100 * counts[i]!) / parameters.partitions).toFixed(1)}%`,
    ],
  }));
  const fields = [
    ["Cluster", clusterId],
    ["Version", `generation ${generation}, epoch ${epoch}, hash ${hash.slice(0, 8)}`],
    ["Partitions", String(parameters.partitions)],
    ["Replicas", String(parameters.replicas)],
    ["Change", change === null ? "none" : `${change.type} ${change.changeId} (${change.phase})`],
  ];
  if (progress !== undefined) {
    const { moved, total, waitingFor } = progress;
    fields.push(["Progress", `${moved} of ${total} replicas transferred${waitingFor && `; ${waitingFor}`}`]);
  }
  if (departed.length > 0)
    fields.push(["Departed", `${departed.map((id) => names.of(id)).join(", ")} (handoff not yet confirmed)`]);
  if (ring.loss !== undefined) fields.push(["Lost data", describeLoss(ring.loss, parameters.partitions)]);
  const table = nodeTable(
    ["MEMBERSHIP", "ZONE", "PRIMARY PARTITIONS", "SHARE"],
    sortByName(rows, ({ name }) => name),
    options,
  );
  return `${fields.map(([label, value]) => `${`${label}:`.padEnd(13)}${value}\n`).join("")}\n${table}`;
}
