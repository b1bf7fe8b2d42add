/**
 * The files of a soak test's run, and the report that is made from them. The run need not have finished.
 *
 * Usage: node test/soak/report.ts DIRECTORY [--publish]
 */
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { format, resolveConfig } from "prettier";
import { ROOT } from "../../bench/system.ts";
import { drawSeries, type Sample, slopeOf, toSeries } from "./samples.ts";

/** One JSON object per line: first the conditions of the run, and then its samples. */
const LOG = "samples.jsonl";

interface LoggedSample extends Sample {
  /** What has happened since the load began, such as the number of restarts. */
  readonly totals: Readonly<Record<string, number>>;
}

export function beginLog(directory: string, conditions: object): void {
  mkdirSync(directory, { recursive: true });
  writeFileSync(path.join(directory, LOG), `${JSON.stringify(conditions)}\n`, { flush: true });
}

/** Returns once the sample is on disk. */
export function logSample(directory: string, sample: LoggedSample): void {
  appendFileSync(path.join(directory, LOG), `${JSON.stringify(sample)}\n`, { flush: true });
}

/** Writes results.json and chart.svg into the directory, and with `publish` also into the repository. Returns a summary. */
export async function writeReport(directory: string, { publish }: { publish: boolean }): Promise<string> {
  // What follows the last newline is empty, or a sample whose write was interrupted.
  const lines = readFileSync(path.join(directory, LOG), "utf8").split("\n").slice(0, -1);
  const [conditions, ...samples] = lines.map((line): unknown => JSON.parse(line)) as [
    object,
    ...LoggedSample[],
  ];
  const last = samples.at(-1);
  if (last === undefined) throw new Error(`the run in ${directory} ended before its first sample`);
  const series = toSeries(samples);
  const slopesPerHour = Object.fromEntries(
    Object.keys(series.values).map((title) => [title, Number(slopeOf(series, title).toFixed(2))]),
  );
  const published = path.join(import.meta.dirname, "results.json");
  const json = await format(JSON.stringify({ ...conditions, ...last.totals, slopesPerHour, ...series }), {
    ...(await resolveConfig(published)),
    filepath: published,
  });
  const chart = drawSeries(series);
  writeFileSync(path.join(directory, "results.json"), json);
  writeFileSync(path.join(directory, "chart.svg"), chart);
  if (publish) {
    writeFileSync(published, json);
    writeFileSync(path.join(ROOT, "docs/pictures/soak.svg"), chart);
  }
  return [
    `After ${last.minute.toFixed(1)} minutes: ${JSON.stringify(last.totals)}`,
    ...Object.entries(series.values).map(
      ([title, values]) => `${title}: ${values.at(-1)} at the end, slope ${slopesPerHour[title]} per hour`,
    ),
    `The results and their chart are in ${directory}`,
  ].join("\n");
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const options = { publish: { type: "boolean", default: false } } as const;
  const { positionals, values } = parseArgs({ options, allowPositionals: true });
  if (positionals.length !== 1) throw new Error("usage: node test/soak/report.ts DIRECTORY [--publish]");
  console.log(await writeReport(positionals[0]!, values));
}
