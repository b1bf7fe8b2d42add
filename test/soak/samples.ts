import { median } from "../../bench/median.ts";
import { CHART_STYLE, formatInteger, svgText } from "../../bench/report.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { heapMibOf, residentMemoryOf } from "./memory.ts";

/** What the soak test measures, how fast that grows, and its chart. */

export const MEASURES = {
  anonymousMib: "Resident memory without file pages (MiB)",
  heapMib: "Objects and buffers after a collection (MiB)",
  cacheMib: "Read cache (MiB)",
  descriptors: "Open descriptors",
  rows: "Rows",
  diskMib: "Databases and their logs (MiB)",
  cpuMsPerCall: "CPU time of one node per client call (ms)",
  callsPerSecond: "Client calls per second",
};
export type Measure = keyof typeof MEASURES;

export interface Sample extends Record<Measure | "minute" | "cpuSeconds" | "calls", number> {
  /** The resident memory, by owner. */
  readonly ownersMib: Readonly<Record<string, number>>;
}

/** The values of all samples, by the title of what was measured. */
export interface Series {
  readonly minutes: readonly number[];
  readonly values: Readonly<Record<string, readonly number[]>>;
}

const MIB = 1024 ** 2;

/** Scrapes the node, and returns a function that looks up a metric without labels. */
export async function readMetrics(node: FaultNode): Promise<(name: string) => number> {
  const response = await fetch(`http://${node.admin}/metrics`, { headers: { connection: "close" } });
  const text = await response.text();
  return (name) => {
    const match = new RegExp(`^${name} (\\S+)$`, "m").exec(text);
    if (match === null) throw new Error(`${node.name} has no metric ${name}`);
    return Number(match[1]);
  };
}

/** Measures one node, except for `heapMib`, which is that of a node that collects its garbage. Rates are since the `previous` sample. */
export async function takeSample(
  { measured, collecting }: Record<"measured" | "collecting", FaultNode>,
  { minute, calls }: Pick<Sample, "minute" | "calls">,
  previous: Pick<Sample, "minute" | "calls" | "cpuSeconds">,
): Promise<Sample> {
  const metric = await readMetrics(measured);
  const files = ["data", "data_wal", "hint", "hint_wal"];
  const cpuSeconds = metric("process_cpu_seconds_total");
  return {
    minute,
    calls,
    cpuSeconds,
    ...residentMemoryOf(measured),
    heapMib: heapMibOf(collecting),
    cacheMib: metric("dynamokv_storage_read_cache_bytes") / MIB,
    descriptors: metric("process_open_fds"),
    rows: metric("dynamokv_storage_data_rows"),
    diskMib: files.reduce((sum, file) => sum + metric(`dynamokv_storage_${file}_bytes`), 0) / MIB,
    cpuMsPerCall: (1_000 * (cpuSeconds - previous.cpuSeconds)) / Math.max(1, calls - previous.calls),
    callsPerSecond: (calls - previous.calls) / (60 * (minute - previous.minute)),
  };
}

export function toSeries(samples: readonly Sample[]): Series {
  const listOf = (valueOf: (sample: Sample) => number): number[] =>
    samples.map((each) => Number(valueOf(each).toFixed(2)));
  const owners = new Set(samples.flatMap(({ ownersMib }) => Object.keys(ownersMib)));
  const values: Record<string, number[]> = {};
  for (const [measure, title] of Object.entries(MEASURES))
    values[title] = listOf((each) => each[measure as Measure]);
  for (const owner of owners) values[`${owner} (MiB)`] = listOf(({ ownersMib }) => ownersMib[owner] ?? 0);
  return { minutes: listOf(({ minute }) => minute), values };
}

/**
 * The growth per hour in the second half of the run. It is the median of the slopes between all pairs of samples
 * (Theil–Sen), which the peaks of a backup or of garbage hardly affect.
 */
export function slopeOf({ minutes, values }: Series, title: string): number {
  const first = minutes.findIndex((minute) => minute >= minutes.at(-1)! / 2);
  const series = values[title]!;
  const slopes = [];
  for (let i = first; i < minutes.length; i++)
    for (let j = i + 1; j < minutes.length; j++)
      slopes.push((series[j]! - series[i]!) / (minutes[j]! - minutes[i]!));
  return 60 * median(slopes);
}

/**
 * The most that a measure may grow per hour, by the least length of the run. In a short run, a slope has few samples, and
 * V8 is still compiling. The resident memory has no bound, because V8 and malloc grow in steps even after an hour.
 */
const MAX_SLOPES: readonly { minutes: number; perHour: Partial<Record<Measure, number>> }[] = [
  { minutes: 120, perHour: { heapMib: 1, descriptors: 4, rows: 500 } },
  { minutes: 60, perHour: { heapMib: 30, descriptors: 4, rows: 500 } },
  { minutes: 0, perHour: { heapMib: 30, descriptors: 80, rows: 6_000 } },
];

/** Describes each measure that grows faster than a run of this length allows, or has too few samples for a slope. */
export function findLeaks(series: Series): string[] {
  const { perHour } = MAX_SLOPES.find(({ minutes }) => series.minutes.at(-1)! >= minutes)!;
  return Object.entries(perHour).flatMap(([measure, maxSlope]) => {
    const title = MEASURES[measure as Measure];
    const slope = slopeOf(series, title);
    return slope <= maxSlope
      ? []
      : `${title}: ${slope.toFixed(2)} per hour, but at most ${maxSlope} is allowed`;
  });
}

/** In pixels. */
const PANEL = { width: 230, height: 80, left: 56, top: 36, columnWidth: 300, rowHeight: 136, columns: 3 };

/** An SVG with one panel for each series, from zero to its maximum. */
export function drawSeries({ minutes, values }: Series): string {
  const { width, height, left, top, columnWidth, rowHeight, columns } = PANEL;
  const end = minutes.at(-1)!;
  const label = (x: number, y: number, text: string): string =>
    svgText(x, y, text, 'class="note" text-anchor="end"');
  const panels = Object.entries(values).map(([title, series], i) => {
    const max = Math.ceil(1.1 * Math.max(1, ...series));
    const points = series.map(
      (value, j) =>
        `${((width * minutes[j]!) / end).toFixed(1)},${(height * (1 - Math.max(0, value) / max)).toFixed(1)}`,
    );
    return `<g transform="translate(${left + (i % columns) * columnWidth} ${top + Math.floor(i / columns) * rowHeight})">
      <text y="-10" font-size="12">${title}</text>
      <rect class="background" width="${width}" height="${height}"/>
      ${label(-6, 8, formatInteger(max))}${label(-6, height, "0")}${label(width, height + 15, `${Math.round(end)} minutes`)}
      <polyline fill="none" stroke="#2f81f7" stroke-width="1.5" points="${points.join(" ")}"/>
    </g>`;
  });
  const size = `width="${left / 2 + columns * columnWidth}" height="${10 + Math.ceil(panels.length / columns) * rowHeight}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>
    <style>${CHART_STYLE}</style>
    <rect class="background" width="100%" height="100%"/>
    ${panels.join("\n")}
  </svg>\n`;
}
