import type { NodeId } from "../../../node/core/node-id.ts";
import { isLossMarker } from "../../../node/core/storage/rows.ts";
import type { Changes, FileImage } from "../../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { mergeAllReplicas, rowKeyFor } from "./durable-records.ts";
import type { Exemptions } from "./exemptions.ts";
import { isAcknowledged, type KeyHistory, type Span } from "./key-history.ts";
import { decodeValidRecord } from "./valid-record.ts";
import type { Verdicts } from "./verdicts.ts";

interface LostKeyDeps {
  readonly hosts: readonly SimulatedHost[];
  readonly hasChangedRing: boolean;
  readonly keys: ReadonlySet<string>;
  readonly histories: ReadonlyMap<string, KeyHistory>;
  readonly exemptions: Exemptions;
  readonly verdicts: Verdicts;
  dataLossMs(node: NodeId): number | undefined;
}

/** What the clients of a key with conditional writes have seen. */
export interface ConditionalKey {
  /** Whether a client has been told of a write or a value. */
  wasWritten(): boolean;
  spans(): readonly Pick<Span, "startMs" | "endMs">[];
}

/** Judges the error `key_lost`, for every workload. */
export class LostKeyChecker {
  readonly conditionalKeys = new Map<string, ConditionalKey>();
  readonly #cluster: LostKeyDeps;
  /** By row key, the nodes that have stored an intact row, and have had no recorded cause to lose it since. */
  readonly #holders = new Map<string, Set<NodeId>>();
  /** The keys that a node was right to mark as lost. It may keep its marker after others have stored a new write. */
  readonly #marked = new Set<string>();

  constructor(cluster: LostKeyDeps) {
    this.#cluster = cluster;
  }

  /** A node may delete a row that was purged, or that a change of the ring has moved (dropped-rows.ts). */
  onDataCommit({ id, purgedClocks }: SimulatedHost, changes: Changes): void {
    for (const [rowKey, row] of changes) {
      if (row === undefined) {
        if (purgedClocks.has(rowKey) || this.#cluster.hasChangedRing) this.#holders.get(rowKey)?.delete(id);
      } else if (isLossMarker(row)) {
        const key = [...this.#cluster.keys].find((each) => rowKeyFor(each) === rowKey);
        if (key !== undefined && this.mayBeLost(key)) this.#marked.add(key);
      } else if (decodeValidRecord(row) !== undefined)
        this.#holders.set(rowKey, (this.#holders.get(rowKey) ?? new Set<NodeId>()).add(id));
    }
  }

  /** A fault corrupts or removes this row of data.db. */
  onRowLoss({ id }: SimulatedHost, rowKey: string): void {
    this.#holders.get(rowKey)?.delete(id);
  }

  /** The node's data.db is replaced. That counts only after a fault, which can also make a node quarantine it. */
  onRestored({ id }: SimulatedHost, { rows }: FileImage): void {
    if (this.#cluster.dataLossMs(id) === undefined) return;
    for (const [rowKey, holders] of this.#holders) {
      const row = rows.get(rowKey);
      if (row !== undefined && decodeValidRecord(row) !== undefined) holders.add(id);
      else holders.delete(id);
    }
  }

  /**
   * Whether `key_lost` is a correct response now: a row of the key was corrupted, no intact copy is left, and each copy
   * has gone for a recorded cause. Besides, no client may have been told of a write or a value, because the faults take
   * fewer than W disks. A conditional write needs only a majority, so it may be lost to faults beyond the guarantees.
   */
  mayBeLost(key: string): boolean {
    const { exemptions, histories, hosts } = this.#cluster;
    const holders = this.#holders.get(rowKeyFor(key));
    if (!exemptions.wasCorrupted(key) || mergeAllReplicas(hosts, key) !== undefined) return false;
    if (hosts.some(({ id }) => holders?.has(id))) return false;
    const conditional = this.conditionalKeys.get(key);
    if (conditional !== undefined)
      return !conditional.wasWritten() || exemptions.find(key, conditional.spans()) !== undefined;
    const history = histories.get(key);
    return history === undefined || hasOnlyFailedWrites(history);
  }

  /** Must be called when a request under faults starts. Returns the check to call if it fails with `key_lost`. */
  onRequest(key: string): () => void {
    const wasLost = this.mayBeLost(key);
    return () => {
      const isCorrect = this.conditionalKeys.has(key)
        ? wasLost && this.mayBeLost(key)
        : wasLost || this.mayBeLost(key) || this.#marked.has(key);
      this.#cluster.verdicts.judge(key, (allows) =>
        isCorrect && allows("damaged row")
          ? undefined
          : { kind: "wrongly_rejected", detail: "it is reported as lost, which the faults do not explain" },
      );
    };
  }
}

/** Whether a write may have been applied, but no client has been told of one or has read a value. */
function hasOnlyFailedWrites({ writes, reads }: KeyHistory): boolean {
  const mayBeApplied = writes.some(({ attempts }) => attempts.some(({ outcome }) => outcome === "unknown"));
  return mayBeApplied && !writes.some(isAcknowledged) && reads.every(({ shown }) => shown.size === 0);
}
