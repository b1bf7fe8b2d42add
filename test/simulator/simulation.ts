import { checkFinalStates } from "./checkers/final-state.ts";
import { Cluster } from "./cluster.ts";
import { CoverageMarks } from "./coverage-marks.ts";
import { Nemesis } from "./faults/nemesis.ts";
import { checkAvailability } from "./phases/availability.ts";
import { converge } from "./phases/converge.ts";
import { decide } from "./phases/decide.ts";
import { bootstrapRing } from "./phases/form-ring.ts";
import { storm } from "./phases/latest.ts";
import { checkLwwKeys, longOutage } from "./phases/long-outage.ts";
import { checkServes } from "./phases/serve.ts";
import { settle } from "./phases/settle.ts";
import { type Scenario, scenarioOf } from "./scenario.ts";
import type { Schedule } from "./schedule.ts";
import type { Violation } from "./violation.ts";
import { Client } from "./workload/client.ts";
import type { ScheduledOperation } from "./workload/history.ts";
import { LwwClients } from "./workload/lww-clients.ts";
import { Trace } from "./world/trace.ts";

/** A run that has not ended by then hangs. That is a violation too. */
const VIRTUAL_LIMIT_MS = 600_000;
/** The operations on last-write-wins keys start within this time. */
const LWW_SPAN_MS = 6_000;

export interface RunReport {
  readonly scenario: Scenario;
  readonly violations: readonly Violation[];
  readonly marks: CoverageMarks;
  /** Equal for two runs of the same seed. */
  readonly traceHash: string;
  readonly events: number;
  readonly operations: number;
  readonly acknowledged: number;
  readonly virtualMs: number;
  /**
   * The time from the last fault until all owners had the same copies. Undefined if the run ended earlier.
   */
  readonly convergedMs: number | undefined;
  /** The number of checked reads, and of those that showed less than their client had seen before. */
  readonly reads: number;
  readonly staleReads: number;
  /** What was done, so that it can be repeated. */
  readonly schedule: Schedule;
}

/**
 * One run: forms the ring, makes faults while clients work, heals the cluster, and checks what is left.
 * `what` is a seed, which decides everything, or a schedule of what a seed once decided.
 */
export async function simulate(
  what: Schedule | number,
  listener?: (line: string) => void,
): Promise<RunReport> {
  const planned = typeof what === "number" ? undefined : what;
  const drawn = typeof what === "number" ? scenarioOf(what) : what.scenario;
  const trace = new Trace(listener);
  const marks = new CoverageMarks();
  const cluster = new Cluster(drawn, trace, marks);
  const unhandled = (error: unknown): void => cluster.violated("core_threw", errorText(error));
  process.on("unhandledRejection", unhandled);
  process.on("uncaughtException", unhandled);
  const nemesis = new Nemesis(cluster, planned?.faults);
  let convergedMs: number | undefined;
  try {
    convergedMs = await run(cluster, nemesis, planned?.operations);
  } catch (error) {
    cluster.violated("core_threw", errorText(error));
  } finally {
    process.off("unhandledRejection", unhandled);
    process.off("uncaughtException", unhandled);
  }
  return {
    scenario: drawn,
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
    schedule: { scenario: drawn, operations: cluster.history.operations, faults: nemesis.done },
  };
}

async function run(
  cluster: Cluster,
  nemesis: Nemesis,
  planned: readonly ScheduledOperation[] | undefined,
): Promise<number | undefined> {
  const { loop, hosts, scenario } = cluster;
  for (const host of hosts)
    loop.after(cluster.random.fork("boot", host.id).between(0, 100), () => host.start());
  if (!(await bootstrapRing(cluster))) {
    cluster.violated("wrongly_refused", "the ring could not be formed");
    return undefined;
  }
  cluster.onCommitting((host, durationMs) => nemesis.committing(host, durationMs));
  nemesis.start();
  const startedMs = loop.nowMs;
  let working = scenario.clients;
  const clients = Array.from({ length: scenario.clients }, (_, i) => new Client(cluster, i, planned));
  for (const client of clients) void client.run().finally(() => (working -= 1));
  const lwwClients = (scenario.lwwKeys ?? []).map((key) => new LwwClients(cluster, key));
  working += lwwClients.length;
  for (const each of lwwClients)
    void each.run((random) => random.between(0, LWW_SPAN_MS)).finally(() => (working -= 1));
  await loop.runUntil(startedMs + VIRTUAL_LIMIT_MS, () => working === 0);
  if (working > 0)
    cluster.violated("answer_overdue", `${working} clients still wait after ${VIRTUAL_LIMIT_MS} ms`);
  nemesis.stop();
  await settle(cluster);
  const convergedMs = await converge(cluster);
  checkFinalStates(cluster);
  await checkLwwKeys(cluster, lwwClients);
  await checkServes(cluster, clients);
  await storm(cluster);
  await decide(cluster);
  if (scenario.outageKeys !== undefined) await longOutage(cluster, scenario.outageKeys);
  await checkAvailability(cluster);
  return convergedMs;
}

function errorText(error: unknown): string {
  return error instanceof Error
    ? (error.stack ?? error.message).split("\n").slice(0, 4).join(" ")
    : String(error);
}
