import type { NodeId } from "../../../node/core/node-id.ts";
import type { LossReason } from "../../../node/core/ports/events.ts";
import { KIND } from "../../../node/core/rpc/messages.ts";
import type { Incarnation } from "../../support/virtual/world/incarnation.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";

/**
 * Checks that a single node's false claim never makes another node stop serving or quarantine its data. A
 * node may do that only if its own databases were replaced or its own metadata is corrupt, and not because of
 * a corrupt or lost row.
 *
 * A node that is joining or has lost its ring has no reference of its own, so it follows the GC epoch of a
 * single peer until it reaches a second one. A false epoch may make it stop serving, but it must still keep
 * its data.
 */
export class ClaimChecker {
  readonly #reportViolation: (detail: string) => void;
  readonly #possiblyStale = new Set<NodeId>();
  readonly #falseGcEpochs = new Set<NodeId>();
  readonly #forgedRounds = new Set<number>();
  readonly #falseAcknowledgments = new Set<NodeId>();
  readonly #mayFollowFalseGcEpoch = new Set<NodeId>();
  readonly #misled = new Set<NodeId>();
  /** The misled nodes that may have a ring store which no ring lists yet. */
  readonly #unadmitted = new Set<NodeId>();
  /**
   * For each incarnation, how many times each peer has sent it the acknowledgments that the peer has on
   * record.
   */
  readonly #contacts = new WeakMap<Incarnation, Map<NodeId, number>>();

  constructor(reportViolation: (detail: string) => void) {
    this.#reportViolation = reportViolation;
  }

  /** Records that one of this node's databases was replaced or lost its identity. */
  markPossiblyStale(node: NodeId): void {
    this.#possiblyStale.add(node);
  }

  markFalseGcEpoch(node: NodeId, gcEpoch: number): void {
    this.#falseGcEpochs.add(node);
    this.#forgedRounds.add(gcEpoch);
  }

  isFalseGcEpoch(gcEpoch: number): boolean {
    return this.#forgedRounds.has(gcEpoch);
  }

  markFalseAcknowledgments(node: NodeId): void {
    this.#falseAcknowledgments.add(node);
  }

  /** Whether false acknowledgments have made this node recover. */
  wasMisled(node: NodeId): boolean {
    return this.#misled.has(node);
  }

  /** Must be called on every event of the host. */
  check({ id, node, quarantines }: SimulatedHost, hasLostRing: boolean): void {
    if (node === undefined || this.#possiblyStale.has(id) || this.#falseGcEpochs.has(id)) return;
    if (quarantines > 0) return this.#reportViolation(`${id.slice(-2)} is intact but quarantined its data`);
    const followsOnePeer =
      node.ring.membershipState() === "joining" || (hasLostRing && node.recovery.isRecovering);
    if (followsOnePeer && this.#falseGcEpochs.size > 0) this.#mayFollowFalseGcEpoch.add(id);
    const { isStale, isStaleOrOutvoted } = node.recovery.staleData;
    if (!isStaleOrOutvoted || this.#mayFollowFalseGcEpoch.has(id)) return;
    this.#reportViolation(
      `${id.slice(-2)} is intact but stopped serving because it is ${isStale ? "stale" : "outvoted"}`,
    );
  }

  onReceive({ incarnation }: SimulatedHost, from: NodeId, message: Uint8Array): void {
    if (incarnation === undefined || message[0] !== KIND["recovery.check_acks"]) return;
    const contacts = this.#contacts.get(incarnation) ?? new Map<NodeId, number>();
    this.#contacts.set(incarnation, contacts.set(from, (contacts.get(from) ?? 0) + 1));
  }

  /**
   * Whether the host may have just received false acknowledgments on first contact with their sender. It
   * cannot refute them, because the sender may be the only other node that stored a write, so it recovers
   * from its peer replicas, which discards nothing.
   */
  allowsRecovery({ id, incarnation }: SimulatedHost, reason: LossReason): boolean {
    if (reason === "restarted") return this.#misled.has(id);
    // A misled node replaces its ring store, and recovers again if it restarts before a ring lists the new one.
    if (reason === "ring_state_lost" && this.#unadmitted.has(id)) return true;
    const contacts = incarnation && this.#contacts.get(incarnation);
    const isMisled = [...this.#falseAcknowledgments].some((peer) => contacts?.get(peer) === 1);
    if (isMisled) for (const nodes of [this.#misled, this.#unadmitted]) nodes.add(id);
    return isMisled;
  }

  /** Call this when a node has recovered, and its ring lists its ring store. */
  onAdmitted(node: NodeId): void {
    this.#unadmitted.delete(node);
  }
}
