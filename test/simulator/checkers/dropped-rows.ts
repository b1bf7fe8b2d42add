import type { NodeId } from "../../../node/core/node-id.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { type VectorClock, emptyVectorClock, includes, join } from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../world/simulated-disk.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { soundRecord } from "./sound-record.ts";

export interface DropFacts {
  host(node: NodeId): SimulatedHost;
  hasLost(node: NodeId): boolean;
  /**
   * Returns the nodes that receive writes for this row under each relevant ring: the node's current and
   * recent rings, and the active rings of the other nodes.
   */
  ownersFor(dropper: NodeId, place: string): readonly (readonly NodeId[])[];
  violated(kind: "dropped_too_early", detail: string): void;
}

/**
 * Checks rows that are deleted from a disk. Only purged or misplaced rows may be deleted, so every owner,
 * both before and after any membership change in progress, must have persisted everything that the row
 * contained. The check runs immediately because anti-entropy would later hide the error. It also detects an
 * owner that deletes its own row without tombstone GC, since that owner then lacks the data.
 */
export class DropLedger {
  readonly #facts: DropFacts;

  constructor(facts: DropFacts) {
    this.#facts = facts;
  }

  /** Must be called before the changes are applied to the file. */
  dataDurable({ id, disk }: SimulatedHost, changes: Changes): void {
    for (const [place, row] of changes) {
      const before = disk.data.rows.get(place);
      const dropped = row === undefined && before !== undefined ? soundRecord(before)?.coverage : undefined;
      if (dropped !== undefined) this.#dropped(id, place, dropped);
    }
  }

  #dropped(dropper: NodeId, place: string, dropped: VectorClock): void {
    const { host, hasLost, ownersFor, violated } = this.#facts;
    const has = (node: NodeId): boolean => {
      if (hasLost(node)) return true;
      const { disk, forgotten } = host(node);
      // The file still contains the deleted row until this call returns.
      const copy = node === dropper ? emptyVectorClock : coverageIn(disk.data.rows.get(place));
      return includes(join(copy, forgotten.get(place) ?? emptyVectorClock), dropped);
    };
    const sets = ownersFor(dropper, place);
    if (hasLost(dropper) || sets.length === 0 || sets.some((owners) => owners.every(has))) return;
    const lacking = sets[0]!.filter((node) => !has(node)).map((node) => node.slice(-2));
    violated(
      "dropped_too_early",
      `${dropper.slice(-2)} drops a row, and ${lacking.join(" ")} has not got all of it`,
    );
  }
}

function coverageIn(row: StoredRow | undefined): VectorClock {
  return (row && soundRecord(row)?.coverage) ?? emptyVectorClock;
}
