import { percentileMs, type SentRequest } from "../generator.ts";

/** What the failover benchmark keeps of a run. */

export const DEADLINE_MS = 2_000;
/** Requests per second at each consistency level. It is low, so that five nodes leave two slow cores time to spare. */
export const RATE = 40;
/** A fault begins this long into a measurement, and is undone this long before its end. */
export const SECONDS = { before: 5, after: 10 };
export const INTERVAL_MS = 1_000;

/** The groups of clients that are reported. A network partition has two. */
export const VIEWS = {
  kill: ["One node is killed", "clients of the other four"],
  freeze: ["One node freezes", "clients of the other four"],
  majority: ["Network partition", "clients of the majority (3 nodes)"],
  minority: ["Network partition", "clients of the minority (2 nodes)"],
} as const;

export type View = keyof typeof VIEWS;

export interface FailoverResults {
  readonly date: string;
  readonly machine: string;
  readonly faultSeconds: number;
  /** All of them, in order. If a fault was repeated, its last measurement counts. */
  readonly measurements: readonly Measurement[];
}

/** One fault in one cluster. The figures of the nodes leave out one that is frozen or killed. */
export interface Measurement {
  readonly system: string;
  readonly version: string;
  readonly fault: string;
  readonly warmupSeconds: number;
  /** Of the time of all cores. */
  readonly stolenPercent: number;
  readonly majorFaultsPerSecond: number;
  /** The CPU time of the nodes, per second. */
  readonly cores: number;
  /** The part of `cores` that JVMs spent compiling. */
  readonly compilerCores: number;
  readonly summaries: readonly (Summary & { readonly level: string; readonly view: View })[];
}

/**
 * Ignores the requests, so that no result is dropped for being bad. Even the send lag depends on how busy the nodes
 * are. Five nodes that map their files can have a steady 30 major page faults per second, which no repeat would remove.
 */
export const isDisturbed = ({ stolenPercent, majorFaultsPerSecond }: Measurement): boolean =>
  stolenPercent > 2 || majorFaultsPerSecond > 100;

export interface Summary {
  readonly requests: number;
  /** By the kind of failure. */
  readonly failed: Readonly<Record<"gets" | "puts", Readonly<Record<string, number>>>>;
  /** Gets that returned several versions, which is a success. */
  readonly siblings: number;
  readonly sendLagP99Ms: number;
  /** For each interval, the latency of the slowest request that was due in it and succeeded, or 0. */
  readonly slowestMs: readonly number[];
  /** For each interval, how many of the requests that were due in it failed, rounded up. */
  readonly failedPercent: readonly number[];
}

/** Summarizes the requests that were due in the `seconds` from `startUnixMs`. */
export function summarize(
  sent: Readonly<Record<"gets" | "puts", readonly SentRequest[]>>,
  startUnixMs: number,
  seconds: number,
): Summary {
  const lengthMs = 1_000 * seconds;
  const dueIn = (requests: readonly SentRequest[], fromMs: number, toMs: number): SentRequest[] =>
    requests.filter(({ dueUnixMs }) => dueUnixMs >= startUnixMs + fromMs && dueUnixMs < startUnixMs + toMs);
  const [gets, puts] = [dueIn(sent.gets, 0, lengthMs), dueIn(sent.puts, 0, lengthMs)];
  const all = [...gets, ...puts];
  const succeeded = all.filter(({ failure }) => failure === undefined);
  const perInterval = (requests: SentRequest[], measure: (due: SentRequest[]) => number): number[] =>
    Array.from({ length: lengthMs / INTERVAL_MS }, (_, i) =>
      Math.ceil(measure(dueIn(requests, i * INTERVAL_MS, (i + 1) * INTERVAL_MS)) || 0),
    );
  return {
    requests: all.length,
    failed: { gets: countByKind(gets), puts: countByKind(puts) },
    siblings: gets.filter(({ outcome }) => outcome === "siblings").length,
    sendLagP99Ms: percentileMs(all, 99, "sendLagUs"),
    slowestMs: perInterval(succeeded, (due) => percentileMs(due, 100)),
    failedPercent: perInterval(
      all,
      (due) => (100 * due.filter(({ failure }) => failure).length) / due.length,
    ),
  };
}

function countByKind(requests: readonly SentRequest[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { failure } of requests) if (failure !== undefined) counts[failure] = (counts[failure] ?? 0) + 1;
  return counts;
}
