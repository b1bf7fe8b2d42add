import { join } from "node:path";
import { parseArgs } from "node:util";
import { CEILING_URLS, type Cluster, OWN_DIST, startCeiling, startCluster } from "./cluster.ts";
import { comparisonOptions, machineText, measureInTurns, parseOutput, printResult } from "./comparison.ts";
import { type Contender, type Start, whileRunning } from "./contender.ts";
import { CONNECTIONS } from "./load.ts";
import { median, rangeText } from "./median.ts";
import {
  type LoadTarget,
  type Quantiles,
  runClosedLoop,
  runOpenLoop,
  seededRandom,
  type StepResult,
} from "./overload/generator.ts";
import { RequestText } from "./overload/load-sender.ts";
import { KEYS, preload } from "./overload/measure.ts";
import { isRound, line, whole } from "./report.ts";

/** Measures open-loop latency at half of the closed-loop capacity. */


const LENGTHS = { rounds: "7", seconds: "5", warmup: "20" };

/**
 * The generator opens its connections in the first 50 ms of a run, which would otherwise dominate the p99.
 */
const LEAD_IN_SECONDS = 1;

const HELP = `usage: node bench/half-load.ts [OPTION…]

Shows the latency of the bare prototype and of a cluster of three nodes at half of the rate that \`make bench\` finds,
in turns. Requests come when they are due, and their latency counts from then. The prototype gets two loads: half of
its own rate, and the same as the cluster. Each turn has one more second at its beginning, in which the connections
are opened. That second has a column of its own. Needs wrk.

  --rounds N      turns of each; the report gives medians (default ${LENGTHS.rounds})
  --seconds N     length of a turn, and of the capacity's measurement (default ${LENGTHS.seconds})
  --warmup N      seconds of each kind of load before that; a first round does not count (default ${LENGTHS.warmup})
  --only LOAD     put or get (default: both)
  --output NAME   text (default): a table in Markdown; json: all that was measured, with the table on stderr`;

type Lengths = Readonly<Record<keyof typeof LENGTHS, number>>;

interface Series {
  readonly workload: "put" | "get";
  readonly name: string;
  readonly ratePerSecond: number;
  readonly rounds: Round[];
}

type Round = StepResult & { readonly leadIn: StepResult };

const random = seededRandom(1);

/** Returns half of each contender's median closed-loop rate. This also warms them up. */
async function halfRates(
  contenders: readonly Contender[],
  workload: Series["workload"],
  lengths: Lengths,
  interrupted: AbortSignal,
): Promise<number[]> {
  const turns = { ...lengths, rounds: 3, phases: [workload], progress: console.error };
  const measured = (await measureInTurns(contenders, turns, interrupted)).filter(isRound);
  return contenders.map(({ name }) => {
    const own = measured.filter(({ contender }) => contender === name);
    return median(own.map(({ requestsPerSecond }) => requestsPerSecond)) / 2;
  });
}

/** Uses as many connections as the closed loop. Time spent waiting for a free one counts as latency. */
async function targetOf(baseUrls: readonly string[], workload: Series["workload"]): Promise<LoadTarget> {
  const deadlineMs = 2_000;
  const text = new RequestText({ workload, valueBytes: 1_024, deadlineMs, keys: KEYS, random });
  if (workload === "get") await preload(baseUrls, (index) => text.preload(index));
  return { baseUrls, maxConnections: CONNECTIONS, deadlineMs, nextRequest: () => text.next() };
}

async function measure(
  contenders: readonly Contender[],
  workload: Series["workload"],
  lengths: Lengths,
  interrupted: AbortSignal,
): Promise<Series[]> {
  const ceiling = await targetOf(CEILING_URLS, workload);
  const cluster = await targetOf((contenders[1] as Cluster).baseUrls, workload);
  const [ofCeiling, ofCluster] = await halfRates(contenders, workload, lengths, interrupted);
  // Warm up again: these keys differ from wrk's, and the generator's own code is still cold.
  for (const target of [ceiling, cluster])
    await runClosedLoop(target, { clients: CONNECTIONS, seconds: lengths.seconds });
  const loads = [
    { name: "ceiling, at its own half", target: ceiling, ratePerSecond: ofCeiling! },
    { name: "ceiling, at the cluster's half", target: ceiling, ratePerSecond: ofCluster! },
    { name: "dynamokv", target: cluster, ratePerSecond: ofCluster! },
  ].map((load) => ({ ...load, workload, rounds: [] as Round[] }));
  for (let round = 0; round <= lengths.rounds; round += 1) {
    for (const { name, target, ratePerSecond, rounds } of round % 2 === 1 ? loads : loads.toReversed()) {
      interrupted.throwIfAborted();
      const steps = [LEAD_IN_SECONDS, lengths.seconds].map((seconds) => ({ ratePerSecond, seconds }));
      const [leadIn, step] = (await runOpenLoop(target, { steps, arrivals: "poisson", random })).steps;
      if (round > 0) rounds.push({ ...step!, leadIn: leadIn! });
      console.error(`${workload}, round ${round}, ${name}: p99 ${step!.goodMs?.p99.toFixed(1)} ms`);
    }
  }
  return loads.map(({ name, ratePerSecond, rounds }) => ({ workload, name, ratePerSecond, rounds }));
}

function rowOf({ workload, name, ratePerSecond, rounds }: Series): string {
  const ms = (quantile: keyof Quantiles, steps: readonly StepResult[] = rounds): string =>
    rangeText(steps.map(({ goodMs }) => goodMs?.[quantile] ?? Infinity));
  const leadIns = rounds.map(({ leadIn }) => leadIn);
  const bad = [...leadIns, ...rounds].reduce((sum, { due, good }) => sum + due - good, 0);
  const latencies = [ms("p50"), ms("p99"), ms("p999"), ms("p99", leadIns)];
  return line([workload, name, whole(ratePerSecond), ...latencies, String(bad)]);
}

async function main(): Promise<void> {
  const { values } = parseArgs({ options: { ...comparisonOptions(LENGTHS), only: { type: "string" } } });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const lengths = { rounds: +values.rounds, seconds: +values.seconds, warmup: +values.warmup };
  const start: Start = (directory) =>
    startCluster(join(directory, "nodes"), { name: "dynamokv", dist: OWN_DIST });
  const workloads = (["put", "get"] as const).filter((name) => name === (values.only ?? name));
  if (workloads.length === 0) throw new Error(`--only is put or get, not ${values.only}`);
  const series: Series[] = [];
  // Each workload gets fresh servers, because the warm-up for gets would rewrite the keys of the puts.
  for (const workload of workloads) {
    await whileRunning([startCeiling, start], async (contenders, interrupted) => {
      series.push(...(await measure(contenders, workload, lengths, interrupted)));
    });
  }
  const table = [
    `Measured on ${machineText()}.\n`,
    line([
      "load",
      "who",
      "requests/s",
      "p50 ms",
      "p99 ms",
      "p99.9 ms",
      "first second: p99 ms",
      "bad answers",
    ]),
    line(["---", "---", "---:", "---:", "---:", "---:", "---:", "---:"]),
    ...series.map(rowOf),
  ];
  printResult({ machine: machineText(), series }, table.join("\n"), output);
}

await main();
