import type { LargeClusterResult } from "../../test/simulator/large-cluster.ts";
import type { Attempt, Plan, Rounds, Row } from "../comparison.ts";
import { disturbancesOf } from "../disturbance.ts";
import { median } from "../median.ts";
import {
  CHART_STYLE,
  cpuMsOf,
  describeRun,
  failedIn,
  formatFigure,
  formatInteger,
  markdownTable,
  svgText,
} from "../report.ts";
import type { Workload } from "../workloads.ts";

/** The stored results of `make bench BENCH=scale`, and their tables and charts. */

export const PARTS = ["keys", "low-memory", "nodes", "simulator"] as const;
export type PartName = (typeof PARTS)[number];

/** The parts can be from different runs, and one that has not run yet is missing. */
export type ScaleResults = Partial<Record<PartName, Part>>;

export interface Part {
  /** YYYY-MM-DD, in UTC. */
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  /** The commit. */
  readonly version: string;
  readonly clusters: ClusterResult[];
  readonly simulations: LargeClusterResult[];
  /** The steps that failed, and why. */
  readonly problems: string[];
}

export interface ClusterResult {
  readonly name: string;
  readonly keys: number;
  readonly plan: Plan;
  readonly requests: readonly (Row & { readonly workload: Workload })[];
  /** Whether it stands for several separate clusters, of which only the requests are measured. */
  readonly isControl?: true;
  /** Undefined if the step failed. */
  readonly costs: ClusterCosts | undefined;
  readonly join: JoinResult | undefined;
}

/** Of one node. */
export interface ClusterCosts {
  /** Resident memory without file pages, of the largest node after the requests. */
  readonly memoryMib: number;
  readonly diskMib: number;
  /** Per second. */
  readonly idleCpuMs: number;
  /** Per second: the messages that it sends, without the overhead of TLS and TCP. */
  readonly idleBytes: number;
  /** From the start of its process until it is ready, after a clean shutdown and after SIGKILL. */
  readonly restartSeconds: number;
  readonly crashRestartSeconds: number;
}

export interface JoinResult {
  /** From the start of the new node's process until all nodes serve with the new ring. */
  readonly seconds: number;
  readonly succeeded: number;
  readonly failed: number;
  /** Their distinct causes, such as "timeout". */
  readonly failures: readonly string[];
  readonly p99Ms: number;
}

const KEYS_CHART = "benchmark-scale-keys.svg";
const NODES_CHART = "benchmark-scale-nodes.svg";
const DISTURBED = "†";

/** The median over the rounds. A round that stayed disturbed counts too, because disk reads and many nodes disturb it by themselves. */
function figureOf(rounds: Rounds, measure: (attempt: Attempt) => number): { value: number; text: string } {
  const lasts = rounds.flatMap((attempts) => attempts.slice(-1));
  if (lasts.length === 0 || lasts.length < rounds.length) return { value: 0, text: "error" };
  const value = median(lasts.map(measure));
  const isDisturbed = lasts.some((last) => disturbancesOf(last).length > 0);
  return { value, text: formatFigure(value) + (isDisturbed ? DISTURBED : "") };
}

/** Every workload, variant and cluster, in that order. */
function requestsOf(clusters: readonly ClusterResult[]): { group: string; row: Row }[] {
  const all = clusters.flatMap(({ requests }) => requests);
  const hasVariants = all.some(({ level }) => level !== all[0]!.level);
  const groupOf = ({ workload, level }: (typeof all)[number]): string =>
    (workload === "overwrite" ? "Put" : "Get") + (hasVariants ? `, ${level}` : "");
  return [...new Set(all.map(groupOf))].flatMap((group) =>
    all.filter((row) => groupOf(row) === group).map((row) => ({ group, row })),
  );
}

const clustersOf = (...parts: (Part | undefined)[]): ClusterResult[] =>
  parts.flatMap((part) => part?.clusters ?? []);

/** A section for each part that has run. The charts are linked as from bench/README.md. */
export function scaleReport(results: ScaleResults): string {
  const { keys, "low-memory": lowMemory, nodes, simulator } = results;
  const sections = [];
  if (keys !== undefined || lowMemory !== undefined)
    sections.push(
      "### More keys",
      ...clusterSection(clustersOf(keys, lowMemory), KEYS_CHART),
      conditionsOf(results, ["keys", "low-memory"]),
    );
  if (nodes !== undefined)
    sections.push(
      "### More nodes",
      ...clusterSection(nodes.clusters, NODES_CHART),
      conditionsOf(results, ["nodes"]),
    );
  if (simulator !== undefined)
    sections.push(
      "### Simulated clusters",
      simulationTable(simulator.simulations),
      "The times are virtual. That of tombstone collection includes the wait for its default interval and grace period.",
      conditionsOf(results, ["simulator"]),
    );
  return sections.join("\n\n");
}

/** Says on the page for users when and where its figures were measured. */
export function describeScaleRuns({ keys, nodes }: ScaleResults): string {
  return Object.entries({ Keys: keys, Nodes: nodes })
    .flatMap(([title, part]) => (part === undefined ? [] : `- **${title}.** ${describeRun(part)}`))
    .join("\n");
}

function clusterSection(clusters: readonly ClusterResult[], chartFile: string): string[] {
  if (clusters.length === 0) return [];
  const { rate, rounds, seconds, valueBytes } = clusters[0]!.plan;
  const requests = markdownTable(
    ["Request", "Cluster", "Capacity/s", "CPU at capacity, ms", "CPU, ms", "p50, ms", "p99, ms", "Failed"],
    requestsOf(clusters).map(({ group, row: { system, saturated, fixedRate } }) => [
      group,
      system,
      figureOf(saturated, ({ throughput }) => throughput).text,
      figureOf(saturated, cpuMsOf).text,
      figureOf(fixedRate, cpuMsOf).text,
      figureOf(fixedRate, ({ p50Ms }) => p50Ms).text,
      figureOf(fixedRate, ({ p99Ms }) => p99Ms).text,
      formatInteger(failedIn([...saturated, ...fixedRate])),
    ]),
    2,
  );
  const method =
    `CPU time is per request and summed over the nodes. The second CPU time, p50 and p99 are at ${rate} requests per second. ` +
    `Each figure is the median of up to ${rounds} rounds of ${seconds} s, on random keys with values of ${valueBytes} bytes.` +
    (requests.includes(DISTURBED)
      ? ` ${DISTURBED} marks a figure with a round that stayed [disturbed](#method) when it was repeated.`
      : "");
  return [
    `![CPU time per request in each cluster](../docs/pictures/${chartFile})`,
    requests,
    method,
    tableOf(
      clusters.filter(({ isControl }) => !isControl),
      ({ name }) => name,
      [
        ["Keys in the cluster", ({ keys }) => formatInteger(keys)],
        ["A node's memory without file pages, MiB", ({ costs }) => costs && formatInteger(costs.memoryMib)],
        ["Its disk space, MiB", ({ costs }) => costs && formatInteger(costs.diskMib)],
        ["Its CPU time when idle, ms/s", ({ costs }) => costs?.idleCpuMs],
        ["Its messages when idle, bytes/s", ({ costs }) => costs?.idleBytes],
        ["Its start after a shutdown, s", ({ costs }) => costs?.restartSeconds],
        ["Its start after a crash, s", ({ costs }) => costs?.crashRestartSeconds],
        ["Join of one more node, s", ({ join }) => join?.seconds],
        [
          "Failed requests during the join",
          ({ join }) =>
            join && `${formatInteger(join.failed)} of ${formatInteger(join.failed + join.succeeded)}`,
        ],
        ["p99 during the join, ms", ({ join }) => join?.p99Ms],
      ],
    ),
  ];
}

function simulationTable(simulations: readonly LargeClusterResult[]): string {
  return tableOf(simulations, ({ nodes }) => `${nodes} nodes`, [
    ["Partitions", ({ partitions }) => formatInteger(partitions)],
    ["Keys", ({ keys }) => formatInteger(keys)],
    ["Requests", ({ requests }) => formatInteger(requests)],
    ["Messages between nodes per request", ({ figures }) => figures?.messagesPerRequest],
    ["Messages of an idle node, per second", ({ figures }) => figures?.idleMessages],
    ["Their size, bytes/s", ({ figures }) => figures?.idleBytes],
    ["Join of the last node, s", ({ figures }) => figures?.joinSeconds],
    ["Repair after a zone has returned, s", ({ figures }) => figures?.repairSeconds],
    ["Tombstone collection after that, s", ({ figures }) => figures?.collectionSeconds],
    ["Keys that it collected", ({ figures }) => figures && formatInteger(figures.collectedKeys)],
    ["Violations of the checkers", ({ violations }) => formatInteger(violations.length)],
  ]);
}

/** A column for each item. A row without any figure is left out. */
function tableOf<Item>(
  items: readonly Item[],
  nameOf: (item: Item) => string,
  rows: readonly (readonly [title: string, cellOf: (item: Item) => number | string | undefined])[],
): string {
  const lines = rows
    .filter(([, cellOf]) => items.some((item) => cellOf(item) !== undefined))
    .map(([title, cellOf]) => [
      title,
      ...items.map(cellOf).map((cell) => (typeof cell === "number" ? formatFigure(cell) : (cell ?? "error"))),
    ]);
  return markdownTable(["", ...items.map(nameOf)], lines, 1);
}

function conditionsOf(results: ScaleResults, names: readonly PartName[]): string {
  return names
    .flatMap((name) => {
      const part = results[name];
      if (part === undefined) return [];
      return [
        `- The part \`${name}\` ran on Node.js ${part.nodeVersion}. ${describeRun(part)}`,
        ...part.problems.map((problem) => `- **A step failed**: \`${problem.replaceAll(/[\s`]+/g, " ")}\``),
      ];
    })
    .join("\n");
}

/** The SVG files, by name. */
export function scaleCharts({ keys, "low-memory": lowMemory, nodes }: ScaleResults): Record<string, string> {
  const charts = { [KEYS_CHART]: clustersOf(keys, lowMemory), [NODES_CHART]: clustersOf(nodes) };
  return Object.fromEntries(
    Object.entries(charts)
      .filter(([, clusters]) => clusters.length > 0)
      .map(([file, clusters]) => [file, drawChart(clusters)]),
  );
}

/** In pixels. */
const CHART = {
  width: 720,
  top: 34,
  barLeft: 320,
  barWidth: 330,
  barHeight: 15,
  rowHeight: 18,
  groupGap: 12,
};

/** A group of bars for each kind of request, on one scale. */
function drawChart(clusters: readonly ClusterResult[]): string {
  const { width, top, barLeft, barWidth, barHeight, rowHeight, groupGap } = CHART;
  const bars = requestsOf(clusters).map(({ group, row }) => ({
    group,
    label: row.system,
    ...figureOf(row.saturated, cpuMsOf),
  }));
  const max = Math.max(Number.MIN_VALUE, ...bars.map(({ value }) => value));
  const elements = [];
  let y = top;
  for (const [i, { group, label, value, text }] of bars.entries()) {
    if (group !== bars[i - 1]?.group) {
      y += groupGap;
      elements.push(svgText(16, y + 12, group, 'font-weight="600"'));
    }
    const length = Math.round((barWidth * value) / max);
    elements.push(
      svgText(barLeft - 8, y + 12, label, 'text-anchor="end"'),
      `<rect class="bar" x="${barLeft}" y="${y}" width="${length}" height="${barHeight}" rx="2"/>`,
      svgText(barLeft + length + 6, y + 12, text),
    );
    y += rowHeight;
  }
  const height = y + 14;
  const frame = [
    `<style>${CHART_STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    svgText(
      16,
      26,
      "CPU time per request at capacity, summed over the nodes, in ms (lower is better)",
      'font-weight="600"',
    ),
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${[...frame, ...elements].join("\n  ")}\n</svg>\n`;
}
