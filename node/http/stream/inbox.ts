import type { Duplex } from "node:stream";
import type { WebSocket } from "ws";
import { decodeFrame, type Frame, frameBytes } from "../../../common/api/stream.ts";
import type { Reservation } from "../../core/memory-budget.ts";

/** The bytes of a ping or pong besides its payload. */
const CONTROL_HEADER_BYTES = 6;

/**
 * The input of one stream that has not been handled, which is charged to the memory budget. Frames are decoded only at
 * their turn, because the objects of a message's frames can be many times as large as the message.
 */
export class Inbox {
  readonly #reservation: Reservation;
  /** Oldest first. The next frame starts at `#offset` in the first. */
  readonly #messages: Buffer[] = [];
  #offset = 0;
  #messageBytes = 0;
  /** The library buffers a message until it is complete, and does not say how much it holds. */
  #incompleteBytes = 0;
  /** When the incomplete message began, on the `performance.now()` clock, or Infinity if there is none. */
  incompleteSinceMs = Infinity;

  /** Call this after the library has taken over the socket. It releases `reservation` when the socket closes. */
  constructor(webSocket: WebSocket, socket: Duplex, reservation: Reservation) {
    this.#reservation = reservation;
    socket.prependListener("data", (chunk: Buffer) => (this.#incompleteBytes += chunk.length));
    // The start of the next message may share a chunk with this one, and is not counted.
    webSocket.on("message", () => ([this.#incompleteBytes, this.incompleteSinceMs] = [0, Infinity]));
    for (const event of ["ping", "pong"] as const)
      webSocket.on(event, ({ length }: Buffer) => (this.#incompleteBytes -= CONTROL_HEADER_BYTES + length));
    socket.on("data", () => {
      // After an error, the library discards its input.
      if (this.#incompleteBytes <= 0 || webSocket.readyState !== webSocket.OPEN)
        [this.#incompleteBytes, this.incompleteSinceMs] = [0, Infinity];
      else this.incompleteSinceMs = Math.min(this.incompleteSinceMs, performance.now());
      this.#charge();
    });
    socket.once("close", () => reservation.release());
  }

  get isEmpty(): boolean {
    return this.#messages.length === 0;
  }

  add(message: Buffer): void {
    if (message.length === 0) return;
    this.#messages.push(message);
    this.#messageBytes += message.length;
  }

  /** Call only unless `isEmpty`. Returns undefined if the message ends within the frame. */
  take(): Frame | undefined {
    const message = this.#messages[0]!;
    const frame = decodeFrame(message, this.#offset);
    this.#offset = frame === undefined ? message.length : this.#offset + frameBytes(frame);
    if (this.#offset === message.length) {
      this.#messages.shift();
      this.#offset = 0;
      this.#messageBytes -= message.length;
      if (this.#reservation.bytes > 0) this.#charge();
    }
    return frame;
  }

  #charge(): void {
    const change = this.#messageBytes + Math.max(0, this.#incompleteBytes) - this.#reservation.bytes;
    if (change !== 0) this.#reservation.grow(change);
  }
}
