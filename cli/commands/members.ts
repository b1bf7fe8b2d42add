import type { Command } from "commander";
import { type AdminClient, askAny } from "../../client/admin.ts";
import type { AdminMember, AdminMembers } from "../../common/api/admin.ts";
import { NodeNames, shownDuration, sortedByName } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, nameOfSilent, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { type NodeRow, nodeTable } from "../output.ts";

/**
 * `dynamokv members`: shows the status of all members as seen by one node or, with --all, by every node.
 * Failure detection is local, so nodes disagree during a network partition, and the table says whose view
 * each row is.
 */


type Asked =
  | { readonly endpoint: string; readonly members: readonly AdminMember[] }
  | { readonly endpoint: string; readonly error: string };

export function addMembersCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("members")
    .description("show what a node (the first of --admin that answers) believes of each member")
    .option(
      "--all",
      "ask every node of --admin which others it believes down; exit code 1 if one does not answer",
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const all = command.opts<{ all?: boolean }>().all === true;
      const admins = await openAdmins(options);
      try {
        if (all) {
          const nodes = await Promise.all(admins.map(membersOf));
          io.out(options.output === "json" ? `${JSON.stringify({ nodes })}\n` : matrixText(nodes, options));
          exit(nodes.every((node) => "members" in node) ? EXIT.ok : EXIT.failed);
          return;
        }
        const { members } = await askAny(admins, (admin) => admin.members());
        io.out(
          options.output === "json" ? `${JSON.stringify({ members })}\n` : membersText(members, options),
        );
        exit(EXIT.ok);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

async function membersOf(admin: AdminClient): Promise<Asked> {
  const { endpoint } = admin;
  try {
    return { endpoint, members: (await admin.members()).members };
  } catch (error) {
    return { endpoint, error: error instanceof Error ? error.message : String(error) };
  }
}

function membersText(members: AdminMembers["members"], options: GlobalOptions): string {
  const names = new NodeNames(members);
  const rows = members.map((node) => ({
    name: names.of(node.id),
    node,
    cells: [
      node.zone || "-",
      node.state,
      node.self ? "self" : beliefText(node),
      // The self-reported state of a node that is down is out of date.
      node.believed === "down" ? "-" : node.condition || "-",
      node.suspectedBy.map((id) => names.of(id)).join(" ") || "-",
      node.version || "-",
    ],
  }));
  const columns = ["ZONE", "STATE", "STATUS", "SAYS", "SUSPECTED BY", "VERSION"];
  return nodeTable(
    columns,
    sortedByName(rows, ({ name }) => name),
    options,
  );
}

/**
 * Formats a status such as "DOWN (timeout) 12 s": problems are capitalized and show their reason and
 * duration.
 */
function beliefText({ believed, reason, downSince }: AdminMember): string {
  if (believed === "up") return "up";
  if (believed === "slow") return `SLOW (${reason})`;
  const since = downSince === null ? "" : ` ${shownDuration(Date.now() - Date.parse(downSince))}`;
  return `DOWN (${reason.replaceAll("_", " ")})${since}`;
}

/** Formats a row for each queried node and a column for each node that any of them knows. */
function matrixText(asked: readonly Asked[], options: GlobalOptions): string {
  const known = new Map(
    asked.flatMap((node) => ("members" in node ? node.members : [])).map((member) => [member.id, member]),
  );
  const names = new NodeNames(known.values());
  const ids = sortedByName([...known.keys()], (id) => names.of(id));
  const rows = asked.map((node): NodeRow => {
    if ("error" in node) {
      const name = nameOfSilent(node.endpoint, options);
      return { name, node: undefined, cells: [...ids.map(() => "?"), node.error] };
    }
    const byId = new Map(node.members.map((member) => [member.id, member]));
    const own = node.members.find(({ self }) => self)!;
    const about = ids.map((id) => cellText(byId.get(id)));
    return { name: names.of(own.id), node: own, cells: [...about, own.condition || "-"] };
  });
  const table = nodeTable([...ids.map((id) => names.of(id)), "SELF-REPORTED"], rows, options);
  return `What each node (row) believes of each other (column):\n${table}`;
}

function cellText(member: AdminMember | undefined): string {
  if (member === undefined) return "unknown";
  return member.self ? "self" : member.believed === "up" ? "up" : member.believed.toUpperCase();
}
