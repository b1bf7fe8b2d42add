import { setTimeout as sleep } from "node:timers/promises";
import { disturbancesOf, meterUsage, needsRepeat, type Usage } from "./disturbance.ts";
import {
  countOutcomes,
  type Load,
  percentileMs,
  runGenerator,
  runLoad,
  type SentRequest,
  STORED_KEYS,
  throughputOf,
} from "./generator.ts";
import { type JitWarmup, warmUpJit } from "./jit.ts";
import { median } from "./median.ts";
import { describeMachine, hasAllNodes, type SystemUnderTest, type Target, warmPageCache } from "./system.ts";
import { levelsOf, loadOf, type Workload, WORKLOADS } from "./workloads.ts";

/**
 * Compares systems on one machine. They take turns in short rounds, so that each has the machine to itself, and a
 * change of the machine's speed affects them alike.
 */

/** The fixed rate, as a share of the lowest capacity. */
const FIXED_LOAD = 0.3;
/** Keeps a system that hardly responds from holding up the run. */
const MAX_WARMUP_SECONDS_PER_NODE = 20;

/** Per system, unless the plan has another number. */
export const REQUESTS_IN_FLIGHT = 64;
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
  readonly rounds: number;
  /** The length of a round. */
  readonly seconds: number;
  /** Whether the latency of a client with one request in flight is measured too. */
  readonly hasLoneClient?: boolean;
  /** Replaces REQUESTS_IN_FLIGHT. */
  readonly requestsInFlight?: number;
  /** Replaces the size of the workloads' values. */
  readonly valueBytes?: number;
  /** The fixed rate, per second, if it is not to follow from the capacities. */
  readonly rate?: number;
  /** Replaces the consistency levels: the generator's additional flags for each row, by its name. */
  readonly variants?: Readonly<Record<string, Partial<Load>>>;
}

/** One comparison, as printed by `--output json` and stored by `--publish`. */
export interface Comparison {
  /** YYYY-MM-DD, in UTC. */
  readonly date: string;
  readonly machine: string;
  readonly nodeVersion: string;
  readonly systems: readonly Pick<SystemUnderTest, "name" | "version" | "settings">[];
  readonly plan: Plan;
  readonly jitWarmups: readonly JitWarmup[];
  readonly results: readonly WorkloadResult[];
  /** The steps that failed, and why. */
  readonly problems: readonly string[];
}

export interface WorkloadResult {
  readonly workload: Workload;
  /** The fixed rate, per second. */
  readonly rate: number;
  readonly rows: readonly Row[];
}

/** One system at one consistency level. */
export interface Row {
  readonly system: string;
  readonly level: string;
  saturated: Rounds;
  fixedRate: Rounds;
  /** With one request in flight. Absent unless the plan `hasLoneClient`. */
  alone?: Rounds;
}

/** The attempts of each round. They end with a round that stayed disturbed, or that is empty because a step failed. */
export type Rounds = Attempt[][];

export interface Attempt extends Usage {
  /** At least 1. */
  readonly succeeded: number;
  readonly failed: number;
  /** Successful requests per second, until the last response. */
  readonly throughput: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/** The attempts that count, or why there is no figure. */
export function outcomeOf(rounds: Rounds): Attempt[] | "disturbed" | "error" {
  if (rounds.some((attempts) => attempts.length === 0)) return "error";
  const lasts = rounds.map((attempts) => attempts.at(-1)!);
  return lasts.some((last) => disturbancesOf(last).length > 0) ? "disturbed" : lasts;
}

/** Prints its progress to stderr. Once the keys are stored, a step that fails is listed in `problems`. */
export async function compare(
  systems: readonly SystemUnderTest[],
  plan: Plan,
  interrupted: AbortSignal,
): Promise<Comparison> {
  const run = new Run(systems, plan, interrupted);
  await storeKeys(systems, plan, interrupted);
  const jitWarmups = await run.warmUpJvms();
  const results = [];
  for (const workload of plan.workloads) results.push(await run.measure(workload));
  return {
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    nodeVersion: process.versions.node,
    systems: systems.map(({ name, version, settings }) => ({ name, version, settings })),
    plan,
    jitWarmups,
    results,
    problems: run.problems,
  };
}

export async function storeKeys(
  systems: readonly (Target & Pick<SystemUnderTest, "name" | "preloadedKeys">)[],
  { keys, valueBytes = STORED_KEYS["value-bytes"] }: Pick<Plan, "keys" | "valueBytes">,
  interrupted: AbortSignal,
): Promise<void> {
  const load = {
    mode: "fill",
    ...STORED_KEYS,
    "value-bytes": valueBytes,
    keys,
    connections: REQUESTS_IN_FLIGHT,
  } as const;
  const empty = systems.filter(({ preloadedKeys }) => preloadedKeys === undefined);
  for (const { name } of empty) showProgress(`writing ${keys} keys to ${name}`);
  await Promise.all(empty.map((system) => runGenerator(system, load, interrupted)));
}

export const showProgress = (text: string): void =>
  console.error(`[${Math.round(process.uptime())} s] ${text}`);

/** Sends one workload to one system at one level, and collects its rounds. */
interface Contender {
  readonly label: string;
  readonly system: SystemUnderTest;
  readonly target: Target;
  readonly load: Load;
  readonly row: Row;
}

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
    for (const system of this.#systems.filter(({ client }) => client === "cassandra")) {
      const sendBurst = async (workload: Workload, burst: Partial<Load>): Promise<boolean> => {
        let isServed = true;
        for (const contender of this.#contenders(system, workload))
          isServed = (await this.#warmUp(contender, burst)) && isServed;
        return isServed;
      };
      warmups.push(await warmUpJit(system, workloads, this.#plan.jitSeconds, sendBurst));
    }
    return warmups;
  }

  async measure(workload: Workload): Promise<WorkloadResult> {
    const { warmupRequests, seconds } = this.#plan;
    const contenders = this.#systems.flatMap((system) => this.#contenders(system, workload));
    showProgress(`${workload}: warming up`);
    for (const contender of contenders) {
      const { system } = contender;
      const perNode = warmupRequests * WORKLOADS[workload].warmupShare;
      const requests = Math.ceil(
        (perNode * system.pids.length) / contenders.filter((each) => each.system === system).length,
      );
      await this.#warmUp(contender, {
        requests,
        seconds: MAX_WARMUP_SECONDS_PER_NODE * Math.max(3, system.pids.length),
      });
    }
    await this.#takeTurns(contenders, "saturated", { seconds });
    const capacities = contenders
      .map(({ row }) => median(row.saturated.flat().map(({ throughput }) => throughput)))
      .filter((capacity) => capacity > 0);
    const rate = this.#plan.rate ?? Number((FIXED_LOAD * Math.min(...capacities)).toPrecision(2));
    const openLoop = { rates: `${rate}`, seconds, connections: OPEN_LOOP_CONNECTIONS };
    // Code that runs once per batch is rarely called at saturation, so it is compiled only now.
    for (const contender of contenders) await this.#warmUp(contender, openLoop);
    await this.#takeTurns(contenders, "fixedRate", openLoop);
    if (this.#plan.hasLoneClient === true)
      await this.#takeTurns(contenders, "alone", { seconds: Math.ceil(seconds / 2), connections: 1 });
    return { workload, rate, rows: contenders.map(({ row }) => row) };
  }

  #contenders(system: SystemUnderTest, workload: Workload): Contender[] {
    const { keys, valueBytes, variants, requestsInFlight = REQUESTS_IN_FLIGHT } = this.#plan;
    const load = loadOf(workload, system.preloadedKeys ?? keys, valueBytes);
    const levels = [system, ...(system.otherTargets ?? [])].flatMap((target) =>
      levelsOf(target.client, workload).map(([name, level]) => [name, { level }, target] as const),
    );
    const rows = variants && Object.entries(variants).map(([name, flags]) => [name, flags, system] as const);
    return (rows ?? levels).map(([level, flags, target]) => ({
      label: `${workload}, ${system.name}, ${level}`,
      system,
      target,
      load: { ...load, ...flags, connections: requestsInFlight },
      row: { system: system.name, level, saturated: [], fixedRate: [] },
    }));
  }

  /** A repeat waits for the contender's next turn, because a disturbance often lasts longer than a round. */
  async #takeTurns(
    contenders: readonly Contender[],
    phase: "saturated" | "fixedRate" | "alone",
    pace: Partial<Load>,
  ): Promise<void> {
    // After a round that stayed disturbed or failed, more rounds could not give a figure.
    const isDue = ({ row: { [phase]: rounds = [] } }: Contender): boolean =>
      needsRepeat(rounds.at(-1) ?? []) ||
      (rounds.length < this.#plan.rounds && Array.isArray(outcomeOf(rounds)));
    for (const order = [...contenders]; order.some(isDue); order.push(order.shift()!))
      for (const contender of order.filter(isDue)) {
        const rounds = (contender.row[phase] ??= []);
        const attempt = await this.#orProblem(contender, this.#attempt(contender, pace));
        if (attempt === undefined) rounds.push([]);
        else if (needsRepeat(rounds.at(-1) ?? [])) rounds.at(-1)!.push(attempt);
        else rounds.push([attempt]);
      }
  }

  async #attempt(contender: Contender, pace: Partial<Load>): Promise<Attempt> {
    const { label, system } = contender;
    const others = this.#systems.filter((other) => other !== system && hasAllNodes(other));
    await untilQuiet(system, others);
    await warmPageCache(system);
    const readUsage = meterUsage(system, others);
    const requests = await this.#send(contender, pace);
    const usage = readUsage();
    const outcomes = countOutcomes(requests);
    const throughput = throughputOf(requests);
    const [p50Ms, p99Ms] = [percentileMs(requests, 50), percentileMs(requests, 99)];
    const notes = disturbancesOf(usage).map((name) => `, disturbed by ${name}`);
    showProgress(`${label}: ${throughput}/s, p99 ${p99Ms.toFixed(1)} ms${notes.join("")}`);
    return { ...usage, ...outcomes, throughput, p50Ms, p99Ms };
  }

  /** Returns whether the load was served. */
  async #warmUp(contender: Contender, pace: Partial<Load>): Promise<boolean> {
    return (await this.#orProblem(contender, this.#send(contender, pace))) !== undefined;
  }

  async #send({ system, target, load }: Contender, pace: Partial<Load>): Promise<SentRequest[]> {
    // Otherwise every later step would wait for its requests to time out.
    if (!hasAllNodes(system)) throw new Error("a node has exited");
    const requests = await runLoad(target, { ...load, ...pace }, this.#interrupted);
    if (countOutcomes(requests).succeeded === 0) throw new Error("all requests failed");
    return requests;
  }

  async #orProblem<T>({ label }: Contender, step: Promise<T>): Promise<T | undefined> {
    try {
      return await step;
    } catch (error) {
      this.#interrupted.throwIfAborted();
      const problem = `${label}: ${error instanceof Error ? error.message : String(error)}`;
      showProgress(`a step failed: ${problem}`);
      this.problems.push(problem);
      return undefined;
    }
  }
}

/** Lets the systems finish what earlier rounds left them to replicate, compact or compile. Waits for 5 s at most. */
async function untilQuiet(system: SystemUnderTest, others: readonly SystemUnderTest[]): Promise<void> {
  for (let polls = 0; polls < 20; polls += 1) {
    const readUsage = meterUsage(system, others);
    await sleep(250);
    const { cpuSeconds, othersSeconds, coreSeconds } = readUsage();
    if (cpuSeconds + othersSeconds < 0.2 * coreSeconds) return;
  }
}
