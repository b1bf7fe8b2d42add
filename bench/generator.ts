import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync } from "node:fs";
import { basename, join } from "node:path";
import { text } from "node:stream/consumers";
import { BENCH_DIRECTORY, ROOT, type Target } from "./system.ts";

/** Builds and runs the load generator, a Go program that has a client for every system. */

/** Where the generator with the Go client of a checkout is built. */
const buildDirectory = (checkout: string): string =>
  join(BENCH_DIRECTORY, "generators", checkout === ROOT ? "working-tree" : basename(checkout));

/** The keys that workloads read and overwrite are `stored-1`, `stored-2`, and so on. */
export const STORED_KEYS = { bucket: "bench", prefix: "stored", "value-bytes": 1_024 } as const;

/** The generator's flags, which generator/main.go describes. */
export interface Load {
  readonly mode:
    "ready" | "fill" | "put" | "get" | "mixed" | "overwrite" | "get-put" | "conditional" | "increment";
  readonly gets?: number;
  readonly zipfian?: boolean;
  readonly rates?: string;
  readonly seconds?: number;
  readonly requests?: number;
  readonly deadline?: string;
  readonly level?: string;
  readonly routing?: boolean;
  readonly bucket?: string;
  readonly credentials?: string;
  readonly prefix?: string;
  readonly keys?: number;
  readonly "value-bytes"?: number;
  readonly connections?: number;
  readonly "close-after"?: "connect" | "request" | "response";
  readonly resets?: boolean;
  readonly connect?: boolean;
  readonly cold?: boolean;
  readonly queue?: number;
  readonly hellos?: number;
  readonly "speculative-retry"?: string;
}

export interface SentRequest {
  /** When it was due, by the clock of the machine. */
  readonly dueUnixMs: number;
  /** When it was due, since the start of the run. The other times count from then. */
  readonly dueUs: number;
  readonly sendLagUs: number;
  readonly latencyUs: number;
  /** "rejected" is a 503 response with Retry-After, or LOADING. "siblings" was served, and read several versions. */
  readonly outcome: "succeeded" | "siblings" | "rejected" | "failed";
  /** Why it was rejected or failed, such as "timeout", "not found" or "HTTP 503". */
  readonly failure?: string;
  /** The index of its endpoint, unless that is 0. */
  readonly client?: number;
}

/** What a load has sent, and the CPU time that this took in the client's process. */
export interface LoadResult {
  readonly requests: SentRequest[];
  readonly cpuUs: number;
}

/** The smallest time that at least `percent` % of the requests did not exceed, or NaN if there are none. */
export function percentileMs(
  requests: readonly SentRequest[],
  percent: number,
  time: "latencyUs" | "sendLagUs" = "latencyUs",
): number {
  const sorted = Float64Array.from(requests, (request) => request[time]).sort();
  return (sorted[Math.ceil((sorted.length * percent) / 100) - 1] ?? Number.NaN) / 1_000;
}

/** Requests that were rejected count as failed. */
export function countOutcomes(requests: readonly SentRequest[]): { succeeded: number; failed: number } {
  const succeeded = requests.filter(
    ({ outcome }) => outcome === "succeeded" || outcome === "siblings",
  ).length;
  return { succeeded, failed: requests.length - succeeded };
}

/** Successful requests per second, until the last response. */
export function throughputOf(requests: readonly SentRequest[]): number {
  const endUs = requests.reduce((end, { dueUs, latencyUs }) => Math.max(end, dueUs + latencyUs), 0);
  return Math.round((1e6 * countOutcomes(requests).succeeded) / endUs);
}

/**
 * Builds the generator with the Go client of the checkout in this directory. Does nothing if it is up to date. It
 * builds without cgo, so that no C compiler is needed.
 */
export async function buildGenerator(checkout: string = ROOT): Promise<void> {
  const [sources, output] = [join(ROOT, "bench/generator"), buildDirectory(checkout)];
  mkdirSync(output, { recursive: true });
  // Each commit's client has its own dependencies, which Go adds to this copy of the module's files.
  for (const file of ["go.mod", "go.sum"]) copyFileSync(join(sources, file), join(output, file));
  const module = join(output, "go.mod");
  const build = [
    "go",
    "build",
    "-C",
    sources,
    "-trimpath",
    "-buildvcs=false",
    "-mod=mod",
    "-modfile",
    module,
  ];
  try {
    await runProgram("go", [
      "mod",
      "edit",
      `-replace=dynamokv.io/client/go=${join(checkout, "client/go")}`,
      module,
    ]);
    await runProgram("env", ["CGO_ENABLED=0", ...build, "-o", join(output, "generator")]);
  } catch (error) {
    throw new Error("cannot build the load generator, which requires Go (https://go.dev/dl)", {
      cause: error,
    });
  }
}

/** Sends puts or gets, and returns them all. An open loop without `seconds` runs until `until` settles. */
export async function runLoad(...args: Parameters<typeof runGenerator>): Promise<SentRequest[]> {
  return (await meterLoad(...args)).requests;
}

/** Like `runLoad`, but also returns the generator's CPU time. */
export async function meterLoad(...args: Parameters<typeof runGenerator>): Promise<LoadResult> {
  return JSON.parse(await runGenerator(...args)) as LoadResult;
}

/** Returns what the generator printed. Rejects if it fails or is interrupted. */
export function runGenerator(
  { client, endpoints, checkout = ROOT, config = {} }: Target,
  load: Load,
  interrupted: AbortSignal,
  until?: Promise<unknown>,
): Promise<string> {
  const flags = Object.entries({
    client,
    endpoints: endpoints.join(" "),
    config: JSON.stringify(config),
    ...load,
  });
  const args = flags.map(([name, value]) => `-${name}=${value}`);
  return runProgram(join(buildDirectory(checkout), "generator"), args, interrupted, until);
}

/**
 * Returns a program's standard output. Its progress and errors go to the terminal as they happen. Its standard
 * input is empty, and stays open until `until` settles.
 */
export async function runProgram(
  file: string,
  args: readonly string[],
  signal?: AbortSignal,
  until?: Promise<unknown>,
): Promise<string> {
  const child = spawn(file, args, { signal, stdio: ["pipe", "pipe", "inherit"] });
  void Promise.allSettled([until]).then(() => child.stdin.destroy());
  const [output] = await Promise.all([text(child.stdout), once(child, "close")]);
  if (child.exitCode !== 0)
    throw new Error(`${basename(file)} exited with ${child.exitCode ?? child.signalCode}`);
  return output.trim();
}
