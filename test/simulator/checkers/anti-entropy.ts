import type { NodeId } from "../../../node/core/node-id.ts";
import type { CoreEvent } from "../../../node/core/ports/events.ts";
import type { PreferenceList } from "../../../node/core/ring/ring.ts";
import { type VectorClock, emptyVectorClock, includes } from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { readDurableRecords, rowKeyFor } from "./durable-records.ts";
import { decodeValidRecord } from "./valid-record.ts";

export interface AntiEntropyCheckerDeps {
  host(node: NodeId): SimulatedHost;
  keys(): readonly string[];
  preferenceList(key: string): PreferenceList;
  /** Whether rows or Merkle leaves on this node's disk were lost or corrupted. */
  isCorrupt(node: NodeId): boolean;
  reportViolation(kind: "anti_entropy_incomplete", detail: string): void;
  /** Called when an exchange compared two concurrent versions of a key. */
  onConcurrentVersions(): void;
}

type ExchangeFinished = Extract<CoreEvent, { kind: "anti_entropy_exchange_finished" }>;

/**
 * Checks anti-entropy exchanges that report no remaining differences (the invariant of
 * anti-entropy/exchange.ts): the initiator must have persisted everything that was on the peer's disk when
 * the exchange started. Eventual convergence alone does not prove that exchanges work, because hints, read
 * repair or a third owner would deliver the missing data later.
 */
export class AntiEntropyChecker {
  readonly #deps: AntiEntropyCheckerDeps;
  /** The durable vector clocks of each row in chronological order, by node and row key. */
  readonly #clockHistory = new Map<
    NodeId,
    Map<string, { readonly atMs: number; readonly vectorClock: VectorClock }[]>
  >();

  constructor(deps: AntiEntropyCheckerDeps) {
    this.#deps = deps;
  }

  /** Records rows that were durably committed to data.db. */
  onDataCommit({ id }: SimulatedHost, changes: Changes, nowMs: number): void {
    const hostHistory =
      this.#clockHistory.get(id) ?? new Map<string, { atMs: number; vectorClock: VectorClock }[]>();
    this.#clockHistory.set(id, hostHistory);
    for (const [rowKey, row] of changes) {
      const vectorClock = row === undefined ? undefined : decodeValidRecord(row)?.vectorClock;
      const entry = { atMs: nowMs, vectorClock: vectorClock ?? emptyVectorClock };
      const entries = hostHistory.get(rowKey);
      if (entries === undefined) hostHistory.set(rowKey, [entry]);
      else entries.push(entry);
    }
  }

  onExchangeFinished(
    self: NodeId,
    { peerId, result, durationMs, ...report }: ExchangeFinished,
    nowMs: number,
  ): void {
    const peer = peerId as NodeId;
    if ((result !== "in_sync" && result !== "repaired") || this.#isExempt(self, peer)) return;
    const sinceMs = nowMs - durationMs * CLOCK_MARGIN;
    const movedBothWays = report.recordsPulled > 0 && report.recordsPushed > 0;
    for (const key of this.#deps.keys()) {
      const { owners } = this.#deps.preferenceList(key);
      if (!owners.includes(self) || !owners.includes(peer)) continue;
      const peerClock = this.#vectorClockAt(peer, key, sinceMs);
      const localClock = this.#vectorClockAt(self, key, sinceMs);
      if (movedBothWays && !includes(localClock, peerClock) && !includes(peerClock, localClock))
        this.#deps.onConcurrentVersions();
      const record = readDurableRecords(this.#deps.host(self), key).data;
      if (includes(record?.vectorClock ?? emptyVectorClock, peerClock)) continue;
      const detail =
        `${self.slice(-2)} finished an exchange with ${peer.slice(-2)} (${result}) but lacks some of ` +
        `the peer's writes to ${key}`;
      this.#deps.reportViolation("anti_entropy_incomplete", detail);
    }
  }

  #isExempt(self: NodeId, peer: NodeId): boolean {
    return this.#deps.isCorrupt(self) || this.#deps.isCorrupt(peer);
  }

  #vectorClockAt(node: NodeId, key: string, atMs: number): VectorClock {
    const entries = this.#clockHistory.get(node)?.get(rowKeyFor(key)) ?? [];
    return entries.findLast((entry) => entry.atMs <= atMs)?.vectorClock ?? emptyVectorClock;
  }
}

/** The duration is measured by the node's own clock. This margin exceeds any simulated drift. */
const CLOCK_MARGIN = 1.01;
