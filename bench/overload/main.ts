import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, type Cluster, prepareCheckout, startCluster } from "../cluster.ts";
import {
  buildGenerator,
  type Load,
  percentileMs,
  runGenerator,
  runLoad,
  type SentRequest,
} from "../generator.ts";
import { assertImageNodeVersion, OVERLOAD_RESULTS, publish } from "../publish.ts";
import { formatInteger } from "../report.ts";
import { BENCH_DIRECTORY, describeMachine, type StartSystem, withSystems } from "../system.ts";
import { overloadChart } from "./chart.ts";
import {
  formatRecovery,
  overloadReport,
  type OverloadResults,
  type Run,
  type Second,
  type Summary,
} from "./report.ts";
import { redis, type Scenario, SCENARIOS } from "./scenarios.ts";

/** `make bench-overload`: measures how a cluster behaves when it receives more requests than it can serve. */

interface Options {
  readonly only?: readonly string[];
  readonly load: number;
  readonly loadAfter: number;
  readonly runs: number;
  readonly seconds: number;
  readonly warmup: number;
  readonly deadlineMs: number;
  readonly valueBytes: number;
  readonly commit?: string;
  readonly output: "text" | "json";
  readonly publish?: true;
}

const STORED_KEYS = 2_000;
const CLOSED_LOOP_CONNECTIONS = 192;
/** Per node. */
const OPEN_LOOP_CONNECTIONS = 1_024;
const BYSTANDER_RATE = 40;
const NEW_CLIENT_RATE = 20;
const STRANGER_RATE = 300;
/** The closed loop before each run. V8 optimizes the scenario's own code paths during the warm-up. */
const CAPACITY_SECONDS = { warmup: 10, measured: 15 };
/** Unmeasured seconds before a half load, in percent of the capacity. */
const RAMP = [5, 15, 30];
/** This share of each second's requests must succeed, from at most this long after the load has fallen. */
const RECOVERY = { share: 0.95, maxSeconds: 10, observedSeconds: 12 };
const PUBLISHED_SCENARIOS = ["http-gets", "tls-gets", "redis-gets", "redis-tls", "step"];
const CHART = join(BENCH_DIRECTORY, "overload.svg");

const positive = (text: string): number => parseCount(text, { min: 1, max: 10_000_000 });

const program = new Command("npm run bench:overload --")
  .description(
    "Overloads a three-node cluster in several ways, each after measuring its capacity in a closed loop, with clients " +
      "that never back off. Requires Linux and Go. The load generator gets the last core and the nodes the others. " +
      "A send lag above 250 ms means that the generator was overloaded too. Fails unless, from ten seconds after a load has fallen, 95 % of " +
      "each second's requests succeed.",
  )
  .addOption(new Option("--only <scenario...>", "run only these").choices(Object.keys(SCENARIOS)))
  .option("--load <percent>", "the offered load, in percent of the capacity", positive, 200)
  .option("--load-after <percent>", "the load at which the cluster must recover", positive, 50)
  .option("--seconds <n>", "length of each scenario, without the recovery", positive, 10)
  .option("--runs <n>", "run each scenario this many times in a row", positive, 1)
  .option("--warmup <n>", "unmeasured requests beforehand", positive, 50_000)
  .option(
    "--deadline-ms <n>",
    "timeout of a request in an open loop, which the node is also told",
    positive,
    1_000,
  )
  .option("--value-bytes <n>", "size of values", positive, 1_024)
  .option("--commit <revision>", "measure this commit instead of the working tree")
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"))
  .addOption(
    new Option(
      "--publish",
      `run ${PUBLISHED_SCENARIOS.join(", ")} three times each, write ${OVERLOAD_RESULTS}, and update the chart and the tables`,
    )
      .conflicts(["only", "load", "loadAfter", "seconds", "warmup", "deadlineMs", "valueBytes", "commit"])
      .implies({ runs: 3 }),
  );

async function main(options: Options): Promise<void> {
  if (options.publish) assertImageNodeVersion();
  await buildGenerator();
  const checkout = await prepareCheckout(options.commit);
  const start: StartSystem<Cluster> = (directory) =>
    startCluster(join(directory, "nodes"), { name: "DynamoKV", checkout, portOffset: BENCH_PORT_OFFSET });
  const results = await withSystems([start], ([cluster], interrupted) =>
    measure(cluster!, options, interrupted),
  );
  process.stdout.write(
    options.output === "json"
      ? `${JSON.stringify(results)}\n`
      : await format(overloadReport(results), { parser: "markdown" }),
  );
  if (options.publish) await publish(OVERLOAD_RESULTS, results);
  else if (results.runs.some(({ recoverySeconds }) => recoverySeconds !== undefined)) {
    writeFileSync(CHART, overloadChart(results));
    console.error(`wrote ${CHART}`);
  }
  const failed = results.runs
    .filter(({ recoverySeconds }) => recoverySeconds === null)
    .map(({ title }) => title);
  if (failed.length > 0) throw new Error(`no recovery within ${RECOVERY.maxSeconds} s: ${failed.join("; ")}`);
}

async function measure(
  cluster: Cluster,
  options: Options,
  interrupted: AbortSignal,
): Promise<OverloadResults> {
  const { seconds, only = options.publish ? PUBLISHED_SCENARIOS : Object.keys(SCENARIOS) } = options;
  const machine = describeMachine();
  const common = {
    keys: STORED_KEYS,
    "value-bytes": options.valueBytes,
    connections: CLOSED_LOOP_CONNECTIONS,
  };
  const send = (load: Load, to: Pick<Cluster, "client" | "endpoints"> = cluster): Promise<SentRequest[]> =>
    runLoad(to, { ...common, ...load }, interrupted);
  const { password } = (await cluster.cli("user", "add", "bystander", "--write", "*")) as {
    password: string;
  };

  console.error("warming up");
  const pids = await cluster.restartWithTls(interrupted);
  for (const target of [cluster, redis(cluster)]) {
    await runGenerator(target, { ...common, mode: "fill" }, interrupted);
    await send({ mode: "mixed", requests: Math.ceil(options.warmup / 2) }, target);
  }
  const pinNodes = separateCores();
  pinNodes(pids);

  const repeat = (rate: number, count = seconds): number[] => Array<number>(count).fill(rate);
  const deadline = `${options.deadlineMs}ms`;
  /** Takes a rate for each second. */
  const openLoop = (rates: readonly number[]) =>
    ({ rates: rates.join(" "), seconds: 1, connections: OPEN_LOOP_CONNECTIONS, deadline }) as const;

  const run = async (scenario: Scenario): Promise<Run> => {
    const { title, load, capacity, isHalfLoad, isStep, bystander, stranger, isCold, recovers } = scenario;
    const target = scenario.target?.(cluster) ?? cluster;
    const firstNode = { ...target, endpoints: target.endpoints.slice(0, 1) };
    const hasOwnKeys = load.prefix !== undefined;
    if (hasOwnKeys && load.mode !== "increment")
      await runGenerator(cluster, { ...common, ...load, mode: "fill" }, interrupted);
    await sleep(PAUSE_MS);
    // The capacity is measured for each run, because the speed of a virtual machine varies from minute to minute.
    const { warmup, measured } = CAPACITY_SECONDS;
    const closedLoop =
      capacity &&
      (await send({ ...(!hasOwnKeys && load), mode: capacity, seconds: warmup + measured }, target));
    const full =
      closedLoop && closedLoop.filter((each) => isGood(each) && each.dueUs >= warmup * 1e6).length / measured;
    if (full === 0) throw new Error(`cannot measure the capacity for "${title}": no request succeeded`);
    if (isCold) pinNodes(await cluster.restartWithTls(interrupted));
    const ramp = isHalfLoad ? RAMP : [];
    const firstSeconds = isStep ? 0 : seconds;
    const percents = [
      ...ramp,
      ...repeat(isHalfLoad ? 50 : options.load, firstSeconds),
      ...repeat(options.loadAfter, recovers ? RECOVERY.observedSeconds : 0),
    ];
    const pace = full
      ? openLoop(percents.map((each) => (full * each) / 100))
      : load.requests === undefined && { seconds };
    const running = send({ ...load, ...pace }, target);
    const user = bystander === "another user" && { credentials: `bystander:${password}` };
    const [all, beside, probesMs] = await Promise.all([
      running,
      bystander === "new clients"
        ? send(
            { mode: "get", ...openLoop(repeat(NEW_CLIENT_RATE, percents.length)), "close-after": "response" },
            firstNode,
          )
        : bystander && send({ mode: "mixed", ...openLoop(repeat(BYSTANDER_RATE)), ...user }),
      probeLiveness(cluster, running),
      stranger &&
        send({ mode: "get", ...openLoop(repeat(STRANGER_RATE, percents.length)), ...stranger }, firstNode),
    ]);
    const measuredSeconds = isStep ? percents.length : seconds;
    const isMeasured = ({ dueUs }: SentRequest): boolean =>
      dueUs >= ramp.length * 1e6 && dueUs < (ramp.length + measuredSeconds) * 1e6;
    const requests = all.filter(isMeasured);
    // The open connections could carry the load even if the node never accepted another.
    const latecomers =
      beside?.filter(({ dueUs }) => dueUs >= (firstSeconds + RECOVERY.maxSeconds) * 1e6) ?? [];
    const isOpen = latecomers.filter(isGood).length >= RECOVERY.share * latecomers.length;
    const elapsedSeconds =
      load.requests === undefined ? measuredSeconds : percentileMs(requests, 100) / 1_000;
    const timeline = full ? bySecond(all, percents.length, full) : [];
    return {
      title,
      ...summarize(requests),
      capacity: full,
      offered: requests.length / elapsedSeconds,
      goodput: requests.filter(isGood).length / elapsedSeconds,
      bystander: beside && summarize(beside.filter(isMeasured)),
      recoverySeconds: recovers && (isOpen ? secondsToRecover(timeline.slice(firstSeconds)) : null),
      timeline,
      failedLivenessProbes: probesMs.filter((ms) => ms === Infinity).length,
    };
  };
  const runs: Run[] = [];
  const names = only.flatMap((name) => Array<string>(options.runs).fill(name));
  for (const name of names) {
    const result = await run(SCENARIOS[name]!);
    const recovery = formatRecovery(result) && `, recovery: ${formatRecovery(result)}`;
    console.error(
      `${runs.push(result)} of ${names.length}, ${name}: served ${formatInteger(result.goodput)}/s${recovery}`,
    );
  }
  const { load, loadAfter, deadlineMs } = options;
  const date = new Date().toISOString().slice(0, 10);
  return { date, machine, version: cluster.version, load, loadAfter, deadlineMs, runs };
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

function bySecond(requests: readonly SentRequest[], length: number, capacity: number): Second[] {
  const timeline = Array.from({ length }, () => ({ offered: 0, served: 0 }));
  for (const request of requests) {
    const second = timeline[Math.floor(request.dueUs / 1e6)]!;
    second.offered += 1 / capacity;
    if (isGood(request)) second.served += 1 / capacity;
  }
  return timeline;
}

/** Until the end of the last second in which too few requests succeeded. */
function secondsToRecover(timeline: readonly Second[]): number | null {
  const seconds = 1 + timeline.findLastIndex(({ offered, served }) => served < RECOVERY.share * offered);
  return seconds > RECOVERY.maxSeconds ? null : seconds;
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
