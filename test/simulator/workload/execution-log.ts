import type { NodeId } from "../../../node/core/node-id.ts";
import {
  type Dot,
  emptyVectorClock,
  join,
  type VectorClock,
} from "../../../node/core/version/vector-clock.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Changes } from "../../support/virtual/world/simulated-disk.ts";
import { formatDot } from "./dot-registry.ts";

/** Records what the puts and deletes of values have replaced, and who has stored them (checkers/executions.ts). */
export class ExecutionLog {
  /** By write ID: the versions that all its executions have replaced. */
  readonly #seen = new Map<string, VectorClock>();
  /** By node and row key: the dots of all siblings that the row has had since it was created. */
  readonly #storedDots = new Map<string, Set<string>>();

  onExecution(writeId: string, seen: VectorClock): void {
    this.#seen.set(writeId, join(this.seenBy(writeId), seen));
  }

  seenBy(writeId: string): VectorClock {
    return this.#seen.get(writeId) ?? emptyVectorClock;
  }

  onDataCommit(node: NodeId, changes: Changes): void {
    for (const [rowKey, row] of changes) {
      const dots = (row && this.#storedDots.get(node + rowKey)) ?? new Set<string>();
      for (const { dot } of (row && decodeValidRecord(row))?.siblings ?? []) dots.add(formatDot(dot));
      this.#storedDots.set(node + rowKey, dots);
    }
  }

  hasStored(node: NodeId, rowKey: string, dot: Dot): boolean {
    return this.#storedDots.get(node + rowKey)?.has(formatDot(dot)) === true;
  }
}
