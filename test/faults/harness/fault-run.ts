import { writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { type Cell, cellName } from "./catalogue/all-faults.ts";
import type { Violation } from "./checker.ts";
import { comparedCopies, convergedAfter } from "./convergence.ts";
import type { FaultCluster } from "./fault-cluster.ts";
import { FaultLoad } from "./fault-load.ts";
import type { SideSummary } from "./operation-log.ts";
import { RingChangeLoad, type RingChangeResult } from "./ring-change-load.ts";
import type { Workload } from "./workloads/workload.ts";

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
const MAX_AFTER_MS = 10_000;
/**
 * The maximum delay between the first ring change and the fault. It is random, so the fault can hit any step.
 */
const MAX_CHANGES_FIRST_MS = 4_000;
/** How long the load may keep running while the last ring change finishes. */
const MAX_SETTLE_MS = 30_000;
/** A run with fewer acknowledged writes is invalid. */
const MIN_ACKS = 200;
const MAX_REPAIR_MS = 40_000;
const REPAIR_POLL_MS = 250;
const R = 2;
let runs = 0;

export async function runCell(cluster: FaultCluster, cell: Cell, options: RunOptions): Promise<RunResult> {
  const { fault, w } = cell;
  const startedMs = performance.now();
  runs += 1;
  const bucket = `run-${process.pid}-${runs}`;
  cluster.shuffle();
  const load = new FaultLoad({
    bucket,
    sides: fault.sides(cluster),
    quorums: { r: R, w },
    mayBeOutside: cell.changes,
  });
  const changes = cell.changes ? new RingChangeLoad(cluster) : undefined;
  const { fromMs, toMs, trouble } = await underFault(cluster, { load, changes }, { cell, options });
  const verdict: Verdict = { convergeMs: null, violations: new Map(), failures: [] };
  try {
    if (trouble !== undefined) throw trouble;
    await judge(cluster, load, { bucket, maxConvergeMs: options.maxConvergeMs, verdict });
  } catch (error) {
    verdict.failures.push(String(error));
  }
  const { convergeMs, violations, failures } = verdict;
  // Stopped only now, because the last change may finish while the cluster converges.
  const changed = await changes?.stop();
  failures.push(...(changes?.failures ?? []));
  if (failures.length > 0) keepHistory(cluster, load, { name: cellName(cell), failures });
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
        resultOf(workload, load, violations.get(workload.name) ?? []),
      ]),
    ),
    sides: load.log.summary(fromMs, toMs),
    convergeMs: convergeMs === null ? null : Math.round(convergeMs),
    ...(changed === undefined ? {} : { changes: changed }),
    failures,
  };
}

/**
 * Runs the load before, during and after the fault. `faultError` is set if injecting or healing it failed.
 */
async function underFault(
  cluster: FaultCluster,
  { load, changes }: { load: FaultLoad; changes: RingChangeLoad | undefined },
  { cell, options }: { cell: Cell; options: RunOptions },
): Promise<{ fromMs: number; toMs: number; trouble: Error | undefined }> {
  const { faultMs } = options;
  load.start();
  await load.moreAcknowledged(WARM_UP_ACKS, MAX_WARM_UP_MS);
  if (changes !== undefined) {
    changes.start();
    await pause(Math.random() * MAX_CHANGES_FIRST_MS);
  }
  const fromMs = performance.now();
  let trouble: Error | undefined;
  let toMs = fromMs;
  try {
    const mend = await cell.fault.harm({ cluster, load, durationMs: faultMs });
    await pause(faultMs - (performance.now() - fromMs));
    toMs = performance.now();
    await mend();
    await changes?.settled(MAX_SETTLE_MS);
    await load.moreAcknowledged(Math.max(AFTER_ACKS, MIN_ACKS - load.acknowledged), MAX_AFTER_MS);
  } catch (error) {
    trouble = error instanceof Error ? error : new Error(String(error));
  } finally {
    await load.stop();
  }
  return { fromMs, toMs, trouble };
}

interface Verdict {
  convergeMs: number | null;
  /** The violations by workload name. */
  violations: ReadonlyMap<string, readonly Violation[]>;
  readonly failures: string[];
}

async function judge(
  cluster: FaultCluster,
  load: FaultLoad,
  options: { bucket: string; maxConvergeMs: number; verdict: Verdict },
): Promise<void> {
  const { bucket, maxConvergeMs, verdict } = options;
  const { failures } = verdict;
  if (load.acknowledged < MIN_ACKS) {
    failures.push(`invalid: ${load.acknowledged} acknowledged writes, fewer than ${MIN_ACKS}`);
  }
  try {
    verdict.convergeMs = await convergedAfter(cluster, maxConvergeMs);
  } catch (error) {
    failures.push(String(error));
  }
  // Compare before reading the keys back, because read repair would hide differences.
  const keys = load.workloads.flatMap(({ history }) => history.keys());
  const { differing, rotten } = await comparedCopies(cluster, bucket, keys);
  failures.push(...differing);
  verdict.violations = await load.readBack(cluster.members);
  failures.push(...(await stillRotten(cluster, bucket, rotten)));
  failures.push(
    ...[...verdict.violations.values()].flat().map(({ kind, key, detail }) => `${kind}: ${key}: ${detail}`),
  );
}

/**
 * Waits until the corrupt rows that were read have been repaired from other owners. Returns the remaining
 * problems.
 */
async function stillRotten(
  cluster: FaultCluster,
  bucket: string,
  keys: readonly string[],
): Promise<readonly string[]> {
  const deadlineMs = performance.now() + MAX_REPAIR_MS;
  for (;;) {
    const { differing, rotten } = await comparedCopies(cluster, bucket, keys);
    if (differing.length + rotten.length === 0) return [];
    if (performance.now() > deadlineMs) {
      return [...differing, ...rotten.map((key) => `${key}: a rotten row was read and is there still`)];
    }
    await pause(REPAIR_POLL_MS);
  }
}

function resultOf(
  { name, watch }: Workload,
  load: FaultLoad,
  violations: readonly Violation[],
): WorkloadResult {
  const all = load.log.all().filter(({ workload }) => workload === name);
  const ended = (outcome: string): number => all.filter((one) => one.outcome === outcome).length;
  const [lost, resurrected, corrupt] = (["lost", "resurrected", "corrupt"] as const).map(
    (kind) => violations.filter((violation) => violation.kind === kind).length,
  ) as [number, number, number];
  return {
    operations: all.length - ended("outside"),
    ok: ended("ok"),
    failed: ended("refused"),
    outside: ended("outside"),
    unknown: ended("unknown"),
    reads: watch.reads,
    staleReads: watch.staleReads,
    maxSiblings: watch.maxSiblings,
    lost,
    resurrected,
    corrupt,
    wrong: violations.length - lost - resurrected - corrupt,
  };
}

/** Saves the histories next to the nodes' logs for debugging. */
function keepHistory(
  cluster: FaultCluster,
  load: FaultLoad,
  { name, failures }: { name: string; failures: readonly string[] },
): void {
  const histories = load.workloads.map((workload) => ({
    workload: workload.name,
    writes: workload.history.writes(),
    errors: workload.history.errors,
  }));
  const text = JSON.stringify({ cell: name, failures, histories }, null, 1);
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
  /** Violations and other errors. Empty if the run passed. */
  readonly failures: readonly string[];
}

export interface WorkloadResult {
  readonly operations: number;
  readonly ok: number;
  /** Calls that definitely had no effect. */
  readonly failed: number;
  /** Calls rejected by non-members, which are excluded from all other counts. */
  readonly outside: number;
  /** Indeterminate calls, which may have been applied. */
  readonly unknown: number;
  readonly reads: number;
  readonly staleReads: number;
  readonly maxSiblings: number;
  readonly lost: number;
  readonly resurrected: number;
  readonly corrupt: number;
  /** All other violations: the kinds unknown, rejected, duplicate and stale in checker.ts. */
  readonly wrong: number;
}
