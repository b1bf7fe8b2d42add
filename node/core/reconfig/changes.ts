import { type CoreError, refuse } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingState } from "../ring/preference-list.ts";
import {
  type BucketSettings,
  compareRings,
  departedOf,
  isAdmitted,
  type NumberedRing,
  type Ring,
  type RingMember,
  type RingNumber,
  votersOf,
} from "../ring/ring.ts";
import { type ChangeRefusal, planChange } from "./plan.ts";
import type { Decision, EpochProposer } from "./proposer.ts";
import type { ServingRing } from "./ring-state.ts";
import { type Step, type StepRefusalCode, takeStep } from "./transitions.ts";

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

export interface SubmittedRecovery {
  readonly survivors: readonly NodeId[];
  /** The ring version on which the client based the request. */
  readonly generation: number;
  readonly epoch: number;
}

/** The decided ring, or the active one if an earlier call already decided the request. */
export interface DecidedRing {
  readonly generation: number;
  readonly epoch: number;
  /** See `ringDigest` in ring/document.ts. */
  readonly hash: string;
}

export type ChangeResult =
  | { readonly kind: "decided"; readonly decided: DecidedRing }
  | CoreError<SubmissionRefusalCode>
  /**
   * No majority was reached in time. If `maybeApplied` is set, a later proposal may still complete this one.
   * Otherwise no member was asked to accept it.
   */
  | { readonly kind: "undecided"; readonly message: string; readonly mayFollow: boolean };

export const noRing = refuse(
  "no_ring",
  "this node is not in a ring, or has left it. Ask a member (`dynamokv members` names them), or form a first ring " +
    "with `dynamokv ring bootstrap`.",
);

export type SubmissionRefusalCode =
  | "no_ring"
  | ChangeRefusal["code"]
  | StepRefusalCode
  /** The ring is no longer at the epoch that the request names. */
  | "stale_epoch"
  /** A different proposal was decided for this epoch. */
  | "overtaken"
  /** A joining node is unresponsive, is still starting, or may have stale data. */
  | "not_joinable";

export type RecoveryRefusalCode =
  | "no_ring"
  | "majority_survives"
  | "unknown_node"
  | "invalid_document"
  | "stale_epoch"
  /** A survivor is unreachable. No node has accepted anything. */
  | "members_unreachable";

export type RecoveryAttempt =
  | { readonly kind: "recovered"; readonly decided: DecidedRing }
  | CoreError<RecoveryRefusalCode>
  /** Some survivors may have accepted the ring; repeat the request. */
  | { readonly kind: "undecided"; readonly message: string };

/** Starts and cancels membership changes and updates bucket settings, by planning a step and proposing it. */
interface ChangeSubmissionsDeps {
  readonly serving: () => ServingRing | undefined;
  readonly isMember: () => boolean;
  readonly reported: Reports;
  readonly proposer: Pick<EpochProposer, "propose">;
}

export class ChangeSubmissions {
  readonly #parts: ChangeSubmissionsDeps;

  constructor(parts: ChangeSubmissionsDeps) {
    this.#parts = parts;
  }

  async submit(change: SubmittedChange): Promise<ChangeResult> {
    const served = this.#parts.serving();
    if (served === undefined || !this.#parts.isMember()) return noRing;
    const { ring } = served;
    const answer = answerSubmission(ring, change);
    if (answer.kind === "under_way") return { kind: "decided", decided: decidedOf(served) };
    if (answer.kind === "conflict")
      return refuse(ring.change === null ? "stale_epoch" : "change_in_progress", answer.message);
    const joining = this.#joining(change.joining, ring);
    if ("kind" in joining) return joining;
    const plan = planChange(ring, { ...change, joining });
    if (plan.kind === "failed") return plan;
    const { changeId, type, leaving } = change;
    const { nextOwners } = plan;
    const step = { kind: "begin", changeId, type, joining, leaving, nextOwners } as const;
    return outcomeOf(await this.#parts.proposer.propose(step), `change ${changeId}`);
  }

  async cancel(changeId: string): Promise<ChangeResult> {
    if (!this.#parts.isMember()) return noRing;
    const cancelled = await this.#parts.proposer.propose({ kind: "cancel", changeId });
    return outcomeOf(cancelled, `change ${changeId}`);
  }

  /** Also returns "decided" if the ring already has these settings, so the request can be retried. */
  async configure({ buckets, epoch }: SubmittedSettings): Promise<ChangeResult> {
    const served = this.#parts.serving();
    if (served === undefined || !this.#parts.isMember()) return noRing;
    const step = { kind: "configure", buckets } as const;
    const taken = takeStep(served.ring, step);
    // If this node has missed a later ring, that ring may have different settings.
    const isKnown = served.ring.epoch >= epoch;
    if (isKnown && taken.kind === "failed" && taken.code === "nothing_to_configure")
      return { kind: "decided", decided: decidedOf(served) };
    if (isKnown && taken.kind === "failed") return taken;
    if (served.ring.epoch !== epoch)
      return refuse(
        "stale_epoch",
        `the settings were made for epoch ${epoch}, but the ring is at epoch ${served.ring.epoch}. Read them again, then retry.`,
      );
    return outcomeOf(await this.#parts.proposer.propose(step), "the list of bucket settings");
  }

  /** Looks up what the joining nodes report about themselves. Fails on the first node that cannot join. */
  #joining(
    ids: readonly NodeId[],
    ring: Ring,
  ): readonly Pick<RingMember, "id" | "zone" | "ringStore">[] | CoreError<SubmissionRefusalCode> {
    const joining: Pick<RingMember, "id" | "zone" | "ringStore">[] = [];
    for (const id of ids) {
      const node = this.#parts.reported(id);
      if (node?.isHealthy !== true)
        return refuse(
          "not_joinable",
          `${nodeName(id)} does not answer. Check that it runs and that one of its seeds is a member, then retry.`,
        );
      const { zone, ringStore } = node;
      if (ringStore === undefined) return refuse("not_joinable", withoutRingStore(id, node));
      const untold = mayBringBack(ring, id, node);
      if (untold !== undefined) return refuse("not_joinable", untold);
      joining.push({ id, zone, ringStore });
    }
    return joining;
  }
}

/** A node that has not reported anything yet is only starting, so it must not be told to delete a file. */
function withoutRingStore(id: NodeId, { keepsCopies }: ReportedNode): string {
  if (keepsCopies === undefined) return `${nodeName(id)} is starting. Retry in a few seconds.`;
  return (
    `${nodeName(id)} has accepted a first ring that is not formed. Form that ring, or stop the node, remove its ring.json ` +
    "and start it again."
  );
}

/**
 * Returns the reason why a node must not join yet, if any: it may have data from an earlier membership,
 * including keys that have since been deleted and purged.
 *
 * A node that the ring lists as departed may join, because it has taken part in every tombstone GC round.
 */
function mayBringBack(ring: Ring, id: NodeId, node: ReportedNode): string | undefined {
  if (departedOf(ring).includes(id)) return undefined;
  const isOfNow = node.ring === undefined || compareRings(node.ring, ring) === 0;
  if (isOfNow && node.keepsCopies === false) return undefined;
  const isKnown = isOfNow && node.keepsCopies === true;
  // Without a ring, the node does not know that it was evicted, so it will not quarantine its data by itself.
  if (isKnown && node.ring === undefined)
    return (
      `${nodeName(id)} has data from an earlier membership, which may contain deleted keys. Stop it, move data.db* and ` +
      `hints.db* out of its data directory, and start it again.`
    );
  return isKnown
    ? `${nodeName(id)} still has data from an earlier membership and is moving it aside. Retry when its log says data_quarantined.`
    : `${nodeName(id)} has not said yet whether it has data from an earlier membership. Retry in a few seconds.`;
}

function outcomeOf(decision: Decision, what: string): ChangeResult {
  switch (decision.kind) {
    case "decided":
      return { kind: "decided", decided: decidedOf(decision.ring) };
    case "overtaken": {
      const { epoch } = decision.ring.ring;
      return refuse(
        "overtaken",
        `${what} was not decided: the ring changed at the same time and is now at epoch ${epoch}. Look at it, then retry.`,
      );
    }
    case "failed":
      return decision;
    case "unable":
      return { kind: "undecided", message: decision.message, mayFollow: false };
    case "undecided":
      return { kind: "undecided", message: decision.message, mayFollow: decision.mayFollow };
  }
}

export function decidedOf({ ring: { generation, epoch }, digest: hash }: NumberedRing): DecidedRing {
  return { generation, epoch, hash };
}

/** The result of checking a submission, which may be a duplicate, before it is planned or proposed. */
type SubmissionAnswer =
  /** The change can be planned and proposed. */
  | { readonly kind: "begin" }
  /** An earlier submission has already started this change. */
  | { readonly kind: "under_way" }
  /** Returned as a 409 with the current ring, which the client must review before it retries. */
  | { readonly kind: "conflict"; readonly message: string };

/**
 * `epoch` is the one on which the client based the request. It keeps a retry from restarting a change that
 * has already ended.
 */
export function answerSubmission(
  ring: Pick<Ring, "epoch" | "change">,
  { changeId, epoch }: { changeId: string; epoch: number },
): SubmissionAnswer {
  if (ring.change?.changeId === changeId) return { kind: "under_way" };
  if (ring.change !== null) {
    return conflict(
      `change ${ring.change.changeId} (${ring.change.type}) is under way. Wait for its end or cancel it, then retry.`,
    );
  }
  if (ring.epoch !== epoch)
    return conflict(
      `change ${changeId} was planned for epoch ${epoch}, but the ring is at epoch ${ring.epoch}. Look at it, then retry.`,
    );
  return { kind: "begin" };
}

function conflict(message: string): SubmissionAnswer {
  return { kind: "conflict", message };
}

/** What a node reports about itself through gossip, together with its local health status. */
export interface ReportedNode {
  readonly zone: string;
  /** See `RingMember` in ring/ring.ts. */
  readonly ringStore?: string | undefined;
  /** The version of its active, persisted ring. */
  readonly ring?: RingNumber | undefined;
  /** For a non-member, true if it has data or hints or does not know yet. */
  readonly keepsCopies?: boolean | undefined;
  /** True unless this node has marked it down. */
  readonly isHealthy: boolean;
  /** How long it has been down, as far as this process knows; 0 if it is healthy. */
  readonly awayMs: number;
}

/** Also covers nodes that have never been seen, which count as down since this process started. */
export type Reports = (id: NodeId) => ReportedNode | undefined;

/**
 * Returns the automatic step that is due, if any (decision 15): admitting a member's new ring store, or
 * releasing a departed node. Only reports from nodes with exactly this ring version count, because an older
 * report may come from an earlier incarnation.
 */
export function upkeepDue(ring: Ring, reported: Reports, maxAwayMs: number): Step | undefined {
  for (const { id, ringStore: listed } of ring.members) {
    const { isHealthy, ring: theirs, ringStore = listed } = reported(id) ?? UNHEARD;
    const isUpToDate = isHealthy && theirs !== undefined && compareRings(theirs, ring) === 0;
    if (isUpToDate && ringStore !== listed) return { kind: "admit", node: id, ringStore };
  }
  const released = ring.change === null ? releasedOf(ring, reported, maxAwayMs) : undefined;
  return released && { kind: "release", node: released };
}

/**
 * Whether a member reports a ring store other than the listed one. A member with a later ring does not count,
 * because that ring may list its store.
 */
export function isStoreLost(
  ring: Ring,
  id: NodeId,
  said: Pick<ReportedNode, "ringStore" | "ring"> | undefined,
): boolean {
  if (said?.ringStore === undefined || said.ring === undefined) return false;
  return compareRings(said.ring, ring) <= 0 && !isAdmitted(ring, id, said.ringStore);
}

/** Returns the first departed node that has no data left or has been down for at least `timeoutMs`. */
function releasedOf(ring: Ring, reported: Reports, maxAwayMs: number): NodeId | undefined {
  return departedOf(ring).find((id) => {
    const node = reported(id);
    if (node === undefined) return false;
    if (!node.isHealthy) return node.awayMs >= maxAwayMs;
    return node.keepsCopies === false && node.ring !== undefined && compareRings(node.ring, ring) === 0;
  });
}

const UNHEARD: Omit<ReportedNode, "zone"> = { isHealthy: false, awayMs: 0 };

/** The number of healthy, admitted voters that precede this node, or undefined if it is not one of them. */
export function proposerRank(ring: Ring, self: NodeId, reported: Reports): number | undefined {
  const able = votersOf(ring).filter(({ id }) => {
    const { isHealthy, ringStore = "" } = reported(id) ?? { isHealthy: false };
    return isHealthy && isAdmitted(ring, id, ringStore);
  });
  const rank = able.findIndex(({ id }) => id === self);
  return rank < 0 ? undefined : rank;
}

interface RingUpkeepDeps extends Runtime {
  readonly ring: RingState;
  readonly reported: Reports;
  /** A departed node that is down for longer than this is released (ring/ring.ts). */
  readonly departedNodeTimeoutMs: number;
  /** Resolves once the step is decided or cannot be decided for now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
}

const LOOK_INTERVAL_MS = 1_000;
/**
 * Of the healthy members that may propose, the one with the lowest ID proposes an automatic step first. Each
 * further member waits this many checks longer, and takes over if the step is still due. Duplicate proposals
 * are harmless.
 */
const LOOKS_A_RANK = 15;

export class RingUpkeep {
  readonly #parts: RingUpkeepDeps;
  #due: { readonly ring: Ring; looks: number } | undefined;

  constructor(parts: RingUpkeepDeps) {
    this.#parts = parts;
  }

  /** Runs until the process exits. */
  start(): void {
    this.#parts.timers.after(LOOK_INTERVAL_MS, () => void this.look().then(() => this.start()));
  }

  async look(): Promise<void> {
    const { self, ring, reported, propose, departedNodeTimeoutMs } = this.#parts;
    const current = ring.current();
    const step = current && upkeepDue(current, reported, departedNodeTimeoutMs);
    if (current === undefined || step === undefined) {
      this.#due = undefined;
      return;
    }
    if (this.#due?.ring !== current) this.#due = { ring: current, looks: 0 };
    const looks = this.#due.looks++;
    const rank = proposerRank(current, self, reported);
    if (rank !== undefined && looks >= rank * LOOKS_A_RANK) await propose(step);
  }
}
