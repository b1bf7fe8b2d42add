import type { Cluster } from "../cluster.ts";
import type { RoundStep } from "../round-observer.ts";
import type { Scenario } from "../scenario.ts";
import type { ScheduledFaults } from "../schedule.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { Disasters } from "./disasters.ts";
import {
  type CommitCrash,
  generateLongDowntime,
  generateCommitCrash,
  generateFault,
  generatePreGcRestore,
  type FaultAction,
  timedKinds,
} from "./fault-action.ts";
import { FaultExecutor } from "./fault-executor.ts";
import { generateRoundFault, type RoundFault } from "./round-faults.ts";

/**
 * Injects faults until it is stopped, and records them. Faults are either generated from the seed, in which
 * case the n-th fault depends only on the seed and n, or replayed from a schedule at their recorded times.
 */
export class Nemesis {
  readonly injected: {
    readonly timed: { atMs: number; fault: FaultAction }[];
    readonly commits: CommitCrash[];
    readonly rounds: RoundFault[];
  } = {
    timed: [],
    commits: [],
    rounds: [],
  };
  /** These follow from the scenario, so they are neither recorded nor replayed. */
  readonly disasters: Disasters;
  readonly #cluster: Cluster;
  readonly #scenario: Scenario;
  readonly #random: SeededRandom;
  readonly #schedule: ScheduledFaults | undefined;
  readonly #executor: FaultExecutor;
  readonly #commitCounts = new Map<SimulatedHost, number>();
  readonly #stepCounts = new Map<string, number>();
  #count = 0;

  constructor(cluster: Cluster, schedule: ScheduledFaults | undefined) {
    this.#cluster = cluster;
    this.#scenario = cluster.scenario;
    this.#random = cluster.random.fork("nemesis");
    this.#schedule = schedule;
    this.#executor = new FaultExecutor(cluster);
    this.disasters = new Disasters(cluster, this.#executor);
  }

  start(): void {
    const { longDowntimeAtMs, snapshotAtMs } = this.#scenario;
    if (timedKinds(this.#scenario).length === 0 && snapshotAtMs === undefined) return;
    if (this.#schedule !== undefined) return this.#replayNext(this.#schedule, 0);
    if (snapshotAtMs !== undefined) {
      const restore = generatePreGcRestore(this.#scenario, this.#random.fork("copy"));
      return void this.#cluster.loop.after(snapshotAtMs, () => this.#inject(restore));
    }
    if (longDowntimeAtMs === undefined) return this.#generateNext();
    const downtime = generateLongDowntime(this.#scenario, this.#random.fork("absence"));
    this.#cluster.loop.after(longDowntimeAtMs, () => this.#inject(downtime));
  }

  /**
   * Heals all faults. It may then corrupt one more row, which only the scrub can find because no client
   * accesses it.
   */
  stop(): void {
    this.#executor.stop();
    const { faults, dataLossNodes } = this.#scenario;
    if (!faults.has("corrupt_row") || dataLossNodes.size === 0) return;
    const random = this.#random.fork("at rest");
    const target = { node: random.pick([...dataLossNodes]), database: "data" } as const;
    this.#executor.inject({ kind: "corrupt_row", ...target, choice: random.u32() });
  }

  /** Called when a commit starts on this host. Occasionally crashes the host before the commit finishes. */
  onCommitStart(host: SimulatedHost, durationMs: number): void {
    if (this.#executor.isStopped) return;
    const commit = (this.#commitCounts.get(host) ?? 0) + 1;
    this.#commitCounts.set(host, commit);
    const crash = this.#findCommitCrash({ node: host.id, commit });
    if (crash === undefined) return;
    this.injected.commits.push(crash);
    this.#executor.injectCommitCrash(crash, durationMs);
  }

  /** Called just before a node sends a message of a round. Occasionally injects a fault there. */
  onRoundStep(message: RoundStep): void {
    if (this.#executor.isStopped || this.#scenario.conditional === undefined) return;
    const { step, node } = message;
    const count = (this.#stepCounts.get(step + node) ?? 0) + 1;
    this.#stepCounts.set(step + node, count);
    const found =
      this.#schedule === undefined
        ? generateRoundFault(this.#scenario, message, this.#random.fork(step, node, count))
        : this.#schedule.rounds?.find(
            (each) => each.step === step && each.node === node && each.count === count,
          );
    if (found === undefined) return;
    this.injected.rounds.push({ step, node, count, ...found });
    this.#cluster.combinations.record(found.kind);
    // A network fault must catch this message. A process cannot stop in the middle of sending it.
    if (found.fault.kind === "clog" || found.fault.kind === "isolation") this.#executor.inject(found.fault);
    else this.#cluster.loop.after(0, () => this.#executor.isStopped || this.#executor.inject(found.fault));
  }

  #findCommitCrash(target: Pick<CommitCrash, "node" | "commit">): CommitCrash | undefined {
    if (this.#schedule === undefined)
      return generateCommitCrash(
        this.#scenario,
        target,
        this.#random.fork("commit", target.node, target.commit),
      );
    return this.#schedule.commits.find(
      ({ node, commit }) => node === target.node && commit === target.commit,
    );
  }

  #generateNext(): void {
    const random = this.#random.fork("fault", ++this.#count);
    this.#cluster.loop.after(random.skewed(10, this.#scenario.faultEveryMs * 4), () => {
      if (this.#executor.isStopped) return;
      this.#inject(generateFault(this.#scenario, random));
      this.#generateNext();
    });
  }

  /**
   * Schedules the recorded faults one at a time, followed by an event that never fires. Generated faults are
   * scheduled the same way, so a run and its replay have the same events and break ties between simultaneous
   * events identically.
   */
  #replayNext(schedule: ScheduledFaults, index: number): void {
    const next = schedule.timed[index];
    this.#cluster.loop.at(next?.atMs ?? Infinity, () => {
      if (next === undefined) return;
      this.#inject(next.fault);
      this.#replayNext(schedule, index + 1);
    });
  }

  #inject(fault: FaultAction): void {
    if (this.#executor.isStopped) return;
    this.injected.timed.push({ atMs: this.#cluster.loop.nowMs, fault });
    this.#executor.inject(fault);
  }
}
