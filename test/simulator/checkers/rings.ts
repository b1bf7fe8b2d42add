import type { NodeId } from "../../../node/core/node-id.ts";
import { compareRings, type RingVersion } from "../../../node/core/ring/ring.ts";
import type { Violation } from "../violation.ts";

/**
 * I8: the cluster has exactly one ring for each epoch of each generation, and no node ever returns to an
 * older ring. This includes restarts, because an acknowledged write to the ring store survives a crash.
 */
export class RingChecker {
  readonly #digests = new Map<string, string>();
  readonly #ringNumbers = new Map<NodeId, RingVersion>();
  /** Nodes that have had no ring since they lost their ring store. */
  readonly #nodesWithoutRing = new Set<NodeId>();
  /** Nodes that lost their ring store at any point in this run. */
  readonly #nodesWithLostStore = new Set<NodeId>();

  /** Nodes on which a fault has hit the ring store, or the file that shows whether that store is current. */
  readonly #nodesWithCause = new Set<NodeId>();

  /** Records that a fault has replaced hints.db or its identity, so the node must take stale data for a restored volume. */
  onHintsReplaced(node: NodeId): void {
    this.#nodesWithCause.add(node);
  }

  /** Records that a fault has put back an older data.db, so the node must take its ring store for an older one too. */
  onRolledBack(node: NodeId): void {
    this.#nodesWithCause.add(node);
  }

  /** Whether a fault explains why the node no longer has its ring store. */
  hadCauseToLoseStore(node: NodeId): boolean {
    return this.#nodesWithCause.has(node);
  }

  /** Records that the node lost its ring store, so its next ring comes from a peer. */
  onRingStoreLost(node: NodeId, by: "fault" | "quarantine" = "fault"): void {
    if (by === "fault") this.#nodesWithCause.add(node);
    this.#ringNumbers.delete(node);
    this.#nodesWithoutRing.add(node);
    this.#nodesWithLostStore.add(node);
  }

  get wasAnyStoreLost(): boolean {
    return this.#nodesWithLostStore.size > 0;
  }

  hasEverLostStore(node: NodeId): boolean {
    return this.#nodesWithLostStore.has(node);
  }

  /** Whether the node lost its ring and has not received a new one yet. */
  isWithoutRing(node: NodeId): boolean {
    return this.#nodesWithoutRing.has(node);
  }

  /** Records that a node activated this ring, and returns the violation if that breaks the invariant. */
  onInstalled(node: NodeId, ring: RingVersion, digest: string): Omit<Violation, "atMs"> | undefined {
    this.#nodesWithoutRing.delete(node);
    const before = this.#ringNumbers.get(node);
    if (before !== undefined && compareRings(ring, before) < 0)
      return {
        kind: "ring_regressed",
        detail: `${node.slice(-2)} regressed from ${formatRingNumber(before)} to ${formatRingNumber(ring)}`,
      };
    this.#ringNumbers.set(node, { generation: ring.generation, epoch: ring.epoch });
    const knownDigest = this.#digests.get(formatRingNumber(ring));
    this.#digests.set(formatRingNumber(ring), knownDigest ?? digest);
    if (knownDigest === undefined || knownDigest === digest) return undefined;
    return {
      kind: "ring_forked",
      detail: `${formatRingNumber(ring)} has hash ${digest} on ${node.slice(-2)} but ${knownDigest} elsewhere`,
    };
  }
}

function formatRingNumber({ generation, epoch }: RingVersion): string {
  return `epoch ${epoch} of generation ${generation}`;
}
