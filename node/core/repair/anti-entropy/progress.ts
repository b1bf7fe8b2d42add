import type { PartitionSummary } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { type RoutingRing, writeOwnersOf } from "../../ring/preference-list.ts";

/** How far a node is with receiving the partitions that it is recovering or gaining in a ring change. */
export interface TransferProgress {
  readonly keysDone: number;
  /** An estimate, until every partition has been compared with a source. */
  readonly keysTotal: number;
  /** The average since the first comparison. */
  readonly keysPerSecond: number;
  /** Null while no key has arrived. */
  readonly secondsLeft: number | null;
}

interface TransferMeterDeps extends Pick<Runtime, "self" | "clock"> {
  readonly ring: RoutingRing;
  readonly lacksOwnedData: () => boolean;
  /** The number of rows in data.db. */
  readonly rowCount: () => number;
}

/** The counts at one comparison of roots. */
interface Sample {
  readonly atMs: number;
  readonly keysDone: number;
  readonly keysTotal: number;
  readonly rowCount: number;
}

/**
 * Estimates the progress from the key counts that exchanges learn with the roots. Between two comparisons, every
 * new row counts as received.
 */
export class TransferMeter {
  readonly #deps: TransferMeterDeps;
  /** The digest of the ring that the other fields describe. */
  #ring = "";
  /** The most keys that any source has reported for each incoming partition. */
  readonly #sourceKeys = new Map<number, number>();
  #samples: { readonly first: Sample; readonly last: Sample } | undefined;

  constructor(deps: TransferMeterDeps) {
    this.#deps = deps;
  }

  /** @param theirs a peer's key counts, by partition */
  rootsCompared(theirs: ReadonlyMap<number, number>, ours: readonly PartitionSummary[]): void {
    const { ring, clock, rowCount } = this.#deps;
    const incoming = this.#incoming();
    if (incoming.length === 0 || this.#ring !== ring.hash()) {
      this.#ring = ring.hash();
      this.#sourceKeys.clear();
      this.#samples = undefined;
    }
    for (const partition of incoming.filter((each) => theirs.has(each)))
      this.#sourceKeys.set(partition, Math.max(theirs.get(partition)!, this.#sourceKeys.get(partition) ?? 0));
    if (this.#sourceKeys.size === 0) return;
    const mean = Math.round(sum([...this.#sourceKeys.values()]) / this.#sourceKeys.size);
    const last = {
      atMs: clock.monotonicMs(),
      keysDone: sum(incoming.map((partition) => ours[partition]?.keys ?? 0)),
      keysTotal: sum(incoming.map((partition) => this.#sourceKeys.get(partition) ?? mean)),
      rowCount: rowCount(),
    };
    this.#samples = { first: this.#samples?.first ?? last, last };
  }

  /** Undefined if this node is receiving no partitions, or has not reached a source yet. */
  read(): TransferProgress | undefined {
    const { ring, clock, rowCount } = this.#deps;
    if (this.#samples === undefined || this.#ring !== ring.hash() || this.#incoming().length === 0)
      return undefined;
    const { first, last } = this.#samples;
    const keysDone = Math.max(0, last.keysDone + rowCount() - last.rowCount);
    const keysTotal = Math.max(keysDone, last.keysTotal);
    const rate =
      Math.max(0, keysDone - first.keysDone) / Math.max(1, (clock.monotonicMs() - first.atMs) / 1_000);
    const secondsLeft = rate === 0 ? null : Math.ceil((keysTotal - keysDone) / rate);
    return { keysDone, keysTotal, keysPerSecond: Math.round(rate), secondsLeft };
  }

  #incoming(): number[] {
    const { self, ring, lacksOwnedData } = this.#deps;
    const current = ring.current();
    const [isRecovering, isGaining] = [lacksOwnedData(), current?.change?.phase === "transfer"];
    if (current === undefined || !(isRecovering || isGaining)) return [];
    return [...Array(current.parameters.partitions).keys()].filter((partition) =>
      ring.preferenceList(partition).owners.includes(self)
        ? isRecovering
        : isGaining && writeOwnersOf(ring, partition).includes(self),
    );
  }
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, each) => total + each, 0);
}
