import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { format, resolveConfig } from "prettier";
import { BULK_RESULTS, bulkReport, type BulkResult } from "./bulk/report.ts";
import type { Comparison } from "./comparison.ts";
import { markdownReport, replaceGeneratedSection, svgChart } from "./report.ts";
import { ROOT } from "./system.ts";

/** Stores the latest comparison of each kind, and generates the charts and tables of the docs from them. */

export const RESULTS = "bench/results.json";
export const PAGE = "docs/concepts/benchmarks.md";

/** Published results must describe what users run, so this throws unless Node.js has the image's major version. */
export function assertImageNodeVersion(): void {
  const major = /library\/node:(\d+)/.exec(read("Dockerfile"))?.[1];
  if (process.versions.node.split(".")[0] !== major)
    throw new Error(`--publish requires Node.js ${major}, as in the image, but this is ${process.version}`);
}

/** Replaces the stored comparison with the same title, or adds this one after the others. */
export async function publish(comparison: Comparison): Promise<void> {
  const all = [...readResults(), comparison];
  const latest = new Map(all.map((entry) => [entry.plan.title, entry]));
  write(RESULTS, await formatFile(RESULTS, JSON.stringify([...latest.values()])));
  await writeGeneratedFiles();
}

export async function writeGeneratedFiles(): Promise<void> {
  for (const [path, text] of Object.entries(await generateFiles())) write(path, text);
}

/** What the page and the charts must contain, given the stored results. The keys are paths in the repository. */
export async function generateFiles(): Promise<Record<string, string>> {
  const files: Record<string, string> = {};
  const sections = readResults().map((comparison) => {
    const { title } = comparison.plan;
    const chart = `pictures/benchmark-${title.toLowerCase().replaceAll(" ", "-")}.svg`;
    files[`docs/${chart}`] = svgChart(comparison);
    const image = `![CPU time per request: ${comparison.systems.map(({ name }) => name).join("; ")}](../${chart})`;
    return [`### ${title}`, image, markdownReport(comparison)].join("\n\n");
  });
  const content = sections.join("\n\n") || "No results are stored.";
  const bulk = bulkReport(JSON.parse(read(BULK_RESULTS)) as BulkResult);
  const page = replaceGeneratedSection(read(PAGE), "bulk", bulk);
  files[PAGE] = await formatFile(PAGE, replaceGeneratedSection(page, "results", content));
  return files;
}

const readResults = (): readonly Comparison[] => JSON.parse(read(RESULTS)) as Comparison[];

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");

function write(path: string, text: string): void {
  writeFileSync(join(ROOT, path), text);
  console.error(`wrote ${path}`);
}

export async function formatFile(path: string, text: string): Promise<string> {
  const filepath = join(ROOT, path);
  return format(text, { ...(await resolveConfig(filepath)), filepath });
}
