/** Stores the results of `make faults`: every run on this machine, and a summary of them in the repository. */
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { RunResult, WorkloadResult } from "./fault-run.ts";

export interface StoredResult extends RunResult {
  /** The commit that was tested, from test/support/tree-commit.ts. */
  readonly commit: string;
}

/**
 * Appends one JSON line per run, so results accumulate across invocations and an interruption loses nothing.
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

/** The totals of all runs of one kind. */
export interface FaultSummary extends ReturnType<typeof totals> {
  readonly commits: readonly string[];
  /** Of the last run. */
  readonly date: string;
  readonly nodeVersions: readonly string[];
  readonly minutes: number;
  /** Only a mixed run counts these. */
  readonly coverage?: Readonly<Record<"faults" | "ringChanges" | "backups", number>>;
}

type FaultSummaries = Readonly<Record<"faultTests" | "mixedRun", FaultSummary>>;

const SUMMARIES = path.join(import.meta.dirname, "../results.json");

export const readFaultSummaries = (): FaultSummaries =>
  JSON.parse(readFileSync(SUMMARIES, "utf8")) as FaultSummaries;

/** Replaces the summary of one kind of run with that of `results`, unless they include no run of that kind. */
export function writeFaultSummary(kind: keyof FaultSummaries, results: readonly StoredResult[]): void {
  const isMixed = kind === "mixedRun";
  const runs = results.filter(({ coverage }) => (coverage !== undefined) === isMixed);
  if (runs.length === 0) return;
  const sum = (subject: string, name: string): number =>
    runs.reduce((total, { coverage }) => total + (coverage?.[subject]?.[name] ?? 0), 0);
  const summary: FaultSummary = {
    commits: [...new Set(runs.map(({ commit }) => commit))],
    date: runs.at(-1)!.at.slice(0, 10),
    nodeVersions: [...new Set(runs.map(({ nodeVersion }) => nodeVersion))],
    minutes: Math.round(runs.reduce((total, { wallMs }) => total + wallMs, 0) / 60_000),
    ...totals(runs),
    ...(isMixed && {
      coverage: {
        faults: sum("faults", "injected"),
        ringChanges: sum("ring", "changes completed"),
        backups: sum("backups", "checked"),
      },
    }),
  };
  writeFileSync(SUMMARIES, `${JSON.stringify({ ...readFaultSummaries(), [kind]: summary }, undefined, 2)}\n`);
}
