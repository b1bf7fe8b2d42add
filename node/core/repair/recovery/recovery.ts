import * as Type from "typebox/type";
import type { CommitPoint } from "../../codec/codec.ts";
import { type Infer, integer } from "../../codec/schema.ts";
import { counterOrigin } from "../../counters.ts";
import type { NodeId } from "../../node-id.ts";
import type { LostRows } from "../../ports/database.ts";
import type { AckLogStore, Runtime } from "../../ports/runtime.ts";
import { endpoint, json } from "../../rpc/endpoint.ts";
import { isRingOutdated, REPLICATE } from "../../rpc/replica-endpoints.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import type { Ballot } from "../../version/consensus.ts";
import { AckLog, decodeAckLog, encodeAckLog, storePointSchema, storePointsSchema } from "./ack-log.ts";
import { LocalRecovery, type LocalRecoveryDeps } from "./data-loss.ts";
import { StaleDataDetector, type StaleDataDetectorDeps, parseGcEpochReport } from "./stale-data.ts";

/**
 * Detects data loss (amnesia). A node whose disk was lost, restored from an old backup or rolled back does
 * not know what it has acknowledged, so its "not found" could complete a read quorum that misses the write.
 * Each node therefore records what its peers have acknowledged, in a file separate from its data
 * (ack-log.ts), and sends each peer that record when it connects. It also records its own progress, so that
 * it can detect a lost database before contacting any peer.
 *
 * A crash can lose the last second of the log. The node then remembers less, but nothing incorrect.
 */

export interface RecoveryDeps extends LocalRecoveryDeps, Omit<StaleDataDetectorDeps, "recovery"> {
  readonly store: LocalRecoveryDeps["store"] & StaleDataDetectorDeps["store"];
  readonly ackLog: AckLogStore;
  readonly isConnected: (peer: NodeId) => boolean;
  /** The promises of this node's acceptor, which it may have lost with its disk (coordinator/conditional/acceptor.ts). */
  readonly promises: { highest(): Ballot; raiseFloor(ballot: Ballot): void };
}

const SAVE_INTERVAL_MS = 1_000;

/** What both sides tell each other. Until a peer's report has arrived, no record is exchanged with it. */
const reportSchema = Type.Object({
  // A GcEpochReport. It is validated separately, because an invalid one must close the stale-data gate.
  gc: Type.Optional(Type.Unknown()),
  // The highest ballot that the node has promised.
  ballot: Type.Object({ generation: integer(0), epoch: integer(0), counter: integer(0), member: integer(0) }),
  // See `PersistedIdentity`.
  lostRows: Type.Optional(Type.Enum(["some", "all"])),
});
type Report = Infer<typeof reportSchema>;

const checkAcksRequestSchema = Type.Object({ points: storePointsSchema, ...reportSchema.properties });
const checkAcksResponseSchema = Type.Object({
  recovering: Type.Boolean(),
  now: storePointSchema,
  ...reportSchema.properties,
  // Set while recovering: the digest of a ring in which the node has all the partitions that it owns.
  ownedDataRing: Type.Optional(Type.String()),
  // Set while recovering: the partitions that the node has finished, and the digest of the ring that it used.
  recovered: Type.Optional(Type.Object({ ring: Type.String(), partitions: Type.Array(Type.Integer()) })),
});

/** Sends a peer the record of what it has acknowledged to this node, and exchanges reports with it. */
export const CHECK_ACKS = endpoint(
  "recovery.check_acks",
  json(checkAcksRequestSchema),
  json(checkAcksResponseSchema),
  "control",
);

export class Recovery {
  /** Detects databases that were restored from a backup that is too old to be used. */
  readonly staleData: StaleDataDetector;
  readonly #deps: RecoveryDeps;
  readonly #local: LocalRecovery;
  readonly #peers: PeerStores;
  /** The peers whose record of this node's acks this process has already checked. */
  readonly #checkedPeers = new Set<NodeId>();
  readonly #reportedPeers = new Set<NodeId>();
  readonly #peersLostRows = new Map<NodeId, Report["lostRows"]>();
  #hasAnnouncedLostRows = false;
  #log = new AckLog();
  #savedChanges = 0;
  #saving: Promise<void> = Promise.resolve();

  constructor(deps: RecoveryDeps) {
    this.#deps = deps;
    this.#local = new LocalRecovery(deps);
    this.staleData = new StaleDataDetector({ ...deps, recovery: this.#local });
    this.#peers = new PeerStores({
      ...deps,
      ackLog: () => this.#log,
      reportTo: (peer) => ({
        gc: this.staleData.reportTo(peer),
        ballot: deps.promises.highest(),
        ...this.#ownLostRows(),
      }),
      onReport: (peer, report) => this.#onReport(peer, report),
    });
    deps.rpc.handle(CHECK_ACKS, (request, from) => this.#handleCheckAcks(request, from));
    deps.rpc.onResponse(REPLICATE, (stored, from) => {
      if (!isRingOutdated(stored) && stored.kind === "ok" && stored.at !== undefined)
        this.acknowledged(from, stored.at);
    });
  }

  /** Runs until the process exits. Call after the ring is loaded and before any peer connects. */
  start({ isRingStoreNew }: { readonly isRingStoreNew: boolean }): void {
    const { store, ackLog, hash, observer } = this.#deps;
    // Every commit writes the identity, so rows without one mean that it was unreadable.
    if (store.opened().sequence === counterOrigin.value && store.rows().data > 0)
      observer.event({ kind: "identity_corrupt" });
    const bytes = ackLog.load();
    const remembered = bytes === undefined ? undefined : decodeAckLog(bytes, hash);
    if (bytes !== undefined && remembered === undefined) observer.event({ kind: "ack_log_unreadable" });
    this.#log = remembered ?? this.#log;
    const ownPoints = this.#log.pointsOf(this.#deps.self);
    this.#local.start(ownPoints);
    if (isRingStoreNew) this.#local.lostRing();
    this.#announceLostRows();
    this.#pruneOwnPoints(ownPoints);
    this.staleData.evaluate();
    // Save immediately, so that a node that is repeatedly killed within a second still records its store.
    this.#save();
    this.#scheduleSave();
  }

  /** Saves the ack log one last time. Never rejects. */
  stop(): Promise<void> {
    this.#save();
    return this.#saving;
  }

  /** Records that the peer has persisted everything up to this point, and must never come back with less. */
  acknowledged(peer: NodeId, at: CommitPoint): void {
    this.#log.acknowledged(peer, at);
  }

  peerConnected(peer: NodeId): void {
    this.#peers.connected(peer);
  }

  isUnchecked(peer: NodeId): boolean {
    return this.#peers.isUnchecked(peer);
  }

  /** Records that this node has everything that the peer had in these partitions. */
  compared(peer: NodeId, partitions: readonly number[]): void {
    this.#local.compared(peer, partitions, (partition) => this.lostRowsOf(peer, partition));
  }

  /** The rows that the peer has reported as lost, unless it has recovered this partition. */
  lostRowsOf(peer: NodeId, partition: number): LostRows | undefined {
    const isRecovered = this.#peers.hasRecovered(peer, partition, this.#deps.ring.hash());
    return isRecovered ? undefined : this.#peersLostRows.get(peer);
  }

  ringChanged(): void {
    this.#local.ringChanged();
    this.staleData.evaluate();
  }

  /** Whether this node has lost data and not yet recovered it. */
  get isRecovering(): boolean {
    return this.#local.isRecovering;
  }

  /** Whether this node has yet to recover some of the partitions that it currently owns. */
  get lacksOwnedData(): boolean {
    return this.isRecovering && !this.#local.awaitsCutover;
  }

  /**
   * See RingManagerOptions. Resolves to true once what this node knows about its loss is on stable storage.
   */
  beforeFirstRing(isLoss: boolean): Promise<boolean> {
    if (isLoss) this.#local.lostRing();
    else this.#local.hadNoRing();
    this.#announceLostRows();
    return this.#local.whenPersisted();
  }

  /**
   * Whether the read responses of a node, possibly this one, count for R in all of these partitions. Without
   * `partitions`, whether it is not recovering at all.
   */
  countsForQuorum(node: NodeId, partitions?: readonly number[]): boolean {
    const isSelf = node === this.#deps.self;
    if (isSelf ? !this.isRecovering : this.#peers.countsForQuorum(node)) return true;
    const hasRecovered = (partition: number): boolean =>
      isSelf
        ? this.#local.hasRecovered(partition)
        : this.#peers.hasRecovered(node, partition, this.#deps.ring.hash());
    return partitions?.every(hasRecovered) ?? false;
  }

  /**
   * Whether the peer has all the partitions that it owns in this node's ring, so that it can be a transfer
   * source. This is weaker than being recovered: a peer that is gaining partitions stays in recovery until
   * the cutover, which may itself need the peer as a source.
   */
  hasOwnedData(peer: NodeId): boolean {
    return this.#peers.countsForQuorum(peer) || this.#peers.hasOwnedDataIn(peer, this.#deps.ring.hash());
  }

  /**
   * 0 if this node is not recovering, and undefined if it has no ring. Scans all partitions while recovering.
   */
  partitionsRemaining(): number | undefined {
    return this.#local.partitionsRemaining();
  }

  #handleCheckAcks(
    request: Infer<typeof checkAcksRequestSchema>,
    from: NodeId,
  ): Infer<typeof checkAcksResponseSchema> {
    // Check only the first request from each peer. Data is lost only between incarnations, so the first request already
    // reveals any loss that the peer can detect.
    if (!this.#checkedPeers.has(from)) this.#local.checkAcks(request.points, "peer");
    this.#announceLostRows();
    this.#checkedPeers.add(from);
    this.#onReport(from, request);
    const gc = this.staleData.reportTo(from);
    const mayBeStale = gc.isBehind || this.staleData.isStale;
    // A peer drops its record once this node reports itself recovered, so that state must be persisted first.
    const recovering = this.isRecovering || !this.#local.isPersisted || mayBeStale;
    const response = {
      recovering,
      now: this.#deps.store.commitPoint(),
      gc,
      ballot: this.#deps.promises.highest(),
      ...this.#ownLostRows(),
    };
    if (!recovering || mayBeStale) return response;
    const ring = this.#deps.ring.hash();
    const partitions = this.#allPartitions().filter((partition) => this.#local.hasRecovered(partition));
    return {
      ...response,
      recovered: { ring, partitions },
      ...(this.#local.hasOwnedData && { ownedDataRing: ring }),
    };
  }

  /**
   * Tells the connected peers at once that this node has lost rows. Otherwise two owners that learn of their losses at
   * the same time could both finish before the next periodic check, and neither would count the other.
   */
  #announceLostRows(): void {
    if (this.#local.lostRows === undefined || this.#hasAnnouncedLostRows) return;
    this.#hasAnnouncedLostRows = true;
    this.#peers.checkAll();
  }

  #ownLostRows(): Pick<Report, "lostRows"> {
    const { lostRows } = this.#local;
    return lostRows === undefined ? {} : { lostRows };
  }

  #allPartitions(): number[] {
    return [...Array(this.#deps.ring.current()?.parameters.partitions ?? 0).keys()];
  }

  #onReport(peer: NodeId, { gc, ballot, lostRows }: Report): void {
    this.#peersLostRows.set(peer, lostRows);
    if (lostRows !== undefined) this.#local.peerLostRows(peer);
    // Promise the highest ballot of each peer, because this node may have lost its own promises with its disk, and
    // could then accept a lower ballot. A proposer promises its ballot to itself first, so its report covers that
    // ballot. A recovery needs every other owner, so by its end the floor covers every ballot that this node may have
    // forgotten.
    if (!this.#reportedPeers.has(peer)) this.#deps.promises.raiseFloor(ballot);
    this.#reportedPeers.add(peer);
    const report = parseGcEpochReport(gc);
    this.staleData.recordReport(peer, report);
    if (report === undefined)
      this.#deps.observer.event({ kind: "peer_message_rejected", peerId: peer, reason: "invalid GC epoch" });
    // A stale peer sends rows to no one, so recovery does not wait for it.
    if (report?.role === "stale") this.compared(peer, this.#allPartitions());
  }

  /**
   * Drops the points of this node's earlier incarnations, but only once data.db is durably marked as recovered. Until
   * then, a restart needs them to detect the loss again.
   */
  #pruneOwnPoints(sent: readonly CommitPoint[]): void {
    const { self, store, timers } = this.#deps;
    if (this.#local.isPersisted && !this.isRecovering) this.#log.confirmed(self, sent, store.commitPoint());
    else timers.after(SAVE_INTERVAL_MS, () => this.#pruneOwnPoints(sent));
  }

  #scheduleSave(): void {
    this.#deps.timers.after(SAVE_INTERVAL_MS, () => {
      this.#save();
      void this.#saving.then(() => this.#scheduleSave());
    });
  }

  #save(): void {
    const { self, store, ackLog, hash, observer } = this.#deps;
    this.#log.acknowledged(self, store.commitPoint());
    const { changes } = this.#log;
    if (changes === this.#savedChanges) return;
    const bytes = encodeAckLog(this.#log, hash);
    this.#saving = this.#saving
      .then(() => ackLog.save(bytes))
      .then(
        () => void (this.#savedChanges = changes),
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
 * recovering. Until then the peer's reads do not count for R here, because a node that had lost everything could
 * otherwise be read before anyone had told it so. While it is recovering, they count only in the partitions that
 * it has listed as finished.
 *
 * The check is repeated while the peer stays connected: quickly after a timeout, every second while it is
 * recovering, and occasionally after that. The periodic check is needed because a peer acknowledges the
 * writes that it coordinates to no other node, so a rollback of only those writes would go unnoticed.
 */
export interface PeerStoresDeps extends Runtime {
  readonly rpc: Rpc;
  readonly ackLog: () => AckLog;
  readonly isConnected: (peer: NodeId) => boolean;
  readonly reportTo: (peer: NodeId) => Report;
  readonly onReport: (peer: NodeId, report: Report) => void;
}

const RESPONSE_TIMEOUT_MS = 500;
const RETRY_MS = 250;
const RECOVERING_RECHECK_MS = 1_000;
/**
 * If a node's entire volume is rolled back, the loss of its own writes within this window may go unnoticed.
 */
const INTACT_RECHECK_MS = 5_000;

/**
 * "unknown": the peer has not responded yet, but there is no record of its acks, so nothing can be missing.
 */
type PeerStoreState = "unchecked" | "unknown" | "recovering" | "intact";

export class PeerStores {
  readonly #deps: PeerStoresDeps;
  readonly #states = new Map<NodeId, PeerStoreState>();
  readonly #ownedDataRings = new Map<NodeId, string | undefined>();
  readonly #recovered = new Map<NodeId, { ring: string; partitions: ReadonlySet<number> } | undefined>();
  /** A token for each peer's current connection. Responses from an earlier connection are ignored. */
  readonly #connections = new Map<NodeId, symbol>();

  constructor(deps: PeerStoresDeps) {
    this.#deps = deps;
  }

  /** Whether the peer has connected, but has yet to say whether it is recovering. */
  isUnchecked(peer: NodeId): boolean {
    return this.#states.get(peer) === "unchecked";
  }

  /** Whether the peer's read responses count for R. */
  countsForQuorum(peer: NodeId): boolean {
    const state = this.#states.get(peer) ?? "unknown";
    return state === "intact" || state === "unknown";
  }

  /**
   * Whether the peer is connected and has reported that it has all the data that it owns in the ring with
   * this digest. A recovering peer reports that for one ring only, because it may own more in a later one.
   */
  hasOwnedDataIn(peer: NodeId, ring: string): boolean {
    const hasAll = this.#states.get(peer) === "intact" || this.#ownedDataRings.get(peer) === ring;
    return hasAll && this.#deps.isConnected(peer);
  }

  /** Whether the recovering peer has reported this partition as finished, in the ring with this digest. */
  hasRecovered(peer: NodeId, partition: number, ring: string): boolean {
    const recovered = this.#recovered.get(peer);
    return recovered?.ring === ring && recovered.partitions.has(partition);
  }

  connected(peer: NodeId): void {
    this.#recovered.delete(peer);
    this.#ownedDataRings.delete(peer);
    const isKnown = this.#deps.ackLog().pointsOf(peer).length > 0;
    this.#states.set(peer, isKnown ? "unchecked" : "unknown");
    this.#restartChecks(peer);
  }

  /** Checks all connected peers now. */
  checkAll(): void {
    for (const peer of this.#connections.keys()) if (this.#deps.isConnected(peer)) this.#restartChecks(peer);
  }

  #restartChecks(peer: NodeId): void {
    const connection = Symbol(peer);
    this.#connections.set(peer, connection);
    void this.#check(peer, connection);
  }

  async #check(peer: NodeId, connection: symbol): Promise<void> {
    const sent = this.#deps.ackLog().pointsOf(peer);
    const request = { points: sent, ...this.#deps.reportTo(peer) };
    const { response } = await this.#deps.rpc.call(peer, CHECK_ACKS, request, {
      timeoutMs: RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale,
    });
    if (this.#connections.get(peer) !== connection) return;
    if (response === undefined) return this.#scheduleCheck(peer, connection, RETRY_MS);
    const { recovering, now, ownedDataRing, recovered } = response;
    this.#deps.onReport(peer, response);
    this.#states.set(peer, recovering ? "recovering" : "intact");
    this.#ownedDataRings.set(peer, ownedDataRing);
    this.#recovered.set(peer, recovered && { ...recovered, partitions: new Set(recovered.partitions) });
    if (recovering) return this.#scheduleCheck(peer, connection, RECOVERING_RECHECK_MS);
    this.#deps.ackLog().confirmed(peer, sent, now);
    this.#scheduleCheck(peer, connection, INTACT_RECHECK_MS);
  }

  #scheduleCheck(peer: NodeId, connection: symbol, delayMs: number): void {
    this.#deps.timers.after(delayMs, () => {
      if (this.#connections.get(peer) !== connection || !this.#deps.isConnected(peer)) return;
      void this.#check(peer, connection);
    });
  }
}
