import type { NodeId } from "../node-id.ts";
import type { PartitionRoutes } from "../ring/preference-list.ts";
import type { PreferenceList } from "../ring/ring.ts";
import type { KnownRecord } from "../version/context.ts";

/**
 * N, R and W (Dynamo §4.5): how many copies a key has, and how many answers a request waits for.
 *
 * PR and PW say how many of those answers must come from owners, not from stand-ins. With them a client sees
 * its own writes even in a sloppy quorum, but more requests fail.
 */
export interface Quorum {
  readonly n: number;
  readonly r: number;
  readonly w: number;
  readonly pr: number;
  readonly pw: number;
}

export interface QuorumDefaults {
  readonly readQuorum: number;
  readonly writeQuorum: number;
}

export interface QuorumOverrides {
  readonly r: number | undefined;
  readonly w: number | undefined;
  readonly pr: number | undefined;
  readonly pw: number | undefined;
}

type ResolvedQuorum =
  { readonly ok: true; readonly quorum: Quorum } | { readonly ok: false; readonly message: string };

/**
 * `n` is the ring's N, or the number of members if that is smaller. Defaults above it are cut, overrides are
 * refused.
 * @param writeN copies of a write; more than `n` while a change moves them to more owners (quorum.ts)
 */
export function resolveQuorum(
  overrides: QuorumOverrides,
  defaults: QuorumDefaults,
  n: number,
  writeN = n,
): ResolvedQuorum {
  const { r, w, pr, pw } = overrides;
  const problem =
    outOfRange("r", r, 1, n) ??
    outOfRange("w", w, 1, writeN) ??
    outOfRange("pr", pr, 0, n) ??
    outOfRange("pw", pw, 0, writeN);
  if (problem !== undefined) return { ok: false, message: problem };
  return {
    ok: true,
    quorum: {
      n,
      r: Math.max(r ?? Math.min(defaults.readQuorum, n), pr ?? 0),
      w: Math.max(w ?? Math.min(defaults.writeQuorum, writeN), pw ?? 0),
      pr: pr ?? 0,
      pw: pw ?? 0,
    },
  };
}

/** The quorum of a request to a partition with these routes. */
export function resolveQuorumFor(
  { read, writeSets }: PartitionRoutes,
  overrides: QuorumOverrides,
  defaults: QuorumDefaults,
): ResolvedQuorum {
  const writeN = Math.max(writeSets[0]!.owners.length, writeSets[1]?.owners.length ?? 0);
  return resolveQuorum(overrides, defaults, read.owners.length, writeN);
}

/** The quorum of conditional writes: a majority of the owners themselves, whatever R and W are. */
export function majorityQuorum({ read }: PartitionRoutes): QuorumOverrides {
  const majority = Math.floor(read.owners.length / 2) + 1;
  return { r: majority, w: majority, pr: majority, pw: majority };
}

function outOfRange(name: string, value: number | undefined, least: number, n: number): string | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= least && value <= n)) return undefined;
  return `${name}=${value} is not a whole number from ${least} to ${n} (a key of this cluster has ${n} copies)`;
}

/**
 * Counts the votes of one read (Dynamo §4.5). It does no I/O: quorum-read.ts decides which node is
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
export class ReadQuorumTracker {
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
  return vote.kind === "found" && vote.hintFor.length > 0;
}

export interface FoundVote {
  readonly kind: "found";
  readonly digest: Uint8Array;
  /** Undefined if the voter was asked only for its digest. */
  readonly record: Uint8Array | undefined;
  /** See ReplicaRead. */
  readonly known?: KnownRecord | undefined;
  /** The owners for which a stand-in keeps this copy. Empty for an owner and for a previous owner. */
  readonly hintFor: readonly NodeId[];
}

export type Vote = FoundVote | { readonly kind: "not_found" };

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
 * (ring/preference-list.ts), because the change can still end with either. A set with fewer than W owners needs a copy
 * for each of them. That happens when a cluster grows from fewer members than N.
 */
export class WriteQuorumTracker {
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
