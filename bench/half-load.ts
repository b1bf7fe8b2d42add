import { join } from "node:path";
import { parseArgs } from "node:util";
import { BASELINE_URLS, type Cluster, OWN_DIST, startBaseline, startCluster } from "./cluster.ts";
import {
  comparisonOptions,
  describeMachine,
  measureInterleaved,
  parseOutput,
  printResult,
} from "./comparison.ts";
import { type SystemUnderTest, type StartSystem, withSystems } from "./system.ts";
import { CONNECTIONS } from "./load.ts";
import { median, formatRange } from "./median.ts";
import {
  type LoadTarget,
  type Quantiles,
  runClosedLoop,
  runOpenLoop,
  seededRandom,
  type StepResult,
} from "./overload/generator.ts";
import { RequestBuilder } from "./overload/load-sender.ts";
import { KEYS, preload } from "./overload/measure.ts";
import { isRound, markdownRow, formatInteger } from "./report.ts";

/** Measures open-loop latency at half of the closed-loop capacity. */

const DURATIONS = { rounds: "7", seconds: "5", warmup: "20" };

/**
 * The generator opens its connections in the first 50 ms of a run, which would otherwise dominate the p99.
 */
const LEAD_IN_SECONDS = 1;

const HELP = `usage: node bench/half-load.ts [OPTION…]

Measures the latency of the minimal prototype and of a three-node cluster at half the rate that \`make bench\` finds,
in interleaved runs. The load is open-loop: latency is counted from each request's scheduled time. The prototype is
measured twice, at half its own rate and at the same rate as the cluster. Each run starts with an extra second for
opening connections, which is reported in a separate column. Requires wrk.

  --rounds N      runs per system; the report shows medians (default ${DURATIONS.rounds})
  --seconds N     length of each run and of the capacity measurement (default ${DURATIONS.seconds})
  --warmup N      seconds of each workload beforehand; an extra first round is discarded (default ${DURATIONS.warmup})
  --only LOAD     put or get (default: both)
  --output NAME   text (default): a Markdown table; json: all measurements, with the table on stderr`;

type Durations = Readonly<Record<keyof typeof DURATIONS, number>>;

interface Series {
  readonly workload: "put" | "get";
  readonly name: string;
  readonly ratePerSecond: number;
  readonly rounds: Round[];
}

type Round = StepResult & { readonly leadIn: StepResult };

const random = seededRandom(1);

/** Returns half of each system's median closed-loop rate. This also warms them up. */
async function halfRates(
  systems: readonly SystemUnderTest[],
  workload: Series["workload"],
  durations: Durations,
  interrupted: AbortSignal,
): Promise<number[]> {
  const schedule = { ...durations, rounds: 3, phases: [workload], progress: console.error };
  const measured = (await measureInterleaved(systems, schedule, interrupted)).filter(isRound);
  return systems.map(({ name }) => {
    const own = measured.filter(({ system }) => system === name);
    return median(own.map(({ requestsPerSecond }) => requestsPerSecond)) / 2;
  });
}

/** Uses as many connections as the closed loop. Time spent waiting for a free one counts as latency. */
async function prepareTarget(baseUrls: readonly string[], workload: Series["workload"]): Promise<LoadTarget> {
  const deadlineMs = 2_000;
  const text = new RequestBuilder({ workload, valueBytes: 1_024, deadlineMs, keys: KEYS, random });
  if (workload === "get") await preload(baseUrls, (index) => text.preload(index));
  return { baseUrls, maxConnections: CONNECTIONS, deadlineMs, nextRequest: () => text.next() };
}

async function measure(
  systems: readonly SystemUnderTest[],
  workload: Series["workload"],
  durations: Durations,
  interrupted: AbortSignal,
): Promise<Series[]> {
  const baseline = await prepareTarget(BASELINE_URLS, workload);
  const cluster = await prepareTarget((systems[1] as Cluster).baseUrls, workload);
  const [baselineRate, clusterRate] = await halfRates(systems, workload, durations, interrupted);
  // Warm up again: these keys differ from wrk's, and the generator's own code is still cold.
  for (const target of [baseline, cluster])
    await runClosedLoop(target, { clients: CONNECTIONS, seconds: durations.seconds });
  const loads = [
    { name: "baseline, at half its rate", target: baseline, ratePerSecond: baselineRate! },
    { name: "baseline, at half the cluster's rate", target: baseline, ratePerSecond: clusterRate! },
    { name: "dynamokv", target: cluster, ratePerSecond: clusterRate! },
  ].map((load) => ({ ...load, workload, rounds: [] as Round[] }));
  for (let round = 0; round <= durations.rounds; round += 1) {
    for (const { name, target, ratePerSecond, rounds } of round % 2 === 1 ? loads : loads.toReversed()) {
      interrupted.throwIfAborted();
      const steps = [LEAD_IN_SECONDS, durations.seconds].map((seconds) => ({ ratePerSecond, seconds }));
      const [leadIn, step] = (await runOpenLoop(target, { steps, arrivals: "poisson", random })).steps;
      if (round > 0) rounds.push({ ...step!, leadIn: leadIn! });
      console.error(`${workload}, round ${round}, ${name}: p99 ${step!.goodMs?.p99.toFixed(1)} ms`);
    }
  }
  return loads.map(({ name, ratePerSecond, rounds }) => ({ workload, name, ratePerSecond, rounds }));
}

function formatRow({ workload, name, ratePerSecond, rounds }: Series): string {
  const ms = (quantile: keyof Quantiles, steps: readonly StepResult[] = rounds): string =>
    formatRange(steps.map(({ goodMs }) => goodMs?.[quantile] ?? Infinity));
  const leadIns = rounds.map(({ leadIn }) => leadIn);
  const bad = [...leadIns, ...rounds].reduce((sum, { scheduled, good }) => sum + scheduled - good, 0);
  const latencies = [ms("p50"), ms("p99"), ms("p999"), ms("p99", leadIns)];
  return markdownRow([workload, name, formatInteger(ratePerSecond), ...latencies, String(bad)]);
}

async function main(): Promise<void> {
  const { values } = parseArgs({ options: { ...comparisonOptions(DURATIONS), only: { type: "string" } } });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const durations = { rounds: +values.rounds, seconds: +values.seconds, warmup: +values.warmup };
  const start: StartSystem = (directory) =>
    startCluster(join(directory, "nodes"), { name: "dynamokv", dist: OWN_DIST });
  const workloads = (["put", "get"] as const).filter((name) => name === (values.only ?? name));
  if (workloads.length === 0) throw new Error(`--only must be put or get, got ${values.only}`);
  const series: Series[] = [];
  // Each workload gets fresh servers, because the warm-up for gets would rewrite the keys of the puts.
  for (const workload of workloads) {
    await withSystems([startBaseline, start], async (systems, interrupted) => {
      series.push(...(await measure(systems, workload, durations, interrupted)));
    });
  }
  const table = [
    `Measured on ${describeMachine()}.\n`,
    markdownRow([
      "load",
      "system",
      "requests/s",
      "p50 ms",
      "p99 ms",
      "p99.9 ms",
      "first second: p99 ms",
      "errors",
    ]),
    markdownRow(["---", "---", "---:", "---:", "---:", "---:", "---:", "---:"]),
    ...series.map(formatRow),
  ];
  printResult({ machine: describeMachine(), series }, table.join("\n"), output);
}

await main();
