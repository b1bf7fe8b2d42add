import { type CoreError, coreError } from "../../errors.ts";
import type { NodeId } from "../../node-id.ts";
import type { PartitionRoutes } from "../../ring/preference-list.ts";
import type { PreferenceList, Ring } from "../../ring/ring.ts";
import type { EncodedRecord } from "../../version/context.ts";

/**
 * Quorum arithmetic without I/O: resolves the quorum of a request, and counts read responses and write
 * acknowledgments toward it.
 */

/**
 * N, R and W (Dynamo §4.5): how many replicas a key has, and how many responses a read or write waits for.
 *
 * PR and PW specify how many of those responses must come from owners rather than fallback nodes. They let a
 * client read its own writes despite sloppy quorums, at the cost of availability.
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

type ResolvedQuorum = Quorum | CoreError<"invalid_quorum">;

/**
 * Resolves and validates a quorum. Defaults above `n` are clamped, but overrides above it are rejected.
 * @param n the ring's N, or the number of members if that is smaller
 * @param writeN the number of replicas of a write, which exceeds `n` while a ring change adds owners
 */
export function resolveQuorum(
  overrides: QuorumOverrides,
  defaults: QuorumDefaults,
  n: number,
  writeN = n,
): ResolvedQuorum {
  const { r, w, pr, pw } = overrides;
  const error =
    checkRange("r", r, 1, n) ??
    checkRange("w", w, 1, writeN) ??
    checkRange("pr", pr, 0, n) ??
    checkRange("pw", pw, 0, writeN);
  if (error !== undefined) return coreError("invalid_quorum", error);
  return {
    n,
    r: Math.max(r ?? Math.min(defaults.readQuorum, n), pr ?? 0),
    w: Math.max(w ?? Math.min(defaults.writeQuorum, writeN), pw ?? 0),
    pr: pr ?? 0,
    pw: pw ?? 0,
  };
}

const USUAL_REPLICAS = 3;
/** The ID that `dynamokv local run` and `dynamokv dev` give a cluster (cli/local/layout.ts). */
const TEST_CLUSTER_ID = /^testonly[\da-f]{8}$/;

/**
 * Lets an application that is written for three replicas run on a test cluster with fewer: there, a quorum of up to
 * three means all replicas. Any other cluster must refuse it, because the client would not get the copies it asked for.
 */
export function fitOverrides(overrides: QuorumOverrides, { clusterId, parameters }: Ring): QuorumOverrides {
  const { replicas } = parameters;
  if (replicas >= USUAL_REPLICAS || !TEST_CLUSTER_ID.test(clusterId)) return overrides;
  const fit = (count: number | undefined): number | undefined =>
    count !== undefined && count <= USUAL_REPLICAS ? Math.min(count, replicas) : count;
  return { r: fit(overrides.r), w: fit(overrides.w), pr: fit(overrides.pr), pw: fit(overrides.pw) };
}

/** Resolves the quorum of a request to a partition with these routes. */
export function resolveQuorumFor(
  { read, writeSets }: PartitionRoutes,
  overrides: QuorumOverrides,
  defaults: QuorumDefaults,
): ResolvedQuorum {
  const writeN = Math.max(writeSets[0]!.owners.length, writeSets[1]?.owners.length ?? 0);
  return resolveQuorum(overrides, defaults, read.owners.length, writeN);
}

/**
 * How many of these owners a conditional request needs. That includes R and W, so that it overlaps with plain requests
 * wherever those overlap with each other.
 */
export function majorityOf(owners: readonly NodeId[], { r, w }: Pick<Quorum, "r" | "w">): number {
  return Math.min(owners.length, Math.max(Math.floor(owners.length / 2) + 1, r, w));
}

function checkRange(name: string, value: number | undefined, min: number, n: number): string | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= min && value <= n)) return undefined;
  return `${name}=${value} must be an integer from ${min} to ${n} (keys in this cluster have ${n} replicas)`;
}

/**
 * Counts the responses to one read (Dynamo §4.5), while read-round.ts decides which nodes to query. These responses
 * count toward R:
 *
 * - an owner's record or not-found;
 * - a record that a fallback node holds as a hint for an owner that is down, once for each such owner;
 * - any other response from a non-owner, but only after all healthy owners have responded.
 *
 * The last rule exists because a fallback node that never saw the key knows nothing about it, and two of them could
 * form a quorum without the owner that has it. Likewise, a previous owner and a hint whose owner is back receive no
 * new writes. Together with an owner that has missed the latest write, such a copy would form a quorum without the
 * two owners that have the write and are merely slow.
 *
 * If a healthy owner fails to respond, because its send window is full or its row is corrupt, responses of the third
 * kind do not count: unavailable is not the same as not found. The same applies if an owner returns a digest and then
 * fails to send the record.
 *
 * Corrupt rows, errors and timeouts never count. Neither does a recovering node, because it may lack writes that it
 * once acknowledged, although the records that it does have are merged into the result. If neither it nor any other
 * node has the key, the result is unknown.
 */
export class ReadQuorumTracker {
  readonly #quorum: Pick<Quorum, "r" | "pr">;
  readonly #owners: readonly NodeId[];
  #healthyOwners: readonly NodeId[];
  readonly #waiting = new Set<NodeId>();
  readonly #responses = new Map<NodeId, ReadResponse>();
  /** Records from recovering nodes. They are merged into the result but do not count toward R. */
  #recoveringRecords: Map<NodeId, FoundResponse> | undefined;
  /** Recovering nodes that do not have the key, possibly because they lost it. */
  #recoveringMisses: Set<NodeId> | undefined;

  constructor(
    quorum: Pick<Quorum, "r" | "pr">,
    { owners, healthyOwners }: { owners: readonly NodeId[]; healthyOwners: readonly NodeId[] },
  ) {
    this.#quorum = quorum;
    this.#owners = owners;
    this.#healthyOwners = healthyOwners;
  }

  recordSent(node: NodeId): void {
    this.#waiting.add(node);
  }

  recordResponse(node: NodeId, response: ReadResponse): void {
    this.#waiting.delete(node);
    this.#responses.set(node, response);
  }

  /** Records the response of a recovering node. `found` is undefined if it does not have the key. */
  recordRecovering(node: NodeId, found: FoundResponse | undefined): void {
    this.recordFailure(node);
    if (found === undefined) (this.#recoveringMisses ??= new Set()).add(node);
    else (this.#recoveringRecords ??= new Map()).set(node, found);
  }

  /** Stops waiting for owners that are now marked down. If one responds anyway, it still counts. */
  dropUnhealthyOwners(isHealthy: (node: NodeId) => boolean): void {
    this.#healthyOwners = this.#healthyOwners.filter((owner) => isHealthy(owner));
  }

  /**
   * The node timed out, failed, has a corrupt row, or returned a digest and then failed to send the record.
   */
  recordFailure(node: NodeId): void {
    this.#waiting.delete(node);
    this.#responses.delete(node);
    this.#recoveringRecords?.delete(node);
  }

  get reached(): boolean {
    let counted = 0;
    let ownerResponses = 0;
    let otherResponses = 0;
    const replaced: NodeId[] = [];
    for (const [node, response] of this.#responses) {
      const isOwner = this.#owners.includes(node);
      if (isOwner) ownerResponses += 1;
      if (isOwner || this.#standsInForOwner(response, replaced)) counted += 1;
      else otherResponses += 1;
    }
    if (counted < this.#quorum.r && otherResponses > 0 && this.#allOwnersResponded())
      counted += otherResponses;
    return counted >= this.#quorum.r && ownerResponses >= this.#quorum.pr;
  }

  get ownersResponded(): number {
    let count = 0;
    for (const node of this.#responses.keys()) if (this.#owners.includes(node)) count += 1;
    return count;
  }

  get waiting(): ReadonlySet<NodeId> {
    return this.#waiting;
  }

  get responses(): ReadonlyMap<NodeId, ReadResponse> {
    return this.#responses;
  }

  /** Visits every replica that was found, including those of recovering nodes. */
  forEachFound(visit: (node: NodeId, found: FoundResponse) => void): void {
    this.#responses.forEach((response, node) => response.kind === "found" && visit(node, response));
    this.#recoveringRecords?.forEach((found, node) => visit(node, found));
  }

  /** Whether the response is a hint for an owner that is down and not yet in `replaced`. If so, adds that owner. */
  #standsInForOwner(response: ReadResponse, replaced: NodeId[]): boolean {
    if (response.kind !== "found") return false;
    const isDown = (owner: NodeId): boolean =>
      this.#owners.includes(owner) && !this.#healthyOwners.includes(owner);
    const owner = response.hintFor.find((each) => isDown(each) && !replaced.includes(each));
    if (owner !== undefined) replaced.push(owner);
    return owner !== undefined;
  }

  /** A recovering owner's not-found counts as a response only if another node has the key. */
  #allOwnersResponded(): boolean {
    for (const owner of this.#healthyOwners) {
      if (this.#responses.has(owner) || this.#recoveringRecords?.has(owner)) continue;
      if (!this.#recoveringMisses?.has(owner) || !this.#isKeyFound()) return false;
    }
    return true;
  }

  #isKeyFound(): boolean {
    if ((this.#recoveringRecords?.size ?? 0) > 0) return true;
    for (const response of this.#responses.values()) if (response.kind === "found") return true;
    return false;
  }
}

export interface FoundResponse {
  readonly kind: "found";
  readonly digest: Uint8Array;
  /** Undefined if only the digest was requested. */
  readonly record: Uint8Array | undefined;
  /** See `ReplicaRead`. */
  readonly cached?: EncodedRecord | undefined;
  /**
   * The owners for which a fallback node holds this record as a hint. Empty for current and previous owners.
   */
  readonly hintFor: readonly NodeId[];
}

export type ReadResponse = FoundResponse | { readonly kind: "not_found" };

/** A record on one node: the node's own replica if `owner` is `node`, and otherwise a hint for `owner`. */
export interface Copy {
  readonly node: NodeId;
  readonly owner: NodeId;
}

type ReplicaSet = Pick<PreferenceList, "owners">;

/**
 * Counts the durable acknowledgments of one write (Dynamo §4.5), modeled on Riak's put core.
 *
 * A write needs W copies that are on distinct nodes and for distinct owners, so that it is on W nodes both
 * before and after hinted handoff. Hints do not count toward PW.
 *
 * While a ring change moves the partition, the write needs W and PW in both the old and the new replica set
 * (ring/preference-list.ts), because the change can still end with either. A set with fewer than W owners
 * needs a copy for each of them, which happens when a cluster grows from fewer than N members.
 */
export class WriteQuorumTracker {
  readonly #quorum: Pick<Quorum, "w" | "pw">;
  readonly #sets: readonly ReplicaSet[];
  readonly #stored: Copy[] = [];
  /** Set when the write has failed: for each owner, why it did not acknowledge (quorum-failure.ts). */
  ownerFailures: readonly (string | undefined)[] = [];

  constructor(quorum: Pick<Quorum, "w" | "pw">, sets: readonly ReplicaSet[]) {
    this.#quorum = quorum;
    this.#sets = sets;
  }

  /** Records that the node stored the record durably, as its own replica or as a hint for `owner`. */
  recordAck(node: NodeId, owner = node): void {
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

  /** The number of copies that count toward W. With two replica sets, it is the lower of the two. */
  get ackedCount(): number {
    return Math.min(...this.#sets.map((set) => matchCopies(set, this.#stored).length));
  }

  /** The number of owners that count toward PW. With two replica sets, it is the lower of the two. */
  get ackedOwnerCount(): number {
    return Math.min(...this.#sets.map((set) => this.#countOwners(set)));
  }

  #countOwners({ owners }: ReplicaSet): number {
    return this.#stored.filter(({ node, owner }) => node === owner && owners.includes(node)).length;
  }
}

/**
 * Whether the copy can count in this replica set. An owner of the set counts only with its own replica. Otherwise:
 * owner A holds a hint for B, D holds one for A, and they count as two. D delivers its hint, and both copies are on A's
 * disk.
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
