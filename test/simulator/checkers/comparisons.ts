import type { NodeId } from "../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { PreferenceList } from "../../../node/core/ring/ring.ts";
import { type VectorClock, emptyVectorClock, includes } from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { durableCopies, placeOfKey } from "./durable-copies.ts";
import { soundRecord } from "./sound-record.ts";

export interface ComparisonFacts {
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  preferenceList(key: string): PreferenceList;
  /** Whether rows or Merkle leaves on this node's disk were lost or corrupted. */
  isSpoilt(node: NodeId): boolean;
  violated(kind: "compared_and_left", detail: string): void;
  /** Called when an exchange compared two concurrent versions of a key. */
  concurrent(): void;
}

type Exchanged = Extract<CoreEvent, { kind: "anti_entropy_exchange_finished" }>;

/**
 * Checks anti-entropy exchanges that report no remaining differences (the invariant of
 * anti-entropy/exchange.ts): the initiator must have persisted everything that was on the peer's disk when
 * the exchange started. Eventual convergence alone does not prove that exchanges work, because hints, read
 * repair or a third owner would deliver the missing data later.
 */
export class ComparisonLedger {
  readonly #facts: ComparisonFacts;
  /** The durable vector clocks of each row in chronological order, by node and row key. */
  readonly #durable = new Map<
    NodeId,
    Map<string, { readonly atMs: number; readonly coverage: VectorClock }[]>
  >();

  constructor(facts: ComparisonFacts) {
    this.#facts = facts;
  }

  /** Records rows that were durably committed to data.db. */
  dataDurable({ id }: SimulatedHost, changes: Changes, nowMs: number): void {
    const ofHost = this.#durable.get(id) ?? new Map<string, { atMs: number; coverage: VectorClock }[]>();
    this.#durable.set(id, ofHost);
    for (const [place, row] of changes) {
      const coverage = row === undefined ? undefined : soundRecord(row)?.coverage;
      const entry = { atMs: nowMs, coverage: coverage ?? emptyVectorClock };
      const entries = ofHost.get(place);
      if (entries === undefined) ofHost.set(place, [entry]);
      else entries.push(entry);
    }
  }

  exchanged(self: NodeId, { peerId, outcome, durationMs, ...report }: Exchanged, nowMs: number): void {
    const peer = peerId as NodeId;
    if ((outcome !== "equal" && outcome !== "repaired") || this.#isExcused(self, peer)) return;
    const sinceMs = nowMs - durationMs * CLOCK_MARGIN;
    const movedBothWays = report.recordsPulled > 0 && report.recordsPushed > 0;
    for (const key of this.#facts.keys()) {
      const { owners } = this.#facts.preferenceList(key);
      if (!owners.includes(self) || !owners.includes(peer)) continue;
      const theirs = this.#coverageAt(peer, key, sinceMs);
      const ours = this.#coverageAt(self, key, sinceMs);
      if (movedBothWays && !includes(ours, theirs) && !includes(theirs, ours)) this.#facts.concurrent();
      const copy = durableCopies(this.#facts.host(self), key).data;
      if (includes(copy?.coverage ?? emptyVectorClock, theirs)) continue;
      const detail = `${self.slice(-2)} has compared all with ${peer.slice(-2)} (${outcome}) and lacks some of its ${key}`;
      this.#facts.violated("compared_and_left", detail);
    }
  }

  #isExcused(self: NodeId, peer: NodeId): boolean {
    return this.#facts.isSpoilt(self) || this.#facts.isSpoilt(peer);
  }

  #coverageAt(node: NodeId, key: string, atMs: number): VectorClock {
    const entries = this.#durable.get(node)?.get(placeOfKey(key)) ?? [];
    return entries.findLast((entry) => entry.atMs <= atMs)?.coverage ?? emptyVectorClock;
  }
}

/** The duration is measured by the node's own clock. This margin exceeds any simulated drift. */
const CLOCK_MARGIN = 1.01;
