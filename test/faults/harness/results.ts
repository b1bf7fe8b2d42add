/** Stores the results of `make faults` and generates the table in docs/concepts/reliability.md. */
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync } from "node:fs";
import path from "node:path";
import { markdownRow, replaceGeneratedSection } from "../../../bench/report.ts";
import { DATA_WORKLOADS, type DataWorkload, FORGERIES } from "../../simulator/checkers/verdicts.ts";
import { type ExplorationSummary, listFailures } from "../../simulator/exploration-summary.ts";
import type { Detection } from "../../simulator/mutants/detection.ts";
import type { SuiteRun } from "../../suites.ts";
import type { RunResult, WorkloadResult } from "./fault-run.ts";

export interface StoredResult extends RunResult {
  /** The commit that was tested, from test/tree-commit.ts. */
  readonly commit: string;
}

/**
 * Appends one JSON line per run, so results accumulate across invocations and an interruption loses nothing.
 * The file is under `.local/` because measurements from one machine do not belong in the repository.
 */
export class ResultsFile {
  readonly path: string;

  constructor(file: string) {
    this.path = path.resolve(file);
  }

  append(result: StoredResult): void {
    mkdirSync(path.dirname(this.path), { recursive: true });
    appendFileSync(this.path, `${JSON.stringify(result)}\n`);
  }

  /** Returns the results, oldest first. */
  read(): StoredResult[] {
    if (!existsSync(this.path)) return [];
    const lines = readFileSync(this.path, "utf8").split("\n");
    return lines.filter((json) => json !== "").map((json) => JSON.parse(json) as StoredResult);
  }

  /**
   * Renames the file, because results from an older build prove nothing about this one. Returns the new path.
   */
  archive(): string | undefined {
    if (!existsSync(this.path)) return undefined;
    const archivePath = `${this.path}.until-${new Date().toISOString().replaceAll(":", "")}`;
    renameSync(this.path, archivePath);
    return archivePath;
  }
}

/** Sums the counts over all runs and workloads. */
export function totals(results: readonly RunResult[]) {
  const workloads = results.flatMap((result) => Object.values(result.workloads));
  const sum = (name: keyof WorkloadResult): number =>
    workloads.reduce((total, counts) => total + counts[name], 0);
  return {
    runs: results.length,
    failedRuns: results.filter(({ failures }) => failures.length > 0).length,
    operations: sum("operations"),
    lost: sum("lost"),
    resurrected: sum("resurrected"),
    corrupt: sum("corrupt"),
    wrong: sum("wrong"),
    staleReads: sum("staleReads"),
  };
}

/**
 * Returns the page with an updated results table. Fault results exist only on the machine that produced them,
 * so an existing row is kept if `results` has no run of its kind. Throws if the page has no section for the
 * table.
 */
export function updateResultsTable(
  page: string,
  results: readonly StoredResult[],
  exploration: ExplorationSummary,
  detections: readonly Detection[],
  suites: Readonly<Record<string, SuiteRun>>,
): string {
  const rowOf = (title: string, runs: readonly StoredResult[]): string[] =>
    runs.length > 0 ? [faultsRow(title, runs)] : (page.match(new RegExp(`^\\| ${title} .*`, "m")) ?? []);
  const rows = [
    "| Test | Measured on | Size | Result |",
    "| --- | --- | --- | --- |",
    ...rowOf(
      "Fault tests",
      results.filter(({ coverage }) => coverage === undefined),
    ),
    ...rowOf(
      "Mixed run",
      results.filter(({ coverage }) => coverage !== undefined),
    ),
    simulatorRow(exploration),
    doctoringRow(exploration),
    mutantsRow(detections),
    ...Object.entries(suites).map(([name, run]) => suiteRow(name, run)),
  ];
  return replaceGeneratedSection(page, "results", rows.join("\n"));
}

function faultsRow(title: string, results: readonly StoredResult[]): string {
  const { runs, failedRuns, operations, lost, resurrected, corrupt, wrong } = totals(results);
  const versions = distinct(results.map(({ nodeVersion }) => nodeVersion));
  const minutes = Math.round(results.reduce((sum, { wallMs }) => sum + wallMs, 0) / 60_000);
  const size = runs === 1 ? "1 run" : `${runs} runs`;
  return markdownRow([
    title,
    `${commits(results)}, ${results.at(-1)!.at.slice(0, 10)}, Node.js ${versions}`,
    `${size}, ${minutes} minutes, ${operations} operations${summarizeCoverage(results)}`,
    `${failedRuns} runs failed; ${lost} lost, ${resurrected} resurrected, ${corrupt} corrupt, ${wrong} wrong`,
  ]);
}

function summarizeCoverage(results: readonly StoredResult[]): string {
  const sum = (subject: string, name: string): number =>
    results.reduce((total, { coverage }) => total + (coverage?.[subject]?.[name] ?? 0), 0);
  if (results[0]!.coverage === undefined) return "";
  const [faults, changes] = [sum("faults", "injected"), sum("ring", "changes completed")];
  return `, ${faults} faults, ${changes} ring changes, ${sum("backups", "checked")} backups`;
}

function simulatorRow(exploration: ExplorationSummary): string {
  const { at, seeds, operations, rechecked } = exploration;
  const outcomes = listFailures(exploration).concat(
    rechecked === undefined ? [] : `${rechecked.seeds.length} failed, and passed on ${commits([rechecked])}`,
  );
  return markdownRow([
    "Simulator",
    `${commits([exploration])}, ${at.slice(0, 10)}`,
    `${seeds} seeds, ${operations} operations`,
    outcomes.join("; ") || "no violations",
  ]);
}

function doctoringRow(exploration: ExplorationSummary): string {
  const sum = (outcome: "tried" | "caught", workloads: readonly DataWorkload[]): number =>
    workloads
      .flatMap((workload) =>
        FORGERIES.map((each) => exploration.verdicts[`${outcome} ${each} in ${workload}`]),
      )
      .reduce((total: number, count = 0) => total + count, 0);
  const shares = DATA_WORKLOADS.map(
    (each) =>
      `${each.replaceAll("_", " ")} ${Math.floor((100 * sum("caught", [each])) / sum("tried", [each]))} %`,
  );
  const size = `${sum("tried", DATA_WORKLOADS)} responses`;
  return markdownRow(["Forgeries", commits([exploration]), size, `caught: ${shares.join(", ")}`]);
}

function mutantsRow(detections: readonly Detection[]): string {
  const missed = detections.filter(({ caughtBy }) => caughtBy === "").map(({ name }) => `\`${name}\``);
  const bySeed = detections.filter(({ seed }) => seed !== null).length;
  const bySchedule = detections.length - bySeed - missed.length;
  const result =
    `${bySeed} caught by a seed, ${bySchedule} by a saved schedule or a scenario` +
    (missed.length === 0 ? "" : `; not caught: ${missed.join(", ")}`);
  return markdownRow(["Mutants", commits(detections), `${detections.length} mutants`, result]);
}

function suiteRow(name: string, run: SuiteRun): string {
  const { date, tests, minutes, hasPassed, failedFiles, repeated } = run;
  const outcomes = failedFiles.map(
    (file) =>
      `\`${path.basename(file)}\` failed${file in repeated ? `, and passes on \`${repeated[file]}\`` : ""}`,
  );
  const result = hasPassed ? "passed" : outcomes.join("; ") || "failed";
  return markdownRow([
    `\`make ${name}\``,
    `${commits([run])}, ${date}`,
    `${tests} tests, ${minutes} minute${minutes === 1 ? "" : "s"}`,
    result,
  ]);
}

function commits(results: readonly { readonly commit: string }[]): string {
  return distinct(results.map(({ commit }) => `\`${commit}\``));
}

function distinct(values: readonly string[]): string {
  return [...new Set(values)].join(", ");
}
