import type { AdminRing, BucketList, NodeState } from "../../../../common/api/admin.ts";
import type { AccessRules } from "../../../../common/api/auth.ts";
import type { RingChangeRequest } from "../../../../common/api/ring.ts";
import { DynamoError } from "../../../../client/errors.ts";
import { readOwners } from "../../../../operator/observe/members.ts";
import { fakeRingHash, type RingDouble, toAdminRing } from "../../../support/operator/double/ring-double.ts";

/**
 * The nodes of a simulated cluster with N = 3 and R = W = 2: their volumes, connections and ring, and a client that
 * writes to every available partition in each tick. Nodes learn rings, ACLs, addresses and data only from peers.
 */

export const QUORUM = 2;
/** What each node claims to store. */
export const DATA_BYTES = 2 ** 30;
const PARTITIONS = [0, 1, 2, 3, 4, 5, 6, 7];

interface Acl {
  readonly version: number;
  readonly hash: string;
  readonly rules: AccessRules;
}

const NO_ACL: Acl = { version: 0, hash: "", rules: { anonymous: "none", users: {} } };

export interface Volume {
  id: string;
  readonly zone: string;
  ring: RingDouble | undefined;
  /** For each partition, one bit per write that the volume holds. */
  readonly writes: bigint[];
  /** The node has taken over a member's ID, and has not been refilled yet. */
  isRecovering: boolean;
  access: Acl;
}

/** A running process. */
export interface NodeProcess {
  readonly pod: string;
  readonly volume: Volume;
  readonly startedMs: number;
  /** Its peer port is blocked. The operator and the kubelet still reach it. */
  isIsolated: boolean;
  /** The pod at which it last saw each node. */
  readonly addresses: Map<string, string>;
  /** The peers with which it has completed anti-entropy since it started. */
  readonly synced: Set<string>;
  /** Until this time it believes that other nodes have a quorum. */
  quorumElsewhereUntilMs: number;
}

export class RingModel {
  /** By pod. */
  readonly processes = new Map<string, NodeProcess>();
  /** For each partition, the writes that were acknowledged since the last bootstrap. */
  acknowledged = PARTITIONS.map(() => 0n);
  /** Called when nodes that are not forgotten begin to leave, with the number of members that will remain. */
  onLeave: (remaining: number) => void = () => undefined;
  /** Called when a node takes over a member's ID. */
  onAdopt: (id: string) => void = () => undefined;
  /** Called when the operator has nodes forgotten. */
  onForget: (ids: readonly string[]) => void = () => undefined;
  readonly #nowMs: () => number;
  readonly #zones = new Map<string, string>();
  readonly #views = new WeakMap<RingDouble, { admin: AdminRing; owners: (readonly string[])[] }>();
  #nextWrite = 1n;
  #aclWrites = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  createVolume(zone: string): Volume {
    const id = `node-${String(this.#zones.size).padStart(3, "0")}`;
    this.#zones.set(id, zone);
    return {
      id,
      zone,
      ring: undefined,
      writes: PARTITIONS.map(() => 0n),
      isRecovering: false,
      access: NO_ACL,
    };
  }

  start(pod: string, volume: Volume, isIsolated: boolean): void {
    const memory = {
      addresses: new Map([[volume.id, pod]]),
      synced: new Set<string>(),
      quorumElsewhereUntilMs: 0,
    };
    this.processes.set(pod, { pod, volume, startedMs: this.#nowMs(), isIsolated, ...memory });
  }

  /** The nodes that are connected to this one, and itself. */
  groupOf(node: NodeProcess): NodeProcess[] {
    return node.isIsolated ? [node] : this.#connected();
  }

  stateOf({ volume: { id, ring, isRecovering } }: NodeProcess): NodeState {
    if (ring === undefined) return "no_ring";
    if (!survivorsIn(ring).includes(id)) return "left";
    return isRecovering ? "recovering" : "serving";
  }

  isReady(node: NodeProcess): boolean {
    const isWithdrawn = this.#nowMs() < node.quorumElsewhereUntilMs && !this.canCoordinate(node);
    return this.#isMember(node) && !isWithdrawn;
  }

  canCoordinate(node: NodeProcess): boolean {
    return this.groupOf(node).filter((each) => this.#isMember(each)).length >= QUORUM;
  }

  /** The partitions in which a quorum of connected owners is serving. */
  availablePartitions(): number[] {
    const serving = this.#connected().filter((node) => this.stateOf(node) === "serving");
    const ring = latestRing(serving);
    if (ring === undefined) return [];
    const { owners } = this.#view(ring);
    return PARTITIONS.filter(
      (p) => serving.filter(({ volume }) => owners[p]!.includes(volume.id)).length >= QUORUM,
    );
  }

  get isAvailable(): boolean {
    return this.availablePartitions().length === PARTITIONS.length;
  }

  /** Lets the connected nodes gossip, repair each other, advance a ring change and take writes. */
  tick(): void {
    const group = this.#connected();
    const ring = latestRing(group);
    const addresses = [
      ...group.flatMap((node) => [...node.addresses]),
      ...group.map(({ volume, pod }) => [volume.id, pod] as const),
    ];
    for (const node of group) for (const [id, pod] of addresses) node.addresses.set(id, pod);
    for (const { volume } of group) volume.access = latestAcl(group);
    if (ring === undefined) return;
    this.#commit(ring, group);
    const settled = group.filter(
      ({ startedMs, volume }) => startedMs < this.#nowMs() && !isForgotten(ring, volume.id),
    );
    this.#repair(ring, settled);
    this.#advance(ring, settled);
    const { owners } = this.#view(latestRing(group)!);
    for (const p of this.availablePartitions()) {
      for (const { volume } of group)
        if (owners[p]!.includes(volume.id) && !isForgotten(ring, volume.id))
          volume.writes[p]! |= this.#nextWrite;
      this.acknowledged[p]! |= this.#nextWrite;
    }
    this.#nextWrite <<= 1n;
  }

  /** The admin API of a node, as far as the operator uses it. The methods throw DynamoError. */
  adminApi(node: NodeProcess) {
    const { volume } = node;
    return {
      status: () => this.#status(node),
      members: () => ({ members: this.#members(node) }),
      ring: () => this.#view(volume.ring ?? fail("no_ring")).admin,
      ringChangeProgress: () => undefined,
      partitions: () => ({ partitions: [{ keys: countKeys(volume) }] }),
      planRingChange: () => ({ nodes: [], transfers: [], bytesMoved: 0 }),
      quotas: () => ({ buckets: [] }),
      dialPeers: () => undefined,
      reportQuorum: ({ validMs }: { validMs: number }) =>
        void (node.quorumElsewhereUntilMs = this.#nowMs() + validMs),
      access: () => ({ rules: volume.access.rules, etag: `"${volume.access.hash}"` }),
      setAccess: (rules: AccessRules) => {
        const version = { version: volume.access.version + 1, hash: `hash-${(this.#aclWrites += 1)}` };
        for (const each of this.groupOf(node)) each.volume.access = { ...version, rules };
        return version;
      },
      bootstrapRing: ({ clusterId, members, replicas }: RingDouble) => {
        const group = this.groupOf(node).filter((each) => members.includes(each.volume.id));
        if (group.length < members.length) fail("members_unreachable");
        if (latestRing(group) !== undefined) fail("ring_exists");
        this.acknowledged = PARTITIONS.map(() => 0n);
        this.#commit({ clusterId, members, replicas, epoch: 1 }, group);
      },
      adoptIdentity: ({ id }: { id: string }) => {
        if (volume.ring !== undefined || this.groupOf(node).some((each) => each.volume.id === id))
          fail("identity_rejected");
        this.onAdopt(id);
        Object.assign(volume, { id, isRecovering: true });
        this.start(node.pod, volume, node.isIsolated);
      },
      beginRingChange: ({ epoch, ...change }: Required<RingChangeRequest>) =>
        this.#decide(node, epoch, (ring) => {
          const reachable = idsOf(this.groupOf(node));
          if (ring.change !== undefined) fail("change_in_progress");
          if (change.leaving.some((id) => !isForgotten(ring, id)))
            this.onLeave(ring.members.length - change.leaving.length);
          const keepsForgotten = ring.members.some(
            (id) => isForgotten(ring, id) && !change.leaving.includes(id),
          );
          if (keepsForgotten && !this.#keepsZones(change)) fail("forgotten_members");
          return change.joining.every((id) => reachable.includes(id))
            ? { ...ring, change }
            : fail("unknown_node");
        }),
      cancelRingChange: () => this.#decide(node, volume.ring!.epoch, withoutChange),
      forgetNodes: ({ nodes, epoch }: { nodes: readonly string[]; epoch: number }) => {
        if (volume.ring?.epoch !== epoch) fail("stale_epoch");
        this.forget(node, nodes);
        this.onForget(nodes);
      },
      setBuckets: ({ epoch, buckets }: BucketList) =>
        this.#decide(node, epoch, (ring) => ({ ...ring, buckets })),
    };
  }

  /** `dynamokv ring forget`. The writes that it reports as lost no longer count as acknowledged. Throws DynamoError. */
  forget(node: NodeProcess, ids: readonly string[]): void {
    const group = this.groupOf(node);
    const ring = latestRing(group) ?? fail("no_ring");
    if (ids.some((id) => idsOf(group).includes(id))) fail("node_running");
    if (ids.some((id) => ![...survivorsIn(ring), ...(ring.departed ?? [])].includes(id)))
      fail("unknown_node");
    const marked = {
      ...ring,
      epoch: ring.epoch + 1,
      generation: (ring.generation ?? 0) + Number(!hasMajority(ring, group)),
      forgotten: [...(ring.forgotten ?? []), ...ids],
      departed: (ring.departed ?? []).filter((id) => !ids.includes(id)),
    };
    if (!hasMajority(ring, group) && !survivorsIn(marked).every((id) => idsOf(group).includes(id)))
      fail("members_unreachable");
    const { change } = ring;
    const mayGain = (id: string): boolean =>
      change!.joining.includes(id) || (!change!.leaving.includes(id) && !this.#keepsZones(change!));
    const mustCancel = change !== undefined && listedIn(ring).some((id) => ids.includes(id) && mayGain(id));
    const next = mustCancel ? withoutChange(marked) : marked;
    const refilling = idsOf(group.filter(({ volume }) => volume.isRecovering));
    const { owners } = this.#view(next);
    const countGone = (p: number): number =>
      owners[p]!.filter((id) => isForgotten(next, id) || refilling.includes(id)).length;
    const affected = PARTITIONS.filter(
      (p) => owners[p]!.some((id) => ids.includes(id)) && countGone(p) >= Math.min(QUORUM, owners[p]!.length),
    );
    for (const p of affected) this.acknowledged[p] = 0n;
    const lostPartitions = affected.filter((p) => countGone(p) === owners[p]!.length);
    const incompletePartitions = affected.filter((p) => !lostPartitions.includes(p));
    const loss =
      affected.length === 0
        ? ring.loss
        : { lostPartitions, incompletePartitions, damagedPartitions: [], declaredMs: this.#nowMs() };
    this.#commit({ ...next, loss }, group);
  }

  /** `dynamokv acknowledge-loss`. Throws DynamoError. */
  acknowledgeLoss(node: NodeProcess): void {
    this.#decide(node, node.volume.ring?.epoch ?? 0, (ring) => ({ ...ring, loss: undefined }));
  }

  /** Whether this is a replace that moves replicas only to the joining nodes. */
  #keepsZones({ type, joining, leaving }: NonNullable<RingDouble["change"]>): boolean {
    return (
      type === "replace" && leaving.every((id, i) => this.#zones.get(id) === this.#zones.get(joining[i]!))
    );
  }

  get rules(): AccessRules {
    return latestAcl(this.#connected()).rules;
  }

  #connected(): NodeProcess[] {
    return [...this.processes.values()].filter(({ isIsolated }) => !isIsolated);
  }

  #isMember(node: NodeProcess): boolean {
    return ["serving", "recovering"].includes(this.stateOf(node));
  }

  #view(ring: RingDouble) {
    if (!this.#views.has(ring)) {
      const admin = toAdminRing(ring, (id) => this.#zones.get(id)!);
      this.#views.set(ring, { admin, owners: readOwners(admin) });
    }
    return this.#views.get(ring)!;
  }

  #commit(ring: RingDouble, group: readonly NodeProcess[]): void {
    const known = [...listedIn(ring), ...(ring.departed ?? [])];
    for (const { volume } of group) {
      if (volume.ring !== undefined || known.includes(volume.id)) volume.ring = ring;
      if (isForgotten(ring, volume.id)) volume.writes.fill(0n);
    }
  }

  #decide(node: NodeProcess, epoch: number, change: (ring: RingDouble) => RingDouble): void {
    const group = this.groupOf(node);
    const ring = latestRing(group) ?? fail("no_ring");
    if (ring.epoch !== epoch) fail("stale_epoch");
    if (!hasMajority(ring, group)) fail("consensus_timeout");
    this.#commit({ ...change(ring), epoch: epoch + 1 }, group);
  }

  #repair(ring: RingDouble, group: readonly NodeProcess[]): void {
    const { owners } = this.#view(ring);
    const ids = idsOf(group);
    for (const p of PARTITIONS) {
      const union = group.reduce((bits, { volume }) => bits | volume.writes[p]!, 0n);
      const isHandedOff = owners[p]!.every((id) => ids.includes(id));
      for (const { volume } of group)
        if (owners[p]!.includes(volume.id)) volume.writes[p] = union;
        else if (isHandedOff) volume.writes[p] = 0n;
    }
    for (const { volume, synced } of group) {
      const peers = owners.filter((list) => list.includes(volume.id)).flat();
      for (const id of peers) if (id !== volume.id && ids.includes(id)) synced.add(id);
      if (peers.every((id) => ids.includes(id) || isForgotten(ring, id))) volume.isRecovering = false;
    }
  }

  /** Completes the ring change, or releases the departed nodes that have handed off their data. */
  #advance(ring: RingDouble, group: readonly NodeProcess[]): void {
    const { change, departed = [], ...rest } = ring;
    if (!hasMajority(ring, group)) return;
    const ids = idsOf(group.filter(({ volume }) => !volume.isRecovering));
    const epoch = ring.epoch + 1;
    if (change === undefined) {
      // Nodes wait a day for a departed node that stays away, which is longer than any run.
      const released = idsOf(group.filter(({ volume }) => countKeys(volume) === 0));
      const remaining = departed.filter((id) => !released.includes(id));
      if (remaining.length < departed.length) this.#commit({ ...rest, epoch, departed: remaining }, group);
      return;
    }
    const members = listedIn(ring).filter((id) => !change.leaving.includes(id));
    const absent = survivorsIn(ring).filter((id) => !ids.includes(id));
    if (absent.length > 1 || absent.some((id) => members.includes(id))) return;
    const next = {
      ...rest,
      epoch,
      members,
      departed: [...departed, ...change.leaving.filter((id) => !isForgotten(ring, id))],
    };
    this.#commit(next, group);
    this.#repair(next, group);
  }

  #status(node: NodeProcess) {
    const { pod, volume, synced, startedMs } = node;
    const { id, zone, ring } = volume;
    return {
      node: { id, name: pod, address: addressOf(pod), zone, version: "0.9.0", clientAddress: "" },
      state: this.stateOf(node),
      stateReason: "",
      clusterId: ring?.clusterId ?? "",
      ring: {
        generation: ring?.generation ?? 0,
        epoch: ring?.epoch ?? 0,
        hash: ring === undefined ? "" : fakeRingHash(ring),
      },
      quorums: { readQuorum: QUORUM, writeQuorum: QUORUM },
      hints: { pending: {}, handoffAgeMs: {}, count: 0 },
      storage: { keys: countKeys(volume), bytes: DATA_BYTES, volumeFreeBytes: 2 ** 33, error: "" },
      access: { version: volume.access.version, hash: volume.access.hash, error: "" },
      antiEntropy: {
        lastExchange: Object.fromEntries([...synced].map((peer) => [peer, { ageMs: 0, status: "in_sync" }])),
      },
      misplaced: { keys: 0 },
      recovery: { peersAhead: [], partitionsRemaining: 0 },
      uptimeSeconds: Math.floor((this.#nowMs() - startedMs) / 1_000),
    };
  }

  #members(node: NodeProcess) {
    const { ring } = node.volume;
    const listed = ring === undefined ? [] : listedIn(ring);
    const reachable = new Map(this.groupOf(node).map(({ volume, pod }) => [volume.id, pod]));
    const departed = (ring?.departed ?? []).filter((id) => node.addresses.has(id));
    return [...new Set([...listed, ...departed, ...reachable.keys()])].map((id) => {
      const pod = reachable.get(id) ?? node.addresses.get(id);
      return {
        id,
        address: pod === undefined ? "" : addressOf(pod),
        state: listed.includes(id) ? "active" : "none",
        reachable: reachable.has(id) && !(ring !== undefined && isForgotten(ring, id)),
        self: id === node.volume.id,
      };
    });
  }
}

export function latestRing(holders: readonly { readonly volume: Volume }[]): RingDouble | undefined {
  return holders
    .flatMap(({ volume }) => volume.ring ?? [])
    .toSorted((a, b) => (b.generation ?? 0) - (a.generation ?? 0) || b.epoch - a.epoch)[0];
}

function latestAcl(nodes: readonly NodeProcess[]): Acl {
  return nodes.map(({ volume }) => volume.access).toSorted((a, b) => b.version - a.version)[0] ?? NO_ACL;
}

export function listedIn({ members, change }: RingDouble): string[] {
  return [...members, ...(change?.joining ?? [])];
}

export function isForgotten({ forgotten = [] }: RingDouble, id: string): boolean {
  return forgotten.includes(id);
}

/** The members, including joining ones, that are not forgotten. */
export function survivorsIn(ring: RingDouble): string[] {
  return listedIn(ring).filter((id) => !isForgotten(ring, id));
}

function withoutChange({ change, departed = [], ...ring }: RingDouble): RingDouble {
  const { joining } = change ?? fail("no_change");
  return { ...ring, departed: [...departed, ...joining.filter((id) => !isForgotten(ring, id))] };
}

function hasMajority(ring: RingDouble, group: readonly NodeProcess[]): boolean {
  const members = ring.members.filter((id) => !isForgotten(ring, id));
  const voters = idsOf(group.filter(({ volume }) => !volume.isRecovering));
  return 2 * members.filter((id) => voters.includes(id)).length > members.length;
}

function idsOf(nodes: readonly NodeProcess[]): string[] {
  return nodes.map(({ volume }) => volume.id);
}

function countKeys({ writes }: Volume): number {
  return writes.filter((bits) => bits !== 0n).length;
}

function addressOf(pod: string): string {
  return `${pod}.demo-nodes.shop.svc:7080`;
}

function fail(code: string): never {
  throw new DynamoError(code, { code });
}
