import { readdirSync, readFileSync } from "node:fs";
import { type Plan, REQUESTS_IN_FLIGHT, showProgress, storeKeys } from "./comparison.ts";
import { countOutcomes, type Load, percentileMs, runLoad, throughputOf } from "./generator.ts";
import { median } from "./median.ts";
import { formatInteger, markdownTable } from "./report.ts";
import type { SystemUnderTest } from "./system.ts";
import { loadOf, WORKLOADS } from "./workloads.ts";

/**
 * Compares systems closely enough to show a few percent. In each of many short rounds, all of them get the same
 * requests, at the same moment or one right after the other, so whatever slows the machine slows them alike.
 */

/** The nodes' environment. A timeout or a repair would hit one cluster and not the others. */
export const QUIET_NODES = { DYNAMOKV_TIMEOUT_SCALE: "5", DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "86400000" };

/** The other workloads have the same share of these as of a warm-up. */
const GETS_PER_ROUND = 3_000;
const LONE_GETS_PER_ROUND = 600;

/** CPU time in µs. */
interface Cost {
  readonly own: number;
  /** V8's helper threads mostly compile, at moments that differ from node to node. */
  readonly helpers: number;
}

/** One system's results in one round. The CPU times are per request. */
interface Sample extends Cost {
  readonly perSecond: number;
  readonly p50Us: number;
  readonly p99Us: number;
}

/** A way to load the systems, and the rows of the table that it gives, by their titles. */
interface Phase {
  readonly gets: number;
  readonly connections: number;
  readonly isSimultaneous: boolean;
  readonly rows: Readonly<Record<string, keyof Sample>>;
}

const CPU_TIME: Phase = {
  gets: GETS_PER_ROUND,
  connections: REQUESTS_IN_FLIGHT,
  isSimultaneous: true,
  rows: { "CPU, µs": "own", "V8's helpers, µs": "helpers" },
};
const CAPACITY: Phase = { ...CPU_TIME, isSimultaneous: false, rows: { "Capacity/s": "perSecond" } };
const ALONE: Phase = {
  gets: LONE_GETS_PER_ROUND,
  connections: 1,
  isSimultaneous: false,
  rows: { "Alone p50, µs": "p50Us", "Alone p99, µs": "p99Us", "Alone CPU, µs": "own" },
};

/** Returns a Markdown table, with the ratios of the last system to each of the others. */
export async function comparePaired(
  systems: readonly SystemUnderTest[],
  plan: Plan,
  interrupted: AbortSignal,
): Promise<string> {
  await storeKeys(systems, plan, interrupted);
  const lines = [];
  for (const workload of plan.workloads) {
    const { title, warmupShare } = WORKLOADS[workload];
    const runRound = async (phase: Phase, gets: number, round: number): Promise<readonly Sample[]> => {
      const { connections, isSimultaneous } = phase;
      const requests = Math.ceil(gets * warmupShare);
      const load = { ...loadOf(workload, plan.keys, plan.valueBytes), connections, requests };
      // Starting a load generator takes a moment, so no system may always be the first.
      const inTurn = <T>(items: readonly T[]): readonly T[] => (round % 2 === 0 ? items : items.toReversed());
      const run = (system: SystemUnderTest): Promise<Sample> => measure(system, load, interrupted);
      if (isSimultaneous) return inTurn(await Promise.all(inTurn(systems).map(run)));
      const samples = [];
      for (const system of inTurn(systems)) samples.push(await run(system));
      return inTurn(samples);
    };
    showProgress(`${workload}: warming up`);
    await runRound(CPU_TIME, plan.warmupRequests * systems[0]!.pids.length, 0);
    for (const phase of plan.hasLoneClient === true ? [CPU_TIME, CAPACITY, ALONE] : [CPU_TIME]) {
      // Code that runs once per batch is rarely called at capacity, so it is compiled only now.
      if (phase === ALONE) await runRound({ ...ALONE, isSimultaneous: true }, plan.warmupRequests / 2, 0);
      const rounds: (readonly Sample[])[] = [];
      for (let round = 1; round <= plan.rounds; round += 1) {
        showProgress(`${workload}, ${Object.keys(phase.rows)[0]}: round ${round} of ${plan.rounds}`);
        rounds.push(await runRound(phase, phase.gets, round));
      }
      for (const [name, field] of Object.entries(phase.rows)) {
        const series = systems.map((_, i) => rounds.map((round) => round[i]![field]));
        // The helpers are idle in many rounds.
        const ratios = series
          .slice(0, -1)
          .map((other) => (field === "helpers" ? "" : formatRatio(series.at(-1)!, other)));
        lines.push([title, name, ...series.map(median).map(formatInteger), ...ratios]);
      }
    }
  }
  const names = systems.map(({ name }) => name);
  const headings = ["Workload", "Measure", ...names, ...names.slice(0, -1).map((name) => `÷ ${name}`)];
  return markdownTable(headings, lines, 2);
}

/** Rejects if a request fails, because the systems have then done different work. */
async function measure(
  system: SystemUnderTest,
  load: Load & { readonly requests: number },
  interrupted: AbortSignal,
): Promise<Sample> {
  const before = cpuUsOf(system);
  const requests = await runLoad(system, load, interrupted);
  const { own, helpers } = cpuUsOf(system);
  const { failed } = countOutcomes(requests);
  if (failed > 0) throw new Error(`${failed} requests to ${system.name} failed`);
  return {
    own: (own - before.own) / load.requests,
    helpers: (helpers - before.helpers) / load.requests,
    perSecond: throughputOf(requests),
    p50Us: 1_000 * percentileMs(requests, 50),
    p99Us: 1_000 * percentileMs(requests, 99),
  };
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
