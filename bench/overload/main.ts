import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { cpus, setPriority } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { OWN_DIST, startCluster } from "../cluster.ts";
import { LOCAL } from "../contender.ts";
import { ARRIVAL_PROCESSES, type ArrivalProcess, type Quantiles, seededRandom } from "./generator.ts";
import { type Workload, WORKLOADS } from "./load-sender.ts";
import {
  type MeasuredStep,
  measureOverload,
  type OverloadPlan,
  type OverloadResult,
  runOn,
  splitCores,
} from "./measure.ts";

/** `make bench-overload`: measures how a cluster behaves when it receives more requests than it can serve. */
const HELP = `usage: node bench/overload/main.ts [--workload put] [--steps 50,80,100,125,150,200,80,50] [--seconds 10] [--rounds 1]
                                       [--capacity N] [--deadline-ms 1000] [--output json]

Measures the capacity of a three-node cluster by closed loop, then asks for shares of it by open loop: requests come
when they are due, whatever became of those before, and their latency counts from then.

  --workload NAME    put: new keys; get: known keys; mixed: half and half
  --steps LIST       percent of the capacity, one after the other without a pause
  --seconds N        length of each step and of the capacity's measurement
  --rounds N         repeat the whole measurement N times (default 1)
  --warmup N         seconds of closed loop before it that do not count (default 15)
  --capacity N       requests a second, instead of measuring it
  --clients N        clients of the closed loop, at each node (default 64)
  --connections N    connections of the open loop to each node, at most (default 1024)
  --deadline-ms N    of each request, told to the node; what comes later does not count
  --value-bytes N    of puts (default 1024)
  --arrivals NAME    poisson (default) or uniform
  --port-offset N    of the cluster's ports (default 650)
  --dist PATH        measure the cluster of another checkout, by its dist directory
  --output NAME      text (default) or json

If possible, the load generator runs on the last core and the nodes on the others. Disregard a step in which more than
1 % of the requests were sent late: it shows the limit of the generator.`;

const OPTIONS = {
  workload: { type: "string", default: "put" },
  steps: { type: "string", default: "50,80,100,125,150,200,80,50" },
  seconds: { type: "string", default: "10" },
  rounds: { type: "string", default: "1" },
  warmup: { type: "string", default: "15" },
  capacity: { type: "string" },
  clients: { type: "string", default: "64" },
  connections: { type: "string", default: "1024" },
  "deadline-ms": { type: "string", default: "1000" },
  "value-bytes": { type: "string", default: "1024" },
  arrivals: { type: "string", default: "poisson" },
  "port-offset": { type: "string", default: "650" },
  dist: { type: "string", default: OWN_DIST },
  output: { type: "string", default: "text" },
  help: { type: "boolean" },
} as const;

async function main(): Promise<void> {
  const { values } = parseArgs({ options: OPTIONS });
  if (values.help === true) return console.log(HELP);
  const plan: OverloadPlan = {
    workload: oneOf<Workload>("workload", values.workload, WORKLOADS),
    arrivals: oneOf<ArrivalProcess>("arrivals", values.arrivals, ARRIVAL_PROCESSES),
    percents: values.steps.split(",").map((text) => positive("steps", text)),
    seconds: positive("seconds", values.seconds),
    warmupSeconds: positive("warmup", values.warmup),
    capacityPerSecond: values.capacity === undefined ? undefined : positive("capacity", values.capacity),
    clients: positive("clients", values.clients),
    maxConnections: positive("connections", values.connections),
    deadlineMs: positive("deadline-ms", values["deadline-ms"]),
    valueBytes: positive("value-bytes", values["value-bytes"]),
    random: seededRandom(1),
    progress: (line) => console.error(line),
  };
  oneOf("output", values.output, ["text", "json"]);
  const maxRounds = positive("rounds", values.rounds);
  const cores = splitCores();
  if (cores === undefined)
    console.error("the generator shares the nodes' cores: it takes from them what it uses");
  mkdirSync(LOCAL, { recursive: true });
  const directory = mkdtempSync(join(LOCAL, "overload-"));
  const build = { name: "dynamokv", dist: values.dist };
  if (cores !== undefined) runOn(cores.nodes);
  const cluster = await startCluster(directory, build, positive("port-offset", values["port-offset"]));
  if (cores !== undefined) runOn(cores.generator);
  favourGenerator();
  try {
    const machine = `${cpus().length} × ${cpus()[0]?.model ?? "CPU"}, Node.js ${process.version}`;
    const rounds: OverloadResult[] = [];
    for (let round = 1; round <= maxRounds; round += 1) rounds.push(await measureOverload(cluster, plan));
    const result = { machine, rounds };
    console.log(values.output === "json" ? JSON.stringify(result, null, 2) : textReport(result));
  } finally {
    await cluster.stop();
    rmSync(directory, { recursive: true, force: true });
  }
}

/**
 * Raises the generator's priority so that other work on the machine does not delay it. This needs privileges.
 *
 * Real-time priority would be harmful: it starves the kernel's disk work for the nodes on the generator's
 * core until the scheduler's real-time throttling steps in, which stalls the commits of all three nodes for
 * 950 ms every few seconds.
 */
function favourGenerator(): void {
  try {
    setPriority(GENERATOR_PRIORITY);
  } catch {
    console.error("the generator runs at the nodes' priority: raising it needs more rights");
  }
}

const GENERATOR_PRIORITY = -10;

function oneOf<T extends string>(option: string, text: string, allowed: readonly T[]): T {
  const found = allowed.find((name) => name === text);
  if (found === undefined) throw new Error(`--${option} is one of ${allowed.join(", ")}, not ${text}`);
  return found;
}

function positive(option: string, text: string): number {
  const value = Number(text);
  if (!(value > 0)) throw new Error(`--${option} needs numbers above 0, not ${text}`);
  return value;
}

/** Printed as one Markdown table per round. */
type Report = { readonly machine: string; readonly rounds: readonly OverloadResult[] };

function textReport({ machine, rounds }: Report): string {
  const [{ workload, deadlineMs }] = rounds as [OverloadResult, ...OverloadResult[]];
  const lines = [
    `Open loop, ${workload}, deadline ${deadlineMs} ms, on ${machine}.`,
    ...rounds.flatMap((round, index) => roundLines(round, index + 1)),
  ];
  return lines.join("\n");
}

function roundLines(result: OverloadResult, number: number): string[] {
  const { capacityPerSecond, bystanders } = result;
  const peak = Math.max(...result.steps.map(({ goodPerSecond }) => goodPerSecond));
  return [
    "",
    `Round ${number}. Capacity by closed loop: ${Math.round(capacityPerSecond)} requests/s.`,
    "",
    "| load | offered/s | good/s | of peak | good p50 / p99 ms | refused/s | refused p50 / p99 ms | timed out | other | sent late | send lag p99 ms | cores: nodes + generator |",
    "| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |",
    ...result.steps.map((step) => row(step, peak)),
    "",
    `Recovery after the load fell: ${recoveryText(result.recoveryMs)}. Connections at most: ${result.maxConnections}.`,
    `Liveness probes: ${bystanders.probes}, failed ${bystanders.probesFailed}, slowest ${bystanders.slowestProbeMs.toFixed(0)} ms. ` +
      `Links between nodes lost: ${bystanders.peerDisconnects}.`,
  ];
}

function row(step: MeasuredStep, peak: number): string {
  const other = Object.values(step.otherAnswers).reduce((sum, count) => sum + count, step.connectionFailed);
  const cells = [
    `${step.percent} %`,
    Math.round(step.offeredPerSecond),
    Math.round(step.goodPerSecond),
    (step.goodPerSecond / peak).toFixed(2),
    quantiles(step.goodMs),
    Math.round(step.refused / step.seconds),
    quantiles(step.refusedMs),
    step.timedOut,
    other,
    percent(step.sentLate / Math.max(1, step.due)),
    step.sendLagMs?.p99.toFixed(1) ?? "",
    `${step.nodeCores.toFixed(2)} + ${step.generatorCores.toFixed(2)}`,
  ];
  return `| ${cells.join(" | ")} |`;
}

function quantiles(of: Quantiles | null): string {
  return of === null ? "" : `${of.p50.toFixed(1)} / ${of.p99.toFixed(1)}`;
}

function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}

function recoveryText(recoveryMs: OverloadResult["recoveryMs"]): string {
  if (recoveryMs === undefined) return "not asked for";
  return recoveryMs === "never" ? "not within the run" : `${(recoveryMs / 1_000).toFixed(2)} s`;
}

await main();
