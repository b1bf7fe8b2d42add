import { counterOrigin } from "../../node/core/counters.ts";
import { recordLimits } from "../../node/core/version/limits.ts";
import { findLeak } from "./checkers/admission.ts";
import { checkBucketIndexes } from "./checkers/bucket-index.ts";
import { ExecutionChecker } from "./checkers/executions.ts";
import type { VerdictCounts } from "./checkers/verdicts.ts";
import { checkRecords } from "../support/virtual/record-invariants.ts";
import { Cluster } from "./cluster.ts";
import type { Pair } from "./combinations.ts";
import { CoverageMarks } from "./coverage-marks.ts";
import { Nemesis } from "./faults/nemesis.ts";
import { checkAcl } from "./phases/acl.ts";
import { checkAvailability } from "./phases/availability.ts";
import { bootstrapRing } from "./phases/bootstrap.ts";
import { checkOwnerRaces, checkRemovalRaces } from "./phases/conditional-races.ts";
import { checkStable, converge } from "./phases/converge.ts";
import { checkCorruptDatabase } from "./phases/corrupt-database.ts";
import { checkDamagedIndex } from "./phases/damaged-index.ts";
import { checkDamagedKeys } from "./phases/damaged-keys.ts";
import { checkDocumentAging } from "./phases/document-aging.ts";
import { checkClocksSetBack, checkExpiry, checkWrongClocks } from "./phases/expire.ts";
import { checkGarbageRemoved } from "./phases/garbage.ts";
import { checkGcRaces } from "./phases/gc-races.ts";
import { checkLongOutage } from "./phases/long-outage.ts";
import { checkLwwContention } from "./phases/lww-contention.ts";
import { checkMissedWrites } from "./phases/missed-writes.ts";
import { checkServes } from "./phases/serve.ts";
import { reconnect, settle } from "./phases/settle.ts";
import { checkStorageBounds } from "./phases/storage-bounds.ts";
import { checkWatches } from "./phases/watches.ts";
import { generateScenario, type PhaseName, type Scenario, type WorkloadName } from "./scenario.ts";
import type { Schedule } from "./schedule.ts";
import type { Violation } from "./violation.ts";
import { AclChanges, Quotas } from "./workload/administrators.ts";
import { keyClients } from "./workload/client.ts";
import { conditionalClients, scriptClients } from "./workload/conditional-clients.ts";
import { FeedConsumers } from "./workload/consumers.ts";
import { documentClients } from "./workload/document-clients.ts";
import type { ScheduledOperation } from "./workload/history.ts";
import { lwwClients } from "./workload/lww-clients.ts";
import { Watchers } from "./workload/watchers.ts";
import { allOf, type Workload } from "./workload/workload.ts";
import { Trace } from "../support/virtual/world/trace.ts";

/** Runs one simulation: the workloads of a scenario together under its faults, and then its phases one by one. */

const REAL_LIMITS = { ...recordLimits };

type Recorded = readonly ScheduledOperation[] | undefined;

const WORKLOADS: Record<WorkloadName, (cluster: Cluster, recorded: Recorded) => Workload> = {
  registers: (cluster, recorded) => keyClients(cluster, "registers", recorded),
  items: (cluster, recorded) => keyClients(cluster, "items", recorded),
  expiry: (cluster, recorded) => keyClients(cluster, "expiry", recorded),
  scans: (cluster, recorded) => keyClients(cluster, "scans", recorded),
  last_write_wins: lwwClients,
  documents: documentClients,
  conditional_writes: conditionalClients,
  scripts: scriptClients,
  watches: (cluster) => new Watchers(cluster),
  acl: (cluster) => new AclChanges(cluster),
  quotas: (cluster) => new Quotas(cluster),
  changes: (cluster) => new FeedConsumers(cluster),
};

/** Each starts on a healed cluster and drives the event loop itself, because its check must know every fault. */
const PHASES: Record<PhaseName, (cluster: Cluster) => Promise<void>> = {
  stability: checkStable,
  sweep: checkExpiry,
  lww_contention: checkLwwContention,
  long_outage: checkLongOutage,
  availability: checkAvailability,
  watch_latency: checkWatches,
  document_aging: checkDocumentAging,
  acl_merge: checkAcl,
  owner_races: checkOwnerRaces,
  removal_races: checkRemovalRaces,
  gc_races: checkGcRaces,
  missed_writes: checkMissedWrites,
  wrong_clocks: checkWrongClocks,
  damaged_keys: checkDamagedKeys,
  storage_bounds: checkStorageBounds,
  unconfirmed_quarantine: checkCorruptDatabase,
  clocks_set_back: checkClocksSetBack,
  damaged_index: checkDamagedIndex,
};

export interface RunReport {
  readonly scenario: Scenario;
  readonly violations: readonly Violation[];
  readonly marks: CoverageMarks;
  readonly verdicts: VerdictCounts;
  readonly pairs: ReadonlySet<Pair>;
  /** Identical for every run of the same seed. */
  readonly traceHash: string;
  readonly events: number;
  readonly operations: number;
  readonly acknowledged: number;
  readonly virtualMs: number;
  /** The time from the last fault until all replicas converged. Undefined if the run ended before that. */
  readonly convergedMs: number | undefined;
  /** The number of checked reads, and of those that returned less than their client had already observed. */
  readonly reads: number;
  readonly staleReads: number;
  /** The operations and faults of this run, for replay. */
  readonly schedule: Schedule;
}

/**
 * Runs one simulation: bootstraps the ring, injects faults while clients send requests, heals the cluster and
 * checks the final state. `source` is a seed, which determines everything, its scenario, or a recorded schedule.
 * `script` replaces those steps, under the same checkers. It resolves to the report's `convergedMs`.
 */
export async function simulate(
  source: Schedule | Scenario | number,
  listener?: (line: string) => void,
  script: typeof run = run,
): Promise<RunReport> {
  if (typeof source === "number") return simulate(generateScenario(source), listener, script);
  const [scenario, recorded] = "scenario" in source ? [source.scenario, source] : [source, undefined];
  const trace = new Trace(listener);
  const marks = new CoverageMarks();
  const cluster = new Cluster(scenario, trace, marks);
  cluster.writeObserver = new ExecutionChecker(cluster);
  const onUnhandledError = (error: unknown): void => cluster.reportViolation("core_threw", errorText(error));
  process.on("unhandledRejection", onUnhandledError);
  process.on("uncaughtException", onUnhandledError);
  const stopCheckingRecords = checkRecords((problem) => cluster.reportViolation("invalid_record", problem));
  const nemesis = new Nemesis(cluster, recorded?.faults);
  let convergedMs: number | undefined;
  try {
    Object.assign(recordLimits, scenario.recordLimits);
    counterOrigin.value = scenario.age?.counterOrigin ?? 0;
    convergedMs = await script(cluster, nemesis, recorded?.operations);
  } catch (error) {
    cluster.reportViolation("core_threw", errorText(error));
  } finally {
    Object.assign(recordLimits, REAL_LIMITS);
    counterOrigin.value = 0;
    stopCheckingRecords();
    process.off("unhandledRejection", onUnhandledError);
    process.off("uncaughtException", onUnhandledError);
  }
  return {
    scenario,
    violations: cluster.violations,
    marks,
    verdicts: cluster.verdicts.counts,
    pairs: cluster.combinations.pairs,
    traceHash: trace.hash(),
    events: cluster.loop.events,
    operations: cluster.history.reads + cluster.history.writeCount,
    acknowledged: cluster.history.acknowledged,
    virtualMs: cluster.loop.nowMs,
    convergedMs,
    reads: cluster.history.reads,
    staleReads: cluster.history.staleReads,
    schedule: { scenario, operations: cluster.history.operations, faults: nemesis.injected },
  };
}

async function run(cluster: Cluster, nemesis: Nemesis, recorded: Recorded): Promise<number | undefined> {
  const { loop, hosts, scenario } = cluster;
  const workloads = scenario.workloads.map((name) => WORKLOADS[name](cluster, recorded));
  for (const host of hosts)
    loop.after(cluster.random.fork("boot", host.id).between(0, 100), () => host.start());
  if (!(await bootstrapRing(cluster))) {
    cluster.reportViolation("wrongly_rejected", "the ring could not be bootstrapped");
    return undefined;
  }
  // The cluster remembers these, for the times when no running node has a ring.
  for (const key of cluster.keys) cluster.preferenceList(key);
  cluster.onCommitting((host, durationMs) => nemesis.onCommitStart(host, durationMs));
  cluster.rounds.onStep = (step) => nemesis.onRoundStep(step);
  nemesis.start();
  const runs = workloads.map((each, i) =>
    cluster.combinations.during(scenario.workloads[i]!, () => each.run()),
  );
  await cluster.complete("the workloads", Promise.all([...runs, nemesis.disasters.run()]));
  nemesis.stop();
  await nemesis.disasters.awaitRecovery();
  // The other checks would only wait in vain.
  if (cluster.violations.some(({ kind }) => kind === "recovery_stuck")) return undefined;
  await settle(cluster);
  const convergedMs = await converge(cluster);
  const leak = await findLeak(cluster.hosts, loop);
  if (leak !== undefined) cluster.reportViolation("slot_or_memory_leaked", leak);
  await reconnect(cluster);
  if (scenario.awaitsGc && cluster.violations.length === 0) await checkGarbageRemoved(cluster);
  if (cluster.hasHadDisaster) await cluster.complete("the checks of a disaster", nemesis.disasters.check());
  await cluster.complete("the final checks", allOf(workloads).check());
  await checkServes(cluster);
  checkBucketIndexes(cluster);
  Object.assign(recordLimits, REAL_LIMITS);
  for (const name of scenario.phases) if (cluster.violations.length === 0) await PHASES[name](cluster);
  const brokenLaw = cluster.mergeLaws.findBrokenLaw(cluster.random.fork("merge laws"));
  if (brokenLaw !== undefined) cluster.reportViolation("merge_depends_on_order", brokenLaw);
  return convergedMs;
}

function errorText(error: unknown): string {
  return error instanceof Error
    ? (error.stack ?? error.message).split("\n").slice(0, 4).join(" ")
    : String(error);
}
