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
   * The nodes that get writes of this place, by each ring that matters. These are the rings that the node
   * serves or served until a moment ago, and the rings that other nodes serve.
   */
  ownersFor(dropper: NodeId, place: string): readonly (readonly NodeId[])[];
  violated(kind: "dropped_too_early", detail: string): void;
}

/**
 * Checks rows that disappear from a disk. Such a row was sealed or misplaced. So every owner, before and
 * after a change in progress, must durably have everything that the row held. Anti-entropy would later repair
 * an owner that lacks something, so this must be checked at once. It also finds a node that removes its own
 * row without a seal, because that node then lacks it.
 */
export class DropLedger {
  readonly #facts: DropFacts;

  constructor(facts: DropFacts) {
    this.#facts = facts;
  }

  /** Call this before the file has the rows. */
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
      // The file still has the removed row until this returns.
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
