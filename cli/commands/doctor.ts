import type { Command } from "commander";
import { type AdminClient, askAny } from "../../client/admin.ts";
import { DynamoError } from "../../client/errors.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminCluster, ClusterNode, Finding } from "../../common/api/cluster.ts";
import { isAway, withLevel } from "../../common/api/health.ts";
import { NodeNames, shownDuration, sortedByName } from "../../common/format.ts";
import { globalOptions, openAdmins } from "../global-options.ts";
import type { CliIo, ExitCode } from "../io.ts";
import { formatTable } from "../output.ts";
import { clusterSeenBy, EXIT_OF, viewsOf } from "./status.ts";

/**
 * `dynamokv doctor`: lists a cluster's health issues with suggested actions, and the state of background
 * repair.
 */
export function addDoctorCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  program
    .command("doctor")
    .description("list all that is wrong with the cluster, and what to do about it; exit codes as for status")
    .action(async (_: unknown, command: Command) => {
      const options = globalOptions(command);
      const admins = await openAdmins(options);
      try {
        const cluster = await clusterSeenBy(admins);
        const [cutOff, views] = await Promise.all([cutOffNodes(cluster, admins), viewsOf(admins)]);
        const findings = [...cluster.verdict.findings, ...furtherFindings(cluster, cutOff, views)];
        const statuses = await statusesOf(cluster, admins);
        io.out(
          options.output === "json"
            ? `${JSON.stringify({ ...cluster.verdict, findings, nodes: statuses })}\n`
            : doctorText(cluster, findings, statuses),
        );
        exit(EXIT_OF[cluster.verdict.level]);
      } finally {
        for (const admin of admins) admin.close();
      }
    });
}

/**
 * Finds nodes that the reporting node has marked down, but that respond to this command and have been running
 * throughout. For those, the network is at fault rather than the node.
 */
async function cutOffNodes({ nodes }: AdminCluster, admins: readonly AdminClient[]): Promise<ClusterNode[]> {
  const away = nodes.filter(isAway);
  if (away.length === 0) return [];
  const uptimes = new Map<string, number>();
  await Promise.all(
    admins.map(async (admin) => {
      try {
        const { node, uptimeSeconds } = await admin.status();
        uptimes.set(node.id, uptimeSeconds * 1_000);
      } catch (error) {
        if (!(error instanceof DynamoError)) throw error;
      }
    }),
  );
  return away.filter(({ id, downSince }) => {
    const awayMs = downSince === null ? 0 : Date.now() - Date.parse(downSince);
    return (uptimes.get(id) ?? 0) > Math.max(awayMs, MEETING_MS);
  });
}

/** How long a node that has just started may take to connect to its peers. */
const MEETING_MS = 5_000;

/** Fetches the status of every responding node, through any reachable admin port. */
async function statusesOf({ nodes }: AdminCluster, admins: readonly AdminClient[]): Promise<AdminStatus[]> {
  const answering = nodes.filter(({ answered }) => answered);
  const statuses = await Promise.all(
    answering.map(async ({ id }) => {
      try {
        return await askAny(admins, (admin) => admin.statusOf(id));
      } catch (error) {
        if (error instanceof DynamoError) return undefined;
        throw error;
      }
    }),
  );
  return statuses.filter((status) => status !== undefined);
}

function doctorText(
  { verdict, nodes }: AdminCluster,
  findings: readonly Finding[],
  statuses: readonly AdminStatus[],
): string {
  const names = new NodeNames(nodes.map(({ id, name }) => ({ id, name })));
  const told = findings.map(({ code, text, next }) =>
    next === "" ? `- ${code}: ${text}\n` : `- ${code}: ${text}\n  Next: ${next}\n`,
  );
  const sections = [`${verdict.headline}\n`];
  if (told.length > 0)
    sections.push(`${told.join("")}More on each: docs/how-to/troubleshooting.md#${findings[0]!.code}\n`);
  if (new Set(statuses.map(({ secret }) => JSON.stringify(secret))).size > 1)
    sections.push(`${SECRETS_DIFFER}\n${secretTable(statuses, names)}`);
  const unsupported = new Set(statuses.flatMap(({ redisUnsupported = [] }) => redisUnsupported));
  if (unsupported.size > 0)
    sections.push(
      `Redis clients in the last hour:\n${[...unsupported].map((each) => `- ${each}\n`).join("")}`,
    );
  const hints = statuses.flatMap((status) => hintRows(status, names));
  if (hints.length > 0)
    sections.push(`Writes that wait:\n${formatTable(["HELD BY", "FOR", "WRITES"], hints)}`);
  const repairs = statuses.flatMap((status) => repairRows(status, names));
  const shown = repairs.length <= MAX_REPAIR_ROWS ? repairs : repairs.filter((row) => row[3] !== "equal");
  if (repairs.length > 0) {
    const left = repairs.length - shown.length;
    const title = left === 0 ? LAST_COMPARISON : `${LAST_COMPARISON} (${left} equal pairs left out)`;
    const header = ["NODE", "WITH", "AGO", "OUTCOME", "KEYS MOVED", "LAST SYNC", "REASON"];
    sections.push(`${title}:\n${formatTable(header, shown)}`);
  }
  return sections.join("\n");
}

const SECRETS_DIFFER =
  "The nodes have different cluster secrets. Give all of them the same file before you change a key again:";

function secretTable(statuses: readonly AdminStatus[], names: NodeNames): string {
  const rows = statuses.map(({ node, secret }) => [
    names.of(node.id),
    String(secret.signs),
    secret.accepts.join(", "),
  ]);
  return formatTable(["NODE", "SIGNING KEY", "ACCEPTED KEYS"], rows);
}

/** An exchange that found differences appears only in the row of the node that started it. */
const LAST_COMPARISON =
  "Repair in the background: the last comparison that each node began, or that found it equal";
/** About one screen. Above this, pairs that are in sync are omitted. */
const MAX_REPAIR_ROWS = 30;

function hintRows({ node, hints }: AdminStatus, names: NodeNames): string[][] {
  const pending = Object.entries(hints.pending).filter(([, count]) => count > 0);
  return sortedByName(pending, ([owner]) => names.of(owner)).map(([owner, count]) => [
    names.of(node.id),
    names.of(owner),
    String(count),
  ]);
}

function repairRows({ node, antiEntropy }: AdminStatus, names: NodeNames): string[][] {
  const exchanges = Object.entries(antiEntropy.lastExchange);
  return sortedByName(exchanges, ([peer]) => names.of(peer)).map(([peer, last]) => [
    names.of(node.id),
    names.of(peer),
    shownDuration(last.ageMs),
    last.outcome === "failed" ? "FAILED" : last.outcome,
    String(last.recordsMoved),
    last.lastSyncAgeMs === null ? "not since start" : `${shownDuration(last.lastSyncAgeMs)} ago`,
    last.reason || "-",
  ]);
}

type Found = Omit<Finding, "level">;

/** Allows for a busy node reading its peers' clocks late. */
const MAX_CLOCK_OFFSET_SECONDS = 5;
/** These two thresholds match the corresponding alerts. */
const MIN_CERTIFICATE_DAYS = 14;
const MAX_SIBLINGS = 10;

/**
 * Finds issues that cause no harm now but could later, and that the cluster's own health check does not
 * report.
 */
export function furtherFindings(
  { reportedBy, ring, nodes }: Pick<AdminCluster, "reportedBy" | "ring" | "nodes">,
  cutOff: readonly ClusterNode[],
  views: readonly AdminCluster[],
): Finding[] {
  const found: Found[] = [];
  const versions = [...new Set(nodes.flatMap(({ answered, version }) => (answered ? [version] : [])))];
  if (versions.length > 1)
    found.push({
      code: "version_skew",
      nodes: [],
      text: `The nodes run ${versions.length} versions: ${versions.toSorted().join(", ")}.`,
      next: "Finish the update.",
    });
  if (ring !== null && ring.readQuorum + ring.writeQuorum <= ring.replicas)
    found.push({
      code: "quorums_do_not_overlap",
      nodes: [],
      text: `R + W is ${ring.readQuorum + ring.writeQuorum}, not more than N = ${ring.replicas}, so a get can miss the latest put.`,
      next: "Raise the quorums, unless speed matters more to you.",
    });
  for (const { name, believed, suspectedBy } of nodes)
    if (believed !== "down" && suspectedBy.length > 0)
      found.push({
        code: "network_partition",
        nodes: [name, ...suspectedBy],
        text: `${suspectedBy.join(", ")} cannot reach ${name}, but others can.`,
        next: "Check the network between them. `dynamokv members --all` shows each broken link.",
      });
  for (const { name } of cutOff)
    found.push({
      code: "network_partition",
      nodes: [name, reportedBy],
      text: `${name} runs, but ${reportedBy} cannot reach it.`,
      next: "Mend the network between them. Then both sides exchange what they missed by themselves.",
    });
  return [...found, ...differentQuorums(views), ...nodes.flatMap(warningsOf)].map(withLevel);
}

function differentQuorums(views: readonly AdminCluster[]): Found[] {
  const nodeWith = new Map(
    views.flatMap(({ ring, reportedBy }) =>
      ring === null ? [] : [[`R=${ring.readQuorum} W=${ring.writeQuorum}`, reportedBy] as const],
    ),
  );
  if (nodeWith.size < 2) return [];
  const text = `${[...nodeWith].map(([quorums, node]) => `${node} has ${quorums}`).join(", ")}.`;
  return [
    {
      code: "config_mismatch",
      nodes: [...nodeWith.values()],
      text,
      next: "Start all nodes with the same quorums.",
    },
  ];
}

function warningsOf({ name, report }: ClusterNode): Found[] {
  if (report?.trends === undefined) return [];
  const { clockOffsetSeconds: offset, certificateDaysRemaining: days, siblings } = report.trends;
  const found: Found[] = [];
  if (Math.abs(offset) > MAX_CLOCK_OFFSET_SECONDS)
    found.push({
      code: "clock_skew",
      nodes: [name],
      text: `The clock of ${name} is ${shownDuration(1_000 * Math.abs(offset))} ${offset > 0 ? "ahead" : "behind"}.`,
      next: "Mend the time service of its host.",
    });
  if (days !== null && days < MIN_CERTIFICATE_DAYS)
    found.push({
      code: "certificate_expiring",
      nodes: [name],
      text: `The certificate of ${name} ${days > 0 ? `ends within ${Math.ceil(days)} d` : "has ended"}.`,
      next: "Renew it. Nothing has to be restarted.",
    });
  if (siblings > MAX_SIBLINGS)
    found.push({
      code: "sibling_explosion",
      nodes: [name],
      text: `Gets at ${name} find keys with more than ${MAX_SIBLINGS} values.`,
      next: "Let the client that writes them read, merge and write back.",
    });
  return found;
}
