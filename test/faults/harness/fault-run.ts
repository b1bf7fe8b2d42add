import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { type Scenario, scenarioName } from "./catalog/all-faults.ts";
import type { Violation } from "../../support/load/checker.ts";
import { compareReplicas, waitForConvergence } from "../../support/real/convergence.ts";
import type { FaultCluster } from "../../support/real/fault-cluster.ts";
import { FaultLoad } from "../../support/load/fault-load.ts";
import type { SideSummary } from "../../support/load/operation-log.ts";
import { RingChangeLoad, type RingChangeResult } from "../../support/load/ring-change-load.ts";
import type { ReadChecker } from "../../support/load/workloads/workload.ts";

/**
 * Runs one scenario once. The load runs before, during and after the fault and then stops. Keys are read back
 * only after the cluster has converged. A run with very few acknowledged writes proves nothing, so it fails.
 */
export interface RunOptions {
  readonly faultMs: number;
  readonly maxConvergeMs: number;
}

const WARM_UP_ACKS = 100;
const MAX_WARM_UP_MS = 15_000;
const AFTER_ACKS = 150;
const MAX_AFTER_MS = 90_000;
/**
 * The maximum delay between the first ring change and the fault. It is random, so the fault can hit any step.
 */
const MAX_FAULT_DELAY_MS = 4_000;
/** How long the load may keep running while the last ring change finishes. */
const MAX_SETTLE_MS = 30_000;
/** A run with fewer acknowledged writes is invalid. */
const MIN_ACKS = 200;
const MAX_REPAIR_MS = 40_000;
const REPAIR_POLL_MS = 250;
const R = 2;
let runs = 0;

export async function runScenario(
  cluster: FaultCluster,
  scenario: Scenario,
  options: RunOptions,
): Promise<RunResult> {
  const { fault, w } = scenario;
  const startedMs = performance.now();
  runs += 1;
  const bucket = `run-${process.pid}-${runs}`;
  cluster.shuffle();
  const load = new FaultLoad({
    bucket,
    sides: fault.sides(cluster),
    quorums: { r: R, w },
    mayBeNonMember: scenario.changes,
    sessions: 2,
    maxThinkMs: 15,
  });
  const changes = scenario.changes ? new RingChangeLoad(cluster) : undefined;
  const { fromMs, toMs, faultError } = await runUnderFault(cluster, { load, changes }, { scenario, options });
  const analysis: Analysis = { convergeMs: null, violations: new Map(), failures: [] };
  try {
    if (faultError !== undefined) throw faultError;
    await analyze(cluster, load, { maxConvergeMs: options.maxConvergeMs, analysis });
  } catch (error) {
    analysis.failures.push(String(error));
  }
  const { convergeMs, violations, failures } = analysis;
  // Stopped only now, because the last change may finish while the cluster converges.
  const changeResult = await changes?.stop();
  failures.push(...(changes?.failures ?? []));
  if (failures.length > 0) saveHistories(cluster, load, { name: scenarioName(scenario), failures });
  return {
    at: new Date().toISOString(),
    nodeVersion: process.version,
    fault: fault.name,
    w,
    faultMs: Math.round(toMs - fromMs),
    wallMs: Math.round(performance.now() - startedMs),
    workloads: Object.fromEntries(
      load.workloads.map((workload) => [
        workload.name,
        summarizeWorkload(workload, load, violations.get(workload.name) ?? []),
      ]),
    ),
    sides: load.log.summary(fromMs, toMs),
    convergeMs: convergeMs === null ? null : Math.round(convergeMs),
    ...(changeResult === undefined ? {} : { changes: changeResult }),
    failures,
  };
}

/**
 * Runs the load before, during and after the fault. `faultError` is set if injecting or healing it failed.
 */
async function runUnderFault(
  cluster: FaultCluster,
  { load, changes }: { load: FaultLoad; changes: RingChangeLoad | undefined },
  { scenario, options }: { scenario: Scenario; options: RunOptions },
): Promise<{ fromMs: number; toMs: number; faultError: Error | undefined }> {
  const { faultMs } = options;
  load.start();
  await load.waitForAcks(WARM_UP_ACKS, MAX_WARM_UP_MS);
  if (changes !== undefined) {
    changes.start();
    await pause(Math.random() * MAX_FAULT_DELAY_MS);
  }
  const fromMs = performance.now();
  let faultError: Error | undefined;
  let toMs = fromMs;
  try {
    const heal = await scenario.fault.inject({ cluster, load, durationMs: faultMs });
    await pause(Math.max(0, faultMs - (performance.now() - fromMs)));
    toMs = performance.now();
    await heal();
    await changes?.waitUntilSettled(MAX_SETTLE_MS);
    await load.waitForAcks(Math.max(AFTER_ACKS, MIN_ACKS - load.acknowledged), MAX_AFTER_MS);
  } catch (error) {
    faultError = error instanceof Error ? error : new Error(String(error));
  } finally {
    await load.stop();
  }
  return { fromMs, toMs, faultError };
}

export interface Analysis {
  convergeMs: number | null;
  /** The violations by workload name. */
  violations: ReadonlyMap<string, readonly Violation[]>;
  readonly failures: string[];
}

/** Waits for convergence, compares the replicas and reads every key back. The load must have stopped. */
export async function analyze(
  cluster: FaultCluster,
  load: FaultLoad,
  options: { maxConvergeMs: number; analysis: Analysis },
): Promise<void> {
  const { maxConvergeMs, analysis } = options;
  const { bucket } = load;
  const { failures } = analysis;
  if (load.acknowledged < MIN_ACKS) {
    failures.push(`invalid run: only ${load.acknowledged} acknowledged writes, but ${MIN_ACKS} are required`);
  }
  try {
    analysis.convergeMs = await waitForConvergence(cluster, maxConvergeMs);
  } catch (error) {
    failures.push(String(error));
  }
  // Compare before reading the keys back, because read repair would hide differences.
  const keys = load.workloads.flatMap(({ history }) => history.keys());
  const { differing, corrupt } = await compareReplicas(cluster, bucket, keys);
  failures.push(...differing);
  analysis.violations = await load.readBack(cluster.members);
  failures.push(...(await waitForRepairs(cluster, bucket, corrupt)));
  failures.push(...[...analysis.violations.values()].flat().map(formatViolation));
}

export function formatViolation({ kind, key, detail }: Violation): string {
  return `${kind}: ${key}: ${detail}`;
}

/**
 * Waits until the corrupt rows that were read have been repaired from other owners. Returns the remaining
 * problems.
 */
async function waitForRepairs(
  cluster: FaultCluster,
  bucket: string,
  keys: readonly string[],
): Promise<readonly string[]> {
  const deadlineMs = performance.now() + MAX_REPAIR_MS;
  for (;;) {
    const { differing, corrupt } = await compareReplicas(cluster, bucket, keys);
    if (differing.length + corrupt.length === 0) return [];
    if (performance.now() > deadlineMs) {
      return [...differing, ...corrupt.map((key) => `${key}: a corrupt row was read but not repaired`)];
    }
    await pause(REPAIR_POLL_MS);
  }
}

export function summarizeWorkload(
  {
    name,
    readChecker,
  }: { name: string; readChecker: Pick<ReadChecker, "reads" | "staleReads" | "maxSiblings"> },
  load: FaultLoad,
  violations: readonly Violation[],
): WorkloadResult {
  const operations = load.log.all().filter(({ workload }) => workload === name);
  const countWithStatus = (status: string): number =>
    operations.filter((operation) => operation.status === status).length;
  const [lost, resurrected, corrupt] = (["lost", "resurrected", "corrupt"] as const).map(
    (kind) => violations.filter((violation) => violation.kind === kind).length,
  ) as [number, number, number];
  return {
    operations: operations.length - countWithStatus("non_member"),
    ok: countWithStatus("ok"),
    failed: countWithStatus("rejected"),
    nonMember: countWithStatus("non_member"),
    unknown: countWithStatus("unknown"),
    reads: readChecker.reads,
    staleReads: readChecker.staleReads,
    maxSiblings: readChecker.maxSiblings,
    lost,
    resurrected,
    corrupt,
    wrong: violations.length - lost - resurrected - corrupt,
  };
}

/** Saves the histories next to the nodes' logs for debugging. */
export function saveHistories(
  cluster: FaultCluster,
  load: FaultLoad,
  { name, failures, others = [] }: { name: string; failures: readonly string[]; others?: readonly object[] },
): void {
  const histories = load.workloads.map((workload) => ({
    workload: workload.name,
    writes: workload.history.writes(),
    errors: workload.history.errors,
  }));
  const text = JSON.stringify(
    { scenario: name, failures, timeOriginMs: performance.timeOrigin, histories: [...histories, ...others] },
    null,
    1,
  );
  writeFileSync(path.join(cluster.directory, `failed-run-${runs}.json`), text);
}

/** The result of one run of a scenario. */
export interface RunResult {
  /** When the run finished, in ISO 8601. */
  readonly at: string;
  readonly nodeVersion: string;
  readonly fault: string;
  readonly w: number;
  /** How long the fault lasted. */
  readonly faultMs: number;
  /** The duration of the entire run, from the start of the load to the last read. */
  readonly wallMs: number;
  readonly workloads: Readonly<Record<string, WorkloadResult>>;
  /** The calls that started during the fault, by side. */
  readonly sides: Readonly<Record<string, SideSummary>>;
  /**
   * The time from the last write until all Merkle roots were equal and no hints remained. Null on a timeout.
   */
  readonly convergeMs: number | null;
  /** Present only in scenarios with ring changes. */
  readonly changes?: RingChangeResult;
  /** Present only in a mixed run: how much of each kind was acknowledged and checked. A zero fails the run. */
  readonly coverage?: Coverage;
  /** Violations and other errors. Empty if the run passed. */
  readonly failures: readonly string[];
}

/** Counts by subject, such as `{ "Redis set": { adds: 310, removes: 204 } }`. */
export type Coverage = Readonly<Record<string, Readonly<Record<string, number>>>>;

export interface WorkloadResult {
  readonly operations: number;
  readonly ok: number;
  /** Calls that definitely had no effect. */
  readonly failed: number;
  /** Calls rejected by non-members, which are excluded from all other counts. */
  readonly nonMember: number;
  /** Indeterminate calls, which may have been applied. */
  readonly unknown: number;
  readonly reads: number;
  readonly staleReads: number;
  readonly maxSiblings: number;
  readonly lost: number;
  readonly resurrected: number;
  readonly corrupt: number;
  /** All other violations: see checker.ts. */
  readonly wrong: number;
}
