import type { GcMetrics } from "../../test/simulator/scale-gc.ts";
import type { ClusterMetrics, NodeTraffic } from "../../test/simulator/scale-metrics.ts";
import type { RingCosts } from "./ring-costs.ts";

/** Formats the scale measurements as Markdown tables, with a fitted growth law for each figure. */

export function markdownReport(clusters: readonly ClusterMetrics[], costs: readonly RingCosts[]): string {
  return [...clusterTables(clusters), costsTable(costs)].join("\n\n");
}

export function gcTable(runs: readonly GcMetrics[]): string {
  const rows = runs.map(({ nodes, stalls, rounds, completed, collected, bytesPerKey }) =>
    [nodes, stalls, rounds, completed, collected, bytesPerKey].map(formatInteger).join(" | "),
  );
  const header = "nodes | stalls | rounds | completed | keys collected | bytes per key";
  return [header, "--: | --: | --: | --: | --: | --:", ...rows].map((line) => `| ${line} |`).join("\n");
}

/** A table row: how to extract a figure from a cluster's results, and how to format it. */
interface Row {
  readonly title: string;
  readonly extract: (cluster: ClusterMetrics) => number;
  readonly format: (value: number) => string;
}

function clusterTables(clusters: readonly ClusterMetrics[]): string[] {
  if (clusters.length === 0) return [];
  const kinds = [...new Set(clusters.flatMap(({ idle: idleRows }) => [...idleRows.keys()]))].sort();
  const longest = [...new Set(clusters.flatMap((cluster) => [...cluster.largest.keys()]))].sort();
  const idleRows: Row[] = kinds.flatMap((kind) => [
    {
      title: `${kind}, messages/s`,
      extract: ({ idle: sent }) => sent.get(kind)?.messages ?? 0,
      format: decimals,
    },
    {
      title: `${kind}, bytes/s`,
      extract: ({ idle: sent }) => sent.get(kind)?.bytes ?? 0,
      format: formatInteger,
    },
  ]);
  const total = (field: keyof NodeTraffic, { idle: sent }: ClusterMetrics): number =>
    [...sent.values()].reduce((all, each) => all + each[field], 0);
  idleRows.push(
    { title: "**total, messages/s**", extract: (cluster) => total("messages", cluster), format: decimals },
    { title: "**total, bytes/s**", extract: (cluster) => total("bytes", cluster), format: formatInteger },
  );
  const lengths: Row[] = longest.map((kind) => ({
    title: kind,
    extract: (cluster) => cluster.largest.get(kind) ?? 0,
    format: formatInteger,
  }));
  return [
    table("epoch propagation", clusters, SPREAD_ROWS),
    table("idle traffic per node", clusters, idleRows),
    table("cluster startup", clusters, START_ROWS),
    table("largest message, bytes", clusters, lengths),
  ];
}

const SPREAD_ROWS: readonly Row[] = [
  row("time to decide, ms, mean", ({ decided }) => mean(decided.map(({ decidedMs }) => decidedMs))),
  row("time to decide, ms, worst", ({ decided }) => worst(decided.map(({ decidedMs }) => decidedMs))),
  row("proposer broadcast: active on all nodes, ms, mean", ({ decided }) =>
    mean(decided.map(({ allMs }) => allMs)),
  ),
  row("proposer broadcast: active on all nodes, ms, worst", ({ decided }) =>
    worst(decided.map(({ allMs }) => allMs)),
  ),
  row("Paxos traffic, messages", ({ decided }) => mean(decided.map(({ messages }) => messages))),
  row("Paxos traffic, KB", ({ decided }) => mean(decided.map(({ bytes }) => bytes)) / 1_000),
  row(
    "Paxos traffic from the proposer, KB",
    ({ decided }) => mean(decided.map(({ proposerBytes }) => proposerBytes)) / 1_000,
  ),
  row(
    "gossip only: active on half of the nodes, s, mean",
    ({ gossiped }) => seconds(gossiped, "halfMs", mean),
    1,
  ),
  row("gossip only: active on all nodes, s, mean", ({ gossiped }) => seconds(gossiped, "allMs", mean), 1),
  row("gossip only: active on all nodes, s, worst", ({ gossiped }) => seconds(gossiped, "allMs", worst), 1),
  row("every node knows that all have it, s, mean", ({ gossiped }) => seconds(gossiped, "knownMs", mean), 1),
  row(
    "every node knows that all have it, s, worst",
    ({ gossiped }) => seconds(gossiped, "knownMs", worst),
    1,
  ),
  row(
    "traffic per node until then, KB",
    ({ gossiped }) => mean(gossiped.map(({ bytesPerNode }) => bytesPerNode)) / 1_000,
  ),
];

const START_ROWS: readonly Row[] = [
  row("discovery: messages per node", ({ boot }) => boot.messages),
  row("discovery: KB per node", ({ boot }) => boot.bytes / 1_000),
  row("bootstrap: first ring active on all nodes, ms", ({ bootstrap: form }) => form.bootstrapMs),
  row("bootstrap: messages per node", ({ bootstrap: form }) => form.messages),
  row("bootstrap: KB per node", ({ bootstrap: form }) => form.bytes / 1_000),
];

function row(title: string, extract: Row["extract"], digits = 0): Row {
  return { title, extract, format: (value) => (digits === 0 ? formatInteger(value) : value.toFixed(digits)) };
}

function seconds(
  gossiped: ClusterMetrics["gossiped"],
  field: "halfMs" | "allMs" | "knownMs",
  extract: (values: readonly number[]) => number,
): number {
  return extract(gossiped.map((spread) => spread[field])) / 1_000;
}

/** A column for each cluster, then the fitted growth law and its extrapolation to 1,000 nodes. */
function table(title: string, clusters: readonly ClusterMetrics[], rows: readonly Row[]): string {
  const header = [title, ...clusters.map(({ nodes }) => `${nodes}`), "grows as", "1,000 (extrapolated)"];
  const lines = rows.map(({ title: name, extract, format }) => {
    const points = clusters.map((cluster) => ({ nodes: cluster.nodes, value: extract(cluster) }));
    const cells = points.map(({ value }) => format(value));
    const isFittable = points.length >= 3 && points.every(({ value }) => value > 0);
    const growth = isFittable ? fitGrowth(points) : undefined;
    return [name, ...cells, growth?.law ?? "", growth === undefined ? "" : format(growth.at(1_000))];
  });
  return markdownTable(header, lines);
}

function costsTable(costs: readonly RingCosts[]): string {
  const header = ["nodes", "Q", "initial claim", "plan a join", "plan a leave", "preview", "digest", "parse"];
  header.push("routes", "routes, changing", "document KB", "heap KB", "gossip digest KB");
  const lines = costs.map((cost) => [
    formatInteger(cost.nodes),
    formatInteger(cost.partitions),
    ...[cost.claimMs, cost.planJoinMs, cost.planLeaveMs, cost.previewMs].map(milliseconds),
    ...[cost.digestMs, cost.parseMs, cost.routesMs, cost.changingRoutesMs].map(milliseconds),
    ...[cost.documentBytes, cost.heapBytes, cost.gossipDigestBytes].map((bytes) =>
      formatInteger(bytes / 1_000),
    ),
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

function formatInteger(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}

function decimals(value: number): string {
  return value >= 100 ? formatInteger(value) : value.toFixed(2);
}

function milliseconds(value: number): string {
  return value >= 10 ? formatInteger(value) : value.toFixed(value >= 1 ? 1 : 2);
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

const BASIS_FUNCTIONS: readonly (readonly [Law, (nodes: number) => number])[] = [
  ["1", () => 1],
  ["log n", Math.log2],
  ["n", (nodes) => nodes],
  ["n²", (nodes) => nodes * nodes],
];

/**
 * Fits c + k·f(n), with c and k non-negative, by minimizing the sum of squared relative errors. If two laws
 * fit about equally well, it picks the slower-growing one, because a few points cannot justify more.
 */
function fitGrowth(points: readonly Point[]): Growth {
  const fits = BASIS_FUNCTIONS.map(([law, basis]) => fitLaw(law, basis, points));
  const best = Math.min(...fits.map(({ error }) => error));
  const { law, at } = fits.find(({ error }) => error <= ABOUT_EQUAL * best + NOISE * points.length)!;
  return { law, at };
}

const ABOUT_EQUAL = 1.5;
/** Relative errors of 5 % are ignored. */
const NOISE = 0.05 ** 2;

function fitLaw(
  law: Law,
  basis: (nodes: number) => number,
  points: readonly Point[],
): Growth & { readonly error: number } {
  // Weighted least squares for value = c + k·basis, with each equation divided by its value.
  let [ones, basisSum, squares, values, products] = [0, 0, 0, 0, 0];
  for (const { nodes, value } of points) {
    const weight = 1 / Math.max(value, Number.MIN_VALUE) ** 2;
    const x = basis(nodes);
    ones += weight;
    basisSum += weight * x;
    squares += weight * x * x;
    values += weight * value;
    products += weight * x * value;
  }
  const determinant = ones * squares - basisSum * basisSum;
  const isConstant = law === "1" || Math.abs(determinant) < 1e-12 * ones * squares;
  let k = isConstant ? 0 : (ones * products - basisSum * values) / determinant;
  let c = isConstant ? values / ones : (squares * values - basisSum * products) / determinant;
  if (k < 0) [k, c] = [0, values / ones];
  if (c < 0) [c, k] = [0, products / squares];
  const at = (nodes: number): number => c + k * basis(nodes);
  const error = points.reduce((sum, { nodes, value }) => sum + (at(nodes) / value - 1) ** 2, 0);
  return { law, at, error };
}
