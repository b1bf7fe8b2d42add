import path from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { enterPrivateNetwork } from "../../support/private-network.ts";
import { treeCommit } from "../../support/tree-commit.ts";
import { allScenarios, allFaults, type Scenario, scenarioName } from "./catalog/all-faults.ts";
import { ClusterPool } from "./cluster-pool.ts";
import { runScenario } from "./fault-run.ts";
import { runMixed } from "./mixed-run.ts";
import { quantileMs } from "../../support/load/operation-log.ts";
import { writeReliabilityPage } from "../../../docs/reliability-page.ts";
import { ResultsFile, type StoredResult, totals, writeFaultSummary } from "./results.ts";
import { SeededRandom } from "../../support/seeded-random.ts";

const HELP = `usage: node test/faults/harness/main.ts [--hours 1] [--scenarios REGEXP | --mixed] [--seed N] [--fresh] [--page-only] [--output json]

Runs the fault tests repeatedly in a private network namespace, and adds each run to .local/faults/results.jsonl. Then
it summarizes all runs of that kind in test/faults/results.json, and updates the table in docs/comparison.md.
Requires Linux, nft, cc, and either root or user namespaces.

  --hours N           how long to run; the last run is completed (default 1)
  --scenarios REGEXP  run only the matching scenarios, such as 'kill.*W=2' or 'ring changes'
  --mixed             instead, make one long run that uses all features at once on one cluster, under all faults
                      except power loss; it lasts until it has met each, and the final checks take a few more minutes
  --seed N            determines the order of the runs and the fault durations (default: from the clock)
  --fresh             archive the earlier runs first, so that the summary covers only the new ones
  --page-only         only update the table, from the result files of the fault tests, the simulator and the mutants
  --output NAME       text (default) or json: one line per run

Exits with 1 if a run failed, and with 2 if it could not start.

Faults:
${allFaults.map(({ name, description }) => `  ${name}: ${description}`).join("\n")}`;

const ROOT = fileURLToPath(new URL("../../../", import.meta.url));
const HOUR_MS = 3_600_000;
const MAX_CONVERGE_MS = 60_000;
/** Longer, because the change in progress must finish and misplaced data must then be handed off. */
const MAX_CHANGES_CONVERGE_MS = 180_000;
const DURATION_MS: readonly [number, number] = [3_000, 7_000];
/** Longer than `DURATION_MS`, because a ring change takes several seconds. */
const CHANGES_DURATION_MS: readonly [number, number] = [6_000, 14_000];
const BATCHES_PER_ROUND = 3;

interface Options {
  readonly hours: number;
  readonly scenarios: RegExp;
  readonly mixed: boolean;
  readonly seed: number;
  readonly json: boolean;
  readonly fresh: boolean;
  readonly pageOnly: boolean;
  readonly help: boolean;
}

function parseOptions(args: readonly string[]): Options {
  const { values } = parseArgs({
    args: [...args],
    options: {
      hours: { type: "string", default: "1" },
      scenarios: { type: "string", default: "" },
      mixed: { type: "boolean", default: false },
      seed: { type: "string", default: String(Date.now() % 1_000_000) },
      output: { type: "string", default: "text" },
      fresh: { type: "boolean", default: false },
      "page-only": { type: "boolean", default: false },
      help: { type: "boolean", default: false },
    },
  });
  const [hours, seed] = [Number(values.hours), Number(values.seed)];
  if (!(hours > 0))
    throw new Error(`invalid --hours ${values.hours}: expected a positive number, such as 0.5`);
  if (!Number.isSafeInteger(seed)) throw new Error(`invalid --seed ${values.seed}: expected an integer`);
  if (!["text", "json"].includes(values.output))
    throw new Error(`invalid --output ${values.output}: expected text or json`);
  if (values.mixed && values.scenarios !== "") throw new Error("--mixed and --scenarios exclude each other");
  const scenarios = new RegExp(values.scenarios);
  if (!allScenarios.some((scenario) => scenarios.test(scenarioName(scenario)))) {
    throw new Error(
      `--scenarios ${values.scenarios} matches none of:\n  ${allScenarios.map(scenarioName).join("\n  ")}`,
    );
  }
  const { mixed, fresh, "page-only": pageOnly, help } = values;
  return { hours, scenarios, mixed, seed, json: values.output === "json", fresh, pageOnly, help };
}

async function main(args: readonly string[]): Promise<void> {
  const options = parseOptions(args);
  if (options.help) {
    process.stdout.write(`${HELP}\n`);
    return;
  }
  if (options.pageOnly) return writeReliabilityPage();
  const file = new ResultsFile(path.join(ROOT, ".local/faults/results.jsonl"));
  await enterPrivateNetwork();
  const archivePath = options.fresh ? file.archive() : undefined;
  if (archivePath !== undefined) print(options, `archived the earlier results in ${archivePath}`);
  const failed = await (options.mixed ? runMixedOnce : runFor)(options, file);
  process.exitCode = failed === 0 ? 0 : 1;
  const results = file.read();
  writeFaultSummary(options.mixed ? "mixedRun" : "faultTests", results);
  await writeReliabilityPage();
  const counts = totals(results);
  if (options.json) process.stdout.write(`${JSON.stringify(counts)}\n`);
  const { runs, failedRuns, operations, lost, resurrected, corrupt } = counts;
  print(
    options,
    `total: ${runs} runs, ${failedRuns} failed, ${operations} operations, ${lost} lost, ${resurrected} ` +
      `resurrected, ${corrupt} corrupt; see docs/comparison.md`,
  );
}

/** Runs the scenarios until the time is up, reshuffled for each round. Returns the number of failed runs. */
async function runFor(options: Options, file: ResultsFile): Promise<number> {
  const random = SeededRandom.fromSeed(options.seed);
  const scenarios = allScenarios.filter((scenario) => options.scenarios.test(scenarioName(scenario)));
  const deadlineMs = performance.now() + options.hours * HOUR_MS;
  // Read once, because all runs use the build from before the first one.
  const commit = treeCommit(ROOT);
  const pool = new ClusterPool();
  let [runCount, failed] = [0, 0];
  const stop = stopSignal();
  print(
    options,
    `${scenarios.length} scenarios, seed ${options.seed}, ${options.hours} h, commit ${commit}, results in ` +
      file.path,
  );
  try {
    const shouldStop = (): boolean => performance.now() >= deadlineMs || stop.aborted;
    while (!shouldStop()) {
      for (const scenario of orderScenarios(scenarios, random)) {
        if (shouldStop()) break;
        runCount += 1;
        const result = await runOne(pool, { scenario, random, commit });
        file.append(result);
        if (result.failures.length > 0) failed += 1;
        printResult(options, `${runCount}`, result);
        if (result.failures.length > 0) print(options, `  node logs and databases: ${await pool.discard()}`);
      }
    }
  } finally {
    await pool.close();
  }
  return failed;
}

/** Returns the number of failed runs, like `runFor`. */
async function runMixedOnce(options: Options, file: ResultsFile): Promise<number> {
  const commit = treeCommit(ROOT);
  print(
    options,
    `mixed run, seed ${options.seed}, ${options.hours} h, commit ${commit}, results in ${file.path}`,
  );
  const result = await runMixed({
    durationMs: options.hours * HOUR_MS,
    signal: stopSignal(),
    random: SeededRandom.fromSeed(options.seed),
    progress: (line) => print(options, line),
  });
  file.append({ ...result, commit });
  for (const [subject, counts] of Object.entries(result.coverage ?? {}))
    print(
      options,
      `${subject}: ${Object.entries(counts)
        .map(([name, count]) => `${count} ${name}`)
        .join(", ")}`,
    );
  printResult(options, "1", { ...result, commit });
  return result.failures.length === 0 ? 0 : 1;
}

/** The first signal lets the current run finish, and a second one exits immediately. */
function stopSignal(): AbortSignal {
  const stop = new AbortController();
  for (const signal of ["SIGINT", "SIGTERM"] as const) process.once(signal, () => stop.abort());
  return stop.signal;
}

/**
 * Shuffles the scenarios and splits them into batches. Within a batch, scenarios that can share a cluster are
 * adjacent: they need the same kind of disks, and either all or none of them change the ring. Batching means
 * that even an interrupted round covers scenarios of every kind.
 */
function orderScenarios(scenarios: readonly Scenario[], random: SeededRandom): Scenario[] {
  const shuffled = random.shuffled(scenarios);
  return Array.from({ length: BATCHES_PER_ROUND }, (_, batchIndex) =>
    shuffled.filter((_cell, i) => i % BATCHES_PER_ROUND === batchIndex),
  ).flatMap((batch) =>
    ["plain", "small", "volatile"].flatMap((disks) =>
      [false, true].flatMap((changes) =>
        batch.filter((scenario) => scenario.fault.disks === disks && scenario.changes === changes),
      ),
    ),
  );
}

async function runOne(
  pool: ClusterPool,
  { scenario, random, commit }: { scenario: Scenario; random: SeededRandom; commit: string },
): Promise<StoredResult> {
  const defaultRangeMs = scenario.changes ? CHANGES_DURATION_MS : DURATION_MS;
  const faultMs = Math.round(random.logUniform(...(scenario.fault.durationMs ?? defaultRangeMs)));
  const cluster = await pool.acquire(scenario);
  const maxConvergeMs = scenario.changes ? MAX_CHANGES_CONVERGE_MS : MAX_CONVERGE_MS;
  return { ...(await runScenario(cluster, scenario, { faultMs, maxConvergeMs })), commit };
}

function printResult(options: Options, number: string, result: StoredResult): void {
  if (options.json) {
    process.stdout.write(`${JSON.stringify(result)}\n`);
    return;
  }
  const { operations, lost, resurrected, corrupt, staleReads } = totals([result]);
  const availability = Object.entries(result.sides)
    .map(
      ([name, side]) =>
        `${name} ${((100 * side.ok) / side.operations).toFixed(1)} % (p99 ${quantileMs(side.durations, 0.99)} ms)`,
    )
    .join(", ");
  const converged = result.convergeMs === null ? "did not converge" : `converged in ${result.convergeMs} ms`;
  const changeResult = result.changes;
  const changes =
    changeResult === undefined
      ? ""
      : `; ${changeResult.started} changes started, ${changeResult.completed} completed, ${changeResult.canceled} canceled`;
  const label = result.failures.length === 0 ? "ok" : "FAILED";
  print(
    options,
    `${number} ${label}: ${result.fault}, W=${result.w}${changeResult === undefined ? "" : ", ring changes"}, ${result.faultMs} ms: ${operations} operations, ` +
      `${lost} lost, ${resurrected} resurrected, ${corrupt} corrupt, ${staleReads} stale; ${availability}; ${converged}${changes}`,
  );
  for (const failure of result.failures.slice(0, 5)) print(options, `  ${failure}`);
}

function print(options: Options, line: string): void {
  (options.json ? process.stderr : process.stdout).write(`${line}\n`);
}

try {
  await main(process.argv.slice(2));
} catch (error) {
  process.stderr.write(`faults: ${error instanceof Error ? error.message : String(error)}\n`);
  process.exitCode = 2;
}
