import type { Command } from "commander";
import { type AdminClient, callAnyMember } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminCluster, ClusterNode, HealthStatus } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/health.ts";
import { formatWord, formatBytes, formatDuration, HEALTH_LABELS } from "../../common/format.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { nodeTable } from "../output.ts";

/**
 * `dynamokv status`: queries one node for the health of the entire cluster, so a single address is enough.
 */
export function addStatusCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("status")
    .description("show the health of the cluster and its nodes")
    .option("--all", "query every --admin node and show where they disagree")
    .addHelpText("after", STATUS_HELP)
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const cluster = await fetchClusterView(admins);
        const { all } = command.opts<{ all?: boolean }>();
        const views = all ? await fetchAllViews(admins) : [];
        const healthByNode = views.map(({ reportedBy, health }) => ({ reportedBy, health }));
        if (options.output === "json")
          io.out(`${JSON.stringify({ ...cluster, ...(all && { healthByNode }) })}\n`);
        else io.out(formatStatus(cluster, options) + (all ? formatDisagreements(cluster, views) : ""));
        exit(EXIT_BY_HEALTH[cluster.health.status]);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

const STATUS_HELP = `
Columns:
  STATUS     Up, Slow or Down, as seen by the node that was queried
  STATE      what the node reports about itself, such as Serving or Recovering, and whether it is Joining or Leaving
  KEYS       keys stored on the node, including tombstones
  HINTS      writes that other nodes hold for this node until it can receive them

Exits with 0 if the cluster is healthy, 1 if it is degraded, and 6 if some keys are unavailable.`;

export const EXIT_BY_HEALTH: Readonly<Record<HealthStatus, ExitCode>> = {
  ok: EXIT.ok,
  degraded: EXIT.failed,
  down: EXIT.unavailable,
};

/**
 * Fetches the cluster view from the first member that responds. A node that is not in the ring cannot assess
 * the cluster, so its view is used only as a last resort.
 */
export async function fetchClusterView(admins: readonly AdminClient[]): Promise<AdminCluster> {
  let nonMemberView: AdminCluster | undefined;
  const fetchFromMember = async (admin: AdminClient): Promise<AdminCluster> => {
    const cluster = await admin.cluster();
    if (cluster.ring !== null) return cluster;
    nonMemberView ??= cluster;
    throw new DynamoError(cluster.health.summary, { code: "no_ring" });
  };
  try {
    return await callAnyMember(admins, fetchFromMember);
  } catch (error) {
    if (nonMemberView !== undefined && error instanceof DynamoError) return nonMemberView;
    throw error;
  }
}

/** Fetches the cluster view of every node, omitting those that do not respond. */
export async function fetchAllViews(admins: readonly AdminClient[]): Promise<AdminCluster[]> {
  const results = await Promise.allSettled(admins.map((admin) => admin.cluster()));
  return results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
}

/** Lists the nodes that report different issues, as the two sides of a network partition do. */
function formatDisagreements(cluster: AdminCluster, views: readonly AdminCluster[]): string {
  const others = views.filter((view) => issueFingerprint(view) !== issueFingerprint(cluster));
  const lines = others.map(({ reportedBy, health }) => `${reportedBy} reports: ${health.summary}\n`);
  return `\n${views.length - others.length} of ${views.length} responding nodes agree.\n${lines.join("")}`;
}

/** Omits the messages, because the durations in them differ between nodes. */
function issueFingerprint({ health }: AdminCluster): string {
  return health.issues
    .flatMap(({ severity, code, nodes }) => (severity === "ok" ? [] : [code, ...nodes]))
    .join();
}

function formatStatus({ health, nodes }: AdminCluster, options: { readonly verbose?: boolean }): string {
  const columns = ["STATUS", "STATE", "ZONE", "KEYS", "DATA", "DISK FREE", "HINTS", "UPTIME"];
  const rows = nodes.map((node) => ({
    name: node.name,
    node: { id: node.id, address: node.clientAddress },
    cells: nodeCells(node),
  }));
  const action = health.issues.find((issue) => issue.action !== "")?.action;
  const hint = action === undefined ? "" : `\nAction: ${action}\nRun \`dynamokv doctor\` for details.\n`;
  return `${HEALTH_LABELS[health.status]}: ${health.summary}\n\n${nodeTable(columns, rows, options)}${hint}`;
}

function nodeCells(node: ClusterNode): string[] {
  const { status, state, membership, zone, report, pendingHints } = node;
  // The last state that a node reported before it went down is out of date.
  const states = [
    ...(isDown(node) ? [] : [state]),
    ...(membership === "joining" || membership === "leaving" ? [membership] : []),
  ];
  return [
    formatWord(isDown(node) ? "down" : status),
    states.map(formatWord).join() || "-",
    zone || "-",
    report === null ? "-" : String(report.keys),
    report === null ? "-" : formatBytes(report.bytes),
    report === null ? "-" : formatBytes(report.freeBytes),
    String(pendingHints),
    report === null ? "-" : formatDuration(Math.max(1, report.uptimeSeconds) * 1_000),
  ];
}
