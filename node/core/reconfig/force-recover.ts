import { type CoreError, refuse } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { withDigest } from "../ring/document.ts";
import type { NumberedRing, Ring } from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { askAll, objectionIn, type Said } from "./bootstrap.ts";
import { decidedOf, noRing, type RecoveryAttempt, type Reports, type SubmittedRecovery } from "./changes.ts";
import { type Answer, RING_COMMIT, RING_PROPOSE } from "./messages.ts";
import { recoveredRing, type RingRefusal, type ServingRing, type Survivor } from "./ring-state.ts";

/**
 * Forced recovery: the survivors of a lost majority agree on a new ring. As in a bootstrap, every survivor
 * persists the ring before any of them activates it. After a crash, repeating the request continues with the
 * ring that this node has already accepted. See `createRecoveredRing` in ring-state.ts for when this is safe.
 */


interface RecoveryAgreementDeps extends Runtime {
  readonly rpc: Rpc;
  readonly reported: Reports;
  readonly serving: () => ServingRing | undefined;
  readonly accept: (proposal: NumberedRing) => Promise<Answer>;
  readonly serve: (ring: NumberedRing, from: NodeId) => Promise<Answer>;
}

const PHASE_TIMEOUT_MS = 2_500;
/**
 * An earlier attempt with different survivors may have been interrupted, leaving a node that has already
 * accepted a higher generation. This many generations are tried.
 */
const MAX_GENERATIONS_TRIED = 8;

export class RecoveryAgreement {
  readonly #parts: RecoveryAgreementDeps;

  constructor(parts: RecoveryAgreementDeps) {
    this.#parts = parts;
  }

  /** Never rejects. Takes slightly more than 20 s at most. */
  async recover({ survivors, generation, epoch }: SubmittedRecovery): Promise<RecoveryAttempt> {
    const served = this.#parts.serving();
    if (served === undefined) return noRing;
    const { ring } = served;
    // The survivors have already agreed. Repeat the commit for any that missed it.
    if (ring.generation > generation && isRingOf(ring.members, survivors)) return this.#announce(served);
    if (ring.generation !== generation || ring.epoch !== epoch) {
      const now = `epoch ${ring.epoch} of generation ${ring.generation}`;
      const message = `the recovery was planned for epoch ${epoch} of generation ${generation}, but the ring is at ${now}. Look at it, then retry.`;
      return refuse("stale_epoch", message);
    }
    const stores = this.#storesOf(survivors);
    if ("kind" in stores) return stores;
    const outcome = recoveredRing(ring, stores);
    if (outcome.kind === "failed") return outcome;
    return this.#agree(served, outcome.ring);
  }

  /** Proposes increasing generations until one is higher than any that a survivor has accepted. */
  async #agree({ ballots: { recovery } }: ServingRing, recovered: Ring): Promise<RecoveryAttempt> {
    const accepted = recovery?.ring;
    const from = Math.max(recovered.generation, (accepted?.generation ?? 0) + 1);
    const again = accepted && { ...recovered, generation: accepted.generation };
    const first =
      again !== undefined && this.#numbered(again).digest === recovery?.digest ? again.generation : from;
    let message = "";
    for (let generation = first; generation < first + MAX_GENERATIONS_TRIED; generation++) {
      const proposal = this.#numbered({ ...recovered, generation });
      const refusal = await this.#propose(proposal);
      if (refusal === undefined) return this.#announce(proposal);
      message = refusal.message;
      if (refusal.code !== "proposal_conflict") break;
    }
    return { kind: "undecided", message };
  }

  /** Resolves to undefined once every survivor, including this node, has persisted the proposal. */
  async #propose(proposal: NumberedRing): Promise<Pick<RingRefusal, "code" | "message"> | undefined> {
    const own = await this.#parts.accept(proposal);
    if (own.kind === "failed") return own;
    const objection = objectionIn(await this.#askOthers(RING_PROPOSE, proposal));
    if (objection === undefined) return undefined;
    const { node, answer } = objection;
    if (answer.kind === "failed") return answer;
    const message = `${nodeName(node)} did not answer. Check that it runs, or leave it out, then retry.`;
    return { code: "busy", message };
  }

  async #announce(proposal: NumberedRing): Promise<RecoveryAttempt> {
    const own = await this.#parts.serve(proposal, this.#parts.self);
    // A node that misses the commit learns the ring through gossip, like any later ring.
    await this.#askOthers(RING_COMMIT, proposal);
    if (own.kind === "failed") return { kind: "undecided", message: own.message };
    return { kind: "recovered", decided: decidedOf(proposal) };
  }

  #askOthers(endpoint: typeof RING_PROPOSE, proposal: NumberedRing): Promise<Said[]> {
    const { self, rpc } = this.#parts;
    const others = proposal.ring.members.map(({ id }) => id).filter((id) => id !== self);
    return askAll(rpc, others, endpoint, proposal, { timeoutMs: PHASE_TIMEOUT_MS });
  }

  #storesOf(survivors: readonly NodeId[]): Survivor[] | CoreError<"members_unreachable"> {
    const stores: Survivor[] = [];
    for (const id of survivors) {
      const node = this.#parts.reported(id);
      if (node?.isHealthy !== true || node.ringStore === undefined) {
        const message = `${nodeName(id)} does not answer or is still starting. Check that it runs, or leave it out, then retry.`;
        return refuse("members_unreachable", message);
      }
      stores.push({ id, ringStore: node.ringStore });
    }
    return stores;
  }

  #numbered(ring: Ring): NumberedRing {
    return withDigest(ring, this.#parts.hash);
  }
}

function isRingOf(members: readonly { readonly id: NodeId }[], survivors: readonly NodeId[]): boolean {
  const named = new Set(survivors);
  return members.length === named.size && members.every(({ id }) => named.has(id));
}
