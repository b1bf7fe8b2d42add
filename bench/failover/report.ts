import { CHART_STYLE, formatInteger, markdownTable, svgText as text } from "../report.ts";
import {
  DEADLINE_MS,
  type FailoverResults,
  RATE,
  SECONDS,
  SLOW_MS,
  type Summary,
  type View,
  VIEWS,
} from "./summary.ts";

/** The table and the chart of the failover benchmark. */

const VIEW_NAMES = Object.keys(VIEWS) as View[];

export function failoverReport(results: FailoverResults): string {
  const runs = Object.entries(results);
  const rows = VIEW_NAMES.flatMap((view) =>
    runs
      .flatMap(([title, views]) => (views[view] ? { ...views[view], title } : []))
      .map(({ title, requests, failedGets, failedPuts, slow, slowestMs, longestGapMs }, i) => [
        i === 0 ? VIEWS[view].join(": ") : "",
        title,
        ...[requests, failedGets, failedPuts, slow, Math.max(...slowestMs), longestGapMs].map(formatInteger),
      ]),
  );
  const counts = ["Requests", "Failed gets", "Failed puts", `Over ${SLOW_MS} ms`];
  const table = markdownTable(["Fault", "System", ...counts, "Slowest, ms", "Longest gap, ms"], rows, 2);
  const notes = runs.map(([title, views]) => {
    const measurements = Object.values(views);
    const setups = measurements.map(
      ({ version, settings, date, machine, warmupSeconds }) =>
        `\`${version}\`, ${settings}. Measured on ${date} on ${machine}, after a warm-up of ${warmupSeconds} s.`,
    );
    const bursts = measurements.flatMap(({ jitWarmup: jit }) =>
      jit
        ? `${jit.seconds} s (${Math.round(100 * jit.shares["ycsb-a"]!)} % of the CPU time still went to compiling)`
        : [],
    );
    const jit = `Before that, its clusters got bursts of load for ${[...new Set(bursts)].join(" and ")}.`;
    return [`- ${title}:`, ...new Set(setups), ...(bursts.length > 0 ? [jit] : [])].join(" ");
  });
  return `${table}\n\n${notes.join("\n")}\n`;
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
  const runs = Object.entries(results);
  const { width, left, top, panelWidth, columnGap, plotHeight, rowHeight } = CHART;
  const bottom = top + (runs.length - 1) * rowHeight + plotHeight;
  const height = bottom + 66;
  const columnX = (column: number): number => left + column * (panelWidth + columnGap);
  const { faultSeconds, machine, date } = runs[0]![1].kill!;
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
  const rows = runs.flatMap(([title, views], row) => {
    const y = top + row * rowHeight;
    const [system, victim = ""] = title.split(", ");
    return [
      text(16, y + 28, system!, BOLD),
      text(16, y + 43, victim, NOTE),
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
  const load = `${RATE} gets and puts per second, no retries, ${DEADLINE_MS / 1_000} s timeout`;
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
      height - 27,
      "The price: during a cut, DynamoKV's gets can be stale, and one side's put can overwrite the other's. etcd and Cassandra (QUORUM) fail instead.",
      NOTE,
    ),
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

function panel({ requests, failedGets, failedPuts, slowestMs, failedPercent }: Summary): string[] {
  const { panelWidth, plotHeight } = CHART;
  const step = panelWidth / slowestMs.length;
  const failed = failedGets + failedPuts;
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
