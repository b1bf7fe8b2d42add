import * as fc from "fast-check";
import { type ChangePlan, type ChangeRequest, planChange } from "../../../../../node/core/reconfig/plan.ts";
import type { Ring, RingMember } from "../../../../../node/core/ring/ring.ts";
import { member, makeMembers, makeRing, ringStoreId } from "../../../../support/virtual/ring-fixtures.ts";

/** Plans a change, and throws if the request is invalid. */
export function mustPlan(ring: Ring, request: ChangeRequest): ChangePlan {
  const plan = planChange(ring, request);
  if (plan.kind === "failed") throw new Error(plan.message);
  return plan;
}

export function join(...joining: readonly RingMember[]): ChangeRequest {
  return { type: "join", joining, leaving: [] };
}

export function leave(...leaving: readonly RingMember[]): ChangeRequest {
  return { type: "leave", joining: [], leaving: leaving.map(({ id }) => id) };
}

export function replace(leaving: readonly RingMember[], joining: readonly RingMember[]): ChangeRequest {
  return { type: "replace", joining, leaving: leaving.map(({ id }) => id) };
}

/** The stable ring that results from a plan. */
export function ringAfter(ring: Ring, { members, nextOwners }: ChangePlan): Ring {
  const indexOf = new Map(members.map(({ id }, index) => [id, index]));
  return {
    ...ring,
    epoch: ring.epoch + 1,
    members: members.map(({ id, zone }) => ({ id, zone, state: "active", ringStore: ringStoreId(id) })),
    owners: nextOwners.map((id) => indexOf.get(id)!),
  };
}

export interface ChangeScenario {
  readonly ring: Ring;
  readonly request: ChangeRequest;
}

/** Generates a ring of 1 to 100 members in 0 to 5 zones, and a valid change of up to 4 nodes. */
export const changeScenarios: fc.Arbitrary<ChangeScenario> = fc
  .record({
    count: fc.oneof(fc.integer({ min: 1, max: 12 }), fc.integer({ min: 1, max: 100 })),
    zones: fc.integer({ min: 0, max: 5 }),
    partitions: fc.constantFrom(64, 256),
    replicas: fc.integer({ min: 1, max: 5 }),
    type: fc.constantFrom("join", "leave", "replace"),
    size: fc.integer({ min: 1, max: 4 }),
    pick: fc.nat(),
    zoneShift: fc.nat({ max: 2 }),
  })
  .map(({ count, zones, partitions, replicas, type, size, pick, zoneShift }) => {
    const members = makeMembers(count, zones);
    const ring = makeRing({ members, partitions, replicas });
    const zone = (n: number): string => (zones === 0 ? "" : `zone-${n % zones}`);
    const newMember = (n: number): RingMember => member(1_000 + n, zone(n));
    const leavers = type === "leave" ? Math.min(size, count - replicas) : Math.min(size, count);
    if (type === "join" || leavers <= 0)
      return { ring, request: join(...Array.from({ length: size }, (_, i) => newMember(pick + i))) };
    const first = pick % count;
    const leaving = Array.from({ length: leavers }, (_, i) => members[(first + i) % count]!);
    if (type === "leave") return { ring, request: leave(...leaving) };
    const joining = leaving.map((_, i) => newMember(((first + i) % count) + zoneShift));
    return { ring, request: replace(leaving, joining) };
  });
