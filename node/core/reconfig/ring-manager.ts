import { MalformedBytes } from "../codec/bytes.ts";
import { invariant } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { RingStore, Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import { type Formation, withDigest } from "../ring/document.ts";
import { type PartitionRoutes, type PlanningRing, routesOf } from "../ring/preference-list.ts";
import {
  compareRings,
  describe,
  isAdmitted,
  mayAcknowledgeUnlisted,
  type NumberedRing,
  type PreferenceList,
  type Ring,
  type RingNumber,
  standingOf,
} from "../ring/ring.ts";
import { isStale, REPLICATE } from "../rpc/replica-endpoints.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { type FormResult, bootstrapRing } from "./bootstrap.ts";
import {
  type Answer,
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
import type { PaxosAnswer, PaxosQuestion } from "./paxos.ts";
import {
  decideProposal,
  decideServing,
  type RingState,
  refusalToServe,
  type RingRefusal,
  type ServingDecision,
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


export interface RingKeeperOptions extends Runtime {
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
  readonly #options: RingKeeperOptions;
  readonly #stored: StoredRing;
  readonly #exchange: RingExchange;
  /** This node's Paxos acceptor. */
  readonly votes: RingVotes;
  #routes: readonly PartitionRoutes[] = [];
  #isMember = false;
  #isAdmitted = true;
  readonly #installedHandlers: ((ring: Ring) => void)[] = [];

  constructor(options: RingKeeperOptions) {
    this.#options = options;
    this.#stored = new StoredRing({ ...options, onServed: (kept) => this.#install(kept) });
    this.#exchange = new RingExchange({
      ...options,
      kept: () => this.#stored.kept,
      serve: (ring, from) => this.serve(ring, from),
    });
    this.votes = new RingVotes(options.self, this.#stored);

    const { rpc, hash } = options;
    rpc.handle(RING_STATE, (report, from) => this.#exchange.answer(from, fromReport(report, hash)));
    rpc.handle(RING_PROPOSE, ({ ring }, from) =>
      this.#acknowledge(listingSender(ring, from), (proposal) => this.accept(proposal)),
    );
    rpc.handle(RING_COMMIT, ({ ring }, from) =>
      this.#acknowledge(listingSender(ring, from), (accepted) => this.serve(accepted, from)),
    );
    rpc.handle(RING_DECIDED, ({ ring }, from) =>
      this.#acknowledge(ring, (decided) => this.serve(decided, from)),
    );
    rpc.handle(RING_VOTE, async (request, from) =>
      toVoteResponse(await this.#vote(fromVoteRequest(request, hash), from)),
    );

    // Replicas keep rejecting hints and repairs until this node has their ring. Coordinators catch up themselves.
    rpc.onResponse(REPLICATE, (response, from) => {
      if (isStale(response)) void this.catchUp(from, response.theirs);
    });
  }

  /** Loads the persisted ring state. Throws if the store is unreadable or invalid. */
  load(): void {
    this.#stored.load();
  }

  /** This node's state in the ring: "left" if the ring no longer lists it, or "none" if it has no ring. */
  standing(): ReturnType<typeof standingOf> | "none" {
    const kept = this.#stored.kept;
    return kept.state === "serving" ? standingOf(kept.ring, this.#options.self) : "none";
  }

  /**
   * This node's ring store ID (`RingMember` in ring/ring.ts). Undefined while the node has accepted a first
   * ring without activating it, because no other ring may list it in that time.
   */
  ringStore(): string | undefined {
    const kept = this.#stored.kept;
    return kept.state === "proposed" ? undefined : kept.store;
  }

  current(): Ring | undefined {
    return this.#stored.kept.state === "serving" ? this.#stored.kept.ring : undefined;
  }

  hash(): string {
    return this.#stored.kept.state === "serving" ? this.#stored.kept.digest : "";
  }

  preferenceList(partition: number): PreferenceList {
    return this.routes(partition).read;
  }

  routes(partition: number): PartitionRoutes {
    const routes = this.#routes[partition];
    invariant(
      routes !== undefined,
      `no preference list of partition ${partition}: ${this.#routes.length} partitions`,
    );
    return routes;
  }

  isMember(): boolean {
    return this.#isMember;
  }

  mayAcknowledge(): boolean {
    if (this.#isAdmitted) return true;
    const { self, isStoreLost } = this.#options;
    const ring = this.current();
    return ring !== undefined && mayAcknowledgeUnlisted(ring, self, (id) => isStoreLost(id, ring));
  }

  catchUp(peer: NodeId, ring: RingNumber): Promise<void> {
    return this.#exchange.catchUp(peer, ring);
  }

  /** The ring state as it is on disk. */
  kept(): RingState {
    return this.#stored.kept;
  }

  /** Calls `handler` with each ring that this node activates, once it is on disk. */
  onInstalled(handler: (ring: Ring) => void): void {
    this.#installedHandlers.push(handler);
  }

  /**
   * Activates a ring that `from` reports as decided, or as accepted by all members, unless `decideActivation`
   * declines it. Never rejects.
   */
  serve(ring: NumberedRing, from: NodeId): Promise<Answer> {
    return this.#stored.oneByOne(async () => {
      const { self, beforeFirstRing, observer } = this.#options;
      const decision = decideServing(this.#stored.kept, ring, self);
      if (decision.kind !== "install") return this.#notInstalled(decision, ring, from);
      const { next } = decision;
      // The next process takes a ring next to an existing data.db as proof that nothing was lost, so any loss
      // must be recorded first (repair/recovery/data-loss.ts).
      const isFirst = this.#stored.kept.state !== "serving";
      const isLoss = showsLoss(this.#stored.kept, next, self);
      const mayStore = !(isFirst || isLoss) || (await beforeFirstRing(isLoss));
      const failure = mayStore
        ? await this.#stored.keep(next)
        : this.#stored.failed("data.db takes no write");
      if (failure !== undefined) {
        observer.event({ kind: "commit_failed", code: failure.code, message: failure.message });
        return failure;
      }
      // This prompts peers that lack the ring to fetch it; otherwise a member that missed the commit would
      // stay idle. Later rings spread from their proposer or by gossip, since all-to-all would be too
      // expensive.
      if (isFirst) this.#exchange.withAll();
      return { kind: "done" };
    });
  }

  /**
   * Accepts a ring that becomes active once all members have accepted it (`decideProposal`). Never rejects.
   */
  accept(proposal: NumberedRing): Promise<Answer> {
    return this.#stored.oneByOne(async () => {
      const answer = this.#wouldAccept(proposal);
      if (answer.kind !== "done") return answer;
      const decision = decideProposal(this.#stored.kept, proposal, this.#options);
      if (decision.kind !== "save") return answer;
      return (await this.#stored.keep(decision.next)) ?? answer;
    });
  }

  /** Bootstraps the listed members, including this node. Never rejects, and takes at most `timeoutMs`. */
  form(request: Formation, timeoutMs: number): Promise<FormResult> {
    const proposer = {
      ...this.#options,
      kept: () => this.#stored.kept,
      wouldAccept: (proposal: NumberedRing) => this.#wouldAccept(proposal),
      accept: (proposal: NumberedRing) => this.accept(proposal),
      commit: (ring: NumberedRing) => this.serve(ring, this.#options.self),
    };
    return bootstrapRing(proposer, request, timeoutMs);
  }

  /** Compares rings with a connected peer. Should also be called periodically while it stays connected. */
  peerConnected(id: NodeId): void {
    void this.#exchange.with(id);
  }

  async #acknowledge(ring: Ring, apply: (ring: NumberedRing) => Promise<Answer>): Promise<RingAck> {
    const numbered = withDigest(ring, this.#options.hash);
    return toAck(await apply(numbered), numbered.digest);
  }

  async #vote(question: PaxosQuestion, from: NodeId): Promise<PaxosAnswer | RingRefusal> {
    const answer = await this.votes.vote(question);
    if (answer.kind === "failed") return answer;
    // The sender has an epoch that this node missed. Fetch it before the next ballot arrives.
    const kept = this.#stored.kept;
    if (kept.state === "serving" && compareRings(question.base, kept.ring) > 0)
      void this.#exchange.with(from);
    return answer;
  }

  #wouldAccept(proposal: NumberedRing): Answer {
    const decision = decideProposal(this.#stored.kept, proposal, this.#options);
    if (decision.kind === "failed") return decision;
    // Applies only to a bootstrap. In a forced recovery, peers are expected to have the older ring.
    if (decision.kind === "save" && decision.next.state === "proposed") {
      const other = this.#exchange.peerServingOther(proposal.digest);
      if (other !== undefined) {
        const message = `${nodeName(other.id)} already serves ${describe(other.ring)}`;
        return { kind: "failed", code: "ring_exists", message, because: other.id };
      }
    }
    return { kind: "done" };
  }

  #notInstalled(
    decision: Exclude<ServingDecision, { kind: "install" }>,
    theirs: NumberedRing,
    from: NodeId,
  ): Answer {
    const { self, observer } = this.#options;
    const refusal = refusalToServe(decision, theirs.ring, { self, from });
    if (refusal !== undefined && decision.kind === "other_cluster")
      observer.event({ kind: "peer_message_rejected", peerId: from, reason: refusal.message });
    if (decision.kind === "conflict") this.#exchange.reportConflict(from, decision.ours, theirs.digest);
    return refusal ?? { kind: "done" };
  }

  #install(kept: ServingRing): void {
    const { self, observer } = this.#options;
    const { generation, epoch, members } = kept.ring;
    this.#routes = routesOf(kept.ring);
    this.#isMember = members.some(({ id }) => id === self);
    this.#isAdmitted = isAdmitted(kept.ring, self, kept.store);
    observer.event({ kind: "ring_installed", generation, epoch, hash: kept.digest, members: members.length });
    for (const handler of this.#installedHandlers) handler(kept.ring);
  }
}

/** Returns the ring. Throws MalformedBytes unless it lists the sender, since only members may propose it. */
function listingSender(ring: Ring, sender: NodeId): Ring {
  if (ring.members.some(({ id }) => id === sender)) return ring;
  throw new MalformedBytes("the proposed ring does not list its sender");
}

interface RingExchangeDeps extends Runtime {
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  readonly kept: () => RingState;
  /** Activates the peer's ring if it is later than this node's. Never rejects. */
  readonly serve: (ring: NumberedRing, from: NodeId) => Promise<unknown>;
}

interface PeerWithRing {
  readonly id: NodeId;
  readonly ring: Pick<Ring, "clusterId" | keyof RingNumber>;
}

const EXCHANGE_CALL = { timeoutMs: 2_000, retries: 2 };

class RingExchange {
  readonly #parts: RingExchangeDeps;
  /** Each peer's most recent report. Used only while the peer is connected. */
  readonly #peerRings = new Map<NodeId, PeerRing>();
  readonly #underWay = new Map<NodeId, Promise<void>>();

  constructor(parts: RingExchangeDeps) {
    this.#parts = parts;
  }

  /**
   * Fetches a peer's ring and activates it if it is later. Concurrent calls for a peer share one exchange.
   */
  with(peer: NodeId): Promise<void> {
    const underWay = this.#underWay.get(peer);
    if (underWay !== undefined) return underWay;
    const exchange = this.#ask(peer).finally(() => this.#underWay.delete(peer));
    this.#underWay.set(peer, exchange);
    return exchange;
  }

  withAll(): void {
    for (const { id, connected } of this.#parts.directory.peers()) if (connected) void this.with(id);
  }

  /** Waits for any exchange in flight, and starts another if this node is still behind `ring`. */
  async catchUp(peer: NodeId, ring: RingNumber): Promise<void> {
    if (this.#serves(ring)) return;
    // An exchange in flight may have received its response before the peer had that ring.
    await this.#underWay.get(peer);
    if (!this.#serves(ring)) await this.with(peer);
  }

  /** Handles a peer's report of its ring, and returns this node's. */
  answer(from: NodeId, theirs: PeerRing): RingReport {
    this.#noted(from, theirs);
    if (this.#isBehind(theirs)) void this.with(from);
    const kept = this.#parts.kept();
    const isKnown = kept.state !== "none" && theirs.state !== "none" && kept.digest === theirs.digest;
    // A peer with a later ring does not need this one, which is true for every member at each new epoch.
    const isOutdated = kept.state === "serving" && this.#isBehind(theirs);
    return toReport(kept, { withRing: !isKnown && !isOutdated });
  }

  /** Returns a connected peer whose active ring has a different digest, if any. */
  peerServingOther(digest: string): PeerWithRing | undefined {
    for (const { id, connected } of this.#parts.directory.peers()) {
      const ring = connected ? this.#peerRings.get(id) : undefined;
      if (ring?.state === "serving" && ring.digest !== digest) return { id, ring };
    }
    return undefined;
  }

  reportConflict(peer: NodeId, ours: NumberedRing, theirs: string): void {
    const { epoch } = ours.ring;
    this.#parts.observer.event({ kind: "ring_conflict", epoch, ours: ours.digest, theirs, peerId: peer });
  }

  #serves(ring: RingNumber): boolean {
    const kept = this.#parts.kept();
    return kept.state === "serving" && compareRings(kept.ring, ring) >= 0;
  }

  async #ask(peer: NodeId): Promise<void> {
    const { kept, rpc, hash, serve } = this.#parts;
    const { response } = await rpc.call(
      peer,
      RING_STATE,
      toReport(kept(), { withRing: false }),
      EXCHANGE_CALL,
    );
    if (response === undefined) return;
    const theirs = fromReport(response, hash);
    this.#noted(peer, theirs);
    const served = this.#servedBy(theirs);
    if (served !== undefined) await serve(served, peer);
  }

  /** Returns the peer's active ring, if the peer sent it or this node has accepted the same one. */
  #servedBy(theirs: PeerRing): NumberedRing | undefined {
    if (theirs.state !== "serving") return undefined;
    const kept = this.#parts.kept();
    return theirs.numbered ?? (kept.state === "proposed" && kept.digest === theirs.digest ? kept : undefined);
  }

  #noted(peer: NodeId, theirs: PeerRing): void {
    this.#peerRings.set(peer, theirs.state === "none" ? theirs : { ...theirs, numbered: undefined });
    const kept = this.#parts.kept();
    // The summary is enough to detect a fork, so the peer need not send its entire ring.
    if (kept.state !== "serving" || theirs.state !== "serving" || theirs.numbered !== undefined) return;
    if (theirs.clusterId !== kept.ring.clusterId || theirs.digest === kept.digest) return;
    if (compareRings(theirs, kept.ring) === 0) this.reportConflict(peer, kept, theirs.digest);
  }

  #isBehind(theirs: PeerRing): boolean {
    if (theirs.state !== "serving") return false;
    const kept = this.#parts.kept();
    if (kept.state !== "serving") return true;
    return theirs.clusterId === kept.ring.clusterId && compareRings(theirs, kept.ring) > 0;
  }
}
