import { readdirSync, readFileSync } from "node:fs";
import type { Contender } from "./clients.ts";
import { type Plan, REQUESTS_IN_FLIGHT, showProgress } from "./comparison.ts";
import { countOutcomes, type Load, percentileMs, throughputOf } from "./generator.ts";
import { median } from "./median.ts";
import { formatInteger, markdownTable } from "./report.ts";
import type { SystemUnderTest } from "./system.ts";
import { loadOf, type Workload, WORKLOADS } from "./workloads.ts";

/**
 * Compares systems closely enough to show a few percent. In each of many short rounds, all of them get the same
 * requests, at the same moment or one right after the other, so whatever slows the machine slows them alike.
 */

/** The nodes' environment. A timeout or a repair would hit one cluster and not the others. */
export const QUIET_NODES = { DYNAMOKV_TIMEOUT_SCALE: "5", DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "86400000" };

/** The other workloads have the same share of these as of a warm-up. */
const SIMULTANEOUS_GETS = 3_000;

/** CPU time in µs. */
interface Cost {
  readonly own: number;
  /** V8's helper threads mostly compile, at moments that differ from node to node. */
  readonly helpers: number;
}

/** One contender's results in one round. The CPU times are per call. */
interface Sample {
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly nodesUs: number;
  readonly helpersUs: number;
  readonly clientUs: number;
}

const HEADINGS: Readonly<Record<keyof Sample, string>> = {
  perSecond: "Calls/s",
  p50Us: "p50, µs",
  p99Us: "p99, µs",
  nodesUs: "Nodes, µs",
  helpersUs: "V8's helpers, µs",
  clientUs: "Client, µs",
};
const FIGURES = Object.keys(HEADINGS) as (keyof Sample)[];

/** The ways to load the systems, each with the figure whose ratios it gives. */
export const MEASURES = {
  capacity: { connections: REQUESTS_IN_FLIGHT, figure: "perSecond" },
  alone: { connections: 1, figure: "p50Us" },
  cpu: { connections: REQUESTS_IN_FLIGHT, figure: "nodesUs" },
} as const;

export type Measure = keyof typeof MEASURES;

export interface PairedPlan extends Pick<
  Plan,
  "workloads" | "keys" | "valueBytes" | "warmupRequests" | "rounds" | "seconds"
> {
  readonly measures: readonly Measure[];
}

/** One contender's medians for one workload and measure, as printed by `--output json`. */
export interface PairedRow extends Sample {
  readonly workload: Workload;
  readonly measure: Measure;
  readonly system: string;
  readonly client: string;
  /** The measure's figure divided by that of each other system, by its name. Only the last system has any. */
  readonly ratios: Readonly<Record<string, string>>;
  /** The measure's figure in each round. */
  readonly rounds: readonly number[];
}

/** The systems must have their keys. Rejects if a call fails, because they have then done different work. */
export async function comparePaired(all: readonly Contender[], plan: PairedPlan): Promise<PairedRow[]> {
  const rows: PairedRow[] = [];
  for (const workload of plan.workloads) {
    const contenders = all.filter((each) => each.canSend(workload));
    const { warmupShare } = WORKLOADS[workload];
    const load = loadOf(workload, plan.keys, plan.valueBytes);
    showProgress(`${workload}: warming up`);
    await Promise.all(
      contenders.map(({ system, send, needsWarmup }) => {
        const shares = needsWarmup ? 1 : contenders.filter((other) => other.system === system).length;
        const requests = Math.ceil((plan.warmupRequests * system.pids.length * warmupShare) / shares);
        return send({ ...load, connections: REQUESTS_IN_FLIGHT, requests });
      }),
    );
    for (const measure of plan.measures) {
      const isSimultaneous = measure === "cpu";
      const length = isSimultaneous
        ? { requests: Math.ceil(SIMULTANEOUS_GETS * warmupShare) }
        : { seconds: plan.seconds };
      const paced = { ...load, ...length, connections: MEASURES[measure].connections };
      // Code that runs once per batch is rarely called at capacity, so it is compiled only now.
      if (measure === "alone") await runRound(contenders, { ...paced, seconds: 5 }, true, 0);
      const rounds: Sample[][] = [];
      for (let round = 1; round <= plan.rounds; round += 1) {
        showProgress(`${workload}, ${measure}: round ${round} of ${plan.rounds}`);
        rounds.push(await runRound(contenders, paced, isSimultaneous, round));
      }
      rows.push(...summarize(contenders, rounds, { workload, measure }));
    }
  }
  return rows;
}

async function runRound(
  contenders: readonly Contender[],
  load: Load,
  isSimultaneous: boolean,
  round: number,
): Promise<Sample[]> {
  const samples = new Map<Contender, Sample>();
  const run = async (contender: Contender): Promise<void> =>
    void samples.set(contender, await sample(contender, load));
  // Starting a load generator takes a moment, so no system may always be the first.
  const inTurn = round % 2 === 0 ? contenders : contenders.toReversed();
  // The CPU time of one system cannot be divided among its clients, so those always take turns.
  const queues = Map.groupBy(inTurn, ({ system }) => isSimultaneous && system);
  await Promise.all(
    queues.values().map(async (queue) => {
      for (const contender of queue) await run(contender);
    }),
  );
  return contenders.map((contender) => samples.get(contender)!);
}

async function sample({ system, client, send }: Contender, load: Load): Promise<Sample> {
  const before = cpuUsOf(system);
  const { requests, cpuUs } = await send(load);
  const { own, helpers } = cpuUsOf(system);
  const { failed } = countOutcomes(requests);
  if (failed > 0) throw new Error(`${failed} calls of the client ${client} to ${system.name} failed`);
  return {
    perSecond: throughputOf(requests),
    p50Us: 1_000 * percentileMs(requests, 50),
    p99Us: 1_000 * percentileMs(requests, 99),
    nodesUs: (own - before.own) / requests.length,
    helpersUs: (helpers - before.helpers) / requests.length,
    clientUs: cpuUs / requests.length,
  };
}

function summarize(
  contenders: readonly Contender[],
  rounds: readonly Sample[][],
  title: Pick<PairedRow, "workload" | "measure">,
): PairedRow[] {
  const series = (contender: Contender, figure: keyof Sample = MEASURES[title.measure].figure): number[] =>
    rounds.map((round) => round[contenders.indexOf(contender)]![figure]);
  const last = contenders.at(-1)?.system;
  return contenders.map((contender) => {
    const { system, client, kind } = contender;
    const baselines = contenders.filter(
      (other) => system === last && other.system !== last && (other.kind ?? kind) === kind,
    );
    const medians = FIGURES.map((figure) => [figure, Math.round(median(series(contender, figure)))]);
    return {
      ...title,
      system: system.name,
      client,
      ...(Object.fromEntries(medians) as Sample),
      ratios: Object.fromEntries(
        baselines.map((other) => [other.system.name, formatRatio(series(contender), series(other))]),
      ),
      rounds: series(contender).map(Math.round),
    };
  });
}

/** A Markdown table, with a column of ratios for each system but the last. */
export function pairedTable(rows: readonly PairedRow[]): string {
  const others = [...new Set(rows.flatMap(({ ratios }) => Object.keys(ratios)))];
  const headings = ["Workload", "Measure", "System", "Client", ...Object.values(HEADINGS)];
  const lines = rows.map((row) => [
    row.workload,
    row.measure,
    row.system,
    row.client,
    ...FIGURES.map((figure) => formatInteger(row[figure])),
    ...others.map((name) => row.ratios[name] ?? ""),
  ]);
  return markdownTable([...headings, ...others.map((name) => `÷ ${name}`)], lines, 4);
}

/** The scheduler counts nanoseconds, whereas a process's own counters advance in steps of 10 ms. */
export function cpuUsOf({ pids }: SystemUnderTest): Cost {
  const total = { own: 0, helpers: 0 };
  for (const pid of pids)
    for (const thread of readdirSync(`/proc/${pid}/task`)) {
      const read = (file: string): string => readFileSync(`/proc/${pid}/task/${thread}/${file}`, "utf8");
      total[read("comm").includes("V8Worker") ? "helpers" : "own"] +=
        Number.parseInt(read("schedstat")) / 1_000;
    }
  return total;
}

/**
 * The geometric mean of the middle 80 % of the rounds' ratios, and the half-width of its 90 % confidence interval
 * (Tukey and McLaughlin, 1963).
 */
export function formatRatio(costs: readonly number[], baseline: readonly number[]): string {
  const logs = costs.map((cost, i) => Math.log(cost / baseline[i]!)).sort((a, b) => a - b);
  const cut = Math.floor(logs.length / 10);
  const middle = logs.slice(cut, logs.length - cut);
  const winsorized = logs.map((log) => Math.min(Math.max(log, middle[0]!), middle.at(-1)!));
  const variance = mean(winsorized.map((log) => (log - mean(winsorized)) ** 2));
  const standardError = Math.sqrt(variance * logs.length) / middle.length;
  const ratio = Math.exp(mean(middle));
  return `${ratio.toFixed(3)} ±${(1.645 * standardError * ratio).toFixed(3)}`;
}

const mean = (values: readonly number[]): number =>
  values.reduce((sum, value) => sum + value) / values.length;
