import type { Command } from "commander";
import { type AdminClient, askMember } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminCluster, ClusterNode, HealthStatus } from "../../common/api/cluster.ts";
import { isAway } from "../../common/api/health.ts";
import { formatBytes, shownDuration } from "../../common/format.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { nodeTable } from "../output.ts";

/**
 * `dynamokv status`: queries one node for the health of the entire cluster, so a single address is enough.
 */
export function addStatusCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("status")
    .description("say whether every key is served, and show each node; exit code 1 or 6 if not all is well")
    .option("--all", "ask each node of --admin, and say where they judge differently", false)
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const cluster = await clusterSeenBy(admins);
        const { all } = command.opts<{ all: boolean }>();
        const views = all ? await viewsOf(admins) : [];
        const verdicts = views.map(({ reportedBy, verdict }) => ({ reportedBy, verdict }));
        if (options.output === "json")
          io.out(`${JSON.stringify({ ...cluster, ...(all && { verdicts }) })}\n`);
        else io.out(statusText(cluster, options) + (all ? dissentText(cluster, views) : ""));
        exit(EXIT_OF[cluster.verdict.level]);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

export const EXIT_OF: Readonly<Record<HealthStatus, ExitCode>> = {
  ok: EXIT.ok,
  degraded: EXIT.failed,
  down: EXIT.notServed,
};

/**
 * Fetches the cluster view from the first member that responds. A node that is not in the ring cannot assess
 * the cluster, so its view is used only as a last resort.
 */
export async function clusterSeenBy(admins: readonly AdminClient[]): Promise<AdminCluster> {
  let outside: AdminCluster | undefined;
  const askOne = async (admin: AdminClient): Promise<AdminCluster> => {
    const cluster = await admin.cluster();
    if (cluster.ring !== null) return cluster;
    outside ??= cluster;
    throw new DynamoError(cluster.verdict.headline, { code: "no_ring" });
  };
  try {
    return await askMember(admins, askOne);
  } catch (error) {
    if (outside !== undefined && error instanceof DynamoError) return outside;
    throw error;
  }
}

/** Fetches the cluster view of every node, omitting those that do not respond. */
export async function viewsOf(admins: readonly AdminClient[]): Promise<AdminCluster[]> {
  const answers = await Promise.allSettled(admins.map((admin) => admin.cluster()));
  return answers.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value] : []));
}

/** Lists the nodes that report different issues, as the two sides of a network partition do. */
function dissentText(cluster: AdminCluster, views: readonly AdminCluster[]): string {
  const others = views.filter((view) => troublesIn(view) !== troublesIn(cluster));
  const lines = others.map(({ reportedBy, verdict }) => `${reportedBy} says: ${verdict.headline}\n`);
  return `\n${views.length - others.length} of ${views.length} nodes that answer say so.\n${lines.join("")}`;
}

/** Omits the messages, because the durations in them differ between nodes. */
function troublesIn({ verdict }: AdminCluster): string {
  return verdict.findings
    .flatMap(({ level, code, nodes }) => (level === "ok" ? [] : [code, ...nodes]))
    .join();
}

function statusText({ verdict, nodes }: AdminCluster, options: { readonly verbose: boolean }): string {
  const columns = ["STATE", "KEYS", "DISK FREE", "HINTS", "UP"];
  const rows = nodes.map((node) => ({
    name: node.name,
    node: { id: node.id, address: node.clientAddress },
    cells: cellsOf(node),
  }));
  const next = verdict.findings.find((finding) => finding.next !== "")?.next;
  const advice = next === undefined ? "" : `\nNext: ${next} More: dynamokv doctor\n`;
  return `${verdict.headline}\n\n${nodeTable(columns, rows, options)}${advice}`;
}

function cellsOf(node: ClusterNode): string[] {
  const { state, member, report, pendingHints } = node;
  const shownState = isAway(node) ? "AWAY" : state || "unknown";
  return [
    member === "joining" || member === "leaving" ? `${shownState}, ${member}` : shownState,
    report === null ? "-" : String(report.keys),
    report === null ? "-" : formatBytes(report.freeBytes),
    String(pendingHints),
    report === null ? "-" : shownDuration(Math.max(1, report.uptimeSeconds) * 1_000),
  ];
}
