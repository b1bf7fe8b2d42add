import type { NodeId } from "../node-id.ts";
import type { HintsLoss, IdentityStore } from "../ports/database.ts";
import { type HintPlace, NO_OWNER } from "../ports/node-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { RingState } from "../ring/preference-list.ts";
import { partitionOf } from "../ring/ring.ts";
import { empty, endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { sleep } from "../scheduling.ts";

/**
 * Handles the loss of hints that this node kept for others: one hint, or all of hints.db. No other node knows
 * that an owner waits for them. But what was acknowledged is at W nodes. So the owners are asked to compare
 * their copies now, and not only within a minute (anti-entropy). The loss is also reported.
 *
 * Invariant: data.db remembers a lost hints.db until every member has been asked, also across restarts. A
 * member that is away compares with its co-owners by itself when it is back. It is asked all the same.
 */
export interface HintLossesDeps extends Runtime {
  readonly ring: RingState;
  readonly store: Pick<IdentityStore, "opened" | "acceptHints">;
  readonly rpc: Rpc;
  readonly isConnected: (peer: NodeId) => boolean;
  /** Makes anti-entropy of this node compare with all of its co-owners soon. */
  readonly compareSoon: () => void;
}

/** Asks the peer to run anti-entropy with all its replicas soon. */
const COMPARE = endpoint("handoff.compare", empty, empty, "control");
/** Many rows rot together. Their owners are asked once. */
const GATHER_MS = 1_000;
const AGAIN_MS = 10_000;
const ANSWER_TIMEOUT_MS = 2_000;

export class HintLosses {
  readonly #parts: HintLossesDeps;
  readonly #untold = new Set<NodeId>();
  #loss: HintsLoss | undefined;
  #isRunning = false;

  constructor(parts: HintLossesDeps) {
    this.#parts = parts;
    parts.rpc.handle(COMPARE, () => parts.compareSoon());
  }

  /** How hints.db was lost; undefined when all members have been asked to compare. */
  get databaseLoss(): HintsLoss | undefined {
    return this.#loss;
  }

  /** Call it after the ring is loaded. */
  start(): void {
    const { ring, store, observer } = this.#parts;
    const loss = store.opened().hintsLost;
    if (loss === undefined) return;
    const members = ring.current()?.members;
    // Without a ring, this is the first start, and no hint was ever kept.
    if (members === undefined) return void this.#acceptFirst();
    this.#loss = loss;
    observer.event({ kind: "hints_database_lost", reason: loss });
    this.#tell(members.map(({ id }) => id));
  }

  /** Called when the owner was removed from a rotten hint. */
  lost({ position, owner }: HintPlace): void {
    const { ring, observer } = this.#parts;
    const partition = partitionOf(position, ring.current()?.parameters.partitions ?? 1);
    observer.event({ kind: "hint_lost", partition, peerId: owner === NO_OWNER ? "unknown" : owner });
    if (ring.current() !== undefined) this.#tell(ring.preferenceList(partition).owners);
  }

  /** Retries until it is on disk. Otherwise the next start, with a ring, would take it for a loss. */
  async #acceptFirst(): Promise<void> {
    const { store, timers } = this.#parts;
    while (!(await store.acceptHints()).ok) await sleep(AGAIN_MS, timers);
  }

  #tell(peers: readonly NodeId[]): void {
    for (const peer of peers) this.#untold.add(peer);
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    let delayMs = GATHER_MS;
    do {
      await sleep(delayMs, this.#parts.timers);
      await this.#tellAll();
      delayMs = AGAIN_MS;
    } while (this.#untold.size > 0 || this.#loss !== undefined);
    this.#isRunning = false;
  }

  async #tellAll(): Promise<void> {
    const { self, ring, compareSoon, isConnected, store } = this.#parts;
    const members = new Set(ring.current()?.members.map(({ id }) => id));
    for (const peer of [...this.#untold].sort()) if (!members.has(peer)) this.#untold.delete(peer);
    if (this.#untold.delete(self)) compareSoon();
    const reachable = [...this.#untold].filter(isConnected).sort();
    await Promise.all(reachable.map((peer) => this.#ask(peer)));
    if (this.#loss === undefined || this.#untold.size > 0) return;
    const accepted = await store.acceptHints();
    if (accepted.ok) this.#loss = undefined;
  }

  async #ask(peer: NodeId): Promise<void> {
    const { status } = await this.#parts.rpc.call(peer, COMPARE, undefined, { timeoutMs: ANSWER_TIMEOUT_MS });
    if (status === "ok") this.#untold.delete(peer);
  }
}
