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
 * Hinted handoff (Dynamo §4.6): a node delivers what it keeps for others as soon as they are back. Every
 * 10 s, and when an owner connects, it reads the owner's hints in batches. It sends them as ordinary records,
 * and the owner merges them.
 *
 * After a crash, a lost answer or a newer write, the hint stays and is delivered again. Merging it twice
 * changes nothing. hinted-handoff.ts says when a hint can be removed.
 *
 * An owner gets one batch at a time. Few owners get batches at once, with pauses in between. A batch that
 * failed is skipped until the next round, so no record can hold up those behind it.
 *
 * Orphans are hints for nodes that are no longer members. They go to the current owners of their partitions.
 * So do hints for a member that no longer owns the partition, whether it is connected or not. If some of
 * those owners are away, the others get these hints once. After that, the hints wait until all owners are
 * connected.
 */
export interface HintedHandoffDeps extends HintDeliveryDeps {
  readonly settings: NodeSettings;
  readonly throttle: Throttle;
  /** Called when something was delivered to this owner, and nothing is left that could be. */
  readonly onCompleted: (owner: NodeId) => void;
  /** Called when the copy for this owner has rotted, so that it cannot be delivered. */
  readonly onLost: (place: HintPlace) => void;
  /** Called when a row of this node's own data failed its check. */
  readonly onCorruptRow: (position: Uint8Array) => void;
}

export const HANDOFF = {
  /** From a connection to its first batch. The bulk connection comes second, and not all begin at once. */
  minSettleMs: 200,
  maxSettleMs: 700,
  /** Size of one batch. Only one is in flight for each owner: far below a peer's window. */
  batchBytes: 1024 * 1024,
  /** Owners that are delivered to at once. The memory in use is this number of batches. */
  maxOwners: 4,
  acknowledgeTimeoutMs: 10_000,
  /** How often a record is offered to a connection that is full, and the pause in between. */
  triesToSend: 10,
  roomMs: 100,
  maxBackoffMs: 60_000,
} as const;

interface OwnerState {
  /** Where the next batch begins; undefined: at the first hint. */
  after: Uint8Array | undefined;
  /** Rounds in a row in which nothing was acknowledged. */
  failures: number;
  notBeforeMs: number;
  /** Rounds in a row that began at the first hint and found no hint, though some are counted. */
  vainRounds: number;
  /** The ring under which all hints were read, and offered to the connected owners. */
  offeredUnder: Ring | undefined;
  /** The ring of the rounds so far. With another ring, they begin at the first hint. */
  ring: Ring | undefined;
  /**
   * True if some hints wait for other nodes than the owner. The first is about hints before `after`, the
   * second about all hints in the last full round.
   */
  displacedSoFar: boolean;
  hasDisplaced: boolean;
}

/** The result of a round so far. */
interface Round {
  delivered: number;
  readonly waitingFor: Set<NodeId>;
}

type HintsRead = Extract<HintBatch, { status: "read" }>;

export class HintedHandoff {
  readonly #parts: HintedHandoffDeps;
  readonly #delivery: HintDelivery;
  readonly #owners = new Map<NodeId, OwnerState>();
  /** Owners that get their hints as soon as fewer than `maxOwners` others do. */
  readonly #due = new Set<NodeId>();
  readonly #underWay = new Set<NodeId>();

  constructor(parts: HintedHandoffDeps) {
    this.#parts = parts;
    this.#delivery = new HintDelivery(parts);
  }

  /** Runs until the process ends. */
  start(): void {
    every(this.#parts.settings.handoffIntervalMs, this.#parts.timers, () => this.#scan());
  }

  /**
   * For a peer that has just connected, or has just taken hints. Ends its backoff: earlier failures say
   * nothing about the process that is there now.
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

  /** Repairs rows whose owners cannot be read. */
  async #mendUnreadable(): Promise<void> {
    const limits = { rows: this.#parts.settings.handoffBatchRows, bytes: HANDOFF.batchBytes };
    const batch = await this.#parts.store.hintsFor({ owner: NO_OWNER, after: undefined, limits });
    if (batch.status === "read") await this.#mend(batch.rotten, NO_OWNER);
  }

  /**
   * The order of an index may have rotted, so that it skips rows. If two rounds in a row find no hint, the
   * reason is not a write under way.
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
    // A hint that changed while it was delivered is still there. It need not wait for the next scan.
    if (this.#parts.store.hintsCounted(owner) > 0) this.deliverSoon(owner);
  }

  #interrupted(owner: NodeId, state: OwnerState, { delivered, waitingFor }: Round): void {
    state.failures += 1;
    // The wait for the next scan is already one interval of the backoff.
    const intervalMs = this.#parts.settings.handoffIntervalMs;
    const waitMs = backoffMs(state.failures, intervalMs, intervalMs + HANDOFF.maxBackoffMs) - intervalMs;
    state.notBeforeMs = this.#parts.clock.monotonicMs() + waitMs;
    if (!this.#isOrphaning(owner) && waitingFor.size === 0)
      return this.#parts.observer.event({ kind: "handoff_interrupted", peerId: owner, delivered });
    const told = [...waitingFor].slice(0, MAX_TOLD);
    this.#parts.observer.event({ kind: "orphaned_hints_pending", peerId: owner, delivered, waitingFor: told });
  }

  /** True if a round can begin. For an orphan it always can: each hint checks the current owners itself. */
  #mayBegin(owner: NodeId): boolean {
    const ring = this.#parts.ring.current();
    if (ring === undefined || isGivenUp(ring, this.#parts.self)) return false;
    if (this.#isOrphaning(owner)) return true;
    if (owner === this.#parts.self || !isMember(owner, this.#parts.ring)) return false;
    return this.#parts.isReachable(owner) || this.#mayHaveDisplaced(owner);
  }

  /**
   * True if some hints for an absent member may be for other nodes by now. They are looked for once a ring,
   * and again only if there are any.
   */
  #mayHaveDisplaced(owner: NodeId): boolean {
    const { ring, store } = this.#parts;
    if (store.hintsCounted(owner) === 0) return false;
    const state = this.#owners.get(owner);
    return state === undefined || state.offeredUnder !== ring.current() || state.hasDisplaced;
  }

  /** True if the owner is not a member. Without a ring, this is unknown and false. */
  #isOrphaning(owner: NodeId): boolean {
    return this.#parts.ring.current() !== undefined && !isMember(owner, this.#parts.ring);
  }
}

/** How many members one log line names. */
const MAX_TOLD = 8;

/** Returns how many were delivered. */
function recordDeliveries(deliveries: readonly Delivery[], round: Round): number {
  const delivered = deliveries.filter(({ fate }) => fate === "delivered").length;
  round.delivered += delivered;
  for (const { waitingFor } of deliveries) for (const node of waitingFor) round.waitingFor.add(node);
  return delivered;
}

/**
 * Gives one hint to all nodes that must have it, and then removes its owner from the hint. The writer
 * carries that out (storage/writer/hints.ts).
 *
 * Invariant: an owner is removed from a hint only after each of its recipients (`recipientsOf`) has
 * acknowledged exactly that record from stable storage. If the ring has changed meanwhile and names others,
 * the hint stays.
 */
export interface HintDeliveryDeps extends Runtime {
  readonly ring: KeepersRing;
  readonly store: HintStore;
  /** Stores a record as this node's own: it may be a current owner of an orphan. Bounded in time. */
  readonly keepOwn: ReplicaStore["store"];
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
}

/**
 * What happened to one hint:
 *
 * - "refused": its owner will never take it. It must not hold up other hints.
 * - "failed": the owner did not answer, or could not store it now.
 * - "delete_failed": the owner has it, but this node could not remove its hint. Its own disk failed or took
 *   too long.
 * - "record_lost": a marker whose record is gone was removed.
 * - "waiting": not all nodes that must have it are connected. Or its owner has it, but the node that gains
 *   the partition does not.
 */
export type HintFate = AnswerFate | "delete_failed" | "record_lost" | "waiting";

/** What one node's answer says about the hint. */
type AnswerFate = "delivered" | "refused" | "failed";

const NEVER: ReadonlySet<StoreFailureCode> = new Set(["invalid_record", "key_collision", "record_too_large"]);

export function fateOfAnswer(stored: Stored): AnswerFate {
  if (stored.ok) return "delivered";
  return NEVER.has(stored.code) ? "refused" : "failed";
}

/** The fate of a hint that all of them must have. If no node was asked, it was not delivered. */
function fateOfAnswers(fates: readonly AnswerFate[]): AnswerFate {
  if (fates.length === 0 || fates.includes("failed")) return "failed";
  return fates.includes("refused") ? "refused" : "delivered";
}

/** True if the next batch can follow now. */
function mayGoOn(fates: readonly HintFate[]): boolean {
  return !fates.includes("failed") && !fates.includes("delete_failed");
}

export interface Delivery {
  readonly fate: HintFate;
  /** Nodes that have not acknowledged it yet. Empty if the hint waits only for its own owner. */
  readonly waitingFor: readonly NodeId[];
}

export class HintDelivery {
  readonly #parts: HintDeliveryDeps;

  constructor(parts: HintDeliveryDeps) {
    this.#parts = parts;
  }

  /** @param toSome true: if some current owners are away, the hint goes to the connected ones all the same */
  async deliver(hint: KeptHint, owner: NodeId, toSome: boolean): Promise<Delivery> {
    const { position, record } = hint;
    if (record === undefined) return { fate: await this.#dropMarker(hint, owner), waitingFor: [] };
    const { ring } = this.#parts;
    const recipients = recipientsOf(owner, position, ring);
    const isForOwner = recipients[0] === owner;
    if (isForOwner && this.#isAway(owner)) return { fate: "waiting", waitingFor: [] };
    const away = recipients.filter((recipient) => this.#isAway(recipient));
    // Reads ask its owner, so the owner does not wait for the node that gains the partition.
    if (away.length > 0 && !toSome && !isForOwner) return { fate: "waiting", waitingFor: away };
    const asked = recipients.filter((recipient) => !away.includes(recipient));
    const fates = await Promise.all(asked.map((recipient) => this.#give(recipient, position, record)));
    const unserved = [...away, ...asked.filter((_, i) => fates[i] !== "delivered")];
    const waitingFor = unserved.filter((recipient) => recipient !== owner);
    const fate = isForOwner ? fates[0]! : fateOfAnswers(fates);
    // Its owner has it. So the node that gains the partition holds up only this hint, and none behind it.
    if (fate === "delivered" && waitingFor.length > 0) return { fate: "waiting", waitingFor };
    if (fate !== "delivered") return { fate, waitingFor };
    const others = recipientsOf(owner, position, ring).filter((recipient) => !recipients.includes(recipient));
    if (others.length > 0) return { fate: "failed", waitingFor: others };
    return { fate: (await this.#isForgotten(hint, owner)) ? "delivered" : "delete_failed", waitingFor };
  }

  /** If the connection is full with other hints, it waits for room. The next round may be minutes away. */
  async #give(recipient: NodeId, position: Uint8Array, record: Uint8Array, tries = 1): Promise<AnswerFate> {
    const { self, keepOwn, ring, rpc } = this.#parts;
    const current = ring.current();
    // Checked in the same turn as the send. Members may have forgotten by now that this value was deleted.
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

  /** Removes a marker whose record is lost. Other owners may have it, and anti-entropy finds that. */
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
 * The nodes that must have what is kept for `owner` before the hint can be removed:
 *
 * - If `owner` owns the partition: the owner, which comes first. If a ring change moves the partition, also
 *   the nodes that gain it.
 * - If it no longer owns the partition, or has left the ring: all owners, before and after a change under
 *   way. One of them is not enough, because a write that W nodes had acknowledged would depend on a single
 *   disk. This node may be among them.
 * - Without a ring: no node.
 *
 * A node that gains the partition needs the hint for this reason. It may have compared its copies with
 * `owner` already, and with no other node that has the write. After the flip, reads would miss the write,
 * though no hint is left.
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

/** How many hints are for nodes that the ring does not list. They go to the current owners. */
export function orphanedHints(byOwner: ReadonlyMap<string, number>, ring: Ring | undefined): number {
  const members = new Set<string>(ring?.members.map(({ id }) => id));
  let orphaned = 0;
  for (const [owner, count] of byOwner) if (!members.has(owner)) orphaned += count;
  return orphaned;
}
