import type { NodeId } from "../node-id.ts";
import type { Stored } from "../ports/replica-store.ts";
import type { CancelTimer } from "../ports/world.ts";
import { WriteTally } from "../quorum/write-tally.ts";
import type { RingNumber } from "../ring/ring.ts";
import type { QuorumMember } from "../quorum/sloppy-quorum.ts";
import {
  bestFirst,
  type RequestPlan,
  type CoordinatorParts,
  hedgeDelayMs,
  isFencedHere,
  replan,
  remainingMs,
} from "./request-plan.ts";
import type { OwnerMarks } from "./owner-marks.ts";
import { offerToStore } from "../peers/replica-calls.ts";

export interface ReplicatedWrite {
  readonly record: Uint8Array;
  readonly durable: Promise<Stored>;
  /** The first N healthy nodes. While a ring change moves copies, those of both sets of owners. */
  readonly members: readonly QuorumMember[];
  /** The owner for which this node keeps the record; undefined if this node is an owner itself. */
  readonly keptFor: NodeId | undefined;
}

/**
 * Sends one record to the nodes that are to keep it, and waits for W of them (Dynamo §4.5, §4.6). If a node
 * is lost, the next healthy stand-in replaces it at once. If a node stays silent for the hedge delay, the
 * next healthy stand-in is asked as well. A stand-in keeps the record with a hint for its owner. If a node's
 * window is full, the record is offered to it again after each hedge delay.
 *
 * Two nodes that keep the record for the same owner count as one (write-tally.ts). If W is not reached then,
 * the spare one is asked to keep it for another owner too. No other node is asked twice.
 *
 * After the answer, this node remembers each owner that missed the write (owner-marks.ts): neither the owner
 * nor a stand-in has the record, and no answer for it can come. This happens once for each owner, whether the
 * write succeeded or not.
 *
 * If a replica refuses the write because it serves a later ring, this node first gets that ring. If W nodes
 * have acknowledged meanwhile, the write has succeeded: fewer nodes than the ring change relies on have
 * refused the old plan. Otherwise the write ends here, and the result is its plan by the later ring.
 */
export async function replicate(
  write: ReplicatedWrite,
  plan: RequestPlan,
  parts: ReplicationParts,
): Promise<WriteTally | RequestPlan> {
  return new Replication(write, plan, parts).run();
}

export type ReplicationParts = CoordinatorParts & { readonly ownerMarks: OwnerMarks };

class Replication {
  readonly #write: ReplicatedWrite;
  readonly #plan: RequestPlan;
  readonly #parts: ReplicationParts;
  readonly #tally: WriteTally;
  /** Nodes that were asked or tried, this one included, each with the owner whose copy it is to keep. */
  readonly #ownerOf = new Map<NodeId, NodeId>();
  /** Nodes for which a stand-in was asked already, as a replacement or as a hedge. */
  readonly #replaced = new Set<NodeId>();
  /** Nodes whose window is full. They may take the record later. */
  readonly #unsent = new Set<NodeId>();
  #marked: Set<NodeId> | undefined;
  #timer: CancelTimer | undefined;
  #finish: (() => void) | undefined;
  /** The plan by a later ring. Once it is set, answers to the current plan do not count. */
  #replanned: RequestPlan | undefined;

  constructor(write: ReplicatedWrite, plan: RequestPlan, parts: ReplicationParts) {
    this.#write = write;
    this.#plan = plan;
    this.#parts = parts;
    this.#tally = new WriteTally(plan.quorum, plan.routes.writeSets);
  }

  run(): Promise<WriteTally | RequestPlan> {
    return new Promise((resolve) => {
      this.#finish = () => {
        this.#timer?.();
        this.#finish = undefined;
        this.#unsent.clear();
        resolve(this.#replanned ?? this.#tally);
        if (this.#replanned === undefined) this.#markMissed();
      };
      const { keptFor, durable } = this.#write;
      this.#keepLocally(keptFor, durable);
      for (const { node, standsInFor } of this.#write.members) {
        if (node === this.#parts.self) continue;
        this.#ask(node, standsInFor);
      }
      for (const node of this.#plan.silent) if (this.#ownerOf.has(node)) this.#double(node);
      this.#hedgeLater();
      this.#check();
    });
  }

  #keepLocally(keptFor: NodeId | undefined, durable: Promise<Stored>): void {
    const { self } = this.#parts;
    this.#ownerOf.set(self, keptFor ?? self);
    // This node is already that owner's stand-in. Another one would cover no further owner.
    if (keptFor !== undefined) this.#replaced.add(keptFor);
    this.#tally.asked(self);
    const { footprint } = this.#plan;
    footprint?.awaitPeers(false);
    void durable.then((stored) => {
      footprint?.awaitPeers(true);
      if (!stored.ok || !this.#parts.ring.mayAcknowledge()) this.#lost(self);
      else if (isFencedHere(this.#plan, this.#parts)) this.#refused(self, this.#plan.ring);
      else this.#acked(self, keptFor);
      this.#check();
    });
  }

  #ask(node: NodeId, standsInFor: NodeId | undefined): void {
    this.#ownerOf.set(node, standsInFor ?? node);
    this.#tally.asked(node);
    const keptFor = standsInFor === undefined ? [] : [standsInFor];
    const body = { position: this.#plan.position, record: this.#write.record, keptFor };
    const terms = {
      timeoutMs: remainingMs(this.#plan, this.#parts),
      lane: "foreground",
      planned: this.#plan.ring,
    } as const;
    void offerToStore(node, body, terms, this.#parts).then((stored) => {
      if (stored === "not_sent") this.#notSent(node);
      else if ("status" in stored) this.#refused(node, stored.theirs);
      else if (stored.ok) this.#acked(node, standsInFor);
      else this.#lost(node);
      this.#check();
    });
  }

  #acked(node: NodeId, ownerId: NodeId | undefined): void {
    this.#tally.acked(node, ownerId);
    if (ownerId !== undefined)
      this.#parts.observer.event({ kind: "stand_in_used", peerId: ownerId, standInId: node });
  }

  /**
   * The node stays awaited while its ring is fetched. If the write is then planned again, the node stays
   * awaited for good. So this plan never ends, and no owner is marked as having missed the write.
   */
  #refused(node: NodeId, theirs: RingNumber): void {
    void this.#parts.ring.catchUp(node, theirs).then(() => {
      if (this.#finish !== undefined) this.#replanned = replan(this.#plan, this.#parts);
      if (this.#replanned === undefined) this.#lost(node);
      else this.#finish?.();
      this.#check();
    });
  }

  #notSent(node: NodeId): void {
    if (this.#finish !== undefined && this.#parts.isHealthy(node)) this.#unsent.add(node);
    this.#lost(node);
  }

  #lost(node: NodeId): void {
    this.#tally.failed(node);
    if (this.#finish !== undefined && !this.#replaced.has(node)) this.#replace(node);
  }

  /**
   * Sends the record to the next healthy stand-in. The hint names the owner, even if the replaced node was a
   * stand-in itself. Returns false if no node is left.
   */
  #replace(node: NodeId): boolean {
    const { fallbacks } = this.#plan.routes.write;
    const left = fallbacks.filter((fallback) => !this.#ownerOf.has(fallback));
    const [next] = bestFirst(left, this.#plan, this.#parts);
    const owner = this.#ownerOf.get(node);
    if (next === undefined || owner === undefined) return false;
    this.#replaced.add(node);
    this.#ask(next, owner);
    return true;
  }

  #double(node: NodeId): void {
    if (node === this.#parts.self || this.#replaced.has(node)) return;
    if (this.#replace(node)) this.#parts.observer.event({ kind: "hedge_sent", operation: "put" });
  }

  #hedgeLater(): void {
    const delayMs = Math.min(hedgeDelayMs("replicate", this.#parts), remainingMs(this.#plan, this.#parts));
    this.#timer = this.#parts.timers.after(Math.max(0, delayMs), () => {
      if (remainingMs(this.#plan, this.#parts) <= 0) return this.#finish?.();
      for (const node of this.#tally.waiting) this.#double(node);
      this.#offerAgain();
      this.#hedgeLater();
    });
  }

  #offerAgain(): void {
    for (const node of this.#unsent) {
      this.#unsent.delete(node);
      const owner = this.#ownerOf.get(node);
      this.#ask(node, owner === node ? undefined : owner);
    }
  }

  /** Without this, a write could fail although W nodes have it: all other nodes may be cut off. */
  #reassign(spare: NodeId): void {
    const [plan, parts, tally] = [this.#plan, this.#parts, this.#tally];
    // If its owner is not covered, it was reassigned already, and is still awaited or has failed.
    if (tally.isWaitingFor(spare) || !tally.isCovered(this.#ownerOf.get(spare)!)) return;
    if (remainingMs(plan, parts) <= 0 || isFencedHere(plan, parts)) return;
    const taken = tally.spares
      .filter((node) => tally.isWaitingFor(node))
      .map((node) => this.#ownerOf.get(node));
    const owner = tally.wantedOwners.find((node) => !taken.includes(node));
    if (owner === undefined) return;
    this.#unsent.delete(spare);
    if (spare !== parts.self) return this.#ask(spare, owner);
    const { record } = this.#write;
    this.#keepLocally(owner, parts.store.store({ position: plan.position, record, keptFor: [owner] }));
  }

  #check(): void {
    if (this.#finish !== undefined && !this.#tally.reached)
      for (const spare of this.#tally.spares) this.#reassign(spare);
    const isOver = this.#tally.waitingCount === 0 && this.#unsent.size === 0;
    if (this.#finish === undefined) {
      if (isOver) this.#markMissed();
    } else if (this.#tally.reached || isOver) this.#finish();
  }

  /** Called at the answer, and when all nodes have answered. Skips owners whose copy may still come. */
  #markMissed(): void {
    const { self, ownerMarks } = this.#parts;
    if (this.#tally.isWaitingFor(self)) return;
    let missed: NodeId[] | undefined;
    for (const owner of this.#plan.routes.write.owners) {
      if (this.#tally.isCovered(owner) || this.#marked?.has(owner) || this.#isAwaitedFor(owner)) continue;
      (missed ??= []).push(owner);
    }
    if (missed === undefined) return;
    this.#marked ??= new Set();
    for (const owner of missed) this.#marked.add(owner);
    const { record, keptFor } = this.#write;
    const kept = { position: this.#plan.position, record, isHint: keptFor !== undefined };
    ownerMarks.remember(missed, this.#tally.hasAcked(self) ? kept : undefined);
  }

  #isAwaitedFor(owner: NodeId): boolean {
    for (const [node, keptFor] of this.#ownerOf)
      if (keptFor === owner && this.#tally.isWaitingFor(node)) return true;
    return false;
  }
}
