import { readdirSync, readFileSync } from "node:fs";
import { type Plan, REQUESTS_IN_FLIGHT, showProgress, storeKeys } from "./comparison.ts";
import { countOutcomes, type Load, runLoad } from "./generator.ts";
import { median } from "./median.ts";
import { formatInteger, markdownTable } from "./report.ts";
import type { SystemUnderTest } from "./system.ts";
import { loadOf, WORKLOADS } from "./workloads.ts";

/**
 * Compares versions of DynamoKV closely enough to show a few percent. In each of many short rounds, all clusters
 * get the same number of requests at the same moment, so whatever slows the machine slows them alike.
 */

/** The nodes' environment. A timeout or a repair would hit one cluster and not the others. */
export const QUIET_NODES = { DYNAMOKV_TIMEOUT_SCALE: "5", DYNAMOKV_ANTI_ENTROPY_INTERVAL_MS: "86400000" };

/** The other workloads have the same share of this as of a warm-up. */
const GETS_PER_ROUND = 3_000;

/** One cluster's CPU time per request in one round, in µs. */
interface Cost {
  readonly own: number;
  /** V8's helper threads mostly compile, at moments that differ from node to node. */
  readonly helpers: number;
}

/** Returns a Markdown table. */
export async function comparePaired(
  clusters: readonly SystemUnderTest[],
  plan: Plan,
  interrupted: AbortSignal,
): Promise<string> {
  await storeKeys(clusters, plan, interrupted);
  const rows = [];
  for (const workload of plan.workloads) {
    showProgress(`${workload}: warming up`);
    const send = (gets: number) => (cluster: SystemUnderTest) => {
      const requests = Math.ceil(gets * WORKLOADS[workload].warmupShare);
      return measure(cluster, { ...loadOf(workload, plan.keys, plan.valueBytes), requests }, interrupted);
    };
    await Promise.all(clusters.map(send(plan.warmupRequests * clusters[0]!.pids.length)));
    const rounds: (readonly Cost[])[] = [];
    for (let round = 1; round <= plan.rounds; round += 1) {
      // Starting a load generator takes a moment, so no cluster may always be the first.
      const inTurn = <T>(items: readonly T[]): readonly T[] => (round % 2 === 0 ? items : items.toReversed());
      const costs = inTurn(await Promise.all(inTurn(clusters).map(send(GETS_PER_ROUND))));
      const list = costs.map(({ own }, i) => `${clusters[i]!.name} ${own.toFixed(0)} µs`);
      showProgress(`${workload}: round ${round} of ${plan.rounds}: ${list.join(", ")}`);
      rounds.push(costs);
    }
    const costsOf = (i: number, part: keyof Cost): number[] => rounds.map((round) => round[i]![part]);
    for (const [i, { name }] of clusters.entries()) {
      const ratioTo = (other: number): string =>
        i === 0 ? "" : formatRatio(costsOf(i, "own"), costsOf(other, "own"));
      const costs = [costsOf(i, "own"), costsOf(i, "helpers")].map(median).map(formatInteger);
      rows.push([i === 0 ? WORKLOADS[workload].title : "", name, ...costs, ratioTo(0), ratioTo(i - 1)]);
    }
  }
  const headings = ["CPU µs per request", "V8's helpers", "Ratio to the first", "Ratio to the previous"];
  return markdownTable(["Workload", "Version", ...headings], rows, 2);
}

/** Rejects if a request fails, because the clusters have then done different work. */
async function measure(
  cluster: SystemUnderTest,
  load: Load & { readonly requests: number },
  interrupted: AbortSignal,
): Promise<Cost> {
  const before = cpuUsOf(cluster);
  const { failed } = countOutcomes(
    await runLoad(cluster, { ...load, connections: REQUESTS_IN_FLIGHT }, interrupted),
  );
  if (failed > 0) throw new Error(`${failed} requests to ${cluster.name} failed`);
  const { own, helpers } = cpuUsOf(cluster);
  return { own: (own - before.own) / load.requests, helpers: (helpers - before.helpers) / load.requests };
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
