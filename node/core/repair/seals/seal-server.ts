import { decode, encode } from "../../bytes/message-shape.ts";
import { type NodeId, nodeName } from "../../node-id.ts";
import type { SealStore } from "../../ports/node-store.ts";
import type { SealClock } from "../../ports/database.ts";
import type { World } from "../../ports/world.ts";
import type { RingState } from "../../ring/routes.ts";
import type { NodeSettings } from "../../settings.ts";
import { answeredWithin, NO_ANSWER } from "../../waiting.ts";
import { type SealReply, sealReplyShape, type SealRequest, sealRequestShape } from "./seal-messages.ts";
import { sealPauseMs } from "./seal-round.ts";

/**
 * The side of a seal round that answers, also to this node's own questions. Between the passes, it keeps only
 * the writer's watch over the rows. It works on few requests at once and declines others.
 */
export interface SealServerParts extends Pick<World, "self" | "timers" | "observer"> {
  readonly ring: RingState;
  readonly store: Pick<SealStore, "askSealed">;
  /** Forgets rows in the store and in any cache before it. */
  readonly seal: SealStore["seal"];
  /**
   * Sets the seal clocks of the databases forward. Resolves to the round that they had reached before, or to
   * undefined if the clock was rejected or could not be written.
   */
  readonly stamp: (clock: SealClock) => Promise<number | undefined>;
  readonly isRecovering: () => boolean;
  readonly steadyMs: () => number;
  readonly settings: Pick<NodeSettings, "requestTimeoutMsMax" | "sealPauseMs">;
}

/** Requests worked on at once. */
const SERVED_MAX = 4;

export class SealServer {
  readonly #parts: SealServerParts;
  #served = 0;

  constructor(parts: SealServerParts) {
    this.#parts = parts;
  }

  /** Answers a message of kind "seal". Throws MalformedBytes. */
  async answer(from: NodeId, body: Uint8Array): Promise<Uint8Array> {
    const request = decode(sealRequestShape, body);
    const { self, ring } = this.#parts;
    const isMember = ring.current()?.members.some(({ id }) => id === from) ?? false;
    if (isMember) return encode(sealReplyShape, await this.reply(request));
    const message = `${nodeName(from)} is not in the ring of ${nodeName(self)}`;
    return encode(sealReplyShape, { status: "declined", message });
  }

  async reply(request: SealRequest): Promise<SealReply> {
    if (this.#served >= SERVED_MAX)
      return {
        status: "declined",
        message: `${nodeName(this.#parts.self)} is busy with ${SERVED_MAX} questions of seal rounds`,
      };
    this.#served += 1;
    try {
      if (request.kind === "stamp") return await this.#stamp(request.clock);
      return await (request.kind === "ask" ? this.#ask(request) : this.#seal(request));
    } finally {
      this.#served -= 1;
    }
  }

  async #ask({ rows, since }: Extract<SealRequest, { kind: "ask" }>): Promise<SealReply> {
    const { store, ring, settings, timers } = this.#parts;
    const answered = await answeredWithin(store.askSealed({ rows, since }), timers, noAnswer);
    if (answered.status === "failed") return { status: "declined", message: answered.message };
    return {
      status: "answered",
      ring: ring.hash(),
      // Asked after the store, so that a loss that was found meanwhile counts too.
      isRecovering: this.#parts.isRecovering(),
      steadyMs: Math.floor(this.#parts.steadyMs()),
      pauseMs: Math.ceil(sealPauseMs(settings)),
      mark: answered.mark,
      covered: answered.covered,
    };
  }

  async #stamp(clock: SealClock): Promise<SealReply> {
    const reachedBefore = await this.#parts.stamp(clock);
    if (reachedBefore === undefined)
      return { status: "declined", message: "could not write the GC clock, or has not reached this round" };
    return { status: "stamped", reachedBefore };
  }

  async #seal({ rows }: Extract<SealRequest, { kind: "seal" }>): Promise<SealReply> {
    const sealing = await answeredWithin(this.#parts.seal(rows), this.#parts.timers, noAnswer);
    if (sealing.status === "failed") return { status: "declined", message: sealing.message };
    const { dropped, pruned } = sealing;
    this.#parts.observer.event({ kind: "rows_sealed", dropped, pruned });
    return { status: "sealed", dropped, pruned };
  }
}

const noAnswer = { status: "failed", message: NO_ANSWER } as const;
