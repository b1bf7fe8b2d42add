import { randomBytes } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { startCaller } from "../callers.ts";
import { CpuCgroup, MIN_CORES } from "../cgroup.ts";
import type { Checkout, Cluster } from "../cluster.ts";
import { type Load, percentileMs, runGenerator, runLoad, type SentRequest } from "../generator.ts";
import { BENCH_DIRECTORY, cpuSecondsOf, type SystemUnderTest, type Target } from "../system.ts";
import { MAX_SEND_LAG_MS, type PhaseResult, type Run, type Second, type Summary } from "./report.ts";
import { type Bystander, FLOOD, type Phase, type Scenario, SHORT_FLOOD, tls } from "./scenarios.ts";

/** Runs one scenario of the overload benchmark. */

export interface Bench {
  readonly system: SystemUnderTest;
  /** Set if the system is DynamoKV. The credentials are those of a second user. */
  readonly own?: {
    readonly cluster: Cluster;
    readonly credentials: string;
    /** Those of the nodes that run now. */
    readonly pids: () => readonly number[];
    restart(): Promise<void>;
  };
  readonly checkout: Checkout;
  readonly deadlineMs: number;
  /** Replaces that of a scenario which has one. */
  readonly slowedCapacity: number | undefined;
  readonly isShort: boolean;
  readonly interrupted: AbortSignal;
}

const DEFAULT_LOAD = { keys: 2_000, "value-bytes": 1_024, connections: 192 };
const DEFAULT_PHASE: Phase = { percent: 200, seconds: 10 };
/** Per node. */
const OPEN_LOOP_CONNECTIONS = 1_024;
const PREPARED_HANDSHAKES = 2_000;
const RATES = { bystander: 40, newClients: 20, stranger: 300 };
/** The closed loop before each run. V8 optimizes the scenario's own code paths during the warm-up. */
const CAPACITY_SECONDS = { full: { warmup: 2, measured: 4 }, short: { warmup: 1, measured: 2 } };
/** A cluster has recovered once this share of the requests succeeds in every remaining second. */
const RECOVERED_SHARE = 0.95;
const IMPORTED_KEYS = 20_000;

const targetOf = ({ target }: Scenario, { system, own, checkout }: Bench): Target =>
  typeof target === "function" ? target(own!.cluster, checkout) : system;

/** Call it once for a system, because a second put of a key would become a sibling. */
export async function storeKeys({ system, interrupted }: Bench): Promise<void> {
  await runGenerator(system, { ...DEFAULT_LOAD, mode: "fill" }, interrupted);
}

/** Lets the nodes compile the code that a scenario needs. */
export async function warmUp(scenario: Scenario, bench: Bench): Promise<void> {
  const { own, checkout, interrupted } = bench;
  const all = targetOf(scenario, bench);
  const target = { ...all, endpoints: all.endpoints.slice(0, 3) };
  // The Redis port has keys of its own, which a put replaces.
  if (/^rediss?:/.test(target.endpoints[0]!))
    await runGenerator(target, { ...DEFAULT_LOAD, mode: "fill" }, interrupted);
  const load =
    scenario.capacity === "get"
      ? ({ mode: "get", requests: 30_000 } as const)
      : ({ mode: "mixed", requests: 15_000 } as const);
  await runGenerator(target, { ...DEFAULT_LOAD, ...load }, interrupted);
  // The code that accepts connections must be compiled too.
  const handshakes = { mode: "get", connections: 16, requests: 1_500, "close-after": "response" } as const;
  if (own) await runGenerator(tls(own.cluster, checkout), { ...DEFAULT_LOAD, ...handshakes }, interrupted);
}

export async function runScenario(scenario: Scenario, bench: Bench): Promise<Run> {
  const { title, load, bystanders = [], stranger } = scenario;
  const { system, own, checkout, interrupted } = bench;
  const phases =
    bench.isShort && scenario.phases === FLOOD ? SHORT_FLOOD : (scenario.phases ?? [DEFAULT_PHASE]);
  const target = targetOf(scenario, bench);
  using resources = new DisposableStack();
  const hasOwnKeys = load !== "import" && load.prefix !== undefined;
  if (hasOwnKeys && load.mode !== "increment")
    await runGenerator(system, { ...DEFAULT_LOAD, ...load, mode: "fill" }, interrupted);
  // The nodes must have finished the previous scenario's work.
  await sleep(1_000);
  const start = await prepareLoad(scenario, target, bench, resources);
  const nodeCores = scenario.slowedCapacity && (await slowDown(scenario, target, bench, resources));
  // The capacity is measured for each run, because the speed of a virtual machine varies from minute to minute.
  const capacity = scenario.capacity && (await measureCapacity(scenario.capacity, target, bench));
  if (scenario.isCold) await own!.restart();
  const percents = capacity
    ? phases.flatMap(({ percent, seconds }) => Array<number>(seconds).fill(percent))
    : [];
  // The bystanders are there first.
  const running = sleep(500).then(() => start(percents.map((percent) => (capacity! * percent) / 100)));
  // Without `seconds`, an open loop runs until the load has ended.
  const beside = (to: Target, rate: number, more: Load): Promise<SentRequest[]> => {
    // The capacity does not include this load, so it must take no larger share of slowed nodes than of a whole core.
    const rates = [rate * Math.min(1, nodeCores || 1)];
    return runLoad(
      to,
      { ...DEFAULT_LOAD, ...openLoop(rates, bench), seconds: 0, ...more },
      interrupted,
      running,
    );
  };
  // Only the raw client can open its connections beforehand, or one for each get.
  const ports = target.client === "dynamokv" ? tls(own!.cluster, checkout) : target;
  const firstNode = { ...ports, endpoints: ports.endpoints.slice(0, 1) };
  const user = own && { credentials: own.credentials };
  const startBystander: Record<Bystander, () => Promise<SentRequest[]>> = {
    connected: () =>
      beside(ports, RATES.bystander, { mode: "mixed", connections: 16, connect: true, ...user }),
    "new clients": () => beside(firstNode, RATES.newClients, { mode: "get", "close-after": "response" }),
    "another user": () => beside(system, RATES.bystander, { mode: "mixed", ...user }),
    "the same user": () => beside(system, RATES.bystander, { mode: "mixed" }),
  };
  const [requests, others, probesMs] = await Promise.all([
    running,
    Promise.all(bystanders.map((kind) => startBystander[kind]())),
    own ? probeLiveness(own.cluster, running) : [],
    stranger && beside(firstNode, RATES.stranger, { mode: "get", ...stranger }),
  ]);
  const timeline = bySecond(requests, percents.length, capacity ?? 1);
  const startUnixMs = requests[0]!.dueUnixMs - requests[0]!.dueUs / 1_000;
  const summarizePhase = (from: number, to: number): Omit<PhaseResult, "percent"> => {
    const inPhase = requests.filter(({ dueUs }) => dueUs >= from * 1e6 && dueUs < to * 1e6);
    const isInPhase = ({ dueUnixMs }: SentRequest): boolean =>
      dueUnixMs >= startUnixMs + from * 1_000 && dueUnixMs < startUnixMs + to * 1_000;
    const summaries = others.map((sent, i) => [bystanders[i], summarize(sent.filter(isInPhase))] as const);
    return {
      ...summarize(inPhase),
      offered: inPhase.length / (to - from),
      goodput: inPhase.filter(isGood).length / (to - from),
      bystanders: Object.fromEntries(summaries) as PhaseResult["bystanders"],
    };
  };
  let second = 0;
  const results = capacity
    ? phases.map(({ percent, seconds }, i): PhaseResult => {
        const [from, to] = [second, (second += seconds)];
        const recovery = i > 0 &&
          percent < 100 && { recoverySeconds: secondsToRecover(timeline.slice(from, to)) };
        return { percent, ...summarizePhase(from, to), ...recovery };
      })
    : [{ ...summarizePhase(0, lastEndUs(requests) / 1e6), allServedSeconds: secondsToServeAll(requests) }];
  const failedLivenessProbes = probesMs.filter((ms) => ms === Infinity).length;
  const isInvalid = results.some(({ sendLagP99Ms }) => sendLagP99Ms > MAX_SEND_LAG_MS);
  return { title, isInvalid, capacity, nodeCores, phases: results, timeline, failedLivenessProbes };
}

/** Takes a rate for each second. */
const openLoop = (rates: readonly number[], { deadlineMs }: Bench): Partial<Load> => ({
  rates: rates.join(" "),
  seconds: 1,
  connections: OPEN_LOOP_CONNECTIONS,
  deadline: `${deadlineMs}ms`,
});

/** Returns a function that runs the load. It takes a rate for each second, or none for a closed loop. */
async function prepareLoad(
  { load, caller }: Scenario,
  target: Target,
  bench: Bench,
  resources: DisposableStack,
): Promise<(rates: readonly number[]) => Promise<SentRequest[]>> {
  if (load === "import") return () => importKeys(bench.own!.cluster);
  if (caller !== undefined) {
    const program = resources.use(
      await startCaller(caller.language, bench.checkout, target.endpoints, bench.interrupted),
    );
    await program.loop({ ...DEFAULT_LOAD, mode: "overwrite", prefix: "key", connections: 64, seconds: 10 });
    return (rates) => program.offer(rates, caller.hasDeadline ? bench.deadlineMs : undefined);
  }
  const closedLoop = load.requests === undefined && { seconds: load.seconds ?? DEFAULT_PHASE.seconds };
  const hellos = /^(https|rediss):/.test(target.endpoints[0]!) ? PREPARED_HANDSHAKES : 0;
  return (rates) =>
    runLoad(
      target,
      { ...DEFAULT_LOAD, hellos, ...load, ...(rates.length > 0 ? openLoop(rates, bench) : closedLoop) },
      bench.interrupted,
    );
}

/** Limits the nodes' CPU time, until `resources` is disposed of. Returns the cores left to them, if it had to. */
async function slowDown(
  scenario: Scenario,
  target: Target,
  bench: Bench,
  resources: DisposableStack,
): Promise<number | undefined> {
  const pids = bench.own!.pids();
  const [startSeconds, cpuSeconds] = [process.uptime(), cpuSecondsOf({ pids })];
  const capacity = await measureCapacity(scenario.capacity!, target, bench, { warmup: 0, measured: 2 });
  const slowedCapacity = bench.slowedCapacity ?? scenario.slowedCapacity!;
  if (capacity <= slowedCapacity) return undefined;
  const usedCores = (cpuSecondsOf({ pids }) - cpuSeconds) / (process.uptime() - startSeconds);
  const cores = Math.max(MIN_CORES, Number(((usedCores * slowedCapacity) / capacity).toFixed(2)));
  const cgroup = resources.use(new CpuCgroup());
  for (const pid of pids) cgroup.add(pid);
  cgroup.limit(cores);
  return cores;
}

async function measureCapacity(
  mode: "get" | "put",
  target: Target,
  bench: Bench,
  { warmup, measured } = CAPACITY_SECONDS[bench.isShort ? "short" : "full"],
): Promise<number> {
  const connections = Math.max(DEFAULT_LOAD.connections, target.endpoints.length);
  const load = { ...DEFAULT_LOAD, mode, connections, seconds: warmup + measured };
  const sent = await runLoad(target, load, bench.interrupted);
  const served = sent.filter((each) => isGood(each) && each.dueUs >= warmup * 1e6).length;
  if (served === 0) throw new Error("cannot measure the capacity: no request succeeded");
  return served / measured;
}

/** Each key counts as a request that has taken as long as the whole import. Rejects if the import fails. */
async function importKeys(cluster: Cluster): Promise<SentRequest[]> {
  const file = join(BENCH_DIRECTORY, "overload-import.jsonl");
  const line = (): string =>
    JSON.stringify({ key: randomBytes(8).toString("hex"), value: "x".repeat(1_024) });
  writeFileSync(file, Array.from({ length: IMPORTED_KEYS }, line).join("\n"));
  const [dueUnixMs, endpoints] = [Date.now(), cluster.endpoints.map((address) => `http://${address}`)];
  await cluster
    .cli("import", file, "--into", "imported", "--endpoint", endpoints.join())
    .finally(() => rmSync(file));
  const latencyUs = (Date.now() - dueUnixMs) * 1_000;
  return Array.from({ length: IMPORTED_KEYS }, () => ({
    dueUnixMs,
    dueUs: 0,
    sendLagUs: 0,
    latencyUs,
    outcome: "succeeded",
  }));
}

const isGood = ({ outcome }: SentRequest): boolean => outcome === "succeeded";

const lastEndUs = (requests: readonly SentRequest[]): number =>
  requests.reduce((last, { dueUs, latencyUs }) => Math.max(last, dueUs + latencyUs), 0);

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
  for (const request of length > 0 ? requests : []) {
    const second = timeline[Math.floor(request.dueUs / 1e6)]!;
    second.offered += 1 / capacity;
    if (isGood(request)) second.served += 1 / capacity;
  }
  return timeline;
}

/** Until the end of the last second in which too few requests succeeded. Null if that was the last. */
function secondsToRecover(timeline: readonly Second[]): number | null {
  const seconds = 1 + timeline.findLastIndex(({ offered, served }) => served < RECOVERED_SHARE * offered);
  return seconds === timeline.length ? null : seconds;
}

/** Until each client of a closed loop has had a request served. Null if one never has. */
function secondsToServeAll(requests: readonly SentRequest[]): number | null {
  const firstUs = new Map<number, number>();
  for (const request of requests) {
    const { client = 0, dueUs, latencyUs } = request;
    const endUs = isGood(request) ? dueUs + latencyUs : Infinity;
    firstUs.set(client, Math.min(firstUs.get(client) ?? Infinity, endUs));
  }
  const lastUs = Math.max(...firstUs.values());
  return lastUs === Infinity ? null : lastUs / 1e6;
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
