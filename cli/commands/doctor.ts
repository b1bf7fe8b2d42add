import type { Command } from "commander";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterNode, HealthIssue } from "../../common/api/cluster.ts";
import { withSeverity } from "../../common/api/health.ts";
import {
  formatBytes,
  formatWord,
  NodeNames,
  formatDuration,
  HEALTH_LABELS,
  sortByName,
} from "../../common/format.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import type { CliIo, ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import {
  fetchClusterView,
  EXIT_BY_HEALTH,
  fetchAllViews,
  findResponding,
  type RespondingNode,
  withoutAdviceToForget,
} from "./status.ts";
import { compareRings } from "../ring.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * `dynamokv doctor`: lists a cluster's health issues with suggested actions, and the state of background
 * repair.
 */
export function addDoctorCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("doctor")
    .description("diagnose cluster problems and suggest fixes")
    .addHelpText(
      "after",
      "\nQueries every node, so prefer `dynamokv status` for frequent checks. The exit codes are the same.",
    )
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const first = await fetchClusterView(admins, { owners: true });
        const [responding, views] = await Promise.all([findResponding(first, admins), fetchAllViews(admins)]);
        const clusters = views.flatMap((view) => view.cluster ?? []);
        const split = findSplitBrain(clusters.filter(({ clusterId }) => clusterId === first.clusterId));
        // In a split brain, all other advice is for one side alone, and fixing the network destroys the other.
        const cluster: AdminCluster =
          split === undefined
            ? withoutAdviceToForget(first, responding)
            : { ...first, health: { status: "down", summary: split.message, issues: [split] } };
        const partitioned = split === undefined ? responding.filter(isPartitioned) : [];
        const issues = [...cluster.health.issues, ...findLatentIssues(cluster, partitioned, clusters)];
        const statuses = await fetchStatuses(cluster, admins);
        io.out(
          options.output === "json"
            ? `${JSON.stringify({ ...cluster.health, issues, nodes: statuses })}\n`
            : formatReport(cluster, issues, statuses),
        );
        exit(EXIT_BY_HEALTH[cluster.health.status]);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

/** Whether the node has been running for as long as it is marked down, so that the network is at fault. */
function isPartitioned({ downSince, uptimeMs }: RespondingNode): boolean {
  const downMs = downSince === null ? 0 : Date.now() - Date.parse(downSince);
  return uptimeMs > Math.max(downMs, scaled(STARTUP_GRACE_MS));
}

/** How long a node that has just started may take to connect to its peers. */
const STARTUP_GRACE_MS = 5_000;

/** Finds nodes that still take themselves for members, although a later ring has evicted them. */
function findSplitBrain(views: readonly AdminCluster[]): HealthIssue | undefined {
  const withRing = views.flatMap((view) => (view.ring === null ? [] : { ...view, ring: view.ring }));
  const latest = withRing.toSorted((a, b) => compareRings(a.ring, b.ring)).at(-1);
  if (latest === undefined) return undefined;
  const isListed = ({ membership, departed, forgotten }: ClusterNode): boolean =>
    forgotten !== true && (membership !== "none" || departed === true);
  const earlier = withRing.filter(({ ring }) => compareRings(ring, latest.ring) < 0);
  const evicted = earlier.flatMap(({ nodes, reportedBy }) => {
    const self = nodes.find(
      (node) => node.name === reportedBy && node.membership !== "none" && isListed(node),
    );
    return self === undefined || latest.nodes.some((node) => node.id === self.id && isListed(node))
      ? []
      : reportedBy;
  });
  if (evicted.length === 0) return undefined;
  return withSeverity({
    code: "split_brain",
    nodes: [latest.reportedBy, ...evicted],
    message: `${latest.reportedBy} has forgotten nodes that still serve an earlier ring: ${evicted.join(", ")}.`,
    action:
      "Do not fix the network yet: these nodes quarantine their data when the two sides meet, with every write " +
      "that only they have acknowledged. Direct client writes to one side only, and follow the runbook.",
  });
}

/** Fetches the status of every responding node, through any reachable admin port. */
async function fetchStatuses(
  { nodes }: AdminCluster,
  admins: readonly AdminClient[],
): Promise<AdminStatus[]> {
  const responsive = nodes.filter(({ responded }) => responded);
  const statuses = await Promise.all(
    responsive.map(async ({ id }) => {
      try {
        return await callAnyNode(admins, (admin) => admin.status({ node: id }));
      } catch (error) {
        if (error instanceof DynamoError) return undefined;
        throw error;
      }
    }),
  );
  return statuses.filter((status) => status !== undefined);
}

function formatReport(
  { health, nodes }: AdminCluster,
  issues: readonly HealthIssue[],
  statuses: readonly AdminStatus[],
): string {
  const names = new NodeNames(nodes.map(({ id, name }) => ({ id, name })));
  const issueLines = issues.map(({ code, message, action }) =>
    action === "" ? `- ${code}: ${message}\n` : `- ${code}: ${message}\n  Action: ${action}\n`,
  );
  const sections = [`${HEALTH_LABELS[health.status]}: ${health.summary}\n`];
  if (issueLines.length > 0)
    sections.push(`${issueLines.join("")}Details: docs/how-to/troubleshooting.md#${issues[0]!.code}\n`);
  if (new Set(statuses.map(({ secret }) => JSON.stringify(secret))).size > 1)
    sections.push(`${SECRET_MISMATCH_NOTE}\n${secretTable(statuses, names)}`);
  const unsupported = new Set(statuses.flatMap(({ redisUnsupported = [] }) => redisUnsupported));
  if (unsupported.size > 0)
    sections.push(
      "Redis commands that were refused in the last hour:\n" +
        `${[...unsupported].map((each) => `- ${each}\n`).join("")}Details: docs/redis.md\n`,
    );
  const hints = statuses.flatMap((status) => hintRows(status, names));
  if (hints.length > 0) sections.push(`Pending hints:\n${formatTable(["HELD BY", "OWNER", "HINTS"], hints)}`);
  const repairs = statuses.flatMap((status) => repairRows(status, names));
  const visibleRows =
    repairs.length <= MAX_REPAIR_ROWS ? repairs : repairs.filter((row) => row[3] !== "InSync");
  if (repairs.length > 0 && visibleRows.length === 0)
    sections.push(`${ANTI_ENTROPY_TITLE}: all ${repairs.length} pairs were in sync.\n`);
  if (visibleRows.length > 0) {
    const omitted = repairs.length - visibleRows.length;
    const title =
      omitted === 0 ? ANTI_ENTROPY_TITLE : `${ANTI_ENTROPY_TITLE} (${omitted} in-sync pairs omitted)`;
    const header = ["NODE", "PEER", "AGE", "RESULT", "KEYS MOVED", "LAST SYNC", "REASON"];
    sections.push(`${title}:\n${formatTable(header, visibleRows)}`);
  }
  return sections.join("\n");
}

const SECRET_MISMATCH_NOTE =
  "The nodes have different cluster secrets. Give them all the same file before rotating the key again:";

function secretTable(statuses: readonly AdminStatus[], names: NodeNames): string {
  const rows = statuses.map(({ node, secret }) => [
    names.of(node.id),
    String(secret.signingKeyId),
    secret.acceptedKeyIds.join(", "),
  ]);
  return formatTable(["NODE", "SIGNING KEY", "ACCEPTED KEYS"], rows);
}

/** An exchange that found differences appears only in the row of the node that started it. */
const ANTI_ENTROPY_TITLE = "Last anti-entropy exchange with each peer";
/** About one screen. Above this, pairs that are in sync are omitted. */
const MAX_REPAIR_ROWS = 30;

function hintRows({ node, hints }: AdminStatus, names: NodeNames): string[][] {
  const pending = Object.entries(hints.pending).filter(([, count]) => count > 0);
  return sortByName(pending, ([owner]) => names.of(owner)).map(([owner, count]) => [
    names.of(node.id),
    names.of(owner),
    String(count),
  ]);
}

function repairRows({ node, antiEntropy }: AdminStatus, names: NodeNames): string[][] {
  const exchanges = Object.entries(antiEntropy.lastExchange);
  return sortByName(exchanges, ([peer]) => names.of(peer)).map(([peer, last]) => [
    names.of(node.id),
    names.of(peer),
    formatDuration(last.ageMs),
    formatWord(last.status),
    String(last.recordsMoved),
    last.lastSyncAgeMs === null ? "not since start" : `${formatDuration(last.lastSyncAgeMs)} ago`,
    last.reason || "-",
  ]);
}

type UnratedIssue = Omit<HealthIssue, "severity">;

/** Allows for a busy node reading its peers' clocks late. */
const MAX_CLOCK_OFFSET_SECONDS = 5;
/** These two thresholds match the corresponding alerts. */
const MIN_CERTIFICATE_DAYS = 14;
const MAX_SIBLINGS = 10;

/**
 * Finds issues that cause no harm now but could later, and that the cluster's own health check does not
 * report.
 */
export function findLatentIssues(
  { reportedBy, ring, nodes }: Pick<AdminCluster, "reportedBy" | "ring" | "nodes">,
  partitioned: readonly ClusterNode[],
  views: readonly AdminCluster[],
): HealthIssue[] {
  const issues: UnratedIssue[] = [];
  const versions = [...new Set(nodes.flatMap(({ responded, version }) => (responded ? [version] : [])))];
  if (versions.length > 1)
    issues.push({
      code: "version_skew",
      nodes: [],
      message: `The nodes are running ${versions.length} versions: ${versions.toSorted().join(", ")}.`,
      action: "Finish the upgrade.",
    });
  if (ring !== null && ring.readQuorum + ring.writeQuorum <= ring.replicas)
    issues.push({
      code: "quorums_do_not_overlap",
      nodes: [],
      message: `R + W is ${ring.readQuorum + ring.writeQuorum}, not more than N = ${ring.replicas}, so a get can miss the latest put.`,
      action: "Raise the quorums, unless latency matters more than consistency.",
    });
  for (const { name, status, suspectedBy, forgotten } of nodes)
    if (status !== "down" && suspectedBy.length > 0 && !forgotten)
      issues.push({
        code: "network_partition",
        nodes: [name, ...suspectedBy],
        message: `${suspectedBy.join(", ")} cannot reach ${name}, but others can.`,
        action: "Check the network between them. `dynamokv status --all` shows each broken link.",
      });
  for (const { name } of partitioned)
    issues.push({
      code: "network_partition",
      nodes: [name, reportedBy],
      message: `${name} runs, but ${reportedBy} cannot reach it.`,
      action: "Fix the network between them. Both sides will then catch up automatically.",
    });
  return [
    ...issues,
    ...checkZones(ring?.owners ?? [], nodes),
    ...checkQuorumSettings(views),
    ...nodes.flatMap(checkTrends),
    ...nodes.flatMap(checkMemory),
  ].map(withSeverity);
}

/** Reports each zone that has at least half of a partition's owners, because the remaining ones are no majority. */
function checkZones(owners: readonly (readonly number[])[], nodes: readonly ClusterNode[]): UnratedIssue[] {
  const zoneLists = owners.map((indexes) => indexes.map((index) => nodes[index]!.zone));
  const zones = [...new Set(zoneLists.flat())].toSorted();
  if (zones.length < 2) return [];
  return zones.flatMap((zone): UnratedIssue | [] => {
    const { length } = zoneLists.filter(
      (list) => 2 * list.filter((each) => each === zone).length >= list.length,
    );
    if (length === 0) return [];
    return {
      code: "zone_holds_majority",
      nodes: nodes.filter((node) => node.zone === zone).map(({ name }) => name),
      message: `Losing zone "${zone}" would leave ${length} of ${owners.length} partitions without a majority of their owners.`,
      action: "Use at least three replicas, and as many zones as replicas.",
    };
  });
}

function checkQuorumSettings(views: readonly AdminCluster[]): UnratedIssue[] {
  const nodeByQuorums = new Map(
    views.flatMap(({ ring, reportedBy }) =>
      ring === null ? [] : [[`R=${ring.readQuorum} W=${ring.writeQuorum}`, reportedBy] as const],
    ),
  );
  if (nodeByQuorums.size < 2) return [];
  const message = `${[...nodeByQuorums].map(([quorums, node]) => `${node} has ${quorums}`).join(", ")}.`;
  return [
    {
      code: "config_mismatch",
      nodes: [...nodeByQuorums.values()],
      message,
      action: "Start all nodes with the same quorums.",
    },
  ];
}

/** A put of a new key changes the position index and the bucket index. This is their page cache for a key of 36 bytes. */
const INDEX_BYTES_PER_KEY = 28 + 88;
/** What the process itself uses under load. */
const PROCESS_BYTES = 384 * 1024 ** 2;

function checkMemory({ name, report }: ClusterNode): UnratedIssue[] {
  if (report === null) return [];
  const indexBytes = INDEX_BYTES_PER_KEY * (report.keys + report.tombstones);
  // A small node also has smaller buffers, which leaves it some room.
  if (indexBytes <= Math.max(report.memoryBytes - PROCESS_BYTES, report.memoryBytes / 8)) return [];
  return [
    {
      code: "index_exceeds_memory",
      nodes: [name],
      message:
        `The indexes of ${name} take about ${formatBytes(indexBytes)}, more than its ` +
        `${formatBytes(report.memoryBytes)} of memory can cache, so puts wait for disk reads.`,
      action: `Give it at least ${formatBytes(indexBytes + PROCESS_BYTES)} of memory, or add nodes.`,
    },
  ];
}

function checkTrends({ name, report }: ClusterNode): UnratedIssue[] {
  if (report?.trends === undefined) return [];
  const { clockOffsetSeconds: offset, certificateDaysRemaining: days, siblings } = report.trends;
  const issues: UnratedIssue[] = [];
  if (Math.abs(offset) > MAX_CLOCK_OFFSET_SECONDS)
    issues.push({
      code: "clock_skew",
      nodes: [name],
      message: `The clock of ${name} is ${formatDuration(1_000 * Math.abs(offset))} ${offset > 0 ? "ahead" : "behind"}.`,
      action: "Fix time synchronization on its host.",
    });
  if (days !== null && days < MIN_CERTIFICATE_DAYS)
    issues.push({
      code: "certificate_expiring",
      nodes: [name],
      message: `The certificate of ${name} ${days > 0 ? `expires within ${Math.ceil(days)} d` : "has expired"}.`,
      action: "Renew it. No restart is needed.",
    });
  if (siblings > MAX_SIBLINGS)
    issues.push({
      code: "sibling_explosion",
      nodes: [name],
      message: `Gets on ${name} are returning keys with more than ${MAX_SIBLINGS} siblings.`,
      action:
        "Make the client that writes these keys send the context of a new read, or no context to overwrite.",
    });
  return issues;
}
