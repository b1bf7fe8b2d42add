import type { NodeId } from "../../../node/core/node-id.ts";
import { compareRings, type RingNumber } from "../../../node/core/ring/ring.ts";
import type { Violation } from "../violation.ts";

/**
 * I8: the cluster has exactly one ring for each epoch of each generation, and no node ever returns to an
 * older ring. This includes restarts, because an acknowledged write to the ring store survives a crash.
 */
export class RingLedger {
  readonly #digests = new Map<string, string>();
  readonly #numbers = new Map<NodeId, RingNumber>();
  /** Nodes that have had no ring since they lost their ring store. */
  readonly #lostBy = new Set<NodeId>();
  /** Nodes that lost their ring store at any point in this run. */
  readonly #everLostBy = new Set<NodeId>();

  /** Records that the node lost its ring store, so its next ring comes from a peer. */
  lost(node: NodeId): void {
    this.#numbers.delete(node);
    this.#lostBy.add(node);
    this.#everLostBy.add(node);
  }

  get wasLost(): boolean {
    return this.#everLostBy.size > 0;
  }

  everLost(node: NodeId): boolean {
    return this.#everLostBy.has(node);
  }

  /** Whether the node lost its ring and has not received a new one yet. */
  hasLost(node: NodeId): boolean {
    return this.#lostBy.has(node);
  }

  /** Records that a node activated this ring, and returns the violation if that breaks the invariant. */
  installed(node: NodeId, ring: RingNumber, digest: string): Omit<Violation, "atMs"> | undefined {
    this.#lostBy.delete(node);
    const before = this.#numbers.get(node);
    if (before !== undefined && compareRings(ring, before) < 0)
      return {
        kind: "ring_regressed",
        detail: `${node.slice(-2)} went from ${nameOf(before)} to ${nameOf(ring)}`,
      };
    this.#numbers.set(node, { generation: ring.generation, epoch: ring.epoch });
    const known = this.#digests.get(nameOf(ring));
    this.#digests.set(nameOf(ring), known ?? digest);
    if (known === undefined || known === digest) return undefined;
    return {
      kind: "ring_forked",
      detail: `${nameOf(ring)} is ${known} and, at ${node.slice(-2)}, ${digest}`,
    };
  }
}

function nameOf({ generation, epoch }: RingNumber): string {
  return `epoch ${epoch} of generation ${generation}`;
}
