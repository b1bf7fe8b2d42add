import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { measureLargeCluster } from "../../test/simulator/large-cluster.ts";
import { MemoryCgroup } from "../cgroup.ts";
import { prepareCheckout } from "../cluster.ts";
import {
  compare,
  type Comparison,
  type Plan,
  REQUESTS_IN_FLIGHT,
  showProgress,
  storeKeys,
} from "../comparison.ts";
import { buildGenerator } from "../generator.ts";
import { assertImageNodeVersion, publish, SCALE_RESULTS } from "../publish.ts";
import { formatInteger } from "../report.ts";
import { BENCH_DIRECTORY, describeMachine, ROOT, type SystemUnderTest, withSystems } from "../system.ts";
import { loadOf } from "../workloads.ts";
import { type ClusterOptions, MeasuredCluster } from "./cluster.ts";
import {
  type ClusterResult,
  type Part,
  type PartName,
  PARTS,
  scaleCharts,
  scaleReport,
  type ScaleResults,
} from "./report.ts";

/** `make bench BENCH=scale`: measures how costs grow with the number of keys and of nodes. */

interface Options {
  readonly only: readonly PartName[];
  readonly preload: readonly number[];
  readonly memoryMib: number;
  readonly nodes: readonly number[];
  readonly simulate: readonly number[];
  readonly quick?: true;
  readonly output: "text" | "json";
  readonly publish?: true;
}

/** With values of 1 KiB, three replicas of ten million keys would take 40 GiB, and would not fit in the page cache. */
const VALUE_BYTES = 100;
/** The data grows with the cluster, so that the caches of every node have the same hit rate. */
const KEYS_PER_NODE = 1_000;
/** A busy node puts many requests into each commit and each message, so all sizes get as many per node as three do. */
const IN_FLIGHT_PER_NODE = REQUESTS_IN_FLIGHT / 3;
/** Per second. It is the same for all sizes, because a request costs less when others share its batch. */
const RATE = 200;
/** Per second. The nodes share their cores, and must have time left to transfer the data. */
const JOIN_RATE = 100;
/** The idle time includes a round of anti-entropy. */
const FULL_PACE = { warmupRequests: 17_000, rounds: 3, seconds: 6, idleSeconds: 60 };
/** The part `nodes` has five steps with up to 27 processes, so each of them is shorter. */
const NODES_PACE = { warmupRequests: 12_000, seconds: 4 };
const QUICK_PACE = { warmupRequests: 100, rounds: 1, seconds: 1, idleSeconds: 2 };
const TRIAL_DIRECTORY = join(BENCH_DIRECTORY, "scale");

/** A list that replaces its default. */
const counts = (flags: string, description: string, defaults: number[], min: number, max: number): Option =>
  new Option(flags, description)
    .default(defaults)
    .argParser((text, previous: number[]) => [
      ...(previous === defaults ? [] : previous),
      parseCount(text, { min, max }),
    ]);

const program = new Command("npm run bench:scale --")
  .description("Measures how the costs of requests and of nodes grow with the number of keys and of nodes.")
  .addOption(new Option("--only <part...>", "the parts to run").choices(PARTS).default(PARTS))
  .addOption(counts("--preload <keys...>", "keys on each of three nodes", [1e5, 1e6, 1e7], 1, 1e8))
  .option(
    "--memory-mib <n>",
    "the limit of each node in the part low-memory",
    (text) => parseCount(text, { min: 384, max: 65_536 }),
    1_024,
  )
  .addOption(counts("--nodes <n...>", "sizes of real clusters", [3, 6, 9, 27], 3, 100))
  .addOption(counts("--simulate <n...>", "sizes of simulated clusters, after a join", [10, 28, 100], 4, 300))
  .option("--quick", "only try the benchmark out, with rounds that are too short to measure anything")
  .addOption(
    new Option("--output <format>", "format of the report").choices(["text", "json"]).default("text"),
  )
  .addOption(
    new Option(
      "--publish",
      `write to ${SCALE_RESULTS}, and update the charts and the tables; requires a clean commit`,
    ).conflicts("quick"),
  )
  .addHelpText(
    "after",
    `
Parts:
  keys        three nodes with each number of keys in --preload, in turns
  low-memory  three nodes with the largest of them, each in a cgroup; requires root
  nodes       a cluster of each size in --nodes, with and without routing, and a join; also
              as many nodes as the largest has, in separate clusters of three
  simulator   a cluster of each size in --simulate, with a join and the loss of a zone

Each result is stored as soon as it is known, and a part replaces only its own earlier results. Without
--publish, the results, tables and charts are in .local/scale. Requires Linux, Go, and with the default
sizes 15 GiB of disk and 16 GiB of memory. Use an otherwise idle machine. The preloaded keys stay in
.local/preloaded for later runs, until you delete them.

If a step fails, the run continues, lists it in the report, and exits with 1.`,
  );

/** Measures one step of a part, and returns what it adds to the part's results. */
type Step = () => Promise<Partial<Pick<Part, "clusters" | "simulations" | "problems">>>;

async function main(options: Options): Promise<void> {
  const { version } = await prepareCheckout();
  if (options.publish) assertImageNodeVersion();
  if (options.publish && version.endsWith("-dirty"))
    throw new Error("--publish requires a clean commit, so that the results name the code that was measured");
  // Fail now, and not after the earlier parts.
  if (options.only.includes("low-memory")) new MemoryCgroup("trial", options.memoryMib).remove();
  if (options.only.some((name) => name !== "simulator")) await buildGenerator();

  const file = options.publish ? join(ROOT, SCALE_RESULTS) : join(TRIAL_DIRECTORY, "results.json");
  const results = existsSync(file) ? (JSON.parse(readFileSync(file, "utf8")) as ScaleResults) : {};
  const steps = stepsOf(options, version);
  for (const name of PARTS.filter((each) => options.only.includes(each))) {
    const part: Part = {
      date: new Date().toISOString().slice(0, 10),
      machine: describeMachine(),
      nodeVersion: process.versions.node,
      version,
      clusters: [],
      simulations: [],
      problems: [],
    };
    results[name] = part;
    for (const step of steps[name]) {
      const added: Awaited<ReturnType<Step>> = await step().catch((error: unknown) => ({
        problems: [messageOf(error)],
      }));
      part.clusters.push(...(added.clusters ?? []));
      part.simulations.push(...(added.simulations ?? []));
      part.problems.push(...(added.problems ?? []));
      for (const problem of added.problems ?? []) showProgress(`a step failed: ${problem}`);
      if (part.problems.length > 0) process.exitCode = 1;
      if (options.publish) await publish(SCALE_RESULTS, results);
      else storeTrial(file, results);
    }
  }
  if (options.output === "json") console.log(JSON.stringify(results));
  else process.stdout.write(await format(scaleReport(results), { parser: "markdown" }));
}

function storeTrial(file: string, results: ScaleResults): void {
  mkdirSync(TRIAL_DIRECTORY, { recursive: true });
  writeFileSync(file, JSON.stringify(results));
  writeFileSync(join(TRIAL_DIRECTORY, "report.md"), scaleReport(results));
  for (const [name, svg] of Object.entries(scaleCharts(results)))
    writeFileSync(join(TRIAL_DIRECTORY, name), svg);
  showProgress(`stored the results so far in ${TRIAL_DIRECTORY}`);
}

function stepsOf(options: Options, version: string): Record<PartName, Step[]> {
  const { idleSeconds, ...pace } = options.quick ? QUICK_PACE : FULL_PACE;
  const plan: Plan = {
    ...pace,
    workloads: ["uniform-get", "overwrite"],
    keys: 0,
    valueBytes: VALUE_BYTES,
    jitSeconds: 0,
    rate: RATE,
    variants: { "any node": {} },
  };
  const common = { version, valueBytes: VALUE_BYTES };
  const withKeys = (keys: number): ClusterOptions => ({
    ...common,
    name: `${formatInteger(keys)} keys`,
    nodes: 3,
    preloadedKeys: keys,
  });
  const largest = withKeys(Math.max(...options.preload));
  const { memoryMib } = options;
  const limited = {
    ...largest,
    name: `${largest.name} in ${formatInteger(memoryMib)} MiB`,
    memoryLimitMib: memoryMib,
  };
  const planFor = (nodes: number, nodesPerCluster = nodes): Plan => ({
    ...plan,
    ...(!options.quick && NODES_PACE),
    keys: nodesPerCluster * (options.quick ? 100 : KEYS_PER_NODE),
    requestsInFlight: nodes * IN_FLIGHT_PER_NODE,
  });
  const measureSize = (nodes: number): ReturnType<Step> =>
    measureClusters(
      [{ ...common, name: `${nodes} nodes`, nodes }],
      { ...planFor(nodes), variants: { ...plan.variants, routing: { routing: true } } },
      idleSeconds,
    );
  const sizes = options.nodes.toSorted((a, b) => a - b);
  const controls = Math.floor(sizes.at(-1)! / 3);
  const control = { ...common, name: `${controls} clusters of 3`, nodes: 3 };
  return {
    keys: [() => measureClusters(options.preload.map(withKeys), plan, idleSeconds)],
    "low-memory": [() => measureClusters([limited], plan, idleSeconds)],
    // These cannot take turns, because the idle nodes of a large cluster would disturb the others.
    nodes: [
      ...sizes.slice(0, -1).map((nodes) => () => measureSize(nodes)),
      ...(controls > 1 ? [() => measureControl(controls, control, planFor(3 * controls, 3))] : []),
      () => measureSize(sizes.at(-1)!),
    ],
    simulator: options.simulate.map((nodes) => async () => {
      const result = await measureLargeCluster(nodes, (step) =>
        showProgress(`${nodes} simulated nodes: ${step}`),
      );
      return { simulations: [result], problems: result.violations.map((each) => `${nodes} nodes: ${each}`) };
    }),
  };
}

/** The clusters take turns. A node joins each cluster that was not preloaded. */
function measureClusters(
  clusters: readonly ClusterOptions[],
  plan: Plan,
  idleSeconds: number,
): ReturnType<Step> {
  const starts = clusters.map(
    (options) => (directory: string, interrupted: AbortSignal) =>
      MeasuredCluster.start(directory, options, interrupted),
  );
  return withSystems(starts, async (systems, interrupted) => {
    const comparison = await compare(systems, plan, interrupted);
    const problems = [...new Set(comparison.problems)];
    const measured: ClusterResult[] = [];
    for (const system of systems) {
      const { name, preloadedKeys } = system;
      const orProblem = (error: unknown): undefined => void problems.push(`${name}: ${messageOf(error)}`);
      const load = {
        ...loadOf("overwrite", plan.keys, VALUE_BYTES),
        gets: 0.5,
        rates: `${JOIN_RATE}`,
        connections: 256,
      };
      measured.push({
        name,
        keys: preloadedKeys ?? plan.keys,
        plan,
        requests: rowsOf(comparison, name),
        costs: await system.measureCosts(idleSeconds, interrupted).catch(orProblem),
        join: preloadedKeys === undefined ? await system.join(load, interrupted).catch(orProblem) : undefined,
      });
    }
    return { clusters: measured, problems };
  });
}

/**
 * Loads `count` separate clusters at once, as one system. They crowd the machine as one large cluster does, so what
 * that costs beyond them is due to its size.
 */
function measureControl(count: number, options: ClusterOptions, plan: Plan): ReturnType<Step> {
  const start = (directory: string, interrupted: AbortSignal) =>
    MeasuredCluster.start(directory, options, interrupted);
  return withSystems(
    Array.from({ length: count }, () => start),
    async (clusters, interrupted) => {
      // Each cluster gets all keys, because the generator asks any endpoint for any key.
      await storeKeys(clusters, plan, interrupted);
      const { name, version, settings, client } = clusters[0]!;
      const all: SystemUnderTest = {
        name,
        version,
        settings,
        client,
        endpoints: clusters.flatMap(({ endpoints }) => endpoints),
        pids: clusters.flatMap(({ pids }) => pids),
        compilerThreads: clusters.flatMap(({ compilerThreads }) => compilerThreads),
        preloadedKeys: plan.keys,
        stop: () => Promise.resolve(),
      };
      const comparison = await compare([all], plan, interrupted);
      const requests = rowsOf(comparison, name);
      return {
        clusters: [
          { name, keys: plan.keys, plan, requests, isControl: true, costs: undefined, join: undefined },
        ],
        problems: [...new Set(comparison.problems)],
      };
    },
  );
}

const rowsOf = ({ results }: Comparison, name: string): ClusterResult["requests"] =>
  results.flatMap(({ workload, rows }) =>
    rows.filter((row) => row.system === name).map((row) => ({ workload, ...row })),
  );

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${messageOf(error)}`),
);
