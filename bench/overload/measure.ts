import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Cluster } from "../cluster.ts";
import { cpuSecondsOf } from "../system.ts";
import {
  type ArrivalProcess,
  type LoadTarget,
  runClosedLoop,
  runOpenLoop,
  type StepResult,
} from "./generator.ts";
import { LoadSender, RequestBuilder, type Workload } from "./load-sender.ts";

/**
 * One overload measurement: preload the keys, find the capacity in a closed loop, then run the steps in an
 * open loop.
 */

export interface OverloadPlan {
  readonly workload: Workload;
  readonly arrivals: ArrivalProcess;
  /** The offered load of each step, as a percentage of the capacity. */
  readonly percents: readonly number[];
  readonly seconds: number;
  readonly warmupSeconds: number;
  /** Measured if undefined. */
  readonly capacityPerSecond: number | undefined;
  /** Closed-loop clients per node. */
  readonly clients: number;
  readonly maxConnections: number;
  readonly deadlineMs: number;
  readonly valueBytes: number;
  readonly random: () => number;
  readonly progress: (line: string) => void;
}

export interface OverloadResult {
  readonly workload: Workload;
  readonly deadlineMs: number;
  readonly capacityPerSecond: number;
  readonly steps: readonly MeasuredStep[];
  /**
   * The time from the first drop from above to below the capacity until nearly all requests succeed again.
   * Undefined if the steps have no such drop, and "never" if the run ended first.
   */
  readonly recoveryMs: number | "never" | undefined;
  readonly maxConnections: number;
  readonly liveness: LivenessResult;
}

export interface MeasuredStep extends StepResult {
  readonly percent: number;
  /** The number of cores used by the nodes and by the generator. */
  readonly nodeCores: number;
  readonly generatorCores: number;
}

/** The number of keys that gets read. */
const KEYS = 5_000;

export async function measureOverload(cluster: Cluster, plan: OverloadPlan): Promise<OverloadResult> {
  const { progress, seconds, percents, clients } = plan;
  const text = new RequestBuilder({ ...plan, keys: KEYS });
  const { baseUrls } = cluster;
  const target: LoadTarget = { baseUrls, ...plan, nextRequest: () => text.next() };
  if (plan.workload !== "put") await preload(baseUrls, (index) => text.preload(index));
  await runClosedLoop(target, { clients, seconds: plan.warmupSeconds });
  const capacityPerSecond = plan.capacityPerSecond ?? (await runClosedLoop(target, { clients, seconds }));
  progress(`capacity: ${Math.round(capacityPerSecond)} ${plan.workload} requests/s`);
  const liveness = await LivenessMonitor.watch(cluster.adminUrls);
  const cpu = [cpuSeconds(cluster)];
  const steps = percents.map((percent) => ({ ratePerSecond: (capacityPerSecond * percent) / 100, seconds }));
  const open = await runOpenLoop(target, {
    ...plan,
    steps,
    onStepStart: (step) => {
      cpu.push(cpuSeconds(cluster));
      progress(`${percents[step - 1]} % done`);
    },
  });
  cpu.push(cpuSeconds(cluster));
  const drop = dropAfterOverload(percents);
  const totalMs = percents.length * seconds * 1_000;
  return {
    workload: plan.workload,
    deadlineMs: plan.deadlineMs,
    capacityPerSecond,
    steps: open.steps.map((result, index) => ({
      ...result,
      percent: percents[index]!,
      nodeCores: (cpu[index + 1]!.nodes - cpu[index]!.nodes) / seconds,
      generatorCores: (cpu[index + 1]!.generator - cpu[index]!.generator) / seconds,
    })),
    recoveryMs:
      drop === undefined ? undefined : (open.slices.recoveryMs(drop * seconds * 1_000, totalMs) ?? "never"),
    maxConnections: open.maxConnections,
    liveness: await liveness.stop(),
  };
}

/** Finds the first step below the capacity that follows one above it. */
function dropAfterOverload(percents: readonly number[]): number | undefined {
  const index = percents.findIndex((percent, i) => i > 0 && percent < 100 && percents[i - 1]! > 100);
  return index === -1 ? undefined : index;
}

/** Writes the keys that gets will read. */
async function preload(baseUrls: readonly string[], buildPut: (index: number) => string): Promise<void> {
  const sender = new LoadSender(baseUrls, { maxConnections: PRELOAD_CONNECTIONS });
  const results = Array.from({ length: KEYS }, (_, index) => {
    const node = index % baseUrls.length;
    return new Promise<boolean>((resolve) => {
      const done: Parameters<LoadSender["send"]>[0]["done"] = (result) =>
        resolve(result.kind === "response" && result.response.status === 204);
      sender.send({ node, text: buildPut(index), deadlineMs: Infinity, done });
    });
  });
  const stored = await Promise.all(results);
  sender.close();
  const failed = stored.filter((good) => !good).length;
  if (failed > 0) throw new Error(`${failed} of ${KEYS} keys could not be stored before the measurement`);
}

const PRELOAD_CONNECTIONS = 16;

function cpuSeconds(cluster: Cluster): { nodes: number; generator: number } {
  const { user, system } = process.cpuUsage();
  return { nodes: cpuSecondsOf(cluster), generator: (user + system) / 1e6 };
}

/**
 * What must keep working while load is being shed: the liveness probes, whose failure would restart a pod,
 * and the peer connections. Each node's /livez is probed four times per second, and disconnects are counted
 * from the metrics before and after the run.
 */
export interface LivenessResult {
  readonly probes: number;
  readonly probesFailed: number;
  readonly slowestProbeMs: number;
  /** Peer connections lost during the run. */
  readonly peerDisconnects: number;
}

const PROBE_EVERY_MS = 250;
/** The kubelet's default. */
const PROBE_TIMEOUT_MS = 1_000;

class LivenessMonitor {
  readonly #adminUrls: readonly string[];
  readonly #disconnectsBefore: number;
  readonly #timer: NodeJS.Timeout;
  #probes = 0;
  #failed = 0;
  #slowestMs = 0;

  private constructor(adminUrls: readonly string[], disconnectsBefore: number) {
    this.#adminUrls = adminUrls;
    this.#disconnectsBefore = disconnectsBefore;
    this.#timer = setInterval(() => {
      for (const url of adminUrls) void this.#probe(url);
    }, PROBE_EVERY_MS);
  }

  static async watch(adminUrls: readonly string[]): Promise<LivenessMonitor> {
    return new LivenessMonitor(adminUrls, await disconnects(adminUrls));
  }

  async stop(): Promise<LivenessResult> {
    clearInterval(this.#timer);
    return {
      probes: this.#probes,
      probesFailed: this.#failed,
      slowestProbeMs: this.#slowestMs,
      peerDisconnects: (await disconnects(this.#adminUrls)) - this.#disconnectsBefore,
    };
  }

  async #probe(url: string): Promise<void> {
    const startMs = performance.now();
    this.#probes += 1;
    try {
      const response = await fetch(`${url}/livez`, { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
      await response.arrayBuffer();
      if (!response.ok) this.#failed += 1;
    } catch {
      this.#failed += 1;
    }
    this.#slowestMs = Math.max(this.#slowestMs, performance.now() - startMs);
  }
}

async function disconnects(adminUrls: readonly string[]): Promise<number> {
  const texts = await Promise.all(adminUrls.map(async (url) => (await fetch(`${url}/metrics`)).text()));
  let sum = 0;
  for (const text of texts) {
    for (const [, value] of text.matchAll(/^dynamokv_peer_disconnects_total\S* (\S+)$/gm))
      sum += Number(value);
  }
  return sum;
}

/**
 * The cores for the nodes and for the generator. On shared cores the generator would take more CPU from the
 * nodes the more it sends, and at twice the capacity its cost would look like lost goodput. With separate
 * cores, the loss is only what the nodes spend on shedding.
 */
export interface CoreSplit {
  /** In taskset's format, such as "0,1". */
  readonly nodes: string;
  readonly generator: string;
}

/** Returns undefined if only one core is available, or if the CPU affinity cannot be set. */
export function splitCores(): CoreSplit | undefined {
  try {
    const allowed = allowedCores();
    if (allowed.length > 1) pinToCores(allowed.join(","));
    return partitionCores(allowed);
  } catch {
    return undefined;
  }
}

/**
 * Gives the last core to the generator and the rest to the nodes. Returns undefined with fewer than two
 * cores.
 */
export function partitionCores(cores: readonly number[]): CoreSplit | undefined {
  if (cores.length < 2) return undefined;
  return { nodes: cores.slice(0, -1).join(","), generator: String(cores.at(-1)) };
}

/** The cores that this process may run on. */
export function allowedCores(): number[] {
  const status = readFileSync("/proc/self/status", "utf8");
  return parseCoreList(/^Cpus_allowed_list:\s*(\S+)$/m.exec(status)?.[1] ?? "");
}

/** Sets the CPU affinity of all threads of this process. Child processes started later inherit it. */
export function pinToCores(cores: string): void {
  execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", cores, String(process.pid)], {
    stdio: "ignore",
  });
}

/** Parses "0-2,5" as 0, 1, 2 and 5. */
export function parseCoreList(list: string): number[] {
  return list.split(",").flatMap((range) => {
    const [first, last = first] = range.split("-").map(Number);
    if (first === undefined || last === undefined || range === "") return [];
    return Array.from({ length: last - first + 1 }, (_, index) => first + index);
  });
}
