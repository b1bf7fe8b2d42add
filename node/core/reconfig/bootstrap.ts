import { type CoreError, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import { type BootstrapRequest, createFirstRing, RingInvalid, withDigest } from "../ring/document.ts";
import {
  compareRings,
  describeRing,
  FIRST_RING_VERSION,
  type RingWithDigest,
  type Ring,
} from "../ring/ring.ts";
import type { CallOptions, Rpc } from "../rpc/rpc.ts";
import {
  type RingResult,
  fromAck,
  fromReport,
  RING_COMMIT,
  RING_PROPOSE,
  RING_STATE,
  type RingReport,
  toReport,
} from "./messages.ts";
import { conflictMessage, type RingState, type RingError, sameParameters } from "./ring-state.ts";

/**
 * Bootstrap gives a cluster its first ring. An administrator or the operator sends the request to one node,
 * the proposer, which needs the consent of every member rather than a majority:
 *
 * 1. Every listed member confirms that it has no ring and reports its ring store ID. Every other reachable
 *    node confirms that it has no ring either.
 * 2. Every member persists the proposal.
 * 3. The proposer queries the other nodes again, so that of two concurrent proposals without a common member,
 *    at least one sees the other.
 * 4. The proposer commits, and the members activate the ring. A member that misses the commit learns the ring
 *    from the next peer that it contacts.
 *
 * After a crash at any point, sending the same request to any member resumes the bootstrap: if a member has
 * already accepted a ring for this request, the proposer continues with that ring. If a member has lost its
 * disk in the meantime, the ring lists its old ring store and the next epoch admits the new one.
 *
 * For two rings with a common member, step 2 alone ensures safety: a node accepts at most one first ring
 * (ring-state.ts), and no node activates a ring before all members have accepted it.
 */

export type BootstrapResult =
  | {
      readonly kind: "bootstrapped";
      readonly ring: Ring;
      readonly digest: string;
      /** Members that accepted the ring but did not confirm the commit. They learn it from their peers. */
      readonly unconfirmed: readonly NodeId[];
    }
  | BootstrapError;

/** The request can be retried after `member_unreachable`, `storage_failed` and `busy`. */
interface BootstrapError extends CoreError<RingError["code"] | "member_unreachable"> {
  /** The node that caused the error, if any. */
  readonly member: NodeId | undefined;
}

/** The proposer's access to its own ring manager and to its peers. */
interface Proposer extends Runtime {
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  ringState(): RingState;
  /** A dry run of `accept` that persists nothing. */
  wouldAccept(proposal: RingWithDigest): RingResult;
  accept(proposal: RingWithDigest): Promise<RingResult>;
  commit(ring: RingWithDigest): Promise<RingResult>;
}

/** Takes at most `timeoutMs`. An interrupted bootstrap is completed by repeating the request. */
export function bootstrapRing(
  proposer: Proposer,
  request: BootstrapRequest,
  timeoutMs: number,
): Promise<BootstrapResult> {
  return new BootstrapRound(proposer, request, Math.floor(timeoutMs / 4)).run();
}

class BootstrapRound {
  readonly #proposer: Proposer;
  readonly #request: BootstrapRequest;
  readonly #others: readonly NodeId[];
  readonly #phaseMs: number;
  /** The ring store ID of each member that has no ring. */
  readonly #ringStores = new Map<NodeId, string>();
  /** A first ring that a member has already accepted for an identical request. */
  #existingProposal: RingWithDigest | undefined;

  constructor(proposer: Proposer, request: BootstrapRequest, phaseMs: number) {
    this.#proposer = proposer;
    this.#request = request;
    this.#others = request.members.map(({ id }) => id).filter((id) => id !== proposer.self);
    this.#phaseMs = phaseMs;
  }

  async run(): Promise<BootstrapResult> {
    const { self } = this.#proposer;
    const ringState = this.#proposer.ringState();
    // This may be a retry after a lost response, and the ring may have advanced since.
    if (ringState.state === "serving" && matchesRequest(ringState.ring, this.#request))
      return this.#commitAll(ringState);
    const own = this.#checkRingState(self, toReport(ringState, { withRing: true }), "listed");
    const failure =
      findError([{ node: self, result: own }]) ??
      findError(
        (await Promise.all([this.#queryNodes(this.#others, "listed"), this.#queryUnlisted()])).flat(),
      );
    if (failure !== undefined) return failure;
    const proposal = this.#existingProposal ?? this.#firstRing();
    if ("kind" in proposal) return proposal;
    return (
      findError([{ node: self, result: this.#proposer.wouldAccept(proposal) }]) ??
      findError(await this.#propose(proposal)) ??
      findError(await this.#queryUnlisted()) ??
      this.#commitAll(proposal)
    );
  }

  #firstRing(): RingWithDigest | BootstrapError {
    try {
      return withDigest(createFirstRing(this.#request, this.#ringStores), this.#proposer.hash);
    } catch (error) {
      if (!(error instanceof RingInvalid)) throw error;
      return { ...coreError("invalid_request", error.message), member: undefined };
    }
  }

  async #commitAll({ ring, digest }: RingWithDigest): Promise<BootstrapResult> {
    const { self, rpc } = this.#proposer;
    const own = findError([{ node: self, result: await this.#proposer.commit({ ring, digest }) }]);
    if (own !== undefined) return own;
    // Retried, because a member that misses the commit stays idle until it next contacts a peer.
    const options = { timeoutMs: Math.floor(this.#phaseMs / 2), retries: 1 };
    const results = await callAll(rpc, this.#others, RING_COMMIT, { ring, digest }, options);
    const unconfirmed = results.filter(({ result }) => result.kind !== "done").map(({ node }) => node);
    return { kind: "bootstrapped", ring, digest, unconfirmed };
  }

  async #propose(proposal: RingWithDigest): Promise<NodeResult[]> {
    const { self, rpc } = this.#proposer;
    const others = callAll(rpc, this.#others, RING_PROPOSE, proposal, { timeoutMs: this.#phaseMs });
    const result = await this.#proposer.accept(proposal);
    return [{ node: self, result }, ...(await others)];
  }

  /** Queries the connected non-members, which must neither have a ring nor have accepted a proposal. */
  async #queryUnlisted(): Promise<NodeResult[]> {
    const members = new Set(this.#request.members.map(({ id }) => id));
    const peers = this.#proposer.directory
      .peers()
      .filter(({ id, connected }) => connected && !members.has(id));
    const results = await this.#queryNodes(
      peers.map(({ id }) => id),
      "unlisted",
    );
    // An unresponsive node may be gone for good, and must not block a ring that does not list it.
    return results.filter(({ result }) => result.kind !== "no_response");
  }

  async #queryNodes(nodes: readonly NodeId[], role: "listed" | "unlisted"): Promise<NodeResult[]> {
    // Reporting that this node has no ring makes each peer return its full ring document.
    const request = toReport({ state: "none", store: this.#proposer.ringState().store }, { withRing: false });
    const calls = nodes.map(async (node): Promise<NodeResult> => {
      const callResult = await this.#proposer.rpc.call(node, RING_STATE, request, {
        timeoutMs: this.#phaseMs,
      });
      if (callResult.status === "ok")
        return { node, result: this.#checkRingState(node, callResult.response, role) };
      if (callResult.status !== "invalid") return { node, result: { kind: "no_response" } };
      return {
        node,
        result: coreError("busy", `failed to read the ring of ${nodeName(node)}: ${callResult.reason}`),
      };
    });
    return Promise.all(calls);
  }

  /** Records a node's ring state, and checks that it is compatible with the requested ring. */
  #checkRingState(node: NodeId, report: RingReport, role: "listed" | "unlisted"): RingResult {
    const peerRing = fromReport(report, this.#proposer.hash);
    if (peerRing.state === "none") {
      this.#ringStores.set(node, peerRing.ringStore);
      return { kind: "done" };
    }
    const { document } = peerRing;
    const isFirst = role === "listed" && compareRings(peerRing, FIRST_RING_VERSION) === 0;
    if (isFirst && document !== undefined && matchesRequest(document.ring, this.#request)) {
      this.#existingProposal ??= document;
      return { kind: "done" };
    }
    if (peerRing.state === "proposed" && document !== undefined)
      return coreError("proposal_conflict", conflictMessage(node, document.ring));
    const message = `${nodeName(node)} already has ${describeRing(peerRing)}`;
    return coreError("ring_exists", message);
  }
}

/** Whether the ring matches the request. A later epoch with the same members matches too. */
function matchesRequest(ring: Ring, { clusterId, members, parameters }: BootstrapRequest): boolean {
  const zones = new Map(members.map(({ id, zone }) => [id, zone]));
  return (
    ring.change === null &&
    ring.clusterId === clusterId &&
    sameParameters(ring, { parameters }) &&
    ring.members.length === members.length &&
    ring.members.every(({ id, zone }) => zones.get(id) === zone)
  );
}

function findError(results: readonly NodeResult[]): BootstrapError | undefined {
  const failure = findFailure(results);
  if (failure === undefined) return undefined;
  const { node, result } = failure;
  if (result.kind === "failed")
    return { ...coreError(result.code, result.message), member: result.causedBy ?? node };
  const message =
    `node ${node} did not respond; check that it is running and that its peer port is reachable, then ` +
    "repeat the same request";
  return { ...coreError("member_unreachable", message), member: node };
}

/** One member's result in a round that needs the consent of all: a bootstrap or a new generation. */
export interface NodeResult {
  readonly node: NodeId;
  readonly result: RingResult;
}

/** Proposes or commits a ring on all the nodes, and waits for every result. */
export function callAll(
  rpc: Rpc,
  nodes: readonly NodeId[],
  endpoint: typeof RING_PROPOSE,
  { ring, digest }: RingWithDigest,
  options: CallOptions,
): Promise<NodeResult[]> {
  return Promise.all(
    nodes.map(async (node) => ({
      node,
      result: fromAck(await rpc.call(node, endpoint, { ring }, options), digest),
    })),
  );
}

/** Returns the first rejection, or else the first timeout. Rejections come first because they are final. */
export function findFailure(results: readonly NodeResult[]): NodeResult | undefined {
  return (
    results.find(({ result }) => result.kind === "failed") ??
    results.find(({ result }) => result.kind === "no_response")
  );
}
