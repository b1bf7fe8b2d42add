import type { Cluster } from "../cluster.ts";
import type { Scenario } from "../scenario.ts";
import type { ScheduledFaults } from "../schedule.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import {
  type CommitCrash,
  drawAbsence,
  drawCommitCrash,
  drawFault,
  drawOldCopy,
  type FaultAction,
  timedKinds,
} from "./fault-action.ts";
import { FaultExecutor } from "./fault-executor.ts";

/**
 * Injects faults until it is stopped, and records them. Faults are either generated from the seed, in which
 * case the n-th fault depends only on the seed and n, or replayed from a schedule at their recorded times.
 */
export class Nemesis {
  readonly done: { readonly timed: { atMs: number; fault: FaultAction }[]; readonly commits: CommitCrash[] } =
    {
      timed: [],
      commits: [],
    };
  readonly #cluster: Cluster;
  readonly #scenario: Scenario;
  readonly #random: SeededRandom;
  readonly #planned: ScheduledFaults | undefined;
  readonly #executor: FaultExecutor;
  readonly #commitsOf = new Map<SimulatedHost, number>();
  #count = 0;

  constructor(cluster: Cluster, planned: ScheduledFaults | undefined) {
    this.#cluster = cluster;
    this.#scenario = cluster.scenario;
    this.#random = cluster.random.fork("nemesis");
    this.#planned = planned;
    this.#executor = new FaultExecutor(cluster);
  }

  start(): void {
    const { absentFromMs, copiedFromMs } = this.#scenario;
    if (timedKinds(this.#scenario).length === 0 && copiedFromMs === undefined) return;
    if (this.#planned !== undefined) return this.#nextOf(this.#planned, 0);
    if (copiedFromMs !== undefined) {
      const copy = drawOldCopy(this.#scenario, this.#random.fork("copy"));
      return void this.#cluster.loop.after(copiedFromMs, () => this.#strike(copy));
    }
    if (absentFromMs === undefined) return this.#next();
    const absence = drawAbsence(this.#scenario, this.#random.fork("absence"));
    this.#cluster.loop.after(absentFromMs, () => this.#strike(absence));
  }

  /**
   * Heals all faults. It may then corrupt one more row, which only the scrub can find because no client
   * accesses it.
   */
  stop(): void {
    this.#executor.stop();
    const { faults, fragile } = this.#scenario;
    if (!faults.has("rotten_row") || fragile.size === 0) return;
    const luck = this.#random.fork("at rest");
    const where = { node: luck.pick([...fragile]), database: "data" } as const;
    this.#executor.strike({ kind: "rotten_row", ...where, choice: luck.u32() });
  }

  /** Called when a commit starts on this host. Occasionally crashes the host before the commit finishes. */
  committing(host: SimulatedHost, durationMs: number): void {
    if (this.#executor.isStopped) return;
    const commit = (this.#commitsOf.get(host) ?? 0) + 1;
    this.#commitsOf.set(host, commit);
    const crash = this.#crashIn({ node: host.id, commit });
    if (crash === undefined) return;
    this.done.commits.push(crash);
    this.#executor.strikeCommit(crash, durationMs);
  }

  #crashIn(which: Pick<CommitCrash, "node" | "commit">): CommitCrash | undefined {
    if (this.#planned === undefined)
      return drawCommitCrash(this.#scenario, which, this.#random.fork("commit", which.node, which.commit));
    return this.#planned.commits.find(({ node, commit }) => node === which.node && commit === which.commit);
  }

  #next(): void {
    const luck = this.#random.fork("fault", ++this.#count);
    this.#cluster.loop.after(luck.skewed(10, this.#scenario.faultEveryMs * 4), () => {
      if (this.#executor.isStopped) return;
      this.#strike(drawFault(this.#scenario, luck));
      this.#next();
    });
  }

  /**
   * Schedules the recorded faults one at a time, followed by an event that never fires. Generated faults are
   * scheduled the same way, so a run and its replay have the same events and break ties between simultaneous
   * events identically.
   */
  #nextOf(planned: ScheduledFaults, index: number): void {
    const next = planned.timed[index];
    this.#cluster.loop.at(next?.atMs ?? Infinity, () => {
      if (next === undefined) return;
      this.#strike(next.fault);
      this.#nextOf(planned, index + 1);
    });
  }

  #strike(fault: FaultAction): void {
    if (this.#executor.isStopped) return;
    this.done.timed.push({ atMs: this.#cluster.loop.nowMs, fault });
    this.#executor.strike(fault);
  }
}
