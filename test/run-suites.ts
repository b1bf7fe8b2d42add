/**
 * Runs suites of tests. A suite is a folder of `test/`. Its files run in lanes (`test-lanes.ts`). Suites that
 * start no cluster share their lanes, and the others run one after another. The last lines name the slowest
 * tests and all that failed. The very last line has the counts, such as `12 passed, 0 failed`.
 *
 * The list of test files comes from the sources. So a compiled test without a source does not run, and a
 * source that was not compiled fails. A suite also fails if it has no test, ends without results, hangs or
 * leaves something running.
 *
 * Usage: node dist/test/run-suites.js [--quick] SUITE[/FOLDER or FILE]…
 * For example, `unit cluster/bad-input` runs one suite and one file of another one.
 * With `--quick`, files that end in `.long.test.ts` run only if they are named. Each takes seconds.
 */
import { existsSync, readdirSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { placedInPrivateNetwork, refusalIn } from "./private-network.ts";
import type { TestResult } from "./run-files.ts";
import { type Batch, failure, type Lanes, runInLanes } from "./test-lanes.ts";

interface Suite {
  readonly testTimeoutMs: number;
  /** The suite is stopped after this time. It is far above what the suite needs. */
  readonly suiteTimeoutMs: number;
  /** How many processes run its files at once. If missing, it runs beside others, in `SHARED_LANES`. */
  readonly lanes?: number;
  /** These files begin first, so that no lane ends long after the others. */
  readonly first?: readonly string[];
  /** A program below `test/` that runs each process. Its arguments are the command. */
  readonly runner?: string;
  /**
   * Each process has its own namespaces. If the machine has none, the suite is left out, and the last lines
   * say so. With CI=true it fails instead.
   */
  readonly privateNetwork?: true;
}

const MINUTE_MS = 60_000;
/** More than there are cores, because tests also wait. */
const SHARED_LANES = availableParallelism() + 2;
const KUBERNETES_LANES = Number(process.env["TEST_LANES"] ?? 1);
const SUITES: Readonly<Record<string, Suite>> = {
  unit: { testTimeoutMs: 60_000, suiteTimeoutMs: 15 * MINUTE_MS },
  paper: { testTimeoutMs: 60_000, suiteTimeoutMs: 5 * MINUTE_MS },
  tidy: { testTimeoutMs: 60_000, suiteTimeoutMs: 5 * MINUTE_MS },
  simulator: { testTimeoutMs: 60_000, suiteTimeoutMs: 10 * MINUTE_MS },
  cluster: {
    testTimeoutMs: 120_000,
    suiteTimeoutMs: 20 * MINUTE_MS,
    // The nodes and clients of a file keep about one core busy.
    lanes: availableParallelism(),
    first: [
      "local-cluster",
      "documents",
      "one-answer",
      "console",
      "redis",
      "users",
      "data-in-and-out",
      "long-records",
    ],
    privateNetwork: true,
  },
  // These files often wait, for nodes that notice a fault and for copies that become equal.
  faults: {
    testTimeoutMs: 240_000,
    suiteTimeoutMs: 40 * MINUTE_MS,
    lanes: availableParallelism(),
    first: ["replaced-values", "transfer"],
    privateNetwork: true,
  },
  // Its applications keep the cores busy, and some of its tests measure.
  redis: { testTimeoutMs: 20 * MINUTE_MS, suiteTimeoutMs: 90 * MINUTE_MS, lanes: 1, privateNetwork: true },
  // Each file loads the whole machine, and some compare latencies.
  volume: { testTimeoutMs: 40 * MINUTE_MS, suiteTimeoutMs: 90 * MINUTE_MS, lanes: 1, privateNetwork: true },
  // Each lane needs a real Kubernetes. `test/kubernetes/rig/with-cluster.sh` starts them.
  kubernetes: {
    testTimeoutMs: 300_000,
    suiteTimeoutMs: 60 * MINUTE_MS,
    lanes: KUBERNETES_LANES,
    // The long ones. Before them comes at-rest, which measures an operator that has done nothing else.
    first: [
      "at-rest",
      "loss",
      "rollout",
      "size",
      "backup-drill",
      "life",
      "operator-killed",
      "other-installs",
    ],
    ...(KUBERNETES_LANES > 1 && { runner: "kubernetes/rig/in-lane.sh" }),
  },
};
/**
 * The files of each of these folders share a process, so their code is loaded and optimised once. A file
 * belongs to the deepest folder. The slowest folders come first. Every other file has its own process.
 */
const FOLDERS_OF_ONE_PROCESS = [
  "unit/operator",
  "unit/node/core",
  "simulator",
  "unit/node/adapters",
  "simulator/mutants",
  "unit/node/http",
  "unit/client",
  "tidy",
  "simulator/scale",
  "unit/node",
  "unit",
  "paper",
];
const SLOWEST_SHOWN = 10;
/** More room for new objects means less garbage collection. It saves a tenth of the processor time. */
const NODE_OPTIONS = ["--enable-source-maps", "--max-semi-space-size=32"];

const compiledTests = fileURLToPath(new URL(".", import.meta.url));
const sourceTests = fileURLToPath(new URL("../../test", import.meta.url));
const interrupted = new AbortController();

async function main(args: readonly string[]): Promise<void> {
  const names = args.filter((arg) => arg !== "--quick");
  const quick = names.length < args.length;
  const unknown = names.filter((name) => {
    const suite = suiteOf(name);
    return (
      SUITES[suite] === undefined || (name !== suite && !testsOf(suite).some((test) => isIn(test, name)))
    );
  });
  if (names.length === 0 || unknown.length > 0) {
    const wrong = unknown.length === 0 ? "" : `no such suite or file: ${unknown.join(", ")}; `;
    process.stderr.write(`run-suites: ${wrong}choose from ${Object.keys(SUITES).join(", ")}\n`);
    process.exitCode = 2;
    return;
  }
  // The processes of the tests have groups of their own, so the terminal does not signal them.
  for (const signal of ["SIGINT", "SIGTERM"] as const)
    process.once(signal, () => interrupted.abort("interrupted"));
  const all: TestResult[] = [];
  const leftOut: string[] = [];
  for (const suites of inTurns([...new Set(names.map(suiteOf))])) {
    const name = suites.join(", ");
    const startedAtMs = Date.now();
    process.stdout.write(`\n== ${name}\n`);
    const results = await runSuites(suites, {
      isChosen: (test) => isWanted(test, { names, quick }),
      quick,
      onLeftOut: (line) => leftOut.push(line),
    });
    if ("leftOut" in results) {
      leftOut.push(`left out: the suite ${name}, which needs a private network. ${results.leftOut}`);
      continue;
    }
    all.push(...results);
    process.stdout.write(`\n== ${name}: ${countsOf(results)} in ${seconds(Date.now() - startedAtMs)}\n`);
  }
  report(all, leftOut);
  process.exitCode = all.length > 0 && all.every(({ passed }) => passed) ? 0 : 1;
}

/** The suites that run at the same time, turn by turn. */
function inTurns(suites: readonly string[]): string[][] {
  const sharing = suites.filter((name) => SUITES[name]!.lanes === undefined);
  const alone = suites.filter((name) => !sharing.includes(name)).map((name) => [name]);
  return sharing.length === 0 ? alone : [sharing, ...alone];
}

/** The last lines are what a reader of a long log looks at first. */
function report(results: readonly TestResult[], leftOut: readonly string[]): void {
  const slowest = results.toSorted((a, b) => b.tookMs - a.tookMs).slice(0, SLOWEST_SHOWN);
  const lines = [
    "",
    "the slowest tests:",
    ...slowest.map(({ name, tookMs }) => `${seconds(tookMs).padStart(9)}  ${name}`),
    ...results
      .filter(({ passed }) => !passed)
      .map(({ name, error }) => `FAILED: ${name}${error === undefined ? "" : `: ${error}`}`),
    ...new Set(leftOut),
    countsOf(results),
  ];
  process.stdout.write(`${lines.join("\n")}\n`);
}

function countsOf(results: readonly TestResult[]): string {
  const passed = results.filter((result) => result.passed).length;
  return `${passed} passed, ${results.length - passed} failed`;
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}

function suiteOf(name: string): string {
  return name.split("/", 1)[0]!;
}

/** Whether the test file is that one, or below that suite or folder. */
function isIn(test: string, name: string): boolean {
  return test === name || test.startsWith(`${name}/`);
}

function isWanted(
  test: string,
  { names, quick }: { readonly names: readonly string[]; readonly quick: boolean },
): boolean {
  if (quick && test.endsWith(".long")) return names.includes(test);
  return names.some((name) => isIn(test, name));
}

interface Choice extends Pick<Lanes, "onLeftOut"> {
  readonly isChosen: (test: string) => boolean;
  readonly quick: boolean;
}

async function runSuites(
  names: readonly string[],
  { isChosen, quick, onLeftOut }: Choice,
): Promise<readonly TestResult[] | { readonly leftOut: string }> {
  // Suites that share their lanes differ only in their time limits.
  const name = names[0]!;
  const suite = SUITES[name]!;
  const first = (suite.first ?? []).map((file) => `${name}/${file}`);
  const chosen = names.flatMap(testsOf).filter(isChosen);
  const tests = [...new Set([...first.filter((test) => chosen.includes(test)), ...chosen])];
  const missing = tests.filter((test) => !existsSync(compiled(test)));
  if (missing.length > 0) return [failure(`not compiled: ${missing.join(", ")}; run \`npm run build\``)];
  const args = [...NODE_OPTIONS, join(compiledTests, "run-files.js"), quick ? "quick" : "whole"];
  const [file, ...before] = [...(suite.runner ? [join(sourceTests, suite.runner)] : []), process.execPath];
  const command = suite.privateNetwork
    ? placedInPrivateNetwork(process.execPath, args)
    : { file, args: [...before, ...args], env: process.env };
  const refusal = refusalIn(command);
  if (refusal !== undefined)
    return process.env["CI"] === "true"
      ? [failure(`${name}: no private network: ${refusal}`)]
      : { leftOut: refusal };

  const empty = names
    .filter((each) => !tests.some((test) => isIn(test, each)))
    .map((each) => failure(`no *.test.ts under test/${each}`));
  const timeoutMs = Math.max(...names.map((each) => SUITES[each]!.suiteTimeoutMs));
  const late = new AbortController();
  const timer = setTimeout(() => {
    late.abort(`still running after ${timeoutMs / MINUTE_MS} minutes; stopped`);
  }, timeoutMs);
  const stop = AbortSignal.any([interrupted.signal, late.signal]);
  const lanes = { count: suite.lanes ?? SHARED_LANES, command, stop, onLeftOut };
  try {
    return [...empty, ...(await runInLanes(batchesOf(tests), lanes))];
  } finally {
    clearTimeout(timer);
  }
}

/** The suite's tests by the names of their sources, in a stable order, such as `unit/client/position`. */
function testsOf(suite: string): string[] {
  const folder = join(sourceTests, suite);
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((path) => path.endsWith(".test.ts"))
    .toSorted()
    .map((path) => `${suite}/${path.slice(0, -".test.ts".length)}`);
}

function compiled(test: string): string {
  return join(compiledTests, `${test}.test.js`);
}

function batchesOf(tests: readonly string[]): Batch[] {
  const deepestFirst = FOLDERS_OF_ONE_PROCESS.toSorted((a, b) => b.length - a.length);
  const batchNames = tests.map((test) => deepestFirst.find((folder) => isIn(test, folder)) ?? test);
  return [...new Set(batchNames)]
    .toSorted((a, b) => FOLDERS_OF_ONE_PROCESS.indexOf(a) - FOLDERS_OF_ONE_PROCESS.indexOf(b))
    .map((name) => ({
      name,
      files: tests.filter((_, i) => batchNames[i] === name).map(compiled),
      testTimeoutMs: SUITES[suiteOf(name)]!.testTimeoutMs,
    }));
}

await main(process.argv.slice(2));
