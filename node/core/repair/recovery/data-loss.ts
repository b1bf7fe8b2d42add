import type { StorePoint } from "../../codec/codec.ts";
import type { NodeId } from "../../node-id.ts";
import type { IdentityStore, KeptIdentity, OpenedStore } from "../../ports/database.ts";
import type { LossReason } from "../../ports/events.ts";
import { drawId, type Runtime } from "../../ports/runtime.ts";
import { keepersOf, type KeepersRing } from "../../ring/preference-list.ts";

/**
 * This node's own recovery. It begins when the node hears of a loss, and ends when the node has pulled every
 * partition from each co-owner. Meanwhile the node takes writes, which count. But its answers to reads are
 * not votes.
 *
 * Invariant: data.db says that the node is recovering, so a restart does not end that. Only a comparison of
 * everything does. A node that told of the loss tells it again until this node says that it is whole. So a
 * crash before data.db is written loses nothing.
 */
export interface OwnRecoveryDeps extends Runtime {
  readonly store: IdentityStore;
  readonly ring: KeepersRing;
  /** Asks anti-entropy to compare with this co-owner soon. */
  readonly compareSoon: (peer: NodeId) => void;
}

type LossSource = "own_files" | "peer";

const RETRY_MS = 1_000;
/** Bounded, because the ring keeper waits for it, and a command that forms a ring waits for the keeper. */
const KEPT_WITHIN_MS = 2_000;

export class OwnRecovery {
  readonly #parts: OwnRecoveryDeps;
  readonly #left: PartitionsLeft;
  #identity: KeptIdentity;
  /** True if data.db says that it is new, and nothing was written yet that says more. */
  #isNew: boolean;
  #isKeeping = false;
  #isKept = true;
  readonly #waiting = new Set<(isKept: boolean) => void>();

  constructor(parts: OwnRecoveryDeps) {
    this.#parts = parts;
    this.#left = new PartitionsLeft(parts.self);
    const { storeId, lostStores, recovering, hasLocalEvidence, isNew } = parts.store.opened();
    this.#isNew = isNew;
    this.#identity = { storeId, lostStores, recovering, hasLocalEvidence };
  }

  get isRecovering(): boolean {
    return this.#identity.recovering;
  }

  /** True if this node is recovering from a loss that it found in its own files. */
  get hasLocalEvidence(): boolean {
    return this.#identity.hasLocalEvidence;
  }

  /** True if this node has all data of the partitions that it owns in its current ring. */
  get hasOwnCopies(): boolean {
    return this.#isKept && (!this.isRecovering || this.awaitsFlip);
  }

  /** True if this is on stable storage, together with the rest of the identity. */
  get isKept(): boolean {
    return this.#isKept;
  }

  /** Resolves to true when `isKept` is true, and to false if the disk takes more than 2 s. Never rejects. */
  kept(): Promise<boolean> {
    if (this.#isKept) return Promise.resolve(true);
    return new Promise((resolve) => {
      const settle = (isKept: boolean): void => {
        cancel();
        this.#waiting.delete(settle);
        resolve(isKept);
      };
      const cancel = this.#parts.timers.after(KEPT_WITHIN_MS, () => settle(false));
      this.#waiting.add(settle);
    });
  }

  /** 0 if this node is not recovering; undefined without a ring. */
  partitionsRemaining(): number | undefined {
    return this.isRecovering ? this.#left.count(this.#parts.ring) : 0;
  }

  /** True if this node is recovering only until a ring change has moved further partitions to it. */
  get awaitsFlip(): boolean {
    const { ring } = this.#parts;
    return this.isRecovering && ring.current() !== undefined && this.#left.peersLeft(ring).length === 0;
  }

  /** Call it after the ring is loaded. Continues what an earlier process began, and checks `remembered`. */
  start(remembered: readonly StorePoint[]): void {
    const opened = this.#parts.store.opened();
    if (this.isRecovering) this.#parts.observer.event({ kind: "recovery_started", reason: "restarted" });
    this.told(remembered, "own_files");
    // A member had a database before. This one is new, so the earlier one is lost.
    const isMember = this.#parts.ring.current() !== undefined;
    if (opened.isNew && isMember && !this.isRecovering)
      this.#lost({ stores: [], isRolledBack: false }, "new_database", "own_files");
    if (this.isRecovering) this.#goOn();
  }

  /** Called before this node's first ring: its new database has lost nothing, and that is written down. */
  hadNoRing(): void {
    if (this.#isNew) this.#keep();
  }

  /** `points`: what a node remembers of this node's acknowledgements. */
  told(points: readonly StorePoint[], source: LossSource): void {
    const loss = lossToldBy(points, this.#parts.store.opened(), this.#identity);
    if (loss === undefined) return;
    this.#lost(loss, loss.isRolledBack ? "rolled_back" : "replaced_database", source);
    this.#goOn();
  }

  /**
   * Called if this node is a member but has no ring. It had one, so its volume has lost something, and
   * perhaps more than the ring. An earlier process without a ring may have made its data.db. Then perhaps no
   * node remembers what was acknowledged.
   */
  lostRing(): void {
    if (!this.isRecovering) this.#lost({ stores: [], isRolledBack: false }, "ring_state_lost", "own_files");
  }

  /** This node holds all that the peer held in these partitions. */
  compared(peer: NodeId, partitions: readonly number[]): void {
    this.#left.compared(peer, partitions);
    this.#endIfWhole();
  }

  ringChanged(): void {
    if (this.isRecovering) this.#goOn();
  }

  #lost(loss: Loss, reason: Exclude<LossReason, "restarted">, source: LossSource): void {
    const newStoreId = (): string => drawId(this.#parts.random);
    const hasLocalEvidence = this.hasLocalEvidence || source === "own_files";
    this.#identity = afterLoss({ ...this.#identity, hasLocalEvidence }, loss, newStoreId);
    this.#parts.observer.event({ kind: "recovery_started", reason });
    this.#keep();
  }

  #goOn(): void {
    if (!this.#endIfWhole())
      for (const peer of this.#left.peersLeft(this.#parts.ring)) this.#parts.compareSoon(peer);
  }

  #endIfWhole(): boolean {
    if (!this.isRecovering || this.#left.count(this.#parts.ring) !== 0) return false;
    this.#identity = { ...this.#identity, recovering: false, hasLocalEvidence: false };
    this.#parts.observer.event({ kind: "recovery_finished" });
    this.#keep();
    return true;
  }

  /** Writes the identity until the written one is the current one. */
  #keep(): void {
    this.#isKept = false;
    this.#isNew = false;
    if (this.#isKeeping) return;
    this.#isKeeping = true;
    const identity = this.#identity;
    void this.#parts.store.keepIdentity(identity).then((stored) => {
      this.#isKeeping = false;
      if (stored.ok && identity === this.#identity) this.#nowKept();
      else if (stored.ok) this.#keep();
      else this.#parts.timers.after(RETRY_MS, () => this.#keep());
    });
  }

  #nowKept(): void {
    this.#isKept = true;
    for (const settle of this.#waiting) settle(true);
  }
}

/**
 * Decides whether a node's store has less than it had, which makes the node "recovering". Dynamo has no such
 * state: a replica that forgot its writes still voted. What others remember of earlier runs is compared with
 * the store as this process opened it. What this run acknowledged says nothing, because it came later.
 *
 * If this node does not know a store, that store is a predecessor that was lost or replaced. If others
 * remember a farther point of its own store than it had when opened, the disk was rolled back. Its next
 * commits would take numbers that were acknowledged already. So the store gets a new identity, and the old
 * one becomes a predecessor too.
 */
interface Loss {
  /** Predecessors that were not known yet, each once. */
  readonly stores: readonly string[];
  readonly isRolledBack: boolean;
}

/** Undefined if nothing is missing, or only what was known to be missing. */
export function lossToldBy(
  points: readonly StorePoint[],
  opened: OpenedStore,
  known: Pick<KeptIdentity, "lostStores">,
): Loss | undefined {
  const stores = new Set<string>();
  let isRolledBack = false;
  for (const { storeId, runId, sequence } of points) {
    if (runId === opened.runId || known.lostStores.includes(storeId)) continue;
    if (storeId === opened.storeId && sequence <= opened.sequence) continue;
    if (storeId === opened.storeId) isRolledBack = true;
    stores.add(storeId);
  }
  return stores.size === 0 ? undefined : { stores: [...stores], isRolledBack };
}

/** If there are more, the oldest are forgotten. No node remembers a disk that was replaced this often. */
const MAX_LOST_STORES = 64;

export function afterLoss(
  identity: KeptIdentity,
  { stores, isRolledBack }: Loss,
  newStoreId: () => string,
): KeptIdentity {
  const lostStores = [...new Set([...identity.lostStores, ...stores])].slice(-MAX_LOST_STORES);
  const storeId = isRolledBack ? newStoreId() : identity.storeId;
  return { storeId, lostStores, recovering: true, hasLocalEvidence: identity.hasLocalEvidence };
}

/**
 * The partitions that a node must still get back after it lost data. A partition is whole again when the node
 * holds all that each co-owner held of it, at some time since this process began. A write that the node had
 * acknowledged is at W nodes. So at least one other owner or stand-in has it. Comparisons count from the
 * start of the process, because the data was lost before that.
 *
 * If a ring change is still moving a partition to this node, the partition counts as left until the node owns
 * it. The flip may rely on what the node said before it lost its data.
 */
export class PartitionsLeft {
  readonly #self: NodeId;
  /** For each partition the co-owners that it was compared with. */
  readonly #compared = new Map<number, Set<NodeId>>();

  constructor(self: NodeId) {
    this.#self = self;
  }

  compared(peer: NodeId, partitions: readonly number[]): void {
    for (const partition of partitions) {
      const peers = this.#compared.get(partition);
      if (peers === undefined) this.#compared.set(partition, new Set([peer]));
      else peers.add(peer);
    }
  }

  /** How many the node owns, or will own after the flip, and has not got back. Undefined without a ring. */
  count(ring: KeepersRing): number | undefined {
    const current = ring.current();
    if (current === undefined) return undefined;
    let left = 0;
    for (let partition = 0; partition < current.parameters.partitions; partition++) {
      const { owners } = ring.preferenceList(partition);
      const isOwner = owners.includes(this.#self);
      if (isOwner ? !this.#isWhole(partition, owners) : this.#isGaining(partition, ring)) left += 1;
    }
    return left;
  }

  /** The co-owners that some partition waits for. */
  peersLeft(ring: KeepersRing): readonly NodeId[] {
    const current = ring.current();
    const peers = new Set<NodeId>();
    for (let partition = 0; partition < (current?.parameters.partitions ?? 0); partition++) {
      const { owners } = ring.preferenceList(partition);
      if (!owners.includes(this.#self)) continue;
      for (const owner of owners)
        if (owner !== this.#self && !this.#compared.get(partition)?.has(owner)) peers.add(owner);
    }
    return [...peers].sort();
  }

  #isGaining(partition: number, ring: KeepersRing): boolean {
    return ring.current()?.change?.phase === "transfer" && keepersOf(ring, partition).includes(this.#self);
  }

  #isWhole(partition: number, owners: readonly NodeId[]): boolean {
    const peers = this.#compared.get(partition);
    return owners.every((owner) => owner === this.#self || peers?.has(owner) === true);
  }
}
