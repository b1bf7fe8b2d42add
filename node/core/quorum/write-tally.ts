import type { NodeId } from "../node-id.ts";
import type { PreferenceList } from "../ring/ring.ts";
import type { Quorum } from "./quorum.ts";

/** A record on one node: the node's own replica if `owner` is `node`, and otherwise a hint for `owner`. */
export interface Copy {
  readonly node: NodeId;
  readonly owner: NodeId;
}

type ReplicaSet = Pick<PreferenceList, "owners">;

/**
 * Counts the durable acknowledgements of one write (Dynamo §4.5; after Riak's put core). It does no I/O.
 *
 * A write needs W copies that are on distinct nodes and for distinct owners, so that it is on W nodes both
 * before and after hinted handoff. Hints do not count for PW.
 *
 * While a ring change moves the partition, the write needs W and PW in the old and in the new replica set
 * (ring/routes.ts), because the change can still end with either. A set with fewer than W owners needs a copy
 * for each of them. That happens when a cluster grows from fewer members than N.
 */
export class WriteTally {
  readonly #quorum: Pick<Quorum, "w" | "pw">;
  readonly #sets: readonly ReplicaSet[];
  readonly #stored: Copy[] = [];

  constructor(quorum: Pick<Quorum, "w" | "pw">, sets: readonly ReplicaSet[]) {
    this.#quorum = quorum;
    this.#sets = sets;
  }

  /** The node has the record on stable storage, for itself or as a hint for `owner`. */
  acked(node: NodeId, owner = node): void {
    if (!this.#stored.some((copy) => copy.node === node && copy.owner === owner))
      this.#stored.push({ node, owner });
  }

  get reached(): boolean {
    const { pw } = this.#quorum;
    return this.#sets.every(
      (set) => this.hasW(set) && (pw === 0 || this.#countOwners(set) >= Math.min(pw, set.owners.length)),
    );
  }

  hasW(set: ReplicaSet): boolean {
    const needed = Math.min(this.#quorum.w, set.owners.length);
    return this.#stored.length >= needed && matchCopies(set, this.#stored).length >= needed;
  }

  /** Copies that count for W. With two replica sets, this is the lower number. */
  get ackedCount(): number {
    return Math.min(...this.#sets.map((set) => matchCopies(set, this.#stored).length));
  }

  /** Owners that count for PW. With two replica sets, this is the lower number. */
  get ackedOwnerCount(): number {
    return Math.min(...this.#sets.map((set) => this.#countOwners(set)));
  }

  #countOwners({ owners }: ReplicaSet): number {
    return this.#stored.filter(({ node, owner }) => node === owner && owners.includes(node)).length;
  }
}

/**
 * Whether the copy can count in this replica set. An owner of the set counts only with its own replica: its
 * hint for one owner and another node's hint for itself would end up on one disk during handoff.
 */
export function belongsTo({ owners }: ReplicaSet, { node, owner }: Copy): boolean {
  return owners.includes(owner) && (node === owner || !owners.includes(node));
}

/**
 * A largest subset of the copies of this replica set in which no node and no owner occurs twice: a maximum
 * bipartite matching, by augmenting paths (Kuhn's algorithm). It includes every owner's own replica, so that
 * only fallback nodes are left over. `copies` must not contain duplicates.
 */
export function matchCopies<C extends Copy>(set: ReplicaSet, copies: readonly C[]): C[] {
  const matched = copies.filter(({ node, owner }) => node === owner && set.owners.includes(owner));
  if (matched.length === copies.length) return matched;
  const cover = (owner: NodeId, visited: NodeId[]): boolean =>
    copies.some((copy) => {
      if (copy.owner !== owner || visited.includes(copy.node) || !belongsTo(set, copy)) return false;
      visited.push(copy.node);
      const taken = matched.findIndex(({ node }) => node === copy.node);
      if (taken >= 0 && !cover(matched[taken]!.owner, visited)) return false;
      matched[taken >= 0 ? taken : matched.length] = copy;
      return true;
    });
  for (const owner of set.owners) if (!matched.some((copy) => copy.owner === owner)) cover(owner, []);
  return matched;
}
