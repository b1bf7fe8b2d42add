import type { NodeId } from "../node-id.ts";
import {
  FIRST_PLACE,
  type HintBatch,
  type HintPlace,
  type HintStore,
  type KeptHint,
  NO_OWNER,
  type RottenHint,
} from "../ports/node-store.ts";
import type { ReplicaStore, Stored, StoreFailureCode } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import {
  keepersOf,
  type KeepersRing,
  type PartitionRoutes,
  type RingState,
} from "../ring/preference-list.ts";
import { isGivenUp, partitionOf, type Ring } from "../ring/ring.ts";
import { isStale, REPLICATE } from "../rpc/replica-endpoints.ts";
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
 * hints then wait until all owners are connected.
 */


export interface HintedHandoffDeps extends HintDeliveryDeps {
  readonly settings: NodeSettings;
  readonly throttle: Throttle;
  /** Called when hints were delivered to this owner and no deliverable ones remain. */
  readonly onCompleted: (owner: NodeId) => void;
  /** Called when a hint for this owner is corrupt and cannot be delivered. */
  readonly onLost: (place: HintPlace) => void;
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
  /** How many owners are served concurrently, which is also the number of batches in memory. */
  maxOwners: 4,
  acknowledgeTimeoutMs: 10_000,
  /** How often to try sending a record while the send queue is full, and the delay between attempts. */
  triesToSend: 10,
  roomMs: 100,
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
  vainRounds: number;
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
}

/** The progress of the current round. */
interface Round {
  delivered: number;
  readonly waitingFor: Set<NodeId>;
}

type HintsRead = Extract<HintBatch, { status: "read" }>;

export class HintedHandoff {
  readonly #parts: HintedHandoffDeps;
  readonly #delivery: HintDelivery;
  readonly #owners = new Map<NodeId, OwnerState>();
  /** Owners that are queued until fewer than `maxOwners` are being served. */
  readonly #due = new Set<NodeId>();
  readonly #underWay = new Set<NodeId>();

  constructor(parts: HintedHandoffDeps) {
    this.#parts = parts;
    this.#delivery = new HintDelivery(parts);
  }

  /** Runs until the process exits. */
  start(): void {
    every(this.#parts.settings.handoffIntervalMs, this.#parts.timers, () => this.#scan());
  }

  /**
   * Schedules delivery to a peer that has just connected or has just accepted hints. Resets its backoff,
   * because earlier failures say nothing about the process that is running now.
   */
  deliverSoon(peer: NodeId): void {
    const { minSettleMs, maxSettleMs } = HANDOFF;
    const { timers, random } = this.#parts;
    timers.after(minSettleMs + random.below(maxSettleMs - minSettleMs), () => {
      const owner = this.#owners.get(peer);
      if (owner !== undefined) Object.assign(owner, { failures: 0, notBeforeMs: 0 });
      this.#due.add(peer);
      this.#beginDue();
    });
  }

  #scan(): void {
    void this.#mendUnreadable();
    const members = this.#parts.ring.current()?.members ?? [];
    const orphaning = this.#parts.store.hintOwners().filter((owner) => this.#isOrphaning(owner));
    const owners = new Set([...members.map(({ id }) => id), ...orphaning]);
    for (const owner of this.#owners.keys()) if (!owners.has(owner)) this.#owners.delete(owner);
    for (const owner of owners) this.#due.add(owner);
    this.#beginDue();
  }

  #beginDue(): void {
    for (const owner of this.#due) {
      if (this.#underWay.size >= HANDOFF.maxOwners) return;
      this.#due.delete(owner);
      if (this.#underWay.has(owner) || !this.#mayBegin(owner)) continue;
      const state = this.#owners.get(owner) ?? {
        after: undefined,
        failures: 0,
        notBeforeMs: 0,
        vainRounds: 0,
        offeredUnder: undefined,
        ring: undefined,
        displacedSoFar: false,
        hasDisplaced: false,
      };
      if (state.notBeforeMs > this.#parts.clock.monotonicMs()) continue;
      this.#owners.set(owner, state);
      this.#underWay.add(owner);
      void this.#deliverAll(owner, state).then(() => {
        this.#underWay.delete(owner);
        this.#beginDue();
      });
    }
  }

  async #deliverAll(owner: NodeId, state: OwnerState): Promise<void> {
    const { store, settings } = this.#parts;
    const round: Round = { delivered: 0, waitingFor: new Set() };
    const ring = this.#parts.ring.current();
    const toSome = state.offeredUnder !== ring;
    if (state.ring !== ring) Object.assign(state, { ring, after: undefined });
    while (this.#mayBegin(owner) && this.#parts.ring.current() === ring) {
      const startMs = this.#parts.clock.monotonicMs();
      const limits = { rows: settings.handoffBatchRows, bytes: HANDOFF.batchBytes };
      const batch = await store.hintsFor({ owner, after: state.after, limits });
      if (batch.status === "failed") return this.#interrupted(owner, state, round);
      await this.#mend(batch.rotten, owner);
      if (state.after === undefined) await this.#lookCloser(owner, state, batch);
      if (state.after === undefined) state.displacedSoFar = false;
      const deliveries = await Promise.all(
        batch.hints.map((hint) => this.#delivery.deliver(hint, owner, toSome)),
      );
      const fates = deliveries.map(({ fate }) => fate);
      const durationMs = this.#parts.clock.monotonicMs() - startMs;
      const kind = this.#isOrphaning(owner) ? "orphaned_hints_sent" : "hints_sent";
      if (fates.length > 0) this.#parts.observer.event({ kind, peerId: owner, fates, durationMs });
      state.after = batch.next;
      if (recordDeliveries(deliveries, round) > 0) state.failures = 0;
      if (round.waitingFor.size > 0) state.displacedSoFar = true;
      if (!mayGoOn(fates)) return this.#interrupted(owner, state, round);
      if (batch.next === undefined) {
        state.offeredUnder = ring;
        state.hasDisplaced = state.displacedSoFar;
        return this.#completed(owner, state, round);
      }
      await this.#parts.throttle.afterStep(startMs);
    }
    this.#interrupted(owner, state, round);
  }

  /** Repairs rows whose list of owners is unreadable. */
  async #mendUnreadable(): Promise<void> {
    const limits = { rows: this.#parts.settings.handoffBatchRows, bytes: HANDOFF.batchBytes };
    const batch = await this.#parts.store.hintsFor({ owner: NO_OWNER, after: undefined, limits });
    if (batch.status === "read") await this.#mend(batch.rotten, NO_OWNER);
  }

  /**
   * A corrupt index can skip rows. If two consecutive rounds find no hint although the count is positive, a
   * write in flight cannot be the explanation, so the index is repaired.
   */
  async #lookCloser(owner: NodeId, state: OwnerState, { hints, rotten }: HintsRead): Promise<void> {
    const isVain = hints.length + rotten.length === 0 && this.#parts.store.hintsCounted(owner) > 0;
    state.vainRounds = isVain ? state.vainRounds + 1 : 0;
    if (state.vainRounds < 2) return;
    state.vainRounds = 0;
    await this.#parts.store.mendHint({ position: FIRST_PLACE, owner });
  }

  async #mend(rotten: readonly RottenHint[], owner: NodeId): Promise<void> {
    for (const { position, database } of rotten) {
      if (database === "data") this.#parts.onCorruptRow(position);
      const mended = await this.#parts.store.mendHint({ position, owner });
      if (mended.ok) continue;
      if (mended.code === "hint_lost") this.#parts.onLost({ position, owner });
      if (mended.code === "storage_lost") return;
    }
  }

  #completed(owner: NodeId, state: OwnerState, round: Round): void {
    const { delivered, waitingFor } = round;
    if (waitingFor.size > 0) return this.#interrupted(owner, state, round);
    state.failures = 0;
    if (delivered === 0) return;
    if (this.#isOrphaning(owner) || !this.#parts.isReachable(owner))
      return this.#parts.observer.event({ kind: "orphaned_hints_delivered", peerId: owner, delivered });
    this.#parts.observer.event({ kind: "handoff_completed", peerId: owner, delivered });
    this.#parts.onCompleted(owner);
    // A hint that changed during delivery is still there, and need not wait for the next scan.
    if (this.#parts.store.hintsCounted(owner) > 0) this.deliverSoon(owner);
  }

  #interrupted(owner: NodeId, state: OwnerState, { delivered, waitingFor }: Round): void {
    state.failures += 1;
    // Waiting for the next scan already accounts for one interval of the backoff.
    const intervalMs = this.#parts.settings.handoffIntervalMs;
    const waitMs = backoffMs(state.failures, intervalMs, intervalMs + HANDOFF.maxBackoffMs) - intervalMs;
    state.notBeforeMs = this.#parts.clock.monotonicMs() + waitMs;
    if (!this.#isOrphaning(owner) && waitingFor.size === 0)
      return this.#parts.observer.event({ kind: "handoff_interrupted", peerId: owner, delivered });
    const told = [...waitingFor].slice(0, MAX_TOLD);
    this.#parts.observer.event({ kind: "orphaned_hints_pending", peerId: owner, delivered, waitingFor: told });
  }

  /**
   * Whether a round can start. It always can for orphaned hints, since each checks the current owners itself.
   */
  #mayBegin(owner: NodeId): boolean {
    const ring = this.#parts.ring.current();
    if (ring === undefined || isGivenUp(ring, this.#parts.self)) return false;
    if (this.#isOrphaning(owner)) return true;
    if (owner === this.#parts.self || !isMember(owner, this.#parts.ring)) return false;
    return this.#parts.isReachable(owner) || this.#mayHaveDisplaced(owner);
  }

  /**
   * Whether some hints for an unreachable member may now be displaced. They are scanned once per ring, and
   * again only if some were found.
   */
  #mayHaveDisplaced(owner: NodeId): boolean {
    const { ring, store } = this.#parts;
    if (store.hintsCounted(owner) === 0) return false;
    const state = this.#owners.get(owner);
    return state === undefined || state.offeredUnder !== ring.current() || state.hasDisplaced;
  }

  /** Whether the owner is not a member. False without a ring, because that is then unknown. */
  #isOrphaning(owner: NodeId): boolean {
    return this.#parts.ring.current() !== undefined && !isMember(owner, this.#parts.ring);
  }
}

/** The maximum number of members listed in one log line. */
const MAX_TOLD = 8;

/** Returns the number of hints delivered. */
function recordDeliveries(deliveries: readonly Delivery[], round: Round): number {
  const delivered = deliveries.filter(({ fate }) => fate === "delivered").length;
  round.delivered += delivered;
  for (const { waitingFor } of deliveries) for (const node of waitingFor) round.waitingFor.add(node);
  return delivered;
}

export interface HintDeliveryDeps extends Runtime {
  readonly ring: KeepersRing;
  readonly store: HintStore;
  /** Stores a record locally, for when this node is itself an owner of an orphaned hint. Has a timeout. */
  readonly keepOwn: ReplicaStore["store"];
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
export type HintFate = AnswerFate | "delete_failed" | "record_lost" | "waiting";

/** The result of sending a hint to one node. */
type AnswerFate = "delivered" | "refused" | "failed";

const NEVER: ReadonlySet<StoreFailureCode> = new Set(["invalid_record", "key_collision", "record_too_large"]);

export function fateOfAnswer(stored: Stored): AnswerFate {
  if (stored.ok) return "delivered";
  return NEVER.has(stored.code) ? "refused" : "failed";
}

/** Combines the results of all recipients. A hint that was sent to no node has not been delivered. */
function fateOfAnswers(fates: readonly AnswerFate[]): AnswerFate {
  if (fates.length === 0 || fates.includes("failed")) return "failed";
  return fates.includes("refused") ? "refused" : "delivered";
}

/** Whether the next batch can follow immediately. */
function mayGoOn(fates: readonly HintFate[]): boolean {
  return !fates.includes("failed") && !fates.includes("delete_failed");
}

export interface Delivery {
  readonly fate: HintFate;
  /** The nodes that have not acknowledged the hint yet. Empty if it is waiting only for its own owner. */
  readonly waitingFor: readonly NodeId[];
}

export class HintDelivery {
  readonly #parts: HintDeliveryDeps;

  constructor(parts: HintDeliveryDeps) {
    this.#parts = parts;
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
  async deliver(hint: KeptHint, owner: NodeId, toSome: boolean): Promise<Delivery> {
    const { position, record } = hint;
    if (record === undefined) return { fate: await this.#dropMarker(hint, owner), waitingFor: [] };
    const { ring } = this.#parts;
    const recipients = recipientsOf(owner, position, ring);
    const isForOwner = recipients[0] === owner;
    if (isForOwner && this.#isAway(owner)) return { fate: "waiting", waitingFor: [] };
    const away = recipients.filter((recipient) => this.#isAway(recipient));
    // Reads go to the hint's owner, so the owner does not wait for the node that is gaining the partition.
    if (away.length > 0 && !toSome && !isForOwner) return { fate: "waiting", waitingFor: away };
    const asked = recipients.filter((recipient) => !away.includes(recipient));
    const fates = await Promise.all(asked.map((recipient) => this.#give(recipient, position, record)));
    const unserved = [...away, ...asked.filter((_, i) => fates[i] !== "delivered")];
    const waitingFor = unserved.filter((recipient) => recipient !== owner);
    const fate = isForOwner ? fates[0]! : fateOfAnswers(fates);
    // The owner has the record, so the gaining node delays only this hint and not the ones after it.
    if (fate === "delivered" && waitingFor.length > 0) return { fate: "waiting", waitingFor };
    if (fate !== "delivered") return { fate, waitingFor };
    const others = recipientsOf(owner, position, ring).filter((recipient) => !recipients.includes(recipient));
    if (others.length > 0) return { fate: "failed", waitingFor: others };
    return { fate: (await this.#isForgotten(hint, owner)) ? "delivered" : "delete_failed", waitingFor };
  }

  /** Retries while the send queue is full of other hints, because the next round may be minutes away. */
  async #give(recipient: NodeId, position: Uint8Array, record: Uint8Array, tries = 1): Promise<AnswerFate> {
    const { self, keepOwn, ring, rpc } = this.#parts;
    const current = ring.current();
    // Checked synchronously with the send. After an eviction, members may have purged this key's tombstone.
    if (current === undefined || isGivenUp(current, self)) return "failed";
    if (recipient === self) return fateOfAnswer(await keepOwn({ position, record, hintFor: [] }));
    const options = { timeoutMs: HANDOFF.acknowledgeTimeoutMs, lane: "bulk" } as const;
    const body = { position, record, hintFor: [], handedOver: true } as const;
    const { status, response } = await rpc.call(recipient, REPLICATE, { planned: current, body }, options);
    if (status === "not_sent") {
      if (tries === HANDOFF.triesToSend || this.#isAway(recipient)) return "failed";
      await sleep(HANDOFF.roomMs, this.#parts.timers);
      return this.#give(recipient, position, record, tries + 1);
    }
    return response === undefined || isStale(response) ? "failed" : fateOfAnswer(response);
  }

  /** Deletes a hint marker whose record is lost. If other owners have the record, anti-entropy repairs it. */
  async #dropMarker(hint: KeptHint, owner: NodeId): Promise<HintFate> {
    if (!(await this.#isForgotten(hint, owner))) return "delete_failed";
    this.#parts.observer.event({ kind: "hint_marker_dropped", peerId: owner });
    return "record_lost";
  }

  async #isForgotten({ position, digest }: KeptHint, owner: NodeId): Promise<boolean> {
    return (await this.#parts.store.forgetHint({ position, digest, owner })).ok;
  }

  #isAway(recipient: NodeId): boolean {
    return recipient !== this.#parts.self && !this.#parts.isReachable(recipient);
  }
}

/**
 * Returns the nodes that must have the record before the hint for `owner` can be deleted:
 *
 * - If `owner` owns the partition: that node first, followed by any nodes that a ring change is moving the
 *   partition to.
 * - If it no longer owns the partition or has left the ring: all owners before and after the current change,
 *   possibly including this node. One would not be enough, because a write that W nodes acknowledged would
 *   then depend on a single disk.
 * - Without a ring: none.
 *
 * A node that is gaining the partition needs the hint because it may already have synced with `owner` and
 * with no other node that has the write. After the cutover, reads would then miss the write even though no
 * hint is left.
 */
function recipientsOf(owner: NodeId, position: Uint8Array, ring: KeepersRing): readonly NodeId[] {
  const current = ring.current();
  if (current === undefined) return [];
  const partition = partitionOf(position, current.parameters.partitions);
  const owners = keepersOf(ring, partition);
  return owners.includes(owner) ? [owner, ...gainingBeside(owner, ring.routes(partition))] : owners;
}

function gainingBeside(owner: NodeId, { writeSets }: PartitionRoutes): readonly NodeId[] {
  const [before = [], after = []] = writeSets.map(({ owners }) => owners);
  return before.includes(owner) ? after.filter((id) => !before.includes(id)) : [];
}

export function isMember(node: NodeId, ring: RingState): boolean {
  return ring.current()?.members.some(({ id }) => id === node) ?? false;
}

/** Counts the hints for nodes that the ring does not list. These go to the current owners. */
export function orphanedHints(byOwner: ReadonlyMap<string, number>, ring: Ring | undefined): number {
  const members = new Set<string>(ring?.members.map(({ id }) => id));
  let orphaned = 0;
  for (const [owner, count] of byOwner) if (!members.has(owner)) orphaned += count;
  return orphaned;
}
