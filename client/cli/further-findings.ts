import type { AdminCluster, ClusterNode, Finding } from "../../node/contract/cluster-types.ts";
import { withLevel } from "../../node/contract/cluster-verdict.ts";
import { shownDuration } from "../../node/contract/duration-text.ts";

type Found = Omit<Finding, "level">;

/** A busy node reads the clocks of the others late. */
const CLOCK_OFFSET_SECONDS_MAX = 5;
/** Both as in the alerts of the same names. */
const CERTIFICATE_DAYS_MIN = 14;
const SIBLINGS_MAX = 10;

/** What hurts nobody now, but surprises people later. */
export function furtherFindings(
  { askedNode, ring, nodes }: Pick<AdminCluster, "askedNode" | "ring" | "nodes">,
  cutOff: readonly ClusterNode[],
  views: readonly AdminCluster[],
): Finding[] {
  const found: Found[] = [];
  const versions = [...new Set(nodes.flatMap(({ answered, version }) => (answered ? [version] : [])))];
  if (versions.length > 1)
    found.push({
      code: "versions_differ",
      nodes: [],
      text: `The nodes run ${versions.length} versions: ${versions.toSorted().join(", ")}.`,
      next: "Finish the update.",
    });
  if (ring !== null && ring.readQuorum + ring.writeQuorum <= ring.replicas)
    found.push({
      code: "reads_miss_writes",
      nodes: [],
      text: `R + W is ${ring.readQuorum + ring.writeQuorum}, not more than N = ${ring.replicas}, so a get can miss the latest put.`,
      next: "Raise the quorums, unless speed matters more to you.",
    });
  for (const { name, believed, suspectedBy } of nodes)
    if (believed !== "down" && suspectedBy.length > 0)
      found.push({
        code: "links_broken",
        nodes: [name, ...suspectedBy],
        text: `${suspectedBy.join(", ")} cannot reach ${name}, but others can.`,
        next: "Check the network between them. `dynamokv members --all` shows each broken link.",
      });
  for (const { name } of cutOff)
    found.push({
      code: "links_broken",
      nodes: [name, askedNode],
      text: `${name} runs, but ${askedNode} cannot reach it.`,
      next: "Mend the network between them. Then both sides exchange what they missed by themselves.",
    });
  return [...found, ...differentQuorums(views), ...nodes.flatMap(warningsOf)].map(withLevel);
}

function differentQuorums(views: readonly AdminCluster[]): Found[] {
  const nodeWith = new Map(
    views.flatMap(({ ring, askedNode }) =>
      ring === null ? [] : [[`R=${ring.readQuorum} W=${ring.writeQuorum}`, askedNode] as const],
    ),
  );
  if (nodeWith.size < 2) return [];
  const text = `${[...nodeWith].map(([quorums, node]) => `${node} has ${quorums}`).join(", ")}.`;
  return [
    {
      code: "settings_differ",
      nodes: [...nodeWith.values()],
      text,
      next: "Start all nodes with the same quorums.",
    },
  ];
}

function warningsOf({ name, report }: ClusterNode): Found[] {
  if (report?.trends === undefined) return [];
  const { clockOffsetSeconds: offset, certificateDays: days, siblings } = report.trends;
  const found: Found[] = [];
  if (Math.abs(offset) > CLOCK_OFFSET_SECONDS_MAX)
    found.push({
      code: "clock_wrong",
      nodes: [name],
      text: `The clock of ${name} is ${shownDuration(1_000 * Math.abs(offset))} ${offset > 0 ? "ahead" : "behind"}.`,
      next: "Mend the time service of its host.",
    });
  if (days !== null && days < CERTIFICATE_DAYS_MIN)
    found.push({
      code: "certificate_ends",
      nodes: [name],
      text: `The certificate of ${name} ${days > 0 ? `ends within ${Math.ceil(days)} d` : "has ended"}.`,
      next: "Renew it. Nothing has to be restarted.",
    });
  if (siblings > SIBLINGS_MAX)
    found.push({
      code: "siblings_pile_up",
      nodes: [name],
      text: `Gets at ${name} find keys with more than ${SIBLINGS_MAX} values.`,
      next: "Let the client that writes them read, merge and write back.",
    });
  return found;
}
