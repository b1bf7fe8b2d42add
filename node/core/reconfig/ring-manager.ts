import { MalformedBytes } from "../codec/bytes.ts";
import { invariant } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { RingStore, Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import { type BootstrapRequest, withDigest } from "../ring/document.ts";
import { type PartitionRoutes, type PlanningRing, computeRoutes } from "../ring/preference-list.ts";
import {
  compareRings,
  describeRing,
  isForgotten,
  mayAcknowledgeUnlisted,
  type RingWithDigest,
  type PreferenceList,
  type Ring,
  type RingVersion,
  membershipStateOf,
} from "../ring/ring.ts";
import { isRingOutdated, REPLICATE } from "../rpc/replica-endpoints.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { type BootstrapResult, bootstrapRing } from "./bootstrap.ts";
import {
  type RingResult,
  fromReport,
  fromVoteRequest,
  type PeerRing,
  RING_COMMIT,
  RING_DECIDED,
  RING_PROPOSE,
  RING_STATE,
  RING_VOTE,
  type RingAck,
  type RingReport,
  toAck,
  toReport,
  toVoteResponse,
} from "./messages.ts";
import type { PaxosResponse, PaxosRequest } from "./paxos.ts";
import {
  decideProposal,
  decideActivation,
  type RingState,
  toActivationError,
  type RingError,
  type ActivationDecision,
  type ServingRing,
  showsLoss,
} from "./ring-state.ts";
import { RingVotes, StoredRing } from "./ring-store.ts";

/**
 * Manages this node's ring: it persists the ring, serves it to the data path from memory, and keeps it in
 * sync with the peers. bootstrap.ts creates a cluster's first ring, and `RingExchange` fetches later ones
 * from peers.
 *
 * Invariant: state updates are serialized, and each is on disk before it becomes visible. Once a node has
 * accepted or activated a ring, no other ring with the same version replaces it. A peer with such a ring
 * indicates a fork, which is reported as `ring_conflict`.
 */

export interface RingManagerOptions extends Runtime {
  /** This node's failure domain, or "" if it has none. */
  readonly zone: string;
  readonly store: RingStore;
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  /**
   * Awaited before this node persists its first ring, because data.db must first record everything that the
   * node knows about its data loss. Resolves to false on a timeout.
   * @param isLoss whether the ring shows that this node has lost its ring store (`showsLoss` in
   * ring-state.ts)
   */
  readonly beforeFirstRing: (isLoss: boolean) => Promise<boolean>;
  /**
   * Whether the member reports a ring store other than the one in this ring (`isStoreLost` in changes.ts).
   */
  readonly isStoreLost: (member: NodeId, ring: Ring) => boolean;
}

export class RingManager implements PlanningRing {
  readonly #options: RingManagerOptions;
  readonly #stored: StoredRing;
  readonly #exchange: RingExchange;
  /** This node's Paxos acceptor. */
  readonly votes: RingVotes;
  #routes: readonly PartitionRoutes[] = [];
  #isMember = false;
  /** The ring store with which the active ring lists this node. */
  #listedStore: string | undefined;
  readonly #installedHandlers: ((ring: Ring) => void)[] = [];

  constructor(options: RingManagerOptions) {
    this.#options = options;
    this.#stored = new StoredRing({ ...options, onActivated: (ringState) => this.#install(ringState) });
    this.#exchange = new RingExchange({
      ...options,
      ringState: () => this.#stored.ringState,
      activate: (ring, from) => this.activate(ring, from),
    });
    this.votes = new RingVotes(options.self, this.#stored);

    const { rpc, hash } = options;
    rpc.handle(RING_STATE, (report, from) => this.#exchange.handleReport(from, fromReport(report, hash)));
    rpc.handle(RING_PROPOSE, ({ ring }, from) =>
      this.#acknowledge(requireSenderIsMember(ring, from), (proposal) => this.accept(proposal)),
    );
    rpc.handle(RING_COMMIT, ({ ring }, from) =>
      this.#acknowledge(requireSenderIsMember(ring, from), (accepted) => this.activate(accepted, from)),
    );
    rpc.handle(RING_DECIDED, ({ ring }, from) =>
      this.#acknowledge(ring, (decided) => this.activate(decided, from)),
    );
    rpc.handle(RING_VOTE, async (request, from) =>
      toVoteResponse(await this.#vote(fromVoteRequest(request, hash), from)),
    );

    // Replicas reject hints and repairs from this node until it has their ring, so fetch that ring. A
    // coordinator does this itself before it retries.
    rpc.onResponse(REPLICATE, (response, from) => {
      if (isRingOutdated(response)) void this.catchUp(from, response.replicaRing);
    });
  }

  /** Loads the persisted ring state. Throws if the store is unreadable or invalid. */
  load(): void {
    this.#stored.load();
  }

  /** This node's state in the ring: "left" if the ring no longer lists it, or "none" if it has no ring. */
  membershipState(): ReturnType<typeof membershipStateOf> | "none" {
    const ringState = this.#stored.ringState;
    return ringState.state === "serving" ? membershipStateOf(ringState.ring, this.#options.self) : "none";
  }

  /**
   * This node's ring store ID (`RingMember` in ring/ring.ts). Undefined while the node has accepted a first
   * ring without activating it, because no other ring may list it in that time.
   */
  ringStore(): string | undefined {
    const ringState = this.#stored.ringState;
    return ringState.state === "proposed" ? undefined : ringState.store;
  }

  current(): Ring | undefined {
    return this.#stored.ringState.state === "serving" ? this.#stored.ringState.ring : undefined;
  }

  hash(): string {
    return this.#stored.ringState.state === "serving" ? this.#stored.ringState.digest : "";
  }

  preferenceList(partition: number): PreferenceList {
    return this.routes(partition).read;
  }

  routes(partition: number): PartitionRoutes {
    const routes = this.#routes[partition];
    invariant(
      routes !== undefined,
      `no preference list for partition ${partition}: the ring has ${this.#routes.length} partitions`,
    );
    return routes;
  }

  isMember(): boolean {
    return this.#isMember;
  }

  /** False if this node has a ring that does not list it with its ring store. */
  isAdmitted(): boolean {
    const ringState = this.#stored.ringState;
    return ringState.state !== "serving" || ringState.store === this.#listedStore;
  }

  /**
   * Call this if the ring store may be an old copy, which lacks later votes. The node then abstains until it is admitted
   * again. Resolves to false if that is not on disk yet, in which case the caller must retry.
   */
  replaceStore(): Promise<boolean> {
    return this.#stored.replace();
  }

  mayAcknowledge(): boolean {
    const { self, isStoreLost } = this.#options;
    const ring = this.current();
    if (isForgotten(ring, self) || this.#stored.isReplacing) return false;
    if (this.isAdmitted()) return true;
    return ring !== undefined && mayAcknowledgeUnlisted(ring, self, (id) => isStoreLost(id, ring));
  }

  catchUp(peer: NodeId, ring: RingVersion): Promise<void> {
    return this.#exchange.catchUp(peer, ring);
  }

  /** Resolves once this node has fetched any later ring that a connected peer has. Takes at most 6 s. */
  async synced(): Promise<void> {
    await this.#exchange.settled();
  }

  /** The ring state as it is on disk. */
  ringState(): RingState {
    return this.#stored.ringState;
  }

  /** Calls `handler` with each ring that this node activates, once it is on disk. */
  onInstalled(handler: (ring: Ring) => void): void {
    this.#installedHandlers.push(handler);
  }

  /**
   * Activates a ring that `from` reports as decided, or as accepted by all members, unless `decideActivation`
   * declines it. Never rejects.
   */
  activate(ring: RingWithDigest, from: NodeId): Promise<RingResult> {
    return this.#stored.serialize(async () => {
      const { self, beforeFirstRing, observer } = this.#options;
      const decision = decideActivation(this.#stored.ringState, ring, self);
      if (decision.kind !== "install") return this.#handleNotInstalled(decision, ring, from);
      const { next } = decision;
      // Any data loss must be recorded before the ring is persisted (repair/recovery/data-loss.ts). Example: a member
      // loses its volume, creates an empty data.db, persists the ring and crashes. Without that record, the next
      // process would find both files and conclude that nothing was lost.
      const isFirst = this.#stored.ringState.state !== "serving";
      const isLoss = showsLoss(this.#stored.ringState, next, self);
      const mayPersist = !(isFirst || isLoss) || (await beforeFirstRing(isLoss));
      const failure = mayPersist
        ? await this.#stored.persist(next)
        : this.#stored.storageError("data.db is not accepting writes");
      if (failure !== undefined) {
        observer.event({ kind: "commit_failed", code: failure.code, message: failure.message });
        return failure;
      }
      // This prompts peers that lack the ring to fetch it; otherwise a member that missed the commit would
      // stay idle. Later rings spread from their proposer or by gossip, since all-to-all would be too
      // expensive.
      if (isFirst) this.#exchange.syncWithAll();
      return { kind: "done" };
    });
  }

  /**
   * Accepts a ring that becomes active once all members have accepted it (`decideProposal`). Never rejects.
   */
  accept(proposal: RingWithDigest): Promise<RingResult> {
    return this.#stored.serialize(async () => {
      const result = this.#wouldAccept(proposal);
      if (result.kind !== "done") return result;
      const decision = decideProposal(this.#stored.ringState, proposal, this.#options);
      if (decision.kind !== "save") return result;
      return (await this.#stored.persist(decision.next)) ?? result;
    });
  }

  /** Bootstraps the listed members, including this node. Never rejects, and takes at most `timeoutMs`. */
  bootstrap(request: BootstrapRequest, timeoutMs: number): Promise<BootstrapResult> {
    const proposer = {
      ...this.#options,
      ringState: () => this.#stored.ringState,
      wouldAccept: (proposal: RingWithDigest) => this.#wouldAccept(proposal),
      accept: (proposal: RingWithDigest) => this.accept(proposal),
      commit: (ring: RingWithDigest) => this.activate(ring, this.#options.self),
    };
    return bootstrapRing(proposer, request, timeoutMs);
  }

  /** Compares rings with a connected peer. Should also be called periodically while it stays connected. */
  peerConnected(id: NodeId): void {
    void this.#exchange.syncWith(id);
  }

  async #acknowledge(ring: Ring, apply: (ring: RingWithDigest) => Promise<RingResult>): Promise<RingAck> {
    const document = withDigest(ring, this.#options.hash);
    return toAck(await apply(document), document.digest);
  }

  async #vote(request: PaxosRequest, from: NodeId): Promise<PaxosResponse | RingError> {
    const response = await this.votes.vote(request);
    if (response.kind === "failed") return response;
    // The sender has an epoch that this node missed. Fetch it before the next ballot arrives.
    const ringState = this.#stored.ringState;
    if (ringState.state === "serving" && compareRings(request.base, ringState.ring) > 0)
      void this.#exchange.syncWith(from);
    return response;
  }

  #wouldAccept(proposal: RingWithDigest): RingResult {
    const decision = decideProposal(this.#stored.ringState, proposal, this.#options);
    if (decision.kind === "failed") return decision;
    // Applies only to a bootstrap. For a new generation, peers are expected to have the older ring.
    if (decision.kind === "save" && decision.next.state === "proposed") {
      const other = this.#exchange.findPeerWithOtherRing(proposal.digest);
      if (other !== undefined) {
        const message = `${nodeName(other.id)} already has ${describeRing(other.ring)}`;
        return { kind: "failed", code: "ring_exists", message, causedBy: other.id };
      }
    }
    return { kind: "done" };
  }

  #handleNotInstalled(
    decision: Exclude<ActivationDecision, { kind: "install" }>,
    peerRing: RingWithDigest,
    from: NodeId,
  ): RingResult {
    const { self, observer } = this.#options;
    const error = toActivationError(decision, peerRing.ring, { self, from });
    if (error !== undefined && decision.kind === "other_cluster")
      observer.event({ kind: "peer_message_rejected", peerId: from, reason: error.message });
    if (decision.kind === "conflict") this.#exchange.reportConflict(from, decision.ours, peerRing.digest);
    return error ?? { kind: "done" };
  }

  #install(ringState: ServingRing): void {
    const { self, observer } = this.#options;
    const { generation, epoch, members } = ringState.ring;
    this.#routes = computeRoutes(ringState.ring);
    this.#isMember = membershipStateOf(ringState.ring, self) !== "left";
    this.#listedStore = members.find(({ id }) => id === self)?.ringStore;
    observer.event({
      kind: "ring_installed",
      generation,
      epoch,
      hash: ringState.digest,
      members: members.length,
    });
    for (const handler of this.#installedHandlers) handler(ringState.ring);
  }
}

/** Returns the ring. Throws MalformedBytes unless it lists the sender, since only members may propose it. */
function requireSenderIsMember(ring: Ring, sender: NodeId): Ring {
  if (ring.members.some(({ id }) => id === sender)) return ring;
  throw new MalformedBytes("the proposed ring does not list its sender");
}

interface RingExchangeDeps extends Runtime {
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  readonly ringState: () => RingState;
  /** Activates the peer's ring if it is later than this node's. Never rejects. */
  readonly activate: (ring: RingWithDigest, from: NodeId) => Promise<unknown>;
}

interface PeerWithRing {
  readonly id: NodeId;
  readonly ring: Pick<Ring, "clusterId" | keyof RingVersion>;
}

const EXCHANGE_TIMEOUT_MS = 2_000;

class RingExchange {
  readonly #deps: RingExchangeDeps;
  /** Each peer's most recent report. Used only while the peer is connected. */
  readonly #peerRings = new Map<NodeId, PeerRing>();
  readonly #inFlight = new Map<NodeId, Promise<void>>();

  constructor(deps: RingExchangeDeps) {
    this.#deps = deps;
  }

  /**
   * Fetches a peer's ring and activates it if it is later. Concurrent calls for a peer share one exchange.
   */
  syncWith(peer: NodeId): Promise<void> {
    const inFlight = this.#inFlight.get(peer);
    if (inFlight !== undefined) return inFlight;
    const exchange = this.#fetchRing(peer).finally(() => this.#inFlight.delete(peer));
    this.#inFlight.set(peer, exchange);
    return exchange;
  }

  settled(): Promise<unknown> {
    return Promise.all(this.#inFlight.values());
  }

  syncWithAll(): void {
    for (const { id, connected } of this.#deps.directory.peers()) if (connected) void this.syncWith(id);
  }

  /** Waits for any exchange in flight, and starts another if this node is still behind `ring`. */
  async catchUp(peer: NodeId, ring: RingVersion): Promise<void> {
    if (this.#hasRing(ring)) return;
    // Sharing the exchange in flight is not enough, because the peer may have responded before it had `ring`.
    await this.#inFlight.get(peer);
    if (!this.#hasRing(ring)) await this.syncWith(peer);
  }

  /** Handles a peer's report of its ring, and returns this node's. */
  handleReport(from: NodeId, peerRing: PeerRing): RingReport {
    this.#recordPeerRing(from, peerRing);
    if (this.#isBehind(peerRing)) void this.syncWith(from);
    const ringState = this.#deps.ringState();
    const isKnown =
      ringState.state !== "none" && peerRing.state !== "none" && ringState.digest === peerRing.digest;
    // A peer with a later ring does not need this one, which is true for every member at each new epoch.
    const isOutdated = ringState.state === "serving" && this.#isBehind(peerRing);
    return toReport(ringState, { withRing: !isKnown && !isOutdated });
  }

  /** Returns a connected peer whose active ring has a different digest, if any. */
  findPeerWithOtherRing(digest: string): PeerWithRing | undefined {
    for (const { id, connected } of this.#deps.directory.peers()) {
      const ring = connected ? this.#peerRings.get(id) : undefined;
      if (ring?.state === "serving" && ring.digest !== digest) return { id, ring };
    }
    return undefined;
  }

  reportConflict(peer: NodeId, ours: RingWithDigest, peerDigest: string): void {
    const { epoch } = ours.ring;
    this.#deps.observer.event({
      kind: "ring_conflict",
      epoch,
      localHash: ours.digest,
      peerHash: peerDigest,
      peerId: peer,
    });
  }

  #hasRing(ring: RingVersion): boolean {
    const ringState = this.#deps.ringState();
    return ringState.state === "serving" && compareRings(ringState.ring, ring) >= 0;
  }

  async #fetchRing(peer: NodeId): Promise<void> {
    const { ringState, rpc, hash, activate } = this.#deps;
    const { response } = await rpc.call(peer, RING_STATE, toReport(ringState(), { withRing: false }), {
      timeoutMs: EXCHANGE_TIMEOUT_MS * this.#deps.timeoutScale,
      retries: 2,
    });
    if (response === undefined) return;
    const peerRing = fromReport(response, hash);
    this.#recordPeerRing(peer, peerRing);
    const peerActive = this.#activeRingOf(peerRing);
    if (peerActive !== undefined) await activate(peerActive, peer);
  }

  /** Returns the peer's active ring, if the peer sent it or this node has accepted the same one. */
  #activeRingOf(peerRing: PeerRing): RingWithDigest | undefined {
    if (peerRing.state !== "serving") return undefined;
    const ringState = this.#deps.ringState();
    return (
      peerRing.document ??
      (ringState.state === "proposed" && ringState.digest === peerRing.digest ? ringState : undefined)
    );
  }

  #recordPeerRing(peer: NodeId, peerRing: PeerRing): void {
    this.#peerRings.set(peer, peerRing.state === "none" ? peerRing : { ...peerRing, document: undefined });
    const ringState = this.#deps.ringState();
    // The summary is enough to detect a fork, so the peer need not send its entire ring.
    if (ringState.state !== "serving" || peerRing.state !== "serving" || peerRing.document !== undefined)
      return;
    if (peerRing.clusterId !== ringState.ring.clusterId || peerRing.digest === ringState.digest) return;
    if (compareRings(peerRing, ringState.ring) === 0) this.reportConflict(peer, ringState, peerRing.digest);
  }

  #isBehind(peerRing: PeerRing): boolean {
    if (peerRing.state !== "serving") return false;
    const ringState = this.#deps.ringState();
    if (ringState.state !== "serving") return true;
    return peerRing.clusterId === ringState.ring.clusterId && compareRings(peerRing, ringState.ring) > 0;
  }
}
