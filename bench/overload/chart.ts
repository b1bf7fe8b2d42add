import { CHART_STYLE, svgText as text } from "../report.ts";
import { describeConditions, isFlood, type OverloadResults } from "./report.ts";

const COLUMNS = 3;
/** In pixels. */
const CHART = {
  width: 880,
  left: 56,
  top: 96,
  plotWidth: 230,
  plotHeight: 120,
  columnWidth: 284,
  rowHeight: 176,
};

const STYLE = `${CHART_STYLE}
    .offered { fill: #818b98; opacity: 0.25 }
    .grid { stroke: #818b98; opacity: 0.35 }
    .served { fill: none; stroke: #0969da; stroke-width: 1.5; stroke-linejoin: round }
    @media (prefers-color-scheme: dark) { .served { stroke: #58a6ff } }`;

/** Draws a panel for each flood, with a line for each of its runs. */
export function overloadChart(results: OverloadResults): string {
  const runs = results.runs.filter(isFlood);
  const { width, left, top, plotWidth, plotHeight, columnWidth, rowHeight } = CHART;
  const titles = [...new Set(runs.map(({ title }) => title))];
  const height = top + Math.ceil(titles.length / COLUMNS) * rowHeight;
  const seconds = Math.max(...runs.map(({ timeline }) => timeline.length));
  const peak = Math.max(1, ...runs.flatMap(({ timeline }) => timeline.map(({ offered }) => offered)));
  const x = (second: number): number => Math.round((plotWidth * second) / seconds);
  const y = (share: number): number => Math.round(plotHeight * (1 - share / peak));
  const multiples = (step: number, max: number): number[] =>
    Array.from({ length: Math.floor(max / step) + 1 }, (_, i) => i * step);
  const axes = [
    ...multiples(1, peak).flatMap((share) => [
      `<path class="grid" d="M0 ${y(share) + 0.5}h${plotWidth}"/>`,
      text(-6, y(share) + 4, `${100 * share} %`, 'class="note" text-anchor="end"'),
    ]),
    ...multiples(5 * Math.ceil(seconds / 30), seconds).map((second) =>
      text(x(second), plotHeight + 15, `${second} s`, 'class="note" text-anchor="middle"'),
    ),
  ];
  const panels = titles.flatMap((title, index) => {
    const timelines = runs.filter((run) => run.title === title).map(({ timeline }) => timeline);
    const steps = timelines[0]!.map(({ offered }, i) => `V${y(offered)}H${x(i + 1)}`);
    const lines = timelines.map((timeline) => timeline.map(({ served }, i) => `${x(i + 0.5)} ${y(served)}`));
    return [
      `<g transform="translate(${left + (index % COLUMNS) * columnWidth} ${top + Math.floor(index / COLUMNS) * rowHeight})">`,
      text(0, -8, title, 'font-weight="600"'),
      ...axes,
      `<path class="offered" d="M0 ${plotHeight}${steps.join("")}V${plotHeight}z"/>`,
      ...lines.map((points) => `<path class="served" d="M${points.join("L")}"/>`),
      "</g>",
    ];
  });
  const elements = [
    `<style>${STYLE}\n  </style>`,
    `<rect class="background" x="0.5" y="0.5" width="${width - 1}" height="${height - 1}" rx="6"/>`,
    text(16, 28, "Overload and recovery, as a share of the capacity", 'font-weight="600" font-size="16"'),
    `<rect class="offered" x="16" y="41" width="18" height="12"/>`,
    text(40, 51, "offered load"),
    `<path class="served" d="M146 47h18"/>`,
    text(170, 51, "goodput of each run"),
    ...panels,
    text(16, height - 12, describeConditions(results), 'class="note"'),
  ];
  const size = `width="${width}" height="${height}" viewBox="0 0 ${width} ${height}"`;
  return `<svg xmlns="http://www.w3.org/2000/svg" ${size}>\n  ${elements.join("\n  ")}\n</svg>\n`;
}
