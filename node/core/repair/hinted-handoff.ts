import type { NodeId } from "../node-id.ts";
import {
  CORRUPT_INDEX_POSITION,
  type HintBatch,
  type HintRef,
  type HintStore,
  type PendingHint,
  NO_OWNER,
  type CorruptHint,
} from "../ports/node-store.ts";
import type { ReplicaStore, StoreResult, StoreErrorCode } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import {
  writeOwnersOf,
  type RoutingRing,
  type PartitionRoutes,
  type RingView,
} from "../ring/preference-list.ts";
import { isEvicted, isForgotten, partitionOf, type Ring } from "../ring/ring.ts";
import { isRingOutdated, REPLICATE } from "../rpc/replica-endpoints.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { backoffMs, every, sleep, type Throttle } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";

/**
 * Hinted handoff (Dynamo §4.6): a node delivers the hints that it holds as soon as their owner is reachable.
 * Every 10 s, and whenever an owner connects, it reads the owner's hints in batches and sends them as
 * ordinary records, which the owner merges.
 *
 * After a crash, a lost response or a newer write, a hint remains and is delivered again, which is safe
 * because merging is idempotent. `HintDelivery` decides when a hint can be deleted.
 *
 * Each owner gets one batch at a time, only a few owners are served concurrently, and batches are throttled.
 * A failed batch is skipped until the next round, so no record can block the ones after it.
 *
 * *Orphaned* hints are those for nodes that are no longer members. They go to the current owners of their
 * partitions, and so do *displaced* hints, those for a member that no longer owns the partition, whether or
 * not it is connected. If some of the current owners are down, the others receive these hints once, and the
 * hints then wait until all owners are connected. The hints for a forgotten member count as displaced, so they reach
 * the other owners at once, and are kept until it has been replaced.
 */

export interface HintedHandoffDeps extends HintDeliveryDeps {
  readonly settings: NodeSettings;
  readonly throttle: Throttle;
  /** See `PeerLatencies.distanceMs`. */
  readonly distanceMs: (peer: NodeId) => number;
  /** Called when hints were delivered to this owner and no deliverable ones remain. */
  readonly onCompleted: (owner: NodeId) => void;
  /** Called when a hint for this owner is corrupt and cannot be delivered. */
  readonly onLost: (hint: HintRef) => void;
  /** Called when a row of this node's own data fails its checksum. */
  readonly onCorruptRow: (position: Uint8Array) => void;
}

export const HANDOFF = {
  /**
   * The delay from connecting to the first batch. It lets the bulk connection open and staggers the nodes.
   */
  minSettleMs: 200,
  maxSettleMs: 700,
  /** The size of one batch. Only one per owner is in flight, which is far below a peer's send window. */
  batchBytes: 1024 * 1024,
  /** A batch for another site has this many times the rows, which is still less than half of `maxCallsPerPeer`. */
  distantRowsFactor: 3,
  /** How many owners are served concurrently, which is also the number of batches in memory. */
  maxOwners: 4,
  acknowledgeTimeoutMs: 10_000,
  /** How often to try sending a record while the send queue is full, and the delay between attempts. */
  maxSendAttempts: 10,
  sendRetryMs: 100,
  maxBackoffMs: 60_000,
} as const;

interface OwnerState {
  /** The cursor for the next batch, or undefined to start at the first hint. */
  after: Uint8Array | undefined;
  /** Consecutive rounds in which nothing was acknowledged. */
  failures: number;
  notBeforeMs: number;
  /**
   * Consecutive rounds that started at the first hint and found none, although the hint count is positive.
   */
  emptyRounds: number;
  /** The ring under which all hints were last read and offered to the connected owners. */
  offeredUnder: Ring | undefined;
  /** The ring that the cursor belongs to. A different ring restarts from the first hint. */
  ring: Ring | undefined;
  /**
   * Whether some hints are waiting for nodes other than the owner. The first flag covers the hints before
   * `after`, and the second covers the last complete round.
   */
  displacedSoFar: boolean;
  hasDisplaced: boolean;
  /**
   * The monotonic time at which the current pass over the hints began. Undefined if the pass has left a hint
   * undelivered.
   */
  passStartedMs?: number | undefined;
  /** All hints that were stored before this monotonic time have been delivered. */
  deliveredUpToMs?: number | undefined;
}

interface Round {
  delivered: number;
  readonly waitingFor: Set<NodeId>;
}

type HintsRead = Extract<HintBatch, { kind: "read" }>;

export class HintedHandoff {
  readonly #deps: HintedHandoffDeps;
  readonly #delivery: HintDelivery;
  readonly #owners = new Map<NodeId, OwnerState>();
  /** Owners that are queued until fewer than `maxOwners` are being served. */
  readonly #queued = new Set<NodeId>();
  readonly #inProgress = new Set<NodeId>();

  constructor(deps: HintedHandoffDeps) {
    this.#deps = deps;
    this.#delivery = new HintDelivery(deps);
  }

  /** Runs until the process exits. */
  start(): void {
    every(this.#deps.settings.handoffIntervalMs, this.#deps.timers, () => this.#scan());
  }

  /**
   * Schedules delivery to a peer that has just connected or has just accepted hints. Resets its backoff,
   * because earlier failures say nothing about the process that is running now.
   */
  deliverSoon(peer: NodeId): void {
    const { minSettleMs, maxSettleMs } = HANDOFF;
    const { timers, random } = this.#deps;
    timers.after(minSettleMs + random.below(maxSettleMs - minSettleMs), () => {
      const owner = this.#owners.get(peer);
      if (owner !== undefined) Object.assign(owner, { failures: 0, notBeforeMs: 0 });
      this.#queued.add(peer);
      this.#startQueued();
    });
  }

  /** By owner: every hint that is older than this many milliseconds has been delivered. */
  handoffAgesMs(): Record<string, number> {
    const monotonicMs = this.#deps.clock.monotonicMs();
    const ages = [...this.#owners].flatMap(([owner, { deliveredUpToMs }]) =>
      deliveredUpToMs === undefined ? [] : [[owner, Math.ceil(monotonicMs - deliveredUpToMs)] as const],
    );
    return Object.fromEntries(ages);
  }

  #scan(): void {
    void this.#repairUnreadable();
    const members = this.#deps.ring.current()?.members ?? [];
    const formerMembers = this.#deps.store.hintOwners().filter((owner) => this.#isFormerMember(owner));
    const owners = new Set([...members.map(({ id }) => id), ...formerMembers]);
    for (const owner of this.#owners.keys()) if (!owners.has(owner)) this.#owners.delete(owner);
    for (const owner of owners) this.#queued.add(owner);
    this.#startQueued();
  }

  #startQueued(): void {
    for (const owner of this.#queued) {
      if (this.#inProgress.size >= HANDOFF.maxOwners) return;
      this.#queued.delete(owner);
      if (this.#inProgress.has(owner) || !this.#canStart(owner)) continue;
      const state = this.#owners.get(owner) ?? {
        after: undefined,
        failures: 0,
        notBeforeMs: 0,
        emptyRounds: 0,
        offeredUnder: undefined,
        ring: undefined,
        displacedSoFar: false,
        hasDisplaced: false,
      };
      if (state.notBeforeMs > this.#deps.clock.monotonicMs()) continue;
      this.#owners.set(owner, state);
      this.#inProgress.add(owner);
      void this.#deliverAll(owner, state).then(() => {
        this.#inProgress.delete(owner);
        this.#startQueued();
      });
    }
  }

  async #deliverAll(owner: NodeId, state: OwnerState): Promise<void> {
    const { store, settings } = this.#deps;
    const round: Round = { delivered: 0, waitingFor: new Set() };
    const ring = this.#deps.ring.current();
    const allowPartial = state.offeredUnder !== ring;
    if (state.ring !== ring) Object.assign(state, { ring, after: undefined });
    while (this.#canStart(owner) && this.#deps.ring.current() === ring) {
      const startMs = this.#deps.clock.monotonicMs();
      const distanceMs = this.#deps.distanceMs(owner);
      const rows = settings.handoffBatchRows * (distanceMs > 0 ? HANDOFF.distantRowsFactor : 1);
      const limits = { rows, bytes: HANDOFF.batchBytes };
      const batch = await store.hintsFor({ owner, after: state.after, limits });
      if (batch.kind === "failed") return this.#onRoundInterrupted(owner, state, round);
      const hasUndecodable = await this.#repairHints(batch.corruptHints, owner);
      if (state.after === undefined) await this.#checkIndex(owner, state, batch);
      if (state.after === undefined) state.displacedSoFar = false;
      const deliveries = await Promise.all(
        batch.hints.map((hint) => this.#delivery.deliver(hint, owner, allowPartial)),
      );
      const results = deliveries.map(({ status }) => status);
      const durationMs = this.#deps.clock.monotonicMs() - startMs;
      const kind = this.#isFormerMember(owner) ? "orphaned_hints_sent" : "hints_sent";
      if (results.length > 0) this.#deps.observer.event({ kind, peerId: owner, results, durationMs });
      if (state.after === undefined) state.passStartedMs = startMs;
      if (results.some((result) => result !== "delivered")) state.passStartedMs = undefined;
      if (hasUndecodable) state.passStartedMs = undefined;
      if (batch.next === undefined) state.deliveredUpToMs = state.passStartedMs ?? state.deliveredUpToMs;
      state.after = batch.next;
      if (recordDeliveries(deliveries, round) > 0) state.failures = 0;
      if (round.waitingFor.size > 0) state.displacedSoFar = true;
      if (!canContinue(results)) return this.#onRoundInterrupted(owner, state, round);
      if (batch.next === undefined) {
        state.offeredUnder = ring;
        state.hasDisplaced = state.displacedSoFar;
        return this.#onRoundCompleted(owner, state, round);
      }
      await this.#deps.throttle.afterStep(startMs, distanceMs);
    }
    this.#onRoundInterrupted(owner, state, round);
  }

  /** Repairs rows whose list of owners is unreadable. */
  async #repairUnreadable(): Promise<void> {
    const limits = { rows: this.#deps.settings.handoffBatchRows, bytes: HANDOFF.batchBytes };
    const batch = await this.#deps.store.hintsFor({ owner: NO_OWNER, after: undefined, limits });
    if (batch.kind === "read") await this.#repairHints(batch.corruptHints, NO_OWNER);
  }

  /**
   * A corrupt index can skip rows. If two consecutive rounds find no hint although the count is positive, a
   * write in flight cannot be the explanation, so the index is repaired.
   */
  async #checkIndex(
    owner: NodeId,
    state: OwnerState,
    { hints, corruptHints: corrupt }: HintsRead,
  ): Promise<void> {
    const isUnexpectedlyEmpty = hints.length + corrupt.length === 0 && this.#deps.store.hintCount(owner) > 0;
    state.emptyRounds = isUnexpectedlyEmpty ? state.emptyRounds + 1 : 0;
    if (state.emptyRounds < 2) return;
    state.emptyRounds = 0;
    await this.#deps.store.repairHint({ position: CORRUPT_INDEX_POSITION, owner });
  }

  /** Returns whether one of the hints stays undelivered because its record is undecodable. */
  async #repairHints(corrupt: readonly CorruptHint[], owner: NodeId): Promise<boolean> {
    let hasUndecodable = false;
    for (const { position, database } of corrupt) {
      if (database === "data") this.#deps.onCorruptRow(position);
      const result = await this.#deps.store.repairHint({ position, owner });
      if (result.kind === "ok") continue;
      if (result.code === "hint_lost") this.#deps.onLost({ position, owner });
      hasUndecodable ||= result.code === "undecodable_row";
      if (result.code === "storage_lost") break;
    }
    return hasUndecodable;
  }

  #onRoundCompleted(owner: NodeId, state: OwnerState, round: Round): void {
    const { delivered, waitingFor } = round;
    if (waitingFor.size > 0) return this.#onRoundInterrupted(owner, state, round);
    state.failures = 0;
    if (delivered === 0) return;
    if (this.#isFormerMember(owner) || !this.#deps.isReachable(owner))
      return this.#deps.observer.event({ kind: "orphaned_hints_delivered", peerId: owner, delivered });
    this.#deps.observer.event({ kind: "handoff_completed", peerId: owner, delivered });
    this.#deps.onCompleted(owner);
    // A hint that changed during delivery is still there, and need not wait for the next scan.
    if (this.#deps.store.hintCount(owner) > 0) this.deliverSoon(owner);
  }

  #onRoundInterrupted(owner: NodeId, state: OwnerState, { delivered, waitingFor }: Round): void {
    state.failures += 1;
    // Waiting for the next scan already accounts for one interval of the backoff.
    const intervalMs = this.#deps.settings.handoffIntervalMs;
    const waitMs = backoffMs(state.failures, intervalMs, intervalMs + HANDOFF.maxBackoffMs) - intervalMs;
    state.notBeforeMs = this.#deps.clock.monotonicMs() + waitMs;
    if (!this.#isFormerMember(owner) && waitingFor.size === 0)
      return this.#deps.observer.event({ kind: "handoff_interrupted", peerId: owner, delivered });
    const logged = [...waitingFor].slice(0, MAX_LOGGED_NODES);
    this.#deps.observer.event({
      kind: "orphaned_hints_pending",
      peerId: owner,
      delivered,
      waitingFor: logged,
    });
  }

  /**
   * Whether a round can start. It always can for orphaned hints, since each checks the current owners itself.
   */
  #canStart(owner: NodeId): boolean {
    const ring = this.#deps.ring.current();
    if (ring === undefined || isEvicted(ring, this.#deps.self)) return false;
    if (this.#isFormerMember(owner)) return true;
    if (owner === this.#deps.self || !isMember(owner, this.#deps.ring)) return false;
    return this.#deps.isReachable(owner) || this.#mayHaveDisplaced(owner);
  }

  /**
   * Whether some hints for an unreachable member may now be displaced. They are scanned once per ring, and
   * again only if some were found.
   */
  #mayHaveDisplaced(owner: NodeId): boolean {
    const { ring, store } = this.#deps;
    if (store.hintCount(owner) === 0) return false;
    const state = this.#owners.get(owner);
    return state === undefined || state.offeredUnder !== ring.current() || state.hasDisplaced;
  }

  /** Whether the owner is not a member. False without a ring, because that is then unknown. */
  #isFormerMember(owner: NodeId): boolean {
    return this.#deps.ring.current() !== undefined && !isMember(owner, this.#deps.ring);
  }
}

const MAX_LOGGED_NODES = 8;

function recordDeliveries(deliveries: readonly Delivery[], round: Round): number {
  const delivered = deliveries.filter(({ status }) => status === "delivered").length;
  round.delivered += delivered;
  for (const { waitingFor } of deliveries) for (const node of waitingFor) round.waitingFor.add(node);
  return delivered;
}

export interface HintDeliveryDeps extends Runtime {
  readonly ring: RoutingRing;
  readonly store: HintStore;
  /** Stores a record locally, for when this node is itself an owner of an orphaned hint. Has a timeout. */
  readonly storeLocally: ReplicaStore["store"];
  /** Whether this node's files may have deleted values (recovery/stale-data.ts). */
  readonly isStale: () => boolean;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
}

/**
 * The result of one delivery attempt:
 *
 * - "rejected": the owner will never accept the hint. It must not block other hints.
 * - "failed": the owner did not respond or could not store the record right now.
 * - "delete_failed": the owner has the record, but deleting the local hint failed or timed out.
 * - "record_lost": a hint marker whose record no longer exists was deleted.
 * - "waiting": not all recipients are connected, or the owner has the record but the node that is gaining the
 *   partition does not.
 */
export type HintResult = SendStatus | "delete_failed" | "record_lost" | "waiting";

/** The result of sending a hint to one node. */
type SendStatus = "delivered" | "rejected" | "failed";

const PERMANENT_ERRORS: ReadonlySet<StoreErrorCode> = new Set([
  "invalid_record",
  "undecodable_row",
  "key_collision",
  "record_too_large",
]);

export function toSendStatus(stored: StoreResult): SendStatus {
  if (stored.kind === "ok") return "delivered";
  return PERMANENT_ERRORS.has(stored.code) ? "rejected" : "failed";
}

/** Combines the results of all recipients. A hint that was sent to no node has not been delivered. */
function combineStatuses(results: readonly SendStatus[]): SendStatus {
  if (results.length === 0 || results.includes("failed")) return "failed";
  return results.includes("rejected") ? "rejected" : "delivered";
}

/** Whether the next batch can follow immediately. */
function canContinue(results: readonly HintResult[]): boolean {
  return !results.includes("failed") && !results.includes("delete_failed");
}

export interface Delivery {
  readonly status: HintResult;
  /** The nodes that have not acknowledged the hint yet. Empty if it is waiting only for its own owner. */
  readonly waitingFor: readonly NodeId[];
}

export class HintDelivery {
  readonly #deps: HintDeliveryDeps;

  constructor(deps: HintDeliveryDeps) {
    this.#deps = deps;
  }

  /**
   * Sends one hint to all its recipients, and then has the writer remove the owner from the hint
   * (storage/writer/hints.ts).
   *
   * Invariant: an owner is removed from a hint only after each recipient (`findRecipients`) has acknowledged
   * exactly that record from stable storage. If the ring has changed in the meantime and adds recipients, the
   * hint stays.
   *
   * @param allowPartial whether to send the hint to the connected owners even if others are down
   */
  async deliver(hint: PendingHint, owner: NodeId, allowPartial: boolean): Promise<Delivery> {
    const { position, record } = hint;
    if (record === undefined) return { status: await this.#dropHintMarker(hint, owner), waitingFor: [] };
    const { ring } = this.#deps;
    const recipients = findRecipients(owner, position, ring);
    const isForOwner = recipients[0] === owner && !isForgotten(ring.current(), owner);
    if (isForOwner && this.#isUnreachable(owner)) return { status: "waiting", waitingFor: [] };
    const unreachable = recipients.filter((recipient) => this.#isUnreachable(recipient));
    // Reads go to the hint's owner, so the owner does not wait for the node that is gaining the partition.
    if (unreachable.length > 0 && !allowPartial && !isForOwner)
      return { status: "waiting", waitingFor: unreachable };
    const targets = recipients.filter((recipient) => !unreachable.includes(recipient));
    const results = await Promise.all(targets.map((recipient) => this.#send(recipient, position, record)));
    const undelivered = [...unreachable, ...targets.filter((_, i) => results[i] !== "delivered")];
    const waitingFor = undelivered.filter((recipient) => !isForOwner || recipient !== owner);
    const status = isForOwner ? results[0]! : combineStatuses(results);
    // The owner has the record, so the gaining node delays only this hint and not the ones after it.
    if (status === "delivered" && waitingFor.length > 0) return { status: "waiting", waitingFor };
    if (status !== "delivered") return { status, waitingFor };
    const others = findRecipients(owner, position, ring).filter(
      (recipient) => !recipients.includes(recipient),
    );
    if (others.length > 0) return { status: "failed", waitingFor: others };
    return { status: (await this.#deleteHint(hint, owner)) ? "delivered" : "delete_failed", waitingFor };
  }

  /** Retries while the send queue is full of other hints, because the next round may be minutes away. */
  async #send(recipient: NodeId, position: Uint8Array, record: Uint8Array, attempt = 1): Promise<SendStatus> {
    const { self, storeLocally, ring, rpc } = this.#deps;
    const current = ring.current();
    // An evicted node must not send hints, so nothing may yield between this check and the send. Example: this node
    // reads a hint and is then evicted, and the members purge the key's tombstone without asking it. Sent under the new
    // ring, the hint would bring the value back.
    if (current === undefined || isEvicted(current, self)) return "failed";
    // The stale-data gate covers only peers. In data.db, a stale hint would outlast the quarantine of hints.db.
    if (this.#deps.isStale()) return "failed";
    if (recipient === self) return toSendStatus(await storeLocally({ position, record, hintFor: [] }));
    const options = {
      timeoutMs: HANDOFF.acknowledgeTimeoutMs * this.#deps.timeoutScale,
      priority: "bulk",
    } as const;
    const body = { position, record, hintFor: [], isHandoff: true } as const;
    const { status, response } = await rpc.call(
      recipient,
      REPLICATE,
      { ringVersion: current, body },
      options,
    );
    if (status === "not_sent") {
      if (attempt === HANDOFF.maxSendAttempts || this.#isUnreachable(recipient)) return "failed";
      await sleep(HANDOFF.sendRetryMs, this.#deps.timers);
      return this.#send(recipient, position, record, attempt + 1);
    }
    return response === undefined || isRingOutdated(response) ? "failed" : toSendStatus(response);
  }

  /** Deletes a hint marker whose record is lost. If other owners have the record, anti-entropy repairs it. */
  async #dropHintMarker(hint: PendingHint, owner: NodeId): Promise<HintResult> {
    if (!(await this.#deleteHint(hint, owner))) return "delete_failed";
    this.#deps.observer.event({ kind: "hint_marker_dropped", peerId: owner });
    return "record_lost";
  }

  async #deleteHint({ position, digest }: PendingHint, owner: NodeId): Promise<boolean> {
    return (await this.#deps.store.deleteHint({ position, digest, owner })).kind === "ok";
  }

  #isUnreachable(recipient: NodeId): boolean {
    return recipient !== this.#deps.self && !this.#deps.isReachable(recipient);
  }
}

/**
 * Returns the nodes that must have the record before the hint for `owner` can be deleted:
 *
 * - If `owner` owns the partition: that node first, followed by any nodes that a ring change is moving the
 *   partition to.
 * - If it no longer owns the partition, has left the ring or is forgotten: all owners before and after the current
 *   change, possibly including this node. One would not be enough, because a write that W nodes acknowledged would then
 *   depend on a single disk.
 * - Without a ring: none.
 *
 * A node that is gaining the partition needs the hint too, because it may already have synced with `owner` and with
 * other owners that lack the write. If only `owner` got the hint, reads after the cutover could miss the write, with no
 * hint left to deliver it.
 */
function findRecipients(owner: NodeId, position: Uint8Array, ring: RoutingRing): readonly NodeId[] {
  const current = ring.current();
  if (current === undefined) return [];
  const partition = partitionOf(position, current.parameters.partitions);
  const owners = writeOwnersOf(ring, partition);
  const isOwner = owners.includes(owner) && !isForgotten(current, owner);
  return isOwner ? [owner, ...findGainingNodes(owner, ring.routes(partition))] : owners;
}

function findGainingNodes(owner: NodeId, { writeSets }: PartitionRoutes): readonly NodeId[] {
  const [before = [], after = []] = writeSets.map(({ owners }) => owners);
  return before.includes(owner) ? after.filter((id) => !before.includes(id)) : [];
}

export function isMember(node: NodeId, ring: RingView): boolean {
  return ring.current()?.members.some(({ id }) => id === node) ?? false;
}

/** Counts the hints for nodes that the ring does not list. These go to the current owners. */
export function countOrphanedHints(byOwner: ReadonlyMap<string, number>, ring: Ring | undefined): number {
  const members = new Set<string>(ring?.members.map(({ id }) => id));
  let orphaned = 0;
  for (const [owner, count] of byOwner) if (!members.has(owner)) orphaned += count;
  return orphaned;
}
