import type {
  AdminLastExchange,
  AdminMember,
  AdminMembers,
  AdminPreferenceList,
  AdminRing,
  AdminTombstoneGcRound,
  AdminStatus,
  NodeAddress,
  NodeState,
  PeerStatus,
  Readiness,
} from "../../../common/api/admin.ts";
import type { RoutingMember, RoutingTable } from "../../../common/api/http.ts";
import type {
  AdminExchange,
  AdminHistory,
  AdminPartition,
  AdminPartitions,
  AdminRepair,
  AdminReplica,
} from "../../../common/api/replicas.ts";
import { NodeNames } from "../../../common/format.ts";
import type { AclReplicator } from "../../core/auth/acl-replicator.ts";
import type { KeyOfBucket } from "../../core/coordinator/types.ts";
import { refuse } from "../../core/errors.ts";
import type { Membership } from "../../core/membership/membership.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { MerkleStore, PartitionSummary, ReplicaStore } from "../../core/ports/replica-store.ts";
import type { Hash, Timers } from "../../core/ports/runtime.ts";
import type { PeerDescription, PeerDirectory } from "../../core/ports/transport.ts";
import type { RingManager } from "../../core/reconfig/ring-manager.ts";
import type { ExchangeReport } from "../../core/repair/anti-entropy/client.ts";
import type { AntiEntropy, LastExchange } from "../../core/repair/anti-entropy/scheduler.ts";
import type { MisplacedState } from "../../core/repair/rebalance/cleanup.ts";
import type { Recovery } from "../../core/repair/recovery/recovery.ts";
import type { LastRound, TombstoneGc } from "../../core/repair/tombstone-gc.ts";
import type { RingState } from "../../core/ring/preference-list.ts";
import { partitionOf, positionOf, type Ring } from "../../core/ring/ring.ts";
import { decodeRecord } from "../../core/version/codec.ts";
import { isTombstone } from "../../core/version/record.ts";
import type { AdminRefusal } from "./bodies.ts";
import { readInTime } from "./read-timeout.ts";

/** Read-only views of a running node: its status for the admin API, and the routing table for clients. */


export interface StatusDeps extends PeerSources {
  readonly ring: RingManager;
  readonly store: ReplicaStore & MerkleStore;
  readonly antiEntropy: Pick<AntiEntropy, "lastExchanges">;
  readonly hash: Hash;
  readonly isReadOnly: () => boolean;
  /** Empty unless the node is read-only. */
  readonly readOnlyReason: () => string;
  readonly isDraining: () => boolean;
  readonly history: () => AdminHistory;
  readonly unserved: { recent(nowMs: number): string[] };
  readonly recovery: Pick<Recovery, "isRecovering" | "partitionsRemaining"> & {
    readonly copies: Pick<
      Recovery["copies"],
      "isObsolete" | "isExcluded" | "waitingFor" | "peersAhead" | "peersBehind"
    >;
  };
  readonly misplaced: () => MisplacedState;
  readonly hints: () => AdminStatus["hints"];
  readonly tombstones: () => number;
  readonly access: Pick<AclReplicator, "stamp" | "problem">;
  readonly seals: Pick<TombstoneGc, "lastRound">;
  readonly secret: () => AdminStatus["secret"];
  readonly storage: () => AdminStatus["storage"];
  readonly timers: Pick<Timers, "after">;
  readonly startedMs: number;
  readonly nowMs: () => number;
}

const UNREADY = {
  starting: "the node is starting",
  no_ring: "the node is not a member of a ring yet",
  draining: "the node is shutting down",
  obsolete: "the node's tombstone GC clock disagrees with the cluster: see `stateReason` in its status",
  left: "the node has left the ring and gives its copies to the owners: stop it when it has none",
} as const satisfies Partial<Record<NodeState, string>>;

/** The error for requests that require a ring. */
export const noRingYet = refuse(
  "no_ring",
  "this node is not in a ring yet: form one with `dynamokv ring bootstrap` or POST /admin/v1/ring/bootstrap",
);

export class NodeStatus {
  readonly #parts: StatusDeps;

  constructor(parts: StatusDeps) {
    this.#parts = parts;
  }

  /**
   * A node is ready if it is a ring member, its storage is open, and it is not draining. Readiness does not
   * depend on a quorum, because a network partition would then remove every endpoint from the Kubernetes
   * Service.
   */
  ready(): Readiness {
    const state = this.#state();
    if (state === "serving" || state === "recovering" || state === "read_only")
      return { ready: true, reason: "serving" };
    return { ready: false, reason: UNREADY[state] };
  }

  status(): AdminStatus {
    const { self, ring, antiEntropy, hints, tombstones, secret, storage, startedMs, nowMs } = this.#parts;
    const current = ring.current();
    const names = knownNames(this.#parts);
    return {
      node: { ...addressOf(self), version: self.version, clientAddress: self.clientAddress },
      state: this.#state(),
      stateReason: names.inText(this.#stateReason()),
      clusterId: current?.clusterId ?? "",
      ring: {
        generation: current?.generation ?? 0,
        epoch: current?.epoch ?? 0,
        hash: ring.hash(),
      },
      hints: hints(),
      tombstones: tombstones(),
      access: this.#access(),
      seals: { lastRound: describeRound(this.#parts.seals.lastRound()) },
      peers: this.#peerCounts(),
      antiEntropy: { lastExchange: describeLastExchanges(antiEntropy.lastExchanges(), names) },
      secret: secret(),
      storage: storage(),
      misplaced: this.#misplaced(),
      recovery: this.#recovery(),
      redisUnsupported: this.#parts.unserved.recent(performance.now()),
      uptimeSeconds: Math.floor((nowMs() - startedMs) / 1_000),
    };
  }

  history(): AdminHistory {
    return this.#parts.history();
  }

  members(): AdminMembers {
    const states = new Map(this.#parts.ring.current()?.members.map((member) => [member.id, member]));
    const known = knownPeers(this.#parts);
    const ids = [...new Set([...states.keys(), ...known.keys()])].sort();
    return { members: ids.map((id) => this.#member(id, states.get(id), known.get(id))) };
  }

  /** Undefined if the node has no ring. The same applies to `preferenceList`. */
  ring(): AdminRing | undefined {
    const ring = this.#parts.ring.current();
    if (ring === undefined) return undefined;
    const { format, clusterId, generation, epoch, parameters, featureLevel } = ring;
    const { members, owners, change, minAcceptedEpoch, departed = [], buckets = [] } = ring;
    const known = knownPeers(this.#parts);
    return {
      format,
      clusterId,
      generation,
      epoch,
      hash: this.#parts.ring.hash(),
      parameters,
      featureLevel,
      members: members.map(({ id, ...member }) => ({ id, name: known.get(id)?.name ?? "", ...member })),
      owners,
      change,
      minAcceptedEpoch,
      departed,
      buckets,
    };
  }

  preferenceList(key: KeyOfBucket): AdminPreferenceList | undefined {
    const located = this.#locate(key);
    if (located === undefined) return undefined;
    const { owners, fallbacks } = this.#parts.ring.preferenceList(located.partition);
    const known = knownPeers(this.#parts);
    const zones = new Map(this.#parts.ring.current()?.members.map(({ id, zone }) => [id, zone]));
    const described = (id: NodeId): NodeAddress => ({
      id,
      name: known.get(id)?.name ?? "",
      address: known.get(id)?.address ?? "",
      zone: zones.get(id) ?? "",
    });
    return {
      position: hex(located.position),
      partition: located.partition,
      owners: owners.map(described),
      fallbacks: fallbacks.map(described),
    };
  }

  async replica(key: KeyOfBucket): Promise<AdminReplica | AdminRefusal<"no_replica" | "storage_failed">> {
    const position = positionOf(key, this.#parts.hash);
    const read = await readInTime(
      this.#parts.store.read({ ...key, position, want: "record" }),
      this.#parts.timers,
    );
    if (read.status === "not_found") return refuse("no_replica", "this node has no copy of this key");
    if (read.status !== "found" || read.record === undefined) {
      const message = read.status === "failed" ? read.message : "the row is corrupt and is not served";
      return refuse("storage_failed", message);
    }
    const partition = this.#locate(key)?.partition ?? 0;
    return describeReplica(read.record, { position, partition, hintFor: read.hintFor });
  }

  async partitions(): Promise<AdminPartitions | AdminRefusal<"no_ring" | "storage_failed">> {
    const { self, ring, store, timers } = this.#parts;
    const current = ring.current();
    if (current === undefined) return noRingYet;
    const read = await readInTime(store.partitionRoots(current.parameters.partitions), timers);
    if (read.status === "failed") return refuse("storage_failed", read.message);
    return { partitions: describePartitions(read.partitions, self.id, ring) };
  }

  #stateReason(): string {
    const { recovering, partitionsRemaining, waitingFor } = this.#recovery();
    const { isObsolete, peersBehind } = this.#parts.recovery.copies;
    if (this.#state() === "obsolete" && !isObsolete)
      return (
        `its tombstone GC clock is ahead of ${peersBehind.map(nodeName).join(", ")}. ` +
        "Either its metadata is wrong, or those nodes were restored from old copies."
      );
    if (this.#state() === "obsolete")
      return (
        "its data is older than the last tombstone GC round or of unknown age, and may contain deleted keys. " +
        (waitingFor.length > 0
          ? `It quarantines the data when these nodes confirm that they can refill it: ${waitingFor.map(nodeName).join(", ")}. `
          : "It quarantines the data, unless no other replica exists. ") +
        "If no node has newer data, use `dynamokv accept-stale-data`."
      );
    if (this.#state() !== "recovering") return this.#parts.readOnlyReason();
    if (!recovering)
      return "it lost its ring store, and counts for no quorum until a majority of the other members has admitted it again";
    return (
      `its disk lost acknowledged data, and ${partitionsRemaining} partitions are not yet compared with every co-owner. ` +
      "Check that all of these run."
    );
  }

  #access(): AdminStatus["access"] {
    const { access } = this.#parts;
    return { ...(access.stamp() ?? { version: 0, hash: "" }), problem: access.problem };
  }

  #misplaced(): AdminStatus["misplaced"] {
    const { keys, waitingFor } = this.#parts.misplaced();
    return { keys: keys ?? null, waitingFor };
  }

  #recovery(): AdminStatus["recovery"] {
    const { isRecovering: recovering } = this.#parts.recovery;
    // Without a ring the count is unknown, but it is at least 1.
    const partitionsRemaining = this.#parts.recovery.partitionsRemaining() ?? 1;
    const { waitingFor, peersAhead } = this.#parts.recovery.copies;
    return { recovering, partitionsRemaining, waitingFor, peersAhead };
  }

  #state(): NodeState {
    if (this.#parts.isDraining()) return "draining";
    const standing = this.#parts.ring.standing();
    if (standing === "none") return "no_ring";
    if (standing === "left") return "left";
    if (this.#parts.recovery.copies.isExcluded) return "obsolete";
    if (this.#parts.isReadOnly()) return "read_only";
    // A member that has lost its ring store does not count toward quorums until the others readmit it.
    return this.#parts.recovery.isRecovering || !this.#parts.ring.mayAcknowledge() ? "recovering" : "serving";
  }

  #peerCounts(): Record<PeerStatus, number> {
    const { self, ring, membership } = this.#parts;
    const counts = { up: 0, slow: 0, down: 0 };
    for (const { id } of ring.current()?.members ?? [])
      if (id !== self.id) counts[membership.view(id).belief]++;
    return counts;
  }

  #locate(key: KeyOfBucket): { position: Uint8Array; partition: number } | undefined {
    const ring = this.#parts.ring.current();
    if (ring === undefined) return undefined;
    const position = positionOf(key, this.#parts.hash);
    return { position, partition: partitionOf(position, ring.parameters.partitions) };
  }

  #member(
    id: NodeId,
    member: { zone: string; state: "active" | "joining" | "leaving" } | undefined,
    peer: PeerDescription | undefined,
  ): AdminMember {
    return {
      id,
      name: peer?.name ?? "",
      address: peer?.address ?? "",
      zone: member?.zone ?? peer?.zone ?? "",
      version: peer?.version ?? "",
      clientAddress: peer?.clientAddress ?? "",
      state: member?.state ?? "none",
      reachable: peer?.connected ?? false,
      ...this.#beliefs(id),
    };
  }

  #beliefs(
    id: NodeId,
  ): Pick<
    AdminMember,
    "self" | "believed" | "reason" | "downSince" | "incarnation" | "condition" | "suspectedBy"
  > {
    const { belief, reason, sinceWallMs, entry, suspectedBy } = this.#parts.membership.view(id);
    const self = id === this.#parts.self.id;
    const isDown = !self && belief === "down";
    return {
      self,
      believed: self ? "up" : belief,
      reason: self ? "heard" : reason,
      downSince: isDown && sinceWallMs !== undefined ? new Date(sinceWallMs).toISOString() : null,
      incarnation: entry?.incarnation ?? 0,
      condition: entry?.condition ?? "",
      suspectedBy,
    };
  }
}

function describeRound(round: LastRound | undefined): AdminTombstoneGcRound | null {
  return round === undefined ? null : { ...round, ageMs: Math.round(round.ageMs), node: round.node ?? "" };
}

function describeReplica(
  bytes: Uint8Array,
  { position, partition, hintFor }: { position: Uint8Array; partition: number; hintFor: readonly string[] },
): AdminReplica {
  const record = decodeRecord(bytes);
  return {
    position: hex(position),
    partition,
    versionVector: Object.fromEntries(record.coverage.vector),
    dotCloud: Object.fromEntries(record.coverage.loose),
    dots: record.siblings.map((sibling) => ({
      actor: sibling.dot.actor,
      n: sibling.dot.n,
      tombstone: sibling.tombstone,
      valueBytes: sibling.value.length,
      contentType: sibling.contentType,
      modified: new Date(sibling.modifiedMs).toISOString(),
      requestId: sibling.requestId,
    })),
    tombstone: isTombstone(record),
    hintFor,
  };
}

function addressOf({ id, name, address, zone }: PeerDescription): NodeAddress {
  return { id, name, address, zone };
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}


/** Describes the partitions that the node owns, and any others for which it stores misplaced rows. */
function describePartitions(
  summaries: readonly PartitionSummary[],
  self: NodeId,
  ring: RingState,
): AdminPartition[] {
  return summaries.flatMap(({ root, keys }, partition): AdminPartition[] => {
    const isOwner = ring.preferenceList(partition).owners.includes(self);
    if (!isOwner && keys === 0) return [];
    return [
      { partition, role: isOwner ? "owner" : "misplaced", keys, root: Buffer.from(root).toString("hex") },
    ];
  });
}

export function describeRepair(reports: readonly ExchangeReport[], names: NodeNames): AdminRepair {
  const exchanges = reports.map((report) => describeExchange(report, names));
  const sum = (count: (each: AdminExchange) => number): number =>
    exchanges.reduce((total, each) => total + count(each), 0);
  return {
    exchanges,
    recordsMoved: sum((each) => each.recordsPulled + each.recordsPushed),
    bytesMoved: sum((each) => each.bytesSent + each.bytesReceived),
  };
}

function describeExchange(
  { partitionsCovered, partitionsUnreadable, durationMs, reason, ...report }: ExchangeReport,
  names: NodeNames,
): AdminExchange {
  return {
    ...report,
    reason: names.inText(reason),
    partitionsCovered: partitionsCovered.length,
    partitionsUnreadable: partitionsUnreadable.length,
    durationMs: Math.round(durationMs),
  };
}

/** Keyed by peer ID. */
function describeLastExchanges(
  exchanges: readonly LastExchange[],
  names: NodeNames,
): Readonly<Record<string, AdminLastExchange>> {
  return Object.fromEntries(
    exchanges.map(({ peer, ageMs, outcome, reason, recordsMoved, lastSyncAgeMs }) => [
      peer,
      {
        ageMs: Math.round(ageMs),
        outcome,
        reason: names.inText(reason),
        recordsMoved,
        lastSyncAgeMs: lastSyncAgeMs === undefined ? null : Math.round(lastSyncAgeMs),
      },
    ]),
  );
}

export interface PeerSources {
  readonly self: PeerDescription;
  readonly directory: PeerDirectory;
  readonly membership: Membership;
}

/** This node, the peers that have completed a handshake with it, and the nodes known only through gossip. */
export function knownPeers({ self, directory, membership }: PeerSources): Map<NodeId, PeerDescription> {
  const known = new Map([self, ...directory.peers()].map((peer) => [peer.id, peer]));
  for (const id of membership.known()) {
    const entry = known.has(id) ? undefined : membership.entry(id);
    if (entry === undefined) continue;
    const { name, address, clientAddress, zone, software } = entry;
    known.set(id, { id, name, address, clientAddress, zone, version: software, connected: false });
  }
  return known;
}

/** The names of the nodes in `knownPeers`. */
export function knownNames(sources: PeerSources): NodeNames {
  const stateOf = (id: NodeId) => (sources.membership.isMember(id) ? "active" : "none");
  const known = [...knownPeers(sources).values()];
  return new NodeNames(
    known.map(({ id, name, connected }) => ({ id, name, state: stateOf(id), reachable: connected })),
  );
}

/**
 * Replaces node IDs with names in a result's message. Messages from the core, some of which originate on
 * other nodes, identify nodes by ID.
 */
export function withNames<T extends object>(outcome: T, sources: PeerSources): T {
  if (!("message" in outcome) || typeof outcome.message !== "string") return outcome;
  return { ...outcome, message: knownNames(sources).inText(outcome.message) };
}

export interface RoutingTableSources extends PeerSources {
  readonly ring: Pick<RingManager, "current" | "hash" | "preferenceList">;
}

/**
 * The serialized routing table. It is cached until the ring or a member's reachability changes, because every
 * client requests it, often at the same time.
 */
export class RoutingTableText {
  readonly #sources: RoutingTableSources;
  #made: { readonly hash: string; readonly members: string; readonly text: string } | undefined;

  constructor(sources: RoutingTableSources) {
    this.#sources = sources;
  }

  /** Returns a `RoutingTable` as JSON, or undefined if the node has no ring. */
  read(): string | undefined {
    const ring = this.#sources.ring.current();
    if (ring === undefined) return undefined;
    const hash = this.#sources.ring.hash();
    const members = this.#members(ring);
    const membersText = JSON.stringify(members);
    if (this.#made?.hash !== hash || this.#made.members !== membersText)
      this.#made = { hash, members: membersText, text: JSON.stringify(this.#table(ring, members)) };
    return this.#made.text;
  }

  #members(ring: Ring): RoutingMember[] {
    const known = knownPeers(this.#sources);
    return ring.members.map(({ id, zone }) => ({
      id,
      zone,
      address: known.get(id)?.clientAddress ?? "",
      reachable: this.#sources.membership.isHealthy(id),
    }));
  }

  #table(ring: Ring, members: readonly RoutingMember[]): RoutingTable {
    const { clusterId, epoch, parameters } = ring;
    const { partitions, replicas } = parameters;
    const indexes = new Map(members.map(({ id }, index) => [id, index]));
    const owners = Array.from({ length: partitions }, (_, partition) =>
      this.#sources.ring.preferenceList(partition).owners.map((owner) => indexes.get(owner)!),
    );
    return { clusterId, epoch, hash: this.#sources.ring.hash(), partitions, replicas, members, owners };
  }
}
