import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { type AffectedPartitions, mergeLosses } from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import {
  type ChangeResult,
  ChangeSubmissions,
  type ReportedNode,
  AutoReconfig,
  type SubmittedChange,
  type SubmittedSettings,
} from "./changes.ts";
import { type ForgetRequest, type ForgetResult, Forgetting } from "./forget.ts";
import { type EpochDecision, EpochProposer } from "./epoch-proposer.ts";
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
    entry(id: NodeId): Omit<ReportedNode, "isHealthy" | "downMs"> | undefined;
    isHealthy(id: NodeId): boolean;
    downMs(id: NodeId): number;
  };
  readonly rpc: Rpc;
  /** See changes.ts. */
  readonly departedNodeTimeoutMs: number;
  /** See forget.ts for these four. */
  readonly writeQuorum: number;
  readonly hasPartition: (node: NodeId, partition: number) => boolean;
  readonly isUnchecked: (peer: NodeId) => boolean;
  readonly clusterTimeMs: () => number;
}

export class RingChanges {
  readonly #autoReconfig: AutoReconfig;
  readonly #proposer: EpochProposer;
  readonly #submissions: ChangeSubmissions;
  readonly #forgetting: Forgetting;
  readonly #clusterTimeMs: () => number;

  constructor(deps: RingChangesDeps) {
    const { ring, membership } = deps;
    this.#clusterTimeMs = deps.clusterTimeMs;
    const serving = (): ServingRing | undefined => {
      const ringState = ring.ringState();
      return ringState.state === "serving" ? ringState : undefined;
    };
    const getReport = (id: NodeId): ReportedNode => {
      const entry = membership.entry(id) ?? { zone: "" };
      return { ...entry, isHealthy: membership.isHealthy(id), downMs: membership.downMs(id) };
    };
    const activate: RingManager["activate"] = (decided, from) => ring.activate(decided, from);
    this.#proposer = new EpochProposer({ ...deps, serving, activate, votes: ring.votes });
    const accept: RingManager["accept"] = (proposal) => ring.accept(proposal);
    this.#forgetting = new Forgetting({
      ...deps,
      serving,
      activate,
      accept,
      getReport,
      proposer: this.#proposer,
    });
    this.#submissions = new ChangeSubmissions({
      serving,
      getReport,
      isMember: () => ring.isMember(),
      proposer: this.#proposer,
    });
    this.#autoReconfig = new AutoReconfig({
      ...deps,
      getReport,
      propose: (step) => this.propose(step),
      readmitAll: () => this.#forgetting.readmitAll(),
    });
  }

  /** Runs until the process exits. */
  start(): void {
    this.#autoReconfig.start();
  }

  /** Proposes any automatic step that is due now (changes.ts). */
  runAutoReconfig(): Promise<void> {
    return this.#autoReconfig.check();
  }

  /** Proposes this step as the successor of the active ring. Never rejects. */
  propose(step: Step): Promise<EpochDecision> {
    return this.#proposer.propose(step);
  }

  /** Starts a change. Also returns "decided" if a change with this `changeId` is already in progress. */
  submit(change: SubmittedChange): Promise<ChangeResult> {
    return this.#submissions.submit(change);
  }

  /** Forgets nodes that are permanently lost, with or without a surviving majority (forget.ts). */
  forget(request: ForgetRequest): Promise<ForgetResult> {
    return this.#forgetting.forget(request);
  }

  /** Tries once to add these partitions to the report of lost data. The ring shows whether that has succeeded. */
  async reportLoss(found: Partial<AffectedPartitions>): Promise<void> {
    await this.propose({ kind: "report", loss: mergeLosses(undefined, found, this.#clusterTimeMs()) });
  }

  /** Removes the report of lost data that the ring had at this epoch. */
  acknowledgeLoss(epoch: number): Promise<ChangeResult> {
    return this.#submissions.acknowledgeLoss(epoch);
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
