import {
  type Comparison,
  cpuUsPerRequest,
  type Pair,
  type Sample,
  type WorkloadResult,
  WORKLOADS,
} from "./comparison.ts";
import { median } from "./median.ts";

/** Summarizes a comparison, and formats it as Markdown and as an SVG chart. */

interface Summary {
  readonly title: string;
  /** The median over the rounds. */
  readonly cpuUs: Pair<number>;
  /** DynamoKV's CPU time per request divided by the other system's, for each round. */
  readonly ratios: readonly number[];
  readonly memoryMib: Pair<number>;
  readonly failed: Pair<number>;
}

function summarize({ workload, rounds }: WorkloadResult): Summary {
  const perSystem = (reduce: (samples: Sample[]) => number): Pair<number> => [
    reduce(rounds.map(([own]) => own)),
    reduce(rounds.map(([, other]) => other)),
  ];
  return {
    title: WORKLOADS[workload].title,
    cpuUs: perSystem((samples) => median(samples.map(cpuUsPerRequest))),
    ratios: rounds.map(([own, other]) => cpuUsPerRequest(own) / cpuUsPerRequest(other)),
    memoryMib: perSystem((samples) => Math.max(...samples.map(({ memoryMib }) => memoryMib))),
    failed: perSystem((samples) => samples.reduce((sum, { failed }) => sum + failed, 0)),
  };
}

/** A table with a row per workload, followed by the conditions of the measurement. */
export function markdownReport({ date, machine, nodeVersion, systems, plan, results }: Comparison): string {
  const both = (pair: Pair<number>): string => pair.map(formatInteger).join(" / ");
  const rows = results.map(summarize).map(({ title, cpuUs, ratios, memoryMib, failed }) => {
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
    return [title, both(cpuUs), `${median(ratios).toFixed(2)} (${range})`, both(memoryMib), both(failed)];
  });
  return [
    `Each pair of figures is ${systems[0].name} / ${systems[1].name}.`,
    "",
    markdownRow(["Workload", "CPU µs per request", "Ratio (range)", "MiB per node", "Failed requests"]),
    markdownRow(["---", "---:", "---:", "---:", "---:"]),
    ...rows.map(markdownRow),
    "",
    `- Measured on ${date} with Node.js ${nodeVersion} on ${machine}.`,
    `- ${formatInteger(plan.keys)} stored keys; per workload, ${plan.warmupSeconds} s of warm-up and ` +
      `${plan.rounds} × ${plan.seconds} s of measurement.`,
    ...systems.map(({ name, version, settings }) => `- ${name} \`${version}\`: ${settings}.`),
  ].join("\n");
}

/** In pixels. */
const CHART = { width: 640, top: 66, rowHeight: 46, barLeft: 116, barWidth: 430, barHeight: 16 };

/** The chart has its own background, so it stays readable on a page whose theme is not the browser's. */
const CHART_STYLE = `
    svg { font: 13px system-ui, sans-serif; fill: #1f2328 }
    .background { fill: #ffffff; stroke: #d1d9e0 }
    .note { fill: #59636e; font-size: 11px }
    .system-0 { fill: #0969da }
    .system-1 { fill: #afb8c1 }
    @media (prefers-color-scheme: dark) {
      svg { fill: #f0f6fc }
      .background { fill: #0d1117; stroke: #3d444d }
      .note { fill: #9198a1 }
      .system-0 { fill: #58a6ff }
      .system-1 { fill: #59636e }
    }`;

/** A pair of bars per workload. Each pair has its own scale, because a large put costs as much as many gets. */
export function svgChart({ date, machine, systems, results }: Comparison): string {
  const { width, top, rowHeight, barLeft, barWidth, barHeight } = CHART;
  const height = top + results.length * rowHeight + 22;
  const legend = systems.flatMap(({ name, version }, i) => [
    `<rect class="system-${i}" x="${barLeft + i * 180}" y="40" width="12" height="12" rx="2"/>`,
    `<text x="${barLeft + i * 180 + 18}" y="51">${name} ${version}</text>`,
  ]);
  const rows = results.map(summarize).flatMap(({ title, cpuUs }, row) => {
    const rowTop = top + row * rowHeight;
    const bars = cpuUs.flatMap((us, i) => {
      const [y, length] = [rowTop + i * (barHeight + 2), Math.round((barWidth * us) / Math.max(...cpuUs))];
      return [
        `<rect class="system-${i}" x="${barLeft}" y="${y}" width="${length}" height="${barHeight}" rx="2"/>`,
        `<text x="${barLeft + length + 6}" y="${y + 13}">${formatInteger(us)} µs</text>`,
      ];
    });
    return [`<text x="16" y="${rowTop + barHeight + 5}">${title}</text>`, ...bars];
  });
  const elements = [
    `<style>${CHART_STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    `<text x="16" y="26" font-weight="600">CPU time per request, summed over three nodes (lower is better)</text>`,
    ...legend,
    ...rows,
    `<text class="note" x="16" y="${height - 12}">Each pair of bars has its own scale. ${machine}, ${date}.</text>`,
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${elements.join("\n  ")}\n</svg>\n`;
}

export const formatInteger = (value: number): string => Math.round(value).toLocaleString("en-US");

export const markdownRow = (cells: readonly string[]): string => `| ${cells.join(" | ")} |`;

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
