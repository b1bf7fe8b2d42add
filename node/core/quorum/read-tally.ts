import type { NodeId } from "../node-id.ts";
import type { KnownRecord } from "../version/known-record.ts";
import type { Quorum } from "./quorum.ts";

/**
 * Counts the votes of one read (Dynamo §4.5). It does no I/O: coordinator/read-round.ts decides which node is
 * asked next. These answers count for R:
 *
 * - an owner's record or not-found;
 * - a stand-in's record that it keeps for an owner;
 * - any other answer of a non-owner, but only after all owners that are believed healthy have answered.
 *
 * The last rule has two reasons. A stand-in that never saw the key knows nothing, and two of them could
 * outvote the owner that has it. A previous owner still has its copy after a ring change, but it gets no new
 * writes.
 *
 * If a healthy owner cannot answer, because its window is full or its row is damaged, the third kind does not
 * count: "not now" is not "not found". The same is true if an owner votes with a digest and then cannot send
 * the record.
 *
 * Corrupt rows, failures and silence never count. A recovering node does not count either: it has lost data,
 * and may lack writes that it once acknowledged. The records that it does have are part of the answer. If it
 * has nothing and no other node has anything, the answer is unknown.
 */
export class ReadTally {
  readonly #quorum: Pick<Quorum, "r" | "pr">;
  readonly #owners: readonly NodeId[];
  #healthyOwners: readonly NodeId[];
  readonly #waiting = new Set<NodeId>();
  readonly #votes = new Map<NodeId, Vote>();
  /** Records of recovering nodes. They are part of the answer, but do not count for R. */
  #extras: Map<NodeId, FoundVote> | undefined;
  /** Recovering nodes that have nothing under the key. They may have lost it. */
  #forgetful: Set<NodeId> | undefined;

  constructor(
    quorum: Pick<Quorum, "r" | "pr">,
    { owners, healthyOwners }: { owners: readonly NodeId[]; healthyOwners: readonly NodeId[] },
  ) {
    this.#quorum = quorum;
    this.#owners = owners;
    this.#healthyOwners = healthyOwners;
  }

  asked(node: NodeId): void {
    this.#waiting.add(node);
  }

  voted(node: NodeId, vote: Vote): void {
    this.#waiting.delete(node);
    this.#votes.set(node, vote);
  }

  /** A recovering node answered. `found` is undefined if it has nothing. */
  shown(node: NodeId, found: FoundVote | undefined): void {
    this.lost(node);
    if (found === undefined) (this.#forgetful ??= new Set()).add(node);
    else (this.#extras ??= new Map()).set(node, found);
  }

  /** Stops waiting for owners that are now believed down. If one still answers, its vote counts. */
  dropUnhealthyOwners(isHealthy: (node: NodeId) => boolean): void {
    this.#healthyOwners = this.#healthyOwners.filter((owner) => isHealthy(owner));
  }

  /**
   * The node was silent, failed, or has a corrupt row. Or it voted by digest and could not send the record.
   */
  lost(node: NodeId): void {
    this.#waiting.delete(node);
    this.#votes.delete(node);
    this.#extras?.delete(node);
  }

  get reached(): boolean {
    let counted = 0;
    let ownerVotes = 0;
    let ignorant = 0;
    for (const [node, vote] of this.#votes) {
      const isOwner = this.#owners.includes(node);
      if (isOwner) ownerVotes += 1;
      if (isOwner || isHint(vote)) counted += 1;
      else ignorant += 1;
    }
    if (counted < this.#quorum.r && ignorant > 0 && this.#allOwnersHeard()) counted += ignorant;
    return counted >= this.#quorum.r && ownerVotes >= this.#quorum.pr;
  }

  get ownersAnswered(): number {
    let count = 0;
    for (const node of this.#votes.keys()) if (this.#owners.includes(node)) count += 1;
    return count;
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  get votes(): ReadonlyMap<NodeId, Vote> {
    return this.#votes;
  }

  /** Every copy that was found, also those of recovering nodes. */
  forEachFound(visit: (node: NodeId, found: FoundVote) => void): void {
    this.#votes.forEach((vote, node) => vote.kind === "found" && visit(node, vote));
    this.#extras?.forEach((found, node) => visit(node, found));
  }

  /**
   * True if all healthy owners have answered. "Nothing" from a recovering one counts if another has the key.
   */
  #allOwnersHeard(): boolean {
    for (const owner of this.#healthyOwners) {
      if (this.#votes.has(owner) || this.#extras?.has(owner)) continue;
      if (!this.#forgetful?.has(owner) || !this.#somethingIsFound()) return false;
    }
    return true;
  }

  #somethingIsFound(): boolean {
    if ((this.#extras?.size ?? 0) > 0) return true;
    for (const vote of this.#votes.values()) if (vote.kind === "found") return true;
    return false;
  }
}

function isHint(vote: Vote): boolean {
  return vote.kind === "found" && vote.keptFor.length > 0;
}

export interface FoundVote {
  readonly kind: "found";
  readonly digest: Uint8Array;
  /** Undefined if the voter was asked only for its digest. */
  readonly record: Uint8Array | undefined;
  /** See ReplicaRead. */
  readonly known?: KnownRecord | undefined;
  /** The owners for which a stand-in keeps this copy. Empty for an owner and for a previous owner. */
  readonly keptFor: readonly NodeId[];
}

export type Vote = FoundVote | { readonly kind: "not_found" };
