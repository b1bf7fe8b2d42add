import type { RingChangeProgress, RingPlan } from "../../../common/api/ring.ts";
import { coreError } from "../../core/errors.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { MerkleStore, PartitionSummary } from "../../core/ports/replica-store.ts";
import type { Timers } from "../../core/ports/runtime.ts";
import type { PeerDescription } from "../../core/ports/transport.ts";
import {
  type ChangeResult,
  noRing,
  type SubmittedChange,
  type SubmittedSettings,
} from "../../core/reconfig/changes.ts";
import type { ForgetRequest, ForgetResult } from "../../core/reconfig/forget.ts";
import {
  type ChangePlan,
  type ChangePreview,
  planChange,
  previewChange,
  type PlannedTransfer,
} from "../../core/reconfig/plan.ts";
import type { RingChanges } from "../../core/reconfig/reconfig.ts";
import { applyStep, type Blocker, countReplicasMoved } from "../../core/reconfig/transitions.ts";
import type { RingView } from "../../core/ring/preference-list.ts";
import { departedOf, type Ring, survivorsOf, votersOf } from "../../core/ring/ring.ts";
import type { AdminError } from "./bodies.ts";
import { knownNames, knownPeers, type PeerSources, withNames } from "./status.ts";
import { withReadTimeout } from "./read-timeout.ts";

/**
 * Ring administration: planning, submitting and canceling membership changes, reporting
 * their progress, and forgetting lost nodes. The response types are in common/api/ring.ts.
 */

export interface RingAdminDeps extends PeerSources {
  readonly ring: RingView;
  readonly changes: Pick<RingChanges, "submit" | "cancel" | "configure" | "forget" | "acknowledgeLoss">;
  /** What blocks the change in progress, as far as this node knows. Empty if its next step can proceed. */
  readonly blockers: () => readonly Blocker[];
  /** The nodes whose misplaced rows the cutover is waiting for. */
  readonly awaitedOffers: () => readonly NodeId[];
  readonly store: Pick<MerkleStore, "partitionRoots">;
  readonly storage: () => { readonly keys: number; readonly bytes: number };
  readonly timers: Pick<Timers, "after">;
  readonly timeoutScale: number;
}

const ANY_RING_STORE = "0".repeat(16);

export class RingAdmin {
  readonly #deps: RingAdminDeps;

  constructor(deps: RingAdminDeps) {
    this.#deps = deps;
  }

  async submit(change: SubmittedChange): Promise<ChangeResult> {
    return withNames(await this.#deps.changes.submit(change), this.#deps);
  }

  async cancel(changeId: string): Promise<ChangeResult> {
    return withNames(await this.#deps.changes.cancel(changeId), this.#deps);
  }

  async configure(settings: SubmittedSettings): Promise<ChangeResult> {
    return withNames(await this.#deps.changes.configure(settings), this.#deps);
  }

  async forget(request: ForgetRequest): Promise<ForgetResult> {
    return withNames(await this.#deps.changes.forget(request), this.#deps);
  }

  async acknowledgeLoss(epoch: number): Promise<ChangeResult> {
    return withNames(await this.#deps.changes.acknowledgeLoss(epoch), this.#deps);
  }

  async plan({ type, joining, leaving }: PlannedChange): Promise<RingPlan | AdminError> {
    const ring = this.#deps.ring.current();
    const hash = this.#deps.ring.hash();
    if (ring === undefined) return noRing;
    const voters = votersOf(ring);
    if (2 * voters.filter(({ id }) => this.#deps.membership.isHealthy(id)).length <= voters.length) {
      const message = `a ring change needs a majority of the members. ${this.#describeDown(ring)}`;
      return withNames(coreError("members_unreachable", `${message}.`), this.#deps);
    }
    const known = knownPeers(this.#deps);
    const unknown = joining.filter((id) => !known.has(id));
    if (unknown.length > 0) {
      const message =
        `this node has never connected to ${unknown.map(nodeName).join(", ")}: check their seeds, ` +
        "cluster secret and network, then retry";
      return coreError("not_joinable", message);
    }
    const request = { type, leaving, joining: joining.map((id) => ({ id, zone: known.get(id)!.zone })) };
    const plan = planChange(ring, request);
    if (plan.kind === "failed") return withNames(plan, this.#deps);
    const begun = applyStep(ring, {
      kind: "begin",
      changeId: "plan",
      ...request,
      joining: request.joining.map((node) => ({ ...node, ringStore: ANY_RING_STORE })),
      nextOwners: plan.nextOwners,
    });
    if (begun.kind === "failed") return withNames(begun, this.#deps);
    const bytes = await this.#partitionBytes(ring.parameters.partitions);
    const preview = previewChange(ring, plan, bytes);
    return describePlan({ ring, hash, plan, preview, bytes, known });
  }

  /** Undefined if no change is in progress. */
  progress(): RingChangeProgress | undefined {
    const ring = this.#deps.ring.current();
    if (ring === undefined || ring.change === null) return undefined;
    const progress = describeProgress(ring, this.#deps.blockers());
    const offers = this.#deps.awaitedOffers();
    const cause =
      progress.waitingFor ||
      (offers.length === 0 ? "" : `misplaced keys have yet to arrive from ${offers.slice(0, 3).join(", ")}`);
    const text = [cause, cause && this.#describeDown(ring)].filter(Boolean).join(". ");
    return { ...progress, waitingFor: knownNames(this.#deps).replaceIds(text) };
  }

  /** Advice for a change that waits for nodes that are down, without a final period. Empty if none is down. */
  #describeDown(ring: Ring): string {
    const down = [...survivorsOf(ring).map(({ id }) => id), ...departedOf(ring)].filter(
      (id) => !this.#deps.membership.isHealthy(id),
    );
    if (down.length === 0) return "";
    return `Start the nodes that are down, or if they are gone for good, run \`dynamokv ring forget ${down.join(" ")}\``;
  }

  async #partitionBytes(partitions: number): Promise<number[] | undefined> {
    const { store, storage } = this.#deps;
    const read = await withReadTimeout(store.partitionRoots(partitions), this.#deps);
    return read.kind === "read" ? partitionBytes(read.partitions, storage()) : undefined;
  }
}

function describePlan({
  ring,
  hash,
  plan,
  preview,
  bytes,
  known,
}: {
  ring: Ring;
  hash: string;
  plan: ChangePlan;
  preview: ChangePreview;
  bytes: readonly number[] | undefined;
  known: ReadonlyMap<NodeId, PeerDescription>;
}): RingPlan {
  const zones = new Map([...ring.members, ...plan.members].map(({ id, zone }) => [id, zone]));
  const incomingBytes = (id: NodeId, transfers: readonly PlannedTransfer[]): number | null =>
    bytes === undefined
      ? null
      : transfers.reduce((sum, { to, partition }) => (to === id ? sum + bytes[partition]! : sum), 0);
  return {
    generation: ring.generation,
    epoch: ring.epoch,
    hash,
    type: plan.request.type,
    joining: plan.request.joining.map(({ id }) => id),
    leaving: plan.request.leaving,
    nodes: preview.nodes.map(({ id, owned, replicas: copies }) => ({
      id,
      name: known.get(id)?.name ?? "",
      address: known.get(id)?.address ?? "",
      zone: zones.get(id) ?? "",
      owned,
      replicas: copies,
      incomingBytes: incomingBytes(id, preview.transfers),
    })),
    transfers: preview.transfers.map(({ partition, from, to }) => ({ partition, from: from ?? null, to })),
    minReplicasMoved: preview.minReplicasMoved,
    ownersMoved: preview.ownersMoved,
    minOwnersMoved: preview.minOwnersMoved,
    bytesMoved: preview.bytesMoved ?? null,
  };
}

function describeProgress(ring: Ring, blockers: readonly Blocker[]): RingChangeProgress {
  const { changeId, type, phase } = ring.change!;
  const inState = (state: string): NodeId[] =>
    ring.members.filter((member) => member.state === state).map(({ id }) => id);
  const [joining, leaving] = [inState("joining"), inState("leaving")];
  return {
    changeId,
    type,
    phase,
    epoch: ring.epoch,
    node: joining[0] ?? leaving[0] ?? "",
    joining,
    leaving,
    ...countReplicasMoved(ring, blockers),
    waitingFor: waitingFor(phase, blockers),
  };
}

function waitingFor(phase: "transfer" | "cutover", blockers: readonly Blocker[]): string {
  const [first] = blockers;
  if (first === undefined) return "";
  const { partition, node, actual, required } = first;
  if (phase === "transfer" && node !== undefined)
    return (
      `${blockers.length} replicas are incomplete; partition ${partition} on ${node} is in sync with ` +
      `${actual} of ${required} required owners`
    );
  return (
    `the owners of ${blockers.length} partitions have yet to persist this epoch; partition ${partition} ` +
    `has ${actual} of ${required} required confirmations`
  );
}

/**
 * Estimates the size of one replica of each partition, because storage does not track bytes per partition.
 * Every key is assumed to take an equal share of data.db. A partition of which this node stores nothing is
 * assigned the mean of the others, since positions are hashes and so spread keys evenly.
 */
export function partitionBytes(
  summaries: readonly PartitionSummary[],
  { keys, bytes }: { readonly keys: number; readonly bytes: number },
): number[] {
  const bytesPerKey = keys === 0 ? 0 : bytes / keys;
  const nonEmpty = summaries.filter((summary) => summary.keys > 0);
  const storedKeys = nonEmpty.reduce((sum, summary) => sum + summary.keys, 0);
  const mean = nonEmpty.length === 0 ? 0 : storedKeys / nonEmpty.length;
  return summaries.map((summary) => Math.round((summary.keys || mean) * bytesPerKey));
}

export type PlannedChange = Pick<SubmittedChange, "type" | "joining" | "leaving">;
