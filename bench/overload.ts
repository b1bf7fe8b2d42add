import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../cli/global-options.ts";
import { BENCH_PORT_OFFSET, type Cluster, prepareCheckout, startCluster } from "./cluster.ts";
import {
  buildGenerator,
  type Load,
  percentileMs,
  runGenerator,
  runLoad,
  type SentRequest,
} from "./generator.ts";
import { formatInteger, markdownTable } from "./report.ts";
import { describeMachine, type StartSystem, withSystems } from "./system.ts";

/** `make bench-overload`: measures how a cluster behaves when it receives more requests than it can serve. */

interface Options {
  readonly workload: "put" | "get" | "mixed";
  readonly steps: readonly number[];
  readonly seconds: number;
  readonly warmup: number;
  readonly deadlineMs: number;
  readonly valueBytes: number;
  readonly commit?: string;
}

const STORED_KEYS = 5_000;
const CLOSED_LOOP_CONNECTIONS = 192;
/** Per node. */
const OPEN_LOOP_CONNECTIONS = 1_024;

const positive = (text: string): number => parseCount(text, { min: 1, max: 10_000_000 });

const program = new Command("npm run bench:overload --")
  .description(
    "Measures the capacity of a three-node cluster in a closed loop, then offers percentages of it in an open " +
      "loop. Requires Linux and Go. The load generator gets the last core and the nodes the others. A step with " +
      "a large send lag shows the limit of the generator. A wait for one of its 1,024 connections to a node " +
      "counts as latency instead.",
  )
  .addOption(
    new Option("--workload <name>", "puts of new keys, gets, or half of each")
      .choices(["put", "get", "mixed"])
      .default("put"),
  )
  .addOption(
    new Option("--steps <list>", "percentages of the capacity, run back to back")
      .argParser((text) => text.split(",").map(positive))
      .default([50, 80, 100, 125, 150, 200, 80, 50]),
  )
  .option("--seconds <n>", "length of each step, and of the capacity measurement", positive, 10)
  .option("--warmup <n>", "unmeasured requests beforehand", positive, 50_000)
  .option("--deadline-ms <n>", "timeout of a request, which the node is also told", positive, 1_000)
  .option("--value-bytes <n>", "size of values", positive, 1_024)
  .option("--commit <revision>", "measure this commit instead of the working tree");

async function main(options: Options): Promise<void> {
  await buildGenerator();
  const checkout = await prepareCheckout(options.commit);
  const start: StartSystem<Cluster> = (directory) =>
    startCluster(join(directory, "nodes"), { name: "DynamoKV", checkout, portOffset: BENCH_PORT_OFFSET });
  const report = await withSystems([start], ([cluster], interrupted) =>
    measure(cluster!, options, interrupted),
  );
  process.stdout.write(await format(report, { parser: "markdown" }));
}

/** Returns the report as Markdown. */
async function measure(cluster: Cluster, options: Options, interrupted: AbortSignal): Promise<string> {
  const { workload, steps, seconds, deadlineMs } = options;
  const machine = describeMachine();
  const closedLoop: Load = {
    mode: workload,
    keys: STORED_KEYS,
    "value-bytes": options.valueBytes,
    connections: CLOSED_LOOP_CONNECTIONS,
  };
  console.error("warming up");
  if (workload !== "put") await runGenerator(cluster, { ...closedLoop, mode: "fill" }, interrupted);
  await runLoad(cluster, { ...closedLoop, requests: options.warmup }, interrupted);
  separateCores(cluster.pids);
  const capacity =
    (await runLoad(cluster, { ...closedLoop, seconds }, interrupted)).filter(isGood).length / seconds;

  console.error(`offering ${steps.join(", ")} % of ${formatInteger(capacity)} requests per second`);
  const rates = steps.map((percent) => (capacity * percent) / 100).join(" ");
  const openLoop = { rates, seconds, connections: OPEN_LOOP_CONNECTIONS, deadline: `${deadlineMs}ms` };
  const disconnectsBefore = await countDisconnects(cluster);
  const running = runLoad(cluster, { ...closedLoop, ...openLoop }, interrupted);
  const [requests, probesMs] = await Promise.all([running, probeLiveness(cluster, running)]);

  const stepUs = seconds * 1e6;
  const rows = steps.map((percent, step) => {
    const offered = requests.filter(({ dueUs }) => Math.floor(dueUs / stepUs) === step);
    return [`${percent} %`, ...stepCells(offered, seconds)];
  });
  const drop = steps.findIndex((percent, step) => percent < 100 && (steps[step - 1] ?? 0) > 100);
  const headings = ["Load", "Offered/s", "Good/s", "p50 / p99 ms", "Rejected/s", "p50 / p99 ms", "Failed"];
  return [
    markdownTable([...headings, "Send lag p99 ms"], rows, 0),
    "",
    `- ${cluster.version} on ${machine}: ${workload}, with a deadline of ${deadlineMs} ms.`,
    `- Capacity in a closed loop: ${formatInteger(capacity)} requests per second.`,
    ...(drop < 0 ? [] : [`- Recovery: ${describeRecovery(requests, drop * stepUs, steps.length * stepUs)}.`]),
    `- Liveness probes: ${probesMs.filter((ms) => ms === Infinity).length} of ${probesMs.length} failed, ` +
      `the slowest other took ${formatInteger(Math.max(0, ...probesMs.filter(Number.isFinite)))} ms.`,
    `- Peer disconnects: ${(await countDisconnects(cluster)) - disconnectsBefore}.`,
  ].join("\n");
}

const isGood = ({ outcome }: SentRequest): boolean => outcome === "succeeded";

function stepCells(offered: readonly SentRequest[], seconds: number): string[] {
  const good = offered.filter(isGood);
  const rejected = offered.filter(({ outcome }) => outcome === "rejected");
  const rateAndLatency = (requests: readonly SentRequest[]): string[] => [
    formatInteger(requests.length / seconds),
    requests.length === 0 ? "" : [50, 99].map((p) => percentileMs(requests, p).toFixed(1)).join(" / "),
  ];
  return [
    formatInteger(offered.length / seconds),
    ...rateAndLatency(good),
    ...rateAndLatency(rejected),
    formatInteger(offered.length - good.length - rejected.length),
    percentileMs(offered, 99, "sendLagUs").toFixed(1),
  ];
}

const SLICE_US = 250_000;

/** The time from `fromUs` to the end of the last slice in which more than 1 % of the requests were not served. */
function describeRecovery(requests: readonly SentRequest[], fromUs: number, untilUs: number): string {
  const slices = Array.from({ length: (untilUs - fromUs) / SLICE_US }, () => ({ all: 0, bad: 0 }));
  for (const request of requests) {
    const slice = slices[Math.floor((request.dueUs - fromUs) / SLICE_US)];
    if (slice === undefined) continue;
    slice.all += 1;
    if (!isGood(request)) slice.bad += 1;
  }
  // In a slice with few requests, a single failure does not indicate overload.
  const unhealthy = 1 + slices.findLastIndex(({ all, bad }) => bad > Math.max(1, all / 100));
  if (unhealthy === slices.length) return "not within the run";
  return `${(unhealthy * SLICE_US) / 1e6} s after the load dropped below the capacity`;
}

const PROBE_EVERY_MS = 250;
/** The kubelet's default. */
const PROBE_TIMEOUT_MS = 1_000;

/** A failed liveness probe would restart a pod. Returns how long each took, or Infinity if it failed. */
async function probeLiveness({ adminUrls }: Cluster, until: Promise<unknown>): Promise<number[]> {
  const probe = async (url: string): Promise<number> => {
    const startMs = performance.now();
    const response = await fetch(`${url}/livez`, { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
    await response.arrayBuffer();
    return response.ok ? performance.now() - startMs : Infinity;
  };
  const probes: Promise<number>[] = [];
  const ended = Promise.allSettled([until]);
  do probes.push(...adminUrls.map((url) => probe(url).catch(() => Infinity)));
  while ((await Promise.race([ended, sleep(PROBE_EVERY_MS)])) === undefined);
  return Promise.all(probes);
}

async function countDisconnects({ adminUrls }: Cluster): Promise<number> {
  const texts = await Promise.all(adminUrls.map(async (url) => (await fetch(`${url}/metrics`)).text()));
  const samples = texts.join("\n").matchAll(/^dynamokv_peer_disconnects_total\S* (\S+)$/gm);
  return [...samples].reduce((sum, [, value]) => sum + Number(value), 0);
}

/**
 * Moves this process, and so the generators that it starts, to the last core, and the nodes to the others. On
 * shared cores the generator would take more CPU time the more it sends, which would look like lost goodput.
 */
function separateCores(nodePids: readonly number[]): void {
  const allowed = /^Cpus_allowed_list:\s*(\S+)$/m.exec(readFileSync("/proc/self/status", "utf8"))![1]!;
  const cores = allowed.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, i) => first + i);
  });
  if (cores.length < 2) return console.error("the generator shares the only core with the nodes");
  const pin = (pid: number, to: readonly number[]): void =>
    void execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", to.join(), String(pid)]);
  for (const pid of nodePids) pin(pid, cores.slice(0, -1));
  pin(process.pid, cores.slice(-1));
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
