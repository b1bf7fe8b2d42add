import { CHART_STYLE, describeRun, formatInteger, markdownTable, svgText as text } from "../report.ts";
import {
  DEADLINE_MS,
  type FailoverResults,
  isDisturbed,
  type Measurement,
  RATE,
  SECONDS,
  type Summary,
  type View,
  VIEWS,
} from "./summary.ts";

/** The table and the chart of the failover benchmark. */

const VIEW_NAMES = Object.keys(VIEWS) as View[];

/** Each row of DynamoKV is followed by the row of Cassandra that it compares with. */
function rowsOf({ measurements }: FailoverResults) {
  const rows = new Map<
    string,
    { system: string; level: string; rank: number; views: Partial<Record<View, Summary>> }
  >();
  for (const { system, summaries } of measurements) {
    const levels = [...new Set(summaries.map(({ level }) => level))];
    for (const summary of summaries) {
      const { level, view } = summary;
      // The strictest levels come last. A repeated measurement replaces the earlier one.
      const row = rows.get(system + level) ?? {
        system,
        level,
        rank: levels.indexOf(level) - levels.length,
        views: {},
      };
      rows.set(system + level, { ...row, views: { ...row.views, [view]: summary } });
    }
  }
  return [...rows.values()].sort((a, b) => a.rank - b.rank);
}

const lastAttempts = (measurements: readonly Measurement[]): Measurement[] => [
  ...new Map(measurements.map((each) => [each.system + each.fault, each])).values(),
];

export function describeFailoverRun({ date, machine, measurements }: FailoverResults): string {
  const version = measurements.find(({ system }) => system === "DynamoKV")?.version;
  return version === undefined
    ? `Measured on ${date} on ${machine}.`
    : describeRun({ date, machine, version });
}

export function failoverReport(results: FailoverResults): string {
  const headings = [
    "System, level",
    "Node killed",
    "Node frozen",
    "Network partition, majority side",
    "Network partition, minority side",
  ];
  const table = (describe: (summary: Summary) => string): string => {
    const rows = rowsOf(results).map(({ system, level, views }) => [
      `${system} \`${level}\``,
      ...VIEW_NAMES.map((view) => (views[view] ? describe(views[view]) : "")),
    ]);
    return markdownTable(headings, rows, headings.length);
  };
  const notes = [...new Set(results.measurements.map(({ system }) => system))].map((system) => {
    const all = results.measurements.filter((measurement) => measurement.system === system);
    const counted = lastAttempts(all);
    const most = (figure: "cores" | "compilerCores"): number =>
      Math.max(...counted.map((one) => one[figure]));
    const compiling =
      most("compilerCores") > 0 ? `, and up to ${most("compilerCores")} for JIT compilation alone` : "";
    const warmup = Math.min(...counted.map(({ warmupSeconds }) => warmupSeconds));
    const disturbed = counted
      .filter(isDisturbed)
      .map(
        ({ fault, stolenPercent }) =>
          ` **Every attempt to measure the ${fault} was disturbed.** In the last one, the hypervisor stole ${Math.round(stolenPercent)} % of the CPU time.`,
      );
    const repeats = all.length - counted.length;
    const repeated =
      repeats === 0
        ? ""
        : ` ${repeats} ${repeats === 1 ? "attempt was" : "attempts were"} discarded and repeated.`;
    return (
      `- ${system} \`${all[0]!.version}\` was warmed up for ${warmup} s. Its nodes used up to ${most("cores")} cores${compiling}.` +
      `${repeated}${disturbed.join("")}`
    );
  });
  return [
    "These requests failed:",
    table(describeFailures),
    "The slowest successful request took this long:",
    table(({ slowestMs }) => `${formatInteger(Math.max(...slowestMs))} ms`),
    describeFailoverRun(results),
    notes.join("\n"),
  ].join("\n\n");
}

function describeFailures({ requests, failed }: Summary): string {
  const parts = Object.entries(failed).flatMap(([operation, kinds]) => {
    const total = Object.values(kinds).reduce((sum, count) => sum + count, 0);
    return total === 0 ? [] : `${formatInteger(total)} ${operation}`;
  });
  return parts.length === 0 ? "none" : `${parts.join(" and ")}, of ${formatInteger(requests)} requests`;
}

/** In pixels. A panel has a line for its label, then the plot. */
const CHART = {
  width: 880,
  left: 158,
  top: 126,
  panelWidth: 166,
  columnGap: 14,
  plotHeight: 60,
  rowHeight: 94,
};

const STYLE = `${CHART_STYLE}
    .fault { fill: #818b98; opacity: 0.16 }
    .grid { stroke: #818b98; opacity: 0.35 }
    .latency { fill: none; stroke: #0969da; stroke-width: 1.5; stroke-linejoin: round; stroke-linecap: round }
    .failed { fill: #d1242f }
    @media (prefers-color-scheme: dark) {
      .latency { stroke: #58a6ff }
      .failed { fill: #ff6a69 }
    }`;

const rect = (name: string, ...box: [x: number, y: number, width: number, height: number]): string => {
  const [x, y, width, height] = box.map((value) => Number(value.toFixed(2)));
  return `<rect class="${name}" x="${x}" y="${y}" width="${width}" height="${height}"/>`;
};
const [BOLD, NOTE] = ['font-weight="600"', 'class="note"'];

/** A row of panels per system, and a column per group of clients. All panels have the same scales. */
export function failoverChart(results: FailoverResults): string {
  const runs = rowsOf(results);
  const { width, left, top, panelWidth, columnGap, plotHeight, rowHeight } = CHART;
  const bottom = top + (runs.length - 1) * rowHeight + plotHeight;
  const height = bottom + 81;
  const columnX = (column: number): number => left + column * (panelWidth + columnGap);
  const { faultSeconds, machine, date } = results;
  const seconds = SECONDS.before + faultSeconds + SECONDS.after;
  const offsetOf = (sinceFault: number): number =>
    Math.round((panelWidth * (SECONDS.before + sinceFault)) / seconds);
  const headings = VIEW_NAMES.flatMap((view, column) => [
    text(columnX(column), top - 44, VIEWS[view][0], BOLD),
    text(columnX(column), top - 29, VIEWS[view][1], NOTE),
    ...[0, faultSeconds / 2, faultSeconds].map((time) =>
      text(columnX(column) + offsetOf(time), bottom + 15, `${time} s`, `${NOTE} text-anchor="middle"`),
    ),
  ]);
  const rows = runs.flatMap(({ system, level, views }, row) => {
    const y = top + row * rowHeight;
    return [
      text(16, y + 28, system, BOLD),
      text(16, y + 43, level.replace("&", "&amp;"), 'font-size="12"'),
      ...(system === "etcd" ? [text(16, y + 57, "loses its leader", NOTE)] : []),
      ...GRID.map(([ms, label]) => text(left - 6, y + depthOf(ms) + 4, label, `${NOTE} text-anchor="end"`)),
      ...VIEW_NAMES.flatMap((view, column) => {
        const faultEnd = view === "kill" ? panelWidth : offsetOf(faultSeconds);
        return [
          `<g transform="translate(${columnX(column)} ${y})">`,
          rect("fault", offsetOf(0), 0, faultEnd - offsetOf(0), plotHeight),
          ...panel(views[view]!),
          "</g>",
        ];
      }),
    ];
  });
  const load = `${RATE} gets and puts per second in each row, no retries, ${DEADLINE_MS / 1_000} s timeout`;
  const caveats = new Set(
    lastAttempts(results.measurements).flatMap((each) => [
      ...(isDisturbed(each) ? [`The machine disturbed ${each.system}'s ${each.fault}.`] : []),
      ...(each.compilerCores > 0 ? [`${each.system}'s JVMs were still compiling.`] : []),
    ]),
  );
  const elements = [
    `<style>${STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    text(16, 28, "What clients see while nodes of a five-node cluster fail", `${BOLD} font-size="16"`),
    `<path class="latency" d="M16 47h18"/>`,
    text(40, 51, "slowest successful request"),
    rect("failed", 226, 41, 12, 12),
    text(244, 51, "share of requests that fail (full height: all)"),
    rect("fault", 534, 41, 18, 12),
    text(558, 51, "while the fault lasts"),
    ...headings,
    ...rows,
    text(
      16,
      height - 42,
      "In the first two rows, gets can be stale, and one side's put can overwrite the other's. A put waits for two disks in the first row, and for one in the second.",
      NOTE,
    ),
    text(16, height - 27, `The counts cover the whole panel. ${[...caveats].join(" ")}`, NOTE),
    text(16, height - 12, `${load}. One run on ${machine}, ${date}.`, NOTE),
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${elements.join("\n  ")}\n</svg>\n`;
}

const GRID = [
  [10, "10 ms"],
  [100, "100 ms"],
  [1_000, "1 s"],
] as const;

/** How far below the top of a plot a latency is. The scale is logarithmic, from 2 ms to the deadline. */
const depthOf = (ms: number): number =>
  Math.round(CHART.plotHeight * Math.min(1, Math.log(DEADLINE_MS / ms) / Math.log(DEADLINE_MS / 2)));

function panel({ requests, failed: { gets, puts }, slowestMs, failedPercent }: Summary): string[] {
  const { panelWidth, plotHeight } = CHART;
  const step = panelWidth / slowestMs.length;
  const failed = [gets, puts].flatMap((kinds) => Object.values(kinds)).reduce((sum, count) => sum + count, 0);
  const xOf = (interval: number): string => (interval * step).toFixed(1);
  const bars = failedPercent.map(
    (percent, i) => `V${(plotHeight * (1 - percent / 100)).toFixed(1)}H${xOf(i + 1)}`,
  );
  // The line breaks where nothing succeeded.
  const line = slowestMs.map((ms, i) =>
    ms === 0 ? "" : `${slowestMs[i - 1] ? "L" : "M"}${xOf(i + 0.5)} ${depthOf(ms)}h0`,
  );
  const label = `${formatInteger(failed)} of ${formatInteger(requests)} failed`;
  return [
    failed === 0
      ? text(0, -6, "none failed", 'font-size="12"')
      : text(0, -6, label, `class="failed" font-size="12" ${BOLD}`),
    `<path class="grid" d="${GRID.map(([ms]) => `M0 ${depthOf(ms) + 0.5}h${panelWidth}`).join("")}"/>`,
    `<path class="failed" opacity="0.6" d="M0 ${plotHeight}${bars.join("")}V${plotHeight}z"/>`,
    `<path class="latency" d="${line.join("")}"/>`,
  ];
}
