import type { NodeId } from "../../../node/core/node-id.ts";
import type { LossReason } from "../../../node/core/ports/events.ts";
import { KIND } from "../../../node/core/rpc/messages.ts";
import type { Incarnation } from "../world/incarnation.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";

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
  readonly #violated: (detail: string) => void;
  readonly #mayBeStale = new Set<NodeId>();
  readonly #falseClocks = new Set<NodeId>();
  readonly #falseAcknowledgements = new Set<NodeId>();
  readonly #mayFollowFalseClock = new Set<NodeId>();
  readonly #misled = new Set<NodeId>();
  /**
   * For each incarnation, how many times each peer has sent it the acknowledgements that the peer has on
   * record.
   */
  readonly #contacts = new WeakMap<Incarnation, Map<NodeId, number>>();

  constructor(violated: (detail: string) => void) {
    this.#violated = violated;
  }

  /** Records that one of this node's databases was replaced or lost its identity. */
  mayBeStale(node: NodeId): void {
    this.#mayBeStale.add(node);
  }

  hasFalseClock(node: NodeId): void {
    this.#falseClocks.add(node);
  }

  hasFalseAcknowledgements(node: NodeId): void {
    this.#falseAcknowledgements.add(node);
  }

  /** Must be called on every event of the host. */
  check({ id, node, quarantines }: SimulatedHost, hasLostRing: boolean): void {
    if (node === undefined || this.#mayBeStale.has(id) || this.#falseClocks.has(id)) return;
    if (quarantines > 0) return this.#violated(`${id.slice(-2)} is intact and has quarantined its data`);
    const followsOnePeer = node.ring.standing() === "joining" || (hasLostRing && node.recovery.isRecovering);
    if (followsOnePeer && this.#falseClocks.size > 0) this.#mayFollowFalseClock.add(id);
    const { isObsolete, isExcluded } = node.recovery.copies;
    if (!isExcluded || this.#mayFollowFalseClock.has(id)) return;
    this.#violated(`${id.slice(-2)} is intact and stops serving as ${isObsolete ? "obsolete" : "outvoted"}`);
  }

  received({ incarnation }: SimulatedHost, from: NodeId, message: Uint8Array): void {
    if (incarnation === undefined || message[0] !== KIND["recovery.seen"]) return;
    const contacts = this.#contacts.get(incarnation) ?? new Map<NodeId, number>();
    this.#contacts.set(incarnation, contacts.set(from, (contacts.get(from) ?? 0) + 1));
  }

  /**
   * Whether the host may have just received false acknowledgements on first contact with their sender. It
   * cannot refute them, because the sender may be the only other node that stored a write, so it recovers
   * from its peer replicas, which discards nothing.
   */
  excusesRecovery({ id, incarnation }: SimulatedHost, reason: LossReason): boolean {
    if (reason === "restarted") return this.#misled.has(id);
    const contacts = incarnation && this.#contacts.get(incarnation);
    const isMisled = [...this.#falseAcknowledgements].some((peer) => contacts?.get(peer) === 1);
    if (isMisled) this.#misled.add(id);
    return isMisled;
  }
}
