import { type CoreError, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingView } from "../ring/preference-list.ts";
import {
  type BucketSettings,
  compareRings,
  departedOf,
  hasVotingMajority,
  survivorsOf,
  isAdmitted,
  type RingWithDigest,
  type Ring,
  type RingMember,
  type RingVersion,
  votersOf,
} from "../ring/ring.ts";
import { type ChangeError, planChange } from "./plan.ts";
import type { EpochDecision, EpochProposer } from "./epoch-proposer.ts";
import type { ServingRing } from "./ring-state.ts";
import { type Step, type StepErrorCode, applyStep } from "./transitions.ts";

/**
 * Initiates ring changes. `ChangeSubmissions` handles the requests of administrators and the operator, and
 * `AutoReconfig` proposes the steps that members take on their own.
 */

/** Has only node IDs, because joining nodes report their own zones and ring stores. */
export interface SubmittedChange {
  readonly changeId: string;
  readonly type: "join" | "leave" | "replace";
  readonly joining: readonly NodeId[];
  /** In a replace, each is replaced by the joining node at the same index. */
  readonly leaving: readonly NodeId[];
  /** The epoch on which the client based the request. */
  readonly epoch: number;
}

/** The complete list: buckets that are not in it lose their settings. */
export interface SubmittedSettings {
  readonly buckets: readonly BucketSettings[];
  /** The epoch on which the client based the request. */
  readonly epoch: number;
}

/** The decided ring, or the active one if an earlier call already decided the request. */
export interface DecidedRing {
  readonly generation: number;
  readonly epoch: number;
  /** See `ringDigest` in ring/document.ts. */
  readonly hash: string;
}

/**
 * No majority was reached in time. If `maybeApplied` is set, a later proposal may still complete this one.
 * Otherwise no member was asked to accept it.
 */
export interface ConsensusTimeout extends CoreError<"consensus_timeout"> {
  readonly maybeApplied: boolean;
}

export function consensusTimeout(message: string, maybeApplied: boolean): ConsensusTimeout {
  return { ...coreError("consensus_timeout", message), maybeApplied };
}

export type ChangeResult =
  | { readonly kind: "decided"; readonly decided: DecidedRing }
  | CoreError<SubmissionErrorCode>
  | ConsensusTimeout;

export const noRing = coreError(
  "no_ring",
  "this node is not a member of a ring. Send the request to a member (see `dynamokv status`), or " +
    "create a ring with `dynamokv ring bootstrap`.",
);

export type SubmissionErrorCode =
  | "no_ring"
  | ChangeError["code"]
  | StepErrorCode
  /** The ring is no longer at the epoch that the request names. */
  | "stale_epoch"
  /** A different proposal was decided for this epoch. */
  | "concurrent_change"
  /** A joining node is unresponsive, is still starting, or may have stale data. */
  | "not_joinable"
  /** A node to be forgotten is not down. */
  | "node_running"
  /** Too many members are down. No node has accepted anything. */
  | "members_unreachable";

/** Starts and cancels membership changes and updates bucket settings, by planning a step and proposing it. */
interface ChangeSubmissionsDeps {
  readonly serving: () => ServingRing | undefined;
  readonly isMember: () => boolean;
  readonly getReport: ReportLookup;
  readonly proposer: Pick<EpochProposer, "propose">;
}

export class ChangeSubmissions {
  readonly #deps: ChangeSubmissionsDeps;

  constructor(deps: ChangeSubmissionsDeps) {
    this.#deps = deps;
  }

  async submit(change: SubmittedChange): Promise<ChangeResult> {
    const active = this.#deps.serving();
    if (active === undefined || !this.#deps.isMember()) return noRing;
    const { ring } = active;
    const check = checkSubmission(ring, change);
    if (check.kind === "in_progress") return { kind: "decided", decided: toDecidedRing(active) };
    if (check.kind === "conflict")
      return coreError(ring.change === null ? "stale_epoch" : "change_in_progress", check.message);
    const joining = this.#resolveJoining(change.joining, ring);
    if ("kind" in joining) return joining;
    const plan = planChange(ring, { ...change, joining });
    if (plan.kind === "failed") return plan;
    const { changeId, type, leaving } = change;
    const { nextOwners } = plan;
    const step = { kind: "begin", changeId, type, joining, leaving, nextOwners } as const;
    return toChangeResult(await this.#deps.proposer.propose(step), `change ${changeId}`);
  }

  async cancel(changeId: string): Promise<ChangeResult> {
    if (!this.#deps.isMember()) return noRing;
    const decision = await this.#deps.proposer.propose({ kind: "cancel", changeId });
    return toChangeResult(decision, `change ${changeId}`);
  }

  /** Also returns "decided" if the ring already has these settings, so the request can be retried. */
  async configure({ buckets, epoch }: SubmittedSettings): Promise<ChangeResult> {
    const active = this.#deps.serving();
    if (active === undefined || !this.#deps.isMember()) return noRing;
    const step = { kind: "configure", buckets } as const;
    const result = applyStep(active.ring, step);
    // If this node has missed a later ring, that ring may have different settings.
    const isKnown = active.ring.epoch >= epoch;
    if (isKnown && result.kind === "failed" && result.code === "nothing_to_configure")
      return { kind: "decided", decided: toDecidedRing(active) };
    if (isKnown && result.kind === "failed") return result;
    if (active.ring.epoch !== epoch)
      return coreError(
        "stale_epoch",
        `the settings are based on epoch ${epoch}, but the ring is at epoch ${active.ring.epoch}. Read ` +
          "them again and retry.",
      );
    return toChangeResult(await this.#deps.proposer.propose(step), "the bucket settings update");
  }

  /** Also returns "decided" if the ring records no loss, so the request can be retried. */
  async acknowledgeLoss(epoch: number): Promise<ChangeResult> {
    const active = this.#deps.serving();
    if (active === undefined || !this.#deps.isMember()) return noRing;
    const { ring } = active;
    if (ring.epoch >= epoch && ring.loss === undefined)
      return { kind: "decided", decided: toDecidedRing(active) };
    // A later ring may record a loss that the administrator has not seen.
    if (ring.epoch !== epoch)
      return coreError(
        "stale_epoch",
        `the request is based on epoch ${epoch}, but the ring is at epoch ${ring.epoch}. Review the loss and retry.`,
      );
    return toChangeResult(await this.#deps.proposer.propose({ kind: "acknowledge" }), "the acknowledgment");
  }

  /** Looks up what the joining nodes report about themselves. Fails on the first node that cannot join. */
  #resolveJoining(
    ids: readonly NodeId[],
    ring: Ring,
  ): readonly Pick<RingMember, "id" | "zone" | "ringStore">[] | CoreError<SubmissionErrorCode> {
    const joining: Pick<RingMember, "id" | "zone" | "ringStore">[] = [];
    for (const id of ids) {
      const node = this.#deps.getReport(id);
      if (node?.isHealthy !== true)
        return coreError(
          "not_joinable",
          `${nodeName(id)} is not responding. Check that it is running and that one of its seeds is a ` +
            "member, then retry.",
        );
      const { zone, ringStore } = node;
      if (ringStore === undefined) return coreError("not_joinable", explainMissingRingStore(id, node));
      const staleDataReason = checkForStaleData(ring, id, node);
      if (staleDataReason !== undefined) return coreError("not_joinable", staleDataReason);
      joining.push({ id, zone, ringStore });
    }
    return joining;
  }
}

/** A node that has not reported anything yet is only starting, so it must not be told to delete a file. */
function explainMissingRingStore(id: NodeId, { holdsData }: ReportedNode): string {
  if (holdsData === undefined) return `${nodeName(id)} is starting. Retry in a few seconds.`;
  return (
    `${nodeName(id)} has accepted a ring whose bootstrap did not complete. Complete that bootstrap, or ` +
    "stop the node, remove its ring.json and start it again."
  );
}

/**
 * Returns the reason why a node must not join yet, if any: it may have data from an earlier membership,
 * including keys that have since been deleted and purged.
 *
 * A node that the ring lists as departed may join, because it has taken part in every tombstone GC round.
 */
function checkForStaleData(ring: Ring, id: NodeId, node: ReportedNode): string | undefined {
  if (departedOf(ring).includes(id)) return undefined;
  const isCurrent = node.ring === undefined || compareRings(node.ring, ring) === 0;
  if (isCurrent && node.holdsData === false) return undefined;
  const isKnown = isCurrent && node.holdsData === true;
  // Without a ring, the node does not know that it was evicted, so it will not quarantine its data by itself.
  if (isKnown && node.ring === undefined)
    return (
      `${nodeName(id)} has data from an earlier membership, which may contain deleted keys. Stop it, ` +
      "move data.db* and hints.db* out of its data directory, and start it again."
    );
  return isKnown
    ? `${nodeName(id)} is still quarantining data from an earlier membership. Retry once it has logged ` +
        "data_quarantined."
    : `${nodeName(id)} has not yet reported whether it has data from an earlier membership. Retry in a ` +
        "few seconds.";
}

export function toChangeResult(decision: EpochDecision, subject: string): ChangeResult {
  switch (decision.kind) {
    case "decided":
      return { kind: "decided", decided: toDecidedRing(decision.ring) };
    case "concurrent_change": {
      const { epoch } = decision.ring.ring;
      return coreError(
        "concurrent_change",
        `${subject} was not applied: the ring changed concurrently and is now at epoch ${epoch}. Review ` +
          "the current ring and retry.",
      );
    }
    case "failed":
      return decision;
    case "ineligible":
      return consensusTimeout(decision.message, false);
    case "consensus_timeout":
      return consensusTimeout(decision.message, decision.maybeApplied);
  }
}

export function toDecidedRing({ ring: { generation, epoch }, digest: hash }: RingWithDigest): DecidedRing {
  return { generation, epoch, hash };
}

/** The result of checking a submission, which may be a duplicate, before it is planned or proposed. */
type SubmissionCheck =
  /** The change can be planned and proposed. */
  | { readonly kind: "begin" }
  /** An earlier submission has already started this change. */
  | { readonly kind: "in_progress" }
  /** Returned as a 409 with the current ring, which the client must review before it retries. */
  | { readonly kind: "conflict"; readonly message: string };

/**
 * `epoch` is the one on which the client based the request. It keeps a retry from restarting a change that
 * has already ended.
 */
export function checkSubmission(
  ring: Pick<Ring, "epoch" | "change">,
  { changeId, epoch }: { changeId: string; epoch: number },
): SubmissionCheck {
  if (ring.change?.changeId === changeId) return { kind: "in_progress" };
  if (ring.change !== null) {
    return conflict(
      `change ${ring.change.changeId} (${ring.change.type}) is in progress. Wait for it to finish or ` +
        "cancel it, then retry.",
    );
  }
  if (ring.epoch !== epoch)
    return conflict(
      `change ${changeId} was planned for epoch ${epoch}, but the ring is at epoch ${ring.epoch}. ` +
        "Review the current ring and retry.",
    );
  return { kind: "begin" };
}

function conflict(message: string): SubmissionCheck {
  return { kind: "conflict", message };
}

/** What a node reports about itself through gossip, together with its local health status. */
export interface ReportedNode {
  readonly zone: string;
  /** See `RingMember` in ring/ring.ts. */
  readonly ringStore?: string | undefined;
  /** The version of its active, persisted ring. */
  readonly ring?: RingVersion | undefined;
  /** For a non-member, true if it has data or hints or does not know yet. */
  readonly holdsData?: boolean | undefined;
  /** True unless this node has marked it down. */
  readonly isHealthy: boolean;
  /** How long it has been down, as far as this process knows; 0 if it is healthy. */
  readonly downMs: number;
}

/** Also covers nodes that have never been seen, which count as down since this process started. */
export type ReportLookup = (id: NodeId) => ReportedNode | undefined;

/**
 * Returns the automatic step that is due, if any (decision 15): admitting a member's new ring store, or
 * releasing a departed node. Only reports from nodes with exactly this ring version count, because an older
 * report may come from an earlier incarnation.
 */
export function findAutomaticStep(ring: Ring, getReport: ReportLookup, timeoutMs: number): Step | undefined {
  for (const { id, ringStore: listed } of survivorsOf(ring)) {
    const { isHealthy, ring: reportedRing, ringStore = listed } = getReport(id) ?? NO_REPORT;
    const isUpToDate = isHealthy && reportedRing !== undefined && compareRings(reportedRing, ring) === 0;
    if (isUpToDate && ringStore !== listed) return { kind: "admit", node: id, ringStore };
  }
  const released = ring.change === null ? findReleasable(ring, getReport, timeoutMs) : undefined;
  return released && { kind: "release", node: released };
}

/**
 * Whether a member reports a ring store other than the listed one. A member with a later ring does not count,
 * because that ring may list its store.
 */
export function isStoreLost(
  ring: Ring,
  id: NodeId,
  report: Pick<ReportedNode, "ringStore" | "ring"> | undefined,
): boolean {
  if (report?.ringStore === undefined || report.ring === undefined) return false;
  return compareRings(report.ring, ring) <= 0 && !isAdmitted(ring, id, report.ringStore);
}

/** Whether too few voters still have their listed ring stores to decide an epoch, even if all of them respond. */
function hasLostMostStores(ring: Ring, getReport: ReportLookup): boolean {
  return !hasVotingMajority(
    ring,
    ring.members.filter(({ id }) => !isStoreLost(ring, id, getReport(id))),
  );
}

/** Returns the first departed node that has no data left or has been down for at least `timeoutMs`. */
function findReleasable(ring: Ring, getReport: ReportLookup, timeoutMs: number): NodeId | undefined {
  return departedOf(ring).find((id) => {
    const node = getReport(id);
    if (node === undefined) return false;
    if (!node.isHealthy) return node.downMs >= timeoutMs;
    return node.holdsData === false && node.ring !== undefined && compareRings(node.ring, ring) === 0;
  });
}

const NO_REPORT: Omit<ReportedNode, "zone"> = { isHealthy: false, downMs: 0 };

/** The number of healthy, admitted voters that precede this node, or undefined if it is not one of them. */
export function proposerTurn(ring: Ring, self: NodeId, getReport: ReportLookup): number | undefined {
  const eligible = votersOf(ring).filter(({ id }) => {
    const { isHealthy, ringStore = "" } = getReport(id) ?? { isHealthy: false };
    return isHealthy && isAdmitted(ring, id, ringStore);
  });
  const turn = eligible.findIndex(({ id }) => id === self);
  return turn < 0 ? undefined : turn;
}

interface AutoReconfigDeps extends Runtime {
  readonly ring: RingView;
  readonly getReport: ReportLookup;
  /** A departed node that is down for longer than this is released (ring/ring.ts). */
  readonly departedNodeTimeoutMs: number;
  /** Resolves once the step is decided or cannot be decided for now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
  /** See `Forgetting.readmitAll` in forget.ts. */
  readonly readmitAll: () => Promise<void>;
}

const CHECK_INTERVAL_MS = 1_000;
/**
 * Of the healthy members that may propose, the one with the lowest ID proposes an automatic step first. Each
 * further member waits this many checks longer, and takes over if the step is still due. Duplicate proposals
 * are harmless.
 */
const CHECKS_PER_TURN = 15;

export class AutoReconfig {
  readonly #deps: AutoReconfigDeps;
  #pending: { readonly ring: Ring; checks: number } | undefined;

  constructor(deps: AutoReconfigDeps) {
    this.#deps = deps;
  }

  /** Runs until the process exits. */
  start(): void {
    this.#deps.timers.after(CHECK_INTERVAL_MS, () => void this.check().then(() => this.start()));
  }

  async check(): Promise<void> {
    const { self, ring, getReport, propose, readmitAll, departedNodeTimeoutMs } = this.#deps;
    const current = ring.current();
    const step = current && findAutomaticStep(current, getReport, departedNodeTimeoutMs);
    if (current === undefined || step === undefined) {
      this.#pending = undefined;
      return;
    }
    if (this.#pending?.ring !== current) this.#pending = { ring: current, checks: 0 };
    const checks = this.#pending.checks++;
    if (step.kind === "admit" && hasLostMostStores(current, getReport)) {
      const position = survivorsOf(current).findIndex(({ id }) => id === self);
      if (position >= 0 && checks >= position * CHECKS_PER_TURN) await readmitAll();
      return;
    }
    const turn = proposerTurn(current, self, getReport);
    if (turn !== undefined && checks >= turn * CHECKS_PER_TURN) await propose(step);
  }
}
