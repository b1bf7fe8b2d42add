import { bool, struct, varint } from "../../codec/codec.ts";
import type { NodeId } from "../../node-id.ts";
import type { Runtime } from "../../ports/runtime.ts";
import { type RingView, survivingOwnersOf } from "../../ring/preference-list.ts";
import type { RingVersion } from "../../ring/ring.ts";
import { endpoint } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import { every } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { type Ballot, ballotCodec, compareBallots } from "../../version/consensus.ts";

/**
 * Tracks whether an owner that is down may hold a proposal that this node has never seen. If so, a round must store a
 * higher ballot, and keep it until that owner is back. If not, a read stores nothing, and an expired key can be
 * swept.
 *
 * A round is *open* on an acceptor from its prepare until the acceptor has stored its proposal. Every proposal
 * follows a prepare that a majority has granted. So if a majority has no open round for a key, their rows reflect all
 * its proposals. Rounds that only read are not tracked, because they propose nothing new.
 *
 * A round stays open if its condition was false, or its proposer has failed. After a restart or a ring change, any
 * key may have one. A *pass* closes all of these:
 *
 * 1. It sends `CLOSE_ROUNDS` to each peer replica, which from then on stores no proposal of these rounds.
 * 2. It waits for an anti-entropy exchange with each peer that began after that call, and so has brought that peer's
 *    proposals.
 */

export interface OpenRoundsDeps extends Pick<Runtime, "self" | "clock" | "timers" | "timeoutScale"> {
  readonly settings: Pick<NodeSettings, "maxPromises" | "antiEntropyIntervalMs">;
  readonly ring: RingView;
  readonly rpc: Rpc;
  readonly isReachable: (peer: NodeId) => boolean;
  readonly compareSoon: (peer: NodeId) => void;
  /** See `Acceptor.highest`. */
  readonly highest: () => Ballot;
}

/** The response is true once the peer, which has this ring, durably refuses all ballots up to this one. */
export const CLOSE_ROUNDS = endpoint(
  "conditional.fence",
  struct({ generation: varint, epoch: varint, ballot: ballotCodec }),
  bool,
  "control",
);

/** By position: the ballot of the open round, or "several". Undefined if any key may have some. */
type Rounds = Map<string, Ballot | "several"> | undefined;

interface Pass {
  readonly rounds: Rounds;
  readonly request: RingVersion & { readonly ballot: Ballot };
  readonly peers: Map<NodeId, PeerProgress>;
}

/** The times are on the monotonic clock. */
interface PeerProgress {
  /** The partitions that anti-entropy has yet to compare. */
  readonly partitions: Set<number>;
  closedMs: number;
  nextStepMs: number;
}

/** Also the time that the rounds in progress get to finish before they are closed. */
const STEP_INTERVAL_MS = 1_000;
const CLOSE_TIMEOUT_MS = 5_000;

export class OpenRounds {
  readonly #deps: OpenRoundsDeps;
  /** The rounds that were opened since the latest pass began. */
  #rounds: Rounds;
  #pass: Pass | undefined;
  #nextPassMs = 0;

  constructor(deps: OpenRoundsDeps) {
    this.#deps = deps;
  }

  /** Runs until the process exits. */
  start(): void {
    every(STEP_INTERVAL_MS * this.#deps.timeoutScale, this.#deps.timers, () => this.#step());
  }

  /** Call this when rounds may have been prepared that this node does not know of. */
  forget(): void {
    this.#rounds = this.#pass = undefined;
    this.#nextPassMs = 0;
  }

  opened(name: string, ballot: Ballot): void {
    const rounds = this.#rounds;
    if (rounds === undefined) return;
    rounds.set(name, hasOther(rounds, name, ballot) ? "several" : ballot);
    const { maxPromises } = this.#deps.settings;
    if (rounds.size > maxPromises / 2) this.#nextPassMs = 0;
    if (rounds.size > maxPromises) this.#rounds = undefined;
  }

  /** Call this when the proposal is durable. */
  accepted(name: string, ballot: Ballot): void {
    for (const rounds of [this.#rounds, this.#pass?.rounds])
      if (!hasOther(rounds, name, ballot)) rounds?.delete(name);
  }

  /** Whether the key may have an open round other than that of `ballot`. */
  hasOther(name: string, ballot: Ballot): boolean {
    const pass = this.#pass;
    return (
      hasOther(this.#rounds, name, ballot) || (pass !== undefined && hasOther(pass.rounds, name, ballot))
    );
  }

  /** Call this when this node has everything that the peer had in these partitions at `sinceMs`. */
  compared(peer: NodeId, partitions: readonly number[], sinceMs: number): void {
    const progress = this.#pass?.peers.get(peer);
    if (progress === undefined || sinceMs < progress.closedMs) return;
    for (const partition of partitions) progress.partitions.delete(partition);
    if (progress.partitions.size === 0) this.#pass!.peers.delete(peer);
    if (this.#pass!.peers.size === 0) this.#pass = undefined;
  }

  #step(): void {
    const { clock, isReachable } = this.#deps;
    const pass = this.#pass;
    if (pass === undefined || pass.peers.size === 0) return this.#beginPassIfDue();
    for (const [peer, progress] of pass.peers)
      if (progress.nextStepMs <= clock.monotonicMs() && isReachable(peer))
        void this.#advance(peer, progress, pass);
  }

  #beginPassIfDue(): void {
    const { self, ring, clock, settings, highest } = this.#deps;
    const current = ring.current();
    this.#pass = undefined;
    if (current?.change !== null || this.#rounds?.size === 0 || clock.monotonicMs() < this.#nextPassMs)
      return;
    const peers = new Map<NodeId, PeerProgress>();
    for (let partition = 0; partition < current.parameters.partitions; partition++) {
      const owners = survivingOwnersOf(ring, partition);
      if (!owners.includes(self)) continue;
      for (const peer of owners.filter((owner) => owner !== self)) {
        if (!peers.has(peer)) peers.set(peer, { partitions: new Set(), closedMs: Infinity, nextStepMs: 0 });
        peers.get(peer)!.partitions.add(partition);
      }
    }
    const request = { generation: current.generation, epoch: current.epoch, ballot: highest() };
    this.#pass = { rounds: this.#rounds, request, peers };
    this.#rounds = new Map();
    this.#nextPassMs = clock.monotonicMs() + settings.antiEntropyIntervalMs;
  }

  async #advance(peer: NodeId, progress: PeerProgress, { request }: Pass): Promise<void> {
    const { rpc, clock, settings, timeoutScale, compareSoon } = this.#deps;
    if (progress.closedMs === Infinity) {
      progress.nextStepMs = Infinity;
      const { response } = await rpc.call(peer, CLOSE_ROUNDS, request, {
        timeoutMs: CLOSE_TIMEOUT_MS * timeoutScale,
      });
      progress.nextStepMs = 0;
      if (response !== true) return;
      progress.closedMs = clock.monotonicMs();
    }
    // Keep asking for an exchange, because one that the peer initiates can take its place, and does not count.
    progress.nextStepMs = clock.monotonicMs() + settings.antiEntropyIntervalMs / 4;
    compareSoon(peer);
  }
}

function hasOther(rounds: Rounds, name: string, ballot: Ballot): boolean {
  if (rounds === undefined) return true;
  const open = rounds.get(name);
  return open === "several" || (open !== undefined && compareBallots(open, ballot) !== 0);
}
