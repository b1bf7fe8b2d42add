import { invariant } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { RingMember } from "./ring.ts";

/**
 * The claim algorithm, which assigns partitions to members (Dynamo §6.2, strategy 3: Q equal partitions, Q/S
 * for each of S nodes).
 *
 * In this module, the *owner* of a partition is the one member that claims it: its primary. The partition's N
 * owners, as the word is used elsewhere, are derived from these claims in preference-list.ts.
 *
 * Each member has a quota. Loads differ by at most one within a zone, and across zones of equal size. A new
 * ring is laid out from scratch. In a changed ring, partitions move from members that left or exceed their
 * quota to members below their quota. Nothing else moves, except for the repairs described below.
 *
 * A *spacing violation* is a pair of partitions less than N apart that have the same owner or, with at least
 * N zones, owners in the same zone. With fewer zones, a run of N consecutive partitions that misses a zone is
 * a violation too. The walk in preference-list.ts skips over violations, so they skew the distribution of
 * replicas but never reduce their number.
 *
 * A new ring has no violations if the quotas allow it (see `layOut` for the proof), which is the case if:
 *
 * - there are no zones and ceil(Q/S) ≤ floor(Q/N), or
 * - there are at least N zones and no zone's quota exceeds floor(Q/N).
 *
 * After a change, violations are repaired by swapping owners, with at most `maxRepairMoves` extra moves.
 *
 * The result is deterministic and does not depend on the order of `members`.
 */

interface ClaimInput {
  /** Q, which must be at least N. */
  readonly partitions: number;
  /** N. */
  readonly replicas: number;
  /** The members of the new ring: at least one, in any order, with distinct IDs. */
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
  /** The current owner of each partition. IDs that are not in `members` have left the ring. */
  readonly previousOwners?: readonly NodeId[];
  /** Limits the extra moves for repairs to this fraction of the required moves. Default: `maxRepairMoves`. */
  readonly maxRepairRatio?: number;
}

/** Returns the owner of each partition, as an index into the members sorted by ID. */
export function claim({
  partitions,
  replicas,
  members,
  previousOwners,
  maxRepairRatio,
}: ClaimInput): number[] {
  const sorted = [...members].sort((a, b) => (a.id < b.id ? -1 : 1));
  invariant(sorted.length > 0, "a claim requires at least one member");
  invariant(
    new Set(sorted.map(({ id }) => id)).size === sorted.length,
    "a claim lists the same member twice",
  );
  invariant(
    previousOwners === undefined || previousOwners.length === partitions,
    `${previousOwners?.length} previous owners for ${partitions} partitions`,
  );
  const indexOf = new Map(sorted.map(({ id }, index) => [id, index]));
  const initialOwners =
    previousOwners?.map((id) => indexOf.get(id) ?? UNOWNED) ?? new Array<number>(partitions).fill(UNOWNED);
  const plan = new ClaimPlan({ replicas, zones: sorted.map(({ zone }) => zone), owners: initialOwners });
  const quotas = planQuotas(plan);
  if (initialOwners.every((owner) => owner === UNOWNED)) layOut(plan, quotas);
  else moveToQuotas(plan, quotas);
  repairViolations(
    plan,
    maxRepairRatio === undefined ? maxRepairMoves(plan) : Math.floor(maxRepairRatio * plan.moves()),
  );
  return plan.owners();
}

/**
 * Lays out a new ring. Picture the ring cut into k = floor(Q/N) rows of at least N partitions, stacked into a
 * grid. The grid is filled column by column, one group after another, largest first. A group is a zone, or a
 * single member if there is only one zone.
 *
 * A group with quota q ≤ k then never appears twice within N partitions:
 *
 * - Within a column it appears once per row. Rows are at least N long, including the wraparound from the last
 *   row to the first.
 * - A group may continue at the top of the next column. In that case q < k, because groups with q = k come
 *   first and fill whole columns. It therefore ends at least two rows above the row where it started, and
 *   those two positions are at least 2N−1 apart.
 * - The distance from the bottom of one column to the top of the next is one more than a row.
 *
 * Each zone's partitions are then distributed round-robin among its members.
 */
function layOut(plan: ClaimPlan, quotas: Int32Array): void {
  const byZone = plan.zoneCount > 1;
  const groups = byZone ? zoneMembers(plan) : Array.from(quotas, (_, member) => [member]);
  const quotaOf = (members: readonly number[]) => members.reduce((sum, member) => sum + quotas[member]!, 0);
  const queue = groups
    .map((members) => ({ members, quota: quotaOf(members) }))
    .sort((a, b) => b.quota - a.quota)
    .flatMap(({ members, quota }) => new Array<readonly number[]>(quota).fill(members));
  const order = gridColumns(plan);
  const membersAt: (readonly number[])[] = [];
  queue.forEach((members, i) => (membersAt[order[i]!] = members));
  assignRoundRobin(plan, membersAt, quotas);
}

function zoneMembers(plan: ClaimPlan): number[][] {
  const zones: number[][] = Array.from({ length: plan.zoneCount }, () => []);
  plan.zoneOf.forEach((zone, member) => zones[zone]!.push(member));
  return zones;
}

/** Returns the partitions in column-major order of the grid. */
function gridColumns(plan: ClaimPlan): number[] {
  const { partitionCount, span } = plan;
  const rows =
    plan.hasEnoughZones || plan.zoneCount === 1
      ? Math.floor(partitionCount / span)
      : Math.ceil(partitionCount / span);
  const starts: number[] = [];
  for (let row = 0, start = 0; row < rows; row++) {
    starts.push(start);
    start += Math.floor((partitionCount - row - 1) / rows) + 1;
  }
  const order: number[] = [];
  for (let column = 0; order.length < partitionCount; column++) {
    for (let row = 0; row < rows; row++) {
      const at = starts[row]! + column;
      if (at < (starts[row + 1] ?? partitionCount)) order.push(at);
    }
  }
  return order;
}

/** In ring order, assigns each partition to the next member of its zone that has quota left. */
function assignRoundRobin(
  plan: ClaimPlan,
  membersAt: readonly (readonly number[])[],
  quotas: Int32Array,
): void {
  const remaining = Int32Array.from(quotas);
  const cursors = new Map<readonly number[], number>();
  membersAt.forEach((members, partition) => {
    let cursor = cursors.get(members) ?? 0;
    while (remaining[members[cursor % members.length]!] === 0) cursor++;
    const member = members[cursor % members.length]!;
    remaining[member]!--;
    cursors.set(members, cursor + 1);
    plan.setOwner(partition, member);
  });
}

/**
 * Brings every member to its quota with the fewest moves. A partition moves only if its owner has left or
 * exceeds its quota, and only to a member below its quota.
 *
 * A member that gains T partitions takes them about Q/T apart, each where it adds the fewest violations. This
 * also spreads the replicas, because a partition is replicated on the owners of the next N−1 partitions.
 */
function moveToQuotas(plan: ClaimPlan, quotas: Int32Array): void {
  const surplus = computeSurplus(plan, quotas);
  const loads = plan.loads();
  const gainers = Array.from(quotas, (quota, member) => ({ member, gain: quota - loads[member]! }))
    .filter(({ gain }) => gain > 0)
    .sort((a, b) => b.gain - a.gain || a.member - b.member);
  gainers.forEach(({ member, gain }, index) => {
    const stride = plan.partitionCount / gain;
    const first = Math.floor((stride * index) / gainers.length);
    for (let i = 0; i < gain; i++) {
      const target = Math.floor(first + i * stride) % plan.partitionCount;
      const partition = findBestPartition(plan, { member, target, surplus });
      const donor = plan.ownerOf(partition);
      if (donor !== UNOWNED) surplus[donor]!--;
      plan.setOwner(partition, member);
    }
  });
}

/** Returns how many partitions each member owns beyond its quota. */
function computeSurplus(plan: ClaimPlan, quotas: Int32Array): Int32Array {
  return plan.loads().map((load, member) => Math.max(0, load - quotas[member]!));
}

interface PlacementRequest {
  readonly member: number;
  /** The ideal position of the partition on the ring. */
  readonly target: number;
  readonly surplus: Int32Array;
}

/**
 * Finds the available partition that adds the fewest violations. Ties go to an unowned partition first, and
 * then to the one nearest the target.
 */
function findBestPartition(plan: ClaimPlan, { member, target, surplus }: PlacementRequest): number {
  let best = -1;
  let bestScore = Infinity;
  let bestDistance = Infinity;
  for (let partition = 0; partition < plan.partitionCount; partition++) {
    const owner = plan.ownerOf(partition);
    if (owner !== UNOWNED && !surplus[owner]) continue;
    const score =
      plan.violationScore(partition, member) -
      (owner === UNOWNED ? 0 : plan.violationScore(partition, owner));
    if (score > bestScore) continue;
    const offset = Math.abs(partition - target);
    const ringDistance = Math.min(offset, plan.partitionCount - offset);
    const distance = owner === UNOWNED ? ringDistance - plan.partitionCount : ringDistance;
    if (score === bestScore && distance >= bestDistance) continue;
    best = partition;
    bestScore = score;
    bestDistance = distance;
  }
  return best;
}

/**
 * Computes how many partitions each member should own. The ring is divided among the zones in proportion to
 * their size, and each zone's share is divided evenly among its members. Remainders go to those that already
 * own the most, so that they do not move.
 *
 * Zone shares are bounded to keep replicas in different zones. With at least N zones, no zone may have more
 * than floor(Q/N) partitions. With fewer zones, each needs ceil(Q/N), or some run of N partitions would miss
 * it.
 */
function planQuotas(plan: ClaimPlan): Int32Array {
  const loads = plan.loads();
  const zones = Array.from({ length: plan.zoneCount }, () => ({ members: [] as number[], load: 0 }));
  plan.zoneOf.forEach((zone, member) => {
    zones[zone]!.members.push(member);
    zones[zone]!.load += loads[member]!;
  });
  const shares = zoneShares(
    plan,
    zones.map(({ members }) => members.length),
  );
  const zoneQuotas = roundToTotal(
    shares,
    zones.map(({ load }) => load),
    plan.partitionCount,
  );
  const quotas = new Int32Array(plan.memberCount);
  zones.forEach(({ members }, zone) => {
    const even = members.map(() => zoneQuotas[zone]! / members.length);
    const rounded = roundToTotal(
      even,
      members.map((member) => loads[member]!),
      zoneQuotas[zone]!,
    );
    members.forEach((member, i) => (quotas[member] = rounded[i]!));
  });
  return quotas;
}

/** Returns each zone's fractional share of the Q partitions, proportional to `sizes` within the bounds. */
function zoneShares(plan: ClaimPlan, sizes: readonly number[]): number[] {
  const { partitionCount: total, span, zoneCount } = plan;
  const maxShare = plan.hasEnoughZones ? Math.max(Math.floor(total / span), total / zoneCount) : total;
  const minShare = plan.hasEnoughZones ? 0 : Math.min(Math.ceil(total / span), total / zoneCount);
  const fixed = new Map<number, number>();
  for (;;) {
    const free = sizes.map((_, zone) => zone).filter((zone) => !fixed.has(zone));
    const remaining = total - [...fixed.values()].reduce((sum, share) => sum + share, 0);
    const weight = free.reduce((sum, zone) => sum + sizes[zone]!, 0);
    const shareOf = (zone: number) => (remaining * sizes[zone]!) / weight;
    const outOfBounds = free.filter((zone) => shareOf(zone) > maxShare || shareOf(zone) < minShare);
    if (outOfBounds.length === 0) return sizes.map((_, zone) => fixed.get(zone) ?? shareOf(zone));
    for (const zone of outOfBounds) fixed.set(zone, shareOf(zone) > maxShare ? maxShare : minShare);
  }
}

/** Rounds the shares so that they sum to `total`. Those with the highest load are rounded up first. */
function roundToTotal(shares: readonly number[], loads: readonly number[], total: number): number[] {
  const rounded = shares.map((share) => Math.floor(share + 1e-9));
  const candidates = shares
    .map((share, index) => ({
      index,
      excess: loads[index]! - rounded[index]!,
      remainder: share - rounded[index]!,
    }))
    .filter(({ remainder }) => remainder > 1e-9)
    .sort((a, b) => b.excess - a.excess || b.remainder - a.remainder || a.index - b.index);
  const missing = total - rounded.reduce((sum, part) => sum + part, 0);
  for (const { index } of candidates.slice(0, missing)) rounded[index]!++;
  return rounded;
}

/** Marks a partition without an owner. `ClaimPlan` uses indexes: members sorted by ID, zones by name. */
const UNOWNED = -1;

class ClaimPlan {
  /** min(N, members): this many consecutive partitions should have distinct owners. */
  readonly span: number;
  readonly partitionCount: number;
  readonly memberCount: number;
  readonly zoneCount: number;
  /** The zone of each member. Zones are numbered in order of name. */
  readonly zoneOf: Int32Array;
  /** The owners before the claim. */
  readonly previous: Int32Array;
  readonly #owners: Int32Array;

  constructor({
    replicas,
    zones,
    owners,
  }: {
    replicas: number;
    zones: readonly string[];
    owners: readonly number[];
  }) {
    const names = [...new Set(zones)].sort((a, b) => (a < b ? -1 : 1));
    const numberOf = new Map(names.map((name, index) => [name, index]));
    this.zoneOf = Int32Array.from(zones, (zone) => numberOf.get(zone)!);
    this.zoneCount = names.length;
    this.memberCount = zones.length;
    this.partitionCount = owners.length;
    this.span = Math.min(replicas, zones.length, owners.length);
    this.#owners = Int32Array.from(owners);
    this.previous = Int32Array.from(owners);
  }

  ownerOf(partition: number): number {
    return this.#owners[partition]!;
  }

  setOwner(partition: number, member: number): void {
    this.#owners[partition] = member;
  }

  owners(): number[] {
    return [...this.#owners];
  }

  /** The number of partitions whose owner has changed since the start of the claim. */
  moves(): number {
    return this.#owners.filter((owner, partition) => owner !== this.previous[partition]).length;
  }

  /** Whether there are enough zones to place N consecutive partitions in N different ones. */
  get hasEnoughZones(): boolean {
    return this.zoneCount >= this.span;
  }

  /** The number of partitions that each member owns. */
  loads(): Int32Array {
    const loads = new Int32Array(this.memberCount);
    for (const owner of this.#owners) if (owner !== UNOWNED) loads[owner]!++;
    return loads;
  }

  /**
   * Scores the spacing violations that `partition` would have if `member` owned it; 0 means none. The score
   * is a sum over the partitions less than N away:
   *
   * - A partition with the same owner counts 2.
   * - With at least N zones, a different owner in the same zone counts 1.
   * - With fewer zones, each run of N partitions counts the number of zones that it misses.
   *
   * Unowned partitions never count.
   */
  violationScore(partition: number, member: number): number {
    const zone = this.zoneOf[member]!;
    let score = 0;
    for (let distance = 1; distance < this.span; distance++) {
      score += this.#pairScore(this.#at(partition + distance), member, zone);
      score += this.#pairScore(this.#at(partition - distance), member, zone);
    }
    return this.hasEnoughZones ? score : score + this.#missedZones(partition, zone);
  }

  #pairScore(neighbor: number, member: number, zone: number): number {
    if (neighbor === UNOWNED) return 0;
    if (neighbor === member) return 2;
    return this.hasEnoughZones && this.zoneOf[neighbor] === zone ? 1 : 0;
  }

  /**
   * Over all runs of N that include this partition, counts the missing zones that no unowned slot can fill.
   */
  #missedZones(partition: number, zone: number): number {
    if (this.zoneCount === 1) return 0;
    let missed = 0;
    for (let start = partition - this.span + 1; start <= partition; start++) {
      let seen = 1 << zone;
      let unowned = 0;
      for (let i = start; i < start + this.span; i++) {
        const owner = this.#at(i);
        if (i === partition) continue;
        if (owner === UNOWNED) unowned++;
        else seen |= 1 << this.zoneOf[owner]!;
      }
      missed += Math.max(0, this.zoneCount - popCount(seen) - unowned);
    }
    return missed;
  }

  #at(position: number): number {
    const count = this.partitionCount;
    return this.#owners[position < 0 ? position + count : position >= count ? position - count : position]!;
  }
}

function popCount(mask: number): number {
  let count = 0;
  for (let remainder = mask; remainder !== 0; remainder &= remainder - 1) count++;
  return count;
}

/**
 * Repairs spacing violations, both new and preexisting, by swapping the owners of two partitions whenever
 * that lowers the score. Swaps leave the loads unchanged.
 *
 * Partitions that are moving anyway are swapped for free; at most `maxMoves` others move. The loop terminates
 * because every swap lowers the total score.
 */
function repairViolations(plan: ClaimPlan, maxMoves: number): void {
  if (plan.memberCount <= plan.span) return;
  const budget = { moves: maxMoves, evaluations: MAX_EVALUATIONS };
  for (let progress = true; progress;) {
    progress = false;
    for (let partition = 0; partition < plan.partitionCount; partition++) {
      if (plan.violationScore(partition, plan.ownerOf(partition)) === 0) continue;
      if (budget.evaluations <= 0) return;
      const other = findBestSwap(plan, partition, budget);
      if (other === undefined) continue;
      swapOwners(plan, partition, other);
      progress = true;
    }
  }
}

/** Bounds the search to a few hundred milliseconds. Only unavoidable violations make it run that long. */
const MAX_EVALUATIONS = 2_000_000;

/** The default limit on moves beyond those that the change requires: one member's share of the ring. */
function maxRepairMoves(plan: Pick<ClaimPlan, "partitionCount" | "memberCount">): number {
  return Math.ceil(plan.partitionCount / plan.memberCount);
}

interface Budget {
  moves: number;
  evaluations: number;
}

/**
 * Finds the swap that lowers the score most, with ties going to fewer moves, and charges it to the budget.
 */
function findBestSwap(plan: ClaimPlan, partition: number, budget: Budget): number | undefined {
  const owner = plan.ownerOf(partition);
  const currentScore = plan.violationScore(partition, owner);
  let best: { other: number; gain: number; moves: number } | undefined;
  for (let step = plan.span; step <= plan.partitionCount - plan.span; step++) {
    const other = (partition + step) % plan.partitionCount;
    const otherOwner = plan.ownerOf(other);
    if (otherOwner === owner) continue;
    budget.evaluations--;
    const localGain = currentScore - plan.violationScore(partition, otherOwner);
    if (localGain <= 0) continue;
    const gain = localGain + plan.violationScore(other, otherOwner) - plan.violationScore(other, owner);
    if (gain <= 0) continue;
    const moves = extraMoves(plan, partition, otherOwner) + extraMoves(plan, other, owner);
    if (moves > budget.moves) continue;
    if (best === undefined || gain > best.gain || (gain === best.gain && moves < best.moves))
      best = { other, gain, moves };
  }
  if (best !== undefined) budget.moves -= best.moves;
  return best?.other;
}

/** The extra moves if `member` gets this partition: 1, 0, or −1 if it returns to its previous owner. */
function extraMoves(plan: ClaimPlan, partition: number, member: number): number {
  const before = plan.previous[partition]!;
  if (before === UNOWNED) return 0;
  const movesNow = plan.ownerOf(partition) === before ? 0 : 1;
  return (member === before ? 0 : 1) - movesNow;
}

function swapOwners(plan: ClaimPlan, a: number, b: number): void {
  const owner = plan.ownerOf(a);
  plan.setOwner(a, plan.ownerOf(b));
  plan.setOwner(b, owner);
}
