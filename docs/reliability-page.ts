/** Generates the results in docs/comparison.md#reliability from the result files in the repository. */
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { format, resolveConfig } from "prettier";
import { formatInteger, markdownTable, replaceGeneratedSection } from "../bench/report.ts";
import { DATA_WORKLOADS, type DataWorkload, FORGERIES } from "../test/simulator/checkers/verdicts.ts";
import { type ExplorationSummary, listFailures, readSummary } from "../test/simulator/exploration-summary.ts";
import { type Detection, readDetections } from "../test/simulator/mutants/detection.ts";
import { type FaultSummary, readFaultSummaries } from "../test/faults/harness/results.ts";

const PAGE = path.join(import.meta.dirname, "comparison.md");
const EXPLORATION = path.join(import.meta.dirname, "../test/simulator/exploration.json");

interface Row {
  readonly cells: readonly string[];
  /** If the run failed, the words that introduce its explanation. They identify the run. */
  readonly why: string | false;
}

/**
 * Each failed run gets a paragraph below the table, which a maintainer completes with the cause. It is kept while
 * the table shows the same run, and is removed with it, so an explanation cannot outlive its result.
 */
export async function writeReliabilityPage(): Promise<void> {
  const page = readFileSync(PAGE, "utf8");
  const { faultTests, mixedRun } = readFaultSummaries();
  const exploration = readSummary(EXPLORATION);
  const rows = [
    faultsRow("Fault tests", faultTests),
    faultsRow("Mixed run", mixedRun),
    simulatorRow(exploration),
    mutantsRow(readDetections()),
  ];
  const table = markdownTable(
    ["Test", "Tested version", "Size", "Result"],
    rows.map(({ cells }) => cells),
    4,
  );
  const explanations = rows.flatMap(({ why }) => {
    if (why === false) return [];
    const existing = page.split("\n\n").find((paragraph) => paragraph.startsWith(`**${why}.**`));
    return existing ?? `**${why}.** The cause is not known yet.`;
  });
  const withResults = replaceGeneratedSection(page, "tests", [table, ...explanations].join("\n\n"));
  const text = replaceGeneratedSection(withResults, "forgeries", describeForgeries(exploration));
  writeFileSync(PAGE, await format(text, { ...(await resolveConfig(PAGE)), filepath: PAGE }));
}

function faultsRow(title: string, summary: FaultSummary): Row {
  const { commits, date, runs, failedRuns, coverage, lost, resurrected, corrupt, wrong } = summary;
  const size = [count(runs, "run"), count(summary.minutes, "minute"), count(summary.operations, "operation")];
  if (coverage !== undefined)
    size.push(
      count(coverage.faults, "fault"),
      count(coverage.ringChanges, "ring change"),
      count(coverage.backups, "backup"),
    );
  const outcome = failedRuns === 0 ? "passed" : `${failedRuns} of ${count(runs, "run")} failed`;
  return {
    cells: [
      title,
      `${codeList(commits)}, ${date}, Node.js ${summary.nodeVersions.join(", ")}`,
      size.join(", "),
      `${outcome}: ${lost} lost, ${resurrected} resurrected, ${corrupt} corrupt, ${wrong} wrong; ${count(summary.staleReads, "stale read")}`,
    ],
    why: failedRuns > 0 && `${title}: why ${outcome} on ${codeList(commits)}`,
  };
}

function simulatorRow(exploration: ExplorationSummary): Row {
  const { commit, at, seeds, operations, violated, firstSeed } = exploration;
  const failures = listFailures(exploration);
  const subject =
    violated.length === 0
      ? `the run from seed ${firstSeed}`
      : new Intl.ListFormat("en").format(violated.map((seed) => `seed ${seed}`));
  return {
    cells: [
      "Simulator",
      `\`${commit}\`, ${at.slice(0, 10)}`,
      `${count(seeds, "seed")}, ${count(operations, "operation")}`,
      failures.join("; ") || "passed",
    ],
    why: failures.length > 0 && `Why ${subject} failed`,
  };
}

function mutantsRow(detections: readonly Detection[]): Row {
  const missed = detections.filter(({ caughtBy }) => caughtBy === "").map(({ name }) => name);
  const bySeed = detections.filter(({ seed }) => seed !== null).length;
  const commits = detections.map(({ commit }) => commit);
  const byScript = detections.length - bySeed - missed.length;
  return {
    cells: [
      "Mutants",
      codeList(commits),
      count(detections.length, "mutant"),
      `${missed.length === 0 ? "all" : `all but ${missed.length}`} detected: ${bySeed} by a seed, and ${byScript} by a saved schedule or a test of their own`,
    ],
    why: missed.length > 0 && `Why the tests missed ${codeList(missed)}`,
  };
}

const DATA_TITLES: Readonly<Record<DataWorkload, string>> = {
  registers: "Values",
  items: "Items",
  last_write_wins: "Last-write-wins values",
  documents: "Documents",
  conditional_writes: "Conditional writes",
};

/** A table of the forged histories that the simulator's checks have caught. The shares are rounded down. */
function describeForgeries({ verdicts, commit }: ExplorationSummary): string {
  const rows = DATA_WORKLOADS.map((workload) => [
    DATA_TITLES[workload],
    ...FORGERIES.map((forgery) => {
      const tried = verdicts[`tried ${forgery} in ${workload}`];
      const caught = verdicts[`caught ${forgery} in ${workload}`] ?? 0;
      return tried === undefined ? "–" : `${Math.floor((100 * caught) / tried)} % of ${formatInteger(tried)}`;
    }),
  ]);
  const table = markdownTable(["Caught in", ...FORGERIES.map((forgery) => `A ${forgery}`)], rows, 1);
  return `${table}\n\nThese are from the simulator's run on \`${commit}\`, in its seeds with the default quorums.`;
}

const count = (n: number, noun: string): string => `${formatInteger(n)} ${noun}${n === 1 ? "" : "s"}`;

const codeList = (names: readonly string[]): string =>
  [...new Set(names)].map((name) => `\`${name}\``).join(", ");
