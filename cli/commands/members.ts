import type { Command } from "commander";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import type { AdminMember, AdminMembers } from "../../common/api/admin.ts";
import { formatWord, NodeNames, formatDuration, sortByName } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, unresponsiveNodeName, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { type NodeRow, nodeTable } from "../output.ts";

/**
 * `dynamokv members`: shows the status of all members as seen by one node or, with --all, by every node.
 * Failure detection is local, so nodes disagree during a network partition, and the table says whose view
 * each row is.
 */

type NodeView =
  | { readonly endpoint: string; readonly members: readonly AdminMember[] }
  | { readonly endpoint: string; readonly error: string };

export function addMembersCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("members")
    .description("show which nodes are up, according to gossip and failure detection")
    .option("--all", "show the view of every --admin node; exits with 1 if any does not respond")
    .addHelpText("after", "\nWithout --all, this is the view of the first --admin node that responds.")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const all = command.opts<{ all?: boolean }>().all === true;
      const admins = await openAdmins(options);
      try {
        if (all) {
          const nodes = await Promise.all(admins.map(fetchView));
          io.out(options.output === "json" ? `${JSON.stringify({ nodes })}\n` : formatMatrix(nodes, options));
          exit(nodes.every((node) => "members" in node) ? EXIT.ok : EXIT.failed);
          return;
        }
        const { members } = await callAnyNode(admins, (admin) => admin.members());
        io.out(
          options.output === "json" ? `${JSON.stringify({ members })}\n` : formatMembers(members, options),
        );
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

async function fetchView(admin: AdminClient): Promise<NodeView> {
  const { endpoint } = admin;
  try {
    return { endpoint, members: (await admin.members()).members };
  } catch (error) {
    return { endpoint, error: error instanceof Error ? error.message : String(error) };
  }
}

function formatMembers(members: AdminMembers["members"], options: GlobalOptions): string {
  const names = new NodeNames(members);
  const rows = members.map((node) => ({
    name: names.of(node.id),
    node,
    cells: [
      formatPeerStatus(node),
      // The self-reported state of a node that is down is out of date.
      node.status === "down" ? "-" : formatWord(node.reportedState),
      formatWord(node.state),
      node.zone || "-",
      node.suspectedBy.map((id) => names.of(id)).join() || "-",
      node.version || "-",
    ],
  }));
  const columns = ["STATUS", "STATE", "MEMBERSHIP", "ZONE", "SUSPECTED BY", "VERSION"];
  return nodeTable(
    columns,
    sortByName(rows, ({ name }) => name),
    options,
  );
}

/** Formats a status with its reason and duration, such as "Down (timeout, 12 s)". */
function formatPeerStatus({ self, status, reason, downSince }: AdminMember): string {
  if (self) return "Up (self)";
  if (status === "up") return "Up";
  const since = downSince === null ? "" : `, ${formatDuration(Date.now() - Date.parse(downSince))}`;
  return `${formatWord(status)} (${reason.replaceAll("_", " ")}${since})`;
}

/** Formats a row for each queried node and a column for each node that any of them knows. */
function formatMatrix(views: readonly NodeView[], options: GlobalOptions): string {
  const known = new Map(
    views.flatMap((node) => ("members" in node ? node.members : [])).map((member) => [member.id, member]),
  );
  const names = new NodeNames(known.values());
  const ids = sortByName([...known.keys()], (id) => names.of(id));
  const rows = views.map((node): NodeRow => {
    if ("error" in node) {
      const name = unresponsiveNodeName(node.endpoint, options);
      return { name, node: undefined, cells: [...ids.map(() => "?"), node.error] };
    }
    const byId = new Map(node.members.map((member) => [member.id, member]));
    const own = node.members.find(({ self }) => self)!;
    const statuses = ids.map((id) => formatCell(byId.get(id)));
    return { name: names.of(own.id), node: own, cells: [...statuses, formatWord(own.reportedState)] };
  });
  const table = nodeTable([...ids.map((id) => names.of(id)), "STATE"], rows, options);
  return `Status of each node (column) as seen by each node (row):\n${table}`;
}

function formatCell(member: AdminMember | undefined): string {
  if (member === undefined) return "Unknown";
  return member.self ? "-" : formatWord(member.status);
}
