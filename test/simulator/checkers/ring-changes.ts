import type { NodeId } from "../../../node/core/node-id.ts";
import { covers, type Dot, type VectorClock } from "../../../node/core/version/vector-clock.ts";
import { type KnownDot, formatDot } from "../workload/dot-registry.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { readDurableRecords } from "./durable-records.ts";

export interface RingChangeCheckerDeps {
  readonly readQuorum: number;
  readonly writeQuorum: number;
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  hasLostData(node: NodeId): boolean;
  isDestroyed(node: NodeId): boolean;
  reportViolation(kind: "cutover_too_early" | "acknowledged_by_too_few_owners", detail: string): void;
  /** Called when a write is checked against the owners that serve reads after a cutover. */
  onChecked(): void;
}

/**
 * Checks quorum overlap across membership changes (I9). If W owners and no fallback node acknowledged a
 * write, any R of the owners that serve reads must include one that has it. This is checked when the client
 * receives the acknowledgment and again at cutover, when reads switch to the new owners. Handoff of
 * misplaced data and anti-entropy would soon repair an error, so only a read in between could expose it.
 *
 * Nothing is checked if R + W ≤ N or if an owner's disk has lost data.
 */
export class RingChangeChecker {
  readonly #deps: RingChangeCheckerDeps;
  readonly #ackedDots = new Map<string, Map<string, KnownDot>>();

  constructor(deps: RingChangeCheckerDeps) {
    this.#deps = deps;
  }

  /**
   * Called when the client receives the acknowledgment of a write that only owners stored. `owners` are the
   * nodes that serve reads in the latest ring.
   */
  onAcknowledged(key: string, knownDot: KnownDot, owners: readonly NodeId[]): void {
    const { readQuorum, writeQuorum } = this.#deps;
    if (readQuorum + writeQuorum <= owners.length) return;
    const keyDots = this.#ackedDots.get(key) ?? new Map<string, KnownDot>();
    this.#ackedDots.set(key, keyDots);
    keyDots.set(formatDot(knownDot.dot), knownDot);
    this.#checkOverlap("acknowledged_by_too_few_owners", { key, knownDot, before: owners, after: owners });
  }

  /** After a disaster, only the writes that a surviving owner has are still checked. */
  retainAcknowledged(key: string, survived: VectorClock): void {
    const keyDots = this.#ackedDots.get(key);
    for (const [name, { dot }] of keyDots ?? []) if (!covers(survived, dot)) keyDots!.delete(name);
  }

  /**
   * Whether W owners and no fallback node acknowledged this dot, so that any R owners include one that has
   * it.
   */
  isAcknowledged(key: string, dot: Dot): boolean {
    return this.#ackedDots.get(key)?.has(formatDot(dot)) === true;
  }

  /** Called when the first node activates a ring in the cutover phase. */
  onCutover(ownerSetsFor: (key: string) => readonly (readonly NodeId[])[]): void {
    for (const key of this.#deps.keys()) {
      const [before, after] = ownerSetsFor(key);
      if (before === undefined || after === undefined) continue;
      for (const knownDot of this.#ackedDots.get(key)?.values() ?? []) {
        this.#deps.onChecked();
        this.#checkOverlap("cutover_too_early", { key, knownDot, before, after });
      }
    }
  }

  #checkOverlap(
    kind: "cutover_too_early" | "acknowledged_by_too_few_owners",
    {
      key,
      knownDot,
      before,
      after,
    }: { key: string; knownDot: KnownDot } & Record<"before" | "after", readonly NodeId[]>,
  ): void {
    const { host, hasLostData, readQuorum, writeQuorum, reportViolation } = this.#deps;
    const n = Math.max(before.length, after.length);
    if (readQuorum + writeQuorum <= n || [...before, ...after].some(hasLostData)) return;
    const holds = (owner: NodeId): boolean => {
      // No read can count it.
      if (this.#deps.isDestroyed(owner)) return true;
      const record = readDurableRecords(host(owner), key).data;
      return record !== undefined && covers(record.vectorClock, knownDot.dot);
    };
    const holders = after.filter(holds);
    const required = after.length - readQuorum + 1;
    if (holders.length >= required) return;
    const detail =
      `${key}: ${holders.length} of ${after.length} read owners have ${knownDot.writeId}, but ${required} are ` +
      "required";
    reportViolation(kind, detail);
  }
}
