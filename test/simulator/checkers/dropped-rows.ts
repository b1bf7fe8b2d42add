import type { NodeId } from "../../../node/core/node-id.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import {
  type VectorClock,
  emptyVectorClock,
  includes,
  join,
} from "../../../node/core/version/vector-clock.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { decodeValidRecord } from "./valid-record.ts";

export interface DroppedRowCheckerDeps {
  host(node: NodeId): SimulatedHost;
  hasLostData(node: NodeId): boolean;
  /**
   * Returns the nodes that receive writes for this row under each relevant ring: the node's current and
   * recent rings, and the active rings of the other nodes.
   */
  ownerSetsFor(deletingNode: NodeId, rowKey: string): readonly (readonly NodeId[])[];
  reportViolation(kind: "dropped_too_early", detail: string): void;
}

/**
 * Checks rows that are deleted from a disk. Only purged or misplaced rows may be deleted, so every owner,
 * both before and after any membership change in progress, must have persisted everything that the row
 * contained. The check runs immediately because anti-entropy would later hide the error. It also detects an
 * owner that deletes its own row without tombstone GC, since that owner then lacks the data.
 */
export class DroppedRowChecker {
  readonly #deps: DroppedRowCheckerDeps;

  constructor(deps: DroppedRowCheckerDeps) {
    this.#deps = deps;
  }

  /** Must be called before the changes are applied to the file. */
  onDataCommit({ id, disk }: SimulatedHost, changes: Changes): void {
    for (const [rowKey, row] of changes) {
      const before = disk.data.rows.get(rowKey);
      const droppedClock =
        row === undefined && before !== undefined ? decodeValidRecord(before)?.vectorClock : undefined;
      if (droppedClock !== undefined) this.#checkDrop(id, rowKey, droppedClock);
    }
  }

  #checkDrop(deletingNode: NodeId, rowKey: string, droppedClock: VectorClock): void {
    const { host, hasLostData, ownerSetsFor, reportViolation } = this.#deps;
    const hasData = (node: NodeId): boolean => {
      if (hasLostData(node)) return true;
      const { disk, purgedClocks } = host(node);
      // The file still contains the deleted row until this call returns.
      const storedClock = node === deletingNode ? emptyVectorClock : rowClock(disk.data.rows.get(rowKey));
      return includes(join(storedClock, purgedClocks.get(rowKey) ?? emptyVectorClock), droppedClock);
    };
    const ownerSets = ownerSetsFor(deletingNode, rowKey);
    if (
      hasLostData(deletingNode) ||
      ownerSets.length === 0 ||
      ownerSets.some((owners) => owners.every(hasData))
    )
      return;
    const missingOn = ownerSets[0]!.filter((node) => !hasData(node)).map((node) => node.slice(-2));
    reportViolation(
      "dropped_too_early",
      `${deletingNode.slice(-2)} deleted a row that is not fully replicated on ${missingOn.join(" ")}`,
    );
  }
}

function rowClock(row: StoredRow | undefined): VectorClock {
  return (row && decodeValidRecord(row)?.vectorClock) ?? emptyVectorClock;
}
