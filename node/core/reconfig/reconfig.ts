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
 * The entry point for all ring changes, whether automatic or requested by an administrator or the operator.
 * Each method proposes a change and resolves when the result is known or the proposal times out. None of them
 * rejects, and all can safely be retried.
 */


interface RingChangesDeps extends Runtime {
  readonly ring: RingManager;
  readonly membership: {
    /** What the node reports about itself, or undefined if no gossip entry has been received. */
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

  /** Runs until the process exits. */
  start(): void {
    this.#upkeep.start();
  }

  /** Proposes any automatic step that is due now (changes.ts). */
  keepUp(): Promise<void> {
    return this.#upkeep.look();
  }

  /** Proposes this step as the successor of the active ring. Never rejects. */
  propose(step: Step): Promise<Decision> {
    return this.#proposer.propose(step);
  }

  /** Starts a change. Also returns "decided" if a change with this `changeId` is already in progress. */
  submit(change: SubmittedChange): Promise<ChangeResult> {
    return this.#submissions.submit(change);
  }

  /**
   * Forces a higher-generation ring with only these survivors, all of which must accept it (ring-state.ts).
   */
  recover(recovery: SubmittedRecovery): Promise<RecoveryAttempt> {
    return this.#agreement.recover(recovery);
  }

  /** Reverts to the previous owners. Fails after the cutover. */
  cancel(changeId: string): Promise<ChangeResult> {
    return this.#submissions.cancel(changeId);
  }

  /** Replaces the entire list of bucket settings (ring/ring.ts). Fails during a membership change. */
  configure(settings: SubmittedSettings): Promise<ChangeResult> {
    return this.#submissions.configure(settings);
  }
}
