import * as Type from "typebox/type";
import type { StorePoint } from "../../codec/codec.ts";
import type { Infer } from "../../codec/schema.ts";
import type { NodeId } from "../../node-id.ts";
import type { AcknowledgementStore, Runtime } from "../../ports/runtime.ts";
import { endpoint, json } from "../../rpc/endpoint.ts";
import { isStale, REPLICATE } from "../../rpc/replica-endpoints.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import {
  Acknowledgements,
  decodeAcknowledgements,
  encodeAcknowledgements,
  storePointSchema,
  storePointsSchema,
} from "./ack-log.ts";
import { OwnRecovery, type OwnRecoveryDeps } from "./data-loss.ts";
import {
  type ClockReport,
  ObsoleteCopies,
  type ObsoleteCopiesDeps,
  parseClockReport,
} from "./stale-data.ts";

/**
 * Amnesia: if a node's disk was lost, restored from an old copy or rolled back, the node does not know what
 * it acknowledged. Its "not found" could then outvote nodes that know better. So each node remembers what the
 * others acknowledged to it. It keeps that in a file apart from its data, and tells it to them when they
 * connect. It remembers itself there too. So it recognises a lost database before it asks any peer.
 *
 * A crash can lose the last second of the file. Then the node remembers less, but nothing wrong.
 */
export interface RecoveryDeps extends OwnRecoveryDeps, Omit<ObsoleteCopiesDeps, "recovery"> {
  readonly store: OwnRecoveryDeps["store"] & ObsoleteCopiesDeps["store"];
  readonly acknowledgements: AcknowledgementStore;
  readonly isConnected: (peer: NodeId) => boolean;
}

const SAVE_INTERVAL_MS = 1_000;

// `gc` is a ClockReport. It is validated separately, because an invalid one must close the stale-data gate.
const seenRequestSchema = Type.Object({ points: storePointsSchema, gc: Type.Optional(Type.Unknown()) });
const seenResponseSchema = Type.Object({
  recovering: Type.Boolean(),
  now: storePointSchema,
  gc: Type.Optional(Type.Unknown()),
  // Set while recovering: the digest of a ring in which the node has all the partitions that it owns.
  hasOwnCopiesIn: Type.Optional(Type.String()),
});

/** Sends a peer the acknowledgments that it gave this node, and exchanges GC clocks with it. */
export const SEEN = endpoint("recovery.seen", json(seenRequestSchema), json(seenResponseSchema), "control");

export class Recovery {
  /** Finds databases that were restored from copies that are too old to count. */
  readonly copies: ObsoleteCopies;
  readonly #parts: RecoveryDeps;
  readonly #own: OwnRecovery;
  readonly #peers: PeerStores;
  /** Peers whose record of this node's acknowledgements this process has checked. */
  readonly #checkedPeers = new Set<NodeId>();
  #memory = new Acknowledgements();
  #saved = 0;
  #saving: Promise<void> = Promise.resolve();

  constructor(parts: RecoveryDeps) {
    this.#parts = parts;
    this.#own = new OwnRecovery(parts);
    this.copies = new ObsoleteCopies({ ...parts, recovery: this.#own });
    this.#peers = new PeerStores({
      ...parts,
      acknowledgements: () => this.#memory,
      reportTo: (peer) => this.copies.reportTo(peer),
      heard: (peer, gc) => this.#heard(peer, gc),
    });
    parts.rpc.handle(SEEN, (request, from) => this.#handleSeen(request, from));
    parts.rpc.onResponse(REPLICATE, (stored, from) => {
      if (!isStale(stored) && stored.ok && stored.at !== undefined) this.acknowledged(from, stored.at);
    });
  }

  /** Runs until the process ends. Call it when the ring is loaded and no peer is connected yet. */
  start(): void {
    const { store, acknowledgements, hash, observer } = this.#parts;
    // Every commit writes the identity, so rows without one mean that it could not be read.
    if (store.opened().sequence === 0 && store.rows().data > 0) observer.event({ kind: "identity_corrupt" });
    const bytes = acknowledgements.load();
    const remembered = bytes === undefined ? undefined : decodeAcknowledgements(bytes, hash);
    if (bytes !== undefined && remembered === undefined)
      observer.event({ kind: "ack_log_unreadable" });
    this.#memory = remembered ?? this.#memory;
    const ofSelf = this.#memory.pointsOf(this.#parts.self);
    this.#own.start(ofSelf);
    this.#settleOwn(ofSelf);
    this.copies.evaluate();
    // At once: a node that is killed within its first second, again and again, must remember its store.
    this.#save();
    this.#saveLater();
  }

  /** Saves the memory once more. Never rejects. */
  stop(): Promise<void> {
    this.#save();
    return this.#saving;
  }

  /** The peer has everything up to this point on stable storage. It must never come back with less. */
  acknowledged(peer: NodeId, at: StorePoint): void {
    this.#memory.acknowledged(peer, at);
  }

  peerConnected(peer: NodeId): void {
    this.#peers.connected(peer);
  }

  /** This node holds all that the peer held in these partitions. */
  compared(peer: NodeId, partitions: readonly number[]): void {
    this.#own.compared(peer, partitions);
  }

  ringChanged(): void {
    this.#own.ringChanged();
    this.copies.evaluate();
  }

  /** True for this node while it has not got back what it lost. */
  get isRecovering(): boolean {
    return this.#own.isRecovering;
  }

  /** True for this node while it has not got back the partitions that it owns now. */
  get lacksOwnCopies(): boolean {
    return this.isRecovering && !this.#own.awaitsFlip;
  }

  /** See RingKeeperOptions. Resolves to true when what this node knows of its loss is on stable storage. */
  beforeFirstRing(isLoss: boolean): Promise<boolean> {
    if (isLoss) this.#own.lostRing();
    else this.#own.hadNoRing();
    return this.#own.kept();
  }

  /** True if the node's answers to reads count as votes. Also for this node itself. */
  isVoter(node: NodeId): boolean {
    return node === this.#parts.self ? !this.isRecovering : this.#peers.isVoter(node);
  }

  /**
   * True if the peer has all of the partitions that it owns by this node's ring. So others may copy them from
   * it. A peer that gains partitions recovers until the flip, and the flip may need it as a source.
   */
  hasOwnCopies(peer: NodeId): boolean {
    return this.#peers.isVoter(peer) || this.#peers.isWhole(peer, this.#parts.ring.hash());
  }

  /** 0 if this node is not recovering; undefined without a ring. While recovering, checks every partition. */
  partitionsRemaining(): number | undefined {
    return this.#own.partitionsRemaining();
  }

  #handleSeen(request: Infer<typeof seenRequestSchema>, from: NodeId): Infer<typeof seenResponseSchema> {
    // Data is lost only between two processes, so a peer that is right knows of it at the first contact.
    if (!this.#checkedPeers.has(from)) this.#own.told(request.points, "peer");
    this.#checkedPeers.add(from);
    this.#heard(from, request.gc);
    const gc = this.copies.reportTo(from);
    const mayBeStale = gc.isBehind || this.copies.isObsolete;
    // If a peer hears "whole", it forgets what it remembers. So this node must first have written it down.
    const recovering = this.isRecovering || !this.#own.isKept || mayBeStale;
    const answer = { recovering, now: this.#parts.store.point(), gc };
    const hasOwnCopies = this.#own.hasOwnCopies && !mayBeStale;
    return recovering && hasOwnCopies ? { ...answer, hasOwnCopiesIn: this.#parts.ring.hash() } : answer;
  }

  #heard(peer: NodeId, gc: unknown): void {
    const report = parseClockReport(gc);
    this.copies.heard(peer, report);
    if (report === undefined)
      this.#parts.observer.event({ kind: "peer_message_rejected", peerId: peer, reason: "invalid GC clock" });
    // An obsolete peer gives no row to any node. So this node does not wait for it.
    const partitions = this.#parts.ring.current()?.parameters.partitions ?? 0;
    if (report?.role === "obsolete") this.compared(peer, [...Array(partitions).keys()]);
  }

  /** Forgets earlier runs when data.db itself says that it is whole. Until then, it may be lost once more. */
  #settleOwn(told: readonly StorePoint[]): void {
    const { self, store, timers } = this.#parts;
    if (this.#own.isKept && !this.isRecovering) this.#memory.answered(self, told, store.point());
    else timers.after(SAVE_INTERVAL_MS, () => this.#settleOwn(told));
  }

  #saveLater(): void {
    this.#parts.timers.after(SAVE_INTERVAL_MS, () => {
      this.#save();
      void this.#saving.then(() => this.#saveLater());
    });
  }

  #save(): void {
    const { self, store, acknowledgements, hash, observer } = this.#parts;
    this.#memory.acknowledged(self, store.point());
    const { changes } = this.#memory;
    if (changes === this.#saved) return;
    const bytes = encodeAcknowledgements(this.#memory, hash);
    this.#saving = this.#saving
      .then(() => acknowledgements.save(bytes))
      .then(
        () => void (this.#saved = changes),
        (error: unknown) => {
          const message = error instanceof Error ? error.message : "unknown error";
          observer.event({ kind: "ack_log_save_failed", message });
        },
      );
  }
}

/**
 * Decides which peers can be believed. After each connect, this node tells the peer what it remembers of its
 * acknowledgements. The peer answers whether it is recovering. Until it has answered, and while it is
 * recovering, its reads are not votes here. Otherwise a node that forgot everything could be asked before any
 * node has told it.
 *
 * While a peer is connected, it is asked again. If it did not answer, it is asked soon. If it is recovering,
 * it is asked until it is whole. If it is whole, it is asked now and then. What it coordinates itself, it
 * acknowledges to no peer. If its disk went back in time, that would be missed.
 */
export interface PeerStoresDeps extends Runtime {
  readonly rpc: Rpc;
  readonly acknowledgements: () => Acknowledgements;
  readonly isConnected: (peer: NodeId) => boolean;
  readonly reportTo: (peer: NodeId) => ClockReport;
  /** Receives the peer's unvalidated GC clock report. */
  readonly heard: (peer: NodeId, gc: unknown) => void;
}

const ANSWER_TIMEOUT_MS = 500;
const AGAIN_MS = 250;
const RECOVERING_AGAIN_MS = 1_000;
/** If a node's whole volume goes back in time, the loss of its own writes in this time may go unnoticed. */
const WHOLE_AGAIN_MS = 5_000;

/** "unknown": it has not answered yet. Nothing is remembered of it, so nothing can be missing. */
type Standing = "unasked" | "unknown" | "recovering" | "whole";

export class PeerStores {
  readonly #parts: PeerStoresDeps;
  readonly #standings = new Map<NodeId, Standing>();
  readonly #ownCopiesIn = new Map<NodeId, string | undefined>();
  /** The connection on which each peer is asked. A later one makes the earlier question useless. */
  readonly #connections = new Map<NodeId, symbol>();

  constructor(parts: PeerStoresDeps) {
    this.#parts = parts;
  }

  /** True if the peer's answers to reads count as votes. */
  isVoter(peer: NodeId): boolean {
    const standing = this.#standings.get(peer) ?? "unknown";
    return standing === "whole" || standing === "unknown";
  }

  /**
   * True if the peer is connected, and has said that it has all that it owns by the ring with this digest. A
   * recovering peer says so for one ring only. By a later one it may own more.
   */
  isWhole(peer: NodeId, ring: string): boolean {
    const hasAll = this.#standings.get(peer) === "whole" || this.#ownCopiesIn.get(peer) === ring;
    return hasAll && this.#parts.isConnected(peer);
  }

  connected(peer: NodeId): void {
    this.#ownCopiesIn.delete(peer);
    const isKnown = this.#parts.acknowledgements().pointsOf(peer).length > 0;
    this.#standings.set(peer, isKnown ? "unasked" : "unknown");
    const connection = Symbol(peer);
    this.#connections.set(peer, connection);
    void this.#ask(peer, connection);
  }

  async #ask(peer: NodeId, connection: symbol): Promise<void> {
    const told = this.#parts.acknowledgements().pointsOf(peer);
    const request = { points: told, gc: this.#parts.reportTo(peer) };
    const { response } = await this.#parts.rpc.call(peer, SEEN, request, { timeoutMs: ANSWER_TIMEOUT_MS });
    if (this.#connections.get(peer) !== connection) return;
    if (response === undefined) return this.#askAgain(peer, connection, AGAIN_MS);
    const { recovering, now, gc, hasOwnCopiesIn } = response;
    this.#parts.heard(peer, gc);
    this.#standings.set(peer, recovering ? "recovering" : "whole");
    this.#ownCopiesIn.set(peer, hasOwnCopiesIn);
    if (recovering) return this.#askAgain(peer, connection, RECOVERING_AGAIN_MS);
    this.#parts.acknowledgements().answered(peer, told, now);
    this.#askAgain(peer, connection, WHOLE_AGAIN_MS);
  }

  #askAgain(peer: NodeId, connection: symbol, delayMs: number): void {
    this.#parts.timers.after(delayMs, () => {
      if (this.#connections.get(peer) !== connection || !this.#parts.isConnected(peer)) return;
      void this.#ask(peer, connection);
    });
  }
}
