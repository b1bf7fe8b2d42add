import { compareBytes } from "../../codec/bytes.ts";
import type { NodeId } from "../../node-id.ts";
import { Batcher } from "../../rpc/batches.ts";
import { withTimeout } from "../../scheduling.ts";
import { isDecodable, UNDECODABLE_RECORD } from "../../storage/undecodable.ts";
import { hedgeDelayMs } from "../quorum/hedging.ts";
import type { CoordinatorDeps, RequestPlan } from "../quorum/plan.ts";
import { ACCEPT, type Accept, type Acceptor, PREPARE, type Prepare, type Vote } from "./acceptor.ts";

/** Asks one owner for its vote. Resolves to undefined if it does not respond, or its record cannot be decoded. */
export type AskOwner = (node: NodeId) => Promise<Vote | undefined>;

type VotersDeps = CoordinatorDeps & { readonly acceptor: Acceptor };

/**
 * Carries the prepares and accepts of a proposer to the owners (proposer.ts). Each key has its own round, but the rounds
 * that run together share their messages (rpc/batches.ts).
 *
 * A peer answers a prepare with the digest of its record, which it usually has in memory. Only if this node's own record
 * differs is the prepare repeated for the record itself. To the protocol, that is the same as a first answer that was lost.
 *
 * Invariant: a vote that reaches the proposer has the record that its owner had when it gave that vote.
 */
export class Voters {
  readonly #deps: VotersDeps;
  readonly #prepares: Batcher<Prepare, Vote>;
  readonly #accepts: Batcher<Accept, Vote>;

  constructor(deps: VotersDeps) {
    this.#deps = deps;
    this.#prepares = new Batcher(PREPARE, deps);
    this.#accepts = new Batcher(ACCEPT, deps);
  }

  /** Has this node vote at once. The peers vote when they are asked. */
  prepare(request: Omit<Prepare, "want">, plan: RequestPlan): AskOwner {
    const deps = this.#deps;
    let ownVote: Vote | undefined;
    const own = deps.acceptor.prepare({ ...request, want: "record" }).then((vote) => (ownVote = vote));
    return async (node) => {
      if (node === deps.self) return own;
      const vote = await this.#prepareOn(node, { ...request, want: "digest" }, plan);
      if (vote?.status !== "granted" || vote.digest === undefined || vote.record !== undefined) return vote;
      // The other owners must be able to decide while this node's disk is stalled.
      const mine =
        ownVote ?? (await withTimeout(own, hedgeDelayMs("read", plan, deps), deps.timers, undefined));
      if (mine?.status === "granted" && mine.digest && compareBytes(mine.digest, vote.digest) === 0)
        return { ...vote, record: mine.record };
      const full = await this.#prepareOn(node, { ...request, want: "record" }, plan);
      return full?.status === "granted" && full.digest && full.record === undefined ? undefined : full;
    };
  }

  accept(request: Accept, { deadlineMs, trace }: RequestPlan): AskOwner {
    const { self, acceptor } = this.#deps;
    return (node) =>
      node === self
        ? acceptor.accept(request)
        : this.#accepts.call(node, request, deadlineMs, trace?.calls).then(({ response }) => response);
  }

  async #prepareOn(node: NodeId, request: Prepare, plan: RequestPlan): Promise<Vote | undefined> {
    const { response: vote } = await this.#prepares.call(node, request, plan.deadlineMs, plan.trace?.calls);
    if (vote?.status !== "granted" || vote.record === undefined || isDecodable(vote.record)) return vote;
    this.#deps.observer.event({ kind: "peer_message_rejected", peerId: node, reason: UNDECODABLE_RECORD });
    return undefined;
  }
}
