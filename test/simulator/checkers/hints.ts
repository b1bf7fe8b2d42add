import type { NodeId } from "../../../node/core/node-id.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { isMarker } from "../../../node/core/storage/rows.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import { emptyVectorClock, includes, join } from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { soundRecord } from "./sound-record.ts";

export interface HintFacts {
  host(node: NodeId): SimulatedHost;
  /** Whether this node's disk has lost data. */
  hasLost(node: NodeId): boolean;
  /**
   * Returns the row's owners under each ring that was recently active on this node. A ring has two owner
   * sets, before and after, if a membership change moves the row. Empty if the ring never changes.
   */
  setsLately(keeper: NodeId, place: string): readonly (readonly (readonly NodeId[])[])[];
  /** Whether no node needs to store this record anymore (ended-records.ts). */
  isOver(record: KeyRecord): boolean;
  violated(kind: "hint_lost", detail: string): void;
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
export class HintLedger {
  readonly #facts: HintFacts;
  /** When a hint with a payload was last deleted, by row key. */
  readonly #removedMs = new Map<string, number>();
  /** For each node, the previous values of the rows that its last data.db commit changed. */
  readonly #lastCommit = new Map<NodeId, { atMs: number; before: Map<string, StoredRow | undefined> }>();
  readonly #committingMs = new Map<NodeId, number>();

  constructor(facts: HintFacts) {
    this.#facts = facts;
  }

  /** Called when a commit to either database starts on this host. */
  committing({ id }: SimulatedHost, nowMs: number): void {
    this.#committingMs.set(id, nowMs);
  }

  /** Must be called before the changes are applied to data.db. */
  dataDurable({ id, disk }: SimulatedHost, changes: Changes, nowMs: number): void {
    const before = new Map([...changes.keys()].map((place) => [place, disk.data.rows.get(place)]));
    this.#lastCommit.set(id, { atMs: nowMs, before });
  }

  /** Must be called before the changes are applied to hints.db. */
  hintsDurable(keeper: SimulatedHost, changes: Changes, nowMs: number): void {
    for (const [place, row] of changes) {
      const before = keeper.disk.hints.rows.get(place);
      if (before === undefined) continue;
      if (row === undefined && !isMarker(before)) this.#removedMs.set(place, nowMs);
      const owed = isMarker(before) ? this.#ownCopy(keeper, place) : soundRecord(before);
      for (const owner of before.hintFor) {
        if (owed === undefined || row?.hintFor.includes(owner) === true) continue;
        this.#struckOff(owed, { keeper, owner: this.#facts.host(owner as NodeId), place });
      }
    }
  }

  /** Whether a fallback node has deleted a hint for this row since the given time. */
  removedSince(place: string, sinceMs: number): boolean {
    return (this.#removedMs.get(place) ?? -1) >= sinceMs;
  }

  #struckOff(
    owed: KeyRecord,
    { keeper, owner, place }: { keeper: SimulatedHost; owner: SimulatedHost; place: string },
  ): void {
    if (this.#facts.hasLost(keeper.id)) return;
    const lacks = (id: NodeId): boolean => {
      const host = this.#facts.host(id);
      const copy = copyAt(host, place)?.coverage ?? emptyVectorClock;
      const has = includes(join(copy, host.forgotten.get(place) ?? emptyVectorClock), owed.coverage);
      return !has && !this.#facts.hasLost(id);
    };
    const sets = this.#facts.setsLately(keeper.id, place);
    const demanded = sets.length === 0 ? [[owner.id]] : sets.map((each) => mustHave(owner.id, each));
    const lacking = demanded.map((nodes) => nodes.filter(lacks));
    if (lacking.some((nodes) => nodes.length === 0) || this.#facts.isOver(owed)) return;
    const who = lacking
      .at(-1)!
      .map((id) => id.slice(-2))
      .join(" ");
    const detail = `${keeper.id.slice(-2)} strikes ${owner.id.slice(-2)} off a hint, of which ${who} has not got all`;
    this.#facts.violated("hint_lost", detail);
  }

  /**
   * Returns the holder's replica as it was before the batch that removed the owner, because the hint is not
   * responsible for later writes in the same batch. A batch commits data.db first and hints.db immediately
   * afterwards.
   */
  #ownCopy(keeper: SimulatedHost, place: string): KeyRecord | undefined {
    const last = this.#lastCommit.get(keeper.id);
    const isSameBatch =
      last !== undefined && Math.abs((this.#committingMs.get(keeper.id) ?? 0) - last.atMs) < SAME_BATCH_MS;
    if (!isSameBatch || !last.before.has(place)) return copyAt(keeper, place);
    const row = last.before.get(place);
    return row === undefined ? undefined : soundRecord(row);
  }
}

function mustHave(
  owner: NodeId,
  [before = [], after = []]: readonly (readonly NodeId[])[],
): readonly NodeId[] {
  if (before.includes(owner)) return [owner, ...after.filter((id) => !before.includes(id))];
  return after.includes(owner) ? [owner] : [...before, ...after];
}

/** The maximum gap between two commits of the same job. A new job starts later than this. */
const SAME_BATCH_MS = 1e-4;

/** Counts the deliverable hints. Corrupt hints are never delivered and do not count. */
export function hintsLeft(host: SimulatedHost): number {
  return deliverableHints(host).length;
}

/** Returns the distinct short IDs of the owners that have deliverable hints on this host. */
export function hintOwners(host: SimulatedHost): readonly string[] {
  return [
    ...new Set(deliverableHints(host).flatMap(({ hintFor }) => hintFor.map((id) => id.slice(-2)))),
  ].sort();
}

function deliverableHints({ disk }: SimulatedHost): readonly StoredRow[] {
  return [...disk.hints.rows.values()].filter((row) => isMarker(row) || soundRecord(row) !== undefined);
}

function copyAt(host: SimulatedHost, place: string): KeyRecord | undefined {
  const row = host.disk.data.rows.get(place);
  return row === undefined ? undefined : soundRecord(row);
}
