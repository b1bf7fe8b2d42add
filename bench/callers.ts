import { spawn } from "node:child_process";
import { basename, join } from "node:path";
import { createInterface } from "node:readline";
import { CA_FILE, type Checkout } from "./cluster.ts";
import { type Load, type LoadResult, runProgram, type SentRequest } from "./generator.ts";
import { BENCH_DIRECTORY, ROOT } from "./system.ts";

/**
 * Sends loads through the clients for Node.js, Python and Java, with their defaults. Each language has a program in
 * callers/, which keeps running so that its code stays compiled. Its arguments are the endpoints, and for TLS a CA
 * file. Each line of its input is a load:
 *
 * - `loop MODE PREFIX KEYS VALUE_BYTES IN_FLIGHT CALLS MS` gets or overwrites random keys through one client, until it has
 *   made that many calls or that time has passed.
 * - `offer PREFIX DEADLINE_MS DUE_US...` puts a new key at each of these times, through four new clients. A deadline of
 *   0 is none.
 *
 * It answers with a line of JSON: its CPU time, and for each call when it was due, its send lag, its latency and whether
 * it succeeded. All times are in microseconds.
 */

export type Language = "node" | "python" | "java";

type Answer = [
  cpuUs: number,
  calls: [dueUs: number, sendLagUs: number, latencyUs: number, succeeded: boolean][],
];

/** A running program. It takes one load at a time, and rejects if it has exited. */
export interface Caller extends Disposable {
  /** Runs a closed loop of gets or overwrites. */
  loop(load: Load): Promise<LoadResult>;
  /** Offers puts at one rate for each second. Without a deadline, a put may take as long as the client allows. */
  offer(rates: readonly number[], deadlineMs?: number): Promise<SentRequest[]>;
}

const SOURCES = join(ROOT, "bench/callers");

/** Each builds its program with the client of a checkout, and returns the command. */
const BUILDERS: Readonly<Record<Language, (checkout: string) => Promise<string[]>>> = {
  node: () => Promise.resolve([process.execPath, join(SOURCES, "node.ts")]),
  python: async (checkout) => {
    const environment = ".local/e2e-python";
    await runProgram("make", ["-s", "-C", ROOT, `${environment}/installed`]);
    const python = join(ROOT, environment, "bin/python");
    return ["env", `PYTHONPATH=${checkout}/client/python`, python, "-B", join(SOURCES, "caller.py")];
  },
  java: async (checkout) => {
    await runProgram(join(checkout, "test/contract/drivers/java/build.sh"), []);
    const built = join(checkout, ".local/drivers/java-files");
    const output = join(BENCH_DIRECTORY, "callers", basename(checkout));
    const classPath = ["-cp", `${output}:${built}/classes:${built}/lib/*`];
    await runProgram("javac", [...classPath, "-d", output, join(SOURCES, "Caller.java")]);
    return ["java", "-Xms1g", ...classPath, "Caller"];
  },
};

/** Builds and starts the program of a language, with the client of a checkout. */
export async function startCaller(
  language: Language,
  { directory }: Checkout,
  urls: readonly string[],
  signal: AbortSignal,
): Promise<Caller> {
  const [file, ...args] = await BUILDERS[language](directory);
  args.push(urls.join(), ...(urls[0]!.startsWith("https:") ? [CA_FILE] : []));
  const child = spawn(file!, args, { cwd: directory, signal, stdio: ["pipe", "pipe", "inherit"] });
  let cause: unknown;
  for (const emitter of [child, child.stdin]) emitter.on("error", (error: Error) => (cause ??= error));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const run = async (words: readonly unknown[], deadlineMs = Infinity): Promise<LoadResult> => {
    const startUnixMs = Date.now();
    child.stdin.write(`${words.join(" ")}\n`);
    const line = await lines.next();
    if (line.done === true) throw new Error(`the caller for ${language} has exited`, { cause });
    const [cpuUs, calls] = JSON.parse(line.value) as Answer;
    const requests = calls.map(([dueUs, sendLagUs, latencyUs, succeeded]): SentRequest => {
      const outcome = succeeded && latencyUs <= 1_000 * deadlineMs ? "succeeded" : "failed";
      return { dueUnixMs: startUnixMs + dueUs / 1_000, dueUs, sendLagUs, latencyUs, outcome };
    });
    return { cpuUs, requests };
  };
  return {
    loop: ({ mode, prefix, keys, "value-bytes": valueBytes, connections, requests = 1e9, seconds = 1e4 }) =>
      run(["loop", mode, prefix, keys, valueBytes, connections, requests, 1_000 * seconds]),
    offer: async (rates, deadlineMs) => {
      const words = ["offer", `caller-${Date.now()}-`, deadlineMs ?? 0, ...poissonArrivalsUs(rates)];
      return (await run(words, deadlineMs)).requests;
    },
    [Symbol.dispose]: () => void child.kill(),
  };
}

function poissonArrivalsUs(rates: readonly number[]): number[] {
  const arrivals: number[] = [];
  for (let seconds = 0; seconds < rates.length;) {
    arrivals.push(Math.floor(seconds * 1e6));
    seconds -= Math.log(1 - Math.random()) / rates[Math.floor(seconds)]!;
  }
  return arrivals;
}
