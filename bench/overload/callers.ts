import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import type { Checkout } from "../cluster.ts";
import { runProgram, type SentRequest } from "../generator.ts";
import { BENCH_DIRECTORY, ROOT } from "../system.ts";

/**
 * Offers a load through the shipped clients. A caller is a program with four clients that have their defaults. Its
 * arguments are the endpoints, a CA file, a prefix for keys, and a deadline in milliseconds or 0.
 *
 * It prints "ready" after a warm-up, and then reads when each put of a new key is due, in microseconds from then. At the
 * end it prints a line for each put: the send lag and the latency in microseconds, and whether it succeeded.
 */

export type Language = "Go" | "Node.js" | "Python" | "Java";

const SOURCES = join(ROOT, "bench/overload/callers");
const OUTPUT = join(BENCH_DIRECTORY, "callers");
const CA_FILE = join(ROOT, "test/fixtures/certificates/ca.crt");

/** Each builds its caller with the client of a checkout, and returns the command. */
const BUILDERS: Readonly<Record<Language, (checkout: string) => Promise<string[]>>> = {
  Go: async (checkout) => {
    const [module, program] = [join(OUTPUT, "go.mod"), join(OUTPUT, "go")];
    copyFileSync(join(SOURCES, "go/go.mod"), module);
    await runProgram("go", ["mod", "edit", `-replace=dynamokv.io/client/go=${checkout}/client/go`, module]);
    const build = ["build", "-C", join(SOURCES, "go"), "-buildvcs=false", "-modfile", module, "-o", program];
    await runProgram("env", ["CGO_ENABLED=0", "go", ...build]);
    return [program];
  },
  "Node.js": () => Promise.resolve([process.execPath, join(SOURCES, "node.ts")]),
  Python: async (checkout) => {
    const environment = ".local/e2e-python";
    await runProgram("make", ["-s", "-C", ROOT, `${environment}/installed`]);
    const python = join(ROOT, environment, "bin/python");
    return ["env", `PYTHONPATH=${checkout}/client/python`, python, "-B", join(SOURCES, "caller.py")];
  },
  Java: async (checkout) => {
    await runProgram(join(checkout, "test/contract/drivers/java/build.sh"), []);
    const built = join(checkout, ".local/drivers/java-files");
    const classPath = ["-cp", `${OUTPUT}:${built}/classes:${built}/lib/*`];
    await runProgram("javac", [...classPath, "-d", OUTPUT, join(SOURCES, "Caller.java")]);
    return ["java", "-Xms1g", ...classPath, "Caller"];
  },
};

interface CallerOptions {
  readonly checkout: Checkout;
  readonly endpoints: readonly string[];
  readonly deadlineMs: number;
  /** Without it, a put may take as long as the client's defaults allow. */
  readonly hasDeadline: boolean;
}

/** Builds and starts a caller. Once it is ready, resolves with a function that offers a rate for each second. */
export async function startCaller(
  language: Language,
  { checkout, endpoints, deadlineMs, hasDeadline }: CallerOptions,
  signal: AbortSignal,
): Promise<(rates: readonly number[]) => Promise<SentRequest[]>> {
  mkdirSync(OUTPUT, { recursive: true });
  const [file, ...args] = await BUILDERS[language](checkout.directory);
  args.push(endpoints.join(), CA_FILE, `caller-${Date.now()}-`, String(hasDeadline ? deadlineMs : 0));
  const child = spawn(file!, args, { cwd: checkout.directory, signal, stdio: ["pipe", "pipe", "inherit"] });
  const closed = once(child, "close").then(() => {
    if (child.exitCode !== 0) throw new Error(`the caller for ${language} has failed`);
  });
  await Promise.race([once(child.stdout, "readable"), closed]);
  return async (rates) => {
    const [schedule, startUnixMs] = [poissonArrivalsUs(rates), Date.now()];
    child.stdin.end(schedule.join(" "));
    const [output] = await Promise.all([text(child.stdout), closed]);
    const lines = output.split("\n").slice(1);
    return schedule.map((dueUs, i): SentRequest => {
      const [sendLagUs, latencyUs, succeeded] = lines[i]!.split(" ");
      const isLate = hasDeadline && Number(latencyUs) > deadlineMs * 1_000;
      return {
        dueUnixMs: startUnixMs + dueUs / 1_000,
        dueUs,
        sendLagUs: Number(sendLagUs),
        latencyUs: Number(latencyUs),
        outcome: succeeded === "true" && !isLate ? "succeeded" : "failed",
      };
    });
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
