import type { CoreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { withDigest } from "../ring/document.ts";
import type { RingWithDigest } from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { type RingResult, fromVoteResponse, RING_DECIDED, RING_VOTE, toVoteRequest } from "./messages.ts";
import { sleep } from "../scheduling.ts";
import { type PaxosResponse, type PaxosMessage, type PaxosRequest, Proposal } from "./paxos.ts";
import type { RingError, ServingRing } from "./ring-state.ts";
import type { RingVotes } from "./ring-store.ts";
import { type Step, type StepErrorCode, applyStep } from "./transitions.ts";

/**
 * Drives a Paxos proposal (paxos.ts) over the network: it sends ballots to the voters, with a randomized
 * backoff between them. It then activates the decided ring and announces it to the members of both the old
 * and the new ring. A node that misses the announcement learns the ring through gossip.
 */

interface EpochProposerDeps extends Runtime {
  readonly rpc: Rpc;
  readonly votes: RingVotes;
  /** Returns this node's active ring. */
  readonly serving: () => ServingRing | undefined;
  /** Persists a decided ring and activates it. */
  readonly activate: (ring: RingWithDigest, from: NodeId) => Promise<RingResult>;
}

export type EpochDecision =
  /** The proposed step was decided. */
  | { readonly kind: "decided"; readonly ring: RingWithDigest }
  /** A different ring was decided and is now active. The client must review it before retrying. */
  | { readonly kind: "concurrent_change"; readonly ring: RingWithDigest }
  /** The step is not valid for the active ring. Nothing was proposed. */
  | CoreError<StepErrorCode>
  /** This node cannot propose at the moment. Nothing was proposed. */
  | { readonly kind: "ineligible"; readonly message: string }
  /**
   * No majority was reached in time. `maybeApplied` means that an `accept` was sent for the step, so a later
   * proposal may still complete it.
   */
  | { readonly kind: "consensus_timeout"; readonly message: string; readonly maybeApplied: boolean };

type ProposalResult = Exclude<EpochDecision, { kind: "failed" }>;

const RESPONSE_TIMEOUT_MS = 1_000;
const MIN_BACKOFF_MS = 50;
const MAX_BACKOFF_MS = 500;
const PROPOSAL_TIMEOUT_MS = 10_000;

export class EpochProposer {
  readonly #deps: EpochProposerDeps;

  constructor(deps: EpochProposerDeps) {
    this.#deps = deps;
  }

  /** Never rejects. May exceed `timeoutMs` by slightly more than one ballot. */
  async propose(
    step: Step,
    timeoutMs = PROPOSAL_TIMEOUT_MS * this.#deps.timeoutScale,
  ): Promise<EpochDecision> {
    const { self, hash, serving } = this.#deps;
    const active = serving();
    if (active === undefined) return { kind: "ineligible", message: `${nodeName(self)} has no ring` };
    const stepResult = applyStep(active.ring, step);
    if (stepResult.kind === "failed") return stepResult;
    const proposed = withDigest(stepResult.ring, hash);
    const { clock, observer } = this.#deps;
    const startedMs = clock.monotonicMs();
    const changeId = "changeId" in step ? step.changeId : "";
    const eventFields = { step: step.kind, changeId, epoch: stepResult.ring.epoch };
    observer.event({ kind: "epoch_proposed", ...eventFields });
    const { decision, ballots } = await this.#decide(
      new Proposal({ self, active, proposed }),
      proposed,
      timeoutMs,
    );
    const message = "message" in decision ? decision.message : "";
    const durationMs = clock.monotonicMs() - startedMs;
    const resultFields = { result: decision.kind, ballots, message, durationMs };
    observer.event({ kind: "epoch_proposal_finished", ...eventFields, ...resultFields });
    return decision;
  }

  async #decide(
    proposal: Proposal,
    proposed: RingWithDigest,
    timeoutMs: number,
  ): Promise<{ readonly decision: ProposalResult; readonly ballots: number }> {
    const { clock, timers, random, votes } = this.#deps;
    const deadlineMs = clock.monotonicMs() + timeoutMs;
    let ballots = 0;
    let failure: RingError | undefined;
    for (
      let backoffMs = MIN_BACKOFF_MS;
      clock.monotonicMs() < deadlineMs;
      backoffMs = Math.min(2 * backoffMs, MAX_BACKOFF_MS)
    ) {
      const prepare = await votes.attempt(proposal);
      failure = prepare !== undefined && isRingError(prepare) ? prepare : undefined;
      if (prepare === undefined || isRingError(prepare)) break;
      ballots++;
      await this.#runBallot(proposal, prepare);
      if (proposal.decided !== undefined) break;
      await sleep(MIN_BACKOFF_MS + random.below(backoffMs), timers);
    }
    return { decision: await this.#finish(proposal, proposed, { ballots, failure }), ballots };
  }

  async #finish(
    proposal: Proposal,
    proposed: RingWithDigest,
    { ballots, failure }: { ballots: number; failure: RingError | undefined },
  ): Promise<ProposalResult> {
    const { self, activate, serving } = this.#deps;
    const { decided } = proposal;
    if (decided !== undefined) {
      // The ring is decided even if this node fails to persist it. It then relearns the ring from its peers.
      await activate(decided, self);
      this.#announce(decided, proposal.active);
      return { kind: proposal.won ? "decided" : "concurrent_change", ring: decided };
    }
    const current = serving();
    if (current !== undefined && current.ring.epoch >= proposed.ring.epoch)
      return { kind: current.digest === proposed.digest ? "decided" : "concurrent_change", ring: current };
    if (ballots > 0) {
      const message = this.#describeTimeout(proposal, proposed);
      return { kind: "consensus_timeout", message, maybeApplied: proposal.wasOffered };
    }
    const newStore =
      `${nodeName(self)} has a new ring store and cannot propose changes yet. Send the request to ` +
      "another member.";
    return { kind: "ineligible", message: failure?.message ?? newStore };
  }

  #describeTimeout({ voters, majority, abstained }: Proposal, { ring }: RingWithDigest): string {
    const reasons = [...abstained.values()].slice(0, MAX_REASONS).map((reason) => `; ${reason}`);
    return (
      `no consensus on epoch ${ring.epoch}: ${majority} of ${voters.length} voters must ` +
      `respond${reasons.join("")}. Check that they are running and can reach each other, then retry. ` +
      "If some are gone for good, `dynamokv doctor` shows how to go on without them."
    );
  }

  /** Resolves once the ballot is decided, or once every request has completed or timed out. */
  #runBallot(proposal: Proposal, prepare: PaxosMessage): Promise<void> {
    return new Promise((resolve) => {
      let pending = 0;
      const broadcast = (message: PaxosMessage): void => {
        pending += proposal.voters.length;
        for (const voter of proposal.voters)
          void this.#send(voter, message).then((response) => onResponse(voter, response));
      };
      const onResponse = (voter: NodeId, response: PaxosResponse | undefined): void => {
        const next = response && proposal.handleResponse(voter, response);
        if (next !== undefined) broadcast(next);
        pending--;
        if (pending === 0 || proposal.decided !== undefined) resolve();
      };
      broadcast(prepare);
    });
  }

  async #send(voter: NodeId, message: PaxosMessage): Promise<PaxosResponse | undefined> {
    const { self, rpc, hash, votes } = this.#deps;
    if (!isRequest(message)) return undefined;
    if (voter === self) {
      const vote = await votes.vote(message);
      return isRingError(vote) ? undefined : vote;
    }
    const { response } = await rpc.call(voter, RING_VOTE, toVoteRequest(message), {
      timeoutMs: RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale,
    });
    return response && fromVoteResponse(response, hash);
  }

  /** Notifies old and new members, because joining nodes must start and leaving nodes must stop. */
  #announce(decided: RingWithDigest, { ring: before }: RingWithDigest): void {
    const { self, rpc } = this.#deps;
    for (const id of new Set([...decided.ring.members, ...before.members].map((member) => member.id)))
      if (id !== self)
        void rpc.call(
          id,
          RING_DECIDED,
          { ring: decided.ring },
          { timeoutMs: RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale },
        );
  }
}

/** The maximum number of abstention reasons in one error message. */
const MAX_REASONS = 3;

function isRequest(message: PaxosMessage): message is PaxosRequest {
  return message.kind === "prepare" || message.kind === "accept";
}

function isRingError(value: PaxosMessage | RingError): value is RingError {
  return value.kind === "failed";
}
