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
  readonly only?: readonly string[];
  readonly load: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly deadlineMs: number;
  readonly valueBytes: number;
  readonly commit?: string;
  readonly output: "text" | "json";
}

interface Scenario {
  readonly title: string;
  readonly load: Load;
  /** The load is offered in an open loop, at `--load` percent of the capacity for this. Otherwise it is a closed loop. */
  readonly capacity?: "get" | "put";
  /** Who sends a few requests for other keys meanwhile. */
  readonly bystander?: "another user" | "the same user";
  readonly target?: (cluster: Cluster) => Pick<Cluster, "client" | "endpoints">;
  /** The nodes are restarted first, and a second step offers half of the capacity, to measure the recovery. */
  readonly isCold?: true;
}

const STORED_KEYS = 5_000;
const CLOSED_LOOP_CONNECTIONS = 192;
/** Per node. */
const OPEN_LOOP_CONNECTIONS = 1_024;
const BYSTANDER_RATE = 40;

const hotKey = (title: string, mode: Load["mode"], bucket = "bench"): Scenario => ({
  title: `Hot key: ${title}`,
  load: { mode, bucket, prefix: `hot-${mode}`, keys: 1 },
  capacity: mode === "get" ? "get" : "put",
  bystander: "the same user",
});

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  burst: {
    title: "Burst of 500 puts to one idle node",
    load: { mode: "put", requests: 500, connections: 500 },
    target: ({ client, endpoints }) => ({ client, endpoints: endpoints.slice(0, 1) }),
  },
  gets: { title: "Gets", load: { mode: "get" }, capacity: "get" },
  puts: { title: "Puts", load: { mode: "put" }, capacity: "put" },
  "noisy-user": { title: "Noisy user", load: { mode: "put" }, capacity: "put", bystander: "another user" },
  "large-values": {
    title: "96 clients that put 1 MiB values",
    load: { mode: "put", connections: 96, "value-bytes": 1024 * 1024 },
    bystander: "another user",
  },
  "large-overwrites": {
    title: "96 clients that overwrite 1 MiB values",
    load: { mode: "overwrite", prefix: "large", keys: 96, connections: 96, "value-bytes": 1024 * 1024 },
    bystander: "another user",
  },
  "medium-values": {
    title: "192 clients that put 100 KiB values",
    load: { mode: "put", "value-bytes": 100 * 1024 },
    bystander: "another user",
  },
  "hot-get": hotKey("gets", "get"),
  "hot-put": hotKey("puts", "overwrite"),
  "hot-lww": hotKey("last-write-wins puts", "overwrite", "bench.lww"),
  "hot-document": hotKey("document updates", "increment", "bench.doc"),
  "hot-conditional": hotKey("conditional puts", "conditional"),
  counter: {
    title: "600 Redis clients of one counter",
    load: { mode: "increment", keys: 1, connections: 600 },
    bystander: "the same user",
    target: ({ redisEndpoints }) => ({ client: "redis", endpoints: redisEndpoints }),
  },
  "cold-start": {
    title: "Puts to nodes that have just started",
    load: { mode: "put" },
    capacity: "put",
    isCold: true,
  },
};

const positive = (text: string): number => parseCount(text, { min: 1, max: 10_000_000 });

const program = new Command("npm run bench:overload --")
  .description(
    "Overloads a three-node cluster in several ways, each after measuring its capacity in a closed loop, with clients " +
      "that never back off. Requires Linux and Go. The load generator gets the last core and the nodes the others. " +
      "A large send lag shows the limit of the generator.",
  )
  .addOption(new Option("--only <scenario...>", "run only these").choices(Object.keys(SCENARIOS)))
  .option("--load <percent>", "the offered load, in percent of the capacity", positive, 200)
  .option("--seconds <n>", "length of each scenario", positive, 10)
  .option("--warmup <n>", "unmeasured requests beforehand", positive, 50_000)
  .option(
    "--deadline-ms <n>",
    "timeout of a request in an open loop, which the node is also told",
    positive,
    1_000,
  )
  .option("--value-bytes <n>", "size of values", positive, 1_024)
  .option("--commit <revision>", "measure this commit instead of the working tree")
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"));

async function main(options: Options): Promise<void> {
  await buildGenerator();
  const checkout = await prepareCheckout(options.commit);
  const start: StartSystem<Cluster> = (directory) =>
    startCluster(join(directory, "nodes"), { name: "DynamoKV", checkout, portOffset: BENCH_PORT_OFFSET });
  const report = await withSystems([start], ([cluster], interrupted) =>
    measure(cluster!, options, interrupted),
  );
  process.stdout.write(
    options.output === "json"
      ? `${JSON.stringify(report)}\n`
      : await format(formatReport(report, options), { parser: "markdown" }),
  );
}

interface Report {
  readonly version: string;
  readonly machine: string;
  readonly results: readonly Result[];
}

interface Result extends Summary {
  readonly title: string;
  /** Successful requests per second, and their share of the capacity. */
  readonly goodput: number;
  readonly share: number | undefined;
  readonly bystander: Summary | undefined;
  /** After the load has dropped below the capacity. Null if it was not within the run. */
  readonly recoverySeconds: number | null | undefined;
  readonly failedLivenessProbes: number;
}

/** A rejected request got a 503 or LOADING in time. A failed one timed out, or got another error such as UNCERTAIN. */
interface Summary {
  readonly requests: number;
  readonly rejected: number;
  readonly failed: number;
  /** Of the successful requests. */
  readonly p99Ms: number;
  readonly sendLagP99Ms: number;
}

async function measure(cluster: Cluster, options: Options, interrupted: AbortSignal): Promise<Report> {
  const { seconds, only = Object.keys(SCENARIOS) } = options;
  const machine = describeMachine();
  const common = {
    keys: STORED_KEYS,
    "value-bytes": options.valueBytes,
    connections: CLOSED_LOOP_CONNECTIONS,
  };
  const send = (load: Load): Promise<SentRequest[]> => runLoad(cluster, { ...common, ...load }, interrupted);
  const { password } = (await cluster.cli("user", "add", "bystander", "--write", "*")) as {
    password: string;
  };

  console.error("warming up");
  await runGenerator(cluster, { ...common, mode: "fill" }, interrupted);
  await send({ mode: "mixed", requests: options.warmup });
  const pinNodes = separateCores();
  pinNodes(cluster.pids);

  const run = async ({ title, load, capacity, bystander, target, isCold }: Scenario): Promise<Result> => {
    if (load.prefix !== undefined && load.mode !== "increment")
      await runGenerator(cluster, { ...common, ...load, mode: "fill" }, interrupted);
    await sleep(PAUSE_MS);
    // It is measured for each scenario, because the speed of a virtual machine can double within a minute.
    const half = Math.ceil(seconds / 2);
    const full = capacity && (await send({ mode: capacity, seconds: half })).filter(isGood).length / half;
    if (isCold) pinNodes(await cluster.restart());
    const deadline = `${options.deadlineMs}ms`;
    const openLoop = (...rates: number[]) =>
      ({ rates: rates.join(" "), seconds, connections: OPEN_LOOP_CONNECTIONS, deadline }) as const;
    const pace = full
      ? openLoop((full * options.load) / 100, ...(isCold ? [full / 2] : []))
      : load.requests === undefined && { seconds };
    const running = runLoad(target?.(cluster) ?? cluster, { ...common, ...load, ...pace }, interrupted);
    const user = bystander === "another user" && { credentials: `bystander:${password}` };
    const [all, beside, probesMs] = await Promise.all([
      running,
      bystander && send({ mode: "mixed", ...openLoop(BYSTANDER_RATE), ...user }),
      probeLiveness(cluster, running),
    ]);
    const requests = all.filter(({ dueUs }) => dueUs < seconds * 1e6);
    const elapsedSeconds = load.requests === undefined ? seconds : percentileMs(requests, 100) / 1_000;
    const goodput = requests.filter(isGood).length / elapsedSeconds;
    return {
      title,
      ...summarize(requests),
      goodput,
      share: full && goodput / full,
      bystander: beside && summarize(beside),
      recoverySeconds: isCold && secondsToRecover(all, seconds * 1e6, 2 * seconds * 1e6),
      failedLivenessProbes: probesMs.filter((ms) => ms === Infinity).length,
    };
  };
  const results: Result[] = [];
  for (const name of only) {
    const result = await run(SCENARIOS[name]!);
    console.error(
      `${results.push(result)} of ${only.length}, ${name}: served ${formatInteger(result.goodput)}/s`,
    );
  }
  return { version: cluster.version, machine, results };
}

/** Lets the nodes finish the previous scenario's work. */
const PAUSE_MS = 1_000;

const isGood = ({ outcome }: SentRequest): boolean => outcome === "succeeded";

function summarize(requests: readonly SentRequest[]): Summary {
  const count = (wanted: SentRequest["outcome"]): number =>
    requests.filter(({ outcome }) => outcome === wanted).length;
  return {
    requests: requests.length,
    rejected: count("rejected"),
    failed: count("failed"),
    p99Ms: percentileMs(requests.filter(isGood), 99),
    sendLagP99Ms: percentileMs(requests, 99, "sendLagUs"),
  };
}

function formatReport({ version, machine, results }: Report, options: Options): string {
  const percent = (part: number, whole: number): string => `${((100 * part) / whole).toFixed(1)} %`;
  const rows = results.map(({ title, goodput, share, requests, rejected, failed, p99Ms, bystander }) => [
    title,
    formatInteger(goodput),
    share === undefined ? "" : `${Math.round(100 * share)} %`,
    percent(rejected, requests),
    percent(failed, requests),
    formatInteger(p99Ms),
    bystander ? percent(bystander.rejected + bystander.failed, bystander.requests) : "",
    bystander ? formatInteger(bystander.p99Ms) : "",
  ]);
  const recoveries = results.flatMap(({ recoverySeconds: seconds }) =>
    seconds === undefined
      ? []
      : `- After the cold start, at half of the capacity: ${seconds === null ? "did not recover" : `recovered in ${seconds} s`}.`,
  );
  const headings = ["Scenario", "Served/s", "Of capacity", "Rejected", "Failed", "p99 ms"];
  return [
    markdownTable([...headings, "Bystander: not served", "p99 ms"], rows, 1),
    "",
    `- ${version} on ${machine}, at ${options.load} % of the capacity, with a deadline of ${options.deadlineMs} ms.`,
    ...recoveries,
    `- Failed liveness probes: ${results.reduce((sum, each) => sum + each.failedLivenessProbes, 0)}.`,
    `- Largest send lag (p99): ${formatInteger(Math.max(...results.map((each) => each.sendLagP99Ms)))} ms.`,
  ].join("\n");
}

const SLICE_US = 250_000;

/** The time from `fromUs` to the end of the last slice in which more than 1 % of the requests were not served. */
function secondsToRecover(requests: readonly SentRequest[], fromUs: number, untilUs: number): number | null {
  const slices = Array.from({ length: (untilUs - fromUs) / SLICE_US }, () => ({ all: 0, bad: 0 }));
  for (const request of requests) {
    const slice = slices[Math.floor((request.dueUs - fromUs) / SLICE_US)];
    if (slice === undefined) continue;
    slice.all += 1;
    if (!isGood(request)) slice.bad += 1;
  }
  // In a slice with few requests, a single failure does not indicate overload.
  const unhealthy = 1 + slices.findLastIndex(({ all, bad }) => bad > Math.max(1, all / 100));
  return unhealthy === slices.length ? null : (unhealthy * SLICE_US) / 1e6;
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

/**
 * Moves this process, and so the generators that it starts, to the last core. Returns a function that moves nodes to the
 * others. On shared cores the generator would take more CPU time the more it sends, which would look like lost goodput.
 */
function separateCores(): (nodePids: readonly number[]) => void {
  const allowed = /^Cpus_allowed_list:\s*(\S+)$/m.exec(readFileSync("/proc/self/status", "utf8"))![1]!;
  const cores = allowed.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, i) => first + i);
  });
  if (cores.length < 2) return () => console.error("the generator shares the only core with the nodes");
  const pin = (pid: number, to: readonly number[]): void =>
    void execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", to.join(), String(pid)]);
  pin(process.pid, cores.slice(-1));
  return (nodePids) => {
    for (const pid of nodePids) pin(pid, cores.slice(0, -1));
  };
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
