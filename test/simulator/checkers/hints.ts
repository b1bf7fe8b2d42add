import type { NodeId } from "../../../node/core/node-id.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { isHintMarker } from "../../../node/core/storage/rows.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import { emptyVectorClock, includes, join } from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { decodeValidRecord } from "./valid-record.ts";

export interface HintCheckerDeps {
  host(node: NodeId): SimulatedHost;
  /** Whether this node's disk has lost data. */
  hasLostData(node: NodeId): boolean;
  /**
   * Returns the row's owners under each ring that was recently active on this node. A ring has two owner
   * sets, before and after, if a membership change moves the row. Empty if the ring never changes.
   */
  recentOwnerSets(holder: NodeId, rowKey: string): readonly (readonly (readonly NodeId[])[])[];
  /** Whether no node needs to store this record anymore (expiry.ts). */
  isPurgeable(record: KeyRecord): boolean;
  reportViolation(kind: "hint_lost", detail: string): void;
}

/**
 * I5: a hint is retained until it is delivered. When a node durably removes an owner from a hint, that owner
 * must have persisted everything that the hint contained. A hint marker stands for the holder's own replica
 * at that time.
 *
 * If a membership change moves the row, its new owners must have the data too, and if the removed node is no
 * longer an owner, all current owners must. The check runs immediately because anti-entropy would later hide
 * a lost hint.
 */
export class HintChecker {
  readonly #deps: HintCheckerDeps;
  /** When a hint with a payload was last deleted, by row key. */
  readonly #removedMs = new Map<string, number>();
  /** For each node, the previous values of the rows that its last data.db commit changed. */
  readonly #lastCommit = new Map<NodeId, { atMs: number; before: Map<string, StoredRow | undefined> }>();
  readonly #commitStartMs = new Map<NodeId, number>();

  constructor(deps: HintCheckerDeps) {
    this.#deps = deps;
  }

  /** Called when a commit to either database starts on this host. */
  onCommitStart({ id }: SimulatedHost, nowMs: number): void {
    this.#commitStartMs.set(id, nowMs);
  }

  /** Must be called before the changes are applied to data.db. */
  onDataCommit({ id, disk }: SimulatedHost, changes: Changes, nowMs: number): void {
    const before = new Map([...changes.keys()].map((rowKey) => [rowKey, disk.data.rows.get(rowKey)]));
    this.#lastCommit.set(id, { atMs: nowMs, before });
  }

  /** Must be called before the changes are applied to hints.db. */
  onHintsCommit(holder: SimulatedHost, changes: Changes, nowMs: number): void {
    for (const [rowKey, row] of changes) {
      const before = holder.disk.hints.rows.get(rowKey);
      if (before === undefined) continue;
      if (row === undefined && !isHintMarker(before)) this.#removedMs.set(rowKey, nowMs);
      const hintedRecord = isHintMarker(before)
        ? this.#replicaBeforeBatch(holder, rowKey)
        : decodeValidRecord(before);
      for (const owner of before.hintFor) {
        if (hintedRecord === undefined || row?.hintFor.includes(owner) === true) continue;
        this.#checkOwnerRemoval(hintedRecord, { holder, owner: this.#deps.host(owner as NodeId), rowKey });
      }
    }
  }

  /** Whether a fallback node has deleted a hint for this row since the given time. */
  removedSince(rowKey: string, sinceMs: number): boolean {
    return (this.#removedMs.get(rowKey) ?? -1) >= sinceMs;
  }

  #checkOwnerRemoval(
    hintedRecord: KeyRecord,
    { holder, owner, rowKey }: { holder: SimulatedHost; owner: SimulatedHost; rowKey: string },
  ): void {
    if (this.#deps.hasLostData(holder.id)) return;
    const isMissingOn = (id: NodeId): boolean => {
      const host = this.#deps.host(id);
      const storedClock = readReplica(host, rowKey)?.vectorClock ?? emptyVectorClock;
      const hasData = includes(
        join(storedClock, host.purgedClocks.get(rowKey) ?? emptyVectorClock),
        hintedRecord.vectorClock,
      );
      return !hasData && !this.#deps.hasLostData(id);
    };
    const ownerSets = this.#deps.recentOwnerSets(holder.id, rowKey);
    const requiredSets =
      ownerSets.length === 0 ? [[owner.id]] : ownerSets.map((each) => requiredNodes(owner.id, each));
    const missingSets = requiredSets.map((nodes) => nodes.filter(isMissingOn));
    if (missingSets.some((nodes) => nodes.length === 0) || this.#deps.isPurgeable(hintedRecord)) return;
    const nodeNames = missingSets
      .at(-1)!
      .map((id) => id.slice(-2))
      .join(" ");
    const detail =
      `${holder.id.slice(-2)} removed ${owner.id.slice(-2)} from a hint that is not fully replicated on ` +
      nodeNames;
    this.#deps.reportViolation("hint_lost", detail);
  }

  /**
   * Returns the holder's replica as it was before the batch that removed the owner, because the hint is not
   * responsible for later writes in the same batch. A batch commits data.db first and hints.db immediately
   * afterwards.
   */
  #replicaBeforeBatch(holder: SimulatedHost, rowKey: string): KeyRecord | undefined {
    const last = this.#lastCommit.get(holder.id);
    const isSameBatch =
      last !== undefined && Math.abs((this.#commitStartMs.get(holder.id) ?? 0) - last.atMs) < SAME_BATCH_MS;
    if (!isSameBatch || !last.before.has(rowKey)) return readReplica(holder, rowKey);
    const row = last.before.get(rowKey);
    return row === undefined ? undefined : decodeValidRecord(row);
  }
}

function requiredNodes(
  owner: NodeId,
  [before = [], after = []]: readonly (readonly NodeId[])[],
): readonly NodeId[] {
  if (before.includes(owner)) return [owner, ...after.filter((id) => !before.includes(id))];
  return after.includes(owner) ? [owner] : [...before, ...after];
}

/** The maximum gap between two commits of the same job. A new job starts later than this. */
const SAME_BATCH_MS = 1e-4;

/** Counts the deliverable hints. Corrupt hints are never delivered and do not count. */
export function countPendingHints(host: SimulatedHost): number {
  return deliverableHints(host).length;
}

/** Returns the distinct short IDs of the owners that have deliverable hints on this host. */
export function hintOwners(host: SimulatedHost): readonly string[] {
  return [
    ...new Set(deliverableHints(host).flatMap(({ hintFor }) => hintFor.map((id) => id.slice(-2)))),
  ].sort();
}

function deliverableHints({ disk }: SimulatedHost): readonly StoredRow[] {
  return [...disk.hints.rows.values()].filter(
    (row) => isHintMarker(row) || decodeValidRecord(row) !== undefined,
  );
}

function readReplica(host: SimulatedHost, rowKey: string): KeyRecord | undefined {
  const row = host.disk.data.rows.get(rowKey);
  return row === undefined ? undefined : decodeValidRecord(row);
}
