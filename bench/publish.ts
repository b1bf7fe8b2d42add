import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { format, resolveConfig } from "prettier";
import { bulkReport, type BulkResult } from "./bulk/report.ts";
import { describeFailoverRun, failoverChart, failoverReport } from "./failover/report.ts";
import type { FailoverResults } from "./failover/summary.ts";
import { overloadChart } from "./overload/chart.ts";
import { overloadOverview, type OverloadResults, overloadSummary } from "./overload/report.ts";
import {
  markdownLatencies,
  markdownOverview,
  markdownReport,
  replaceGeneratedSection,
  type Runs,
  svgChart,
} from "./report.ts";
import { describeScaleRuns, scaleCharts, scaleReport, type ScaleResults } from "./scale/report.ts";
import { ROOT } from "./system.ts";

/** Stores the published results, and generates the charts and the tables of the docs from them. */

export const RESULTS = "bench/results.json";
export const BULK_RESULTS = "bench/bulk/results.json";
export const OVERLOAD_RESULTS = "bench/overload/results.json";
/** Users find the results on this page, and the full tables beside the tools. */
export const PAGE = "docs/comparison.md";
const TABLES = "bench/README.md";
export const FAILOVER_RESULTS = "bench/failover/results.json";
export const SCALE_RESULTS = "bench/scale/results.json";

/** Published results must describe what users run, so this throws unless Node.js has the image's major version. */
export function assertImageNodeVersion(): void {
  const major = /library\/node:(\d+)/.exec(read("Dockerfile"))?.[1];
  if (process.versions.node.split(".")[0] !== major)
    throw new Error(`--publish requires Node.js ${major}, as in the image, but this is ${process.version}`);
}

/** What each file of results generates. */
const GENERATORS: Readonly<Record<string, (json: string) => Output[]>> = {
  [RESULTS]: (json) => {
    const runs = JSON.parse(json) as Runs;
    return [
      { path: PAGE, section: "overview", text: markdownOverview(runs) },
      { path: PAGE, section: "results", text: markdownLatencies(runs) },
      { path: TABLES, section: "results", text: markdownReport(runs[0]) },
      { path: "docs/pictures/benchmark.svg", text: svgChart(runs) },
    ];
  },
  [FAILOVER_RESULTS]: (json) => {
    const results = JSON.parse(json) as FailoverResults;
    return [
      { path: PAGE, section: "failover", text: describeFailoverRun(results) },
      { path: TABLES, section: "failover", text: failoverReport(results) },
      { path: "docs/pictures/benchmark-failover.svg", text: failoverChart(results) },
    ];
  },
  [SCALE_RESULTS]: (json) => {
    const results = JSON.parse(json) as ScaleResults;
    return [
      { path: PAGE, section: "scale", text: describeScaleRuns(results) },
      { path: TABLES, section: "scale", text: scaleReport(results) },
      ...Object.entries(scaleCharts(results)).map(([name, text]) => ({
        path: `docs/pictures/${name}`,
        text,
      })),
    ];
  },
  [BULK_RESULTS]: (json) => [
    { path: TABLES, section: "bulk", text: bulkReport(JSON.parse(json) as BulkResult) },
  ],
  [OVERLOAD_RESULTS]: (json) => {
    const results = JSON.parse(json) as OverloadResults;
    return [
      { path: PAGE, section: "overload", text: overloadSummary(results) },
      { path: TABLES, section: "overload", text: overloadOverview(results) },
      { path: "docs/pictures/benchmark-overload.svg", text: overloadChart(results) },
    ];
  },
};

/** A whole file, or a generated section of a page. */
interface Output {
  readonly path: string;
  readonly section?: string;
  readonly text: string;
}

/** Replaces a whole file of results, so that no chart or table mixes runs, and regenerates those. */
export async function publish(
  file: string,
  results: Runs | FailoverResults | BulkResult | OverloadResults | ScaleResults,
): Promise<void> {
  write(file, await formatFile(file, JSON.stringify(results)));
  await writeGeneratedFiles([file]);
}

export async function writeGeneratedFiles(resultFiles?: readonly string[]): Promise<void> {
  for (const [path, text] of Object.entries(await generateFiles(resultFiles))) write(path, text);
}

/** What the pages and the charts must contain, given the stored results. The keys are paths in the repository. */
export async function generateFiles(
  resultFiles: readonly string[] = Object.keys(GENERATORS).filter(exists),
): Promise<Record<string, string>> {
  const files: Record<string, string> = {};
  for (const { path, section, text } of resultFiles.flatMap((file) => GENERATORS[file]!(read(file))))
    files[path] =
      section === undefined
        ? text
        : await formatFile(path, replaceGeneratedSection(files[path] ?? read(path), section, text));
  return files;
}

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");
const exists = (path: string): boolean => existsSync(join(ROOT, path));

function write(path: string, text: string): void {
  writeFileSync(join(ROOT, path), text);
  console.error(`wrote ${path}`);
}

async function formatFile(path: string, text: string): Promise<string> {
  const filepath = join(ROOT, path);
  return format(text, { ...(await resolveConfig(filepath)), filepath });
}
