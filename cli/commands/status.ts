import type { Command } from "commander";
import { type AdminClient, callAnyMember } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminCluster, ClusterNode, HealthStatus } from "../../common/api/cluster.ts";
import { isDown } from "../../common/api/availability.ts";
import { formatWord, formatBytes, formatDuration, HEALTH_LABELS, sortByName } from "../../common/format.ts";
import { globalOptions, type GlobalOptions, openAdmins, unresponsiveNodeName } from "../global-options.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { formatTable, nodeTable } from "../output.ts";

/**
 * `dynamokv status`: queries one node for the health of the entire cluster, so a single address is enough.
 */
export function addStatusCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("status")
    .description("show the health of the cluster and its nodes")
    .option("--all", "compare the views of all --admin nodes, to find broken links")
    .addHelpText("after", STATUS_HELP)
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const first = await fetchClusterView(admins);
        const { all } = command.opts<{ all?: boolean }>();
        const [responding, views] = all
          ? await Promise.all([findResponding(first, admins), fetchAllViews(admins)])
          : [[], []];
        const cluster = withoutAdviceToForget(first, responding);
        if (options.output === "json") io.out(`${JSON.stringify({ ...cluster, ...(all && { views }) })}\n`);
        else io.out(formatStatus(cluster, options) + (all ? formatViews(cluster, views, options) : ""));
        exit(Math.max(EXIT_BY_HEALTH[cluster.health.status], ...views.map(exitCodeOf)) as ExitCode);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

const STATUS_HELP = `
Columns:
  STATUS     Up, Slow or Down, as seen by the node that was queried, with the reason and duration
  STATE      what the node reports about itself, such as Serving or Recovering, and whether it is Joining, Leaving,
             Forgotten, Departed (it has left, but may still hold data) or NotMember
  KEYS       keys and items of which the node has a replica; a deleted one counts for a few more seconds, and an
             expired one until it is removed
  HINTS      writes that other nodes hold for this node until it can receive them

Exits with 0 if the cluster is healthy, 1 if it is degraded, and 6 if some keys are unavailable. With --all, the
worst view of a member counts, and a node that does not respond counts as degraded.

\`dynamokv doctor\` explains each issue, and also looks for problems that do no harm yet.`;

export const EXIT_BY_HEALTH: Readonly<Record<HealthStatus, ExitCode>> = {
  ok: EXIT.ok,
  degraded: EXIT.failed,
  down: EXIT.unavailable,
};

/**
 * Fetches the cluster view from the first member that responds. A node that is not in the ring cannot assess
 * the cluster, so its view is used only as a last resort.
 */
export async function fetchClusterView(
  admins: readonly AdminClient[],
  query: { readonly owners?: true } = {},
): Promise<AdminCluster> {
  let nonMemberView: AdminCluster | undefined;
  const fetchFromMember = async (admin: AdminClient): Promise<AdminCluster> => {
    const cluster = await admin.cluster(query);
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

/** The uptime in milliseconds of each --admin node that responds, by its ID, and the endpoints that refuse to tell. */
export async function fetchUptimes(
  admins: readonly AdminClient[],
): Promise<{ uptimes: Map<string, number>; refusing: string[] }> {
  const refusing: string[] = [];
  const uptimes = new Map<string, number>();
  await Promise.all(
    admins.map(async (admin) => {
      try {
        const { node, uptimeSeconds } = await admin.status();
        uptimes.set(node.id, uptimeSeconds * 1_000);
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
        if ([401, 403, 421].includes(error.status ?? 0)) refusing.push(admin.endpoint);
      }
    }),
  );
  return { uptimes, refusing };
}

export type RespondingNode = ClusterNode & { readonly uptimeMs: number };

/** Finds the nodes that the reporting node has marked down and not forgotten, but that respond to this command. */
export async function findResponding(
  { nodes }: AdminCluster,
  admins: readonly AdminClient[],
): Promise<RespondingNode[]> {
  const downNodes = nodes.filter((node) => isDown(node) && node.forgotten !== true);
  if (downNodes.length === 0) return [];
  const { uptimes } = await fetchUptimes(admins);
  return downNodes.flatMap((node) =>
    uptimes.has(node.id) ? { ...node, uptimeMs: uptimes.get(node.id)! } : [],
  );
}

/** Replaces the advice to forget nodes that respond, which the reporting node gives because it cannot know that. */
export function withoutAdviceToForget(
  cluster: AdminCluster,
  responding: readonly ClusterNode[],
): AdminCluster {
  const names = responding
    .filter(({ membership, departed }) => membership !== "none" || departed === true)
    .map(({ name }) => name)
    .join(", ");
  if (names === "") return cluster;
  const action =
    `${cluster.reportedBy} cannot reach ${names}, but this command can. Fix the network between them, and forget ` +
    "no node until then.";
  const issues = cluster.health.issues.map((issue) =>
    issue.action.includes("ring forget") ? { ...issue, action } : issue,
  );
  return { ...cluster, health: { ...cluster.health, issues } };
}

/** The cluster as one of the --admin nodes sees it, or why that node did not say. */
type View = { readonly endpoint: string; readonly cluster?: AdminCluster; readonly error?: string };

export function fetchAllViews(admins: readonly AdminClient[]): Promise<View[]> {
  return Promise.all(
    admins.map(async (admin) => {
      try {
        return { endpoint: admin.endpoint, cluster: await admin.cluster() };
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
        return { endpoint: admin.endpoint, error: error.message };
      }
    }),
  );
}

function exitCodeOf({ cluster }: View): ExitCode {
  if (cluster === undefined) return EXIT.failed;
  return cluster.ring === null ? EXIT.ok : EXIT_BY_HEALTH[cluster.health.status];
}

/** Failure detection is local, so the two sides of a network partition see different nodes and issues. */
function formatViews(first: AdminCluster, views: readonly View[], options: GlobalOptions): string {
  const clusters = views.flatMap(({ cluster }) => cluster ?? []);
  const known = new Map(clusters.flatMap(({ nodes }) => nodes.map((node) => [node.id, node] as const)));
  const columns = sortByName([...known.values()], ({ name }) => name);
  const rows = clusters.map(({ reportedBy, nodes }) => {
    const statuses = new Map(
      nodes.map(({ id, name, status }) => [id, name === reportedBy ? "-" : formatWord(status)]),
    );
    return [reportedBy, ...columns.map(({ id }) => statuses.get(id) ?? "Unknown")];
  });
  const others = clusters.filter((cluster) => issueFingerprint(cluster) !== issueFingerprint(first));
  return [
    `\n${formatTable(["SEEN BY", ...columns.map(({ name }) => name)], rows)}`,
    `${clusters.length - others.length} of ${clusters.length} responding nodes agree.`,
    ...others.map(({ reportedBy, health }) => `${reportedBy} reports: ${health.summary}`),
    ...views.flatMap(({ endpoint, error }) =>
      error === undefined ? [] : `${unresponsiveNodeName(endpoint, options)} did not respond: ${error}`,
    ),
    "",
  ].join("\n");
}

/** Omits the messages, because the durations in them differ between nodes. */
function issueFingerprint({ health }: AdminCluster): string {
  return health.issues
    .flatMap(({ severity, code, nodes }) => (severity === "ok" ? [] : [code, ...nodes]))
    .join();
}

function formatStatus({ health, nodes }: AdminCluster, options: { readonly verbose?: boolean }): string {
  const columns = ["STATUS", "STATE", "ZONE", "KEYS", "DATA", "DISK FREE", "HINTS", "UPTIME", "VERSION"];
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
  const { state, membership, zone, report, pendingHints, version } = node;
  // The last state that a node reported before it went down is out of date.
  const states = [
    ...(isDown(node) ? [] : [state]),
    ...(membership === "joining" || membership === "leaving" ? [membership] : []),
    ...(node.forgotten ? ["forgotten"] : []),
    ...(node.departed ? ["departed"] : membership === "none" && state !== "no_ring" ? ["not_member"] : []),
  ];
  return [
    formatPeerStatus(node),
    states.map(formatWord).join() || "-",
    zone || "-",
    report === null ? "-" : String(report.keys),
    report === null ? "-" : formatBytes(report.bytes),
    report === null ? "-" : formatBytes(report.freeBytes),
    String(pendingHints),
    report === null ? "-" : formatDuration(Math.max(1, report.uptimeSeconds) * 1_000),
    version || "-",
  ];
}

/** Such as "Down (timeout, 12 s)". */
function formatPeerStatus({ status, reason, downSince, slowness }: ClusterNode): string {
  if (status !== "down" && slowness !== undefined) return `Slow (${slowness.replaceAll("_", " ")})`;
  if (status === "up") return "Up";
  const since = downSince === null ? "" : `, ${formatDuration(Date.now() - Date.parse(downSince))}`;
  return `${formatWord(status)} (${reason.replaceAll("_", " ")}${since})`;
}
