import type {
  AcceptStaleDataResult,
  AdminQuotas,
  BootstrapRingResult,
  QuarantinedRecords,
} from "../../../common/api/admin.ts";
import type { AdminRepair } from "../../../common/api/replicas.ts";
import type { Quotas } from "../../core/coordinator/quotas.ts";
import { coreError } from "../../core/errors.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDirectory } from "../../core/ports/transport.ts";
import type { RingManager } from "../../core/reconfig/ring-manager.ts";
import type { AntiEntropy } from "../../core/repair/anti-entropy/scheduler.ts";
import type { Recovery } from "../../core/repair/recovery/recovery.ts";
import type { AdminError } from "./bodies.ts";
import {
  describeRepair,
  knownNames,
  knownPeers,
  NO_RING_ERROR,
  type PeerSources,
  withNames,
} from "./status.ts";

/** Admin operations on a single node. Membership changes are in ring.ts. */

interface AdminDeps extends PeerSources {
  readonly ring: RingManager;
  readonly timeoutScale: number;
  readonly antiEntropy: Pick<AntiEntropy, "compareNow">;
  readonly staleData: Pick<Recovery["staleData"], "acceptStaleData">;
  readonly quotas: Pick<Quotas, "status">;
  /** The number of rows in the data and hint databases. */
  readonly rows: () => number;
  readonly quarantineRecords: () => Promise<QuarantinedRecords | AdminError<"storage_failed">>;
  /** Persists the ID and restarts the node with it. */
  readonly adopt: (id: NodeId) => void;
  readonly dial: (address: string) => boolean;
}

/** A BootstrapRingRequest with defaults applied. */
export interface BootstrapParams {
  readonly clusterId: string;
  readonly members: readonly NodeId[];
  readonly partitions: number;
  readonly replicas: number;
}

/** After `members_unreachable`, no node has activated the ring and the request can be retried. */
type BootstrapError = AdminError<"ring_exists" | "members_unreachable" | "invalid_request">;

const BOOTSTRAP_TIMEOUT_MS = 10_000;

export class NodeAdmin {
  readonly #deps: AdminDeps;

  constructor(deps: AdminDeps) {
    this.#deps = deps;
  }

  /**
   * Runs anti-entropy with every peer replica. An exchange fails after `timeoutMs` without progress. Stops
   * early when `isWanted` returns false.
   */
  async repair(
    timeoutMs: number,
    isWanted: () => boolean,
  ): Promise<AdminRepair | AdminError<"no_ring" | "busy">> {
    const result = await this.#deps.antiEntropy.compareNow(timeoutMs, isWanted);
    if (result.status === "compared") return describeRepair(result.exchanges, knownNames(this.#deps));
    if (result.status === "no_ring") return NO_RING_ERROR;
    return coreError("busy", "a repair is already in progress on this node: retry when it has finished");
  }

  async bootstrapRing(params: BootstrapParams): Promise<BootstrapRingResult | BootstrapError> {
    return withNames(await this.#bootstrapRing(params), this.#deps);
  }

  async #bootstrapRing({
    clusterId,
    members,
    partitions,
    replicas,
  }: BootstrapParams): Promise<BootstrapRingResult | BootstrapError> {
    const known = knownPeers(this.#deps);
    const unknown = members.filter((id) => !known.has(id));
    if (unknown.length > 0) {
      const message =
        `this node has never connected to ${unknown.map(nodeName).join(", ")}: check their seeds, ` +
        "cluster secret and network, then retry";
      return coreError("members_unreachable", message);
    }
    const result = await this.#deps.ring.bootstrap(
      {
        clusterId,
        members: members.map((id) => ({ id, zone: known.get(id)!.zone })),
        parameters: { partitions, replicas, hash: "md5", leafFormat: 1 },
      },
      BOOTSTRAP_TIMEOUT_MS * this.#deps.timeoutScale,
    );
    if (result.kind === "bootstrapped")
      return { clusterId, epoch: result.ring.epoch, hash: this.#deps.ring.hash() };
    switch (result.code) {
      case "ring_exists":
      case "proposal_conflict":
        return coreError("ring_exists", result.message);
      case "member_unreachable":
      case "storage_failed":
      case "busy":
        return coreError("members_unreachable", result.message);
      case "invalid_request":
        return coreError("invalid_request", result.message);
    }
  }

  quotas(): AdminQuotas | AdminError<"no_ring"> {
    return this.#deps.ring.current() === undefined ? NO_RING_ERROR : { buckets: this.#deps.quotas.status() };
  }

  /** Declares this node's stale data valid (see node/core/repair/recovery/stale-data.ts). */
  async acceptStaleData(): Promise<AcceptStaleDataResult | AdminError<"storage_failed">> {
    if (await this.#deps.staleData.acceptStaleData()) return { accepted: true };
    return coreError("storage_failed", "failed to persist the GC epoch: check the disk, then retry");
  }

  /** Moves the undecodable records that the node has found into files. */
  quarantineRecords(): Promise<QuarantinedRecords | AdminError<"storage_failed">> {
    return this.#deps.quarantineRecords();
  }

  /** Adopts the ID of a member whose volume was lost. The node then restarts itself under that ID. */
  adoptIdentity(id: NodeId): { readonly id: NodeId } | AdminError<"identity_rejected"> {
    const { self, ring, directory, rows, adopt } = this.#deps;
    const reason = checkAdoption(id, { self: self.id, ring, directory, rows: rows() });
    if (reason !== undefined) return withNames(coreError("identity_rejected", reason), this.#deps);
    if (id !== self.id) adopt(id);
    return { id };
  }

  /** Starts one attempt to connect. Returns false unless the address is host:port. */
  dialPeer(address: string): boolean {
    return this.#deps.dial(address);
  }
}

export interface AdoptionState {
  readonly self: NodeId;
  readonly ring: RingManager;
  readonly directory: PeerDirectory;
  /** The number of rows in the data and hint databases. */
  readonly rows: number;
}

/**
 * Returns the reason why this node must not adopt `id`, or undefined if it may.
 *
 * A node that has lost its volume starts with a new ID, while the ring still lists the old one. If an
 * administrator has it adopt the old ID, its peer replicas treat it as a member that lost its disk: they do
 * not rely on its data, and they refill it (docs/contributing/decisions). Adoption is rejected if it could
 * give two nodes the same ID, or put existing data under the wrong ID.
 */
export function checkAdoption(
  id: NodeId,
  { self, ring, directory, rows }: AdoptionState,
): string | undefined {
  if (id === self) return undefined;
  const { state } = ring.ringState();
  if (state !== "none")
    return (
      `${nodeName(self)} ${state === "serving" ? "has a ring" : "is about to bootstrap a ring"}: ` +
      ONLY_EMPTY
    );
  if (rows > 0) return `${nodeName(self)} has ${rows} rows: ${ONLY_EMPTY}`;
  const peers = directory.peers().filter(({ connected }) => connected);
  if (peers.length === 0)
    return (
      `${nodeName(self)} has no peer connection yet, so it cannot check whether ${nodeName(id)} is ` +
      "running: retry in a few seconds"
    );
  if (peers.some((peer) => peer.id === id))
    return `${nodeName(id)} is still running: this node is connected to it`;
  return undefined;
}

const ONLY_EMPTY = "only an empty node can adopt an ID";
