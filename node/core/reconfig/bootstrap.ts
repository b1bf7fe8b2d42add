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
 * Gives a cluster its first ring. A person or the operator asks one node, which proposes the ring:
 *
 * 1. Every listed member says that it has no ring, and names its ring store. Every other node that can be
 *    reached says that it has no ring either.
 * 2. Every member stores the proposal.
 * 3. The proposer asks the other nodes again. If there are two proposals at once without a common member, at
 *    least one of them sees the other.
 * 4. The proposer tells the members that all have accepted, and they serve the ring. A member that misses
 *    this learns it from the next peer that it meets.
 *
 * After a crash at any point, the same request to any member continues where the last one stopped: if a
 * member has accepted a ring for this request, the proposer goes on with that ring. Some member may have lost
 * its disk since. Then the ring lists its old ring store, and the next epoch admits the new one.
 *
 * For two rings with a common member, step 2 alone gives safety. A node accepts one proposal, ever
 * (ring-state.ts), and no node serves before all have accepted.
 */
export type FormResult =
  | {
      readonly kind: "formed";
      readonly ring: Ring;
      readonly digest: string;
      /**
       * Members that accepted, but have not confirmed that they serve. They learn the ring from their peers.
       */
      readonly unconfirmed: readonly NodeId[];
    }
  | FormRefusal;

/** After `member_unreachable`, `storage_failed` and `busy`, the same request can be sent again. */
interface FormRefusal extends CoreError<RingRefusal["code"] | "member_unreachable"> {
  /** The node that caused the refusal, if one did. */
  readonly member: NodeId | undefined;
}

/** The proposer's own ring, which its keeper changes, and its means to reach the others. */
interface Proposer extends Runtime {
  readonly rpc: Rpc;
  readonly directory: Pick<PeerDirectory, "peers">;
  kept(): RingState;
  /** Says whether this node would accept. Saves nothing. */
  wouldAccept(proposal: NumberedRing): Answer;
  accept(proposal: NumberedRing): Promise<Answer>;
  commit(ring: NumberedRing): Promise<Answer>;
}

/** Takes at most `timeoutMs`. If it stops halfway, the same request completes it. */
export function bootstrapRing(proposer: Proposer, request: Formation, timeoutMs: number): Promise<FormResult> {
  return new FormationRound(proposer, request, Math.floor(timeoutMs / 4)).form();
}

class FormationRound {
  readonly #proposer: Proposer;
  readonly #request: Formation;
  readonly #others: readonly NodeId[];
  readonly #phaseMs: number;
  /** The ring store of each member that has no ring. */
  readonly #ringStores = new Map<NodeId, string>();
  /** The first ring that a member has accepted for an equal request. */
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
    // An answer may have been lost, and the ring may have gone on since.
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
    // Retried, because a member that misses the commit stays idle until it next meets a peer.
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

  /** Asks connected peers that are not listed. They must not have a ring either, nor be about to get one. */
  async #askUnlisted(): Promise<Said[]> {
    const members = new Set(this.#request.members.map(({ id }) => id));
    const peers = this.#proposer.directory
      .peers()
      .filter(({ id, connected }) => connected && !members.has(id));
    const said = await this.#ask(
      peers.map(({ id }) => id),
      "unlisted",
    );
    // A silent one may be gone. It must not block a ring that does not list it.
    return said.filter(({ answer }) => answer.kind !== "silent");
  }

  async #ask(nodes: readonly NodeId[], as: "listed" | "unlisted"): Promise<Said[]> {
    // A node without a ring gets the whole ring of each peer.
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

  /** Notes what a node has. Says whether the ring that is asked for is possible beside it. */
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

/** True if the request asks for this ring. A later epoch with the same members counts too. */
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

/**
 * A first ring and a recovered ring need the word of every member, not of a majority. Every member stores the
 * ring. Only then are they told to serve it.
 */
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

/** The first refusal, else the first silence. A refusal comes first because a retry does not help. */
export function objectionIn(said: readonly Said[]): Said | undefined {
  return (
    said.find(({ answer }) => answer.kind === "failed") ?? said.find(({ answer }) => answer.kind === "silent")
  );
}
