import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { Rpc } from "../rpc/rpc.ts";
import {
  type ChangeResult,
  ChangeSubmissions,
  type RecoveryAttempt,
  type ReportedNode,
  RingUpkeep,
  type SubmittedChange,
  type SubmittedRecovery,
  type SubmittedSettings,
} from "./changes.ts";
import { RecoveryAgreement } from "./force-recover.ts";
import { type Decision, EpochProposer } from "./proposer.ts";
import type { RingManager } from "./ring-manager.ts";
import type { ServingRing } from "./ring-state.ts";
import type { Step } from "./transitions.ts";

/**
 * All ways in which a node has the next epoch decided: by its own upkeep, and on request of a person or the
 * operator. Each request proposes, and resolves when the outcome is known or the time is up. It never
 * rejects. Sending the same request again is safe.
 */
interface RingChangesDeps extends Runtime {
  readonly ring: RingManager;
  readonly membership: {
    /** What the node reports about itself. Undefined if nothing has been heard of it. */
    entry(id: NodeId): Omit<ReportedNode, "isHealthy" | "awayMs"> | undefined;
    isHealthy(id: NodeId): boolean;
    awayMs(id: NodeId): number;
  };
  readonly rpc: Rpc;
  /** See changes.ts. */
  readonly departedNodeTimeoutMs: number;
}

export class RingChanges {
  readonly #upkeep: RingUpkeep;
  readonly #proposer: EpochProposer;
  readonly #submissions: ChangeSubmissions;
  readonly #agreement: RecoveryAgreement;

  constructor(parts: RingChangesDeps) {
    const { ring, membership } = parts;
    const serving = (): ServingRing | undefined => {
      const kept = ring.kept();
      return kept.state === "serving" ? kept : undefined;
    };
    const reported = (id: NodeId): ReportedNode => {
      const entry = membership.entry(id) ?? { zone: "" };
      return { ...entry, isHealthy: membership.isHealthy(id), awayMs: membership.awayMs(id) };
    };
    const serve: RingManager["serve"] = (decided, from) => ring.serve(decided, from);
    this.#proposer = new EpochProposer({ ...parts, serving, serve, votes: ring.votes });
    const accept: RingManager["accept"] = (proposal) => ring.accept(proposal);
    this.#agreement = new RecoveryAgreement({ ...parts, serving, serve, accept, reported });
    this.#submissions = new ChangeSubmissions({
      serving,
      reported,
      isMember: () => ring.isMember(),
      proposer: this.#proposer,
    });
    this.#upkeep = new RingUpkeep({ ...parts, reported, propose: (step) => this.propose(step) });
  }

  /** Runs until the process ends. */
  start(): void {
    this.#upkeep.start();
  }

  /** Takes the upkeep steps that are due now (changes.ts). */
  keepUp(): Promise<void> {
    return this.#upkeep.look();
  }

  /** Has this step from the served ring decided. Never rejects. */
  propose(step: Step): Promise<Decision> {
    return this.#proposer.propose(step);
  }

  /**
   * Begins a change. Also "decided" if an earlier submission of this changeId began it and it has not ended.
   */
  submit(change: SubmittedChange): Promise<ChangeResult> {
    return this.#submissions.submit(change);
  }

  /**
   * Makes a ring of a higher generation with these survivors alone (ring-state.ts). All must accept it.
   */
  recover(recovery: SubmittedRecovery): Promise<RecoveryAttempt> {
    return this.#agreement.recover(recovery);
  }

  /** Returns to the previous owners. Refused once the change has flipped. */
  cancel(changeId: string): Promise<ChangeResult> {
    return this.#submissions.cancel(changeId);
  }

  /** Sets the whole list of bucket settings (ring/ring.ts). Refused while members change. */
  configure(settings: SubmittedSettings): Promise<ChangeResult> {
    return this.#submissions.configure(settings);
  }
}
