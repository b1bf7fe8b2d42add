import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { Cluster } from "../cluster.ts";
import type { Contender } from "../contender.ts";
import {
  type ArrivalProcess,
  type LoadTarget,
  runClosedLoop,
  runOpenLoop,
  type StepResult,
} from "./generator.ts";
import { LoadSender, RequestText, type Workload } from "./load-sender.ts";

/** One run: preload, then the capacity by closed loop, then the steps by open loop. */
export interface OverloadPlan {
  readonly workload: Workload;
  readonly arrivals: ArrivalProcess;
  /** Percent of the capacity, step by step. */
  readonly percents: readonly number[];
  readonly seconds: number;
  readonly warmupSeconds: number;
  /** If undefined, it is measured. */
  readonly capacityPerSecond: number | undefined;
  /** Clients of the closed loop, at each node. */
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
   * Time from the first step below the capacity that follows one above it, until nearly all requests were
   * good again. Undefined if no such step was asked for. "never" if the run ended before that.
   */
  readonly recoveryMs: number | "never" | undefined;
  readonly maxConnections: number;
  readonly bystanders: BystanderResult;
}

export interface MeasuredStep extends StepResult {
  readonly percent: number;
  /** Cores that the nodes and the generator used. */
  readonly nodeCores: number;
  readonly generatorCores: number;
}

/** The number of keys that gets read. */
export const KEYS = 5_000;

export async function measureOverload(cluster: Cluster, plan: OverloadPlan): Promise<OverloadResult> {
  const { progress, seconds, percents, clients } = plan;
  const text = new RequestText({ ...plan, keys: KEYS });
  const { baseUrls } = cluster;
  const target: LoadTarget = { baseUrls, ...plan, nextRequest: () => text.next() };
  if (plan.workload !== "put") await preload(baseUrls, (index) => text.preload(index));
  await runClosedLoop(target, { clients, seconds: plan.warmupSeconds });
  const capacityPerSecond = plan.capacityPerSecond ?? (await runClosedLoop(target, { clients, seconds }));
  progress(`capacity: ${Math.round(capacityPerSecond)} ${plan.workload} requests/s`);
  const bystanders = await Bystanders.watch(cluster.adminUrls);
  const cpu = [cpuSeconds(cluster)];
  const steps = percents.map((percent) => ({ ratePerSecond: (capacityPerSecond * percent) / 100, seconds }));
  const open = await runOpenLoop(target, {
    ...plan,
    steps,
    stepBegun: (step) => {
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
    bystanders: await bystanders.stop(),
  };
}

/** The first step below the capacity that follows one above it. */
function dropAfterOverload(percents: readonly number[]): number | undefined {
  const index = percents.findIndex((percent, i) => i > 0 && percent < 100 && percents[i - 1]! > 100);
  return index === -1 ? undefined : index;
}

/** Puts the keys that gets read. */
export async function preload(baseUrls: readonly string[], textOf: (index: number) => string): Promise<void> {
  const sender = new LoadSender(baseUrls, { maxConnections: PRELOAD_CONNECTIONS });
  const answers = Array.from({ length: KEYS }, (_, index) => {
    const node = index % baseUrls.length;
    return new Promise<boolean>((resolve) => {
      const done: Parameters<LoadSender["send"]>[0]["done"] = (outcome) =>
        resolve(outcome.kind === "answered" && outcome.answer.status === 204);
      sender.send({ node, text: textOf(index), deadlineMs: Infinity, done });
    });
  });
  const stored = await Promise.all(answers);
  sender.close();
  const failed = stored.filter((good) => !good).length;
  if (failed > 0) throw new Error(`${failed} of ${KEYS} keys could not be stored before the measurement`);
}

const PRELOAD_CONNECTIONS = 16;

function cpuSeconds(cluster: Contender): { nodes: number; generator: number } {
  const { user, system } = process.cpuUsage();
  return { nodes: cluster.cpuSeconds(), generator: (user + system) / 1e6 };
}

/**
 * Measures what must not suffer while clients are refused: the probes that decide over a pod's life, and the
 * links between nodes. It asks every node's /livez four times a second. It reads the metrics before and
 * after, to count lost links.
 */
export interface BystanderResult {
  readonly probes: number;
  readonly probesFailed: number;
  readonly slowestProbeMs: number;
  /** Links between nodes that were lost during the run. */
  readonly peerDisconnects: number;
}

const PROBE_EVERY_MS = 250;
/** The default of a kubelet. */
const PROBE_TIMEOUT_MS = 1_000;

class Bystanders {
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

  static async watch(adminUrls: readonly string[]): Promise<Bystanders> {
    return new Bystanders(adminUrls, await disconnects(adminUrls));
  }

  async stop(): Promise<BystanderResult> {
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
      const answer = await fetch(`${url}/livez`, { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) });
      await answer.arrayBuffer();
      if (!answer.ok) this.#failed += 1;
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
 * Which cores the nodes run on, and which one the generator. On shared cores, the generator takes more from
 * the nodes the more it sends. At twice the capacity, its own cost would look like goodput that the nodes
 * lost. With separate cores, the loss is what the nodes spend on refusing.
 */
export interface CoreSplit {
  /** As taskset takes them: "0,1". */
  readonly nodes: string;
  readonly generator: string;
}

/** Undefined if this process may use only one core, or if the system does not let it choose. */
export function splitCores(): CoreSplit | undefined {
  try {
    const allowed = coresAllowed();
    if (allowed.length > 1) runOn(allowed.join(","));
    return splitOf(allowed);
  } catch {
    return undefined;
  }
}

/** All but the last core are for the nodes. Undefined if no core is left for them. */
export function splitOf(cores: readonly number[]): CoreSplit | undefined {
  if (cores.length < 2) return undefined;
  return { nodes: cores.slice(0, -1).join(","), generator: String(cores.at(-1)) };
}

/** The cores that this process may run on. */
export function coresAllowed(): number[] {
  const status = readFileSync("/proc/self/status", "utf8");
  return coresOf(/^Cpus_allowed_list:\s*(\S+)$/m.exec(status)?.[1] ?? "");
}

/** Moves this process with all its threads. Programs that it starts later run there too. */
export function runOn(cores: string): void {
  execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", cores, String(process.pid)], {
    stdio: "ignore",
  });
}

/** "0-2,5" names 0, 1, 2 and 5. */
export function coresOf(list: string): number[] {
  return list.split(",").flatMap((part) => {
    const [first, last = first] = part.split("-").map(Number);
    if (first === undefined || last === undefined || part === "") return [];
    return Array.from({ length: last - first + 1 }, (_, index) => first + index);
  });
}
