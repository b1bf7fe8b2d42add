import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { localNode } from "../../cli/local/layout.ts";
import { BENCH_PORT_OFFSET, type Cluster, prepareCheckout, startCluster } from "../cluster.ts";
import { markdownTable } from "../report.ts";
import { anonymousMibOf, describeMachine, type StartSystem, withSystems } from "../system.ts";
import { type Case, CASES } from "./cases.ts";
import { Client } from "./client.ts";
import { Probe, type Thread } from "./probe.ts";

/** `make bench-limits`: measures for how long requests and records at the limits keep a thread busy. */

interface Options {
  readonly only?: RegExp;
  readonly memoryMib: number;
  readonly commit?: string;
  readonly output: "text" | "json";
}

interface Result {
  readonly name: string;
  /** Until the last response. */
  readonly durationMs: number;
  readonly longestStepMs: Record<Thread, number>;
  /** Of the largest node, including what earlier cases have left. */
  readonly peakMib: number;
  readonly outcomes: Record<string, number>;
  /** Why the cluster had to be replaced. */
  readonly failure: "a node exited" | "timed out" | undefined;
}

const TARGET_MS = 100;
const CASE_TIMEOUT_MS = 30_000;
/** The third replica may still be working when the client has its response. */
const SETTLE_MS = 150;

const program = new Command("npm run bench:limits --")
  .description(
    "Sends requests at the documented limits to a three-node cluster, and reports the longest uninterrupted step " +
      `of its threads in CPU time. The target is ${TARGET_MS} ms. Requires Linux.`,
  )
  .option("--only <pattern>", "run the cases whose names match", (text) => new RegExp(text, "i"))
  .option(
    "--memory-mib <n>",
    "the memory limit that the nodes size themselves for; it is not enforced",
    (text) => parseCount(text, { min: 384, max: 65_536 }),
    384,
  )
  .option("--commit <revision>", "measure this commit instead of the working tree")
  .addOption(
    new Option("--output <format>", "format of the report").choices(["text", "json"]).default("text"),
  );

async function main({ only, memoryMib, commit, output }: Options): Promise<void> {
  const checkout = await prepareCheckout(commit);
  const pending = CASES.filter(({ name }) => only?.test(name) ?? true);
  if (pending.length === 0) program.error(`no case matches ${String(only)}`);
  const results: Result[] = [];
  const start: StartSystem<ProbedCluster> = async (directory) => {
    const probe = new Probe(directory, memoryMib);
    process.env["NODE_OPTIONS"] = probe.nodeOptions;
    // The operator sets this for small nodes. Without it, glibc keeps the memory that large records have used.
    process.env["MALLOC_MMAP_THRESHOLD_"] = String(256 * 1024);
    const options = { name: "DynamoKV", checkout, portOffset: BENCH_PORT_OFFSET };
    return { ...(await startCluster(join(directory, "nodes"), options)), probe };
  };
  while (pending.length > 0)
    await withSystems([start], async ([cluster], interrupted) => {
      do {
        interrupted.throwIfAborted();
        results.push(await measure(pending.shift()!, `k${results.length}-`, cluster!));
        console.error(toRow(results.at(-1)!).join(" | "));
      } while (pending.length > 0 && results.at(-1)!.failure === undefined);
    });
  const report = {
    version: checkout.version,
    machine: describeMachine(),
    memoryMib,
    targetMs: TARGET_MS,
    results,
  };
  if (output === "json") return console.log(JSON.stringify(report, undefined, 2));
  const headings = [
    "Case",
    "Outcomes",
    "Duration (ms)",
    "Main (ms)",
    "Writer (ms)",
    "Reader (ms)",
    "Memory (MiB)",
  ];
  const text =
    `DynamoKV ${report.version} on ${report.machine}. Steps over ${TARGET_MS} ms are bold, and those under 5 ms are 0.` +
    `\n\n${markdownTable(headings, results.map(toRow), 2)}`;
  process.stdout.write(await format(text, { parser: "markdown" }));
}

interface ProbedCluster extends Cluster {
  readonly probe: Probe;
}

async function measure({ name, prepare, run }: Case, key: string, cluster: ProbedCluster): Promise<Result> {
  const { endpoints, pids, probe } = cluster;
  const redisPorts = pids.map((_, i) => Number(localNode("", i + 1, BENCH_PORT_OFFSET).redis.split(":")[1]));
  await prepare?.(new Client(endpoints, redisPorts, AbortSignal.timeout(CASE_TIMEOUT_MS)), key);
  if (prepare !== undefined) await sleep(SETTLE_MS);
  probe.reset();
  let peakMib = 0;
  const sampler = setInterval(() => (peakMib = Math.max(peakMib, ...pids.map(memoryOf))), 10);
  const timeout = AbortSignal.timeout(CASE_TIMEOUT_MS);
  const startMs = performance.now();
  const client = new Client(endpoints, redisPorts, timeout);
  await run(client, key);
  const durationMs = Math.round(performance.now() - startMs);
  await sleep(SETTLE_MS);
  clearInterval(sampler);
  return {
    name,
    durationMs,
    longestStepMs: probe.longestSteps(),
    peakMib: Math.round(peakMib),
    outcomes: Object.fromEntries(client.outcomes),
    failure: pids.some((pid) => memoryOf(pid) === 0)
      ? "a node exited"
      : timeout.aborted
        ? "timed out"
        : undefined,
  };
}

/** 0 if the process has exited. */
function memoryOf(pid: number): number {
  try {
    return anonymousMibOf(pid) || 0;
  } catch {
    return 0;
  }
}

function toRow({ name, durationMs, longestStepMs, peakMib, outcomes, failure }: Result): string[] {
  const counts = Object.entries(outcomes).map(([outcome, count]) => `${count} × ${outcome}`);
  const steps = Object.values(longestStepMs).map((ms) => (ms > TARGET_MS ? `**${ms}**` : String(ms)));
  return [
    name,
    [...counts, ...(failure ? [`**${failure}**`] : [])].join(", "),
    String(durationMs),
    ...steps,
    String(peakMib),
  ];
}

await main(program.parse().opts<Options>());
