import type { FormRingResult, KeptCopies } from "../../contract/admin-types.ts";
import type { AdminRepair } from "../../contract/copies-types.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import { refuse } from "../../core/refusal.ts";
import type { AntiEntropy } from "../../core/repair/anti-entropy/anti-entropy.ts";
import type { Recovery } from "../../core/repair/recovery/recovery.ts";
import type { RingKeeper } from "../../core/ring-change/ring-keeper.ts";
import type { AdminRefusal } from "./admin-answer.ts";
import { describeRepair } from "./anti-entropy-admin.ts";
import { objectionTo } from "./identity-adoption.ts";
import { knownNames, knownPeers, type PeerSources, withNames } from "./known-peers.ts";
import { noRingYet } from "./node-status.ts";
import type { RingFormation } from "./ring-bodies.ts";

/** What operators can do to one node. ring-admin.ts has what they can do to an existing ring. */
export interface AdminParts extends PeerSources {
  readonly ring: RingKeeper;
  readonly antiEntropy: Pick<AntiEntropy, "compareNow">;
  readonly copies: Pick<Recovery["copies"], "keep">;
  /** Rows in both databases. */
  readonly rows: () => number;
  /** Stores the id. The node then starts again with it. */
  readonly adopt: (id: NodeId) => void;
}

/** After `members_unreachable` no node serves the ring: send the request again. */
type FormRingRefusal = AdminRefusal<"ring_exists" | "members_unreachable" | "invalid_request">;

const FORM_TIMEOUT_MS = 10_000;

export class NodeAdmin {
  readonly #parts: AdminParts;

  constructor(parts: AdminParts) {
    this.#parts = parts;
  }

  /**
   * Compares this node's copies with those of every co-owner. It takes little more than `timeoutMs`, and ends
   * early when `isWanted` returns false.
   */
  async repair(
    timeoutMs: number,
    isWanted: () => boolean,
  ): Promise<AdminRepair | AdminRefusal<"no_ring" | "busy">> {
    const compared = await this.#parts.antiEntropy.compareNow(timeoutMs, isWanted);
    if (compared.status === "compared") return describeRepair(compared.exchanges, knownNames(this.#parts));
    if (compared.status === "no_ring") return noRingYet;
    return refuse("busy", "this node is already comparing its copies: retry when it has finished");
  }

  async formRing(formation: RingFormation): Promise<FormRingResult | FormRingRefusal> {
    return withNames(await this.#formRing(formation), this.#parts);
  }

  async #formRing({
    clusterId,
    members,
    partitions,
    replicas,
  }: RingFormation): Promise<FormRingResult | FormRingRefusal> {
    const known = knownPeers(this.#parts);
    const unknown = members.filter((id) => !known.has(id));
    if (unknown.length > 0) {
      const message = `this node was never connected to ${unknown.map(nodeName).join(", ")}. Check their seeds, secret and network, then retry.`;
      return refuse("members_unreachable", message);
    }
    const outcome = await this.#parts.ring.form(
      {
        clusterId,
        members: members.map((id) => ({ id, zone: known.get(id)!.zone })),
        parameters: { partitions, replicas, hash: "md5", leafFormat: 1 },
      },
      FORM_TIMEOUT_MS,
    );
    if (outcome.kind === "formed")
      return { clusterId, epoch: outcome.ring.epoch, hash: this.#parts.ring.hash() };
    switch (outcome.code) {
      case "ring_exists":
      case "proposal_conflict":
        return refuse("ring_exists", outcome.message);
      case "member_unreachable":
      case "storage_failed":
      case "busy":
        return refuse("members_unreachable", outcome.message);
      case "invalid_request":
        return refuse("invalid_request", outcome.message);
    }
  }

  /** An operator says that obsolete copies count (repair/recovery/obsolete-copies.ts). */
  async keepCopies(): Promise<KeptCopies | AdminRefusal<"storage_failed">> {
    if (await this.#parts.copies.keep()) return { kept: true };
    return refuse("storage_failed", "could not write the GC clock: check the disk, then retry");
  }

  /**
   * Takes over the id of a member whose volume was lost. The node starts again by itself, and then serves
   * under this id.
   */
  adoptIdentity(id: NodeId): { readonly id: NodeId } | AdminRefusal<"identity_refused"> {
    const { self, ring, directory, rows, adopt } = this.#parts;
    const objection = objectionTo(id, { self: self.id, ring, directory, rows: rows() });
    if (objection !== undefined) return withNames(refuse("identity_refused", objection), this.#parts);
    if (id !== self.id) adopt(id);
    return { id };
  }
}
