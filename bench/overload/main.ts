import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { cpus, setPriority } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { BENCH_PORT_OFFSET, startCluster } from "../cluster.ts";
import { BENCH_DIRECTORY, ROOT } from "../system.ts";
import { ARRIVAL_PROCESSES, type ArrivalProcess, type Quantiles, seededRandom } from "./generator.ts";
import { type Workload, WORKLOADS } from "./load-sender.ts";
import {
  type MeasuredStep,
  measureOverload,
  type OverloadPlan,
  type OverloadResult,
  pinToCores,
  splitCores,
} from "./measure.ts";

/** `make bench-overload`: measures how a cluster behaves when it receives more requests than it can serve. */
const HELP = `usage: node bench/overload/main.ts [--workload put] [--steps 50,80,100,125,150,200,80,50] [--seconds 10] [--rounds 1]
                                   [--capacity N] [--deadline-ms 1000] [--output json]

Measures the capacity of a three-node cluster in a closed loop, then offers percentages of it in an open loop:
requests are sent on a schedule regardless of earlier responses, and latency is counted from the scheduled time.

  --workload NAME    put: new keys; get: existing keys; mixed: half of each
  --steps LIST       percentages of the capacity, run back to back
  --seconds N        length of each step and of the capacity measurement
  --rounds N         repeat the entire measurement N times (default 1)
  --warmup N         seconds of unmeasured closed-loop load beforehand (default 15)
  --capacity N       use this capacity, in requests per second, instead of measuring it
  --clients N        closed-loop clients per node (default 64)
  --connections N    maximum open-loop connections per node (default 1024)
  --deadline-ms N    request deadline, also sent to the node; later responses count as timeouts
  --value-bytes N    value size for puts (default 1024)
  --arrivals NAME    poisson (default) or uniform
  --port-offset N    offset of the cluster's ports (default 650)
  --checkout PATH    measure another compiled checkout
  --output NAME      text (default) or json

If possible, the load generator runs on the last core and the nodes on the others. Disregard any step in which more
than 1 % of the requests were sent late, because it shows the limit of the generator.`;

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
  "port-offset": { type: "string", default: String(BENCH_PORT_OFFSET) },
  checkout: { type: "string", default: ROOT },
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
    console.error("the generator shares its cores with the nodes, which reduces their capacity");
  mkdirSync(BENCH_DIRECTORY, { recursive: true });
  const directory = mkdtempSync(join(BENCH_DIRECTORY, "overload-"));
  const portOffset = positive("port-offset", values["port-offset"]);
  if (cores !== undefined) pinToCores(cores.nodes);
  const cluster = await startCluster(directory, { name: "DynamoKV", checkout: values.checkout, portOffset });
  if (cores !== undefined) pinToCores(cores.generator);
  raiseGeneratorPriority();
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
function raiseGeneratorPriority(): void {
  try {
    setPriority(GENERATOR_PRIORITY);
  } catch {
    console.error("the generator runs at the nodes' priority; raising it requires more privileges");
  }
}

const GENERATOR_PRIORITY = -10;

function oneOf<T extends string>(option: string, text: string, allowed: readonly T[]): T {
  const found = allowed.find((name) => name === text);
  if (found === undefined) throw new Error(`--${option} must be one of ${allowed.join(", ")}, got ${text}`);
  return found;
}

function positive(option: string, text: string): number {
  const value = Number(text);
  if (!(value > 0)) throw new Error(`--${option} must be positive, got ${text}`);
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
  const { capacityPerSecond, liveness } = result;
  const peak = Math.max(...result.steps.map(({ goodPerSecond }) => goodPerSecond));
  return [
    "",
    `Round ${number}. Closed-loop capacity: ${Math.round(capacityPerSecond)} requests/s.`,
    "",
    "| load | offered/s | good/s | of peak | good p50 / p99 ms | shed/s | shed p50 / p99 ms | timed out | other | sent late | send lag p99 ms | cores: nodes + generator |",
    "| ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |",
    ...result.steps.map((step) => row(step, peak)),
    "",
    `Recovery after the load dropped: ${formatRecovery(result.recoveryMs)}. Peak connections: ` +
      `${result.maxConnections}.`,
    `Liveness probes: ${liveness.probes}, failed ${liveness.probesFailed}, slowest ` +
      `${liveness.slowestProbeMs.toFixed(0)} ms. Peer disconnects: ${liveness.peerDisconnects}.`,
  ];
}

function row(step: MeasuredStep, peak: number): string {
  const other = Object.values(step.otherResponses).reduce((sum, count) => sum + count, step.connectionFailed);
  const cells = [
    `${step.percent} %`,
    Math.round(step.offeredPerSecond),
    Math.round(step.goodPerSecond),
    (step.goodPerSecond / peak).toFixed(2),
    quantiles(step.goodMs),
    Math.round(step.shed / step.seconds),
    quantiles(step.shedMs),
    step.timedOut,
    other,
    percent(step.sentLate / Math.max(1, step.scheduled)),
    step.sendLagMs?.p99.toFixed(1) ?? "",
    `${step.nodeCores.toFixed(2)} + ${step.generatorCores.toFixed(2)}`,
  ];
  return `| ${cells.join(" | ")} |`;
}

function quantiles(values: Quantiles | null): string {
  return values === null ? "" : `${values.p50.toFixed(1)} / ${values.p99.toFixed(1)}`;
}

function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}

function formatRecovery(recoveryMs: OverloadResult["recoveryMs"]): string {
  if (recoveryMs === undefined) return "not measured";
  return recoveryMs === "never" ? "not within the run" : `${(recoveryMs / 1_000).toFixed(2)} s`;
}

await main();
