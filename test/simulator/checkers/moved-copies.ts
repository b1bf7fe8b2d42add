import type { NodeId } from "../../../node/core/node-id.ts";
import { covers, type Dot } from "../../../node/core/version/vector-clock.ts";
import { type KnownDot, nameOf } from "../workload/dot-registry.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { durableCopies } from "./durable-copies.ts";

export interface MoveFacts {
  readonly readQuorum: number;
  readonly writeQuorum: number;
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  hasLost(node: NodeId): boolean;
  violated(kind: "flipped_too_early" | "acknowledged_by_too_few_owners", detail: string): void;
  /** Called when a write is checked against the owners that serve reads after a cutover. */
  checked(): void;
}

/**
 * Checks quorum overlap across membership changes (I9). If W owners and no fallback node acknowledged a
 * write, any R of the owners that serve reads must include one that has it. This is checked when the client
 * receives the acknowledgement and again at cutover, when reads switch to the new owners. Handoff of
 * misplaced data and anti-entropy would soon repair an error, so only a read in between could expose it.
 *
 * Nothing is checked if R + W ≤ N, if an owner's disk has lost data, or after a majority was lost.
 */
export class MoveLedger {
  readonly #facts: MoveFacts;
  readonly #acknowledged = new Map<string, Map<string, KnownDot>>();
  #isOver = false;

  constructor(facts: MoveFacts) {
    this.#facts = facts;
  }

  /**
   * Called when the client receives the acknowledgement of a write that only owners stored. `owners` are the
   * nodes that serve reads in the latest ring.
   */
  acknowledged(key: string, known: KnownDot, owners: readonly NodeId[]): void {
    const { readQuorum, writeQuorum } = this.#facts;
    if (readQuorum + writeQuorum <= owners.length) return;
    const ofKey = this.#acknowledged.get(key) ?? new Map<string, KnownDot>();
    this.#acknowledged.set(key, ofKey);
    ofKey.set(nameOf(known.dot), known);
    this.#look("acknowledged_by_too_few_owners", { key, known, before: owners, after: owners });
  }

  /** Stops checking, because a majority is permanently lost and its data with it. */
  end(): void {
    this.#acknowledged.clear();
    this.#isOver = true;
  }

  /**
   * Whether W owners and no fallback node acknowledged this dot, so that any R owners include one that has
   * it.
   */
  has(key: string, dot: Dot): boolean {
    return this.#acknowledged.get(key)?.has(nameOf(dot)) === true;
  }

  /** Called when the first node activates a ring in the cutover phase. */
  flipped(setsOf: (key: string) => readonly (readonly NodeId[])[]): void {
    for (const key of this.#facts.keys()) {
      const [before, after] = setsOf(key);
      if (before === undefined || after === undefined) continue;
      for (const known of this.#acknowledged.get(key)?.values() ?? []) {
        this.#facts.checked();
        this.#look("flipped_too_early", { key, known, before, after });
      }
    }
  }

  #look(
    kind: "flipped_too_early" | "acknowledged_by_too_few_owners",
    {
      key,
      known,
      before,
      after,
    }: { key: string; known: KnownDot } & Record<"before" | "after", readonly NodeId[]>,
  ): void {
    const { host, hasLost, readQuorum, writeQuorum, violated } = this.#facts;
    const n = Math.max(before.length, after.length);
    if (this.#isOver || readQuorum + writeQuorum <= n || [...before, ...after].some(hasLost)) return;
    const holders = after.filter((owner) => {
      const copy = durableCopies(host(owner), key).data;
      return copy !== undefined && covers(copy.coverage, known.dot);
    });
    const needs = after.length - readQuorum + 1;
    if (holders.length >= needs) return;
    const detail = `${key}: ${holders.length} of ${after.length} owners that are read have ${known.writeId}, ${needs} must`;
    violated(kind, detail);
  }
}
