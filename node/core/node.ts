import { AclReplicator } from "./auth/acl-replicator.ts";
import type { Anonymous } from "./auth/acl.ts";
import type { AskedChange, ChangeResult } from "./coordinator/conditional-write.ts";
import { Coordinator } from "./coordinator/coordinator.ts";
import { failure } from "./coordinator/plan.ts";
import type {
  DeleteRequest,
  GetRequest,
  PageResult,
  PageRequest,
  PutRequest,
  ReadResult,
  RenewResult,
  RenewRequest,
  WriteResult,
} from "./coordinator/types.ts";
import { ClusterClock } from "./membership/cluster-clock.ts";
import type { MemberCondition, OwnDescription } from "./membership/member-table.ts";
import { HealthWatch, Membership } from "./membership/membership.ts";
import { MemoryBudget } from "./memory-budget.ts";
import type { NodeId } from "./node-id.ts";
import type { VolumePart } from "./ports/database.ts";
import type { AccessStore, AcknowledgementStore, RingStore, Runtime } from "./ports/runtime.ts";
import type { AnswerQuestion, PassedQuestions, PeerDirectory, Transport } from "./ports/transport.ts";
import { isStoreLost } from "./reconfig/changes.ts";
import { RingChanges } from "./reconfig/reconfig.ts";
import { RingManager } from "./reconfig/ring-manager.ts";
import { AntiEntropy } from "./repair/anti-entropy/scheduler.ts";
import { Sweeps } from "./repair/expiry.ts";
import { HintLosses } from "./repair/hint-loss.ts";
import { HintedHandoff } from "./repair/hinted-handoff.ts";
import { RingTransfers } from "./repair/rebalance/driver.ts";
import { Recovery } from "./repair/recovery/recovery.ts";
import { TombstoneGc } from "./repair/tombstone-gc.ts";
import { Replica } from "./replica.ts";
import { departedOf } from "./ring/ring.ts";
import { relayAdminQueries } from "./rpc/admin-queries.ts";
import { Rpc } from "./rpc/rpc.ts";
import { Throttle } from "./scheduling.ts";
import type { NodeSettings } from "./settings.ts";
import { RecordCache } from "./storage/cache.ts";
import { PacedPages, type StoreClient } from "./storage/client.ts";
import { storedWithin } from "./storage/timeouts.ts";

/** The ports through which a node reaches the outside world. */
export interface NodePorts extends Runtime {
  /** The node's failure domain, or empty if it has none. */
  readonly zone: string;
  /** The node's configured name, addresses (host:port) and software version. */
  readonly about: Pick<OwnDescription, "name" | "address" | "clientAddress" | "software">;
  /** The state that this node reports to its peers. */
  readonly condition: () => "serving" | "read_only" | "draining";
  readonly settings: NodeSettings;
  readonly transport: Transport;
  readonly directory: PeerDirectory;
  readonly store: StoreClient;
  readonly acknowledgements: AcknowledgementStore;
  readonly ringStore: RingStore;
  readonly accessStore: AccessStore;
  /** The permissions of unauthenticated requests while the cluster has no ACL. */
  readonly anonymous: Anonymous;
  /**
   * Quarantines these parts of the volume because they may contain deleted keys (ring/ring.ts,
   * repair/recovery/stale-data.ts). The process shuts down gracefully and moves the files aside. The next
   * process starts without them and logs their location.
   */
  readonly setCopiesAside: (parts: readonly VolumePart[]) => void;
  readonly answerQuestion: AnswerQuestion;
}

/**
 * A complete cluster member without I/O: the coordinator, replica, membership and repair components, wired to
 * ports. node/start.ts supplies real sockets, threads and disks, and the simulator runs the same class on
 * virtual ones.
 */
export class DynamoNode {
  readonly ring: RingManager;
  /** Proposes new ring epochs. */
  readonly ringChanges: RingChanges;
  readonly membership: Membership;
  readonly access: AclReplicator;
  readonly clusterClock: ClusterClock;
  /**
   * Limits the memory of in-flight client requests. The HTTP servers also charge their bodies and responses
   * to it.
   */
  readonly budget: MemoryBudget;
  readonly cache: RecordCache;
  readonly antiEntropy: AntiEntropy;
  readonly recovery: Recovery;
  readonly hintLosses: HintLosses;
  readonly transfers: RingTransfers;
  readonly seals: TombstoneGc;
  readonly sweeps: Sweeps;
  readonly questions: PassedQuestions;
  readonly #ports: NodePorts;
  readonly #throttle: Throttle;
  readonly #health: HealthWatch;
  readonly #rpc: Rpc;
  readonly #coordinator: Coordinator;
  readonly #handoff: HintedHandoff;

  /** Components register their RPC handlers when they are constructed. Callbacks refer to later components. */
  constructor(ports: NodePorts) {
    this.#ports = ports;
    const { self, clock, timers, random, hash, observer, zone, settings, transport, directory, store } =
      ports;
    const world: Runtime = { self, clock, timers, random, hash, observer };

    const isConnected = (peer: NodeId): boolean => transport.isConnected(peer);
    const isHealthy = (node: NodeId): boolean => this.membership.isHealthy(node);
    const mayExchangeData = (peer: NodeId): boolean => this.recovery.copies.mayExchange(peer);
    const isReachable = (peer: NodeId): boolean =>
      isConnected(peer) && mayExchangeData(peer) && isHealthy(peer);
    const isVoter = (node: NodeId): boolean =>
      this.recovery.isVoter(node) && (node !== self || this.ring.mayAcknowledge());
    const onCorrupt = (position: Uint8Array): void => this.antiEntropy.corruptRowFound(position);
    const compareSoon = (peer: NodeId): void => this.antiEntropy.compareSoon(peer);

    // Storage and peers
    this.budget = new MemoryBudget(settings.maxInflightBytes);
    this.cache = new RecordCache(store, settings.readCacheBytes);
    const throttle = new Throttle(world);
    this.#throttle = throttle;
    const pages = new PacedPages({ ...world, throttle, store });
    this.#health = new HealthWatch(world);
    this.#rpc = new Rpc({
      ...world,
      transport,
      budget: this.budget,
      mayExchangeData,
      maxCallsPerPeer: settings.callsPerPeerMax,
      watch: this.#health.detector,
      onPeerClocks: (peer, { monotonicMs, wallMs }) => {
        // A node that was paused receives old messages first, and the sender's clock has advanced since.
        const ageMs = this.#coordinator.forwarder.heard(peer, monotonicMs);
        this.clusterClock.heard(peer, wallMs + ageMs);
      },
    });
    const rpc = this.#rpc;
    this.questions = relayAdminQueries(rpc, ports.answerQuestion);

    // Ring and membership
    this.ring = new RingManager({
      ...world,
      rpc,
      zone,
      directory,
      store: ports.ringStore,
      beforeFirstRing: (isLoss) => this.recovery.beforeFirstRing(isLoss),
      isStoreLost: (member, inRing) => isStoreLost(inRing, member, this.membership.entry(member)),
    });
    const { ring } = this;
    this.clusterClock = new ClusterClock({ ...world, ring });
    this.access = new AclReplicator({
      ...world,
      rpc,
      store: ports.accessStore,
      anonymous: ports.anonymous,
      others: () => this.membership.accessElsewhere(),
      tellAll: () => this.membership.tellAll(),
    });
    this.membership = new Membership({
      ...world,
      rpc,
      ring,
      access: this.access,
      health: this.#health,
      directory,
      settings,
      about: { ...ports.about, zone },
      condition: () => this.#condition(),
      keepsCopies: () => this.#keepsCopies(),
    });
    const { departedNodeTimeoutMs, writeQuorum } = settings;
    this.ringChanges = new RingChanges({
      ...world,
      rpc,
      ring,
      membership: this.membership,
      departedNodeTimeoutMs,
    });
    this.recovery = new Recovery({
      ...world,
      rpc,
      ring,
      store,
      writeQuorum,
      isConnected,
      compareSoon,
      acknowledgements: ports.acknowledgements,
      setCopiesAside: ports.setCopiesAside,
    });

    // Client requests
    new Replica({
      ...world,
      rpc,
      ring,
      pages,
      onCorrupt,
      store: this.cache,
      // A node without a ring does not count for a quorum. It may be a member that has lost its ring and does
      // not yet know what else it has lost.
      isVoter: () => ring.kept().state !== "none" && isVoter(self),
    });
    this.#coordinator = new Coordinator({
      ...world,
      rpc,
      ring,
      pages,
      settings,
      isHealthy,
      isVoter,
      store: this.cache,
      isSlow: (node) => this.membership.isSlow(node),
      probe: (node) => this.membership.probe(node),
      clusterTimeMs: () => this.clusterClock.nowMs(),
      ttlMarginMs: () => this.clusterClock.ttlMarginMs(),
    });

    // Repair
    this.antiEntropy = new AntiEntropy({
      ...world,
      throttle,
      rpc,
      ring,
      settings,
      isReachable,
      store: this.cache,
      merkle: store,
      lacksOwnCopies: () => this.recovery.lacksOwnCopies,
    });
    this.hintLosses = new HintLosses({
      ...world,
      rpc,
      ring,
      store,
      isConnected,
      compareSoon: () => this.antiEntropy.compareWithAll(),
    });
    this.#handoff = new HintedHandoff({
      ...world,
      throttle,
      rpc,
      ring,
      store,
      settings,
      isReachable,
      keepOwn: (incoming) => storedWithin(this.cache.store(incoming), timers),
      onCompleted: compareSoon,
      onLost: (place) => this.hintLosses.lost(place),
      onCorruptRow: onCorrupt,
    });
    this.transfers = new RingTransfers({
      ...world,
      throttle,
      rpc,
      ring,
      settings,
      isReachable,
      isHealthy,
      onCorrupt,
      store: this.cache,
      merkle: store,
      hasOwnCopies: (node) => this.recovery.hasOwnCopies(node),
      isFencing: (node) => this.#isFencing(node),
      exchange: (peer, partitions, limits) => this.antiEntropy.exchange(peer, partitions, limits),
      propose: (step) => this.ringChanges.propose(step),
      hasHints: () => store.hintOwners().length > 0,
      setCopiesAside: () => ports.setCopiesAside(["data", "hints"]),
    });
    this.sweeps = new Sweeps({ ...world, throttle, clusterClock: this.clusterClock, store: this.cache });
    this.seals = new TombstoneGc({
      ...world,
      throttle,
      rpc,
      ring,
      store,
      settings,
      isReachable,
      seal: (rows) => this.cache.seal(rows),
      overMs: () => this.sweeps.overMs,
      stamp: (gcClock) => this.recovery.copies.stamp(gcClock),
      // hints.db may have been restored from an old backup, with records that were collected since.
      isRecovering: () => this.recovery.isRecovering || this.hintLosses.databaseLoss !== undefined,
      steadyMs: () => this.#health.detector.steadyMs(),
      departed: () => departedOf(ring.current()),
    });
  }

  /**
   * Loads the ring, starts receiving peer messages and starts background work. Throws if the stored ring is
   * corrupt.
   */
  start(): void {
    this.ring.load();
    this.access.load();
    this.recovery.start();
    this.hintLosses.start();
    this.#ports.transport.onMessage((from, message, lane) => {
      this.#health.detector.heard(from);
      // Only client requests cause foreground messages.
      if (lane === "foreground") this.#throttle.recordRequest();
      this.#rpc.receive(from, message, lane);
    });
    this.#ports.transport.onPeer(({ kind, peer }) =>
      kind === "connected" ? this.#connected(peer) : this.#disconnected(peer),
    );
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

  /**
   * Saves the log of peers' acknowledgments on a best-effort basis. The node can keep serving. Never rejects.
   */
  stop(): Promise<void> {
    return this.recovery.stop();
  }

  put(request: PutRequest): Promise<WriteResult> {
    this.#throttle.recordRequest();
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.put(request);
  }

  get(request: GetRequest): Promise<ReadResult> {
    this.#throttle.recordRequest();
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.get(request);
  }

  page(request: PageRequest): Promise<PageResult> {
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.page(request);
  }

  renew(request: RenewRequest): Promise<RenewResult> {
    this.#throttle.recordRequest();
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.renew(request);
  }

  change(request: AskedChange): Promise<ChangeResult> {
    this.#throttle.recordRequest();
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.change(request);
  }

  delete(request: DeleteRequest): Promise<WriteResult> {
    this.#throttle.recordRequest();
    return this.recovery.copies.isExcluded ? Promise.resolve(obsolete) : this.#coordinator.delete(request);
  }

  #connected(peer: NodeId): void {
    this.#health.detector.connected(peer);
    this.recovery.peerConnected(peer);
    this.ring.peerConnected(peer);
    this.membership.peerConnected(peer);
    this.#catchUpWith(peer);
  }

  #disconnected(peer: NodeId): void {
    this.#health.detector.disconnected(peer);
    this.#coordinator.forwarder.disconnected(peer);
    this.transfers.disconnected(peer);
    this.#rpc.disconnected(peer);
  }

  /** Starts hinted handoff, anti-entropy and transfers with a peer that has become reachable. */
  #catchUpWith(peer: NodeId): void {
    this.#handoff.deliverSoon(peer);
    this.antiEntropy.compareSoon(peer);
    this.transfers.peerConnected(peer);
  }

  #condition(): MemberCondition {
    const condition = this.#ports.condition();
    return condition === "serving" && this.recovery.isRecovering ? "recovering" : condition;
  }

  /**
   * Whether a non-member may still hold data or hints. A node without a ring has not scanned for misplaced
   * rows, so its data.db is known to be empty only if it is new.
   */
  #keepsCopies(): boolean {
    const { store } = this.#ports;
    if (store.hintOwners().length > 0) return true;
    return this.ring.current() === undefined ? !store.opened().isNew : this.transfers.misplaced().keys !== 0;
  }

  /** Whether the node rejects requests that were planned before the current ring change began or cut over. */
  #isFencing(node: NodeId): boolean {
    const ring = this.ring.current();
    if (ring === undefined) return false;
    return this.membership.serves(node, { generation: ring.generation, epoch: ring.minAcceptedEpoch });
  }
}

const obsolete = failure(
  "storage_failed",
  "this node does not serve, because its tombstone GC clock disagrees with the cluster: use another node",
);
