import { invariant } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { RingMember } from "./ring.ts";

/**
 * Decides which member owns which partition (Dynamo §6.2, strategy 3: Q equal parts, Q/S of them for each of
 * S nodes).
 *
 * Each member has a quota. Loads differ by at most one inside a zone, and across zones of equal size. A new
 * ring is laid out from nothing. In a changed ring, members above their quota and members that left give up
 * partitions. Members below their quota get them. Nothing else moves, except for the repairs below.
 *
 * A *clash* is two partitions less than N apart with the same owner. With at least N zones, owners in the
 * same zone clash too. With fewer zones, N partitions in a row that miss a zone are a clash. The walk in
 * preference-list.ts skips clashes. So they make the copies less even, but never cost a copy.
 *
 * A new ring has no clash if the quotas allow it (proof: `layOut`). That is so in two cases:
 *
 * - There are no zones, and ceil(Q/S) ≤ floor(Q/N).
 * - There are at least N zones, and no quota of a zone is above floor(Q/N).
 *
 * After a change, exchanges of owners remove clashes, with at most `maxRepairMoves` further moves.
 *
 * The result is deterministic: the order of `members` does not matter.
 */
interface ClaimInput {
  /** Q, at least N. */
  readonly partitions: number;
  /** N. */
  readonly replicas: number;
  /** The future owners: at least one, in any order, with distinct ids. */
  readonly members: readonly Pick<RingMember, "id" | "zone">[];
  /** The current owner of each partition. Ids that are not in `members` have left. */
  readonly previousOwners?: readonly NodeId[];
  /** Most moves for repairs, as a fraction of the moves that the change needs. Default: `maxRepairMoves`. */
  readonly repairPart?: number;
}

/** Returns the owner of each partition, as an index into the members in ascending order of id. */
export function claim({ partitions, replicas, members, previousOwners, repairPart }: ClaimInput): number[] {
  const sorted = [...members].sort((a, b) => (a.id < b.id ? -1 : 1));
  invariant(sorted.length > 0, "a claim needs at least one member");
  invariant(new Set(sorted.map(({ id }) => id)).size === sorted.length, "a claim names a member twice");
  invariant(
    previousOwners === undefined || previousOwners.length === partitions,
    `${previousOwners?.length} previous owners for ${partitions} partitions`,
  );
  const indexOf = new Map(sorted.map(({ id }, index) => [id, index]));
  const kept =
    previousOwners?.map((id) => indexOf.get(id) ?? UNOWNED) ?? new Array<number>(partitions).fill(UNOWNED);
  const plan = new ClaimPlan({ replicas, zones: sorted.map(({ zone }) => zone), owners: kept });
  const quotas = planQuotas(plan);
  if (kept.every((owner) => owner === UNOWNED)) layOut(plan, quotas);
  else moveToQuotas(plan, quotas);
  removeClashes(
    plan,
    repairPart === undefined ? maxRepairMoves(plan) : Math.floor(repairPart * plan.moves()),
  );
  return plan.owners();
}

/**
 * The first layout of a ring. Imagine the ring cut into k = floor(Q/N) rows of at least N partitions, written
 * one below the other. Fill this grid column by column, one colour after another, the largest first. A colour
 * is a zone, or a member if there is only one zone.
 *
 * A colour of quota q ≤ k then never comes twice within N partitions:
 *
 * - Down a column it comes once in each row. Rows are at least N long, also from the last row to the first.
 * - A colour may continue at the top of the next column. Then q < k, because colours with q = k come first
 *   and fill whole columns. So it ends at least two rows above the row where it began, and the two places are
 *   at least 2N−1 apart.
 * - From the bottom of one column to the top of the next, the distance is one more than a row.
 *
 * The members of a zone then take its partitions in turns.
 */
function layOut(plan: ClaimPlan, quotas: Int32Array): void {
  const byZone = plan.zoneCount > 1;
  const colours = byZone ? zoneMembers(plan) : Array.from(quotas, (_, member) => [member]);
  const quotaOf = (members: readonly number[]) => members.reduce((sum, member) => sum + quotas[member]!, 0);
  const queue = colours
    .map((members) => ({ members, quota: quotaOf(members) }))
    .sort((a, b) => b.quota - a.quota)
    .flatMap(({ members, quota }) => new Array<readonly number[]>(quota).fill(members));
  const order = gridColumns(plan);
  const membersAt: (readonly number[])[] = [];
  queue.forEach((members, i) => (membersAt[order[i]!] = members));
  takeTurns(plan, membersAt, quotas);
}

function zoneMembers(plan: ClaimPlan): number[][] {
  const zones: number[][] = Array.from({ length: plan.zoneCount }, () => []);
  plan.zoneOf.forEach((zone, member) => zones[zone]!.push(member));
  return zones;
}

/** The partitions in the order of the grid's columns. */
function gridColumns(plan: ClaimPlan): number[] {
  const { partitionCount, span } = plan;
  const rows =
    plan.zonesSuffice || plan.zoneCount === 1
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

/**
 * In ring order, each partition goes to the member of its zone that has waited longest and has quota left.
 */
function takeTurns(plan: ClaimPlan, membersAt: readonly (readonly number[])[], quotas: Int32Array): void {
  const left = Int32Array.from(quotas);
  const turns = new Map<readonly number[], number>();
  membersAt.forEach((members, partition) => {
    let turn = turns.get(members) ?? 0;
    while (left[members[turn % members.length]!] === 0) turn++;
    const member = members[turn % members.length]!;
    left[member]!--;
    turns.set(members, turn + 1);
    plan.setOwner(partition, member);
  });
}

/**
 * Brings every member to its quota with the fewest moves. A partition moves only if its owner has left or is
 * above its quota. It moves only to a member below its quota.
 *
 * A member that gains T partitions takes them about Q/T apart, each where it clashes least. This spreads the
 * copies too: those of a partition are on the owners of the next N−1 partitions.
 */
function moveToQuotas(plan: ClaimPlan, quotas: Int32Array): void {
  const spare = spares(plan, quotas);
  const loads = plan.loads();
  const gainers = Array.from(quotas, (quota, member) => ({ member, gain: quota - loads[member]! }))
    .filter(({ gain }) => gain > 0)
    .sort((a, b) => b.gain - a.gain || a.member - b.member);
  gainers.forEach(({ member, gain }, rank) => {
    const stride = plan.partitionCount / gain;
    const first = Math.floor((stride * rank) / gainers.length);
    for (let i = 0; i < gain; i++) {
      const target = Math.floor(first + i * stride) % plan.partitionCount;
      const partition = bestFor(plan, { member, target, spare });
      const donor = plan.ownerOf(partition);
      if (donor !== UNOWNED) spare[donor]!--;
      plan.setOwner(partition, member);
    }
  });
}

/** Number of partitions that each member has to give up. */
function spares(plan: ClaimPlan, quotas: Int32Array): Int32Array {
  return plan.loads().map((load, member) => Math.max(0, load - quotas[member]!));
}

interface Wish {
  readonly member: number;
  /** Where on the ring the partition should lie. */
  readonly target: number;
  readonly spare: Int32Array;
}

/**
 * Finds the partition on offer that adds the least clash. Among equal ones, one without an owner comes first,
 * then the nearest to the target.
 */
function bestFor(plan: ClaimPlan, { member, target, spare }: Wish): number {
  let best = -1;
  let bestClash = Infinity;
  let bestDistance = Infinity;
  for (let partition = 0; partition < plan.partitionCount; partition++) {
    const owner = plan.ownerOf(partition);
    if (owner !== UNOWNED && !spare[owner]) continue;
    const clash = plan.clash(partition, member) - (owner === UNOWNED ? 0 : plan.clash(partition, owner));
    if (clash > bestClash) continue;
    const away = Math.abs(partition - target);
    const around = Math.min(away, plan.partitionCount - away);
    const distance = owner === UNOWNED ? around - plan.partitionCount : around;
    if (clash === bestClash && distance >= bestDistance) continue;
    best = partition;
    bestClash = clash;
    bestDistance = distance;
  }
  return best;
}

/**
 * Number of partitions that each member should own. First the zones share the ring in proportion to their
 * members. Then the members of a zone share its partitions evenly. A remainder goes to those that already own
 * most, so that it does not move.
 *
 * The shares of zones have bounds, so that copies are in different zones. With at least N zones, none may
 * have more than floor(Q/N) partitions. With fewer zones, each needs ceil(Q/N), otherwise some run of N
 * partitions misses it.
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

/** Partitions of each zone as fractions, in proportion to `sizes` and within the bounds. Their sum is Q. */
function zoneShares(plan: ClaimPlan, sizes: readonly number[]): number[] {
  const { partitionCount: total, span, zoneCount } = plan;
  const most = plan.zonesSuffice ? Math.max(Math.floor(total / span), total / zoneCount) : total;
  const least = plan.zonesSuffice ? 0 : Math.min(Math.ceil(total / span), total / zoneCount);
  const fixed = new Map<number, number>();
  for (;;) {
    const free = sizes.map((_, zone) => zone).filter((zone) => !fixed.has(zone));
    const left = total - [...fixed.values()].reduce((sum, share) => sum + share, 0);
    const weight = free.reduce((sum, zone) => sum + sizes[zone]!, 0);
    const shareOf = (zone: number) => (left * sizes[zone]!) / weight;
    const outside = free.filter((zone) => shareOf(zone) > most || shareOf(zone) < least);
    if (outside.length === 0) return sizes.map((_, zone) => fixed.get(zone) ?? shareOf(zone));
    for (const zone of outside) fixed.set(zone, shareOf(zone) > most ? most : least);
  }
}

/** Rounds the shares so that their sum is `total`. Those with the greatest load are rounded up first. */
function roundToTotal(shares: readonly number[], loads: readonly number[], total: number): number[] {
  const rounded = shares.map((share) => Math.floor(share + 1e-9));
  const hungry = shares
    .map((share, index) => ({ index, wants: loads[index]! - rounded[index]!, rest: share - rounded[index]! }))
    .filter(({ rest }) => rest > 1e-9)
    .sort((a, b) => b.wants - a.wants || b.rest - a.rest || a.index - b.index);
  const missing = total - rounded.reduce((sum, part) => sum + part, 0);
  for (const { index } of hungry.slice(0, missing)) rounded[index]!++;
  return rounded;
}

/**
 * The state of a claim: who owns each partition so far, and how much that clashes with the owners nearby.
 * Everything is an index: partitions in ring order, members by id, zones by name.
 *
 * The clash of a partition is a sum over the partitions less than N away:
 *
 * - A partition with the same owner counts two.
 * - With at least N zones, another owner in the same zone counts one.
 * - With fewer zones, each run of N partitions counts the zones that it misses.
 *
 * Partitions without an owner never clash.
 */
const UNOWNED = -1;

class ClaimPlan {
  /** min(N, members): this number of partitions in a row should have distinct owners. */
  readonly span: number;
  readonly partitionCount: number;
  readonly memberCount: number;
  readonly zoneCount: number;
  /** The zone of each member. Zones are numbered in the order of their names. */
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

  /** Number of partitions that have another owner than before the claim. */
  moves(): number {
    return this.#owners.filter((owner, partition) => owner !== this.previous[partition]).length;
  }

  /** True if N partitions in a row can be in N zones. */
  get zonesSuffice(): boolean {
    return this.zoneCount >= this.span;
  }

  /** Number of partitions that each member owns. */
  loads(): Int32Array {
    const loads = new Int32Array(this.memberCount);
    for (const owner of this.#owners) if (owner !== UNOWNED) loads[owner]!++;
    return loads;
  }

  /** The clash that `partition` would have if `member` owned it. 0 means no clash. */
  clash(partition: number, member: number): number {
    const zone = this.zoneOf[member]!;
    let clashes = 0;
    for (let distance = 1; distance < this.span; distance++) {
      clashes += this.#pairClash(this.#at(partition + distance), member, zone);
      clashes += this.#pairClash(this.#at(partition - distance), member, zone);
    }
    return this.zonesSuffice ? clashes : clashes + this.#missedZones(partition, zone);
  }

  #pairClash(neighbour: number, member: number, zone: number): number {
    if (neighbour === UNOWNED) return 0;
    if (neighbour === member) return 2;
    return this.zonesSuffice && this.zoneOf[neighbour] === zone ? 1 : 0;
  }

  /** Sum over all runs of N partitions with this one: missing zones for which no free partition is left. */
  #missedZones(partition: number, zone: number): number {
    if (this.zoneCount === 1) return 0;
    let missed = 0;
    for (let start = partition - this.span + 1; start <= partition; start++) {
      let seen = 1 << zone;
      let room = 0;
      for (let i = start; i < start + this.span; i++) {
        const owner = this.#at(i);
        if (i === partition) continue;
        if (owner === UNOWNED) room++;
        else seen |= 1 << this.zoneOf[owner]!;
      }
      missed += Math.max(0, this.zoneCount - bitsIn(seen) - room);
    }
    return missed;
  }

  #at(position: number): number {
    const count = this.partitionCount;
    return this.#owners[position < 0 ? position + count : position >= count ? position - count : position]!;
  }
}

function bitsIn(mask: number): number {
  let count = 0;
  for (let rest = mask; rest !== 0; rest &= rest - 1) count++;
  return count;
}

/**
 * Removes clashes that a change left, and older ones. Two partitions exchange their owners if that reduces
 * the clashes. So the loads stay as they are.
 *
 * Partitions that move anyway are exchanged for free. Of the others, at most `maxMoves` move. Each exchange
 * reduces the sum of clashes, so the loop ends.
 */
function removeClashes(plan: ClaimPlan, maxMoves: number): void {
  if (plan.memberCount <= plan.span) return;
  const budget = { moves: maxMoves, looks: MAX_LOOKS };
  for (let progress = true; progress;) {
    progress = false;
    for (let partition = 0; partition < plan.partitionCount; partition++) {
      if (plan.clash(partition, plan.ownerOf(partition)) === 0) continue;
      if (budget.looks <= 0) return;
      const other = bestExchange(plan, partition, budget);
      if (other === undefined) continue;
      exchange(plan, partition, other);
      progress = true;
    }
  }
}

/**
 * Most exchanges to consider: some hundred milliseconds. Only clashes that cannot be avoided take that long.
 */
const MAX_LOOKS = 2_000_000;

/** Usual limit of additional moves, beyond those of the change itself: one member's share of the ring. */
function maxRepairMoves(plan: Pick<ClaimPlan, "partitionCount" | "memberCount">): number {
  return Math.ceil(plan.partitionCount / plan.memberCount);
}

interface Budget {
  moves: number;
  looks: number;
}

/**
 * Finds the exchange that reduces clashes most, then moves least. Its moves are subtracted from the budget.
 */
function bestExchange(plan: ClaimPlan, partition: number, budget: Budget): number | undefined {
  const owner = plan.ownerOf(partition);
  const clashHere = plan.clash(partition, owner);
  let best: { other: number; gain: number; moves: number } | undefined;
  for (let step = plan.span; step <= plan.partitionCount - plan.span; step++) {
    const other = (partition + step) % plan.partitionCount;
    const otherOwner = plan.ownerOf(other);
    if (otherOwner === owner) continue;
    budget.looks--;
    const here = clashHere - plan.clash(partition, otherOwner);
    if (here <= 0) continue;
    const gain = here + plan.clash(other, otherOwner) - plan.clash(other, owner);
    if (gain <= 0) continue;
    const moves = extraMoves(plan, partition, otherOwner) + extraMoves(plan, other, owner);
    if (moves > budget.moves) continue;
    if (best === undefined || gain > best.gain || (gain === best.gain && moves < best.moves))
      best = { other, gain, moves };
  }
  if (best !== undefined) budget.moves -= best.moves;
  return best?.other;
}

/** Additional moves if `member` gets this partition: 1, 0, or −1 if it goes back to its previous owner. */
function extraMoves(plan: ClaimPlan, partition: number, member: number): number {
  const before = plan.previous[partition]!;
  if (before === UNOWNED) return 0;
  const movesNow = plan.ownerOf(partition) === before ? 0 : 1;
  return (member === before ? 0 : 1) - movesNow;
}

function exchange(plan: ClaimPlan, a: number, b: number): void {
  const owner = plan.ownerOf(a);
  plan.setOwner(a, plan.ownerOf(b));
  plan.setOwner(b, owner);
}
