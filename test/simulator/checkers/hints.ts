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
  /** Whether this node's disk has lost copies. */
  hasLost(node: NodeId): boolean;
  /**
   * The owners of the place, by each ring that this node served lately. If a change moves the place, a ring
   * has two sets: those before and after. Empty if the ring never changes.
   */
  setsLately(keeper: NodeId, place: string): readonly (readonly (readonly NodeId[])[])[];
  /** Whether no node needs to store this record (ended-records.ts). */
  isOver(record: KeyRecord): boolean;
  violated(kind: "hint_lost", detail: string): void;
}

/**
 * I5: hints are delivered or kept. When a keeper durably removes an owner from a hint, that owner's disk must
 * have everything that the hint held. A marker stands for everything that the keeper's own data held at that
 * time.
 *
 * If a change moves the place, the nodes that gain it must have all this too. If the removed node is no
 * longer an owner, all current owners must have it. Anti-entropy would later repair a lost hint, so this must
 * be checked at once.
 */
export class HintLedger {
  readonly #facts: HintFacts;
  /** By place: when a copy for other nodes was last removed. */
  readonly #removedMs = new Map<string, number>();
  /** By host: the rows that its latest commit of data.db changed, as they were before. */
  readonly #lastCommit = new Map<NodeId, { atMs: number; before: Map<string, StoredRow | undefined> }>();
  readonly #committingMs = new Map<NodeId, number>();

  constructor(facts: HintFacts) {
    this.#facts = facts;
  }

  /** A commit of either database begins at this host. */
  committing({ id }: SimulatedHost, nowMs: number): void {
    this.#committingMs.set(id, nowMs);
  }

  /** Call this before the file has the rows. */
  dataDurable({ id, disk }: SimulatedHost, changes: Changes, nowMs: number): void {
    const before = new Map([...changes.keys()].map((place) => [place, disk.data.rows.get(place)]));
    this.#lastCommit.set(id, { atMs: nowMs, before });
  }

  /** The same for hints.db. */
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

  /** Whether a stand-in had a hint at this place that was removed since then. */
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
   * What the keeper's data held before the batch that removed the owner. This hint does not owe what the same
   * batch wrote later. A batch commits its data, and immediately after that its hints.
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

/** The longest time between two commits of one job. A new job begins later. */
const SAME_BATCH_MS = 1e-4;

/** The number of hints that can be delivered. Rotten ones stay where they are. */
export function hintsLeft(host: SimulatedHost): number {
  return deliverableHints(host).length;
}

/** The owners of the deliverable hints: the ends of their ids, each once. */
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
