import { type Attempt, type Comparison, outcomeOf, type Rounds, type Row } from "./comparison.ts";
import { disturbancesOf } from "./disturbance.ts";
import { WARM_SHARE } from "./jit.ts";
import { median } from "./median.ts";
import { type Workload, WORKLOADS } from "./workloads.ts";

/** Summarizes a comparison, and formats it as Markdown and as an SVG chart. */

type Measure = (attempt: Attempt) => number;

const throughputOf: Measure = ({ throughput }) => throughput;
export const cpuMsOf: Measure = ({ cpuSeconds, succeeded }) => (1_000 * cpuSeconds) / succeeded;

const labelOf = ({ system, level }: Row): string => `${system}, ${level}`;

const roundsOf = ({ saturated, fixedRate, alone = [] }: Row): Rounds => [
  ...saturated,
  ...fixedRate,
  ...alone,
];

/** The median, the lowest and the highest value over the rounds, or why there are none. */
function summarize(rounds: Rounds, measure: Measure): [number, number, number] | string {
  const outcome = outcomeOf(rounds);
  if (typeof outcome === "string") return outcome;
  const values = outcome.map(measure);
  return [median(values), Math.min(...values), Math.max(...values)];
}

/** Two significant digits, because rounds differ by more than the third. */
export const formatFigure = (value: number): string =>
  value.toLocaleString("en-US", { maximumSignificantDigits: 2 });

function formatMedian(rounds: Rounds, measure: Measure): string {
  const summary = summarize(rounds, measure);
  return typeof summary === "string" ? summary : formatFigure(summary[0]);
}

function formatRange(rounds: Rounds, measure: Measure): string {
  const summary = summarize(rounds, measure);
  if (typeof summary === "string") return summary;
  const [middle, low, high] = summary.map(formatFigure);
  return `${middle} (${low}–${high})`;
}

const formatAlone = ({ alone }: Row, percentile: "p50Ms" | "p99Ms"): string =>
  alone === undefined ? "–" : formatMedian(alone, (attempt) => attempt[percentile]);

/** Disturbed attempts count too, so that a repeat cannot hide a failure. */
export const failedIn = (rounds: Rounds): number =>
  rounds.flat().reduce((sum, { failed }) => sum + failed, 0);

/** The sentence that says when, where and on which commit of DynamoKV a figure was measured. */
export function describeRun(run: { date: string; machine: string; version: string }): string {
  return `Measured on ${run.date} on ${run.machine}, with DynamoKV \`${run.version}\`.`;
}

/** DynamoKV is the first of the systems. */
function describeComparison({ date, machine, systems: [own, ...others] }: Comparison): string {
  const versions = new Intl.ListFormat("en").format(others.map(({ name, version }) => `${name} ${version}`));
  return `${describeRun({ date, machine, version: own!.version })} The other systems were ${versions}.`;
}

/** Runs of the same plan on the same systems, each on new clusters. */
export type Runs = readonly [Comparison, ...Comparison[]];

/** The rows of all runs that have this row's workload, system and level. */
function rowsLike(runs: Runs, workload: Workload, { system, level }: Row): Row[] {
  return runs
    .flatMap(({ results }) => results.find((result) => result.workload === workload)?.rows ?? [])
    .filter((row) => row.system === system && row.level === level);
}

/** The range of the runs' medians. A run without a figure is named beside it. */
function formatMedians(runs: readonly Rounds[], measure: Measure): string {
  const summaries = runs.map((rounds) => summarize(rounds, measure));
  const medians = summaries.flatMap((summary) => (typeof summary === "string" ? [] : summary[0]));
  const ends = medians.length === 0 ? [] : [Math.min(...medians), Math.max(...medians)];
  const range = [...new Set(ends.map(formatFigure))].join("–");
  const reasons = new Set(summaries.filter((summary) => typeof summary === "string"));
  return [range, ...reasons].filter(Boolean).join(", ") || "–";
}

/** A table of capacities, with a row per workload and a column per system and level. */
export function markdownOverview(runs: Runs): string {
  const { results } = runs[0];
  const columns = results[0]!.rows;
  const lines = results.map(({ workload, rows }) => {
    const cells = columns.map(({ system, level }) => {
      const own = rows.filter((row) => row.system === system);
      // A workload to which the levels do not apply has one row for all of them.
      const row = own.find((each) => each.level === level) ?? own[0];
      if (row === undefined) return "–";
      const rounds = rowsLike(runs, workload, row).map(({ saturated }) => saturated);
      const failed = failedIn(rounds.flat());
      return formatMedians(rounds, throughputOf) + (failed === 0 ? "" : ` (${formatInteger(failed)} failed)`);
    });
    return [WORKLOADS[workload].title, ...cells];
  });
  return markdownTable(["Requests per second", ...columns.map(labelOf)], lines, 1);
}

/** A table of the medians of gets and puts, at the fixed rate and alone, with a column per system and level. */
export function markdownLatencies(runs: Runs): string {
  const measures: [string, "fixedRate" | "alone", Measure][] = [
    [", p50", "fixedRate", ({ p50Ms }) => p50Ms],
    [", p99", "fixedRate", ({ p99Ms }) => p99Ms],
    [", CPU time", "fixedRate", cpuMsOf],
    [" alone, p50", "alone", ({ p50Ms }) => p50Ms],
  ];
  const results = runs[0].results.filter(({ workload }) => workload in LATENCY_WORKLOADS);
  const lines = results.flatMap(({ workload, rows }) =>
    measures.map(([name, load, measure]) => [
      `${LATENCY_WORKLOADS[workload]}${name}`,
      ...rows.map((row) =>
        formatMedians(
          rowsLike(runs, workload, row)
            .map((each) => each[load])
            .filter((rounds) => rounds !== undefined),
          measure,
        ),
      ),
    ]),
  );
  const table = markdownTable(["Milliseconds", ...results[0]!.rows.map(labelOf)], lines, 1);
  return `${table}\n\n${describeComparison(runs[0])}`;
}

const LATENCY_WORKLOADS: Readonly<Record<string, string>> = { "uniform-get": "Get", overwrite: "Put" };

/** A table with a row per workload, system and level, followed by the conditions of the measurement. */
export function markdownReport(comparison: Comparison): string {
  const lines = comparison.results.flatMap(({ workload, rate, rows }) =>
    rows.map((row, i) => [
      i === 0 ? `${WORKLOADS[workload].title}, ${formatInteger(rate)}/s` : "",
      labelOf(row),
      formatRange(row.saturated, throughputOf),
      formatMedian(row.saturated, cpuMsOf),
      formatRange(row.fixedRate, cpuMsOf),
      formatRange(row.fixedRate, ({ p50Ms }) => p50Ms),
      formatRange(row.fixedRate, ({ p99Ms }) => p99Ms),
      formatAlone(row, "p50Ms"),
      formatAlone(row, "p99Ms"),
      formatInteger(failedIn(roundsOf(row))),
    ]),
  );
  const headings = [
    "Workload, fixed rate",
    "System, level",
    "Capacity/s",
    "CPU at capacity, ms",
    "CPU, ms",
    "p50, ms",
    "p99, ms",
    "Alone p50, ms",
    "Alone p99, ms",
    "Failed",
  ];
  const conditions = listConditions(comparison).map((condition) => `- ${condition}.`);
  return [markdownTable(headings, lines, 2), "", describeComparison(comparison), "", ...conditions].join(
    "\n",
  );
}

function listConditions(comparison: Comparison): string[] {
  const { nodeVersion, systems, plan, jitWarmups, results, problems } = comparison;
  const rows = results.flatMap((result) => result.rows);
  return [
    `Each figure is from ${plan.rounds} rounds of ${plan.seconds} s, and DynamoKV ran on Node.js ${nodeVersion}`,
    ...systems.map(({ name, version, settings }) => {
      const disturbances = describeDisturbances(rows.filter(({ system }) => system === name));
      return `${name} \`${version}\` stored ${formatInteger(plan.keys)} keys. Settings: ${settings}. ${disturbances}`;
    }),
    ...jitWarmups.map(({ system, seconds, shares }) => {
      const cold = plan.workloads.filter((workload) => (shares[workload] ?? 1) >= WARM_SHARE);
      const note = cold.length === 0 ? "" : `, which did not finish the warm-up of ${cold.join(", ")}`;
      return `${system}'s JVM was first warmed up for ${formatInteger(seconds)} s${note}`;
    }),
    ...[...new Set(problems)].map((problem) => `**A step failed**: ${problem}`),
  ];
}

function describeDisturbances(rows: readonly Row[]): string {
  const rounds = rows.flatMap(roundsOf);
  const repeated = rounds.filter((attempts) => attempts.length > 1).length;
  const causes = rounds.flat().flatMap(disturbancesOf);
  const reasons = new Intl.ListFormat("en").format(
    [...new Set(causes)].map((name) => {
      const count = causes.filter((cause) => cause === name).length;
      return `${name} disturbed ${count} ${count === 1 ? "attempt" : "attempts"}`;
    }),
  );
  const others = median(rounds.flat().map(({ othersSeconds, coreSeconds }) => othersSeconds / coreSeconds));
  return (
    `Of its ${rounds.length} rounds, ${repeated} had to be repeated${reasons && `, because ${reasons}`}. ` +
    `During its rounds, the other systems typically used ${formatInteger(100 * others)} % of the cores`
  );
}

/** In pixels. */
const CHART = { width: 720, top: 46, barLeft: 345, barWidth: 315, barHeight: 15, barGap: 2, groupGap: 12 };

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

/** A group of bars per workload, on one scale. A bar summarizes the rounds of all runs. */
export function svgChart(runs: Runs): string {
  const [{ date, machine, systems }] = runs;
  const results = runs[0].results.map(({ workload, rows }) => ({
    workload,
    rows: rows.map((row) => ({
      ...row,
      saturated: rowsLike(runs, workload, row).flatMap(({ saturated }) => saturated),
    })),
  }));
  const { width, top, barLeft, barWidth, barHeight, barGap, groupGap } = CHART;
  const summaries = results.flatMap(({ rows }) => rows.map((row) => summarize(row.saturated, throughputOf)));
  const max = Math.max(...summaries.map((summary) => (typeof summary === "string" ? 0 : summary[2])));
  const lengthOf = (value: number): number => Math.round((barWidth * value) / max);
  const drawBar = (row: Row, y: number): string[] => {
    const summary = summarize(row.saturated, throughputOf);
    if (typeof summary === "string") return [svgText(barLeft, y + 12, summary, 'class="note"')];
    const [middle, low, high] = summary;
    return [
      `<rect class="${row.system === systems[0]!.name ? "bar" : "baseline"}" x="${barLeft}" y="${y}" width="${lengthOf(middle)}" height="${barHeight}" rx="2"/>`,
      `<rect x="${barLeft + lengthOf(low)}" y="${y + 7}" width="${lengthOf(high) - lengthOf(low)}" height="1.5"/>`,
      svgText(barLeft + lengthOf(high) + 6, y + 12, formatFigure(middle)),
    ];
  };
  const groups = [];
  let y = top;
  for (const { workload, rows } of results) {
    groups.push(svgText(16, y + 12, WORKLOADS[workload].title, 'font-weight="600"'));
    for (const row of rows) {
      const label = labelOf(row).replaceAll("&", "&amp;");
      groups.push(svgText(barLeft - 8, y + 12, label, 'text-anchor="end"'), ...drawBar(row, y));
      y += barHeight + barGap;
    }
    y += groupGap;
  }
  const height = y + 37;
  const elements = [
    `<style>${CHART_STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    `<text x="16" y="26" font-weight="600">Requests per second that three nodes on one machine served (higher is better)</text>`,
    ...groups,
    `<text class="note" x="16" y="${height - 27}">Every system syncs a put to disk before it answers. Cassandra was configured to do so.</text>`,
    `<text class="note" x="16" y="${height - 12}">Median and range of the rounds. ${machine}, ${date}.</text>`,
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${elements.join("\n  ")}\n</svg>\n`;
}

export const svgText = (x: number, y: number, content: string, attributes = ""): string =>
  `<text x="${x}" y="${y}"${attributes && ` ${attributes}`}>${content}</text>`;

export const formatInteger = (value: number): string => Math.round(value).toLocaleString("en-US");

const markdownRow = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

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
