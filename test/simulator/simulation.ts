import { checkFinalStates } from "./checkers/final-state.ts";
import { Cluster } from "./cluster.ts";
import { CoverageMarks } from "./coverage-marks.ts";
import { Nemesis } from "./faults/nemesis.ts";
import { checkAcl } from "./phases/acl.ts";
import { checkAvailability } from "./phases/availability.ts";
import { converge } from "./phases/converge.ts";
import {
  checkConditionalDeletes,
  checkConditionalWrites,
  checkContestedCounter,
  checkContestedIntegers,
} from "./phases/conditional-writes.ts";
import { checkCorruptDatabase } from "./phases/corrupt-database.ts";
import { checkDocumentAging, checkDocuments } from "./phases/document-aging.ts";
import { bootstrapRing } from "./phases/bootstrap.ts";
import { checkLwwContention } from "./phases/lww-contention.ts";
import { checkLwwKeys, checkLongOutage } from "./phases/long-outage.ts";
import { checkServes } from "./phases/serve.ts";
import { settle } from "./phases/settle.ts";
import { checkWatches } from "./phases/watches.ts";
import { type Scenario, generateScenario } from "./scenario.ts";
import type { Schedule } from "./schedule.ts";
import type { Violation } from "./violation.ts";
import { Client } from "./workload/client.ts";
import { DocumentClients } from "./workload/document-clients.ts";
import type { ScheduledOperation } from "./workload/history.ts";
import { LwwClients } from "./workload/lww-clients.ts";
import { RedisCounter } from "./workload/redis-counter.ts";
import { Trace } from "./world/trace.ts";

/** Runs one simulation through all of its phases. */

/** A workload that has not finished by this time is considered hung, which is a violation. */
const VIRTUAL_LIMIT_MS = 600_000;
/** Operations on last-write-wins keys start within this time. */
const LWW_SPAN_MS = 6_000;

export interface RunReport {
  readonly scenario: Scenario;
  readonly violations: readonly Violation[];
  readonly marks: CoverageMarks;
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
 * checks the final state. `source` is either a seed, which determines everything, or a recorded schedule.
 */
export async function simulate(
  source: Schedule | number,
  listener?: (line: string) => void,
): Promise<RunReport> {
  const recorded = typeof source === "number" ? undefined : source;
  const scenario = typeof source === "number" ? generateScenario(source) : source.scenario;
  const trace = new Trace(listener);
  const marks = new CoverageMarks();
  const cluster = new Cluster(scenario, trace, marks);
  const onUnhandledError = (error: unknown): void => cluster.reportViolation("core_threw", errorText(error));
  process.on("unhandledRejection", onUnhandledError);
  process.on("uncaughtException", onUnhandledError);
  const nemesis = new Nemesis(cluster, recorded?.faults);
  let convergedMs: number | undefined;
  try {
    convergedMs = await run(cluster, nemesis, recorded?.operations);
  } catch (error) {
    cluster.reportViolation("core_threw", errorText(error));
  } finally {
    process.off("unhandledRejection", onUnhandledError);
    process.off("uncaughtException", onUnhandledError);
  }
  return {
    scenario,
    violations: cluster.violations,
    marks,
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

async function run(
  cluster: Cluster,
  nemesis: Nemesis,
  recorded: readonly ScheduledOperation[] | undefined,
): Promise<number | undefined> {
  const { loop, hosts, scenario } = cluster;
  for (const host of hosts)
    loop.after(cluster.random.fork("boot", host.id).between(0, 100), () => host.start());
  if (!(await bootstrapRing(cluster))) {
    cluster.reportViolation("wrongly_rejected", "the ring could not be bootstrapped");
    return undefined;
  }
  cluster.onCommitting((host, durationMs) => nemesis.onCommitStart(host, durationMs));
  nemesis.start();
  const startedMs = loop.nowMs;
  let activeClients = scenario.clients;
  const clients = Array.from({ length: scenario.clients }, (_, i) => new Client(cluster, i, recorded));
  for (const client of clients) void client.run().finally(() => (activeClients -= 1));
  const lwwClients = (scenario.lwwKeys ?? []).map((key) => new LwwClients(cluster, key));
  activeClients += lwwClients.length;
  for (const each of lwwClients)
    void each.run((random) => random.between(0, LWW_SPAN_MS)).finally(() => (activeClients -= 1));
  const documents = [
    ...(scenario.documentKeys ?? []).map((key) => new DocumentClients(cluster, key)),
    ...(scenario.counterKey === undefined ? [] : [new RedisCounter(cluster, scenario.counterKey)]),
  ];
  activeClients += documents.length;
  for (const each of documents) void each.run().finally(() => (activeClients -= 1));
  await loop.runUntil(startedMs + VIRTUAL_LIMIT_MS, () => activeClients === 0);
  if (activeClients > 0)
    cluster.reportViolation(
      "deadline_missed",
      `${activeClients} clients are still waiting after ${VIRTUAL_LIMIT_MS} ms`,
    );
  nemesis.stop();
  await settle(cluster);
  const convergedMs = await converge(cluster);
  checkFinalStates(cluster);
  await checkLwwKeys(cluster, lwwClients);
  await checkDocuments(cluster, documents);
  await checkServes(cluster, clients);
  await checkLwwContention(cluster);
  await checkConditionalWrites(cluster);
  if (scenario.outageKeys !== undefined) await checkLongOutage(cluster, scenario.outageKeys);
  await checkAvailability(cluster);
  await checkConditionalDeletes(cluster);
  if (scenario.watches === true && cluster.violations.length === 0) await checkWatches(cluster);
  if (cluster.violations.length === 0 && scenario.agingKeys !== undefined)
    await checkDocumentAging(cluster, scenario.agingKeys);
  if (cluster.violations.length === 0) await checkAcl(cluster);
  if (cluster.violations.length === 0) await checkCorruptDatabase(cluster);
  if (cluster.violations.length === 0) await checkContestedCounter(cluster);
  if (cluster.violations.length === 0) await checkContestedIntegers(cluster);
  return convergedMs;
}

function errorText(error: unknown): string {
  return error instanceof Error
    ? (error.stack ?? error.message).split("\n").slice(0, 4).join(" ")
    : String(error);
}
