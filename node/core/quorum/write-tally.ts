import type { NodeId } from "../node-id.ts";
import type { Quorum } from "./quorum.ts";

/**
 * Counts the durable acknowledgements of one write (Dynamo §4.5; after Riak's put core). It does no I/O.
 *
 * W counts owners whose copy is durable, at themselves or at a stand-in. If an owner and its stand-in both
 * acknowledge, they count as one. Their two copies become one when the hint is delivered, and W copies must
 * remain then. That stand-in is spare: it counts again if it keeps the record for another owner too.
 * Stand-ins do not count for PW.
 *
 * While a change moves copies, there are two sets of owners. The write needs W and PW in each of them
 * (ring/routes.ts). If a set is smaller than W, all of its owners must acknowledge. That happens when a
 * cluster grows from fewer members than N.
 */
export class WriteTally {
  readonly #quorum: Pick<Quorum, "w" | "pw">;
  readonly #sets: readonly OwnerSet[];
  readonly #waiting = new Set<NodeId>();
  readonly #acked = new Set<NodeId>();
  /** For each covered owner, the one node whose copy counts. */
  readonly #keeperOf = new Map<NodeId, NodeId>();
  #spares: Set<NodeId> | undefined;

  constructor(quorum: Pick<Quorum, "w" | "pw">, ownerSets: readonly (readonly NodeId[])[]) {
    this.#quorum = quorum;
    this.#sets = ownerSets.map((owners) => ({ owners, covered: 0, acked: 0 }));
  }

  asked(node: NodeId): void {
    this.#waiting.add(node);
  }

  /** The node has the record on stable storage, for itself or for `owner`. */
  acked(node: NodeId, owner = node): void {
    this.#waiting.delete(node);
    if (this.#acked.has(node) && this.#spares?.delete(node) !== true) return;
    this.#acked.add(node);
    const keeper = this.#keeperOf.get(owner);
    const isFirst = keeper === undefined;
    if (isFirst || node === owner) this.#keeperOf.set(owner, node);
    if (!isFirst) (this.#spares ??= new Set()).add(node === owner ? keeper : node);
    for (const set of this.#sets) {
      if (isFirst && set.owners.includes(owner)) set.covered += 1;
      if (set.owners.includes(node)) set.acked += 1;
    }
  }

  /** The node refused or was lost. It may still have the record. */
  failed(node: NodeId): void {
    this.#waiting.delete(node);
  }

  get reached(): boolean {
    const { w, pw } = this.#quorum;
    for (const { owners, covered, acked } of this.#sets)
      if (covered < Math.min(w, owners.length) || acked < Math.min(pw, owners.length)) return false;
    return true;
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  isWaitingFor(node: NodeId): boolean {
    return this.#waiting.has(node);
  }

  hasAcked(node: NodeId): boolean {
    return this.#acked.has(node);
  }

  /** True if the owner's copy is durable, at the owner or at a stand-in. */
  isCovered(owner: NodeId): boolean {
    return this.#keeperOf.has(owner);
  }

  /** Owners whose copy would bring the write closer to W. Empty if only PW is missing. */
  get wantedOwners(): NodeId[] {
    const short = this.#sets.filter(({ covered }) => covered < this.#quorum.w);
    return short.flatMap(({ owners }) => owners.filter((owner) => !this.isCovered(owner)));
  }

  /** Stand-ins that have the record, but do not count: another node keeps it for the same owner. */
  get spares(): readonly NodeId[] {
    return this.#spares === undefined ? nobody : [...this.#spares];
  }

  /** Nodes that have not answered yet, in the order in which they were asked. */
  get waiting(): readonly NodeId[] {
    return [...this.#waiting];
  }

  /** Copies that count for W. With two sets of owners, this is the lower number. */
  get ackedCount(): number {
    return Math.min(...this.#sets.map(({ covered }) => covered));
  }

  /** Owners that count for PW. With two sets of owners, this is the lower number. */
  get ackedOwnerCount(): number {
    return Math.min(...this.#sets.map(({ acked }) => acked));
  }
}

const nobody: readonly NodeId[] = [];

interface OwnerSet {
  readonly owners: readonly NodeId[];
  covered: number;
  acked: number;
}
