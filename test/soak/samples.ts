import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { median } from "../../bench/median.ts";
import { CHART_STYLE } from "../../bench/report.ts";
import { anonymousMibOf } from "../../bench/system.ts";
import type { FaultNode } from "../faults/harness/fault-node.ts";

/** What the soak test measures, and its chart. */

const MEASURES = {
  heapMib: "Heap after a collection (MiB)",
  residentMib: "Resident memory (MiB)",
  anonymousMib: "Resident memory without mapped files (MiB)",
  descriptors: "Open descriptors",
  rows: "Rows",
  diskMib: "Databases and their logs (MiB)",
  cpuMsPerCall: "CPU time of one node per client call (ms)",
  callsPerSecond: "Client calls per second",
};
export type Measure = keyof typeof MEASURES;
export type Sample = Record<Measure | "minute" | "cpuSeconds" | "calls", number>;

const MIB = 1024 ** 2;

/** Measures `node`, except for the heap, which heap-probe.cjs reports. Rates are since the `previous` sample. */
export async function takeSample(
  node: FaultNode,
  heapDirectory: string,
  { minute, calls }: Pick<Sample, "minute" | "calls">,
  previous: Pick<Sample, "minute" | "calls" | "cpuSeconds"> = { minute: 0, calls: 0, cpuSeconds: 0 },
): Promise<Sample> {
  const text = await (
    await fetch(`http://${node.admin}/metrics`, { headers: { connection: "close" } })
  ).text();
  const metric = (name: string): number => {
    const match = new RegExp(`^${name} (\\S+)$`, "m").exec(text);
    if (match === null) throw new Error(`${node.name} has no metric ${name}`);
    return Number(match[1]);
  };
  const readNumber = (file: string): number => Number(readFileSync(file, "utf8"));
  const sumMib = (bytes: number[]): number => bytes.reduce((sum, each) => sum + each, 0) / MIB;
  const heaps = readdirSync(heapDirectory).filter((name) => name.endsWith(".bytes"));
  const cpuSeconds = metric("process_cpu_seconds_total");
  return {
    minute,
    calls,
    cpuSeconds,
    heapMib: sumMib(heaps.map((name) => readNumber(path.join(heapDirectory, name)))),
    residentMib: metric("process_resident_memory_bytes") / MIB,
    anonymousMib: anonymousMibOf(readNumber(node.pidFile)),
    descriptors: metric("process_open_fds"),
    rows: metric("dynamokv_storage_data_rows"),
    diskMib: sumMib(
      ["data", "data_wal", "hint", "hint_wal"].map((file) => metric(`dynamokv_storage_${file}_bytes`)),
    ),
    cpuMsPerCall: (1_000 * (cpuSeconds - previous.cpuSeconds)) / Math.max(1, calls - previous.calls),
    callsPerSecond: (calls - previous.calls) / (60 * (minute - previous.minute)),
  };
}

/** The medians of the first and the last third after the warm-up. Each spans at least the minute between two sweeps. */
export function earlyAndLate(samples: readonly Sample[], measure: Measure): [number, number] {
  const end = samples.at(-1)!.minute;
  const start = Math.max(4, end / 3);
  const length = Math.max(1, (end - start) / 3);
  const medianFrom = (from: number): number =>
    median(
      samples.filter(({ minute }) => minute > from && minute <= from + length).map((each) => each[measure]),
    );
  return [medianFrom(start), medianFrom(end - length)];
}

/** An SVG with one panel for each measure, from zero to its maximum. */
export function drawSamples(samples: readonly Sample[]): string {
  const [width, height] = [360, 100];
  const end = samples.at(-1)!.minute;
  const label = (x: number, y: number, text: string): string =>
    `<text x="${x}" y="${y}" class="note" text-anchor="end">${text}</text>`;
  const panels = (Object.keys(MEASURES) as Measure[]).map((measure, i) => {
    const top = Math.ceil(Math.max(1, ...samples.map((each) => each[measure])));
    const points = samples.map(
      (each) =>
        `${((width * each.minute) / end).toFixed(1)},${(height * (1 - each[measure] / top)).toFixed(1)}`,
    );
    return `<g transform="translate(${56 + (i % 2) * 430} ${36 + Math.floor(i / 2) * 160})">
      <text y="-12">${MEASURES[measure]}</text>
      <rect class="background" width="${width}" height="${height}"/>
      ${label(-6, 8, String(top))}${label(-6, height, "0")}${label(width, height + 15, `${Math.round(end)} minutes`)}
      <polyline fill="none" stroke="#2f81f7" stroke-width="1.5" points="${points.join(" ")}"/>
    </g>`;
  });
  return `<svg xmlns="http://www.w3.org/2000/svg" width="870" height="645">
    <style>${CHART_STYLE}</style>
    <rect class="background" width="100%" height="100%"/>
    ${panels.join("\n")}
  </svg>\n`;
}
