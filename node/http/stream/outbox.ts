import type { WebSocket } from "ws";
import {
  encodeMessages,
  type Frame,
  FrameType,
  MAX_FRAME_BODY_BYTES,
  MAX_MESSAGE_BYTES,
  NO_BODY,
} from "../../../common/api/stream.ts";

/** Whoever waits for a frame to leave the process. */
export interface Sender {
  /** Called once, when the kernel has the last of the frame's bytes, or never will. */
  free(): void;
}

/** A response whose body is sent in parts. */
export interface LongResponse {
  readonly call: number;
  readonly head: string;
  readonly chunks: Iterator<Uint8Array>;
  readonly sender: Sender;
}

interface Unfinished extends LongResponse {
  /** On the `performance.now()` clock. */
  readonly sinceMs: number;
  /** What is left of the present chunk. */
  rest: Uint8Array;
}

interface OutboxEvents {
  /** Called before each write. Returns the frames that must precede the others. */
  readonly onWriting: () => Frame[];
  readonly onFlushed: () => void;
  /** Producing a body has failed, so its call would never end. */
  readonly onError: (error: unknown) => void;
}

/**
 * Sends the frames of one stream. Those of one iteration of the event loop share a write. Long responses take turns, and
 * only one write at a time has parts of them, so a short response waits for at most that write.
 */
export class Outbox {
  readonly #webSocket: WebSocket;
  readonly #events: OutboxEvents;
  #frames: Frame[] = [];
  #senders: Sender[] = [];
  readonly #unfinished = new Set<Unfinished>();
  /** When each write that has not been flushed was made, oldest first. */
  readonly #writtenMs: number[] = [];
  #isScheduled = false;
  #isWritingParts = false;
  /** The number of frames and long responses that have not been flushed. */
  size = 0;

  constructor(webSocket: WebSocket, events: OutboxEvents) {
    this.#webSocket = webSocket;
    this.#events = events;
  }

  /** Since when a response has been waiting for the client to read, on the `performance.now()` clock, or Infinity. */
  get waitingSinceMs(): number {
    const oldestWriteMs = this.#writtenMs[0] ?? Infinity;
    return this.#unfinished
      .values()
      .reduce((oldest, { sinceMs }) => Math.min(oldest, sinceMs), oldestWriteMs);
  }

  send(frame: Frame, sender?: Sender): void {
    this.#frames.push(frame);
    if (sender !== undefined) this.#senders.push(sender);
    this.size += 1;
    this.schedule();
  }

  sendInParts(response: LongResponse): void {
    this.#unfinished.add({ ...response, sinceMs: performance.now(), rest: NO_BODY });
    this.size += 1;
    this.schedule();
  }

  /** Sends no further parts of a call's response, or of any response if there is no `call`. */
  drop(call?: number): void {
    for (const response of this.#unfinished) {
      if (call !== undefined && response.call !== call) continue;
      this.#unfinished.delete(response);
      this.size -= 1;
      response.sender.free();
    }
  }

  /** Makes sure that `onWriting` is called at the end of this iteration of the event loop. */
  schedule(): void {
    if (!this.#isScheduled) setImmediate(this.#write);
    this.#isScheduled = true;
  }

  readonly #write = (): void => {
    this.#isScheduled = false;
    const parts = this.#isWritingParts ? [] : this.#takeParts();
    const [frames, senders] = [this.#frames, this.#senders];
    [this.#frames, this.#senders] = [[], []];
    const messages = encodeMessages([...this.#events.onWriting(), ...parts, ...frames]);
    const last = messages.pop();
    if (last === undefined) return;
    this.#isWritingParts ||= parts.length > 0;
    this.#writtenMs.push(performance.now());
    for (const message of messages) this.#webSocket.send(message);
    // The callback also runs if the connection has closed.
    this.#webSocket.send(last, (error) => {
      this.#writtenMs.shift();
      this.size -= frames.length;
      for (const sender of senders) sender.free();
      if (parts.length > 0) this.#isWritingParts = false;
      if (error) this.drop();
      if (this.#unfinished.size > 0) this.schedule();
      this.#events.onFlushed();
    });
  };

  /** Takes about one message's worth of parts. A response that has no more joins the other frames. */
  #takeParts(): Frame[] {
    const parts: Frame[] = [];
    let bytes = 0;
    // A response that is added again gets another turn in the same loop.
    for (const response of this.#unfinished) {
      if (bytes >= MAX_MESSAGE_BYTES) break;
      const { call, head, sender } = response;
      const body = this.#nextPart(response);
      this.#unfinished.delete(response);
      if (body === undefined) {
        this.#frames.push({ type: FrameType.response, call, head, body: NO_BODY });
        this.#senders.push(sender);
      } else {
        parts.push({ type: FrameType.part, call, head: "", body });
        bytes += body.length;
        this.#unfinished.add(response);
      }
    }
    return parts;
  }

  #nextPart(response: Unfinished): Uint8Array | undefined {
    try {
      while (response.rest.length === 0) {
        const next = response.chunks.next();
        if (next.done === true) return undefined;
        response.rest = next.value;
      }
    } catch (error) {
      this.#events.onError(error);
      return undefined;
    }
    const part = response.rest.subarray(0, MAX_FRAME_BODY_BYTES);
    response.rest = response.rest.subarray(part.length);
    return part;
  }
}
