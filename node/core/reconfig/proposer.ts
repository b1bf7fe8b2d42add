import type { CoreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { withDigest } from "../ring/document.ts";
import type { NumberedRing } from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { type Answer, fromVoteResponse, RING_DECIDED, RING_VOTE, toVoteRequest } from "./messages.ts";
import { sleep } from "../scheduling.ts";
import { type PaxosAnswer, type PaxosMessage, type PaxosQuestion, Proposal } from "./paxos.ts";
import type { RingRefusal, ServingRing } from "./ring-state.ts";
import type { RingVotes } from "./ring-store.ts";
import { type Step, type StepRefusalCode, takeStep } from "./transitions.ts";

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
  readonly serve: (ring: NumberedRing, from: NodeId) => Promise<Answer>;
}

export type Decision =
  /** The proposed step was decided. */
  | { readonly kind: "decided"; readonly ring: NumberedRing }
  /** A different ring was decided and is now active. The client must review it before retrying. */
  | { readonly kind: "overtaken"; readonly ring: NumberedRing }
  /** The step is not valid for the active ring. Nothing was proposed. */
  | CoreError<StepRefusalCode>
  /** This node cannot propose at the moment. Nothing was proposed. */
  | { readonly kind: "unable"; readonly message: string }
  /**
   * No majority was reached in time. `maybeApplied` means that an `accept` was sent for the step, so a later
   * proposal may still complete it.
   */
  | { readonly kind: "undecided"; readonly message: string; readonly mayFollow: boolean };

type Begun = Exclude<Decision, { kind: "failed" }>;

const ANSWER_TIMEOUT_MS = 1_000;
const MIN_PAUSE_MS = 50;
const MAX_PAUSE_MS = 500;
const PROPOSAL_TIMEOUT_MS = 10_000;

export class EpochProposer {
  readonly #parts: EpochProposerDeps;

  constructor(parts: EpochProposerDeps) {
    this.#parts = parts;
  }

  /** Never rejects. May exceed `timeoutMs` by slightly more than one ballot. */
  async propose(step: Step, timeoutMs = PROPOSAL_TIMEOUT_MS): Promise<Decision> {
    const { self, hash, serving } = this.#parts;
    const served = serving();
    if (served === undefined) return { kind: "unable", message: `${nodeName(self)} has no ring` };
    const taken = takeStep(served.ring, step);
    if (taken.kind === "failed") return taken;
    const wanted = withDigest(taken.ring, hash);
    const { clock, observer } = this.#parts;
    const startedMs = clock.monotonicMs();
    const changeId = "changeId" in step ? step.changeId : "";
    const told = { step: step.kind, changeId, epoch: taken.ring.epoch };
    observer.event({ kind: "epoch_proposed", ...told });
    const { decision, ballots } = await this.#decide(
      new Proposal({ self, served, wanted }),
      wanted,
      timeoutMs,
    );
    const message = "message" in decision ? decision.message : "";
    const durationMs = clock.monotonicMs() - startedMs;
    const ended = { outcome: decision.kind, ballots, message, durationMs };
    observer.event({ kind: "epoch_proposal_finished", ...told, ...ended });
    return decision;
  }

  async #decide(
    proposal: Proposal,
    wanted: NumberedRing,
    timeoutMs: number,
  ): Promise<{ readonly decision: Begun; readonly ballots: number }> {
    const { clock, timers, random, votes } = this.#parts;
    const untilMs = clock.monotonicMs() + timeoutMs;
    let ballots = 0;
    let failure: RingRefusal | undefined;
    for (
      let pauseMs = MIN_PAUSE_MS;
      clock.monotonicMs() < untilMs;
      pauseMs = Math.min(2 * pauseMs, MAX_PAUSE_MS)
    ) {
      const first = await votes.attempt(proposal);
      failure = first !== undefined && isRefusal(first) ? first : undefined;
      if (first === undefined || isRefusal(first)) break;
      ballots++;
      await this.#runBallot(proposal, first);
      if (proposal.decided !== undefined) break;
      await sleep(MIN_PAUSE_MS + random.below(pauseMs), timers);
    }
    return { decision: await this.#outcome(proposal, wanted, { ballots, failure }), ballots };
  }

  async #outcome(
    proposal: Proposal,
    wanted: NumberedRing,
    { ballots, failure }: { ballots: number; failure: RingRefusal | undefined },
  ): Promise<Begun> {
    const { self, serve, serving } = this.#parts;
    const { decided } = proposal;
    if (decided !== undefined) {
      // The ring is decided even if this node fails to persist it. It then relearns the ring from its peers.
      await serve(decided, self);
      this.#tell(decided, proposal.served);
      return { kind: proposal.won ? "decided" : "overtaken", ring: decided };
    }
    const now = serving();
    if (now !== undefined && now.ring.epoch >= wanted.ring.epoch)
      return { kind: now.digest === wanted.digest ? "decided" : "overtaken", ring: now };
    if (ballots > 0) {
      const message = this.#standstill(proposal, wanted);
      return { kind: "undecided", message, mayFollow: proposal.wasOffered };
    }
    const newStore = `${nodeName(self)} has a new ring store and cannot propose changes yet. Ask another member.`;
    return { kind: "unable", message: failure?.message ?? newStore };
  }

  #standstill({ voters, majority, abstained }: Proposal, { ring }: NumberedRing): string {
    const reasons = [...abstained.values()].slice(0, MAX_REASONS).map((reason) => `; ${reason}`);
    return (
      `epoch ${ring.epoch} was not decided: ${majority} of ${voters.length} voters must answer${reasons.join("")}. ` +
      `Check that they run and reach each other, then retry.`
    );
  }

  /** Resolves once the ballot is decided, or once every request has completed or timed out. */
  #runBallot(proposal: Proposal, first: PaxosMessage): Promise<void> {
    return new Promise((resolve) => {
      let open = 0;
      const tell = (message: PaxosMessage): void => {
        open += proposal.voters.length;
        for (const voter of proposal.voters)
          void this.#ask(voter, message).then((answer) => heard(voter, answer));
      };
      const heard = (voter: NodeId, answer: PaxosAnswer | undefined): void => {
        const next = answer && proposal.answered(voter, answer);
        if (next !== undefined) tell(next);
        open--;
        if (open === 0 || proposal.decided !== undefined) resolve();
      };
      tell(first);
    });
  }

  async #ask(voter: NodeId, message: PaxosMessage): Promise<PaxosAnswer | undefined> {
    const { self, rpc, hash, votes } = this.#parts;
    if (!isQuestion(message)) return undefined;
    if (voter === self) {
      const vote = await votes.vote(message);
      return isRefusal(vote) ? undefined : vote;
    }
    const { response } = await rpc.call(voter, RING_VOTE, toVoteRequest(message), {
      timeoutMs: ANSWER_TIMEOUT_MS,
    });
    return response && fromVoteResponse(response, hash);
  }

  /** Notifies old and new members, because joining nodes must start and leaving nodes must stop. */
  #tell(decided: NumberedRing, { ring: before }: NumberedRing): void {
    const { self, rpc } = this.#parts;
    for (const id of new Set([...decided.ring.members, ...before.members].map((member) => member.id)))
      if (id !== self)
        void rpc.call(id, RING_DECIDED, { ring: decided.ring }, { timeoutMs: ANSWER_TIMEOUT_MS });
  }
}

/** The maximum number of abstention reasons in one error message. */
const MAX_REASONS = 3;

function isQuestion(message: PaxosMessage): message is PaxosQuestion {
  return message.kind === "prepare" || message.kind === "accept";
}

function isRefusal(value: PaxosMessage | RingRefusal): value is RingRefusal {
  return value.kind === "failed";
}
