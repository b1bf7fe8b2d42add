import { execFile } from "node:child_process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/**
 * Runs closed-loop load generators, one process per node. Each process has its own keys, because putting the
 * same key without a context from two processes would create siblings. The latencies are those of a
 * closed-loop client; see docs/concepts/benchmarks.md.
 */

export interface LoadPhase {
  readonly mode: "put" | "get" | "blind" | "overwrite";
  /** The number of keys per process for get, blind and overwrite. */
  readonly keys: number;
  readonly valueBytes: number;
  readonly seconds: number;
  /** Connections per process. */
  readonly connections: number;
  /** Separates the keys of different phases. */
  readonly prefix: string;
}

export interface LoadResult {
  /** Successful responses; for HTTP, those with a status below 400. */
  readonly good: number;
  /** Error responses and failed connections. */
  readonly bad: number;
  /** Counts only successful responses, because rejections are fast. */
  readonly requestsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  /** Every process of the put phase wrote at least the keys from 1 to this number. */
  readonly keysWritten: number;
}

/** The line of JSON that a load generator prints when it finishes. */
export interface GeneratorLine {
  readonly requests: number;
  readonly durationUs: number;
  readonly bad: number;
  readonly socketErrors: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly p999Us: number;
  readonly written: number;
}

/** Builds the command that runs a phase against one node. */
export type Generator = (endpoint: string, phase: LoadPhase) => readonly [file: string, ...args: string[]];

/** The generator for systems with DynamoKV's HTTP API. */
export const wrk: Generator = (url, { mode, prefix, keys, valueBytes, connections, seconds }) => {
  const name = mode === "overwrite" ? "workload-overwrite.lua" : "workload.lua";
  const script = fileURLToPath(new URL(name, import.meta.url));
  const loop = ["-t1", `-c${connections}`, `-d${seconds}s`, "--latency", "-s", script, url];
  return ["wrk", ...loop, "--", mode, prefix, String(keys), String(valueBytes)];
};

/** Rejects if a generator fails or the run is interrupted. */
export async function runLoad(
  generator: Generator,
  endpoints: readonly string[],
  phase: LoadPhase,
  interrupted: AbortSignal,
): Promise<LoadResult> {
  const lines = endpoints.map(async (endpoint, index) => {
    const [file, ...args] = generator(endpoint, { ...phase, prefix: `${phase.prefix}${index}` });
    const { stdout, stderr } = await promisify(execFile)(file, args, { signal: interrupted });
    if (stderr !== "") console.error(stderr.trimEnd());
    return parseGeneratorOutput(stdout);
  });
  return combineResults(await Promise.all(lines));
}

export function parseGeneratorOutput(output: string): GeneratorLine {
  const line = output.split("\n").find((text) => text.startsWith("{"));
  if (line === undefined) throw new Error(`the load generator printed no result:\n${output}`);
  return JSON.parse(line) as GeneratorLine;
}

/** Sums the rates of all processes and takes the worst of their quantiles. */
export function combineResults(lines: readonly GeneratorLine[]): LoadResult {
  const sum = (select: (line: GeneratorLine) => number): number =>
    lines.reduce((total, line) => total + select(line), 0);
  const worst = (select: (line: GeneratorLine) => number): number => Math.max(...lines.map(select)) / 1_000;
  return {
    good: sum(({ requests, bad }) => requests - bad),
    bad: sum(({ bad, socketErrors }) => bad + socketErrors),
    requestsPerSecond: sum(({ requests, bad, durationUs }) => ((requests - bad) / durationUs) * 1e6),
    p50Ms: worst(({ p50Us }) => p50Us),
    p99Ms: worst(({ p99Us }) => p99Us),
    p999Ms: worst(({ p999Us }) => p999Us),
    keysWritten: Math.min(...lines.map(({ written }) => written)),
  };
}

/** The workloads that both benchmarks support, described in docs/concepts/benchmarks.md. */
export const PHASES = ["put", "get", "overwrite", "blind", "put64k"] as const;
export type PhaseName = (typeof PHASES)[number];

/** Connections per load generator. There is one generator per node. */
export const CONNECTIONS = 22;
/** Gets read at most this many keys per generator. */
const MAX_READ_KEYS = 5_000;

export function parsePhases(list: string): readonly PhaseName[] {
  return list.split(",").map((text) => {
    const phase = PHASES.find((name) => name === text);
    if (phase === undefined) throw new Error(`unknown phase ${text}; expected one of ${PHASES.join(", ")}`);
    return phase;
  });
}

/**
 * For gets, `prefix` must be that of the puts that wrote the keys, and `keysWritten` is how many each
 * generator wrote.
 */
export function buildPhase(
  phase: PhaseName,
  { seconds, prefix, keysWritten }: { seconds: number; prefix: string; keysWritten: number },
): LoadPhase {
  const common = { seconds, prefix, connections: CONNECTIONS, valueBytes: 1_024 };
  switch (phase) {
    case "get":
      return { ...common, mode: "get", keys: Math.min(keysWritten, MAX_READ_KEYS) };
    case "overwrite":
      return { ...common, mode: "overwrite", keys: 1_000 };
    case "blind":
      return { ...common, mode: "blind", keys: 5_000 };
    case "put64k":
      return { ...common, mode: "put", keys: 1, valueBytes: 65_536 };
    case "put":
      return { ...common, mode: "put", keys: 1 };
  }
}
