import { type CoreError, coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import { withDigest } from "../ring/document.ts";
import { preferenceLists } from "../ring/preference-list.ts";
import {
  compareRings,
  type DataLoss,
  hasVotingMajority,
  isEvicted,
  isForgotten,
  mergeLosses,
  type Ring,
  ringAt,
  type RingMember,
  type RingVersion,
  type RingWithDigest,
  survivorsOf,
} from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { callAll, findFailure, type NodeResult } from "./bootstrap.ts";
import {
  type ChangeResult,
  consensusTimeout,
  noRing,
  type ReportLookup,
  toChangeResult,
  toDecidedRing,
} from "./changes.ts";
import type { EpochProposer } from "./epoch-proposer.ts";
import { type RingResult, RING_COMMIT, RING_PROPOSE } from "./messages.ts";
import type { RingError, ServingRing } from "./ring-state.ts";
import { applyStep } from "./transitions.ts";

/**
 * Forgets the nodes that an administrator has declared permanently lost (`RingMember.forgotten`), and records in the
 * ring which partitions have lost data with them.
 *
 * While a majority of the voters survives, this is an ordinary step (transitions.ts). Otherwise no epoch can be
 * decided, and the survivors take the same step in a new *generation*, which fences every epoch of the old one. As in
 * a bootstrap, each of them persists that ring before any of them activates it.
 *
 * A new generation is safe only if the administrator is right. Nodes that were forgotten while they ran in isolation
 * keep serving the old generation until they reach a survivor.
 */

/** The version is that of the ring on which the client based the request. */
export interface ForgetRequest extends RingVersion {
  /** Members and departed nodes. */
  readonly nodes: readonly NodeId[];
  /** Checks the request and computes its effect, but changes nothing. */
  readonly dryRun?: boolean | undefined;
}

/** The counts are the lengths of the lists of a `DataLoss`, before it is merged with the ring's earlier `loss`. */
export interface ForgetEffect {
  readonly lostPartitions: number;
  readonly incompletePartitions: number;
  /** The ID of the ring change that cannot complete without these nodes. */
  readonly canceledChange: string | null;
}

export type ForgetResult =
  | (Extract<ChangeResult, { kind: "decided" }> & { readonly effect: ForgetEffect })
  | Extract<ChangeResult, { kind: "failed" }>;

interface ForgettingDeps extends Runtime {
  readonly rpc: Rpc;
  readonly proposer: Pick<EpochProposer, "propose">;
  readonly getReport: ReportLookup;
  readonly serving: () => ServingRing | undefined;
  readonly accept: (proposal: RingWithDigest) => Promise<RingResult>;
  readonly activate: (ring: RingWithDigest, from: NodeId) => Promise<RingResult>;
  /** The default W. */
  readonly writeQuorum: number;
  /** False while the node has yet to refill this partition after it lost its own data. */
  readonly hasPartition: (node: NodeId, partition: number) => boolean;
  /** Whether the peer has connected, but has yet to say whether it has lost data. `hasPartition` is false until then. */
  readonly isUnchecked: (peer: NodeId) => boolean;
  readonly clusterTimeMs: () => number;
}

type LossOfOwners = Pick<DataLoss, "lostPartitions" | "incompletePartitions">;
type Survivor = Pick<RingMember, "id" | "ringStore">;

const NO_LOSS = { lostPartitions: [], incompletePartitions: [] } as const;
const PHASE_TIMEOUT_MS = 2_500;
/**
 * An earlier attempt with different survivors may have been interrupted, leaving a node that has already
 * accepted a higher generation. This many generations are tried.
 */
const MAX_GENERATIONS_TRIED = 8;

export class Forgetting {
  readonly #deps: ForgettingDeps;

  constructor(deps: ForgettingDeps) {
    this.#deps = deps;
  }

  /** Can be repeated, also after a crash. Never rejects, and takes slightly more than 20 s at most. */
  async forget(request: ForgetRequest): Promise<ForgetResult> {
    const { self, serving, proposer, isUnchecked, clusterTimeMs } = this.#deps;
    const active = serving();
    if (active === undefined || !survivorsOf(active.ring).some(({ id }) => id === self)) return noRing;
    const { ring } = active;
    const unchanged = { kind: "decided", decided: toDecidedRing(active) } as const;
    // A node that the ring does not list is a mistake, unless an earlier attempt has removed it.
    const isGone = (id: NodeId): boolean =>
      isForgotten(ring, id) || (compareRings(ring, request) > 0 && isEvicted(ring, id));
    const nodes = request.nodes.filter((id) => !isGone(id));
    if (nodes.length === 0) return { ...unchanged, effect: toEffect(this.#assessLoss(ring), null) };
    const error = checkVersion(ring, request) ?? this.#checkDown(ring, nodes);
    if (error !== undefined) return error;

    const forgotten = applyStep(ring, { kind: "forget", nodes, loss: ring.loss });
    if (forgotten.kind === "failed") return forgotten;
    const next = forgotten.ring;
    const survivors = this.#respondingSurvivors(ring, nodes);
    const hasMajority = hasVotingMajority(ring, survivors);
    const missing = survivorsOf(next).filter(({ id }) => !survivors.some((each) => each.id === id));
    if (!hasMajority && missing.length > 0) return survivorsMissing(missing, nodes);

    const forgetsMember = ring.members.some(({ id }) => nodes.includes(id));
    // Such a survivor would count as gone, although it has probably only been restarted.
    const unchecked = survivors.find(({ id }) => isUnchecked(id));
    if (forgetsMember && unchecked !== undefined)
      return consensusTimeout(
        `${nodeName(unchecked.id)} has yet to confirm that it has its data. Retry in a few seconds.`,
        false,
      );
    const found = forgetsMember ? this.#assessLoss(next) : NO_LOSS;
    const effect = toEffect(found, next.change === null ? (ring.change?.changeId ?? null) : null);
    if (request.dryRun === true) return { ...unchanged, effect };
    // Reuse the time of an interrupted attempt, so that this attempt proposes the same ring again.
    const declaredMs = active.acceptor.recovery?.ring.loss?.declaredMs ?? clusterTimeMs();
    const loss = mergeLosses(ring.loss, found, declaredMs);
    const result = hasMajority
      ? toChangeResult(await proposer.propose({ kind: "forget", nodes, loss }), "the request to forget nodes")
      : await this.#startGeneration(active, { ...next, ...(loss && { loss }) }, survivors);
    return result.kind === "failed" ? result : { ...result, effect };
  }

  /**
   * Admits the members' new ring stores in a new generation, for when so many have lost theirs that no epoch can be
   * decided. No node is forgotten, so this needs no administrator. Does nothing unless all members respond.
   */
  async readmitAll(): Promise<void> {
    const active = this.#deps.serving();
    if (active === undefined) return;
    const { ring } = active;
    const survivors = this.#respondingSurvivors(ring, []);
    if (survivors.length < survivorsOf(ring).length || hasVotingMajority(ring, survivors)) return;
    const epoch = ring.epoch + 1;
    await this.#startGeneration(active, { ...ring, epoch, minAcceptedEpoch: epoch }, survivors);
  }

  /** Rejects a running node, because it may have writes that no other node has. An ordinary leave hands those off. */
  #checkDown(ring: Ring, nodes: readonly NodeId[]): CoreError<"node_running"> | undefined {
    const running = nodes.find((id) => !isEvicted(ring, id) && this.#deps.getReport(id)?.downMs === 0);
    if (running === undefined) return undefined;
    return coreError(
      "node_running",
      `${nodeName(running)} is running: at least one member can reach it. Only a node that is gone for good can be ` +
        "forgotten. If it has only just stopped, retry in a few seconds.",
    );
  }

  /** The members that respond, other than `lost`, with the ring stores that they report. */
  #respondingSurvivors(ring: Ring, lost: readonly NodeId[]): Survivor[] {
    return survivorsOf(ring).flatMap(({ id }) => {
      const { isHealthy = false, ringStore } = this.#deps.getReport(id) ?? {};
      return isHealthy && ringStore !== undefined && !lost.includes(id) ? { id, ringStore } : [];
    });
  }

  /** A write is lost if all W owners that acknowledged it are gone. An owner that is being refilled counts as gone. */
  #assessLoss(ring: Ring): LossOfOwners {
    const { writeQuorum, hasPartition } = this.#deps;
    const loss = { lostPartitions: [] as number[], incompletePartitions: [] as number[] };
    const serving = ringAt(ring, ring.change?.phase === "cutover" ? "after" : "before");
    for (const { partition, owners } of preferenceLists(serving)) {
      if (!owners.some((id) => isForgotten(ring, id))) continue;
      const gone = owners.filter((id) => isForgotten(ring, id) || !hasPartition(id, partition)).length;
      if (gone === owners.length) loss.lostPartitions.push(partition);
      else if (gone >= writeQuorum) loss.incompletePartitions.push(partition);
    }
    return loss;
  }

  /** Proposes `next` in increasing generations, until one is higher than any that a survivor has accepted. */
  async #startGeneration(
    { ring, acceptor: { recovery } }: ServingRing,
    next: Ring,
    survivors: readonly Survivor[],
  ): Promise<ChangeResult> {
    const stores = new Map(survivors.map(({ id, ringStore }) => [id, ringStore]));
    const members = next.members.map((each) => ({
      ...each,
      ringStore: stores.get(each.id) ?? each.ringStore,
    }));
    const inGeneration = (generation: number): RingWithDigest =>
      withDigest({ ...next, members, generation }, this.#deps.hash);
    const accepted = recovery?.ring.generation ?? ring.generation;
    // An interrupted attempt continues with the ring that this node has already accepted.
    const first = inGeneration(accepted).digest === recovery?.digest ? accepted : accepted + 1;
    let message = "";
    for (let generation = first; generation < first + MAX_GENERATIONS_TRIED; generation++) {
      const proposal = inGeneration(generation);
      const error = await this.#propose(proposal);
      if (error === undefined) return this.#commitAll(proposal);
      message = error.message;
      if (error.code !== "proposal_conflict") break;
    }
    return consensusTimeout(message, true);
  }

  /** Resolves to undefined once every survivor, including this node, has persisted the proposal. */
  async #propose(proposal: RingWithDigest): Promise<Pick<RingError, "code" | "message"> | undefined> {
    const own = await this.#deps.accept(proposal);
    if (own.kind === "failed") return own;
    const failure = findFailure(await this.#callOthers(RING_PROPOSE, proposal));
    if (failure === undefined) return undefined;
    const { node, result } = failure;
    if (result.kind === "failed") return result;
    return {
      code: "busy",
      message: `${nodeName(node)} did not respond. Check that it is running, then retry.`,
    };
  }

  async #commitAll(proposal: RingWithDigest): Promise<ChangeResult> {
    const own = await this.#deps.activate(proposal, this.#deps.self);
    // A node that misses the commit learns the ring through gossip, like any later ring.
    await this.#callOthers(RING_COMMIT, proposal);
    if (own.kind === "failed") return consensusTimeout(own.message, true);
    return { kind: "decided", decided: toDecidedRing(proposal) };
  }

  #callOthers(endpoint: typeof RING_PROPOSE, proposal: RingWithDigest): Promise<NodeResult[]> {
    const { self, rpc, timeoutScale } = this.#deps;
    const others = survivorsOf(proposal.ring).flatMap(({ id }) => (id === self ? [] : id));
    return callAll(rpc, others, endpoint, proposal, { timeoutMs: PHASE_TIMEOUT_MS * timeoutScale });
  }
}

function checkVersion(ring: Ring, request: RingVersion): CoreError<"stale_epoch"> | undefined {
  if (compareRings(ring, request) === 0) return undefined;
  return coreError(
    "stale_epoch",
    `the request is based on epoch ${request.epoch} of generation ${request.generation}, but the ring is at epoch ` +
      `${ring.epoch} of generation ${ring.generation}. Review the current ring and retry.`,
  );
}

function survivorsMissing(
  missing: readonly RingMember[],
  nodes: readonly NodeId[],
): CoreError<"members_unreachable"> {
  const ids = missing.map(({ id }) => id);
  return coreError(
    "members_unreachable",
    `no majority of the members responds, so all the remaining ones must agree, but these are down too: ` +
      `${ids.map(nodeName).join(", ")}. Start them, or if they are also gone for good, run ` +
      `\`dynamokv ring forget ${[...nodes, ...ids].join(" ")}\`.`,
  );
}

function toEffect(loss: LossOfOwners, canceledChange: string | null): ForgetEffect {
  const { lostPartitions, incompletePartitions } = loss;
  return {
    lostPartitions: lostPartitions.length,
    incompletePartitions: incompletePartitions.length,
    canceledChange,
  };
}
