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
 * Detects data loss (amnesia). A node whose disk was lost, restored from an old backup or rolled back does
 * not know what it has acknowledged, so its "not found" could complete a read quorum that misses the write.
 * Each node therefore records what its peers have acknowledged, in a file separate from its data
 * (ack-log.ts), and sends each peer that record when it connects. It also records its own progress, so that
 * it can detect a lost database before contacting any peer.
 *
 * A crash can lose the last second of the log. The node then remembers less, but nothing incorrect.
 */


export interface RecoveryDeps extends OwnRecoveryDeps, Omit<ObsoleteCopiesDeps, "recovery"> {
  readonly store: OwnRecoveryDeps["store"] & ObsoleteCopiesDeps["store"];
  readonly acknowledgements: AcknowledgementStore;
  readonly isConnected: (peer: NodeId) => boolean;
}

const SAVE_INTERVAL_MS = 1_000;

// `gc` is a GcEpochReport. It is validated separately, because an invalid one must close the stale-data gate.
const seenRequestSchema = Type.Object({ points: storePointsSchema, gc: Type.Optional(Type.Unknown()) });
const seenResponseSchema = Type.Object({
  recovering: Type.Boolean(),
  now: storePointSchema,
  gc: Type.Optional(Type.Unknown()),
  // Set while recovering: the digest of a ring in which the node has all the partitions that it owns.
  hasOwnCopiesIn: Type.Optional(Type.String()),
});

/** Sends a peer the record of what it has acknowledged to this node, and exchanges GC epochs with it. */
export const SEEN = endpoint("recovery.seen", json(seenRequestSchema), json(seenResponseSchema), "control");

export class Recovery {
  /** Detects databases that were restored from a backup that is too old to be used. */
  readonly copies: ObsoleteCopies;
  readonly #parts: RecoveryDeps;
  readonly #own: OwnRecovery;
  readonly #peers: PeerStores;
  /** The peers whose record of this node's acks this process has already checked. */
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

  /** Runs until the process exits. Call after the ring is loaded and before any peer connects. */
  start(): void {
    const { store, acknowledgements, hash, observer } = this.#parts;
    // Every commit writes the identity, so rows without one mean that it was unreadable.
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
    // Save immediately, so that a node that is repeatedly killed within a second still records its store.
    this.#save();
    this.#saveLater();
  }

  /** Saves the ack log one last time. Never rejects. */
  stop(): Promise<void> {
    this.#save();
    return this.#saving;
  }

  /** Records that the peer has persisted everything up to this point, and must never come back with less. */
  acknowledged(peer: NodeId, at: StorePoint): void {
    this.#memory.acknowledged(peer, at);
  }

  peerConnected(peer: NodeId): void {
    this.#peers.connected(peer);
  }

  /** Records that this node has everything that the peer had in these partitions. */
  compared(peer: NodeId, partitions: readonly number[]): void {
    this.#own.compared(peer, partitions);
  }

  ringChanged(): void {
    this.#own.ringChanged();
    this.copies.evaluate();
  }

  /** Whether this node has lost data and not yet recovered it. */
  get isRecovering(): boolean {
    return this.#own.isRecovering;
  }

  /** Whether this node has yet to recover some of the partitions that it currently owns. */
  get lacksOwnCopies(): boolean {
    return this.isRecovering && !this.#own.awaitsFlip;
  }

  /**
   * See RingManagerOptions. Resolves to true once what this node knows about its loss is on stable storage.
   */
  beforeFirstRing(isLoss: boolean): Promise<boolean> {
    if (isLoss) this.#own.lostRing();
    else this.#own.hadNoRing();
    return this.#own.kept();
  }

  /** Whether the read responses of a node, possibly this one, count for R. */
  isVoter(node: NodeId): boolean {
    return node === this.#parts.self ? !this.isRecovering : this.#peers.isVoter(node);
  }

  /**
   * Whether the peer has all the partitions that it owns in this node's ring, so that it can be a transfer
   * source. This is weaker than being recovered: a peer that is gaining partitions stays in recovery until
   * the cutover, which may itself need the peer as a source.
   */
  hasOwnCopies(peer: NodeId): boolean {
    return this.#peers.isVoter(peer) || this.#peers.isWhole(peer, this.#parts.ring.hash());
  }

  /**
   * 0 if this node is not recovering, and undefined if it has no ring. Scans all partitions while recovering.
   */
  partitionsRemaining(): number | undefined {
    return this.#own.partitionsRemaining();
  }

  #handleSeen(request: Infer<typeof seenRequestSchema>, from: NodeId): Infer<typeof seenResponseSchema> {
    // Data is lost only between incarnations, so a correct peer already knows of it at the first contact.
    if (!this.#checkedPeers.has(from)) this.#own.told(request.points, "peer");
    this.#checkedPeers.add(from);
    this.#heard(from, request.gc);
    const gc = this.copies.reportTo(from);
    const mayBeStale = gc.isBehind || this.copies.isObsolete;
    // A peer drops its record once this node reports itself recovered, so that state must be persisted first.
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
    // A stale peer sends rows to no one, so recovery does not wait for it.
    const partitions = this.#parts.ring.current()?.parameters.partitions ?? 0;
    if (report?.role === "obsolete") this.compared(peer, [...Array(partitions).keys()]);
  }

  /**
   * Drops earlier incarnations only once data.db is durably marked as recovered; it could be lost again
   * before.
   */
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
 * The dependencies of `PeerStores`, which decides whose read responses can be trusted. After each connect,
 * this node sends the peer its record of the peer's acks, and the peer responds with whether it is
 * recovering. Until then, and while it is recovering, the peer's reads do not count for R here. Otherwise a
 * node that had lost everything could be read before anyone had told it so.
 *
 * The check is repeated while the peer stays connected: quickly after a timeout, every second while it is
 * recovering, and occasionally after that. The periodic check is needed because a peer acknowledges the
 * writes that it coordinates to no other node, so a rollback of only those writes would go unnoticed.
 */
export interface PeerStoresDeps extends Runtime {
  readonly rpc: Rpc;
  readonly acknowledgements: () => Acknowledgements;
  readonly isConnected: (peer: NodeId) => boolean;
  readonly reportTo: (peer: NodeId) => ClockReport;
  /** Receives the peer's unvalidated GC epoch report. */
  readonly heard: (peer: NodeId, gc: unknown) => void;
}

const ANSWER_TIMEOUT_MS = 500;
const AGAIN_MS = 250;
const RECOVERING_AGAIN_MS = 1_000;
/**
 * If a node's entire volume is rolled back, the loss of its own writes within this window may go unnoticed.
 */
const WHOLE_AGAIN_MS = 5_000;

/**
 * "unknown": the peer has not responded yet, but there is no record of its acks, so nothing can be missing.
 */
type Standing = "unasked" | "unknown" | "recovering" | "whole";

export class PeerStores {
  readonly #parts: PeerStoresDeps;
  readonly #standings = new Map<NodeId, Standing>();
  readonly #ownCopiesIn = new Map<NodeId, string | undefined>();
  /** A token for each peer's current connection. Responses from an earlier connection are ignored. */
  readonly #connections = new Map<NodeId, symbol>();

  constructor(parts: PeerStoresDeps) {
    this.#parts = parts;
  }

  /** Whether the peer's read responses count for R. */
  isVoter(peer: NodeId): boolean {
    const standing = this.#standings.get(peer) ?? "unknown";
    return standing === "whole" || standing === "unknown";
  }

  /**
   * Whether the peer is connected and has reported that it has all the data that it owns in the ring with
   * this digest. A recovering peer reports that for one ring only, because it may own more in a later one.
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
