import type { NodeId } from "../../node-id.ts";
import type { ControlCalls, ControlMessage } from "../../ports/transport.ts";
import type { World } from "../../ports/world.ts";
import { type Acknowledgements, storePoint } from "./acknowledgements.ts";

/**
 * Decides which peers can be believed. After each connect, this node tells the peer what it remembers of its
 * acknowledgements. The peer answers whether it is recovering. Until it has answered, and while it is
 * recovering, its reads are not votes here. Otherwise a node that forgot everything could be asked before any
 * node has told it.
 *
 * While a peer is connected, it is asked again. If it did not answer, it is asked soon. If it is recovering,
 * it is asked until it is whole. If it is whole, it is asked now and then. What it coordinates itself, it
 * acknowledges to no peer. If its disk went back in time, that would be missed.
 */
export interface PeerStoresParts extends Pick<World, "timers"> {
  readonly calls: ControlCalls;
  readonly acknowledgements: () => Acknowledgements;
  readonly isConnected: (peer: NodeId) => boolean;
  /** What this node says about itself, beside what it remembers of the peer. */
  readonly about: (peer: NodeId) => Omit<ControlMessage, "type">;
  /** Gets what the peer says about itself. */
  readonly heard: (peer: NodeId, answer: ControlMessage) => void;
}

export const SEEN = "recovery.seen";
const ANSWER_TIMEOUT_MS = 500;
const AGAIN_MS = 250;
const RECOVERING_AGAIN_MS = 1_000;
/** If a node's whole volume goes back in time, the loss of its own writes in this time may go unnoticed. */
const WHOLE_AGAIN_MS = 5_000;

/** "unknown": it has not answered yet. Nothing is remembered of it, so nothing can be missing. */
type Standing = "unasked" | "unknown" | "recovering" | "whole";

export class PeerStores {
  readonly #parts: PeerStoresParts;
  readonly #standings = new Map<NodeId, Standing>();
  readonly #ownCopiesIn = new Map<NodeId, unknown>();
  /** The connection on which each peer is asked. A later one makes the earlier question useless. */
  readonly #connections = new Map<NodeId, symbol>();

  constructor(parts: PeerStoresParts) {
    this.#parts = parts;
  }

  /** True if the peer's answers to reads count as votes. */
  isVoter(peer: NodeId): boolean {
    const standing = this.#standings.get(peer) ?? "unknown";
    return standing === "whole" || standing === "unknown";
  }

  /**
   * True if the peer is connected, and has said that it has all that it owns by the ring with this digest. A
   * recovering peer says so for one ring only. By a later one it may own more.
   */
  isWhole(peer: NodeId, ring: string): boolean {
    const hasAll = this.#standings.get(peer) === "whole" || this.#ownCopiesIn.get(peer) === ring;
    return hasAll && this.#parts.isConnected(peer);
  }

  connected(peer: NodeId): void {
    this.#ownCopiesIn.delete(peer);
    const isKnown = this.#parts.acknowledgements().pointsOf(peer).length > 0;
    this.#standings.set(peer, isKnown ? "unasked" : "unknown");
    const connection = Symbol(peer);
    this.#connections.set(peer, connection);
    void this.#ask(peer, connection);
  }

  async #ask(peer: NodeId, connection: symbol): Promise<void> {
    const told = this.#parts.acknowledgements().pointsOf(peer);
    const message = { type: SEEN, points: told, ...this.#parts.about(peer) };
    const answer = await this.#parts.calls.call(peer, message, ANSWER_TIMEOUT_MS);
    if (this.#connections.get(peer) !== connection) return;
    if (answer === undefined) return this.#askAgain(peer, connection, AGAIN_MS);
    this.#parts.heard(peer, answer);
    const { recovering, now } = readAnswer(answer);
    this.#standings.set(peer, recovering ? "recovering" : "whole");
    this.#ownCopiesIn.set(peer, answer["hasOwnCopiesIn"]);
    if (recovering) return this.#askAgain(peer, connection, RECOVERING_AGAIN_MS);
    if (now !== undefined) this.#parts.acknowledgements().answered(peer, told, now);
    this.#askAgain(peer, connection, WHOLE_AGAIN_MS);
  }

  #askAgain(peer: NodeId, connection: symbol, delayMs: number): void {
    this.#parts.timers.after(delayMs, () => {
      if (this.#connections.get(peer) !== connection || !this.#parts.isConnected(peer)) return;
      void this.#ask(peer, connection);
    });
  }
}

/** A peer that does not understand the question knows of no loss. */
function readAnswer({ recovering, now }: ControlMessage) {
  return { recovering: recovering === true, now: storePoint(now) };
}
