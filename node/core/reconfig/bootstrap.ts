import { type CoreError, refuse } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import { type Formation, formedRing, RingInvalid, withDigest } from "../ring/document.ts";
import { compareRings, describe, FORMED, type NumberedRing, type Ring } from "../ring/ring.ts";
import type { CallOptions, Rpc } from "../rpc/rpc.ts";
import {
  type Answer,
  fromAck,
  fromReport,
  RING_COMMIT,
  RING_PROPOSE,
  RING_STATE,
  type RingReport,
  toReport,
} from "./messages.ts";
import { conflictMessage, type RingState, type RingRefusal, sameParameters } from "./ring-state.ts";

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


export type FormResult =
  | {
      readonly kind: "formed";
      readonly ring: Ring;
      readonly digest: string;
      /** Members that accepted the ring but did not confirm the commit. They learn it from their peers. */
      readonly unconfirmed: readonly NodeId[];
    }
  | FormRefusal;

/** The request can be retried after `member_unreachable`, `storage_failed` and `busy`. */
interface FormRefusal extends CoreError<RingRefusal["code"] | "member_unreachable"> {
  /** The node that caused the error, if any. */
  readonly member: NodeId | undefined;
}

/** The proposer's access to its own ring manager and to its peers. */
interface Proposer extends Runtime {
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  kept(): RingState;
  /** A dry run of `accept` that persists nothing. */
  wouldAccept(proposal: NumberedRing): Answer;
  accept(proposal: NumberedRing): Promise<Answer>;
  commit(ring: NumberedRing): Promise<Answer>;
}

/** Takes at most `timeoutMs`. An interrupted bootstrap is completed by repeating the request. */
export function bootstrapRing(proposer: Proposer, request: Formation, timeoutMs: number): Promise<FormResult> {
  return new FormationRound(proposer, request, Math.floor(timeoutMs / 4)).form();
}

class FormationRound {
  readonly #proposer: Proposer;
  readonly #request: Formation;
  readonly #others: readonly NodeId[];
  readonly #phaseMs: number;
  /** The ring store ID of each member that has no ring. */
  readonly #ringStores = new Map<NodeId, string>();
  /** A first ring that a member has already accepted for an identical request. */
  #begun: NumberedRing | undefined;

  constructor(proposer: Proposer, request: Formation, phaseMs: number) {
    this.#proposer = proposer;
    this.#request = request;
    this.#others = request.members.map(({ id }) => id).filter((id) => id !== proposer.self);
    this.#phaseMs = phaseMs;
  }

  async form(): Promise<FormResult> {
    const { self } = this.#proposer;
    const kept = this.#proposer.kept();
    // This may be a retry after a lost response, and the ring may have advanced since.
    if (kept.state === "serving" && isAskedFor(kept.ring, this.#request)) return this.#announce(kept);
    const own = this.#look(self, toReport(kept, { withRing: true }), "listed");
    const refusal =
      refusalIn([{ node: self, answer: own }]) ??
      refusalIn((await Promise.all([this.#ask(this.#others, "listed"), this.#askUnlisted()])).flat());
    if (refusal !== undefined) return refusal;
    const proposal = this.#begun ?? this.#firstRing();
    if ("kind" in proposal) return proposal;
    return (
      refusalIn([{ node: self, answer: this.#proposer.wouldAccept(proposal) }]) ??
      refusalIn(await this.#propose(proposal)) ??
      refusalIn(await this.#askUnlisted()) ??
      this.#announce(proposal)
    );
  }

  #firstRing(): NumberedRing | FormRefusal {
    try {
      return withDigest(formedRing(this.#request, this.#ringStores), this.#proposer.hash);
    } catch (error) {
      if (!(error instanceof RingInvalid)) throw error;
      return { ...refuse("invalid_request", error.message), member: undefined };
    }
  }

  async #announce({ ring, digest }: NumberedRing): Promise<FormResult> {
    const { self, rpc } = this.#proposer;
    const own = refusalIn([{ node: self, answer: await this.#proposer.commit({ ring, digest }) }]);
    if (own !== undefined) return own;
    // Retried, because a member that misses the commit stays idle until it next contacts a peer.
    const options = { timeoutMs: Math.floor(this.#phaseMs / 2), retries: 1 };
    const said = await askAll(rpc, this.#others, RING_COMMIT, { ring, digest }, options);
    const unconfirmed = said.filter(({ answer }) => answer.kind !== "done").map(({ node }) => node);
    return { kind: "formed", ring, digest, unconfirmed };
  }

  async #propose(proposal: NumberedRing): Promise<Said[]> {
    const { self, rpc } = this.#proposer;
    const others = askAll(rpc, this.#others, RING_PROPOSE, proposal, { timeoutMs: this.#phaseMs });
    const answer = await this.#proposer.accept(proposal);
    return [{ node: self, answer }, ...(await others)];
  }

  /** Queries the connected non-members, which must neither have a ring nor have accepted a proposal. */
  async #askUnlisted(): Promise<Said[]> {
    const members = new Set(this.#request.members.map(({ id }) => id));
    const peers = this.#proposer.directory
      .peers()
      .filter(({ id, connected }) => connected && !members.has(id));
    const said = await this.#ask(
      peers.map(({ id }) => id),
      "unlisted",
    );
    // An unresponsive node may be gone for good, and must not block a ring that does not list it.
    return said.filter(({ answer }) => answer.kind !== "silent");
  }

  async #ask(nodes: readonly NodeId[], as: "listed" | "unlisted"): Promise<Said[]> {
    // Reporting that this node has no ring makes each peer return its full ring document.
    const question = toReport({ state: "none", store: this.#proposer.kept().store }, { withRing: false });
    const asked = nodes.map(async (node): Promise<Said> => {
      const result = await this.#proposer.rpc.call(node, RING_STATE, question, { timeoutMs: this.#phaseMs });
      if (result.status === "ok") return { node, answer: this.#look(node, result.response, as) };
      if (result.status !== "invalid") return { node, answer: { kind: "silent" } };
      return {
        node,
        answer: refuse("busy", `could not read the ring of ${nodeName(node)}: ${result.reason}`),
      };
    });
    return Promise.all(asked);
  }

  /** Records a node's ring state, and checks that it is compatible with the requested ring. */
  #look(node: NodeId, report: RingReport, as: "listed" | "unlisted"): Answer {
    const theirs = fromReport(report, this.#proposer.hash);
    if (theirs.state === "none") {
      this.#ringStores.set(node, theirs.ringStore);
      return { kind: "done" };
    }
    const { numbered } = theirs;
    const isFirst = as === "listed" && compareRings(theirs, FORMED) === 0;
    if (isFirst && numbered !== undefined && isAskedFor(numbered.ring, this.#request)) {
      this.#begun ??= numbered;
      return { kind: "done" };
    }
    if (theirs.state === "proposed" && numbered !== undefined)
      return { kind: "failed", code: "proposal_conflict", message: conflictMessage(node, numbered.ring) };
    const message = `${nodeName(node)} already serves ${describe(theirs)}`;
    return { kind: "failed", code: "ring_exists", message };
  }
}

/** Whether the ring matches the request. A later epoch with the same members matches too. */
function isAskedFor(ring: Ring, { clusterId, members, parameters }: Formation): boolean {
  const zones = new Map(members.map(({ id, zone }) => [id, zone]));
  return (
    ring.change === null &&
    ring.clusterId === clusterId &&
    sameParameters(ring, { parameters }) &&
    ring.members.length === members.length &&
    ring.members.every(({ id, zone }) => zones.get(id) === zone)
  );
}

function refusalIn(said: readonly Said[]): FormRefusal | undefined {
  const objection = objectionIn(said);
  if (objection === undefined) return undefined;
  const { node, answer } = objection;
  if (answer.kind === "failed")
    return { ...refuse(answer.code, answer.message), member: answer.because ?? node };
  const message =
    `node ${node} did not answer: check that it runs and that its peer port can be reached, ` +
    `then repeat the same request`;
  return { ...refuse("member_unreachable", message), member: node };
}

/** One member's result in a round that needs the consent of all: a bootstrap or a forced recovery. */
export interface Said {
  readonly node: NodeId;
  readonly answer: Answer;
}

/** Proposes or commits a ring on all the nodes, and waits for every result. */
export function askAll(
  rpc: Rpc,
  nodes: readonly NodeId[],
  endpoint: typeof RING_PROPOSE,
  { ring, digest }: NumberedRing,
  options: CallOptions,
): Promise<Said[]> {
  return Promise.all(
    nodes.map(async (node) => ({
      node,
      answer: fromAck(await rpc.call(node, endpoint, { ring }, options), digest),
    })),
  );
}

/** Returns the first rejection, or else the first timeout. Rejections come first because they are final. */
export function objectionIn(said: readonly Said[]): Said | undefined {
  return (
    said.find(({ answer }) => answer.kind === "failed") ?? said.find(({ answer }) => answer.kind === "silent")
  );
}
