import {
  countOutcomes,
  type Load,
  percentileMs,
  runGenerator,
  runLoad,
  type SentRequest,
  STORED_KEYS,
} from "./generator.ts";
import { type JitWarmup, warmUpJit } from "./jit.ts";
import {
  compilerSecondsOf,
  anonymousMibOf,
  cpuSecondsOf,
  describeMachine,
  hasAllNodes,
  majorFaultsOf,
  stolenMs,
  type SystemUnderTest,
  warmPageCache,
} from "./system.ts";
import { loadOf, supports, type Workload, WORKLOADS } from "./workloads.ts";

/**
 * Compares the cost of systems by saturating all of them at the same time, and dividing each one's CPU time by
 * its successful requests. Whatever else happens on the machine then affects them alike. Latency would depend on
 * how the kernel shares the cores, so for that the systems take turns.
 */

/** The fixed rate, as a share of the slowest system's capacity. */
const LATENCY_LOAD = 0.3;
/** Keeps a system that hardly responds from holding up the run. */
const MAX_WARMUP_SECONDS = 60;

/** Per system, whatever its size. */
export const REQUESTS_IN_FLIGHT = 66;
/** Per node. Enough that a request at the fixed rate does not wait for a connection. */
const OPEN_LOOP_CONNECTIONS = 1_024;

export interface Plan {
  readonly workloads: readonly Workload[];
  /** How many keys are written to each system before the first workload, unless it was preloaded. */
  readonly keys: number;
  /** Unmeasured requests per node before each workload. Caches fill and compilers optimize by requests, not time. */
  readonly warmupRequests: number;
  /** The limit for the warm-up of a system on the JVM. */
  readonly jitSeconds: number;
  readonly hasLatency: boolean;
  readonly rounds: number;
  /** The length of a round. */
  readonly seconds: number;
}

/** One comparison, as printed by `--output json` and stored by `--publish`. */
export interface Comparison {
  /** YYYY-MM-DD, in UTC. */
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  /** The first is the baseline for the others. */
  readonly systems: readonly Pick<SystemUnderTest, "name" | "version" | "settings" | "preloadedKeys">[];
  readonly plan: Plan;
  readonly jitWarmups: readonly JitWarmup[];
  /** Fewer than planned if the run has not finished. */
  readonly results: readonly WorkloadResult[];
  /** The steps that failed, and why. */
  readonly problems: readonly string[];
}

export interface WorkloadResult {
  readonly workload: Workload;
  /** Each round has a sample per system, which is null if it has no such workload or the step failed. */
  readonly rounds: readonly (readonly (Sample | null)[])[];
  /** One per system, if it was measured. */
  readonly latencies?: readonly (Latency | null)[] | undefined;
  /** Like `rounds`, at the fixed rate. */
  readonly fixedRateRounds?: readonly (readonly (TimedSample | null)[])[];
}

export type TimedSample = Sample & Pick<Latency, "p50Ms" | "p99Ms">;

/** How quickly one system responded while the others were idle. */
export interface Latency {
  /** The median with one request at a time. */
  readonly oneClientMs: number;
  /** Successful requests per second at saturation. */
  readonly capacity: number;
  /** The fixed rate, per second. The remaining fields describe all rounds at that rate. */
  readonly rate: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
  readonly failed: number;
  readonly majorFaults: number;
  readonly stolenMs: number;
}

/** What one system did in one round. */
export interface Sample {
  /** At least 1. */
  readonly succeeded: number;
  readonly failed: number;
  /** Summed over the nodes, without the load generator. */
  readonly cpuSeconds: number;
  /** The part of it that JVMs spent compiling. */
  readonly compilerSeconds: number;
  /** The anonymous memory of the largest node at the end of the round. */
  readonly memoryMib: number;
}

/** Leaves out what a JVM spent compiling, which it would no longer do after running for days. */
export const cpuUsPerRequest = ({ cpuSeconds, compilerSeconds, succeeded }: Sample): number =>
  ((cpuSeconds - compilerSeconds) / succeeded) * 1e6;

/**
 * Prints its progress to stderr, and passes the results so far to `save` after each workload. Once the keys are
 * stored, a step that fails is listed in `problems`, and the run continues.
 */
export async function compare(
  systems: readonly SystemUnderTest[],
  plan: Plan,
  interrupted: AbortSignal,
  save: (comparison: Comparison) => void,
): Promise<Comparison> {
  const run = new Run(systems, plan, interrupted);
  await storeKeys(systems, plan.keys, interrupted);
  const results: WorkloadResult[] = [];
  const comparison: Comparison = {
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    nodeVersion: process.versions.node,
    systems: systems.map(({ name, version, settings, preloadedKeys }) => ({
      name,
      version,
      settings,
      preloadedKeys,
    })),
    plan,
    jitWarmups: await run.warmUpJvms(),
    results,
    problems: run.problems,
  };
  for (const workload of plan.workloads) {
    const rounds = await run.measureCost(workload);
    const hasLatency = plan.hasLatency && workload !== "large-put";
    results.push({
      workload,
      rounds,
      ...(hasLatency && (await run.measureLatency(workload))),
    });
    save(comparison);
  }
  return comparison;
}

export async function storeKeys(
  systems: readonly SystemUnderTest[],
  keys: number,
  interrupted: AbortSignal,
): Promise<void> {
  const load = { mode: "fill", ...STORED_KEYS, keys, connections: REQUESTS_IN_FLIGHT } as const;
  const empty = systems.filter(({ preloadedKeys }) => preloadedKeys === undefined);
  for (const { name } of empty) showProgress(`writing ${keys} keys to ${name}`);
  await Promise.all(empty.map((system) => runGenerator(system, load, interrupted)));
}

export const showProgress = (text: string): void =>
  console.error(`[${Math.round(process.uptime())} s] ${text}`);

/** Sends one workload to one system. Rejects if no request succeeds. */
type Send = (pace: Partial<Load>) => Promise<SentRequest[]>;

class Run {
  readonly problems: string[] = [];
  readonly #systems: readonly SystemUnderTest[];
  readonly #plan: Plan;
  readonly #interrupted: AbortSignal;

  constructor(systems: readonly SystemUnderTest[], plan: Plan, interrupted: AbortSignal) {
    this.#systems = systems;
    this.#plan = plan;
    this.#interrupted = interrupted;
  }

  async warmUpJvms(): Promise<JitWarmup[]> {
    // Large values would leave gigabytes to compact during the measurements.
    const workloads = this.#plan.workloads.filter((workload) => workload !== "large-put");
    const warmups = [];
    for (const system of this.#systems.filter(({ compilerThreads = [] }) => compilerThreads.length > 0)) {
      const sendBurst = async (workload: Workload, burst: Partial<Load>): Promise<boolean> =>
        (await this.#step(system, workload, (send) => send(burst))) !== null;
      warmups.push(await warmUpJit(system, workloads, this.#plan.jitSeconds, sendBurst));
    }
    return warmups;
  }

  async measureCost(workload: Workload): Promise<(Sample | null)[][]> {
    const plan = this.#plan;
    const onAll = <T>(work: (send: Send, system: SystemUnderTest) => Promise<T>): Promise<(T | null)[]> =>
      Promise.all(this.#systems.map((system) => this.#step(system, workload, (send) => work(send, system))));
    showProgress(`${workload}: warming up`);
    const perNode = plan.warmupRequests * WORKLOADS[workload].warmupShare;
    await onAll((send, { pids, warmupFactor = 1 }) =>
      send({ requests: Math.ceil(perNode * pids.length * warmupFactor), seconds: MAX_WARMUP_SECONDS }),
    );
    const rounds = [];
    for (let round = 1; round <= plan.rounds; round += 1) {
      const samples = await onAll(
        async (send, system) => (await takeSample(system, send, { seconds: plan.seconds })).sample,
      );
      const costs = samples.flatMap((sample, i) =>
        sample ? [`${this.#systems[i]!.name} ${cpuUsPerRequest(sample).toFixed(0)} µs`] : [],
      );
      showProgress(`${workload}: round ${round} of ${plan.rounds}: ${costs.join(", ")}`);
      rounds.push(samples);
    }
    return rounds;
  }

  async measureLatency(workload: Workload): Promise<Pick<WorkloadResult, "latencies" | "fixedRateRounds">> {
    showProgress(`${workload}: measuring latency`);
    const { rounds, seconds } = this.#plan;
    const half = Math.ceil(seconds / 2);
    const turns: Turn[] = [];
    for (const system of this.#systems) {
      await this.#step(system, workload, async (send) => {
        const capacity = Math.ceil(countOutcomes(await send({ seconds: half })).succeeded / half);
        const oneClientMs = percentileMs(await send({ seconds: 1, connections: 1 }), 50);
        turns.push({ system, capacity, oneClientMs, requests: [], majorFaults: 0, stolenMs: 0 });
      });
    }
    const rate = Number((LATENCY_LOAD * Math.min(...turns.map(({ capacity }) => capacity))).toPrecision(2));
    const openLoop = { rates: `${rate}`, seconds, connections: OPEN_LOOP_CONNECTIONS };
    // Code that runs once per batch is rarely called at saturation, so it is compiled only now.
    for (const { system } of turns)
      await this.#step(system, workload, (send) => send({ ...openLoop, seconds: half }));
    const fixedRateRounds = Array.from({ length: rounds }, () =>
      this.#systems.map((): TimedSample | null => null),
    );
    for (const samples of fixedRateRounds) {
      for (const turn of turns) {
        samples[this.#systems.indexOf(turn.system)] = await this.#step(
          turn.system,
          workload,
          async (send) => {
            await warmPageCache(turn.system);
            const [faultsBefore, stolenBefore] = [majorFaultsOf(turn.system), stolenMs()];
            const { sample, requests } = await takeSample(turn.system, send, openLoop);
            turn.requests = turn.requests.concat(requests);
            turn.majorFaults += majorFaultsOf(turn.system) - faultsBefore;
            turn.stolenMs += stolenMs() - stolenBefore;
            return { ...sample, p50Ms: percentileMs(requests, 50), p99Ms: percentileMs(requests, 99) };
          },
        );
      }
    }
    const latencies = this.#systems.map((system) => {
      const turn = turns.find((candidate) => candidate.system === system);
      return turn && turn.requests.length > 0 ? summarizeTurn(turn, rate) : null;
    });
    return { latencies, fixedRateRounds };
  }

  /** Returns null if the system has no such workload, or if the step fails. */
  async #step<T>(
    system: SystemUnderTest,
    workload: Workload,
    work: (send: Send) => Promise<T>,
  ): Promise<T | null> {
    if (!supports(system.client, workload)) return null;
    const load = {
      ...loadOf(workload, system.preloadedKeys ?? this.#plan.keys),
      connections: REQUESTS_IN_FLIGHT,
    };
    try {
      return await work(async (pace) => {
        // Otherwise every later step would wait for its requests to time out.
        if (!hasAllNodes(system)) throw new Error("a node has exited");
        const requests = await runLoad(system, { ...load, ...pace }, this.#interrupted);
        if (countOutcomes(requests).succeeded === 0) throw new Error("all requests failed");
        return requests;
      });
    } catch (error) {
      this.#interrupted.throwIfAborted();
      const problem = `${system.name}, ${workload}: ${error instanceof Error ? error.message : String(error)}`;
      showProgress(`a step failed: ${problem}`);
      this.problems.push(problem);
      return null;
    }
  }
}

async function takeSample(
  system: SystemUnderTest,
  send: Send,
  pace: Partial<Load>,
): Promise<{ sample: Sample; requests: SentRequest[] }> {
  const [cpuBefore, compilerBefore] = [cpuSecondsOf(system), compilerSecondsOf(system)];
  const requests = await send(pace);
  const sample = {
    ...countOutcomes(requests),
    cpuSeconds: Number((cpuSecondsOf(system) - cpuBefore).toFixed(2)),
    compilerSeconds: Number((compilerSecondsOf(system) - compilerBefore).toFixed(2)),
    memoryMib: Math.round(Math.max(...system.pids.map(anonymousMibOf))),
  };
  return { sample, requests };
}

/** What is known so far about one system's latency. */
interface Turn extends Pick<Latency, "capacity" | "oneClientMs"> {
  readonly system: SystemUnderTest;
  /** The rounds are pooled, because a median over them would hide a stall that only one has. */
  requests: SentRequest[];
  majorFaults: number;
  stolenMs: number;
}

function summarizeTurn({ system: _system, requests, ...turn }: Turn, rate: number): Latency {
  return {
    ...turn,
    rate,
    p50Ms: percentileMs(requests, 50),
    p99Ms: percentileMs(requests, 99),
    maxMs: percentileMs(requests, 100),
    failed: countOutcomes(requests).failed,
  };
}
