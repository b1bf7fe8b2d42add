import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { format, resolveConfig } from "prettier";
import type { Comparison } from "./comparison.ts";
import { failoverChart, failoverReport } from "./failover/report.ts";
import type { FailoverResults } from "./failover/summary.ts";
import { markdownOverview, markdownReport, replaceGeneratedSection, svgChart } from "./report.ts";
import { ROOT } from "./system.ts";

/** Stores the published results, and generates the charts and the tables of the docs from them. */

export const RESULTS = "bench/results.json";
export const PAGE = "docs/concepts/benchmarks.md";
export const FAILOVER_RESULTS = "bench/failover/results.json";
export const FAILOVER_PAGE = "docs/concepts/benchmarks-failover.md";

/** Published results must describe what users run, so this throws unless Node.js has the image's major version. */
export function assertImageNodeVersion(): void {
  const major = /library\/node:(\d+)/.exec(read("Dockerfile"))?.[1];
  if (process.versions.node.split(".")[0] !== major)
    throw new Error(`--publish requires Node.js ${major}, as in the image, but this is ${process.version}`);
}

/** Replaces the stored comparison. */
export function storeResults(comparison: Comparison): void {
  write(RESULTS, JSON.stringify(comparison));
}

/** Replaces all stored measurements, so that the chart never mixes runs. */
export function storeFailoverResults(results: FailoverResults): void {
  write(FAILOVER_RESULTS, JSON.stringify(results));
}

export async function writeGeneratedFiles(): Promise<void> {
  for (const path of [RESULTS, FAILOVER_RESULTS]) write(path, await formatFile(path, read(path)));
  for (const [path, text] of Object.entries(await generateFiles())) write(path, text);
}

/** What the pages and the charts must contain, given the stored results. The keys are paths in the repository. */
export async function generateFiles(): Promise<Record<string, string>> {
  const comparison = JSON.parse(read(RESULTS)) as Comparison;
  const withSection = (path: string, name: string, content: string): Promise<string> =>
    formatFile(path, replaceGeneratedSection(read(path), name, content));
  return {
    "README.md": await withSection("README.md", "overview", markdownOverview(comparison)),
    [PAGE]: await withSection(PAGE, "results", markdownReport(comparison)),
    "docs/pictures/benchmark.svg": svgChart(comparison),
    ...(await generateFailoverFiles()),
  };
}

async function generateFailoverFiles(): Promise<Record<string, string>> {
  const results = JSON.parse(read(FAILOVER_RESULTS)) as FailoverResults;
  const pageWith = (section: string): Promise<string> =>
    formatFile(FAILOVER_PAGE, replaceGeneratedSection(read(FAILOVER_PAGE), "results", section));
  if (Object.keys(results).length === 0)
    return { [FAILOVER_PAGE]: await pageWith("No results are published for this version.") };
  const picture = "![Latency and failed requests over time](../pictures/benchmark-failover.svg)";
  return {
    [FAILOVER_PAGE]: await pageWith(`${picture}\n\n${failoverReport(results)}`),
    "docs/pictures/benchmark-failover.svg": failoverChart(results),
  };
}

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");

function write(path: string, text: string): void {
  writeFileSync(join(ROOT, path), text);
  console.error(`wrote ${path}`);
}

async function formatFile(path: string, text: string): Promise<string> {
  const filepath = join(ROOT, path);
  return format(text, { ...(await resolveConfig(filepath)), filepath });
}
