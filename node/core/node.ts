import { AccessKeeper, type AccessKeeperParts } from "./auth/acl-replicator.ts";
import type { Anonymous } from "./auth/acl.ts";
import { MalformedBytes } from "./codec/bytes.ts";
import { decode, type StorePoint } from "./codec/codec.ts";
import type { AskedChange, ChangeOutcome } from "./coordinator/conditional-write.ts";
import { Coordinator } from "./coordinator/coordinator.ts";
import { failure } from "./coordinator/plan.ts";
import type {
  DeleteRequest,
  GetRequest,
  PageOutcome,
  PageRequest,
  PutRequest,
  ReadOutcome,
  RenewOutcome,
  RenewRequest,
  WriteOutcome,
} from "./coordinator/types.ts";
import { ClusterClock } from "./membership/cluster-clock.ts";
import type { MemberCondition, OwnDescription } from "./membership/member-table.ts";
import { HealthWatch, Membership } from "./membership/membership.ts";
import { ByteBudget, type Footprint } from "./memory-budget.ts";
import type { NodeId } from "./node-id.ts";
import type { VolumePart } from "./ports/database.ts";
import type { AccessStore, AcknowledgementStore, RingStore, World } from "./ports/runtime.ts";
import { pageQueryShape } from "./ports/scan.ts";
import type { AnswerQuestion, ControlMessage, Lane, PeerDirectory, Transport } from "./ports/transport.ts";
import { isStoreLost } from "./reconfig/changes.ts";
import { RingChanges } from "./reconfig/reconfig.ts";
import { RingKeeper } from "./reconfig/ring-manager.ts";
import { AntiEntropy } from "./repair/anti-entropy/scheduler.ts";
import { Sweeps } from "./repair/expiry.ts";
import { COMPARE, HintLosses, type HintLossesParts } from "./repair/hint-loss.ts";
import { HintedHandoff, type HintedHandoffParts } from "./repair/hinted-handoff.ts";
import { RingTransfers } from "./repair/rebalance/driver.ts";
import { Recovery } from "./repair/recovery/recovery.ts";
import { Seals, type SealsParts } from "./repair/tombstone-gc.ts";
import { Replica } from "./replica.ts";
import { departedOf, type Ring, type RingNumber } from "./ring/ring.ts";
import { decodeMessage, type PeerRequest } from "./rpc/messages.ts";
import {
  ADMIN_QUESTION,
  AdminQuestions,
  ControlChannel,
  decodeControl,
  encodeControl,
  PeerCalls,
  PeerReplies,
  sentAtOf,
} from "./rpc/rpc.ts";
import { storedWithin } from "./scheduling.ts";
import type { NodeSettings } from "./settings.ts";
import { RecordCache } from "./storage/cache.ts";
import { PacedPages, type StoreClient } from "./storage/client.ts";

/**
 * One whole member without its I/O: coordinator, replica, handoff and ring, built on ports.
 * `node/start.ts` gives it sockets, threads and disks. The simulator gives the same class virtual
 * ones.
 */
export class DynamoNode {
  readonly ring: RingKeeper;
  /** Proposes the next epochs of the ring. */
  readonly ringChanges: RingChanges;
  readonly membership: Membership;
  readonly access: AccessKeeper;
  readonly clusterClock: ClusterClock;
  /** Limits the bytes held for clients. The HTTP servers count request bodies and answers here too. */
  readonly budget: ByteBudget;
  readonly cache: RecordCache;
  readonly antiEntropy: AntiEntropy;
  readonly recovery: Recovery;
  readonly hintLosses: HintLosses;
  readonly transfers: RingTransfers;
  readonly seals: Seals;
  readonly sweeps: Sweeps;
  readonly questions: AdminQuestions;
  readonly #ports: NodePorts;
  readonly #health: HealthWatch;
  readonly #calls: PeerCalls;
  readonly #coordinator: Coordinator;
  readonly #replica: Replica;
  readonly #replies: PeerReplies;
  readonly #handoff: HintedHandoff;
  /**
   * Shared by all parts that ask replicas: which nodes to ask, and what to do with the news in their answers.
   */
  readonly #peers = {
    isReachable: (node: NodeId): boolean =>
      this.#ports.transport.isConnected(node) &&
      this.recovery.copies.mayExchange(node) &&
      this.membership.isHealthy(node),
    isHealthy: (node: NodeId): boolean => this.membership.isHealthy(node),
    isSlow: (node: NodeId): boolean => this.membership.isSlow(node),
    isVoter: (node: NodeId): boolean =>
      this.recovery.isVoter(node) && (node !== this.#ports.self || this.ring.mayAcknowledge()),
    hasOwnCopies: (node: NodeId): boolean => this.recovery.hasOwnCopies(node),
    probe: (node: NodeId): void => this.membership.probe(node),
    acknowledged: (node: NodeId, at: StorePoint): void => this.recovery.acknowledged(node, at),
    outdated: (node: NodeId, theirs: RingNumber): void => void this.ring.catchUp(node, theirs),
    onCorrupt: (position: Uint8Array): void => this.antiEntropy.corruptRowFound(position),
    clusterTimeMs: (): number => this.clusterClock.nowMs(),
    ttlMarginMs: (): number => this.clusterClock.ttlMarginMs(),
  };

  constructor(ports: NodePorts) {
    this.#ports = ports;
    const { self, zone, transport, directory, hash, observer } = ports;
    this.budget = new ByteBudget(ports.settings.heldBytesMax);
    this.cache = new RecordCache(ports.store, ports.settings.readCacheBytesMax);
    this.#health = new HealthWatch(ports);
    this.#calls = new PeerCalls({
      ...ports,
      callsPerPeerMax: ports.settings.callsPerPeerMax,
      watch: this.#health.detector,
      mayAsk: (peer, request) => this.#isOpen(peer, request),
    });
    this.#replies = new PeerReplies(ports);
    const control = new ControlChannel(this.#calls, ports.clock);
    const beforeFirstRing = (isLoss: boolean): Promise<boolean> => this.recovery.beforeFirstRing(isLoss);
    const isLost = (id: NodeId, ring: Ring): boolean => isStoreLost(ring, id, this.membership.entry(id));
    const ringParts = { self, zone, directory, hash, observer, beforeFirstRing, isStoreLost: isLost };
    this.ring = new RingKeeper({ ...ringParts, store: ports.ringStore, calls: control });
    const controlled = { ...ports, ring: this.ring, calls: control };
    this.clusterClock = new ClusterClock(controlled);
    this.questions = new AdminQuestions(controlled);
    const about = { ...ports.about, zone };
    const condition = (): MemberCondition => this.#condition();
    const keepsCopies = (): boolean => this.#keepsCopies();
    this.access = this.#accessOver(controlled);
    const described = { about, condition, keepsCopies, access: this.access };
    this.membership = new Membership({ ...controlled, ...described, health: this.#health });
    const { departedAwayMsMax } = ports.settings;
    this.ringChanges = new RingChanges({ ...controlled, departedAwayMsMax, membership: this.membership });
    this.recovery = new Recovery({
      ...controlled,
      writeQuorum: ports.settings.writeQuorum,
      isConnected: (peer) => transport.isConnected(peer),
      compareSoon: (peer) => this.antiEntropy.compareSoon(peer),
    });
    const pages = new PacedPages(ports);
    this.#replica = this.#replicaOver(pages);
    const connected = { ...ports, ...this.#peers, ring: this.ring, calls: this.#calls };
    this.#coordinator = new Coordinator({ ...connected, store: this.cache, pages });
    const stores = { merkle: ports.store, tombstones: ports.store, store: this.cache };
    const lacksOwnCopies = (): boolean => this.recovery.lacksOwnCopies;
    this.antiEntropy = new AntiEntropy({ ...connected, ...stores, lacksOwnCopies });
    this.#handoff = this.#handoffOver(connected);
    this.transfers = new RingTransfers({
      ...connected,
      ...stores,
      control,
      isFencing: (node) => this.#isFencing(node),
      exchange: (peer, partitions, limits) => this.antiEntropy.exchange(peer, partitions, limits),
      propose: (step) => this.ringChanges.propose(step),
      hasHints: () => ports.store.hintOwners().length > 0,
      setCopiesAside: () => ports.setCopiesAside(["data", "hints"]),
    });
    this.hintLosses = this.#hintLossesOver(controlled);
    this.sweeps = new Sweeps({ ...ports, store: this.cache, clusterClock: this.clusterClock });
    this.seals = this.#sealsOver(connected);
  }

  #accessOver(controlled: Pick<AccessKeeperParts, "calls"> & NodePorts): AccessKeeper {
    return new AccessKeeper({
      ...controlled,
      store: controlled.accessStore,
      others: () => this.membership.accessElsewhere(),
      tellAll: () => this.membership.tellAll(),
    });
  }

  #replicaOver(pages: PacedPages): Replica {
    return new Replica({
      ring: this.ring,
      store: this.cache,
      pages,
      observer: this.#ports.observer,
      // A node without a ring does not vote. It may be a member that lost its ring, and does not know yet
      // what else it lost.
      isVoter: () => this.ring.kept().state !== "none" && this.#peers.isVoter(this.#ports.self),
      onCorrupt: this.#peers.onCorrupt,
    });
  }

  #handoffOver(
    connected: Pick<HintedHandoffParts, "calls" | "isReachable" | "acknowledged" | "outdated"> &
      NodePorts & { ring: RingKeeper },
  ): HintedHandoff {
    return new HintedHandoff({
      ...connected,
      keepOwn: (incoming) => storedWithin(this.cache.store(incoming), connected.timers),
      onCompleted: (owner) => this.antiEntropy.compareSoon(owner),
      onLost: (place) => this.hintLosses.lost(place),
      onCorruptRow: this.#peers.onCorrupt,
    });
  }

  #hintLossesOver(controlled: Pick<HintLossesParts, "calls"> & NodePorts & { ring: RingKeeper }): HintLosses {
    return new HintLosses({
      ...controlled,
      isConnected: (peer) => controlled.transport.isConnected(peer),
      compareSoon: () => this.antiEntropy.compareWithAll(),
    });
  }

  #sealsOver(connected: Pick<SealsParts, "calls" | "isReachable"> & NodePorts & { ring: RingKeeper }): Seals {
    return new Seals({
      ...connected,
      seal: (rows) => this.cache.seal(rows),
      overMs: () => this.sweeps.overMs,
      stamp: (clock) => this.recovery.copies.stamp(clock),
      // hints.db may be an older copy that came back, with records that were sealed since.
      isRecovering: () => this.recovery.isRecovering || this.hintLosses.databaseLoss !== undefined,
      steadyMs: () => this.#health.detector.steadyMs(),
      departed: () => departedOf(this.ring.current()),
    });
  }

  /** Loads the ring, listens to peers and begins to deliver hints. Throws if the stored ring is broken. */
  start(): void {
    this.ring.load();
    this.access.load();
    this.recovery.start();
    this.hintLosses.start();
    this.#ports.transport.onMessage((from, message, lane) => this.#receive(from, message, lane));
    this.#ports.transport.onPeer((event) => {
      if (event.kind === "disconnected") {
        this.#health.detector.disconnected(event.peer);
        this.#coordinator.forwarder.disconnected(event.peer);
        this.transfers.disconnected(event.peer);
        return this.#calls.disconnected(event.peer);
      }
      this.#health.detector.connected(event.peer);
      this.recovery.peerConnected(event.peer);
      this.ring.peerConnected(event.peer);
      this.membership.peerConnected(event.peer);
      this.#catchUpWith(event.peer);
    });
    this.recovery.copies.onHeard((peer) => this.#catchUpWith(peer));
    this.ring.onInstalled(() => {
      this.antiEntropy.ringChanged();
      this.recovery.ringChanged();
      this.transfers.ringChanged();
    });
    this.antiEntropy.onCompared((peer, partitions) => this.recovery.compared(peer, partitions));
    this.#health.onRecovered((peer) => this.#catchUpWith(peer));
    this.membership.start();
    this.ringChanges.start();
    this.#handoff.start();
    this.antiEntropy.start();
    this.transfers.ringChanged();
    this.seals.start();
    this.sweeps.start();
  }

  /** Saves what other nodes have acknowledged, if the disk allows it. Serving may go on. Never rejects. */
  stop(): Promise<void> {
    return this.recovery.stop();
  }

  put(request: PutRequest): Promise<WriteOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.put(request);
  }

  get(request: GetRequest): Promise<ReadOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.get(request);
  }

  page(request: PageRequest): Promise<PageOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.page(request);
  }

  renew(request: RenewRequest): Promise<RenewOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.renew(request);
  }

  change(request: AskedChange): Promise<ChangeOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.change(request);
  }

  delete(request: DeleteRequest): Promise<WriteOutcome> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.delete(request);
  }

  /** Delivers and compares now what this node and the peer may have missed from each other. */
  #catchUpWith(peer: NodeId): void {
    this.#handoff.deliverSoon(peer);
    this.antiEntropy.compareSoon(peer);
    this.transfers.peerConnected(peer);
  }

  /**
   * True if this request may go to the peer or come from it. All rows between nodes travel in such requests.
   */
  #isOpen(peer: NodeId, { kind }: PeerRequest): boolean {
    return kind === "control" || this.recovery.copies.mayExchange(peer);
  }

  #condition(): MemberCondition {
    const condition = this.#ports.condition();
    return condition === "serving" && this.recovery.isRecovering ? "recovering" : condition;
  }

  /**
   * True if a node that is not a member may still have copies or hints. Without a ring it has not looked for
   * copies: then only a new data.db is known to be empty.
   */
  #keepsCopies(): boolean {
    const { store } = this.#ports;
    if (store.hintOwners().length > 0) return true;
    return this.ring.current() === undefined ? !store.opened().isNew : this.transfers.misplaced().keys !== 0;
  }

  /** True if the node refuses requests that were planned before the current change began, or flipped. */
  #isFencing(node: NodeId): boolean {
    const ring = this.ring.current();
    if (ring === undefined) return false;
    return this.membership.serves(node, { generation: ring.generation, epoch: ring.acceptsFrom });
  }

  #receive(from: NodeId, bytes: Uint8Array, lane: Lane): void {
    this.#health.detector.heard(from);
    try {
      const message = decodeMessage(bytes);
      if (message.kind === "reply") return this.#calls.replied(from, message.call, message.body);
      const { call, remainingMs, request } = message;
      if (!this.#isOpen(from, request)) return;
      const untilMs = this.#ports.clock.monotonicMs() + remainingMs;
      const footprint = this.budget.open();
      const gone = (): void => footprint.release();
      void this.#answer(from, request, footprint).then(
        (body) => {
          // This node may have learnt in the meantime that its rows are obsolete.
          if (this.#isOpen(from, request)) this.#replies.send(from, { call, body, lane, untilMs, gone });
          else gone();
        },
        (error: unknown) => {
          gone();
          this.#refuse(from)(error);
        },
      );
    } catch (error) {
      this.#refuse(from)(error);
    }
  }

  async #answer(from: NodeId, request: PeerRequest, footprint: Footprint): Promise<Uint8Array> {
    switch (request.kind) {
      case "replicate":
        return this.#replica.replicate(from, request.body, request.planned);
      case "read":
        return this.#replica.read(from, request.body, request.planned, footprint);
      case "forward":
        return this.#coordinator.forwarder.accept(from, request.body, request.planned, footprint);
      case "change":
        return this.#coordinator.conditionalWrites.accept(from, request.body, request.planned);
      case "page":
        return this.#replica.list(from, decode(pageQueryShape, request.body), request.planned, footprint);
      case "control":
        return encodeControl(await this.#answerControl(from, decodeControl(request.body)));
      case "anti_entropy":
        return this.antiEntropy.answer(from, request.body);
      case "seal":
        return this.seals.answer(from, request.body);
    }
  }

  async #answerControl(from: NodeId, message: ControlMessage): Promise<ControlMessage> {
    const sent = sentAtOf(message);
    if (sent !== undefined) {
      // A node that was stopped gets old messages first. Their clocks have gone on since.
      const ageMs = this.#coordinator.forwarder.heard(from, sent.sentAtMs);
      this.clusterClock.heard(from, sent.wallMs + ageMs);
    }
    if (message.type.startsWith("recovery.")) return this.recovery.handleControl(from, message);
    if (message.type === COMPARE) {
      this.antiEntropy.compareWithAll();
      return { type: COMPARE, begun: true };
    }
    if (message.type === ADMIN_QUESTION) return this.questions.handleControl(message);
    if (message.type.startsWith("transfer.")) return this.transfers.handleControl();
    if (message.type.startsWith("access.")) return this.access.handleControl();
    if (message.type.startsWith("gossip.")) return this.membership.handleControl(from, message);
    return this.ring.handleControl(from, message);
  }

  /** Malformed bytes are the sender's fault, and are counted. Any other error is a bug of this node. */
  #refuse(from: NodeId): (error: unknown) => void {
    return (error) => {
      if (!(error instanceof MalformedBytes)) throw error;
      this.#ports.observer.event({ kind: "peer_message_refused", peerId: from, reason: error.message });
    };
  }
}

const obsolete = failure(
  "storage_failed",
  "this node does not serve, because its tombstone GC clock disagrees with the cluster: use another node",
);

/** Everything that a member needs from outside. */
export interface NodePorts extends World {
  /** Failure domain; empty if it has none. */
  readonly zone: string;
  /** What the configuration says about this node: its name, addresses (host:port) and software version. */
  readonly about: Pick<OwnDescription, "name" | "address" | "clientAddress" | "software">;
  /** What this node tells the others about its state. */
  readonly condition: () => "serving" | "read_only" | "draining";
  readonly settings: NodeSettings;
  readonly transport: Transport;
  readonly directory: PeerDirectory;
  readonly store: StoreClient;
  readonly acknowledgements: AcknowledgementStore;
  readonly ringStore: RingStore;
  readonly accessStore: AccessStore;
  /** What requests without credentials may do while the cluster has no access document. */
  readonly anonymous: Anonymous;
  /**
   * Gives up these parts of the volume: their copies may contain deleted keys (ring/ring.ts,
   * repair/recovery/stale-data.ts). The process stops in good order and moves them aside. The next
   * process starts without them, and the log says where they are.
   */
  readonly setCopiesAside: (parts: readonly VolumePart[]) => void;
  readonly answerQuestion: AnswerQuestion;
}
