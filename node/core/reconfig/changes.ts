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

/** Only ids: the joining nodes report their zones and ring stores themselves. */
export interface SubmittedChange {
  readonly changeId: string;
  readonly type: "join" | "leave" | "replace";
  readonly joining: readonly NodeId[];
  /** In a replace, each makes room for the joining node at the same index. */
  readonly leaving: readonly NodeId[];
  /** Of the ring that the client has seen. */
  readonly epoch: number;
}

/** The whole list: buckets that are not in it have no settings afterwards. */
export interface SubmittedSettings {
  readonly buckets: readonly BucketSettings[];
  /** Of the ring that the client has seen. */
  readonly epoch: number;
}

export interface SubmittedRecovery {
  readonly survivors: readonly NodeId[];
  /** Of the ring that the client has seen. */
  readonly generation: number;
  readonly epoch: number;
}

/** The decided ring. If an earlier call decided it, this is the ring that is served now. */
export interface DecidedRing {
  readonly generation: number;
  readonly epoch: number;
  /** ring/document.ts `ringDigest`. */
  readonly hash: string;
}

export type ChangeResult =
  | { readonly kind: "decided"; readonly decided: DecidedRing }
  | CoreError<SubmissionRefusalCode>
  /**
   * No majority decided in time. With `mayFollow`, a later proposal may still finish it. Otherwise no member
   * was asked to vote for it.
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
  /** The ring is at another epoch than the one that was asked for. */
  | "stale_epoch"
  /** Another proposal was decided for this epoch. */
  | "overtaken"
  /** A joining node does not answer, is still starting, or may have old copies. */
  | "not_joinable";

export type RecoveryRefusalCode =
  | "no_ring"
  | "majority_survives"
  | "unknown_node"
  | "invalid_document"
  | "stale_epoch"
  /** Some survivor could not be asked. None has accepted anything. */
  | "members_unreachable";

export type RecoveryAttempt =
  | { readonly kind: "recovered"; readonly decided: DecidedRing }
  | CoreError<RecoveryRefusalCode>
  /** Some survivors may have accepted it: send the request again. */
  | { readonly kind: "undecided"; readonly message: string };

/**
 * Begins and cancels changes of the ring on request, and sets its bucket settings. It plans the step, then
 * has the epoch decided.
 */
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

  /** Also "decided" if the ring has these settings already, so the request can be sent again. */
  async configure({ buckets, epoch }: SubmittedSettings): Promise<ChangeResult> {
    const served = this.#parts.serving();
    if (served === undefined || !this.#parts.isMember()) return noRing;
    const step = { kind: "configure", buckets } as const;
    const taken = takeStep(served.ring, step);
    // If this node missed a later ring, that one may have other settings.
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

  /** The joining nodes, with what they report about themselves. The first that cannot join is refused. */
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

/** Until a node has said something about itself, it is only starting. Then nobody must delete a file. */
function withoutRingStore(id: NodeId, { keepsCopies }: ReportedNode): string {
  if (keepsCopies === undefined) return `${nodeName(id)} is starting. Retry in a few seconds.`;
  return (
    `${nodeName(id)} has accepted a first ring that is not formed. Form that ring, or stop the node, remove its ring.json ` +
    "and start it again."
  );
}

/**
 * Says why this node must not join yet: it may have copies from an earlier membership, with keys that were
 * deleted and forgotten since.
 *
 * A node that the ring lists as departed may join. Every seal round has asked it, so its copies are as good
 * as any.
 */
function mayBringBack(ring: Ring, id: NodeId, node: ReportedNode): string | undefined {
  if (departedOf(ring).includes(id)) return undefined;
  const isOfNow = node.ring === undefined || compareRings(node.ring, ring) === 0;
  if (isOfNow && node.keepsCopies === false) return undefined;
  const isKnown = isOfNow && node.keepsCopies === true;
  // Without a ring the node does not know that its copies are given up. So it leaves them where they are.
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

/** The first answer to a submitted change, before it is planned or proposed. A submission may come twice. */
type SubmissionAnswer =
  /** Nothing blocks it: plan it and propose its begin. */
  | { readonly kind: "begin" }
  /** It has begun already, by an earlier submission. */
  | { readonly kind: "under_way" }
  /** 409 with the ring: the client has to decide again, by the present ring. */
  | { readonly kind: "conflict"; readonly message: string };

/**
 * `epoch` is that of the ring that the client has seen. Without it, a change could begin again after its end.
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

/**
 * Steps that the members take by themselves (decision 15):
 *
 * - the admission of a member that has a new ring store;
 * - the release of a departed node.
 *
 * Of the healthy members that may propose, the one with the lowest id takes the step. If it does not, the
 * next ones follow, one after another. Two equal proposals do no harm.
 */
export interface ReportedNode {
  readonly zone: string;
  /** ring.ts `RingMember`. */
  readonly ringStore?: string | undefined;
  /** The ring that it has stored and serves. */
  readonly ring?: RingNumber | undefined;
  /** For a node that is not a member: true if it has copies or hints, or does not know yet. */
  readonly keepsCopies?: boolean | undefined;
  /** True if this node believes that the other one answers. */
  readonly isHealthy: boolean;
  /** How long it has not answered, as far as this process knows. 0 if it answers. */
  readonly awayMs: number;
}

/** Also for nodes that were never heard of: they count as away since this process began. */
export type Reports = (id: NodeId) => ReportedNode | undefined;

/**
 * The step that is due. Only reports of nodes that serve exactly this ring count. An older report may be from
 * an earlier life of the node.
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
 * True if a member reports another ring store than the one listed. A later ring may list that store, so a
 * member that serves one does not count.
 */
export function isStoreLost(
  ring: Ring,
  id: NodeId,
  said: Pick<ReportedNode, "ringStore" | "ring"> | undefined,
): boolean {
  if (said?.ringStore === undefined || said.ring === undefined) return false;
  return compareRings(said.ring, ring) <= 0 && !isAdmitted(ring, id, said.ringStore);
}

/** The first departed node that keeps nothing, or has been away for at least `maxAwayMs`. */
function releasedOf(ring: Ring, reported: Reports, maxAwayMs: number): NodeId | undefined {
  return departedOf(ring).find((id) => {
    const node = reported(id);
    if (node === undefined) return false;
    if (!node.isHealthy) return node.awayMs >= maxAwayMs;
    return node.keepsCopies === false && node.ring !== undefined && compareRings(node.ring, ring) === 0;
  });
}

const UNHEARD: Omit<ReportedNode, "zone"> = { isHealthy: false, awayMs: 0 };

/**
 * Number of healthy members before this one that may propose. Undefined if this one may not, as far as known.
 */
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
  /** A departed node that is away for longer is released (ring/ring.ts). */
  readonly departedNodeTimeoutMs: number;
  /** Resolves once the step is decided, or cannot be decided now. Never rejects. */
  readonly propose: (step: Step) => Promise<unknown>;
}

const LOOK_INTERVAL_MS = 1_000;
/**
 * Each member waits this number of looks longer than the one before it, which has then had time to propose.
 */
const LOOKS_A_RANK = 15;

export class RingUpkeep {
  readonly #parts: RingUpkeepDeps;
  #due: { readonly ring: Ring; looks: number } | undefined;

  constructor(parts: RingUpkeepDeps) {
    this.#parts = parts;
  }

  /** Runs until the process ends. */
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
