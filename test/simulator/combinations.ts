import {
  FAULT_KINDS,
  type FaultKind,
  RARE_FAULT_KINDS,
  WORKLOAD_NAMES,
  type WorkloadName,
} from "./scenario.ts";

/**
 * Records which workloads ran together, and what happened to the cluster while they ran. It counts what took place,
 * not what a scenario enabled. No pair is excluded, because the product supports all of them.
 */

/** Background tasks that remove data, and take long enough that a run can end before they do. */
const TASKS = ["tombstone_gc", "expiry_sweep"] as const;

/** Such as "documents + kill". */
export type Pair = `${WorkloadName} + ${string}`;

export class Combinations {
  readonly pairs = new Set<Pair>();
  /** Everything that has been recorded, such as the faults that were really injected. */
  readonly #happened = new Set<string>();
  readonly #running = new Set<WorkloadName>();

  /** Workloads must start in the order of `WORKLOAD_NAMES`. */
  async during(name: WorkloadName, run: () => Promise<void>): Promise<void> {
    this.record(name);
    this.#running.add(name);
    await run();
    this.#running.delete(name);
  }

  /** Pairs this with every workload that is running. */
  record(other: WorkloadName | FaultKind | (typeof TASKS)[number]): void {
    this.#happened.add(other);
    for (const name of this.#running) this.pairs.add(`${name} + ${other}`);
  }

  /** Whether no other kind of fault has been injected. */
  hasOnlyFaults(kinds: ReadonlySet<FaultKind>): boolean {
    return [...FAULT_KINDS, ...RARE_FAULT_KINDS].every(
      (kind) => kinds.has(kind) || !this.#happened.has(kind),
    );
  }
}

export const ALL_PAIRS: readonly Pair[] = WORKLOAD_NAMES.flatMap((name, i) =>
  [...WORKLOAD_NAMES.slice(i + 1), ...FAULT_KINDS, ...RARE_FAULT_KINDS, ...TASKS].map(
    (other) => `${name} + ${other}` as const,
  ),
);
