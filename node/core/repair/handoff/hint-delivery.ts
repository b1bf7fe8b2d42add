import { pause } from "../../waiting.ts";
import type { NodeId } from "../../node-id.ts";
import type { PeerCalls } from "../../peers/peer-calls.ts";
import { offerToStore } from "../../peers/replica-calls.ts";
import type { HintStore, KeptHint } from "../../ports/node-store.ts";
import type { ReplicaStore } from "../../ports/replica-store.ts";
import type { StorePoint } from "../../bytes/store-point.ts";
import type { World } from "../../ports/world.ts";
import { partitionOf } from "../../ring/position.ts";
import { isGivenUp } from "../../ring/ring-members.ts";
import type { Ring, RingNumber } from "../../ring/ring.ts";
import { keepersOf, type KeepersRing, type PartitionRoutes, type RingState } from "../../ring/routes.ts";
import { type AnswerFate, fateOfAnswer, fateOfAnswers, HANDOFF, type HintFate } from "../pace.ts";

/**
 * Gives one hint to all nodes that must have it, and then removes its owner from the hint. The writer
 * carries that out (storage/writer/hint-changes.ts).
 *
 * Invariant: an owner is removed from a hint only after each of its recipients (`recipientsOf`) has
 * acknowledged exactly that record from stable storage. If the ring has changed meanwhile and names others,
 * the hint stays.
 */
export interface HintDeliveryParts extends Pick<World, "self" | "timers" | "observer"> {
  readonly ring: KeepersRing;
  readonly store: HintStore;
  /** Stores a record as this node's own: it may be a current owner of an orphan. Bounded in time. */
  readonly keepOwn: ReplicaStore["store"];
  readonly calls: PeerCalls;
  readonly isReachable: (peer: NodeId) => boolean;
  /** See CallParts in peers/replica-calls.ts. */
  readonly acknowledged?: (peer: NodeId, at: StorePoint) => void;
  readonly outdated?: (peer: NodeId, theirs: RingNumber) => void;
}

export interface Delivery {
  readonly fate: HintFate;
  /** Nodes that have not acknowledged it yet. Empty if the hint waits only for its own owner. */
  readonly waitsFor: readonly NodeId[];
}

export class HintDelivery {
  readonly #parts: HintDeliveryParts;

  constructor(parts: HintDeliveryParts) {
    this.#parts = parts;
  }

  /** @param toSome true: if some current owners are away, the hint goes to the connected ones all the same */
  async deliver(hint: KeptHint, owner: NodeId, toSome: boolean): Promise<Delivery> {
    const { position, record } = hint;
    if (record === undefined) return { fate: await this.#dropMarker(hint, owner), waitsFor: [] };
    const { ring } = this.#parts;
    const recipients = recipientsOf(owner, position, ring);
    const isForOwner = recipients[0] === owner;
    if (isForOwner && this.#isAway(owner)) return { fate: "waiting", waitsFor: [] };
    const away = recipients.filter((recipient) => this.#isAway(recipient));
    // Reads ask its owner, so the owner does not wait for the node that gains the partition.
    if (away.length > 0 && !toSome && !isForOwner) return { fate: "waiting", waitsFor: away };
    const asked = recipients.filter((recipient) => !away.includes(recipient));
    const fates = await Promise.all(asked.map((recipient) => this.#give(recipient, position, record)));
    const unserved = [...away, ...asked.filter((_, i) => fates[i] !== "delivered")];
    const waitsFor = unserved.filter((recipient) => recipient !== owner);
    const fate = isForOwner ? fates[0]! : fateOfAnswers(fates);
    // Its owner has it. So the node that gains the partition holds up only this hint, and none behind it.
    if (fate === "delivered" && waitsFor.length > 0) return { fate: "waiting", waitsFor };
    if (fate !== "delivered") return { fate, waitsFor };
    const others = recipientsOf(owner, position, ring).filter((recipient) => !recipients.includes(recipient));
    if (others.length > 0) return { fate: "failed", waitsFor: others };
    return { fate: (await this.#isForgotten(hint, owner)) ? "delivered" : "not_forgotten", waitsFor };
  }

  /** If the connection is full with other hints, it waits for room. The next round may be minutes away. */
  async #give(recipient: NodeId, position: Uint8Array, record: Uint8Array, tries = 1): Promise<AnswerFate> {
    const { self, keepOwn, ring } = this.#parts;
    const current = ring.current();
    // Checked in the same turn as the send. Members may have forgotten by now that this value was deleted.
    if (current === undefined || isGivenUp(current, self)) return "failed";
    if (recipient === self) return fateOfAnswer(await keepOwn({ position, record, keptFor: [] }));
    const terms = { timeoutMs: HANDOFF.acknowledgeTimeoutMs, lane: "bulk", planned: current } as const;
    const body = { position, record, keptFor: [], handedOver: true } as const;
    const stored = await offerToStore(recipient, body, terms, this.#parts);
    if (stored === "not_sent") {
      if (tries === HANDOFF.triesToSend || this.#isAway(recipient)) return "failed";
      await pause(HANDOFF.roomMs, this.#parts.timers);
      return this.#give(recipient, position, record, tries + 1);
    }
    return "status" in stored ? "failed" : fateOfAnswer(stored);
  }

  /** Removes a marker whose record is lost. Other owners may have it, and anti-entropy finds that. */
  async #dropMarker(hint: KeptHint, owner: NodeId): Promise<HintFate> {
    if (!(await this.#isForgotten(hint, owner))) return "not_forgotten";
    this.#parts.observer.event({ kind: "marker_dropped", peerId: owner });
    return "record_lost";
  }

  async #isForgotten({ position, digest }: KeptHint, owner: NodeId): Promise<boolean> {
    return (await this.#parts.store.forgetHint({ position, digest, owner })).ok;
  }

  #isAway(recipient: NodeId): boolean {
    return recipient !== this.#parts.self && !this.#parts.isReachable(recipient);
  }
}

/**
 * The nodes that must have what is kept for `owner` before the hint can be removed:
 *
 * - If `owner` owns the partition: the owner, which comes first. If a ring change moves the partition, also
 *   the nodes that gain it.
 * - If it no longer owns the partition, or has left the ring: all owners, before and after a change under
 *   way. One of them is not enough, because a write that W nodes had acknowledged would depend on a single
 *   disk. This node may be among them.
 * - Without a ring: no node.
 *
 * A node that gains the partition needs the hint for this reason. It may have compared its copies with
 * `owner` already, and with no other node that has the write. After the flip, reads would miss the write,
 * though no hint is left.
 */
function recipientsOf(owner: NodeId, position: Uint8Array, ring: KeepersRing): readonly NodeId[] {
  const current = ring.current();
  if (current === undefined) return [];
  const partition = partitionOf(position, current.parameters.partitions);
  const owners = keepersOf(ring, partition);
  return owners.includes(owner) ? [owner, ...gainingBeside(owner, ring.routes(partition))] : owners;
}

function gainingBeside(owner: NodeId, { writeSets }: PartitionRoutes): readonly NodeId[] {
  const [before = [], after = []] = writeSets.map(({ owners }) => owners);
  return before.includes(owner) ? after.filter((id) => !before.includes(id)) : [];
}

export function isMember(node: NodeId, ring: RingState): boolean {
  return ring.current()?.members.some(({ id }) => id === node) ?? false;
}

/** How many hints are for nodes that the ring does not list. They go to the current owners. */
export function orphanedHints(byOwner: ReadonlyMap<string, number>, ring: Ring | undefined): number {
  const members = new Set<string>(ring?.members.map(({ id }) => id));
  let orphaned = 0;
  for (const [owner, count] of byOwner) if (!members.has(owner)) orphaned += count;
  return orphaned;
}
