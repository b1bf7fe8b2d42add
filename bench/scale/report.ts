import type { ClusterFigures, SentByNode } from "../../test/simulator/scale-figures.ts";
import type { RingCosts } from "./ring-costs.ts";

/** Formats the scale measurements as Markdown tables, with a fitted growth law for each figure. */


export function markdownReport(clusters: readonly ClusterFigures[], costs: readonly RingCosts[]): string {
  return [...clusterTables(clusters), costsTable(costs)].join("\n\n");
}

/** A table row: how to extract a figure from a cluster's results, and how to format it. */
interface Row {
  readonly title: string;
  readonly of: (cluster: ClusterFigures) => number;
  readonly show: (value: number) => string;
}

function clusterTables(clusters: readonly ClusterFigures[]): string[] {
  if (clusters.length === 0) return [];
  const kinds = [...new Set(clusters.flatMap(({ rest }) => [...rest.keys()]))].sort();
  const longest = [...new Set(clusters.flatMap((cluster) => [...cluster.longest.keys()]))].sort();
  const rest: Row[] = kinds.flatMap((kind) => [
    { title: `${kind}, messages/s`, of: ({ rest: sent }) => sent.get(kind)?.messages ?? 0, show: decimals },
    { title: `${kind}, bytes/s`, of: ({ rest: sent }) => sent.get(kind)?.bytes ?? 0, show: whole },
  ]);
  const total = (field: keyof SentByNode, { rest: sent }: ClusterFigures): number =>
    [...sent.values()].reduce((all, each) => all + each[field], 0);
  rest.push(
    { title: "**all, messages/s**", of: (cluster) => total("messages", cluster), show: decimals },
    { title: "**all, bytes/s**", of: (cluster) => total("bytes", cluster), show: whole },
  );
  const lengths: Row[] = longest.map((kind) => ({
    title: kind,
    of: (cluster) => cluster.longest.get(kind) ?? 0,
    show: whole,
  }));
  return [
    table("an epoch", clusters, SPREAD_ROWS),
    table("a node at rest sends", clusters, rest),
    table("a cluster comes up", clusters, START_ROWS),
    table("longest message, bytes", clusters, lengths),
  ];
}

const SPREAD_ROWS: readonly Row[] = [
  row("decided after, ms, mean", ({ decided }) => mean(decided.map(({ decidedMs }) => decidedMs))),
  row("decided after, ms, worst", ({ decided }) => worst(decided.map(({ decidedMs }) => decidedMs))),
  row("told by its proposer: served by all after, ms, mean", ({ decided }) =>
    mean(decided.map(({ allMs }) => allMs)),
  ),
  row("told by its proposer: served by all after, ms, worst", ({ decided }) =>
    worst(decided.map(({ allMs }) => allMs)),
  ),
  row("ballots, votes and words of the decision, messages", ({ decided }) =>
    mean(decided.map(({ messages }) => messages)),
  ),
  row("the same, KB", ({ decided }) => mean(decided.map(({ bytes }) => bytes)) / 1_000),
  row(
    "of it sent by the proposer, KB",
    ({ decided }) => mean(decided.map(({ bytesOfProposer }) => bytesOfProposer)) / 1_000,
  ),
  row(
    "by gossip alone: served by half after, s, mean",
    ({ gossiped }) => seconds(gossiped, "halfMs", mean),
    1,
  ),
  row("by gossip alone: served by all after, s, mean", ({ gossiped }) => seconds(gossiped, "allMs", mean), 1),
  row(
    "by gossip alone: served by all after, s, worst",
    ({ gossiped }) => seconds(gossiped, "allMs", worst),
    1,
  ),
  row("known of all by all after, s, mean", ({ gossiped }) => seconds(gossiped, "knownMs", mean), 1),
  row("known of all by all after, s, worst", ({ gossiped }) => seconds(gossiped, "knownMs", worst), 1),
  row(
    "until then sent by a node, KB",
    ({ gossiped }) => mean(gossiped.map(({ bytesPerNode }) => bytesPerNode)) / 1_000,
  ),
];

const START_ROWS: readonly Row[] = [
  row("all meet all: messages of a node", ({ boot }) => boot.messages),
  row("all meet all: KB of a node", ({ boot }) => boot.bytes / 1_000),
  row("first ring served by all after, ms", ({ form }) => form.formedMs),
  row("until then: messages of a node", ({ form }) => form.messages),
  row("until then: KB of a node", ({ form }) => form.bytes / 1_000),
];

function row(title: string, of: Row["of"], digits = 0): Row {
  return { title, of, show: (value) => (digits === 0 ? whole(value) : value.toFixed(digits)) };
}

function seconds(
  gossiped: ClusterFigures["gossiped"],
  field: "halfMs" | "allMs" | "knownMs",
  of: (values: readonly number[]) => number,
): number {
  return of(gossiped.map((spread) => spread[field])) / 1_000;
}

/** A column for each cluster, then the fitted growth law and its extrapolation to 1,000 nodes. */
function table(title: string, clusters: readonly ClusterFigures[], rows: readonly Row[]): string {
  const header = [title, ...clusters.map(({ nodes }) => `${nodes}`), "grows as", "1,000 by that"];
  const lines = rows.map(({ title: name, of, show }) => {
    const points = clusters.map((cluster) => ({ nodes: cluster.nodes, value: of(cluster) }));
    const cells = points.map(({ value }) => show(value));
    const isFittable = points.length >= 3 && points.every(({ value }) => value > 0);
    const growth = isFittable ? growthOf(points) : undefined;
    return [name, ...cells, growth?.law ?? "", growth === undefined ? "" : show(growth.at(1_000))];
  });
  return markdownTable(header, lines);
}

function costsTable(costs: readonly RingCosts[]): string {
  const header = ["nodes", "Q", "first claim", "plan a join", "plan a leave", "preview", "digest", "parse"];
  header.push("routes", "routes, changing", "document KB", "heap KB", "gossip digest KB");
  const lines = costs.map((cost) => [
    whole(cost.nodes),
    whole(cost.partitions),
    ...[cost.claimMs, cost.planJoinMs, cost.planLeaveMs, cost.previewMs].map(milliseconds),
    ...[cost.digestMs, cost.parseMs, cost.routesMs, cost.changingRoutesMs].map(milliseconds),
    ...[cost.documentBytes, cost.heapBytes, cost.gossipDigestBytes].map((bytes) => whole(bytes / 1_000)),
  ]);
  return markdownTable(header, lines);
}

function markdownTable(header: readonly string[], lines: readonly (readonly string[])[]): string {
  const rule = header.map((_, column) => (column === 0 ? "---" : "---:"));
  return [header, rule, ...lines].map((cells) => `| ${cells.join(" | ")} |`).join("\n");
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

function worst(values: readonly number[]): number {
  return Math.max(...values);
}

function whole(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}

function decimals(value: number): string {
  return value >= 100 ? whole(value) : value.toFixed(2);
}

function milliseconds(value: number): string {
  return value >= 10 ? whole(value) : value.toFixed(value >= 1 ? 1 : 2);
}

/** How a figure grows with the number of nodes, n. */
export interface Growth {
  readonly law: Law;
  /** Evaluates the law for this many nodes. */
  readonly at: (nodes: number) => number;
}

export type Law = "1" | "log n" | "n" | "n²";

export interface Point {
  readonly nodes: number;
  readonly value: number;
}

const SHAPES: readonly (readonly [Law, (nodes: number) => number])[] = [
  ["1", () => 1],
  ["log n", Math.log2],
  ["n", (nodes) => nodes],
  ["n²", (nodes) => nodes * nodes],
];

/**
 * Fits c + k·f(n), with c and k non-negative, by minimizing the sum of squared relative errors. If two laws
 * fit about equally well, it picks the slower-growing one, because a few points cannot justify more.
 */
function growthOf(points: readonly Point[]): Growth {
  const fits = SHAPES.map(([law, shape]) => fitted(law, shape, points));
  const best = Math.min(...fits.map(({ error }) => error));
  const { law, at } = fits.find(({ error }) => error <= ABOUT_EQUAL * best + NOISE * points.length)!;
  return { law, at };
}

const ABOUT_EQUAL = 1.5;
/** Relative errors of 5 % are ignored. */
const NOISE = 0.05 ** 2;

function fitted(
  law: Law,
  shape: (nodes: number) => number,
  points: readonly Point[],
): Growth & { readonly error: number } {
  // Weighted least squares for value = c + k·basis, with each equation divided by its value.
  let [ones, ofShape, squares, values, products] = [0, 0, 0, 0, 0];
  for (const { nodes, value } of points) {
    const weight = 1 / Math.max(value, Number.MIN_VALUE) ** 2;
    const x = shape(nodes);
    ones += weight;
    ofShape += weight * x;
    squares += weight * x * x;
    values += weight * value;
    products += weight * x * value;
  }
  const determinant = ones * squares - ofShape * ofShape;
  const isConstant = law === "1" || Math.abs(determinant) < 1e-12 * ones * squares;
  let k = isConstant ? 0 : (ones * products - ofShape * values) / determinant;
  let c = isConstant ? values / ones : (squares * values - ofShape * products) / determinant;
  if (k < 0) [k, c] = [0, values / ones];
  if (c < 0) [c, k] = [0, products / squares];
  const at = (nodes: number): number => c + k * shape(nodes);
  const error = points.reduce((sum, { nodes, value }) => sum + (at(nodes) / value - 1) ** 2, 0);
  return { law, at, error };
}
