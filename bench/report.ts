import { type Comparison, cpuUsPerRequest, type TimedSample, type WorkloadResult } from "./comparison.ts";
import { type JitWarmup, WARM_SHARE } from "./jit.ts";
import { median } from "./median.ts";
import { WORKLOADS } from "./workloads.ts";

/** Summarizes a comparison, and formats it as Markdown and as an SVG chart. */

/** What one system did in one workload. */
interface Summary {
  readonly name: string;
  /** The median over the rounds. */
  readonly cpuUs: number;
  /** Its CPU time per request divided by the baseline's, for each round. */
  readonly ratios: readonly number[];
  readonly memoryMib: number;
  readonly failed: number;
}

/** Leaves out the systems that have no sample. */
function summarize({ rounds }: WorkloadResult, systems: Comparison["systems"]): Summary[] {
  return systems.flatMap(({ name }, i) => {
    const samples = rounds.flatMap((round) => round[i] ?? []);
    if (samples.length === 0) return [];
    return {
      name,
      cpuUs: median(samples.map(cpuUsPerRequest)),
      ratios: ratiosOf(rounds, i, cpuUsPerRequest),
      memoryMib: Math.max(...samples.map(({ memoryMib }) => memoryMib)),
      failed: samples.reduce((sum, { failed }) => sum + failed, 0),
    };
  });
}

/**
 * A table of CPU time, with a row per workload of small values and a column per system, last first. It gives ratios,
 * because a cluster that shares its cores with others needs more time per request than it would alone.
 */
export function markdownOverview(comparison: Comparison): string {
  const { date, machine, jitWarmups } = comparison;
  const systems = comparison.systems.toReversed();
  const names = systems.slice(0, -1).map(({ name }) => name);
  const results = comparison.results.filter(({ workload }) => workload !== "large-put");
  const rows = results.flatMap((result) => {
    const summaries = summarize(result, comparison.systems).filter(({ ratios }) => ratios.length > 0);
    const cells = names.map((name) => {
      const own = summaries.find((summary) => summary.name === name);
      if (own === undefined) return "–";
      const ratio = `${median(own.ratios).toFixed(1)} ×`;
      return own.failed === 0 ? ratio : `${ratio} (failed: ${formatInteger(own.failed)})`;
    });
    return summaries.length === 0 ? [] : [[WORKLOADS[result.workload].title, ...cells]];
  });
  return [
    markdownTable([`CPU time per request, relative to ${systems.at(-1)!.name}`, ...names], rows, 1),
    "",
    `Measured on ${date} on ${machine}: ${systems.map(({ name, version }) => `${name} \`${version}\``).join(", ")}.`,
    ...jitWarmups.map((warmup) => describeJitWarmup(warmup, comparison)),
  ].join("\n");
}

function describeJitWarmup({ system, seconds, shares }: JitWarmup, { plan }: Comparison): string {
  const workloads = plan.workloads.filter((workload) => workload !== "large-put");
  const isWarm = workloads.every((workload) => (shares[workload] ?? 1) < WARM_SHARE);
  return `${system}'s JVM was first warmed up for ${seconds} s${isWarm ? "" : ", which was not enough for all workloads"}.`;
}

/** How many cores the last system kept busy at the fixed rate, summed over its nodes. */
export function markdownCores({ results }: Comparison): string {
  const rows = results.flatMap(({ workload, latencies = [], fixedRateRounds = [] }) => {
    const [latency, samples] = [latencies.at(-1), fixedRateRounds.flatMap((round) => round.at(-1) ?? [])];
    if (!latency || samples.length === 0) return [];
    const coresAt = (rate: number): string =>
      ((median(samples.map(cpuUsPerRequest)) * rate) / 1e6).toFixed(2);
    return [[WORKLOADS[workload].title, formatInteger(latency.rate), coresAt(latency.rate), coresAt(1_000)]];
  });
  return markdownTable(["Workload", "Requests/s", "Busy cores", "Cores per 1,000 requests/s"], rows, 1);
}

/** Tables of cost and latency with a row per workload and system, followed by the conditions of the measurement. */
export function markdownReport(comparison: Comparison): string {
  const { systems, results } = comparison;
  const rows = results.flatMap((result) =>
    summarize(result, systems).map(({ name, cpuUs, ratios, memoryMib, failed }, i) => {
      const title = i === 0 ? WORKLOADS[result.workload].title : "";
      return [
        title,
        name,
        formatInteger(cpuUs),
        formatRatios(ratios),
        formatInteger(memoryMib),
        formatInteger(failed),
      ];
    }),
  );
  const headings = [
    "Workload",
    "System",
    "CPU µs per request",
    `Ratio to ${systems[0]!.name} (range)`,
    "MiB per node",
    "Failed requests",
  ];
  const latencyRows = results.flatMap((result) => formatLatencies(result, systems));
  const fixedRateRows = results.flatMap((result) => formatFixedRate(result, systems));
  const fixedRateHeadings = [
    "At the fixed rate",
    "System",
    "CPU µs per request",
    ...["CPU", "p50", "p99"].map((name) => `${name} ratio (range)`),
  ];
  return [
    markdownTable(headings, rows, 2),
    "",
    ...(latencyRows.length === 0 ? [] : [markdownTable(LATENCY_HEADINGS, latencyRows, 2), ""]),
    ...(fixedRateRows.length === 0 ? [] : [markdownTable(fixedRateHeadings, fixedRateRows, 2), ""]),
    ...listConditions(comparison).map((condition) => `- ${condition}.`),
  ].join("\n");
}

function listConditions({
  date,
  machine,
  nodeVersion,
  systems,
  plan,
  jitWarmups,
  results,
  problems,
}: Comparison): string[] {
  const missing = plan.workloads.slice(results.length);
  return [
    `Measured on ${date} with Node.js ${nodeVersion} on ${machine}`,
    `${plan.rounds} rounds of ${plan.seconds} s per workload, after a warm-up of up to ${formatInteger(plan.warmupRequests)} requests per node`,
    ...systems.map(
      ({ name, version, settings, preloadedKeys = plan.keys }) =>
        `${name} (\`${version}\`): ${settings}; ${formatInteger(preloadedKeys)} stored keys`,
    ),
    ...jitWarmups.map(({ system, seconds, shares }) => {
      const list = Object.entries(shares).map(([workload, share]) => `${workload} ${formatPercent(share)}`);
      return `The compiler's share of ${system}'s CPU time after its own warm-up of ${seconds} s: ${list.join(", ")}`;
    }),
    ...[...new Set(problems)].map((problem) => `**A step failed** and is left out: ${problem}`),
    ...(missing.length === 0 ? [] : [`**The run ended early**, before ${missing.join(", ")}`]),
  ];
}

const formatMs = (ms: number): string => ms.toFixed(ms < 1 ? 2 : 1);
const formatPercent = (share: number): string => `${Number((100 * share).toFixed(1))} %`;

const LATENCY_HEADINGS = [
  "Workload",
  "System",
  "One client, ms",
  "Capacity/s",
  "Fixed rate/s",
  "p50, ms",
  "p99, ms",
  "Slowest, ms",
  "Failed",
  "Stolen, ms",
  "Major page faults",
];

function formatLatencies(
  { workload, latencies = [] }: WorkloadResult,
  systems: Comparison["systems"],
): string[][] {
  const measured = latencies.flatMap((latency, i) => (latency ? { ...latency, name: systems[i]!.name } : []));
  return measured.map(({ name, oneClientMs, capacity, rate, p50Ms, p99Ms, maxMs, ...counts }, i) => [
    i === 0 ? WORKLOADS[workload].title : "",
    name,
    formatMs(oneClientMs),
    ...[capacity, rate].map(formatInteger),
    ...[p50Ms, p99Ms, maxMs].map(formatMs),
    ...[counts.failed, counts.stolenMs, counts.majorFaults].map(formatInteger),
  ]);
}

function formatFixedRate(
  { workload, fixedRateRounds: rounds = [] }: WorkloadResult,
  systems: Comparison["systems"],
): string[][] {
  const measures = [cpuUsPerRequest, ({ p50Ms }: TimedSample) => p50Ms, ({ p99Ms }: TimedSample) => p99Ms];
  return systems
    .flatMap(({ name }, i) => {
      const costs = rounds.flatMap((round) => round[i] ?? []).map(cpuUsPerRequest);
      const ratios = measures.map((measure) => formatRatios(ratiosOf(rounds, i, measure)));
      return costs.length === 0 ? [] : [[name, formatInteger(median(costs)), ...ratios]];
    })
    .map((cells, row) => [row === 0 ? WORKLOADS[workload].title : ""].concat(cells));
}

/** The measure of system `i`, divided by the baseline's, for each round that has both. */
function ratiosOf<S>(
  rounds: readonly (readonly (S | null)[])[],
  i: number,
  measure: (sample: S) => number,
): number[] {
  return rounds.flatMap(({ 0: baseline, [i]: own }) =>
    i > 0 && baseline && own ? measure(own) / measure(baseline) : [],
  );
}

function formatRatios(ratios: readonly number[]): string {
  if (ratios.length === 0) return "";
  return `${median(ratios).toFixed(2)} (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`;
}

/** In pixels. */
const CHART = { width: 720, top: 46, barLeft: 290, barWidth: 345, barHeight: 15, barGap: 2, groupGap: 12 };

/** The chart has its own background, so it stays readable on a page whose theme is not the browser's. */
export const CHART_STYLE = `
    svg { font: 13px system-ui, sans-serif; fill: #1f2328 }
    .background { fill: #ffffff; stroke: #d1d9e0 }
    .note { fill: #59636e; font-size: 11px }
    .bar { fill: #0969da }
    .baseline { fill: #afb8c1 }
    @media (prefers-color-scheme: dark) {
      svg { fill: #f0f6fc }
      .background { fill: #0d1117; stroke: #3d444d }
      .note { fill: #9198a1 }
      .bar { fill: #58a6ff }
      .baseline { fill: #59636e }
    }`;

/** A group of bars per workload. Each group has its own scale, because a large put costs as much as many gets. */
export function svgChart({ date, machine, systems, results }: Comparison): string {
  const { width, top, barLeft, barWidth, barHeight, barGap, groupGap } = CHART;
  const groupHeight = systems.length * (barHeight + barGap) + groupGap;
  const height = top + results.length * groupHeight + 22;
  const groups = results.flatMap((result, group) => {
    const groupTop = top + group * groupHeight;
    const summaries = summarize(result, systems).toReversed();
    const maxUs = Math.max(...summaries.map(({ cpuUs }) => cpuUs));
    const bars = summaries.flatMap(({ name, cpuUs }, i) => {
      const [y, length] = [groupTop + i * (barHeight + barGap), Math.round((barWidth * cpuUs) / maxUs)];
      return [
        `<text x="${barLeft - 8}" y="${y + 13}" text-anchor="end">${name}</text>`,
        `<rect class="${name === systems.at(-1)!.name ? "bar" : "baseline"}" x="${barLeft}" y="${y}" width="${length}" height="${barHeight}" rx="2"/>`,
        `<text x="${barLeft + length + 6}" y="${y + 13}">${formatInteger(cpuUs)} µs</text>`,
      ];
    });
    return [
      `<text x="16" y="${groupTop + 13}" font-weight="600">${WORKLOADS[result.workload].title}</text>`,
      ...bars,
    ];
  });
  const elements = [
    `<style>${CHART_STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    `<text x="16" y="26" font-weight="600">CPU time per request, summed over all nodes (lower is better)</text>`,
    ...groups,
    `<text class="note" x="16" y="${height - 12}">All systems saturated at once. Each workload has its own scale. ${machine}, ${date}.</text>`,
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${elements.join("\n  ")}\n</svg>\n`;
}

export const svgText = (x: number, y: number, content: string, attributes = ""): string =>
  `<text x="${x}" y="${y}"${attributes && ` ${attributes}`}>${content}</text>`;

export const formatInteger = (value: number): string => Math.round(value).toLocaleString("en-US");

export const markdownRow = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

/** The columns after the first `textColumns` are aligned to the right. */
export function markdownTable(
  headings: readonly string[],
  rows: readonly (readonly string[])[],
  textColumns: number,
): string {
  const alignments = headings.map((_, column) => (column < textColumns ? "---" : "---:"));
  return [headings, alignments, ...rows].map(markdownRow).join("\n");
}

/**
 * Replaces the generated section of a hand-written page: the text between `<!-- generated: NAME -->` and the
 * next `<!-- end -->`. Throws if the page has no such section.
 */
export function replaceGeneratedSection(page: string, name: string, content: string): string {
  const [start, end] = [`<!-- generated: ${name} -->`, "<!-- end -->"];
  const from = page.indexOf(start);
  const to = page.indexOf(end, from);
  if (from < 0 || to < 0) throw new Error(`the page has no section "${start} … ${end}"`);
  return `${page.slice(0, from + start.length)}\n\n${content}\n\n${page.slice(to)}`;
}
