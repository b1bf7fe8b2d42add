import type { AdminRing } from "../../common/api/admin.ts";

type Assignment = Pick<AdminRing, "owners" | "members" | "parameters">;

/**
 * The owners of each partition, as indexes into `members`. The walk goes clockwise from the partition, as on
 * the nodes themselves (Dynamo §4.3). It takes the first N members of distinct zones, then any others.
 *
 * During a change, the ring may still list the owners from before the change.
 */
export function preferenceLists({ owners, members, parameters }: Assignment): number[][] {
  const n = Math.min(parameters.replicas, members.length);
  return owners.map((_, partition) => {
    const met: number[] = [];
    for (let i = 0; i < owners.length; i++) {
      const owner = owners[(partition + i) % owners.length]!;
      if (!met.includes(owner)) met.push(owner);
      if (met.length === members.length) break;
    }
    const zones = new Set<string>();
    const apart = met.filter((index) => {
      const { zone } = members[index]!;
      if (zones.has(zone)) return false;
      zones.add(zone);
      return true;
    });
    return [...apart, ...met.filter((index) => !apart.includes(index))].slice(0, n);
  });
}

/**
 * For each member, the other members that own a partition together with it. Nodes compare their keys only
 * with these.
 */
export function coOwnersIn(ring: Assignment): ReadonlyMap<string, ReadonlySet<string>> {
  const coOwners = new Map(ring.members.map(({ id }) => [id, new Set<string>()]));
  for (const owners of preferenceLists(ring)) {
    const ids = owners.map((index) => ring.members[index]!.id);
    for (const id of ids) for (const other of ids) if (other !== id) coOwners.get(id)!.add(other);
  }
  return coOwners;
}
