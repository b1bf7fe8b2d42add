import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { BENCH_DIRECTORY, ROOT, type SystemUnderTest } from "./system.ts";

/** Builds and runs the load generator, a Go program that has a client for every system. */

const GENERATOR = join(BENCH_DIRECTORY, "generator");

/** The keys that the gets read are `stored-1`, `stored-2`, and so on. */
export const STORED_PREFIX = "stored";
export const STORED_VALUE_BYTES = 1_024;

/** The generator's flags, which generator/main.go describes. */
export interface Load {
  readonly mode: "ready" | "fill" | "put" | "get" | "steady";
  readonly rate?: number;
  readonly seconds?: number;
  readonly prefix?: string;
  readonly keys?: number;
  readonly "value-bytes"?: number;
  readonly connections?: number;
}

/** Does nothing if the generator is up to date. It builds without cgo, so that no C compiler is needed. */
export async function buildGenerator(): Promise<void> {
  const build = ["go", "build", "-C", join(ROOT, "bench/generator"), "-trimpath", "-buildvcs=false"];
  await runProgram("env", ["CGO_ENABLED=0", ...build, "-o", GENERATOR]).catch((cause: unknown) => {
    throw new Error("cannot build the load generator, which requires Go (https://go.dev/dl)", { cause });
  });
}

/**
 * Returns what the generator printed. Rejects if it fails or is interrupted. A steady load runs until `until`
 * settles.
 */
export function runGenerator(
  { client, endpoints }: Pick<SystemUnderTest, "client" | "endpoints">,
  load: Load,
  interrupted: AbortSignal,
  until?: Promise<unknown>,
): Promise<string> {
  const flags = Object.entries({ client, endpoints: endpoints.join(" "), ...load });
  const args = flags.map(([name, value]) => `-${name}=${value}`);
  return runProgram(GENERATOR, args, interrupted, until);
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
  if (child.exitCode !== 0) throw new Error(`${file} exited with ${child.exitCode ?? child.signalCode}`);
  return output.trim();
}
