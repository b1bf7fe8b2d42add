import type { AdminRing, BucketList } from "../../../../common/api/admin.ts";

/** The simplified ring that fake nodes store. */
export interface RingDouble {
  readonly clusterId: string;
  readonly members: readonly string[];
  readonly generation?: number;
  readonly epoch: number;
  readonly replicas: number;
  readonly buckets?: BucketList["buckets"];
  readonly departed?: readonly string[];
  /** Includes those that are no longer members. */
  readonly forgotten?: readonly string[];
  readonly loss?: AdminRing["loss"] | undefined;
  readonly change?: {
    readonly changeId: string;
    readonly type: string;
    readonly joining: readonly string[];
    readonly leaving: readonly string[];
  };
}

export function toAdminRing(ring: RingDouble, zoneOf: (id: string) => string): AdminRing {
  const { clusterId, members, epoch, replicas, change, buckets = [], departed = [] } = ring;
  const states = new Map<string, string>(members.map((id) => [id, "active"]));
  for (const id of change?.joining ?? []) states.set(id, "joining");
  for (const id of change?.leaving ?? []) states.set(id, "leaving");
  const remaining = [...states.values()].flatMap((state, index) => (state === "leaving" ? [] : [index]));
  const nextOwners = Array.from({ length: 8 }, (_, partition) => remaining[partition % remaining.length]!);
  return {
    format: 1,
    clusterId,
    generation: ring.generation ?? 0,
    epoch,
    hash: fakeRingHash(ring),
    parameters: { partitions: 8, replicas, hash: "md5", leafFormat: 1 },
    featureLevel: 1,
    members: [...states].map(([id, state]) => ({
      id,
      name: "",
      zone: zoneOf(id),
      state,
      ...(ring.forgotten?.includes(id) && { forgotten: true }),
    })),
    owners: Array.from({ length: 8 }, (_, partition) => partition % members.length),
    change:
      change === undefined
        ? null
        : { changeId: change.changeId, type: change.type, phase: "transfer", nextOwners },
    minAcceptedEpoch: epoch,
    departed,
    buckets,
    ...(ring.loss && { loss: ring.loss }),
  };
}

export function fakeRingHash({ generation, epoch, members }: RingDouble): string {
  return `${epoch} ${members.length}${"+".repeat(generation ?? 0)}`;
}
