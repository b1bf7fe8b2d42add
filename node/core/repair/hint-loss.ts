import type { NodeId } from "../node-id.ts";
import type { HintsLoss, IdentityStore } from "../ports/database.ts";
import { type HintRef, NO_OWNER } from "../ports/node-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingView } from "../ring/preference-list.ts";
import { partitionOf, survivorsOf } from "../ring/ring.ts";
import { empty, endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep } from "../scheduling.ts";

/**
 * Handles the loss of hints that this node held for others, whether a single hint or all of hints.db. No
 * other node knows that an owner is waiting for them, but every acknowledged write is on W nodes. The owners
 * are therefore asked to run anti-entropy now instead of at the next interval, and the loss is reported.
 *
 * Invariant: data.db records the loss of hints.db, across restarts, until every member has been notified. A
 * member that is down runs anti-entropy anyway when it returns, but is notified regardless.
 */

export interface HintLossesDeps extends Runtime {
  readonly ring: RingView;
  readonly store: Pick<IdentityStore, "opened" | "acceptHintsLoss">;
  readonly rpc: Rpc;
  readonly isConnected: (peer: NodeId) => boolean;
  /** Schedules local anti-entropy with all peer replicas. */
  readonly compareSoon: () => void;
}

/** Asks the peer to run anti-entropy with all its peer replicas soon. */
const COMPARE = endpoint("handoff.compare", empty, empty, "control");
/** Corruption tends to affect many rows at once, so notifications are batched. */
const BATCH_DELAY_MS = 1_000;
const RETRY_MS = 10_000;
const RESPONSE_TIMEOUT_MS = 2_000;

export class HintLosses {
  readonly #deps: HintLossesDeps;
  readonly #pendingPeers = new Set<NodeId>();
  #loss: HintsLoss | undefined;
  #isRunning = false;

  constructor(deps: HintLossesDeps) {
    this.#deps = deps;
    deps.rpc.handle(COMPARE, () => deps.compareSoon());
  }

  /** How hints.db was lost, or undefined once all members have been notified. */
  get databaseLoss(): HintsLoss | undefined {
    return this.#loss;
  }

  /** Call after the ring is loaded. */
  start(): void {
    const { ring, store, observer } = this.#deps;
    const loss = store.opened().hintsLost;
    if (loss === undefined) return;
    const members = ring.current()?.members;
    // Without a ring, this is the first start and the node has never held a hint.
    if (members === undefined) return void this.#acceptFirst();
    this.#loss = loss;
    observer.event({ kind: "hints_database_lost", reason: loss });
    this.#enqueue(members.map(({ id }) => id));
  }

  /** Called when a corrupt hint has been dropped for one of its owners. */
  lost({ position, owner }: HintRef): void {
    const { ring, observer } = this.#deps;
    const partition = partitionOf(position, ring.current()?.parameters.partitions ?? 1);
    observer.event({ kind: "hint_lost", partition, peerId: owner === NO_OWNER ? "unknown" : owner });
    if (ring.current() !== undefined) this.#enqueue(ring.preferenceList(partition).owners);
  }

  /**
   * Retries until it is on disk. Otherwise the next start with a ring would mistake the new file for a loss.
   */
  async #acceptFirst(): Promise<void> {
    const { store, timers } = this.#deps;
    while ((await store.acceptHintsLoss()).kind === "failed") await sleep(RETRY_MS, timers);
  }

  #enqueue(peers: readonly NodeId[]): void {
    for (const peer of peers) this.#pendingPeers.add(peer);
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    let delayMs = BATCH_DELAY_MS;
    do {
      await sleep(delayMs, this.#deps.timers);
      await this.#notifyPending();
      delayMs = RETRY_MS;
    } while (this.#pendingPeers.size > 0 || this.#loss !== undefined);
    this.#isRunning = false;
  }

  async #notifyPending(): Promise<void> {
    const { self, ring, compareSoon, isConnected, store } = this.#deps;
    const members = new Set(survivorsOf(ring.current()).map(({ id }) => id));
    for (const peer of [...this.#pendingPeers].sort())
      if (!members.has(peer)) this.#pendingPeers.delete(peer);
    if (this.#pendingPeers.delete(self)) compareSoon();
    const reachable = [...this.#pendingPeers].filter(isConnected).sort();
    await Promise.all(reachable.map((peer) => this.#notify(peer)));
    if (this.#loss === undefined || this.#pendingPeers.size > 0) return;
    const accepted = await store.acceptHintsLoss();
    if (accepted.kind === "ok") this.#loss = undefined;
  }

  async #notify(peer: NodeId): Promise<void> {
    const { status } = await this.#deps.rpc.call(peer, COMPARE, undefined, {
      timeoutMs: RESPONSE_TIMEOUT_MS * this.#deps.timeoutScale,
    });
    if (status === "ok") this.#pendingPeers.delete(peer);
  }
}
